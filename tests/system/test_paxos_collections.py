# SPDX-License-Identifier: Apache-2.0
"""Collections, blocking pops and the cost of backups and flushes in MODE paxos.

test_collections.py and test_small_order.py compare the collection commands with Redis."""
import pytest

from cluster import Cluster, run, wait_until
from test_paxos import APART, create, members
from test_upgrade import level_of
from test_waiting import wait_queued
from wire import Error, table

ELEMENTS_MAX = 10000
LARGE = "where a collection can have at most 10000 elements and 8 MB; nothing was applied"
FAR_MS = 1 << 42
READS = {"hash": ("HGETALL",), "set": ("SMEMBERS",), "zset": ("ZRANGE", 0, -1, "WITHSCORES"),
         "list": ("LRANGE", 0, -1), "string": ("GET",)}


@pytest.fixture(scope="module")
def agreed():
    with Cluster(3) as cluster:
        yield create(cluster)


def check(c, commands):
    replies = c.pipeline(commands)
    assert not [reply for reply in replies if isinstance(reply, Error)]


def fill(c, n):
    """Writes a collection of each type with `n` elements, and some special cases."""
    values = [b"%0100d" % i for i in range(n)]
    check(c, [("HSET", "p:hash", *(x for i, value in enumerate(values) for x in (i, value))),
              ("SADD", "p:set", *values), ("RPUSH", "p:list", *values),
              ("ZADD", "p:zset", *(x for i, value in enumerate(values) for x in (-i, value))),
              ("HSET", "p:hash", "large", "x" * (3 << 19)), ("PEXPIREAT", "p:set", FAR_MS),
              ("HSET", "p:ordered", "z", 1, "a", 2, "m", 3),
              ("HPEXPIREAT", "p:ordered", FAR_MS, "FIELDS", 1, "a")])


def content(c):
    found = {"field TTLs": c("HPEXPIRETIME", "p:ordered", "FIELDS", 2, "a", "z")}
    for key in c("KEYS", "p:*"):
        name, *rest = READS[c("TYPE", key)]
        found[key] = c(name, key, *rest), c("PEXPIRETIME", key)
    return found


def counter(cluster, name):
    return sum(int(s.info()[name]) for s in cluster if s.is_running)


def backup(server, directory):
    done = run("backup", "--keyspace", "p", "--server", f"127.0.0.1:{server.port}", str(directory),
               timeout=120)
    assert done.returncode == 0, done.stderr


# ---- commands ----

def test_transactions_scripts_and_generic_commands(agreed):
    a, b, c = (s.conn() for s in agreed)
    assert a.transaction(("HSET", "p:{t}h", "f", 1), ("SADD", "p:{t}s", 3, 1, 2),
                         ("SORT", "p:{t}s", "DESC", "STORE", "p:{t}l")) == [1, 3, 3]
    assert b("EVAL", "return redis.call('HINCRBY', KEYS[1], 'f', redis.call('LPOP', KEYS[2]))",
             2, "p:{t}h", "p:{t}l") == 4
    assert c("RESTORE", "p:{t}copy", 0, a("DUMP", "p:{t}h")) == "OK"
    assert a("HGETALL", "p:{t}copy") == [b"f", b"4"]
    assert b("SCAN", 0, "MATCH", "p:{t}*", "TYPE", "list", "COUNT", 1000)[1] == [b"p:{t}l"]
    assert APART in c("SUNIONSTORE", "p:{u}s", "p:{t}s")

    assert a("WATCH", "p:{t}h") == "OK"
    assert b("HSET", "p:{t}h", "g", 1) == 1
    assert a.transaction(("HDEL", "p:{t}h", "f")) is None


def test_events_report_changes_and_expired_fields(agreed):
    with agreed[0].conn() as listener, agreed[1].conn() as c:
        assert listener("CONFIG", "SET", "notify-keyspace-events", "KA") == "OK"
        assert listener("SUBSCRIBE", "__keyspace@0__:p:heard")[0] == b"subscribe"
        wait_until(lambda: c("PUBLISH", "__keyspace@0__:p:heard", "ready"))
        check(c, [("HSET", "p:heard", "f", 1, "g", 2),
                  ("HPEXPIRE", "p:heard", 1, "FIELDS", 1, "f")])
        events = iter(lambda: listener.read()[2], b"hexpired")
        assert [event for event in events if event != b"ready"] == [b"hset", b"hexpire"]
        assert c("CONFIG", "SET", "notify-keyspace-events", "") == "OK"
    assert agreed[2].ask("HKEYS", "p:heard") == [b"g"]


# ---- limits ----

def test_a_full_collection_refuses_more_elements_and_allows_removals(agreed):
    a, b, _ = (s.conn() for s in agreed)
    assert a("RPUSH", "p:{f}l", *range(ELEMENTS_MAX)) == ELEMENTS_MAX
    assert LARGE in b("RPUSH", "p:{f}l", "more")
    assert LARGE in b.transaction(("SET", "p:{f}s", 1), ("RPUSH", "p:{f}l", "more"))
    assert LARGE in b("EVAL", "redis.call('SET', KEYS[1], 1) redis.call('LPUSH', KEYS[2], 1)",
                      2, "p:{f}s", "p:{f}l")
    assert LARGE in b("SADD", "p:{f}s", *range(5 * ELEMENTS_MAX))
    assert a.pipeline([("EXISTS", "p:{f}s"), ("LLEN", "p:{f}l")]) == [0, ELEMENTS_MAX]

    assert b.transaction(("RPUSH", "p:{f}l", "more"), ("LTRIM", "p:{f}l", 1, -1)) == \
        [ELEMENTS_MAX + 1, "OK"]
    assert a.pipeline([("LREM", "p:{f}l", 0, 77), ("RPOP", "p:{f}l"), ("DEL", "p:{f}l")]) == \
        [1, b"more", 1]


def test_the_size_in_bytes_counts_the_writes_of_all_servers(agreed):
    conns = [s.conn() for s in agreed]
    value = "v" * 1000000
    for i in range(8):
        assert conns[i // 3]("HSET", "p:bytes", i, value) == 1
    for c in conns:
        assert LARGE in c("HSET", "p:bytes", "more", value)
    assert LARGE in conns[0].transaction(("HDEL", "p:bytes", 0),
                                         ("HSET", "p:bytes", "a", value, "b", value))
    assert LARGE in conns[0]("HSET", "p:bytes", "more", value)
    assert conns[0].pipeline([("HSET", "p:bytes", 0, value), ("HDEL", "p:bytes", 1),
                              ("HSET", "p:bytes", "more", value)]) == [0, 1, 1]
    assert conns[1]("DEL", "p:bytes") == 1


# ---- blocking pops ----

def test_each_element_wakes_one_of_the_clients_blocked_at_different_servers(agreed):
    workers = [s.conn() for s in agreed]
    for c in workers:
        c.send("BLPOP", "p:{q}none", "p:{q}jobs", 0)
    wait_queued(agreed, 3)
    for left in (2, 1, 0):
        assert agreed[0].ask("RPUSH", "p:{q}jobs", left) == 1
        wait_queued(agreed, left)
    assert sorted(c.read()[1] for c in workers) == [b"0", b"1", b"2"]
    assert workers[0]("BZPOPMIN", "p:{q}none", 0.01) is None
    assert APART in workers[0]("BLMOVE", "p:a", "p:b", "LEFT", "LEFT", 0)


def test_idle_waiters_cause_no_reads(agreed):
    wait_until(lambda: all(level_of(agreed, s) >= 6 for s in agreed))
    workers = [agreed[0].conn() for _ in range(20)]
    for i, c in enumerate(workers):
        c.send("BLPOP", f"p:idle{i}", 0)
    wait_queued(agreed, len(workers))
    with agreed[0].conn() as c:
        # The first renewal of the lease may check each waiter once more.
        assert c("BLPOP", "p:clock", 1.5) is None
        before = counter(agreed, "paxos_reads")
        assert c("BLPOP", "p:clock", 2.5) is None
    assert counter(agreed, "paxos_reads") - before < 1.5 * len(workers)
    for i, c in enumerate(workers):
        assert agreed[i % 3].ask("RPUSH", f"p:idle{i}", i) == 1
        assert c.read() == [b"p:idle%d" % i, b"%d" % i]


def test_a_blocking_pop_finds_an_element_that_its_server_has_missed(make_cluster):
    stale, writer, _ = create(make_cluster(3))
    stale.kill9()
    assert writer.ask("RPUSH", "p:jobs", "job") == 1
    writer.kill9()  # Otherwise this server would resend the write.
    stale.start()
    wait_until(lambda: stale.ask("SET", "p:ready", 1) == "OK")
    assert stale.ask("BLPOP", "p:jobs", 0.001) == [b"p:jobs", b"job"]


# ---- failures, backups and flushes ----

@pytest.mark.slow
@pytest.mark.parametrize("n", [1000, pytest.param(ELEMENTS_MAX - 1, marks=pytest.mark.long)])
def test_collections_survive_restart_replacement_backup_and_restore(make_cluster, tmp_path, n):
    cluster = create(make_cluster(3))
    first, second, stale = cluster
    with first.conn() as c:
        check(c, [("SET", "p:hash", "string"), ("RPUSH", "p:text", *range(n)),
                  ("SADD", "p:set", "old"), ("SADD", "p:{r}old", *range(n)), ("WAIT", 2, 0)])
        stale.kill9()
        check(c, [("DEL", "p:hash"), ("SREM", "p:set", "old"), ("SET", "p:text", "string"),
                  ("RENAME", "p:{r}old", "p:{r}new")])
        fill(c, n)
        expected = content(c)
    assert len(expected[b"p:list"][0]) == n and expected["field TTLs"] == [FAR_MS, -1]
    for s in (first, second):  # No owner remains that would resend the writes.
        s.kill9()
    for s in cluster:
        s.start()
    cluster.wait_ready()
    backup(stale, tmp_path / "backup")
    cluster.wait_equal_digests("p")

    new = cluster.add()
    with new.conn() as c:
        assert c("SERVER", "DRAIN", first.name) == "OK"
        wait_until(lambda: [table(row)["role"] for row in c("SHARD", "LIST", "p")] ==
                   [b"acceptor"] * 3 and first.name not in members(c), 60)
        cluster.wait_equal_digests("p")
        assert content(c) == expected
        assert counter(cluster, "paxos_ballots") < 100

        assert c("KEYSPACE", "FLUSH", "p") == "OK"
        assert c("KEYS", "p:*") == []
        done = run("restore", "--server", f"127.0.0.1:{new.port}", str(tmp_path / "backup"))
        assert done.returncode == 0, done.stderr
    with second.conn() as c:
        assert content(c) == expected


def test_a_backup_of_a_current_replica_acquires_no_hash_slots(agreed, tmp_path):
    with agreed[0].conn() as c:
        check(c, [("SET", f"p:backup{i}", i) for i in range(100)])
    before = counter(agreed, "paxos_ballots")
    for server in agreed:
        backup(server, tmp_path / server.name)
    assert counter(agreed, "paxos_ballots") - before < 10


def test_a_flush_empties_many_hash_slots_in_each_step(agreed):
    with agreed[0].conn() as a, agreed[1].conn() as b:
        check(a, [("SADD", f"p:flush{i}", i) for i in range(1000)])
        before = counter(agreed, "paxos_reads")
        assert b("KEYSPACE", "FLUSH", "p") == "OK"
        assert counter(agreed, "paxos_reads") - before < 300  # The gaps between the slots.
        assert a("KEYS", "p:*") == []
