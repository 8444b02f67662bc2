# SPDX-License-Identifier: Apache-2.0
"""Continuous backups of format 1, which a cluster below feature level 5 gets."""
import os
import resource
import shutil
import struct

import pytest

from cluster import SENNIT, Cluster, run, wait_until
from continuous_backup import (PATIENCE_S, Follower, contents, flip, halve, moment, refused,
                               restore, restored, spans, stamp, write)
from peer_wire import xxh3
from releases import level_4

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def source():
    with Cluster(1, binary=level_4()) as cluster:
        yield cluster[0]


def test_an_old_backup_continues_without_a_gap_through_an_upgrade(make_cluster, tmp_path):
    cluster, path = make_cluster(1, binary=level_4()), tmp_path / "backup"
    server, states = cluster[0], []

    def step(follower, *commands):
        write(server, *commands)
        states.append((moment(server), contents(server, "shop")))
        follower.wait_past(states[-1][0])

    write(server, "KEYSPACE CREATE shop MODE raft SHARDS 2", "KEYSPACE CREATE sites MODE multi",
          "SET sites:a early")
    with Follower(server, path, binary=level_4()) as follower:
        follower.wait_past(0)
        step(follower, "RPUSH shop:list 1", "SET sites:a late")
    (tmp_path / "key").write_text("ab" * 32)
    refused(run("backup", "--server", f"127.0.0.1:{server.port}", "--follow", "--key-file",
                tmp_path / "key", tmp_path / "secret"), "needs feature level 5")
    with Follower(server, path) as follower:
        step(follower, "RPUSH shop:list 2")
        server.terminate()
        server.binary = SENNIT
        cluster.restart(server)
        wait_until(lambda: "full backup 2: complete" in follower.output(), PATIENCE_S)
        step(follower, "RPUSH shop:list 3")
        follower.stop()
    assert len(spans(path)) == 1, follower.output()
    assert (path / "full-000001" / "end").exists() and not (path / "full-000002" / "end").exists()
    assert "verified: 2 full backups" in run("backup", "--verify", path).stdout

    target = make_cluster(1)[0]
    done = restore(target, path, "--to", stamp(states[0][0]))
    assert "keyspace sites is MODE multi, and is restored as of the full backup" in done.stderr
    assert (contents(target, "shop"), target.ask("GET", "sites:a")) == (states[0][1], b"early")
    for time_ms, expected in states[1:]:
        assert restored(target, path, "shop", time_ms) == expected
    assert list(restored(target, path, "sites")) == [b":a"]

    with Follower(server, path, "--keep", "1s") as follower:
        wait_until(lambda: not (path / "full-000001").exists(), PATIENCE_S)
    assert restored(target, path, "shop") == states[-1][1]


@pytest.mark.long
@pytest.mark.parametrize("damage", [flip, halve, os.remove])
def test_damaged_files_are_found_before_any_change(source, tmp_path, damage):
    path, name = tmp_path / "backup", damage.__name__
    write(source, f"KEYSPACE CREATE {name} MODE raft")
    with Follower(source, path, "--keyspace", name, "--segment-size", "4kb") as follower:
        for i in range(3):
            follower.wait_past(moment(source))
            write(source, ("SET", f"{name}:{i}", b"x" * 5000))
        follower.wait_past(moment(source))
        follower.stop()
    segments = sorted(file.name for file in (path / "full-000001").glob("segment-*"))
    for i, file in enumerate((segments[0], segments[1], segments[-1], "end", "base/manifest")):
        copy = shutil.copytree(path, tmp_path / str(i))
        damage(copy / "full-000001" / file)
        refused(run("backup", "--verify", copy), os.path.basename(file))
        refused(restore(source, copy, "--keyspace", name, "--as", "never"),
                os.path.basename(file), "nothing was restored")
    assert b"never" not in source.ask("KEYSPACE", "LIST")


def forge(path, copy, old, new):
    """Copies a backup of one segment, replaces some bytes and corrects the checksums."""
    generation = shutil.copytree(path, copy) / "full-000001"
    segment = generation / "segment-00000001"
    rest, forged, checksum = segment.read_bytes(), b"", 0
    assert rest.count(old) == 1 and len(new) == len(old)
    while rest:
        size = int.from_bytes(rest[:4], "little")
        body, rest = rest[4:4 + size].replace(old, new), rest[12 + size:]
        checksum = xxh3(body, size, checksum)
        forged += struct.pack("<I", size) + body + struct.pack("<Q", checksum)
    segment.write_bytes(forged)
    end = struct.pack("<3Q", 1, len(forged), checksum)
    (generation / "end").write_bytes(end + struct.pack("<Q", xxh3(end, len(end), 0)))
    return copy


def test_changes_with_valid_checksums_are_compared_with_the_data(source, tmp_path):
    def effect(kind, flags, item_type, *rest):
        return bytes([kind, flags, 6]) + b"odd:ab" + bytes([item_type, *bytes(8), *rest])

    path, first = tmp_path / "backup", [9, 3, 0x80, *bytes(7)]
    write(source, "KEYSPACE CREATE odd MODE raft SHARDS 1", "RPUSH odd:ab first")
    with Follower(source, path, "--keyspace", "odd") as follower:
        follower.wait_past(0)
        before_ms = moment(source)
        write(source, "SET odd:ab " + "x" * 18)
        follower.wait_past(moment(source))
        follower.stop()
    # SET deletes the list and creates a string.
    logged = b"\x05\x40\x06odd:ab" + effect(1, 1, 1, 0, 18, *b"x" * 18)

    increments_list = effect(2, 0, 6, *first, *bytes(8), 10, *b"1" * 10)
    copy = forge(path, tmp_path / "invalid", logged, increments_list)
    refused(restore(source, copy, "--keyspace", "odd", "--as", "never"),
            "keyspace odd", "invalid", "--to", "nothing was restored")
    assert list(restored(source, copy, "odd", before_ms)) == [b":ab"]

    # A leader logs this effect if its storage engine has lost the list.
    creates_list = effect(1, 1, 6, *first[:-1], 1, 18, *b"y" * 18)
    copy = forge(path, tmp_path / "lost", logged, creates_list)
    done = restore(source, copy, "--keyspace", "odd", "--as", "merged")
    assert done.returncode == 0 and "may have lost a key" in done.stderr, done.stderr
    assert source.ask("LRANGE", "merged:ab", 0, -1) == [b"first", b"y" * 18]
    write(source, "KEYSPACE DROP odd", "KEYSPACE DROP merged")


@pytest.mark.long
def test_the_backup_resumes_after_a_kill_and_a_full_disk(source, tmp_path):
    path, only = tmp_path / "backup", ("--keyspace", "log")
    write(source, "KEYSPACE CREATE log MODE raft SHARDS 2", "RPUSH log:list 1")

    def limit_files():
        resource.setrlimit(resource.RLIMIT_FSIZE, (100000, 100000))

    with Follower(source, path, *only) as follower:
        follower.wait_past(0)
        refused(run("backup", "--server", f"127.0.0.1:{source.port}", "--follow", path),
                "another `sennit backup --follow`")
    write(source, "RPUSH log:list 2", "KEYSPACE ALTER log SHARDS 3", "RPUSH log:list 3")
    time_ms, expected = moment(source), contents(source, "log")
    with Follower(source, path, *only, preexec_fn=limit_files) as follower:
        follower.wait_past(time_ms)
        write(source, ("SET", "log:large", b"x" * 200000))
        assert follower.process.wait(PATIENCE_S) == 1
        assert "cannot write" in follower.output()
    assert os.path.getsize(path / "full-000001" / "segment-00000001") == 100000
    assert run("backup", "--verify", path).returncode == 0
    assert restored(source, path, "log") == expected
    with Follower(source, path, *only) as follower:
        follower.wait_past(moment(source))
    assert len(spans(path)) == 1
    assert restored(source, path, "log") == contents(source, "log")


@pytest.mark.long
def test_full_backups_repeat_and_a_dropped_keyspace_leaves_a_gap(source, tmp_path):
    path = tmp_path / "backup"
    write(source, "KEYSPACE CREATE kept MODE raft", "SET kept:a 1")
    with Follower(source, path, "--full-every", "1s", "--keep", "1s") as follower:
        wait_until(lambda: "full backup 1: deleted" in follower.output(), PATIENCE_S)
        follower.stop()
    assert "gap" not in follower.output() and len(spans(path)) == 1
    assert not any("000001" in name or "partial" in name for name in os.listdir(path))
    assert restored(source, path, "kept") == contents(source, "kept")
    with Follower(source, path) as follower:
        follower.wait_past(moment(source))
        write(source, "KEYSPACE DROP kept")
        wait_until(lambda: "keyspace kept: no longer" in follower.output(), PATIENCE_S)
        wait_until(lambda: len(spans(path)) > 1, PATIENCE_S)
