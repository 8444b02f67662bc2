# SPDX-License-Identifier: Apache-2.0
"""Collections leave and come back whole: by DUMP and RESTORE to and from Redis, and by a backup.  A
payload that is damaged or too large changes nothing."""
import json
import random
import struct

import pytest

from cluster import slowdown
from test_backup import FAR, backup, good, restore, told, verify
from test_streams import full, is_old, timeless
from wire import Conn, Error, table

MANY = 9000  # three parts of a backup
VALUES = ["", "v", 7, -4000, 30000, -2**23, 2**31 - 1, -2**63, "007", "x" * 60]


def collections(name, values):
    yield ["RPUSH", f"list-{name}", *values]
    yield ["HSET", f"hash-{name}", *[x for pair in enumerate(values) for x in pair]]
    yield ["SADD", f"set-{name}", *[str(v)[:5000] for v in values]]
    yield ["ZADD", f"zset-{name}", "-inf", "first",
           *[x for i, v in enumerate(values) for x in (i / 10, str(v)[:5000])]]
    key = f"stream-{name}"
    for i, v in enumerate(values[:MANY // 2]):
        yield ["XADD", key, f"{1 + (i // 3)**3}-*", "f", v, *(["g", i] if i % 7 == 1 else [])]
    yield ["XGROUP", "CREATE", key, "idle", "$"]
    yield ["XGROUP", "CREATE", key, "busy", 0]
    for consumer, count in (("b", 1), ("7", MANY // 3), ("c", 0))[:2 + (len(values) == MANY)]:
        yield ["XREADGROUP", "GROUP", "busy", consumer, "COUNT", count, "STREAMS", key, ">"]
    yield ["XDEL", key, "1-0"]


def fill(c):
    r = random.Random(1)
    # With 16378 bytes an item of a listpack gets a longer tail.
    large = [r.randbytes(n) for n in (300, 16377, 16378, 16379, 300000, (2 << 20) + 5)]
    commands = [["FLUSHALL"], *collections("small", VALUES), *collections("large", large),
                *collections("many", [f"e{i}" for i in range(MANY)]),
                ["SADD", "numbers", 1, -2**40], ["SET", "packed", "ab" * 500], ["SET", "int", -300],
                ["XADD", "empty", "MAXLEN", 0, "5-5", "f", "v"], ["PEXPIREAT", "set-many", FAR],
                ["PEXPIREAT", "stream-small", FAR]]
    assert not [reply for reply in c.pipeline(commands) if isinstance(reply, Error)]


def content(c, shown=lambda info: info):
    read = {"string": lambda k: c("GET", k), "hash": lambda k: c("HGETALL", k),
            "set": lambda k: set(c("SMEMBERS", k)), "list": lambda k: c("LRANGE", k, 0, -1),
            "zset": lambda k: c("ZRANGE", k, 0, -1, "WITHSCORES"),
            "stream": lambda k: shown(c(*full(k)))}
    return {k: (read[c("TYPE", k)](k), c("PEXPIRETIME", k)) for k in c("KEYS", "*")}


def differing(a, b):
    return {key for key in a.keys() | b.keys() if a.get(key) != b.get(key)}


def test_values_go_to_redis_and_back(one, redis_port):
    with Conn(redis_port, 3, timeout=60) as theirs, one[0].conn(3, timeout=60) as ours:
        assert theirs("CONFIG", "SET", "sanitize-dump-payload", "yes") == "OK"
        old = is_old(theirs)
        fill(theirs)
        if not old:
            assert theirs("XGROUP", "CREATECONSUMER", "stream-small", "idle", "never") == 1
        wanted = content(theirs, lambda info: timeless(info, old))
        groups = theirs(*full("stream-small"))[b"groups"]
        for source, target in ((theirs, ours), (ours, theirs)):
            assert target("FLUSHALL") == "OK"
            for key, (_, deadline) in wanted.items():
                payload = source("DUMP", key)
                assert target("RESTORE", key, max(deadline, 0), payload, "ABSTTL") == "OK", key
            assert not differing(content(target, lambda info: timeless(info, old)), wanted)
        assert theirs(*full("stream-small"))[b"groups"] == groups
        backwards = ("XREVRANGE", "stream-large", "+", "-")
        assert theirs(*backwards) == ours(*backwards)


# ---- payloads made here ----

def sealed(body):
    body += b"\x09\0"
    crc = 0
    for byte in body:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x95ac9329ac4bc9b5 * (crc & 1)
    return body + struct.pack("<Q", crc)


def length(n):
    return b"\x80" + struct.pack(">I", n)


def string(text):
    return length(len(text)) + text


def counted(things):
    return length(len(things)) + b"".join(things)


def listpack(*items):
    body = b"".join(bytes([x, 1] if isinstance(x, int) else [0x80 | len(x), *x, len(x) + 1])
                    for x in items)
    return string(struct.pack("<IH", len(body) + 7, len(items)) + body + b"\xff")


def raw(ms):
    return struct.pack(">QQ", ms, 0)


def stream(ids=(1, 2), live=2, entries=2, last=2, pending=(1,), owners=((b"c", [1]),), groups=1):
    """As Redis 5 and 6 write one."""
    node = listpack(live, 0, 1, b"f", 0, *[x for ms in ids for x in (2, ms, 0, b"v", 4)])
    group = string(b"g") + b"\1\0" + counted([raw(ms) + bytes(8) + b"\3" for ms in pending]) + \
        counted([string(name) + bytes(8) + counted([*map(raw, own)]) for name, own in owners])
    return b"\x0f\1" + string(raw(0)) + node + bytes([entries, last, 0]) + counted([group] * groups)


def ones(runs, head=b"", tail=b"\1"):
    """A string that LZF has packed: 264 bytes of 1 for each run, and two more."""
    packed = bytes([len(head) + 1]) + head + b"\1\1" + b"\xe0\xff\0" * runs + b"\0" + tail
    return b"\xc3" + length(len(packed)) + length(len(head) + 264 * runs + 3) + packed


def list_of_ones(runs):
    return b"\x12\1\2" + ones(runs, struct.pack("<IH", 264 * runs + 9, 65535), b"\xff")


DAMAGED = {
    "unknown kind": b"\x07\0",
    "bytes behind": b"\0\1ab",
    "empty set": b"\2\0",
    "empty list": b"\x12\1\2" + listpack(),
    "count too high": b"\1\x81" + b"\xff" * 8 + b"\1a",
    "member twice": b"\2\2\1a\1a",
    "field twice": b"\x10" + listpack(7, b"a", b"7", b"b"),
    "field alone": b"\x10" + listpack(b"a", 1, b"b"),
    "NaN": b"\5\1\1a" + struct.pack("<d", float("nan")),
    "NaN as text": b"\x11" + listpack(b"a", b"nan"),
    "LZF reaches back too far": b"\0\xc3\2\3\x20\5",
    "ids go back": stream(ids=(2, 1)),
    "id zero": stream(ids=(0, 1)),
    "node miscounts": stream(live=3),
    "stream miscounts": stream(entries=1),
    "last id too low": stream(last=1),
    "no owner": stream(pending=(1, 2)),
    "pending twice": stream(pending=(1, 1)),
    "not pending": stream(pending=()),
    "two owners": stream(owners=((b"c", [1]), (b"d", [1]))),
    "consumer twice": stream(owners=((b"c", [1]), (b"c", []))),
    "group twice": stream(groups=2),
    **{f"cut at {n}": stream()[:n] for n in range(1, len(stream()))},
}


def test_a_damaged_payload_changes_nothing(one):
    with one[0].conn() as c:
        assert c("RESTORE", "k", 0, sealed(stream()), "REPLACE") == "OK"
        for name, body in DAMAGED.items():
            assert c("RESTORE", "k", 0, sealed(body), "REPLACE") == "ERR Bad data format", name
        info = table(c(*full("k")))
        group = table(info["groups"][0])
        assert info["entries"] == [[b"1-0", [b"f", b"v"]], [b"2-0", [b"f", b"v"]]]
        assert (info["entries-added"], group["entries-read"], group["lag"]) == (2, 1, 1)
        assert group["pending"] == [[b"1-0", b"c", 0, 3]]


def test_a_small_payload_cannot_make_much(make_cluster):
    with make_cluster(1, args=("--memory", "256m"))[0].conn(timeout=60 * slowdown()) as c:
        assert c("RESTORE", "k", 0, sealed(b"\0\xc3\2" + length(500 << 20) + b"\0a")).code == "FULL"
        assert "1000 bytes" in c("RESTORE", "k", 0, sealed(stream(owners=((b"c" * 1001, [1]),))))
        assert c("RESTORE", "k", 0, sealed(list_of_ones(60000))).code == "FULL"
        assert c("DBSIZE") == 0
        assert c("RESTORE", "k" * 60000, 0, sealed(list_of_ones(100))) == "OK"
        assert c("RESTORE", "k", 0, sealed(list_of_ones(1))) == "OK"
        assert c("LLEN", "k") == 133
        assert c("KEYSPACE", "CREATE", "m", "MODE", "multi") == "OK"
        assert "8 MB" in c("RESTORE", "m:k", 0, sealed(b"\1\1" + ones(32000)))
        assert c("KEYSPACE", "CREATE", "p", "MODE", "paxos") == "OK"
        assert c("RESTORE", "p:k", 0, sealed(stream())).code == "MODE"
        assert c("XADD", "p:k", "*", "f", "v").code == "MODE"


# ---- backups ----

@pytest.fixture(scope="module")
def copy(one, tmp_path_factory):
    path = str(tmp_path_factory.mktemp("copy") / "copy")
    with one[0].conn(3, timeout=60) as c:
        fill(c)
        assert c("XGROUP", "CREATECONSUMER", "stream-many", "idle", "never") == 1
        good(backup(one[0], path))
        good(verify(path))
        return path, content(c)


@pytest.mark.long
def test_a_backup_brings_collections_back_and_spares_others(make_cluster, copy):
    path, wanted = copy
    server = make_cluster(1)[0]
    assert json.loads(good(restore(server, path, "--json")).stdout)["restored"] == len(wanted)
    with server.conn(3, timeout=60) as c:
        assert not differing(content(c), wanted)

        changes = [("HSET", "hash-many", 5, "other"), ("ZADD", "zset-many", 1, "more"),
                   ("LSET", "list-large", -1, "other"), ("PERSIST", "set-many"),
                   ("XACK", "stream-large", "busy", "1-1")]
        c.pipeline(changes)
        changed = content(c)
        assert c("LTRIM", "list-many", 0, 4095) == "OK"  # as after an interruption
        done = told(restore(server, path, "--continue"), *[f"'{key}'" for _, key, *_ in changes])
        assert f"{len(changes)} keys" in done.stderr
        assert not differing(content(c), changed)

        good(restore(server, path, "--overwrite", "--yes"))
        assert not differing(content(c), wanted)
