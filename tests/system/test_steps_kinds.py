# SPDX-License-Identifier: Apache-2.0
"""Every kind of large request is evaluated in steps: src/shard/steps.h."""
import select

import pytest

from cluster import wait_until
from test_steps import cluster, counters, in_steps  # noqa: F401 (a fixture)
from wire import encode

N = 30_000


def pairs(keys, value):
    return [word for key in keys for word in (key, value)]


@pytest.mark.slow
@pytest.mark.parametrize("name, options, tag", [
    ("x", "MODE paxos", "{t}"), ("m", "MODE multi", ""), ("s", "MODE raft SHARDS 2", "")])
def test_requests_with_many_keys(cluster, name, options, tag):  # noqa: F811
    keys = [f"{name}:{tag}{i}" for i in range(N)]
    assert cluster[0].ask("KEYSPACE", "CREATE", name, *options.split()) == "OK"
    cluster.wait_ready()
    with cluster[0].conn(timeout=120) as c:
        assert in_steps(cluster, lambda: c("MSET", *pairs(keys, 1))) == "OK"
        assert in_steps(cluster, lambda: c("MGET", *keys)) == [b"1"] * N
        assert c("WATCH", *keys) == "OK"
        assert in_steps(cluster, lambda: c.transaction(["MSET", *pairs(keys, 2)])) == ["OK"]
    for server in cluster:
        with server.conn(timeout=120) as c:
            wait_until(lambda: c("MGET", *keys) == [b"2"] * N)
    cluster.wait_equal_digests(name)


@pytest.mark.slow
def test_the_coordinator_of_a_transaction_computes_in_steps(cluster):  # noqa: F811
    assert cluster[0].ask("KEYSPACE", "CREATE", "c", "MODE", "raft") == "OK"
    cluster.wait_ready()
    leaders = cluster.wait_leader("c"), cluster.wait_leader("default")
    coordinator = next(server for server in cluster if server not in leaders)
    near, far = ({b"%d" % i for i in range(first, first + N)} for first in (0, N // 2))
    keys = [f"{prefix}key{i}" for i in range(N // 2) for prefix in ("", "c:")]
    with coordinator.conn(timeout=120) as c:
        assert c("SADD", "set", *near) == c("SADD", "c:set", *far) == N
        assert set(in_steps([coordinator], lambda: c("SUNION", "set", "c:set"))) == near | far
        assert in_steps([coordinator], lambda: c("SINTERSTORE", "both", "set", "c:set")) == N // 2
        assert set(c("SMEMBERS", "both")) == near & far
        words = [word for key in keys for word in (key, key)]
        assert in_steps([coordinator], lambda: c("MSET", *words)) == "OK"
        assert in_steps([coordinator], lambda: c("MGET", *keys)) == [k.encode() for k in keys]
    for name in "c", "default":
        cluster.wait_equal_digests(name)


def test_a_suspended_transaction_survives_a_disconnect_and_a_shutdown(make_cluster):
    server, = made = make_cluster(1)
    assert server.ask("KEYSPACE", "CREATE", "s", "MODE", "raft", "SHARDS", 2) == "OK"
    made.wait_ready()
    keys = [f"s:{i}" for i in range(5 * N)]
    for value, end in enumerate([lambda c: c.close(), lambda c: server.terminate()]):
        with server.conn() as c:
            before = counters([server], "requests_split")
            c.sock.sendall(encode("MSET", *pairs(keys, value)))
            wait_until(lambda: counters([server], "requests_split") > before, every_s=0)
            assert not end(c)
    made.restart(server)
    with server.conn(timeout=120) as c:
        values = wait_until(lambda: isinstance(reply := c("MGET", *keys), list) and reply, 60)
    assert len(set(values)) == 1


def test_a_blocking_pop_of_many_elements_runs_in_steps(make_cluster):
    server = make_cluster(1)[0]
    members = [b"%06d" % i for i in range(5 * N)]
    with server.conn(timeout=120) as c:
        assert c("ZADD", "z", *(word for member in members for word in (0, member))) == len(members)
        reply = in_steps([server], lambda: c("BZMPOP", 0, 1, "z", "MIN", "COUNT", len(members) - 1))
        assert [member for member, _ in reply[1]] == members[:-1]
        assert c("ZRANGE", "z", 0, -1) == members[-1:]


@pytest.mark.parametrize("is_leader", [True, False])
def test_a_pipeline_of_costly_commands_takes_many_iterations(cluster, is_leader):  # noqa: F811
    """Each command needs less than a step, and the whole pipeline arrives in one read."""
    leader, n, key = cluster.wait_leader(), 300, f"p{is_leader}"
    server = leader if is_leader else next(other for other in cluster if other is not leader)
    with server.conn(timeout=120) as c:
        assert c("RPUSH", key, *range(3000)) == 3000
        for commands, replies, at in [
            ([("SORT", key, "LIMIT", i, 1, "STORE", f"{key}{i}") for i in range(n)],
             [1] * n, leader),
            ([("SORT_RO", key, "LIMIT", i, 1) for i in range(n)],
             [[b"%d" % i] for i in range(n)], server),
        ]:
            before = counters([at], "loop_iterations")
            assert c.pipeline(commands) == replies
            assert counters([at], "loop_iterations") - before > n // 10
        assert c.pipeline([("LPOP", f"{key}{i}") for i in range(n)]) == [r for r, in replies]


def test_costly_writes_that_share_an_entry_take_many_iterations(make_cluster):
    server, n = make_cluster(1)[0], 60
    assert server.ask("KEYSPACE", "CREATE", "m", "MODE", "multi") == "OK"
    with server.conn(timeout=120) as c:
        wait_until(lambda: c("SET", "m:ready", 1) == "OK")
        before = counters([server], "loop_iterations")
        commands = [("SADD", "m:set", *range(i * 1500, (i + 1) * 1500)) for i in range(n)]
        assert c.pipeline(commands) == [1500] * n
        assert counters([server], "loop_iterations") - before > n // 3
        assert c("SCARD", "m:set") == n * 1500


def test_the_parts_of_a_transaction_wait_for_the_budget_of_costly_requests(make_cluster):
    server, = made = make_cluster(1)
    assert server.ask("KEYSPACE", "CREATE", "s", "MODE", "raft", "SHARDS", 4) == "OK"
    made.wait_ready()
    with server.conn(timeout=120) as c:
        for n in 2000, 4000, 7000, 10_000, 15_000:
            keys = [f"s:{n}:{i}" for i in range(n)]
            assert c("MSET", *pairs(keys, n)) == "OK"
            assert c.transaction(*(["INCR", key] for key in keys)) == [n + 1] * n
            assert c("DEL", *keys) == n
        assert c("DBSIZE") == 0


def test_short_reads_overtake_a_large_request_and_see_none_of_its_changes(make_cluster):
    server = make_cluster(1)[0]
    assert server.ask("MSET", "other", 1, "first", 0) == "OK"
    fields = pairs(range(N), 1)

    def overtakes():
        before, count = counters([server], "requests_split"), int(reader("GET", "first"))
        writer.send_raw(b"".join(encode(*command) for command in (
            ["MULTI"], ["INCR", "first"], *(["HSET", n, *fields] for n in range(4)), ["EXEC"])))
        assert [writer.read() for _ in range(6)] == ["OK"] + ["QUEUED"] * 5
        while counters([server], "requests_split") == before:
            pass
        assert reader("GET", "other") == b"1"
        was_running = select.select([writer.sock], [], [], 0)[0] == []
        # The transaction has changed this key, so the read waits for the transaction.
        assert int(reader("GET", "first")) == count + 1
        assert writer.read()[0] == count + 1
        assert reader("DEL", *range(4)) == 4
        return was_running

    with server.conn(timeout=120) as writer, server.conn(timeout=120) as reader:
        assert any(overtakes() for _ in range(10))


@pytest.mark.slow
def test_a_planned_failover_acknowledges_the_writes_before_a_script(make_cluster):
    servers = make_cluster(3, args=("--busy-reply-threshold", "60s", "--request-timeout", "60s"))
    script = "for i = 1, 3e5 do redis.call('HINCRBY', KEYS[1], 0, 1) end"
    assert servers[0].ask("FAILOVER", "default", "TO", servers[0].name) == "OK"
    with servers[1].conn(timeout=120) as c:
        c.send_raw(encode("RPUSH", "list", 1) + encode("EVAL", script, 1, "hash"))
        wait_until(lambda: counters(servers, "requests_split") > 0)
        assert servers[0].ask("FAILOVER", "default", "TO", servers[2].name) == "OK"
        assert [c.read(), c.read()] == [1, None]
        assert c("HGET", "hash", 0) == b"300000"
