# SPDX-License-Identifier: Apache-2.0
"""FUNCTION and FCALL: answered as Redis answers them, at every server, and kept by the cluster."""
import subprocess

import pytest

from cluster import SENNIT, wait_until
from wire import Conn, Error, table


def library(code, name="lib"):
    return f"#!lua name={name}\n{code}"


def function(body, name="f", more=""):
    return (f"redis.register_function{{function_name = '{name}', {more} "
            f"callback = function(keys, args) {body} end}}\n")


def load(code, name="lib"):
    return ["FUNCTION", "LOAD", "REPLACE", library(code, name)]


def constant(value, name="f"):
    """A library of that name, whose one function has it too."""
    return load(function(f"return {value}", name, "flags = {'no-writes'},"), name)


ONE = function("return 1")
BAD_HEADS = ["", "#!", "#!lua", "#!lua name=", "#!lua name=a-b", "#!js name=a", "#!lua name=a x=1",
             "#!lua name=a name=b", " #!lua name=a"]
BAD_CODE = [
    "", "no Lua", "error('x')", "x = 1", "return x", "redis.call('PING')", "math.random()",
    "redis.x = 1", ONE + ONE,
    *(f"local f = function() end redis.register_function({args})" for args in (
        "", "'f'", "'f', 1", "f, f", "'f', f, 1", "'', f", "'a b', f", "{}", "{callback = f}",
        "{function_name = 'f'}", "{function_name = f}", "{callback = 1}", "{description = f}",
        "{flags = 1}", "{flags = {'x'}}", "{flags = {f}}", "{other = 1}", "{1}", "{[f] = 1}"))]
BODIES = [
    "return {keys, args}", "return redis.call('HINCRBY', keys[1], args[1], 2)", "return KEYS",
    "x = 1", "error('broken')", "return redis.call('GET', keys[1])",
    "return redis.call('FCALL', 'f', 0)", "return redis.call('FUNCTION', 'LIST')",
    "redis.register_function('g', function() end)",
    "return cjson.encode(cmsgpack.unpack(struct.pack('BB', 0x91, math.max(1, 2))))",
    "redis.setresp(3) return redis.call('HGETALL', keys[1])"]
CALLS = [
    *(["FUNCTION", "LOAD", f"{head}\n{ONE}"] for head in BAD_HEADS),
    *(load(code) for code in BAD_CODE),
    ["FUNCTION", "LOAD", "#!lua name=a"], ["FUNCTION", "LOAD", "X", library(ONE)],
    ["FUNCTION", "LIST"], ["FCALL", "f", 0], ["FCALL", "f", "x"],
    *(call for body in BODIES for call in (load(function(body)), ["FCALL", "F", 1, "h", "a"])),
    ["FUNCTION", "LOAD", f'#!LUA  NAME="lib"\r\n{ONE}'], load(ONE, "other"),
    ["FCALL", "f", "x"], ["FCALL", "f", -1], ["FCALL", "f", 2, "a"], ["FCALL_RO", "f", 0],
    ["FUNCTION", "LIST"], ["FUNCTION", "STATS"], ["FUNCTION", "KILL"],
    load("local t = {7} redis.log(redis.LOG_DEBUG, 'x') "
         "redis.register_function('f', function() return t end)"),
    ["MULTI"], ["SET", "a", 1], ["FCALL", "f", 1, "a"], ["FCALL", "g", 0], ["EXEC"],
    load(function("return redis.call(args[1], keys[1])",
                  more="description = 'reads', flags = {'allow-stale', 'NO-writes'},")),
    *([call, "f", 1, "a", what] for call in ("FCALL", "FCALL_RO") for what in ("GET", "DEL")),
    *(["FUNCTION", "LIST", *more.split()] for more in (
        "WITHCODE", "LIBRARYNAME L*", "LIBRARYNAME x WITHCODE", "LIBRARYNAME", "X",
        "WITHCODE WITHCODE")),
    ["SCRIPT", "FLUSH"], ["FLUSHALL"], ["FCALL", "f", 1, "a", "GET"],
    *(["FUNCTION", *words.split()] for words in (
        "RESTORE x", "RESTORE 0123456789", "RESTORE x Y", "RESTORE x FLUSH z", "FLUSH x",
        "FLUSH SYNC x", "DELETE LIB", "DELETE lib", "DELETE lib", "STATS", "FLUSH ASYNC")),
    ["FCALL", "f", 0], ["COMMAND", "GETKEYS", "FCALL", "f", 1, "a", "b"],
]


@pytest.fixture
def empty(three):
    assert three[0].ask("FUNCTION", "FLUSH") == "OK"
    return three


def names(server):
    return [table(row)["library_name"].decode() for row in server.ask("FUNCTION", "LIST")]


@pytest.mark.parametrize("entry,resp", [(0, 2), (1, 3)])
def test_functions_are_answered_as_redis_answers_them(empty, redis_port, entry, resp):
    differ = []
    with Conn(redis_port, resp) as theirs, empty[entry].conn(resp) as ours:
        for call in [["FLUSHALL"], ["FUNCTION", "FLUSH"], *CALLS]:
            wanted, got = theirs(*call), ours(*call)
            if type(wanted) is not type(got) or wanted != got:
                differ.append(f"{call}\n    redis  {wanted!r}\n    sennit {got!r}")
    assert not differ, "\n".join(differ)


@pytest.mark.parametrize("policy", ["APPEND", "REPLACE", "FLUSH"])
def test_dumps_go_to_redis_and_come_from_it(empty, redis_port, policy):
    def dump(c, loads):
        c.pipeline([("FUNCTION", "FLUSH"), *loads])
        return c("FUNCTION", "DUMP")

    with Conn(redis_port) as theirs, empty[1].conn() as ours:
        for loads in ([], [constant("1" + " " * 500, "c")], [constant(2, "a"), constant(3, "c")],
                      [constant(4, "c"), load(function("return 5", "b"))]):
            answers = []
            for source, target in ((theirs, ours), (ours, theirs)):
                answers.append(target.pipeline([
                    ("FUNCTION", "FLUSH"), constant(8, "a"), constant(9, "b"),
                    ("FUNCTION", "RESTORE", dump(source, loads), policy),
                    *(("FCALL", name, 0) for name in "abc"), ("FUNCTION", "STATS")]))
            assert answers[0] == answers[1]


def test_every_server_calls_what_any_has_just_loaded(empty):
    """Each evaluates a call on a key of MODE multi by itself."""
    assert empty[0].ask("KEYSPACE", "CREATE", "many", "MODE", "multi") == "OK"
    conns = [server.conn() for server in empty]
    for i in range(12):
        assert conns[i % 3](*constant(i)) == b"f"
        for c in conns:
            assert c.pipeline([("FCALL", "f", 1, "many:a"), ("FCALL_RO", "f", 0)]) == [i, i]


@pytest.mark.slow
def test_libraries_outlive_servers(make_cluster):
    cluster = make_cluster(3)
    away = cluster.wait_leader()
    assert away.ask(*constant(1, "old")) == b"old"
    away.kill9()
    stays = cluster.any_running()
    wait_until(lambda: stays.ask(*constant("2" + " " * 500_000)) == b"f")
    assert stays.ask("FUNCTION", "DELETE", "old") == "OK"
    cluster.restart(away)
    wait_until(lambda: away.ask("FCALL_RO", "f", 0) == 2)  # The server must catch up first.
    wait_until(lambda: names(away) == ["f"])

    assert stays.ask(*constant(3, "last")) == b"last"
    for server in cluster:
        server.kill9()
    for server in cluster:
        server.start()

    def first_answer(server):
        answer = server.ask("FCALL_RO", "last", 0)
        return (not isinstance(answer, Error) or answer.code == "ERR") and answer
    assert [wait_until(lambda s=s: first_answer(s)) for s in cluster] == [3] * 3
    new = cluster.add()
    wait_until(lambda: names(new) == ["f", "last"])
    assert new.ask("FCALL", "f", 0) == 2


def test_libraries_are_moved_as_the_manual_says(empty, one, tmp_path):
    empty[0].ask(*constant(7))
    subprocess.run(f"redis-cli -p {empty[0].port} -D '' FUNCTION DUMP > functions.dump && "
                   f"redis-cli -p {one[0].port} -x FUNCTION RESTORE < functions.dump",
                   shell=True, check=True, cwd=tmp_path)
    assert one[0].ask("FCALL", "f", 0) == 7


def test_a_backup_has_the_libraries(make_cluster, tmp_path):
    source, target = make_cluster(1)[0], make_cluster(1)[0]
    copy = str(tmp_path / "copy")

    def sennit(verb, server, *words):
        return subprocess.run([SENNIT, verb, "--server", f"127.0.0.1:{server.port}", *words, copy],
                              capture_output=True, text=True)
    source.ask(*constant(7))
    source.ask("SET", "a", 1)
    assert sennit("backup", source).returncode == 0

    target.ask(*constant(8))
    refused = sennit("restore", target)
    assert refused.returncode == 1 and "already exists" in refused.stderr
    assert (target.ask("FCALL", "f", 0), target.ask("DBSIZE")) == (8, 0)
    assert sennit("restore", target, "--keyspace", "default").returncode == 0
    assert (target.ask("FCALL", "f", 0), target.ask("DBSIZE")) == (8, 1)
    assert sennit("restore", target, "--overwrite", "--yes").returncode == 0
    assert target.ask("FCALL", "f", 0) == 7
    assert sennit("restore", target, "--continue").returncode == 0
    target.ask("FUNCTION", "FLUSH")
    assert sennit("restore", target, "--continue").returncode == 0
    assert target.ask("FCALL", "f", 0) == 7


@pytest.mark.parametrize("code,why", [
    ("while true do end", "too many steps"),
    ("local s = 'x' while true do s = s .. s end", "not enough memory"),
    ("for i = 1, 513 do redis.register_function('f' .. i, function() end) end", "512 functions"),
    (function("", "f" * 129), "128 bytes"), (ONE + " " * 524288, "524288 bytes")],
    ids=["steps", "memory", "functions", "name", "code"])
def test_a_library_beyond_a_bound_replaces_nothing(empty, code, why):
    with empty[1].conn() as c:
        c(*load(ONE))
        assert why in c(*load(code))
        assert c("FCALL", "f", 0) == 1


@pytest.mark.parametrize("most,padding", [(128, 0), (8, 500_000)])
def test_all_libraries_together_are_bounded(one, most, padding):
    with one[0].conn() as c:
        c("FUNCTION", "FLUSH")
        answers = [c(*constant("1" + " " * padding, f"f{i}")) for i in range(most + 1)]
        assert "remove one with FUNCTION DELETE" in answers[-1]
        assert c("FUNCTION", "RESTORE", c("FUNCTION", "DUMP"), "REPLACE") == "OK"
        assert len(names(one[0])) == most
        c("FUNCTION", "FLUSH")


def test_a_call_leaves_nothing_but_its_writes(empty):
    with empty[2].conn() as c:
        c(*load("local n = 0 " + function("n = n + 1 return n")
                + function("redis.call('SADD', keys[1], 1) while true do end", "loop")))
        assert [c("FCALL", "f", 0) for _ in range(2)] == [1, 1]
        assert "ran for more than 400 ms" in c("FCALL", "loop", 1, "members")
        assert c("EXISTS", "members") == 0
