# SPDX-License-Identifier: Apache-2.0
"""A long command delays other clients, but causes no election and no error."""

import time

import pytest

import netns
from cluster import Cluster, wait_until
from preload import build_preload
from test_broken_link import wait_relayed
from wire import Error

SPIN = "math.tanh(ARGV[1]) while true do end"
KEYSPACES = {"p": ("MODE", "primary"), "m": ("MODE", "multi", "CONFLICT", "crdt"),
             "x": ("MODE", "paxos")}


@pytest.fixture(scope="module")
def busy_loop(tmp_path_factory):
    """The environment of a server whose event loop begin_spinning() blocks."""
    return {"LD_PRELOAD": build_preload(tmp_path_factory, "busy_loop")}


def terms(cluster):
    return {(row["shard"], row.get("term")) for row in cluster.shard_rows(cluster[0])}


def steady_terms(cluster):
    """Returns the terms once leader balancing has stopped changing them."""
    def unchanged():
        before = terms(cluster)
        time.sleep(1.5)
        return before if before == terms(cluster) else None
    return wait_until(unchanged, 40, "stable leaders")


def begin_spinning(server, ms, command="EVAL", key="spin"):
    c = server.conn(timeout=120)
    used_s = server.cpu_s()
    c.send(command, SPIN, 1, key, ms)
    wait_until(lambda: server.cpu_s() > used_s + 0.1, 20, "the script to start")
    return c


@pytest.mark.slow
@pytest.mark.parametrize("blocks", [False, True], ids=["suspended", "blocking"])
@pytest.mark.parametrize("spin, timeout", [(2500, "1s"),
                                           pytest.param(12000, "5s", marks=pytest.mark.long)])
def test_a_long_command_causes_no_election_and_no_error(make_cluster, request, spin, timeout,
                                                        blocks):
    cluster = make_cluster(3, args=["--busy-reply-threshold", str(spin)],
                           env=request.getfixturevalue("busy_loop") if blocks else None)
    for name, options in KEYSPACES.items():
        assert cluster[0].ask("KEYSPACE", "CREATE", name, *options) == "OK"
    cluster.wait_ready()
    before = steady_terms(cluster)
    leader = cluster.wait_leader()
    for server in cluster:
        assert server.ask("CONFIG", "SET", "request-timeout", timeout) == "OK"
    commands = [("INCR", "n"), ("GET", "n"), *(("INCR", f"{name}:n") for name in KEYSPACES)]
    clients = [(server.conn(timeout=120), command) for server in cluster for command in commands]
    blocked = cluster.followers()[0].conn(timeout=120)
    blocked.send("BLPOP", "queue", 0)
    logged = [len(server.log_text()) for server in cluster]

    with begin_spinning(leader, spin) as spinner:
        for c, command in clients:
            c.send(*command)
        assert "the script ran for more than" in spinner.read()
    for c, command in clients:
        with c:
            assert not isinstance(reply := c.read(), Error), (command, reply)
    assert leader.ask("RPUSH", "queue", "job") == 1
    with blocked:
        assert blocked.read() == [b"queue", b"job"]
    assert leader.ask("GET", "n") == b"3"
    assert terms(cluster) == before
    for server, start in zip(cluster, logged):
        for word in ("unreachable", "lost the connection", "broken link", "clock"):
            assert word not in server.log_text()[start:]


@pytest.mark.slow
def test_a_server_that_is_busy_beyond_the_limit_is_replaced(make_cluster, busy_loop):
    cluster = make_cluster(3, args=["--busy-timeout", "300"], env=busy_loop)
    leader = cluster.wait_leader()
    follower = cluster.followers()[0]
    with begin_spinning(leader, 600_000):
        cluster.wait_writes(follower)
        leader.kill9()


def test_a_server_that_is_stopped_during_a_long_command_is_replaced(make_cluster, busy_loop):
    cluster = make_cluster(3, args=["--busy-timeout", "10m"], env=busy_loop)
    leader = cluster.wait_leader()
    follower = cluster.followers()[0]
    with begin_spinning(leader, 600_000):
        time.sleep(0.4)
        leader.pause()
        cluster.wait_writes(follower)
        leader.kill9()


@pytest.mark.long
@pytest.mark.parametrize("busy", ["leader", "relay"])
def test_a_long_command_causes_no_election_across_a_broken_link(make_cluster, busy_loop, busy):
    cluster = make_cluster(3, args=["--busy-reply-threshold", "7s"], partitions=True, env=busy_loop)
    leader = cluster.wait_leader()
    far, relay = cluster.followers()
    assert leader.ask("KEYSPACE", "CREATE", "any", "MODE", "raft", "READ", "any") == "OK"
    cluster.wait_ready()
    cluster.network.cut((leader.name, far.name), (far.name, leader.name))
    wait_relayed(cluster, leader, far, relay)
    before = steady_terms(cluster)
    logged = len(far.log_text())

    spin = (leader, 7000) if busy == "leader" else (relay, 7000, "EVAL_RO", "any:spin")
    with begin_spinning(*spin) as spinner:
        with far.conn(timeout=120) as c:
            assert c("INCR", "n") == 1
        assert "the script ran for more than" in spinner.read()
    assert terms(cluster) == before
    assert "candidate" not in far.log_text()[logged:]


@pytest.mark.slow
@pytest.mark.parametrize("n", [30000, pytest.param(1000000, marks=pytest.mark.long)])
def test_a_follower_never_shows_a_part_of_a_large_entry(make_cluster, n):
    cluster = make_cluster(3)
    assert cluster[0].ask("KEYSPACE", "CREATE", "a", "MODE", "raft", "READ", "any") == "OK"
    cluster.wait_ready()
    before = steady_terms(cluster)
    with cluster.wait_leader("a").conn(timeout=120) as writer, \
            cluster.followers("a")[0].conn(timeout=120) as reader:
        writer.send_raw(b"MULTI\r\n" + b"".join(b"SET a:%d x\r\n" % i for i in range(n)))
        for _ in range(n + 1):
            writer.read()
        writer.send("EXEC")
        while (seen := reader("MGET", "a:0", f"a:{n - 1}")) != [b"x", b"x"]:
            assert seen == [None, None]
        assert len(writer.read()) == n
    cluster.wait_equal_digests("a", within_s=120)
    assert terms(cluster) == before


@pytest.mark.long
def test_a_large_entry_on_a_slow_link_does_not_starve_heartbeats():
    if (reason := netns.skip_reason()) is not None:
        pytest.skip(reason)
    with Cluster(3, args=["--insecure", "--request-timeout", "60s"],
                 network=netns.Namespaces()) as cluster:
        leader = cluster.wait_leader()
        before = steady_terms(cluster)
        cluster.network.narrow(40000, leader.name)
        with leader.conn(timeout=120) as c:
            assert c("SET", "large", "x" * (20 << 20)) == "OK"
        assert terms(cluster) == before
