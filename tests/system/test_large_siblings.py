# SPDX-License-Identifier: Apache-2.0
"""Concurrent values (siblings) of one MODE multi key that exceed 512 MB together."""
import pytest

from cluster import run, wait_until
from live_migration import address
from mirror_process import Mirror
from sites import alone, create, let_time_pass, meet

pytestmark = pytest.mark.long

MB = 1 << 20
LONG_S = 300


def ask(server, *args):
    with server.conn(timeout=LONG_S) as c:
        return c(*args)


def large(letter, mb=300):
    return letter * (mb * MB)


def siblings(server):
    """Returns the first byte and the length of each sibling, oldest first."""
    return [(value[:1], len(value)) for value in ask(server, "VGET", "x:k")[1]]


def write_concurrently(cluster, *commands):
    """Runs one command on each server during a partition, and then lets the servers converge."""
    alone(cluster)
    for server, command in zip(cluster, commands):
        assert ask(server, *command) in ("OK", 1)
        let_time_pass(cluster)
    cluster.heal()
    meet(cluster, ["x"], LONG_S)


def test_vset_refuses_siblings_above_the_limit(make_cluster):
    cluster = make_cluster(1)
    server = cluster[0]
    create(cluster, "x", "CONFLICT", "siblings")
    assert ask(server, "VSET", "x:k", "", large(b"a")) == "OK"
    assert "at most 512 MB" in ask(server, "VSET", "x:k", "", large(b"b"))
    assert ask(server, "VSET", "x:k", "", "c") == "OK"
    assert siblings(server) == [(b"a", 300 * MB), (b"c", 1)]
    context = ask(server, "VGET", "x:k")[0]
    assert ask(server, "VSET", "x:k", context, large(b"d", 512)) == "OK"
    assert "at most 512 MB" in ask(server, "VSET", "x:k", "", "e")
    assert siblings(server) == [(b"d", 512 * MB)]


def make_large_siblings(make_cluster):
    cluster = make_cluster(2, partitions=True)
    create(cluster, "x", "CONFLICT", "siblings")
    write_concurrently(cluster, ("SET", "x:k", large(b"a")), ("SET", "x:k", large(b"b")))
    return cluster


def test_merged_siblings_survive_a_restart_and_reach_a_new_replica(make_cluster):
    cluster = make_large_siblings(make_cluster)
    assert "at most 512 MB" in ask(cluster[0], "VSET", "x:k", "", "c")
    cluster[0].kill9()
    cluster.restart(cluster[0], LONG_S)
    cluster.add()
    cluster.wait_ready(LONG_S)
    wait_until(lambda: len(cluster.shard_rows(keyspace="x")) == 3, LONG_S)
    meet(cluster, ["x"], LONG_S)
    for server in cluster:
        assert ask(server, "GETRANGE", "x:k", -2, -1) == b"bb"
        assert ask(server, "VGET", "x:k").startswith("ERR reply too large")
    assert ask(cluster[2], "SET", "x:k", "d") == "OK"
    meet(cluster, ["x"], LONG_S)
    assert [siblings(server) for server in cluster] == [[(b"d", 1)]] * 3


def test_a_mirror_and_a_restore_get_the_latest_siblings_that_fit(make_cluster, tmp_path):
    source, target = make_large_siblings(make_cluster)[0], make_cluster(1)[0]
    with Mirror(source, target, "x") as mirror:
        wait_until(lambda: ask(target, "STRLEN", "x:k") == 300 * MB, LONG_S, every_s=0.5)
        assert siblings(target) == [(b"b", 300 * MB)], mirror.text
    assert "siblings omitted from the feed" in source.log_text()

    target, path = make_cluster(1)[0], tmp_path / "backup"
    done = run("backup", "--server", address(source), path, timeout=LONG_S)
    assert done.returncode == 0, done.stderr
    done = run("restore", "--server", address(target), path, timeout=LONG_S)
    assert done.returncode != 0 and "only the latest 1 of its 2 sibling values" in done.stderr
    assert siblings(target) == [(b"b", 300 * MB)]


@pytest.mark.parametrize("command", [("INCR", "x:k"), ("HSET", "x:k", "f", "v")],
                         ids=["counter", "hash"])
def test_the_largest_string_merges_with_another_type(make_cluster, command):
    cluster = make_cluster(2, partitions=True)
    create(cluster, "x")
    write_concurrently(cluster, ("SET", "x:k", large(b"a", 512)), command)
    assert ask(cluster[0], "TYPE", "x:k") == ask(cluster[1], "TYPE", "x:k") != "none"
    assert ask(cluster[1], "DEL", "x:k") == 1
    meet(cluster, ["x"], LONG_S)
    assert ask(cluster[0], "EXISTS", "x:k") == 0
