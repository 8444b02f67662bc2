# SPDX-License-Identifier: Apache-2.0
"""`sennit mirror --compare`, and snapshots that transfer only the difference."""
import contextlib
import json
import os
import random
import signal
import threading

import pytest

from cluster import run, wait_until
from live_migration import Link, address
from mirror_process import Mirror, dump, kill_mirror_before, run_mirror, shards
from wire import Error

MODES = ["raft", "multi", "paxos"]
LATER_MS = 4_000_000_000_000


@pytest.fixture
def pair(make_cluster):
    return make_cluster(1)[0], make_cluster(1)[0]


def send(server, commands):
    with server.conn() as c:
        for at in range(0, len(commands), 500):
            replies = c.pipeline(commands[at:at + 500])
            assert not [reply for reply in replies if isinstance(reply, Error)]


def create(server, name, mode, *options):
    send(server, [("KEYSPACE", "CREATE", name, "MODE", mode, *options)])


def set_mirror(server, name, value):
    send(server, [("KEYSPACE", "ALTER", name, "MIRROR", value)])


def compare(source, target, *args):
    """Returns the differences by key, and the whole report."""
    done = run("mirror", "--from", address(source), "--to", address(target), "--compare", "--json",
               *args)
    assert done.stdout, done.stderr
    report = json.loads(done.stdout)
    assert done.returncode == (0 if report["equal"] else 1)
    return {row["key"]: row["difference"] for k in report["keyspaces"] for row in k["keys"]}, report


def fill(server, k, mode):
    """Writes two keys of each type. A test changes only the key with the suffix 1."""
    commands = [("SET", f"{k}:filler{i}", i) for i in range(2000)]
    for i in (0, 1):
        commands += [("SET", f"{k}:string{i}", "ab"), ("SET", f"{k}:empty{i}", ""),
                     ("SET", f"{k}:ttl{i}", 1, "PXAT", LATER_MS), ("INCRBY", f"{k}:counter{i}", 5),
                     ("HSET", f"{k}:hash{i}", "f", 1, "g", 2), ("SADD", f"{k}:set{i}", "a", "b"),
                     ("ZADD", f"{k}:zset{i}", 1, "a", 2, "b"), ("RPUSH", f"{k}:list{i}", "a", "b"),
                     ("SADD", f"{k}:setttl{i}", "a"), ("PEXPIREAT", f"{k}:setttl{i}", LATER_MS),
                     ("SADD", f"{k}:type{i}", "a")]
        if mode == "raft":
            commands += [("XADD", f"{k}:stream{i}", "1-1", "f", 1),
                         ("XGROUP", "CREATE", f"{k}:stream{i}", "g", 0),
                         ("HSET", f"{k}:fieldttl{i}", "f", 1),
                         ("HPEXPIREAT", f"{k}:fieldttl{i}", LATER_MS, "FIELDS", 1, "f"),
                         ("SET", f"{k}:long{i}", "x" * (3 << 20))]
    send(server, commands)


def plant(server, k, mode):
    """Changes a target, and returns the differences."""
    changes = {"string1": ("SET", "ba"), "counter1": ("INCR",), "hash1": ("HSET", "g", 3),
               "set1": ("SREM", "b"), "zset1": ("ZADD", 3, "b"), "list1": ("LSET", 1, "c"),
               "ttl1": ("PERSIST",), "setttl1": ("PEXPIREAT", LATER_MS + 1), "empty1": ("DEL",),
               "new": ("SET", 1), "type1": ("SET", "a")}
    if mode == "raft":
        changes |= {"fieldttl1": ("HPERSIST", "FIELDS", 1, "f"), "stream1": ("XDEL", "1-1"),
                    "long1": ("SETRANGE", 2 << 20, "y")}
    send(server, [(words[0], f"{k}:{key}", *words[1:]) for key, words in changes.items()])
    special = {"ttl1": "ttl", "setttl1": "ttl", "empty1": "missing", "new": "extra"}
    return {f"{k}:{key}": special.get(key, "value") for key in changes}


def wait_arrived(source, target, k):
    value = os.urandom(8)
    send(source, [("SET", f"{k}:marker", value)])
    wait_until(lambda: target.ask("GET", f"{k}:marker") == value, 60, "the mirror has caught up")


def copy_and_promote(a, b, *names):
    with Mirror(a, b, *names) as mirror:
        mirror.wait_for("following the source", len(names))
        assert run("mirror", "--to", address(b), "--promote").returncode == 0


def replace(source, target, *names):
    """Starts to replace the keys of a writable target."""
    for name in names:
        set_mirror(target, name, "yes")
    return Mirror(source, target, "--replace", *names)


@contextlib.contextmanager
def load(server, k):
    """Changes, creates and deletes keys. Most of the changes are not idempotent."""
    done, failures = threading.Event(), []

    def write():
        with server.conn() as c:
            while not done.wait(0.003):
                i = random.randrange(200)
                replies = c.pipeline([("INCR", f"{k}:filler{i}"), ("RPUSH", f"{k}:queue{i}", i),
                                      ("DEL", f"{k}:queue{random.randrange(200)}"),
                                      ("HINCRBY", f"{k}:hot", i, 1)])
                failures.extend(reply for reply in replies if isinstance(reply, Error))
    thread = threading.Thread(target=write, daemon=True)
    thread.start()
    yield
    done.set()
    thread.join(60)
    assert not failures


@pytest.mark.parametrize("mode", MODES)
def test_a_drill_is_found_and_undone(pair, mode):
    a, b = pair
    create(a, "k", mode, "SHARDS", 2)
    create(b, "k", mode, "SHARDS", 3, "MIRROR", "yes")
    fill(a, "k", mode)
    copy_and_promote(a, b, "k")
    assert compare(a, b, "k")[0] == {}
    planted = plant(b, "k", mode)
    assert compare(a, b, "--all")[0] == planted
    with replace(a, b, "k") as mirror:
        mirror.wait_for("following the source")
        # The target stores the other long string in chunks, so the source's may be sent again.
        assert f"keys that differ: {len(planted) + (mode == 'raft')}\n" in mirror.text
        send(a, [("RPUSH", "k:list0", "c"), ("HSET", "k:hash0", "h", 1), ("ZREM", "k:zset1", "a")])
        wait_arrived(a, b, "k")
        # In MODE multi and paxos, the earlier writes of another shard may arrive after the marker.
        wait_until(lambda: dump(a, "k") == dump(b, "k"), 30, "all shards have arrived", 0.1)
    with Mirror(a, b, "k"):
        wait_arrived(a, b, "k")


def test_compare_reports_siblings_and_bad_input(pair):
    a, b = pair
    create(a, "k", "multi", "CONFLICT", "siblings")
    send(a, [("VSET", f"k:{key}", "", value) for key in "ab" for value in "xy"])
    copy_and_promote(a, b, "k")
    assert compare(a, b, "k")[0] == {}
    send(b, [("SET", "k:b", "y")])
    create(a, "only", "raft")
    send(a, [("SET", b"only:\xff\n", 1)])
    text = run_mirror(a, b, "--all", "--compare", code=1)
    assert 'k: "k:b" has another value\nk: 1 key differs\n' in text
    assert "is missing in the target\nonly: only the source has this keyspace\n" in text
    assert "NOKEYSPACE" in run_mirror(a, b, "none", "--compare", code=1)
    assert "the same cluster" in run_mirror(a, a, "k", "--compare", code=1)
    assert "cannot be combined" in run_mirror(a, b, "k", "--compare", "--replace", code=2)
    stream = a.ask("KEYSPACE", "FEED", "k")[0]
    for words in [("HASH", 9), ("HASH", 1, "KEYS", "x"), ("KEYS", "x"), ("SEED", "x")]:
        assert isinstance(a.ask("XREAD", *words, "STREAMS", stream + b":full", 0), Error)
    assert isinstance(a.ask("XREAD", "HASH", 1, "STREAMS", stream, 0), Error)


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["raft", *(pytest.param(m, marks=pytest.mark.long)
                                            for m in MODES[1:])])
def test_a_failback_and_a_comparison_under_load(pair, mode):
    a, b = pair
    create(a, "k", mode, "SHARDS", 2)
    fill(a, "k", mode)
    copy_and_promote(a, b, "k")
    plant(a, "k", mode)
    with contextlib.ExitStack() as stack:
        with load(b, "k"):
            mirror = stack.enter_context(replace(b, a, "k"))
            mirror.wait_for("following the source")
            assert "keys that differ" in mirror.text
            differences, report = compare(b, a, "k")
            assert differences == {} and not report["mirror_stalled"]
        wait_arrived(b, a, "k")
        wait_until(lambda: dump(a, "k") == dump(b, "k"), 30, "the last cut has arrived")
    send(b, [("SET", "k:late", 1)])
    differences, report = compare(b, a, "k", "--timeout", "1")
    assert differences == {"k:late": "missing"} and report["mirror_stalled"]


@pytest.mark.long
@pytest.mark.parametrize("mode", MODES)
def test_compare_waits_for_a_lagging_mirror_and_finds_real_differences(pair, mode):
    a, b = pair
    create(a, "k", mode)
    send(a, [("SET", f"k:filler{i}", i) for i in range(400)])
    with Mirror(a, b, "k") as mirror, load(a, "k"):
        mirror.wait_for("following the source")
        with b.conn() as c:
            assert c.pipeline([("CLIENT", "IMPORT", "ON"), ("DEL", "k:filler300")]) == ["OK", 1]
        mirror.process.send_signal(signal.SIGSTOP)
        send(a, [("SET", "k:late", 1)])
        resume = threading.Timer(3, mirror.process.send_signal, [signal.SIGCONT])
        resume.start()
        assert compare(a, b, "k")[0] == {"k:filler300": "missing"}
        resume.join()


@pytest.mark.long
@pytest.mark.parametrize("mode", MODES)
def test_large_keys_on_several_servers(make_cluster, mode):
    source, target = make_cluster(3), make_cluster(3)
    a, b = source[0], target[0]
    create(a, "k", mode, "SHARDS", 3)
    create(b, "k", mode, "SHARDS", 2, "MIRROR", "yes")
    fill(a, "k", mode)
    for key in ("k:big0", "k:big1"):
        send(a, [("HSET", key, *(w for i in range(at, at + 100) for w in (i, "v" * 400)))
                 for at in range(0, 5000, 100)] + [("PEXPIREAT", key, LATER_MS)])
    send(a, [("SET", f"k:wide{i}", os.urandom(20000)) for i in range(200)])
    source.wait_equal_digests("k")
    target.wait_metadata()
    copy_and_promote(a, b, "k")
    planted = plant(b, "k", mode) | {"k:big1": "value"}
    send(b, [("HSET", "k:big1", 4000, "w")])
    target.wait_equal_digests("k")
    assert compare(a, b, "k")[0] == planted
    with replace(a, b, "k") as mirror:
        mirror.wait_for("following the source")
        assert "keys that differ" in mirror.text
    wait_until(lambda: dump(a, "k") == dump(b, "k"), 30, "all replicas have the difference")
    target.wait_equal_digests("k")
    assert compare(a, b, "k", "--timeout", "1")[0] == {}


@pytest.mark.long
def test_a_gap_transfers_only_the_difference(make_cluster):
    a = make_cluster(1, args=["--wal-keep", "1mb", "--wal-keep-max", "1mb"])[0]
    b = make_cluster(1)[0]
    create(a, "k", "raft")
    send(a, [("SET", f"k:{i}", i) for i in range(100)])
    with Mirror(a, b, "k") as mirror:
        mirror.wait_for("following the source")
    stream, cursor = shards(b, "k")[0]["cursor"].split()
    send(a, [("DEL", "k:1")])

    def is_gone():
        send(a, [("SET", "k:2", "x" * (1 << 20))] * 8)
        return str(a.ask("XREAD", "COUNT", 1, "STREAMS", stream, cursor)).startswith("GONE")
    wait_until(is_gone, 90, "the log is truncated", 0.1)
    with Mirror(a, b, "k", "--resnapshot") as mirror:
        mirror.wait_for("keys that differ: 2\n")
        wait_arrived(a, b, "k")
    assert dump(a, "k") == dump(b, "k")


def test_the_old_keys_stay_promotable_until_the_difference_is_committed(pair):
    a, b = pair
    create(a, "k", "raft", "SHARDS", 2)
    send(a, [("SET", f"k:{i}", i) for i in range(100)])
    copy_and_promote(a, b, "k")
    send(a, [("SET", f"k:new{i}", "x" * 10000) for i in range(600)] + [("DEL", "k:1")])
    before = dump(b, "k")
    set_mirror(b, "k", "yes")
    kill_mirror_before(b"{2}journal", a, b, "--replace", "k")
    assert run("mirror", "--to", address(b), "--promote").returncode == 0
    assert dump(b, "k") == before


@pytest.mark.long
def test_a_failback_transfers_little(pair):
    """Set SENNIT_FAILBACK_KEYS for another number of keys. One key in a thousand differs."""
    a, b = pair
    n = int(os.environ.get("SENNIT_FAILBACK_KEYS", 100_000))
    for server in pair:
        create(server, "k", "raft")
        for at in range(0, n, 1000):
            send(server, [("MSET", *(w for i in range(at, at + 1000)
                                     for w in (f"k:{i}", f"{i:0100}")))])
    send(b, [("SET", f"k:{i}", os.urandom(100)) for i in random.sample(range(n), n // 1000)])
    set_mirror(a, "k", "yes")
    counts = {"source": 0, "target": 0}

    def counter(side):
        return lambda data, _: counts.update({side: counts[side] + len(data)})
    with Link(b) as source, Link(a) as target:
        source.watch, target.watch = counter("source"), counter("target")
        with Mirror(source, target, "--replace", "k") as mirror:
            wait_until(lambda: "following the source" in mirror.text, 600, "the failback")
            assert f"keys that differ: {n // 1000}\n" in mirror.text
    print("bytes:", counts)
    assert sum(counts.values()) < 5 * max(n, 200_000)
    assert compare(b, a, "k")[0] == {}
