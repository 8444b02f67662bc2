# SPDX-License-Identifier: Apache-2.0
"""A replica with wrong data is found, reported and repaired, and KEYSPACE CHECK says so."""
import json
import os
import shutil

import pytest

from cluster import Cluster, run, wait_until
from corrupt import flip_stored_byte
from load import Load
from wire import Error, table, text

MODES = {"raft": "MODE raft READ any", "primary": "MODE primary ACK all FAILOVER manual",
         "multi": "MODE multi CONFLICT lww", "paxos": "MODE paxos"}


@pytest.fixture(scope="module")
def cluster():
    # Without a read cache, every read of a checkpointed key reaches the storage engine.
    with Cluster(3, args=("--read-cache-bytes-max", "0"), flips=True) as c:
        yield c


def store(cluster, name, options, keys=("a",)):
    """Creates a keyspace, and returns a value for each key that every replica has on disk."""
    assert cluster[0].ask("KEYSPACE", "CREATE", name, *options.split()) == "OK"
    values = {f"{name}:{key}": os.urandom(16).hex().encode() for key in keys}
    cluster.wait_writes(key=f"{name}:other")
    for key, value in values.items():
        assert cluster[0].ask("SET", key, value) == "OK"
    cluster.wait_equal_digests(name)
    return values


def check(server, name):
    """Returns what KEYSPACE CHECK found and did on each server."""
    with server.conn(timeout=60) as c:
        rows = [table(row) for row in c("KEYSPACE", "CHECK", name)]
    return {text(row["name"]): (text(row["found"]), text(row["result"])) for row in rows}


def health(server, name):
    return table(server.ask("KEYSPACE", "HEALTH", name)[0])


def cli(server, *args):
    return run(*args, "--server", f"127.0.0.1:{server.port}")


def only(cluster, victim, outcome):
    return {s.name: outcome if s is victim else ("nothing", "healthy") for s in cluster}


def test_a_healthy_keyspace_passes_under_write_load(cluster):
    with Load(cluster.servers, threads=2) as load:
        load.wait_acked(50)
        assert check(cluster[1], "default") == only(cluster, None, None)
    load.check(cluster[1])
    assert check(cluster[2], "(meta)") == only(cluster, None, None)
    assert sum(int(s.info()["digest_comparisons"]) for s in cluster) == 2
    result = cli(cluster[0], "keyspace", "check", "default", "--json")
    assert result.returncode == 0
    assert [row["result"] for row in json.loads(result.stdout)] == ["healthy"] * 3
    assert cli(cluster[0], "keyspace", "check", "missing").returncode == 1


@pytest.mark.parametrize("mode", MODES)
def test_one_check_repairs_a_changed_byte(cluster, mode):
    (key, value), = store(cluster, mode, MODES[mode]).items()
    victim = cluster.leader(mode) if mode in ("raft", "primary") else cluster[0]
    repaired = int(victim.info()["replicas_repaired"])
    flip_stored_byte(victim, value)
    assert check(cluster.others(victim)[0], mode) == only(cluster, victim,
                                                          ("corruption", "repaired"))
    assert [s.ask("GET", key) for s in cluster] == [value] * 3
    cluster.wait_equal_digests(mode)
    info = victim.info()
    assert (int(info["replicas_repaired"]), int(info["replicas_unhealthy"])) == (repaired + 1, 0)
    assert f"of keyspace {mode}: the replica was repaired" in victim.log_text()


@pytest.mark.long
@pytest.mark.parametrize("mode", MODES)
def test_a_read_gets_the_right_value_and_starts_the_repair(cluster, mode):
    name = "read" + mode
    (key, value), = store(cluster, name, MODES[mode]).items()
    victim = cluster.leader(name) if mode in ("raft", "primary") else cluster[0]
    repaired = int(victim.info()["replicas_repaired"])
    flip_stored_byte(victim, value)

    def is_repaired():
        assert [s.ask("GET", key) for s in (victim, *cluster.others(victim))] == [value] * 3
        return int(victim.info()["replicas_repaired"]) > repaired
    wait_until(is_repaired, 30)


@pytest.mark.long
@pytest.mark.parametrize("mode", MODES)
def test_two_replicas_with_different_corrupt_records_are_repaired(cluster, mode):
    name = "two" + mode
    values = store(cluster, name, MODES[mode], keys="ab")
    for server, value in zip(cluster, values.values()):
        flip_stored_byte(server, value)
    assert [result for _, result in check(cluster[2], name).values()] == [
        "repaired", "repaired", "healthy"]
    for key, value in values.items():
        assert [s.ask("GET", key) for s in cluster] == [value] * 3


@pytest.mark.long
@pytest.mark.parametrize("mode", MODES)
def test_without_a_healthy_replica_nothing_changes(cluster, mode):
    name, server = "lost" + mode, cluster[0]
    (lost, value), (kept, kept_value) = store(cluster, name, MODES[mode], keys="ab").items()
    for s in cluster:
        flip_stored_byte(s, value)
    assert set(check(server, name).values()) == {("corruption", "unrepaired")}
    for s in cluster:
        reply = s.ask("GET", lost)
        assert isinstance(reply, Error) and reply.code == "CORRUPT"
        assert s.ask("GET", kept) == kept_value
    report = health(server, name)
    assert report["writable"] == 1 and b"no healthy replica" in report["why"]
    status = " ".join(cli(server, "status").stdout.split())
    assert status.startswith("data is corrupt, and no replica can repair it")
    assert f"some keys of {name} fail" in status
    assert text(report["help"]) in status

    # The advice ends the problem.
    if mode == "multi":
        assert b"one replica" in report["help"]
        assert server.ask("KEYSPACE", "ALTER", name, "REPLICAS", 1) == "OK"
    else:
        assert b"write or delete them" in report["help"]
    wait_until(lambda: server.ask("SET", lost, "new") == "OK")
    if mode == "multi":
        assert server.ask("KEYSPACE", "ALTER", name, "REPLICAS", 3) == "OK"
    wait_until(lambda: [result in ("healthy", "repaired")
                        for _, result in check(server, name).values()] == [True] * 3, 30)
    for s in cluster:
        assert (s.ask("GET", lost), s.ask("GET", kept)) == (b"new", kept_value)


@pytest.mark.long
def test_a_replica_that_cannot_send_its_writes_waits_for_the_operator(make_cluster):
    cluster = make_cluster(3, args=("--read-cache-bytes-max", "0", "--wal-keep", "0"),
                           partitions=True, flips=True)
    healthy, victim = cluster[0], cluster[2]
    (key, value), = store(cluster, "far", MODES["multi"]).items()
    cluster.isolate(victim)
    assert victim.ask("SET", "far:sole", "copy") == "OK"
    for _ in range(140):  # These writes push the previous one out of the log.
        assert victim.ask("SET", "far:filler", os.urandom(1 << 20)) == "OK"
    victim.terminate()
    flip_stored_byte(victim, value)
    cluster.restart(victim)
    assert victim.ask("GET", key).code == "CORRUPT"
    cluster.heal()

    def status_has_advice():
        status = " ".join(cli(healthy, "status").stdout.split())
        return all(part in status for part in ("cannot send some writes", "no automatic repair",
                                               f"sennit cluster replace {victim.name}"))
    wait_until(status_has_advice, 30, every_s=0.2)
    assert check(healthy, "far") == only(cluster, victim, ("corruption", "unrepaired"))
    assert (healthy.ask("GET", key), healthy.ask("GET", "far:sole")) == (value, None)

    # The advice ends the problem.
    wait_until(lambda: victim.ask("GET", "far:sole") == b"copy", 30)
    assert healthy.ask("SET", "far:sole", "copy") == "OK"
    victim.terminate()
    shutil.rmtree(victim.data)
    victim.start(join=healthy.advertised)
    result = cli(healthy, "cluster", "replace", victim.name)
    assert result.returncode == 0, result.stderr
    cluster.wait_equal_digests("far")
    assert check(healthy, "far") == only(cluster, None, None)
    for s in cluster:
        assert (s.ask("GET", key), s.ask("GET", "far:sole")) == (value, b"copy")


@pytest.mark.long
def test_the_background_scrub_starts_a_repair_and_a_comparison(cluster):
    value, = store(cluster, "cold", "MODE raft").values()
    victim = cluster.followers("cold")[0]

    def total(field):
        return sum(int(s.info()[field]) for s in cluster)

    repaired, compared = total("replicas_repaired"), total("digest_comparisons")
    flip_stored_byte(victim, value)
    for s in cluster:
        assert s.ask("CONFIG", "SET", "scrub-interval", "1s") == "OK"
    wait_until(lambda: total("replicas_repaired") > repaired
               and total("digest_comparisons") > compared, 30)
    for s in cluster:
        assert s.ask("CONFIG", "SET", "scrub-interval", "0") == "OK"
    assert check(victim, "cold") == only(cluster, None, None)


@pytest.mark.long
def test_corrupt_metadata_is_repaired_while_running_and_at_startup(cluster):
    mark = os.urandom(16).hex().encode()
    code = b"#!lua name=lib\nredis.register_function('mark', function() return '%s' end)" % mark
    assert cluster[0].ask("FUNCTION", "LOAD", code) == b"lib"
    # The comparison makes every replica write a checkpoint.
    assert check(cluster[0], "(meta)") == only(cluster, None, None)
    for victim in cluster:
        flip_stored_byte(victim, mark)
        assert check(cluster[0], "(meta)") == only(cluster, victim, ("corruption", "repaired"))

    victim = cluster[1]
    assert victim.terminate() == 0
    flip_stored_byte(victim, mark)
    cluster.restart(victim)
    cluster.wait_writes(victim)
    assert victim.ask("FCALL", "mark", 0) == mark
    wait_until(lambda: int(victim.info()["replicas_repaired"]) == 1)
    assert check(victim, "(meta)") == only(cluster, None, None)
