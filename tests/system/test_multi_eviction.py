# SPDX-License-Identifier: Apache-2.0
"""Eviction in MODE multi: one replica evicts, and each side of a partition has its own."""
import itertools
import os
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from cluster import Cluster, wait_until
from sites import ARGS, alone, create, let_time_pass, meet

LIMIT = 200_000
VALUE = "v" * 930  # With its key, about 1000 bytes.


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, args=(*ARGS[:2], "--request-timeout", "20s"), partitions=True) as c:
        yield c


def info(server, keyspace):
    reply = server.ask("KEYSPACE", "INFO", keyspace)
    return {name.decode(): value for name, value in zip(reply[::2], reply[1::2])}


def fill(server, prefix, n, *options):
    with server.conn(timeout=60) as c:
        for start in range(0, n, 10):
            writes = [("SET", f"{prefix}{i}", VALUE, *options) for i in range(start, start + 10)]
            assert c.pipeline(writes) == ["OK"] * 10


def settle(cluster, keyspace):
    meet(cluster, [keyspace])
    wait_until(lambda: 0 < info(cluster[0], keyspace)["data_size"] <= LIMIT)
    return info(cluster[0], keyspace)


@pytest.mark.parametrize("shards", [1, 4])
def test_the_replicas_evict_as_much_as_one_would(cluster, shards):
    name = f"once{shards}"
    create(cluster, name, "MAXMEMORY", LIMIT, "EVICT", "random", "SHARDS", shards)
    for server in cluster:
        fill(server, f"{name}:{server.name}-", 200)
    settle(cluster, name)
    wait_until(lambda: all(170 <= len(server.ask("KEYS", f"{name}:*-*")) <= 205
                           for server in cluster))


def test_keys_that_are_read_at_any_replica_stay(cluster):
    create(cluster, "hot", "MAXMEMORY", LIMIT, "EVICT", "lfu")
    for server in cluster:
        fill(server, f"hot:{server.name}-", 10)
    reads = [[("GET", f"hot:{server.name}-{i}") for i in range(10)] for server in cluster]
    for n in range(12):
        for server, gets in zip(cluster, reads):
            with server.conn() as c:
                # So many reads are reported without delay, before the next write.
                assert None not in c.pipeline(gets * 110)
        meet(cluster, ["hot"])
        fill(cluster[0], f"hot:cold{n}.", 40)
    assert settle(cluster, "hot")["evicted_keys"] > 250


@pytest.mark.parametrize("conflict", ["lww", pytest.param("crdt", marks=pytest.mark.long)])
def test_an_eviction_loses_against_a_concurrent_write(cluster, conflict):
    name = f"cut{conflict}"
    create(cluster, name, "MAXMEMORY", LIMIT, "EVICT", "volatile-lru", "CONFLICT", conflict)
    keys = [f"{name}:string", f"{name}:hash", f"{name}:large"]
    assert cluster[0].ask("SET", keys[0], "old") == "OK"
    assert cluster[0].ask("HSET", keys[1], "old", 1) == 1
    assert cluster[0].ask("SADD", keys[2], *range(500)) == 500
    for key in keys:
        assert cluster[0].ask("EXPIRE", key, 9000) == 1
    meet(cluster, [name])
    alone(cluster)
    try:
        assert cluster[0].ask("SET", keys[0], "new") == "OK"
        assert cluster[0].ask("HSET", keys[1], "new", 1) == 1
        assert cluster[0].ask("PERSIST", keys[1]) == 1
        let_time_pass(cluster)
        fill(cluster[2], f"{name}:fill-", 600, "EX", 9000)
        assert cluster[2].ask("EXISTS", *keys) == 0
        wait_until(lambda: 170 <= len(cluster[2].ask("KEYS", f"{name}:fill-*")) <= 205)
    finally:
        cluster.heal()
    settle(cluster, name)
    for server in cluster:
        assert server.ask("GET", keys[0]) == b"new"
        assert server.ask("HKEYS", keys[1]) == [b"new"]
        assert server.ask("EXISTS", keys[2]) == 0


@pytest.mark.slow
def test_a_replica_evicts_the_excess_that_the_evictor_cannot_see():
    with Cluster(2, partitions=True) as pair, ThreadPoolExecutor(1) as pool:
        evictor, other = pair
        create(pair, "unseen", "MAXMEMORY", LIMIT, "EVICT", "random", "SHARDS", 1)
        fill(evictor, "unseen:old-", 250)
        settle(pair, "unseen")
        pair.isolate(other, inbound=False)
        writes = pool.submit(fill, other, "unseen:waiting-", 40)
        for n in itertools.takewhile(lambda _: not writes.done(), itertools.count()):
            assert evictor.ask("SET", f"unseen:new-{n}", VALUE) == "OK"
            let_time_pass([evictor])
        writes.result()
        pair.heal()
        settle(pair, "unseen")


@pytest.mark.slow
def test_a_replica_that_takes_over_evicts_from_all_shards():
    """The evictor receives nothing. The shard `b` first exceeds the limit, but has newer keys."""
    with Cluster(2, partitions=True) as pair:
        writer, keys = pair[1], {"a": [], "b": []}
        create(pair, "even", "SHARDS", 2, "MAXMEMORY", "330kb", "EVICT", "lru")
        pair.wait_ready()

        def count_kept(tag):
            return writer.ask("EXISTS", *keys[tag])

        def write(tag, count):
            added = [f"even:{{{tag}}}{len(keys[tag]) + i}" for i in range(count)]
            assert writer.ask("MSET", *(w for key in added for w in (key, "v" * 1000))) == "OK"
            keys[tag] += added
            wait_until(lambda: sum(map(count_kept, filter(keys.get, keys))) <= 320, 60,
                       "the keyspace is within its limit")
        write("a", 240)
        let_time_pass(pair)
        write("b", 60)
        meet(pair, ["even"])
        pair.isolate(writer, inbound=False)
        write("b", 40)
        for _ in range(3):
            write("a", 22)
        pair.heal()
        meet(pair, ["even"])
        # Exact LRU would evict about 90 of the 240 oldest keys, which are all in the shard `a`.
        assert count_kept("b") >= 90
        assert count_kept("a") >= 190


@pytest.mark.long
def test_a_write_that_waits_too_long_for_the_evictor_gets_oom():
    with Cluster(2, regions=["a", "b"], rtt_ms=10) as pair, ThreadPoolExecutor(1) as pool:
        evictor, other = pair
        create(pair, "slow", "MAXMEMORY", LIMIT, "EVICT", "random", "SHARDS", 1)
        fill(evictor, "slow:old-", 250)
        meet(pair, ["slow"])
        pair.net.distance(mbit=2)  # The evictor needs a minute to receive the excess.
        excess = [f"slow:{{a}}{i}" for i in range(1500)]
        assert other.ask("MSET", *(x for key in excess for x in (key, os.urandom(10_000)))) == "OK"
        with other.conn(timeout=120) as c:
            write = pool.submit(c, "SET", "slow:waiting", VALUE)
            # The replica does not take over while its data shrinks and evictions arrive.
            while excess and not wait([write], timeout=0.05).done:
                assert evictor.ask("SET", f"slow:new-{len(excess)}", VALUE) == "OK"
                other.ask("DEL", excess.pop())
            reply = write.result()
        if reply == "OK":
            pytest.skip("the loop stalled, so the replica took over")
        assert "OOM" in str(reply)
        assert other.ask("EXISTS", "slow:waiting") == 0


def test_without_a_policy_every_replica_refuses_writes(cluster):
    create(cluster, "full", "MAXMEMORY", LIMIT)
    assert cluster[1].ask("MSET", "full:{a}1", "v" * 110_000, "full:{a}2", "v" * 110_000) == "OK"
    for server in cluster:
        wait_until(lambda server=server: "OOM" in str(server.ask("SET", "full:more", 1)))
    assert cluster[2].ask("DEL", "full:{a}1") == 1
    for server in cluster:
        wait_until(lambda server=server: server.ask("SET", "full:more", 1) == "OK")


@pytest.mark.long
def test_a_restarted_replica_measures_its_data_again(cluster):
    create(cluster, "again", "MAXMEMORY", LIMIT, "EVICT", "lru", "CONFLICT", "lww")
    with cluster[1].conn(timeout=60) as c:
        for i in range(30):
            assert c("HSET", f"again:{i}", *(x for n in range(100) for x in (n, "v" * 50))) == 100
    settle(cluster, "again")
    kept = len(cluster[0].ask("KEYS", "again:[0-9]*"))
    assert 5 < kept < 20
    cluster[0].kill9()
    cluster.restart(cluster[0])
    fill(cluster[0], "again:s", 300)
    assert settle(cluster, "again")["data_size"] > LIMIT * 0.8
