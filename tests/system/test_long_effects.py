# SPDX-License-Identifier: Apache-2.0
"""Leaders and followers suspend one effect that changes many pages: src/shard/replica/apply.c."""
import json

import pytest

from cluster import Cluster, wait_until

N = 60_000


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, args=("--request-timeout", "60s")) as made:
        assert made[0].ask("KEYSPACE", "CREATE", "p", "MODE", "primary", "READ", "any") == "OK"
        made.wait_ready()
        yield made


def check_replicas(cluster, command, before, after):
    """Every read sees the whole write or none of it."""
    def has_write(c):
        reply = c(*command)
        assert reply in (before, after)
        return reply == after

    for server in cluster:
        with server.conn(timeout=120) as c:
            wait_until(lambda: has_write(c))


@pytest.mark.slow
def test_a_large_document_is_stored_and_cleared(cluster):
    text = json.dumps([{"n": i} for i in range(N)], separators=(",", ":")).encode()
    with cluster[0].conn(timeout=120) as c:
        assert c("JSON.SET", "p:doc", "$", text) == "OK"
        check_replicas(cluster, ["JSON.GET", "p:doc"], None, text)
        assert c("JSON.ARRTRIM", "p:doc", "$", 7, 7) == [1]
        check_replicas(cluster, ["JSON.GET", "p:doc"], text, b'[{"n":7}]')
    cluster.wait_equal_digests("p")


@pytest.mark.slow
def test_a_consumer_with_many_pending_entries_is_deleted(cluster):
    with cluster[0].conn(timeout=120) as c:
        c.pipeline([("XADD", "p:stream", i + 1, "f", i) for i in range(N)])
        assert c("XGROUP", "CREATE", "p:stream", "g", 0) == "OK"
        for _ in range(N // 5000):
            c("XREADGROUP", "GROUP", "g", "c", "COUNT", 5000, "STREAMS", "p:stream", ">")
        before = c("XPENDING", "p:stream", "g")
        cluster.wait_equal_digests("p")
        assert c("XGROUP", "DELCONSUMER", "p:stream", "g", "c") == N
    check_replicas(cluster, ["XPENDING", "p:stream", "g"], before, [0, None, None, None])
    cluster.wait_equal_digests("p")


@pytest.mark.slow
def test_a_long_string_is_split_into_chunks(cluster):
    value = bytes(range(251)) * 30_000
    with cluster[0].conn(timeout=120) as c:
        assert c("SET", "p:string", value) == "OK"
        cluster.wait_equal_digests("p")
        assert c("APPEND", "p:string", "!") == len(value) + 1
    check_replicas(cluster, ["GET", "p:string"], value, value + b"!")
    cluster.wait_equal_digests("p")


@pytest.mark.slow
def test_a_transaction_scans_and_flushes_many_of_its_own_keys(make_cluster):
    keys = [b"k%d" % i for i in range(N // 2)]
    write = ["MSET", *(word for key in keys for word in (key, key))]
    with make_cluster(1, args=("--request-timeout", "60s"))[0].conn(timeout=120) as c:
        replies = c.transaction(write, ["DEL", keys[0]], ["KEYS", "*"], ["FLUSHALL"],
                                ["DBSIZE"], write)
        assert replies[1] == 1 and sorted(replies[2]) == sorted(keys[1:]) and replies[4] == 0
        assert c("MGET", *keys) == keys
