# SPDX-License-Identifier: Apache-2.0
"""A server without a quorum sends its clients to the majority, and releases those that wait."""
import json
import os
import subprocess
import time

import pytest
import redis
import redis.cluster
import redis.sentinel

from cluster import run, wait_until
from test_clients import HERE
from wire import Closed, table

HOUR_MS = 3600000
BLOCKING = [
    ("BLPOP", "jobs", 0), ("BRPOP", "jobs", 3600), ("BLMOVE", "jobs", "done", "LEFT", "LEFT", 0),
    ("BLMPOP", 0, 1, "jobs", "LEFT"), ("BZPOPMIN", "ranks", 0), ("BZMPOP", 0, 1, "ranks", "MIN"),
    ("XREAD", "BLOCK", 0, "STREAMS", "log", "$"),
    ("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "log", ">"),
]
SUBSCRIBING = [("SUBSCRIBE", "news"), ("PSUBSCRIBE", "n*"), ("SSUBSCRIBE", "news")]


def start_blocked(server):
    """Returns a connection that is blocked in each of the BLOCKING commands."""
    assert server.ask("XGROUP", "CREATE", "log", "g", "$", "MKSTREAM") == "OK"
    conns = [server.conn(timeout=30) for _ in BLOCKING]
    for conn, command in zip(conns, BLOCKING):
        conn.send(*command)
    wait_until(lambda: int(server.info()["blocked_clients"]) >= len(conns))
    # The leader replies to this write after it has queued the commands. A command that is still on
    # its way when the leader fails would get UNCERTAIN.
    assert server.ask("XGROUP", "CREATECONSUMER", "log", "g", "last") == 1
    return conns


def start_subscribers(server):
    conns = [server.conn() for _ in SUBSCRIBING]
    for conn, command in zip(conns, SUBSCRIBING):
        assert conn(*command)[2] == 1
    conns.append(server.conn(resp=3))
    assert conns[-1]("CLIENT", "TRACKING", "ON", "BCAST") == "OK"
    return conns


def start_lock_and_wait(server):
    """Returns two connections: one waits for a lock, one for more replicas than there are."""
    locker, writer = server.conn(timeout=30), server.conn(timeout=30)
    assert isinstance(server.ask("LOCK", "ACQUIRE", "door", HOUR_MS), int)
    locker.send("LOCK", "ACQUIRE", "door", HOUR_MS, "WAIT", HOUR_MS)
    assert writer("SET", "written", 1) == "OK"
    writer.send("WAIT", 5, 0)
    return [locker, writer]


def master_port(server, name="default"):
    address = server.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
    return address and int(address[1])


def partition(cluster, server):
    """Isolates the server, and waits until it has noticed and the others accept writes."""
    cluster.isolate(server)
    wait_until(lambda: master_port(server) is None, 20, "the server has no quorum")
    cluster.wait_writes(cluster.others(server)[0])


def roles(server):
    with server.conn() as c:
        return c("ROLE")[0], server.info()["role"], table(c("HELLO", 2))["role"]


def sentinels_of(*servers):
    return redis.sentinel.Sentinel([(s.host, s.port) for s in servers], socket_timeout=10)


def check_sentinel_replies(lone, rest):
    master = table(lone.ask("SENTINEL", "MASTER", "default"))
    assert master["flags"] == b"master,s_down" and int(master["port"]) != lone.port
    replicas = map(table, lone.ask("SENTINEL", "REPLICAS", "default"))
    assert [r["flags"] for r in replicas] == [b"slave,s_down"] * 2
    assert master_port(rest[0]) in [s.port for s in rest]


def check_cluster_replies(cluster, lone, rest):
    majority = sorted(s.port for s in rest)
    (slots,) = lone.ask("CLUSTER", "SLOTS")
    assert sorted(node[1] for node in slots[2:]) == majority
    nodes = [table(n) for n in table(lone.ask("CLUSTER", "SHARDS")[0])["nodes"]]
    assert sorted(n["port"] for n in nodes if n["health"] == b"online") == majority
    assert [n["port"] in majority for n in nodes if n["role"] == b"master"] == [True]
    (myself,) = [n for n in cluster.nodes(lone) if "myself" in n["flags"]]
    assert "slave" in myself["flags"] and myself["slots"] == []
    assert b"cluster_state:fail" in lone.ask("CLUSTER", "INFO")


@pytest.mark.slow
def test_a_partitioned_leader_steers_clients_to_the_majority(make_cluster):
    cluster = make_cluster(3, partitions=True, args=["--hang-up", "yes"])
    lone = cluster.wait_leader()
    rest = cluster.others(lone)
    # redis-py 4.3 cannot reload the slots after the first of its startup nodes has failed.
    old_clients = [sentinels_of(lone, *rest).master_for("default"),
                   redis.cluster.RedisCluster(rest[0].host, rest[0].port,
                                              dynamic_startup_nodes=False)]
    assert all(client.set("k", "before") for client in old_clients)
    waiting = start_blocked(lone) + start_lock_and_wait(lone)
    subscribers = start_subscribers(lone)
    ports = [str(s.port) for s in (lone, *rest)]
    with subprocess.Popen(["node", os.path.join(HERE, "node_partition.js"), *ports], text=True,
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE) as node:
        try:
            assert node.stdout.readline() == "ready\n"
            partition(cluster, lone)
            print("partitioned", file=node.stdin, flush=True)

            check_sentinel_replies(lone, rest)
            check_cluster_replies(cluster, lone, rest)
            assert roles(lone) == (b"slave", "slave", b"replica")
            assert lone.info()["master_link_status"] == "down"
            assert roles(rest[0]) == (b"master", "master", b"master")
            for conn in waiting:
                with pytest.raises(Closed):
                    conn.read()
            assert all(conn.is_closed(15) for conn in subscribers)
            assert sentinels_of(lone, *rest).master_for("default").set("k", "new")
            assert redis.cluster.RedisCluster(lone.host, lone.port).set("k", "new")
            for client in old_clients:
                wait_until(lambda: writes(client), 30, "an existing client writes again")
            assert node.wait(60) == 0
        finally:
            node.kill()
    cluster.heal()
    wait_until(lambda: roles(lone)[0] == b"master" and master_port(lone), 20)


def writes(client):
    try:
        return client.set("k", "after")
    except (redis.RedisError, IndexError):  # redis-py 4.3, when a replica becomes the master
        return False


def test_a_partitioned_follower_releases_waiters_and_still_serves_mode_multi(make_cluster):
    cluster = make_cluster(3, partitions=True)
    assert cluster[0].ask("KEYSPACE", "CREATE", "cart", "MODE", "multi") == "OK"
    cluster.wait_ready()
    lone = cluster.followers()[0]
    blocked, others = start_blocked(lone), start_lock_and_wait(lone)
    subscribers = start_subscribers(lone)
    cache, writer = lone.conn(resp=3), lone.conn(timeout=30)
    assert cache("CLIENT", "TRACKING", "ON") == "OK" and cache("GET", "written") == b"1"

    cluster.isolate(lone)
    writer.send("SET", "in-flight", 1)
    writer.send("WAIT", 1, 0)
    assert [conn.read().code for conn in blocked] == ["NOQUORUM"] * len(BLOCKING)
    assert blocked[0]("PING") == "PONG"
    assert all(conn.is_closed(15) for conn in subscribers)
    assert cache.read() == [b"invalidate", None]

    # MODE multi is served here, so the server remains a master and keeps new subscribers.
    assert (master_port(lone), master_port(lone, "cart")) == (None, lone.port)
    assert roles(lone) == (b"master", "master", b"master")
    assert sentinels_of(lone).master_for("cart").incr("cart:n") == 1
    returned = lone.conn()
    assert returned("SUBSCRIBE", "local")[2] == 1
    for conn in others:
        assert conn.read().code in ("UNCERTAIN", "NOLEADER", "NOQUORUM")
    assert writer.read().code in ("UNCERTAIN", "NOLEADER")
    assert writer.read() == 0
    assert lone.ask("PUBLISH", "local", "hello") == 1
    assert returned.read() == [b"message", b"local", b"hello"]


@pytest.mark.long
@pytest.mark.parametrize("present", ["single", "sentinel", "cluster"])
@pytest.mark.parametrize("inbound,outbound", [(True, False), (False, True)], ids=["deaf", "mute"])
def test_a_server_cut_off_in_one_direction_is_no_master(make_cluster, present, inbound, outbound):
    cluster = make_cluster(3, partitions=True, args=["--present", present])
    lone = cluster.wait_leader()
    cluster.isolate(lone, inbound, outbound)
    wait_until(lambda: roles(lone)[0] == b"slave", 30)
    with lone.conn() as subscriber:
        assert subscriber("SUBSCRIBE", "news")[2] == 1
        assert subscriber.is_closed(15)  # it subscribed after the partition began
    assert roles(lone) == (b"slave", "slave", b"replica")
    if present == "cluster":
        masters = sorted(part[2][1] for part in lone.ask("CLUSTER", "SLOTS"))
        assert masters == sorted(s.port for s in cluster.others(lone))


def check_shown_as_dead(cluster, dead, asked):
    rows = [r for r in cluster.shard_rows(asked) if r["name"] == dead.name]
    status = json.loads(run("status", "--json", "--server", f"{asked.host}:{asked.port}").stdout)
    rows += [r for r in status["shards"] if r["name"] == dead.name]
    assert len(rows) == 6
    for row in rows:
        assert row["role"] in ("unknown", "site") and row["lag"] != 0, row
    (server,) = [s for s in status["servers"] if s["name"] == dead.name]
    assert not server["connected"] and server["leads"] == 0
    assert [int(replica[1]) for replica in asked.ask("ROLE")[2]].count(dead.port) == 0
    assert asked.info()["connected_slaves"] == "1"


def test_a_killed_server_is_shown_as_dead_and_an_election_releases_nobody(make_cluster):
    cluster = make_cluster(3)
    assert cluster[0].ask("KEYSPACE", "CREATE", "cart", "MODE", "multi") == "OK"
    cluster.wait_ready()
    leader = cluster.wait_leader()
    survivor, follower = cluster.others(leader)
    follower.kill9()
    check_shown_as_dead(cluster, follower, leader)
    cluster.restart(follower)
    cluster.wait_ready()

    blocked, subscribers = start_blocked(survivor), start_subscribers(survivor)
    leader.kill9()
    check_shown_as_dead(cluster, leader, survivor)
    time.sleep(4)  # longer than a server needs to notice that it has no quorum
    cluster.wait_writes(follower)
    assert follower.ask("PUBLISH", "news", "hello") == 2
    assert subscribers[0].read() == [b"message", b"news", b"hello"]
    assert follower.ask("XADD", "log", "1-1", "f", "v") == b"1-1"
    assert blocked[-1].read() == blocked[-2].read() == [[b"log", [[b"1-1", [b"f", b"v"]]]]]
