# SPDX-License-Identifier: Apache-2.0
"""The remaining replicas are verified before the other replicas are deleted."""
import os

import pytest

from cluster import Cluster, run, wait_until
from corrupt import flip_stored_byte
from preload import build_preload
from wire import table

MODES = ("raft", "primary", "multi", "paxos")
# Without a read cache, every read of a checkpointed key reaches the storage engine.
ARGS = ("--read-cache-bytes-max", "0")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, args=ARGS, regions=["eu", "us", "ap"], flips=True) as c:
        yield c


def create(cluster, name, *options):
    """Creates a keyspace, and returns the value of its key NAME:key."""
    value = os.urandom(16).hex().encode()
    assert cluster[0].ask("KEYSPACE", "CREATE", name, *options) == "OK"
    cluster.wait_writes(key=f"{name}:other")
    assert cluster[0].ask("SET", f"{name}:key", value) == "OK"
    return value


def wait_holders(cluster, name, n):
    """Waits until the shard has settled with `n` replicas, and returns their servers."""
    def holders():
        rows = cluster.shard_rows(cluster[0], name)
        if len(rows) == n and all(row["settled"] == 1 and not row["problem"] for row in rows):
            return [s for s in cluster if any(row["name"] == s.name for row in rows)]
    return wait_until(holders, 90, f"{n} replicas of {name}", 0.1)


def alter(cluster, name, *options):
    assert cluster[0].ask("KEYSPACE", "ALTER", name, *options) == "OK"


def wait_repaired(server, name):
    line = f"of keyspace {name}: the replica was repaired"
    wait_until(lambda: line in server.log_text(), 60, line)


@pytest.mark.long_except("raft")
@pytest.mark.parametrize("mode", MODES)
def test_lowering_replicas_keeps_a_good_value(cluster, mode):
    value = create(cluster, mode, "MODE", mode)
    # The planner chooses the same survivor both times.
    alter(cluster, mode, "REPLICAS", 1)
    survivor, = wait_holders(cluster, mode, 1)
    alter(cluster, mode, "REPLICAS", 3)
    wait_holders(cluster, mode, 3)
    cluster.wait_equal_digests(mode)
    flip_stored_byte(survivor, value)
    alter(cluster, mode, "REPLICAS", 1)
    wait_repaired(survivor, mode)
    wait_holders(cluster, mode, 1)
    assert cluster[0].ask("GET", f"{mode}:key") == value
    assert cluster[0].ask("KEYSPACE", "DROP", mode) == "OK"


@pytest.mark.long_except("multi", "paxos")
@pytest.mark.parametrize("mode", MODES)
def test_removing_regions_keeps_a_good_value(cluster, mode):
    name = "regions" + mode
    value = create(cluster, name, "MODE", mode, "REGIONS", "eu:1,us:1,ap:1")
    cluster.wait_equal_digests(name)
    flip_stored_byte(cluster[1], value)
    alter(cluster, name, "REGIONS", "us:1")
    wait_repaired(cluster[1], name)
    assert wait_holders(cluster, name, 1) == [cluster[1]]
    assert cluster[0].ask("GET", f"{name}:key") == value
    assert cluster[0].ask("KEYSPACE", "DROP", name) == "OK"


@pytest.mark.long
def test_a_shrinking_drain_keeps_good_values(make_cluster):
    cluster = make_cluster(2, args=ARGS, flips=True)
    kept, drained = cluster
    # The second replica of a MODE paxos shard would be a learner without data.
    values = {mode: create(cluster, mode, "MODE", mode, "REPLICAS", 2) for mode in MODES[:3]}
    for mode, value in values.items():
        cluster.wait_equal_digests(mode)
        flip_stored_byte(kept, value)
    done = run("cluster", "drain", drained.name, "--shrink", "--server",
               f"127.0.0.1:{kept.port}", timeout=120)
    assert done.returncode == 0, done.stderr
    for mode, value in values.items():
        wait_repaired(kept, mode)
        assert wait_holders(cluster, mode, 1) == [kept]
        assert kept.ask("GET", f"{mode}:key") == value


@pytest.mark.long
def test_a_corrupt_only_replica_moves_once_its_key_is_written(cluster):
    value = create(cluster, "only", "MODE", "raft", "REGIONS", "eu:1")
    cluster.wait_equal_digests("only", replicas=1)
    flip_stored_byte(cluster[0], value)
    with cluster[0].conn() as operator:
        operator.send("KEYSPACE", "ALTER", "only", "REGIONS", "us:1")
        wait_until(lambda: b"write or delete them" in table(
            cluster[0].ask("KEYSPACE", "HEALTH", "only")[0])["help"], 60)
    assert cluster[0].ask("SET", "only:key", "new") == "OK"
    assert wait_holders(cluster, "only", 1) == [cluster[1]]
    assert cluster[0].ask("GET", "only:key") == b"new"


def health(cluster, name):
    return table(cluster[0].ask("KEYSPACE", "HEALTH", name)[0])


@pytest.mark.slow
@pytest.mark.long_except("paxos-move")
@pytest.mark.parametrize("change", ["move", "grow"])
@pytest.mark.parametrize("mode", ["multi", "paxos"])
def test_a_change_is_postponed_until_the_only_replica_is_repaired(make_cluster, mode, change):
    cluster = make_cluster(3, args=(*ARGS, "--wal-keep", "0"), regions=["eu", "us", "ap"],
                           flips=True)
    only = cluster[0]
    value = create(cluster, "only", "MODE", mode, "REGIONS", "eu:1")
    cluster.wait_equal_digests("only", replicas=1)
    if mode == "multi":  # A new replica could otherwise get the value from the log.
        for _ in range(140):
            assert only.ask("SET", "only:filler", os.urandom(1 << 20)) == "OK"
        only.terminate()
        cluster.restart(only)
    flip_stored_byte(only, value)
    regions, holders = {"move": ("us:1", [cluster[1]]),
                        "grow": ("eu:1,us:1,ap:1", list(cluster))}[change]
    with only.conn() as operator:
        operator.send("KEYSPACE", "ALTER", "only", "REGIONS", regions)
        wait_until(lambda: b"cannot be moved or copied" in health(cluster, "only")["why"], 60)
    wait_until(lambda: b"write or delete them" in health(cluster, "only")["help"], 60)
    assert "key 'only:key' failed its checksum" in only.log_text()
    wait_until(lambda: cluster[1].ask("GET", "only:other") == b"1", 60)
    wait_until(lambda: cluster[1].ask("SET", "only:key", "new") == "OK", 60)
    wait_until(lambda: wait_holders(cluster, "only", len(holders)) == holders, 90)
    wait_until(lambda: cluster[1].ask("GET", "only:key") == b"new", 60)
    wait_until(lambda: cluster[1].ask("GET", "only:other") == b"1", 60)


def test_status_says_that_two_paxos_replicas_hold_one_copy(cluster):
    create(cluster, "two", "MODE", "paxos", "REPLICAS", 2)
    wait_until(lambda: b"has the only copy of the data" in health(cluster, "two")["why"], 60)
    assert cluster[0].ask("KEYSPACE", "DROP", "two") == "OK"


@pytest.mark.long
@pytest.mark.parametrize("kept_index", [0, 1])
@pytest.mark.parametrize("command", ["drain", "remove"])
def test_a_shrinking_cluster_keeps_good_metadata(make_cluster, command, kept_index):
    cluster, mark = make_cluster(2, args=ARGS, flips=True), os.urandom(16).hex().encode()
    kept, leaving = cluster[kept_index], cluster[1 - kept_index]
    address = f"127.0.0.1:{kept.port}"
    code = b"#!lua name=lib\nredis.register_function('mark', function() return '%s' end)" % mark
    assert kept.ask("FUNCTION", "LOAD", code) == b"lib"
    # The comparison makes every replica write a checkpoint.
    assert run("keyspace", "check", "(meta)", "--server", address, timeout=120).returncode == 0
    flip_stored_byte(kept, mark)
    done = run("cluster", command, leaving.name, "--shrink", "--server", address, timeout=120)
    assert done.returncode == 0, done.stderr
    wait_repaired(kept, "(meta)")
    if command == "remove":
        kept.terminate()
        cluster.restart(kept)
    assert kept.ask("FCALL", "mark", 0) == mark


@pytest.mark.long_except("multi")
@pytest.mark.parametrize("mode", ["raft", "multi"])
def test_status_shows_why_a_removal_waits(make_cluster, tmp_path_factory, tmp_path, mode):
    cluster = make_cluster(1, regions=["eu"])
    survivor, blocked = cluster.new_server(region="us"), tmp_path / "blocked"
    survivor.env.update(LD_PRELOAD=build_preload(tmp_path_factory, "slow_disk"),
                        SLOW_DISK_FILE=str(blocked), SLOW_DISK_ONLY="store/db/")
    survivor.start(join=cluster[0].advertised)
    cluster.wait_ready()
    value = create(cluster, "k", "MODE", mode, "REGIONS", "eu:1,us:1")
    cluster.wait_equal_digests("k")
    blocked.touch()
    assert cluster[0].ask("SET", "k:unsaved", 1) == "OK"
    operator = cluster[0].conn(timeout=60)
    operator.send("KEYSPACE", "ALTER", "k", "REGIONS", "us:1")

    def status():
        return " ".join(run("status", "--server", f"127.0.0.1:{cluster[0].port}").stdout.split())
    wait_until(lambda: "the removal of replicas waits until the data" in status(), 60, every_s=0.2)
    assert table(cluster[0].ask("KEYSPACE", "HEALTH", "k")[0])["writable"] == 1
    blocked.unlink()
    operator.close()
    assert wait_holders(cluster, "k", 1) == [survivor]
    assert cluster[0].ask("GET", "k:key") == value
