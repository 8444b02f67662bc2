# SPDX-License-Identifier: Apache-2.0
"""The store returns the space of deleted data, loses nothing on a full disk, and keeps serving
data in memory while a read from the disk hangs."""
import errno
import random
import select
import shutil

import pytest

import store_files
from cluster import wait_until
from preload import build_preload
from test_errnos import Refusals
from test_failed_disk import HANGS
from test_full import fill_up, small_disk, with_ballast  # noqa: F401 (a fixture)
from wire import encode

MB = 1 << 20
VALUE_BYTES = 8192
BATCH = 128
MODES = ("raft", "primary", "multi", "paxos")
# The documented time within which the space of a large delete returns.
RETURNS_WITHIN_S = 120


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    return build_preload(tmp_path_factory, "errnos")


def start(cluster, mode="raft", library=None):
    """Starts a server with the keyspace `k`. Returns it, and its Refusals if `library` is set."""
    server = cluster.new_server()
    disk = Refusals(library, server) if library else None
    server.start()
    cluster.wait_ready()
    assert server.ask("KEYSPACE", "CREATE", "k", "MODE", mode) == "OK"
    cluster.wait_writes(server, "k:ready")
    return server, disk


def key(number):
    return f"k:{number}"


def value(number):
    """Returns bytes that cannot be compressed."""
    return random.Random(number).randbytes(VALUE_BYTES)


def keys_for(megabytes):
    return range(megabytes * MB // VALUE_BYTES)


def expect_each(server, numbers, command, reply):
    with server.conn(timeout=60) as c:
        for at in range(0, len(numbers), BATCH):
            batch = numbers[at:at + BATCH]
            for number, got in zip(batch, c.pipeline([command(n) for n in batch])):
                assert got == reply(number), number


def checkpoint(server):
    wait_until(lambda: server.ask("KEYSPACE", "DIGEST", "k")[0][9], what="a checkpoint")


def store(server, numbers):
    expect_each(server, numbers, lambda n: ("SET", key(n), value(n)), lambda n: "OK")
    checkpoint(server)


def delete(server, numbers):
    expect_each(server, numbers, lambda n: ("DEL", key(n)), lambda n: 1)


def check_contents(server, numbers, kept):
    kept = set(kept)
    expect_each(server, numbers, lambda n: ("GET", key(n)),
                lambda n: value(n) if n in kept else None)


def check_contents_across_a_kill(cluster, numbers, kept):
    check_contents(cluster[0], numbers, kept)
    cluster[0].kill9()
    cluster.restart(cluster[0])
    cluster.wait_writes(key="k:ready")
    check_contents(cluster[0], numbers, kept)
    assert "corrupt" not in cluster[0].log_text()


def store_bytes(server):
    return sum(store_files.files(server.data).values())


def wait_for_space(server, kept):
    limit = 1.3 * len(kept) * VALUE_BYTES + MB
    wait_until(lambda: 0 < store_bytes(server) <= limit, RETURNS_WITHIN_S,
               f"a store of at most {limit:.0f} bytes", 0.2)


# ---- space returns ----

@pytest.mark.slow
@pytest.mark.parametrize("how, mode", [
    *((how, "raft") for how in ("flushall", "delete", "expire", "drop")),
    *((how, mode) for how in ("flushall", "delete") for mode in MODES[1:])])
@pytest.mark.long_except("flushall-raft", "delete-raft", "drop-raft")
def test_space_returns_without_further_requests(make_cluster, how, mode):
    cluster = make_cluster(0)
    server, _ = start(cluster, mode)
    numbers = keys_for(16)
    store(server, numbers)
    assert store_bytes(server) >= 16 * MB
    kept = numbers[::8] if how in ("delete", "expire") else []
    doomed = [n for n in numbers if n not in kept]
    if how == "delete":
        delete(server, doomed)
    elif how == "expire":
        expect_each(server, doomed, lambda n: ("PEXPIRE", key(n), 1000), lambda n: 1)
    elif how == "flushall":
        assert server.ask("FLUSHALL") == "OK"
    else:
        assert server.ask("KEYSPACE", "FLUSH", "k") == "OK"
        assert server.ask("KEYSPACE", "DROP", "k") == "OK"
    wait_for_space(server, kept)
    check_contents_across_a_kill(cluster, numbers, kept)


# ---- full disks ----

@pytest.mark.slow
def test_a_flush_without_space_loses_nothing(make_cluster, library):
    """Small checkpoints reach RocksDB's log, and only the flush of its write buffer fails."""
    cluster = make_cluster(0, args=["--memory", "128mb", "--log-bytes-checkpoint", "1mb"])
    server, disk = start(cluster, library=library)
    disk.order(errno.ENOSPC, ".sst", "write")
    numbers, refusals = [], []
    with server.conn(timeout=60) as c:
        for first in keys_for(64)[::32]:
            batch = range(first, first + 32)
            replies = c.pipeline([("SET", key(n), value(n)) for n in batch])
            numbers += [n for n, reply in zip(batch, replies) if reply == "OK"]
            if refusals := [reply for reply in replies if reply != "OK"]:
                break
    assert {reply.code for reply in refusals} == {"FULL"}
    assert "no space is left on the disk" in server.log_text()
    delete(server, numbers[::2])
    check_contents(server, numbers, numbers[1::2])

    disk.order(0)
    cluster.wait_writes(server, "k:ready", 60)
    assert server.ask("SET", "k:large", bytes(4 * MB)) == "OK"  # A large checkpoint follows.
    checkpoint(server)
    delete(server, numbers[1::2][8:])
    wait_for_space(server, numbers[1::2][:8])
    check_contents_across_a_kill(cluster, numbers, numbers[1::2][:8])


def written_bytes(server):
    with open(f"/proc/{server.pid}/io") as f:
        return next(int(line.split()[1]) for line in f if line.startswith("wchar:"))


def leave_free(disk, megabytes):
    """Fills the disk with another file, and returns the function that deletes that file."""
    return with_ballast(disk, shutil.disk_usage(disk).free // MB - megabytes)


@pytest.mark.slow
@pytest.mark.parametrize("remedy", ["free space", "delete more", "kill and free space"])
@pytest.mark.long_except("delete more")
def test_a_compaction_without_space_loses_nothing(make_cluster, small_disk, remedy):  # noqa: F811
    """The server overestimates the space that deleting compressed data frees."""
    disk = small_disk(256)
    cluster = make_cluster(0, directory=disk)
    server, _ = start(cluster)
    numbers = keys_for(32)
    assert server.ask("SET", "k:zeros", bytes(24 * MB)) == "OK"
    store(server, numbers)
    free_space = leave_free(disk, 6)
    wait_until(lambda: server.ask("SET", "k:more", "1").startswith("FULL "))

    before = written_bytes(server)
    assert server.ask("DEL", "k:zeros") == 1
    delete(server, numbers[::4])
    kept = [n for n in numbers if n % 4 != 0]
    checkpoint(server)
    wait_until(lambda: written_bytes(server) > before + 6 * MB, 60, "a compaction fills the disk")
    check_contents(server, numbers, kept)
    if remedy == "delete more":
        delete(server, [n for n in kept if n % 32 != 1])
        kept = numbers[1::32]
    else:
        if remedy == "kill and free space":
            server.kill9()
            cluster.restart(server)
        free_space()
    wait_for_space(server, kept)
    cluster.wait_writes(server, "k:ready", 60)
    check_contents_across_a_kill(cluster, numbers, kept)


@pytest.mark.slow
@pytest.mark.parametrize("memory", ["128mb", "4gb"])
@pytest.mark.parametrize("how", ["delete", "flushall"])
@pytest.mark.long_except("flushall-4gb")
def test_deletes_empty_a_disk_that_the_server_has_filled(make_cluster, small_disk,  # noqa: F811
                                                         how, memory):
    """With much memory, the write-ahead log must not fill the disk before the first checkpoint."""
    cluster = make_cluster(0, directory=small_disk(400),
                           args=["--memory", memory, "--wal-keep", "0"])
    server = cluster.add()
    cluster.wait_writes()
    n, _ = fill_up(server)
    assert "disk almost full" in server.log_text()
    first = server.ask("GET", "fill0")
    assert len(first) == 1000000
    if how == "delete":
        assert server.ask("DEL", *(f"fill{i}" for i in range(n) if i % 8 != 0)) == n * 7 // 8
    else:
        assert server.ask("FLUSHALL") == "OK"
    wait_until(lambda: 0 < store_bytes(server) < n * MB / 4, RETURNS_WITHIN_S, "a smaller store")
    cluster.wait_writes(within_s=60)
    assert server.ask("GET", "fill0") == (first if how == "delete" else None)


# ---- slow reads ----

def start_cold(make_cluster, library, mode):
    """Returns a server that has only the key k:hot in memory, and whose table files hang."""
    cluster = make_cluster(0, args=["--request-timeout", "60s"])
    server, disk = start(cluster, mode, library)
    assert server.ask("HSET", "k:hash", *(x for n in range(64) for x in (n, value(n)[:500]))) == 64
    store(server, keys_for(2))
    assert server.terminate() == 0
    cluster.restart(server)
    cluster.wait_writes(server, "k:hot")
    disk.order(HANGS, ".sst", "read")
    return server, disk


def check_served_while_reads_hang(server, disk, requests):
    """`requests` has pairs of a command and its reply. The first command must read the disk."""
    with server.conn() as waiting, server.conn() as other:
        waiting.send_raw(b"".join(encode(*command) for command, _ in requests))
        wait_until(lambda: int(server.info()["store_fetches_running"]) > 0, what="a fetch")
        for _ in range(20):
            assert other("PING") == "PONG"
            assert other("GET", "k:hot") == b"1"
        assert select.select([waiting.sock], [], [], 0)[0] == []
        disk.order(0)
        assert [waiting.read() for _ in requests] == [reply for _, reply in requests]


@pytest.mark.parametrize("mode", MODES)
def test_a_hanging_read_delays_only_its_own_connection(make_cluster, library, mode):
    server, disk = start_cold(make_cluster, library, mode)
    check_served_while_reads_hang(server, disk, [
        (("GET", key(10)), value(10)),
        (("GET", "k:hot"), b"1"),
        (("PING",), "PONG"),
        (("GET", key(20)), value(20)),
        (("SET", key(20), "new"), "OK"),
        (("GET", key(20)), b"new"),
        (("GET", "k:missing"), None),
        (("DEL", key(30)), 1),
        (("EXISTS", key(30)), 0)])


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("command, reply", [
    (("HGET", "k:hash", 40), value(40)[:500]), (("DEL", key(10)), 1),
    (("SET", key(10), "new"), "OK")], ids=["hget", "del", "set"])
@pytest.mark.long_except("hget-raft", "del-primary", "set-multi")
def test_other_commands_wait_without_blocking(make_cluster, library, mode, command, reply):
    server, disk = start_cold(make_cluster, library, mode)
    check_served_while_reads_hang(server, disk, [(command, reply), (("PING",), "PONG")])
