# SPDX-License-Identifier: Apache-2.0
"""The change feed of MODE multi, read with redis-py."""
import ctypes
import itertools
import json
import random
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from cluster import Cluster, run, wait_until
from feed_reader import Model, read_keys
from retries import retry_unless
from sites import alone, create, let_time_pass, meet, outlive_logs
from wire import table, text

ARGS = ("--wal-keep", "1mb", "--request-timeout", "1s")
numbers = itertools.count()


class Follower:
    """One cursor, which is passed to any server."""

    def __init__(self, server, keyspace, cursor="0", **login):
        self.keyspace, self.cursor, self.login = keyspace, cursor, login
        self.stream, = map(text, server.ask("KEYSPACE", "FEED", keyspace))
        self.model = Model(strict=False)
        self.fields = {}

    def read(self, server, block=None):
        """Applies the next entry and returns its changes, or returns None if there is none."""
        with server.redis(**self.login) as client:
            reply = client.xread({self.stream: self.cursor}, count=100, block=block)
        if not reply:
            return None
        (cursor, fields), = reply[0][1]
        self.cursor = text(cursor)
        self.fields = {text(name): value for name, value in fields.items()}
        changes = json.loads(self.fields["changes"])
        self.model.apply(changes)
        return changes

    def catch_up(self, *servers):
        """Asks the servers in turn until one has no entry. Returns the changes of each entry."""
        turns = itertools.cycle(servers)
        entries = list(iter(lambda: self.read(next(turns)), None))
        retry_unless("current" in self.fields, self.fields)
        return entries

    def changes(self, server):
        return [change for entry in self.catch_up(server) for change in entry]

    def check(self, server):
        self.catch_up(server)
        with server.conn() as c:
            seconds, micros = map(int, c("TIME"))
            held = self.model.contents(seconds * 1000 + micros // 1000)
            assert held == read_keys(c, f"{self.keyspace}:*")

    def error(self, server):
        with pytest.raises(redis.ResponseError) as raised:
            self.catch_up(server)
        return str(raised.value)


@pytest.fixture(scope="module")
def servers():
    with Cluster(3, args=ARGS, partitions=True) as cluster:
        yield cluster


@pytest.fixture
def three(servers):
    yield servers
    servers.heal()
    servers.wait_ready()


def keyspace(cluster, *options):
    name = f"k{next(numbers)}"
    create(cluster, name, *options)
    return name


def write(server, name, *commands):
    """Runs commands whose first argument is a key of the keyspace, without its prefix."""
    with server.conn() as c:
        replies = c.pipeline([(verb, f"{name}:{key}", *rest) for verb, key, *rest in commands])
    assert [reply for reply in replies if hasattr(reply, "code")] == []


def test_a_snapshot_and_then_only_the_changed_elements(three):
    a, b, c = three
    k = keyspace(three)
    write(a, k, ("SET", "s", b"\xff", "EX", 1000), ("HSET", "h", "f", "1", "g", "x" * 5000),
          ("SADD", "set", "m"), ("ZADD", "z", 1.5, "m"), ("RPUSH", "l", "a", "b"))
    reader = Follower(a, k)
    assert reader.read(a)[0] == {"op": "flush", "first_slot": 0, "last_slot": 16383}
    assert reader.fields["snapshot"] == b"begin" and reader.cursor.startswith("0-")
    assert reader.changes(a) == [{"op": "snapshot_end"}]
    assert reader.fields["snapshot"] == b"end"
    reader.check(a)

    write(a, k, ("HINCRBY", "h", "f", 2), ("HINCRBY", "h", "f", 3), ("HDEL", "h", "g"),
          ("PEXPIREAT", "z", 2 ** 42), ("DEL", "s"))
    assert reader.changes(a) == [
        {"op": "put", "key": f"{k}:h", "type": "hash", "field": "f", "value": "6"},
        {"op": "remove", "key": f"{k}:h", "field": "g"},
        {"op": "expire", "key": f"{k}:z", "expire_at_ms": 2 ** 42},
        {"op": "delete", "key": f"{k}:s"}]
    write(b, k, ("LPUSH", "l", "first"), ("RPOP", "l"), ("RENAME", "set", f"{k}:h"))
    meet(three, [k])
    reader.check(c)
    assert reader.read(a) is None


@pytest.mark.parametrize("options", [
    ("CONFLICT", "crdt"), ("CONFLICT", "lww"), ("CONFLICT", "siblings"),
    ("CONFLICT", "merge", "SCRIPT", "return table.concat(values)")], ids=lambda o: o[1])
def test_a_partitioned_site_continues_and_conflicts_are_resolved(three, options):
    a, b, c = three
    k = keyspace(three, *options)
    write(a, k, ("SADD", "big", *range(3000)), ("HSET", "h", "f", "0"))
    meet(three, [k])
    reader = Follower(a, k)
    reader.check(a)
    three.isolate(a)
    write(a, k, ("SET", "s", "a"), ("INCRBY", "n", 1), ("HSET", "typed", "f", "a"),
          ("SADD", "big", "survivor"), ("HDEL", "h", "f"))
    let_time_pass(three)
    write(b, k, ("SET", "s", "b"), ("INCRBY", "n", 10), ("SADD", "typed", "b"), ("DEL", "big"),
          ("HSET", "h", "f", "b"))
    reader.check(a)
    assert reader.model.contents()[f"{k}:s".encode()][2] == b"a"
    three.heal()
    meet(three, [k])
    # Under lww, a site removes the surviving element in the background.
    wait_until(lambda: c.ask("SCARD", f"{k}:big") == (options[1] != "lww"))
    reader.check(c)
    assert reader.model.contents()[f"{k}:typed".encode()] == ("set", 0, {b"b"})


def test_a_site_that_lacks_writes_replies_stale_and_a_killed_site_is_replaced(three):
    a, b, c = three
    k = keyspace(three)
    three.isolate(a)
    write(a, k, *[("SET", n, n) for n in range(3000)])
    reader = Follower(a, k)
    reader.read(a)
    assert reader.error(b).startswith("STALE")
    three.heal()
    meet(three, [k])
    a.kill9()
    write(b, k, *[("DEL", n) for n in range(0, 3000, 2)])
    assert "flush" not in [change["op"] for change in reader.changes(b)]
    reader.check(b)
    three.restart(a)
    meet(three, [k])
    reader.check(a)


def test_large_keys_take_several_entries_from_any_site(three):
    a, b, c = three
    k = keyspace(three)
    follower = Follower(a, k)
    follower.catch_up(a)
    alone(three)
    write(a, k, ("SADD", "set", *range(5000)), ("SET", "long", "xyz" * 900_000, "EX", 1000))
    write(b, k, ("ZADD", "z", *[n // 2 for n in range(10_000)]), ("RPUSH", "l", *range(5000)))
    three.heal()
    meet(three, [k])
    newcomer = Follower(a, k)
    for reader in (follower, newcomer):
        assert max(map(len, reader.catch_up(a, b, c))) < 3000
        reader.check(c)

    # The reader is inside the replaced set when the set changes again.
    write(a, k, ("DEL", "set"), ("SADD", "set", *range(1, 6000)))
    follower.read(a)
    write(a, k, ("SREM", "set", *range(0, 6000, 7)))
    assert len(follower.changes(a)) < 6000
    follower.check(a)


def test_siblings_share_a_ttl_and_need_no_reread(three):
    a, _, _ = three
    k = keyspace(three, "CONFLICT", "siblings")
    reader = Follower(a, k, "$")
    assert reader.read(a) == [] and reader.read(a) is None
    write(a, k, ("SET", "s", "short", "PXAT", 2 ** 42), ("VSET", "s", "", "lasting"))
    change, = reader.changes(a)
    assert "reread_at_ms" not in change and "expire_at_ms" not in change


def test_a_blocked_reader_at_a_server_without_a_replica_is_woken(three):
    k = f"k{next(numbers)}"
    assert three[0].ask("KEYSPACE", "CREATE", k, "MODE", "multi", "REPLICAS", 1,
                        "DURABILITY", "memory") == "OK"
    three.voters[k] = 1
    for n, server in enumerate(three):
        wait_until(lambda: server.ask("SET", f"{k}:s", "old") == "OK")
        reader = Follower(server, k, "$")
        reader.read(server)
        assert reader.read(server, block=50) is None
        with ThreadPoolExecutor() as pool:
            blocked = pool.submit(reader.read, server, 30_000)
            write(three[0], k, ("SET", "s", n))
            assert [change["value"] for change in blocked.result()] == [str(n)]


def test_hidden_keys_are_left_out(three):
    a, _, _ = three
    k = keyspace(three)
    assert a.ask("ACL", "SETUSER", "u", "on", ">secret", "+@read", f"~{k}:open*") == "OK"
    write(a, k, ("SET", "open1", 1), ("SADD", "closed1", *range(5000)))
    reader = Follower(a, k, username="u", password="secret")
    reader.catch_up(a)
    write(a, k, ("SET", "open2", 1), ("DEL", "closed1"), ("SET", "closed2", 1))
    assert [change["key"] for change in reader.changes(a)] == [f"{k}:open2"]
    assert sorted(reader.model.keys) == [f"{k}:open{n}".encode() for n in (1, 2)]


def test_bad_ids_are_rejected_and_xinfo_gives_valid_ones(three):
    a, _, _ = three
    k, other = keyspace(three), keyspace(three)
    reader, foreign = Follower(a, k), Follower(a, other)
    reader.catch_up(a)
    foreign.catch_up(a)
    good = reader.cursor
    for bad in ("1-1", "x", "-", good[:-1], good[:-5], good + "000", "9" + good, foreign.cursor,
                good[:-1] + str((int(good[-1]) + 1) % 10)):
        assert a.ask("XREAD", "STREAMS", reader.stream, bad).code == "ERR", bad
    assert a.ask("XREAD", "STREAMS", reader.stream + ":raw", "0").code == "MODE"

    info = table(a.ask("XINFO", "STREAM", reader.stream))
    assert Follower(a, k, text(info["last-generated-id"])).read(a) is None
    Follower(a, k, text(info["first-id"])).check(a)


def body_of(entry_id):
    """Returns the fields of an id (site_feed_cursor.h), without the checksum."""
    digits = entry_id.split("-")[1][1:]
    groups = [digits[at:at + 5] for at in range(0, len(digits), 5)]
    return bytearray(b"".join(int(g).to_bytes(len(g) // 2, "little") for g in groups)[:-4])


def forge(count, body, stream):
    xxh3 = ctypes.CDLL("libxxhash.so.0").XXH3_64bits_withSeed
    xxh3.argtypes = ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64
    xxh3.restype = ctypes.c_uint32
    checksum = xxh3(bytes(body), len(body), int(stream.split(":")[2]))
    body = body + checksum.to_bytes(4, "little")
    pairs = [body[at:at + 2] for at in range(0, len(body), 2)]
    return f"{count}-1" + "".join(f"{int.from_bytes(p, 'little'):0{2 * len(p) + 1}}" for p in pairs)


def test_forged_ids_get_an_entry_or_an_error(three):
    a, _, _ = three
    k = f"k{next(numbers)}"
    assert a.ask("KEYSPACE", "CREATE", k, "MODE", "multi") == "OK"
    wait_until(lambda: a.ask("SET", f"{k}:s", 1) == "OK")
    reader = Follower(a, k, "$")
    reader.read(a)
    count, body = int(reader.cursor.split("-")[0]), body_of(reader.cursor)
    assert forge(count, body, reader.stream) == reader.cursor
    shown_end = 11  # The flags, the number of writers, the only writer and its sequence number.
    body[shown_end - 1] += 5
    future = forge(count + 5, body, reader.stream)
    assert a.ask("XREAD", "STREAMS", reader.stream, future).code == "FUTURE"

    write(a, k, ("SADD", "set", *range(2500)), ("DEL", "set"), ("SADD", "set", *range(2500)))
    chance = random.Random(1)
    for start in (reader.cursor, "0"):
        reader.cursor = start
        reader.read(a)
        with a.conn() as c:
            for _ in range(100):
                body = body_of(reader.cursor)
                body[chance.randrange(shown_end + 1, len(body))] = chance.randrange(128)
                forged = forge(reader.cursor.split("-")[0], body, reader.stream)
                reply = c("XREAD", "STREAMS", reader.stream, forged)
                # A changed version vector can name writes that no site has.
                assert getattr(reply, "code", None) in (
                    None, "ERR", "GONE", "STALE", "LOST", "FUTURE"), forged
    reader.check(a)


@pytest.mark.long
def test_the_log_is_read_from_disk_until_it_is_gone():
    with Cluster(3, args=ARGS, partitions=True) as cluster:
        a, b, c = cluster
        k = keyspace(cluster)
        reader, stalled = Follower(a, k), Follower(a, k)
        reader.catch_up(a)
        stalled.catch_up(a)
        write(a, k, *[("SET", n, "x" * 1000) for n in range(5000)])
        a.ask("KEYSPACE", "DIGEST", k)  # makes a checkpoint
        assert a.terminate() == 0
        cluster.restart(a)
        meet(cluster, [k])
        reader.check(a)

        # Server c misses so much that it needs a state transfer.
        cluster.isolate(c)
        outlive_logs([a, b], [k])
        cluster.heal()
        meet(cluster, [k], within_s=120)
        for server in cluster:
            assert stalled.error(server).startswith("GONE")
        stalled.cursor = "0"
        stalled.check(c)


@pytest.mark.long
def test_a_value_of_a_lost_write_is_reported_even_if_the_cursor_lags():
    with Cluster(3, args=ARGS, partitions=True) as cluster:
        a, b, c = cluster
        k = keyspace(cluster)
        reader = Follower(a, k)
        reader.catch_up(a)
        write(c, k, *[("SET", n, "kept") for n in range(5000)])
        meet(cluster, [k])
        cluster.isolate(c)
        write(c, k, ("SET", 0, "lost"))
        assert reader.read(c)[0]["value"] == "lost" and "current" not in reader.fields
        c.kill9()
        assert reader.error(a).startswith("STALE")
        cluster.wait_writes(a)
        done = run("cluster", "remove", c.name, "--shrink", "--server", f"127.0.0.1:{a.port}",
                   timeout=90)
        assert done.returncode == 0, done.stderr
        wait_until(lambda: reader.error(a).startswith("LOST"))
        reader.cursor = "0"
        reader.check(b)


def test_the_removal_of_unused_chunks_is_no_change(make_cluster):
    cluster = make_cluster(3, args=("--request-timeout", "30s"))
    create(cluster, "m", "SHARDS", 1, "MAXMEMORY", "1gb")
    cluster[2].kill9()
    server, follower = cluster[0], Follower(cluster[0], "m")

    def data_size():
        return table(server.ask("KEYSPACE", "INFO", "m"))["data_size"]
    assert server.ask("SET", "m:k", b"a" * 3_000_000) == "OK"
    assert server.ask("APPEND", "m:k", "b") == 3_000_001
    wait_until(lambda: data_size() > 3_000_000)
    follower.catch_up(server)
    assert server.ask("SET", "m:k", "short") == "OK"
    changes = follower.changes(server)
    wait_until(lambda: 0 <= data_size() < 10_000)
    assert len(changes + follower.changes(server)) == 1
    follower.check(server)
