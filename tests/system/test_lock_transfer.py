# SPDX-License-Identifier: Apache-2.0
"""Every kind of planned leader transfer keeps the remaining time of a lock."""
import time
from contextlib import contextmanager

import pytest

from cluster import wait_until
from wire import table

TTL_MS = 600000


def lock_info(server, name):
    def ask():
        reply = server.ask("LOCK", "INFO", name)
        return table(reply) if isinstance(reply, list) else None
    return wait_until(ask)


@contextmanager
def abandoned_locks(cluster, server, names, keyspace="default"):
    """Acquires the locks, and checks their remaining time after the caller's transfer."""
    asked = time.monotonic()
    with server.redis().pipeline(transaction=False) as p:
        for name in names:
            p.execute_command("LOCK", "ACQUIRE", name, TTL_MS, "WAIT", 10000)
        assert all(p.execute())
    time.sleep(1.5)
    sample = names[::max(1, len(names) // 20)]
    before = {name: lock_info(server, name)["left-ms"] for name in sample}
    leader = cluster.wait_leader(keyspace, server)
    yield leader
    cluster.wait_leader(keyspace, cluster.others(leader)[0], other_than=leader, within_s=40)
    for name in sample:
        info = lock_info(cluster.others(leader)[0], name)
        assert TTL_MS - (time.monotonic() - asked) * 1000 - 1 <= info["left-ms"]
        assert info["left-ms"] <= before[name] + 1
        assert info["ttl-ms"] == TTL_MS


def test_failover_keeps_the_remaining_time_of_many_locks(make_cluster):
    cluster = make_cluster(3)
    with abandoned_locks(cluster, cluster[0], [f"job{i}" for i in range(10000)]) as leader:
        assert leader.ask("FAILOVER", "default", "TO", cluster.others(leader)[0].name) == "OK"


@pytest.mark.slow
def test_sigterm_and_rebalancing_keep_the_remaining_time(make_cluster):
    cluster = make_cluster(3)
    preferred = cluster[2]
    wait_until(lambda: cluster[0].ask("FAILOVER", "default", "TO", preferred.name) == "OK")
    with abandoned_locks(cluster, cluster[0], ["job"]) as leader:
        leader.terminate()
    with abandoned_locks(cluster, cluster[0], ["other"]):
        cluster.restart(leader)


def test_a_drain_keeps_the_remaining_time(make_cluster):
    cluster = make_cluster(4)
    with abandoned_locks(cluster, cluster[0], ["job"]) as leader:
        assert leader.ask("SERVER", "DRAIN", leader.name) == "OK"


def test_a_drain_of_the_only_replica_keeps_the_remaining_time(make_cluster):
    """No other voter exists, so the leader leaves by a membership change."""
    cluster = make_cluster(4)
    assert cluster[0].ask("KEYSPACE", "CREATE", "one", "MODE", "raft", "REPLICAS", 1) == "OK"
    with abandoned_locks(cluster, cluster[0], ["one:job"], "one") as leader:
        assert leader.ask("SERVER", "DRAIN", leader.name) == "OK"
