# SPDX-License-Identifier: Apache-2.0
"""The data that a resharding copies from and to MODE multi and paxos.

Each command goes to the keyspace `app`, which is resharded, and to the keyspace `ref`, which stays
MODE raft. Both must reply alike, and must end with the same data."""
import contextlib
import random

import pytest

from cluster import wait_until
from wire import Error, table, text

LATER_MS = 4_000_000_000_000  # An expiry time that no test reaches.
READERS = {
    "string": lambda key: ("GET", key),
    "hash": lambda key: ("HGETALL", key),
    "set": lambda key: ("SMEMBERS", key),
    "zset": lambda key: ("ZRANGE", key, 0, -1, "WITHSCORES"),
    "list": lambda key: ("LRANGE", key, 0, -1),
    "stream": lambda key: ("XRANGE", key, "-", "+"),
}


def in_keyspace(name, command):
    return [name + word[1:] if isinstance(word, str) and word[:2] == "@:" else word
            for word in command]


def run_in_both(conn, commands):
    """Runs commands whose keys start with `@:`."""
    for name in ("ref", "app"):
        replies = conn.pipeline([in_keyspace(name, command) for command in commands])
        if name == "ref":
            expected = replies
    for command, reply, wanted in zip(commands, replies, expected):
        assert repr(reply) == repr(wanted), command[:3]


def read_key(conn, key):
    kind, expiry = conn.pipeline([("TYPE", key), ("PEXPIRETIME", key)])
    value, = conn.pipeline([READERS[kind](key)])
    if kind == "hash":
        fields = sorted(value[::2])
        ttls, = conn.pipeline([("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)])
        value = sorted(zip(value[::2], value[1::2])), ttls
    return kind, expiry, sorted(value) if kind == "set" else value


def contents(server, name):
    with server.conn() as c:
        keys, = c.pipeline([("KEYS", f"{name}:*")])
        return {key[len(name):]: read_key(c, key) for key in keys}


def assert_same_data(cluster):
    expected = contents(cluster[0], "ref")
    for server in cluster.servers:
        wait_until(lambda: server.ask("GET", "app:last") == server.ask("GET", "ref:last"))
        found = contents(server, "app")
        assert found.keys() == expected.keys()
        assert [key for key in found if found[key] != expected[key]] == []


def info(server):
    return table(server.ask("KEYSPACE", "INFO", "app"))


def set_rate(cluster, rate):
    for server in cluster.servers:
        if server.is_running:
            assert server.ask("CONFIG", "SET", "transfer-rate", rate) == "OK"


def create(cluster, *options):
    assert cluster[0].ask("KEYSPACE", "CREATE", "app", *options) == "OK"
    assert cluster[0].ask("KEYSPACE", "CREATE", "ref", "MODE", "raft") == "OK"
    cluster.wait_metadata()


def begin(server, *options):
    """Starts a resharding. Returns the connection, which receives the result."""
    conn = server.conn(timeout=120)
    conn.send("KEYSPACE", "ALTER", "app", *options)
    wait_until(lambda: not is_finished(server), what="the start")
    return conn


def is_finished(server):
    return "reshard_phase" not in info(server)


def change(cluster, *options):
    with cluster[0].conn(timeout=120) as c:
        assert c("KEYSPACE", "ALTER", "app", *options) == "OK"
    wait_until(lambda: is_finished(cluster[0]), what="the cleanup")
    cluster.wait_metadata()


def initial_data():
    return [
        *[("SET", f"@:filler:{i}", "v" * 1000) for i in range(150)],
        ("SET", "@:large", "L" * 2_500_000, "PXAT", LATER_MS),
        ("SETRANGE", "@:{x}long", 1_200_000, "end"),
        ("HSET", "@:large-field", "f", "F" * 1_100_000),
        ("RPUSH", "@:long-list", *range(3000)),
        ("ZADD", "@:long-zset", *[n for i in range(3000) for n in (i % 7, f"m{i}")]),
        ("PFADD", "@:visitors", *range(500)),
    ]


def random_command(rng):
    n = rng.randrange(12)
    string, counter, items, members, scores, fields = (
        f"@:{{x}}{kind}{rng.randrange(3)}" for kind in "sclmzh")
    any_key = rng.choice([string, items, members, scores, fields])
    return rng.choice([
        ("SET", string, n), ("APPEND", string, n), ("SETBIT", string, n * 9, 1),
        ("INCRBY", counter, n), ("INCR", f"@:spread:{rng.randrange(50)}"),
        ("RPUSH", items, n, n + 1), ("LPUSH", items, n), ("LPOP", items), ("RPOP", items, 2),
        ("LTRIM", items, 1, 8), ("LREM", items, 1, n), ("RPOPLPUSH", items, items),
        ("LINSERT", items, "AFTER", n, -n), ("LSET", items, 0, n),
        ("HPEXPIREAT", fields, LATER_MS + n, "FIELDS", 2, n, n + 1),
        ("HPERSIST", fields, "FIELDS", 1, n),
        ("SADD", members, n, n * 3), ("SREM", members, n),
        ("SUNIONSTORE", members, members, "@:{x}m0"),
        ("ZADD", scores, n, f"m{n % 5}"), ("ZINCRBY", scores, 2, f"m{n}"), ("ZPOPMIN", scores),
        ("ZREMRANGEBYSCORE", scores, 3, n),
        ("HSET", fields, n, n), ("HINCRBY", fields, n, 5), ("HDEL", fields, n),
        ("PEXPIREAT", any_key, LATER_MS + n), ("PERSIST", any_key), ("DEL", any_key),
        ("RENAME", any_key, any_key[:-1] + str(rng.randrange(3))),
        ("LTRIM", "@:long-list", 300, -1), ("RPUSH", "@:long-list", *range(300)),
        ("ZREMRANGEBYRANK", "@:long-zset", 5, 300), ("ZREM", "@:long-zset", f"m{n}"),
        ("ZADD", "@:long-zset", *[x for i in range(n, 3000, 12) for x in (n, f"m{i}")]),
        ("PEXPIREAT", "@:large", LATER_MS + n) if n == 0 else ("PFADD", "@:visitors", -n),
        ("APPEND", "@:{x}long", n) if n == 0 else ("DEL", counter),
    ])


def change_under_load(cluster, rng, *options):
    """Writes during the copy, the tail and the cutover."""
    server = cluster[0]
    set_rate(cluster, "100kb")
    with begin(server, *options) as alter, server.conn(timeout=30) as c:
        def write():
            run_in_both(c, [random_command(rng) for _ in range(20)])
            return is_finished(server)
        for _ in range(8):
            write()
        set_rate(cluster, 0)
        wait_until(write, within_s=90)
        assert alter.read() == "OK"
        write()
        run_in_both(c, [("INCR", "@:last")])
    assert_same_data(cluster)


def run_changes(cluster, first, *later):
    rng = random.Random(1)
    create(cluster, "MODE", first)
    with cluster[0].conn(timeout=30) as c:
        run_in_both(c, initial_data())
    for i, mode in enumerate(later):
        shards = 2 + i % 2
        change_under_load(cluster, rng, "MODE", mode, "SHARDS", shards)
        shown = info(cluster[0])
        assert (text(shown["mode"]), shown["shards"]) == (mode, shards)


def test_every_type_survives_changes_of_mode_under_load(make_cluster):
    run_changes(make_cluster(1), "raft", "multi", "paxos", "raft")


@pytest.mark.long
@pytest.mark.parametrize("modes", [
    "raft multi multi raft paxos paxos raft", "primary multi paxos multi primary paxos primary"])
def test_every_replica_has_the_data_after_each_change(make_cluster, modes):
    run_changes(make_cluster(3), *modes.split())


def fill(server):
    with server.conn(timeout=30) as c:
        replies = c.pipeline([("SET", f"app:filler:{i}", "v" * 1000) for i in range(400)])
    assert set(replies) == {"OK"}


@contextlib.contextmanager
def during_the_copy(cluster, *options):
    """Runs the block while the copy is slow. Yields a list, which then receives the result."""
    result = []
    set_rate(cluster, "5kb")
    with begin(cluster[0], *options) as alter:
        wait_until(lambda: info(cluster[0]).get("reshard_progress", 0) > 0, what="the copy")
        yield result
        set_rate(cluster, 0)
        result.append(alter.read())
    wait_until(lambda: is_finished(cluster[0]), what="the cleanup")


def siblings(server, key):
    return server.ask("VGET", key)[1]


def test_contexts_replace_exactly_their_siblings_after_reshardings(make_cluster):
    cluster = make_cluster(1)
    server = cluster[0]
    create(cluster, "MODE", "multi", "CONFLICT", "siblings")
    for value in ("milk", "bread"):
        assert server.ask("VSET", "app:cart", "", value) == "OK"
    first = server.ask("VGET", "app:cart")[0]
    assert server.ask("VSET", "app:cart", "", "eggs") == "OK"
    assert server.ask("SET", "app:single", "same") == "OK"
    outdated = server.ask("VGET", "app:single")[0]
    assert server.ask("SET", "app:single", "same") == "OK"

    change(cluster, "SHARDS", 3)
    assert siblings(server, "app:cart") == [b"milk", b"bread", b"eggs"]
    assert server.ask("VSET", "app:cart", first, "milk+bread") == "OK"
    second, values = server.ask("VGET", "app:cart")
    assert values == [b"eggs", b"milk+bread"]
    assert server.ask("VSET", "app:cart", "", "tea") == "OK"

    change(cluster, "SHARDS", 2)
    assert server.ask("VDEL", "app:cart", second) == "OK"
    assert siblings(server, "app:cart") == [b"tea"]
    assert server.ask("VSET", "app:single", outdated, "other") == "OK"
    assert siblings(server, "app:single") == [b"same", b"other"]
    assert "invalid context" in server.ask("VSET", "app:single", first, "x")


@pytest.mark.parametrize("rule,value", [
    (("SIBLINGS", "merge"), b"milk bread"),
    pytest.param(("SIBLINGS", "latest"), b"bread", marks=pytest.mark.long),
    pytest.param((), None, marks=pytest.mark.long)])
def test_siblings_that_appear_during_the_copy_follow_the_rule(make_cluster, rule, value):
    cluster = make_cluster(1)
    server = cluster[0]
    create(cluster, "MODE", "multi", "CONFLICT", "merge",
           "SCRIPT", 'return table.concat(values, " ")')
    fill(server)
    with during_the_copy(cluster, "MODE", "raft", *rule) as result:
        assert [server.ask("VSET", "app:cart", "", v) for v in ("milk", "bread")] == ["OK"] * 2
    if value is None:
        assert "SIBLINGS" in result[0] and "key 'app:cart'" in server.log_text()
        assert siblings(server, "app:cart") == [b"milk", b"bread"]
    else:
        assert (result, server.ask("GET", "app:cart")) == (["OK"], value)


@pytest.mark.parametrize("mode,command", [
    ("paxos", ("XADD", "app:bad", "*", "f", "v")),
    pytest.param("paxos", ("RPUSH", "app:bad", *range(10_001)), marks=pytest.mark.long),
    pytest.param("multi", ("HSET", "app:bad", "f", "v" * 9_000_000), marks=pytest.mark.long),
    pytest.param("multi", ("LOCK", "ACQUIRE", "app:bad", 60_000), marks=pytest.mark.long)],
    ids=["stream", "long-list", "large-field", "lock"])
def test_a_key_that_the_new_mode_cannot_store_cancels_the_change(make_cluster, mode, command):
    cluster = make_cluster(1)
    server = cluster[0]
    create(cluster, "MODE", "raft")
    fill(server)
    with during_the_copy(cluster, "MODE", mode) as result:
        assert not isinstance(server.ask(*command), Error)
    assert "cancelled" in result[0] and "key 'app:bad'" in server.log_text()
    assert text(info(server)["mode"]) == "raft"
    assert len(server.ask("KEYS", "app:filler:*")) == 400


def retry(server, request_id, *command):
    with server.conn() as c:
        return c.pipeline([("CLIENT", "REQUEST", request_id), command])[1]


@pytest.mark.long
def test_request_ids_and_fencing_tokens_outlast_changes_of_mode(make_cluster):
    cluster = make_cluster(3)
    create(cluster, "MODE", "raft")
    token = cluster[0].ask("LOCK", "ACQUIRE", "app:lock", 60_000)
    assert cluster[0].ask("LOCK", "RELEASE", "app:lock", token) == 1
    for n, mode in enumerate(["paxos", "paxos", "multi", "paxos", "raft"]):
        assert retry(cluster[0], f"id{n}", "INCR", f"app:counter{n}") == 1
        change(cluster, "MODE", mode, "SHARDS", 2 + n % 2)
        for server in cluster.servers:
            assert [retry(server, f"id{i}", "INCR", f"app:counter{i}") for i in range(n + 1)] == \
                [1] * (n + 1)
    assert cluster[0].ask("LOCK", "ACQUIRE", "app:lock", 60_000, "WAIT", 5000) > token


@pytest.mark.long
@pytest.mark.parametrize("old,new", [("raft", "multi"), ("multi", "paxos"), ("paxos", "raft")])
def test_a_flush_during_the_copy_leaves_only_later_keys(make_cluster, old, new):
    cluster = make_cluster(1)
    server = cluster[0]
    create(cluster, "MODE", old)
    fill(server)
    with during_the_copy(cluster, "MODE", new) as result:
        assert server.ask("KEYSPACE", "FLUSH", "app") == "OK"
        assert server.ask("SET", "app:later", 1) == "OK"
    assert (result, server.ask("KEYS", "app:*")) == (["OK"], [b"app:later"])


@pytest.mark.long
def test_keys_that_expire_before_a_late_extension_arrives_are_kept(make_cluster):
    cluster = make_cluster(1)
    server = cluster[0]
    create(cluster, "MODE", "raft")
    fill(server)
    with during_the_copy(cluster, "MODE", "multi") as result, server.conn() as c:
        c.transaction(("SET", "app:{a}s", 1, "PX", 300), ("HSET", "app:{a}h", "f", 1, "g", 1),
                      ("HPEXPIRE", "app:{a}h", 300, "FIELDS", 2, "f", "g"),
                      ("PEXPIRE", "app:{a}h", 300), ("SET", "app:{a}gone", 1, "PX", 300),
                      ("PERSIST", "app:{a}s"), ("PERSIST", "app:{a}h"),
                      ("HPERSIST", "app:{a}h", "FIELDS", 1, "f"))
        wait_until(lambda: c("EXISTS", "app:{a}gone") == 0)
    assert result == ["OK"] and server.ask("MGET", "app:{a}s", "app:{a}gone") == [b"1", None]
    assert server.ask("HGETALL", "app:{a}h") == [b"f", b"1"]


@pytest.mark.long
@pytest.mark.parametrize("old,new", [("raft", "multi"), ("multi", "paxos"), ("paxos", "multi")])
def test_a_restart_of_every_server_during_the_copy_loses_nothing(make_cluster, old, new):
    cluster = make_cluster(3)
    create(cluster, "MODE", old)
    fill(cluster[0])
    set_rate(cluster, "5kb")
    with begin(cluster[0], "MODE", new):
        wait_until(lambda: info(cluster[0]).get("reshard_progress", 0) > 0, what="the copy")
        assert cluster[0].ask("DEL", "app:filler:0") == 1
        for server in cluster.servers:
            server.kill9()
    for server in cluster.servers:
        server.start()
    cluster.wait_ready()
    wait_until(lambda: text(info(cluster[0])["mode"]) == new, within_s=60)
    for server in cluster.servers:
        wait_until(lambda: len(server.ask("KEYS", "app:*")) == 399)


@pytest.mark.long
def test_a_replica_that_is_added_after_the_cutover_serves(make_cluster):
    cluster = make_cluster(1)
    create(cluster, "MODE", "raft")
    fill(cluster[0])
    change(cluster, "MODE", "multi")
    added = cluster.add(), cluster.add()
    cluster.wait_ready()
    cluster.wait_equal_digests("app", replicas=3)
    cluster[0].kill9()
    for server in added:
        wait_until(lambda: server.ask("GET", "app:filler:7") == b"v" * 1000)
