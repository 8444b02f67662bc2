# SPDX-License-Identifier: Apache-2.0
"""The setting max-feature-level. tests/matrix/test_upgrade_and_return.py has the main test."""
import json
import os
import pathlib
import signal
import subprocess

import pytest

from cluster import SENNIT, run, wait_until
from continuous_backup import contents, moment, stamp, write
from releases import level_5
from remedies import remedied
from test_cluster_jobs import wait_past
from test_upgrade import level_of, spoken_by

LIMIT = ["--max-feature-level", "5"]
NEEDS_LEVEL_6 = ("KEYSPACE", "CREATE", "whole", "MODE", "multi", "DOCUMENTS", "whole")


def set_limit(server, level):
    return server.ask("CONFIG", "SET", "max-feature-level", level)


def wait_announced(cluster, levels):
    """Waits until every server knows the level that each server announces."""
    def seen_by(server):
        return [dict(zip(row[::2], row[1::2]))[b"level"] for row in server.ask("SERVER", "LIST")]
    wait_until(lambda: all(seen_by(s) == levels for s in cluster), 60)


def test_the_level_rises_only_when_the_last_server_allows_it(make_cluster):
    cluster = make_cluster(3, args=LIMIT, http=True)
    first, second, last = cluster
    status = ("status", "--server", f"127.0.0.1:{first.port}")
    with remedied(first, "upgrade_not_final") as note:
        assert note["severity"] == "info" and "is 5 on s1, s2 and s3" in note["text"]
        assert "CONFIG SET max-feature-level 6" in note["remedy"]
        wait_until(lambda: (done := run(*status)).returncode == 0 and done.stdout.startswith(
            "healthy: ") and "note: the upgrade is not final" in done.stdout, 60)
        wait_until(lambda: json.loads(run(*status, "--json").stdout)["attention"] == [], 60)

        assert set_limit(first, 6) == set_limit(second, 6) == "OK"
        wait_announced(cluster, [6, 6, 5])
        assert set_limit(second, 5) == "OK"
        wait_announced(cluster, [6, 5, 5])
        assert set_limit(last, 6) == "OK"
        wait_announced(cluster, [6, 5, 6])
        assert first.ask(*NEEDS_LEVEL_6).code == "BADPOLICY"
        assert {level_of(cluster, s) for s in cluster} == {5}
        assert set_limit(second, 6) == "OK"
    wait_until(lambda: {level_of(cluster, s) for s in cluster} == {6}, 60)
    assert first.ask(*NEEDS_LEVEL_6) == "OK"


def test_a_limit_below_the_level_of_the_cluster_is_reported(make_cluster):
    cluster = make_cluster(1, http=True)
    member = cluster[0]
    assert level_of(cluster, member) == 6
    assert "a downgrade is not possible" in set_limit(member, 5)
    assert all("from 5 to 6" in set_limit(member, level) for level in (0, 4, 7))

    assert member.terminate() == 0
    member.args = LIMIT
    cluster.restart(member)
    with remedied(member, "feature_limit_ignored") as problem:
        assert problem["severity"] == "warning" and "downgrade is not possible" in problem["text"]
        assert "max-feature-level 5 has no effect" in member.log_text()
        assert spoken_by(cluster, member) == 6
        assert "a downgrade is not possible" in set_limit(member, 5)
        assert set_limit(member, 6) == "OK"

    new = cluster.new_server(args=LIMIT).start(join=member.advertised)
    assert new.process.wait(60) == 1
    assert "max-feature-level is 5, but the cluster has a higher" in new.log_text()
    assert len(member.ask("SERVER", "LIST")) == 1


@pytest.mark.slow
def test_what_the_previous_release_does_with_the_setting(make_cluster, tmp_path):
    old, config = level_5(), pathlib.Path(tmp_path, "sennit.conf")
    config.write_text("slowlog-max-len = 7\n")
    cluster = make_cluster(1, binary=old, args=["--config", str(config)],
                           env={"SENNIT_MAX_FEATURE_LEVEL": "5"})
    server = cluster[0]
    assert "unknown variable SENNIT_MAX_FEATURE_LEVEL ignored" in server.log_text()
    config.write_text("slowlog-max-len = 7\nmax-feature-level = 5\n")
    os.kill(server.pid, signal.SIGHUP)
    wait_until(lambda: "max-feature-level" in str(server.info().get("jobs_reload_error")), 60)
    assert server.ask("SET", "greeting", "hello") == "OK"
    assert server.terminate() == 0

    config.write_text("slowlog-max-len = 7\n")
    server.binary = SENNIT
    cluster.restart(server)
    assert set_limit(server, 5) == "OK" and server.ask("CONFIG", "REWRITE").startswith("OK")
    assert server.terminate() == 0

    server.binary = old
    check = subprocess.run([old, "config", "check", "--config", config], capture_output=True,
                           text=True, check=False)
    assert check.returncode != 0 and "unknown name 'max-feature-level'" in check.stderr
    assert server.start().process.wait(60) == 2
    config.write_text(config.read_text().replace("max-feature-level = 5\n", ""))
    server.args += LIMIT
    assert server.start().process.wait(60) == 2
    server.args = cluster.args
    cluster.restart(server)
    wait_until(lambda: server.ask("GET", "greeting") == b"hello", 60)


@pytest.mark.slow
def test_the_previous_release_continues_a_backup_a_standby_and_a_feed(make_cluster, tmp_path):
    old, modes = level_5(), ("raft", "multi", "paxos")
    archive, key = tmp_path / "archive", tmp_path / "key"
    key.write_text("5a" * 32)
    env = {"SENNIT_MAX_FEATURE_LEVEL": "5"}
    source = make_cluster(1, env=env, args=["--backup-to", str(archive),
                                            "--backup-key-file", str(key)])
    address = f"127.0.0.1:{source[0].port}"
    standby = make_cluster(1, env=env, args=["--mirror-from", address])
    for mode in modes:
        assert source[0].ask("KEYSPACE", "CREATE", mode, "MODE", mode) == "OK"

    def execute(binary, *args):
        done = subprocess.run([binary, *map(str, args)], capture_output=True, text=True,
                              timeout=300, check=False)
        assert done.returncode == 0, done
        return done.stdout

    def write_and_follow(binary, word, other_word):
        execute(binary, "cluster", "wait", "--server", address)
        for mode in modes:
            write(source[0], f"SET {mode}:{word} 1", f"SETRANGE {mode}:long 20000 {word}",
                  f"HSET {mode}:hash {word} 1", f"JSON.SET {mode}:json $ [1]")
            lines = execute(binary, "feed", mode, "--once", "--server", address,
                            "--cursor-file", tmp_path / mode)
            assert f"{mode}:{word}" in lines and f"{mode}:{other_word}" not in lines
            wait_until(lambda: standby[0].ask("GET", f"{mode}:{word}") == b"1"
                       and contents(standby[0], mode) == contents(source[0], mode), 90)
        wait_past(source, "backup-to", time_ms := moment(source[0]))
        return time_ms, {mode: contents(source[0], mode) for mode in modes}

    states = [write_and_follow(SENNIT, "first", "second")]
    for cluster in (source, standby):
        assert cluster[0].terminate() == 0
        cluster[0].binary = old
        cluster.restart(cluster[0])
    states.append(write_and_follow(old, "second", "first"))
    for time_ms, expected in states:
        target = make_cluster(1, binary=old)[0]
        execute(old, "restore", "--server", f"127.0.0.1:{target.port}", "--key-file", key,
                "--to", stamp(time_ms), archive)
        assert {mode: contents(target, mode) for mode in modes} == expected


@pytest.mark.parametrize("n_servers", [1, 2])
def test_a_recovery_does_not_finalize_the_upgrade(make_cluster, n_servers):
    cluster = make_cluster(n_servers, args=LIMIT)
    survivor = cluster[0]
    for server in cluster:
        server.kill9()
    done = run("recover", "--data", survivor.data, "--yes")
    assert done.returncode == 0, done
    cluster.restart(survivor)
    cluster.wait_writes(survivor)
    assert level_of(cluster, survivor) == 5
