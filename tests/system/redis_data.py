# SPDX-License-Identifier: Apache-2.0
"""Fills a real Redis or Valkey with every type and encoding, and compares two servers.

All functions take RESP2 connections (wire.Conn), and use the database that is selected.

    fill(source)
    ...
    assert differences(source, target) == []
"""
import random

from retries import retry_unless
from wire import Error, table

FAR = 4_000_000_000_000  # An expiry time in the year 2096.
MANY = 9000  # A collection of this size is restored in three parts.
# Every integer width of a listpack, ziplist and RDB string, and strings that look like numbers.
VALUES = ["", "v", 7, -100, 4000, -30000, -2**23, 2**31 - 1, -2**63, "007", "-0", b"\0\xff\r\n"]
# The back-length of a listpack item of this size differs between releases.
AMBIGUOUS = 16378
LIBRARY = "#!lua name=filled\nredis.register_function('filled', function() return 'here' end)"


def supports(c, command):
    return c("COMMAND", "INFO", command) != [None]


def run_all(c, commands):
    """Runs the commands in pipelines, and fails if one of them does."""
    commands = list(commands)
    for i in range(0, len(commands), 2000):
        batch = commands[i:i + 2000]
        for command, reply in zip(batch, c.pipeline(batch)):
            assert not isinstance(reply, Error), (command[:2], reply)


def _strings():
    r = random.Random(1)
    yield from (["SET", f"string-{i}", value] for i, value in enumerate(VALUES))
    yield ["SET", "string-compressed", "ab" * 500]
    yield ["SET", "string-random", r.randbytes(300_000)]
    yield ["SET", "string-long-compressed", r.randbytes(5000) * 150]
    yield ["SET", b"key \0\xff\x1b[31m\n", "binary name"]
    yield ["SET", "k" * 300, "compressed name"]
    yield ["SET", 12345, "integer name"]
    yield ["SET", "string-ttl", "v"]
    yield ["PEXPIREAT", "string-ttl", FAR]
    yield ["SETBIT", "bitmap", 100_000, 1]
    yield ["PFADD", "hyperloglog-sparse", "a", "b", "c"]
    yield ["PFADD", "hyperloglog-dense", *range(4000)]


def _collections(name, values):
    members = [value[:5000] if isinstance(value, bytes) else value for value in values]
    yield ["RPUSH", f"list-{name}", *values]
    yield ["HSET", f"hash-{name}", *[x for pair in enumerate(values) for x in pair]]
    yield ["SADD", f"set-{name}", *members]
    yield ["ZADD", f"zset-{name}", "-inf", "lowest", "inf", "highest", "1e-300", "tiny",
           *[x for i, member in enumerate(members) for x in (i / 10, member)]]


def _stream(name, values):
    key = f"stream-{name}"
    for i, value in enumerate(values):
        other_shape = ["g", i] if i % 7 == 1 else []
        yield ["XADD", key, f"{1 + (i // 3)**3}-{i % 3}", "f", value, *other_shape]
    yield ["XGROUP", "CREATE", key, "idle", "$"]
    yield ["XGROUP", "CREATE", key, "busy", 0]
    # The consumers take turns, so that their pending entries alternate.
    for consumer, count in (("b", 1), (7, len(values) // 2), ("b", 2), ("c", 1)):
        yield ["XREADGROUP", "GROUP", "busy", consumer, "COUNT", count, "STREAMS", key, ">"]
    yield ["XGROUP", "CREATECONSUMER", key, "idle", "never"]
    yield ["XCLAIM", key, "busy", "c", 0, "1-1", "RETRYCOUNT", 300]
    yield ["XDEL", key, "1-0"]


def _field_ttls(name, count):
    key = f"hash-ttl-{name}"
    yield ["HSET", key, *[x for i in range(count) for x in (f"f{i}", i)]]
    for rest in (0, 1):
        fields = [f"f{i}" for i in range(rest, count, 3)]
        yield ["HPEXPIREAT", key, FAR + rest * 70_000, "FIELDS", len(fields), *fields]


def fill(c, streams=True, field_ttls=True, ambiguous=False, many=MANY):
    """Writes every type and encoding that the server has, and returns the server's keys.

    `many` is the size of the large collections. With `ambiguous`, one stream gets a value that
    cannot move between Redis 7 and Redis 8.8 or Valkey 9.1. Other types always have such a value.
    """
    r = random.Random(2)
    large = [r.randbytes(n) for n in (70, 5000, AMBIGUOUS - 1, AMBIGUOUS + 1, 300_000)]
    large += [b"compressible " * 3000, b"last"]
    sets = {"small": VALUES, "large": large, "many": [f"element-{i}" for i in range(many)]}
    commands = [*_strings(), *[x for name in sets for x in _collections(name, sets[name])]]
    commands += [["SADD", f"set-int{bits}", 1, -2**(bits - 1)] for bits in (16, 32, 64)]
    commands += [["GEOADD", "geo", 13.361389, 38.115556, "Palermo"],
                 ["PEXPIREAT", "set-many", FAR], ["PEXPIREAT", "hash-small", FAR + 1]]
    if streams:
        commands += [x for name in sets for x in _stream(name, sets[name])]
        commands += [["XADD", "stream-empty", "MAXLEN", 0, "5-5", "f", "v"],
                     ["XGROUP", "CREATE", "stream-only-group", "g", "$", "MKSTREAM"],
                     ["XADD", "stream-last-id", f"{2**64 - 1}-{2**64 - 1}", "f", "v"],
                     ["XTRIM", "stream-many", "MAXLEN", many - 5]]
    if streams and ambiguous:
        commands.append(["XADD", "stream-ambiguous", "1-0", "f", "x" * AMBIGUOUS, "g", 1])
    if field_ttls and supports(c, "HPEXPIREAT"):
        commands += [*_field_ttls("small", 5), *_field_ttls("many", many)]
    run_all(c, commands)
    # Redis keeps a long element in a listpack only if the limit for a list node allows that.
    setting = c("CONFIG", "GET", "list-max-ziplist-size")
    raises_limit = len(setting) == 2 and c("CONFIG", "SET", setting[0], -5) == "OK"
    run_all(c, [["RPUSH", "list-ambiguous", 1, "x" * AMBIGUOUS, 2]])
    if raises_limit:
        assert c("CONFIG", "SET", *setting) == "OK"
    return sorted(c("KEYS", "*"))


def load_library(c):
    """Loads a function `filled` that returns "here". Returns whether the server has functions."""
    return supports(c, "FUNCTION") and c("FUNCTION", "LOAD", "REPLACE", LIBRARY) == b"filled"


# ---- comparing ----

def _pairs(flat):
    return dict(zip(flat[::2], flat[1::2]))


def _stream_state(c, key, times):
    """Returns the state of a stream as a flat dict. Older servers lack some of its keys."""
    info = table(c("XINFO", "STREAM", key, "FULL", "COUNT", 0))
    names = ("length", "last-generated-id", "max-deleted-entry-id", "entries-added", "entries")
    state = {name: info[name] for name in names if name in info}
    state["groups"] = []
    for group in map(table, info["groups"]):
        consumers = [table(consumer) for consumer in group["consumers"]]
        state["groups"].append((
            group["name"], group["last-delivered-id"], [x["name"] for x in consumers],
            [(id_, owner, ms if times else 0, n) for id_, owner, ms, n in group["pending"]]))
        if times and "entries-read" in group:
            state[f"entries-read of {group['name']}"] = group["entries-read"]
        for consumer in consumers if times else ():
            state.update({f"{name} of {group['name']} {consumer['name']}": consumer[name]
                          for name in ("seen-time", "active-time") if name in consumer})
    return state


def _value(c, key, kind, has_field_ttls, times):
    if kind == "string":
        return {"value": c("GET", key)}
    if kind == "list":
        return {"value": c("LRANGE", key, 0, -1)}
    if kind == "set":
        return {"value": sorted(c("SMEMBERS", key))}
    if kind == "zset":
        flat = c("ZRANGE", key, 0, -1, "WITHSCORES")
        return {"value": [(member, float(score)) for member, score in _pairs(flat).items()]}
    if kind == "stream":
        return _stream_state(c, key, times)
    retry_unless(kind == "hash", (key, kind))
    fields = _pairs(c("HGETALL", key))
    expiry = c("HPEXPIRETIME", key, "FIELDS", len(fields), *fields) if has_field_ttls else []
    return {"value": fields, "field TTLs": {f: ms for f, ms in zip(fields, expiry) if ms > 0}}


def contents(c, prefix=b"", times=True):
    """Returns the keys that start with `prefix`, without it, and a dict of the state of each.

    Without `times`, leaves out the stream state that replication does not reproduce exactly:
    the times of consumers and deliveries, and the number of entries that a group has read.
    """
    has_field_ttls, has_expiry_time = supports(c, "HPEXPIRETIME"), supports(c, "PEXPIRETIME")
    keys = c("KEYS", prefix + b"*")
    kinds = c.pipeline([("TYPE", key) for key in keys])
    ttls = c.pipeline([("PEXPIRETIME" if has_expiry_time else "PTTL", key) for key in keys])
    return {key[len(prefix):]: {"type": kind, "has TTL": ttl >= 0,
                                **({"expiry time": ttl} if has_expiry_time else {}),
                                **_value(c, key, kind, has_field_ttls, times)}
            for key, kind, ttl in zip(keys, kinds, ttls)}


def differing(a, b):
    """Returns (key, what differs) for two results of contents(). State that only one server can
    report is not compared."""
    found = [(key, "only in the first") for key in a.keys() - b.keys()]
    found += [(key, "only in the second") for key in b.keys() - a.keys()]
    found += [(key, name) for key in a.keys() & b.keys() for name in a[key].keys() & b[key].keys()
              if a[key][name] != b[key][name]]
    return sorted(found)


def differences(a, b, prefix=b"", times=True):
    """Compares all keys of connection `a` with the keys of `b` that start with `prefix`."""
    return differing(contents(a, times=times), contents(b, prefix, times))
