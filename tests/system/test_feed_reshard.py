# SPDX-License-Identifier: Apache-2.0
"""The change feed across reshardings: `next`, readers that are away, ADOPT and cancellation."""
import binascii
import itertools
import json
import os

import pytest

from cluster import Cluster, is_retryable, wait_until
from test_reshard_clients import change, running
from wire import Error, table, text

NAMES = (f"feed{i}" for i in itertools.count())


@pytest.fixture(scope="module")
def three():
    with Cluster(3) as cluster:
        yield cluster


def create(cluster, *options):
    name = next(NAMES)
    assert cluster[0].ask("KEYSPACE", "CREATE", name, *options) == "OK"
    return name


def reshard(server, name, shards):
    change(server, "ALTER", name, "SHARDS", shards)


def streams(server, name):
    return [stream.decode() for stream in server.ask("KEYSPACE", "FEED", name)]


def slot_of(key):
    return binascii.crc_hqx(key.encode(), 0) % 16384


def read(server, stream, cursor, count=100):
    """Returns the entries after the cursor as pairs of id and fields, or an error."""
    reply = server.ask("XREAD", "COUNT", count, "STREAMS", stream, cursor)
    if isinstance(reply, Error):
        return reply
    return [(id_.decode(), table(fields)) for id_, fields in (reply[0][1] if reply else [])]


def info(server, stream):
    return {k: text(v) for k, v in table(server.ask("XINFO", "STREAM", stream)).items()}


def code_of(reply):
    return reply.code if isinstance(reply, Error) else None


class Reader:
    """Follows the string keys of a keyspace. `values` lists each key's values in feed order."""

    def __init__(self, cluster, name):
        self.cluster = cluster
        self.cursors = dict.fromkeys(streams(cluster[0], name), "0")
        self.finished = set()
        self.keys, self.values, self.operations = {}, {}, []
        self.turn = itertools.count()
        self.catch_up()

    def apply(self, item):
        self.operations.append(item["op"])
        if item["op"] == "put":
            self.keys[item["key"]] = item["value"]
            self.values.setdefault(item["key"], []).append(item["value"])
        elif item["op"] == "delete":
            del self.keys[item["key"]]
        elif item["op"] == "flush":
            slots = range(item["first_slot"], item["last_slot"] + 1)
            self.keys = {k: v for k, v in self.keys.items() if slot_of(k) not in slots}
        else:
            assert item["op"] == "snapshot_end"

    def finish(self, stream, successors):
        del self.cursors[stream]
        self.finished.add(stream)
        for successor in successors:
            assert stream in successor["after"]
            if self.finished.issuperset(successor["after"]):
                self.cursors[successor["stream"]] = successor["id"]

    def poll(self):
        """Reads each stream once. Returns whether all streams are at their end."""
        servers = [s for s in self.cluster.servers if s.is_running]
        is_current = True
        for stream, cursor in list(self.cursors.items()):
            entries = read(servers[next(self.turn) % len(servers)], stream, cursor)
            is_current &= entries == []
            if is_retryable(entries):
                continue
            assert not isinstance(entries, Error), (stream, cursor, entries)
            for self.cursors[stream], fields in entries:
                for item in json.loads(fields["changes"]):
                    self.apply(item)
                if "next" in fields:
                    self.finish(stream, json.loads(fields["next"]))
        return is_current

    def catch_up(self):
        wait_until(self.poll, 60, "the end of the feed")

    def assert_current(self, name, pattern=None):
        """Checks that the reader has the keyspace's streams and keys."""
        server = self.cluster.any_running()
        wait_until(lambda: self.poll() and set(self.cursors) == set(streams(server, name)), 60)
        self.catch_up()
        keys = server.ask("KEYS", pattern or f"{name}:*")
        with server.conn() as c:
            values = c.pipeline([("GET", key) for key in keys])
        assert self.keys == {k.decode(): v.decode() for k, v in zip(keys, values)}

    def assert_counted(self):
        """Checks that each INCR of each key has appeared once and in order."""
        assert self.values
        for key, values in self.values.items():
            assert values == [str(n + 1) for n in range(len(values))], key


def count(server, name, keys=40):
    with server.conn() as c:
        replies = c.pipeline([("INCR", f"{name}:{i}") for i in range(keys)])
    assert all(isinstance(reply, int) for reply in replies), replies


@pytest.mark.parametrize("mode", ["raft", "primary"])
@pytest.mark.long_except("raft")
def test_a_reader_follows_splits_and_merges_under_load(three, mode):
    name = create(three, "MODE", mode)
    reader = Reader(three, name)

    def write(c, _, n):
        assert isinstance(c("INCR", f"{name}:{n % 16}"), int)

    with running(three.servers, write), running(three.servers[:1], lambda *_: reader.poll()):
        for shards in (3, 2):
            reshard(three[0], name, shards)
    reader.assert_current(name)
    reader.assert_counted()
    assert reader.operations.count("flush") == 1


def test_a_reader_that_was_away_finishes_the_old_streams(three):
    name = create(three, "MODE", "raft", "SHARDS", 2)
    reader = Reader(three, name)
    for shards in (3, 1):
        count(three[1], name)
        reshard(three[0], name, shards)
    count(three[2], name)
    reader.assert_current(name)
    reader.assert_counted()
    assert set(reader.keys.values()) == {"3"} and len(reader.finished) == 5
    wait_until(lambda: len({row["shard"] for row in three.shard_rows(keyspace=name)}) == 1)


def test_the_ends_of_the_streams(three):
    name = create(three, "MODE", "raft")
    server = three[0]
    count(server, name)
    [source] = streams(server, name)
    [(before, _)] = read(server, source, "$")
    reshard(server, name, 2)
    destinations = streams(server, name)

    for suffix, field, nothing in (("", "changes", b"[]"), (":raw", "effects", b"")):
        [(last, fields)] = read(server, source + suffix, before)
        assert fields[field] == nothing
        assert json.loads(fields["next"]) == [
            {"stream": stream + suffix, "id": "1-0", "after": [source + suffix],
             "first_slot": 8192 * i, "last_slot": 8192 * i + 8191}
            for i, stream in enumerate(destinations)]
        assert read(server, source + suffix, last) == [(last, fields)]
    assert info(server, source)["last-generated-id"] == last
    assert [code_of(read(server, source, id_)) for id_ in ("0", "$", "0-5", last + "0")] == [
        "GONE", "GONE", "GONE", "FUTURE"]
    assert code_of(read(server, source.replace(name, "default"), before)) == "NOKEYSPACE"

    for stream in destinations:
        assert read(server, stream, "1-0")[-1][0] == info(server, stream)["last-generated-id"]
        for cursor in ("1-0", info(server, stream)["first-id"]):
            assert all(fields["changes"] == b"[]" for _, fields in read(server, stream, cursor))
        assert code_of(read(server, stream, "1-1")) == "GONE"


def test_a_snapshot_continues_across_the_cutover(three):
    name = create(three, "MODE", "raft")
    with three[0].conn() as c:
        c.pipeline([("SET", f"{name}:{i}", "v" * 8000) for i in range(120)])
    reader = Reader(three, name)
    [source] = reader.cursors
    [(cursor, fields)] = read(three[0], source, "0", count=1)
    reader.cursors[source] = cursor
    for item in json.loads(fields["changes"]):
        reader.apply(item)
    assert cursor.startswith("0-") and len(reader.keys) < 120
    reshard(three[0], name, 2)
    reader.assert_current(name)


def test_a_flush_names_the_slots_of_its_shard(make_cluster):
    cluster = make_cluster(1)
    count(cluster[0], "a")
    reader = Reader(cluster, "default")
    reshard(cluster[0], "default", 2)
    reader.catch_up()
    first, second = streams(cluster[0], "default")
    assert cluster[0].ask("FLUSHALL") == "OK"
    cursor = reader.cursors.pop(second)
    reader.catch_up()
    assert set(reader.keys) == {f"a:{i}" for i in range(40) if slot_of(f"a:{i}") >= 8192}
    reader.cursors[second] = cursor
    reader.assert_current("default", "*")


def test_adopted_keys_leave_default_and_start_with_a_snapshot(three):
    name = next(NAMES)
    count(three[0], name)
    assert three[0].ask("SET", "stays", "1") == "OK"
    reader = Reader(three, "default")
    assert len(reader.keys) == 41
    change(three[0], "CREATE", name, "MODE", "raft", "SHARDS", 2, "ADOPT")
    count(three[0], name)
    reader.assert_current("default", "stays")
    assert reader.operations.count("delete") == 40 and not reader.finished
    Reader(three, name).assert_current(name)


def test_a_cancelled_resharding_is_invisible(make_cluster):
    cluster = make_cluster(1, args=["--transfer-rate", "20kb"])
    server = cluster[0]
    with server.conn() as c:
        c.pipeline([("SET", f"big:{i}", os.urandom(1000).hex()) for i in range(400)])
    reader = Reader(cluster, "default")
    [source] = reader.cursors
    reader.operations.clear()
    with server.conn(timeout=60) as c:
        c.send("KEYSPACE", "ALTER", "default", "SHARDS", 2)
        wait_until(lambda: table(server.ask("KEYSPACE", "INFO", "default")).get("reshard_progress"))
        count(server, "a")
        assert streams(server, "default") == [source]
        destination = source.replace(":1:", ":2:")
        assert [code_of(read(server, destination, id_)) for id_ in ("0", "1-0")] == [
            "NOKEYSPACE"] * 2
        assert server.ask("KEYSPACE", "CANCEL", "default") == "OK"
    count(server, "a")
    reader.assert_current("default", "*")
    assert reader.operations == ["put"] * 80 and not reader.finished


def test_old_streams_outlast_their_data_and_a_restart(make_cluster):
    cluster = make_cluster(1)
    server = cluster[0]
    reader = Reader(cluster, "default")
    count(server, "a")
    assert server.ask("LOCK", "ACQUIRE", "a:lock", 600000)
    reshard(server, "default", 2)
    assert b"db0:keys=40," in server.ask("INFO", "keyspace")
    server.kill9()
    cluster.restart(server)
    reader.assert_current("default", "*")
    reader.assert_counted()


@pytest.mark.long
def test_an_old_stream_is_gone_when_its_log_has_left_wal_keep(make_cluster):
    cluster = make_cluster(1, args=["--wal-keep", "1mb"])
    server = cluster[0]
    [(source, cursor)] = Reader(cluster, "default").cursors.items()
    count(server, "a")
    reshard(server, "default", 2)
    assert "next" in read(server, source, cursor)[-1][1]
    value = "v" * (4 << 20)

    def is_dropped():
        assert server.ask("SET", "filler", value) == "OK"
        return "removed the replica of shard 1 " in server.log_text()

    wait_until(is_dropped, 120, "the removal of the former shard", every_s=0.05)
    assert code_of(read(server, source, cursor)) == "GONE"


@pytest.mark.long
def test_killed_leaders_cause_no_gap(make_cluster):
    cluster = make_cluster(3, args=["--transfer-rate", "20kb"])
    name = create(cluster, "MODE", "raft")
    with cluster[0].conn() as c:
        c.pipeline([("SET", f"{name}:big{i}", os.urandom(1000).hex()) for i in range(400)])
    reader = Reader(cluster, name)
    reader.values.clear()
    leader = cluster.wait_leader(name)
    server = cluster.others(leader)[0]

    def state():
        reply = server.ask("KEYSPACE", "INFO", name)
        return {} if isinstance(reply, Error) else table(reply)

    with server.conn(timeout=60) as c:
        c.send("KEYSPACE", "ALTER", name, "SHARDS", 3)
        wait_until(lambda: state().get("reshard_progress"))
    count(server, name)
    leader.kill9()
    cluster.restart(leader)
    wait_until(lambda: state().get("reshard_progress"), 60, "the next leader's progress")
    for each in cluster.servers:
        assert each.ask("CONFIG", "SET", "transfer-rate", "0") == "OK"
    wait_until(lambda: state().get("shards") == 3 and "reshard_phase" not in state(), 120)
    count(server, name)

    # Each server is down once, so the former shard also loses its leader.
    [(source, cursor)] = reader.cursors.items()
    for each in cluster.servers:
        each.kill9()
        wait_until(lambda: code_of(read(cluster.any_running(), source, cursor)) is None, 60)
        cluster.restart(each)
    reader.assert_current(name)
    reader.assert_counted()
    assert reader.operations.count("flush") == 1
