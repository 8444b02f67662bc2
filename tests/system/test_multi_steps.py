# SPDX-License-Identifier: Apache-2.0
"""MODE multi evaluates a large command or transaction in steps: src/shard/steps.h.

The tests count event loop iterations and compare data. bench/heavy.py measures the time.
"""
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import Cluster, wait_until
from sites import alone, create, meet
from test_large_commands import READS, REMOVALS, STORES, comparable, contents, load, words
from test_reshard_clients import change
from wire import Conn, Error

SIZE = 5000  # Above the 2,048 elements up to which a request is evaluated in one piece.
ELEMENTS_PER_STEP = 512  # The most elements that one step writes.
ARGS = ("--request-timeout", "60s")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, args=ARGS, partitions=True) as made:
        create(made, "m", "SHARDS", 1)
        yield made


@pytest.fixture
def redis(redis_port):
    with Conn(redis_port, timeout=120) as c:
        yield c
        c("FLUSHALL")


def counter(server, name):
    return int(server.info()[name])


CASES = [(None, command) for command in STORES + READS] + REMOVALS + [
    ("x", "XGROUP DELCONSUMER @to group reader"), ("x", "XTRIM @to MINID #0.9")]


@pytest.mark.parametrize("cases", [CASES[::8], pytest.param(CASES, marks=pytest.mark.long)],
                         ids=["some", "all"])
def test_results_match_redis(make_cluster, redis, cases):
    one = make_cluster(1, args=ARGS)
    create(one, "m", "SHARDS", 1)
    with one[0].conn(timeout=120) as c:
        load(redis, c, "m:", SIZE)
        for source, command in cases:
            steps = [words(command, "m:", SIZE)]
            if source is not None:
                steps.insert(0, ["COPY", "m:" + source, "m:to", "REPLACE"])
            got, wanted = (comparable(command, each.transaction(*steps)[-1]) for each in (c, redis))
            assert not isinstance(got, Error) and got == wanted, command
            if "@to" in command:
                assert contents(c, "m:to") == contents(redis, "m:to"), command
    assert counter(one[0], "multi_requests_cancelled") == 0


def test_each_iteration_writes_a_limited_number_of_elements(make_cluster):
    n, one = SIZE, make_cluster(1, args=ARGS)
    create(one, "m", "SHARDS", 1)
    with one[0].conn(timeout=120) as c:
        def check(reply, *command):
            before = one[0].info()
            got = c(*command)
            assert reply(got) if callable(reply) else got == reply
            after = one[0].info()
            split, iterations = (int(after[name]) - int(before[name])
                                 for name in ("multi_requests_split", "loop_iterations"))
            assert split == 1 and iterations >= n // ELEMENTS_PER_STEP - 2, command[0]

        check(n, "RPUSH", "m:l", *range(n))
        check("OK", "RESTORE", "m:to", 0, c("DUMP", "m:l"))
        check("OK", "LTRIM", "m:to", 0, 0)
        check(1, "RENAMENX", "m:l", "m:renamed")
        check(lambda got: len(got[1]) == n - 1, "BLMPOP", 1, 1, "m:renamed", "LEFT", "COUNT", n - 1)

        c.pipeline([("XADD", "m:x", "*", "f", i) for i in range(n)])
        for group in ("a", "b"):
            assert c("XGROUP", "CREATE", "m:x", group, 0) == "OK"
            check(lambda got: len(got[0][1]) == n,
                  "XREADGROUP", "GROUP", group, "reader", "BLOCK", 1, "STREAMS", "m:x", ">")
        check(n, "XGROUP", "DELCONSUMER", "m:x", "a", "reader")
        check(1, "XGROUP", "DESTROY", "m:x", "b")
        assert c("COPY", "m:x", "m:y") == 1
        check(n - 1, "XTRIM", "m:x", "MAXLEN", 1)
        check(lambda got: b"-" in got, "XADD", "m:y", "MAXLEN", "=", 1, "*", "f", "v")


def test_readers_see_all_of_a_transaction_or_nothing(cluster):
    a, b, _ = cluster
    assert a.ask("SADD", "m:from", *range(SIZE)) == SIZE
    meet(cluster, ["m"])

    def watch(server):
        with server.conn(timeout=120) as c:
            def has_moved():
                state = c.transaction(("SCARD", "m:from"), ("SCARD", "m:moved"), ("GET", "m:n"))
                assert state in ([SIZE, 0, None], [0, SIZE - 1, b"1"])
                return state[0] == 0
            wait_until(has_moved, 120, "the transaction is visible", 0.001)

    with ThreadPoolExecutor() as pool, a.conn(timeout=120) as c, a.conn() as subscriber:
        assert subscriber("SUBSCRIBE", "done")[2] == 1
        watchers = [pool.submit(watch, server) for server in (a, b)]
        replies = c.transaction(("INCR", "m:n"), ("RENAME", "m:from", "m:moved"),
                                ("SREM", "m:moved", 7), ("PUBLISH", "done", "moved"))
        assert replies == [1, "OK", 1, 1]
        assert subscriber.read() == [b"message", b"done", b"moved"]
        for watcher in watchers:
            watcher.result()


def test_concurrent_writes_are_kept(cluster):
    a, b, _ = cluster
    assert a.ask("RPUSH", "m:queue", *range(SIZE)) == SIZE
    meet(cluster, ["m"])
    alone(cluster)
    try:
        assert a.ask("LTRIM", "m:queue", 0, 0) == "OK"
        assert b.ask("RPUSH", "m:queue", "new") == SIZE + 1
    finally:
        cluster.heal()
    meet(cluster, ["m"])
    for server in cluster:
        assert server.ask("LRANGE", "m:queue", 0, -1) == [b"0", b"new"]


def test_a_request_id_and_events_survive_the_steps(make_cluster):
    one = make_cluster(1, args=ARGS)
    create(one, "m", "SHARDS", 1)
    with one[0].conn(timeout=120) as c, one[0].conn() as subscriber:
        assert c("CONFIG", "SET", "notify-keyspace-events", "KA") == "OK"
        assert subscriber("SUBSCRIBE", "__keyspace@0__:m:l")[2] == 1
        for _ in range(2):
            assert c("CLIENT", "REQUEST", "push") == "OK"
            assert c("RPUSH", "m:l", *range(SIZE)) == SIZE
        assert c("DEL", "m:l") == 1
        assert [subscriber.read()[2] for _ in range(2)] == [b"rpush", b"del"]


def test_a_crash_leaves_all_of_a_command_or_nothing(make_cluster):
    n, one = 4 * SIZE, make_cluster(1, args=ARGS)
    server = one[0]
    create(one, "m", "SHARDS", 1)
    with server.conn(timeout=120) as c:
        assert c("SADD", "m:from", *range(n)) == n
        before = counter(server, "multi_requests_split")
        c.send("RENAME", "m:from", "m:to")
        wait_until(lambda: counter(server, "multi_requests_split") > before, every_s=0.001)
        server.kill9()
    one.restart(server)
    with server.conn(timeout=120) as c:
        wait_until(lambda: not isinstance(c("SCARD", "m:to"), Error))
        assert sorted(c.pipeline([("SCARD", "m:from"), ("SCARD", "m:to")])) == [0, n]


def test_a_keyspace_is_dropped_during_a_command(make_cluster):
    one = make_cluster(1, args=ARGS)
    create(one, "m", "SHARDS", 1)
    with one[0].conn(timeout=120) as c:
        c.send("SADD", "m:s", *range(8 * SIZE))
        wait_until(lambda: counter(one[0], "multi_requests_split") > 0, every_s=0.001)
        assert one[0].ask("KEYSPACE", "DROP", "m") == "OK"
        c.read()
        assert c("PING") == "PONG"


def test_a_merge_function_may_nest_calls_deeply(make_cluster):
    """Each level of string.gsub needs 8 KB of the coroutine's stack."""
    script = ("local function nest(n) if n == 0 then return 'merged' end "
              "return (string.gsub('x', 'x', function() return nest(n - 1) end)) end "
              "return nest(180)")
    two = make_cluster(2, args=ARGS, partitions=True)
    create(two, "m", "CONFLICT", "merge", "SCRIPT", script, "SHARDS", 1, "REPLICAS", 2)
    alone(two)
    for server in two:
        assert server.ask("SET", "m:k", server.name) == "OK"
    two.heal()
    meet(two, ["m"])
    assert two[0].ask("MGET", "m:k", *(f"m:{i}" for i in range(SIZE)))[0] == b"merged"


@pytest.mark.long
def test_a_shutdown_leaves_all_of_a_command_or_nothing(make_cluster):
    n, one = 4 * SIZE, make_cluster(1, args=ARGS)
    server = one[0]
    create(one, "m", "SHARDS", 1)
    with server.conn(timeout=120) as c:
        c.send("SADD", "m:s", *range(n))
        wait_until(lambda: counter(server, "multi_requests_split") > 0, every_s=0.001)
        assert server.terminate(60) == 0
    one.restart(server)
    wait_until(lambda: not isinstance(server.ask("SCARD", "m:s"), Error))
    assert server.ask("SCARD", "m:s") in (0, n)


@pytest.mark.parametrize("option", [("SHARDS", 2),
                                    pytest.param(("MODE", "raft"), marks=pytest.mark.long)])
def test_a_resharding_keeps_each_command_once(make_cluster, option):
    one = make_cluster(1, args=ARGS)
    create(one, "m", "SHARDS", 1)
    with one[0].conn(timeout=120) as c:
        c.send("RPUSH", "m:l", *range(2 * SIZE))
        wait_until(lambda: counter(one[0], "multi_requests_split") > 0, every_s=0.001)
        c.send("RPUSH", "m:l", *range(SIZE))
        change(one[0], "ALTER", "m", *option)
        assert [c.read(), c.read()] == [2 * SIZE, 3 * SIZE]
        assert c("LLEN", "m:l") == 3 * SIZE


@pytest.mark.long
def test_a_large_command_starts_an_eviction(make_cluster):
    one = make_cluster(1, args=ARGS)
    create(one, "m", "SHARDS", 1, "MAXMEMORY", "1mb", "EVICT", "lru")
    with one[0].conn(timeout=120) as c:
        for i in range(8):
            assert c("RPUSH", f"m:{i}", *["x" * 50] * SIZE) == SIZE
        wait_until(lambda: counter(one[0], "evicted_keys") > 0)
        assert set(c.pipeline([("LLEN", f"m:{i}") for i in range(8)])) <= {0, SIZE}


@pytest.mark.long
def test_waiting_requests_do_not_time_out(make_cluster):
    """The server without a replica forwards both the large command and a read that waits for it."""
    n, two = 40 * SIZE, make_cluster(2, args=("--request-timeout", "1s"))
    create(two, "m", "SHARDS", 1, "REPLICAS", 1)
    for i, sender in enumerate(two):
        with sender.conn(timeout=300) as c, ThreadPoolExecutor() as pool:
            def read(server):
                with server.conn(timeout=300) as reader:
                    return reader("SCARD", f"m:{i}")

            c.send("SADD", f"m:{i}", *range(n))
            wait_until(lambda: sum(counter(server, "multi_requests_split") for server in two) > i)
            assert list(pool.map(read, two)) == [n, n]
            assert c.read() == n
    assert sum(counter(server, "multi_requests_cancelled") for server in two) == 0


def test_a_replica_restarts_after_its_first_write_was_undone(make_cluster):
    """The undone write must not keep its index in the table of writers."""
    cluster = make_cluster(2)
    undone, other = cluster
    assert other.ask("KEYSPACE", "CREATE", "m", "MODE", "multi") == "OK"
    cluster.wait_ready()
    script = "redis.call('SET', KEYS[1], 'undone') while true do end"
    assert isinstance(undone.ask("EVAL", script, 1, "m:a"), Error)
    assert other.ask("SET", "m:b", "stored") == "OK"
    wait_until(lambda: undone.ask("GET", "m:b") == b"stored")
    undone.ask("KEYSPACE", "DIGEST", "m")  # Writes a checkpoint.
    undone.kill9()
    cluster.restart(undone)
    assert undone.ask("MGET", "m:a", "m:b") == [None, b"stored"]
    assert "corrupt" not in undone.log_text()
