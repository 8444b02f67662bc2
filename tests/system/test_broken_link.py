# SPDX-License-Identifier: Apache-2.0
"""Two servers whose direct link is broken communicate through a third server."""
import json
import os
import time

import pytest

from cluster import run, wait_until
from load import Load
from remedies import remedied
from wire import table

KEYSPACES = {"idle": ("MODE", "raft", "SHARDS", 4), "p": ("MODE", "primary"),
             "agreed": ("MODE", "paxos")}


def status(server, *options):
    return run("status", "--server", f"{server.host}:{server.port}", *options)


def broken_links(server):
    """Returns (server, other server, relay) for each end of each broken link."""
    return {(row["name"].decode(), link["to"].decode(), link["relay"].decode())
            for row in map(table, server.ask("SERVER", "LIST"))
            for link in map(table, row["broken-links"])}


def wait_relayed(cluster, a, b, relay):
    expected = {(a.name, b.name, relay.name), (b.name, a.name, relay.name)}
    running = [s for s in cluster.servers if s.is_running and not s.paused]
    wait_until(lambda: all(broken_links(s) == expected for s in running), 30, "the link is relayed")


def check_serves_everything(server, other):
    """Both servers take writes to every keyspace and to the meta shard, and exchange messages."""
    for here, there in ((server, other), (other, server)):
        for key in ["k", "p:k", "agreed:k", *(f"idle:{i}" for i in range(16))]:
            assert here.ask("SET", key, here.name) == "OK"
            assert there.ask("GET", key) == here.name.encode() or key == "p:k"
        library = (f"#!lua name={here.name}\n"
                   f"redis.register_function('{here.name}', function() return 1 end)")
        assert here.ask("FUNCTION", "LOAD", library) == here.name.encode()
        with here.conn() as subscriber, here.conn() as worker:
            assert subscriber("SUBSCRIBE", here.name)[2] == 1
            worker.send("BLPOP", "jobs", 0)
            assert there.ask("PUBLISH", here.name, "hello") == 1
            assert subscriber.read()[2] == b"hello"
            assert there.ask("LPUSH", "jobs", "job") == 1
            assert worker.read() == [b"jobs", b"job"]


def check_status_names_the_link(a, b, relay):
    first, second = sorted((a.name, b.name))
    for asked in (a, b, relay):
        done = status(asked)
        words = " ".join(done.stdout.split())
        assert done.returncode == 1, done.stdout
        assert f"is broken, and {relay.name} relays their traffic" in words, done.stdout
        assert words.count("broken link between") == 1, done.stdout
        assert f"broken link between {first} (" in words and f") and {second} (" in words
    servers = {s["name"]: s for s in json.loads(status(relay, "--json").stdout)["servers"]}
    assert servers[a.name]["broken_links"] == [{"to": b.name, "relay": relay.name}]
    assert servers[relay.name]["broken_links"] == []
    assert f"broken link to server '{b.name}'" in a.log_text()


@pytest.mark.parametrize("direction", ["both", pytest.param("to-leader", marks=pytest.mark.long),
                                       pytest.param("from-leader", marks=pytest.mark.long)])
def test_a_follower_serves_its_clients_through_the_third_server(make_cluster, direction):
    cluster = make_cluster(3, partitions=True, http=True)
    for name, policy in KEYSPACES.items():
        assert cluster[0].ask("KEYSPACE", "CREATE", name, *policy) == "OK"
    cluster.wait_ready()
    leader = cluster.wait_leader()
    follower, relay = cluster.others(leader)
    wait_until(lambda: int(follower.info()["shards_silent"]) >= 4, 20, "the shards are idle")
    if direction != "from-leader":
        cluster.network.cut((follower.name, leader.name))
    if direction != "to-leader":
        cluster.network.cut((leader.name, follower.name))

    wait_relayed(cluster, leader, follower, relay)
    check_serves_everything(follower, leader)
    large = os.urandom(6 << 20)  # more than a tunnel may have in flight
    assert follower.ask("SET", "large", large) == "OK"
    assert follower.ask("GET", "large") == large
    assert int(relay.info()["relayed_bytes"]) > len(large)
    check_status_names_the_link(leader, follower, relay)

    with Load([follower], threads=1) as load:
        load.wait_acked(20)
        with remedied(relay, "link_broken"):
            cluster.heal()
        wait_until(lambda: not any(broken_links(s) for s in cluster.servers), 30)
        if direction != "both":
            time.sleep(10)  # the tunnel is closed meanwhile
        load.wait_acked(20)
    assert not load.errors, load.errors
    load.check(follower)
    wait_until(lambda: status(relay).returncode == 0)


@pytest.mark.long
@pytest.mark.parametrize("fault", ["kill9", "pause"])
def test_another_server_takes_over_when_the_relay_fails(make_cluster, fault):
    cluster = make_cluster(4, partitions=True)
    leader = cluster.wait_leader()
    follower, *others = cluster.others(leader)
    cluster.network.cut((follower.name, leader.name), (leader.name, follower.name))
    _, _, name = wait_until(lambda: broken_links(follower)).pop()
    first, second = sorted(others, key=lambda s: s.name != name)
    getattr(first, fault)()
    wait_relayed(cluster, leader, follower, second)
    cluster.wait_writes(follower)
