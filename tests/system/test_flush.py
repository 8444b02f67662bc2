# SPDX-License-Identifier: Apache-2.0
"""Each way to delete everything has its keys: those of `default`, of one keyspace, or all."""
import pytest

from cluster import Cluster, wait_until
from wire import Error


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3) as made:
        for name, options in (("cache", ["MODE", "primary", "SHARDS", "2", "READ", "leader"]),
                              ("account", ["MODE", "raft", "SHARDS", "2"])):
            assert made[0].ask("KEYSPACE", "CREATE", name, *options) == "OK"
        made.wait_ready()
        yield made


NAMES = ("plain:{}", "cache:{}", "account:{}")
KEYS = 40


def fill(cluster):
    with cluster[0].conn() as c:
        for name in NAMES:
            assert set(c.pipeline([("SET", name.format(i), "v") for i in range(KEYS)])) == {"OK"}


def left(server):
    """How many keys of each name there are."""
    with server.conn() as c:
        return [len(c("KEYS", name.format("*"))) for name in NAMES]


@pytest.mark.parametrize("words,stay", [
    (["FLUSHDB"], [0, KEYS, KEYS]),
    (["flushdb", "async"], [0, KEYS, KEYS]),
    (["FLUSHDB", "SYNC"], [0, KEYS, KEYS]),
    (["KEYSPACE", "FLUSH", "cache"], [KEYS, 0, KEYS]),
    (["KEYSPACE", "FLUSH", "account", "ASYNC"], [KEYS, KEYS, 0]),
    (["KEYSPACE", "FLUSH", "default"], [0, KEYS, KEYS]),
    (["FLUSHALL"], [0, 0, 0]),
    (["FLUSHALL", "ASYNC"], [0, 0, 0]),
])
def test_each_deletes_what_it_says_and_nothing_else(cluster, words, stay):
    fill(cluster)
    for server in cluster.servers:
        assert server.ask(*words) == "OK"
        assert left(server) == stay
    assert sorted(cluster[0].ask("KEYSPACE", "LIST")) == [b"account", b"cache", b"default"]


@pytest.mark.parametrize("words,code", [
    (["FLUSHDB", "NOW"], "ERR"),
    (["FLUSHDB", "ASYNC", "SYNC"], "ERR"),
    (["KEYSPACE", "FLUSH"], "ERR"),
    (["KEYSPACE", "FLUSH", "cache", "NOW"], "ERR"),
    (["KEYSPACE", "FLUSH", "nowhere"], "NOKEYSPACE"),
    (["KEYSPACE", "FLUSH", ""], "NOKEYSPACE"),
])
def test_what_is_not_understood_deletes_nothing(cluster, words, code):
    fill(cluster)
    reply = cluster[0].ask(*words)
    assert isinstance(reply, Error) and reply.code == code, reply
    assert left(cluster[1]) == [KEYS] * 3


def test_flushall_names_an_ack_that_one_server_cannot_satisfy():
    with Cluster(1) as made:
        assert made[0].ask("KEYSPACE", "CREATE", "cache", "MODE", "primary", "ACK", "1") == "OK"
        assert made[0].ask("SET", "plain", "v") == "OK"
        reply = made[0].ask("FLUSHALL")
        assert isinstance(reply, Error) and reply.code == "UNCERTAIN", reply
        assert "stopped at keyspace 'cache'" in str(reply) and "ACK 1 needs more" in str(reply)
        assert made[0].ask("GET", "plain") is None
        assert made[0].ask("KEYSPACE", "ALTER", "cache", "ACK", "async") == "OK"
        made.wait_ready()
        assert made[0].ask("FLUSHALL") == "OK"


def test_flushall_quotes_the_error_of_the_shard_that_stopped_it():
    with Cluster(3) as made:
        assert made[0].ask("KEYSPACE", "CREATE", "cache", "MODE", "primary", "ACK", "2") == "OK"
        made.wait_ready()
        made.followers("cache")[0].kill9()
        wait_until(lambda: str(made.any_running().ask("FLUSHALL")).endswith(
            "keyspace 'cache', and some keys may have been deleted: "
            "NOQUORUM too few replicas of this shard are reachable"), within_s=40)
