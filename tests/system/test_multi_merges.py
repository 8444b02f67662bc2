# SPDX-License-Identifier: Apache-2.0
"""Concurrent writes in MODE multi either merge exactly or are listed by CONFLICTS.

All cases share one partition.  They run under every CONFLICT rule, and the servers catch up either
from each other's logs or by joining whole states.
"""
import time
from typing import NamedTuple

import pytest

from cluster import Cluster, run, wait_until
from sites import ARGS, alone, create, let_time_pass, meet, outlive_logs
from wire import Error, text

KEYSPACES = {"crdt": ("crdt",), "lww": ("lww",), "siblings": ("siblings",),
             "merge": ("merge", "SCRIPT", "return values[#values]")}
TTL_MS = 4000
EXPIRING = f"PEXPIRE k {TTL_MS}"


class Case(NamedTuple):
    before: str       # commands at server A that all servers receive
    apart: str        # `server command`, in the order of time; `...` waits for TTL_MS to pass
    read: str
    reply: str
    lost: str = ""    # what CONFLICTS lists as set aside; "-" is a delete; empty: no row at all
    only: tuple = tuple(KEYSPACES)


ADDS_UP, NOT_LWW = ("crdt",), ("crdt", "siblings", "merge")
CASES = {
    "PFADD": Case("PFADD k a", "A PFADD k b c; B PFADD k c d; C PFADD k e", "PFCOUNT k", "5"),
    "PFMERGE": Case("PFADD p a b", "A PFMERGE k p; B PFADD k c", "PFCOUNT k", "3"),
    "SETBIT": Case("", "A SETBIT k 0 1; B SETBIT k 99 1; C SETBIT k 0 1", "BITCOUNT k", "2"),
    "SETBIT 0": Case("SET k c", "A SETBIT k 6 0; B SETBIT k 5 1; C SETBIT k 7 0", "GET k", "d"),
    "BITFIELD": Case("BITFIELD k SET u4 0 7 SET u4 4 7",
                     "A BITFIELD k INCRBY u4 0 1; B BITFIELD k SET u4 4 2",
                     "BITFIELD k GET u4 0 GET u4 4", "8 2"),
    "SETRANGE": Case("SET k zzzz", "A SETRANGE k 0 ab; B SETRANGE k 3 cd", "GET k", "abzcd"),
    "same range": Case("SET k zzz", "A SETRANGE k 0 ab; B SETRANGE k 1 cd", "GET k", "acd", "abz",
                       ("crdt", "lww", "siblings")),
    "SET and SETRANGE": Case("SET k zz", "A SET k new; B SETRANGE k 0 a", "GET k", "az", "new"),
    "new bitmap": Case("SETBIT k 9 1", "A DEL k; B SETBIT k 1 1; A SETBIT k 2 1", "BITCOUNT k", "1",
                       "@@", ("crdt", "lww", "siblings")),
    "ZADD GT": Case("ZADD k 1 m", "A ZADD k GT 9 m; B ZADD k GT 5 m", "ZSCORE k m", "9"),
    "ZADD LT": Case("", "A ZADD k LT 2 m; B ZADD k LT 5 m", "ZSCORE k m", "2"),
    "ZADD": Case("", "A ZADD k 9 m; B ZADD k 5 m", "ZSCORE k m", "5", "9 m"),
    "GEOADD": Case("", "A GEOADD k 0 0 m; B GEOADD k 9 9 m", "ZCARD k", "1", "3377699720527872 m"),
    "SADD": Case("", "A SADD k m; B SADD k m", "SCARD k", "1"),
    "APPEND": Case("SET k x", "A APPEND k a; B APPEND k b", "GET k", "xb", "xa"),
    "LSET": Case("RPUSH k x", "A LSET k 0 a; B LSET k 0 b", "LRANGE k 0 -1", "b", "a"),
    "ZINCRBY": Case("", "A ZINCRBY k 1 m; B ZINCRBY k 2 m", "ZSCORE k m", "2", "1 m",
                    ("lww", "siblings", "merge")),
    "text hides INCR": Case("", "A INCRBY k 7; B SET k x", "GET k", "x", "INCRBY 7", ADDS_UP),
    "pops": Case("RPUSH k a b", "A LPOP k; B LPOP k", "LRANGE k 0 -1", "b", "-"),
    "DEL overruled": Case("SET k x", "A DEL k; B SET k y", "GET k", "y", "-"),
    "later DEL": Case("SET k x", "A SET k y; B DEL k", "GET k", "y", "-", NOT_LWW),
    "DEL of a sketch": Case("PFADD k a", "A DEL k; B PFADD k b", "PFCOUNT k", "2", "-"),
    "SREM overruled": Case("SADD k a b", "A SREM k a; B SADD k a", "SCARD k", "2", "-"),
    "HDEL overruled": Case("HSET k a 1", "A HDEL k a; B HSET k a 2", "HVALS k", "2", "-"),
    "types": Case("", "A HSET k a 1; B SADD k b", "TYPE k", "set", "hash"),

    "TTL of a hash": Case(f"HSET k a 1 b 2; {EXPIRING}", "A EXPIRE k 900; ...; B HSET k b 3 c 4",
                          "HMGET k a b c", "1 3 4"),
    "PERSIST of a set": Case(f"SADD k a; {EXPIRING}", "A PERSIST k; ...; B SADD k b; C SADD k c",
                             "SCARD k", "3"),
    "TTL of a sorted set": Case(f"ZADD k GT 9 a; {EXPIRING}",
                                "B PERSIST k; ...; A ZADD k GT 1 a 2 b",
                                "ZRANGE k 0 -1 WITHSCORES", "b 2 a 9"),
    "TTL of a list": Case(f"RPUSH k a b; {EXPIRING}",
                          "A EXPIRE k 900; ...; B RPUSH k c d; C LPUSH k z", "LRANGE k 0 -1",
                          "z a b c d"),
    "TTL of a field counter": Case(f"HINCRBY k a 5; {EXPIRING}",
                                   "B PERSIST k; ...; A HINCRBY k a 1", "HGET k a", "6",
                                   only=ADDS_UP),
    "TTL of a counter": Case(f"INCRBY k 5; {EXPIRING}", "B EXPIRE k 900; ...; A INCR k", "GET k",
                             "6", only=ADDS_UP),
    "inherited TTL": Case(f"INCRBY k 5; {EXPIRING}", "A PERSIST k; B INCR k", "GET k", "6",
                          only=ADDS_UP),
    "TTL of a sketch": Case(f"PFADD k a; {EXPIRING}", "A PERSIST k; ...; B PFADD k b", "PFCOUNT k",
                            "2"),
    "PFADD before expiry": Case(f"PFADD k a; {EXPIRING}", "A EXPIRE k 900; B PFADD k b",
                                "PFCOUNT k", "2"),
    "SETBIT before expiry": Case(f"SETBIT k 0 1; {EXPIRING}",
                                 "A SETBIT k 1 1; A PERSIST k; B SETBIT k 0 0; C SETBIT k 2 1",
                                 "GET k", "`"),
    "TTL of a string": Case(f"SET k x; {EXPIRING}", "A PERSIST k; ...; B APPEND k b", "GET k", "b",
                            "PERSIST"),
    "no extension": Case(f"SADD k a; {EXPIRING}", "...; A SADD k b; A PERSIST k; B SADD k c",
                         "SMISMEMBER k a b c", "0 1 1"),
    "shorter TTL": Case(f"SADD k a; {EXPIRING}", "A PEXPIRE k 1; ...; B SADD k b", "SMEMBERS k",
                        "b"),
    "DEL after expiry": Case(f"SADD k a; {EXPIRING}", "A PERSIST k; ...; B SADD k b; B DEL k",
                             "EXISTS k", "0"),
    "STORE after expiry": Case(f"SADD p b; SADD k a; {EXPIRING}",
                               "A PERSIST k; ...; B SUNIONSTORE k p", "SMEMBERS k", "b"),
}
# A state does not show what was removed from it.
ONLY_IN_LOGS = ("pops", "TTL of a string")


def words(keyspace, name, line):
    return [f"{keyspace}:{name}:{w}" if w in ("k", "p") else w for w in line.split()]


def send(server, lines):
    """Sends (case name, command) pairs to every keyspace of the case."""
    commands = [words(keyspace, name, line) for name, line in lines
                for keyspace in CASES[name].only]
    with server.conn() as c:
        for command, reply in zip(commands, c.pipeline(commands)):
            assert not isinstance(reply, Error), (command, reply)


def write_apart(cluster, part):
    """Sends the commands before (0) or after (2) the `...`."""
    stories = {name: [line.strip() for line in case.apart.partition("...")[part].split(";")
                      if line.strip()] for name, case in CASES.items()}
    for step in range(max(map(len, stories.values()))):
        for letter, server in zip("ABC", cluster):
            send(server, [(name, line[2:]) for name, story in stories.items()
                          for line in story[step:step + 1] if line[0] == letter])
        let_time_pass(cluster)


@pytest.fixture(scope="module", params=["logs", pytest.param("states", marks=pytest.mark.long)])
def healed(request):
    with Cluster(3, args=(*ARGS[:2], "--request-timeout", "30s"), partitions=True) as cluster:
        for name, options in KEYSPACES.items():
            create(cluster, name, "CONFLICT", *options)
        send(cluster[0], [(name, line) for name, case in CASES.items()
                          for line in filter(None, case.before.split("; "))])
        expired = time.monotonic() + TTL_MS / 1000 + 0.2
        meet(cluster, KEYSPACES)
        alone(cluster)
        write_apart(cluster, 0)
        time.sleep(max(0.0, expired - time.monotonic()))
        write_apart(cluster, 2)
        if request.param == "states":
            outlive_logs(cluster, KEYSPACES)
        cluster.heal()
        meet(cluster, KEYSPACES, 90)
        if request.param == "states":
            assert all(int(server.info()["snapshots_installed"]) > 0 for server in cluster)
        yield request.param, cluster


def read(server, keyspace, name):
    reply = server.ask(*words(keyspace, name, CASES[name].read))
    return " ".join(str(text(x)) for x in (reply if isinstance(reply, list) else [reply]))


def set_aside(cluster, keyspace, name):
    rows = [dict(zip(row[::2], row[1::2])) for server in cluster
            for row in server.ask("CONFLICTS", keyspace, "COUNT", 1000)]
    return {"-" if value is None else value.decode("latin-1") for row in rows
            if row[b"key"] == f"{keyspace}:{name}:k".encode() for _, value in row[b"aside"]}


@pytest.mark.parametrize("name", CASES)
def test_concurrent_writes_merge_or_are_listed(healed, name):
    by, cluster = healed
    case = CASES[name]
    for keyspace in case.only:
        wait_until(lambda k=keyspace: all(read(s, k, name) == case.reply for s in cluster), 10,
                   f"{keyspace} has {case.reply}, not {read(cluster[0], keyspace, name)}")
        aside = set_aside(cluster, keyspace, name)
        if by == "logs" or name not in ONLY_IN_LOGS:
            assert case.lost in aside if case.lost else not aside, (keyspace, aside)


def test_a_backup_has_the_merged_values(healed, make_cluster, tmp_path):
    _, cluster = healed
    copy = make_cluster(1)[0]
    for keyspace in KEYSPACES:
        cluster.wait_equal_digests(keyspace)
    for verb, server in ("backup", cluster[0]), ("restore", copy):
        done = run(verb, str(tmp_path / "copy"), "--server", f"127.0.0.1:{server.port}")
        assert done.returncode == 0, done.stderr
    for name, case in CASES.items():
        for keyspace in case.only:
            assert read(copy, keyspace, name) == case.reply, (keyspace, name)


@pytest.mark.parametrize("keyspace", ["crdt", "lww"])
def test_no_addition_is_lost_while_all_servers_write_one_key(healed, keyspace):
    _, cluster = healed
    sketch, bits, alone_key = (f"{keyspace}:busy:{name}" for name in ("sketch", "bits", "alone"))
    conns = [server.conn() for server in cluster]
    assert conns[0]("SET", bits, b"\xff" * 75) == "OK"
    meet(cluster, [keyspace])
    for n in range(0, 600, 3):
        for i, c in enumerate(conns):
            c.send("PFADD", sketch, n + i)
            c.send("SETBIT", bits, n + i, 0)
            c.send("SETBIT", bits, 600 + n + i, 1)
        assert all(c.read() in (0, 1) for c in conns for _ in range(3))
    conns[0]("PFADD", alone_key, *range(600))
    meet(cluster, [keyspace])
    for c in conns:
        assert c("PFCOUNT", sketch) == c("PFCOUNT", alone_key)
        assert c("GET", bits) == b"\0" * 75 + b"\xff" * 75
        c.close()
    cluster.wait_equal_digests(keyspace)  # Different sketches can have the same count.


# Commands that create, remove and update a value, for each data type.
LIFE_CYCLES = [("SET k 1", "DEL k", "APPEND k 1"), ("SET k 1", "GETDEL k", "INCR k"),
               ("SADD k x", "SREM k x", "SADD k x"), ("SADD k x", "SPOP k", "SADD k x"),
               ("HSET k f 1", "HDEL k f", "HINCRBY k f 1"), ("RPUSH k x", "LPOP k", "LSET k 0 y"),
               ("ZADD k 1 x", "ZREM k x", "ZADD k 2 x"), ("ZINCRBY k 1 x", "ZPOPMIN k", "DEL k"),
               ("JSON.SET k $ [1]", "JSON.DEL k", "JSON.ARRPOP k")]


@pytest.mark.parametrize("keyspace", KEYSPACES)
def test_writes_that_follow_a_transaction_do_not_conflict_with_it(healed, keyspace):
    _, cluster = healed
    # Each step has a server, and the indexes of the commands of its transaction.
    histories = [[(0, "01002")], [(0, "010"), (0, "01")], [(0, "010"), (1, "0")],
                 [(0, "010"), (1, "1")], [(0, "0"), (1, "10102"), (2, "21")]]
    for n, history in enumerate(histories):
        for server, indexes in history:
            with cluster[server].conn() as c:
                for i, cycle in enumerate(LIFE_CYCLES):
                    commands = [words(keyspace, f"serial-{n}-{i}", cycle[int(k)]) for k in indexes]
                    assert isinstance(c.pipeline([["MULTI"], *commands, ["EXEC"]])[-1], list)
            meet(cluster, [keyspace])
    assert [row[3] for server in cluster for row in server.ask("CONFLICTS", keyspace, "COUNT", 1000)
            if b":serial-" in row[3]] == []


@pytest.mark.long
def test_a_merged_state_has_no_conflict_of_a_writer_with_itself(make_cluster):
    cluster = make_cluster(3, args=(*ARGS[:2], "--request-timeout", "30s"), partitions=True)
    writer, reader, absent = cluster
    create(cluster, "app")
    assert writer.ask("SET", "app:k", 1) == "OK"
    meet(cluster, ["app"])
    absent.kill9()
    assert writer.ask("DEL", "app:k") == 1
    wait_until(lambda: reader.ask("GET", "app:k") is None)
    cluster.isolate(reader)
    outlive_logs([writer], ["app"])
    # The send window is full, so this write arrives only as a part of the state.
    assert writer.ask("SET", "app:k", 2) == "OK"
    outlive_logs([writer], ["app"])
    cluster.heal()
    meet([writer, reader], ["app"], 90)
    assert int(reader.info()["snapshots_installed"]) > 0
    assert reader.ask("CONFLICTS", "app") == []


@pytest.mark.slow
def test_a_restart_does_not_extend_a_ttl_that_was_shortened_later(make_cluster):
    cluster = make_cluster(3, partitions=True)
    a, b, _ = cluster
    soon = int(time.time()) + 3600
    create(cluster, "app")
    assert a.ask("SETBIT", "app:k", 0, 1) == 0 and a.ask("EXPIREAT", "app:k", soon) == 1
    meet(cluster, ["app"])
    cluster.isolate(b)
    assert a.ask("EXPIREAT", "app:k", soon + 200) == 1 and b.ask("SETBIT", "app:k", 1, 1) == 0
    cluster.heal()
    wait_until(lambda: b.ask("EXPIRETIME", "app:k") == soon + 200)
    assert b.ask("EXPIREAT", "app:k", soon + 100) == 1
    meet(cluster, ["app"])
    b.kill9()
    b.start()
    cluster.wait_ready()
    meet(cluster, ["app"])
    for server in cluster:
        assert server.ask("EXPIRETIME", "app:k") == soon + 100
        assert server.ask("GET", "app:k") == b"\xc0"
