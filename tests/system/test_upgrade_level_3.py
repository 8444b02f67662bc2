# SPDX-License-Identifier: Apache-2.0
"""A cluster at feature level 3 is upgraded one server at a time, with data of all modes and types.

After each step, every server writes to every collection. Replicas of both versions must then hold
the same bytes, and every server must return all data."""
import contextlib

import pytest

from cluster import SENNIT, run, wait_until
from load import Load
from releases import level_3
from test_multi_operations import Work
from test_upgrade import AT_A_RESTART, is_refused, level_of, switch_binary
from wire import Error

pytestmark = pytest.mark.slow

POLICIES = {"raft": "MODE raft SHARDS 3", "primary": "MODE primary ACK 1",
            "multi": "MODE multi", "paxos": "MODE paxos"}
WITH_COLLECTIONS = ("raft", "primary", "multi")


@pytest.fixture(scope="module")
def old():
    return level_3()


def wait_until_safe(server):
    done = run("cluster", "wait", "--server", f"{server.host}:{server.port}", timeout=90)
    assert done.returncode == 0, done


class Collections:
    """Adds numbered elements to a collection of each type, and checks them."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.added = []

    def add_at_every_server(self):
        for server in self.cluster:
            n = 100 - len(self.added)  # Insertion order differs from sorted order.
            self.added.append(n)
            with server.conn() as c:
                for k in WITH_COLLECTIONS:
                    replies = c.pipeline([
                        ("HSET", f"{k}:hash", n, n), ("EXPIRE", f"{k}:hash", 3600),
                        ("HSET", f"{k}:hash{n}", "a", 2, "b", 1), ("SADD", f"{k}:set", n),
                        ("ZADD", f"{k}:zset", n, n), ("RPUSH", f"{k}:list", n),
                        ("PFADD", f"{k}:hll", n), ("SETBIT", f"{k}:bits", n, 1),
                        ("APPEND", f"{k}:text", f"{n},"), ("WAIT", 2, 20000)])
                    if server.binary != SENNIT and str(replies[-1]).startswith("UNCERTAIN"):
                        # The old release does not continue WAIT after a leadership transfer.
                        replies[-1] = c("WAIT", 2, 20000)
                    assert not [r for r in replies if isinstance(r, Error)], str(replies)
                    assert replies[-1] == 2
        # WAIT counts followers that have a write in their log. Reads need it to be applied.
        self.cluster.wait_equal_digests("primary")

    def check(self):
        members = sorted(b"%d" % n for n in self.added)
        for keyspace in WITH_COLLECTIONS:
            for server in self.cluster:
                with server.conn() as c:
                    assert sorted(c("HKEYS", f"{keyspace}:hash")) == members
                    assert c("TTL", f"{keyspace}:hash") > 3000
                    assert sorted(c("SMEMBERS", f"{keyspace}:set")) == members
                    assert sorted(c("ZRANGE", f"{keyspace}:zset", 0, -1)) == members
                    assert c("LRANGE", f"{keyspace}:list", 0, -1) == [b"%d" % n for n in self.added]
                    assert c("PFCOUNT", f"{keyspace}:hll") == len(members)
                    assert c("BITCOUNT", f"{keyspace}:bits") == len(members)
                    assert c("GET", f"{keyspace}:text") == b"".join(b"%d," % n for n in self.added)
                    for n in self.added:
                        assert c("HMGET", f"{keyspace}:hash{n}", "a", "b") == [b"2", b"1"]


def replace_under_load(collections, server, binary, converts_store=True):
    """Restarts the server with another program while clients write in every mode."""
    cluster = collections.cluster
    with contextlib.ExitStack() as stack:
        loads = [stack.enter_context(Load(cluster.servers, threads=2, pause_s=0.01,
                                          prefix=f"{name}:{len(collections.added)}w"))
                 for name in ("raft", "primary", "paxos")]
        work = stack.enter_context(Work(cluster.servers, f"multi:{len(collections.added)}",
                                        pause_s=0.01))
        assert server.terminate() == 0
        if converts_store:
            switch_binary(server, binary)
        server.binary = binary
        server.start()
        wait_until_safe(server)
        for load in loads:
            load.wait_acked(20)
    collections.add_at_every_server()
    collections.check()
    for load in loads:
        assert set(load.errors) <= AT_A_RESTART, load.errors
        load.check(server)
    work.check(cluster, "multi")
    for keyspace in ("raft", "primary"):
        cluster.wait_equal_digests(keyspace)


def test_a_rolling_upgrade_under_load_keeps_all_data(make_cluster, old):
    cluster = make_cluster(3, binary=old)
    wait_until(lambda: all(level_of(cluster, s) == 3 for s in cluster))
    for name, policy in POLICIES.items():
        assert cluster[0].ask("KEYSPACE", "CREATE", name, *policy.split()) == "OK"
    wait_until_safe(cluster[0])
    token = cluster[0].ask("LOCK", "ACQUIRE", "raft:lock", 600000, "OWNER", "first")
    assert isinstance(token, int)
    collections = Collections(cluster)
    collections.add_at_every_server()

    replace_under_load(collections, cluster[0], SENNIT)
    replace_under_load(collections, cluster[0], old)  # A downgrade is still possible.
    for server in cluster:
        assert {level_of(cluster, s) for s in cluster} == {3}
        assert cluster[0].ask("HSET", "paxos:hash", "f", "v").code == "MODE"
        replace_under_load(collections, server, SENNIT)
    wait_until(lambda: all(level_of(cluster, s) > 3 for s in cluster))
    wait_until_safe(cluster[0])
    collections.add_at_every_server()
    assert cluster[0].ask("HSET", "paxos:hash", "f", "v") == 1
    for keyspace in ("raft", "primary"):  # Only hashes created at level 4 keep their order.
        assert cluster[0].ask("HKEYS", f"{keyspace}:hash{collections.added[-1]}") == [b"a", b"b"]
        assert cluster[0].ask("HKEYS", f"{keyspace}:hash100") == [b"b", b"a"]
    is_refused(cluster, cluster[1], old)
    collections.check()
    assert cluster[2].ask("LOCK", "ACQUIRE", "raft:lock", 1000, "OWNER", "second") is None
