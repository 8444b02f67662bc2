# SPDX-License-Identifier: Apache-2.0
"""EVAL and its like: answered as Redis answers them, bounded, and whole or not at all."""
import hashlib
import time

import pytest

import sites
from cluster import scaled_script_limit, wait_until
from load import Workers
from wire import Closed, Conn, Error

# Each runs with KEYS {s}a, {s}b and ARGV 1, two.  docs/guides/scripts.md tells of differences.
SCRIPTS = [
    "return 1", "return 3.99", "return -3.99", "return 1e20", "return 'text'", "return ''",
    "return true", "return false", "return nil", "return", "", "return print == nil",
    "return {1, 2, nil, 4}", "return {1, false, true, 'a', {ok = 'fine'}, {err = 'NOT so'}}",
    "return {ok = 'fine'}", "return {err = 'NOT so'}", "return {err = 'word'}", "return {}",
    "return {{}, {{1}, {}}, 2}", "return {double = 3.5}", "return {1, {double = 1e100}}",
    "return {map = {a = 1}}", "return {set = {a = true}}", "return {KEYS, ARGV}",
    "return {#KEYS, #ARGV, KEYS[3], 5}", "return function() end",
    # what commands answer, as a program sees it
    "return redis.call('SET', KEYS[1], ARGV[1])", "return redis.call('GET', KEYS[1])",
    "return redis.call('GET', KEYS[2])", "return redis.call('GET', KEYS[2]) == false",
    "return redis.call('SET', KEYS[1], 5).ok", "return redis.call('INCRBY', KEYS[1], ARGV[1])",
    "return type(redis.call('INCR', KEYS[1]))", "return redis.call('MGET', unpack(KEYS))",
    "return redis.call('MGET', KEYS[2], KEYS[1])[1]", "return redis.call('SET', KEYS[1], 1, 'XX')",
    "return {redis.call('DEL', KEYS[1], KEYS[2]), redis.call('EXISTS', KEYS[1])}",
    "return redis.call('SET', KEYS[1], 1, 'GET')", "return redis.call('ping')",
    "redis.setresp(3) return redis.call('GET', KEYS[2]) == nil",
    "redis.setresp(3) return {true, false, {map = {a = false}}}",
    "return redis.call('PTTL', KEYS[1])", "return #redis.call('TIME')",
    # keys that they make up
    "return {redis.call('SET', '{s}made', 1), redis.call('GET', '{s}made')}",
    "for i = 1, 5 do redis.call('SET', KEYS[1] .. ':' .. i, i * i, 'PX', 90000) end "
    "return redis.call('MGET', KEYS[1] .. ':2', KEYS[1] .. ':5', KEYS[1] .. ':6', KEYS[2])",
    "local id = redis.call('INCR', KEYS[1] .. ':last') redis.call('SET', KEYS[1] .. id, ARGV[2]) "
    "return {id, redis.call('RENAME', KEYS[1] .. id, KEYS[2]), redis.call('GET', KEYS[2])}",
    "local window = KEYS[1] .. math.floor(1e9 / 60) local n = redis.call('INCR', window) "
    "if n == 1 then redis.call('EXPIRE', window, 60) end "
    "return {n, redis.call('TTL', window), n > tonumber(ARGV[1])}",
    # numbers
    "redis.call('SET', KEYS[1], 7363396427407360) return redis.call('GET', KEYS[1])",
    "redis.call('SET', KEYS[1], 1e20) return redis.call('GET', KEYS[1])",
    "redis.call('SET', KEYS[1], 2^53) return redis.call('GET', KEYS[1])",
    "return tostring(7363396427407361)", "return tostring(0.1 + 0.2)",
    "return tonumber(ARGV[1]) + 1",
    # errors
    "return redis.call('nosuch')", "return redis.pcall('nosuch')", "return redis.call('GET')",
    "return redis.call()", "return redis.call({})", "return redis.pcall('GET', true)",
    "return redis.call('MULTI')", "return redis.call('EVAL', 'return 1', 0)",
    "return redis.call('SCRIPT', 'FLUSH')", "return redis.call('INCR', KEYS[2], 1)",
    "redis.call('SET', KEYS[1], 'x')\nreturn redis.call('INCR', KEYS[1])",
    "redis.call('SET', KEYS[1], 'x') return redis.pcall('INCR', KEYS[1])",
    "redis.call('SET', KEYS[1], 'x') return redis.pcall('INCR', KEYS[1]).err",
    "redis.call('SET', KEYS[1], 'x')\nlocal ok, e = pcall(redis.call, 'INCR', KEYS[1]) return e",
    "return redis.error_reply('word')", "return redis.error_reply('TWO words')",
    "return redis.error_reply('-TWO words')", "return redis.error_reply('')",
    "return redis.error_reply()", "return redis.status_reply(1)",
    "return redis.status_reply('fine')",
    "error('broken')", "\n\nerror('broken')", "error({err = 'OWN code'})", "error()",
    "error('x', 0)",
    "local t = nil\nreturn t.x", "return 1 + {}", "x = 1", "return x", "return os.time()",
    "function f() end", "this is no Lua", "return return", "return 'open",
    "local ok, e = pcall(error, 'caught') return e", "return select(2, pcall(error, {1}))",
    "return unpack({1, 2})", "local function f() return f() + 1 end return f()",
    "return select('#', pcall(unpack, {}, 1, 100000))",
    # other functions
    "return redis.sha1hex('a')", "return redis.sha1hex('')", "return redis.sha1hex()",
    "return redis.log(1)", "return redis.log('a', 'b')", "return redis.log(9, 'b')",
    "return redis.log(redis.LOG_DEBUG, 'one', 2)", "return redis.setresp(4)",
    "return redis.setresp()",
    "return redis.replicate_commands()", "return redis.set_repl(redis.REPL_ALL)",
    "return redis.set_repl(99)",
    "math.randomseed(7) return {tostring(math.random()), math.random(10), math.random(5, 9)}",
    "return math.random(0)", "return math.random(2, 1)", "return next({}) == nil",
    "local t, n = {1, 2, 3, a = 4, b = 5}, 0 for k in pairs(t) do for _, v in next, t do n = n + v "
    "end t[k] = nil end return {n, next(t) == nil}",
    "local n = 0 for k, v in pairs({a = 1, b = 2}) do n = n + v end return n",
    "return {bit.band(7, 3), bit.tohex(255), bit.lshift(1, 31), bit.bxor(5, 1)}",
    "return bit.band('x')",
    "return string.format('%5.2f|%s|%d', 1.234, 'a', 3)", "return ('a,b'):match('(%a),')",
    "return {math.max(1, 2), math.log(1), math.pow(2, 3)}", "return table.getn({1, 2})",
    "local t = {3, 1, 2} table.sort(t) return t",
    # cjson
    "return cjson.encode({1, 2, {a = 1.5}, {}, {{}}, cjson.null, true, 'x'})",
    "return cjson.encode('/\"\\\\\\1\\n\\127\\195\\169')",
    "return cjson.encode({[1] = 1, [5] = 2})",
    "return cjson.encode({[1] = 1, [100] = 2})", "return cjson.encode({[1.5] = 1})",
    "return cjson.encode({[1] = 1, a = 2})", "return cjson.encode({[{}] = 1})",
    "return cjson.encode(print)", "return cjson.encode(1/0)", "return cjson.encode(cjson.encode)",
    "return cjson.encode(0.1) .. cjson.encode(7363396427407360) .. cjson.encode(-1e-7)",
    "local t = {} t[1] = t return cjson.encode(t)", "return cjson.encode()",
    "return cjson.encode(nil)",
    "return cjson.decode('[1, 2.5, \"a\", true, false, null]')[1]",
    "local t = cjson.decode('{\"a\": [1, 2, {}], \"b\": null, \"c\": {\"d\": \"e\"}}') "
    "return {#t.a, t.b == cjson.null, t.c.d, #t.a[3]}",
    "return cjson.decode(' [ ] ')", "return cjson.decode('\"\\\\ud83d\\\\ude00\\\\u00e9\\\\n\"')",
    "return cjson.encode(cjson.decode('{\"a\":[[],{},[{\"b\":[1]}]]}'))",
    "return tostring(cjson.decode('7363396427407360'))", "return cjson.decode('[0x10, 01, 1e3]')",
    *(f"return cjson.decode('{broken}')" for broken in (
        "[1,2", "", "[1,]", "nul", "[1] x", '{"a" 1}', "{a:1}", '{"a":1,}', '"\\\\x"',
        '"\\\\ud83d"', '"\\\\ud83dx"', '"open', '{"a":1', "[1 2]", "{1:2}", "-", "]", '{"a":}')),
    "return cjson.decode(string.rep('[', 1100))", "return cjson.decode({})",
    "return cjson.decode()",
    # cmsgpack
    *(f"local s = cmsgpack.pack({values}) return {{s, cmsgpack.pack(cmsgpack.unpack(s))}}"
      for values in (
        "", "nil, true, false, type, cjson.null", "0, 127, 128, 255, 256, 65535, 65536, 2^32, 2^53",
        "-1, -32, -33, -128, -129, -32768, -32769, -2^31, -2^31 - 1, -2^63",
        "0.5, 0.1, 1e300, 2^64, 1/0, -1/0", "'', ('x'):rep(31), ('x'):rep(32), ('x'):rep(256)",
        "('x'):rep(65536)", "{}, {1, {2, {a = {}}}}, {[2] = 1}, {[0] = 1}, {[{1}] = {2}}",
        "{('x'):rep(15):byte(1, -1)}, {('x'):rep(16):byte(1, -1)}")),
    "local t = {} t[1] = t return cmsgpack.pack(t)",
    "local t = {} for i = 1, 7e4 do t[-i] = i end local s = cmsgpack.pack(t) "
    "return {s:sub(1, 5), #s, cmsgpack.unpack(s)[-7e4]}",
    *(f"return {{cmsgpack.unpack('{text}')}}" for text in (
        "", r"\146\1", r"\193", r"\196\1a", r"\165a", r"\221\255\255\255\255", r"\129\192\1",
        r"\147\1\192\3", r"\203\1")),
    *(f"return {{cmsgpack.{call}}}" for call in (
        "unpack()", "unpack_one('abc')", "unpack_one('abc', 2)", "unpack_one('abc', 3)",
        "unpack_one('abc', 4)", "unpack_one('abc', -1)", "unpack_limit('abc', 2)",
        "unpack_limit('abc', 0)", "unpack_limit('abc', 0, 1)", "unpack_limit('abc')")),
    # struct
    *(f"local s = struct.pack('{form}', {values}) "
      f"return {{s, table.concat({{struct.unpack('{form}', s)}}, ' ')}}" for form, values in (
        ("bBhH", "-1, -1, -2, 70000"), (">iIlLT", "-1, 2^31, -2^40, 2^63, 3.9"),
        (">i3<i3 I16", "-2, 2, 5"), ("fd>fd", "0.5, 0.1, -3, 1e300"), ("!bdbxh", "1, 2, 3, 4"),
        ("!2bi!4bi3", "1, 2, 3, 4"), ("sc2cBc0", "'a', 'bcd', 'e', 2, 'fg'"), ("c3", "'a'"),
        ("bb", "1"), ("b", "'a'"), ("c0", "'a'"), ("bc0", "-1, 'a'"), ("bc0", "2, 'a'"))),
    *(f"return struct.size('{form}')" for form in (
        "", "!bd", "c9x", "s", "c0", "=", "!3", "!0", "i33", "c99999999999")),
    *(f"return {{struct.unpack({args})}}" for args in (
        "'b', 'ab', 2", "'b', 'ab', 3", "'b', 'ab', 0", "'b', 'ab', -1", "'s', 'ab'", "'i', 'ab'")),
    # collections
    "return {redis.call('HSET', '{s}h', 'a', 1), redis.call('SADD', '{s}s', 'a'), "
    "redis.call('ZADD', '{s}z', 1.5, 'a', 1/0, 'b'), redis.call('RPUSH', '{s}l', 1, 2)}",
    *(f"redis.setresp({resp}) return redis.pcall({str(call.split())[1:-1]})"
      for resp in (2, 3) for call in (
        "HGETALL {s}h", "HGETALL {s}none", "HMGET {s}h a b", "HSCAN {s}h 0", "SMEMBERS {s}s",
        "SMEMBERS {s}none", "ZSCORE {s}z a", "ZMSCORE {s}z b c", "ZRANGE {s}z 0 -1 WITHSCORES",
        "LRANGE {s}l 0 -1", "LPOP {s}none 2", "LLEN {s}h")),
    "redis.setresp(3) return {redis.call('HGETALL', '{s}h').map.a, "
    "redis.call('SMEMBERS', '{s}s').set.a, redis.call('ZSCORE', '{s}z', 'a').double * 2}",
    "redis.call('XADD', '{s}x', 1, 'a', 1) redis.call('XGROUP', 'CREATE', '{s}x', 'g', 0) "
    "redis.setresp(3) return redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', '{s}x', '>')",
    "redis.setresp(3) local all = redis.call('XINFO', 'STREAM', '{s}x', 'FULL') "
    "return all.map.groups[1].map.consumers[1].map.pending[1][1]",
    "return {redis.call('PFADD', '{s}p', 1), redis.call('SETBIT', '{s}bits', 9, 1), "
    "redis.call('GEOADD', '{s}g', 1, 2, 'a'), redis.call('SORT', '{s}l', 'DESC')}",
    # first lines
    "#!lua", *(f"#!{line}\nreturn redis.call('DEL', KEYS[1])" for line in (
        "lua", "js", "lua flags=", "lua flags=allow-oom,no-writes", "lua flags=x", "lua name=a")),
]
LOADED, INCR = "return 'loaded'", "return redis.call('INCR', KEYS[1])"


def sha(script):
    return hashlib.sha1(script.encode()).hexdigest()


CALLS = [
    ["EVAL", "return 1"], ["EVAL", "return 1", "-1"], ["EVAL", "return 1", "a"],
    ["EVAL", "return 1", "2", "a"], ["EVAL_RO", INCR, "1", "{s}a"],
    ["EVAL_RO", "return redis.call('GET', KEYS[1])", "1", "{s}a"], ["EVALSHA", "abc", "0"],
    ["EVALSHA", "0" * 40, "0"], ["EVALSHA_RO", "0" * 40, "0"], ["SCRIPT", "LOAD", LOADED],
    ["EVALSHA", sha(LOADED), "0"], ["EVALSHA", sha(LOADED).upper(), "1", "{s}a"],
    ["EVALSHA_RO", sha(LOADED), "0"], ["SCRIPT", "EXISTS", "0" * 40, sha(LOADED), "x"],
    ["SCRIPT", "EXISTS"], ["SCRIPT", "LOAD"], ["SCRIPT", "LOAD", "no Lua"], ["SCRIPT", "KILL"],
    ["SCRIPT", "FLUSH", "NOW"], ["SCRIPT", "FLUSH", "SYNC"], ["SCRIPT", "FLUSH"],
    ["SCRIPT", "NOSUCH"], ["EVALSHA", sha(LOADED), "0"],
    ["EVAL_RO", "#!lua\nreturn 1", "0"], ["EVAL_RO", "#!lua flags=no-writes\nreturn 1", "0"],
    ["SET", "{s}a", "1"], ["MULTI"], ["EVAL", INCR, "1", "{s}a"],
    ["EVAL", "return redis.error_reply('NOT now')", "0"], ["EVALSHA", "0" * 40, "1", "{s}a"],
    ["EVALSHA", sha(INCR), "1", "{s}a"], ["EXEC"], ["GET", "{s}a"],
]


@pytest.mark.parametrize("where,entry,resp", [("one", 0, 2), ("one", 0, 3), ("three", 0, 2),
                                              ("three", 1, 3), ("three", 2, 2)])
def test_scripts_are_answered_as_redis_answers_them(request, redis_port, where, entry, resp):
    cluster = request.getfixturevalue(where)
    differ = []
    with scaled_script_limit(cluster), Conn(redis_port, resp, exact=True) as theirs, \
            cluster[entry].conn(resp, exact=True) as ours:
        calls = [["EVAL", s, "2", "{s}a", "{s}b", "1", "two"] for s in SCRIPTS]
        for call in [["FLUSHALL"], ["SCRIPT", "FLUSH"], *calls, *CALLS]:
            wanted, got = theirs(*call), ours(*call)
            if type(wanted) is not type(got) or wanted != got:
                differ.append(f"{call[:2]}\n    redis  {wanted!r}\n    sennit {got!r}")
    assert not differ, "\n".join(differ)


# ---- bounds ----

STOPPED = "ERR the script was stopped, and nothing is applied: "
TOO_MUCH = {
    "loops": "while true do end",
    "loops in pcall": "while true do pcall(function() while true do end end) end",
    "writes without end": "while true do redis.call('INCR', KEYS[1]) end",
    "eats memory": "local t = {} while true do t[#t + 1] = {} end",
    "one long text": "return #string.rep('x', 1e9)",
    "doubles a text": "local s = 'x' while true do s = s .. s end",
    "writes a long value often": "local s = ('x'):rep(1e6) while true do redis.call('SET', "
                                 "KEYS[1], s) end",
    "appends to one": "redis.call('SET', KEYS[1], ('x'):rep(1e7)) "
                      "while true do redis.call('APPEND', KEYS[1], 'x') end",
    "walks over what is gone": "local t = {} for i = 1, 5e5 do t[i] = i end "
                               "for i = 1, 5e5 do t[i] = nil end while true do next(t) end",
    "a slow pattern": "return string.find(string.rep('a', 1e5), '.-.-.-.-b')",
    "answers itself many times": "local t = {1} for i = 1, 40 do t = {t, t} end return t",
    "the same as JSON": "local t = {1} for i = 1, 40 do t = {t, t} end return cjson.encode(t)",
    "the same packed": "local t = {} for i = 1, 9 do t[i] = t end return cmsgpack.pack(t)",
    "a long format": "local s = (' '):rep(1e6) while true do struct.size(s) end",
    "a long answer": "local s, t = ('x'):rep(1e6), {} for i = 1, 999 do t[i] = s end return t",
}
ELSEWHERE = "ERR Script attempted to access a non local key in a cluster node; nothing was " \
            "applied; use the same {hash tag} for all its keys: user_script:1: "
FAILING = {
    "an error": ("error('its own')", "its own"),
    "recursion": ("local function f() return 1 + f() end return f()", "stack overflow"),
    "a table in itself": ("local t = {} t[1] = t return t", "reached lua stack limit"),
    "deep MessagePack": (r"return cmsgpack.unpack(('\145'):rep(1e5))", "stack overflow"),
}
REFUSED = {
    "compiled": (b"\x1bLuaQ\0\1\4\x08\4\x08\0", "bytecode is not accepted"),
    "a long text": ("--" + "x" * 200_000, "at most 131072 bytes"),
}


@pytest.fixture
def short_limit(one):
    """Stops scripts after 100 ms, so that endless loops take less of the test run."""
    default = one[0].ask("CONFIG", "GET", "busy-reply-threshold")[1]
    assert one[0].ask("CONFIG", "SET", "busy-reply-threshold", 100) == "OK"
    yield
    one[0].ask("CONFIG", "SET", "busy-reply-threshold", default)


@pytest.mark.parametrize("script", TOO_MUCH.values(), ids=TOO_MUCH)
def test_a_script_that_is_stopped_leaves_nothing(one, short_limit, script):
    with one[0].conn() as c:
        c("SET", "k", "before")
        script = f"redis.call('SET', KEYS[1], 5) {script}"
        assert c("EVAL", script, 1, "k").startswith(STOPPED)
        # an EXEC whole
        assert c.transaction(("SET", "k", "mine"), ("APPEND", "k", "x" * 300_000), ("GET", "k"),
                             ("EVAL", script, 1, "k"), ("SET", "k", 1)).startswith(STOPPED)
        assert c("GET", "k") == b"before"


FILLS = """HSET h @ v; SADD s @; ZADD z @ @; RPUSH l @; XADD x @ f v; PFADD p @; GEOADD g 1 2 @;
    SETBIT b @00 1"""
CHANGES = """HSET h 1 w new v; HDEL h 2; HEXPIRE h 1000 FIELDS 1 3; SADD s new; SPOP s 2;
    ZINCRBY z 9 1; ZREMRANGEBYRANK z 1 -2; LINSERT l AFTER 2 new; LSET l 0 w; LTRIM l 0 2;
    XGROUP CREATE x g 0; XREADGROUP GROUP g c STREAMS x >; XADD x MAXLEN 2 * f v; PFADD p new;
    GEOADD g 3 4 1; SETBIT b 1 1; SUNIONSTORE made s; EXPIRE z 1000; RENAME l moved; DEL h"""


@pytest.mark.parametrize("n", [4, 2000], ids=["whole", "in pages"])
def test_so_it_does_of_every_type(one, n):
    def calls(commands):
        return " ".join(f"redis.call({str(line.split())[1:-1]})" for line in commands.split(";"))

    def held():
        return {k: (c("DUMP", k), c("PEXPIRETIME", k)) for k in c("KEYS", "*")}

    with one[0].conn(timeout=60) as c:
        c("FLUSHALL")
        c.pipeline([line.split() for i in range(1, n + 1)
                    for line in FILLS.replace("@", str(i)).split(";")])
        before = held()
        assert len(before) == 8
        assert c("EVAL", f"{calls(CHANGES)} while true do end", 0).startswith(STOPPED)
        assert held() == before
        with scaled_script_limit(one):
            assert c("EVAL", f"{calls(CHANGES)} return 1", 0) == 1
        assert not held().items() & before.items()
        c("FLUSHALL")


@pytest.mark.parametrize("call", ["'LPOS', 'list', 'none'", "'SINTERCARD', 2, 'set', 'set'",
                                  "'COPY', 'set', 'copy', 'REPLACE'"])
def test_the_elements_that_commands_walk_count_toward_the_limit(one, call):
    """Short arguments and a short answer: as many calls of TYPE are far within the bound."""
    loop = "for i = 1, 10000 do redis.call({}) end return 1"
    members = [f"{i:0100}" for i in range(20000)]
    with one[0].conn(timeout=60) as c:
        c.pipeline([("RPUSH", "list", *members), ("SADD", "set", *members)])
        assert c("EVAL", loop.format("'TYPE', 'set'"), 0) == 1
        assert c("EVAL", loop.format(call), 0).startswith(STOPPED)
        assert c("DEL", "list", "set", "copy") == 2


@pytest.mark.parametrize("script,why", REFUSED.values(), ids=REFUSED)
def test_other_bad_scripts_get_a_clear_error(one, script, why):
    with one[0].conn() as c:
        answer = c("EVAL", script, 0)
        assert isinstance(answer, Error) and why in answer
        assert c("EVAL", "return 1", 0) == 1


@pytest.mark.parametrize("script,why", FAILING.values(), ids=FAILING)
def test_a_script_that_fails_by_itself_keeps_its_writes(one, script, why):
    """As in Redis."""
    with one[0].conn() as c:
        c("SET", "k", "before")
        answer = c("EVAL", f"redis.call('APPEND', KEYS[1], ', kept') {script}", 1, "k")
        assert isinstance(answer, Error) and why in answer
        assert c("GET", "k") == b"before, kept"
        assert c("EVAL", "return 1", 0) == 1


def test_a_run_leaves_nothing_to_the_next(one):
    with one[0].conn() as c:
        script = "string.n = (string.n or 0) + 1 KEYS.x = 1 return {string.n, #ARGV}"
        assert [c("EVAL", script, 0, "a") for _ in range(3)] == [[1, 1]] * 3


def test_long_scripts_and_many(one):
    """40 KB, as job queues have them; and more texts than there is room for in boxes."""
    with one[0].conn() as c:
        long = "local n = 0\n" + "n = n + 1 -- some more text\n" * 1500 + "return n"
        assert c("EVAL", long, 0) == 1500
        texts = [f"return {i}" for i in range(300)]
        assert [c("SCRIPT", "LOAD", t) for t in texts] == [sha(t).encode() for t in texts]
        assert c.pipeline([("EVALSHA", sha(t), 0) for t in texts]) == list(range(300))


# ---- several servers ----

def test_all_servers_know_a_script_that_one_was_given(three):
    add = "return redis.call('INCRBY', KEYS[1], ARGV[1])"
    a, b, c = (server.conn() for server in three)
    assert a("SET", "sum", 0) == "OK"
    assert b("SCRIPT", "LOAD", add) == sha(add).encode()
    for conn in (a, b, c):
        wait_until(lambda conn=conn: conn("SCRIPT", "EXISTS", sha(add)) == [1], 5)
        assert isinstance(conn("EVALSHA", sha(add), 1, "sum", 1), int)
    assert a("GET", "sum") == b"3"
    # by EVAL alone, and at once behind it
    twice = "return redis.call('GET', KEYS[1]) * 2"
    for conn in (a, b, c):
        assert conn.pipeline([("EVAL", twice, 1, "sum"), ("EVALSHA", sha(twice), 1, "sum")] * 3) \
            == [6] * 6
    assert c("SCRIPT", "FLUSH") == "OK"
    assert c("EVALSHA", sha(add), 1, "sum", 1).code == "NOSCRIPT"
    for conn in (a, b):
        wait_until(lambda conn=conn: conn("SCRIPT", "EXISTS", sha(add)) == [0], 5)


def test_a_new_leader_is_told_of_scripts(make_cluster):
    cluster = make_cluster(3)
    old = cluster.leader()
    client = next(s for s in cluster if s is not old)
    with client.conn() as c:
        assert c("EVAL", INCR, 1, "n") == 1
        old.kill9()
        cluster.wait_leader(other_than=old, server=client)
        assert c("EVALSHA", sha(INCR), 1, "n") == 2


def test_scripts_that_read_are_answered_by_any_replica(three):
    read = "return {redis.call('GET', KEYS[1]), redis.call('TTL', KEYS[1])}"
    assert three[0].ask("SET", "read", "x") == "OK"
    for server in three:
        with server.conn() as c:
            assert c("EVAL_RO", read, 1, "read") == [b"x", -1]
            assert c("EVALSHA_RO", sha(read), 1, "read") == [b"x", -1]
            assert c("EVAL_RO", "return redis.call('GET', 're' .. 'ad')", 0) == b"x"
            assert "read-only" in c("EVAL_RO", "return redis.call('DEL', KEYS[1])", 1, "read")
            assert c("EVAL_RO", "while true do end", 1, "read").startswith(STOPPED)


def test_keys_of_several_shards_are_refused_with_the_way_out(three):
    assert three[0].ask("KEYSPACE", "CREATE", "wide", "MODE", "raft", "SHARDS", "8") == "OK"
    with three[1].conn() as c:
        keys = [f"wide:{i}" for i in range(20)]
        wait_until(lambda: c("EVAL", "return 1", 20, *keys).code == "CROSSSLOT", 10)
        way_out = "the same {hash tag} for all keys, as in {7}:cart and {7}:paid"
        assert c("EVAL", "return 1", 20, *keys).endswith(way_out)
        assert c("MULTI") == "OK"
        assert c("EVAL", "return 1", 20, *keys).endswith(way_out)
        assert c("EXEC").code == "EXECABORT"
        assert c("EVAL", "return #KEYS", 2, "wide:{7}:cart", "wide:{7}:paid") == 2
        assert c("EVAL", "return #KEYS", 2, "{7}:cart", "{7}:paid") == 2
        # It may touch keys of their shard that it makes up, and no others.
        make = "redis.call('SET', KEYS[1], 1) return redis.pcall('APPEND', ARGV[1], 'x')"
        assert c("EVAL", make, 1, "wide:{a}1", "wide:{a}made") == 1
        for other in ("wide:{b}1", "plain"):
            assert c("EVAL", make, 1, "wide:{a}2", other) == f"{ELSEWHERE}'{other}'"
            assert c("MGET", "wide:{a}2", other) == [None, None]
        assert "65536" in c("EVAL", make, 1, "wide:{a}2", "wide:{a}" + "x" * 65536)
        # A script without keys goes with the others of its transaction.
        assert c.transaction(("EVAL", "return 1", 0), ("SET", "wide:1", 1),
                             ("EVAL", "return 2", 0)) == [1, "OK", 2]


def test_an_id_has_a_script_carried_out_once(three):
    with three[1].conn() as c:
        c("DEL", "once")
        for _ in range(3):
            assert c.pipeline([("CLIENT", "REQUEST", "id-1"), ("EVAL", INCR, 1, "once")])[1] == 1


def test_every_server_runs_scripts_on_keys_that_all_write(three):
    sites.create(three, "many")
    with three[0].conn() as c:
        assert c("EVAL", "return redis.call('SET', 'many:made', 1)", 1, "many:a") == "OK"
        for script in (TOO_MUCH["one long text"], "redis.call('GET', 'other')"):
            answers = c.pipeline([("SET", "many:a", 1), ("INCR", "many:a"),
                                  ("EVAL", f"redis.call('SET', KEYS[1], 9) {script}", 1, "many:a"),
                                  ("INCR", "many:a")])
            assert answers[2].startswith((STOPPED, ELSEWHERE)) and answers[3] == 3
    for server in three:
        assert server.ask("EVAL", INCR, 1, f"many:{server.name}") == 1
    sites.meet(three, ["many"])
    for server in three:
        assert server.ask("MGET", *(f"many:{s.name}" for s in three), "many:a") == \
            [b"1", b"1", b"1", b"3"]


@pytest.mark.slow
def test_scripts_count_once_while_leaders_are_killed(make_cluster):
    """Two keys change together; each answer that is no UNCERTAIN says what happened."""
    cluster = make_cluster(3)
    both = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])"
    acked, unknown = [], []

    def work(server):
        while not load.stopping.is_set():
            try:
                with server.conn(timeout=10) as c:
                    while not load.stopping.is_set():
                        answer = c("EVAL", both, 2, "x", "y")
                        if isinstance(answer, int):
                            acked.append(answer)
                        elif answer.code == "UNCERTAIN":
                            unknown.append(answer)
            except (OSError, Closed):
                unknown.append("lost")
                time.sleep(0.05)

    load = Workers(work, [(server,) for server in cluster] * 2)
    with load:
        for _ in range(3):
            goal = len(acked) + 300
            wait_until(lambda goal=goal: len(acked) > goal, 30)
            leader = cluster.wait_leader()
            leader.kill9()
            cluster.restart(leader)
    cluster.wait_writes()
    x, y = (int(v) for v in cluster[0].ask("MGET", "x", "y"))
    assert x == y and len(set(acked)) == len(acked)
    assert len(acked) <= x <= len(acked) + len(unknown)
