# SPDX-License-Identifier: Apache-2.0
"""A server returns to a MODE multi shard before it has deleted its old replica."""
import glob

import pytest

from cluster import wait_until
from preload import build_preload
from test_errnos import Refusals
from test_failed_disk import HANGS
from wire import Error


@pytest.mark.long
@pytest.mark.parametrize("n_returning", [1, 2])
def test_a_returning_server_waits_for_the_writes_that_it_missed(make_cluster, tmp_path_factory,
                                                                n_returning):
    """The old replicas miss a delete, whose tombstone their successor removes."""
    cluster = make_cluster(2, regions=["other", "other"])
    first, returning, disks = cluster[0], [], []
    for _ in range(n_returning):
        returning.append(cluster.new_server(region="eu"))
        disks.append(Refusals(build_preload(tmp_path_factory, "errnos"), returning[-1]))
        returning[-1].start(join=first.advertised)
        cluster.wait_ready()
    successor = cluster.add(region="us")

    def members():
        return {row["name"]: row["settled"] for row in cluster.shard_rows(first, "m")}
    eu = f"eu:{n_returning}"
    assert first.ask("KEYSPACE", "CREATE", "m", "MODE", "multi", "REGIONS", eu) == "OK"
    wait_until(lambda: returning[0].ask("MSET", "m:deleted", 5, "m:kept", 7) == "OK")
    wait_until(lambda: returning[-1].ask("GET", "m:kept") == b"7")
    assert cluster.digests("m")  # Writes a checkpoint.
    for disk in disks:
        disk.order(HANGS, "store/db/", "write")  # The server cannot delete its replica.
    with first.conn() as c:
        c.send("KEYSPACE", "ALTER", "m", "REGIONS", "us:1")
        wait_until(lambda: members() == {successor.name: 1}, 60, "the shard has moved")
    assert successor.ask("DEL", "m:deleted") == 1
    wait_until(lambda: successor.info()["tombstones"] == "0", 60, "the tombstone is removed")

    successor.kill9()
    with first.conn() as c:
        c.send("KEYSPACE", "ALTER", "m", "REGIONS", f"us:1,{eu}")
        wait_until(lambda: len(members()) == 1 + n_returning, 60, "the servers are members again")
    for server, disk in zip(returning, disks):
        server.kill9()
        disk.order(0)
        cluster.restart(server)
        cluster.wait_metadata()
        server.terminate()  # The next start has only the latest metadata.
        cluster.restart(server)
    # A write could also get UNCERTAIN, if two servers forward it to each other.
    reply = returning[0].ask("INCR" if n_returning == 1 else "GET", "m:deleted")
    assert isinstance(reply, Error) and reply.code == "NOLEADER", reply

    cluster.restart(successor)
    wait_until(lambda: set(members().values()) == {1}, 60, "the new replicas have caught up")
    assert returning[0].ask("INCR", "m:deleted") == 1
    cluster.wait_equal_digests("m", 1 + n_returning)
    for server in successor, *returning:
        assert server.ask("MGET", "m:deleted", "m:kept") == [b"1", b"7"]
        assert glob.glob(f"{server.data}/rollback/*") == []
