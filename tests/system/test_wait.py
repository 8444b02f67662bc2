# SPDX-License-Identifier: Apache-2.0
"""WAIT and WAITAOF count only the replicas that provably have the connection's last write."""
import pytest

from cluster import Cluster, wait_until

KEYSPACES = {
    "raft": ("MODE", "raft"),
    "primary": ("MODE", "primary", "ACK", "1"),
    "primary-memory": ("MODE", "primary", "ACK", "async", "DURABILITY", "memory"),
    "paxos": ("MODE", "paxos"),
    "multi": ("MODE", "multi"),
    "multi-memory": ("MODE", "multi", "DURABILITY", "memory"),
}


@pytest.fixture(scope="module")
def shared():
    # Some tests need writes to be forwarded to a paused server.
    with Cluster(3, args=("--request-timeout", "2s", "--hang-timeout", "0")) as cluster:
        for name, options in KEYSPACES.items():
            wait_until(lambda n=name, o=options: cluster[0].ask("KEYSPACE", "CREATE", n, *o) == "OK"
                       or n.encode() in cluster[0].ask("KEYSPACE", "LIST"))
        yield cluster


@pytest.fixture
def cluster(shared):
    shared.wait_ready()
    yield shared
    for server in shared:
        if server.paused:
            server.resume()


def write(c, key):
    wait_until(lambda: c("SET", key, 1) == "OK")


@pytest.mark.parametrize("keyspace", KEYSPACES)
def test_all_replicas_are_counted_through_every_server(cluster, keyspace):
    conns = [server.conn() for server in cluster]
    for c in conns:
        write(c, f"{keyspace}:k")
    for c in conns:
        with c:
            assert c("WAIT", 2, 10000) == 2
            assert c("WAITAOF", 1, 2, 10000) == [1, 2]


@pytest.mark.parametrize("keyspace", ["raft", "paxos", "multi"])
def test_a_frozen_replica_is_not_counted(cluster, keyspace):
    frozen = cluster.followers("raft")[0]
    with cluster.others(frozen)[0].conn() as c:
        frozen.pause()
        write(c, f"{keyspace}:k")
        assert c("WAITAOF", 1, 1, 10000) == [1, 1]
        assert c("WAITAOF", 1, 2, 200)[1] <= 1 and c("WAIT", 2, 200) <= 1
        frozen.resume()
        assert c("WAITAOF", 1, 2, 10000) == [1, 2]


@pytest.mark.parametrize("keyspace", ["primary-memory", "multi-memory"])
def test_waitaof_does_not_count_a_write_before_the_periodic_sync(cluster, keyspace):
    """The sync happens once a second, so it cannot follow each of twenty quick writes."""
    with cluster[0].conn() as c:
        replies = c.pipeline([("INCR", f"{keyspace}:n"), ("WAITAOF", 0, 0, 0)] * 20)
        assert [0, 0] in replies
        assert c("WAITAOF", 1, 0, 10000)[0] == 1


def test_the_counts_are_0_from_an_uncertain_write_until_the_next_acknowledged_one(cluster):
    """Each connection has a replicated write, and then a different kind of UNCERTAIN write."""
    survivor = cluster.wait_leader("raft")
    writes = [("SET", "raft:k", 2), ("SET", "paxos:k", 2), ("MSET", "raft:j", 2, "j", 2),
              ("KEYSPACE", "FLUSH", "raft"), ("EVAL", "return redis.call('INCR', KEYS[1])", 1,
                                              "raft:n")]
    conns = [survivor.conn(timeout=30) for _ in writes]
    for c in conns:
        write(c, "paxos:k")
        assert c("WAIT", 2, 10000) == 2
    for server in cluster.others(survivor):
        server.pause()
    for c, command in zip(conns, writes):
        c.send(*command)
    uncertain = [c for c in conns if c.read().code == "UNCERTAIN"]
    assert len(uncertain) >= 3
    for server in cluster.others(survivor):
        server.resume()
    cluster.wait_ready()
    for c in uncertain:
        assert (c("WAIT", 1, 0), c("WAITAOF", 1, 1, 0)) == (0, [0, 0])
        write(c, "raft:k")
        assert c("WAIT", 2, 10000) == 2
    for c in conns:
        c.close()


def test_a_repeat_with_the_same_id_is_counted_after_uncertain(cluster):
    leader = cluster.wait_leader("raft")
    repeat = [("CLIENT", "REQUEST", "once"), ("INCR", "raft:once")]
    with leader.conn(timeout=30) as c:
        for server in cluster.others(leader):
            server.pause()
        assert c.pipeline(repeat)[1].code == "UNCERTAIN"
        for server in cluster.others(leader):
            server.resume()
        cluster.wait_ready()
        wait_until(lambda: c.pipeline(repeat)[1] == 1)
        assert c("WAIT", 2, 10000) == 2


@pytest.mark.parametrize("keyspace", ["raft", "primary"])
def test_wait_continues_after_a_leadership_transfer(cluster, keyspace):
    leader = cluster.wait_leader(keyspace)
    successor, paused = cluster.others(leader)
    with leader.conn() as local, successor.conn() as forwarded:
        paused.pause()
        for c in (local, forwarded):
            assert c("SET", f"{keyspace}:k", 1) == "OK"
            c.send("WAIT", 2, 20000)
        assert successor.ask("FAILOVER", keyspace, "TO", successor.name) == "OK"
        paused.resume()
        assert (local.read(), forwarded.read()) == (2, 2)


@pytest.mark.parametrize("args, error", [
    ((2, 0, 0), "ERR value is out of range, value must between 0 and 1"),
    (("x", 0, 0), "ERR value is not an integer or out of range"),
    ((0, -1, 0), "ERR value is out of range, must be positive"),
    ((0, "x", 0), "ERR value is out of range, must be positive"),
    ((0, 0, "x"), "ERR timeout is not an integer or out of range"),
    ((0, 0, -1), "ERR timeout is negative"),
    ((0, 0, 2 ** 63 - 1), "ERR timeout is out of range"),
    ((0, 0), "ERR wrong number of arguments for 'waitaof' command")])
def test_waitaof_gives_the_errors_of_redis(shared, args, error):
    assert shared[0].ask("WAITAOF", *args) == error
