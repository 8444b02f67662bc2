# SPDX-License-Identifier: Apache-2.0
"""Background expiry removes many keys that clients of all servers wrote, in every mode."""
import time

import pytest

from cluster import slowdown, wait_until

KEYS = 9000


def write_expiring_keys(make_cluster, mode, *expiry):
    cluster = make_cluster(3, args=("--request-timeout", "60s"))
    assert cluster[0].ask("KEYSPACE", "CREATE", "e", "MODE", mode) == "OK"
    cluster.wait_ready()
    for i, server in enumerate(cluster):
        with server.conn(timeout=60) as conn:
            replies = conn.pipeline([("SET", f"e:{n}", 1, *expiry) for n in range(i, KEYS, 3)])
            assert set(replies) == {"OK"}
    return cluster


def wait_until_removed(cluster):
    def stored():
        return {int(row["keys"]) for rows in cluster.own_shards("e").values() for row in rows
                if row["own"]}

    wait_until(lambda: stored() == {0}, 60 * slowdown(), "the removal of the expired keys", 0.2)


@pytest.mark.parametrize("mode", ["raft", "primary", "multi", "paxos"])
def test_expired_keys_are_removed_without_being_read(make_cluster, mode):
    wait_until_removed(write_expiring_keys(make_cluster, mode, "PX", 2000))


@pytest.mark.slow
def test_keys_that_expire_together_are_removed_after_their_owners_have_failed(make_cluster):
    cluster = write_expiring_keys(make_cluster, "paxos", "EXAT", int(time.time()) + 10)
    for server in cluster:
        server.kill9()
    for server in cluster[:2]:
        server.start()
    cluster.wait_writes()
    wait_until_removed(cluster)


@pytest.mark.long
def test_a_replica_without_a_majority_acquires_no_slots_for_expired_keys(make_cluster):
    cluster = write_expiring_keys(make_cluster, "paxos", "EX", 5)
    survivor = cluster[0]

    def round_trips():
        return [row["round-trips"] for row in cluster.shard_rows(survivor, "e")
                if row["name"] == survivor.name]

    for server in cluster.others(survivor):
        server.kill9()
    time.sleep(2)
    before = round_trips()
    time.sleep(15)  # The other owners' grace period ends.
    assert round_trips() == before
    cluster[1].start()
    cluster.wait_writes()
    wait_until_removed(cluster)
