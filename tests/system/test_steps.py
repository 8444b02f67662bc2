# SPDX-License-Identifier: Apache-2.0
"""MODE raft and primary evaluate a large request in steps: src/shard/steps.h."""
import json

import pytest

from cluster import Cluster, wait_until

N = 150_000  # Several times the elements that a request may read in one piece.
MEMBERS = [b"m%06d" % i for i in range(N)]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, args=("--request-timeout", "60s")) as made:
        yield made


def counters(servers, name):
    return sum(int(server.info()[name]) for server in servers)


def in_steps(servers, run):
    """Returns the result of run(), which must have taken several steps at one of the servers."""
    before = counters(servers, "requests_split")
    result = run()
    assert counters(servers, "requests_split") > before
    return result


@pytest.mark.slow
@pytest.mark.parametrize("name, options", [("r", "MODE raft"), ("p", "MODE primary READ any")])
def test_large_requests_give_the_same_results_in_steps(cluster, name, options):
    source, copy, count = (f"{name}:{key}" for key in ("source", "copy", "count"))
    assert cluster[0].ask("KEYSPACE", "CREATE", name, *options.split()) == "OK"
    cluster.wait_ready()
    with cluster[0].conn(timeout=120) as c:
        for first in range(0, N, 1000):
            assert c("RPUSH", source, *MEMBERS[first:first + 1000]) == first + 1000
        # The first attempt is undone, so its INCR must not count.
        commands = ["INCR", count], ["SORT", source, "ALPHA", "DESC", "STORE", copy]
        assert in_steps(cluster, lambda: c.transaction(*commands)) == [1, N]
    for server in cluster:
        with server.conn(timeout=120) as c:
            wait_until(lambda: c("GET", count) == b"1")
            hits = counters(cluster, "keyspace_hits")
            replies = in_steps([server], lambda: c.pipeline([("LRANGE", copy, 0, -1),
                                                             ("LLEN", copy)]))
            assert replies == [MEMBERS[::-1], N]
            assert counters(cluster, "keyspace_hits") == hits + 2
    cluster.wait_equal_digests(name)


def test_a_changed_watch_ends_a_large_transaction(make_cluster):
    server = make_cluster(1)[0]
    assert server.ask("KEYSPACE", "CREATE", "m", "MODE", "multi") == "OK"
    for prefix in "", "m:":
        keys = [f"{prefix}{i}" for i in range(15_000)]
        write = ["MSET", *(word for key in keys for word in (key, 1))]
        with server.conn(timeout=120) as c:
            assert c(*write) == "OK" and c("WATCH", *keys) == "OK"
            assert server.ask("SET", keys[-1], 2) == "OK"
            assert c.transaction(write) is None
            assert c("GET", keys[-1]) == b"2"


def test_documents_around_the_size_of_a_step_are_stored_completely(make_cluster):
    server = make_cluster(1)[0]
    with server.conn(timeout=120) as c:
        for n in 300, 1000, 3000, 10_000, 30_000:
            document = {f"m{i}": [i] for i in range(n)}
            assert c("JSON.SET", n, "$", json.dumps(document)) == "OK"
            assert json.loads(c("JSON.GET", n)) == document
