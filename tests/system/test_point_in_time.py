# SPDX-License-Identifier: Apache-2.0
"""Continuous backup and point-in-time restore, with real servers."""
import datetime
import itertools
import json
import os
import random
import resource
import shutil
import struct
import subprocess
import time

import pytest

from cluster import SENNIT, Cluster, run, wait_until
from feed_reader import read_keys
from load import Workers, fill
from peer_wire import xxh3
from wire import Closed, Error

FAR_MS = 4102444800000
PATIENCE_S = 90
names = (f"old{i}" for i in itertools.count())


def stamp(time_ms, hours=0):
    zone = datetime.timezone(datetime.timedelta(hours=hours))
    epoch = datetime.datetime.fromtimestamp(0, zone)
    return (epoch + datetime.timedelta(milliseconds=time_ms)).isoformat(timespec="milliseconds")


def now_ms(c):
    seconds, micros = c("TIME")
    return int(seconds) * 1000 + int(micros) // 1000


def moment(server):
    """Returns a time between the earlier and the later writes, even if the clocks differ."""
    with server.conn() as c:
        time_ms = now_ms(c) + 100
        wait_until(lambda: now_ms(c) > time_ms + 100)
    return time_ms


class Follower:
    """A running `sennit backup --follow`."""

    def __init__(self, server, path, *args, **kwargs):
        self.path, self.log = str(path), f"{path}.log"
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                [SENNIT, "backup", "--server", f"127.0.0.1:{server.port}", "--follow",
                 *args, self.path], stdout=log, stderr=log, **kwargs)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def output(self):
        with open(self.log) as log:
            return log.read()

    def wait_past(self, time_ms):
        """Waits until a time at or after time_ms can be restored."""
        def reached():
            if self.process.poll() is not None:
                pytest.fail(self.output())
            return spans(self.path)[-1][1] >= time_ms
        wait_until(reached, PATIENCE_S, every_s=0.2)

    def stop(self):
        self.process.terminate()
        assert self.process.wait(PATIENCE_S) == 0, self.output()


def spans(path):
    done = run("backup", "--list", "--json", path)
    assert done.returncode == 0, done.stderr
    return [(s["from_ms"], s["to_ms"]) for s in json.loads(done.stdout)["spans"]]


def restore(server, path, *args):
    return run("restore", "--server", f"127.0.0.1:{server.port}", *args, path, timeout=300)


def refused(done, *words, code=1):
    assert done.returncode == code, (done.stdout, done.stderr)
    assert all(word in done.stderr for word in words), done.stderr


def contents(server, keyspace):
    """Returns the keys of a keyspace, without its name."""
    with server.conn(timeout=60) as c:
        keys = read_keys(c, f"{keyspace}:*") | read_keys(c, f"{{{keyspace}:*")
    return {key.replace(keyspace.encode(), b"", 1): value for key, value in keys.items()}


def restored(server, path, keyspace, time_ms=None):
    """Restores a keyspace under a new name, and returns its keys."""
    name = next(names)
    to = () if time_ms is None else ("--to", stamp(time_ms))
    done = restore(server, path, "--keyspace", keyspace, "--as", name, *to)
    assert done.returncode == 0, done.stderr
    found = contents(server, name)
    assert server.ask("KEYSPACE", "DROP", name) == "OK"
    return found


def write(server, *commands):
    with server.conn(timeout=60) as c:
        for command in commands:
            reply = c(*(command.split() if isinstance(command, str) else command))
            assert not isinstance(reply, Error), (command, reply)


@pytest.fixture(scope="module")
def source():
    with Cluster(1) as cluster:
        yield cluster[0]


@pytest.fixture(scope="module")
def history(source, tmp_path_factory):
    """A stopped backup of several segments, and the keys of `shop` at several times."""
    path, states = tmp_path_factory.mktemp("history") / "backup", []
    rng = random.Random(1)

    def step(*commands):
        write(source, *commands)
        states.append((moment(source), contents(source, "shop")))
        follower.wait_past(states[-1][0])

    write(source, "KEYSPACE CREATE shop MODE raft SHARDS 3", "KEYSPACE CREATE sites MODE multi",
          "SET sites:a early", "SET plain 1", "ACL SETUSER clerk on nopass +get",
          "RPUSH shop:list a b c d", "LPOP shop:list", "HSET shop:hash b 1 a 2",
          "ZADD shop:zset 1 a 2 b 3 c", "XADD shop:stream 1-1 f v", "SADD {shop:1}set x y",
          "XGROUP CREATE shop:stream group 0", ("SET", "shop:large", rng.randbytes(1200000)),
          ("RPUSH", "shop:long", *range(5000)))
    with Follower(source, path, "--segment-size", "64kb") as follower:
        follower.wait_past(0)
        step("LINSERT shop:list BEFORE c x", "LSET shop:list 0 first", "HDEL shop:hash b",
             f"HPEXPIREAT shop:hash {FAR_MS} FIELDS 1 a", "ZREMRANGEBYSCORE shop:zset 2 2",
             "XREADGROUP GROUP group reader STREAMS shop:stream >", "LTRIM shop:long 10 -10",
             "SETRANGE shop:large 700000 changed", f"SET shop:ttl 1 PXAT {FAR_MS}",
             "MSET shop:{a}1 1 shop:{b}1 2 shop:{c}1 3 plain 2", "SET sites:a late",
             "RENAME shop:zset shop:{a}zset", ("SET", "shop:more", rng.randbytes(70000)))
        step("KEYSPACE ALTER shop SHARDS 2", "LMOVE shop:list shop:{b}list RIGHT LEFT",
             "DEL shop:large")
        step("KEYSPACE FLUSH shop", "MSET shop:{a}2 1 shop:{b}2 2")
        write(source, "KEYSPACE DROP shop", "KEYSPACE CREATE shop MODE primary ACK async")
        wait_until(lambda: len(spans(path)) > 1 and "no longer" in follower.output(), PATIENCE_S)
        wait_until(lambda: "gap in the backup" in follower.output(), PATIENCE_S)
        write(source, "SET shop:new 1")
        wait_until(lambda: restorable(path, source, follower), PATIENCE_S)
        step("SET shop:new 2")
        follower.stop()
    return str(path), states


def restorable(path, server, follower):
    """Returns whether the backup's newest span has begun."""
    time_ms = moment(server)
    follower.wait_past(time_ms)
    return spans(path)[-1][0] <= time_ms


def test_each_time_is_restored_beside_the_live_keyspace(source, history):
    path, states = history
    live = contents(source, "shop")
    for time_ms, expected in states:
        assert restored(source, path, "shop", time_ms) == expected
    assert restored(source, path, "shop") == live == contents(source, "shop")


def test_a_whole_cluster_is_restored(history, make_cluster, tmp_path):
    path, states = history
    target = make_cluster(1)[0]
    write(target, "KEYSPACE CREATE shop MODE raft SHARDS 5")
    done = restore(target, path, "--to", stamp(states[0][0], hours=-7), "--work-dir", tmp_path)
    assert done.returncode == 0, done.stderr
    assert "keyspace sites is MODE multi, and is restored as of the full backup" in done.stderr
    assert "users are restored as of the full backup" in done.stderr
    assert contents(target, "shop") == states[0][1]
    assert target.ask("MGET", "plain") == [b"2"] and target.ask("GET", "sites:a") == b"early"
    assert target.ask("XPENDING", "shop:stream", "group")[0] == 1
    assert b"clerk" in target.ask("ACL", "USERS")
    assert os.listdir(tmp_path) == []
    refused(run("backup", "--server", f"127.0.0.1:{target.port}", "--follow", path),
            "is a backup of cluster")


def test_bad_times_and_options_are_refused(source, history, tmp_path):
    path, _ = history
    listed = spans(path)
    beside = ("--keyspace", "shop", "--as", "never")
    for time_ms in (listed[0][0] - 1, listed[0][1] + 1, listed[-1][1] + 1):
        refused(restore(source, path, *beside, "--to", stamp(time_ms)), "nearest restorable")
    for text, why in (("2026-01-02T03:04:05", "no zone"), ("2026-02-30T03:04:05Z", "no such"),
                      ("yesterday", "such as"), ("2026-01-02T03:04:05+25:00", "such as")):
        refused(restore(source, path, *beside, "--to", text), why, code=2)
    refused(restore(source, path, "--as", "never"), "one --keyspace", code=2)
    refused(restore(source, path, "--keyspace", "shop", "--as", "a:b"), "invalid --as", code=2)
    refused(restore(source, path, "--keyspace", "absent", "--as", "never"), "no keyspace")
    refused(restore(source, path, "--keyspace", "shop"), "already holds")
    refused(restore(source, path, *beside, "--work-dir", tmp_path / "absent"), "cannot write")
    refused(run("backup", "--keep", "1h", tmp_path), "need --follow", code=2)
    refused(run("backup", "--list", tmp_path), "not a continuous backup")
    (tmp_path / "other").write_text("mine")
    refused(run("backup", "--server", f"127.0.0.1:{source.port}", "--follow", tmp_path),
            "not empty")
    assert b"never" not in source.ask("KEYSPACE", "LIST")


def test_a_user_who_cannot_read_all_keys_is_refused(source, tmp_path):
    write(source, "KEYSPACE CREATE part MODE raft", "ACL SETUSER part on >pw +@all ~part:a*")
    (tmp_path / "password").write_text("pw")
    refused(run("backup", "--server", f"127.0.0.1:{source.port}", "--follow", "--keyspace", "part",
                "--user", "part", "--password-file", tmp_path / "password", tmp_path / "backup"),
            "NOPERM")
    refused(run("backup", "--list", tmp_path / "backup"), "cannot be restored yet")


def flip(file):
    with open(file, "r+b") as f:
        f.seek(os.path.getsize(file) // 3)
        byte = f.read(1)[0]
        f.seek(-1, os.SEEK_CUR)
        f.write(bytes([byte ^ 1]))


def halve(file):
    os.truncate(file, os.path.getsize(file) // 2)


@pytest.mark.parametrize("damage", [flip, halve, os.remove])
def test_damaged_files_are_found_before_any_change(source, history, tmp_path, damage):
    generation = os.path.join(history[0], "full-000001")
    segments = sorted(name for name in os.listdir(generation) if name.startswith("segment-"))
    assert len(segments) > 2
    for i, name in enumerate((segments[0], segments[1], segments[-1], "end", "base/manifest")):
        copy = shutil.copytree(history[0], tmp_path / str(i))
        damage(copy / "full-000001" / name)
        refused(run("backup", "--verify", copy), os.path.basename(name))
        refused(restore(source, copy, "--keyspace", "shop", "--as", "never"),
                os.path.basename(name), "nothing was restored")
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


def test_an_ordinary_backup_is_restored_under_another_name(source, tmp_path):
    write(source, "KEYSPACE CREATE once MODE raft SHARDS 2", "SET {once:1}a 1", "SET bare 1",
          ("RPUSH", "once:list", *range(5000)), ("SET", "once:large", b"x" * 300000))
    path = tmp_path / "backup"
    assert run("backup", "--server", f"127.0.0.1:{source.port}", path).returncode == 0
    assert restored(source, path, "once") == contents(source, "once")
    assert b":bare" in restored(source, path, "default")
    refused(restore(source, path, "--to", stamp(FAR_MS)), "not a continuous backup")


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
def test_full_backups_repeat_without_a_gap_and_old_ones_are_deleted(source, tmp_path):
    path = tmp_path / "backup"
    write(source, "KEYSPACE CREATE kept MODE raft", "SET kept:a 1")
    with Follower(source, path, "--keyspace", "kept", "--full-every", "1s",
                  "--keep", "1s") as follower:
        wait_until(lambda: "full backup 1: deleted" in follower.output(), PATIENCE_S)
        follower.stop()
    assert "gap" not in follower.output() and len(spans(path)) == 1
    assert not any("000001" in name or "partial" in name for name in os.listdir(path))
    assert restored(source, path, "kept") == contents(source, "kept")


@pytest.mark.long
def test_a_backup_that_falls_behind_reports_the_gap(make_cluster, tmp_path):
    server = make_cluster(1, args=("--wal-keep", "64kb", "--log-bytes-checkpoint", "1mb"))[0]
    path = tmp_path / "backup"
    write(server, "KEYSPACE CREATE lag MODE raft", "SET lag:a 1")
    with Follower(server, path) as follower:
        follower.wait_past(0)
    stream = server.ask("KEYSPACE", "FEED", "lag")[0]
    cursor = server.ask("XREAD", "STREAMS", stream, "$")[0][1][0][0]

    def is_gone():
        write(server, *[("SET", f"lag:{i}", os.urandom(1 << 20)) for i in range(4)])
        return isinstance(server.ask("XREAD", "COUNT", 1, "STREAMS", stream, cursor), Error)
    wait_until(is_gone, PATIENCE_S)
    with Follower(server, path) as follower:
        follower.wait_past(moment(server))
        wait_until(lambda: "gap in the backup" in follower.output())
    assert "GONE" in follower.output() and len(spans(path)) == 2
    assert list(restored(server, path, "lag", spans(path)[0][1])) == [b":a"]
    assert restored(server, path, "lag") == contents(server, "lag")


@pytest.mark.long
def test_more_data_than_the_replay_keeps_in_memory(make_cluster, tmp_path):
    server, path = make_cluster(1)[0], tmp_path / "backup"
    write(server, "KEYSPACE CREATE big MODE raft SHARDS 2", ("RPUSH", "big:list", *range(9000)))
    fill(server, 20000, value_bytes=8000, prefix="big:")
    with Follower(server, path, "--keyspace", "big") as follower:
        follower.wait_past(0)
        write(server, "LTRIM big:list 100 -100", "LSET big:list 4000 changed")
        follower.wait_past(moment(server))
    assert restored(server, path, "big") == contents(server, "big")


@pytest.mark.long
def test_transfers_stay_whole_while_leaders_and_the_backup_are_killed(make_cluster, tmp_path):
    cluster, path = make_cluster(3), tmp_path / "backup"
    write(cluster[0], "KEYSPACE CREATE bank MODE raft SHARDS 4")
    cluster.wait_ready()
    numbers, acknowledged = itertools.count(), {}

    def transfer(i):
        while not workers.stopping.is_set():
            n, (a, b) = next(numbers), random.sample(range(8), 2)
            try:
                with cluster[i].conn() as c:
                    started_ms = now_ms(c)
                    reply = c.pipeline([("MULTI",), ("DECR", f"bank:{a}"), ("INCR", f"bank:{b}"),
                                        ("SET", f"bank:done{n}", 1), ("EXEC",)])[-1]
                    if isinstance(reply, list):
                        acknowledged[n] = (started_ms, now_ms(c))
            except (OSError, Closed, ValueError, TypeError):
                time.sleep(0.05)

    def make_progress():
        count = len(acknowledged)
        wait_until(lambda: len(acknowledged) > count + 50, PATIENCE_S)

    workers = Workers(transfer, [(i,) for i in range(3)])
    with workers:
        for victim in cluster[1], cluster[2]:
            with Follower(cluster[0], path) as follower:
                follower.wait_past(0)
                make_progress()
                victim.kill9()
                make_progress()
                cluster.restart(victim)
                follower.wait_past(moment(cluster[0]))
    [(first_ms, last_ms)] = spans(path)
    times = [done for _, done in acknowledged.values() if first_ms <= done <= last_ms]
    skew_ms = 100
    for time_ms in [first_ms, last_ms] + random.sample(times, 6):
        name = next(names)
        done = restore(cluster[0], path, "--keyspace", "bank", "--as", name, "--to", stamp(time_ms))
        assert done.returncode == 0, done.stderr
        balances = cluster[0].ask("MGET", *[f"{name}:{i}" for i in range(8)])
        assert sum(int(balance or 0) for balance in balances) == 0
        keys = set(cluster[0].ask("KEYS", f"{name}:done*"))
        for n, (started_ms, done_ms) in acknowledged.items():
            is_there = f"{name}:done{n}".encode() in keys
            assert is_there or done_ms + skew_ms >= time_ms
            assert not is_there or started_ms - skew_ms < time_ms
