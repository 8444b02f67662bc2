#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Keeps a SQLite database in sync with a sennit keyspace.

usage: sqlite_sync.py KEYSPACE DATABASE URL...

Each URL names one server, such as redis://127.0.0.1:6379. The changes and the cursor are stored in
one SQLite transaction, so each change is applied exactly once, whichever side crashes.
docs/guides/change-feed.md explains the program.
"""
import base64
import binascii
import contextlib
import json
import random
import re
import signal
import sqlite3
import sys
import time
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from typing import Any

import redis

SCHEMA = """
PRAGMA journal_mode = WAL;
PRAGMA foreign_keys = ON;
-- One row for each key. Only a string or a JSON document has a value.
CREATE TABLE IF NOT EXISTS keys (
    key PRIMARY KEY, slot INTEGER, type TEXT, value, expire_at_ms INTEGER);
-- One row for each element of a collection. In a sorted set, the value is the score.
CREATE TABLE IF NOT EXISTS elements (
    key REFERENCES keys ON DELETE CASCADE ON UPDATE CASCADE, field, value, expire_at_ms INTEGER,
    PRIMARY KEY (key, field));
-- One row for each shard. `sources` lists the streams that must end before this stream is read.
CREATE TABLE IF NOT EXISTS cursors (stream TEXT PRIMARY KEY, id TEXT, sources TEXT);
"""
TEMPORARY_ERRORS = ("NOLEADER", "NOQUORUM", "STALE", "TRYAGAIN", "CLUSTERDOWN", "FULL")
GAP_ERRORS = ("GONE", "LOST")
PATH_STEP = re.compile(r'\.(\w+)|\[(\d+|"(?:[^"\\]|\\.)*")\]')

Change = dict[str, Any]
Entries = list[tuple[str, dict[str, str]]]


# ---- applying changes ----

def decode(change: Change, name: str) -> Any:
    """Returns a member of a change: a str, or bytes if the member is not UTF-8."""
    encoded = change.get(name + "_base64")
    return change.get(name) if encoded is None else base64.b64decode(encoded)


def to_bytes(text: str | bytes) -> bytes:
    return text.encode() if isinstance(text, str) else text


def hash_slot(key: str | bytes) -> int:
    tag, brace, _ = to_bytes(key).partition(b"{")[2].partition(b"}")
    return binascii.crc_hqx(tag if tag and brace else to_bytes(key), 0) % 16384


def pad_stream_id(entry_id: str) -> str:
    """Pads the id of a stream entry with zeros, so that SQLite sorts the ids correctly."""
    return "-".join(part.zfill(20) for part in entry_id.split("-"))


def overwrite(old: str | bytes, offset: int, part: str | bytes) -> str | bytes:
    """Returns a string after SETRANGE."""
    data = bytearray(to_bytes(old).ljust(offset, b"\0"))
    data[offset:offset + len(to_bytes(part))] = to_bytes(part)
    try:
        return data.decode()
    except UnicodeDecodeError:
        return bytes(data)


def put(db: sqlite3.Connection, change: Change) -> None:
    key, kind, field = decode(change, "key"), change["type"], decode(change, "field")
    db.execute("DELETE FROM keys WHERE key = ? AND type != ?", (key, kind))
    db.execute("INSERT OR IGNORE INTO keys VALUES (?, ?, ?, NULL, 0)", (key, hash_slot(key), kind))
    if "offset" in change:
        old, = db.execute("SELECT value FROM keys WHERE key = ?", (key,)).fetchone()
        db.execute("UPDATE keys SET value = ? WHERE key = ?",
                   (overwrite(old or "", change["offset"], decode(change, "value")), key))
    elif kind == "string":
        db.execute("UPDATE keys SET value = ?, expire_at_ms = ? WHERE key = ?",
                   (decode(change, "value"), change.get("expire_at_ms", 0), key))
    elif field is not None:
        if kind == "stream":
            field = pad_stream_id(field)
            value: Any = json.dumps(change.get("value") or {"base64": change["value_base64"]})
        else:
            value = float(change["score"]) if kind == "zset" else decode(change, "value")
        db.execute("INSERT OR REPLACE INTO elements VALUES (?, ?, ?, ?)",
                   (key, field, value, change.get("expire_at_ms", 0)))


def remove(db: sqlite3.Connection, key: str | bytes, field: Any) -> None:
    if db.execute("SELECT 1 FROM keys WHERE key = ? AND type = 'stream'", (key,)).fetchone():
        field = pad_stream_id(field)
    db.execute("DELETE FROM elements WHERE key = ? AND field = ?", (key, field))
    # In MODE multi, the last element of a collection may be removed without a `delete`.
    db.execute("DELETE FROM keys WHERE key = ? AND type NOT IN ('string', 'stream') AND NOT EXISTS "
               "(SELECT 1 FROM elements WHERE elements.key = keys.key)", (key,))


def remove_range(db: sqlite3.Connection, change: Change) -> None:
    """Removes the elements from `from` up to, but not including, `to`. A null `to` is the end."""
    sql, args = "DELETE FROM elements WHERE key = ?", [decode(change, "key")]
    for operator, bound in ((">=", change["from"]), ("<", change["to"])):
        if bound is not None and change["type"] == "zset":
            sql += f" AND (value, CAST(field AS BLOB)) {operator} (?, ?)"
            args += [float(bound["score"]), to_bytes(decode(bound, "member"))]
        elif bound is not None:
            sql += f" AND field {operator} ?"
            args.append(pad_stream_id(bound) if change["type"] == "stream" else bound)
    db.execute(sql, args)


def edit_document(db: sqlite3.Connection, change: Change) -> None:
    key, kind = decode(change, "key"), "ReJSON-RL"
    if change["path"] == "$":
        db.execute("DELETE FROM keys WHERE key = ? AND type != ?", (key, kind))
        db.execute("INSERT OR IGNORE INTO keys VALUES (?, ?, ?, '0', 0)",
                   (key, hash_slot(key), kind))
    row = db.execute("SELECT value FROM keys WHERE key = ? AND type = ?", (key, kind)).fetchone()
    if row is None:
        return
    parent = root = [json.loads(row[0])]
    *steps, last = [0] + [name or json.loads(s) for name, s in PATH_STEP.findall(change["path"])]
    with contextlib.suppress(LookupError, TypeError):  # In MODE multi, the parent may be missing.
        for step in steps:
            parent = parent[step]
        if change["op"] == "json_set":
            parent[last] = json.loads(change["value"])
        elif change["op"] == "json_insert":
            parent[last:last] = json.loads(change["value"])
        else:
            for _ in range(change.get("count", 1)):
                del parent[last]
    db.execute("UPDATE keys SET value = ? WHERE key = ?", (json.dumps(root[0]), key))


def apply(db: sqlite3.Connection, change: Change) -> None:
    op, key, field = change["op"], decode(change, "key"), decode(change, "field")
    if op == "put":
        put(db, change)
    elif op.startswith("json_"):
        edit_document(db, change)
    elif op == "remove":
        remove(db, key, field)
    elif op == "remove_range":
        remove_range(db, change)
    elif op == "expire" and field is None:
        db.execute("UPDATE keys SET expire_at_ms = ? WHERE key = ?", (change["expire_at_ms"], key))
    elif op == "expire":
        db.execute("UPDATE elements SET expire_at_ms = ? WHERE key = ? AND field = ?",
                   (change["expire_at_ms"], key, field))
    elif op == "delete":
        db.execute("DELETE FROM keys WHERE key = ?", (key,))
    elif op == "rename":
        to = decode(change, "to")
        db.execute("DELETE FROM keys WHERE key = ?", (to,))
        db.execute("UPDATE keys SET key = ?, slot = ? WHERE key = ?", (to, hash_slot(to), key))
    elif op == "flush":
        db.execute("DELETE FROM keys WHERE slot BETWEEN ? AND ?",
                   (change["first_slot"], change["last_slot"]))
    elif op != "snapshot_end":
        raise ValueError(f"unknown operation {op!r}")


# ---- cursors ----

def follow_resharding(db: sqlite3.Connection, source: str, successors: list[Change]) -> None:
    """Replaces the cursor of a stream that has ended by the cursors of its successors."""
    db.execute("DELETE FROM cursors WHERE stream = ?", (source,))
    for successor in successors:
        stream = successor["stream"]
        known = db.execute("SELECT sources FROM cursors WHERE stream = ?", (stream,)).fetchone()
        sources = known[0].split() if known else successor["after"]
        db.execute("INSERT OR REPLACE INTO cursors VALUES (?, ?, ?)",
                   (stream, successor["id"], " ".join(s for s in sources if s != source)))


def store(db: sqlite3.Connection, stream: str, cursor: str, entries: Entries) -> None:
    """Applies the entries that follow `cursor` and advances the cursor, in one transaction."""
    with db:
        if db.execute("UPDATE cursors SET id = ? WHERE stream = ? AND id = ?",
                      (entries[-1][0], stream, cursor)).rowcount == 0:
            return  # A new snapshot or a second process has moved the cursor.
        for _, fields in entries:
            for change in json.loads(fields["changes"]):
                apply(db, change)
            if "next" in fields:
                follow_resharding(db, stream, json.loads(fields["next"]))


def start_snapshot(db: sqlite3.Connection, current: list[str], stream: str | None) -> None:
    """Reads `stream` from 0, or all current streams if `stream` is not one of them."""
    with db:
        if stream not in current:
            db.execute("DELETE FROM cursors")
        db.executemany("INSERT OR REPLACE INTO cursors VALUES (?, '0', '')",
                       [(name,) for name in current if name == stream or stream not in current])


# ---- reading ----

class Cluster:
    """Sends each command to one server, and changes to another server after a failure."""

    def __init__(self, urls: list[str]) -> None:
        self.clients = [redis.Redis.from_url(url, decode_responses=True, socket_timeout=15,
                                             socket_connect_timeout=2) for url in urls]
        self.client = self.clients[0]

    def call(self, *command: str | int) -> Any:
        while True:
            try:
                return self.client.execute_command(*command)
            except redis.AuthenticationError:
                raise
            except redis.RedisError as error:
                if isinstance(error, redis.ResponseError) and \
                        not str(error).startswith(TEMPORARY_ERRORS):
                    raise
                print(f"retrying: {error}", file=sys.stderr)
            self.client = random.choice(self.clients)
            time.sleep(0.1)

    def read(self, stream: str, cursor: str) -> Entries:
        reply = self.call("XREAD", "COUNT", 1000, "BLOCK", 5000, "STREAMS", stream, cursor)
        return list(reply[0][1]) if reply else []


def sync(cluster: Cluster, keyspace: str, db: sqlite3.Connection) -> None:
    """Runs one blocking XREAD for each shard in a thread. Only the main thread uses SQLite."""
    streams = [stream for stream, in db.execute("SELECT stream FROM cursors")]
    if not streams:
        start_snapshot(db, cluster.call("KEYSPACE", "FEED", keyspace), None)
    elif not streams[0].startswith(f"__feed__:{{{keyspace}}}:"):
        sys.exit(f"the database belongs to another keyspace: {streams[0]}")
    pool = ThreadPoolExecutor(max_workers=16384)
    reading: dict[Future[Entries], tuple[str, str]] = {}
    while True:
        ready = db.execute("SELECT stream, id FROM cursors WHERE sources = ''").fetchall()
        for position in set(ready) - set(reading.values()):
            reading[pool.submit(cluster.read, *position)] = position
        for future in wait(reading, return_when=FIRST_COMPLETED).done:
            stream, cursor = reading.pop(future)
            try:
                if entries := future.result():
                    store(db, stream, cursor, entries)
            except redis.ResponseError as error:
                if not str(error).startswith(GAP_ERRORS):
                    raise
                if db.execute("SELECT 1 FROM cursors WHERE stream = ?", (stream,)).fetchone():
                    print(f"starting a new snapshot: {error}", file=sys.stderr)
                    start_snapshot(db, cluster.call("KEYSPACE", "FEED", keyspace), stream)


def main() -> None:
    if len(sys.argv) < 4:
        sys.exit("usage: sqlite_sync.py KEYSPACE DATABASE URL...")
    # Ctrl-C ends the process without waiting for the threads. That is as safe as a crash.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    try:
        db = sqlite3.connect(sys.argv[2])
        db.executescript(SCHEMA)
        sync(Cluster(sys.argv[3:]), sys.argv[1], db)
    except (redis.RedisError, sqlite3.Error, ValueError) as error:
        sys.exit(f"sqlite_sync.py: {error}")


if __name__ == "__main__":
    main()
