# SPDX-License-Identifier: Apache-2.0
"""MULTI accepts server, connection and whole-database commands: docs/guides/transactions.md."""
import random
import threading

import pytest

from cluster import Cluster, wait_until
from wire import Conn, Error, encode, table, text

# The layouts that `layouts` creates, by the number of their database.
DATABASES = {"one-shard": 1, "four-shards": 2, "primary": 3, "multi": 4, "paxos": 5}
POLICIES = {"one-shard": "raft", "four-shards": "raft SHARDS 4", "primary": "primary",
            "multi": "multi", "paxos": "paxos"}
LIBRARY = "#!lua name=lib\nredis.register_function('one', function() return 1 end)"


@pytest.fixture(scope="module")
def layouts():
    with Cluster(3) as cluster:
        for name, number in DATABASES.items():
            assert cluster[0].ask("KEYSPACE", "CREATE", f"k{number}", "MODE",
                                  *POLICIES[name].split(), "DATABASE", number) == "OK"
        cluster.wait_ready()
        yield cluster


def connect(server, layout, **options):
    """Returns a connection to the database of a layout, which it empties."""
    c = server.conn(**options)
    assert c("SELECT", DATABASES[layout]) == "OK" and c("FLUSHDB") == "OK"
    return c


def multi(conn, commands):
    return conn.transaction(*(command.split() for command in commands.split(";")))


def codes(replies):
    return [r.code if isinstance(r, Error) else r for r in replies]


# ---- replies ----

@pytest.mark.parametrize("resp", [2, 3])
@pytest.mark.parametrize("commands", [
    "SET a 1; DBSIZE; KEYS *; RANDOMKEY; SCAN 0; DEL a; RANDOMKEY; DBSIZE",
    "SET a 1; FLUSHDB; SET b 1; CLIENT SETNAME job; CLIENT GETNAME; FLUSHALL ASYNC; GET b",
    "FLUSHDB; CLIENT SETNAME; PING",
    "FLUSHDB LATER; SCAN x; SCAN 0 COUNT 0; CONFIG GET databases; SET a 1; HSET a f 1",
    "SET a 1; SELECT 1; DBSIZE; SET b 1; KEYS *; SELECT 0; KEYS *",
    "SET a 1; SWAPDB 0 9; GET a; DBSIZE; SELECT 9; GET a; SWAPDB 9 0; SWAPDB 0 x; SELECT 0",
    "WAIT 5 0; MONITOR; PUBSUB NUMPAT; PUBSUB CHANNELS; SLOWLOG RESET; COMMAND GETKEYS GET a",
    "SUBSCRIBE ch; GET a; PSUBSCRIBE p; UNSUBSCRIBE ch; PUNSUBSCRIBE",
    "SHUTDOWN",
])
def test_replies_are_those_of_redis(one, redis_port, commands, resp):
    found = []
    for port in (redis_port, one[0].port):
        with Conn(port, resp, exact=True) as c:
            assert c("FLUSHALL") == "OK"
            found.append((multi(c, commands), c("DBSIZE"), c("CLIENT", "GETNAME")))
    assert found[1] == found[0]


def test_every_command_that_redis_queues_is_queued(one, redis_port):
    with Conn(redis_port) as redis, one[0].conn() as c:
        shared = set(redis("COMMAND", "LIST")) & set(c("COMMAND", "LIST"))
        shared -= {b"multi", b"exec", b"discard", b"watch", b"quit", b"reset"}
        for name in map(text, shared):
            arity = max(abs(conn("COMMAND", "INFO", name)[0][1]) for conn in (redis, c))
            call = (name.split("|") + ["1"] * arity)[:arity]
            queued = [conn.pipeline([("MULTI",), call, ("DISCARD",)])[1] == "QUEUED"
                      for conn in (redis, c)]
            assert queued[0] == queued[1], name


def test_the_default_pipeline_of_redis_py(one):
    replies = (one[0].redis().pipeline().flushdb().set("a", 1).dbsize().keys().scan(0)
               .config_get("databases").client_setname("job").info().execute())
    assert replies[:-1] == [True, True, 1, [b"a"], (0, [b"a"]), {"databases": "16"}, True]
    assert "redis_version" in replies[-1]


@pytest.mark.parametrize("layout", DATABASES)
def test_commands_run_in_order_through_every_server(layouts, layout):
    for server in layouts.servers:
        with connect(server, layout) as c:
            # The earlier write of the pipeline must not be passed, nor the later read pass.
            replies = c.pipeline([
                ("SET", "{t}old", 1), ("MULTI",), ("KEYS", "{t}old*"), ("FLUSHDB",),
                ("SET", "{t}a", 1), ("CLIENT", "SETNAME", "job"), ("INCR", "{t}a"), ("DBSIZE",),
                ("RANDOMKEY",), ("SCAN", 0, "COUNT", 100), ("DEL", "{t}a"), ("KEYS", "*"),
                ("SET", "{t}b", 1), ("EXEC",), ("GET", "{t}b")])
            assert replies[-2:] == [[[b"{t}old"], "OK", "OK", "OK", 2, 1, b"{t}a",
                                     [b"0", [b"{t}a"]], 1, [], "OK"], b"1"]


def test_scan_cursors_work_inside_and_outside_multi(layouts):
    with connect(layouts[1], "one-shard") as c:
        keys = {b"k%d" % i for i in range(100)}
        c.pipeline([("SET", key, 1) for key in keys])
        cursor, found, inside = 0, [], True
        while cursor != b"0":
            cursor, part = c.transaction(("SCAN", cursor))[0] if inside else c("SCAN", cursor)
            found += part
            inside = not inside
        assert sorted(found) == sorted(keys)


def test_keys_of_a_large_shard_runs_in_order_and_nothing_runs_twice(layouts):
    with connect(layouts[2], "one-shard") as c:
        assert c("MSET", *(word for i in range(17000) for word in (f"k{i}", 1))) == "OK"
        assert c("WATCH", "n") == "OK"
        assert c("DEL", "k0") == 1  # The delete of another key must not abort the transaction.
        assert multi(c, "INCR n; KEYS n*; CLIENT SETNAME job; INCR n; SET n2 1") == \
            [1, [b"n"], "OK", 2, "OK"]


def test_a_large_value_and_many_commands(layouts):
    value = random.randbytes(1 << 20)
    for server in layouts.servers:
        with connect(server, "one-shard") as c:
            assert c("SET", "big", value) == "OK"
            replies = c.transaction(("GET", "big"), *[("CLIENT", "GETNAME")] * 1000, ("PING",))
            assert replies == [value, *[None] * 1000, "PONG"]


def test_functions_can_be_loaded_and_called(layouts):
    with connect(layouts[1], "one-shard") as c:
        assert c.transaction(("SET", "a", 1), ("FUNCTION", "LOAD", LIBRARY), ("FCALL", "one", 0),
                             ("FUNCTION", "DELETE", "lib")) == ["OK", b"lib", 1, "OK"]


# ---- atomicity ----

@pytest.mark.slow
@pytest.mark.parametrize("layout, middle", [
    ("four-shards", "INFO server; CONFIG GET save; CLIENT ID; WAIT 1 0; FUNCTION FLUSH"),
    ("one-shard", "DBSIZE; KEYS *; SCAN 0; RANDOMKEY"),
    ("primary", "FLUSHDB; SET a 0; SET b -1"),
])
def test_no_client_sees_half_of_the_writes(layouts, layout, middle):
    done, seen = threading.Event(), set()

    def read(conn):
        while not done.is_set():
            seen.add(len(set(conn("MGET", "a", "b"))))

    with connect(layouts[0], layout) as writer, connect(layouts[1], layout) as reader:
        thread = threading.Thread(target=read, args=[reader])
        thread.start()
        try:
            for _ in range(40):
                replies = multi(writer, f"INCR a; {middle}; INCR b")
                assert not any(isinstance(r, Error) for r in [replies, *replies])
        finally:
            done.set()
            thread.join()
    assert seen == {1}


@pytest.mark.slow
def test_flushes_within_a_log_entry_replicate_and_survive_a_restart(make_cluster, redis_port):
    cluster = make_cluster(3)
    draw = random.Random(1)
    forms = ["SET s{} v", "SET s{} v EX 1000", "DEL h{}", "RENAME h{} h0", "FLUSHDB", "DBSIZE",
             "HSET h{} " + " ".join(f"field{i} {'v' * 50}" for i in range(60)), "HLEN h{}",
             "RPUSH l{} " + "x" * 3000, "LLEN l{}", "HDEL h{} field1", "STRLEN s{}"]
    with Conn(redis_port) as redis:
        redis("FLUSHALL")
        with cluster[1].conn() as c:
            for _ in range(150):
                commands = ";".join(draw.choice(forms).format(draw.randrange(3)) for _ in range(9))
                assert multi(c, commands) == multi(redis, commands), commands
            stopped = c.transaction(("FLUSHDB",), ("SET", "lost", 1),
                                    ("EVAL", "while true do end", 0))
            assert isinstance(stopped, Error)  # and the flush is undone
        cluster[2].kill9()
        cluster.restart(cluster[2])
        cluster.wait_equal_digests()
        assert sorted(cluster[2].ask("KEYS", "*")) == sorted(redis("KEYS", "*")) != []


# ---- WATCH, FENCE and CLIENT REQUEST ----

@pytest.mark.parametrize("layout", DATABASES)
@pytest.mark.parametrize("commands", [
    "CLIENT SETNAME job; FLUSHDB", "CLIENT SETNAME job", "CLIENT SETNAME job; DBSIZE",
    "GET {t}w; CLIENT SETNAME job; KEYS *; SET {t}w 2"])
def test_watch_stops_every_command(layouts, layout, commands):
    with connect(layouts[1], layout) as c:
        assert c("WATCH", "{t}w") == "OK" and c("SET", "{t}w", 1) == "OK"
        assert multi(c, commands) is None
        assert c("GET", "{t}w") == b"1" and c("CLIENT", "GETNAME") is None
        assert c("WATCH", "{t}w") == "OK"
        assert "OK" in multi(c, commands) and c("CLIENT", "GETNAME") == b"job"


def test_watch_notices_a_key_that_a_rename_created_and_a_flush_deleted(layouts):
    with connect(layouts[0], "one-shard") as c, connect(layouts[0], "one-shard") as other:
        assert other("HSET", "source", *range(2000)) == 1000
        assert c("WATCH", "target") == "OK"
        assert other("RENAME", "source", "target") == "OK" and other("FLUSHDB") == "OK"
        assert multi(c, "SET n 1") is None


def test_watch_of_another_shard_and_a_select_before_the_check(layouts):
    with connect(layouts[0], "four-shards") as c:
        assert c("WATCH", "a") == "OK"
        assert multi(c, "SET b 1; DBSIZE; SET c 1") == ["OK", 1, "OK"]
        assert c("WATCH", "a") == "OK" and c("SET", "a", 1) == "OK"
        assert multi(c, "SELECT 1; DBSIZE; SET c 2") is None
        assert c("MGET", "a", "c") == [b"1", b"1"]


def test_a_fence_covers_all_writes_or_exec_is_refused(layouts):
    with connect(layouts[2], "four-shards") as c:
        token = c("LOCK", "ACQUIRE", "{t}lock", 600000)
        fence = f"FENCE {{t}}lock {token}"
        assert multi(c, f"{fence}; DBSIZE; INCR {{t}}n") == ["OK", 0, 1]
        for split in ("INCR {t}n; DBSIZE; INCR {t}n", "FLUSHDB"):
            assert multi(c, f"{fence}; {split}").startswith("EXECABORT FENCE and CLIENT REQUEST")
        assert c("LOCK", "RELEASE", "{t}lock", token) == 1
        for late in (f"{fence}; DBSIZE; INCR {{t}}n", f"INCR {{t}}n; DBSIZE; {fence}"):
            assert isinstance(multi(c, "CLIENT SETNAME job;" + late), Error)
        assert c("GET", "{t}n") == b"1" and c("CLIENT", "GETNAME") is None


def test_a_fence_guards_reads_of_another_shard(layouts):
    with connect(layouts[1], "four-shards") as c:
        token = c("LOCK", "ACQUIRE", "reader", 600000)
        assert multi(c, f"FENCE reader {token}; MGET a b c d") == ["OK", [None] * 4]
        assert multi(c, f"FENCE reader {token + 1}; MGET a b c d").code == "FENCED"


def test_a_request_id_covers_all_writes_or_exec_is_refused(layouts):
    def once(conn, request, commands):
        assert conn("CLIENT", "REQUEST", request) == "OK"
        return multi(conn, commands)

    with connect(layouts[0], "four-shards") as c:
        assert once(c, "r1", "GET n; DBSIZE; INCR n; CLIENT GETNAME") == [None, 0, 1, None]
        assert once(c, "r1", "GET n; DBSIZE; INCR n; CLIENT GETNAME") == [b"1", 1, 1, None]
        assert once(c, "r2", "INCR n; DBSIZE; INCR n").code == "EXECABORT"
        assert c("GET", "n") == b"1"
    with connect(layouts[0], "one-shard") as c:
        assert once(c, "r3", "FLUSHDB; INCR n") == ["OK", 1] and c("INCR", "n") == 2
        assert once(c, "r3", "FLUSHDB; INCR n") == ["OK", 1] and c("GET", "n") == b"2"


# ---- failures ----

def test_a_failed_batch_stops_the_transaction(layouts):
    with connect(layouts[1], "paxos") as c:  # keys of two hash slots make a batch fail
        assert multi(c, "SET a 1; SET b 1; DBSIZE; SET c 1").code == "MODE"
        assert c("DBSIZE") == 0
        assert codes(multi(c, "SET c 1; DBSIZE; SET a 1; CLIENT ID; SET b 1; FLUSHDB")) == \
            ["OK", 1, "MODE", "EXECABORT", "MODE", "EXECABORT"]
        assert c("KEYS", "*") == [b"c"]


def test_an_outage_fails_a_read_alone_and_stops_the_commands_after_a_flush(make_cluster):
    cluster = make_cluster(3, args=["--request-timeout", "1s"])
    assert cluster[0].ask("KEYSPACE", "CREATE", "lone", "MODE", "raft", "REPLICAS", 1) == "OK"
    cluster.voters["lone"] = 1
    cluster.wait_ready()
    lost = cluster.wait_leader("lone")
    lost.kill9()
    server = cluster.any_running()
    cluster.wait_writes(server)
    with server.conn() as c:
        assert codes(multi(c, "SET a 1; DBSIZE; SET b 1")) == ["OK", "NOLEADER", "OK"]
        assert codes(multi(c, "SET a 2; KEYSPACE FLUSH lone; SET b 2")) == \
            ["OK", "NOLEADER", "EXECABORT"]
        assert c("MGET", "a", "b") == [b"2", b"1"]
        assert c("CONFIG", "SET", "hang-up", "yes") == "OK"
        c.send_raw(encode("MULTI") + encode("SET", "a", 3) + encode("DBSIZE") + encode("EXEC"))
        assert c.is_closed()


def test_all_steps_run_after_the_client_has_disconnected(layouts):
    with connect(layouts[1], "four-shards") as observer:
        with connect(layouts[1], "four-shards") as c:
            number = c("CLIENT", "ID")
            c.pipeline([("MULTI",), *[("INCR", "n"), ("DBSIZE",)] * 200])
            c.send("EXEC")
            wait_until(lambda: observer("GET", "n"), every_s=0.001)
        wait_until(lambda: observer("GET", "n") == b"200")
        wait_until(lambda: observer("CLIENT", "LIST", "ID", number) == b"")


def test_a_client_can_kill_itself(layouts):
    with connect(layouts[0], "four-shards") as c:
        own = c("CLIENT", "ID")
        assert multi(c, f"CLIENT KILL ID {own} SKIPME no; SET a 1; DBSIZE") == [1, "OK", 1]
        assert c.is_closed()


# ---- the connection ----

def test_messages_follow_the_reply_to_exec(layouts):
    with connect(layouts[1], "one-shard") as c:
        assert multi(c, "SUBSCRIBE ch; PUBLISH ch hello; CLIENT GETNAME") == \
            [[b"subscribe", b"ch", 1], 1, None]
        assert c.read() == [b"message", b"ch", b"hello"]


def test_client_reply_applies_to_exec_as_a_whole(layouts):
    with connect(layouts[1], "one-shard", resp=3) as c:
        assert multi(c, "CLIENT REPLY OFF; INCR n; CLIENT GETNAME") == ["OK", 1, None]
        for command in ("MULTI", "INCR n", "SUBSCRIBE ch", "DBSIZE", "EXEC", "CLIENT REPLY ON"):
            c.send(*command.split())
        assert [c.read(), c.read()] == [[b"subscribe", b"ch", 1], "OK"]
        assert c("GET", "n") == b"2"


def test_reads_are_tracked_when_the_transaction_enables_tracking(layouts):
    with connect(layouts[1], "one-shard", resp=3) as c, connect(layouts[2], "one-shard") as other:
        assert c("WATCH", "w") == "OK"
        assert multi(c, "CLIENT TRACKING ON OPTIN; CLIENT CACHING YES; GET cached") == \
            ["OK", "OK", None]
        assert b"caching-yes" not in table(c("CLIENT", "TRACKINGINFO"))["flags"]
        assert other("SET", "cached", 1) == "OK"
        assert c.read() == [b"invalidate", [b"cached"]]


def test_a_pause_begins_after_the_transaction(one):
    with one[0].conn() as c:
        assert multi(c, "CLIENT PAUSE 600000 WRITE; SET a 1") == ["OK", "OK"]
        assert one[0].info()["paused_actions"] == "write"
        assert multi(c, "CLIENT UNPAUSE") == ["OK"]
