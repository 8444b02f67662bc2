# SPDX-License-Identifier: Apache-2.0
"""rollback/ lists the writes that are lost, and not those that the other replicas have."""
import time

import pytest

import sites
import walfile
from cluster import run, wait_until
from load import Load, rolled_back


def holders(cluster, asked, keyspace):
    names = {row["name"] for row in cluster.shard_rows(asked, keyspace)}
    return [s for s in cluster if s.name in names]


def write_replicated(server, keyspace, n=50):
    with server.conn(timeout=30) as c:
        for i in range(n):
            assert c("SET", f"{keyspace}:{i}", i) == "OK"
        assert c("WAIT", 2, 20000) == 2


def remove(cluster, victim):
    other = cluster.others(victim)[0]
    command = ("cluster", "remove", victim.name, "--shrink", "--server", f"127.0.0.1:{other.port}")
    wait_until(lambda: run(*command, timeout=90).returncode == 0, 90)


def run_until_removed(victim):
    victim.start()
    wait_until(lambda: not victim.is_running, 60)
    assert "was removed from the cluster" in victim.log_text()


def test_a_kill_during_a_drain_lists_no_replicated_write(make_cluster):
    cluster = make_cluster(4)
    assert cluster[0].ask("KEYSPACE", "CREATE", "m", "MODE", "multi") == "OK"
    cluster.wait_ready()
    victim = holders(cluster, cluster[0], "m")[-1]
    other = cluster.others(victim)[0]
    group = cluster.shard_rows(other, "m")[0]["shard"]
    write_replicated(victim, "m")
    assert other.ask("SERVER", "DRAIN", victim.name) == "OK"
    wait_until(lambda: all(row["settled"] and row["name"] != victim.name
                           for row in cluster.shard_rows(other, "m")), 60, every_s=0.002)
    victim.kill9()
    cluster.restart(victim)
    wait_until(lambda: f"removed the replica of shard {group} " in victim.log_text(), 60)
    assert rolled_back(cluster) == {}


@pytest.mark.parametrize("checkpoints", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_removed_server_lists_exactly_its_unreplicated_writes(make_cluster, checkpoints):
    """The lost write precedes a write that other replicas have, and may be in a checkpoint."""
    cluster = make_cluster(3, partitions=True)
    sites.create(cluster, "m")
    victim, group = cluster[2], int(cluster.shard_rows(None, "m")[0]["shard"])
    write_replicated(victim, "m")
    cluster.isolate(victim, inbound=False)
    assert victim.ask("SET", "m:lost", "1") == "OK"
    assert cluster[0].ask("SET", "m:later", "2") == "OK"
    wait_until(lambda: victim.ask("GET", "m:later") == b"2")

    def has_saved_acknowledgements():
        records = [r for r in walfile.all_records(victim) if r.group == group]
        return [r.kind for r in records if r.kind != walfile.STATE][-1] == walfile.BASE
    wait_until(has_saved_acknowledgements, every_s=0.2)
    if checkpoints:
        with victim.conn(timeout=60) as c:
            c("KEYSPACE", "DIGEST", "m")
    victim.kill9()
    remove(cluster, victim)
    cluster.heal()
    run_until_removed(victim)
    assert rolled_back(cluster) == {"m:lost": {"1"}}


def test_a_removed_follower_lists_only_its_last_second_of_writes(make_cluster):
    """MODE primary: the follower is killed during continuous writes."""
    cluster = make_cluster(3)
    assert cluster[0].ask("KEYSPACE", "CREATE", "p", "MODE", "primary", "ACK", "async") == "OK"
    cluster.wait_ready()
    leader, victim = cluster.leader("p"), cluster.followers("p")[0]
    with Load([leader], threads=2, prefix="p:", pause_s=0.002) as load:
        load.wait_acked(100)
        write_replicated(leader, "p")
        early = set(load.acked)
        time.sleep(2)
        load.wait_acked(200)
        victim.kill9()
    remove(cluster, victim)
    run_until_removed(victim)
    assert not {key for key in rolled_back(cluster) if key in early or key == "p:0"}
