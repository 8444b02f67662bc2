# SPDX-License-Identifier: Apache-2.0
"""A record with a changed byte is never served, and the other keys keep working."""
import os
import re

import pytest

from cluster import SENNIT, Cluster, run, wait_until
from corrupt import find_records, flip_record_byte, flip_stored_byte
from releases import level_3, level_4
from wire import Error

# Without a read cache, every read of a checkpointed key reaches the storage engine.
NO_CACHE = ("--read-cache-bytes-max", "0")
MODES = ("raft", "multi", "paxos")


@pytest.fixture(scope="module")
def single():
    with Cluster(1, args=NO_CACHE, http=True, flips=True) as c:
        for mode in MODES:
            assert c[0].ask("KEYSPACE", "CREATE", mode, "MODE", mode) == "OK"
            c.wait_writes(key=f"{mode}:other")
        yield c


def unique():
    return os.urandom(12).hex().encode()


def number(server, field):
    return int(server.info()[field])


def checkpoint(cluster, keyspace):
    """Returns once the keyspace's data is in the storage engine and no longer in memory."""
    cluster.wait_equal_digests(keyspace)


def is_corrupt(reply):
    return isinstance(reply, Error) and reply.code == "CORRUPT"


def scrub(server):
    """Waits for a background scrub that starts after the call."""
    passes = number(server, "scrub_passes")
    assert server.ask("CONFIG", "SET", "scrub-interval", "1ms") == "OK"
    wait_until(lambda: number(server, "scrub_passes") >= passes + 2)
    assert server.ask("CONFIG", "SET", "scrub-interval", "0") == "OK"


def fill_hash(server, key):
    """Creates a hash of several pages, and returns the value of its field 500."""
    values = [unique() for _ in range(1000)]
    assert server.ask("HSET", key, *[x for pair in enumerate(values) for x in pair]) == 1000
    return values[500]


@pytest.mark.parametrize("neighbours", [0, 2])
def test_a_paxos_flush_does_not_skip_a_corrupt_key(single, neighbours):
    server, key, value = single[0], "paxos:{f}corrupt", unique()
    for i in range(neighbours):
        assert server.ask("SET", f"paxos:{{f}}{i}", i) == "OK"
    assert server.ask("SET", key, value) == "OK"
    checkpoint(single, "paxos")
    flip_stored_byte(server, value)
    refused = server.ask("KEYSPACE", "FLUSH", "paxos")
    assert server.ask("DEL", key) == 1
    assert is_corrupt(refused), refused
    assert server.ask("KEYSPACE", "FLUSH", "paxos") == "OK"
    assert server.ask("KEYS", "paxos:*") == []
    wait_until(lambda: number(server, "corrupt_records") == 0)
    assert server.ask("SET", "paxos:other", 1) == "OK"


@pytest.mark.parametrize("mode", MODES)
def test_a_corrupt_string_fails_until_it_is_overwritten(single, mode):
    server, key, value = single[0], f"{mode}:{{t}}string", unique()
    assert server.ask("SET", key, value) == "OK"
    checkpoint(single, mode)
    flip_stored_byte(server, value)
    with server.conn() as c:
        near = f"{mode}:{{t}}near"
        before, appended, after = c.pipeline([("INCR", near), ("APPEND", key, "x"), ("INCR", near)])
        assert (before, is_corrupt(appended), after) == (1, True, 2)
        for command in (("GET", key), ("EXISTS", key), ("SETNX", key, "x"), ("EXPIRE", key, 100),
                        ("COPY", key, near, "REPLACE"), ("KEYS", f"{mode}:*"),
                        ("EVAL", "redis.call('INCR', KEYS[2]) redis.pcall('GET', KEYS[1])",
                         2, key, near)):
            assert is_corrupt(c(*command)), command
        assert is_corrupt(c.pipeline([("MULTI",), ("INCR", near), ("GET", key), ("EXEC",)])[-1])
        if mode != "paxos":  # MODE paxos does not let scripts list keys.
            assert is_corrupt(c("EVAL", "return redis.call('KEYS', ARGV[1])", 1, near, f"{mode}:*"))
        assert c("GET", near) == b"2"
        assert number(server, "corrupt_records") == 1
        assert f"key '{key}' failed its checksum" in server.log_text()
        assert c("SET", key, "new") == "OK"
        assert c("GET", key) == b"new"
    wait_until(lambda: number(server, "corrupt_records") == 0)
    checkpoint(single, mode)


@pytest.mark.parametrize("mode", MODES)
def test_a_corrupt_page_fails_its_collection_until_it_is_deleted(single, mode):
    server, key = single[0], f"{mode}:hash"
    value = fill_hash(server, key)
    checkpoint(single, mode)
    flip_stored_byte(server, value)
    assert is_corrupt(server.ask("EVAL", "return redis.call('HGETALL', KEYS[1])", 1, key))
    assert is_corrupt(server.ask("HSET", key, "new", "x"))
    assert server.ask("SET", f"{mode}:other", "x") == "OK"
    assert server.ask("DEL", key) == 1
    assert server.ask("HSET", key, "f", "v") == 1
    scrub(server)
    assert number(server, "corrupt_records") == 0


def test_a_write_that_meets_a_corrupt_key_changes_nothing(single):
    server, value = single[0], unique()
    assert server.ask("RPUSH", "raft:to", value) == server.ask("RPUSH", "raft:from", "x") == 1
    checkpoint(single, "raft")
    flip_stored_byte(server, value)
    with server.conn() as c:
        replies = c.pipeline([("RPUSH", "raft:from", "y"),
                              ("LMOVE", "raft:from", "raft:to", "LEFT", "LEFT")])
        assert replies[0] == 2 and is_corrupt(replies[1])
        assert is_corrupt(c("RENAME", "raft:to", "other-shard"))
        assert c("LRANGE", "raft:from", 0, -1) == [b"x", b"y"]
        assert c("DEL", "raft:to") == 1


def test_a_corrupt_large_value_is_not_sent_or_backed_up(single, tmp_path):
    server, mark = single[0], unique()
    backup = ("backup", "--server", f"127.0.0.1:{server.port}")
    assert server.ask("SET", "raft:large", b"x" * (1100 << 10) + mark) == "OK"
    checkpoint(single, "raft")
    flip_stored_byte(server, mark)
    failed = run(*backup, str(tmp_path / "failed"))
    assert failed.returncode != 0 and "checksum" in failed.stderr
    assert is_corrupt(server.ask("GET", "raft:large"))

    # A value that is sent while it is loaded is verified before its reply begins.
    assert server.ask("SET", "raft:large", b"y" * (9 << 20) + mark) == "OK"
    checkpoint(single, "raft")
    flip_stored_byte(server, mark)
    assert is_corrupt(server.ask("GET", "raft:large"))
    assert server.ask("DEL", "raft:large") == 1
    assert run(*backup, str(tmp_path / "good")).returncode == 0


def test_an_expiry_entry_is_recovered_and_the_scrub_finds_unread_damage(single):
    server, name, value = single[0], b"raft:" + unique(), unique()
    assert server.ask("SET", name, "intact", "EX", 1000) == "OK"
    assert server.ask("SET", "raft:unread", value) == "OK"
    checkpoint(single, "raft")
    entry, = [stored for key, stored in find_records(server, name).items() if key[:1] == b"T"]
    flip_record_byte(server, entry, -1)
    flip_stored_byte(server, value)
    assert server.ask("GET", name) == b"intact"
    scrub(server)
    assert number(server, "scrub_recovered_records") == 1
    metrics = server.http_get("/metrics").text
    for line in ("sennit_corrupt_records 1", "sennit_records_without_checksum 0"):
        assert f"\n{line}\n" in metrics
    assert server.ask("DEL", "raft:unread", name) == 2


def test_a_restart_replays_the_log_over_corrupt_records(single):
    server, small = single[0], unique()
    keys = [f"{mode}:replayed" for mode in MODES]
    values = [fill_hash(server, key) for key in keys]
    assert server.ask("HSET", "raft:small", "f", small) == 1
    for mode in MODES:
        checkpoint(single, mode)
    for key in keys + ["raft:small"]:
        assert server.ask("HSET", key, 500, "changed") in (0, 1)
    scrub(server)
    server.kill9()
    for value in values + [small]:
        flip_stored_byte(server, value)
    single.restart(server)
    for mode in MODES:
        single.wait_writes(key=f"{mode}:other")
    assert number(server, "corrupt_records") == 4
    wait_until(lambda: "scrub_last_completed_timestamp_seconds" in server.info())
    assert number(server, "scrub_passes") == 0
    wait_until(lambda: number(server, "checkpoint_in_progress") == 0)

    # The keys have missed a write, so they stay unreadable even if the bytes return.
    assert server.terminate() == 0
    for value in values + [small]:
        flip_stored_byte(server, value)
    single.restart(server)
    for key in keys + ["raft:small"]:
        single.wait_writes(key=key + ":other")
        assert is_corrupt(server.ask("HGET", key, 500))
        assert server.ask("DEL", key) == 1


@pytest.mark.long
def test_a_follower_never_returns_a_changed_value(make_cluster):
    cluster, value = make_cluster(3, flips=True), unique()
    assert cluster[0].ask("KEYSPACE", "CREATE", "r", "MODE", "raft", "READ", "any") == "OK"
    cluster.wait_writes(key="r:other")
    assert cluster[0].ask("SET", "r:k", value) == "OK"
    cluster.wait_equal_digests("r")
    follower = cluster.followers("r")[0]
    assert follower.terminate() == 0
    flip_stored_byte(follower, value)
    cluster.restart(follower)
    cluster.wait_writes(follower, key="r:other")
    assert follower.ask("GET", "r:k") == value
    wait_until(lambda: "key 'r:k' failed its checksum" in follower.log_text())


@pytest.mark.slow
def test_records_of_an_earlier_release_get_checksums(make_cluster):
    cluster, value = make_cluster(1, binary=level_3(), flips=True), unique()
    server = cluster[0]
    cluster.wait_writes()
    assert server.ask("SET", "string", value, "EX", 1000) == "OK"
    assert server.ask("SET", "large", b"\0" * (1100 << 10)) == "OK"
    field = fill_hash(server, "hash")
    cluster.wait_equal_digests()
    assert server.terminate() == 0
    server.binary = SENNIT
    cluster.restart(server)
    cluster.wait_writes()
    before = cluster.digests()

    def has_checksums():
        scrub(server)
        return number(server, "records_without_checksum") == 0

    wait_until(has_checksums)
    assert cluster.digests() == before
    assert server.ask("GET", "large") == b"\0" * (1100 << 10)
    assert server.ask("HGET", "hash", 500) == field
    flip_stored_byte(server, value)
    scrub(server)
    assert number(server, "corrupt_records") == 1


@pytest.mark.slow
def test_the_conversion_recovers_a_changed_key_and_keeps_a_changed_value_corrupt(make_cluster):
    cluster, name, value = make_cluster(1, binary=level_4()), unique(), unique()
    server = cluster[0]
    cluster.wait_writes()
    assert server.ask("SET", name, "intact", "EX", 1000) == "OK"
    assert server.ask("SET", "changed", value) == "OK"
    cluster.wait_equal_digests()
    assert server.terminate() == 0
    with open(os.path.join(server.data, "store", "data.mdb"), "r+b") as f:
        data = f.read()
        for needle, offset in (name, -8), (value, 0):  # A key's sort position precedes its name.
            assert needle in data
            for at in (match.start() + offset for match in re.finditer(needle, data)):
                os.pwrite(f.fileno(), bytes([data[at] ^ 0x20]), at)
    server.binary = SENNIT
    cluster.restart(server)
    cluster.wait_writes()
    assert server.ask("GET", name) == b"intact"
    assert is_corrupt(server.ask("GET", "changed"))
    scrub(server)
    assert number(server, "corrupt_records") == 1


@pytest.mark.long
def test_a_scrub_continues_after_a_restart(make_cluster):
    cluster, keys = make_cluster(1), 150000
    server = cluster[0]
    cluster.wait_writes()
    with server.conn() as c:
        for first in range(0, keys, 1000):
            assert c("MSET", *[x for n in range(first, first + 1000) for x in (n, "v")]) == "OK"
    cluster.wait_equal_digests()
    server.args += ["--scrub-interval", "1h"]
    assert server.ask("CONFIG", "SET", "scrub-interval", "1s") == "OK"
    wait_until(lambda: number(server, "scrub_in_progress") == 1, every_s=0.001)
    assert server.ask("CONFIG", "SET", "scrub-interval", "1h") == "OK"
    wait_until(lambda: number(server, "scrub_progress_percent") >= 75, within_s=60)
    server.kill9()
    cluster.restart(server)
    wait_until(lambda: number(server, "scrub_passes") == 1, within_s=50)
    assert 0 < number(server, "scrub_verified_records") < keys / 2
