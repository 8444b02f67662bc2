# SPDX-License-Identifier: Apache-2.0
"""The full form of the change feed in MODE raft and primary, and the catalog stream."""
import io
import json
import time

import pytest

from cluster import run, wait_until
from feed_reader import FeedError, checked
from test_feed import code_of, create
from wire import table, text

PUT, DELETE, FLUSH = 1, 5, 6
LIBRARY = "#!lua name=lib\nredis.register_function('f', function() return 1 end)"


def read_blob(data):
    length = shift = 0
    while (byte := data.read(1)[0]) >= 0x80:
        length |= (byte & 0x7f) << shift
        shift += 7
    return data.read(length | byte << shift)


def decode(effects):
    """Returns (kind, key, value) for each effect. Only the effects on strings are understood."""
    data, decoded = io.BytesIO(effects), []
    while head := data.read(2):
        assert head[0] in (PUT, DELETE, FLUSH), head
        key, value = read_blob(data), None
        if head[0] == PUT:
            data.read(10)  # The type, the expiry time and an empty field.
            value = read_blob(data)
        decoded.append((head[0], key, value))
    return decoded


class Full:
    """Reads the full form of a stream, and keeps its string keys."""

    def __init__(self, c, name, cursor="0"):
        self.c, self.cursor = c, cursor
        self.name = name.removesuffix(":full") + ":full"
        self.keys = {}

    def read(self, *options):
        [[_, entries]] = checked(self.c("XREAD", *options, "STREAMS", self.name, self.cursor))
        self.cursor = text(entries[-1][0])
        entries = [table(fields) for _, fields in entries]
        for kind, key, value in effects_of(entries):
            if kind == FLUSH:
                self.keys.clear()
            elif kind == PUT:
                self.keys[key] = value
            else:
                self.keys.pop(key, None)
        return entries

    def read_until(self, field):
        entries = []
        wait_until(lambda: entries.extend(self.read()) or field in entries[-1], what=field)
        return entries

    def catch_up(self):
        return self.read_until("promised")


def effects_of(entries):
    return [effect for entry in entries for effect in decode(entry["effects"])]


def streams_of(entries, field="streams"):
    return [item for entry in entries for item in json.loads(entry.get(field, "[]"))]


def catalog(c):
    [name] = c("KEYSPACE", "FEED", "*")
    return Full(c, text(name))


def now_ms():
    return int(time.time() * 1000)


# ---- times ----

@pytest.mark.parametrize("mode", ["raft", "primary"])
def test_entries_have_times_and_an_idle_shard_promises_without_logging(three, mode):
    keyspace, name = create(three, "MODE", mode)
    c = three[1].conn()
    assert c("SET", f"{keyspace}:a", "1") == "OK"
    stream = Full(c, name)
    first, end = stream.read()
    assert "commit" not in first and end["snapshot"] == b"end"
    written_ms = int(Full(c, name, "1-0").read()[0]["commit"])
    assert written_ms <= int(end["commit"])

    promised_ms = int(stream.catch_up()[-1]["promised"])
    assert c("SET", f"{keyspace}:b", "2") == "OK"
    [entry] = [entry for entry in stream.catch_up() if entry["effects"]]
    assert promised_ms <= int(entry["commit"]) == int(entry["closed"])

    cursor, before_ms = stream.cursor, now_ms()
    for server in three.servers:
        [idle] = Full(server.conn(), name, cursor).read("BLOCK", 50)
        assert set(idle) == {"effects", "promised"} and int(idle["promised"]) >= before_ms + 40
    assert text(table(c("XINFO", "STREAM", stream.name))["last-generated-id"]) == cursor


def test_the_parts_of_a_transaction_have_one_commit_time(three):
    keyspace, _ = create(three, "MODE", "raft", "SHARDS", 2)
    c = three[0].conn()
    assert c("MSET", *(word for i in range(8) for word in (f"{keyspace}:{i}", i))) == "OK"
    parts = [Full(c, text(name), "1-0").read_until("promised")
             for name in c("KEYSPACE", "FEED", keyspace)]
    [a], [b] = [[entry for entry in entries if "txn" in entry] for entries in parts]
    assert (a["txn"], a["commit"]) == (b["txn"], b["commit"])


def test_the_full_form_needs_all_keys_of_the_keyspace(three):
    keyspace, name = create(three)
    rules = ["on", "nopass", "+xread", "+keyspace|feed", f"~{keyspace}:*"]
    assert three[0].ask("ACL", "SETUSER", "some", *rules) == "OK"
    c = three[0].conn()
    assert c("AUTH", "some", "") == "OK"
    assert code_of(c("XREAD", "STREAMS", name + ":full", "0")) == "NOPERM"
    assert three[0].ask("ACL", "SETUSER", "some", f"~{{{keyspace}:*") == "OK"
    Full(c, name).catch_up()
    for epoch in ("x", -1, 2 ** 32):
        assert code_of(c("XREAD", "EPOCH", epoch, "STREAMS", name + ":full", "0")) == "ERR"


# ---- the catalog ----

def options_of(c, keyspace):
    """Returns the options that a backup derives from KEYSPACE INFO."""
    info = table(c("KEYSPACE", "INFO", keyspace))
    return {name.upper(): (value.hex() if name == "script" else text(str(value).encode()
                           if isinstance(value, int) else value)) for name, value in info.items()}


def test_the_log_and_a_snapshot_give_the_same_catalog(make_cluster):
    c = make_cluster(1)[0].conn(timeout=60)
    stream = catalog(c)
    [snapshot] = stream.read()
    assert snapshot["snapshot"] == b"end" and int(snapshot["commit"]) > 0
    assert list(stream.keys) == [b"keyspace/default"]
    assert [(s["id"], s["last_slot"]) for s in streams_of([snapshot])] == [("0", 16383)]

    script = "return function(a, b) return a end"
    assert c("SET", "taken:1", "x") == "OK"
    assert c("KEYSPACE", "CREATE", "taken", "MODE", "raft") != "OK"
    for command in (
            ("KEYSPACE", "CREATE", "a", "MODE", "raft", "SHARDS", 2),
            ("KEYSPACE", "CREATE", "gone", "MODE", "paxos"), ("KEYSPACE", "DROP", "gone"),
            ("KEYSPACE", "CREATE", "d", "MODE", "primary", "DATABASE", 3), ("SWAPDB", 0, 3),
            ("KEYSPACE", "CREATE", "m", "MODE", "multi", "DATABASE", 5, "CONFLICT", "merge",
             "SCRIPT", script),
            ("KEYSPACE", "ALTER", "a", "SHARDS", 3), ("KEYSPACE", "ALTER", "a", "MIRROR", "yes"),
            ("ACL", "SETUSER", "app", "on")):
        assert c(*command) == "OK", command
    for code in (LIBRARY, LIBRARY.replace("name=lib", "name=old").replace("'f'", "'g'")):
        checked(c("FUNCTION", "LOAD", code))
    assert c("FUNCTION", "DELETE", "old") == "OK"

    entries = stream.catch_up()
    assert all("commit" in entry for entry in entries if entry["effects"])
    assert b"keyspace/taken" not in [key for _, key, _ in effects_of(entries)]
    assert [(s["stream"].split(":")[1], s["id"]) for s in streams_of(entries)] == [
        (f"{{{name}}}", "1-0") for name in ("a", "a", "gone", "d", "m")]
    fresh = catalog(c)
    assert len(streams_of(fresh.read())) == 6 and fresh.keys == stream.keys

    assert stream.keys.pop(b"users") == c("ACL", "DUMP")
    assert stream.keys.pop(b"function/lib") == LIBRARY.encode()
    options = {}
    for key, value in stream.keys.items():
        name, words = text(key).removeprefix("keyspace/"), text(value).split(" ")
        options[name] = dict(zip(words[::2], words[1::2]))
        assert options[name].items() <= options_of(c, name).items()
    assert (options["default"]["DATABASE"], options["d"]["DATABASE"]) == ("3", "0")
    assert (options["a"]["SHARDS"], options["a"]["MIRROR"]) == ("3", "yes")
    assert bytes.fromhex(options["m"]["SCRIPT"]) == script.encode()


def test_the_catalog_omits_what_the_user_may_not_dump(three):
    admin, c = three[0].conn(), three[2].conn()
    checked(admin("FUNCTION", "LOAD", "REPLACE", LIBRARY))
    assert admin("ACL", "SETUSER", "mirror", "on", "nopass", "+xread", "+keyspace|feed") == "OK"
    assert c("AUTH", "mirror", "") == "OK"
    with pytest.raises(FeedError, match=r"NOPERM.*keyspace\|info"):
        catalog(c).read()
    for rule, omitted, kinds in (("+keyspace|info", b"functions,users", set()),
                                 ("+function|dump", b"users", {b"function"}),
                                 ("+acl|dump", None, {b"function", b"users"})):
        assert admin("ACL", "SETUSER", "mirror", rule) == "OK"
        stream = catalog(c)
        assert stream.read()[0].get("omitted") == omitted
        assert admin("ACL", "SETUSER", "other", rule) == "OK"
        checked(admin("FUNCTION", "LOAD", "REPLACE", f"{LIBRARY} -- {rule}"))
        assert stream.catch_up()[0].get("omitted") == omitted
        assert {key.split(b"/")[0] for key in stream.keys} == {b"keyspace"} | kinds
    assert code_of(c("XREAD", "STREAMS", stream.name.replace(":full", ":raw"), "0")) == "MODE"


def test_the_tool_prints_the_catalog(three, tmp_path):
    def lines():
        done = run("feed", "--catalog", "--once", "--cursor-file", str(tmp_path / "pos"),
                   "--server", f"127.0.0.1:{three[1].port}")
        assert done.returncode == 0, done.stderr
        return [json.loads(line) for line in done.stdout.splitlines()]

    assert [change["op"] for change in lines()[0]["changes"][:2]] == ["flush", "put"]
    keyspace, name = create(three)
    [line] = [line for line in lines() if line["changes"]]
    assert line["changes"][0]["key"] == f"keyspace/{keyspace}"
    assert [item["stream"] for item in line["streams"]] == [name]
