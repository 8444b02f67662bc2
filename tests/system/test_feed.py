# SPDX-License-Identifier: Apache-2.0
"""The change feed of MODE raft and primary: names, cursors, blocking, snapshots and ACLs."""
import itertools
import json
import time

import pytest

from cluster import run, wait_until
from feed_reader import Stream, read_keys
from wire import Error, table, text

NUMBERS = itertools.count()


def create(cluster, *options):
    """Creates a keyspace, and returns its name and the name of its first stream."""
    keyspace = f"k{next(NUMBERS)}"
    assert cluster[0].ask("KEYSPACE", "CREATE", keyspace, *(options or ("MODE", "raft"))) == "OK"
    if "REPLICAS" in options:
        cluster.voters[keyspace] = options[options.index("REPLICAS") + 1]
    cluster.wait_ready()
    return keyspace, text(cluster[-1].ask("KEYSPACE", "FEED", keyspace)[0])


@pytest.fixture(scope="module")
def shared(three):
    return create(three)


@pytest.fixture
def feed(three, shared):
    """An empty keyspace with one shard, and its stream."""
    assert not isinstance(three[0].ask("KEYSPACE", "FLUSH", shared[0]), Error)
    return shared


def tail(c, name):
    """Returns a stream that has read everything that was written so far."""
    stream = Stream(c, name, "$")
    assert [fields["changes"] for _, fields in stream.read()] == [[]]
    return stream


def changes_of(entries):
    return [change for _, fields in entries for change in fields["changes"]]


def code_of(reply):
    assert isinstance(reply, Error), reply
    return reply.code


def wait_blocked(server, n=1):
    wait_until(lambda: int(server.info()["blocked_clients"]) == n, what=f"{n} blocked clients")


def fill(c, keyspace, n, size):
    assert set(c.pipeline([("SET", f"{keyspace}:{i}", "v" * size) for i in range(n)])) == {"OK"}


# ---- names ----

def test_every_server_serves_a_snapshot_and_the_changes_in_both_protocols(three, feed):
    keyspace, name = feed
    writer = three[0].conn()
    writer("HSET", f"{keyspace}:h", "f", "v")
    streams = [Stream(server.conn(resp), name) for server in three.servers for resp in (2, 3)]
    for stream in streams:
        (first_id, first), (_, last) = stream.read()
        assert first_id.startswith("0-") and first["snapshot"] == b"begin"
        assert [change["op"] for change in first["changes"]] == ["flush", "put"]
        assert last["snapshot"] == b"end" and last["changes"] == [{"op": "snapshot_end"}]
    writer("INCRBY", f"{keyspace}:n", 7)
    for stream in streams:
        assert changes_of(stream.catch_up()) == [
            {"op": "put", "key": f"{keyspace}:n", "type": "string", "value": "7"}]
        assert stream.read() == []
    assert len({stream.cursor for stream in streams}) == 1


def test_other_commands_reject_a_feed_and_similar_keys_keep_working(three, feed):
    _, name = feed
    c = three[1].conn()
    for command in (("GET", name), ("DEL", "a", name), ("XADD", name, "*", "f", "v"),
                    ("XRANGE", name + ":raw", "-", "+"), ("WATCH", name), ("BLPOP", name, 1),
                    ("EVAL", "return 1", 1, name),
                    ("EVAL", "return redis.call('SET', ARGV[1], 1)", 0, name)):
        assert "feed stream" in c(*command), command
    assert c("MULTI") == "OK"
    assert "feed stream" in c("XREAD", "STREAMS", name, "0")
    assert code_of(c("EXEC")) == "EXECABORT"
    assert "ordinary streams" in c("XREAD", "STREAMS", name, "plain", "0", "0")
    assert c("SET", "holds-a-name", name) == "OK"

    similar = ["__feed__:x", name + ":other", "__feed__:{old}:9:0123abcd"]
    for key in similar:
        assert c("XADD", key, "1-1", "f", "v") == b"1-1"
        assert c("XREAD", "STREAMS", key, "0") == [[key.encode(), [[b"1-1", [b"f", b"v"]]]]]
        assert table(c("XINFO", "STREAM", key))["length"] == 1
    assert sorted(map(text, c("KEYS", "__feed__*"))) == sorted(similar)


def test_each_bad_request_has_its_own_error(three, feed):
    keyspace, name = feed
    for server in three.servers:
        c = server.conn()
        term, index = map(int, tail(c, name).cursor.split("-"))
        for cursor in ("", "x", "7", "1-", "-1", "1-2-3", "+", ">", f"1-{2 ** 64}"):
            assert c("XREAD", "STREAMS", name, cursor).startswith("ERR Invalid stream ID")
        for cursor in (f"{term}-{index + 1000}", f"{term + 1}-{index}", f"0-{2 ** 64 - 1}"):
            assert code_of(c("XREAD", "BLOCK", 0, "STREAMS", name, cursor)) == "FUTURE"
    foreign = name[:-1] + ("0" if name[-1] != "0" else "1")
    reply = c("XREAD", "STREAMS", foreign, "0")
    assert code_of(reply) == "NOKEYSPACE" and "another cluster" in reply
    reply = c("XINFO", "STREAM", f"__feed__:{{{keyspace}}}:999:{name[-8:]}")
    assert code_of(reply) == "NOKEYSPACE" and "another cluster" not in reply
    assert code_of(c("KEYSPACE", "FEED", "missing")) == "NOKEYSPACE"
    assert c("XREAD", "BLOCK", -1, "STREAMS", name, "0") == "ERR timeout is negative"
    assert c("XREAD", "OTHER", 1, "STREAMS", name, "0") == "ERR syntax error"


def test_dropping_the_keyspace_ends_blocked_reads(three):
    keyspace, name = create(three)
    streams = [tail(server.conn(), name) for server in three.servers]
    assert three[0].ask("KEYSPACE", "DROP", keyspace) == "OK"
    for stream in streams:
        while not isinstance(reply := stream.c("XREAD", "BLOCK", 0, "STREAMS", name,
                                               stream.cursor), Error):
            stream.cursor = reply[0][1][-1][0]
        assert reply.code == "NOKEYSPACE"


# ---- the log ----

def test_a_blocked_reader_writes_nothing_and_is_woken_by_the_commit(three, feed):
    keyspace, name = feed
    streams = [tail(server.conn(), name) for server in three.servers]
    for server, stream in zip(three.servers, streams):
        assert stream.read(block_ms=30) == []
        stream.c.send("XREAD", "BLOCK", 0, "STREAMS", name, stream.cursor)
        wait_blocked(server)
    info = table(three[0].ask("XINFO", "STREAM", name))
    assert text(info["last-generated-id"]) == streams[0].cursor
    assert three[1].redis().xinfo_stream(name)["first-entry"] is None
    assert (text(info["keyspace"]), info["first-slot"], info["last-slot"]) == (keyspace, 0, 16383)
    three[0].ask("SET", f"{keyspace}:a", "1")
    for stream in streams:
        [[_, [[_, fields]]]] = stream.c.read()
        assert json.loads(table(fields)["changes"])[0]["key"] == f"{keyspace}:a"
        assert abs(int(table(fields)["time"]) / 1000 - time.time()) < 600
    assert Stream(three[0].conn(), name, text(info["first-id"])).read(count=1)


def test_unblock_and_disconnect_end_a_blocked_read(three, feed):
    keyspace, name = feed
    server = three.followers(keyspace)[0]
    stream = tail(server.conn(), name)
    number = stream.c("CLIENT", "ID")
    for how in ("TIMEOUT", "ERROR"):
        stream.c.send("XREAD", "BLOCK", 0, "STREAMS", name, stream.cursor)
        wait_until(lambda: server.ask("CLIENT", "UNBLOCK", number, how) == 1)
        reply = stream.c.read()
        assert reply is None if how == "TIMEOUT" else code_of(reply) == "UNBLOCKED"
    stream.c.send("XREAD", "BLOCK", 0, "STREAMS", name, stream.cursor)
    wait_blocked(server)
    stream.c.close()
    wait_blocked(server, 0)


def test_an_entry_without_changes_advances_the_cursor(three, feed):
    keyspace, name = feed
    stream = tail(three[0].conn(), name)
    before = stream.cursor
    for i in range(3):
        assert isinstance(three[0].ask("LOCK", "ACQUIRE", f"{keyspace}:lock{i}", 600000), int)
    assert [fields["changes"] for _, fields in stream.read()] == [[]]
    assert stream.cursor != before


def test_a_reply_ends_at_count_or_one_megabyte_but_never_splits_an_entry(three, feed):
    keyspace, name = feed
    writer = three[0].conn()
    start = tail(writer, name).cursor
    for i in range(12):
        writer("SET", f"{keyspace}:{i}", "v" * 100_000)
    large = bytes(range(256)) * 12_000
    writer("MSET", f"{keyspace}:large", large, f"{keyspace}:beside", 1)
    for server in (three.wait_leader(keyspace), three.followers(keyspace)[0]):
        stream = Stream(server.conn(), name, start)
        sizes = [len(stream.read(count=1))]
        while sum(sizes) < 13 and sizes[-1] > 0:
            sizes.append(len(stream.read(count=100)))
        # Ten entries fit. A reply is shorter if its entries are no longer in memory.
        assert sizes[0] == sizes[-1] == 1 and 1 < max(sizes) <= 10 and sum(sizes) == 13
        assert stream.model.contents() == read_keys(writer, f"{keyspace}:*")


def test_a_cross_shard_transaction_appears_once_in_each_shard(three):
    keyspace, _ = create(three, "MODE", "raft", "SHARDS", 2)
    c = three[0].conn()
    names = [text(name) for name in c("KEYSPACE", "FEED", keyspace)]
    streams = [tail(c, name) for name in names]
    starts = [stream.cursor for stream in streams]
    pairs = [word for i in range(16) for word in (f"{keyspace}:{i}", i)]
    assert c("MSETNX", *pairs) == 1
    assert c("MSETNX", *pairs, f"{keyspace}:aborted", 1) == 0
    assert len(c("MGET", *pairs[::2])) == 16
    found = [[f for _, f in stream.catch_up() if f["changes"]] for stream in streams]
    (first,), (second,) = found
    assert first["txn"] == second["txn"] and int(first["prepared"]) <= int(first["time"])
    assert sorted(text(first["shards"]).split(",")) == sorted(n.split(":")[2] for n in names)
    assert len(first["changes"]) + len(second["changes"]) == 16

    assert [text(name) for name, _ in c("XREAD", "STREAMS", *names, *starts)] == names
    assert code_of(c("XREAD", "BLOCK", 1, "STREAMS", *names, *starts)) == "CROSSSLOT"


# ---- snapshots ----

def test_a_snapshot_continues_on_any_server_and_ignores_later_writes(three, feed):
    keyspace, name = feed
    c = three[0].conn()
    fill(c, keyspace, 250, 10_000)
    at_start = read_keys(c, f"{keyspace}:*")
    stream, ids = Stream(c, name), []
    for server in itertools.cycle(three.servers):
        stream.c, before = server.conn(), stream.cursor
        [(entry_id, fields)] = stream.read(count=1)
        if fields.get("snapshot") == b"end":
            break
        if before != "0":
            assert Stream(c, name, before).read(count=1) == [(entry_id, fields)]
        ids.append(int(entry_id.removeprefix("0-")))
        assert c("RENAME", f"{keyspace}:{len(ids)}", f"{keyspace}:moved{len(ids)}") == "OK"
    assert len(ids) >= 3 and ids == sorted(set(ids))
    assert stream.model.contents() == at_start
    stream.catch_up()
    assert stream.model.contents() == read_keys(c, f"{keyspace}:*")

    again = Stream(c, name, f"0-{ids[0]}")
    [(entry_id, fields)] = again.read(count=1)
    assert fields["snapshot"] == b"begin" and int(entry_id[2:]) > ids[-1]
    again.catch_up()


def test_ordinary_snapshots_cannot_take_the_slots_of_backups(make_cluster):
    cluster = make_cluster(1, args=["--request-timeout", "1s"])
    c = cluster[0].conn()
    name = c("KEYSPACE", "FEED", "default")[0]
    fill(c, "key", 80, 10_000)
    streams = [Stream(c, name) for _ in range(8)]
    for stream in streams:
        stream.read()
    assert code_of(c("XREAD", "STREAMS", name, "0")) == "TRYAGAIN"
    assert not isinstance(c("BACKUP", "BEGIN", 1), Error)
    assert not isinstance(c("XREAD", "STREAMS", name + b":full", "0"), Error)
    streams[0].catch_up()
    assert Stream(c, name).read()


# ---- ACLs ----

def login(server, user):
    c = server.conn()
    wait_until(lambda: c("AUTH", user, "pw") == "OK")
    return c


def test_a_user_sees_only_readable_keys_on_every_server(three, feed):
    keyspace, name = feed
    admin = three[0].conn()
    assert admin("ACL", "SETUSER", "part", "on", ">pw", "+@read", f"%R~{keyspace}:open*",
                 f"%W~{keyspace}:secret*") == "OK"
    assert admin("ACL", "DRYRUN", "part", "XREAD", "STREAMS", name, "0") == "OK"
    assert b"no permissions" in admin("ACL", "DRYRUN", "part", "XLEN", name)
    admin("MSET", f"{keyspace}:open1", 1, f"{keyspace}:secret1", 1)
    readers = [Stream(login(server, "part"), name) for server in three.servers]
    seen = [reader.catch_up() for reader in readers]
    admin("MSET", f"{keyspace}:open2", 2, f"{keyspace}:secret2", 2)
    admin("SADD", f"{keyspace}:secret3", "m")
    for reader, entries in zip(readers, seen):
        assert "secret" not in repr(entries + reader.catch_up())
        assert reader.model.contents() == read_keys(admin, f"{keyspace}:open*")
        assert code_of(reader.c("XREAD", "STREAMS", name + ":raw", "$")) == "NOPERM"
    admin("RENAME", f"{keyspace}:secret3", f"{keyspace}:open3")
    reply = readers[0].c("XREAD", "STREAMS", name, readers[0].cursor)
    assert code_of(reply) == "GONE" and "secret" not in reply

    # A chunk of another user's snapshot is never repeated.
    [[_, [[chunk, _], _]]] = admin("XREAD", "STREAMS", name, "0")
    stolen = readers[0].c("XREAD", "STREAMS", name, f"0-{int(chunk[2:]) - 1}")
    assert "open3" in repr(stolen) and "secret" not in repr(stolen)

    assert admin("ACL", "SETUSER", "whole", "on", ">pw", "+xread", "+keyspace|feed",
                 f"~{keyspace}:*", f"~{{{keyspace}:*") == "OK"
    raw = Stream(login(three[1], "whole"), name + ":raw").read()
    assert b"secret1" in raw[0][1]["effects"]


def test_new_rules_apply_to_a_blocked_reader(three, feed):
    keyspace, name = feed
    server = three.followers(keyspace)[0]
    admin = server.conn()
    assert admin("ACL", "SETUSER", "changing", "on", ">pw", "+xread", "+keyspace|feed",
                 "~*") == "OK"
    stream = tail(login(server, "changing"), name)
    stream.c.send("XREAD", "BLOCK", 0, "STREAMS", name, stream.cursor)
    wait_blocked(server)
    assert admin("ACL", "SETUSER", "changing", "resetkeys") == "OK"
    admin("SET", f"{keyspace}:secret", 1)
    [[_, [[cursor, fields]]]] = stream.c.read()
    assert table(fields)["changes"] == b"[]"
    stream.c.send("XREAD", "BLOCK", 0, "STREAMS", name, cursor)
    wait_blocked(server)
    assert admin("ACL", "SETUSER", "changing", "-xread") == "OK"
    assert code_of(stream.c.read()) == "NOPERM"
    assert code_of(stream.c("XREAD", "STREAMS", name, "0")) == "NOPERM"


# ---- retention ----

def test_info_and_status_show_how_long_the_log_reaches_back(make_cluster):
    cluster = make_cluster(1, http=True)
    server = cluster[0]
    server.ask("SET", "a", 1)
    wanted_s = int(server.info()["wal_retention_seconds"]) + 3
    wait_until(lambda: int(server.info()["wal_retention_seconds"]) >= wanted_s)
    server.kill9()
    cluster.restart(server)
    assert 2 <= int(server.info()["wal_retention_seconds"]) < 3600
    assert "sennit_wal_retention_seconds" in str(server.http_get("/metrics"))
    status = run("status", "--json", "--server", f"127.0.0.1:{server.port}")
    assert json.loads(status.stdout)["servers"][0]["wal_retention_seconds"] >= 2
