# SPDX-License-Identifier: Apache-2.0
"""Writes at three servers that are really cut off from each other, and what all of them show when
they hear each other again.

The rows are those of tests/scenarios.md, MODE multi, for all four ways of CONFLICT.
All share one partition, each with keys of its own.
"""
import time
from typing import NamedTuple

import pytest

from cluster import Cluster, slowdown
from sites import ARGS, alone, create, let_time_pass, meet, outlive_logs
from wire import Error, text

UNION = """
    local out, known = {}, {}
    for _, v in ipairs(values) do
        if not known[v] then out[#out + 1], known[v] = v, true end
    end
    return table.concat(out, ' ')
"""
KEYSPACES = {"lww": ("lww",), "siblings": ("siblings",), "crdt": ("crdt",),
             "merge": ("merge", "SCRIPT", UNION)}
KEYS = ("k", "k2", "p", "q")
NONE = "-"
SHORT_S = 3  # PX 3000 in the table: `...` waits until that is over


class Row(NamedTuple):
    """Lines are `server command -> answer`, in the order of their times; `ctx` is what the last
    VGET at that server gave.  `EX seconds` behind a value: so long it still has to live."""
    id: str
    before: str    # each line is heard everywhere before the next
    apart: str     # none is heard elsewhere
    lww: str
    siblings: str  # all of VGET
    crdt: str
    after: str = ""  # as before


DOUBLE = 'redis.call("SET",KEYS[1],2*redis.call("GET",KEYS[1]))'

ROWS = [
    # ---- strings ----
    Row("S1", "", "A SET k a; B SET k b", "b", "a b", "b"),
    Row("S3", "A SET k a; B SET k b", "", "b", "b", "b"),
    Row("S4", "A MSET p x q x", "A DEL p -> 1; B MSET p y q y; A DEL q -> 1",
        "p y", "p y, q y", "p y, q y"),
    Row("S6", "A SET k x", "A DEL k -> 1; B DEL k -> 1", NONE, NONE, NONE),
    Row("S7", "", "A SET k a; C SET k c; B SET k b", "b", "a c b", "b"),
    Row("S8", "A SET k x", "A SET k a; B APPEND k b -> 2", "xb", "a xb", "xb"),
    Row("S9", "A SET k x", "A APPEND k a; B APPEND k b", "xb", "xa xb", "xb"),
    Row("S10", "A SET k 00", "A SETRANGE k 0 A; B SETRANGE k 1 B", "AB", "AB", "AB"),
    Row("S12", "A SET k job", "A GETDEL k -> job; B GETDEL k -> job", NONE, NONE, NONE),
    Row("S13", "", "A SET k v; B SET k v", "v", "v", "v"),
    Row("S14", "A SET k x", "A SET k a; A SET k b; B SET k c", "c", "b c", "c"),
    Row("S15", "", "A MSET p 1 q 1; B MSET p 2 q 2", "p 2, q 2", "p 1 2, q 1 2", "p 2, q 2"),
    Row("S16", "A SET k x", "A SET k y; B RENAME k k2", "k2 x", "y, k2 x", "y, k2 x"),

    # ---- counters ----
    Row("C1", "", "A INCRBY k 7; B INCRBY k 3", "3", "7 3", "10"),
    Row("C2", "A SET k 10", "A DECRBY k 3; B INCRBY k 6", "16", "7 16", "13"),
    Row("C3", "A SET k 5", "A DEL k; B INCR k -> 6", "6", "6", "1"),
    Row("C4", "A SET k 5", "A SET k 100; B INCRBY k 2 -> 7", "7", "100 7", "102"),
    Row("C4b", "A SET k 5", "B INCRBY k 2 -> 7; A SET k 100", "100", "7 100", "102"),
    Row("C6", "A SET k 5", "A SET k 100; A INCR k; B SET k 200; B INCRBY k 5",
        "205", "101 205", "206"),
    Row("C7", "A SET k 5", "A GETSET k 0 -> 5; B INCRBY k 3 -> 8", "8", "0 8", "3"),
    Row("C8", "A SET k 5", "A GETDEL k -> 5; B INCRBY k 3; B GETDEL k -> 8", NONE, NONE, NONE),
    Row("C9", "A SET k 0", f"A INCRBY k {1 << 62}; B INCRBY k {1 << 62}",
        f"{1 << 62}", f"{1 << 62}", f"{(1 << 63) - 1}"),
    Row("C10", "", "A INCRBYFLOAT k 1.1; B INCRBYFLOAT k 1.9; C INCRBY k 2",
        "2", "1.1 1.9 2", "5"),
    Row("C15", "A INCRBY k 10", "A INCR k; B INCRBY k 5", "15", "11 15", "16"),

    # ---- expiry ----
    Row("MP2", "A SET k x EX 1000", "A EXPIRE k 2000; B PERSIST k", "x", "x", "x"),
    Row("MP3", "A SET k x", "B SET k y; A EXPIRE k 100", "y", "y", "y"),
    Row("MP4", "", "A SET k a EX 100; B SET k b", "b", "a b", "b"),
    # The earlier value shows again when that time is over: so it is not the key's.
    Row("MP5", "", "B SET k b; A SET k a EX 100", "a EX 100", "b a", "a"),
    Row("MP6", "A SET k x PX 3000", "B SET k y; ...; A GET k -> -", "y", "y", "y"),
    Row("MP8, MP11", "A SET k x PX 3000", "...; C GET k -> -", NONE, NONE, NONE),
    Row("MP9", "A SET k x PX 3000", "B EXPIRE k 1000; ...; A GET k -> -",
        "x EX 1000", "x EX 1000", "x EX 1000"),
    # A time for x is no write, also under `lww`.
    Row("MP15", "A SET k x", "A EXPIRE k 0; B EXPIRE k 100", NONE, NONE, NONE),
    Row("MP16", "A SET k x", "A GETEX k PERSIST; B EXPIRE k 100", "x EX 100", "x", "x"),

    # ---- versions and contexts ----
    Row("VV1", "", "A VSET k '' v1; A VSET k '' v2", "v2", "v1 v2", "v2"),
    Row("VV2", "A VSET k '' v1; A VSET k '' v2", "A VGET k; A VSET k ctx v3", "v3", "v3", "v3"),
    Row("VV2, once a counter", "A INCR k; A SET k v", "A VGET k; A VSET k ctx w", "w", "w", "w"),
    Row("VV4", "A SET k v", "A VGET k; B VGET k; A VSET k ctx a; B VSET k ctx b",
        "b", "a b", "b"),
    Row("VV5", "A SET k v", "A VGET k; B VGET k; A VSET k ctx a; B VSET k ctx b",
        "m", "m", "m", after="C VGET k; C VSET k ctx m"),
    Row("VV6", "A SET k v", "A VGET k; B VGET k; C VGET k; A VSET k ctx a; B VSET k ctx b;"
        "C VSET k ctx c", "c", "a b c", "c"),
    Row("VV10", "A VSET k '' v1; A VGET k; A VSET k '' v2; A VDEL k ctx", "", "v2", "v2", "v2"),
    Row("VV11", "A SET k v1", "A VGET k; B VGET k; A VDEL k ctx; B VSET k ctx v2",
        "v2", "v2", "v2"),
    Row("VV12", "A SET k v1", "A VGET k; B VGET k; A VDEL k ctx; B VDEL k ctx",
        NONE, NONE, NONE),
    Row("VV20", "", "A VSET k '' v; B VSET k '' v", "v", "v", "v"),

    # ---- causality, long absences, others ----
    Row("CC8", "", "A MULTI SET p 1, SET q 1; B SET p 2", "p 2, q 1", "p 1 2, q 1", "p 2, q 1"),
    Row("CC10", "", "A SET k a NX -> OK; B SET k b NX -> OK", "b", "a b", "b"),
    Row("PT1, PT7", "A SET k x", "A DEL k", NONE, NONE, NONE),
    Row("PT5", "A SET k old", "C SET k new; A DEL k", NONE, "new", "new"),
    Row("PT12", "A SET k old", "A DEL k; A SET k new", "new", "new", "new"),
    Row("PT13", "", "A SET k x; A DEL k", NONE, NONE, NONE),
    Row("O2", "A SET k 5", f"A EVAL {DOUBLE} 1 k; B SET k 7", "7", "10 7", "7"),
    Row("O3", "A SET k x", "A COPY k k2; B SET k y", "y, k2 x", "y, k2 x", "y, k2 x"),
]


class Site:
    """A client of one server, that carries out a line of each row at a time."""

    def __init__(self, server):
        self.server = server
        self.contexts = {}

    def commands(self, keys, words):
        """As they are sent, with the keys of that row."""
        words = [f"{keys}:{w}" if w in KEYS else self.contexts[keys] if w == "ctx" else
                 "" if w == "''" else w for w in words]
        if words[0] == "EXPIRE" or words[-2] == "EX":  # The TTL must outlast a slow run.
            words[-1] = int(words[-1]) * slowdown()
        if words[0] != "MULTI":
            return [words]
        return [["MULTI"], *(one.split() for one in " ".join(words[1:]).split(", ")), ["EXEC"]]

    def carry_out(self, lines):
        """(keys, command -> answer) of different rows."""
        sent = [self.commands(keys, line.partition(" -> ")[0].split()) for keys, line in lines]
        with self.server.conn() as c:
            answers = iter(c.pipeline([one for commands in sent for one in commands]))
        for (keys, line), commands in zip(lines, sent):
            answer = [next(answers) for _ in commands][-1]
            expected = line.partition(" -> ")[2]
            assert not isinstance(answer, Error), f"{keys}: {line}: {answer}"
            assert expected in ("", word(answer)), f"{keys}: {line}: {answer}"
            if commands[0][0] == "VGET":
                self.contexts[keys] = answer[0]

    def shows(self, keyspace, row):
        """As a column of the table has it."""
        shown = []
        with self.server.conn() as c:
            for key in KEYS:
                name = f"{keyspace}:{row}:{key}"
                value, ttl, (_, values) = c.pipeline([("GET", name), ("TTL", name), ("VGET", name)])
                assert (value is None) == (ttl == -2) == (values == []), (name, value, ttl, values)
                if value is not None:
                    said = " ".join(map(word, values)) if keyspace == "siblings" else word(value)
                    lives = f" EX {-(-ttl // (100 * slowdown())) * 100}" if ttl > 0 else ""
                    shown.append(f"{key} {said}{lives}".removeprefix("k "))
        return ", ".join(shown) or NONE


def word(answer):
    return NONE if answer is None else str(text(answer))


def carry_out(sites, stories, between):
    """A line of each row at a time.  Later ones have a later time."""
    stories = [[line.strip() for line in story.split(";") if line.strip()] for story in stories]
    for at in range(max(map(len, stories))):
        lines = [(row, story[at]) for row, story in enumerate(stories) if at < len(story)]
        for name, site in sites.items():
            site.carry_out([(f"{keyspace}:{row}", line[2:]) for row, line in lines
                            if line[0] == name for keyspace in KEYSPACES])
        let_time_pass([site.server for site in sites.values()])
        between()


def kill_all(cluster):
    for server in cluster:
        server.kill9()
    for server in cluster:
        cluster.restart(server)


@pytest.fixture(scope="module", params=["cut off", "and killed", "for long"])
def sites(request):
    """All rows, carried out."""
    with Cluster(3, args=ARGS, partitions=True) as cluster:
        for name, options in KEYSPACES.items():
            create(cluster, name, "CONFLICT", *options)
        sites = {name: Site(server) for name, server in zip("ABC", cluster)}
        carry_out(sites, [row.before for row in ROWS], lambda: meet(cluster, KEYSPACES))
        over = time.monotonic() + SHORT_S + 0.1
        alone(cluster)
        carry_out(sites, [row.apart.partition("...")[0] for row in ROWS], lambda: None)
        if request.param == "and killed":
            kill_all(cluster)
        elif request.param == "for long":
            outlive_logs(cluster, KEYSPACES)
        time.sleep(max(0.0, over - time.monotonic()))
        carry_out(sites, [row.apart.partition("...")[2] for row in ROWS], lambda: None)
        cluster.heal()
        meet(cluster, KEYSPACES)
        carry_out(sites, [row.after for row in ROWS], lambda: meet(cluster, KEYSPACES))
        if request.param == "for long":
            assert all(int(server.info()["snapshots_installed"]) > 0 for server in cluster)
        yield sites


@pytest.mark.parametrize("row", range(len(ROWS)), ids=[row.id for row in ROWS])
def test_what_was_written_apart_becomes_the_same_everywhere(sites, row):
    expected = ROWS[row]._asdict()
    expected["merge"] = expected["siblings"]
    for keyspace in KEYSPACES:
        for name, site in sites.items():
            assert site.shows(keyspace, row) == expected[keyspace], f"{keyspace} at {name}"
