# SPDX-License-Identifier: Apache-2.0
"""What clients see across the cutover of a resharding: order, sessions, waits and backups."""
import contextlib
import itertools
import json
import threading

import pytest

from cluster import Cluster, run, wait_until
from live_migration import Import, Writer, address
from redis_servers import DEBIAN, Redis
from wire import Error, table

NAMES = (f"space{i}" for i in itertools.count())
MINUTE = 60000


@pytest.fixture(scope="module")
def three():
    with Cluster(3, args=["--notify-keyspace-events", "K$g"]) as cluster:
        yield cluster


def create(cluster, *options):
    name = next(NAMES)
    assert cluster[0].ask("KEYSPACE", "CREATE", name, *options) == "OK"
    wait_until(lambda: all(name.encode() in s.ask("KEYSPACE", "LIST") for s in cluster.servers))
    return name


@pytest.fixture
def space(three):
    """The name of a new MODE raft keyspace with one shard."""
    return create(three, "MODE", "raft")


def change(server, *command):
    """Runs a KEYSPACE command that reshards, and waits for the end of the cleanup."""
    with server.conn(timeout=120) as c:
        reply = c("KEYSPACE", *command)
        assert reply == "OK" or reply.code == "UNCERTAIN", reply
        wait_until(lambda: "reshard_phase" not in table(c("KEYSPACE", "INFO", command[1])), 120)


def reshard(cluster, name, shards):
    change(cluster[0], "ALTER", name, "SHARDS", shards)
    wait_until(lambda: len({r["shard"] for r in cluster.shard_rows(cluster[0], name)}) == shards)


@contextlib.contextmanager
def running(servers, *steps):
    """Calls each step(connection, client number, count from 1) in a loop, on every server."""
    failures, counts, must_stop = [], {}, threading.Event()

    def loop(server, step, client):
        try:
            with server.conn(timeout=60) as c:
                while not must_stop.is_set():
                    step(c, client, counts[client] + 1)
                    counts[client] += 1
        except BaseException as failure:
            failures.append(failure)

    def wait_for_progress():
        before = dict(counts)
        wait_until(lambda: failures or all(counts[k] > n + 1 for k, n in before.items()), 60)

    threads = []
    for client, (server, step) in enumerate(itertools.product(servers, steps)):
        counts[client] = 0
        threads.append(threading.Thread(target=loop, args=(server, step, client)))
    for thread in threads:
        thread.start()
    try:
        wait_for_progress()
        yield
        wait_for_progress()
    finally:
        must_stop.set()
        for thread in threads:
            thread.join()
    if failures:
        raise failures[0]


# ---- pipelines ----

def counters(prefix):
    """Returns a step whose replies reveal each lost, repeated or reordered command."""
    def step(c, client, n):
        commands, expected = [], []
        for i in range(4):
            for key in (f"{prefix}count{client}-{k}" for k in range(4)):
                value = (n - 1) * 4 + i + 1
                commands += [("INCR", key), ("GET", key)]
                expected += [value, b"%d" % value]
        assert c.pipeline(commands) == expected
    return step


def several_keys(prefix):
    """Returns a step that mixes single keys with commands whose keys a resharding separates."""
    def step(c, client, n):
        a, b, d, e = (f"{prefix}{key}{client}" for key in ("a", "bb", "ddd", "eeee"))
        value = b"%d" % n
        assert c.pipeline([
            ("SET", a, "old"), ("MSET", a, n, b, n, d, n), ("APPEND", b, "x"), ("MGET", a, b, d),
            ("MULTI",), ("INCR", a), ("INCR", d), ("EXEC",), ("RENAME", b, e), ("GET", e),
            ("EXISTS", a, b, d, e),
        ]) == ["OK", "OK", len(value) + 1, [value, value + b"x", value], "OK", "QUEUED", "QUEUED",
               [n + 1, n + 1], "OK", value + b"x", 3]
    return step


@pytest.mark.parametrize("options", ["raft", "primary", "raft READ any", "primary ACK 1"])
@pytest.mark.long_except("raft")
def test_pipelines_keep_their_order_and_get_no_error(three, options):
    """Covers the scenario R118."""
    name = create(three, "MODE", *options.split())
    with running(three.servers, counters(f"{name}:"), several_keys(f"{name}:")):
        for shards in (4, 3):
            reshard(three, name, shards)


def test_pipelines_continue_while_a_keyspace_adopts_their_keys(three):
    name = next(NAMES)
    with running(three.servers, counters(f"{name}:"), several_keys(f"{name}:")):
        change(three[0], "CREATE", name, "MODE", "raft", "SHARDS", 3, "ADOPT")
    assert three[0].ask("KEYSPACE", "DROP", name) == "OK"
    assert three[0].ask("KEYS", f"{name}:*") == []


def test_pipelines_get_no_error_during_a_drop(three, space):
    def step(c, client, _):
        replies = c.pipeline([("INCR", f"{space}:{client}")] * 32)
        assert not [reply for reply in replies if isinstance(reply, Error)]
        assert all(b in (a + 1, 1) for a, b in zip(replies, replies[1:])), replies

    with running(three.servers, step, step):
        assert three[0].ask("KEYSPACE", "DROP", space) == "OK"


@pytest.mark.long
def test_pipelines_cross_many_cutovers_of_default_between_regions(make_cluster):
    cluster = make_cluster(3, regions=["eu", "us", "ap"], rtt_ms=20)
    with running(cluster.servers, counters(""), several_keys("")):
        for shards in (8, 3, 1, 5, 2):
            reshard(cluster, "default", shards)


# ---- commands that visit every shard ----

def scan(c, pattern, cursor=0):
    keys = []
    while True:
        cursor, found = c("SCAN", cursor, "MATCH", pattern, "COUNT", 100)
        keys += found
        if cursor == b"0":
            return keys


def test_scans_and_counts_see_each_key_once(three, space):
    keys = sorted(f"{space}:{i}".encode() for i in range(500))
    with three[1].conn() as early:
        assert set(early.pipeline([("SET", key, 1) for key in keys])) == {"OK"}
        size = early("DBSIZE")
        cursor, first = early("SCAN", 0, "MATCH", f"{space}:*", "COUNT", 100)
        assert 0 < len(first) < len(keys)

        def step(c, *_):
            assert c("DBSIZE") == size
            assert sorted(c("KEYS", f"{space}:*")) == keys
            assert sorted(scan(c, f"{space}:*")) == keys
            assert c.transaction(("EXISTS", keys[0]), ("DBSIZE",)) == [1, size]

        with running(three.servers, step):
            reshard(three, space, 5)
        assert sorted(first + scan(early, f"{space}:*", cursor)) == keys


# ---- state of a connection ----

def test_watch_session_wait_and_request_ids_outlast_a_cutover(three, space):
    key, other = f"{space}:a", f"{space}:b"
    with three[0].conn() as watcher, three[1].conn() as writer, three[2].conn() as queuer:
        assert writer.pipeline([("CLIENT", "REQUEST", "once"), ("INCR", key)]) == ["OK", 1]
        token = writer("SESSION", "TOKEN")
        assert watcher("WATCH", key) == "OK"
        assert queuer.pipeline([("MULTI",), ("INCR", other)]) == ["OK", "QUEUED"]
        reshard(three, space, 8)

        assert watcher.transaction(("SET", key, "stale")) is None
        assert watcher("WATCH", key) == "OK" and watcher.transaction(("GET", key)) == [b"1"]
        assert queuer.pipeline([("GET", key), ("EXEC",)]) == ["QUEUED", [1, b"1"]]
        assert writer("WAIT", 2, MINUTE) == 2
        assert writer.pipeline([("CLIENT", "REQUEST", "once"), ("INCR", key)]) == ["OK", 1]
    for server in three.servers:
        with server.conn() as c:
            assert c("SESSION", "RESUME", token) == "OK"
            assert c("MGET", key, other) == [b"1", b"1"] and c("GET", key) == b"1"


def test_an_active_session_outlasts_two_reshardings(three):
    """With ACK async, the session's position in the first shard is not known to be committed."""
    name = create(three, "MODE", "primary", "ACK", "async")
    key = f"{name}:a"
    three.wait_writes(key=key)
    with three.leader(name).conn() as c:
        assert c.pipeline([("SESSION", "TOKEN"), ("SET", key, "1")])[1] == "OK"
        for shards in (4, 2):
            reshard(three, name, shards)
            assert c("GET", key) == b"1"


def write_uncommitted(cluster, primary, key, value):
    """Isolates the primary, writes to it, and returns the token of the session."""
    with primary.conn() as c:
        c("SESSION", "TOKEN")
        cluster.isolate(primary)
        assert c("SET", key, value) == "OK"
        return c("SESSION", "TOKEN")


def read_in_session(server, token, key):
    with server.conn() as c:
        assert c("SESSION", "RESUME", token) == "OK"
        return c("GET", key)


@pytest.mark.slow
@pytest.mark.parametrize("is_lost", [False, True])
def test_a_session_gets_lost_after_reshardings_only_if_its_write_was_lost(make_cluster, is_lost):
    cluster = make_cluster(3, partitions=True)
    name = create(cluster, "MODE", "primary", "ACK", "async")
    key = f"{name}:a"
    cluster.wait_writes(key=key)
    primary = cluster.leader(name)
    other = cluster.others(primary)[0]
    token = write_uncommitted(cluster, primary, key, "new")
    if is_lost:
        cluster.wait_leader(name, server=other, other_than=primary)
    cluster.heal()
    cluster.wait_equal_digests(name)
    if not is_lost:
        wait_until(lambda: other.ask("FAILOVER", name, "TO", other.name) == "OK")
    assert (other.ask("GET", key) == b"new") != is_lost
    for shards in (4, 2, 3):
        reshard(cluster, name, shards)
        for server in cluster.servers:
            reply = read_in_session(server, token, key)
            assert reply.code == "LOST" if is_lost else reply == b"new", (shards, reply)


def test_blocked_clients_and_lock_waiters_follow_their_keys(three, space):
    lock = f"{space}:lock"
    first = three[0].ask("LOCK", "ACQUIRE", lock, MINUTE)
    with contextlib.ExitStack() as stack:
        poppers = [stack.enter_context(s.conn()) for s in three.servers]
        waiters = [stack.enter_context(s.conn()) for s in three.servers]
        for i, c in enumerate(poppers):
            c.send("BLPOP", *(f"{space}:list{i}-{k}" for k in range(4)), 0)
        for c in waiters:
            c.send("LOCK", "ACQUIRE", lock, 50, "WAIT", MINUTE)

        def all_wait():
            return table(three[0].ask("LOCK", "INFO", lock))["waiting"] == len(waiters)
        wait_until(all_wait)
        reshard(three, space, 4)

        for i, c in enumerate(poppers):
            assert three[0].ask("RPUSH", f"{space}:list{i}-3", i) == 1
            assert c.read() == [f"{space}:list{i}-3".encode(), b"%d" % i]
        wait_until(all_wait)
        assert three[0].ask("LOCK", "RELEASE", lock, first) == 1
        tokens = {c.read() for c in waiters}
        assert len(tokens) == len(waiters) and min(tokens) > first


def stays_cached(cache, key):
    """Reads the key, and returns whether no invalidation came with the reply.

    The start of tracking, or a change of the metadata, may invalidate the whole cache.
    """
    cache.send("GET", key)
    cache.send("PING")
    messages = list(iter(cache.read, "PONG"))
    assert b"1" in messages
    return messages == [b"1"]


def test_only_writes_of_clients_cause_events_and_caches_are_invalidated(three, space):
    key = f"{space}:a"
    assert three[0].ask("SET", key, 1) == "OK"
    with three[1].conn() as subscriber, three[2].conn(resp=3) as cache:
        assert subscriber("PSUBSCRIBE", f"__keyspace@0__:{space}:*")[2] == 1
        assert cache("CLIENT", "TRACKING", "ON") == "OK"
        assert any(stays_cached(cache, key) for _ in range(100))
        reshard(three, space, 2)
        assert cache.read() == [b"invalidate", None]

        cache.send("GET", key)
        while cache.read() != b"1":
            pass
        assert three[0].ask("APPEND", key, 2) == 2
        assert subscriber.read()[2:] == [f"__keyspace@0__:{key}".encode(), b"append"]
        assert cache.read() in ([b"invalidate", None], [b"invalidate", [key.encode()]])


def test_info_counts_requests_that_need_one_shard(three, space):
    with three[1].conn() as c:
        for tag in ("", "{same}"):
            a, b = f"{space}:{tag}a", f"{space}:{tag}b"
            assert c("RPUSH", a, 1) == 1
            assert c("BLMOVE", a, b, "LEFT", "LEFT", 0) == b"1"
            assert c("EVAL", "return 1", 2, a, b) == 1
            assert c.transaction(("EVAL", "return 1", 2, a, b)) == [1]
            assert c("EXISTS", a, b) == 1
    assert int(three[1].info()[f"cross_slot_requests_{space}"]) == 3
    assert f"cross_slot_requests_{space}" not in three[0].info()


# ---- the keyspace default with several shards ----

def test_databases_and_scripts_work_after_default_is_split(make_cluster):
    cluster = make_cluster(1)
    keys = [f"key{i}" for i in range(50)]
    with cluster[0].conn() as c:
        c.pipeline([("SET", key, key) for key in keys])
        reshard(cluster, "default", 4)
        assert c("MOVE", keys[0], 1) == 1 and c("COPY", keys[1], "copy", "DB", 1) == 1
        assert c("SWAPDB", 0, 1) == "OK"
        assert sorted(c("KEYS", "*")) == [b"copy", b"key0"]
        assert c("SELECT", 1) == "OK" and c("DBSIZE") == 49
        reshard(cluster, "default", 2)
        assert c("MGET", *keys[1:]) == [key.encode() for key in keys[1:]]
        assert c("EVAL", "return 1", 0) == 1
        assert c("EVAL", "return redis.call('GET', KEYS[1])", 1, keys[2]) == b"key2"
        assert c("EVAL", "return 1", len(keys), *keys).code == "CROSSSLOT"
        assert c.transaction(("FLUSHDB",), ("SET", "a", 1), ("DBSIZE",)) == ["OK", "OK", 1]
        assert c("FLUSHALL") == "OK" and c("RANDOMKEY") is None


# ---- backups and imports ----

def test_a_snapshot_that_was_taken_before_the_cutover_can_be_read(three, space):
    assert three[0].ask("MSET", f"{space}:a", "pinned value", f"{space}:b", 2) == "OK"
    shard = three.shard_rows(keyspace=space)[0]["shard"]
    with three.wait_leader(space).conn() as c:
        assert c("BACKUP", "HOLD", shard) == [shard] and c("BACKUP", "FIX") == "OK"
        reshard(three, space, 2)
        head = table(c("BACKUP", "BEGIN", shard))
        assert (head["keyspace"], head["slots"], head["keys"]) == (space.encode(), b"0-16383", 2)
        assert b"pinned value" in c("BACKUP", "NEXT")


@pytest.mark.long
def test_backups_during_reshardings_have_every_key(make_cluster, tmp_path):
    cluster = make_cluster(3)
    with cluster[0].conn() as c:
        c.pipeline([("SET", f"{name}:{i}", "x" * 1000) for name in "ab" for i in range(2000)])

    def step(_, client, n):
        done = run("backup", "--server", address(cluster[client]), "--json",
                   tmp_path / f"{client}-{n}", timeout=120)
        assert done.returncode == 0, done.stderr
        assert json.loads(done.stdout)["keys"] == 4000
        assert len(list((tmp_path / f"{client}-{n}").glob("*.copy"))) == len(
            json.loads(done.stdout)["shards"])

    with running(cluster.servers[:1], step):
        for shards in (4, 1, 2):
            reshard(cluster, "default", shards)
        change(cluster[0], "CREATE", "a", "MODE", "raft", "SHARDS", 2, "ADOPT")
        reshard(cluster, "a", 3)


@pytest.mark.long
def test_a_live_import_follows_reshardings(make_cluster):
    cluster = make_cluster(3)
    with Redis(DEBIAN) as redis, Writer(redis) as writer:
        with Import(redis, cluster[1], "--follow") as follower:
            follower.wait_for("following: lag")
            for shards in (4, 2):
                writer.wait_writes()
                reshard(cluster, "default", shards)
            writer.wait_writes()
            writer.wait_applied(cluster[2])
            assert cluster[0].ask("MIRROR", "WRITTEN", "default") == 0
            assert cluster[0].ask("SET", "early", 1).code == "READONLY"
