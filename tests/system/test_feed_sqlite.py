# SPDX-License-Identifier: Apache-2.0
"""The example of the change feed guide, docs/examples/sqlite_sync.py, while both sides crash.

A trigger records every value that the program writes to a string. For a counter, that history
shows each change that was skipped, repeated or applied out of order.
"""
import contextlib
import json
import os
import random
import runpy
import sqlite3
import subprocess
import sys

import pytest

from cluster import ROOT, run, wait_until
from load import Workers, fill
from retries import retry_unless
from wire import Closed, Error

PROGRAM = os.path.join(ROOT, "docs", "examples", "sqlite_sync.py")
HISTORY = """
CREATE TABLE history (key, value);
CREATE TRIGGER record AFTER UPDATE OF value ON keys
BEGIN INSERT INTO history VALUES (new.key, new.value); END;
"""
COUNTERS = 8


def to_bytes(value):
    return value.encode() if isinstance(value, str) else value


class Sync:
    """The program and its database, as a context."""

    def __init__(self, cluster, keyspace, directory):
        self.cluster, self.keyspace = cluster, keyspace
        self.path, self.log = directory / "copy.db", directory / "sync.log"
        self.db = sqlite3.connect(self.path, timeout=30)
        self.db.executescript(runpy.run_path(PROGRAM)["SCHEMA"] + HISTORY)
        self.process = None

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill9()
        self.db.close()
        print(self.log.read_text()[-2000:])

    def start(self):
        urls = [f"redis://{s.host}:{s.port}" for s in self.cluster.servers]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                [sys.executable, PROGRAM, self.keyspace, self.path, *urls], stderr=log)

    def kill9(self):
        self.process.kill()
        self.process.wait(10)

    def rows(self, sql, *args):
        return self.db.execute(sql, args).fetchall()

    def wait_progress(self):
        before = self.rows("SELECT count(*) FROM history")
        wait_until(lambda: self.rows("SELECT count(*) FROM history") > before, 60, "progress")

    def contents(self):
        found = {}
        for key, _, kind, value, expiry in self.rows("SELECT * FROM keys"):
            elements = self.rows("SELECT field, value FROM elements WHERE key = ? ORDER BY field",
                                 key)
            if kind == "list":
                value = [to_bytes(v) for _, v in elements]
            elif kind == "stream":
                value = [[b"%d-%d" % tuple(map(int, f.split("-"))),
                          [text.encode() for text in json.loads(v)]] for f, v in elements]
            elif kind == "ReJSON-RL":
                value = json.loads(value)
            elif kind != "string":
                value = {to_bytes(f): to_bytes(v) for f, v in elements}
            found[to_bytes(key)] = (kind, to_bytes(value), expiry)
        return found

    def wait_equal(self):
        """Waits until the database equals the keyspace, and returns the contents."""
        def equal():
            assert self.process.poll() is None, self.log.read_text()
            expected = read_keyspace(self.cluster.any_running(), self.keyspace)
            retry_unless((found := self.contents()) == expected, (found, expected))
            return [expected]
        return wait_until(equal, 60, "equal contents", 0.1)[0]


def read_keyspace(server, keyspace):
    found = {}
    with server.conn(3) as c:
        keys = c("KEYS", f"{keyspace}:*")
        retry_unless(isinstance(keys, list), keys)
        for key in keys:
            kind, expiry = c.pipeline([("TYPE", key), ("PEXPIRETIME", key)])
            retry_unless(isinstance(expiry, int) and not isinstance(kind, Error), (kind, expiry))
            value = {"string": lambda: c("GET", key), "hash": lambda: c("HGETALL", key),
                     "list": lambda: c("LRANGE", key, 0, -1),
                     "set": lambda: dict.fromkeys(c("SMEMBERS", key)),
                     "zset": lambda: dict(c("ZRANGE", key, 0, -1, "WITHSCORES")),
                     "ReJSON-RL": lambda: json.loads(c("JSON.GET", key) or "null"),
                     "stream": lambda: c("XRANGE", key, "-", "+")}[kind]()
            found[key] = (kind, value, max(expiry, 0))
    return found


def random_command(rng, keyspace):
    """Returns a write that may fail because its key has another type."""
    def key():
        return f"{keyspace}:{rng.choice(['', '{tag}'])}{rng.randrange(12)}"
    text = rng.choice(["", "a", "007", "Zoë", b"\xff\0", "b", "c", "d"])
    n = rng.randrange(6)
    return rng.choice([
        ("SET", key(), text), ("APPEND", key(), text), ("SETRANGE", key(), 9000 * n, "é"),
        ("HSET", key(), text, n, n, text), ("HDEL", key(), text), ("SADD", key(), text, n),
        ("SREM", key(), text), ("RPUSH", key(), text, n, n), ("LPUSH", key(), text),
        ("LTRIM", key(), 1, -2), ("LPOP", key()), ("ZADD", key(), n, text, "-inf", n, 2, "z"),
        ("ZREMRANGEBYSCORE", key(), 1, n), ("ZREM", key(), text),
        ("XADD", key(), "MAXLEN", 3, "*", "n", n), ("DEL", key()), ("RENAME", key(), key()),
        ("EXPIRE", key(), 10000 + n), ("PERSIST", key()), ("SUNIONSTORE", key(), key(), key()),
        ("JSON.SET", key(), "$", '{"a b":[1,2,3]}'), ("JSON.ARRINSERT", key(), "$.*", 1, n, "{}"),
        ("JSON.ARRTRIM", key(), "$.*", 2, 4), ("JSON.SET", key(), "$.n", n),
        ("MSET", key(), text, key(), n), ("SET", keyspace.encode() + b":\xfe", text)])


class Writer(Workers):
    """Increments counters and sends random writes, through whichever server is running."""

    def __init__(self, cluster, keyspace):
        super().__init__(self._work, [(cluster, keyspace)])

    def _work(self, cluster, keyspace):
        rng = random.Random(1)
        while not self.stopping.wait(0.005):
            with contextlib.suppress(OSError, Closed), rng.choice(cluster.servers).conn() as c:
                c.pipeline([("INCR", f"{keyspace}:counter{i}") for i in range(COUNTERS)] +
                           [random_command(rng, keyspace) for _ in range(10)])


def create(cluster, keyspace, options):
    assert cluster[0].ask("KEYSPACE", "CREATE", keyspace, *options.split()) == "OK"
    cluster.wait_ready()


def reshard(cluster, keyspace, shards):
    done = run("keyspace", "alter", keyspace, "SHARDS", shards, "--server",
               f"127.0.0.1:{cluster.any_running().port}", timeout=120)
    assert done.returncode == 0, done.stderr


@pytest.mark.slow
@pytest.mark.long_except("2")
@pytest.mark.parametrize("rounds", [2, 20])
def test_each_change_is_applied_once_across_crashes_and_reshardings(three, tmp_path, rounds):
    keyspace = f"shop{rounds}"
    create(three, keyspace, "MODE raft SHARDS 2")
    for i in range(COUNTERS):
        assert three[0].ask("SET", f"{keyspace}:counter{i}", 0) == "OK"
    with Sync(three, keyspace, tmp_path) as sync:
        sync.wait_equal()
        with Writer(three, keyspace):
            for number in range(rounds):
                sync.wait_progress()
                sync.kill9()
                # While the program is down, its cursors fall two reshardings behind.
                for shards in (3, 2) if number % 4 == 0 else ():
                    reshard(three, keyspace, shards)
                sync.start()
                sync.wait_progress()
                victims = three.servers if number % 4 == 1 else [three.wait_leader(keyspace)]
                for server in victims:
                    server.kill9()
                for server in victims:
                    server.start()
                three.wait_ready()
        contents = sync.wait_equal()
        for i in range(COUNTERS):
            key = f"{keyspace}:counter{i}"
            history = sync.rows("SELECT value FROM history WHERE key = ? ORDER BY rowid", key)
            last = int(contents[key.encode()][1])
            assert last > 0 and history == [(str(n),) for n in range(last + 1)]

        # The new shards flush keys that the program received from the old shards.
        assert three[0].ask("KEYSPACE", "FLUSH", keyspace) == "OK"
        assert three[0].ask("SET", f"{keyspace}:last", 1) == "OK"
        assert list(sync.wait_equal()) == [f"{keyspace}:last".encode()]


@pytest.mark.long_except("raft")
@pytest.mark.parametrize("mode", ["raft", "primary", "multi"])
def test_a_snapshot_replaces_only_the_rows_of_its_shard(three, tmp_path, mode):
    create(three, mode, f"MODE {mode} SHARDS 3")
    rng = random.Random(2)
    with three[0].conn() as c:
        c.pipeline([random_command(rng, mode) for _ in range(300)])
    with Sync(three, mode, tmp_path) as sync:
        sync.wait_equal()
        with three[0].conn() as c:
            c.pipeline([random_command(rng, mode) for _ in range(1000)])
        sync.wait_equal()
        sync.kill9()
        with sync.db:
            sync.db.execute("UPDATE cursors SET id = '0' WHERE rowid = 1")
            sync.db.execute("INSERT INTO keys VALUES ('stale', 0, 'string', '', 0)")
        sync.start()
        sync.wait_equal()


@pytest.mark.long
def test_a_crash_during_a_snapshot_loses_nothing(three, tmp_path):
    create(three, "big", "MODE raft")
    fill(three[0], 20000, prefix="big:", value_bytes=500)
    with Sync(three, "big", tmp_path) as sync:
        sync.wait_progress()
        sync.kill9()
        leader = three.wait_leader("big")
        leader.kill9()
        assert three.any_running().ask("DEL", *[f"big:{i}" for i in range(10, 20000)]) == 19990
        sync.start()
        assert len(sync.wait_equal()) == 10
        three.restart(leader)
