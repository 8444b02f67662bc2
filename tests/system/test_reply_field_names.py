# SPDX-License-Identifier: Apache-2.0
"""Structured replies end with the standard field names, and keep the released names."""
import json

import pytest

from cluster import Cluster, run, wait_until
from test_upgrade_level_3 import old  # noqa: F401 (a fixture)

PROBLEM = {"problem": "trouble"}
SHARD_NAMES = {
    "site": PROBLEM | {"tombstones": "to-forget", "tombstone-age-ms": "to-forget-ms"},
    "acceptor": PROBLEM | {"owned-slots": "buckets", "ballot-conflicts": "duels",
                           "ballot-conflicts-minute": "duels-minute",
                           "read-retries": "reads-again"},
}


def as_dict(flat):
    return without_duplicates([(name.decode(), v) for name, v in zip(flat[::2], flat[1::2])])


def without_duplicates(pairs):
    assert len(dict(pairs)) == len(pairs), pairs
    return dict(pairs)


def assert_ends_with(row, old_names):
    assert list(row)[-len(old_names):] == list(old_names)
    for new, alias in old_names.items():
        assert row[new] == row[alias], (new, row)


@pytest.fixture(scope="module")
def pair():
    with Cluster(2, partitions=True) as cluster:
        for name, *policy in (("m", "multi", "CONFLICT", "lww"), ("p", "paxos")):
            assert cluster[0].ask("KEYSPACE", "CREATE", name, "MODE", *policy) == "OK"
        cluster.wait_ready()
        wait_until(lambda: cluster[0].ask("SET", "p:a", 1) == "OK")
        yield cluster


def test_shard_list(pair):
    rows = [as_dict(row) for row in pair[0].ask("SHARD", "LIST")]
    assert {b"leader", b"site", b"acceptor"} <= {row["role"] for row in rows}
    for row in rows:
        assert_ends_with(row, SHARD_NAMES.get(row["role"].decode(), PROBLEM))


def test_server_list_and_digest(pair):
    server = as_dict(pair[0].ask("SERVER", "LIST")[0])
    assert server.popitem() == ("region", b"")
    assert_ends_with(server, PROBLEM | {"shards-remaining": "to-go"})
    assert_ends_with(as_dict(pair[0].ask("KEYSPACE", "DIGEST", "default")[0]), PROBLEM)


@pytest.mark.parametrize("command", ["status", "cluster list", "keyspace list", "keyspace info m",
                                     "keyspace info p"])
def test_json_has_no_duplicate_keys(pair, command):
    out = run(*command.split(), "--json", "--server", f"127.0.0.1:{pair[0].port}").stdout
    assert json.loads(out, object_pairs_hook=without_duplicates)


def test_conflicts(pair):
    assert pair[0].ask("SET", "m:ready", 1) == "OK"
    wait_until(lambda: pair[1].ask("GET", "m:ready") == b"1")
    pair.isolate(pair[1])
    for server in pair:
        assert server.ask("SET", "m:key", server.name) == "OK"
    pair.heal()
    rows = wait_until(lambda: isinstance(r := pair[0].ask("CONFLICTS", "m"), list) and r)
    assert_ends_with(as_dict(rows[0]), {"other-values": "aside"})
    assert as_dict(rows[0])["other-values"] != []


@pytest.mark.slow
def test_json_has_the_standard_names_with_a_released_server(old):  # noqa: F811
    with Cluster(1, binary=old) as cluster:
        assert b"problem" not in cluster[0].ask("SERVER", "LIST")[0]
        server, status = (
            json.loads(run(*command, "--json", "--server", f"127.0.0.1:{cluster[0].port}").stdout,
                       object_pairs_hook=without_duplicates)
            for command in (["cluster", "list"], ["status"]))
        assert_ends_with(server[0], PROBLEM | {"shards-remaining": "to-go"})
        assert_ends_with(status["shards"][0], PROBLEM)
