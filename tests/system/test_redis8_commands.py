# SPDX-License-Identifier: Apache-2.0
"""HGETEX, HSETEX, HGETDEL, XREAD with the ID "+", and ZSCAN NOSCORES.  Debian's Redis is too old
for these, so replies and events are written out.  If SENNIT_REDIS names Redis 8.8, the tests check
that server as well."""
import pytest

from cluster import wait_until
from test_events import events_of
from test_field_deadlines import COUNT, FAR, WORD, WRONGTYPE
from test_waiting import wait_queued
from wire import Conn

INVALID = "ERR invalid number of fields"
MISSING = "ERR wrong number of arguments"
ONE_TTL = "ERR Only one of EX, PX, EXAT, PXAT or %s arguments can be specified"

# Each row has a command, its reply and, optionally, its keyspace events.
HGETDEL = [
    ("HSET h a 1 b 2 c 3", 3, "new hset"),
    ("SET s x", "OK", "new set"),
    ("HGETDEL s x 1 a", WRONGTYPE),
    ("HGETDEL h x 1 a", WORD),
    ("HGETDEL h FIELDS 0 a", "ERR Number of fields must be a positive integer"),
    ("HGETDEL h FIELDS 1 a b", COUNT),
    ("HGETDEL none FIELDS 2 a b", [None, None]),
    ("HGETDEL h FIELDS 3 a a x", [b"1", None, None], "hdel"),
    ("HGETDEL h FIELDS 1 x", [None]),
    ("HGETDEL h FIELDS 3 c b c", [b"3", b"2", None], "hdel del"),
    ("EXISTS h", 0),
]
HGETEX = [
    ("HSET h a 1 b 2 c 3", 3, "new hset"),
    ("SET s x", "OK", "new set"),
    ("HGETEX s x 1 a", WRONGTYPE),
    ("HGETEX h FIELDS 0 a", INVALID),
    ("HGETEX h FIELDS 2 a", MISSING),
    ("HGETEX h EX 10 FIELDS 1", MISSING),
    ("HGETEX h FIELDS 1 a b", "ERR unknown argument: b"),
    ("HGETEX h KEEPTTL FIELDS 1 a", "ERR unknown argument: KEEPTTL"),
    ("HGETEX h FIELDS 1 a EX", "ERR missing expire time"),
    ("HGETEX h FIELDS 1 a FIELDS 1 b", "ERR FIELDS keyword specified multiple times"),
    ("HGETEX h EX 10 PERSIST FIELDS 1 a", ONE_TTL % "PERSIST"),
    ("HGETEX none EX x FIELDS 1 a", "ERR value is not an integer or out of range"),
    ("HGETEX h EX -1 FIELDS 1 a", "ERR invalid expire time, must be >= 0"),
    (f"HGETEX h PXAT {2**46} FIELDS 1 a", "ERR invalid expire time in 'hgetex' command"),
    ("HGETEX none EX 5 FIELDS 2 a b", [None, None]),
    (f"HGETEX h PXAT {FAR + 1} FIELDS 2 a x", [b"1", None], "hexpire"),
    (f"HGETEX h fields 1 b exat {FAR // 1000}", [b"2"], "hexpire"),
    ("HGETEX h FIELDS 2 b c", [b"2", b"3"]),
    ("HPEXPIRETIME h FIELDS 3 a b c", [FAR + 1, FAR, -1]),
    ("HGETEX h PERSIST FIELDS 2 b c", [b"2", b"3"], "hpersist"),
    ("HGETEX h PERSIST FIELDS 2 b c", [b"2", b"3"]),
    ("HGETEX h EX 0 FIELDS 2 b b", [b"2", None], "hdel"),
    ("HGETEX h PXAT 1 FIELDS 2 a c", [b"1", b"3"], "hdel del"),
]
HSETEX = [
    ("SET s x", "OK", "new set"),
    ("HSETEX s x 1 a 1", "ERR unknown argument: x"),
    ("HSETEX s FIELDS 1 a 1", WRONGTYPE),
    (f"HSETEX h FIELDS {2**63 - 1} a 1", INVALID),
    ("HSETEX h FIELDS 2 a 1 b", MISSING),
    ("HSETEX h PERSIST FIELDS 1 a 1", "ERR unknown argument: PERSIST"),
    ("HSETEX h FNX FXX FIELDS 1 a 1", "ERR Only one of FXX or FNX arguments can be specified"),
    ("HSETEX h EX 10 KEEPTTL FIELDS 1 a 1", ONE_TTL % "KEEPTTL"),
    (f"HSETEX h EX {2**63 - 1} FIELDS 1 a 1", "ERR invalid expire time in 'hsetex' command"),
    ("HSETEX h FXX FIELDS 1 a 1", 0),
    ("HSETEX h EX 0 FIELDS 1 a 1", 1, "new hset hdel del"),
    ("EXISTS h", 0),
    (f"HSETEX h FNX PXAT {FAR} FIELDS 3 a 1 b 2 a 3", 1, "new hset hexpire"),
    ("HSETEX h FNX FIELDS 2 c 1 a 2", 0),
    ("HSETEX h FXX FIELDS 2 a 1 c 2", 0),
    ("HMGET h a b c", [b"3", b"2", None]),
    ("HSETEX h FXX KEEPTTL FIELDS 1 a 5", 1, "hset"),
    ("HSETEX h FIELDS 1 b 6", 1, "hset"),
    (f"HSETEX h FIELDS 1 ex 7 EXAT {FAR // 1000 + 1} FNX", 1, "hset hexpire"),
    ("HPEXPIRETIME h FIELDS 3 a b ex", [FAR, -1, FAR + 1000]),
    ("HMGET h a b ex", [b"5", b"6", b"7"]),
    ("HSETEX h PXAT 1 FIELDS 2 a 1 z 2", 1, "hset hdel"),
    ("HSETEX h PXAT 1 FIELDS 2 b 1 ex 2", 1, "hset hdel del"),
]
XREAD = [
    ("XREAD STREAMS x +", None),
    *((f"XADD x {n} f {n}", b"%d-0" % n, "new xadd" if n == 1 else "xadd") for n in (1, 2, 3)),
    ("XREAD COUNT 5 STREAMS x none + +", [[b"x", [[b"3-0", [b"f", b"3"]]]]]),
    ("XDEL x 3", 1, "xdel"),
    ("XREAD BLOCK 0 STREAMS x +", [[b"x", [[b"2-0", [b"f", b"2"]]]]]),
    ("XDEL x 1 2", 2, "xdel"),
    ("XREAD BLOCK 10 STREAMS x +", None),
    ("XGROUP CREATE x g 0", "OK", "xgroup-create"),
    ("XREADGROUP GROUP g c STREAMS x +",
     "ERR The + ID is meaningless in the context of XREADGROUP: you want to read the history of "
     "this consumer by specifying a proper ID, or use the > ID to get new messages. The + ID "
     "would just return an empty result set."),
]


@pytest.fixture
def c(one):
    with one[0].conn() as conn:
        assert conn("FLUSHALL") == "OK"
        yield conn


@pytest.mark.parametrize("rows", [HGETDEL, HGETEX, HSETEX, XREAD],
                         ids=["hgetdel", "hgetex", "hsetex", "xread"])
def test_replies_and_events_match_redis_8(one, redis_port, rows):
    with Conn(redis_port) as redis:
        is_recent = redis("COMMAND", "INFO", "hsetex") != [None]
    for port in [redis_port] * is_recent + [one[0].port]:
        results = events_of(port, [row[0].split() for row in rows], "EAn")
        for (command, wanted, *events), (reply, messages) in zip(rows, results):
            names = " ".join(channel.decode().split(":")[1] for channel, key in messages
                             if key != b"next")  # events_of() separates commands with this key.
            assert (reply, names) == (wanted, "".join(events)), (command, port == redis_port)


def test_relative_ttls_count_from_now_and_expire(c):
    assert c("HSETEX", "h", "EX", 1000, "FIELDS", 3, "a", 1, "b", 2, "c", 3) == 1
    assert c("HGETEX", "h", "PX", 500_000, "FIELDS", 1, "b") == [b"2"]
    a, b = c("HTTL", "h", "FIELDS", 2, "a", "b")
    assert 900 < a <= 1000 and 400 < b <= 500
    assert c("HGETEX", "h", "PX", 20, "FIELDS", 1, "c") == [b"3"]
    wait_until(lambda: c("HLEN", "h") == 2)


def test_hsetex_accepts_long_names_and_values_at_any_position(c):
    long = "x" * 70_000
    for options in [], ["KEEPTTL"]:
        assert c("HSETEX", "h", *options, "FIELDS", 2, "f", long, long, 1) == 1
        assert c("HGETDEL", "h", "FIELDS", 2, "f", long) == [long.encode(), b"1"]
        assert c("EXISTS", "h") == 0


def test_xread_of_the_last_entry_waits_while_the_stream_is_empty(three):
    for server in three.servers:
        key = f"stream:{server.name}"
        with server.conn() as reader, three[0].conn() as writer:
            writer.pipeline([("XADD", key, 1, "f", 1), ("XDEL", key, 1)])
            reader.send("XREAD", "BLOCK", 0, "STREAMS", key, "+")
            wait_queued(three, 1)
            writer.transaction(("XADD", key, 2, "f", 2), ("XADD", key, 3, "f", 3))
            assert reader.read() == [[key.encode(), [[b"3-0", [b"f", b"3"]]]]]
            wait_queued(three, 0)


@pytest.mark.parametrize("size", [3, 700])
def test_zscan_noscores_returns_each_member_without_its_score(c, size):
    c("ZADD", "z", *(x for i in range(size) for x in (i, f"m{i}")))
    cursor, members = c("ZSCAN", "z", 0, "NOSCORES", "MATCH", "m*")
    while cursor != b"0":
        cursor, more = c("ZSCAN", "z", cursor, "COUNT", 100, "noscores")
        members += more
    assert sorted(members) == sorted(b"m%d" % i for i in range(size))
    c("HSET", "h", "f", 1)
    assert c("HSCAN", "h", 0, "NOSCORES") == "ERR NOSCORES option can only be used in ZSCAN"


def test_mode_multi_refuses_only_fnx_under_strict(one, c):
    assert c("KEYSPACE", "CREATE", "m", "MODE", "multi") == "OK"
    assert c("KEYSPACE", "CREATE", "strict", "MODE", "multi", "STRICT", "yes") == "OK"
    for key in "m:ready", "strict:ready":
        one.wait_writes(one[0], key)
    assert c("HSETEX", "m:h", "FNX", "FIELDS", 2, "a", 1, "b", 2) == 1
    assert c("HSETEX", "m:h", "FXX", "KEEPTTL", "FIELDS", 1, "a", 3) == 1
    assert c("HSETEX", "strict:h", "FNX", "FIELDS", 1, "a", 1).code == "MODE"
    assert c("HGETEX", "m:h", "FIELDS", 2, "a", "x") == [b"3", None]
    assert c("HGETDEL", "m:h", "FIELDS", 2, "a", "b") == [b"3", b"2"]
    assert c("EXISTS", "m:h") == 0
