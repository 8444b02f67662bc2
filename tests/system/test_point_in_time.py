# SPDX-License-Identifier: Apache-2.0
"""Continuous backup and point-in-time restore, with real servers."""
import contextlib
import datetime
import itertools
import json
import os
import random
import re
import resource
import shutil
import signal
import time

import pytest

from cluster import Cluster, run, wait_until
from continuous_backup import (FAR_MS, PATIENCE_S, Follower, contents, flip, halve, moment, names,
                               now_ms, refused, registration, restore, restored, spans, stamp,
                               write)
from load import Workers, fill
from retries import retry_unless
from s3_servers import Reply, S3Proxy, S3Server
from wire import Closed, Error

LIBRARY = "#!lua name={}\nredis.register_function('{}', function() return 1 end)"


def listing(path, *args, **kwargs):
    done = run("backup", "--list", "--json", *args, path, **kwargs)
    retry_unless(done.returncode == 0, done.stderr)
    return json.loads(done.stdout)


def segments_of(path, generation=1):
    return sorted((path / f"full-{generation:06}").glob("segment-*"))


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
        if not states:  # A write in MODE multi or paxos gets its commit time when it is read.
            follower.wait_past(moment(source))
        states.append((moment(source), contents(source, "shop")))
        follower.wait_past(states[-1][0])

    write(source, "KEYSPACE CREATE shop MODE raft SHARDS 3",
          "KEYSPACE CREATE sites MODE multi CONFLICT siblings",
          ("VSET", "sites:both", "", "x"), ("VSET", "sites:both", "", "y"), "SET sites:a early",
          "SET plain 1", "ACL SETUSER clerk on nopass +get",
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
             "RENAME shop:zset shop:{a}zset", ("SET", "shop:more", rng.randbytes(70000)),
             "KEYSPACE CREATE flags MODE paxos", "HSET flags:a on 1",
             "LOCK ACQUIRE shop:lock 600000",
             "ACL SETUSER auditor on nopass +get", ("FUNCTION", "LOAD", LIBRARY.format("a", "a")))
        step("KEYSPACE ALTER shop SHARDS 2", "LMOVE shop:list shop:{b}list RIGHT LEFT",
             "DEL shop:large", "SET sites:a later", "KEYSPACE DROP flags", "ACL DELUSER auditor",
             "FUNCTION DELETE a", ("SET", "shop:more", rng.randbytes(70000)))
        step("KEYSPACE FLUSH shop", "MSET shop:{a}2 1 shop:{b}2 2")
        step("KEYSPACE DROP shop", "KEYSPACE CREATE shop MODE primary ACK async", "SET shop:new 1")
        follower.stop()
    assert len(spans(path)) == 1 and "gap" not in follower.output()
    return path, states


@pytest.mark.slow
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
    assert "locks are not restored" in done.stderr
    assert contents(target, "shop") == states[0][1]
    assert target.ask("MGET", "plain") == [b"2"] and target.ask("GET", "sites:a") == b"late"
    assert target.ask("HGET", "flags:a", "on") == b"1" and target.ask("FCALL", "a", 0) == 1
    assert sorted(target.ask("VGET", "sites:both")[1]) == [b"x", b"y"]
    assert target.ask("XPENDING", "shop:stream", "group")[0] == 1
    assert {b"clerk", b"auditor"} < set(target.ask("ACL", "USERS"))
    assert os.listdir(tmp_path) == []
    files = sorted(path.rglob("*"))
    refused(run("backup", "--server", f"127.0.0.1:{target.port}", "--follow", path),
            "is a backup of cluster")
    assert sorted(path.rglob("*")) == files


def test_bad_times_and_options_are_refused(source, history, tmp_path):
    path, _ = history
    listed = spans(path)
    beside = ("--keyspace", "shop", "--as", "never")
    for time_ms in (listed[0][0] - 1, listed[0][1] + 1):
        refused(restore(source, path, *beside, "--to", stamp(time_ms)), "nearest restorable")
    for text, why in (("2026-01-02T03:04:05", "no zone"), ("2026-02-30T03:04:05Z", "no such"),
                      ("yesterday", "such as"), ("2026-01-02T03:04:05+25:00", "such as")):
        refused(restore(source, path, *beside, "--to", text), why, code=2)
    refused(restore(source, path, "--as", "never"), "one --keyspace", code=2)
    refused(restore(source, path, "--keyspace", "shop", "--as", "a:b"), "invalid --as", code=2)
    refused(restore(source, path, "--keyspace", "absent", "--as", "never"), "no keyspace")
    refused(restore(source, path, "--keyspace", "shop"), "already holds")
    refused(restore(source, path, *beside, "--work-dir", tmp_path / "absent"), "cannot write")
    refused(restore(source, path, *beside, "--keep-ttl", "--continue"), "--overwrite", code=2)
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


def test_a_restore_deletes_the_files_of_a_killed_restore(source, history, tmp_path):
    stale, live = (tmp_path / f"sennit-restore-{pid}.partial" for pid in (2**30, os.getpid()))
    for directory in stale, live:
        directory.mkdir(0o1700)
        (directory / "shard-1.copy").write_text("keys")
    name = next(names)
    done = restore(source, history[0], "--keyspace", "shop", "--as", name, "--work-dir", tmp_path)
    assert done.returncode == 0 and list(tmp_path.iterdir()) == [live], done.stderr
    write(source, f"KEYSPACE DROP {name}")


def lose_tail(file):
    os.truncate(file, os.path.getsize(file) - 10)


@pytest.mark.parametrize("damage", [flip, halve, lose_tail, os.remove])
def test_damage_costs_only_the_times_that_need_the_file(source, history, tmp_path, damage):
    path, states = history
    last = len(segments_of(path)) - 1
    assert last > 3
    for i in (0, last - 1) if damage is os.remove else (0, last - 1, last):
        copy = shutil.copytree(path, tmp_path / str(i))
        file = segments_of(copy)[i]
        damage(file)
        verified = run("backup", "--verify", "--json", copy)
        refused(verified, file.name[:16])
        if i != last - 1 or damage is os.remove:
            refused(restore(source, copy, "--keyspace", "shop", "--as", "never"), file.name[:16],
                    "nothing was restored")
        if i == last - 1:
            assert json.loads(verified.stdout)["spans"][0]["to_ms"] >= states[0][0]
            assert restored(source, copy, "shop", states[0][0]) == states[0][1]
    assert b"never" not in source.ask("KEYSPACE", "LIST")


def test_the_backup_continues_after_a_damaged_last_segment(source, tmp_path):
    path, only = tmp_path / "backup", ("--keyspace", "healed")
    write(source, "KEYSPACE CREATE healed MODE raft")
    for i, damage in enumerate((lose_tail, flip, None)):
        with Follower(source, path, *only) as follower:
            write(source, f"RPUSH healed:list {i}")
            follower.wait_past(moment(source))
            follower.stop()
        if damage is not None:
            damage(segments_of(path)[-1])
            refused(run("backup", "--verify", path), "segment-")
    assert run("backup", "--verify", path).returncode == 0 and len(spans(path)) == 1
    assert restored(source, path, "healed") == contents(source, "healed")


def remove_archive(file):
    os.rename(file.parents[1], file.parents[2] / "removed")


@pytest.mark.slow
@pytest.mark.parametrize("damage", [flip, pytest.param(os.remove, marks=pytest.mark.long),
                                    pytest.param(remove_archive, marks=pytest.mark.long)])
def test_damage_under_a_running_backup_starts_a_full_backup(make_cluster, tmp_path, damage):
    server, path = make_cluster(1)[0], tmp_path / "backup"
    write(server, "KEYSPACE CREATE k MODE raft", ("SET", "k:a", os.urandom(70000)))
    with Follower(server, path, "--segment-size", "64kb", "--verify-every", "1s") as follower:
        follower.wait_past(0)
        wait_until(lambda: len(segments_of(path)) > 1, PATIENCE_S)
        damage(segments_of(path)[0])
        write(server, "SET k:b later")
        wait_until(lambda: "full backup 2: complete" in follower.output(), PATIENCE_S)
        wait_until(lambda: registration(server, path).get(b"warning"), PATIENCE_S)
        wait_until(lambda: (path / "continuous").exists(), PATIENCE_S)
        later_ms = moment(server)
        wait_until(lambda: registration(server, path)[b"time_ms"] >= later_ms, PATIENCE_S)
        follower.stop()
    assert "full backup 1 has a corrupt or missing file" in follower.output()
    assert restored(server, path, "k") == contents(server, "k")


@pytest.mark.long
def test_a_restore_skips_a_corrupt_full_backup_that_ends_after_the_next(make_cluster, tmp_path):
    server, path, copy = make_cluster(1)[0], tmp_path / "backup", tmp_path / "copy"
    write(server, "KEYSPACE CREATE k MODE raft", ("SET", "k:a", os.urandom(70000)))
    with Follower(server, path, "--segment-size", "64kb") as follower:
        follower.wait_past(0)
        wait_until(lambda: len(segments_of(path)) > 1, PATIENCE_S)
        follower.stop()
    # The second full backup is made in a copy, so that the first can continue afterward.
    shutil.copytree(path, copy)
    flip(segments_of(copy)[0])
    with Follower(server, copy) as follower:
        wait_until(lambda: "full backup 2: complete" in follower.output(), PATIENCE_S)
        follower.stop()
    earlier = contents(server, "k")
    write(server, "SET k:b later")
    with Follower(server, path) as follower:
        follower.wait_past(moment(server))
        follower.stop()
    shutil.copytree(copy / "full-000002", path / "full-000002")

    assert restored(server, path, "k") == contents(server, "k")
    flip(segments_of(path)[0])
    assert restored(server, path, "k") == earlier


@pytest.mark.long
def test_a_missing_object_on_s3_starts_a_full_backup(make_cluster, tmp_path):
    server = make_cluster(1)[0]
    write(server, "SET a 1")
    with S3Server() as s3, S3Proxy(s3) as proxy:
        url = s3.url("archive")
        with Follower(server, url, log=tmp_path / "log", env=proxy.env()) as follower:
            wait_until(lambda: "full backup 1: complete" in follower.output(), PATIENCE_S)
            empty = Reply(200, [], b"<ListBucketResult></ListBucketResult>")
            proxy.rule = lambda r: empty if "full-000001" in str(r.query) else None
            wait_until(lambda: "full backup 2: complete" in follower.output(), 2 * PATIENCE_S)
        assert listing(url, env=s3.env())["full_backups"] == 2


@pytest.mark.long
def test_a_backup_that_starts_without_a_leader_waits(make_cluster, tmp_path):
    cluster = make_cluster(3, args=["--request-timeout", "1s"])
    server = cluster[0]

    def count_refusals():
        found = re.search(rb"errorstat_NOLEADER:count=(\d+)", server.ask("INFO", "errorstats"))
        return int(found[1]) if found else 0

    cluster[1].kill9()
    cluster[2].kill9()
    before = count_refusals()
    with Follower(server, tmp_path / "backup") as follower:
        wait_until(lambda: count_refusals() > before + 2 or follower.process.poll(), PATIENCE_S)
        cluster[1].start()
        follower.wait_past(0)


@pytest.mark.long
@pytest.mark.parametrize("days", [0.1, 2])
def test_a_cluster_time_that_was_set_back_is_a_problem(make_cluster, wall_clock, tmp_path, days):
    server, path = make_cluster(0).new_server(), tmp_path / "backup"
    clock = wall_clock(server)
    for seconds in days * 86400, -days * 86400:
        if server.is_running:
            server.terminate()
        clock.jump(int(seconds))
        server.start()
        wait_until(lambda: server.ask("SET", "a", seconds) == "OK")
    with Follower(server, path):
        wait_until(lambda: b"stand still" in registration(server, path).get(b"problem", b""),
                   PATIENCE_S)
        wait_until(lambda: "ahead of the cluster time" in server.log_text(), PATIENCE_S)
        assert "stand still" in run("status", "--server", f"127.0.0.1:{server.port}").stdout


@pytest.mark.slow
def test_adopted_keys_and_swapped_databases_are_restored(make_cluster, tmp_path):
    server, path = make_cluster(1)[0], tmp_path / "backup"
    write(server, "KEYSPACE ALTER default SHARDS 2", "MSET cart:1 a cart:2 b other c",
          ("RPUSH", "cart:list", *range(3000)), "SELECT 1", "SET k one", "SELECT 2", "SET k two")
    with Follower(server, path) as follower:
        follower.wait_past(0)
        write(server, "ZADD loose 1 a", "RENAME loose cart:zset")
        before = moment(server), contents(server, "cart")
        follower.wait_past(before[0])
        follower.process.send_signal(signal.SIGSTOP)  # The streams then arrive in any order.
        write(server, "KEYSPACE CREATE cart MODE raft SHARDS 2 ADOPT", "LPOP cart:list",
              "KEYSPACE FLUSH default", "SET fresh 1", "SWAPDB 1 2")
        adopted = moment(server), contents(server, "cart")
        follower.process.send_signal(signal.SIGCONT)
        follower.wait_past(adopted[0])
        write(server, "KEYSPACE DROP cart")
        wait_until(lambda: server.ask("SET", "cart:2", "again") == "OK")
        follower.wait_past(moment(server))
    assert len(spans(path)) == 1, follower.output()

    target = make_cluster(1)[0]
    assert restore(target, path, "--to", stamp(adopted[0])).returncode == 0
    assert contents(target, "cart") == adopted[1] and b"cart" in target.ask("KEYSPACE", "LIST")
    assert target.ask("MGET", "other", "fresh") == [None, b"1"]
    with target.conn() as c:
        assert c.pipeline([("SELECT", 1), ("GET", "k")])[1] == b"two"
    assert restored(target, path, "cart", adopted[0]) == adopted[1]
    assert len(restored(target, path, "default", before[0])) == len(before[1]) + 1
    assert set(restored(target, path, "default")) == {b":fresh", b":cart:2"}


@pytest.mark.parametrize("is_continuous", [False, True])
def test_keep_ttl_shifts_the_expiry_times_of_keys_and_fields(source, tmp_path, is_continuous):
    path, name, old = tmp_path / "backup", f"ttl{is_continuous:d}", next(names)
    fields = [word for i in range(3) for word in (i, b"x" * 200000)]
    write(source, f"KEYSPACE CREATE {name} MODE raft", f"SET {name}:key 1 PX 100000",
          f"HSET {name}:small a 1 b 2", f"HPEXPIRE {name}:small 200000 FIELDS 1 a",
          ("HSET", f"{name}:large", *fields), f"HPEXPIRE {name}:large 300000 FIELDS 2 0 2",
          f"SET {name}:forever 1")
    with source.conn() as c:
        started_ms = now_ms(c)
    if is_continuous:
        with Follower(source, path, "--keyspace", name) as follower:
            follower.wait_past(0)
            follower.stop()
    else:
        assert run("backup", "--server", f"127.0.0.1:{source.port}", "--keyspace", name,
                   path).returncode == 0
    saved_ms = moment(source)
    restoring_ms = moment(source)
    done = restore(source, path, "--keyspace", name, "--as", old, "--keep-ttl")
    assert done.returncode == 0, done.stderr
    ended_ms = moment(source)

    def expiry_times(keyspace):
        return [source.ask("PEXPIRETIME", f"{keyspace}:key"),
                source.ask("HPEXPIRETIME", f"{keyspace}:small", "FIELDS", 1, "a")[0],
                *source.ask("HPEXPIRETIME", f"{keyspace}:large", "FIELDS", 2, 0, 2)]
    for original_ms, restored_ms in zip(expiry_times(name), expiry_times(old)):
        assert restoring_ms - saved_ms <= restored_ms - original_ms <= ended_ms - started_ms
    assert source.ask("HPEXPIRETIME", f"{old}:large", "FIELDS", 1, 1) == [-1]
    assert source.ask("HGET", f"{old}:large", 2) == b"x" * 200000
    assert source.ask("TTL", f"{old}:forever") == -1


@pytest.mark.parametrize("on_s3", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_replaced_writer_reports_only_restorable_times(make_cluster, tmp_path, on_s3):
    """The successor ends before the replaced writer continues, so it cannot catch up."""
    server = make_cluster(1)[0]
    write(server, "SET key before")
    with S3Server() if on_s3 else contextlib.nullcontext() as s3:
        path, env = (s3.url("archive"), s3.env()) if on_s3 else (tmp_path / "backup", None)

        def start(epoch):
            return Follower(server, path, "--epoch", epoch, log=tmp_path / epoch, env=env)

        with start("1") as old:
            wait_until(lambda: "restorable from" in old.output(), PATIENCE_S)
            old.process.send_signal(signal.SIGSTOP)
            with start("2") as new:
                wait_until(lambda: "restorable from" in new.output(), PATIENCE_S)
                new.stop()
            write(server, "SET key after")
            moment(server)
            old.process.send_signal(signal.SIGCONT)
            assert old.process.wait(2 * PATIENCE_S) == 1 and "has replaced" in old.output()
        times = re.findall(r"restorable (?:from|up to) (\S+)", old.output() + new.output())
        assert len(times) == 4
        times += [stamp(row[row.index(b"time_ms") + 1]) for row in server.ask("BACKUP", "LIST")]
        for to in times:
            name = next(names)
            done = run("restore", "--server", f"127.0.0.1:{server.port}", "--to", to, "--keyspace",
                       "default", "--as", name, path, env=env)
            assert done.returncode == 0, done.stderr
            assert server.ask("GET", f"{name}:key") == b"before"


def test_a_replaced_writer_cannot_damage_the_archive(source, tmp_path):
    path, only = tmp_path / "backup", ("--keyspace", "moved", "--segment-size", "4kb")
    write(source, "KEYSPACE CREATE moved MODE raft")
    with Follower(source, path, *only, "--epoch", "1") as old:
        old.wait_past(0)
        old.process.send_signal(signal.SIGSTOP)
        with Follower(source, path, *only, "--epoch", "2") as new:
            write(source, *[("RPUSH", "moved:list", str(i) * 3000) for i in range(5)])
            new.wait_past(moment(source))
            old.process.send_signal(signal.SIGCONT)
            assert old.process.wait(PATIENCE_S) == 1 and "has replaced" in old.output()
            write(source, "RPUSH moved:list last")
            new.wait_past(moment(source))
    refused(run("backup", "--server", f"127.0.0.1:{source.port}", "--follow", "--epoch", "1", path),
            "epoch 2 has replaced")
    assert run("backup", "--verify", path).returncode == 0 and len(spans(path)) == 1
    assert restored(source, path, "moved") == contents(source, "moved")
    done = restore(source, path, "--continue")
    assert "keyspace default is not restored" in done.stderr, done.stderr
    assert "users are not restored" in done.stderr


def test_keys_with_a_single_write_obey_later_flushes_and_renames(source, tmp_path):
    path, states = tmp_path / "backup", []
    write(source, "KEYSPACE CREATE cold MODE raft SHARDS 2")
    with Follower(source, path, "--keyspace", "cold") as follower:
        follower.wait_past(0)
        for commands in (["MSET cold:a 1 cold:b 2 cold:c 3", f"SET cold:ttl 4 PXAT {FAR_MS}"],
                         ["RPUSH cold:{x}1 a", "SET cold:{x}2 b", "RENAME cold:{x}1 cold:{x}2",
                          f"PEXPIREAT cold:a {FAR_MS}", "DEL cold:b"],
                         ["KEYSPACE FLUSH cold", "SET cold:d 5"]):
            write(source, *commands)
            states.append((moment(source), contents(source, "cold")))
        follower.wait_past(states[-1][0])
    for time_ms, expected in states:
        assert restored(source, path, "cold", time_ms) == expected


@pytest.mark.slow
def test_overwritten_strings_are_restored(source, tmp_path):
    path, rng, states = tmp_path / "backup", random.Random(2), []
    forms = ["SET {} {}"] * 6 + [f"SET {{}} {{}} PXAT {FAR_MS}", "DEL {}", "DEL {}"]

    def change(keys, forms):
        write(source, *(rng.choice(forms).format(f"hot:{rng.choice(keys)}", i) for i in range(100)))

    write(source, "KEYSPACE CREATE hot MODE raft SHARDS 2")
    change(range(10), forms)
    with Follower(source, path, "--keyspace", "hot") as follower:
        follower.wait_past(0)
        for has_flush in False, True, False:
            change(range(40), forms)
            if has_flush:
                write(source, "KEYSPACE FLUSH hot")
            change(range(30, 50), forms * 3 + ["APPEND {} {}", "PERSIST {}"])
            states.append((moment(source), contents(source, "hot")))
        follower.wait_past(states[-1][0])
    for time_ms, expected in states:
        assert restored(source, path, "hot", time_ms) == expected


def test_equal_key_names_in_two_databases_are_restored(make_cluster, tmp_path):
    server, target, path = make_cluster(1)[0], make_cluster(1)[0], tmp_path / "backup"
    with Follower(server, path) as follower:
        follower.wait_past(0)
        write(server, "SET a 1", "SET a 2", "SET b 1", "SELECT 1", "SET a 3", "SET b 2", "DEL b")
        follower.wait_past(moment(server))
    assert restore(target, path).returncode == 0
    with target.conn() as c:
        assert c("MGET", "a", "b") == [b"2", b"1"]
        assert c("SELECT", 1) == "OK" and c("MGET", "a", "b") == [b"3", None]


def test_a_refused_registration_is_printed(make_cluster, tmp_path):
    server = make_cluster(1)[0]
    write(server, *(f"BACKUP REPORT {i} backup 0" for i in range(16)))
    with Follower(server, tmp_path / "backup") as follower:
        wait_until(lambda: "too many registered" in follower.output(), PATIENCE_S)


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
        assert str(path) in str(source.ask("BACKUP", "LIST"))
        refused(run("backup", "--server", f"127.0.0.1:{source.port}", "--follow", path),
                "another `sennit backup --follow`")
    write(source, "RPUSH log:list 2", "KEYSPACE ALTER log SHARDS 3", "RPUSH log:list 3")
    time_ms, expected = moment(source), contents(source, "log")
    with Follower(source, path, *only, preexec_fn=limit_files) as follower:
        follower.wait_past(time_ms)
        write(source, ("SET", "log:large", os.urandom(200000)))
        assert follower.process.wait(PATIENCE_S) == 1
        assert "cannot write" in follower.output()
    assert os.path.getsize(segments_of(path)[-1]) == 100000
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
    assert "full-000001" not in os.listdir(path)
    assert restored(source, path, "kept") == contents(source, "kept")


def check_listed_gaps(server, path, keyspace):
    """The lines of --list cover all times once and in order, and a restore agrees with each end.
    Returns the lines without their times."""
    lines = re.findall(r"^(gap|restorable)(.*?): (\S+) to (\S+)$",
                       run("backup", "--list", path).stdout, re.M)
    last_ms = None
    for kind, without, *ends in lines:
        from_ms, to_ms = (round(datetime.datetime.fromisoformat(end).timestamp() * 1000)
                          for end in ends)
        assert last_ms in (None, from_ms - 1) and from_ms <= to_ms, lines
        for end in ends if kind == "gap" or keyspace in without.split() else ():
            refused(restore(server, path, "--keyspace", keyspace, "--as", "never", "--to", end),
                    "cannot be restored to")
        if last_ms is not None and kind != "gap" and keyspace not in without.split():
            assert restored(server, path, keyspace, from_ms)
        last_ms = to_ms
    return [kind + without for kind, without, *_ in lines]


def test_the_list_shows_each_gap_between_full_backups(make_cluster, tmp_path):
    server, path = make_cluster(1)[0], tmp_path / "backup"
    write(server, "KEYSPACE CREATE k MODE raft", "SET k:a 1")
    for options in (), ("--no-users",), ():  # Other options need a new full backup.
        time_ms = moment(server)
        with Follower(server, path, *options) as follower:
            follower.wait_past(time_ms)
            follower.stop()
    lines = [line for line in check_listed_gaps(server, path, "k") if "without" not in line]
    assert lines == ["restorable", "gap", "restorable", "gap", "restorable"]


@pytest.mark.long
def test_a_backup_that_falls_behind_reports_the_gap(make_cluster, tmp_path):
    server = make_cluster(1, args=("--wal-keep", "64kb", "--wal-keep-max", "64kb",
                                   "--log-bytes-checkpoint", "1mb"))[0]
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
    assert "restorable without lag" in check_listed_gaps(server, path, "lag")
    assert list(restored(server, path, "lag", spans(path)[0][1])) == [b":a"]
    assert restored(server, path, "lag") == contents(server, "lag")


@pytest.mark.long
def test_an_unavailable_shard_costs_only_its_keyspace(make_cluster, tmp_path):
    cluster, path = make_cluster(3, regions=("eu", "us", "ap")), tmp_path / "backup"
    write(cluster[0], "KEYSPACE CREATE orders MODE raft",
          "KEYSPACE CREATE cache MODE primary REGIONS ap:1")
    with Follower(cluster[0], path) as follower:
        follower.wait_past(0)
        cluster[2].kill9()
        cluster.wait_writes(cluster[0], "orders:1")
        time_ms = moment(cluster[0])
        wait_until(lambda: any(s["without"] == ["cache"] and s["to_ms"] > time_ms
                               for s in listing(path)["partial_spans"]), PATIENCE_S, every_s=0.2)
        lines = run("backup", "--list", path).stdout.splitlines()
        assert [line.split(":")[0] for line in lines] == [
            "restorable", "restorable without cache", "newest complete time"]
        assert lines[-1].split()[3] == lines[0].split()[3] and spans(path)[-1][1] < time_ms
        target = make_cluster(1)[0]
        refused(restore(target, path, "--to", stamp(time_ms)), "lacks these keyspaces: cache")
        assert list(restored(target, path, "orders", time_ms)) == [b":1"]
        assert list(restored(target, path, "orders")) == [b":1"]
        wait_until(lambda: "keyspace cache" in str(cluster[0].ask("BACKUP", "LIST")), PATIENCE_S)
        cluster.restart(cluster[2])
        follower.wait_past(time_ms)
    assert len(spans(path)) == 1 and listing(path)["partial_spans"] == []


@pytest.mark.slow
def test_an_unreadable_keyspace_does_not_stop_the_others(make_cluster, tmp_path):
    server, path = make_cluster(1)[0], tmp_path / "backup"
    write(server, "KEYSPACE CREATE open MODE raft", "KEYSPACE CREATE shut MODE raft",
          "ACL SETUSER job on >pw +@all ~open:* ~{open:* ~shut:* ~{shut:*")
    (tmp_path / "password").write_text("pw")
    with Follower(server, path, "--keyspace", "open", "--keyspace", "shut", "--user", "job",
                  "--password-file", tmp_path / "password") as follower:
        follower.wait_past(0)
        write(server, "ACL SETUSER job resetkeys ~open:* ~{open:*")
        wait_until(lambda: "keyspace shut: NOPERM" in str(server.ask("BACKUP", "LIST")), PATIENCE_S)
        write(server, "SET open:1 v", "SET shut:1 v")
        time_ms = moment(server)
        wait_until(lambda: any(s["without"] == ["shut"] and s["to_ms"] > time_ms
                               for s in listing(path)["partial_spans"]), PATIENCE_S, every_s=0.2)
        assert registration(server, path)[b"time_ms"] < time_ms
        assert list(restored(make_cluster(1)[0], path, "open", time_ms)) == [b":1"]
        write(server, "ACL SETUSER job ~shut:* ~{shut:*")
        follower.wait_past(time_ms)
    assert list(restored(make_cluster(1)[0], path, "shut", time_ms)) == [b":1"]


@pytest.mark.long
def test_the_backup_follows_the_new_side_of_a_forced_failover(make_cluster, tmp_path):
    cluster = make_cluster(3, regions=("eu", "us", "ap"), partitions=True)
    path, survivor = tmp_path / "backup", cluster[1]
    write(survivor, "KEYSPACE CREATE home MODE raft REGIONS eu:1,us:1")
    cluster.wait_writes(survivor, "home:before")
    with Follower(cluster[0], path, "--keyspace", "home") as follower:
        follower.wait_past(moment(survivor))
        cluster.isolate(cluster[0])
        wait_until(lambda: run("cluster", "failover", "home", "--region", "us", "--force", "--yes",
                               "--server", f"127.0.0.1:{survivor.port}").returncode == 0,
                   PATIENCE_S, every_s=1)
        cluster.wait_writes(survivor, "home:after")
        follower.wait_past(moment(survivor))
    target = make_cluster(1)[0]
    assert restore(target, path, "--no-regions").returncode == 0
    assert contents(target, "home") == contents(survivor, "home")


@pytest.mark.long
def test_leaderless_changes_during_an_interruption_are_a_gap_of_their_keyspace(source, tmp_path):
    path = tmp_path / "backup"
    write(source, "KEYSPACE CREATE busy MODE multi", "KEYSPACE CREATE idle MODE paxos",
          "SET busy:a 1", "SET idle:a 1")
    with Follower(source, path) as follower:
        follower.wait_past(moment(source))
    write(source, "SET busy:a 2")
    time_ms = moment(source)
    wait_until(lambda: moment(source) > time_ms + 6000)
    with Follower(source, path) as follower:
        follower.wait_past(moment(source))
    assert [s["without"] for s in listing(path)["partial_spans"]] == [["busy"]]
    refused(restore(source, path, "--keyspace", "busy", "--as", "never", "--to", stamp(time_ms)),
            "nearest restorable")
    assert restored(source, path, "idle", time_ms) == contents(source, "idle")
    assert restored(source, path, "busy") == contents(source, "busy")


@pytest.mark.long
@pytest.mark.parametrize("kind", ["rclone", "seaweedfs"])
def test_an_encrypted_backup_on_s3_survives_failing_requests(source, tmp_path, kind):
    for name in "key", "wrong":
        (tmp_path / name).write_text(os.urandom(32).hex())
    server, key = f"127.0.0.1:{source.port}", ("--key-file", tmp_path / "key")
    write(source, f"KEYSPACE CREATE {kind} MODE raft", f"RPUSH {kind}:list 1")
    with S3Server(kind) as s3, S3Proxy(s3) as proxy:
        url, env = s3.url("archive"), s3.env()

        def wait_past(time_ms):
            wait_until(lambda: any(span["to_ms"] >= time_ms
                                   for span in listing(url, *key, env=env)["spans"]),
                       PATIENCE_S, every_s=0.5)

        with Follower(source, url, *key, "--keyspace", kind, log=tmp_path / "log",
                      env=proxy.env()) as follower:
            wait_past(0)
            proxy.rule = lambda _: Reply(403, [], b"")
            write(source, f"RPUSH {kind}:list 2")
            wait_until(lambda: "403" in follower.output(), PATIENCE_S)
            proxy.rule = lambda _: None
            wait_past(moment(source))
            follower.stop()
        assert len(listing(url, *key, env=env)["spans"]) == 1
        objects = s3.keys()
        for command in ("--list",), ("--follow", "--server", server):
            refused(run("backup", *command, "--key-file", tmp_path / "wrong", url, env=env), "key")
        assert s3.keys() == objects
        assert run("backup", "--verify", *key, url, env=env).returncode == 0
        name = next(names)
        done = run("restore", "--server", server, *key, "--keyspace", kind, "--as", name, url,
                   env=env)
        assert done.returncode == 0, done.stderr
        assert source.ask("LRANGE", f"{name}:list", 0, 1) == [b"1", b"2"]


@pytest.mark.long
def test_more_data_than_the_replay_keeps_in_memory(make_cluster, tmp_path):
    server, path = make_cluster(1)[0], tmp_path / "backup"
    write(server, "KEYSPACE CREATE big MODE raft SHARDS 2", ("RPUSH", "big:list", *range(9000)))
    fill(server, 20000, value_bytes=8000, prefix="big:")
    with Follower(server, path, "--keyspace", "big") as follower:
        follower.wait_past(0)
        write(server, "LTRIM big:list 100 -100", "LSET big:list 4000 changed")
        with server.conn(timeout=60) as c:  # Keys that are only set would bypass the store.
            c.pipeline([("PEXPIREAT", key, FAR_MS) for key in c("KEYS", "big:*")])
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


@pytest.mark.parametrize("mode", ["multi", pytest.param("paxos", marks=pytest.mark.long)])
def test_dropping_a_keyspace_without_a_leader_leaves_no_gap(make_cluster, tmp_path, mode):
    server, path = make_cluster(1)[0], tmp_path / "backup"
    write(server, f"KEYSPACE CREATE gone MODE {mode} SHARDS 2", "SET gone:first 1")
    with Follower(server, path) as follower:
        follower.wait_past(0)
        wait_until(lambda: server.ask("BACKUP", "LIST"))
        write(server, "SET gone:last 2", "SET other 3")
        follower.wait_past(moment(server))  # The write gets its commit time when it is read.
        before = moment(server)
        write(server, "KEYSPACE DROP gone")
        follower.wait_past(moment(server))
    assert len(spans(path)) == 1, follower.output()
    assert set(restored(server, path, "gone", before)) == {b":first", b":last"}
