# SPDX-License-Identifier: Apache-2.0
"""A command with very many arguments is prepared in steps: src/client/large_command.h."""
import pytest

from cluster import Cluster
from wire import Error

N = 20_000  # More than two steps.


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, args=("--request-timeout", "60s")) as made:
        assert made[0].ask("KEYSPACE", "CREATE", "wide", "MODE", "raft", "SHARDS", 3) == "OK"
        made.wait_ready()
        yield made


def keys_of(prefix):
    return [f"{prefix}{i}".encode() for i in range(N)]


def mset(keys):
    return ["MSET", *(word for key in keys for word in (key, key))]


@pytest.mark.parametrize("at", range(3))
def test_large_commands_keep_their_place_in_a_pipeline(cluster, at):
    keys = keys_of(f"order{at}-")
    with cluster[at].conn(timeout=120) as c:
        replies = c.pipeline([("SET", keys[0], "old"), ("EXISTS", *keys), mset(keys),
                              ("SET", keys[-1], "new"), ("MGET", *keys), ("DEL", keys[0]),
                              ("DEL", *keys), ("GET", keys[1])])
    assert replies == ["OK", 1, "OK", "OK", keys[:-1] + [b"new"], 1, N - 1, None]


@pytest.mark.parametrize("at", range(3))
def test_a_large_watch_sees_its_first_and_last_key(cluster, at):
    keys = keys_of(f"watch{at}-")
    with cluster[at].conn(timeout=120) as c:
        for changed in keys[0], keys[-1]:
            assert c("WATCH", *keys) == "OK"
            assert cluster[0].ask("SET", changed, 1) == "OK"
            assert c.transaction(["DEL", changed]) is None
        assert c("WATCH", *keys) == "OK"
        replies = c.transaction(["EXISTS", *keys], *(["GET", key] for key in keys))
        assert replies == [2, b"1"] + [None] * (N - 2) + [b"1"]


def test_the_last_key_of_a_large_command_is_routed_and_checked(cluster):
    keys = keys_of("last-")
    with cluster[0].conn(timeout=120) as c:
        assert c("SET", "wide:last", "far") == "OK"
        assert c("MGET", *keys, "wide:last") == [None] * N + [b"far"]
        assert isinstance(c("MGET", *keys, "k" * 100_000), Error)
        assert c("ACL", "SETUSER", "u", "on", ">p", "+@all", "~last-*",
                 "(+mget ~last-* ~other)") == "OK"
        assert c("AUTH", "u", "p") == "OK"
        assert c("EXISTS", *keys) == 0
        assert c("MGET", *keys, "other") == [None] * (N + 1)
        assert "NOPERM" in str(c("EXISTS", *keys, "other"))
        assert "NOPERM" in str(c(*mset([*keys, b"other"])))
        assert c("GET", keys[0]) is None


def test_a_large_command_spans_shards(cluster):
    keys = keys_of("wide:")
    with cluster[1].conn(timeout=120) as c:
        assert c(*mset(keys)) == "OK"
        assert c("MGET", *keys) == keys
