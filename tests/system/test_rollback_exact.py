# SPDX-License-Identifier: Apache-2.0
"""rollback/ lists the writes that are lost, and not those that the other replicas have."""
import json
import pathlib

import pytest

import sites
from cluster import run, wait_until
from load import Load, rolled_back
from preload import build_preload
from test_force import ask, make_manual, with_role
from test_leaderless_wal import corrupt, count_up, group_of, kill_when_durable


def outcomes(*servers):
    """Returns the outcome of each key in the servers' rollback/."""
    files = [file for s in servers for file in pathlib.Path(s.data, "rollback").glob("*.jsonl")]
    changes = [json.loads(line) for file in files for line in file.read_text().splitlines()]
    return {change["key"]: change.get("outcome") for change in changes}


def check_exact(cluster, survivor, load):
    """Each listed write is certainly lost, and each acknowledged write that is lost is listed."""
    listed = outcomes(*cluster)
    keys = list({*listed, *load.acked})
    with survivor.conn(timeout=30) as c:
        # A connection reads nothing older than its own write.
        wait_until(lambda: c("SET", "p:after", 2) == "OK", 60)
        found = c.pipeline([("EXISTS", key) for key in keys])
    assert {key for key, n in zip(keys, found) if n == 0} == set(listed)
    assert set(listed.values()) <= {"discarded"}


def create_async(cluster):
    assert cluster[0].ask("KEYSPACE", "CREATE", "p", "MODE", "primary", "ACK", "async") == "OK"
    cluster.wait_ready()


def checkpoint(server, keyspace):
    assert isinstance(ask(server, "KEYSPACE", "DIGEST", keyspace), list)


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
    victim = cluster[2]
    write_replicated(victim, "m")
    cluster.isolate(victim, inbound=False)
    assert victim.ask("SET", "m:lost", "1") == "OK"
    assert cluster[0].ask("SET", "m:later", "2") == "OK"
    wait_until(lambda: victim.ask("GET", "m:later") == b"2")
    if checkpoints:
        checkpoint(victim, "m")
    victim.kill9()
    remove(cluster, victim)
    cluster.heal()
    run_until_removed(victim)
    assert outcomes(victim) == {"m:lost": "discarded"}


@pytest.mark.long
def test_a_write_is_unknown_while_a_member_is_down(make_cluster):
    cluster = make_cluster(3, partitions=True)
    sites.create(cluster, "m")
    victim = cluster[2]
    write_replicated(victim, "m")
    cluster.isolate(victim)
    assert victim.ask("SET", "m:lost", "1") == "OK"
    victim.kill9()
    remove(cluster, victim)
    cluster[1].kill9()
    cluster.heal()
    run_until_removed(victim)
    assert outcomes(victim) == {"m:lost": "unknown"}


@pytest.mark.parametrize("role", ["leader", pytest.param("follower", marks=pytest.mark.long)])
def test_a_server_that_is_killed_under_load_and_removed(make_cluster, role):
    """MODE primary: the server does not know that its last entries were committed."""
    cluster = make_cluster(3)
    create_async(cluster)
    leader = cluster.leader("p")
    victim = leader if role == "leader" else cluster.followers("p")[0]
    with Load([leader], threads=2, prefix="p:", pause_s=0.002) as load:
        load.wait_acked(200)
        victim.kill9()
    remove(cluster, victim)
    survivor = cluster.others(victim)[0]
    wait_until(lambda: survivor.ask("SET", "p:after", 1) == "OK", 60)
    run_until_removed(victim)
    check_exact(cluster, survivor, load)


def test_a_killed_leader_that_gets_a_snapshot_of_a_later_term(make_cluster):
    cluster = make_cluster(3, args=("--wal-keep", "0"))
    create_async(cluster)
    victim = cluster.leader("p")
    survivor = cluster.others(victim)[0]
    with Load([victim], threads=2, prefix="p:", pause_s=0.002) as load:
        load.wait_acked(200)
        victim.kill9()
    wait_until(lambda: survivor.ask("SET", "p:after", 1) == "OK", 60)
    for server in cluster.others(victim):
        checkpoint(server, "p")
    cluster.restart(victim)
    cluster.wait_ready()
    cluster.wait_equal_digests("p")
    check_exact(cluster, survivor, load)


@pytest.mark.parametrize("fate", ["removed", pytest.param("drained", marks=pytest.mark.long),
                                  pytest.param("snapshot", marks=pytest.mark.long)])
def test_a_primary_that_missed_a_forced_failover(make_cluster, fate):
    """The only voter has committed the lost writes, so only the members can name them."""
    cluster = make_cluster(4, partitions=True)
    victim = make_manual(cluster)
    cluster.voters["m"] = 1
    cluster.wait_ready()
    other = with_role(cluster, victim, "m", "learner")[0]
    group = cluster.shard_rows(other, "m")[0]["shard"]
    write_replicated(victim, "m")
    cluster.isolate(victim)
    assert victim.ask("SET", "m:lost", 1) == "OK"
    victim.kill9()
    wait_until(lambda: str(ask(other, "FAILOVER", "m", "FORCE")).startswith("OK"), 60)
    wait_until(lambda: other.ask("SET", "m:after", 1) == "OK", 60)
    if fate == "removed":
        remove(cluster, victim)
        cluster.heal()
        run_until_removed(victim)
    else:
        if fate == "drained":
            wait_until(lambda: other.ask("SERVER", "DRAIN", victim.name) == "OK", 60)
            wait_until(lambda: all(row["settled"] and row["name"] != victim.name
                                   for row in cluster.shard_rows(other, "m")), 90)
        for server in cluster.others(victim):
            assert server.ask("CONFIG", "SET", "wal-keep", 0) == "OK"
        checkpoint(other, "m")
        cluster.heal()
        cluster.restart(victim)
        wait_until(lambda: f"removed the replica of shard {group} " in victim.log_text(), 60)
    assert outcomes(victim) == {"m:lost": "discarded"}
    assert "they are not in rollback/" not in victim.log_text()


@pytest.mark.long
def test_a_recovering_replica_keeps_its_writes_until_it_can_send_them(make_cluster):
    """MODE multi: the write follows a corrupt record, and no other replica can be asked."""
    cluster = make_cluster(3, args=("--request-timeout", "30s"))
    sites.create(cluster, "m")
    group, victim = group_of(cluster, "m"), cluster[1]
    count_up(victim, ["m"])
    for server in cluster.others(victim):
        server.kill9()
    assert victim.ask("SET", "m:unsent", "2") == "OK"
    kill_when_durable(victim)
    corrupt(victim, group, "entry body")
    cluster.restart(victim)
    checkpoint(victim, "m")
    victim.kill9()
    for server in cluster:
        server.start()
    cluster.wait_ready()
    cluster.wait_equal_digests("m")
    assert [server.ask("GET", "m:unsent") for server in cluster] == [b"2"] * 3
    assert "m:unsent" not in outcomes(victim)


def restart_with_files(cluster):
    """Leaves an empty file and one with a change in rollback/, and returns the second."""
    server = cluster[0]
    assert server.terminate() == 0
    directory = pathlib.Path(server.data, "rollback")
    directory.mkdir(exist_ok=True)
    (directory / "shard-1-term-1-2-2.jsonl").touch()
    file = directory / "shard-1-term-1-3-3.jsonl"
    file.write_text('{"shard":1,"change":"put","key":"a","value":"1"}\n')
    cluster.restart(server)
    return file


def test_only_existing_files_with_changes_are_reported(make_cluster):
    cluster = make_cluster(1)
    reviewed = restart_with_files(cluster)
    assert cluster[0].info()["rollback_files"] == "1"
    reviewed.unlink()
    wait_until(lambda: cluster[0].info()["rollback_files"] == "0")


def test_info_reports_the_files_while_the_disk_hangs(make_cluster, tmp_path_factory, tmp_path):
    cluster, blocked = make_cluster(1), tmp_path / "blocked"
    cluster[0].env.update(LD_PRELOAD=build_preload(tmp_path_factory, "slow_disk"),
                          SLOW_DIRECTORY_FILE=str(blocked))
    restart_with_files(cluster)
    blocked.touch()
    try:
        assert cluster[0].info()["rollback_files"] == "1"
    finally:
        blocked.unlink()
