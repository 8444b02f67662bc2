# SPDX-License-Identifier: Apache-2.0
"""Bad input to the commands on types.  Each example is spoilt in many ways, and must get Redis'
reply and leave Redis' content."""
import pytest

from test_streams import is_old
from wire import Conn, Marked

MAX, MIN = str(2**63 - 1), str(-2**63)
WORDS = ["", "x", "0", "-1", "7", "1.5", " 1", "nan", "-inf", "1e400", "(", MAX, MIN, str(2**63)]
KEYS = {  # how each is made, and read
    "@t": ("SET @t foobar", "GET @t"),
    "@h": ("HSET @h a 1", "HGETALL @h"),
    "@s": ("SADD @s a", "SMEMBERS @s"),
    "@z": ("ZADD @z 1 a 1 b 1 c", "ZRANGE @z 0 -1 WITHSCORES"),
    "@l": ("RPUSH @l 2 1 2", "LRANGE @l 0 -1"),
    "@g": ("GEOADD @g 13 38 a 15 37 b", "ZRANGE @g 0 -1"),
    "@none": ("DEL @none", "TYPE @none"),
}
EXAMPLES = {
    "string": """GET @t; GETDEL @t; GETSET @t v; GETEX @t PERSIST; SET @t v GET; SETNX @t v;
        MGET @t; APPEND @t v; STRLEN @t; GETRANGE @t 0 1; SETRANGE @t 1 v; INCR @t;
        INCRBYFLOAT @t 1; LCS @t @t IDX MINMATCHLEN 1 WITHMATCHLEN; LCS @t @t LEN IDX""",
    "hash": """HSET @h a 2; HMSET @h a 2; HSETNX @h a 2; HGET @h a; HMGET @h a; HDEL @h a; HLEN @h;
        HKEYS @h; HVALS @h; HGETALL @h; HEXISTS @h a; HSTRLEN @h a; HINCRBY @h a 1;
        HINCRBYFLOAT @h a 1; HRANDFIELD @h -2; HRANDFIELD @h 1 WITHVALUES;
        HSCAN @h 0 MATCH * COUNT 5""",
    "set": """SADD @s b; SREM @s a; SCARD @s; SMEMBERS @s; SISMEMBER @s a; SMISMEMBER @s a;
        SMOVE @s @none a; SPOP @s 1; SRANDMEMBER @s -2; SSCAN @s 0 COUNT 5 MATCH *; SINTER @none @s;
        SUNION @s @s; SDIFF @s @none; SINTERSTORE @t @s @s; SUNIONSTORE @t @s; SDIFFSTORE @t @s @s;
        SINTERCARD 2 @s @s LIMIT 1""",
    "sortedset": """ZADD @z GT CH 2 a; ZADD @z NX INCR inf a; ZINCRBY @z 1 a; ZREM @z a; ZCARD @z;
        ZSCORE @z a; ZMSCORE @z a; ZRANK @z b WITHSCORE; ZREVRANK @z a WITHSCORE; ZCOUNT @z 0 2;
        ZLEXCOUNT @z - +; ZRANGE @z 0 -1 REV WITHSCORES; ZRANGE @z 0 2 BYSCORE LIMIT 1 1;
        ZRANGE @z + - REV BYLEX; ZRANGE @z 0 1 BYLEX BYSCORE; ZRANGE @z 0 1 LIMIT 1 1;
        ZREVRANGE @z 0 1 WITHSCORES; ZRANGEBYSCORE @z 0 2 WITHSCORES; ZRANGEBYLEX @z [a (c;
        ZREVRANGEBYSCORE @z 2 0 LIMIT 1 1; ZREVRANGEBYLEX @z + - LIMIT 1 1;
        ZRANGESTORE @t @z 0 1 REV; ZREMRANGEBYRANK @z 0 1; ZREMRANGEBYSCORE @z 0 1;
        ZREMRANGEBYLEX @z - [b; ZPOPMIN @z 2; ZPOPMAX @z 1; ZMPOP 2 @none @z MIN COUNT 2;
        ZRANDMEMBER @z 7 WITHSCORES; ZRANDMEMBER @z 7; ZSCAN @z 0 COUNT 5;
        ZUNION 2 @z @s WEIGHTS inf 0 WITHSCORES; ZINTER 2 @z @s AGGREGATE MAX;
        ZDIFF 2 @z @s WITHSCORES; ZUNIONSTORE @z 1 @z WEIGHTS 2; ZINTERSTORE @t 2 @z @s;
        ZDIFFSTORE @t 1 @z; ZINTERCARD 2 @z @s LIMIT 1""",
    "list": """LPUSH @l a; RPUSH @l a; LPUSHX @l a; RPUSHX @l a; LPOP @l 1; RPOP @l 2; LLEN @l;
        LINDEX @l 1; LSET @l 1 a; LRANGE @l 0 -1; LTRIM @l 1 -1; LREM @l 1 2; LINSERT @l AFTER 1 a;
        LPOS @l 2 RANK 1 COUNT 2 MAXLEN 3; LMOVE @l @l LEFT RIGHT; RPOPLPUSH @l @none;
        LMPOP 2 @none @l LEFT COUNT 2; SORT @l LIMIT 1 1 DESC STORE @l;
        SORT_RO @l BY * GET # ASC; SORT_RO @l STORE @t""",
    "bitmap": """SETBIT @t 3 1; GETBIT @t 1; BITCOUNT @t 1 -2 BIT; BITCOUNT @t -1 -2 BYTE;
        BITPOS @t 0 1 -1 BYTE; BITPOS @t 1 2; BITOP AND @t @t @none; BITOP NOT @t @t;
        BITFIELD @t OVERFLOW FAIL INCRBY i64 #1 1; BITFIELD @t SET u63 1 1; BITFIELD @t GET u64 0;
        BITFIELD_RO @t GET i8 0; BITFIELD_RO @t GET I8 0; BITFIELD_RO @t SET u8 0 1""",
    "hyperloglog": "PFADD @none a; PFCOUNT @none @none; PFMERGE @none @none",
    "geo": """GEOADD @g NX CH 1 2 c; GEOADD @g NX XX 1 2 c; GEOPOS @g a; GEOHASH @g a;
        GEODIST @g a b km; GEORADIUS @g 15 37 500 km COUNT 1 STOREDIST @g;
        GEORADIUS_RO @g 15 37 5 mi WITHCOORD ANY; GEORADIUSBYMEMBER @g a 5 ft STORE @t WITHDIST;
        GEORADIUSBYMEMBER_RO @g a 5 m STORE @t; GEOSEARCH @g ASC ASC ASC FROMMEMBER a BYBOX 9 9 km;
        GEOSEARCH @g DESC DESC BYRADIUS 9 km FROMLONLAT 15 37 FROMMEMBER a;
        GEOSEARCHSTORE @g @g FROMMEMBER a BYRADIUS 900 km STOREDIST WITHHASH""",
}
LEFT_OUT = {b"pfdebug", b"pfselftest", b"waitaof"}  # about Redis' own insides and files
KEYS_AMONG_WORDS = """XREAD COUNT 1 STREAMS a b 0 0; XREADGROUP GROUP g c BLOCK 0 STREAMS a b > >;
    XGROUP CREATE a g 0; XINFO STREAM a FULL; BLPOP a b 0; BLMOVE a b LEFT LEFT 0; BZPOPMAX a b 0;
    BLMPOP 0 2 a b LEFT; BZMPOP 0 1 a MIN; EVAL s 2 a b c; EVALSHA s 1 a b; EVAL_RO s 0 a;
    EVALSHA_RO s 1 a; FCALL f 2 a b c; FCALL_RO f 1 a b"""


def examples(group):
    return [line.split() for line in EXAMPLES[group].split(";")]


def spoilt(words):
    """Cut short, with its end repeated, with more, with one word replaced."""
    yield from (words, words + ["x"], words + words[-1:], words + words[-2:])
    for i in range(1, len(words)):
        yield words[:i]
        for other in KEYS if words[i] in KEYS else ["x"] if words[i].isalpha() else WORDS:
            yield words[:i] + [other] + words[i + 1:]


def settled(cmd, reply, old):
    """Without the order that nobody promises, what is drawn, and the form of scores in 7.0."""
    if cmd[0] == "ZRANDMEMBER" and isinstance(reply, (list, bytes)):
        return type(reply), len(reply)
    if cmd[0] in ("HGETALL", "SMEMBERS") and isinstance(reply, list):
        return sorted(reply)
    if isinstance(reply, list):
        return [settled(cmd, part, old) for part in reply]
    if isinstance(reply, Marked):
        return Marked(reply.mark, settled(cmd, reply.value, old))
    if old and cmd[0][0] == "Z" and isinstance(reply, bytes) and reply[1:][-1:].isdigit():
        return float(reply)
    return reply


def outcomes(c, cases, old):
    """Of each case its reply, and then what the keys hold that it names."""
    runs = []
    for cmd in cases:
        keys = [k for k in KEYS if k in cmd]
        runs.append(([["DEL", *cmd]] + [KEYS[k][0].split() for k in keys],
                     [cmd] + [KEYS[k][1].split() for k in keys]))
    replies = iter(c.pipeline([cmd for make, look in runs for cmd in make + look]))
    return [[settled(cmd, next(replies), old) for cmd in make + look][len(make):]
            for make, look in runs]


def is_undefined(cmd):
    """A cursor that no server gave, a range of members whose scores differ, and an index that
    Redis 7.2 cuts to 32 bits.  These only have to be answered."""
    return (cmd[0].endswith("SCAN") and cmd[2:3] not in (["0"], ["x"]) or
            "@g" in cmd and "LEX" in "".join(cmd) or cmd[0] == "LSET" and {MIN, MAX} & set(cmd))


def is_new_in_7_2(cmd):
    return cmd[0] in ("ZRANK", "ZREVRANK") and len(cmd) > 3 or cmd[3:5] == ["RANK", MIN]


@pytest.mark.parametrize("resp", [2, 3])
@pytest.mark.parametrize("group", EXAMPLES)
def test_spoilt_commands_do_what_they_do_in_redis(one, redis_port, group, resp):
    with Conn(redis_port, resp, timeout=60, exact=True) as theirs, \
            one[0].conn(resp, timeout=60, exact=True) as ours:
        old = is_old(theirs)
        cases = [cmd for words in examples(group) for cmd in spoilt(words)
                 if not (old and is_new_in_7_2(cmd))]
        wrong = [f"{cmd}: redis {a}, sennit {b}" for cmd, a, b in
                 zip(cases, outcomes(theirs, cases, old), outcomes(ours, cases, old))
                 if a != b and not is_undefined(cmd)]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("group", EXAMPLES)
def test_commands_tell_their_flags_and_keys(one, redis_port, group):
    def told(c, words):
        _, arity, flags, *places = c("COMMAND", "INFO", words[0])[0][:6]
        return (is_new_in_7_2(words) or (arity, c("COMMAND", "GETKEYS", *words)),
                sorted(flags), places)

    with Conn(redis_port) as theirs, one[0].conn() as ours:
        wrong = [f"{words}: redis {told(theirs, words)}, sennit {told(ours, words)}"
                 for words in examples(group) if told(theirs, words) != told(ours, words)]
        assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("group", [*EXAMPLES, "stream", "pubsub", "scripting", "blocking"])
def test_all_commands_are_there(one, redis_port, group):
    """With their arity and the places of their keys.  A shard channel is no key here."""
    def told(c, name):
        info = c("COMMAND", "INFO", name)[0]
        return info and (info[1], group == "pubsub" or info[3:6])

    with Conn(redis_port) as theirs, one[0].conn() as ours:
        names = set(theirs("ACL", "CAT", group)) - LEFT_OUT
        if is_old(theirs):
            names -= {b"zrank", b"zrevrank"}  # they have a word more in 7.2
        assert names and {n: told(ours, n) for n in names} == {n: told(theirs, n) for n in names}


def test_keys_are_found_among_other_words(one, redis_port):
    commands = [["COMMAND", "GETKEYS", *line.split()] for line in KEYS_AMONG_WORDS.split(";")]
    with Conn(redis_port) as theirs, one[0].conn() as ours:
        assert ours.pipeline(commands) == theirs.pipeline(commands)


@pytest.mark.parametrize("name,key", [("HRANDFIELD", "@h"), ("SRANDMEMBER", "@s"),
                                      ("ZRANDMEMBER", "@z")])
def test_endless_draws_are_refused(one, name, key):
    """Redis would draw until its memory is gone."""
    with one[0].conn() as c:
        c("DEL", key)
        assert c(name, key, "-" + MAX) == []
        c(*KEYS[key][0].split())
        for count in (-100000000, "-" + MAX):
            assert "reply too large" in c(name, key, count)


@pytest.mark.parametrize("story", [
    "ZADD k inf a; ZADD k NX INCR -inf a; ZINCRBY k -inf a; ZSCORE k a",
    "HINCRBYFLOAT k a 1e2000; HINCRBYFLOAT k a 1",
    "RPUSH k a; EXPIREAT k 4102444800; LMOVE k k LEFT RIGHT; EXPIRETIME k",
    "SET k v; HRANDFIELD k x; SRANDMEMBER k x; ZINTERCARD 1 k x"])
def test_rare_cases_go_as_in_redis(one, redis_port, story):
    commands = [line.split() for line in f"DEL k; {story}".split(";")]
    with Conn(redis_port) as theirs, one[0].conn() as ours:
        assert ours.pipeline(commands)[1:] == theirs.pipeline(commands)[1:]
