# SPDX-License-Identifier: Apache-2.0
"""The full form of the change feed in MODE raft and primary, and the catalog stream."""
import io
import json
import struct
import time

import pytest

from cluster import run, wait_until
from feed_reader import FeedError, checked
from test_feed import code_of, create
from wire import table, text

PUT, ADD, DELETE, FLUSH = 1, 2, 5, 6
SYSTEM = 4
REQUEST_ID, LOCK, TOKEN = b"\x01", b"\x04", b"\x05"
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
        assert head[0] in (PUT, ADD, DELETE, FLUSH), head
        key, value = read_blob(data), None
        if head[0] in (PUT, ADD):
            # Skip the type, the expiry time, an empty field and the increment.
            data.read(10 if head[0] == PUT else 18)
            value = read_blob(data)
        decoded.append((head[0], key, value))
    return decoded


def system_effect(key, value=None):
    head = bytes([DELETE if value is None else PUT, SYSTEM, len(key)]) + key
    return head if value is None else head + b"\x01" + bytes(9) + bytes([len(value)]) + value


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
            elif value is not None:
                self.keys[key] = value
            else:
                self.keys.pop(key, None)
        return entries

    def read_until(self, field):
        entries, deadline = self.read(), time.monotonic() + 30
        while field not in entries[-1]:
            assert time.monotonic() < deadline, entries[-1]
            entries += self.read("BLOCK", 10)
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
        reader = Full(server.conn(), name, cursor)
        [idle] = reader.read("BLOCK", 50)
        assert set(idle) == {"effects", "promised"}
        wait_until(lambda: int(reader.read("BLOCK", 10)[-1]["promised"]) >= before_ms + 50)
    assert text(table(c("XINFO", "STREAM", stream.name))["last-generated-id"]) == cursor


def test_the_parts_of_a_transaction_have_one_commit_time(three):
    keyspace, _ = create(three, "MODE", "raft", "SHARDS", 2)
    c = three[0].conn()
    assert c("MSET", *(word for i in range(8) for word in (f"{keyspace}:{i}", i))) == "OK"

    def parts_in(name):
        return [entry for entry in Full(c, text(name), "1-0").catch_up() if "txn" in entry]
    [a], [b] = [wait_until(lambda: parts_in(name)) for name in c("KEYSPACE", "FEED", keyspace)]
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
    def shown(name, value):
        return str(value) if isinstance(value, int) else value.hex() if name == "script" else (
            text(value))
    return {name.upper(): shown(name, value)
            for name, value in table(c("KEYSPACE", "INFO", keyspace)).items()}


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


# ---- locks, fencing tokens and request ids ----

class Target:
    """Applies effects to a new mirror with one shard, in a cluster of its own."""

    def __init__(self, cluster, keyspace):
        self.keyspace = keyspace
        self.c, self.importer = cluster[0].conn(timeout=60), cluster[0].conn()
        assert self.c("KEYSPACE", "CREATE", keyspace, "MODE", "raft", "MIRROR", "yes") == "OK"
        assert self.importer("CLIENT", "IMPORT", "ON") == "OK"

    def apply(self, effects):
        [status] = map(table, self.importer("MIRROR", "STATUS", self.keyspace))
        return self.importer("MIRROR", "APPLY", status["name"], status["cursor"], "x 1-1", effects)

    def follow(self, stream):
        assert self.apply(b"".join(entry["effects"] for entry in stream.catch_up())) == "OK"


def once(c, request_id, *command):
    assert c("CLIENT", "REQUEST", request_id) == "OK"
    return c(*command)


def test_a_promoted_mirror_keeps_locks_tokens_and_request_ids(three, make_cluster):
    keyspace, name = create(three)
    held, short, released, stale, n = (f"{keyspace}:{word}" for word in "abcdn")
    c, target = three[0].conn(), Target(make_cluster(1), keyspace)
    tokens = {lock: c("LOCK", "ACQUIRE", lock, 60_000) for lock in (held, released, stale)}
    assert once(c, "in-snapshot", "INCR", n) == 1
    target.follow(Full(c, name))
    assert c("LOCK", "RELEASE", stale, tokens[stale]) == 1
    target.follow(stream := Full(c, name))
    assert c("LOCK", "RELEASE", released, tokens[released]) == 1
    assert once(c, "in-log", "INCR", n) == 2
    assert c("KEYSPACE", "FLUSH", keyspace) == "OK"
    target.follow(stream)
    future = tokens[held] + 10 ** 12
    for token in (future, 1):
        assert target.apply(system_effect(TOKEN, struct.pack("<BQI", 1, token, 0))) == "OK"
    assert target.apply(system_effect(LOCK + short.encode(), struct.pack("<BQI", 1, 7, 1))) == "OK"
    assert c("LOCK", "ACQUIRE", short, 1)
    wait_until(lambda: c("LOCK", "INFO", short) is None)
    assert table(target.c("LOCK", "INFO", short))["token"] == 7
    assert code_of(target.importer("LOCK", "RELEASE", short, 7)) == "READONLY"

    c = target.c
    assert c("KEYSPACE", "ALTER", keyspace, "SHARDS", 2) == "OK"
    assert c("KEYSPACE", "ALTER", keyspace, "MIRROR", "no") == "OK"
    assert c("LOCK", "ACQUIRE", held, 1000) is None
    assert c("LOCK", "RENEW", held, tokens[held], 1000) == "OK"
    for lock in (released, stale, short):
        assert c("LOCK", "ACQUIRE", lock, 1000, "WAIT", 5000) > future
    assert (once(c, "in-snapshot", "INCR", n), once(c, "in-log", "INCR", n)) == (1, 2)
    assert code_of(once(c, "in-log", "DECR", n)) == "DONE"
    assert c("GET", n) is None


def test_a_mirror_refuses_malformed_system_effects(three):
    target = Target(three, "strict")
    lock = struct.pack("<BQI", 1, 7, 1000)
    valid = system_effect(LOCK + b"strict:a", lock)
    for key, value in ((LOCK + b"strict:b", b"x"), (LOCK + b"other:b", lock), (TOKEN, None),
                       (TOKEN, struct.pack("<BQI", 1, 2 ** 53, 0)), (TOKEN + b"x", lock),
                       (LOCK, struct.pack("<HH", 2, 1)), (LOCK, None), (REQUEST_ID + b"a", b"x"),
                       (b"\x02", lock), (b"\x03txn", lock)):
        assert code_of(target.apply(valid + system_effect(key, value))), key
    assert target.c("LOCK", "INFO", "strict:a") is None
    assert target.apply(valid + valid + system_effect(REQUEST_ID + b"absent")) == "OK"
    assert target.c("LOCK", "INFO", "strict:a") is not None


# ---- the ends of streams ----

def register(server):
    """Registers a job, for which the shards of dropped keyspaces stay readable."""
    assert server.ask("BACKUP", "REPORT", "job", "backup", 0) == "OK"
    return server


def test_adopted_keys_move_without_deletes_or_copies(make_cluster):
    c = register(make_cluster(1)[0]).conn(timeout=60)
    assert c("MSET", "moves:1", "a", "stays", "b") == "OK"
    assert c("LOCK", "ACQUIRE", "moves:lock", 60_000)
    name = text(c("KEYSPACE", "FEED", "default")[0])
    old, changes = Full(c, name), catalog(c)
    old.catch_up()
    changes.read()
    assert c("KEYSPACE", "CREATE", "moves", "MODE", "raft", "SHARDS", 2, "ADOPT") == "OK"
    snapshot = Full(c, name)
    end = snapshot.read_until("commit")[-1]
    assert b"stays" in snapshot.keys and not any(b"moves" in key for key in snapshot.keys)
    assert c("SET", "moves:2", "c") == "OK"
    assert c("KEYSPACE", "DROP", "moves") == "OK"  # This waits for the cleanup.
    assert effects_of(old.catch_up()) == []

    [entry] = [entry for entry in changes.catch_up() if "streams" in entry]
    assert entry["adopted"] == b"moves" and int(entry["commit"]) <= int(end["commit"])
    assert [effect for item in streams_of([entry])
            for effect in effects_of(Full(c, item["stream"], item["id"]).read_until("next"))] == [
        (PUT, b"moves:2", b"c")]


def test_a_lagging_reader_finishes_a_dropped_keyspace(three):
    keyspace, name = create(three)
    c = register(three[1]).conn(timeout=60)
    assert c("SET", f"{keyspace}:1", "a") == "OK"
    assert c("KEYSPACE", "ALTER", keyspace, "SHARDS", 2) == "OK"
    assert c("SET", f"{keyspace}:2", "b") == "OK"
    assert c("KEYSPACE", "DROP", keyspace) == "OK"
    assert c("KEYSPACE", "CREATE", keyspace, "MODE", "raft") == "OK"

    entries = Full(c, name, "1-0").read_until("next")
    successors = streams_of(entries, "next")
    for item in successors:
        entries += Full(c, item["stream"], item["id"]).read_until("next")
        assert entries[-1]["next"] == b"[]" and "commit" in entries[-1]
    assert [value for _, _, value in effects_of(entries)] == [b"a", b"b"]

    full = successors[0]["stream"]
    for other, cursor in ((full, "0"), (full, "$"), (full.removesuffix(":full"), "1-0"),
                          (full.replace(":full", ":raw"), "1-0"),
                          (full.replace(keyspace, "default"), "1-0")):
        assert code_of(c("XREAD", "STREAMS", other, cursor)) == "NOKEYSPACE"
    assert c("ACL", "SETUSER", "late", "on", "nopass", "+xread", "+keyspace|feed", "~x:*") == "OK"
    assert c("AUTH", "late", "") == "OK"
    assert code_of(c("XREAD", "STREAMS", full, "1-0")) == "NOPERM"


@pytest.mark.long
def test_only_the_newest_drops_stay_readable_also_after_a_restart(make_cluster):
    cluster = make_cluster(1)
    register(cluster[0])
    names = []
    for _ in range(17):
        keyspace, name = create(cluster)
        assert cluster[0].ask("SET", f"{keyspace}:1", "a") == "OK"
        assert cluster[0].ask("KEYSPACE", "DROP", keyspace) == "OK"
        names.append(name + ":full")
    cluster[0].kill9()
    cluster.restart(cluster[0])
    c = cluster[0].conn()
    wait_until(lambda: str(c("XREAD", "STREAMS", names[0], "1-0")).startswith("NOKEYSPACE"))
    for name in names[1:]:
        assert len(effects_of(Full(c, name, "1-0").read_until("next"))) == 1
    assert c("BACKUP", "UNREGISTER", "job") == 1
    wait_until(lambda: str(c("XREAD", "STREAMS", names[-1], "1-0")).startswith("NOKEYSPACE"))


# ---- forced failovers ----

@pytest.mark.slow
def test_epoch_keeps_a_reader_from_the_replaced_leader(make_cluster):
    cluster = make_cluster(3, partitions=True, args=["--request-timeout", "1s"])
    keyspace = "manual"
    cluster.voters[keyspace] = 1
    assert cluster[0].ask("KEYSPACE", "CREATE", keyspace, "MODE", "primary", "FAILOVER",
                          "manual") == "OK"
    cluster.wait_ready()
    name = text(cluster[0].ask("KEYSPACE", "FEED", keyspace)[0])
    old = cluster.wait_leader(keyspace)
    new = cluster.others(old)[0]
    changes, stream = catalog(new.conn()), Full(old.conn(), name)
    changes.read()
    stream.catch_up()
    cluster.wait_equal_digests(keyspace)
    shared = stream.cursor

    cluster.isolate(old)
    wait_until(lambda: new.ask("FAILOVER", keyspace, "FORCE").startswith("OK"), 60)
    cluster.wait_writes(new, f"{keyspace}:new")
    assert old.ask("SET", f"{keyspace}:lost", "x") == "OK"
    assert code_of(stream.c("XREAD", "EPOCH", 1, "STREAMS", stream.name, shared)) == "NOLEADER"
    wait_until(lambda: stream.read() and f"{keyspace}:lost".encode() in stream.keys)

    key = b"epoch/" + name.split(":")[2].encode()
    changes.catch_up()
    fresh = catalog(changes.c)
    fresh.read()
    assert int(changes.keys[key]) == int(fresh.keys[key]) >= 1  # FAILOVER may have been repeated.
    reader = Full(changes.c, name, shared)
    wait_until(lambda: reader.read("EPOCH", 1) and reader.keys)
    assert list(reader.keys) == [f"{keyspace}:new".encode()]
    assert code_of(changes.c("XREAD", "EPOCH", 1, "STREAMS", stream.name, stream.cursor)) == "LOST"
