# SPDX-License-Identifier: Apache-2.0
"""The commands of resharding: bad input, KEYSPACE CANCEL, and failures before the cutover."""
import os

import pytest

from cluster import run, wait_until
from test_full import small_disk, with_ballast  # noqa: F401
from wire import Error, table, text

KEYS = 400
VALUE = os.urandom(2000)
SLOW = ["--transfer-rate", "20kb"]  # The copy of KEYS keys takes 40 seconds.


def fill(server, prefix):
    with server.conn() as c:
        assert set(c.pipeline([("SET", f"{prefix}:{i}", VALUE) for i in range(KEYS)])) == {"OK"}


def assert_intact(server, prefix):
    with server.conn() as c:
        assert c.pipeline([("GET", f"{prefix}:{i}") for i in range(KEYS)]) == [VALUE] * KEYS
        assert c("SET", f"{prefix}:0", VALUE) == "OK"


def info(server, name):
    reply = server.ask("KEYSPACE", "INFO", name)
    return {} if isinstance(reply, Error) else {k: text(v) for k, v in table(reply).items()}


def begin(server, *args):
    """Starts a resharding. Returns the connection on which the reply will arrive."""
    c = server.conn(timeout=60)
    c.send("KEYSPACE", *args)
    wait_until(lambda: info(server, args[1]).get("reshard_phase") == "copying", what="the copy")
    return c


def wait_for_data(server, name):
    wait_until(lambda: info(server, name)["reshard_progress"] > 0, what="copied keys")


def finish(cluster, name):
    """Removes the limit on the transfer rate, and returns KEYSPACE INFO after the resharding."""
    running = [s for s in cluster.servers if s.is_running]
    for s in running:
        assert s.ask("CONFIG", "SET", "transfer-rate", "0") == "OK"
    wait_until(lambda: all("reshard_phase" not in info(s, name) for s in running), 40, "the end")
    return info(running[0], name)


def assert_error(reply, code, words=""):
    assert isinstance(reply, Error) and reply.code == code and words in reply, reply


def test_bad_input_is_refused_before_anything_changes(make_cluster):
    cluster = make_cluster(1)
    server = cluster[0]
    fill(server, "a")
    assert server.ask("KEYSPACE", "CREATE", "m", "MODE", "multi") == "OK"
    assert server.ask("KEYSPACE", "CREATE", "p", "MODE", "paxos") == "OK"
    shards = {row["shard"] for row in cluster.shard_rows()}
    for command, code in [
            ("ALTER default SHARDS 0", "BADPOLICY"), ("ALTER default SHARDS 1025", "BADPOLICY"),
            ("ALTER default SHARDS -1", "BADPOLICY"), ("ALTER default SHARDS many", "BADPOLICY"),
            ("ALTER default SHARDS 2 ACK 1", "BADPOLICY"), ("ALTER none SHARDS 2", "NOKEYSPACE"),
            ("ALTER m MODE raft SIBLINGS merge", "BADPOLICY"), ("ALTER p MODE none", "BADPOLICY"),
            ("CREATE a MODE raft SHARDS 0 ADOPT", "BADPOLICY"), ("CREATE a MODE raft", "KEYSEXIST"),
            ("CREATE a MODE raft DATABASE 1 ADOPT", "BADPOLICY"),
            ("CREATE m MODE raft ADOPT", "ERR"),
            ("CANCEL default", "ERR"), ("CANCEL none", "NOKEYSPACE"), ("CANCEL", "ERR")]:
        assert_error(server.ask("KEYSPACE", *command.split()), code)
    assert server.ask("KEYSPACE", "ALTER", "default", "SHARDS", "1") == "OK"
    assert {row["shard"] for row in cluster.shard_rows()} == shards
    assert "resharding" not in server.log_text()
    assert_intact(server, "a")


def test_cancel_leaves_the_old_shards_and_allows_another_resharding(make_cluster):
    cluster = make_cluster(3, args=SLOW)
    assert cluster[0].ask("KEYSPACE", "CREATE", "a", "MODE", "primary", "SHARDS", "2") == "OK"
    fill(cluster[0], "a")
    shards = {row["shard"] for row in cluster.shard_rows()}
    with begin(cluster[1], "ALTER", "a", "SHARDS", "5", "READ", "leader") as c:
        for server in cluster.servers:
            wait_for_data(server, "a")
        during = info(cluster[2], "a")
        assert (during["shards"], during["reshard_shards"], during["reshard_attempt"]) == (2, 5, 1)
        for command in ("ALTER a SHARDS 3", "ALTER a ACK 1", "DROP a", "ALTER default SHARDS 2",
                        "CREATE b MODE raft ADOPT"):
            assert_error(cluster[2].ask("KEYSPACE", *command.split()), "TRYAGAIN", "'a'")
        assert cluster[2].ask("KEYSPACE", "CANCEL", "a") == "OK"
        assert_error(c.read(), "ERR", "cancelled")
    after = info(cluster[2], "a")
    assert "reshard_phase" not in after and "CANCEL" in after["reshard_last_failure"]
    assert (after["shards"], after["read"]) == (2, "any")
    wait_until(lambda: {row["shard"] for row in cluster.shard_rows(cluster[2])} == shards)
    assert_intact(cluster[0], "a")

    finish(cluster, "a")
    assert cluster[0].ask("KEYSPACE", "ALTER", "a", "SHARDS", "3", "READ", "leader") == "OK"
    after = info(cluster[0], "a")
    assert (after["shards"], after["read"], after["unsettled"]) == (3, "leader", 0)
    assert "reshard_last_failure" not in after
    assert_intact(cluster[0], "a")


def test_a_cancelled_adopt_leaves_the_keys_in_default(make_cluster):
    cluster = make_cluster(1, args=SLOW)
    server = cluster[0]
    fill(server, "a")
    with begin(server, "CREATE", "a", "MODE", "raft", "SHARDS", "2", "ADOPT") as c:
        wait_for_data(server, "a")
        assert info(server, "default")["reshard_keyspace"] == "a"
        assert_error(server.ask("KEYSPACE", "CREATE", "a", "MODE", "raft"), "TRYAGAIN")
        assert server.ask("KEYSPACE", "CANCEL", "a") == "OK"
        assert_error(c.read(), "ERR", "cancelled")
    assert server.ask("KEYSPACE", "LIST") == [b"default"]
    assert_intact(server, "a")

    finish(cluster, "default")
    assert server.ask("KEYSPACE", "CREATE", "a", "MODE", "raft", "ADOPT") == "OK"
    assert server.ask("DBSIZE") == KEYS
    assert_intact(server, "a")
    assert server.ask("KEYSPACE", "DROP", "a") == "OK"
    assert server.ask("DBSIZE") == 0


def leave_free(server, disk, megabytes):
    """Fills the disk except for this much, and waits until the server has measured that."""
    stat = os.statvfs(disk)
    remove = with_ballast(disk, (stat.f_bavail * stat.f_frsize >> 20) - megabytes)
    wait_until(lambda: int(server.info()["disk_free_bytes"]) < (megabytes + 1) << 20)
    return remove


def fill_large(server):
    """Writes 15 MB of strings and a hash of 15 MB."""
    with server.conn() as c:
        assert set(c.pipeline([("SET", f"strings:{i}", VALUE * 25) for i in range(300)])) == {"OK"}
        assert set(c.pipeline([("HSET", "hash:1", i, VALUE * 25) for i in range(300)])) == {1}


def add_small_server(cluster, disk):
    """Adds a server whose data is on `disk`."""
    server = cluster.new_server()
    server.data = os.path.join(disk, "data")
    server.start(join=cluster[0].advertised)
    cluster.wait_ready()
    return server


@pytest.mark.slow
def test_a_disk_without_space_for_the_copy_is_refused(make_cluster, small_disk):  # noqa: F811
    cluster = make_cluster(1)
    disk = small_disk(260)
    small = add_small_server(cluster, disk)
    fill(cluster[0], "a")
    fill_large(cluster[0])
    cluster.wait_equal_digests()
    leave_free(small, disk, 12)
    for server in cluster.servers:
        for command in ("ALTER default SHARDS 2", "CREATE strings MODE raft ADOPT",
                        "CREATE hash MODE raft ADOPT"):
            assert_error(server.ask("KEYSPACE", *command.split()), "FULL", f"server '{small.name}'")
    assert "resharding" not in cluster[0].log_text()
    # Only the keys that would move count.
    assert small.ask("KEYSPACE", "CREATE", "a", "MODE", "raft", "ADOPT") == "OK"
    assert_intact(small, "a")


@pytest.mark.long
def test_the_copy_may_not_use_the_reserve_of_the_store(make_cluster, small_disk):  # noqa: F811
    """The copy of 30 MB would fit, but the store would then need 60 MB for a compaction."""
    disk = small_disk(400)
    cluster = make_cluster(0, directory=disk)
    server = cluster.add()
    cluster.wait_writes()
    for i in range(30):
        assert server.ask("SET", i, os.urandom(1000000)) == "OK"
    cluster.wait_equal_digests()  # This writes a checkpoint.
    wait_until(lambda: int(server.info()["store_bytes"]) > 30_000_000)
    leave_free(server, disk, 60)
    assert_error(server.ask("KEYSPACE", "ALTER", "default", "SHARDS", 2), "FULL", "reserve")


@pytest.mark.long
def test_a_disk_that_fills_during_the_copy_cancels(make_cluster, small_disk):  # noqa: F811
    cluster = make_cluster(2, args=SLOW)
    disk = small_disk(300)
    small = add_small_server(cluster, disk)
    assert cluster.leader() is not small
    fill(cluster[0], "a")
    fill_large(cluster[0])
    cluster.wait_equal_digests()
    with begin(cluster[0], "ALTER", "default", "SHARDS", "2"):
        remove_ballast = leave_free(small, disk, 2)
        for server in cluster.servers:
            assert server.ask("CONFIG", "SET", "transfer-rate", "5mb") == "OK"
        wait_until(lambda: "reshard_phase" not in info(cluster[0], "default"), 40, "the end")
    after = info(cluster[0], "default")
    assert (after["shards"], after["reshard_last_failure"]) == (1, "a disk is full")
    assert_intact(cluster[0], "a")
    remove_ballast()
    cluster.wait_equal_digests()


def flush(cluster):
    assert cluster[0].ask("FLUSHALL") == "OK"
    fill(cluster[0], "a")


def force_a_failover(cluster):
    assert cluster[0].ask("FAILOVER", "a", "FORCE").startswith("OK")


@pytest.mark.parametrize("failure,cause", [
    pytest.param(flush, "a source shard was flushed", id="flush"),
    pytest.param(force_a_failover, "FAILOVER", id="force")])
@pytest.mark.long_except("flush")
def test_a_failure_restarts_the_resharding(make_cluster, failure, cause):
    """Covers the scenario P16."""
    cluster = make_cluster(3, args=SLOW)
    assert cluster[0].ask("KEYSPACE", "CREATE", "a", "MODE", "raft") == "OK"
    fill(cluster[0], "a")
    with begin(cluster[0], "ALTER", "a", "SHARDS", "3"):
        wait_for_data(cluster[0], "a")
    failure(cluster)
    server = cluster.any_running()
    assert finish(cluster, "a")["shards"] == 3
    assert f"has restarted with attempt 2, because {cause}" in server.log_text()
    assert_intact(server, "a")


@pytest.mark.long
def test_recover_cancels_the_resharding(make_cluster):
    cluster = make_cluster(3, args=SLOW)
    fill(cluster[0], "a")
    with begin(cluster[0], "ALTER", "default", "SHARDS", "3"):
        wait_for_data(cluster[0], "default")
    for server in cluster.servers:
        server.kill9()
    survivor = cluster[0]
    assert run("recover", "--data", survivor.data, "--yes").returncode == 0
    cluster.restart(survivor)
    cluster.wait_writes(survivor)
    after = info(survivor, "default")
    assert after["shards"] == 1 and "recover" in after["reshard_last_failure"]
    assert_intact(survivor, "a")
    finish(cluster, "default")
    assert survivor.ask("KEYSPACE", "ALTER", "default", "SHARDS", "2") == "OK"
    assert_intact(survivor, "a")


@pytest.mark.long
def test_lost_destinations_are_replaced(make_cluster):
    cluster = make_cluster(3, args=SLOW)
    assert cluster[0].ask("KEYSPACE", "CREATE", "a", "MODE", "raft", "REPLICAS", "1") == "OK"
    source = cluster.wait_leader("a")
    fill(source, "a")
    with begin(source, "ALTER", "a", "SHARDS", "6"):
        wait_for_data(source, "a")
    cluster.others(source)[0].kill9()
    assert finish(cluster, "a")["shards"] == 6
    assert "because a new shard lost the majority" in source.log_text()
    assert_intact(source, "a")


@pytest.mark.long
def test_a_copy_that_does_not_advance_is_cancelled(make_cluster):
    cluster = make_cluster(1, args=["--transfer-rate", "1"])
    server = cluster[0]
    fill(server, "a")
    with begin(server, "ALTER", "default", "SHARDS", "2") as c:
        assert_error(c.read(), "UNCERTAIN", "continues")
    wait_until(lambda: "reshard_phase" not in info(server, "default"), 360, "the end", 1)
    after = info(server, "default")
    assert after["shards"] == 1 and "did not catch up" in after["reshard_last_failure"]
    assert_intact(server, "a")
