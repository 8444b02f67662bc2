# SPDX-License-Identifier: Apache-2.0
"""Streams and consumer groups: the same random commands give the same replies as Redis, and the
same content in the end; all of it survives a leader."""
import random

import pytest

from cluster import wait_until
from exemptions import exempt
from wire import Conn, Error, table

KEYS = ["{s}0", "{s}1", "{s}2"]
GROUPS = ["g", "g", "g", "streams", ""]
CONSUMERS = ["a", "ab", "", b"\xff"]
MAX = 2**64 - 1
HOUR = 3600000
ODD = ["", "x", "-", "+", "$", ">", "(", "(-", "0", "0-0", "(0-0", "-1", "-2", "1-", "1-1-1", "007",
       "+3", "1-1-*", "0-*", f"({MAX}-{MAX}", MAX + 1, "COUNT", "LIMIT", "MAXLEN", "=", "NOACK"]
UNLIKE = {"radix-tree-keys", "radix-tree-nodes", "idle", "seen-time"}
SINCE_7_2 = {"inactive", "active-time"}
MENDED_IN_7_2 = {"entries-read", "lag"}  # 7.0 miscounts once unread entries were removed


class Draw:
    def __init__(self, seed, span):
        self.r = random.Random(seed)
        self.span = span  # of the ids that commands name
        self.ms = 1

    def id(self):
        ms = max(0, self.ms + 1 - self.r.randrange(self.span))
        return self.r.choice([ms, ms, f"{ms}-0", f"{ms}-1"])

    def ids(self):
        return [self.id() for _ in range(self.r.randrange(1, 7))]

    def bound(self, far):
        return self.r.choice([far, far, self.id(), f"({self.id()}"])

    def maybe(self, *words, chance=0.3):
        return list(words) if self.r.random() < chance else []

    def count(self):
        return self.maybe("COUNT", self.r.choice([1, 1, 2, 3, 20, 0, -1]), chance=0.8)

    def trim(self):
        by, to = self.r.choice([("MAXLEN", self.r.randrange(self.span)), ("MINID", self.id())])
        return [by, *self.maybe("="), to, *self.maybe("LIMIT", 5, chance=0.1)]

    def add(self, key):
        r = self.r
        self.ms += r.randrange(2)
        names = r.choice([["f"], ["type", ""], ["f", "f", "7"], [f"name{r.randrange(500)}" * 5]])
        values = ["v", "", 0, 127, -5000, "01", 2**40, 2**63 - 1, -2**63, "y" * 70]
        values += self.maybe("z" * 5000)
        return ["XADD", key, *self.maybe("NOMKSTREAM"),
                *self.maybe(*self.trim(), chance=1 / self.span),
                r.choice([self.ms, f"{self.ms}-*", f"{self.ms}-*", f"{self.ms}-300"]),
                *[x for name in names for x in (name, r.choice(values))]]

    def streams(self, *ids):
        keys = self.r.choices(KEYS, k=self.r.choice([1, 1, 2]))
        return ["STREAMS", *keys, *[self.r.choice([*ids, self.id()]) for _ in keys]]

    def rare(self, k, g, c):
        r = self.r
        return r.choice([
            ["XTRIM", k, *self.trim()], ["XGROUP", "DESTROY", k, g],
            ["XGROUP", "DELCONSUMER", k, g, c], ["XDEL", k, *self.ids()],
            ["XGROUP", "SETID", k, g, r.choice(["$", 0, self.id()]), *self.maybe("ENTRIESREAD", 0)],
            ["XSETID", k, self.ms + 1, *self.maybe("ENTRIESADDED", r.randrange(self.ms)),
             *self.maybe("MAXDELETEDID", self.id())],
            r.choice([["DEL", k], ["RENAME", k, r.choice(KEYS)], ["TYPE", k]]),
            ["COPY", k, r.choice(KEYS), "REPLACE"],
        ])

    def usual(self, k, g, c):
        r, maybe = self.r, self.maybe
        idle = r.choice([0, 0, HOUR])
        read = ["XREADGROUP", "GROUP", g, c, *self.count(), *maybe("NOACK", chance=0.1),
                *self.streams(">", ">", ">", 0)]
        return r.choice([
            read, read, read, ["XREAD", *self.count(), *self.streams("$", 0)],
            ["XLEN", k], ["XACK", k, g, *self.ids()],
            ["XRANGE", k, self.bound("-"), self.bound("+"), *self.count()],
            ["XREVRANGE", k, self.bound("+"), self.bound("-"), *self.count()],
            ["XGROUP", "CREATE", k, g, r.choice(["$", 0, self.id()]), *maybe("MKSTREAM"),
             *maybe("ENTRIESREAD", r.choice([0, -1]))],
            ["XGROUP", "CREATECONSUMER", k, g, c], ["XPENDING", k, g],
            ["XPENDING", k, g, *maybe("IDLE", idle), self.bound("-"), self.bound("+"),
             r.randrange(9), *maybe(c)],
            ["XCLAIM", k, g, c, idle, *self.ids(), *maybe("IDLE", 2 * HOUR), *maybe("TIME", 5),
             *maybe("RETRYCOUNT", 9), *maybe("FORCE"), *maybe("JUSTID"),
             *maybe("LASTID", self.id())],
            ["XAUTOCLAIM", k, g, c, idle, self.bound("-"), *self.count(), *maybe("JUSTID")],
            ["XINFO", "STREAM", k, *maybe("FULL", *self.count())],
            ["XINFO", "GROUPS", k], ["XINFO", "CONSUMERS", k, g],
        ])

    def command(self):
        r = self.r
        k = r.choice(KEYS + self.maybe("{s}text", "{s}none", chance=0.05))
        make = self.rare if r.random() < 2 / self.span else self.usual
        cmd = self.add(k) if r.random() < 0.3 else make(k, r.choice(GROUPS), r.choice(CONSUMERS))
        # A short idle time would make replies depend on speed.
        first = 5 if "CLAIM" in cmd[0] or "IDLE" in cmd else 2
        first += cmd[0] == "XSETID"  # Redis 7.0 lets it go back behind a deleted id
        if cmd[0][0] == "X" and r.random() < 0.15:
            at = r.randrange(first, len(cmd) + 1)
            cmd[at:at + r.randrange(2)] = self.maybe(r.choice(ODD), chance=0.7)
        if cmd[0].startswith("XREAD") and "+" in cmd:  # Redis 7.0 does not know the id "+" here.
            return self.command()
        return cmd


def is_old(redis):
    return exempt("old_redis", "redis_version:7.0." in str(redis("INFO", "server")))


def timeless(info, old):
    """An answer of XINFO without what depends on clocks, on layout or on Redis' version."""
    unlike = UNLIKE | MENDED_IN_7_2 if old else UNLIKE
    found = {k: v for k, v in table(info).items() if k not in unlike}
    found["is a map"] = isinstance(info, dict)
    for name in SINCE_7_2 & found.keys():
        never = found.pop(name) == -1
        if not old:
            found[name] = never
    if isinstance(found.get("pending"), list):
        found["pending"] = [p[:-2] + p[-1:] for p in found["pending"]]
    if isinstance(found.get("groups"), list):
        found["groups"] = [timeless(group, old) for group in found["groups"]]
    if isinstance(found.get("consumers"), list):
        found["consumers"] = consumers(found["consumers"], old)
    elif old:
        found.pop("consumers", None)
    return found


def consumers(infos, old):
    """Redis 7.0 makes a consumer only when it gets something."""
    return [timeless(c, old) for c in infos if not old or table(c)["pending"]]


def settled(cmd, reply, old):
    if isinstance(reply, Error):
        return "unbalanced" if old and "Unbalanced" in reply else reply
    if cmd[0] == "XPENDING" and len(cmd) > 3:
        return [(id_, owner, idle > HOUR, n) for id_, owner, idle, n in reply]
    if cmd[:2] == ["XINFO", "STREAM"]:
        return timeless(reply, old)
    if cmd[:2] == ["XINFO", "GROUPS"]:
        return [timeless(group, old) for group in reply]
    if cmd[:2] == ["XINFO", "CONSUMERS"]:
        return consumers(reply, old)
    return None if old and cmd[:2] == ["XGROUP", "CREATECONSUMER"] else reply


def full(key):
    return ["XINFO", "STREAM", key, "FULL", "COUNT", 0]


def compare(server, redis_port, commands, resp=2):
    commands = [["FLUSHALL"], *commands]
    with Conn(redis_port, resp, timeout=60, exact=True) as theirs, \
            server.conn(resp, timeout=60, exact=True) as ours:
        old = is_old(theirs)
        for at in range(0, len(commands), 500):
            part = commands[at:at + 500]
            for cmd, a, b in zip(part, theirs.pipeline(part), ours.pipeline(part)):
                assert settled(cmd, b, old) == settled(cmd, a, old), cmd


@pytest.mark.parametrize("span", [8, 200], ids=["small", "large"])
@pytest.mark.parametrize("mode,seed", [("raft", 0), ("raft", 1), ("primary", 2)] + [
    pytest.param("raft", n, marks=pytest.mark.long) for n in range(3, 12)])
@pytest.mark.long_except("raft-0-small", "primary-2-large")
def test_streams_answer_as_those_of_redis(three, databases, redis_port, span, mode, seed):
    draw = Draw(seed, span)
    commands = [["SELECT", databases[mode]], ["SET", "{s}text", "v"],
                *[draw.command() for _ in range(4000)], *map(full, KEYS)]
    compare(three[seed % 3], redis_port, commands, 2 + seed % 2)
    three.wait_equal_digests("p" if mode == "primary" else "default")


def test_edges_are_those_of_redis(three, redis_port):
    lines = [f"XADD s MAXLEN ~ 550 {i} f v" for i in range(1, 931)] + [
        "XLEN s", "XTRIM s MAXLEN ~ 0 LIMIT 99", "XTRIM s MAXLEN ~ 0 LIMIT 150",
        "XTRIM s MINID ~ 650 LIMIT 0", "XTRIM s MAXLEN ~ 0", "SCAN 0 TYPE stream COUNT 1000",
        "XTRIM s LIMIT 0", "XTRIM s LIMIT 1", "XTRIM s MAXLEN 1 MINID 1", "XTRIM s MAXLEN ~",
        f"XADD s 1000-{MAX} f v", "XSETID s 1000", f"XADD s {MAX}-{MAX - 1} f v",
        "XADD s * f v", "XADD s * f v", "XREVRANGE s + -", f"XREAD STREAMS s {MAX}-{MAX}",
        "XREAD BLOCK x STREAMS s 0", "XREAD BLOCK -1 STREAMS s 0", "XREAD BLOCK 0 STREAMS s 0",
        "XREAD GROUP g c STREAMS s 0", "XREADGROUP COUNT 1 NOACK STREAMS s 0",
        "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >", "XAUTOCLAIM s g d 0 -",
        "XAUTOCLAIM s g d x -", "XCLAIM s g d x 1", "XPENDING s g IDLE x - + 1", "XGROUP BOGUS",
        "MULTI", "XREAD BLOCK 0 STREAMS s $", "EXEC", "GET s", "LPUSH s a",
        "COMMAND GETKEYS XREADGROUP GROUP g c NOACK STREAMS a b 0 0",
        f"XADD large 1 a {'x' * 3000000} b 7", "COPY large other", "XRANGE other - +"]
    compare(three[0], redis_port, [line.split() for line in lines])


def test_a_leader_whose_clock_is_behind_goes_on(make_cluster):
    """An id far ahead stands for the old leader's clock."""
    cluster = make_cluster(3)
    leader = cluster.wait_leader()
    with leader.conn(timeout=60) as c:
        c.pipeline([("XADD", "s", f"{2**50}-*", "job", i) for i in range(1000)])
        assert c("XGROUP", "CREATE", "s", "g", 0) == "OK"
        c("XREADGROUP", "GROUP", "g", "c", "COUNT", 300, "STREAMS", "s", ">")
        assert c("XDEL", "s", f"{2**50}-999") == 1
        before = c(*full("s"))
    leader.kill9()
    other = cluster.wait_leader(other_than=leader)
    wait_until(lambda: other.ask(*full("s")) == before, 30)
    assert other.ask("XADD", "s", "*", "job", "next") == b"%d-1000" % 2**50
    cluster.restart(leader)
    cluster.wait_equal_digests()
