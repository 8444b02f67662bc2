# SPDX-License-Identifier: Apache-2.0
"""The time limit of scripts follows their real cost. The tests measure the server's CPU time."""
import pathlib

import pytest

import sites
from cluster import Cluster, scaled_script_limit, slowdown

STOPPED = "ERR the script was stopped, and nothing is applied: "
EMPTY_STRINGS = "local t = {} for i = 1, 2e5 do t[i] = '' end "
ENDLESS = {  # s is a million digits
    "upper": "while true do s:upper() end",
    "sub": "while true do s:sub(2) end",
    "rep": "while true do s:rep(2) end",
    "format": "while true do s:format() end",
    "byte": "while true do s:byte(1, 7000) end",
    "concatenation": "while true do local x = s .. 'x' end",
    "comparison": "local r = s .. 'x' while true do local x = s < r end",
    "comparison of zero bytes": r"s = ('\0'):rep(1e3):rep(1e3) while true do local x = s < s end",
    "arithmetic": "while true do local x = s + 1 end",
    "table.concat": EMPTY_STRINGS + "while true do table.concat(t) end",
    "sort in C": "local t = {} for i = 1, 2e4 do t[i] = {} end "
                 "while true do table.sort(t, rawget) end",
    "varargs": EMPTY_STRINGS + "local function f(...) return f(...) end f(unpack(t, 1, 7000))",
    "sha1hex": "while true do redis.sha1hex(s) end",
    "bit": "while true do bit.tobit(s) end",
    "error_reply": "while true do redis.error_reply(s) end",
}
ROWS = "local r = {} for i = 1, 10000 do r[i] = {a = i} end "
CHEAP = {
    "cjson": ("return #cjson.decode(cjson.encode(cjson.decode(ARGV[1])))", 8000),
    "cmsgpack": (ROWS + "return #cmsgpack.unpack(cmsgpack.pack(r))", 10000),
    "nested pairs": (ROWS + "local n = 0 for _, row in pairs(r) do "
                     "for _ in pairs(row) do n = n + 1 end end return n", 10000),
    "maps in the reply": (ROWS + "for i = 1, #r do r[i] = {map = {}} end return r", [[]] * 10000),
    "an empty string repeated": ("return #(''):rep(2e9)", 0),
}
GARBAGE = {  # Each script allocates more than 64 MB. s is a string of 50,000 bytes.
    "a growing string": ("s = '' for i = 1, 5000 do s = s .. ('%9d,'):format(i) end n = #s", 50000),
    "tables": ("for i = 1, 1e6 do n = n + #{i} end", 10**6),
    "a queue": ("local t = {} for i = 1, 3000 do t[-i] = i t[1024 - i] = nil n = n + 1 end", 3000),
    "replies": ("for i = 1, 1500 do n = n + #redis.call('GETRANGE', 'k', i, -1) end",
                sum(range(48500, 50000))),
    "cjson": ("for i = 1, 400 do n = n + #cjson.decode(cjson.encode({s, i}))[1] end", 20_000_000),
    "cmsgpack": ("for i = 1, 600 do n = n + cmsgpack.unpack(cmsgpack.pack({s, i}))[2] end", 180300),
    "struct": ("for i = 1, 600 do n = n + struct.unpack('i', struct.pack('is', i, s)) end", 180300),
}


@pytest.fixture(scope="module")
def strict():
    """A server that stops scripts after 50 ms."""
    with Cluster(1, args=["--lua-time-limit", "50"]) as cluster:
        yield cluster[0]


@pytest.fixture(scope="module")
def patient():
    with Cluster(1, args=["--busy-reply-threshold", "60s"]) as cluster:
        yield cluster[0]


def cpu_and_reply(server, *command):
    before = server.cpu_s()
    reply = server.ask(*command)
    return server.cpu_s() - before, reply


@pytest.mark.parametrize("script", ENDLESS.values(), ids=ENDLESS)
def test_an_endless_loop_is_stopped_soon_after_the_limit(strict, script):
    cpu, reply = cpu_and_reply(strict, "EVAL", f"local s = ARGV[1] {script}", 0, "0" * 10**6)
    assert reply.startswith(STOPPED) and "ran for more than 50 ms" in reply
    assert cpu < 1


def test_one_call_cannot_shift_billions_of_elements(strict):
    cpu, reply = cpu_and_reply(strict, "EVAL", "table.insert({a = 1, b = 2, c = 3}, -2e9, 1)", 0)
    assert reply.startswith(STOPPED) and cpu < 1


@pytest.mark.parametrize("script,expected", CHEAP.values(), ids=CHEAP)
def test_cheap_work_is_not_stopped(one, script, expected):
    document = ",".join(f'{{"id":{i},"name":"user{i}","ok":true}}' for i in range(8000))
    with scaled_script_limit(one):
        assert one[0].ask("EVAL", script, 0, f"[{document}]") == expected


@pytest.mark.parametrize("body,expected", GARBAGE.values(), ids=GARBAGE)
def test_garbage_does_not_count_against_the_memory_limit(patient, body, expected):
    assert patient.ask("SET", "k", "x" * 50_000) == "OK"
    script = f"local s, n = redis.call('GET', 'k'), 0 {body} return n"
    assert patient.ask("EVAL", script, 0) == expected
    code = f"#!lua name=lib\nredis.register_function('f', function() {script} end)"
    assert patient.ask("FUNCTION", "LOAD", "REPLACE", code) == b"lib"
    assert patient.ask("FCALL", "f", 0) == expected


def test_the_memory_limit_applies_to_what_a_script_holds(patient):
    script = ("local t = {} redis.call('SET', 'held', ARGV[1]) "
              "for i = 1, ARGV[1] do t[i] = (ARGV[2] .. i):sub(2) end return #t")
    assert patient.ask("EVAL", script, 0, 600, "x" * 100_000) == 600
    assert patient.ask("EVAL", script, 0, 720, "x" * 100_000) == STOPPED + "not enough memory"
    assert patient.ask("GET", "held") == b"600"


def test_a_library_may_make_garbage_while_it_loads(patient):
    code = """#!lua name=report
        local s = ''
        for i = 1, 1000 do
            s = s .. ('%9d,'):format(i)
            if i % 2 == 0 then
                redis.register_function{function_name = i, description = -i,
                                        callback = function() return #s end}
            end
        end"""
    assert patient.ask("FUNCTION", "LOAD", code) == b"report"
    assert [patient.ask("FCALL", i, 0) for i in (2, 1000)] == [10000, 10000]


def test_similar_long_strings_do_not_collide(make_cluster):
    """Lua's own hash function skips the bytes in which these jobs differ, and takes over 4 s."""
    server = make_cluster(1, args=["--busy-reply-threshold", str(1500 * slowdown())])[0]
    if "liblua5" in pathlib.Path(f"/proc/{server.process.pid}/maps").read_text():
        pytest.skip("a shared Lua keeps its own hash function")
    jobs = [f'{{"class":"SendMail","queue":"default","args":[{100000 + i}],"note":"{"x" * 174}"}}'
            for i in range(30000)]
    assert server.ask("RPUSH", "jobs", *jobs) == 30000
    count_distinct = """
        local seen, n = {}, 0
        for _, job in ipairs(redis.call('LRANGE', KEYS[1], 0, -1)) do
            if not seen[job] then seen[job], n = true, n + 1 end
        end
        return n"""
    assert server.ask("EVAL", count_distinct, 1, "jobs") == 30000


@pytest.mark.parametrize("name", ["busy-reply-threshold", "lua-time-limit"])
def test_the_limit_is_a_setting(one, name):
    script = "for i = 1, 2e7 do end return 1"
    with one[0].conn() as c:
        assert c("CONFIG", "GET", name) == [name.encode(), b"400"]
        assert c("CONFIG", "SET", name, 10) == "OK"
        assert c("EVAL", script, 0).endswith("raise busy-reply-threshold")
        assert c("CONFIG", "SET", name, "20s") == "OK"
        assert c("EVAL", script, 0) == 1
        assert c("CONFIG", "SET", name, 0).code == "ERR"
        assert c("CONFIG", "SET", name, 400) == "OK"


@pytest.mark.parametrize("body", ["redis.call('SET', 'k' .. i, s)", "redis.call('PUBLISH', 'c', s)",
                                  "reply[i] = s"])
def test_a_long_time_limit_does_not_lift_the_limit_on_output(make_cluster, body):
    server = make_cluster(1, args=["--busy-reply-threshold", "60s"])[0]
    script = f"local s, reply = ARGV[1], {{}} for i = 1, 200 do {body} end return reply"
    reply = server.ask("EVAL", script, 0, "x" * 2**20)
    assert reply.startswith(STOPPED) and "at most 128 MB" in reply
    assert server.ask("DBSIZE") == 0


@pytest.mark.slow
def test_many_slow_scripts_cause_no_election(make_cluster):
    """Together they take longer than the election timeout, from a local and a remote client."""
    cluster = make_cluster(3, args=["--busy-reply-threshold", "100", "--request-timeout", "60s"])
    leader = cluster.wait_leader()

    def terms():
        return {row["term"] for row in cluster.shard_rows(leader, "default")}

    before = terms()
    with leader.conn(timeout=60) as local, cluster.followers()[0].conn(timeout=60) as remote:
        for c, key in ((local, "a"), (remote, "b")):
            for _ in range(12):
                c.send("EVAL", "while true do end", 1, key)
                c.send("INCR", key)
        for c in (local, remote):
            for i in range(12):
                assert c.read().startswith(STOPPED)
                assert c.read() == i + 1
    assert terms() == before


def test_a_merge_function_that_loops_around_upper_is_stopped(make_cluster):
    cluster = make_cluster(2, args=sites.ARGS, partitions=True)
    loop = "local s = values[1]:rep(1e3):rep(1e3) while true do s:upper() end"
    sites.create(cluster, "m", "CONFLICT", "merge", "SCRIPT", loop)
    sites.alone(cluster)
    for server in cluster:
        assert server.ask("SET", "m:k", server.name) == "OK"
    cluster.heal()
    sites.meet(cluster, ["m"])
    before = cluster[0].cpu_s()
    assert cluster[0].ask("GET", "m:k") == cluster[1].ask("GET", "m:k")
    assert cluster[0].cpu_s() - before < slowdown()
    assert "too many steps" in str(cluster[0].ask("CONFLICTS", "m"))
