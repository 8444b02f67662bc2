# SPDX-License-Identifier: Apache-2.0
"""Bulk data on a slow link causes no election and no error, and other keyspaces overtake it."""
import concurrent.futures
import os
import time

import pytest

import cluster as clusters
from test_busy import steady_terms


@pytest.fixture(scope="module")
def distant():
    """Three regions. Without backpressure, a request would time out after one second."""
    with clusters.Cluster(3, regions=["eu", "us", "ap"],
                          args=["--request-timeout", "1s"]) as c:
        assert c[0].ask("KEYSPACE", "CREATE", "bulk", "MODE", "raft") == "OK"
        c.wait_ready()
        c.net.distance(rtt_ms=80, mbit=10)
        c.wait_writes(key="bulk:ready")
        steady_terms(c)
        yield c


def terms(c):
    return {(r["shard"], r["term"]) for r in c.shard_rows() if r["role"] == "leader"}


def write_during(c, server, commands):
    """Sends the commands to `server`, and writes to another keyspace until they have replies.

    Returns the replies, and the duration of each other write."""
    before, took = terms(c), []
    with server.conn(timeout=300) as bulk, c.wait_leader().conn() as small, \
            concurrent.futures.ThreadPoolExecutor(1) as pool:
        burst = pool.submit(bulk.pipeline, commands)
        while not burst.done():
            began = time.monotonic()
            assert small("SET", "small", len(took)) == "OK"
            took.append(time.monotonic() - began)
    print(f"{len(took)} other writes in {sum(took):.1f} s; the slowest took {max(took):.2f} s")
    assert terms(c) == before
    return burst.result(), took


@pytest.mark.parametrize("count, size", [
    pytest.param(1, 4 << 20, id="one-value"),
    pytest.param(500, 100_000, id="50MB", marks=pytest.mark.long),
    pytest.param(20_000, 500, id="small-values", marks=pytest.mark.long)])
def test_a_burst_causes_no_election_and_no_error(distant, count, size):
    distant.net.reset_counters()
    leader = distant.wait_leader("bulk")
    replies, took = write_during(
        distant, leader, [("SET", f"bulk:{i}", os.urandom(size)) for i in range(count)])
    assert replies == ["OK"] * count
    # The link needs more than three seconds, in which the other writes must have gone on.
    assert len(took) >= 4
    for follower in distant.others(leader):
        assert distant.net.bytes_sent(leader.region, follower.region) < count * size * 1.3


@pytest.mark.long
def test_a_large_value_is_forwarded_and_read_back(distant):
    value = os.urandom(4 << 20)
    replies, _ = write_during(distant, distant.followers("bulk")[0],
                              [("SET", "bulk:far", value), ("GET", "bulk:far")])
    assert replies == ["OK", value]


@pytest.mark.long
def test_published_messages_cause_no_election(distant):
    messages = [os.urandom(100_000) for _ in range(60)]
    publisher = distant.wait_leader()
    before = terms(distant)
    with distant.others(publisher)[0].conn(timeout=60) as subscriber:
        assert subscriber("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
        clusters.wait_until(lambda: publisher.ask("PUBSUB", "NUMSUB", "news")[1] == 1)
        write_during(distant, publisher, [("PUBLISH", "news", m) for m in messages])
        for message in messages:
            assert publisher.ask("SET", "small", "x") == "OK"
            assert subscriber.read()[2] == message
    assert terms(distant) == before


@pytest.mark.long
def test_a_burst_crosses_a_tunnel(distant):
    leader = distant.wait_leader("bulk")
    far, relay = distant.others(leader)
    distant.net.cut((leader.name, far.name), (far.name, leader.name))
    try:
        clusters.wait_until(lambda: int(relay.info()["relayed_bytes"]) > 5000)
        distant.wait_writes(far, key="bulk:ready")
        replies, _ = write_during(distant, far, [("SET", "bulk:via", os.urandom(3 << 20))])
        assert replies == ["OK"]
        assert int(relay.info()["relayed_bytes"]) > 3 << 20
    finally:
        distant.heal()
