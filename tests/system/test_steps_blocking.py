# SPDX-License-Identifier: Apache-2.0
"""A blocking pop with many keys joins, searches and leaves its queues in steps:
src/route/blocking/waiters.h."""
import pytest

from cluster import wait_until
from test_steps import cluster, counters, in_steps  # noqa: F401 (a fixture)
from test_waiting import wait_queued

N = 30_000


def make_keys(prefix):
    return [b"%s%d" % (prefix.encode(), i) for i in range(N)]


def start(servers, c, *command):
    """Returns once the command has had its first step."""
    before = counters(servers, "requests_split")
    c.send(*command)
    wait_until(lambda: counters(servers, "requests_split") > before, 60, every_s=0)


@pytest.fixture(params=["leader", "follower"])
def server(request, cluster):  # noqa: F811
    leader = cluster.wait_leader()
    wait_until(lambda: leader.ask("BLPOP", "none", 0.001) is None)
    wait_queued(cluster, 0)
    return next(s for s in cluster if (s is leader) == (request.param == "leader"))


def test_the_search_ends_before_the_timeout_counts(cluster, server):  # noqa: F811
    keys = make_keys("search")
    with server.conn(timeout=120) as c:
        assert c("ZADD", keys[-1], 1, "a") == 1
        reply = in_steps(cluster, lambda: c("BZPOPMIN", *keys, *keys[:9], 0.001))
        assert reply == [keys[-1], b"a", b"1"]
        assert in_steps(cluster, lambda: c("BLPOP", *keys, 0.001)) is None
        # The ended commands may still be in the queues of their first keys.
        assert c.pipeline([("RPUSH", keys[0], "b"), ("BLPOP", keys[0], 0.001)]) == [
            1, [keys[0], b"b"]]
    wait_queued(cluster, 0)


def test_a_push_to_a_key_that_was_already_searched_comes_first(cluster, server):  # noqa: F811
    keys = make_keys("order")
    with server.conn(timeout=120) as waiter, server.conn(timeout=120) as c:
        start(cluster, waiter, "BLPOP", *keys, 0)
        assert c.transaction(["RPUSH", keys[-1], "late"], ["RPUSH", keys[0], "early"]) == [1, 1]
        assert waiter.read() == [keys[0], b"early"]
        assert c("BLPOP", keys[-1], 0.001) == [keys[-1], b"late"]


def test_a_command_that_arrives_during_the_search_is_served_later(cluster, server):  # noqa: F811
    keys = make_keys("fair")
    with server.conn(timeout=120) as first, server.conn(timeout=120) as second:
        start(cluster, first, "BLPOP", *keys, 0)
        second.send("BLPOP", keys[-1], 0)
        wait_queued(cluster, 2)
        assert server.ask("RPUSH", keys[-1], "a") == 1
        assert first.read() == [keys[-1], b"a"]
        assert server.ask("RPUSH", keys[-1], "b") == 1
        assert second.read() == [keys[-1], b"b"]


@pytest.mark.parametrize("is_queued", [False, True])
def test_a_client_that_disconnects_takes_no_element(cluster, server, is_queued):  # noqa: F811
    keys = make_keys("gone")
    with server.conn(timeout=120) as second:
        with server.conn(timeout=120) as first:
            start(cluster, first, "BLPOP", *keys, 0)
            second.send("BLPOP", keys[0], 0)
            if is_queued:
                wait_queued(cluster, 2)
        assert server.ask("RPUSH", keys[0], "a") == 1
        assert second.read() == [keys[0], b"a"]
    wait_queued(cluster, 0)


def test_a_waiter_survives_a_failover_and_does_not_hinder_a_shutdown(make_cluster):
    servers, keys = make_cluster(3, args=("--request-timeout", "60s")), make_keys("k")
    old = servers.wait_leader()
    new = next(server for server in servers if server is not old)
    wait_until(lambda: old.ask("BLPOP", "none", 0.001) is None)
    with old.conn(timeout=120) as c:
        c.send("BRPOP", *keys, 0)
        wait_queued(servers, 1)
        assert old.ask("FAILOVER", "default", "TO", new.name) == "OK"
        wait_until(lambda: counters([new], "queued_waiters") == 1, 60)
        assert new.ask("RPUSH", keys[-1], "a") == 1
        assert c.read() == [keys[-1], b"a"]
        c.send("BRPOP", *keys, 0)
        wait_queued(servers, 1)
        assert not new.terminate()


@pytest.mark.parametrize("mode", ["multi", "paxos"])
def test_the_leaderless_modes_wake_the_waiter(cluster, mode):  # noqa: F811
    keys = make_keys(f"{mode}:{{t}}")[:3000]
    assert cluster[0].ask("KEYSPACE", "CREATE", mode, "MODE", mode) == "OK"
    cluster.wait_ready()
    wait_queued(cluster, 0)
    with cluster[0].conn(timeout=120) as waiter, cluster[1].conn(timeout=120) as c:
        waiter.send("BLPOP", *keys, 0)
        wait_queued(cluster, 1)
        assert c.transaction(["RPUSH", keys[-1], "late"], ["RPUSH", keys[1], "early"]) == [1, 1]
        assert waiter.read() == [keys[1], b"early"]
