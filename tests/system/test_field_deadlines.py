# SPDX-License-Identifier: Apache-2.0
"""HEXPIRE and its kin.  The replies are those of Redis 7.4: where SENNIT_REDIS names one, it is
asked the same."""
import struct

import pytest

from cluster import wait_until
from test_backup import backup, good, restore
from test_dump import length, sealed, string
from wire import Conn, Error

FAR = 4000000000000
WORD = "ERR Mandatory argument FIELDS is missing or not at the right position"
COUNT = "ERR The `numfields` parameter must match the number of arguments"
WRONGTYPE = "WRONGTYPE Operation against a key holding the wrong kind of value"
REPLIES = [
    ("HSET h a 1 b 2 c 3", 3),
    ("SADD s a", 1),
    ("HEXPIRE s x FIELDS 1 a", WRONGTYPE),
    ("HTTL s x 1 a", WRONGTYPE),
    ("HEXPIRE none x FIELDS 1 a", "ERR value is not an integer or out of range"),
    ("HEXPIRE h -1 FIELDS 1 a", "ERR invalid expire time, must be >= 0"),
    (f"HEXPIRE h {2**63 - 1} FIELDS 1 a", "ERR invalid expire time in 'hexpire' command"),
    (f"HPEXPIRE h {2**46 - 1} FIELDS 1 a", "ERR invalid expire time in 'hpexpire' command"),
    (f"HPEXPIREAT h {2**46} FIELDS 1 a", "ERR invalid expire time in 'hpexpireat' command"),
    ("HEXPIRE h 5 FIELDS 1", "ERR wrong number of arguments for 'hexpire' command"),
    ("HEXPIRE h 5 NX XX FIELDS 1 a", WORD),
    ("HEXPIRE h 5 NX FIELDS 1", COUNT),
    ("HEXPIRE h 5 FIELDS 1 a b", COUNT),
    ("HEXPIRE h 5 FIELDS 0 a", "ERR Parameter `numFields` should be greater than 0"),
    ("HTTL h FIELDS x a", "ERR Number of fields must be a positive integer"),
    ("HTTL none FIELDS 2 a", COUNT),
    ("HPERSIST h FIELD 1 a", WORD),
    ("HTTL h FIELDS 3 a b x", [-1, -1, -2]),
    ("HEXPIRE none 5 FIELDS 2 a b", [-2, -2]),
    ("HPTTL none FIELDS 1 a", [-2]),
    ("HPERSIST none FIELDS 1 a", [-2]),
    (f"HPEXPIREAT h {2**46 - 1} FIELDS 2 a x", [1, -2]),
    (f"HPEXPIREAT h {FAR + 1} XX FIELDS 2 a b", [1, 0]),
    (f"HPEXPIREAT h {FAR + 1} GT FIELDS 2 a b", [0, 0]),
    (f"HPEXPIREAT h {FAR + 1} LT FIELDS 2 a b", [0, 1]),
    (f"HPEXPIREAT h {FAR + 2} gt fields 2 b b", [1, 0]),
    (f"HEXPIREAT h {FAR // 1000} NX FIELDS 2 a c", [0, 1]),
    ("HEXPIRETIME h FIELDS 2 a c", [FAR // 1000 + 1, FAR // 1000]),
    ("HLEN h", 3),
    ("TTL h", -1),
    ("HINCRBY h a 1", 2),
    ("HINCRBYFLOAT h b 0.5", b"2.5"),
    ("HSETNX h a 9", 0),
    ("HSET h c 3", 0),
    ("COPY h copy", 1),
    ("RENAME copy moved", "OK"),
    ("HPERSIST h FIELDS 4 a a c x", [1, -1, -1, -2]),
    ("HPEXPIRETIME moved FIELDS 3 a b c", [FAR + 1, FAR + 2, -1]),
    ("HDEL moved a", 1),
    ("HINCRBY moved a 1", 1),
    ("HPTTL moved FIELDS 1 a", [-1]),
    ("HSCAN h 0 NOVALUES MATCH b", [b"0", [b"b"]]),
    ("HSCAN h 0 MATCH b", [b"0", [b"b", b"2.5"]]),
    ("SSCAN s 0 NOVALUES", "ERR NOVALUES option can only be used in HSCAN"),
    ("HPEXPIREAT h 0 GT FIELDS 2 a b", [0, 0]),
    ("HPEXPIREAT h 0 XX FIELDS 3 b b a", [2, -2, 0]),
    ("HEXPIRE h 0 FIELDS 3 a c a", [2, 2, -2]),
    ("EXISTS h", 0),
]


@pytest.fixture
def ports(one, redis_port):
    """Of empty servers that know the commands."""
    found = []
    for port in one[0].port, redis_port:
        with Conn(port) as c:
            assert c("FLUSHALL") == "OK"
            if port != redis_port or c("COMMAND", "INFO", "hexpire") != [None]:
                found.append(port)
    return found


def fields(names):
    return "FIELDS", len(names), *names


def put(c, key, names, *deadline):
    assert c("HSET", key, *(x for name in names for x in (name, "v"))) == len(names)
    assert c(deadline[0], key, deadline[1], *fields(names)) == [1] * len(names)


@pytest.mark.parametrize("resp", [2, 3])
def test_replies_are_those_of_redis(ports, resp):
    for port in ports:
        with Conn(port, resp) as c:
            for line, expected in REPLIES:
                reply = c(*line.split())
                assert (str(reply) if isinstance(reply, Error) else reply) == expected, line


def listen(port, key):
    c = Conn(port, timeout=60)
    assert c("CONFIG", "SET", "notify-keyspace-events", "KA") == "OK"
    c("SUBSCRIBE", f"__keyspace@0__:{key}")
    return c


def test_events_are_those_of_redis(ports):
    for port in ports:
        with Conn(port) as c, listen(port, "h") as ear:
            for line, *events in [("HSET h a 1 b 2 c 3", b"hset"),
                                  ("HEXPIRE h 1000 FIELDS 2 a b", b"hexpire"),
                                  ("HINCRBY h a 1", b"hincrby"),
                                  ("HPERSIST h FIELDS 1 a", b"hpersist"),
                                  ("HEXPIRE h 0 FIELDS 1 a", b"hdel"),
                                  ("HPEXPIRE h 20 FIELDS 1 b", b"hexpire", b"hexpired"),
                                  ("HPEXPIRE h 20 FIELDS 1 c", b"hexpire", b"hexpired", b"del")]:
                c(*line.split())
                assert [ear.read()[2] for _ in events] == events, line


def test_the_leader_removes_many_by_entries_of_128(one):
    with one[0].conn(timeout=60) as c, listen(one[0].port, "crowd") as ear:
        assert c("HSET", "crowd", "stays", 1) == 1
        put(c, "crowd", range(128 * 50), "HPEXPIRE", 20)
        assert [ear.read()[2] for _ in range(53)][3:] == [b"hexpired"] * 50
        assert c("HDEL", "crowd", "stays") == 1
        assert [ear.read()[2] for _ in range(2)] == [b"hdel", b"del"]


def test_fields_go_by_themselves_after_a_restart_and_a_snapshot(make_cluster):
    """DBSIZE counts a key until its removal is logged, and no command here touches one."""
    cluster = make_cluster(1)
    first, names = cluster[0], range(1000)
    with first.conn(timeout=60) as c:
        put(c, "far", names, "HPEXPIREAT", FAR)
        put(c, "far", range(1000, 2000), "HPEXPIRE", 1500)
        put(c, "near", names, "HPEXPIRE", 1500)
        cluster.wait_equal_digests()  # a checkpoint: the rest is in the log alone
        assert c("HPERSIST", "far", *fields([0])) == [1]
    first.kill9()
    cluster.restart(first, 60)
    wait_until(lambda: first.ask("DBSIZE") == 1, 60)
    cluster.wait_equal_digests()
    cluster.add()
    cluster.add()
    cluster.wait_ready(90)
    cluster.wait_equal_digests(within_s=60)
    for server in cluster.servers:
        assert server.ask("HLEN", "far") == 1000
        assert server.ask("HPEXPIRETIME", "far", *fields(names)) == [-1] + [FAR] * 999


# Redis 7.4 made these: a listpack, and a table.
DUMPS = [
    b"\x19\x01@\x94R\xa3\x03\0\0\x1d\x1d\0\0\0\x06\0\x81b\x02\x02\x01\xf4\x01@\x94R\xa3\x03\0\0\t"
    b"\x81c\x02\x03\x01\0\x01\xff\x0c\0\x88\x1dLp\xe1eX\xcd",
    b"\x18\x01@\x94R\xa3\x03\0\0\x03\t\x01l\xc3\t@F\x01xx\xe09\0\x01xx\0\x01c\xc0\x03\x01\x01b"
    b"\xc0\x02\x0c\0\0\x18\xe4D,\xe2\xcaV"]


def timed_dump(first, *behind):
    return sealed(b"\x18" + struct.pack("<Q", first) + length(len(behind)) + b"".join(
        length(ms) + string(b"%d" % i) + string(b"v") for i, ms in enumerate(behind)))


@pytest.mark.parametrize("dump, last", zip(DUMPS, [-2, FAR + 9]), ids=["listpack", "table"])
def test_dumps_go_from_redis_and_back(ports, dump, last):
    for port in ports[0], *ports:
        with Conn(port) as c:
            assert c("RESTORE", "h", 0, dump, "REPLACE") == "OK"
            assert c("HMGET", "h", "b", "c") == [b"2", b"3"]
            assert c("HPEXPIRETIME", "h", *fields("bcl")) == [FAR + 1, -1, last]
            dump = c("DUMP", "h")


def test_restore_leaves_out_what_has_expired_and_refuses_damage(ports):
    with Conn(ports[0]) as c:
        assert c("RESTORE", "h", 0, timed_dump(5, 1, 0, 2)) == "OK"
        cut = [sealed(dump[:n]) for dump in DUMPS for n in range(1, len(dump) - 10)]
        for dump in timed_dump(2**46, 1), timed_dump(2**64 - 1, 3), timed_dump(5), *cut:
            assert str(c("RESTORE", "h", 0, dump, "REPLACE")) == "ERR Bad data format"
        assert c("HKEYS", "h") == [b"1"]
        assert c("RESTORE", "h", 5000, timed_dump(5, 1), "REPLACE") == "OK"
        assert c("DBSIZE") == 0


def test_a_backup_is_restored_after_some_of_its_fields_have_expired(make_cluster, tmp_path):
    server, path = make_cluster(1)[0], str(tmp_path / "copy")
    with server.conn(timeout=60) as c:
        put(c, "parts", range(4500), "HPEXPIREAT", FAR)
        put(c, "small", "ab", "HPEXPIREAT", FAR)
        for key, names in ("parts", range(4500, 4600)), ("small", "c"), ("gone", "ab"):
            put(c, key, names, "HPEXPIRE", 1000)
        good(backup(server, path))
        wait_until(lambda: c("EXISTS", "gone") == 0)
        assert c("FLUSHALL") == "OK"
        for args in [], ["--continue"]:
            good(restore(server, path, *args))
            assert c("HPEXPIRETIME", "parts", *fields(range(4600))) == [FAR] * 4500 + [-2] * 100
            assert c("HPEXPIRETIME", "small", *fields("abc")) == [FAR, FAR, -2]
            assert c("DBSIZE") == 2
