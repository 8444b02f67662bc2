# SPDX-License-Identifier: Apache-2.0
"""Each test causes a problem, applies its remedy, and waits for the problem to end. The problems
that are hard to cause have their test beside the other tests of their topic."""
import contextlib
import json
import pathlib
import random
import re
import shlex
import shutil
import signal
import subprocess
import time

import pytest

from certs import replace
from cluster import run, wait_until
from mirror_process import Mirror
from releases import level_5
from remedies import OBSERVERS, remedied, status_problems
from wire import encode


@pytest.fixture
def server(make_cluster):
    return make_cluster(1, http=True)[0]


def configure(server, *pairs):
    """Uses the admin socket, because some settings are protected."""
    done = subprocess.run(["redis-cli", "-s", "admin.sock", "CONFIG", "SET", *map(str, pairs)],
                          cwd=server.data, capture_output=True, text=True, timeout=30)
    assert done.stdout == "OK\n", done


def report_job(server, *details, age_ms=0):
    time_ms = int(time.time() * 1000) - age_ms
    assert server.ask("BACKUP", "REPORT", "daily", "backup", time_ms, *details) == "OK"


def test_every_problem_has_a_test_of_its_remedy():
    sources = "".join(path.read_text() for path in pathlib.Path(__file__).parent.glob("test_*.py"))
    tested = set(re.findall(r'(?:with|,) remedied\([^,]+, "(\w+)"\)', sources))
    assert tested == set(OBSERVERS) != set()


@pytest.mark.long
def test_status_finds_the_problems_of_version_0_4(make_cluster):
    cluster = make_cluster(3, binary=level_5(), regions=["eu", "eu", "us"])
    server = cluster[0]
    assert server.ask(*"KEYSPACE CREATE home MODE raft REGIONS eu:2,us:2".split()) == "OK"
    report_job(server, "access denied")
    assert "access denied" in status_problems(server, "job_failing")[0]["text"]
    cluster[2].kill9()
    for code in ("keyspace_degraded", "server_unreachable", "region_replicas_missing",
                 "region_has_majority"):
        wait_until(lambda: status_problems(server, code), what=code, every_s=0.2)
    done = run("status", "--server", f"127.0.0.1:{server.port}")
    assert done.returncode == 1 and done.stdout.startswith("region us is down: "), done.stdout


# ---- keyspaces and replicas ----

@pytest.mark.long
def test_slow_replicas_catch_up_and_move_by_themselves(make_cluster):
    cluster = make_cluster(3, http=True, regions=["eu", "us", "ap"])
    source, target, third = cluster.servers
    assert source.ask(*"KEYSPACE CREATE far MODE raft REGIONS eu:1,us:1".split()) == "OK"
    cluster.net.distance(mbit=1)
    with source.conn(timeout=120) as c:
        for _ in range(3000):
            assert c("SET", "far:a", random.randbytes(8000)) == "OK"
    with remedied(third, "replica_lagging"):
        cluster.net.distance(mbit=0)
    assert source.ask("KEYSPACE", "DROP", "far") == "OK"

    configure(source, "wal-keep", 0)
    assert source.ask(*"KEYSPACE CREATE k MODE raft REGIONS eu:1".split()) == "OK"
    assert source.ask("SET", "k:large", random.randbytes(2_000_000)) == "OK"
    cluster.digests("k")  # Writes a checkpoint, so that a new replica needs a snapshot.
    configure(source, "transfer-rate", "1kb")
    with source.conn() as altering, source.conn() as draining:
        altering.send("KEYSPACE", "ALTER", "k", "REGIONS", "us:1")
        with remedied(source, "replicas_misplaced"):
            draining.send("SERVER", "DRAIN", source.name, "SHRINK")
            with remedied(source, "server_draining"), remedied(source, "replica_impaired"):
                configure(source, "transfer-rate", 0)
    assert cluster.wait_leader("k") is target


@pytest.mark.long
def test_tombstones_are_removed_when_the_last_server_returns(make_cluster):
    cluster = make_cluster(3, http=True)
    server, absent = cluster[0], cluster[2]
    assert server.ask("KEYSPACE", "CREATE", "m", "MODE", "multi", "CONFLICT", "lww") == "OK"
    assert server.ask("SET", "m:a", 1) == "OK"
    absent.kill9()
    assert server.ask("DEL", "m:a") == 1
    with remedied(server, "tombstones_kept") as problem:
        assert f"until {absent.name} reports" in problem["text"]
        absent.start()


# ---- servers ----

@pytest.mark.slow
def test_an_empty_server_joins_after_its_replacement(make_cluster):
    first, _, empty = make_cluster(3, http=True)
    empty.kill9()
    shutil.rmtree(empty.data)
    empty.start(join=first.advertised)
    with remedied(first, "server_empty") as problem:
        health = json.loads(first.http_get("/api/status").text)["health"]
        assert "s3 is running without data" in health["headline"]
        assert health["help"].startswith(problem["remedy"])
        done = run(*shlex.split(health["help"].split(": sennit ")[1]), "--yes", timeout=90)
        assert done.returncode == 0, done.stderr


@pytest.mark.slow
def test_discarded_writes_are_reported_until_their_files_are_deleted(make_cluster):
    cluster = make_cluster(3, http=True, partitions=True)
    assert cluster[0].ask("KEYSPACE", "CREATE", "p", "MODE", "primary", "ACK", "async") == "OK"
    cluster.wait_ready()
    primary = cluster.wait_leader("p")
    other = cluster.others(primary)[0]
    cluster.isolate(primary)
    assert primary.ask("SET", "p:lost", "1") == "OK"
    cluster.wait_leader("p", other, other_than=primary)
    cluster.wait_writes(other, "p:kept")
    cluster.heal()
    with remedied(other, "writes_discarded") as problem:
        assert f"{primary.name} has discarded writes in 1 file" in problem["text"]
        for path in pathlib.Path(primary.data, "rollback").iterdir():
            path.unlink()


def test_client_kill_frees_the_client_buffers(server):
    configure(server, "maxmemory-clients", "4mb")
    with server.conn() as c:
        client_id = c("CLIENT", "ID")
        c.send_raw(encode("MULTI") + encode("ECHO", "x" * 10000) * 215)
        with remedied(server, "client_buffers"):
            assert server.ask("CLIENT", "KILL", "ID", client_id) == 1


def test_a_corrected_secret_is_accepted(make_cluster, tmp_path):
    old, new = tmp_path / "old", tmp_path / "new"
    for path in old, new:
        replace(str(path), path.name.encode() * 16)
    first, odd = make_cluster(2, http=True, args=("--cluster-secret-file", old))
    configure(odd, "cluster-secret-file", new, "second-cluster-secret-file", old)
    with remedied(first, "secrets_differ"):
        configure(first, "second-cluster-secret-file", new)


def test_a_renewed_certificate_and_a_corrected_file_are_loaded(make_cluster):
    cluster = make_cluster(1, http=True, tls=True)
    server = cluster[0]
    old = cluster.authority.issue("s1", days=5, starts_in_days=-85)
    server.process.send_signal(signal.SIGHUP)
    with remedied(server, "certificate_expiring"):
        replace(old.cert, old.pem[:300])
        server.process.send_signal(signal.SIGHUP)
        with remedied(server, "reload_failed"):
            cluster.authority.issue("s1")
            server.process.send_signal(signal.SIGHUP)


# ---- jobs ----

@pytest.mark.slow
def test_a_failing_backup_continues_once_its_directory_can_be_created(server, tmp_path):
    obstacle = tmp_path / "backups"
    obstacle.write_text("")
    configure(server, "backup-to", obstacle / "daily")
    with remedied(server, "job_failing"):
        obstacle.unlink()
        obstacle.mkdir()


@pytest.mark.long
def test_a_stopped_mirror_and_its_job_at_the_source(make_cluster):
    source, target = (make_cluster(1, http=True)[0] for _ in range(2))
    assert source.ask("SET", "a", 1) == "OK"
    with Mirror(source, target, "--all") as mirror:
        wait_until(lambda: target.ask("GET", "a") == b"1", 60)
        mirror.kill()
    with remedied(source, "job_stopped") as problem:
        assert source.ask("BACKUP", "UNREGISTER", problem["subject"]) == 1
    with contextlib.ExitStack() as running:
        with remedied(target, "mirror_stopped"):
            running.enter_context(Mirror(source, target, "--all"))


@pytest.mark.long
def test_equal_settings_and_a_shared_directory(make_cluster, tmp_path):
    cluster = make_cluster(3)
    for server in cluster:
        configure(server, "backup-to", tmp_path / server.name)
    with remedied(cluster[0], "backup_directory_unshared"):
        with remedied(cluster[0], "job_settings_differ"):
            for server in cluster:
                configure(server, "backup-to", tmp_path / "shared")


def test_a_higher_limit_retains_the_log(server):
    configure(server, "wal-keep-max", "1mb")
    report_job(server)
    assert server.ask("SET", "large", "v" * 900_000) == "OK"
    with remedied(server, "retention_near_limit"):
        configure(server, "wal-keep-max", "100mb")


def test_later_reports_of_a_job_end_its_warnings(server):
    """The test sends the reports, because a real job needs up to an hour for these states."""
    report_job(server, age_ms=100_000)
    with remedied(server, "job_behind"):
        report_job(server)
    report_job(server, "", "a gap")
    with remedied(server, "job_warning"):
        report_job(server)
    report_job(server, "", "", "EXCEPT", "writes at s3")
    with remedied(server, "job_incomplete"):
        report_job(server)
    report_job(server, "", "", "VERIFY-EVERY", 1)
    with remedied(server, "job_unverified"):
        report_job(server, "", "", "VERIFY-EVERY", 3_600_000)
    assert server.ask("ACL", "SETUSER", "default", "-backup|list") == "OK"
    with remedied(server, "jobs_unlisted"):
        assert server.ask("ACL", "SETUSER", "default", "+backup|list") == "OK"
