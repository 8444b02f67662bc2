# SPDX-License-Identifier: Apache-2.0
"""Feed readers, backups and standbys across changes of mode and other logical reshardings."""
import itertools
import json
import threading
import time

import pytest

from cluster import SENNIT, is_retryable, run, wait_until
from continuous_backup import Follower, contents, moment, restore, restored, spans, stamp, write
from feed_process import FeedProcess, changes_of
from feed_reader import Model, read_keys
from live_migration import Link, address
from mirror_process import Mirror, fields, kill_mirror_before
from wire import Error, table, text

# From MODE raft, this order of modes makes each of the twelve changes once.
TOUR = ("multi paxos primary multi primary paxos multi raft paxos raft primary raft").split()
ALL_CHANGES = [("MODE", mode) for mode in TOUR] + [
    ("MODE", "multi"), ("SHARDS", 3), ("MODE", "paxos"), ("SHARDS", 1)]
FEW_CHANGES = [("MODE", "multi"), ("MODE", "paxos", "SHARDS", 3), ("MODE", "raft")]
CHANGES = pytest.mark.parametrize("changes", [
    pytest.param(FEW_CHANGES, id="few"),
    pytest.param(ALL_CHANGES, id="all", marks=pytest.mark.long)])


def info(server, name="x"):
    reply = server.ask("KEYSPACE", "INFO", name)
    return {} if isinstance(reply, Error) else fields(reply)


def change(server, *args):
    with server.conn(timeout=120) as c:
        reply = c("KEYSPACE", *args)
    assert reply == "OK" or reply.code == "UNCERTAIN", reply
    wait_until(lambda: "reshard_phase" not in info(server, args[1]), 120)


def create(server, mode="raft"):
    assert server.ask("KEYSPACE", "CREATE", "x", "MODE", mode, "SHARDS", 2) == "OK"
    write_step(server, 0)


def write_step(server, n, name="x"):
    write(server, f"SET {name}:new{n} {n}", f"DEL {name}:new{n - 2}", f"INCR {name}:count",
          f"HSET {name}:hash f{n} {n}", f"RPUSH {name}:list a{n} b{n}", f"LPOP {name}:list",
          f"ZINCRBY {name}:zset 1 m{n % 3}", f"SADD {name}:set {n}", f"SREM {name}:set {n - 1}",
          f"LINSERT {name}:list BEFORE b{n} c{n}", f"HEXPIRE {name}:hash 9000 FIELDS 1 f{n}")


class Writer(threading.Thread):
    """Writes and deletes keys until the end of the `with` block."""

    def __init__(self, server):
        super().__init__()
        self.server, self.stop, self.error = server, threading.Event(), None

    def run(self):
        with self.server.conn(timeout=120) as c:
            for i in itertools.count():
                for reply in (c("SET", f"x:load{i}", i), c("DEL", f"x:load{i - 20}")):
                    if isinstance(reply, Error) and not is_retryable(reply):
                        self.error = reply
                if self.stop.wait(0.005):
                    return

    def __enter__(self):
        self.start()

    def __exit__(self, *_):
        self.stop.set()
        self.join()
        assert self.error is None


def read_to_next(server, stream, cursor):
    """Returns the fields of a stream's remaining entries."""
    entries = []
    while not entries or "next" not in entries[-1]:
        reply = server.ask("XREAD", "BLOCK", 1000, "STREAMS", stream, cursor)
        assert not isinstance(reply, Error), reply
        for cursor, entry in reply[0][1] if reply else []:
            entries.append(table(entry))
    return entries


def first_stream(server):
    return text(server.ask("KEYSPACE", "FEED", "x")[0])


@CHANGES
def test_sennit_feed_follows_the_changes(make_cluster, changes):
    server = make_cluster(3 if changes is ALL_CHANGES else 1)[0]
    create(server)

    def has_all_keys(entries):
        model = Model(strict=False)
        model.apply(changes_of(list(entries)))
        with server.conn() as c:
            return model.contents() == read_keys(c, "x:*")

    with FeedProcess(SENNIT, "feed", "x", "--server", address(server)) as feed:
        feed.wait_snapshots(2)
        for n, options in enumerate(changes, 1):
            with Writer(server):
                change(server, "ALTER", "x", *options)
                write_step(server, n)
            if n % 3 != 2:
                feed.wait_for(has_all_keys, f"the keys after {options}")


def test_a_reader_that_was_away_gets_its_changes_and_then_snapshots(make_cluster):
    server = make_cluster(1)[0]
    assert server.ask("KEYSPACE", "CREATE", "x", "MODE", "raft") == "OK"
    raft = first_stream(server)
    cursor = server.ask("XREAD", "STREAMS", raft, "$")[0][1][0][0]
    write(server, "SET x:k 1", "SET x:k 2")
    change(server, "ALTER", "x", "MODE", "multi")
    multi = first_stream(server)
    multi_cursor = server.ask("XREAD", "STREAMS", multi, "$")[0][1][0][0]
    change(server, "ALTER", "x", "MODE", "paxos")

    entries = read_to_next(server, raft, cursor)
    assert [c["value"] for e in entries for c in json.loads(e["changes"])] == ["1", "2"]
    for form, successor_form in (("", ""), (":raw", ":full"), (":full", ":full")):
        for start in (cursor, "0"):
            successor, = json.loads(read_to_next(server, raft + form, start)[-1]["next"])
            assert (successor["stream"], successor["id"], successor["mode"]) == (
                multi + successor_form, "0", "multi")
    for start in (multi_cursor, "0"):
        entry, = read_to_next(server, multi + ":full", start)
        assert "commit" not in entry and json.loads(entry["next"])[0]["mode"] == "paxos"
    assert server.ask("XREAD", "STREAMS", multi, "$").code == "GONE"
    assert server.ask("XINFO", "STREAM", multi).code == "GONE"
    assert server.ask("XREAD", "STREAMS", multi, "word").code == "ERR"
    assert server.ask("ACL", "SETUSER", "narrow", "on", ">word", "+@all", "~x:a*") == "OK"
    with server.conn() as c:
        assert c("AUTH", "narrow", "word") == "OK"
        assert c("XREAD", "STREAMS", multi + ":full", "0").code == "NOPERM"


@pytest.mark.long
@CHANGES
def test_a_continuous_backup_restores_each_mode(make_cluster, tmp_path, changes):
    server, target = make_cluster(1)[0], make_cluster(1)[0]
    create(server)
    states, path = [], tmp_path / "backup"
    with Follower(server, path) as follower:
        follower.wait_past(moment(server))
        for n, options in enumerate(changes, 1):
            with Writer(server):
                change(server, "ALTER", "x", *options)
            follower.wait_past(moment(server))
            write_step(server, n)
            states.append((moment(server), contents(server, "x"), info(server)["mode"]))
            follower.wait_past(states[-1][0])
        follower.stop()
        problems = [line for line in follower.output().splitlines() if "sennit:" in line]
        assert all("gap in the backup" in line for line in problems), problems
    for i, (time_ms, keys, mode) in enumerate(states):
        done = restore(target, path, "--keyspace", "x", "--as", f"r{i}", "--to", stamp(time_ms))
        assert done.returncode == 0 and "warning" not in done.stderr, done.stderr
        assert (contents(target, f"r{i}"), info(target, f"r{i}")["mode"]) == (keys, mode)
    # The snapshots leave times that cannot be restored, and a restore says so.
    (_, end), (start, _) = spans(path)[:2]
    assert restore(target, path, "--keyspace", "x", "--to", stamp((end + start) // 2)).returncode


@pytest.mark.long
def test_backups_during_changes_are_complete(make_cluster, tmp_path):
    server = make_cluster(3)[0]
    create(server)
    write(server, *(f"SET x:{i} {i}" for i in range(500)))
    keys = contents(server, "x")
    changer = threading.Thread(
        target=lambda: [change(server, "ALTER", "x", *options) for options in ALL_CHANGES])
    changer.start()
    paths = []
    while changer.is_alive():
        path = tmp_path / f"backup{len(paths)}"
        done = run("backup", "--server", address(server), "--keyspace", "x", path, timeout=300)
        assert done.returncode == 0, done.stderr
        paths.append(path)
    target = make_cluster(1)[0]
    for path in paths:
        assert restored(target, path, "x") == keys


def wait_standby(source, target, name="x"):
    def is_equal():
        options = [(i.get("mode"), i.get("shards")) for i in (info(source, name),
                                                              info(target, name))]
        try:
            return options[0] == options[1] and contents(source, name) == contents(target, name)
        except Exception:  # The target's keyspace is being replaced.
            return False
    wait_until(is_equal, 60, "the standby has the source's options and keys", every_s=0.1)


def copy_first_snapshot(source, target):
    """Leaves a standby that can be promoted, which equal keys do not show yet."""
    with Mirror(source, target, "x") as mirror:
        wait_until(lambda: "x: following" in mirror.text, 60)
        wait_standby(source, target)


@pytest.mark.parametrize("selection, changes", [
    ("x", FEW_CHANGES[:1]),
    pytest.param("x", ALL_CHANGES, marks=pytest.mark.long),
    pytest.param("--all", ALL_CHANGES, marks=pytest.mark.long)], ids=["few", "named", "all"])
def test_a_standby_takes_over_the_new_mode(make_cluster, selection, changes):
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    create(source)
    with Mirror(source, target, selection) as mirror:
        wait_standby(source, target)
        for n, options in enumerate(changes, 1):
            with Writer(source):
                change(source, "ALTER", "x", *options)
                write_step(source, n)
            wait_standby(source, target)
        assert run("mirror", "--to", address(target), "--promote").returncode == 0
        assert mirror.wait() == 0 and "warning" not in mirror.text, mirror.text
    assert target.ask("INCR", "x:count") == len(changes) + 2


@pytest.mark.parametrize("step, compares_all", [
    (b"CREATE", False), (b"CREATE", True), (b"RESTORE", True)])
def test_a_standby_serves_its_other_keyspaces_while_it_replaces_one(make_cluster, step,
                                                                    compares_all):
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    write(source, "ACL SETUSER app")
    create(source)
    change(source, "CREATE", "bank", "MODE", "raft")
    keys = ("bank:balance", "balance")
    write(source, "MSET bank:balance 1 balance -1")
    with Mirror(source, target, "--all") as mirror:
        # The keys are readable earlier, but an interrupted first snapshot starts again.
        wait_until(lambda: all(f"{name}: following" in mirror.text
                               for name in ("default", "x", "bank")), 60)
    change(source, "ALTER", "x", "MODE", "multi")
    if compares_all:
        write(source, "KEYSPACE DROP x", "KEYSPACE CREATE x MODE multi")
    write(source, "MSET bank:balance 2 balance -2")
    kill_mirror_before(b"\r\n%s\r\n" % step, source, target, "--all")
    assert target.ask("MGET", *keys) == [b"1", b"-1"]
    with Mirror(source, target, "--all"):
        wait_until(lambda: target.ask("MGET", *keys) == [b"2", b"-2"], 60)


@pytest.mark.parametrize("history", ["kept", "dropped", "created again"])
def test_a_standby_compares_other_keyspaces_only_after_a_drop(make_cluster, history):
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    create(source)
    with Mirror(source, target, "--all") as mirror:
        wait_until(lambda: "default: following" in mirror.text and "x: following" in mirror.text,
                   60)
    change(source, "ALTER", "x", "MODE", "multi")
    if history != "kept":
        write(source, "KEYSPACE DROP x", "SET x:in-default 1")
    if history == "created again":
        write(source, "DEL x:in-default")
        change(source, "CREATE", "x", "MODE", "paxos")
    write(source, "SET x:last 1", "SET last 1")
    with Mirror(source, target, "--all") as mirror:
        wait_until(lambda: target.ask("GET", "last") == b"1", 60)
        wait_standby(source, target)
        assert ("default: copying a snapshot" in mirror.text) == (history != "kept"), mirror.text


@pytest.mark.slow_except("replacement-plain")
@pytest.mark.parametrize("flags", [(), ("--resnapshot",)], ids=["plain", "resnapshot"])
@pytest.mark.parametrize("snapshot", ["first", "replacement"])
def test_a_resharding_during_a_snapshot_spares_the_other_keyspaces(make_cluster, snapshot, flags):
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    create(source, "multi")
    names = ("default", "x") if snapshot == "replacement" else ("default",)
    with Mirror(source, target, *names) as mirror:
        wait_until(lambda: all(f"{name}: following" in mirror.text for name in names), 60)
    change(source, "ALTER", "x", "MODE", "raft", "SHARDS", 1)
    write_step(source, 1)
    stream, = source.ask("KEYSPACE", "FEED", "x")

    def reshard_before_snapshot(data, is_request):
        if is_request and stream in data and info(source)["shards"] == 1:
            change(source, "ALTER", "x", "SHARDS", 3)
            write(source, "SET last 1")
    with Link(source) as link:
        link.watch = reshard_before_snapshot
        with Mirror(link, target, "default", "x", *flags) as mirror:
            wait_until(lambda: mirror.process.poll() or target.ask("GET", "last") == b"1", 60)
            assert "GONE" in mirror.text and "stopped" not in mirror.text, mirror.text
            wait_until(lambda: contents(target, "x") == contents(source, "x"), 60)
            assert "default: copying a snapshot" not in mirror.text, mirror.text


def add_request_ids(server):
    """Stores 6 MB of request ids with their replies in the keyspace a."""
    with server.conn() as c:
        for n in range(0, 30_000, 1000):
            replies = c.pipeline([command for i in range(n, n + 1000) for command in (
                ("CLIENT", "REQUEST", f"{i:060}"), ("GETSET", "a:text", "v" * 120))])
            assert replies[-2:] == ["OK", b"v" * 120]


def add_multi_keys(server):
    change(server, "CREATE", "x", "MODE", "multi")
    for n in range(60):
        assert server.ask("SET", f"x:{n}", "v" * 100_000) == "OK"


@pytest.mark.slow_except("KEYSPACE CREATE new MODE raft-None", "PING-add_multi_keys")
@pytest.mark.parametrize("command, add_other_data", [
    ("KEYSPACE DROP other", None), ("KEYSPACE CREATE new MODE raft", None),
    ("ACL DELUSER app", None), ("ACL DELUSER app", add_request_ids),
    ("PING", add_request_ids), ("PING", add_multi_keys)])
def test_a_comparison_shows_no_partial_transaction(make_cluster, command, add_other_data):
    """The command and a transfer run after the mirror has scanned a, and before it scans b."""
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    names, keys = ("other", "a", "b"), ("a:balance", "b:balance")
    for name in names:
        change(source, "CREATE", name, "MODE", "raft")
    write(source, "ACL SETUSER app", "MSET a:balance 1 b:balance -1")
    with Mirror(source, target, "--all") as mirror:
        wait_until(lambda: all(f"{name}: following" in mirror.text for name in names), 60)
    if add_other_data:
        add_other_data(source)
        write(source, "MSET a:balance 3 b:balance -3")
    late_stream = source.ask("KEYSPACE", "FEED", "b")[0]
    pending, totals = [command], set()

    def write_before_scan(data, is_request):
        if is_request and late_stream in data and pending:
            write(source, pending.pop())
            time.sleep(0.05)  # The transfer must get a later commit time.
            write(source, "MSET a:balance 2 b:balance -2")

    def read_balances(data, is_request):
        totals.add(sum(int(balance or 100) for balance in target.ask("MGET", *keys)))
    with Link(source) as source_link, Link(target) as target_link:
        source_link.watch, target_link.watch = write_before_scan, read_balances
        with Mirror(source_link, target_link, "--all", "--replace"):
            wait_until(lambda: target.ask("MGET", *keys) == [b"2", b"-2"], 60)
    assert totals == {0}


@pytest.mark.slow
def test_a_difference_of_several_journal_pages_is_one_transaction(make_cluster):
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    create(source, "multi")  # Its changes need the journal.
    keys, counts = [f"key{n}" for n in range(300)], set()
    write(source, "SET x:key old", "SET key old")
    with Mirror(source, target, "--all") as mirror:
        wait_until(lambda: mirror.text.count("following") == 2, 60)
    write(source, "SET x:key new")
    assert source.ask("MSET", *[word for key in keys for word in (key, "v" * 10_000)]) == "OK"
    with Link(target) as link:
        link.watch = lambda data, is_request: counts.add(target.ask("EXISTS", *keys))
        with Mirror(source, link, "--all", "--replace"):
            wait_until(lambda: len(keys) in counts, 60)
    assert counts == {0, len(keys)}


def test_a_promoted_standby_knows_the_request_ids_from_before_mode_paxos(make_cluster):
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    create(source)
    requests = [command for n in range(20)
                for command in (("CLIENT", "REQUEST", f"payment-{n}"), ("INCR", f"x:paid{n}"))]
    with source.conn() as c:
        assert c.pipeline(requests) == ["OK", 1] * 20
    change(source, "ALTER", "x", "MODE", "paxos")
    with Mirror(source, target, "--all", "--switch") as mirror:
        assert mirror.wait() == 0
    with target.conn() as c:
        assert c.pipeline(requests) == ["OK", 1] * 20


def test_a_standby_follows_a_resharding_during_a_replacement(make_cluster):
    """The late snapshot of y puts the resharding of x into the journal that replaces x."""
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    create(source, "multi")
    change(source, "CREATE", "y", "MODE", "raft")
    with Mirror(source, target, "x", "y") as mirror:
        wait_until(lambda: "x: following" in mirror.text and "y: following" in mirror.text, 60)
    change(source, "ALTER", "x", "MODE", "raft", "SHARDS", 1)
    change(source, "ALTER", "y", "MODE", "multi")
    late_stream = source.ask("KEYSPACE", "FEED", "y")[0]

    def reshard_before_snapshot(data, is_request):
        if is_request and late_stream in data and info(source)["shards"] == 1:
            time.sleep(0.5)
            change(source, "ALTER", "x", "SHARDS", 3)
    with Link(source) as link:
        link.watch = reshard_before_snapshot
        with Mirror(link, target, "x", "y"):
            wait_until(lambda: info(target).get("shards") == 3, 60)
            wait_standby(source, target)


def test_an_unfinished_resharding_of_a_standby_is_not_the_choice_of_its_operator(make_cluster):
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    create(source)
    copy_first_snapshot(source, target)
    change(source, "ALTER", "x", "SHARDS", 1)
    kill_mirror_before(b"\r\nSHARDS\r\n", source, target, "x")
    assert info(target)["shards"] == 2
    change(source, "ALTER", "x", "MODE", "multi", "SHARDS", 3)
    with Mirror(source, target, "x"):
        wait_until(lambda: info(target).get("mode") == "multi", 60)
        assert info(target)["shards"] == 3


@pytest.mark.long
def test_a_standby_keeps_its_own_options_if_the_new_mode_accepts_them(make_cluster):
    source, target = make_cluster(1)[0], make_cluster(1, args=("--region", "eu"))[0]
    create(source)

    def wait_mode(mode):
        change(source, "ALTER", "x", "MODE", mode, "SHARDS", 3)
        wait_until(lambda: info(target).get("mode") == mode, 60)
        wait_standby(source, target)
        return info(target)["regions"], info(target).get("maxmemory", 0)

    with Mirror(source, target, "x") as mirror:
        wait_standby(source, target)
        change(target, "ALTER", "default", "REGIONS", "eu:1")
        change(target, "ALTER", "x", "REGIONS", "eu:1", "MAXMEMORY", 1 << 30)
        assert wait_mode("multi") == ("eu:1", 1 << 30) and "warning" not in mirror.text
        assert wait_mode("paxos") == ("eu:1", 0)
        assert "keeps only a part of its own options" in mirror.text


@pytest.mark.long
def test_all_readers_keep_a_stream_and_its_group(make_cluster, tmp_path):
    source, target, empty = (make_cluster(1)[0] for _ in range(3))
    create(source)
    write(source, "XGROUP CREATE x:jobs g 0 MKSTREAM")

    def has_all_keys(entries):
        model = Model(strict=False)
        model.apply(changes_of(list(entries)))
        with source.conn() as c:
            return model.contents() == read_keys(c, "x:*")

    def pending(server):
        return server.ask("XPENDING", "x:jobs", "g")

    with Follower(source, tmp_path / "backup") as follower, Mirror(source, target, "x"), \
            FeedProcess(SENNIT, "feed", "x", "--server", address(source)) as feed:
        for n, options in enumerate([("MODE", "multi"), ("SHARDS", 3), ("MODE", "raft"),
                                     ("MODE", "multi")]):
            write(source, f"XADD x:jobs * n {n}", f"XADD x:jobs MAXLEN 5 * m {n}",
                  "XREADGROUP GROUP g c COUNT 1 STREAMS x:jobs >")
            change(source, "ALTER", "x", *options)
            write(source, f"XADD x:jobs * after {n}")
            feed.wait_for(has_all_keys, f"the keys after {options}")
            wait_standby(source, target)
            wait_until(lambda: pending(target) == pending(source))
        follower.wait_past(moment(source))
    done = restore(empty, tmp_path / "backup")
    assert done.returncode == 0, done.stderr
    assert contents(empty, "x") == contents(source, "x") and pending(empty) == pending(source)


@pytest.mark.long
@pytest.mark.parametrize("finisher", ["mirror", "promotion"])
@pytest.mark.parametrize("old, new, piece", [
    ("raft", "multi", b"\r\nCREATE\r\n"), ("raft", "paxos", b"\r\nCLAIM\r\n"),
    ("multi", "raft", b"\r\nCREATE\r\n"), ("multi", "raft", b"\r\nAPPLY\r\n"),
    ("paxos", "multi", b"\r\nDROP\r\n")])
def test_an_interrupted_replacement_is_finished(make_cluster, old, new, piece, finisher):
    source, target = make_cluster(1)[0], make_cluster(1, args=("--region", "eu"))[0]
    create(source, old)
    copy_first_snapshot(source, target)
    for name in ("default", "x"):
        change(target, "ALTER", name, "REGIONS", "eu:1")
    change(source, "ALTER", "x", "MODE", new)
    write_step(source, 1)
    kill_mirror_before(piece, source, target, "x")
    if finisher == "promotion":
        done = run("mirror", "--to", address(target), "--promote", timeout=120)
        assert done.returncode == 0, done.stderr
        assert contents(target, "x") == contents(source, "x")
    else:
        with Mirror(source, target, "x"):
            write_step(source, 2)
            wait_standby(source, target)
    assert (info(target)["mode"], info(target)["regions"]) == (new, "eu:1")


@pytest.mark.long
def test_a_promotion_never_skips_a_replaced_keyspace(make_cluster):
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    create(source)
    copy_first_snapshot(source, target)
    change(source, "ALTER", "x", "MODE", "multi")
    kill_mirror_before(b"\r\nCREATE\r\n", source, target, "x")
    wait_until(lambda: target.ask("SET", "x:in-the-way", 1) == "OK")
    promote = ("mirror", "--to", address(target), "--promote")
    done = run(*promote, timeout=120)
    assert done.returncode == 1 and "ADOPT" in done.stderr, done.stderr
    wait_until(lambda: target.ask("DEL", "x:in-the-way") == 1)
    assert run(*promote, timeout=120).returncode == 0
    assert contents(target, "x") == contents(source, "x")


@pytest.mark.long
@pytest.mark.parametrize("mode", ["multi", "paxos"])
def test_backups_and_standbys_follow_an_adoption(make_cluster, tmp_path, mode):
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    write_step(source, 0)
    write_step(source, 0, "left")
    with Follower(source, tmp_path / "backup") as follower, Mirror(source, target, "--all"):
        follower.wait_past(moment(source))
        wait_until(lambda: target.ask("GET", "x:count") == b"1", 60)
        with Writer(source):
            change(source, "CREATE", "x", "MODE", mode, "SHARDS", 2, "ADOPT")
            write_step(source, 1)
        wait_standby(source, target)
        follower.wait_past(moment(source))
    assert target.ask("DBSIZE") == source.ask("DBSIZE")
    empty = make_cluster(1)[0]
    assert restore(empty, tmp_path / "backup").returncode == 0
    for name in ("x", "left"):
        assert contents(empty, name) == contents(source, name)
    assert info(empty)["mode"] == mode


@pytest.mark.long
@pytest.mark.parametrize("old, new", [("multi", "raft"), ("paxos", "multi"), ("multi", "multi")])
def test_a_backup_follows_an_adoption_from_default_without_a_leader(make_cluster, tmp_path, old,
                                                                    new):
    source, empty = make_cluster(1)[0], make_cluster(1)[0]
    change(source, "ALTER", "default", "MODE", old)
    write_step(source, 0)
    write_step(source, 0, "left")
    with Follower(source, tmp_path / "backup") as follower:
        follower.wait_past(moment(source))
        with Writer(source):
            change(source, "CREATE", "x", "MODE", new, "SHARDS", 2, "ADOPT")
            write_step(source, 1)
            write_step(source, 1, "left")
        follower.wait_past(moment(source) + 1000)
    done = restore(empty, tmp_path / "backup")
    assert done.returncode == 0, done.stderr
    for name in ("x", "left"):
        assert contents(empty, name) == contents(source, name)
    assert (info(empty)["mode"], empty.ask("DBSIZE")) == (new, source.ask("DBSIZE"))


@pytest.mark.long
def test_default_without_a_leader_is_restored_but_has_no_standby(make_cluster, tmp_path):
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    write_step(source, 0)
    with Follower(source, tmp_path / "backup") as follower, Mirror(source, target, "--all") as m:
        follower.wait_past(moment(source))
        wait_until(lambda: target.ask("GET", "x:count") == b"1", 60)
        change(source, "ALTER", "default", "MODE", "multi")
        write_step(source, 1)
        follower.wait_past(moment(source))
        assert m.wait() == 1 and "needs keyspace default in MODE raft or primary" in m.text
    assert target.ask("GET", "x:count") == b"1"
    empty = make_cluster(1)[0]
    done = restore(empty, tmp_path / "backup")
    assert done.returncode == 0, done.stderr
    assert contents(empty, "x") == contents(source, "x")
    assert info(empty, "default")["mode"] == "multi"


@pytest.mark.long
@pytest.mark.parametrize("phase", ["copying", "sealing", "cleaning"])
@pytest.mark.parametrize("old, new", [("raft", "multi"), ("multi", "paxos"), ("paxos", "raft")])
def test_recover_during_a_change_keeps_the_keys(make_cluster, old, new, phase):
    cluster = make_cluster(3, args=("--transfer-rate", "20000") if phase == "copying" else ())
    survivor = cluster[1]
    create(survivor, old)
    write(survivor, *(f"SET x:{i} {'v' * 500}" for i in range(400)))
    cluster.wait_equal_digests("x")
    keys = contents(survivor, "x")
    with cluster[0].conn() as c, survivor.conn() as watcher:
        c.send("KEYSPACE", "ALTER", "x", "MODE", new)

        def has_reached_phase():
            state = fields(watcher("KEYSPACE", "INFO", "x"))
            return state.get("reshard_phase") == phase or state["mode"] == new
        wait_until(has_reached_phase, 60, every_s=0)
        for server in cluster.servers:
            server.kill9()
    done = run("recover", "--data", survivor.data, "--yes")
    assert done.returncode == 0, done.stderr
    cluster.restart(survivor)
    cluster.wait_writes(survivor, "x:probe")
    wait_until(lambda: "reshard_phase" not in info(survivor), 60)
    assert survivor.ask("DEL", "x:probe") == 1 and contents(survivor, "x") == keys
    change(survivor, "ALTER", "x", "MODE", old if info(survivor)["mode"] == new else new)
    assert contents(survivor, "x") == keys
