# SPDX-License-Identifier: Apache-2.0
"""Celery and RQ run the jobs that they accepted.

Both pop a job before they note that they have it.  So a worker may lose the one job that it is
taking when its connection breaks, with Redis too; no job that waits may be lost."""
import collections
import contextlib
import gc
import itertools
import os
import signal
import subprocess
import sys
import time

import pytest
import redis
import rq

import jobs
from cluster import wait_until
from outage import SERVER_FLAGS, across_kill

HERE = os.path.dirname(os.path.abspath(__file__))


def url(server):
    return f"redis://127.0.0.1:{server.port}"


@pytest.fixture
def start_worker():
    """It is started again when it ends, as by a service manager: that of RQ ends at an error."""
    started = []

    def start(server, *args):
        started.append(subprocess.Popen(
            ["sh", "-c", 'for life in 1 2 3; do "$@"; done', "sh", sys.executable, "-m", *args],
            cwd=HERE, env={**os.environ, "WORKER_URL": url(server)}, start_new_session=True))
    yield start
    for process in started:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def produce(leader, submit, journal):
    """The accepted jobs by their numbers, and how often each has run once the last one has."""
    accepted, numbers = {}, itertools.count()

    def runs():
        return collections.Counter(map(int, journal.read_text().split()))

    def step(_):
        n = next(numbers)
        with contextlib.suppress(redis.ConnectionError):
            accepted[n] = submit(n, str(journal))
        time.sleep(0.002)

    step(None)
    wait_until(journal.exists, 90, "the worker works")
    across_kill(leader, [None], 10, step)
    wait_until(lambda: max(accepted) in runs(), 90, "the last job has run")
    assert len(accepted) >= 20 and len(accepted.keys() - runs().keys()) <= 1
    return accepted, runs()


@pytest.mark.slow
def test_celery(make_cluster, start_worker, tmp_path):
    cluster = make_cluster(3, args=SERVER_FLAGS)
    front, back = cluster.followers()
    start_worker(back, "celery", "-q", "-A", "jobs", "worker", "-c", "1", "--without-mingle")
    with jobs.celery_at(url(front)) as app:
        accepted, runs = produce(
            cluster.leader(), lambda *args: app.send_task("double", args).id,
            tmp_path / "runs")
        # The producer may send one job again, and the worker put back the four that it holds.
        assert runs.total() - len(runs) <= 5
        for n in accepted.keys() & runs.keys():
            assert app.AsyncResult(accepted[n]).get(timeout=30) == 2 * n
        assert app.send_task("double", (21, os.devnull), countdown=0.1).get(timeout=30) == 42
        gc.collect()  # results unsubscribe when they go, and would wait for a server that has gone


def test_rq(make_cluster, start_worker, tmp_path):
    cluster = make_cluster(3, args=SERVER_FLAGS)
    front, back = cluster.followers()
    start_worker(back, "rq.cli", "worker", "--quiet", "--config", "jobs")
    queue = rq.Queue(connection=front.redis())
    accepted, runs = produce(cluster.leader(), lambda *args: queue.enqueue(jobs.double, *args),
                             tmp_path / "runs")
    assert set(runs.values()) == {1} and queue.count == 0
    wait_until(lambda: accepted[max(accepted)].is_finished)
    assert sum(job.return_value() != 2 * n for n, job in accepted.items()) <= 1
    broken = queue.enqueue(jobs.double, None, os.devnull)
    wait_until(lambda: broken in queue.failed_job_registry)
    assert "TypeError" in broken.latest_result().exc_string
