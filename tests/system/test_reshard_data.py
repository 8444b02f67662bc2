# SPDX-License-Identifier: Apache-2.0
"""A resharding moves every kind of data and state, also while clients change the data."""
import contextlib
import itertools
import random

import pytest

import redis_data
from cluster import wait_until
from wire import Error, table

NAMES = [f"n{i}" for i in range(8)]


def info(server, name):
    reply = server.ask("KEYSPACE", "INFO", name)
    return {} if isinstance(reply, Error) else table(reply)


def wait_for_end(cluster, name):
    running = [s for s in cluster.servers if s.is_running]
    wait_until(lambda: all("reshard_phase" not in info(s, name) for s in running), 120, "the end")


def keyspace(cluster, *args):
    """Runs a KEYSPACE command that reshards, and waits until the resharding has succeeded."""
    with cluster.any_running().conn(timeout=120) as c:
        reply = c("KEYSPACE", *args)
    assert reply == "OK" or reply.code == "UNCERTAIN", reply
    wait_for_end(cluster, args[1])
    assert info(cluster.any_running(), args[1])["shards"] == args[args.index("SHARDS") + 1]


def set_rate(cluster, rate):
    for s in cluster.servers:
        assert not s.is_running or s.ask("CONFIG", "SET", "transfer-rate", rate) == "OK"


@contextlib.contextmanager
def during_the_copy(cluster, shards, rate="20kb"):
    """Runs the block after the sources of `default` have opened their checkpoints, so that the
    block's writes reach the destinations through the log. The first attempt must succeed."""
    server = cluster.wait_leader()
    set_rate(cluster, rate)
    with server.conn(timeout=120) as c:
        c.send("KEYSPACE", "ALTER", "default", "SHARDS", shards)
        wait_until(lambda: info(server, "default").get("reshard_progress", 0) > 0, what="the copy")
        yield
        state = info(server, "default")
        assert (state["reshard_phase"], state["reshard_attempt"]) == (b"copying", 1)
        set_rate(cluster, 0)
        wait_for_end(cluster, "default")
    assert info(server, "default")["shards"] == shards


def add_ballast(c, count=400, size=5000):
    """Adds keys that keep a slow copy busy."""
    r = random.Random(3)
    redis_data.run_all(c, (("SET", f"ballast-{i}", r.randbytes(size)) for i in range(count)))


@pytest.mark.slow
def test_every_type_survives_splits_merges_and_a_restart(make_cluster):
    cluster = make_cluster(3)
    with cluster[0].conn() as c:
        redis_data.fill(c, many=2000)
        redis_data.run_all(c, [("SET", "pieces", random.randbytes(2_500_000)),
                               ("HSET", "apart", "f", random.randbytes(1_200_000)),
                               ("SETRANGE", "chunks", 3_000_000, "x"), ("APPEND", "chunks", "y"),
                               ("SET", "long-key" * 500, "v"),
                               ("SADD", "deleted", *range(20_000)), ("DEL", "deleted")])
        before = redis_data.contents(c)
        for shards in (5, 2, 1):
            keyspace(cluster, "ALTER", "default", "SHARDS", shards)
            assert c("DBSIZE") == len(before)
            assert redis_data.differing(before, redis_data.contents(c)) == []
    for s in cluster.servers:
        s.kill9()
    for s in cluster.servers:
        s.start()
    cluster.wait_ready()
    cluster.wait_equal_digests()
    with cluster[1].conn() as c:
        assert redis_data.differing(before, redis_data.contents(c)) == []


def test_collections_of_different_sources_keep_their_own_pages(make_cluster):
    """The first collection of each source is created by the same log index."""
    cluster = make_cluster(1)
    assert cluster[0].ask("KEYSPACE", "CREATE", "k", "MODE", "raft", "SHARDS", 4) == "OK"
    with cluster[0].conn() as c:
        for name in NAMES:
            assert c("RPUSH", f"k:{name}", *[f"{name}-{i}" for i in range(2000)]) == 2000
        before = redis_data.contents(c)
        keyspace(cluster, "ALTER", "k", "SHARDS", 1)
        assert redis_data.differing(before, redis_data.contents(c)) == []


def changes():
    """Yields writes to the keys of redis_data.fill() whose results do not depend on chance."""
    yield from [("HSET", "hash-many", *range(3000)), ("HDEL", "hash-many", *range(500)),
                ("LTRIM", "list-many", 100, -300), ("LINSERT", "list-many", "BEFORE",
                                                    "element-700", "new"),
                ("ZREMRANGEBYRANK", "zset-many", 50, 900), ("ZINCRBY", "zset-many", 5, "new"),
                ("SUNIONSTORE", "union", "set-many", "set-small"), ("DEL", "set-large"),
                ("PERSIST", "string-ttl"), ("PEXPIREAT", "string-random", redis_data.FAR),
                ("HPERSIST", "hash-ttl-many", "FIELDS", 2, "f0", "f1"),
                ("XTRIM", "stream-many", "MAXLEN", 100), ("COPY", "hash-large", "copy"),
                ("SETRANGE", "chunks", 3_000_000, "x"), ("APPEND", "chunks", "y"),
                ("SET", "pieces", random.Random(4).randbytes(2_500_000))]
    for key in ("hash-many", "hash-ttl-many", "list-many", "set-many", "zset-many", "stream-many",
                "stream-small", "chunks", "string-random"):
        names = [key] + [f"{key}-{name}" for name in NAMES[:3]]
        yield from (("RENAME", old, new) for old, new in itertools.pairwise(names))


@pytest.mark.slow
def test_writes_during_the_copy_have_the_same_result_as_without_a_resharding(make_cluster):
    plain, cluster = make_cluster(1), make_cluster(1)
    with plain[0].conn() as expected, cluster[0].conn() as c:
        for conn in (expected, c):
            redis_data.fill(conn, many=2000)
            add_ballast(conn)
        with during_the_copy(cluster, 7, "300kb"):
            assert c.pipeline(list(changes())) == expected.pipeline(list(changes()))
        assert redis_data.differences(expected, c, times=False) == []
        assert c("DBSIZE") == expected("DBSIZE")


def test_a_flush_ends_the_copy_of_the_flushed_keys(make_cluster):
    cluster = make_cluster(1, args=["--transfer-rate", "10kb"])  # The copy takes 200 seconds.
    server = cluster[0]
    with server.conn() as c, server.conn() as alter:
        add_ballast(c)
        alter.send("KEYSPACE", "ALTER", "default", "SHARDS", 3)
        wait_until(lambda: info(server, "default").get("reshard_progress", 0) > 0, what="the copy")
        assert (c("FLUSHALL"), c("SET", "after", "v")) == ("OK", "OK")
        wait_until(lambda: info(server, "default")["shards"] == 3, what="the second attempt")
        assert c("KEYS", "*") == [b"after"]


def test_keys_expire_in_the_destinations(make_cluster):
    cluster = make_cluster(1)
    with cluster[0].conn() as c:
        add_ballast(c)
        with during_the_copy(cluster, 3):
            redis_data.run_all(c, [("SET", f"ttl-{i}", "v", "PX", 1 + 10 * i) for i in range(100)])
        wait_until(lambda: c("DBSIZE") == 400, what="the expiry")


def test_locks_and_fencing_tokens_move(make_cluster):
    cluster = make_cluster(1)
    with cluster[0].conn() as c:
        tokens = {name: c("LOCK", "ACQUIRE", name, 600_000, "OWNER", name) for name in NAMES}
        assert c("LOCK", "RELEASE", "n0", tokens["n0"]) == 1
        assert c("LOCK", "ACQUIRE", "short", 500) > 0
        for shards in (4, 2):
            keyspace(cluster, "ALTER", "default", "SHARDS", shards)
        for name in NAMES[1:]:
            assert c("LOCK", "ACQUIRE", name, 1000) is None
            assert c("LOCK", "RENEW", name, tokens[name], 1000) == "OK"
        assert c("LOCK", "ACQUIRE", "n0", 1000) > max(tokens.values())
        assert c("LOCK", "ACQUIRE", "short", 1000, "WAIT", 10_000) > max(tokens.values())


def once(c, request_id, *command):
    return c.pipeline([("CLIENT", "REQUEST", request_id), command])[-1]


def test_a_retry_is_not_executed_again_however_its_keys_are_divided(make_cluster):
    cluster = make_cluster(1)
    with cluster[0].conn() as c:
        def assert_done(request_id, *command):
            reply = once(c, request_id, *command)
            assert isinstance(reply, Error) and reply.code == "DONE", reply

        mixed = ("MSETNX", "a:1", 1, "b", 1)
        spread = ("MSETNX", *[x for name in NAMES for x in (name, 1)])
        assert (once(c, "one", "INCR", "a:n"), once(c, "mixed", *mixed)) == (1, 1)
        keyspace(cluster, "CREATE", "a", "MODE", "raft", "SHARDS", 2, "ADOPT")
        assert once(c, "one", "INCR", "a:n") == 1
        assert_done("mixed", *mixed)

        assert once(c, "spread", *spread) == 1
        keyspace(cluster, "ALTER", "default", "SHARDS", 4)
        assert_done("spread", *spread)
        assert c("DEL", *NAMES) == len(NAMES)
        assert [once(c, "again", *spread) for _ in range(2)] == [1, 1]
        for shards in (3, 1):
            keyspace(cluster, "ALTER", "default", "SHARDS", shards)
            assert_done("again", *spread)


def test_the_destinations_enforce_maxmemory(make_cluster):
    cluster = make_cluster(1)
    with cluster[0].conn() as c:
        assert c("KEYSPACE", "ALTER", "default", "MAXMEMORY", "3mb", "EVICT",
                 "allkeys-random") == "OK"
        add_ballast(c)
        keyspace(cluster, "ALTER", "default", "SHARDS", 2)
        assert c("DBSIZE") == 400
        add_ballast(c, 2000)
        wait_until(lambda: 500 < c("DBSIZE") < 660, what="the eviction")


def test_a_mirror_keeps_its_positions_and_whether_a_client_has_written(make_cluster):
    cluster = make_cluster(1)
    with cluster[0].conn() as c, cluster[0].conn() as importer:
        assert c("KEYSPACE", "ALTER", "default", "MIRROR", "yes") == "OK"
        assert importer("CLIENT", "IMPORT", "ON") == "OK"
        for name in NAMES:
            assert importer("SET", name, "v") == "OK"
            assert importer("MIRROR", "ADVANCE", name, "", name) == "OK"
        keyspace(cluster, "ALTER", "default", "SHARDS", 3)
        assert [importer("MIRROR", "POSITION", name).decode() for name in NAMES] == NAMES
        assert importer("MIRROR", "WRITTEN", "default") == 0
        assert c("KEYSPACE", "ALTER", "default", "MIRROR", "no") == "OK"
        assert c("SET", "n0", "by a client") == "OK"
        keyspace(cluster, "ALTER", "default", "SHARDS", 1)
        assert c("MIRROR", "WRITTEN", "default") == 1


@pytest.mark.slow
def test_adopted_keys_and_locks_do_not_return_after_a_drop(make_cluster):
    cluster = make_cluster(1)
    with cluster[0].conn() as c:
        redis_data.run_all(c, [("SET", f"{p}:{i}", i) for p in ("a", "ab") for i in range(3000)])
        redis_data.run_all(c, [("SADD", "{a:set}", *range(5000)), ("SET", "a", "stays")])
        token = c("LOCK", "ACQUIRE", "a:lock", 600_000)
        before = redis_data.contents(c)
        keyspace(cluster, "CREATE", "a", "MODE", "raft", "SHARDS", 3, "ADOPT")
        assert redis_data.differing(before, redis_data.contents(c)) == []
        assert (c("DBSIZE"), c("LOCK", "RENEW", "a:lock", token, 1000)) == (6002, "OK")
        assert c("KEYSPACE", "DROP", "a") == "OK"
        wait_until(lambda: c("EXISTS", "a:1", "{a:set}", "a", "ab:1") == 2, what="the drop")
        assert (c("DBSIZE"), c("LOCK", "INFO", "a:lock")) == (3001, None)


@pytest.mark.long
def test_the_copy_continues_after_each_destination_replica_has_restarted(make_cluster):
    cluster = make_cluster(3)
    with cluster.wait_leader().conn() as c:
        redis_data.fill(c)
        add_ballast(c, 4000)
        before = redis_data.contents(c)
        with during_the_copy(cluster, 6, "500kb"):
            for s in cluster.followers():
                s.kill9()
                cluster.restart(s)
                cluster.wait_ready()
        assert redis_data.differing(before, redis_data.contents(c)) == []
    cluster.wait_equal_digests()


@pytest.mark.long
def test_the_tail_reads_entries_that_have_left_memory(make_cluster):
    cluster = make_cluster(1, args=["--memory", "128mb"])
    value = random.randbytes(10_000)
    with cluster[0].conn(timeout=60) as c:
        add_ballast(c)
        with during_the_copy(cluster, 3, "10kb"):
            redis_data.run_all(c, (("SET", i, b"%d" % i + value) for i in range(30_000)))
        assert c("DBSIZE") == 30_400
        assert all(c("GET", i) == b"%d" % i + value for i in range(30_000))


@pytest.mark.long
def test_a_million_elements_and_large_values_move_within_the_memory_limit(make_cluster):
    cluster = make_cluster(3, args=["--memory", "512mb"])
    values = {f"large-{i}": random.randbytes(64 << 20) for i in range(4)}
    with cluster[0].conn(timeout=60) as c:
        for start in range(0, 1_000_000, 10_000):
            pairs = (x for i in range(start, start + 10_000) for x in (f"field-{i}", i))
            assert c("HSET", "hash", *pairs) == 10_000
        for key, value in values.items():
            assert c("SET", key, value) == "OK"
        for shards in (8, 3):
            keyspace(cluster, "ALTER", "default", "SHARDS", shards)
        assert sorted(map(int, c("HVALS", "hash"))) == list(range(1_000_000))
        assert all(c("GET", key) == value for key, value in values.items())
    cluster.wait_equal_digests()
