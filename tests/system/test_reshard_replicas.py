# SPDX-License-Identifier: Apache-2.0
"""A resharding waits for a distant replica of the new shards, but not for a hung disk."""
import os
import pathlib

import pytest

from cluster import run, wait_until
from preload import build_preload


def fill(cluster, n_keys, size=10_000, n_replicas=3):
    values = {f"data:{i}": os.urandom(size) for i in range(n_keys)}
    with cluster[0].conn() as c:
        assert c.pipeline([("SET", *pair) for pair in values.items()]) == ["OK"] * n_keys
    cluster.wait_equal_digests("data", n_replicas)
    return values


def count_intact(server, values):
    with server.conn() as c:
        replies = c.pipeline([("GET", key) for key in values])
    return sum(reply == value for reply, value in zip(replies, values.values()))


def start_two_regions(make_cluster, mode):
    cluster = make_cluster(3, regions=["eu", "eu", "us"])
    assert cluster[0].ask("KEYSPACE", "CREATE", "data", "MODE", mode) == "OK"
    cluster.wait_ready()
    return cluster, cluster[2]


def reshard(cluster, survivor, mode):
    with cluster[0].conn(timeout=120) as c:
        assert c("KEYSPACE", "ALTER", "data", "MODE", mode, "SHARDS", "2") == "OK"
    wait_until(lambda: "'data' has finished" in survivor.log_text())


def recover_after_cutover(cluster, survivor, mode="raft"):
    """Reshards, kills all servers, and returns the output of `sennit recover`."""
    reshard(cluster, survivor, mode)
    for server in cluster.servers:
        server.kill9()
    done = run("recover", "--data", survivor.data, "--yes")
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


@pytest.mark.parametrize("old_mode, n_keys, size", [
    ("raft", 500, 10_000),
    pytest.param("raft", 1, 12_000_000, marks=pytest.mark.long),
    pytest.param("multi", 500, 10_000, marks=pytest.mark.long)])
def test_a_distant_server_has_all_keys_at_the_cutover(make_cluster, old_mode, n_keys, size):
    cluster, distant = start_two_regions(make_cluster, old_mode)
    values = fill(cluster, n_keys, size)
    cluster.net.distance(rtt_ms=40, mbit=10)
    recover_after_cutover(cluster, distant)
    distant.start()
    cluster.wait_writes(distant)
    assert count_intact(distant, values) == n_keys


@pytest.mark.long
def test_a_server_that_was_not_awaited_recovers_from_its_old_shards(make_cluster):
    cluster, distant = start_two_regions(make_cluster, "raft")
    values = fill(cluster, 1, 8_000_000)
    cluster.net.distance(rtt_ms=40, mbit=1)
    assert "returns to its old shards" in recover_after_cutover(cluster, distant)
    distant.start()
    cluster.wait_writes(distant)
    assert count_intact(distant, values) == len(values)
    with distant.conn(timeout=120) as c:
        assert c("KEYSPACE", "ALTER", "data", "SHARDS", "2") == "OK"
    assert count_intact(distant, values) == len(values)


def test_the_recovery_warns_that_mode_paxos_awaits_only_a_majority(make_cluster):
    cluster, distant = start_two_regions(make_cluster, "paxos")
    assert "OLDER keys may be lost" in recover_after_cutover(cluster, distant, "paxos")


def test_the_recovery_warns_about_missing_writes_in_mode_multi(make_cluster):
    cluster, distant = start_two_regions(make_cluster, "multi")
    output = recover_after_cutover(cluster, distant, "multi")
    assert "any writes that have not reached this server will be lost" in output


@pytest.mark.long
def test_a_forced_failover_after_the_cutover_keeps_all_keys(make_cluster):
    cluster = make_cluster(3, regions=["eu", "us", "ap"])
    assert cluster[0].ask("KEYSPACE", "CREATE", "data", "MODE", "primary", "ACK", "async",
                          "FAILOVER", "manual", "REGIONS", "eu:1,us:1") == "OK"
    values = fill(cluster, 500, n_replicas=2)
    cluster.net.distance(rtt_ms=40, mbit=10)
    reshard(cluster, cluster[1], "primary")
    cluster[0].kill9()
    with cluster[1].conn(timeout=120) as c:
        wait_until(lambda: c(*"FAILOVER data TO REGION us FORCE".split()).startswith("OK"), 60)
    assert count_intact(cluster[1], values) == len(values)


@pytest.mark.slow
def test_the_copy_continues_without_a_hung_disk(make_cluster, tmp_path_factory):
    cluster = make_cluster(2, regions=["eu", "eu"], args=["--transfer-rate", "2mb"])
    hung = cluster.new_server(region="us")
    blocked = pathlib.Path(hung.log + ".blocked")
    hung.env.update(LD_PRELOAD=build_preload(tmp_path_factory, "slow_disk"),
                    SLOW_DISK_FILE=str(blocked), SLOW_DISK_ONLY="/wal/")
    hung.start(join=cluster[0].advertised)
    cluster.wait_ready()
    assert cluster[0].ask("KEYSPACE", "CREATE", "data", "MODE", "raft") == "OK"
    cluster.wait_ready()
    values = fill(cluster, 1000)
    with cluster[0].conn(timeout=120) as c:
        c.send("KEYSPACE", "ALTER", "data", "SHARDS", "2")
        wait_until(lambda: hung.log_text().count("(keyspace 'data~") >= 2)
        blocked.touch()
        assert c.read() == "OK"
    assert count_intact(cluster[0], values) == len(values)
    blocked.unlink()
    cluster.wait_equal_digests("data")
