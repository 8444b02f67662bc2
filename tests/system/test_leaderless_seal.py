# SPDX-License-Identifier: Apache-2.0
"""The seal of a source of MODE multi or paxos, and the cleanup after an ADOPT from such a mode."""
import pytest

from cluster import wait_until
from test_reshard import info
from test_reshard_clients import change, counters, create, running
from wire import Error

N_KEYS = 300


def make_default(make_cluster, mode, **options):
    """Returns a cluster whose `default` has the mode, and keys of each type that ADOPT moves."""
    cluster = make_cluster(3, **options)
    change(cluster[0], "ALTER", "default", "MODE", mode)
    cluster.wait_metadata()
    for server in cluster.servers:
        with server.conn() as c:
            c.pipeline([("SET", f"old:{server.name}:{i}", i) for i in range(N_KEYS // 3 - 2)])
            assert c("RPUSH", f"old:{server.name}:list", *range(50)) == 50
            assert c("HSET", f"old:{server.name}:hash", "f", 1) == 1
            assert c("SET", f"kept:{server.name}", 1) == "OK"
    return cluster


def assert_keys_moved_once(cluster):
    for server in cluster.servers:
        wait_until(lambda: len(server.ask("KEYS", "old:s*")) == N_KEYS)
    assert cluster[0].ask("KEYSPACE", "DROP", "old") == "OK"
    for server in cluster.servers:
        wait_until(lambda: server.ask("SET", "old:new", 1) == "OK")
        assert server.ask("KEYS", "old:*") == [b"old:new"]
        wait_until(lambda: len(server.ask("KEYS", "kept:s*")) == 3)


@pytest.mark.long
@pytest.mark.parametrize("mode", ["multi", "paxos"])
def test_adopt_under_load_leaves_no_copy_of_a_key(make_cluster, mode):
    cluster = make_default(make_cluster, mode)
    with running(cluster.servers, counters("old:counter")), \
            running(cluster.servers, counters("kept:counter")):
        change(cluster[0], "CREATE", "old", "MODE", "raft", "ADOPT")
    for server in cluster.servers:
        server.kill9()
        cluster.restart(server)
    cluster.wait_writes(key="old:probe")
    assert_keys_moved_once(cluster)


@pytest.mark.long
def test_an_acceptor_that_has_missed_an_adopt_brings_no_key_back(make_cluster):
    cluster = make_default(make_cluster, "paxos", partitions=True)
    absent = cluster[2]
    cluster.isolate(absent)
    assert isinstance(absent.ask("SET", f"old:{absent.name}:0", "lost"), Error)
    cluster.wait_writes(cluster[0], key="kept:probe")
    change(cluster[0], "CREATE", "old", "MODE", "raft", "ADOPT")
    cluster.heal()
    wait_until(lambda: absent.ask("GET", f"old:{absent.name}:0") == b"0")
    assert_keys_moved_once(cluster)


def test_the_writes_of_every_site_reach_the_new_shards(make_cluster):
    cluster = make_cluster(3)
    name = create(cluster, "MODE", "multi", "DURABILITY", "memory")
    with running(cluster.servers, counters(f"{name}:")):
        change(cluster[0], "ALTER", name, "SHARDS", 3)
    assert info(cluster[0], name)["shards"] == 3
    for server in cluster.servers:
        assert "rollback/" not in server.log_text()
