# SPDX-License-Identifier: Apache-2.0
"""MODE multi deletes, overwrites, expires and flushes a collection of any size with one effect.

The tests count replicated changes and compare data. They do not measure time.
"""
import re

import pytest

from cluster import wait_until
from sites import ARGS, alone, create, let_time_pass, meet, outlive_logs

LARGE = 6000  # Above the 2,048 elements up to which a DEL names each element.
BATCH = 1000


@pytest.fixture
def cluster(make_cluster):
    made = make_cluster(3, args=(*ARGS[:2], "--request-timeout", "30s"), partitions=True)
    create(made, "m", "CONFLICT", "crdt")
    return made


def fill(server, command, key, n=LARGE, first=0):
    """Adds the elements `first` to `first + n - 1`. Each is its own value or score."""
    words = 2 if command in ("HSET", "ZADD") else 1
    with server.conn(timeout=120) as c:
        for start in range(first, first + n, BATCH):
            batch = range(start, min(start + BATCH, first + n))
            assert c(command, key, *(i for i in batch for _ in range(words))) >= 0


def changes_waiting(server):
    """Returns the largest number of changes that another replica has yet to receive."""
    return max(map(int, re.findall(r"to_send=(\d+)", server.ask("INFO", "multi").decode())))


def everywhere(cluster, *command):
    """Returns the reply, which must be the same on all servers."""
    first, *others = (server.ask(*command) for server in cluster)
    assert all(reply == first for reply in others), (command, first, others)
    return first


@pytest.mark.slow
def test_a_key_stays_writable_while_a_replica_is_down(cluster):
    a = cluster[0]
    keys = {"del": "SADD", "set": "HSET", "store": "ZADD", "expire": "RPUSH", "trim": "RPUSH"}
    for key, command in keys.items():
        fill(a, command, f"m:{key}")
    assert a.ask("ZADD", "m:source", 1, "z") == 1
    meet(cluster, ["m"])
    cluster[2].kill9()

    assert a.ask("UNLINK", "m:del") == 1
    assert a.ask("SET", "m:set", "text") == "OK"
    assert a.ask("ZUNIONSTORE", "m:store", 1, "m:source") == 1
    assert a.ask("LTRIM", "m:trim", 1, 0) == "OK"
    assert a.ask("PEXPIRE", "m:expire", 1) == 1
    let_time_pass([a])
    assert a.ask("SADD", "m:del", 7, "new") == 2
    assert a.ask("RPUSH", "m:expire", "new") == 1
    wait_until(lambda: 0 < changes_waiting(a) < 30, what="each key needs a few changes")

    a.kill9()
    for server in a, cluster[2]:
        cluster.restart(server)
    meet(cluster, ["m"])
    assert sorted(everywhere(cluster, "SMEMBERS", "m:del")) == [b"7", b"new"]
    assert everywhere(cluster, "GET", "m:set") == b"text"
    assert everywhere(cluster, "ZRANGE", "m:store", 0, -1) == [b"z"]
    assert everywhere(cluster, "LRANGE", "m:expire", 0, -1) == [b"new"]
    assert everywhere(cluster, "EXISTS", "m:trim") == 0
    cluster.wait_equal_digests("m")


@pytest.mark.slow
@pytest.mark.parametrize("by", ["logs", pytest.param("states", marks=pytest.mark.long)])
def test_concurrent_writes_survive_and_counters_are_reset(cluster, by):
    a, b, c = cluster
    fill(a, "HSET", "m:h")
    fill(a, "ZADD", "m:z")
    assert b.ask("HINCRBY", "m:h", "n", 5) == 5
    meet(cluster, ["m"])
    alone(cluster)
    assert a.ask("DEL", "m:h", "m:z") == 2
    assert a.ask("HSET", "m:h", "after", 1) == 1
    assert b.ask("HINCRBY", "m:h", "n", 2) == 7
    fill(c, "ZADD", "m:z", 3000, LARGE - 1000)
    if by == "states":
        outlive_logs(cluster, ["m"])

    cluster.heal()
    with c.conn() as watcher:
        def has_delete():
            count = watcher("ZCARD", "m:z")
            assert count in (LARGE + 2000, 3000), "a part of the DEL is visible"
            return count == 3000
        wait_until(has_delete, 90, "the DEL arrives", 0.001)
    meet(cluster, ["m"], 90)
    assert everywhere(cluster, "ZCARD", "m:z") == 3000
    assert everywhere(cluster, "ZRANK", "m:z", LARGE) == 1000
    assert everywhere(cluster, "HLEN", "m:h") == 2
    for server in cluster:
        wait_until(lambda s=server: s.ask("HGET", "m:h", "n") == b"2", what="5 are reset")
    cluster.wait_equal_digests("m")


def test_the_longest_ttl_holds_for_all_elements(cluster):
    a, b, _ = cluster
    fill(a, "SADD", "m:s")
    meet(cluster, ["m"])
    alone(cluster)
    assert b.ask("EXPIRE", "m:s", 5000) == 1
    assert a.ask("PEXPIRE", "m:s", 1) == 1
    let_time_pass([a])
    assert a.ask("SADD", "m:s", "new") == 1
    assert a.ask("SCARD", "m:s") == 1

    cluster.heal()
    # A new TTL must not stop the elements that are still being restored.
    wait_until(lambda: a.ask("SCARD", "m:s") > 1, every_s=0.001)
    assert a.ask("EXPIRE", "m:s", 9000) == 1
    for server in cluster:
        wait_until(lambda s=server: s.ask("SCARD", "m:s") == LARGE + 1, what="all are restored")
    cluster.wait_equal_digests("m")


@pytest.mark.parametrize("conflict", ["siblings", "lww"])
def test_expiry_and_flush_free_everything(make_cluster, conflict):
    cluster = make_cluster(3, args=ARGS[:2])
    create(cluster, "m", "CONFLICT", conflict)
    fill(cluster[0], "SADD", "m:expires")
    fill(cluster[0], "ZADD", "m:flushed")
    meet(cluster, ["m"])
    keys = everywhere(cluster, "DBSIZE")
    assert cluster[1].ask("PEXPIRE", "m:expires", 1) == 1
    for server in cluster:
        wait_until(lambda s=server: s.ask("DBSIZE") == keys - 1, what="the key is freed")
    assert cluster[2].ask("KEYSPACE", "FLUSH", "m") == "OK"
    for server in cluster:
        wait_until(lambda s=server: (s.ask("DBSIZE"), int(s.info()["tombstones"])) == (0, 0), 60,
                   "all is freed")


@pytest.mark.parametrize("n", [51_000, pytest.param(1_000_000, marks=pytest.mark.long)])
def test_commands_that_write_each_element_have_no_small_limit(make_cluster, n):
    cluster = make_cluster(1, args=("--request-timeout", "120s", "--memory", "2gb"))
    create(cluster, "m")
    fill(cluster[0], "RPUSH", "m:l", n)
    with cluster[0].conn(timeout=120) as c:
        assert c("RENAME", "m:l", "m:renamed") == "OK"
        assert c("SORT", "m:renamed", "DESC", "LIMIT", 0, 1) == [b"%d" % (n - 1)]
        assert c("LTRIM", "m:renamed", -2, -1) == "OK"
        assert (c("EXISTS", "m:l"), c("LLEN", "m:renamed")) == (0, 2)
