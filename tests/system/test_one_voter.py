# SPDX-License-Identifier: Apache-2.0
"""The only voter of a shard is corrupt. The repair loses no acknowledged write, or else the status
says that it is not automatic, and gives a remedy that works."""
import glob
import json
import os
import re
import shutil
import time

import pytest

import walfile
from cluster import run, wait_until
from corrupt import find_records, flip_stored_byte
from retries import retry_unless
from test_store_damage import concurrently, delete_store, send, status, wait_for
from wire import Error

ONE_VOTER = {"two": "MODE raft REPLICAS 2", "manual": "MODE primary ACK async FAILOVER manual"}
MODES = {"raft": "MODE raft", "any": "MODE raft READ any", "primary": "MODE primary ACK async",
         "multi": "MODE multi", "paxos": "MODE paxos"}


def create(cluster, policies):
    for name, policy in policies.items():
        assert cluster[0].ask("KEYSPACE", "CREATE", name, *policy.split()) == "OK"
    for name in policies:
        cluster.wait_writes(key=f"{name}:ready")


def write(server, keyspaces, tag):
    """Writes new keys one by one, and returns their values."""
    values = {f"{name}:{tag}{i}": os.urandom(50).hex().encode()
              for name in keyspaces for i in range(20)}
    with server.conn() as c:
        for key, value in values.items():
            assert c("SET", key, value) == "OK"
    return values


def read(cluster, server, keys):
    def attempt():
        replies = send(server, [("GET", key) for key in keys])
        return not any(isinstance(r, Error) for r in replies) and dict(zip(keys, replies))
    return wait_for(cluster, attempt, "the keys are readable")


def wait_repaired(cluster, victim, keyspaces):
    for name in keyspaces:
        cluster.wait_writes(victim, f"{name}:ready", 60)
        cluster.wait_equal_digests(name, replicas=2, within_s=60)
    wait_for(cluster, lambda: "needs repair" not in status(victim).stdout, "the repair has ended")


def corrupt_log(server, group):
    wait_until(lambda: walfile.is_marked_durable(server))
    server.kill9()
    record = walfile.entries(server, group)[-3]
    walfile.flip(record.path, record.body_at + record.length // 2)


def group_of(cluster, keyspace):
    return int(cluster.shard_rows(None, keyspace)[0]["shard"])


def rollback_values(server):
    changes = []
    for path in glob.glob(f"{server.data}/rollback/*.jsonl"):
        with open(path) as f:
            changes += map(json.loads, f)
    return {change["key"]: change["value"].encode() for change in changes}


def health(server):
    done = run("status", "--json", "--server", f"{server.host}:{server.port}")
    retry_unless("keyspaces" in json.loads(done.stdout), done.stdout)
    return {k["name"]: k["health"] for k in json.loads(done.stdout)["keyspaces"]}


@pytest.mark.slow
@pytest.mark.parametrize("n_servers", [2, 3])
def test_a_lost_store_is_repaired_with_the_writes_that_only_its_log_has(make_cluster, n_servers):
    """With two servers, the victim is also the only voter of the cluster metadata."""
    cluster = make_cluster(n_servers, partitions=True)
    create(cluster, ONE_VOTER)
    victim = cluster.wait_leader("two")
    wait_until(lambda: victim.ask("FAILOVER", "manual", "TO", victim.name) == "OK")
    values = write(victim, ONE_VOTER, "shared")
    for name in ONE_VOTER:
        cluster.wait_equal_digests(name, replicas=2)
    cluster.isolate(victim)
    values |= write(victim, ONE_VOTER, "unsent")
    victim.kill9()
    delete_store(victim)
    cluster.heal()
    cluster.restart(victim, 60)
    wait_repaired(cluster, victim, ONE_VOTER)
    for server in cluster:
        assert read(cluster, server, list(values)) == values
    wait_until(lambda: all(cluster.leader(name) is victim for name in ONE_VOTER), 60,
               "leadership returns")
    create(cluster, {"later": "MODE raft"})


def recycle_log(server, filler_key):
    """Writes until the write-ahead log has none of its present entries."""
    last = walfile.entries(server)[-1].lsn

    def is_recycled():
        assert set(send(server, [("SET", filler_key, bytes(1 << 20))] * 40)) == {"OK"}
        for name in "two", "default", "(meta)":
            server.ask("KEYSPACE", "DIGEST", name)  # Writes a checkpoint.
        return walfile.records(walfile.segments(server)[0])[0].lsn > last
    wait_until(is_recycled, 120, "the log is recycled", 0.5)


@pytest.mark.long
def test_a_lost_store_is_repaired_if_the_log_has_no_entry_of_an_idle_shard(make_cluster):
    cluster = make_cluster(2, args=("--wal-keep", "0"))
    create(cluster, {"two": ONE_VOTER["two"]})
    victim, group = cluster.wait_leader("two"), group_of(cluster, "two")
    values = write(victim, ["two"], "shared")
    recycle_log(victim, "filler")
    victim.kill9()
    assert not walfile.entries(victim, group)
    delete_store(victim)
    cluster.restart(victim, 60)
    wait_repaired(cluster, victim, ["two", "default"])
    assert read(cluster, victim, list(values)) == values


@pytest.mark.long
@pytest.mark.parametrize("lost", ["log end", "log end and store", "log and store"])
def test_the_status_has_a_remedy_if_the_voter_of_the_metadata_is_lost(make_cluster, lost):
    victim, survivor = cluster = make_cluster(2)
    values = write(victim, ["plain"], "shared")
    cluster.wait_equal_digests(replicas=2)
    victim.kill9()
    last = walfile.entries(victim)[-1]
    os.truncate(last.path, last.offset)  # Nothing shows where the log has ended.
    if lost == "log end and store":
        delete_store(victim)
    if lost == "log and store":
        shutil.rmtree(f"{victim.data}/wal")
        shutil.rmtree(f"{victim.data}/store")
    victim.start()
    wait_until(lambda: "no automatic repair is possible; rebuild the cluster from a server other "
               f"than {victim.name}" in " ".join(status(survivor).stdout.split()), 60,
               "the remedy", 0.3)
    assert lost != "log and store" or "see sennit recover --help" in victim.log_text()
    victim.kill9()
    survivor.terminate()
    assert run("recover", "--data", survivor.data, "--yes").returncode == 0
    cluster.restart(survivor)
    wait_until(lambda: send(survivor, [("GET", key) for key in values]) == list(values.values()))


def lose_store_and_old_log(cluster, voter, _):
    recycle_log(voter, "two:filler")
    voter.kill9()
    delete_store(voter)


def corrupt_record(cluster, voter, value):
    """The voter finds the record when it sends the learner a snapshot."""
    time.sleep(2)  # A leader keeps its log for a learner that replied within an election timeout.
    for _ in range(3):
        voter.ask("INCR", "two:counter")
        voter.ask("KEYSPACE", "DIGEST", "two")  # Writes a checkpoint, and compacts the log.
    wait_until(lambda: find_records(voter, value))
    flip_stored_byte(voter, value)


def corrupt_last_entries(cluster, voter, _):
    corrupt_log(voter, group_of(cluster, "two"))


@pytest.mark.long
@pytest.mark.parametrize("fault", [lose_store_and_old_log, corrupt_record, corrupt_last_entries])
def test_the_status_has_a_remedy_if_no_replica_can_take_over(make_cluster, fault):
    cluster = make_cluster(3, args=("--wal-keep", "0"), flips=True)
    create(cluster, {"two": ONE_VOTER["two"]})
    voter = cluster.wait_leader("two")
    shared = write(voter, ["two"], "shared")
    cluster.wait_equal_digests("two", replicas=2)
    names = {row["name"] for row in cluster.shard_rows(voter, "two")}
    learner, = (server for server in cluster.others(voter) if server.name in names)
    learner.terminate()
    fault(cluster, voter, write(voter, ["two"], "unsent")["two:unsent0"])
    learner.start()
    if not voter.is_running:
        voter.start()

    def find_remedy():
        return re.search(r"no automatic repair is possible;.* run: sennit (cluster failover two.*)",
                         " ".join(health(learner)["two"]["help"].split()))
    remedy = wait_until(find_remedy, 60, "the remedy", 0.3)
    done = run(*remedy[1].split(), "--yes")
    assert done.returncode == 0, done.stdout + done.stderr
    # A voter with a detached log first saves that log to rollback/, and may report too late.
    assert fault is lose_store_and_old_log or "too few" not in done.stdout, done.stdout
    wait_repaired(cluster, voter, ["two"])
    assert read(cluster, voter, list(shared)) == shared
    if fault is lose_store_and_old_log:
        assert "two:filler" in rollback_values(voter)


@pytest.mark.long
@pytest.mark.parametrize("n_servers, fault", [(1, "log"), (3, "log"), (3, "store")])
def test_the_status_says_that_reads_work_only_if_they_do(make_cluster, n_servers, fault):
    """Each mode has enough keyspaces for the victim to get one with a single replica."""
    cluster = make_cluster(n_servers, args=("--request-timeout", "1s"), http=True)
    counts = [1] if n_servers == 1 else [1, 1, 1, 2, 2, 3]
    policies = {f"{mode}{i}": f"{policy} REPLICAS {replicas}"
                for mode, policy in MODES.items() for i, replicas in enumerate(counts)}
    create(cluster, policies)
    victim = cluster[n_servers - 1]
    values = write(victim, policies, "key")
    if fault == "log":
        corrupt_log(victim, None)
    else:
        victim.kill9()
        delete_store(victim)
    cluster.restart(victim, 60)

    def is_status_true():
        replies = concurrently(lambda name: cluster[0].ask("GET", f"{name}:key0"), policies)
        works = {name: reply == values[f"{name}:key0"] for name, reply in zip(policies, replies)}
        claims = {name: bool(row["readable"]) for name, row in health(cluster[0]).items()}
        retry_unless(all(claims[name] == works[name] for name in policies),
                     {name: (claims[name], works[name]) for name in policies})
        return works
    works = wait_until(is_status_true, 40, "the status agrees with the reads", 0.5)
    if fault == "store":
        assert {name[:-1] for name in works if not works[name]} == set(MODES)
    ready = [name for name in works if not works[name]
             and victim.http_get(f"/readyz?keyspace={name}").status == 200]
    assert not ready
