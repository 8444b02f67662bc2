# SPDX-License-Identifier: Apache-2.0
"""KEYSPACE FEED ... PREFIX, `sennit feed --prefix` and `sennit mirror --prefix`."""
import itertools
import json
import os
import threading

import pytest

import releases
from cluster import SENNIT, Cluster, run, wait_until
from feed_process import FeedProcess, changes_of
from feed_reader import Model, Stream, checked, read_keys
from live_migration import Link, address
from mirror_process import Mirror, fields, run_mirror

MODES = ["raft", "primary", "multi", "paxos"]
SECRET = b"s3cr3t"  # In the names, values and replies of all keys outside the prefixes.
numbers = itertools.count()


@pytest.fixture(scope="module")
def target():
    with Cluster(1) as cluster:
        yield cluster[0]


def create(cluster, mode="raft", shards=1):
    name = f"k{next(numbers)}"
    options = ["ACK", "async"] if mode == "primary" else []
    assert cluster[0].ask("KEYSPACE", "CREATE", name, "MODE", mode, "SHARDS", shards,
                          *options) == "OK"
    cluster.wait_ready()
    return name


def execute(server, *commands, mode="raft"):
    """Leaves out the commands on streams in MODE paxos, which has none."""
    with server.conn() as c:
        for reply in c.pipeline([command for command in commands
                                 if mode != "paxos" or "stream" not in str(command[1])]):
            checked(reply)


def all_types(prefix, value=b"v"):
    """Returns the commands that create one key of each type, whose names end with their type."""
    return [("SET", f"{prefix}string", value), ("SADD", f"{prefix}set", value, "b"),
            ("HSET", f"{prefix}hash", "f", value, "g", 2), ("RPUSH", f"{prefix}list", value, "b"),
            ("HPEXPIRE", f"{prefix}hash", 10**8, "FIELDS", 1, "g"),
            ("PEXPIRE", f"{prefix}list", 10**8), ("ZADD", f"{prefix}zset", 1.5, value),
            ("XADD", f"{prefix}stream", "1-1", "f", value),
            ("JSON.SET", f"{prefix}json", "$", b'{"a":["%s"]}' % value),
            ("SET", f"{prefix}long", value), ("SETRANGE", f"{prefix}long", 200_000, value)]


TYPES = ["string", "set", "hash", "list", "zset", "stream", "json", "long"]


def rename_all(old, new):
    return [("RENAME", old + kind, new + kind) for kind in TYPES]


def keys_with(server, *prefixes):
    """Reads the keys with ordinary commands."""
    with server.conn() as c:
        return {key: value for key, value in read_keys(c, prefixes[0].split(":")[0] + ":*").items()
                if key.startswith(tuple(map(os.fsencode, prefixes)))}


class PrefixReader:
    def __init__(self, c, keyspace, *prefixes, mode="raft"):
        words = [word for prefix in prefixes for word in ("PREFIX", os.fsencode(prefix))]
        self.model = Model(strict=mode in ("raft", "primary"))
        self.streams = [Stream(c, name, "0", self.model)
                        for name in checked(c("KEYSPACE", "FEED", keyspace, *words))]

    def catch_up(self):
        return [entry for stream in self.streams for _, entry in stream.catch_up()]


class Tap(Link):
    """Records what the server sends."""

    def __init__(self, server):
        super().__init__(server)
        self.received = bytearray()
        self.watch = lambda data, is_request: None if is_request else self.received.extend(data)


def flags(*prefixes):
    return [word for prefix in prefixes for word in ("--prefix", prefix)]


def wait_copied(source, target, *prefixes):
    everything = prefixes[0].split(":")[0]
    wait_until(lambda: keys_with(target, everything) == keys_with(source, *prefixes), 90,
               "the target has exactly the keys with the prefixes", 0.1)


# ---- XREAD ----

def test_the_names_carry_the_prefixes(one):
    s, k = one[0], create(one)
    plain, = s.ask("KEYSPACE", "FEED", k)
    name, = s.ask("KEYSPACE", "FEED", k, "PREFIX", "b", "prefix", b"\0\xff", "PREFIX", "bc")
    assert name == plain + b":prefix=00ff,62"
    for words in (["PREFIX"], ["PREFIXES", "a"], ["PREFIX", "a", "b"]):
        assert s.ask("KEYSPACE", "FEED", k, *words) == "ERR syntax error"
    for words in (["PREFIX", ""], ["PREFIX", "a"] * 65, ["PREFIX", "a" * 2049]):
        assert "invalid feed prefixes" in s.ask("KEYSPACE", "FEED", k, *words)
    longest, = s.ask("KEYSPACE", "FEED", k, *(w for i in range(64) for w in ("PREFIX", f"{i:32}")))
    assert s.ask("XREAD", "STREAMS", longest, "0")[0][0] == longest
    for text in (b"", b"6", b"62,", b"6G", b"62:"):  # These are names of ordinary keys.
        assert s.ask("XREAD", "STREAMS", plain + b":prefix=" + text, "0") is None


@pytest.mark.parametrize("mode", MODES)
def test_a_reader_has_exactly_the_keys_with_its_prefixes(one, mode):
    s, k = one[0], create(one, mode, 2)
    inside, outside, binary = f"{k}:{{t}}in:", f"{k}:{{t}}out:", f"{k}:\0\udcff"
    execute(s, *all_types(inside + "old"), *all_types(outside), *all_types(outside + "hot"),
            ("SET", os.fsencode(binary) + b"1", 1), ("SET", f"{k}:\0", 1), mode=mode)
    with s.conn() as c:
        reader = PrefixReader(c, k, inside, binary, mode=mode)
        for commands in ([], rename_all(outside, inside), rename_all(inside + "old", outside),
                         rename_all(outside + "hot", inside) + all_types(inside + "x") + [
                             ("RPUSH", inside + "list", "c"), ("DEL", inside + "set"),
                             ("RENAME", inside + "zset", inside + "moved"),
                             ("JSON.ARRAPPEND", inside + "json", "$.a", 1),
                             ("APPEND", inside + "long", "tail")],
                         [("KEYSPACE", "FLUSH", k)]):
            execute(s, *commands, mode=mode)
            reader.catch_up()
            assert reader.model.contents() == keys_with(s, inside, binary)


def test_an_entry_is_merged_only_if_the_renamed_key_has_changed(one):
    s, k = one[0], create(one)
    inside = f"{k}:in:"
    with s.conn() as c:
        reader = PrefixReader(c, k, inside)
        reader.catch_up()
        for command in (("SADD", f"{k}:a", 1), ("RENAME", f"{k}:a", inside + "a"),
                        ("SADD", f"{k}:b", 1), ("RENAME", f"{k}:b", inside + "b"),
                        ("SET", inside + "c", 1), ("SADD", inside + "b", 2),
                        ("SET", inside + "d", 1)):
            checked(c(*command))  # Pipelined commands would share a log entry.
        assert [("merged" in e, "".join(change["key"][-1] for change in e["changes"]))
                for e in reader.catch_up() if e["changes"]] == [
                    (False, "a"), (True, "cbb"), (False, "d")]


@pytest.mark.parametrize("mode", MODES)
def test_other_keys_advance_the_cursor_without_waking_a_blocked_reader_each_time(one, mode):
    s, k = one[0], create(one, mode)
    with s.conn() as c, s.conn() as writer:
        stream, = PrefixReader(c, k, f"{k}:in:", mode=mode).streams
        stream.catch_up()
        cursors = {stream.cursor}
        assert writer("SET", f"{k}:out", 0) == "OK"
        assert [e["changes"] for _, e in stream.read()] == [[]]
        cursors.add(stream.cursor)
        assert writer("SET", f"{k}:out", 1) == "OK"
        assert [e["changes"] for _, e in stream.read(block_ms=0)] == [[]]
        cursors.add(stream.cursor)
        assert len(cursors) == 3
        # Only the end of its wait, which takes a second, returns an entry without changes.
        assert writer("SET", f"{k}:out", 2) == "OK"
        before = c("TIME")
        assert [e["changes"] for _, e in stream.read(block_ms=0)] == [[]]
        assert sum((int(b) - int(a)) * unit
                   for a, b, unit in zip(before, c("TIME"), (1, 1e-6))) > 0.9
        assert writer.pipeline([("SET", f"{k}:out", 3), ("SET", f"{k}:in:1", 1)]) == ["OK"] * 2
        stream.catch_up()
        assert stream.model.contents() == keys_with(s, f"{k}:in:")


# ---- sennit feed ----

def once(server, keyspace, *options, code=0):
    done = run("feed", keyspace, "--server", address(server), "--once", *options, timeout=120)
    assert done.returncode == code, done.stderr
    return done.stderr if code else changes_of(map(json.loads, done.stdout.splitlines()))


def test_a_cursor_file_keeps_its_prefixes_through_reshardings(one, tmp_path):
    s, k = one[0], create(one)
    a, b, file = f"{k}:a", f"{k}:\udcff", ["--cursor-file", tmp_path / "pos"]
    model = Model()

    def write(n):
        execute(s, *[("SET", os.fsencode(f"{p}{n}{i}"), n) for p in (a, b, f"{k}:c")
                     for i in range(9)])

    def reshard(shards):
        assert run("keyspace", "alter", k, "SHARDS", shards, "--server", address(s),
                   timeout=120).returncode == 0

    write(0)
    model.apply(once(s, k, *file, *flags(a, b)))
    for other in ([], [a], [a, b, f"{k}:c"]):
        assert "other --prefix options" in once(s, k, *file, *flags(*other), code=1)
    reshard(2)
    write(1)
    changes = once(s, k, *file, *flags(b, a))
    assert {change["op"] for change in changes} == {"put"}
    model.apply(changes)
    assert model.contents() == keys_with(s, a, b)
    # The old shard no longer has the value, so the tool takes a new snapshot by itself.
    execute(s, ("SADD", f"{k}:c{{t}}", 1), ("RENAME", f"{k}:c{{t}}", a + "{t}"))
    reshard(1)
    model.apply(once(s, k, *file, *flags(a, b)))
    assert model.contents() == keys_with(s, a, b)


# ---- sennit mirror ----

@pytest.mark.parametrize("mode", MODES)
def test_no_byte_of_another_key_reaches_the_tools(one, target, mode):
    s, k = one[0], create(one, mode, 2)
    inside, hidden = f"{k}:{{t}}in:", f"{k}:{{t}}{SECRET.decode()}"

    def write(n):
        execute(s, *all_types(f"{inside}{n}"), *all_types(f"{hidden}{n}", SECRET),
                *all_types(f"{hidden}tmp"), *rename_all(f"{hidden}tmp", f"{inside}new{n}"),
                ("RPUSH", f"{inside}new{n}list", "later"), ("RENAME", f"{inside}{n}set", hidden),
                ("CLIENT", "REQUEST", f"id{n}"), ("GETSET", f"{hidden}{n}string", SECRET),
                *[("LOCK", "ACQUIRE", f"{hidden}lock{n}", 10**6)] * (mode == "raft"), mode=mode)

    write(0)
    with Tap(s) as tap, Mirror(tap, target, k, *flags(inside)) as mirror, \
            FeedProcess(SENNIT, "feed", k, "--server", address(tap), *flags(inside)) as feed:
        feed.wait_snapshots(2)
        mirror.wait_for("following the source")
        write(1)
        execute(s, ("SET", inside + "end", "the last write"))
        feed.wait_value(inside + "end", "the last write")
        wait_copied(s, target, inside)
        assert mirror.text.count("snapshot") == 1, mirror.text
        assert "no key differs" in run_mirror(tap, target, k, "--compare", *flags(inside), code=0)
        assert tap.received.count(b"the last write") >= 2 and SECRET not in tap.received
        execute(s, ("KEYSPACE", "FLUSH", k), ("SET", inside + "after", 1))
        wait_copied(s, target, inside)


def test_the_tools_refuse_prefixes_that_no_key_can_have(one, target):
    s, k = one[0], create(one)
    execute(s, ("SET", f"{k}:eu:1", 1))
    for prefix in ("eu:", k + "x"):
        assert f"start the prefix with '{k}:'" in once(s, k, *flags(prefix), code=1)
        for other in ([], ["--compare"]):
            assert "no --prefix can match" in run_mirror(s, target, k, *flags(prefix), *other,
                                                         code=1)
    for prefix in (k[:1], k, f"{k}:e"):
        assert f"{k}:eu:1" in str(once(s, k, *flags("{" + k, prefix)))


def test_the_tools_refuse_prefixes_of_another_keyspace_for_default(one, target):
    s, k = one[0], create(one)
    for prefix in (f"{k}:eu:", f"{{{k}:"):
        assert f"belong to keyspace '{k}'" in once(s, "default", *flags(prefix), code=1)
    for other in ([], ["--compare"]):
        assert "no --prefix can match" in run_mirror(s, target, "default", *flags(f"{k}:eu:"),
                                                     *other, code=1)
    for prefixes in ([k], ["default:"], [f"{k}:eu:", "nothing:"]):
        once(s, "default", *flags(*prefixes))


def test_readers_of_default_resume_after_their_keys_are_adopted(make_cluster, tmp_path):
    s, target = make_cluster(1)[0], make_cluster(1)[0]
    words, cursor = ["default", *flags("cfg:eu:")], ["--cursor-file", tmp_path / "cursor"]
    execute(s, ("SET", "cfg:eu:1", "first"))
    once(s, *words, *cursor)
    with Mirror(s, target, *words) as mirror:
        mirror.wait_for("following the source")
    execute(s, ("KEYSPACE", "CREATE", "cfg", "MODE", "raft", "ADOPT"))
    execute(s, ("SET", "cfg:eu:1", "second"))
    once(s, *words, *cursor)
    with Mirror(s, target, *words):
        wait_until(lambda: target.ask("GET", "cfg:eu:1") == b"second", 60)


@pytest.mark.slow
def test_a_comparison_of_default_includes_adopted_keys(make_cluster):
    s, target = make_cluster(1)[0], make_cluster(1)[0]
    words = ["default", *flags("cfg:eu:")]
    execute(s, ("SET", "cfg:eu:1", "first"))
    with Mirror(s, target, *words):
        wait_until(lambda: target.ask("GET", "cfg:eu:1") == b"first", 60)
        execute(s, ("KEYSPACE", "CREATE", "cfg", "MODE", "raft", "ADOPT"))
        execute(s, ("SET", "cfg:eu:1", "second"))
        wait_until(lambda: target.ask("GET", "cfg:eu:1") == b"second", 60)
        assert "cfg: no key differs" in run_mirror(s, target, *words, "--compare", code=0)
    execute(s, ("SET", "cfg:eu:1", "third"))
    assert "has another value" in run_mirror(s, target, *words, "--compare", "--timeout", "1s",
                                             code=1)


@pytest.mark.slow
def test_a_partial_copy_keeps_its_prefixes_and_is_no_standby(one, make_cluster):
    s, k, target = one[0], create(one), make_cluster(1)[0]
    a, b = f"{k}:a", f"{k}:b"
    execute(s, *all_types(a), *all_types(b))
    with Mirror(s, target, k, *flags(a)) as mirror:
        mirror.wait_for("following the source")
        wait_until(lambda: any(fields(row)["name"].startswith(f"part of {k} ")
                               for row in s.ask("BACKUP", "LIST")), 60)
        assert "missing in the target" in run_mirror(s, target, k, "--compare", code=1)
    for other in ([], flags(b), flags(a, b), ["--switch"], ["--resnapshot"]):
        assert "other prefixes" in run_mirror(s, target, k, *other, code=1)
    for words in ([k, "--switch"], ["--all"], [k, "--promote"]):
        assert "no standby" in run_mirror(s, target, *words, *flags(a), code=2)
    promote = ["mirror", "--to", address(target), "--promote"]
    assert "no standby" in run(*promote).stderr
    assert keys_with(target, k) == keys_with(s, a)
    with Mirror(s, target, k, "--replace", *flags(b)):
        wait_copied(s, target, b)
    # The old shard no longer has the value, so the mirror takes a new snapshot by itself.
    execute(s, ("RENAME", a + "hash", b + "renamed"))
    assert run("keyspace", "alter", k, "SHARDS", 2, "--server", address(s),
               timeout=120).returncode == 0
    with Mirror(s, target, k, *flags(b)):
        wait_copied(s, target, b)
    assert "only the keys of --prefix" in run(*promote, k).stdout
    assert target.ask("SET", a, 1) == "OK"


def test_transactions_stay_atomic_while_keys_are_renamed_in(one, target):
    s, k = one[0], create(one, shards=2)
    here, there, tmp = f"{k}:in{{a}}", f"{k}:in{{b}}", f"{k}:tmp{{a}}"
    execute(s, ("HSET", here, "n", 0), ("HSET", there, "n", 0))
    stop, seen = threading.Event(), set()

    def write():
        with s.conn() as c:
            for n in itertools.takewhile(lambda _: not stop.is_set(), itertools.count(1)):
                if n % 5 == 0:
                    c.pipeline([("COPY", here, tmp), ("RENAME", tmp, here)])
                c.transaction(("HSET", here, "n", n), ("HSET", there, "n", n), ("SET", k + ":x", n))

    def has_advanced():
        with target.conn() as c:
            values = c.transaction(("HGET", here, "n"), ("HGET", there, "n"))
        seen.add(tuple(values))
        return len(seen) >= 10

    with Mirror(s, target, k, *flags(f"{k}:in")) as mirror:
        mirror.wait_for("following the source")
        writer = threading.Thread(target=write)
        writer.start()
        try:
            wait_until(has_advanced, 90, "the mirror advances", 0.005)
        finally:
            stop.set()
            writer.join()
        assert all(first == second for first, second in seen), seen
        wait_copied(s, target, f"{k}:in")
        assert mirror.text.count("snapshot") == 1, mirror.text


@pytest.mark.slow
def test_tls_users_and_a_killed_leader(make_cluster, tmp_path):
    source, target = make_cluster(3, tls=True), make_cluster(1)[0]
    k = create(source)
    inside, leader = f"{k}:in:", source.wait_leader(k)
    s = source.others(leader)[0]
    for user, keys in ("mirror", "%R~*"), ("feed", f"%R~{inside}[0n]*"):
        assert s.ask("ACL", "SETUSER", user, "on", ">pw", keys, "+@read", "+keyspace|info",
                     "+cluster|nodes") == "OK"
    source.wait_metadata()
    (password := tmp_path / "password").write_text("pw")
    execute(s, *all_types(inside + "0"), *all_types(inside + "1"), *all_types(f"{k}:out"))
    with Mirror(leader, target, k, *flags(inside), "--from-user", "mirror", "--from-password-file",
                password, "--from-cacert", s.tls_files["cacert"]) as mirror, \
            FeedProcess(SENNIT, "feed", k, "--server", address(leader), *s.tls_cli_flags, "--user",
                        "feed", "--password-file", password, *flags(inside)) as feed:
        feed.wait_snapshots(1)
        mirror.wait_for("following the source")
        leader.kill9()
        source.wait_writes(s, f"{k}:ready", 60)
        execute(s, *rename_all(f"{k}:out", inside + "new"), ("SET", inside + "0end", "end"))
        feed.wait_value(inside + "0end", "end")
        wait_copied(s, target, inside)
        model = Model()
        model.apply(changes_of(feed.entries))
        assert model.contents() == keys_with(s, inside + "0", inside + "new")


@pytest.mark.slow
def test_prefixes_need_feature_level_6(one, make_cluster):
    old = make_cluster(1, binary=releases.level_5())
    k = create(one)
    assert "target: cannot use --prefix" in run_mirror(one[0], old[0], k, *flags(k), code=1)
    old.binary = SENNIT
    new = old.add()
    assert "not available until all servers" in new.ask("KEYSPACE", "FEED", "default", "PREFIX", 1)
    name, = new.ask("KEYSPACE", "FEED", "default")
    assert "not available until all servers" in new.ask("XREAD", "STREAMS", name + b":prefix=31", 0)
