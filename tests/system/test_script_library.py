# SPDX-License-Identifier: Apache-2.0
"""The rarer functions that scripts find, beside those of Redis."""
import pytest

from wire import Conn

# Redis keeps the settings of `cjson` itself for later scripts, so these change a new one.
SETTINGS = [
    *(f"return {{c.{call}}}" for call in (
        "_NAME, c._VERSION, c.null == cjson.null", "encode_sparse_array()",
        "encode_sparse_array('on', nil, 2)", "encode_sparse_array(1)",
        "encode_sparse_array(true, -1)", "encode_sparse_array(true, 1, 2, 3)",
        "encode_max_depth()", "encode_max_depth(0)", "encode_max_depth('x')",
        "decode_max_depth('7')", "decode_max_depth(1, 2)", "encode_number_precision(2.9)",
        "encode_number_precision(15)", "encode_keep_buffer()", "encode_keep_buffer('off')",
        "encode_keep_buffer('null')", "encode_invalid_numbers('null')",
        "decode_invalid_numbers()", "decode('+1')")),
    *(f"c.encode_sparse_array({how}) return c.encode({{1, [12] = 2}})"
      for how in ("true", "false, 0", "false, 6", "false, 5", "false, 1, 12", "true, 1, 11")),
    *(f"c.encode_invalid_numbers({how}) return c.encode({{1/0, -1/0, {{[-1/0] = 1}}}})"
      for how in ("true", "false", "'null'")),
    *(f"c.decode_invalid_numbers(false) return c.decode('{number}')"
      for number in ("0x1", "-0X1", "01", "-01", "+1", "nan", "-inf", "0", "-10", "0.5", "0e1")),
    "c.encode_number_precision(3) return c.encode({1 / 3, 12345}) .. cjson.encode(12345)",
    "c.encode_max_depth(2) return c.encode({{1}}) .. select(2, pcall(c.encode, {{{}}}))",
    "c.decode_max_depth(2) return #c.decode('[[]]') .. select(2, pcall(c.decode, '[[[]]]'))",
]
XPCALL = [f"return {{xpcall({args})}}" for args in (
    "function() return 1, 2 end, error", "function(...) return select('#', ...) end, type, 1",
    "function() error('x') end, function(e) return 'heard ' .. e, 2 end",
    "function() redis.call('nosuch') end, function(e) return e.err end",
    "function() error({}) end, function(e) return 'heard ' .. e end",
    "error", "error, nil", "error, error", "nil, type")]
GARBAGE = [
    *(f"return collectgarbage({args})" for args in ("", "'restart'", "'setpause', 200", "'x'")),
    "return collectgarbage('count') > 1 and gcinfo() > 1",
]
GLOBALS = [
    "return {_VERSION, _G.KEYS, rawget(_G, 'none') == nil}", "_G.x = 1",
    "return table.maxn({1, [9] = 2})", "return table.maxn()",
]
BLOCK = [
    "return redis.call('XGROUP', 'CREATE', KEYS[1], 'block', 0, 'MKSTREAM')",
    *(f"return redis.call({str(call.split())[1:-1]})" for call in (
        "XREAD BLOCK 0 STREAMS block $", "xread COUNT 1 block x STREAMS block 0",
        "XREADGROUP GROUP block c NOACK BLOCK 5 STREAMS block >", "XREAD STREAMS block 0",
        "XREADGROUP GROUP block block STREAMS block >", "XREAD COUNT 1 BLOCK")),
]
GROUPS = {
    "cjson": [f"local c = cjson.new() {script}" for script in SETTINGS],
    "xpcall": XPCALL,
    "collectgarbage": GARBAGE,
    "globals": GLOBALS,
    "block": BLOCK,
}


@pytest.mark.parametrize("scripts", GROUPS.values(), ids=GROUPS)
def test_scripts_get_the_answers_of_redis(one, redis_port, scripts):
    differ = []
    with Conn(redis_port, 2) as theirs, one[0].conn() as ours:
        for script in scripts:
            wanted, got = (c("EVAL", script, 1, "block") for c in (theirs, ours))
            if type(wanted) is not type(got) or wanted != got:
                differ.append(f"{script}\n    redis  {wanted!r}\n    sennit {got!r}")
    assert not differ, "\n".join(differ)


def test_a_function_leaves_no_setting_to_the_next(one):
    code = """#!lua name=digits
        redis.register_function('digits', function(keys, args)
            return cjson.encode_number_precision(args[1])
        end)"""
    with one[0].conn() as c:
        assert c("FUNCTION", "LOAD", code) == b"digits"
        assert c("FCALL", "digits", 0, 3) == 3
        assert c("FCALL", "digits", 0) == 14
