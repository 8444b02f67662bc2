# SPDX-License-Identifier: Apache-2.0
"""Migrates a BullMQ queue from Redis to sennit while its workers run."""
import os
import subprocess

import pytest

from cluster import wait_until
from live_migration import Import, run_import
from redis_servers import CURRENT, DEBIAN, Redis

APP = os.path.join(os.path.dirname(os.path.abspath(__file__)), "bullmq_migration.js")


@pytest.mark.parametrize("release", CURRENT)
@pytest.mark.long_except(DEBIAN)
def test_every_job_runs_exactly_once(make_cluster, release):
    sennit = make_cluster(1)[0]

    def completed(server):
        return server.ask("ZCARD", "bull:mail:completed")

    with Redis(release) as redis, subprocess.Popen(
            ["node", APP], text=True, stdout=subprocess.PIPE,
            env={**os.environ, "PORTS": f"{redis.port} {sennit.port}"}) as app:
        try:
            assert app.stdout.readline() == "running\n"
            with Import(redis, sennit, "--follow") as follower:
                follower.wait_for("following: lag")
                goal = completed(redis) + 30
                wait_until(lambda: completed(sennit) >= goal, 60)
                run_import(redis, sennit, "--switch")
                assert follower.wait() == 0
            jobs = app.communicate(timeout=100)[0]
            assert app.returncode == 0
            assert completed(sennit) == int(jobs) > completed(redis)
        finally:
            app.kill()
