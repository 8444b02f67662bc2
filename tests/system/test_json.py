# SPDX-License-Identifier: Apache-2.0
"""The JSON commands with a single writer, and the features around them. The replies are
written out from RedisJSON's documentation, because the Redis servers here lack the module."""
import json
import pathlib
import random

import pytest

from cluster import Cluster, wait_until
from feed_reader import Reader
from json_model import Document, dumps
from test_events import events_of
from test_primary import wait_whole, with_primary
from wire import Error

MODES = ("raft", "primary", "paxos")
ALL_MODES = (*MODES, "multi")
WRONGTYPE = "WRONGTYPE Operation against a key holding the wrong kind of value"
NO_KEY = "ERR could not perform this operation on a key that doesn't exist"
DOC = '{"n":1,"s":"é","b":true,"a":[1,2.0,"x"],"o":{"n":2.5,"a":[],"z":null}}'

# Each case starts with DOC at the key K. A row is a command and its reply. A row of one string is
# the whole document.
CASES = {
    "get": [
        ("GET K", DOC.encode()), ("GET K $..n", b"[1,2.5]"), ("GET K .o.n", b"2.5"),
        ("GET K a[-1]", b'"x"'), ("GET K $.x", b"[]"), ("GET none $", None),
        ("GET K x", "ERR Path '$.x' does not exist"),
        ("GET K .n o.z .n", b'{".n":1,"o.z":null}'), ("GET K .n $.x", b'{".n":[1],"$.x":[]}'),
        ("GET K INDENT _ NEWLINE / SPACE ~ NOESCAPE .o", b'{/_"n":~2.5,/_"a":~[],/_"z":~null/}'),
        ("GET K $.a[?(@>1)]", b"[2.0]"),
        ("GET K INDENT", "ERR wrong number of arguments for 'json.get' command"),
        ("MGET K none string $.n", [b"[1]", None, None]), ("MGET K K .x", [None, None]),
        ("GET string", WRONGTYPE), ("SET string $ 1", WRONGTYPE),
        ("RESP K .a", ["[", 1, b"2", b"x"]), ("RESP K $.b", ["true"]), ("RESP none", None),
        ("RESP K .o", ["{", b"n", b"2.5", b"a", ["["], b"z", None]),
    ],
    "set": [
        ("SET K $.n 2 NX", None), ("SET K $.new 2 XX", None), ("SET K $.x.y 1", None),
        ("SET K $.n.y 1", None), ("SET none $ 1 XX", None), ("SET K $ 1 NX", None),
        ("SET none $.a 1", "ERR new objects must be created at the root"),
        ("SET K $.a[3] 1", "ERR array index out of range"),
        ("SET K $..x 1", "ERR wrong static path"), ("SET K $ 1 NX XX", "ERR syntax error"), DOC,
        ("SET K $..a {}", "OK"), ("SET K .o.a.k [0]", "OK"), ("SET K $.A 1 NX", "OK"),
        ("SET K n 18446744073709551615 XX", "OK"), ("DEL K s", 1), ("SET K s 0", "OK"),
        '{"n":18446744073709551615,"b":true,"a":{},"o":{"n":2.5,"a":{"k":[0]},"z":null},'
        '"A":1,"s":0}',
        ("SET K $..* 7", "OK"), '{"n":7,"b":7,"a":7,"o":7,"A":7,"s":7}',
        ("SET K . -9223372036854775808", "OK"), "-9223372036854775808",
    ],
    "mset": [
        ("MSET K $.n 5 none $.a 1", "ERR new objects must be created at the root"),
        ("MSET K $.n 5 string $ 1", WRONGTYPE),
        ("MSET K $.n 5 K $", "ERR wrong number of arguments for 'json.mset' command"),
        ("MSET K $.a [] K $.a[0] 1", "ERR array index out of range"), DOC,
        ('MSET K $ {"o":{}} K $.o.p 1 none $ 2', "OK"), '{"o":{"p":1}}', ("GET none", b"2"),
    ],
    "merge": [
        ('MERGE K $ {"s":null,"o":{"n":null,"p":{"q":null,"r":[{"t":null}]}},"a":{"k":null}}',
         "OK"),
        ("MERGE K $.b null", "OK"), ("MERGE K $.b null", "OK"), ("MERGE K $.new [1]", "OK"),
        ("MERGE K $.x.y 1", None),
        '{"n":1,"a":{},"o":{"a":[],"z":null,"p":{"r":[{"t":null}]}},"new":[1]}',
        ("MERGE none $ [1]", "OK"), ("GET none", b"[1]"),
    ],
    "delete": [
        ("DEL K $.x", 0), ("DEL none", 0), ("DEL K $.a[0,2,0]", 2), ("FORGET K $..n", 2),
        '{"s":"é","b":true,"a":[2.0],"o":{"a":[],"z":null}}', ("DEL K $..*", 4), "{}",
        ("DEL K", 1), ("GET K", None),
    ],
    "clear": [
        ("CLEAR K $.*", 3), '{"n":0,"s":"é","b":true,"a":[],"o":{}}', ("CLEAR K $.*", 0),
        ("CLEAR K", 1), "{}", ("CLEAR none", NO_KEY),
    ],
    "inspect": [
        ("TYPE K", b"object"), ("TYPE K .x", None), ("TYPE none $", None),
        ("TYPE K $.*", [b"integer", b"string", b"boolean", b"array", b"object"]),
        ("TYPE K $.o['n','z']", [b"number", b"null"]),
        ("STRLEN K $['s','n']", [2, None]), ("STRLEN none", None), ("STRLEN none $", NO_KEY),
        ("STRLEN K n", "WRONGTYPE wrong type of path value - expected string but found integer"),
        ("ARRLEN K $..a", [3, 0]), ("ARRLEN K a", 3),
        ("ARRLEN K n", "ERR Path '$.n' does not exist or not an array"),
        ("OBJLEN K", 5), ("OBJLEN K x", None), ("OBJLEN K $['o','a']", [3, None]),
        ("OBJKEYS K o", [b"n", b"a", b"z"]), ("OBJKEYS K $.n", [None]), ("OBJKEYS none", None),
        ("ARRINDEX K $..a 2.0", [1, -1]), ("ARRINDEX K a 2", -1), ("ARRINDEX K a 1 1", -1),
        ('ARRINDEX K a "x" 0 -1', -1), ('ARRINDEX K a "x" -1 0', 2),
        ("DEBUG MEMORY none", 0), ("DEBUG MEMORY K $.s", [8]),
    ],
    "scalars": [
        ("TOGGLE K $['b','n']", [0, None]), ("TOGGLE K b", b"true"),
        ("TOGGLE K n", "ERR Path '$.n' does not exist or not a bool"),
        ("NUMINCRBY K $.a[*] 2", b"[3,4.0,null]"), ("NUMMULTBY K o.n 2", b"5.0"),
        ("NUMINCRBY K $.x 1", b"[]"), ("NUMINCRBY none $ 1", NO_KEY),
        ("NUMINCRBY K n 9223372036854775807", b"9223372036854775808"),
        ("NUMMULTBY K $..n 2", "ERR numeric overflow"),
        ("NUMMULTBY K o.n 1e308", "ERR result is not a number"),
        ("NUMINCRBY K n true", "ERR bad input number"), ("NUMINCRBY K n -1", b"%d" % (2**63 - 1)),
        ('STRAPPEND K $.* "\\n"', [None, 3, None, None, None]), ('STRAPPEND K s "z"', 4),
        ("STRAPPEND K s 1",
         "WRONGTYPE wrong type of path value - expected string but found integer"),
        ('STRAPPEND K "z"', "ERR Path '$' does not exist or not a string"),
        '{"n":9223372036854775807,"s":"é\\nz","b":true,"a":[3,4.0,"x"],'
        '"o":{"n":5.0,"a":[],"z":null}}',
    ],
    "arrays": [
        ("ARRINSERT K $..a 1 0", "ERR index out of bounds"), DOC,
        ("ARRAPPEND K $..a [7] 8", [5, 2]), ("ARRINSERT K a -1 true false", 7),
        ("ARRINSERT K $['a','n'] 0 null", [8, None]),
        ("GET K a", b'[null,1,2.0,"x",[7],true,false,8]'),
        ("ARRPOP K a", b"8"), ("ARRPOP K a -99", b"null"), ("ARRPOP K $.a 99", [b"false"]),
        ("ARRTRIM K a 1 -2", 3), ("GET K a", b'[2.0,"x",[7]]'),
        ("ARRPOP K $..[?(@[0])]", [b"[7]", b"7", b"8", b"7"]),
        ("ARRTRIM K $..a 5 9", [0, 0]), ("ARRPOP K $.a", [None]), ("ARRAPPEND none $ 1", NO_KEY),
        ("ARRPOP K", "ERR Path '$' does not exist or not an array"),
    ],
}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3) as servers:
        for mode in ALL_MODES:
            assert servers[0].ask("KEYSPACE", "CREATE", mode, "MODE", mode) == "OK"
        servers.wait_metadata()
        for mode in ALL_MODES:
            servers.wait_writes(key=f"{mode}:ready")
        yield servers


@pytest.fixture
def c(one):
    with one[0].conn() as conn:
        assert conn("FLUSHALL") == "OK"
        yield conn


@pytest.mark.parametrize("mode", ALL_MODES)
@pytest.mark.parametrize("case", CASES)
def test_replies_are_those_of_redisjson(cluster, mode, case):
    keys = {word: f"{mode}:{{{case}}}{word}" for word in ("K", "none", "string")}
    with cluster[0].conn() as c:
        assert c.transaction(("JSON.SET", keys["K"], "$", DOC),
                             ("SET", keys["string"], "x")) == ["OK", "OK"]
        for row in CASES[case]:
            line, expected = ("GET K", row.encode()) if isinstance(row, str) else row
            command = [keys.get(word, word) for word in f"JSON.{line}".split()]
            reply = c.transaction(command) if mode == "primary" else [c(*command)]  # Never stale.
            assert (reply if isinstance(reply, Error) else reply[0]) == expected, line


def test_resp3_replies(one, c):
    assert c("JSON.SET", "k", "$", DOC) == "OK"
    with one[0].conn(3) as c3:
        assert c3("JSON.TYPE", "k") == [b"object"]
        assert c3("JSON.TYPE", "k", "$..n") == [[b"integer", b"number"]]
        assert c3("JSON.TYPE", "none") == [None]
        assert c3("JSON.NUMINCRBY", "k", "$.a[*]", 1) == [2, 3.0, None]
        assert c3("JSON.NUMMULTBY", "k", ".n", 4) == [4]
        assert c3("JSON.RESP", "k", ".o.n") == 2.5
        assert c3("JSON.GET", "k", "$.n") == b"[4]"


@pytest.mark.parametrize("mode", MODES)
def test_random_edits_match_a_model_on_replicas_and_in_the_feed(cluster, mode):
    rng = random.Random(mode)
    models = [Document(f"{mode}:random{i}".encode()) for i in range(2)]
    with cluster[0].conn() as c:
        early = Reader(c, mode)
        early.catch_up()
        for _ in range(8):
            steps = [rng.choice(models).random_write(rng) for _ in range(60)]
            assert c.pipeline([command for command, _ in steps]) == [reply for _, reply in steps]
            for model in models:
                assert c.transaction(("JSON.GET", model.key)) == [model.text]
        for reader in early, Reader(c, mode):
            reader.catch_up()
            for model in models:
                assert dumps(reader.model.contents()[model.key][2]) == model.text
    cluster.wait_equal_digests(mode)


def test_the_feed_reports_a_path_and_a_value(c):
    reader = Reader(c, "default")
    reader.catch_up()
    c.pipeline([("JSON.SET", "k", ".", '{"a b":[1,2,3]}'), ("JSON.SET", "k", "n", 1),
                ("JSON.NUMINCRBY", "k", "n", 2), ("JSON.ARRAPPEND", "k", "$.*", 4, 5),
                ("JSON.ARRTRIM", "k", "$.*", 3, 9), ("COPY", "k", "{k}2"), ("JSON.DEL", "k")])
    assert [[change.get(name) for name in ("op", "path", "value", "count") if name in change]
            for change in reader.catch_up()] == [
        ["json_set", "$", '{"a b":[1,2,3]}'], ["json_set", "$.n", "1"], ["json_set", "$.n", "3"],
        ["json_insert", '$["a b"][3]', "[4,5]"], ["json_remove", '$["a b"][0]', 3],
        ["json_set", "$", '{"a b":[4,5],"n":3}'], ["delete"]]


def test_a_large_document_survives_a_restart_and_a_snapshot_of_the_feed(make_cluster):
    cluster = make_cluster(1)
    value = {"z": "x" * 1_100_000, "items": [{"id": i, "b": [], "a": "é"} for i in range(1000)]}
    with cluster[0].conn() as c:
        assert c("JSON.SET", "k", "$", dumps(value)) == "OK"
        reader = Reader(c, "default")
        assert len(reader.catch_up()) > 4000  # The snapshot is a checkpoint, read node by node.
        assert dumps(reader.model.contents()[b"k"][2]) == dumps(value)
    cluster[0].kill9()
    cluster.restart(cluster[0])
    with cluster[0].conn() as c:
        assert c("JSON.STRAPPEND", "k", "z", '"y"') == 1_100_001
        assert c("JSON.GET", "k") == dumps({**value, "z": value["z"] + "y"})
        assert c("MEMORY", "USAGE", "k", "SAMPLES", 0) > 50_000


@pytest.mark.long
def test_a_rollback_file_has_the_path_of_each_lost_edit(make_cluster):
    cluster = with_primary(make_cluster(3, partitions=True))
    primary = cluster.wait_leader("p")
    other = cluster.others(primary)[0]
    assert primary.ask("JSON.SET", "p:k", "$", DOC) == "OK"
    cluster.wait_equal_digests("p")
    cluster.isolate(primary)
    with primary.conn() as c:
        assert c.pipeline([("JSON.SET", "p:k", "o.n", 1), ("JSON.ARRAPPEND", "p:k", "a", 4),
                           ("JSON.ARRTRIM", "p:k", "a", 2, 3)]) == ["OK", 4, 2]
    cluster.wait_leader("p", other, other_than=primary)
    cluster.wait_writes(other, "p:after")
    cluster.heal()
    wait_whole(cluster)

    def lines():
        return [json.loads(line) for file in pathlib.Path(primary.data, "rollback").glob("*.jsonl")
                for line in file.read_text().splitlines()]
    assert [(line["change"], line["path"], line.get("value", line.get("count")))
            for line in wait_until(lines)] == \
        [("put", "$.o.n", "1"), ("insert", "$.a[3]", "[4]"), ("remove", "$.a[0]", 2)]
    assert primary.ask("JSON.GET", "p:k") == DOC.encode()


def test_mode_paxos_limits_the_size_of_a_document(cluster):
    with cluster[0].conn() as c:
        assert c("JSON.SET", "paxos:large", "$", dumps([0] * 6000)) == "OK"
        assert "at most 10000 elements" in c("JSON.SET", "paxos:large", "$[0]", dumps([0] * 6000))
        assert c("JSON.GET", "paxos:large", "$[0]") == b"[0]"
        assert c("DEL", "paxos:large") == 1


def test_mget_mset_and_transactions_span_shards(cluster):
    a, b = "raft:span", "span"
    with cluster[1].conn() as c, cluster[2].conn() as other:
        assert c("JSON.MSET", a, "$", '{"n":1}', b, "$", '{"n":2}') == "OK"
        assert "nothing was applied" in c("JSON.MSET", a, "$.n", 5, b, "$.n", "{")
        assert "wrong number" in c("JSON.MSET", a, "$.n", 5, b, "$.n")
        assert c("JSON.MGET", a, "none", b, "$.n") == [b"[1]", None, b"[2]"]
        moves = ("JSON.NUMINCRBY", a, "n", -1), ("JSON.NUMINCRBY", b, "n", 1)
        assert c.transaction(*moves, ("JSON.MGET", a, b, "n")) == [b"0", b"3", [b"0", b"3"]]
        assert c("WATCH", a) == other("JSON.SET", a, "$.m", 1) == "OK"
        assert c.transaction(*moves) is None
        assert c("RENAME", a, b) == "OK"
        assert c("JSON.GET", b) == b'{"n":0,"m":1}'


def test_generic_commands_and_ttls(c):
    assert c("JSON.SET", "k", "$", DOC) == c("SET", "s", "x") == "OK"
    assert c("TYPE", "k") == "ReJSON-RL" and c("OBJECT", "ENCODING", "k") == b"raw"
    assert c("SCAN", 0, "TYPE", "ReJSON-RL", "COUNT", 1000)[1] == [b"k"]
    assert c("GET", "k") == c("HGET", "k", "n") == c("LLEN", "k") == WRONGTYPE
    assert c("COPY", "k", "{k}copy") == 1 and c("RENAME", "{k}copy", "{k}new") == "OK"
    assert c("EXPIRE", "k", 1000) == 1 and c("JSON.SET", "k", "$", "[]") == "OK"
    assert c("TTL", "k") > 0 and c("JSON.GET", "{k}new") == DOC.encode()
    assert c("PEXPIRE", "k", 1) == 1
    wait_until(lambda: c("JSON.GET", "k") is None)
    assert c("JSON.SET", "k", "$", 1, "NX") == "OK" and c("TTL", "k") == -1


def test_scripts_edit_documents(c):
    assert c("EVAL", """redis.call('JSON.SET', KEYS[1], '$', '{"a":[]}')
                        redis.call('JSON.ARRAPPEND', KEYS[1], '$.a', cjson.encode({n = 1}))
                        return {redis.pcall('JSON.SET', KEYS[1], '$.a[5]', 1).err,
                                redis.call('JSON.GET', KEYS[1])}""", 1, "k") == \
        [b"ERR array index out of range", b'{"a":[{"n":1}]}']
    assert "read-only" in c("EVAL_RO", "return redis.call('JSON.DEL', KEYS[1])", 1, "k")


def test_the_acl_category(one, c):
    assert b"json" in c("ACL", "CAT") and b"json.debug|memory" in c("ACL", "CAT", "json")
    assert c("ACL", "SETUSER", "reader", "on", ">p", "~k", "+@json", "-@write") == "OK"
    with one[0].conn(user="reader", password="p") as reader:
        assert reader("JSON.MGET", "k", "$") == [None]
        for command in ("JSON.MGET", "k", "other", "$"), ("JSON.SET", "k", "$", 1), ("GET", "k"):
            assert reader(*command).code == "NOPERM"
    assert c("ACL", "DELUSER", "reader") == 1


def test_keyspace_events_have_the_class_of_modules(one):
    rows = [("SET k $ " + DOC, "new json.set"), ("SET k $.x.y 1", ""), ("SET k $ {", ""),
            ("MSET k n 2", "json.mset"), ("MERGE k n 3", "json.merge"), ("DEL k x", ""),
            ("TOGGLE k b", "json.toggle"), ("NUMINCRBY k $..n 1", "json.numincrby"),
            ("ARRPOP k a", "json.arrpop"), ("FORGET k n", "json.del"), ("DEL k", "json.del")]
    results = events_of(one[0].port, [f"JSON.{line}".split() for line, _ in rows], "Ed$n")
    for (line, expected), (_, messages) in zip(rows, results):
        assert " ".join(channel.decode().split(":")[1] for channel, key in messages
                        if key != b"next") == expected, line


def test_an_edit_invalidates_a_tracked_document(one, c):
    assert c("JSON.SET", "k", "$", DOC) == "OK"
    with one[0].conn(3) as cached:
        assert cached("CLIENT", "TRACKING", "ON") == "OK"
        assert cached("JSON.GET", "k", "n") == b"1"
        assert c("JSON.ARRAPPEND", "k", "a", 1) == 4
        assert cached.read() == [b"invalidate", [b"k"]]


def test_documents_count_towards_maxmemory_and_are_evicted(one, c):
    assert c("KEYSPACE", "CREATE", "cache", *"MODE raft MAXMEMORY 1mb EVICT lru".split()) == "OK"
    one.wait_writes(key="cache:ready")
    text = json.dumps({f"m{i}": "v" * 500 for i in range(100)})
    for i in range(40):
        assert c("JSON.SET", f"cache:{i}", "$", text) == "OK"
    wait_until(lambda: 10 < len(c("KEYS", "cache:*")) < 24)
    c.pipeline([("JSON.CLEAR", key) for key in c("KEYS", "cache:*")])
    kept = len(c("KEYS", "cache:*"))
    for i in range(10):  # The cleared documents have left their space.
        assert c("JSON.SET", f"cache:new{i}", "$", text) == "OK"
    assert len(c("KEYS", "cache:*")) == kept + 10


def test_commands_of_other_modules_say_that_they_are_not_part_of_sennit(c):
    for name in "FT.SEARCH", "vsim", "TS.ADD":
        assert "not part of sennit" in c(name, "k")
