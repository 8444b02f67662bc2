# SPDX-License-Identifier: Apache-2.0
"""Blocking pops in MODE multi: a client waits at its replica, and any push wakes it."""
import pytest

from cluster import Cluster, wait_until
from sites import ARGS, alone, create, meet, outlive_logs

# The blocking command, the write that wakes it, and the reply.
POPS = [
    ("BLPOP {k}x {k} 0", "RPUSH {k} a", ["{k}", "a"]),
    ("BRPOP {k} 0", "RPUSH {k} a b", ["{k}", "b"]),
    ("BLMPOP 0 1 {k} LEFT COUNT 5", "RPUSH {k} a b", ["{k}", ["a", "b"]]),
    ("BLMOVE {k} {k}x LEFT LEFT 0", "RPUSH {k} a", "a"),
    ("BRPOPLPUSH {k} {k}x 0", "RPUSH {k} a", "a"),
    ("BZPOPMIN {k} 0", "ZADD {k} 1 a 2 b", ["{k}", "a", "1"]),
    ("BZPOPMAX {k} 0", "ZINCRBY {k} 2 b", ["{k}", "b", "2"]),
    ("BZMPOP 0 1 {k} MIN", "ZADD {k} 1 a", ["{k}", [["a", "1"]]]),
]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, args=("--request-timeout", "30s"), partitions=True) as c:
        create(c, "m")
        create(c, "one", "REPLICAS", 1, "CONFLICT", "lww")
        yield c


def filled(reply, key):
    if isinstance(reply, list):
        return [filled(part, key) for part in reply]
    return reply.format(k=key).encode()


def block(server, *command):
    """Returns a connection that waits in `command`."""
    c = server.conn(timeout=60)
    name = f"id={c('CLIENT', 'ID')} ".encode()
    c.send(*command)
    wait_until(lambda: any(line.startswith(name) and b"flags=b" in line
                           for line in server.ask("CLIENT", "LIST").splitlines()))
    return c


@pytest.mark.parametrize("keyspace", ["m", "one"])
@pytest.mark.parametrize("waiter,writer", [(0, 0), (1, 2)])
def test_a_push_at_any_server_wakes_the_client(cluster, keyspace, waiter, writer):
    for i, (pop, push, reply) in enumerate(POPS):
        key = f"{keyspace}:{{t}}{waiter}.{i}"
        with block(cluster[waiter], *pop.format(k=key).split()) as c:
            assert cluster[writer].ask(*push.format(k=key).split())
            assert c.read() == filled(reply, key), pop


def test_clients_of_one_replica_are_served_in_order(cluster):
    waiting = [block(cluster[0], "BLPOP", "m:order", 0) for _ in range(3)]
    # The other replicas apply so large a write in several steps.
    assert cluster[1].ask("RPUSH", "m:order", *range(20000)) == 20000
    for i, c in enumerate(waiting):
        with c:
            assert c.read() == [b"m:order", b"%d" % i]
    assert cluster[0].ask("BLPOP", "m:empty", 0.01) is None


def test_a_client_waits_through_a_partition(cluster):
    alone(cluster)
    with block(cluster[0], "BLPOP", "m:far", 0) as far, \
            block(cluster[0], "BLPOP", "m:near", 0) as near:
        assert cluster[1].ask("RPUSH", "m:far", "a") == 1
        assert cluster[0].ask("RPUSH", "m:near", "b") == 1
        assert near.read() == [b"m:near", b"b"]
        cluster.heal()
        assert far.read() == [b"m:far", b"a"]
    meet(cluster, ["m", "one"])
    assert [server.ask("EXISTS", "m:far") for server in cluster] == [0, 0, 0]


def test_strict_ends_waiting_pops(cluster):
    create(cluster, "strict")
    with block(cluster[1], "BLPOP", "strict:q", 0) as c:
        assert cluster[0].ask("KEYSPACE", "ALTER", "strict", "STRICT", "yes") == "OK"
        assert "is STRICT and refuses blocking pops" in c.read()


@pytest.mark.long
def test_a_state_transfer_wakes_the_client(make_cluster):
    pair = make_cluster(2, args=(*ARGS[:2], "--request-timeout", "30s"), partitions=True)
    create(pair, "m")
    alone(pair)
    with block(pair[0], "BLPOP", "m:q", 0) as c:
        assert pair[1].ask("RPUSH", "m:q", "a") == 1
        outlive_logs([pair[1]], ["m"])
        pair.heal()
        assert c.read() == [b"m:q", b"a"]
    wait_until(lambda: int(pair[0].info()["snapshots_installed"]) > 0, what="the state transfer")
