# SPDX-License-Identifier: Apache-2.0
"""MIRROR APPLY and `sennit mirror`, between two clusters of one server."""
import json
import re
import struct

import pytest

import redis_data
from cluster import Cluster, run, wait_until
from live_migration import address
from mirror_process import Mirror, Pusher, dump, fields, run_mirror, shards, wait_equal


@pytest.fixture(scope="module")
def source():
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def target():
    with Cluster(1, http=True) as cluster:
        yield cluster


def create(server, name, *options):
    mode = () if "MODE" in options else ("MODE", "raft")
    assert server.ask("KEYSPACE", "CREATE", name, *mode, *options) == "OK"


def alter(server, name, *options):
    return server.ask("KEYSPACE", "ALTER", name, *options)


def info(server, name):
    return fields(server.ask("KEYSPACE", "INFO", name))


def put(key, value):
    """Encodes the effect of a SET, as src/data/effect.h describes it."""
    return (bytes([1, 0, len(key)]) + key + struct.pack("<BqB", 1, 0, 0) +
            bytes([len(value)]) + value)


def test_apply_compares_the_cursor_and_validates_the_effects(target):
    server = target[0]
    create(server, "raw", "SHARDS", 2, "MIRROR", "yes")
    first, second = (shard["name"] for shard in shards(server, "raw"))
    here, there = b"raw:{b}", b"raw:{a}"
    with server.conn() as c:
        def apply(*args):
            return c("MIRROR", "APPLY", *args)
        assert apply(first, "", "0-1", b"").code == "READONLY"
        assert c("CLIENT", "IMPORT", "ON") == "OK"
        assert apply(first, "", "0-1", put(here, b"1")) == "OK"
        assert "stored position" in apply(first, "", "0-2", put(here, b"2"))
        for effects, error in ((put(there, b"2"), "another shard"),
                               (put(b"{b}", b"2"), "another shard or keyspace"),
                               (put(here, b"2")[:-1], "malformed"), (b"\xff", "malformed")):
            assert error in apply(first, "0-1", "0-2", put(here, b"3") + effects)
        assert "cursor name" in apply("raw:{b}", "", "1-1", b"")
        assert "not allowed" in c("EVAL", "return redis.call('MIRROR', 'APPLY', KEYS[1], '', "
                                  "'1-1', '')", 1, second)
        assert c("MGET", here, there) == [b"1", None]
        assert [(s["cursor"], s["state"], s["keys"]) for s in shards(server, "raw")] == [
            ("0-1", "snapshot", 1), ("", "none", 0)]
        assert "snapshot is not complete" in alter(server, "raw", "MIRROR", "no")
        assert "snapshot is not complete" in alter(server, "raw", "MIRROR", "no", "SHARDS", 4)
        assert "snapshot (1 of 2" in run("status", "--server", address(server)).stdout
        assert apply(first, "0-1", "1-9", b"") == "OK"
        assert alter(server, "raw", "MIRROR", "no") == "OK"
        assert apply(first, "1-9", "1-10", put(here, b"4")).code == "READONLY"
    assert server.ask("INCR", here) == 2
    assert server.ask("KEYSPACE", "DROP", "raw") == "OK"


@pytest.mark.slow
def test_all_types_arrive_by_snapshot_and_by_log_in_a_mirror_of_a_mirror(make_cluster):
    a, b, c = (make_cluster(1)[0] for _ in range(3))
    assert alter(a, "default", "SHARDS", 2) == "OK"

    def wait_arrived(server, expected):
        with server.conn() as conn:
            wait_until(lambda: conn("GET", "end") == expected["end"], 90, "the last write")
            wait_until(lambda: not redis_data.differing(expected["keys"],
                                                        redis_data.contents(conn)), 90, every_s=0.2)

    def fill(end):
        with a.conn() as conn:
            assert conn("FLUSHALL") == "OK"
            redis_data.fill(conn, many=600)
            redis_data.run_all(conn, [("SETRANGE", "chunks", 3 << 20, "x"), ("SET", "end", end)])
            return {"end": end, "keys": redis_data.contents(conn)}

    expected = fill(b"snapshot")
    with Mirror(a, b, "default") as first:
        first.wait_for("following the source")
        with Mirror(b, c, "default"):
            for server in (b, c):
                wait_arrived(server, expected)
            expected = fill(b"log")
            for server in (b, c):
                wait_arrived(server, expected)
            assert "itself a running mirror" in run_mirror(b, c, "default", "--switch", code=1)
    assert c.ask("SET", "k", 1).code == "READONLY"


def test_the_target_gets_the_options_and_reports_its_lag(source, target):
    a, b = source[0], target[0]
    options = {"mode": "primary", "shards": 2, "ack": "async", "maxmemory": 1 << 30, "evict": "lru"}
    create(a, "cache", *[word for name, value in options.items() for word in (name.upper(), value)])
    create(a, "numbered", "DATABASE", 3)
    with a.conn() as c:
        assert c.pipeline([("SELECT", 3), ("SET", "k", 3)]) == ["OK", "OK"]
    with Mirror(a, b, "cache", "numbered") as mirror:
        mirror.wait_for("following the source", 2)
        assert a.ask("MSET", "cache:{a}", 1, "cache:{b}", 2) == "OK"
        assert a.ask("SET", "cache:expires", 1, "PX", 1) == "OK"
        wait_equal(a, b, "cache")
        wait_until(lambda: sum(shard["keys"] for shard in shards(b, "cache")) == 2)
    with b.conn() as c:
        assert c.pipeline([("SELECT", 3), ("GET", "k")]) == ["OK", b"3"]
    shown = info(b, "cache")
    assert {name: shown[name] for name in options} == options
    assert shown["mirror_state"] == "following" and shown["mirror_lag_ms"] >= 0
    wait_until(lambda: info(b, "cache")["mirror_contact_ms"] > shown["mirror_contact_ms"] + 100)

    assert re.search(r"cache +following +\S+ \w+ +\S+ \w+ ago \(shard \d+\)",
                     run("status", "--server", address(b)).stdout)
    assert '"mirror_contact_ms"' in run("status", "--json", "--server", address(b)).stdout
    metrics = b.http_get("/metrics").text
    assert re.search(r'^sennit_mirror_last_contact_seconds{keyspace="cache"} \d', metrics, re.M)
    assert re.search(r'^sennit_mirror_lag_seconds{keyspace="cache"} \d', metrics, re.M)
    assert 'sennit_mirror_snapshot_shards{keyspace="cache"} 0' in metrics

    def api_mirrors():
        found = {k["name"]: k["mirror"] for k in json.loads(b.http_get("/api/status").text)[
            "keyspaces"]}
        return found if found.get("cache") and found["cache"]["state"] == "following" else None
    mirrors = wait_until(api_mirrors)
    assert mirrors["default"] is None and mirrors["cache"]["contact_ms"] >= 0


def test_refusals_leave_the_target_unchanged(source, target, make_cluster):
    a, b, other = source[0], target[0], make_cluster(1)[0]
    for server, value in ((a, "a"), (b, "b"), (other, "other")):
        create(server, "held")
        assert server.ask("SET", f"held:{value}", 1) == "OK"
    create(a, "many", "MODE", "multi")
    create(b, "many")
    before = dump(b, "held")
    assert "NOKEYSPACE" in run_mirror(a, b, "absent", code=1)
    assert "the target has another mode" in run_mirror(a, b, "many", code=1)
    assert "same cluster" in run_mirror(a, a, "held", code=1)
    assert "named twice" in run_mirror(a, b, "held", "held", code=2)
    assert "already holds other data" in run_mirror(a, b, "held", "--replace", code=1)
    assert alter(b, "held", "MIRROR", "yes") == "OK"
    assert "already holds other data" in run_mirror(a, b, "held", "--resnapshot", code=1)
    assert dump(b, "held") == before

    with Mirror(a, b, "held", "--replace") as mirror:
        mirror.wait_for("following the source")
        assert "mirrors another source" in run_mirror(other, b, "held", code=1)
        assert dump(b, "held") == dump(a, "held") != before
        assert alter(b, "held", "MIRROR", "no") == "OK"
        assert a.ask("SET", "held:late", 1) == "OK"
        assert mirror.wait() == 0 and "has been promoted" in mirror.text
    assert b.ask("SET", "held:late", 2, "NX") == "OK"
    assert "has been promoted" in run_mirror(a, b, "held", code=1)
    assert "the source is writable" in run_mirror(a, b, "held", "--switch", code=1)
    assert alter(b, "held", "MIRROR", "yes") == "OK"
    assert "already holds other data" in run_mirror(a, b, "held", code=1)


def test_two_processes_that_are_killed_apply_each_write_once(source, target):
    a, b = source[0], target[0]
    create(a, "twice", "SHARDS", 2)
    with Mirror(a, b, "twice") as first, Mirror(a, b, "twice") as second:
        with Pusher(source, "twice") as pusher:
            wait_until(lambda: "standing by" in first.text + second.text, 60)
            for mirror in (first, second, first):
                pusher.wait_writes()
                assert mirror.process.poll() is None
                mirror.kill()
                mirror.start()
        wait_equal(a, b, "twice")
    pusher.assert_stored_once(b)


@pytest.mark.slow
def test_the_target_follows_reshardings(source, target):
    a, b = source[0], target[0]
    create(a, "grows", "SHARDS", 2)
    with Mirror(a, b, "grows") as mirror:
        with Pusher(source, "grows") as pusher:
            mirror.wait_for("following the source")
            pusher.wait_writes()
            assert alter(a, "grows", "SHARDS", 3) == "OK"
            mirror.wait_for("following the source", 2)
            mirror.kill()
            for n in (2, 1):
                pusher.wait_writes()
                assert alter(a, "grows", "SHARDS", n) == "OK"
            mirror.start()
            wait_until(lambda: info(b, "grows")["shards"] == 1, 90)
        wait_equal(a, b, "grows")
        assert mirror.text.count("snapshot") == 1
    pusher.assert_stored_once(b)


def test_a_switchover_loses_no_write_and_can_be_reversed(source, target):
    a, b = source[0], target[0]
    create(a, "moves", "SHARDS", 2)
    with Mirror(a, b, "moves") as mirror, Pusher(source, "moves") as pusher:
        mirror.wait_for("following the source")
        pusher.wait_writes()
        assert "switched over" in run_mirror(a, b, "moves", "--switch", code=0)
    pusher.assert_stored_once(b)
    assert dump(a, "moves") == dump(b, "moves")
    assert a.ask("SET", "moves:k", 1).code == "READONLY" and b.ask("SET", "moves:k", 2) == "OK"
    assert "switched over" in run_mirror(a, b, "moves", "--switch", code=0)

    assert "already holds other data" in run_mirror(b, a, "moves", code=1)
    assert "switched over" in run_mirror(b, a, "moves", "--replace", "--switch", code=0)
    assert a.ask("INCR", "moves:k") == 3 and b.ask("INCR", "moves:k").code == "READONLY"


@pytest.mark.slow
def test_each_side_has_its_own_tls_options_and_user(make_cluster, tmp_path):
    sides = {"from": make_cluster(1, tls=True)[0], "to": make_cluster(1, tls="mutual")[0]}
    rules = {"from": "%R~orders:* %R~{orders:* +xread +xinfo +keyspace|info +keyspace|feed "
                     "+cluster|nodes",
             "to": "~* +mirror +client|import +select +keyspace +cluster|nodes"}
    a, b = sides.values()
    create(a, "orders")
    assert a.ask("SET", "orders:1", "x" * (2 << 20)) == "OK"
    flags = []
    for side, server in sides.items():
        assert server.ask("ACL", "SETUSER", side, "on", f">{side}-secret",
                          *rules[side].split()) == "OK"
        (tmp_path / side).write_text(f"{side}-secret")
        flags += [f"--{side}-user", side, f"--{side}-password-file", tmp_path / side]
        flags += [word for name, path in server.tls_files.items()
                  for word in (f"--{side}-{name}", path)]
    with Mirror(a, b, "orders", *flags) as mirror:
        wait_equal(a, b, "orders")
        mirror.wait_for("has refused BACKUP REPORT")
    assert "target: " in run_mirror(a, b, "orders", *flags, "--to-user", "from", code=1)
    assert b.ask("ACL", "SETUSER", "to", "resetkeys", "~orders:{*") == "OK"
    assert a.ask("SET", "orders:2", 2) == "OK"
    assert "NOPERM" in run_mirror(a, b, "orders", *flags, code=1)
    assert b.ask("ACL", "SETUSER", "to", "allkeys") == "OK"
    assert a.ask("ACL", "SETUSER", "from", "resetkeys", "%R~orders:1*") == "OK"
    assert "NOPERM" in run_mirror(a, b, "orders", *flags, code=1)
    assert a.ask("ACL", "SETUSER", "from", "resetkeys", *rules["from"].split(), "~orders:*",
                 "+keyspace|alter") == "OK"
    assert "switched over" in run_mirror(a, b, "orders", *flags, "--switch", code=0)
