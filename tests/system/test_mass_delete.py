# SPDX-License-Identifier: Apache-2.0
"""Commands that walk over the keys pass only a limited number of deleted keys in one step."""
import pytest

from cluster import Cluster, wait_until
from test_reshard_data import keyspace

N_KEYS = 24000
KEPT = sorted(b"k:%d" % i for i in range(5))


def write_keys(c, command, numbers, *value):
    for first in range(0, len(numbers), 2000):
        c.pipeline([(command, f"k:{i}", *value) for i in numbers[first:first + 2000]])


def scan(c):
    """Returns the keys of a whole scan, and the number of calls."""
    cursor, keys, calls = 0, [], 0
    while cursor != b"0":
        cursor, more = c("SCAN", cursor, "MATCH", "k:*", "COUNT", 1000)
        keys += more
        calls += 1
    return sorted(keys), calls


@pytest.mark.parametrize("deletes_are_on_disk", [False, True])
@pytest.mark.parametrize("mode", [
    "raft SHARDS 3", pytest.param("multi", marks=pytest.mark.slow),
    pytest.param("paxos", marks=pytest.mark.slow)])
def test_walks_pause_among_deleted_keys_and_find_the_others(mode, deletes_are_on_disk):
    with Cluster(1) as cluster, cluster[0].conn() as c:
        assert c("KEYSPACE", "CREATE", "k", "MODE", *mode.split()) == "OK"
        cluster.wait_ready()
        write_keys(c, "SET", range(N_KEYS), 1)
        c("KEYSPACE", "CHECK", "k")
        write_keys(c, "DEL", range(len(KEPT), N_KEYS))
        if deletes_are_on_disk:
            c("KEYSPACE", "CHECK", "k")

        keys, calls = scan(c)
        assert keys == KEPT
        # A compaction may remove the deletes from the disk at any time.
        assert deletes_are_on_disk or calls >= N_KEYS // 4000
        assert sorted(c("KEYS", "k:*")) == KEPT
        assert c("EVAL", "return #redis.call('KEYS', 'k:{x}*')", 1, "k:{x}") == 0
        assert all(c("RANDOMKEY") in KEPT for _ in range(20))
        assert c.transaction(("RANDOMKEY",))[0] in KEPT

        write_keys(c, "DEL", range(1, len(KEPT)))
        assert {c("RANDOMKEY") for _ in range(10)} == {KEPT[0]}
        assert c("KEYSPACE", "FLUSH", "k") == "OK"
        assert (c("DBSIZE"), c("RANDOMKEY"), scan(c)[0]) == (0, None, [])


@pytest.mark.slow
def test_a_resharding_and_expiry_continue_after_deleted_keys():
    with Cluster(1) as cluster, cluster[0].conn() as c:
        assert c("KEYSPACE", "CREATE", "k", "MODE", "raft", "SHARDS", 1) == "OK"
        cluster.wait_ready()
        write_keys(c, "SET", range(N_KEYS), 1, "EX", 3600)
        c("KEYSPACE", "CHECK", "k")
        write_keys(c, "DEL", range(len(KEPT), N_KEYS))
        assert c("SET", "k:short", 1, "PX", 1500) == "OK"
        c("KEYSPACE", "CHECK", "k")
        wait_until(lambda: c("DBSIZE") == len(KEPT))
        keyspace(cluster, "ALTER", "k", "SHARDS", 2)
        assert scan(c)[0] == KEPT
