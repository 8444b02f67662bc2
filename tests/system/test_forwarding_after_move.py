# SPDX-License-Identifier: Apache-2.0
"""A server without a replica finds a shard again after the shard has left its region."""
import pytest

from cluster import wait_until
from test_regions import command, start, wait_layout


@pytest.mark.parametrize("mode", ["multi", "paxos"])
def test_a_server_stops_forwarding_to_a_former_replica_in_its_region(make_cluster, mode):
    cluster = start(make_cluster, ["eu", "eu", "us"])
    assert command(cluster[0], f"KEYSPACE CREATE k MODE {mode} REGIONS eu:1") == "OK"
    wait_layout(cluster, "k", "eu")
    (name,) = {row["name"] for row in cluster.shard_rows(keyspace="k")}
    former, forwarder = sorted(cluster.servers[:2], key=lambda server: server.name != name)
    wait_until(lambda: forwarder.ask("SET", "k:a", 1) == "OK")

    assert command(former, "KEYSPACE ALTER k REGIONS us:1") == "OK"
    wait_until(lambda: "removed the replica of shard" in former.log_text())
    # After this request, the former replica names the new one in its refusals.
    wait_until(lambda: former.ask("SET", "k:b", 2) == "OK")

    assert forwarder.ask("INCR", "k:a") == 2
