# SPDX-License-Identifier: Apache-2.0
"""A successful call of every data command, for comparisons with Redis.

This file adds to the examples of test_type_input.py. A word that starts with @ is a key of KEYS.
"""
import hashlib

import test_streams
import test_type_input
from wire import Error

FAR_S = 4102444800
SCRIPT = "return{redis.call('TYPE',KEYS[1]),ARGV[1]}"
SHA = hashlib.sha1(SCRIPT.encode()).hexdigest()
LIBRARY = """#!lua name=examples
redis.register_function{function_name='kind', flags={'no-writes'},
                        callback=function(keys) return redis.call('TYPE', keys[1]) end}"""

# The commands that create each key.
KEYS = {key: create for key, (create, _) in test_type_input.KEYS.items()} | {
    "@n": f"SET @n 10 EXAT {FAR_S}",
    "@f": f"HSET @f a 1 b 2; HEXPIREAT @f {FAR_S} FIELDS 1 a",
    "@x": """XADD @x 1 f a; XADD @x 2 f b; XADD @x 3 g c; XGROUP CREATE @x g 0;
        XREADGROUP GROUP g c COUNT 2 STREAMS @x >""",
}

EXAMPLES = ";".join(test_type_input.EXAMPLES.values()) + f""";
    INCR @n; DECR @n; INCRBY @n 3; DECRBY @n 3; INCRBYFLOAT @n 0.5; SETEX @t 9000 v;
    PSETEX @t 9000000 v; SUBSTR @t 1 2; MSET @t 1 @n 2; MSETNX @none 1; MSETEX 2 @t 1 @n 2 KEEPTTL;
    DELEX @t IFEQ foobar; DELIFEQ @t foobar; DIGEST @t; BITFIELD_RO @t GET u8 0;

    DEL @t @h; UNLINK @l @x; EXISTS @t @none @x; TOUCH @t @z; TYPE @t; EXPIRE @t 9000;
    PEXPIRE @t 9000000 NX; EXPIREAT @t {FAR_S}; PEXPIREAT @t 1; TTL @n; PTTL @n; EXPIRETIME @n;
    PEXPIRETIME @n; PERSIST @n; RENAME @t @h; RENAMENX @t @none; COPY @t @h REPLACE; COPY @t @none;
    DUMP @t; RESTORE @none 0 PAYLOAD REPLACE; KEYS @t; SCAN 0 MATCH @t COUNT 1000; RANDOMKEY;
    OBJECT ENCODING @t; OBJECT REFCOUNT @t; OBJECT IDLETIME @t; OBJECT FREQ @t; MEMORY USAGE @t;
    SORT_RO @l DESC; DBSIZE; FLUSHDB; FLUSHALL; WAIT 0 0; WAITAOF 0 0 0;

    HEXPIRE @f 9000 FIELDS 2 a b; HPEXPIRE @f 9000000 NX FIELDS 2 a b;
    HEXPIREAT @f 1 FIELDS 2 a c; HPEXPIREAT @f {FAR_S}001 GT FIELDS 2 a b; HTTL @f FIELDS 3 a b c;
    HPTTL @f FIELDS 2 a b; HEXPIRETIME @f FIELDS 2 a b; HPEXPIRETIME @f FIELDS 2 a b;
    HPERSIST @f FIELDS 2 a b; HGETDEL @f FIELDS 1 a; HGETEX @f PERSIST FIELDS 1 a;
    HSETEX @f KEEPTTL FIELDS 2 a 5 c 6;

    BLPOP @l 0.001; BRPOP @l 0.001; BLMOVE @l @none LEFT RIGHT 0.001; BRPOPLPUSH @l @l 0.001;
    BLMPOP 0.001 1 @l RIGHT COUNT 2; BZPOPMIN @z 0.001; BZPOPMAX @z 0.001; BZMPOP 0.001 1 @z MAX;

    GEORADIUS_RO @g 15 37 500 km ASC; GEORADIUSBYMEMBER @g a 500 km STORE @t;
    GEORADIUSBYMEMBER_RO @g a 500 km DESC; GEOSEARCHSTORE @t @g FROMMEMBER a BYRADIUS 900 km;

    XADD @x 4 f d; XADD @x MAXLEN 2 3-* f d; XTRIM @x MINID 2; XDEL @x 1 9; XLEN @x;
    XDELEX @x DELREF IDS 2 1 9; XRANGE @x - +; XREVRANGE @x + (1 COUNT 5; XSETID @x 9;
    XREAD STREAMS @x 1; XREADGROUP GROUP g d STREAMS @x >; XREADGROUP GROUP g c STREAMS @x 0;
    XACK @x g 1 3; XACKDEL @x g ACKED IDS 2 1 3; XPENDING @x g; XPENDING @x g - + 9;
    XCLAIM @x g d 0 1; XAUTOCLAIM @x g d 0 0 COUNT 1; XGROUP CREATE @x h $ MKSTREAM;
    XGROUP SETID @x g 1; XGROUP DESTROY @x g; XGROUP CREATECONSUMER @x g d;
    XGROUP DELCONSUMER @x g c; XINFO STREAM @x; XINFO GROUPS @x; XINFO CONSUMERS @x g;

    EVAL {SCRIPT} 1 @t a; EVAL_RO {SCRIPT} 1 @t a; EVALSHA {SHA} 1 @t a; EVALSHA_RO {SHA} 1 @t a;
    FCALL kind 1 @t; FCALL_RO kind 1 @t"""


def commands_in(text):
    return [line.split() for line in text.split(";")]


def name_of(words):
    """Returns the name under which the command table lists a call."""
    has_subcommands = words[0] in ("OBJECT", "MEMORY", "XGROUP", "XINFO")
    return "|".join(words[:1 + has_subcommands]).lower()


def with_other_keys(words):
    """Yields the call, and the calls in which one key is replaced by each other key."""
    yield words
    for i, word in enumerate(words):
        if word in KEYS:
            yield from (words[:i] + [key] + words[i + 1:] for key in KEYS if key != word)


def without_newer_fields(info):
    """Removes the counters of idempotent producers and XNACK, which sennit has in no mode."""
    if isinstance(info, list):
        return list(map(without_newer_fields, info))
    if not isinstance(info, dict):
        return info
    return {name: without_newer_fields(value) for name, value in info.items()
            if not name.startswith(("idmp-", "pids-", "iids-", "nacked-"))}


def comparable(words, reply):
    """Removes what depends on the clock, on chance or on the layout in memory.

    Also removes the differences from Redis 8 that every mode has.
    """
    name = name_of(words)
    if name in ("object|idletime", "object|freq"):  # The result depends on the eviction policy.
        return reply is None
    if isinstance(reply, Error) or reply is None:
        return reply
    if name in ("ttl", "pttl", "httl", "hpttl"):
        return [min(n, 0) for n in (reply if isinstance(reply, list) else [reply])]
    if name in ("dump", "randomkey", "memory|usage", "waitaof"):
        return type(reply)
    if name == "object|encoding":
        return reply.removesuffix(b"ex")
    if name == "geopos":  # sennit prints as many digits as Redis 7.
        return [place and list(map(float, place)) for place in reply]
    if name in ("hrandfield", "srandmember", "zrandmember"):
        return len(reply)
    if name in ("hkeys", "hvals", "smembers", "sunion", "sinter", "sdiff"):
        return sorted(reply)
    if name in ("hgetall", "hscan"):
        pairs = reply if name == "hgetall" else reply[1]
        return sorted(zip(pairs[::2], pairs[1::2]))
    reply = test_streams.settled(words, reply, False)
    if name == "xinfo|stream":
        return without_newer_fields(reply)
    return reply
