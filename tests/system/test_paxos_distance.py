# SPDX-License-Identifier: Apache-2.0
"""MODE paxos between regions: contended keys, long pipelines and missed writes."""
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import Cluster, wait_until


def create(cluster, rtt_ms):
    """Creates the keyspace p with a replica on every server, and then adds the distance."""
    replicas = cluster.voters["p"] = len(cluster.servers)
    assert cluster[0].ask("KEYSPACE", "CREATE", "p", "MODE", "paxos", "REPLICAS", replicas) == "OK"
    cluster.wait_ready()
    cluster.net.distance(rtt_ms=rtt_ms)
    return cluster


@pytest.fixture(scope="module")
def distant():
    with Cluster(3, regions=["eu", "us", "ap"], rtt_ms=120) as cluster:
        yield create(cluster, 120)


def concurrently(work, servers):
    """Runs work(connection) once for each listed server, and returns the results."""
    def run(server):
        with server.conn(timeout=120) as c:
            return work(c)
    with ThreadPoolExecutor(len(servers)) as pool:
        return list(pool.map(run, servers))


def counter(server, name):
    return int(server.info()[name])


def assert_turns(cluster, key, clients, rounds):
    """Increments and reads `key` with several clients at every server."""
    def count(c):
        replies = [c("INCR", key) for _ in range(rounds)]
        assert all(isinstance(reply, int) for reply in replies), replies
        assert int(c("GET", key)) >= replies[-1]
        return replies
    results = concurrently(count, list(cluster) * clients)
    total = len(results) * rounds
    assert sorted(n for replies in results for n in replies) == list(range(1, total + 1))
    # No client waits for its first turn until another client has finished.
    assert max(replies[0] for replies in results) < min(replies[-1] for replies in results)


def test_writers_of_one_key_take_turns(distant):
    assert_turns(distant, "p:hot", clients=3, rounds=3)


def test_a_pipeline_acquires_its_hash_slots_concurrently(distant):
    """One slot per round trip would take five minutes."""
    keys = [f"p:{i}" for i in range(2500)]
    with distant[0].conn() as c:
        replies = c.pipeline([*(("SET", key, key) for key in keys), ("GET", keys[-1])])
    assert replies == ["OK"] * len(keys) + [keys[-1].encode()]


@pytest.mark.long
def test_pipelines_of_all_servers_share_their_keys(distant):
    keys = [f"p:shared{i}" for i in range(200)]
    orders = [keys, keys[::-1], keys[100:] + keys[:100]]

    def increment(c):
        order = orders.pop()
        return dict(zip(order, c.pipeline([("INCR", key) for key in order])))
    results = concurrently(increment, list(distant))
    for key in keys:
        assert {replies[key] for replies in results} == {1, 2, 3}


def test_a_missed_write_of_a_dead_server_is_read(make_cluster):
    cluster = create(make_cluster(3, regions=["eu", "us", "ap"]), 0)
    writer, other, late = cluster
    late.kill9()
    assert writer.ask("SET", "p:k", "agreed") == "OK"
    writer.kill9()
    cluster.net.distance(rtt_ms=250)
    late.start()
    wait_until(lambda: late.ask("GET", "p:absent") is None)
    before = {name: counter(late, name) for name in ("paxos_ballots", "paxos_round_trips")}
    assert late.ask("GET", "p:k") == b"agreed"
    # One Phase 1, one FETCH and at most one write; none of them was restarted.
    assert counter(late, "paxos_ballots") - before["paxos_ballots"] == 1
    assert counter(late, "paxos_round_trips") - before["paxos_round_trips"] <= 3
    assert other.ask("GET", "p:k") == b"agreed"


@pytest.mark.long
def test_five_replicas_at_unequal_distances_take_turns(make_cluster):
    cluster = create(make_cluster(5, regions=["eu", "eu", "us", "ap", "sa"], rtt_ms=250), 250)
    cluster.net.distance(rtt_ms=20, between=("eu", "us"))
    results = concurrently(lambda c: [c("INCR", "p:n") for _ in range(6)], list(cluster) * 8)
    assert {n for replies in results for n in replies} == set(range(1, 241))
