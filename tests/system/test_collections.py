# SPDX-License-Identifier: Apache-2.0
"""Hashes, sets, sorted sets and lists: the same random commands give the same replies as Redis,
small and large, and the same content in the end."""
import random
import re

import pytest

from test_streams import is_old
from wire import Conn, Error, Marked

KEYS = [f"{{d}}{i}" for i in range(5)]
SCORES = ["0", "1", "-1", "2", "3", "1.5", "-2.5", "100", "1e10", "inf", "-inf", "(1", "nan", "x",
          "9007199254740991"]
NUMBERS = ["0", "1", "-1", "2", "3", "-2", "-3", "5", "10", "-10", "100", "-100"]
LARGE = re.compile(rb"-?([\d.]{16,}|[\d.]+e\+\d+)")
UNORDERED = {"HGETALL", "HKEYS", "HVALS", "SMEMBERS", "SINTER", "SUNION", "SDIFF", "HRANDFIELD",
             "SRANDMEMBER", "ZRANDMEMBER"}


class Draw:
    """Names are few in a small collection, so that they meet, and many in a large one."""

    def __init__(self, seed, names):
        self.r = random.Random(seed)
        self.names = [f"n{i}" for i in range(names)] + ["", "\0\xff", "x" * 300, "y" * 3000][:4]

    def name(self):
        return self.r.choice(self.names)

    def some(self, make, most=4):
        return [x for _ in range(self.r.randrange(1, most)) for x in make()]

    def value(self):
        r = self.r
        return r.choice(["v", "7", "-3", "1.25", "9223372036854775807", "", "z" * 1500,
                         str(r.randrange(100)), str(r.randrange(100))])

    def score(self):
        return self.r.choice(SCORES + [str(self.r.randrange(50)) for _ in range(30)])

    def number(self):
        return self.r.choice(NUMBERS + ["x"] if self.r.random() < 0.1 else NUMBERS)

    def member_end(self):
        return self.r.choice(["-", "+", "[n1", "(n2", "[n3", "(n", "[", "n"])

    def score_end(self):
        return self.r.choice(["-inf", "+inf", "0", "(1", "10", "(20", "30", "5"])

    def limit(self):
        return self.r.choice([[], [], ["LIMIT", self.number(), self.number()]])

    def keys(self):
        return self.r.choices(KEYS, k=self.r.randrange(1, 4))


def hashes(d, k):
    r = d.r
    return r.choice([
        lambda: [r.choice(["HSET", "HMSET"]), k] + d.some(lambda: [d.name(), d.value()], 6),
        lambda: ["HSET", k, d.name(), d.value()],
        lambda: ["HSET", k, d.name()],
        lambda: ["HSETNX", k, d.name(), d.value()],
        lambda: ["HGET", k, d.name()],
        lambda: ["HMGET", k] + d.some(lambda: [d.name()]),
        lambda: [r.choice(["HGETALL", "HKEYS", "HVALS", "HLEN"]), k],
        lambda: [r.choice(["HEXISTS", "HSTRLEN"]), k, d.name()],
        lambda: ["HDEL", k] + d.some(lambda: [d.name()]),
        lambda: ["HINCRBY", k, d.name(), r.choice(["1", "-5", "x", "9223372036854775807"])],
        lambda: ["HINCRBYFLOAT", k, d.name(), r.choice(["1.5", "0.25", "x", "inf", "3"])],
    ])()


def sets(d, k):
    r = d.r
    return r.choice([
        lambda: ["SADD", k] + d.some(lambda: [d.name()], 6),
        lambda: ["SADD", k] + d.some(lambda: [d.name()], 6),
        lambda: ["SREM", k] + d.some(lambda: [d.name()]),
        lambda: ["SISMEMBER", k, d.name()],
        lambda: ["SMISMEMBER", k] + d.some(lambda: [d.name()]),
        lambda: [r.choice(["SCARD", "SMEMBERS"]), k],
        lambda: ["SMOVE", k, r.choice(KEYS), d.name()],
        lambda: [r.choice(["SINTER", "SUNION", "SDIFF"])] + d.keys(),
        lambda: [r.choice(["SINTERSTORE", "SUNIONSTORE", "SDIFFSTORE"]), k] + d.keys(),
        lambda: ["SINTERCARD", r.choice(["1", "2", "0", "9", "x"])] + d.keys() +
        r.choice([[], ["LIMIT", d.number()], ["BOGUS"]]),
    ])()


def zsets(d, k):
    r = d.r

    def joined(name, stores):
        keys = d.keys()
        n = str(len(keys)) if r.random() < 0.9 else r.choice(["0", "x", "7"])
        weights = ["WEIGHTS"] + [r.choice(["2", "1", "-1", "x" if r.random() < 0.1 else "3"])
                                 for _ in keys]
        return [name] + ([k] if stores else []) + [n] + keys + r.choice([[], weights]) + \
            r.choice([[], ["AGGREGATE", r.choice(["SUM", "MIN", "MAX", "BOGUS"])]]) + \
            ([] if stores else r.choice([[], ["WITHSCORES"]]))
    return r.choice([
        lambda: ["ZADD", k] + r.choice([[], [], [], ["NX"], ["XX"], ["GT"], ["LT"], ["CH"],
                                        ["XX", "CH"], ["NX", "XX"], ["GT", "LT"], ["INCR"]]) +
        d.some(lambda: [d.score(), d.name()], 5),
        lambda: ["ZADD", k] + d.some(lambda: [str(r.randrange(50)), d.name()], 9),
        lambda: ["ZINCRBY", k, d.score(), d.name()],
        lambda: ["ZREM", k] + d.some(lambda: [d.name()]),
        lambda: ["ZCARD", k],
        lambda: [r.choice(["ZSCORE", "ZRANK", "ZREVRANK"]), k, d.name()],
        lambda: ["ZMSCORE", k] + d.some(lambda: [d.name()]),
        lambda: ["ZCOUNT", k, d.score_end(), d.score_end()],
        lambda: [r.choice(["ZRANGE", "ZREVRANGE"]), k, d.number(), d.number()] +
        r.choice([[], ["WITHSCORES"]]),
        lambda: ["ZRANGE", k, d.score_end(), d.score_end(), "BYSCORE"] +
        r.choice([[], ["REV"]]) + d.limit() + r.choice([[], ["WITHSCORES"]]),
        lambda: ["ZRANGESTORE", r.choice(KEYS), k, d.number(), d.number()] +
        r.choice([[], ["REV"], ["WITHSCORES"]]),
        lambda: [r.choice(["ZRANGEBYSCORE", "ZREVRANGEBYSCORE"]), k, d.score_end(),
                 d.score_end()] + r.choice([[], ["WITHSCORES"]]) + d.limit(),
        lambda: ["ZREMRANGEBYRANK", k, d.number(), d.number()],
        lambda: ["ZREMRANGEBYSCORE", k, d.score_end(), d.score_end()],
        lambda: [r.choice(["ZPOPMIN", "ZPOPMAX"]), k] + r.choice([[], ["2"], ["0"], ["-1"]]),
        lambda: ["ZMPOP", "2", k, r.choice(KEYS), r.choice(["MIN", "MAX", "x"])] +
        r.choice([[], ["COUNT", r.choice(["2", "0"])]]),
        lambda: joined(r.choice(["ZUNION", "ZINTER"]), False),
        lambda: joined(r.choice(["ZUNIONSTORE", "ZINTERSTORE"]), True),
        lambda: ["ZDIFF", "2", k, r.choice(KEYS)] + r.choice([[], ["WITHSCORES"]]),
        lambda: ["ZDIFFSTORE", k, "2", r.choice(KEYS), r.choice(KEYS)],
        lambda: ["ZINTERCARD", "2", k, r.choice(KEYS)] + r.choice([[], ["LIMIT", "3"]]),
    ])()


def members(d, k):
    """Ranges of members, which mean something where all have the same score."""
    r = d.r
    first, last = d.member_end(), d.member_end()
    return r.choice([
        lambda: ["ZADD", k] + d.some(lambda: ["0", d.name()], 9),
        lambda: ["ZLEXCOUNT", k, first, last],
        lambda: ["ZRANGE", k, first, last, "BYLEX"] + r.choice([[], ["REV"]]) + d.limit(),
        lambda: [r.choice(["ZRANGEBYLEX", "ZREVRANGEBYLEX"]), k, first, last] + d.limit(),
        lambda: ["ZREMRANGEBYLEX", k, first, last],
        lambda: ["ZPOPMIN", k],
    ])()


def lists(d, k):
    r = d.r
    side = ["LEFT", "RIGHT"]
    return r.choice([
        lambda: [r.choice(["LPUSH", "RPUSH"]), k] + d.some(lambda: [d.value()], 8),
        lambda: [r.choice(["LPUSH", "RPUSH"]), k] + d.some(lambda: [d.name()], 8),
        lambda: [r.choice(["LPUSHX", "RPUSHX"]), k, d.value()],
        lambda: [r.choice(["LPOP", "RPOP"]), k] + r.choice([[], [], ["2"], ["0"], ["-1"]]),
        lambda: ["LLEN", k],
        lambda: ["LINDEX", k, d.number()],
        lambda: ["LSET", k, d.number(), d.value()],
        lambda: ["LRANGE", k, d.number(), d.number()],
        lambda: ["LTRIM", k, d.number(), d.number()] if r.random() < 0.2 else ["LLEN", k],
        lambda: ["LREM", k, d.number(), d.name()],
        lambda: ["LINSERT", k, r.choice(["BEFORE", "AFTER", "x"]), d.name(), d.value()],
        lambda: ["LINSERT", k, r.choice(["BEFORE", "AFTER"]), d.value(), d.value()],
        lambda: ["LPOS", k, d.value()] + r.choice([[], ["RANK", d.number()], ["COUNT", "2"],
                                                   ["MAXLEN", "3"], ["COUNT", "0", "RANK", "-1"],
                                                   ["COUNT", "-1"]]),
        lambda: ["LMOVE", k, r.choice(KEYS), r.choice(side), r.choice(side)],
        lambda: ["RPOPLPUSH", k, r.choice(KEYS)],
        lambda: ["LMPOP", "2", k, r.choice(KEYS), r.choice(side)] + r.choice([[], ["COUNT", "2"]]),
    ])()


def others(d, k):
    r = d.r
    return r.choice([
        lambda: ["TYPE", k], lambda: ["EXISTS", k], lambda: ["DBSIZE"],
        lambda: ["RENAME", k, r.choice(KEYS)], lambda: ["COPY", k, r.choice(KEYS), "REPLACE"],
        lambda: ["EXPIRE", k, "1000"], lambda: ["PERSIST", k],
        lambda: ["DEL", k] if r.random() < 0.3 else ["TYPE", k],
        lambda: ["GET", k], lambda: ["SET", k, "text"] if r.random() < 0.2 else ["TYPE", k],
    ])()


def settled(cmd, reply, old=True):
    """Replies in no order are compared without one.  An `old` Redis, 7.0, writes large scores in
    another way than 7.2."""
    if old and cmd[0].startswith("Z"):
        if isinstance(reply, list):
            reply = [settled(cmd, part) for part in reply]
        if isinstance(reply, Marked):
            return Marked(reply.mark, settled(cmd, reply.value))
        if isinstance(reply, bytes) and LARGE.fullmatch(reply):
            return float(reply)
    if cmd[0] in UNORDERED and isinstance(reply, list):
        pairs = cmd[0] == "HGETALL" and reply and not isinstance(reply[0], (list, tuple))
        return sorted(zip(reply[::2], reply[1::2])) if pairs else sorted(reply, key=repr)
    return reply


def content(c, keys=KEYS):
    """All of a server, by reads that say what is in what order."""
    read = {"hash": ["HGETALL"], "set": ["SMEMBERS"], "zset": ["ZRANGE", "0", "-1", "WITHSCORES"],
            "list": ["LRANGE", "0", "-1"], "string": ["GET"]}
    found = {}
    for key in keys:
        kind = c("TYPE", key)
        if kind != "none":
            name, *rest = read[kind]
            found[key] = kind, settled([name], c(name, key, *rest)), c("TTL", key) > 0
    return found


@pytest.mark.parametrize("names", [6, 400], ids=["small", "large"])
@pytest.mark.parametrize("kind", [hashes, sets, zsets, members, lists])
@pytest.mark.parametrize("mode,seed", [("raft", 0), ("raft", 1), ("raft", 2), ("primary", 3),
                                       ("paxos", 5)])
def test_collections_answer_as_those_of_redis(three, databases, redis_port, kind, names, mode,
                                              seed):
    draw = Draw(f"{kind.__name__} {names} {seed}", names)
    commands = [["FLUSHALL"], ["SELECT", databases[mode]]]
    for _ in range(2500 if names > 100 else 1200):
        k = draw.r.choice(KEYS)
        commands.append(others(draw, k) if draw.r.random() < 0.06 else kind(draw, k))
    if mode == "paxos":  # A wrong count can turn an option into a key of another hash slot.
        commands = [cmd for cmd in commands if cmd[:2] != ["SINTERCARD", "2"] or
                    set(cmd[2:4]) <= set(KEYS)]
    resp = 2 + seed % 2
    with Conn(redis_port, resp, timeout=60, exact=True) as theirs, \
            three[seed % 3].conn(resp, exact=True) as ours:
        old = is_old(theirs)
        for i, (cmd, a, b) in enumerate(zip(commands, theirs.pipeline(commands),
                                            ours.pipeline(commands))):
            a, b = settled(cmd, a, old), settled(cmd, b, old)
            if isinstance(a, Error) and isinstance(b, Error):
                assert str(a) == str(b), f"{cmd}, number {i}"
            assert a == b, f"{cmd}, number {i}: redis {a!r}, sennit {b!r}"
        assert content(theirs) == content(ours)
