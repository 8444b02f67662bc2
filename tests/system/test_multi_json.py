# SPDX-License-Identifier: Apache-2.0
"""JSON documents that every server edits (MODE multi)."""
import json
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import ROOT, Cluster, run, wait_until
from retries import retry_unless
from sites import ARGS, alone, create, let_time_pass, meet, outlive_logs
from test_feed_multi import Follower
from test_logical_copy import change, during_the_copy, fill
from test_mode_change import set_mode
from test_multi_mirror import Copier
from wire import Error, table, text

CONFLICTS = {"crdt": (), "lww": (), "siblings": (), "merge": ("SCRIPT", "return values[1]")}
SERVER_ARGS = (*ARGS[:2], "--request-timeout", "30s")
CART = '[{"sku":"a","n":1},{"sku":"b","n":1}]'
DEEP, DEEPEST = '{"a":' * 127 + "0" + "}" * 127, "$" + ".a" * 127

# The columns of the guide's table: the document, the commands of A and B, the possible results,
# and the path in CONFLICTS, or None for any. Commands are separated by "; ". Those in lower case
# are not of JSON.
MORE_ROWS = [
    ('{"a":{"b":{"c":1}}}', "del", "SET $.a.b.d 2", ["null"], "$.a.b.d"),
    ('{"a":[{"b":[1]}]}', "DEL $.a", "ARRAPPEND $.a[0].b 2", ["{}"], "$.a[*].b[*]"),
    ('{"a":[{"n":0},{"n":1}]}', "DEL $.a", "SET $.a[1].n 2", ["{}"], "$.a[*].n"),
    ('[{"n":0},{"n":1},{}]', "ARRTRIM $ 2 2", "SET $[1].n 2", ["[{}]"], "$[*].n"),
    ("[0,1,2]", "ARRTRIM $ 2 2", "NUMINCRBY $[1] 5", ["[2]"], "$[*]"),
    ('[0,{"a":[0,1]}]', "DEL $[1].a", "SET $[1].a[1] 2", ["[0,{}]"], "$[1].a[*]"),
    ("[0,1]", "DEL $[1]", "SET $[1] 2", ["[0,2]"], "$[1]"),
    ('{"a":{"x":1}}', "CLEAR $", 'SET $.a["y.z"] {"n":[]}', ["{}"], '$.a["y.z"].n'),
    ('{"a":{"x":1}}', "SET $.a 5", "SET $.a.x 2", ['{"a":5}'], "$.a.x"),
    ("null", "del; SET $ [1]", 'del; SET $ {"a":1}', ['{"a":1}'], "$[*]"),
    ('{"a":1}', 'SET $.a "x"', "NUMINCRBY $.a 1", ['{"a":"x"}'], "$.a"),
    ('{"a":1}', "NUMINCRBY $.a 0.5", "NUMINCRBY $.a 2", ['{"a":3.5}'], ""),
    ('{"a":1}', "SET $.a 2", "SET $.a 2", ['{"a":2}'], ""),
    ('{"a":1,"b":1}', 'MERGE $ {"a":null}', 'MERGE $ {"c":2}', ['{"b":1,"c":2}'], ""),
    (CART, 'SET $ [{"sku":"b","n":1}]', "SET $[1].gift true",
     ['[{"sku":"b","n":1,"gift":true}]'], ""),
    (CART, 'SET $ [{"sku":"c","n":1}]', "SET $[0].gift true", ['[{"sku":"c","n":1}]'], "$[*].gift"),
    (CART, 'SET $[0] {"sku":"c"}', "SET $[0].gift true",
     ['[{"sku":"c"},{"sku":"b","n":1}]'], "$[*].gift"),
    ("[10,20]", "SET $ [10,30]", "NUMINCRBY $[1] 1", ["[10,30]"], "$[1]"),
    ("[1,2]", "SET $ [1,5]; NUMINCRBY $[1] 1", "SET $[0] 3", ["[3,6]"], ""),
    ("[1,2]", "SET $ [1,5]; SET $ [1,9]", "SET $ [1,9]", ["[1,9]"], None),
    ("[1,2,3]", "SET $ [9]; SET $ [7,8]", "SET $ [7,8]", ["[7,8]"], None),
    ('[{"n":1}]', 'SET $ [{"n":2}]', "ARRAPPEND $ 3", ['[{"n":2},3]'], ""),
    ('{"a":1}', 'del; SET $ {"a":2}', "DEL $.a", ['{"a":2}'], None),
    ('["mug","pen"]', 'SET $ ["mug","tea"]', 'SET $ ["mug","jam"]', ['["mug","jam"]'], "$[1]"),
    ("[1,2]", "SET $ [3,4]", "SET $ [5,6]", ["[5,6]"], "$"),
    ("[1,2]", "SET $ [0,1,[3],4]", "SET $ [0,1,[3],4]", ["[0,1,[3],4]"], ""),
    ("{}", 'del; SET $ {"p":[1,[2]]}', 'del; SET $ {"p":[1,[2]]}', ['{"p":[1,[2]]}'], None),
    ("{}", 'del; SET $ {"x":1}', 'del; SET $ {"y":2}', ['{"x":1,"y":2}'], None),
    ('{"u":"ann"}', 'del; SET $ {"u":"bob"}', "SET $.card 1", ['{"u":"bob"}'], "$.card"),
    ('{"a":[1]}', "DEL $.a; SET $.a []; DEL $.a; SET $.a [3]", "ARRAPPEND $.a 2", ['{"a":[3]}'],
     "$.a[*]"),
    ('{"v":1,"w":[1]}', "del", 'SET $ {"v":1,"w":[1],"x":0}; DEL $.x', ['{"v":1,"w":[1]}'], "$"),
    ('{"v":1}', "SET $.card 1; del", 'SET $ {"v":1}', ['{"v":1}'], "$"),
    ('{"v":1}', 'del; SET $ {"a":1}', 'SET $ {"v":2}', ['{"v":2}'], "$.a"),
    ('{"v":1}', "del", 'SET $ {"v":2} XX', ["null"], "$.v"),
    ('{"v":1}', "del", "CLEAR $", ["null"], ""),
    ("[0,0]", "ARRINSERT $ 1 1 2", "ARRINSERT $ 1 3 4", ["[0,1,2,3,4,0]", "[0,3,4,1,2,0]"], ""),
    (CART, 'SET $ [{"sku":"c","n":5},{"sku":"a","n":2},{"sku":"b","n":1}]',
     'SET $ [{"sku":"a","n":1},{"sku":"b","n":3},7]',
     ['[{"sku":"c","n":5},{"sku":"a","n":2},{"sku":"b","n":3},7]'], "$"),
    ("[1,2]", "ARRPOP $; SET $ [1,3]", "SET $ [1,3]", ["[1,3]"], None),
    ("[0]", "SET $ [0,1,2]", "SET $ [2,0]", ["[2,0,1]"], "$"),
    ("[0]", "SET $ [0,1,1]", "SET $ [1,1,1,0]", ["[1,1,1,0]"], "$"),
    ("[0]", 'SET $ [0,{"n":1}]; SET $[1].x 2', 'SET $ [{"n":1},0]', ['[{"n":1},0]'], "$[*].x"),
    ("{}", "SET $.a [1,2,3]", "SET $.a [1,2]", ['{"a":[1,2,3]}'], ""),
    ('{"a":{"x":1}}', 'SET $.a {"x":2}', "SET $.a null", ['{"a":null}'], "$.a.x"),
    ('{"a":{"x":1,"y":1},"b":0}', 'SET $.a {"x":2,"y":1}', "DEL $.a",
     ['{"a":{"x":2,"y":1},"b":0}'], "$.a"),
    ('{"a":{"x":[1,2]}}', "SET $.a null", 'SET $.a {"x":[1,2],"y":0}; ARRINSERT $.a.x 1 7; '
     "ARRAPPEND $.a.x 8 9; DEL $.a.x[0]; DEL $.a.y; SET $.a.x[1] []; ARRAPPEND $.a.x[1] 0",
     ['{"a":{"x":[7,[0],8,9]}}'], "$.a"),
    ('{"a":{"x":1}}', "DEL $.a", 'SET $.a {"x":2}; SET $ {"a":{"x":3}}', ['{"a":{"x":3}}'], "$.a"),
    ("[1,2]", "ARRINSERT $ 1 7 8", "SET $[1] 9", ["[1,7,8,9]"], ""),
    ('{"a":1}', "expire 5000", "SET $.b 2", ['{"a":1,"b":2}'], ""),
    ('{"a":1}', "del", "expire 5000", ["null"], ""),
    (DEEP, f"SET {DEEPEST} []", f"SET {DEEPEST} [2]", [DEEP.replace("0", "[2]")], ""),
    ("null", "del; hset f v", "del; SET $ [1]", ["[1]"], "$"),
]
INCREMENTS_WITHOUT_CRDT = ('{"a":0}', "NUMINCRBY $.a 1", "NUMINCRBY $.a 2", ['{"a":2}'], "$.a")


def rows_of_guide():
    with open(f"{ROOT}/docs/guides/json.md") as page:
        lines = page.read().split("| Concurrent edits |")[1].split("\n\n")[0].splitlines()[2:]
    cells = [[cell.strip(" `") for cell in line.split("|")[2:-1]] for line in lines]
    assert len(cells) >= 12
    return [(start, a, b, result.split("` or `"), path) for start, a, b, result, path in cells]


def edit(c, key, commands):
    for name, *args in map(str.split, commands.split("; ")):
        reply = c(name if name.islower() else f"JSON.{name}", key, *args)
        assert not isinstance(reply, Error), (key, commands, reply)


def document(c, key):
    reply = c("JSON.GET", key)
    retry_unless(not isinstance(reply, Error), (key, reply))
    return text(reply or b"null")


def conflicts(server, keyspace):
    return [table(entry) for entry in server.ask("CONFLICTS", keyspace, "COUNT", 128)]


def conflict_paths(servers, key):
    return {text(entry["path"]) for server in servers
            for entry in conflicts(server, key.split(":")[0])
            if text(entry["key"]) == key and "path" in entry}


@pytest.fixture(scope="module")
def three():
    with Cluster(3, args=SERVER_ARGS, partitions=True) as cluster:
        for name, script in CONFLICTS.items():
            create(cluster, name, "CONFLICT", name, *script)
        create(cluster, "strict", "STRICT", "yes")
        create(cluster, "whole", "DOCUMENTS", "whole")
        yield cluster


def edit_apart(cluster, keyspaces):
    """Runs each row in each keyspace while the servers are partitioned."""
    rows = {f"{keyspace}:{i}": row for keyspace in keyspaces
            for i, row in enumerate(rows_of_guide() + MORE_ROWS)
            if keyspace in ("crdt", "strict") or "NUMINCRBY" not in row[2]}
    rows.update({f"{keyspace}:sum": INCREMENTS_WITHOUT_CRDT for keyspace in keyspaces
                 if keyspace in ("lww", "siblings", "merge")})
    with cluster[0].conn() as a, cluster[1].conn() as b:
        for key, row in rows.items():
            edit(a, key, f"SET $ {row[0]}")
        meet(cluster, keyspaces)
        alone(cluster)
        for column, c in (1, a), (2, b):
            for key, row in rows.items():
                edit(c, key, row[column])
            let_time_pass(cluster)
    return rows


@pytest.mark.parametrize("by", ["logs", pytest.param("states", marks=pytest.mark.long)])
def test_the_table_of_concurrent_edits(three, make_cluster, tmp_path, by):
    cluster, keyspaces = three, [*CONFLICTS, "strict"]
    if by == "states":
        cluster, keyspaces = make_cluster(3, args=SERVER_ARGS, partitions=True), ["crdt", "lww"]
        for name in keyspaces:
            create(cluster, name, "CONFLICT", name)
    rows = edit_apart(cluster, keyspaces)
    cluster[1].kill9()
    cluster.restart(cluster[1])
    if by == "states":
        outlive_logs(cluster, keyspaces)
    cluster.heal()
    meet(cluster, keyspaces, 90)
    assert by == "logs" or int(cluster[2].info()["snapshots_installed"]) > 0
    conns = [server.conn() for server in cluster]
    merged = {key: document(conns[0], key) for key in rows}
    for key, (*_, results, path) in rows.items():
        assert merged[key] in results, (key, rows[key])
        assert [document(c, key) for c in conns] == [merged[key]] * 3, key
        assert conns[2]("EXISTS", key) == (results != ["null"]), key
    for key, (*_, path) in rows.items():
        if path:
            wait_until(lambda: path in conflict_paths(cluster, key), what=f"{key} {path}")
    for key, (*_, path) in rows.items():
        assert path != "" or not conflict_paths(cluster, key), key
        assert document(conns[1], key) == merged[key], key
    cluster.wait_equal_digests("lww")
    wait_until(lambda: all(int(server.info()["tombstones"]) == 0 for server in cluster))

    copy = make_cluster(1)[0]
    for verb, server in ("backup", cluster[0]), ("restore", copy):
        done = run(verb, tmp_path / "backup", "--server", f"127.0.0.1:{server.port}")
        assert done.returncode == 0, done.stderr
    assert {key: document(copy.ask, key) for key in rows} == merged


def test_concurrent_values_stay_available(three):
    a, b, c = (server.conn() for server in three)
    for keyspace in CONFLICTS:
        edit(a, f"{keyspace}:v", 'SET $ {"a":{"n":0},"b":0}')
    meet(three, list(CONFLICTS))
    alone(three)
    for conn, value in (a, "1"), (b, '"two"'), (c, "3"):
        for keyspace in CONFLICTS:
            edit(conn, f"{keyspace}:v", f"SET $.a.n {value}")
        let_time_pass(three)
    three.heal()
    three.wait_ready()
    meet(three, list(CONFLICTS))
    lost = next(entry for entry in conflicts(three[0], "lww") if entry["key"] == b"lww:v")
    assert (lost["path"], lost["kept"][1]) == (b"$.a.n", b"3")
    assert [value for _, value in lost["other-values"]] == [b'"two"', b"1"]
    assert a("VGET", "lww:v", "$.a.n")[1] == [b"3"]
    for key in "siblings:v", "merge:v":
        edit(a, key, 'SET $ {"a":{"n":3},"b":1}')
        context, values = a("VGET", key, "$.a.n")
        assert values == [b"1", b'"two"', b"3"]
        assert a("VSET", key, "", 4, "$.a.n") == "OK" == b("VSET", key, context, 5, "$.a.n")
        wait_until(lambda: sorted(c("VGET", key, "$.a.n")[1]) == [b"4", b"5"])
        edit(c, key, f"SET $.a.n {json.loads(document(c, key))['a']['n']}")
        assert len(c("VGET", key, "$.a.n")[1]) == 1
        for refused in (("VGET", key, "$.a"), ("VGET", key, "$..*"), ("VGET", key, "$.none"),
                        ("VGET", key), ("VSET", key, "", "[]", "$.b"), ("VGET", key, "$["),
                        ("VSET", key, "", "x", "$.b"), ("VSET", key, "00", 1, "$.b")):
            assert isinstance(a(*refused), Error), refused


def add_values(server, key, path, *values):
    assert [server.ask("VSET", key, "", value, path) for value in values] == ["OK"] * len(values)


def values_at(server, key, path):
    return [json.loads(value) for value in server.ask("VGET", key, path)[1]]


@pytest.mark.parametrize("conflict,servers", [("siblings", 1)] + [
    pytest.param(name, 3, marks=pytest.mark.long) for name in ("siblings", "merge", "crdt")])
def test_a_resharding_keeps_concurrent_values(make_cluster, conflict, servers):
    cluster, large = make_cluster(servers), "x" * (2 << 20)
    server = cluster[0]
    create(cluster, "app", "CONFLICT", conflict, *CONFLICTS[conflict], "SHARDS", 1)
    fill(server)
    keys = [f"app:{i}" for i in range(8)]
    for key in keys:
        edit(server.ask, key, 'SET $ {"a":[0,1],"late":0,"resolved":0}; expire 5000')
        add_values(server, key, "$.a[1]", '"two"', 3)
        add_values(server, key, "$.resolved", 1)
    edit(server.ask, "app:root", "SET $ 1")
    add_values(server, "app:root", "$", 2)
    with during_the_copy(cluster, "SHARDS", 3) as result:
        for key in keys:
            add_values(server, key, "$.late", 1)
            edit(server.ask, key, "SET $.resolved 1")
        add_values(server, "app:root", "$", json.dumps(large), "null")
    assert result == ["OK"]
    change(cluster, "SHARDS", 2)
    for server in cluster:
        assert values_at(server, "app:root", "$") == [1, 2, large, None]
        for key in keys:
            assert document(server.ask, key) == '{"a":[0,3],"late":1,"resolved":1}'
            assert [values_at(server, key, path) for path in ("$.a[1]", "$.late", "$.resolved")] \
                == [[1, "two", 3], [0, 1], [1]]
            assert server.ask("TTL", key) > 0
    context, _ = server.ask("VGET", "app:0", "$.a[1]")
    assert server.ask("VSET", "app:0", context, 4, "$.a[1]") == "OK"
    assert values_at(server, "app:0", "$.a[1]") == [4]


@pytest.mark.parametrize("mode", ["raft", pytest.param("paxos", marks=pytest.mark.long)])
def test_concurrent_values_cancel_a_copy_that_would_drop_them(make_cluster, mode):
    cluster = make_cluster(1)
    server = cluster[0]
    create(cluster, "app", "CONFLICT", "siblings", "SHARDS", 1)
    fill(server)
    edit(server.ask, "app:cart", 'SET $ {"n":1}')
    with during_the_copy(cluster, "MODE", mode) as result:
        add_values(server, "app:cart", "$.n", 2)
    assert "SIBLINGS" in result[0] and "key 'app:cart'" in server.log_text()
    assert values_at(server, "app:cart", "$.n") == [1, 2]
    change(cluster, "MODE", mode, "SIBLINGS", "latest")
    assert document(server.ask, "app:cart") == '{"n":2}'


def test_refusals(three):
    with three[0].conn(timeout=60) as c:
        assert c("JSON.SET", "strict:nx", "$", "{}", "NX").code == "MODE"
        edit(c, "crdt:huge", "SET $ []")
        assert c("JSON.ARRAPPEND", "crdt:huge", "$", 1, json.dumps("x" * (8 << 20))).code == "MODE"
        assert c("JSON.SET", "huge", "$", json.dumps(["x" * (8 << 20)])) == "OK"
        assert c("RESTORE", "crdt:huge", 0, c("DUMP", "huge"), "REPLACE").code == "MODE"
        assert document(c, "crdt:huge") == "[]" and c("DEL", "huge") == 1


def random_value(r, depth=2):
    if depth == 0 or r.random() < 0.3:
        return r.choice([r.randrange(5), 1.5, "s" * r.choice([0, 3, 1500]), None, True])
    values = [random_value(r, depth - 1) for _ in range(r.randrange(5))]
    return values if r.random() < 0.5 else dict(zip(r.sample(["a", "b", "c", ""], 4), values))


def random_command(r, keys):
    key, other = r.sample(keys, 2)
    path = "$" + "".join(r.choices([".a", ".b", "[0]", "[-1]", "[*]"], k=r.randrange(3)))
    value, second = (json.dumps(random_value(r)) for _ in range(2))
    if r.random() < 0.05:
        return r.choice([["DEL", key], ["RENAME", key, other], ["COPY", key, other, "REPLACE"],
                         ["EXPIREAT", key, 2**32], ["PERSIST", key]])
    name, *args = r.choice(
        [["SET", value]] * 4 + [["MERGE", value], ["DEL"], ["CLEAR"], ["TOGGLE"], ["ARRPOP"],
                                ["NUMINCRBY", r.choice([1, 0, 0.25, "0.0"])], ["NUMMULTBY", 2],
                                ["STRAPPEND", '"t"'], ["ARRAPPEND", value, second],
                                ["ARRINSERT", r.randrange(2), value], ["ARRTRIM", 1, 2]])
    return [f"JSON.{name}", key, path, *args]


def sorted_document(reply):
    return json.dumps(json.loads(reply or "null"), sort_keys=True)


@pytest.mark.parametrize("conflict,count", [("crdt", 1000), ("lww", 500), ("whole", 500)] + [
    pytest.param(name, 10_000, marks=pytest.mark.long) for name in CONFLICTS])
def test_one_writer_gets_the_documents_of_mode_raft(three, conflict, count):
    with three[0].conn(timeout=60) as c:
        results = []
        for prefix in f"{{raft{conflict}{count}}}", f"{conflict}:{{{count}}}":
            r = random.Random(count)
            commands = [random_command(r, [prefix + "x", prefix + "y"]) for _ in range(count)]
            lines = [line for command in commands for line in (command, ("JSON.GET", command[1]))]
            results.append([sorted_document(reply) for at in range(0, len(lines), 200)
                            for reply in c.pipeline(lines[at:at + 200])[1::2]])
    for command, raft, multi in zip(commands, *results):
        assert multi == raft, command


def edit_randomly_apart(cluster, conns, keys, r):
    alone(cluster)
    for c in conns:
        c.pipeline([random_command(r, keys) for _ in range(80)])
    cluster.heal()
    cluster.wait_ready()


@pytest.mark.parametrize("rounds", [2, pytest.param(20, marks=pytest.mark.long)])
def test_a_mirror_and_the_feed_follow_concurrent_edits(three, rounds):
    copier, r, keys = Copier(three, 1, "crdt"), random.Random(rounds), ["x", "y", "z"]
    source, mirror = copier.source.conns, copier.mirror.conns
    create(three, f"fed{rounds}")
    follower, conns = Follower(three[0], f"fed{rounds}"), [server.conn() for server in three]
    try:
        for n in range(rounds):
            edit_randomly_apart(three, source, keys, r)

            def is_equal():
                copier.copy(n % 3)
                return all(document(c, key) == document(source[n % 3], key)
                           for c in source + mirror for key in keys)
            wait_until(is_equal)
            edit_randomly_apart(three, conns, [f"fed{rounds}:{key}" for key in keys], r)
            follower.catch_up(three[n % 3])
            meet(three, [f"fed{rounds}"])
            follower.check(three[n % 3])
        Follower(three[2], f"fed{rounds}").check(three[2])
    finally:
        three.heal()
        three.wait_ready()
        copier.close()


def test_the_feed_reports_a_path_and_a_value(three):
    create(three, "paths")
    edit(three[0].ask, "paths:k", f'SET $ {{"items":{CART}}}')
    follower = Follower(three[0], "paths")
    follower.check(three[0])
    for command, path, value in (("NUMINCRBY $.items[1].n 2", "$.items[1].n", "3"),
                                 ("SET $.a [1]", "$.a", "[1]"), ("DEL $.a", "$.a", None)):
        edit(three[0].ask, "paths:k", command)
        assert [(c["path"], c.get("value")) for c in follower.changes(three[0])] == [(path, value)]


def large_document(n):
    return {"rows": [{"id": i, "tags": [str(i)], "text": "x" * (i % 40)} for i in range(n)]}


@pytest.mark.long
def test_the_feed_follows_a_restore_in_parts(make_cluster, tmp_path):
    source, target = make_cluster(1), make_cluster(1)
    for cluster in source, target:
        create(cluster, "app")
    assert source[0].ask("JSON.SET", "app:k", "$", json.dumps(large_document(3000))) == "OK"
    done = run("backup", tmp_path / "backup", "--server", f"127.0.0.1:{source[0].port}")
    assert done.returncode == 0, done.stderr
    live, late = Follower(target[0], "app"), Follower(target[0], "app")
    for follower in live, late:
        follower.check(target[0])
    with ThreadPoolExecutor(1) as pool:
        restore = pool.submit(run, "restore", tmp_path / "backup", "--overwrite",
                              "--server", f"127.0.0.1:{target[0].port}")
        while not restore.done():
            live.read(target[0], block=10)
    assert restore.result().returncode == 0, restore.result().stderr
    assert json.loads(document(target[0].ask, "app:k")) == large_document(3000)
    for follower in live, late:
        follower.check(target[0])


@pytest.mark.long
@pytest.mark.parametrize("how", ["del", "unlink", "DEL $", "script"])
def test_a_large_document_is_deleted_while_another_server_edits_it(three, how):
    key, (a, b, c) = f"crdt:large {how}", (server.conn(timeout=120) for server in three)
    assert a("JSON.SET", key, "$", json.dumps(large_document(2000))) == "OK"
    meet(three, ["crdt"])
    assert json.loads(document(c, key)) == large_document(2000)
    alone(three)
    edit(b, key, "SET $.rows[7].id 99")
    if how == "script":  # A script runs without a pause, so it cannot remove each node.
        assert a("EVAL", "return redis.call('DEL', KEYS[1])", 1, key) == 1
    else:
        edit(a, key, how)
    three.heal()
    meet(three, ["crdt"])
    assert [conn("EXISTS", key) for conn in (a, b, c)] == [0, 0, 0]
    path = "$..id" if how == "script" else "$.rows[*].id"
    wait_until(lambda: conflict_paths(three, key), 60)
    assert conflict_paths(three, key) == {path}
    wait_until(lambda: all(int(server.info()["tombstones"]) == 0 for server in three), 60)


@pytest.mark.long
def test_the_delete_of_a_large_document_reports_earlier_lost_edits(three):
    key, (a, b) = "crdt:earlier", (server.conn(timeout=120) for server in three.servers[:2])
    assert a("JSON.SET", key, "$", json.dumps({**large_document(1000), "o": {"n": 1}})) == "OK"
    meet(three, ["crdt"])
    alone(three)
    edit(a, key, "DEL $.o")
    edit(b, key, "SET $.o.n 2; SET $.arrived 1")
    three.heal()
    three.isolate(three[2])  # The lost edit stays until this server has the first delete.
    wait_until(lambda: a("JSON.GET", key, "$.arrived") == b"[1]")
    edit(a, key, "del")
    three.heal()
    meet(three, ["crdt"])
    wait_until(lambda: conflict_paths(three, key) == {"$.o.n"}, 60)


@pytest.mark.long
def test_reshardings_and_changes_of_mode(three):
    create(three, "moved")
    keys = [*edit_apart(three, ["moved"]), "moved:large"]
    three.heal()
    three.wait_ready()
    with three[0].conn(timeout=120) as c:
        assert c("JSON.SET", "moved:large", "$", json.dumps(large_document(3000))) == "OK"
    meet(three, ["moved"])
    before = {key: document(three[0].ask, key) for key in keys}
    for mode, shards in ("multi", 2), ("raft", 1), ("multi", 1):
        set_mode(three, "moved", mode, "SHARDS", shards)
        assert {key: document(three[1].ask, key) for key in keys} == before, mode
        edit(three[1].ask, "moved:large", "ARRINSERT $.rows 1 7; ARRAPPEND $.rows 8")
        rows = json.loads(before["moved:large"])["rows"]
        before["moved:large"] = document(three[1].ask, "moved:large")
        assert json.loads(before["moved:large"])["rows"] == [rows[0], 7, *rows[1:], 8]


@pytest.mark.long
def test_edits_during_changes_of_mode(three):
    """The destination gets edits from MODE raft, and tree elements from MODE multi."""
    r = random.Random(1)
    assert three[0].ask("KEYSPACE", "CREATE", "busy", "MODE", "raft") == "OK"
    with three[0].conn(timeout=60) as c, ThreadPoolExecutor(1) as pool:
        assert c("JSON.SET", "busy:ballast", "$", json.dumps(large_document(3000))) == "OK"
        for mode in "multi", "raft":
            changing, keys = pool.submit(set_mode, three, "busy", mode), [str(i) for i in range(8)]
            while not changing.done():
                name, key, *args = random_command(r, keys)
                if name.startswith("JSON."):
                    reply = c(name, f"busy:{key}", *args)
                    expected = c(name, f"control{key}", *args)
                    assert isinstance(reply, Error) == isinstance(expected, Error), reply
            changing.result()
            for key in keys:
                assert sorted_document(document(c, f"busy:{key}")) == \
                    sorted_document(document(c, f"control{key}")), (mode, key)


def test_the_size_of_an_array_follows_its_contents(three):
    r, pairs, numbers = random.Random(1), [0, 0], list(range(10))
    commands = [("JSON.SET", "crdt:pairs", "$", "[0,0]")]
    for i in range(1, 2000):
        pairs[i:i] = [i, -i]
        numbers.insert(5, 10 + i)
        numbers.pop(r.choice([0, -1]))
        commands += [("JSON.ARRINSERT", "crdt:pairs", "$", i, i, -i),
                     ("JSON.SET", "crdt:ten", "$", json.dumps(numbers))]
    with three[0].conn(timeout=60) as c:
        for at in range(0, len(commands), 500):
            c.pipeline(commands[at:at + 500])
        for key, expected in ("crdt:pairs", pairs), ("crdt:ten", numbers):
            assert json.loads(document(c, key)) == expected
            wait_until(lambda: c("MEMORY", "USAGE", key) < 100 * len(document(c, key)), what=key)


def test_concurrent_inserts_into_a_nested_pair_stay_together(three):
    a, b = three[0].conn(), three[1].conn()
    edit(a, "crdt:nested", "SET $ [0,0]; ARRINSERT $ 1 1 1")
    meet(three, ["crdt"])
    alone(three)
    edit(a, "crdt:nested", "ARRINSERT $ 2 2 3")
    edit(b, "crdt:nested", "ARRINSERT $ 2 4 5")
    three.heal()
    three.wait_ready()
    meet(three, ["crdt"])
    assert document(b, "crdt:nested") in ("[0,1,2,3,4,5,1,0]", "[0,1,4,5,2,3,1,0]")


@pytest.mark.parametrize("how", ["script", "expiry"])
def test_a_removal_without_headers_separates_the_next_document(three, how):
    key, (a, b) = f"crdt:after {how}", (server.conn(timeout=60) for server in three.servers[:2])
    assert a("JSON.SET", key, "$", json.dumps(large_document(500))) == "OK"
    meet(three, ["crdt"])
    alone(three)
    edit(b, key, "SET $.card 1")
    if how == "script":
        assert a("EVAL", "return redis.call('DEL', KEYS[1])", 1, key) == 1
    else:
        edit(a, key, "pexpire 1")
        wait_until(lambda: a("EXISTS", key) == 0)
    edit(a, key, 'SET $ {"user":"bob"}')
    three.heal()
    three.wait_ready()
    meet(three, ["crdt"])
    assert [document(c, key) for c in (a, b)] == ['{"user":"bob"}'] * 2


def test_two_renames_do_not_double_an_element(three):
    a, b = three[0].conn(), three[1].conn()
    edit(a, "crdt:{r}old", "SET $ [1,2]")
    meet(three, ["crdt"])
    alone(three)
    edit(a, "crdt:{r}old", "rename crdt:{r}new")
    edit(b, "crdt:{r}old", "ARRAPPEND $ 3; rename crdt:{r}new")
    three.heal()
    three.wait_ready()
    meet(three, ["crdt"])
    assert document(a, "crdt:{r}new") == "[1,2,3]"


@pytest.mark.parametrize("string_bytes", [10_000, 3 << 20])
def test_a_large_edited_document_wins_over_a_delete(three, string_bytes):
    key, (a, b) = f"crdt:saved {string_bytes}", (s.conn(timeout=120) for s in three.servers[:2])
    saved = {"texts": [letter * string_bytes for letter in "abc"], **large_document(3)}
    assert a("JSON.SET", key, "$", json.dumps(saved)) == "OK"
    meet(three, ["crdt"], 90)
    alone(three)
    edit(a, key, "del")
    assert b("JSON.SET", key, "$", json.dumps({**saved, "new": 1})) == "OK"
    edit(b, key, "DEL $.rows[0]; SET $.rows[1].id 9; ARRINSERT $.texts 1 0; NUMINCRBY $.new 1")
    expected = document(b, key)
    three.heal()
    three.wait_ready()
    meet(three, ["crdt"], 90)
    assert all(document(c, key) == expected for c in (a, b))
    assert "$" in conflict_paths(three, key) and a("DEL", key) == 1


@pytest.mark.parametrize("rounds", [1, pytest.param(10, marks=pytest.mark.long)])
def test_a_saved_document_keeps_its_later_edits(three, rounds):
    r, (a, b) = random.Random(rounds), (server.conn() for server in three.servers[:2])
    start = '{"a":[[1,2],{"a":[3],"b":"s"},4],"b":{"a":[5,6],"b":{}}}'
    for n in range(rounds):
        keys = [f"lww:{{e}}{rounds}.{n}.{i}" for i in range(30)]
        for key in keys:
            edit(a, key, f"SET $ {start}")
        meet(three, ["lww"])
        alone(three)
        for key in keys:
            edit(a, key, "del")
        let_time_pass(three)
        for key in keys:
            edit(b, key, f"SET $ {start}")
        commands = [random_command(r, keys) for _ in range(600)]
        b.pipeline([line for line in commands if line[0].startswith("JSON.") and line[2] != "$"])
        expected = [sorted_document(document(b, key)) for key in keys]
        three.heal()
        three.wait_ready()
        meet(three, ["lww"])
        assert [sorted_document(document(a, key)) for key in keys] == expected


def test_conflicts_shows_an_array_before_and_after_the_merge(three):
    a, b = three[0].conn(), three[1].conn()
    edit(a, "crdt:point", 'SET $ {"p":[10,20]}')
    meet(three, ["crdt"])
    alone(three)
    edit(a, "crdt:point", 'SET $ {"p":[20,30]}')
    edit(b, "crdt:point", 'SET $ {"p":[10,25]}')
    three.heal()
    three.wait_ready()
    meet(three, ["crdt"])
    for server, own in (three[0], b"[20,30]"), (three[1], b"[10,25]"):
        [entry] = wait_until(lambda: [entry for entry in conflicts(server, "crdt")
                                      if entry["key"] == b"crdt:point"])
        assert (entry["path"], entry["kept"]) == (b"$.p", [None, b"[25,30]"])
        assert [value for _, value in entry["other-values"]] == [own]


def test_conflicts_shows_equal_updates_and_the_contents_of_containers(three):
    a, b = three[0].conn(), three[1].conn()
    for key in "lww:update", "lww:contents":
        edit(a, key, 'SET $ {"n":1}')
    meet(three, ["lww"])
    alone(three)
    edit(a, "lww:update", "NUMINCRBY $.n 1")
    edit(a, "lww:contents", "SET $.a [1,[2]]")
    let_time_pass(three)
    edit(b, "lww:update", "NUMINCRBY $.n 1")
    edit(b, "lww:contents", 'SET $.a {"x":{"y":3}}')
    three.heal()
    three.wait_ready()
    meet(three, ["lww"])
    first, second = (server.name.encode() for server in three[:2])
    for server in three[:2]:
        for expected in ((b"lww:update", b"$.n", [second, b"2"], [[first, b"2"]]),
                         (b"lww:contents", b"$.a", [second, b'{"x":{"y":3}}'],
                          [[first, b"[1,[2]]"]])):
            wait_until(lambda: expected in [
                (entry["key"], entry.get("path"), entry["kept"], entry["other-values"])
                for entry in conflicts(server, "lww")])


def test_conflicts_shows_a_saved_document_without_the_deleted_edits(three):
    key = "crdt:saved"
    edit(three[0].ask, key, 'SET $ {"n":1}')
    meet(three, ["crdt"])
    alone(three)
    edit(three[0].ask, key, "SET $.secret 1; NUMINCRBY $.n 7; del")
    edit(three[1].ask, key, 'SET $ {"n":1,"w":1}')
    three.heal()
    three.wait_ready()
    meet(three, ["crdt"])
    for server in three[:2]:
        wait_until(lambda: {entry["kept"][1] for entry in conflicts(server, "crdt")
                            if entry["key"] == key.encode() and entry["path"] == b"$"}
                   == {b'{"n":1,"w":1}'})


def data_size(server, keyspace):
    return table(server.ask("KEYSPACE", "INFO", keyspace))["data_size"]


def test_metadata_is_removed_and_documents_expire_and_are_evicted(three):
    create(three, "small", "MAXMEMORY", 60_000, "EVICT", "random")
    with three[0].conn(timeout=60) as c:
        edit(c, "small:k", f'SET $ {{"items":{CART}}}')
        before = wait_until(lambda: data_size(three[0], "small"))
        for _ in range(30):
            edit(c, "small:k", 'ARRAPPEND $.items {"sku":"c","n":1}; NUMINCRBY $.items[0].n 1; '
                               "ARRPOP $.items 0")
        edit(c, "small:brief", "SET $ [[1],[2]]; pexpire 1")
        wait_until(lambda: all(data_size(server, "small") < 1.3 * before for server in three))
        assert c("EXISTS", "small:brief") == 0 and conflicts(three[0], "small") == []
        whole = json.dumps(large_document(10), separators=(",", ":"))
        for i in range(60):
            assert c("JSON.SET", f"small:{i}", "$", whole) == "OK"
    wait_until(lambda: data_size(three[0], "small") <= 60_000)
    meet(three, ["small"])
    assert {document(three[2].ask, f"small:{i}") for i in range(60)} == {whole, "null"}
