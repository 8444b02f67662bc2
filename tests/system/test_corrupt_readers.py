# SPDX-License-Identifier: Apache-2.0
"""No reader fails because of a corrupt record while healthy replicas exist."""
import os
import subprocess

import pytest

from cluster import SENNIT, Cluster, run, wait_until
from corrupt import flip_stored_byte
from feed_process import FeedProcess, values_of
from mirror_process import Mirror
from wire import table

MODES = ("raft", "primary", "multi", "paxos")
LEADER_MODES = ("raft", "primary")
# Without a read cache, every read of a checkpointed key reaches the engine. The timeout keeps a
# slow machine from cutting short the verification for a forwarded request.
ARGS = ("--read-cache-bytes-max", "0", "--request-timeout", "60s")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, args=ARGS, flips=True) as c:
        yield c


def wait_stored(cluster, name, key):
    """Waits until every replica has `key` in its checkpoint."""
    # In MODE primary, the digests can be equal before any replica has applied the write.
    wait_until(lambda: all(server.ask("EXISTS", key) == 1 for server in cluster), 60)
    cluster.wait_equal_digests(name)


class Damaged:
    """A new keyspace in which `key` is corrupt on `victim`, the server that serves the key."""

    def __init__(self, cluster, mode, padding=0, at_follower=False):
        self.cluster, self.name = cluster, "k" + os.urandom(4).hex()
        self.key, mark = f"{self.name}:key", os.urandom(16).hex().encode()
        self.value = b"x" * padding + mark
        assert cluster[0].ask("KEYSPACE", "CREATE", self.name, "MODE", mode) == "OK"
        cluster.wait_writes(key=f"{self.name}:other")
        assert cluster[0].ask("SET", self.key, self.value) == "OK"
        wait_stored(cluster, self.name, self.key)
        self.victim = cluster.leader(self.name) if mode in LEADER_MODES else cluster[0]
        if at_follower:
            self.victim = cluster.others(self.victim)[0]
        self.address = f"127.0.0.1:{self.victim.port}"
        self.repaired = int(self.victim.info()["replicas_repaired"])
        flip_stored_byte(self.victim, mark)

    def __enter__(self):
        return self

    def __exit__(self, error, *_):
        if error is None:
            wait_until(lambda: int(self.victim.info()["replicas_repaired"]) > self.repaired, 60,
                       "the repair")
        assert self.cluster[0].ask("KEYSPACE", "DROP", self.name) == "OK"


def file_contents(directory):
    return b"".join(path.read_bytes() for path in directory.rglob("*") if path.is_file())


def scan(conn, pattern):
    cursor, keys = conn("SCAN", 0, "MATCH", pattern, "COUNT", 1000)
    while cursor != b"0":
        cursor, more = conn("SCAN", cursor, "MATCH", pattern, "COUNT", 1000)
        keys += more
    return keys


READS = {
    "scan": lambda c, d: d.key.encode() in scan(c, f"{d.name}:*"),
    "keys": lambda c, d: d.key.encode() in c("KEYS", f"{d.name}:*"),
    "script": lambda c, d: c("EVAL", "return redis.call('GET', KEYS[1])", 1, d.key) == d.value,
    "watch": lambda c, d: c.pipeline([("WATCH", d.key), ("MULTI",), ("GET", d.key),
                                      ("EXEC",)])[-1] == [d.value],
}


@pytest.mark.long_except("scan-raft", "watch-raft")
@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("read", READS)
def test_a_read_gets_its_result(cluster, read, mode):
    with Damaged(cluster, mode) as d, d.victim.conn(timeout=60) as conn:
        assert READS[read](conn, d)


@pytest.mark.long_except("raft")
@pytest.mark.parametrize("mode", MODES)
def test_a_value_of_several_pieces_is_read_from_another_replica(cluster, mode):
    with Damaged(cluster, mode, padding=1100 << 10) as d:
        assert d.victim.ask("GET", d.key) == d.value


# The server sends a value of this size while it loads the value.
LARGE = 17 << 20
LARGE_READS = {
    "get": lambda c, d: c.pipeline([("GET", d.key), ("SET", d.key, 1)]) == [d.value, "OK"],
    "getdel": lambda c, d: c("GETDEL", d.key) == d.value and c("EXISTS", d.key) == 0,
    "exec": lambda c, d: c.pipeline([("MULTI",), ("INCR", f"{{{d.key}}}"), ("GET", d.key),
                                     ("EXEC",)])[-1] == [1, d.value],
}


@pytest.mark.slow
@pytest.mark.long_except("get-raft")
@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("read", LARGE_READS)
def test_a_large_value_is_read_from_another_replica(cluster, read, mode):
    with Damaged(cluster, mode, padding=LARGE) as d, d.victim.conn(timeout=90) as conn:
        assert LARGE_READS[read](conn, d)


@pytest.mark.long
@pytest.mark.parametrize("mode", LEADER_MODES)
def test_a_forwarded_write_gets_a_large_value(cluster, mode):
    with Damaged(cluster, mode, padding=LARGE) as d, \
            cluster.others(d.victim)[0].conn(timeout=90) as conn:
        assert LARGE_READS["getdel"](conn, d)


@pytest.mark.long
@pytest.mark.parametrize("mode", LEADER_MODES)
def test_a_follower_reads_a_large_value_from_another_replica(cluster, mode):
    with Damaged(cluster, mode, padding=LARGE, at_follower=True) as d, \
            d.victim.conn(timeout=90) as conn:
        assert conn("GET", d.key) == d.value


@pytest.mark.long
def test_a_follower_verifies_an_intact_large_value_without_the_leader(make_cluster):
    cluster, value = make_cluster(3), os.urandom(LARGE)
    assert cluster[0].ask("KEYSPACE", "CREATE", "k", "MODE", "primary") == "OK"
    cluster.wait_writes(key="k:other")
    assert cluster[0].ask("SET", "k:key", value) == "OK"
    wait_stored(cluster, "k", "k:key")
    follower = cluster.followers("k")[0]
    for server in cluster.others(follower):
        server.kill9()
    with follower.conn(timeout=90) as conn:
        assert conn.pipeline([("GET", "k:key"), ("GET", "k:other")] * 2) == [value, b"1"] * 2


@pytest.mark.long
def test_a_nearby_replica_verifies_a_large_value(make_cluster):
    cluster = make_cluster(3, args=ARGS, regions=["eu", "us", "us"], flips=True)
    mark = os.urandom(16).hex().encode()
    value = b"x" * LARGE + mark
    assert cluster[0].ask("KEYSPACE", "CREATE", "k", "MODE", "raft", "READ", "any",
                          "REGIONS", "eu:1,us:1") == "OK"
    cluster.wait_writes(key="k:other")
    assert cluster[0].ask("SET", "k:key", value) == "OK"
    cluster.wait_equal_digests("k", replicas=2)
    holders = {row["name"] for row in cluster.shard_rows(keyspace="k")}
    reader, nearby = sorted(cluster.in_region("us"), key=lambda server: server.name in holders)
    reads, replies = [("GET", "k:key"), ("GET", "k:other")] * 2, [value, b"1"] * 2
    with reader.conn(timeout=90) as conn:
        cluster[0].pause()
        assert conn("GET", "k:key") == value
        cluster[0].resume()
        cluster.wait_writes(reader, "k:other")
        assert conn.pipeline(reads) == replies
        flip_stored_byte(nearby, mark)
        wait_until(lambda: conn.pipeline(reads) == replies
                   and int(nearby.info()["replicas_repaired"]) == 1, 90, "the repair")


@pytest.mark.long_except("transaction")
@pytest.mark.parametrize("request_kind", ["transaction", "mget", "rename"])
def test_a_request_to_several_shards_gets_its_result(cluster, request_kind):
    cluster.wait_writes()
    with Damaged(cluster, "raft") as d, cluster.others(d.victim)[0].conn(timeout=60) as conn:
        if request_kind == "transaction":
            replies = conn.pipeline([("MULTI",), ("GET", d.key), ("SET", d.name, 1), ("EXEC",)])
            assert replies[-1] == [d.value, "OK"]
        elif request_kind == "mget":
            assert conn("MGET", d.key, d.name) == [d.value, None]
        else:
            assert conn("RENAME", d.key, d.name) == "OK"
            assert conn("GET", d.name) == d.value


@pytest.mark.long_except("raft", "multi")
@pytest.mark.parametrize("mode", MODES)
def test_a_backup_completes(cluster, mode, tmp_path):
    with Damaged(cluster, mode) as d:
        done = run("backup", "--no-compress", "--server", d.address, str(tmp_path / "backup"),
                   timeout=120)
        assert done.returncode == 0, done.stderr
        assert d.value in file_contents(tmp_path)


@pytest.mark.long
@pytest.mark.parametrize("mode", MODES)
def test_an_export_completes(cluster, mode, tmp_path):
    with Damaged(cluster, mode) as d:
        done = run("export", "--server", d.address, str(tmp_path / "dump.rdb"), timeout=120)
        assert done.returncode == 0, done.stderr
        assert d.value in file_contents(tmp_path)


@pytest.mark.long_except("raft", "multi")
@pytest.mark.parametrize("mode", ["raft", "primary", "multi"])
def test_the_feed_delivers_a_snapshot(cluster, mode):
    with Damaged(cluster, mode) as d, \
            FeedProcess(SENNIT, "feed", "--server", d.address, d.name) as feed:
        feed.wait_snapshots(1)
        assert d.value.decode() in values_of(feed.entries, d.key)


@pytest.mark.long
@pytest.mark.parametrize("mode", ["raft", "paxos"])
def test_a_continuous_backup_continues(cluster, mode, tmp_path):
    path = str(tmp_path / "backup")
    with Damaged(cluster, mode) as d, subprocess.Popen(
            [SENNIT, "backup", "--follow", "--server", d.address, path]) as follower:
        try:
            wait_until(lambda: follower.poll() is not None
                       or run("backup", "--verify", path).returncode == 0,
                       90, "the first full backup", 0.2)
            assert follower.poll() is None
        finally:
            follower.kill()
        done = run("restore", "--server", d.address, "--keyspace", d.name, "--as", mode, path)
        assert done.returncode == 0, done.stderr
        assert cluster[0].ask("GET", d.key.replace(d.name, mode, 1)) == d.value


@pytest.mark.long
def test_a_mirror_continues(cluster, make_cluster):
    target = make_cluster(1)[0]
    with Damaged(cluster, "raft") as d, Mirror(d.victim, target, d.name) as mirror:
        mirror.wait_for("following the source")
        assert target.ask("GET", d.key) == d.value


@pytest.mark.long
@pytest.mark.parametrize("mode", LEADER_MODES)
def test_a_resharding_completes(cluster, mode):
    d = Damaged(cluster, mode)
    done = run("keyspace", "alter", d.name, "SHARDS", "2", "--server", d.address, timeout=120)
    assert done.returncode == 0, done.stderr
    wait_until(lambda: table(d.victim.ask("KEYSPACE", "INFO", d.name))["shards"] == 2, 60)
    assert d.victim.ask("GET", d.key) == d.value
