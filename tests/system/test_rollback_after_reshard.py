# SPDX-License-Identifier: Apache-2.0
"""A replaced leader saves its lost writes even if a resharding has dropped its shard."""
import pytest

from cluster import wait_until
from load import rolled_back
from test_primary import acked_alone, with_primary
from test_status_api import wait_event

FORMER_RESHARDINGS_MAX = 16  # See src/meta/former_shard.h.


@pytest.mark.parametrize("failover", ["manual", pytest.param("auto", marks=pytest.mark.long)])
def test_lost_writes_are_saved_after_the_former_shard_is_dropped(make_cluster, failover):
    cluster = make_cluster(4, partitions=True, http=True)
    with_primary(cluster, "ACK", "async", "FAILOVER", failover)
    primary = cluster.wait_leader("p")
    other = next(server for server in cluster.servers if server is not primary)
    shard = cluster.shard_rows(keyspace="p")[0]["shard"]
    cluster.isolate(primary)
    lost = acked_alone(primary, 5, "lost")
    with primary.conn() as c:
        assert c("SET", "p:synced", 1) == "OK" and c("WAITAOF", 1, 0, 0)[0] == 1
    primary.kill9()
    if failover == "manual":
        # The only voter has committed the writes, so only the epoch shows that they are lost.
        wait_until(lambda: other.ask("FAILOVER", "p", "FORCE").startswith("OK"), 30)
    wait_until(lambda: other.ask("SET", "p:after", 1) == "OK", 30)

    with other.conn(timeout=60) as c:
        for i in range(FORMER_RESHARDINGS_MAX + 1):
            assert c("KEYSPACE", "ALTER", "p", "SHARDS", 2 - i % 2) == "OK"
    assert other.ask("GET", "p:lost0") is None
    cluster.heal()
    cluster.restart(primary)

    wait_until(lambda: f"removed the replica of shard {shard} " in primary.log_text(), 30)
    assert set(lost) <= set(rolled_back(cluster))
    assert wait_event(other, "discarded-writes", "rollback/")["keyspace"] == "p"
