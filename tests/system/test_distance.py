# SPDX-License-Identifier: Apache-2.0
"""Timeouts, windows and forwarding follow the round-trip time between servers.

The simulator's `far-` plans check the latencies. These tests check results and counters."""
import re
import time

import pytest

from cluster import wait_until
from test_broken_link import wait_relayed
from test_regions import start
from wire import table

PIPELINE = 20000


def create(cluster, name, options):
    assert cluster[0].ask("KEYSPACE", "CREATE", name, *options.split()) == "OK"
    for server in cluster.servers:
        cluster.wait_writes(server, f"{name}:ready", within_s=60)


def without_replica(cluster, keyspace, region):
    holders = {row["name"] for row in cluster.shard_rows(keyspace=keyspace)}
    return next(s for s in cluster.in_region(region) if s.name not in holders)


def test_a_server_without_a_replica_uses_the_replica_in_its_region(make_cluster):
    cluster = start(make_cluster, ["eu", "us", "us"])
    create(cluster, "near", "MODE raft READ any REGIONS eu:1,us:1")
    create(cluster, "sites", "MODE multi REGIONS eu:1,us:1")
    reader = without_replica(cluster, "near", "us")
    writer = without_replica(cluster, "sites", "us")
    large = b"x" * 300000
    assert cluster[0].ask("MSET", "near:small", "1", "near:large", large) == "OK"
    with reader.conn() as conn:
        for value in range(20):  # The nearby replica must not hide the client's own writes.
            assert conn("SET", "near:own", value) == "OK"
            assert conn.pipeline([("GET", "near:own")] * 5) == [b"%d" % value] * 5
    cluster.wait_equal_digests("near", replicas=2)

    # The other region holds the leader and the first MODE multi replica.
    cluster[0].pause()
    with reader.conn() as conn:
        reads = [("GET", "near:small"), ("GET", "near:large")] * 10
        assert conn.pipeline(reads) == [b"1", large] * 10
    with writer.conn() as conn:
        assert conn.pipeline([("INCR", "sites:n")] * 100) == list(range(1, 101))
    cluster[0].resume()


@pytest.mark.long
def test_a_remote_pipeline_has_thousands_of_requests_in_flight(make_cluster):
    cluster = start(make_cluster, ["eu", "us"], rtt_ms=250)
    create(cluster, "far", "MODE raft REGIONS eu:1")
    home, remote = cluster.servers
    with remote.conn() as conn:
        for command, replies in [("INCR", list(range(1, PIPELINE + 1))),
                                 ("GET", [b"%d" % PIPELINE] * PIPELINE)]:
            began = time.monotonic()
            assert conn.pipeline([(command, "far:n")] * PIPELINE) == replies
            print(f"{command}: {PIPELINE / (time.monotonic() - began):.0f} per second")

        # A paused leader replies to nothing, so all forwarded requests are in flight.
        before = int(remote.info()["forwarded_requests"])
        home.pause()
        conn.send_raw(b"INCR far:m\r\n" * 5000)
        wait_until(lambda: int(remote.info()["forwarded_requests"]) >= before + 5000)
        home.resume()
        assert [conn.read() for _ in range(5000)] == list(range(1, 5001))


@pytest.mark.long
def test_a_cluster_forms_and_works_at_600_ms(make_cluster):
    cluster = make_cluster(0, regions=["eu", "us", "ap"], rtt_ms=600)
    for region in ["eu", "us", "ap"]:
        cluster.add(region=region)
    cluster.wait_ready(within_s=90)
    create(cluster, "bank", "MODE raft REGIONS eu:1,us:1,ap:1 SURVIVE region")
    home, us, ap = cluster.servers
    wait_until(lambda: cluster.leader("bank") is home, 60, "a leader in the home region")

    with us.conn() as conn, ap.conn() as subscriber:
        assert conn("SET", "bank:a", "1") == "OK"
        assert conn("WAIT", 2, 1) in (1, 2)
        assert conn.transaction(("INCR", "bank:a"), ("INCR", "b")) == [2, 1]
        assert subscriber("SUBSCRIBE", "news")[0] == b"subscribe"
        conn("PUBLISH", "news", "first")
        assert subscriber.read() == [b"message", b"news", b"first"]
    rows = [table(row) for row in us.ask("KEYSPACE", "DIGEST", "bank")]
    assert {row["server"] for row in rows if row["digest"]} == {1, 2, 3}

    home.kill9()
    cluster.wait_writes(ap, "bank:after", within_s=60)
    assert us.ask("GET", "bank:a") == b"2"


@pytest.mark.long
def test_a_relayed_link_is_measured_from_end_to_end(make_cluster):
    cluster = start(make_cluster, ["eu", "us", "ap"], rtt_ms=100, http=True)
    eu, us, ap = cluster.servers
    cluster.net.cut((eu.name, us.name), (us.name, eu.name))
    wait_relayed(cluster, eu, us, ap)

    def round_trip_s(server, peer):
        pattern = rf'^sennit_peer_round_trip_seconds{{[^}}]*peer="{peer.name}"[^}}]*}} (\S+)'
        found = re.search(pattern, server.http_get("/metrics")[2], re.MULTILINE)
        return float(found[1]) if found else 0.0

    # Only one end has dialed the tunnel, but both must measure its two hops.
    wait_until(lambda: min(round_trip_s(eu, us), round_trip_s(us, eu)) >= 0.19)
