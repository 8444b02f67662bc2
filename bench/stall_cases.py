# SPDX-License-Identifier: Apache-2.0
"""The data sets and cases of stalls.py, and the commands that have no case.

A case is one line: `[setup >>] commands -> reply [if mode ...]`. A semicolon separates commands.
The elements of a data set are consecutive numbers of 8 digits. In a command,

    <words>      is repeated for each element, with the element in place of #;
    EACH words   is one command for each element;
    BATCH words  is one command for each thousand elements;
    word*N       is the word N times;
    {name}       is a value of variables(), or {dump}, the reply of DUMP {k}.

`reply` lists the first words of the last command's reply. A final ? stands for a positive number,
and ... for any word.
"""
import hashlib
import re
from dataclasses import dataclass

MODES = ("raft", "primary", "multi", "paxos")
KEYSPACE = "big"
FIRST = 10_000_000
STRING_BYTES_PER_ELEMENT = 64
DELIVERIES_MAX = 10_000  # Of one XREADGROUP or XAUTOCLAIM.
PAXOS_ELEMENTS = 9_000  # MODE paxos allows 10,000, and some cases add elements.

SCRIPTS = {
    "lua_loop": "local s = 0 for i = 1, 20 * ARGV[1] do s = s + 1 end return s / 20",
    "lua_reads": "for i = 1, ARGV[1] do redis.call('SCARD', KEYS[1]) end return 1",
    "lua_writes": "for i = 1, ARGV[1] do redis.call('SADD', KEYS[1], i) end return 1",
    "lua_members": "return #redis.call('SMEMBERS', KEYS[1])",
    "lua_store": "return redis.call('SUNIONSTORE', KEYS[2], KEYS[1])",
    "lua_sort": "local t = {} for i = 1, ARGV[1] do t[i] = i * 7919 % 10007 end "
                "table.sort(t) return #t",
}
LIBRARY = f"""#!lua name=stalls
redis.register_function('store', function(KEYS) {SCRIPTS["lua_store"]} end)
redis.register_function{{function_name='members', flags={{'no-writes'}},
                        callback=function(KEYS) {SCRIPTS["lua_members"]} end}}"""


def variables(elements: range) -> dict[str, object]:
    """All keys have one hash tag, as MODE paxos requires. The key {t} does not exist."""
    n, tag = len(elements), KEYSPACE + ":{a}"
    return {"k": tag + "k", "k2": tag + "k2", "t": tag + "t", "tag": tag, "space": KEYSPACE,
            "n": n, "n2": 2 * n, "n_less": n - 1, "n_more": n + 1, "half": n // 2,
            "delivered": min(n, DELIVERIES_MAX),
            "first": elements[0], "last": elements[-1], "future": 4_000_000_000,
            "bytes": n * STRING_BYTES_PER_ELEMENT, "bits": n * STRING_BYTES_PER_ELEMENT * 8,
            "library": LIBRARY, **SCRIPTS,
            **{f"sha_{name}": hashlib.sha1(lua.encode()).hexdigest()
               for name, lua in SCRIPTS.items()}}


def long_value(name: str, elements: range) -> bytes | None:
    """Returns a variable that is too large to compute for every command."""
    if name == "{text}":
        return b"".join(hashlib.sha256(b"%d" % i).hexdigest().encode() for i in elements)
    if name == "{lcs_text}":  # The product of the lengths is near the limit of LCS.
        return (b"abcdefghij" * 1100)[:len(elements)]
    if name == "{array}":
        return b"[%s]" % b",".join(b"%d" % i for i in elements)
    if name == "{object}":
        return b"{%s}" % b",".join(b'"m%d":true' % i for i in elements)
    if name == "{quoted}":
        return b'"%s"' % (b"x" * len(elements) * STRING_BYTES_PER_ELEMENT)
    return None


def command_names(commands: str) -> set[str]:
    """Returns each command both as `name` and as `name|subcommand`."""
    found = set()
    for command in filter(None, commands.lower().split(";")):
        words = [word for word in command.split() if word not in ("each", "batch")]
        found |= {words[0], "|".join(words[:2])}
    return found


@dataclass(frozen=True)
class Case:
    setup: str
    commands: str
    reply: str
    modes: tuple[str, ...]

    def names(self) -> set[str]:
        return command_names(self.commands)

    def writes_only_target(self) -> bool:
        """Returns true if DEL {t} undoes the case."""
        return all(re.match(r"\S+ {t} [^;]*$", line) and not line.startswith("MSET")
                   for line in (self.setup, self.commands) if line)


@dataclass(frozen=True)
class DataSet:
    name: str
    fill: str
    warm: str  # Reads all data.
    delete: str  # Deletes the given elements. Empty if there is no state after a mass delete.
    lines: str
    modes: tuple[str, ...] = MODES
    is_limited_in_paxos: bool = True

    def cases(self) -> list[Case]:
        found = []
        for line in self.lines.strip().splitlines():
            request, reply = line.split(" -> ")
            setup, _, commands = request.rpartition(" >> ")
            reply, _, modes = reply.partition(" if ")
            found.append(Case(setup.strip(), commands.strip(), reply,
                              tuple(modes.split()) or self.modes))
        return found


# RENAME, COPY and similar commands have code for each type.
WHOLE_KEY = """
    DEL {k} -> :1
    COPY {k} {t} -> :1
    DUMP {k} -> $?
    RESTORE {t} 0 {dump} -> +OK"""

DATA_SETS = (
    DataSet("zset", "BATCH ZADD {k} <# #>", "DUMP {k}; ZINTERCARD 1 {k}",
            "BATCH ZREM {k} <#>", """
    ZRANGE {k} 0 -1 WITHSCORES -> *{n2}
    ZREVRANGE {k} 0 -1 -> *{n}
    ZRANGEBYSCORE {k} -inf +inf -> *{n}
    ZRANGEBYSCORE {k} -inf +inf LIMIT {n_less} 1 -> *1 $8 {last}
    ZREVRANGEBYSCORE {k} +inf -inf -> *{n}
    ZRANGEBYLEX {k} - + -> *{n}
    ZREVRANGEBYLEX {k} + - -> *{n}
    ZCOUNT {k} -inf +inf -> :{n}
    ZLEXCOUNT {k} - + -> :{n}
    ZRANK {k} {last} -> :{n_less}
    ZREVRANK {k} {first} -> :{n_less}
    ZMSCORE {k} <#> -> *{n} $8 {first}
    ZRANDMEMBER {k} {half} -> *{half}
    ZSCAN {k} 0 COUNT {n} -> *2
    ZUNION 2 {k} {k} -> *{n}
    ZINTER 2 {k} {k} -> *{n}
    ZDIFF 2 {k} {t} -> *{n}
    ZINTERCARD 2 {k} {k} -> :{n}
    ZUNIONSTORE {t} 2 {k} {k} -> :{n}
    ZINTERSTORE {t} 2 {k} {k} -> :{n}
    ZDIFFSTORE {t} 2 {k} {k2} -> :{n}
    ZRANGESTORE {t} {k} 0 -1 -> :{n}
    ZADD {k} CH <-# #> -> :{n}
    ZREM {k} <#> -> :{n}
    ZREMRANGEBYRANK {k} 1 -1 -> :{n_less}
    ZREMRANGEBYSCORE {k} ({first} +inf -> :{n_less}
    ZREMRANGEBYLEX {k} ({first} + -> :{n_less}
    ZPOPMIN {k} {half} -> *{n}
    ZPOPMAX {k} {half} -> *{n}
    ZMPOP 1 {k} MIN COUNT {half} -> *2 $8 {k} *{half}
    BZMPOP 1 1 {k} MAX COUNT {half} -> *2 $8 {k} *{half}
    BZPOPMIN {k} 1 -> *3 $8 {k} $8 {first}
    BZPOPMAX {k} 1 -> *3 $8 {k} $8 {last}""" + WHOLE_KEY),

    DataSet("set", "BATCH SADD {k} <#>", "DUMP {k}", "BATCH SREM {k} <#>", """
    SMEMBERS {k} -> *{n}
    SMISMEMBER {k} <#> -> *{n} :1
    SRANDMEMBER {k} {half} -> *{half}
    SRANDMEMBER {k} -{n} -> *{n}
    SSCAN {k} 0 COUNT {n} -> *2
    SINTER {k} {k} -> *{n}
    SUNION {k} {k} -> *{n}
    SDIFF {k} {t} -> *{n}
    SINTERCARD 2 {k} {k} -> :{n}
    MEMORY USAGE {k} SAMPLES 0 -> :?
    EVAL_RO {lua_loop} 1 {k} {n} -> :{n}
    EVAL_RO {lua_sort} 1 {k} {n} -> :{n}
    EVAL_RO {lua_reads} 1 {k} {n} -> :1
    SCRIPT LOAD {lua_members} >> EVALSHA_RO {sha_lua_members} 1 {k} -> :{n}
    FUNCTION LOAD {library} >> FCALL_RO members 1 {k} -> :{n}
    EVAL {lua_writes} 1 {t} {n} -> :1
    SCRIPT LOAD {lua_store} >> EVALSHA {sha_lua_store} 2 {k} {t} -> :{n}
    FUNCTION LOAD {library} >> FCALL store 2 {k} {t} -> :{n}
    MULTI; SUNIONSTORE {t} {k}; SCARD {t}; EXEC -> *2 :{n} :{n}
    SINTERSTORE {t} {k} {k} -> :{n}
    SUNIONSTORE {t} {k} {k} -> :{n}
    SDIFFSTORE {t} {k} {k2} -> :{n}
    SADD {t} <#> -> :{n}
    BATCH SADD {t} <#> -> :?
    SREM {k} <#> -> :{n}
    SPOP {k} {half} -> *{half}
    UNLINK {k} -> :1
    PEXPIRE {k} 1 -> :1
    SET {k} 1 -> +OK
    RENAME {k} {t} -> +OK
    RENAMENX {k} {t} -> :1
    KEYSPACE CREATE one MODE raft DATABASE 1 >> MOVE {k} 1 -> :1 if raft primary""" + WHOLE_KEY),

    DataSet("keys", "BATCH MSET <{tag}# #>", "BATCH MGET <{tag}#>", "BATCH DEL <{tag}#>", """
    MGET <{tag}#> -> *{n} $8 {first}
    EXISTS <{tag}#> -> :{n}
    TOUCH <{tag}#> -> :{n}
    WATCH <{tag}#>; UNWATCH -> +OK
    MULTI; EACH GET {tag}#; EXEC -> *{n} $8 {first}
    MULTI; EACH SET {tag}# 1; EXEC -> *{n} +OK
    MULTI; EACH SET {tag}# 1; DISCARD -> +OK
    MSET <{tag}# 1> -> +OK
    BATCH MSET <{tag}# 1> -> +OK
    BATCH MGET <{tag}#> -> *? $8 {first}
    MSETNX <{t}# 1> -> :1
    MSETEX {n} <{tag}# 1> PX 1 -> :1
    DEL <{tag}#> -> :{n}
    JSON.MSET <{t}# $ 1> -> +OK
    BATCH JSON.MSET <{t}# $ 1> >> JSON.MGET <{t}#> $ -> *{n} $3 [1]"""),

    # The key `far` belongs to the keyspace `default`, so each case is a cross-shard transaction.
    DataSet("cross-keys", "BATCH MSET <{tag}# #>", "BATCH MGET <{tag}#>", "", """
    MGET <{tag}#> far -> *{n_more} $8 {first}
    EXISTS far <{tag}#> -> :{n}
    MULTI; EACH GET {tag}#; GET far; EXEC -> *{n_more} $8 {first}
    MSET far 1 <{tag}# 1> -> +OK
    DEL far <{tag}#> -> :{n}""", modes=("raft",)),

    DataSet("cross-set", "BATCH SADD {k} <#>", "DUMP {k}", "", """
    SUNION {k} far -> *{n}
    ZUNION 2 {k} far -> *{n}
    SUNIONSTORE far {k} -> :{n}
    SORT {k} STORE far -> :{n}
    RENAME {k} far -> +OK""", modes=("raft",)),

    DataSet("keyspace", "EACH SET {space}:# #", "EACH GET {space}:#", "EACH DEL {space}:#", """
    KEYS * -> *{n}
    SCAN 0 -> *2
    SCAN 0 MATCH *x COUNT {n} -> *2
    RANDOMKEY -> $12
    DBSIZE -> :{n}
    INFO everything -> $?
    KEYSPACE DIGEST {space} -> *?
    KEYSPACE CHECK {space} -> *?
    KEYSPACE PREVIEW {space} SHARDS 2 -> *?
    KEYSPACE CREATE other MODE raft -> +OK
    SAVE -> +OK
    BGSAVE -> +Background
    FLUSHALL -> +OK
    FLUSHDB -> +OK
    KEYSPACE FLUSH {space} -> +OK
    KEYSPACE DROP {space} -> +OK
    KEYSPACE ALTER {space} SHARDS 2 -> +OK""", is_limited_in_paxos=False),

    DataSet("hash", "BATCH HSET {k} <# #>", "DUMP {k}", "BATCH HDEL {k} <#>", """
    HGETALL {k} -> *{n2}
    HKEYS {k} -> *{n}
    HVALS {k} -> *{n}
    HMGET {k} <#> -> *{n} $8 {first}
    HRANDFIELD {k} {half} WITHVALUES -> *{n}
    HSCAN {k} 0 COUNT {n} -> *2
    HTTL {k} FIELDS {n} <#> -> *{n} :-1
    HPTTL {k} FIELDS {n} <#> -> *{n} :-1
    HEXPIRETIME {k} FIELDS {n} <#> -> *{n} :-1
    HPEXPIRETIME {k} FIELDS {n} <#> -> *{n} :-1
    HSET {t} <# 1> -> :{n}
    HMSET {k} <# 1> -> +OK
    HDEL {k} <#> -> :{n}
    HEXPIRE {k} 9999 FIELDS {n} <#> -> *{n} :1
    HPEXPIRE {k} 100 FIELDS {n} <#> -> *{n} :?
    HEXPIREAT {k} {future} FIELDS {n} <#> -> *{n} :1
    HPEXPIREAT {k} {future}000 FIELDS {n} <#> -> *{n} :1
    HEXPIRE {k} 9999 FIELDS {n} <#> >> HPERSIST {k} FIELDS {n} <#> -> *{n} :1
    HGETDEL {k} FIELDS {n} <#> -> *{n} $8 {first}
    HGETEX {k} EX 9999 FIELDS {n} <#> -> *{n} $8 {first}
    HSETEX {k} EX 9999 FIELDS {n} <# 1> -> :1""" + WHOLE_KEY),

    DataSet("list", "BATCH RPUSH {k} <#>", "DUMP {k}", "LTRIM {k} {n} -1", """
    LRANGE {k} 0 -1 -> *{n} $8 {first}
    LINDEX {k} {half} -> $8
    LPOS {k} {last} -> :{n_less}
    SORT_RO {k} DESC -> *{n} $8 {last}
    SORT {k} ALPHA DESC STORE {t} -> :{n}
    LPUSH {t} <#> -> :{n}
    RPUSH {t} <#> -> :{n}
    LPUSH {t} 1 >> LPUSHX {t} <#> -> :{n_more}
    LPUSH {t} 1 >> RPUSHX {t} <#> -> :{n_more}
    LPOP {k} {half} -> *{half} $8 {first}
    RPOP {k} {half} -> *{half} $8 {last}
    LMPOP 1 {k} LEFT COUNT {half} -> *2 $8 {k} *{half}
    BLMPOP 1 1 {k} RIGHT COUNT {half} -> *2 $8 {k} *{half}
    BLPOP <{t}#> {k} 1 -> *2 $8 {k} $8 {first}
    BRPOP <{t}#> {k} 1 -> *2 $8 {k} $8 {last}
    LSET {k} {half} 1 -> +OK
    LTRIM {k} 0 0 -> +OK
    LREM {k} 0 {last} -> :1
    LINSERT {k} BEFORE {last} 1 -> :{n_more}""" + WHOLE_KEY),

    DataSet("string", "SET {k} {text}", "GET {k}", "", """
    GET {k} -> ${bytes}
    GETRANGE {k} 1 -1 -> $?
    SUBSTR {k} 1 -1 -> $?
    STRLEN {k} -> :{bytes}
    DIGEST {k} -> $16
    GETBIT {k} 0 -> :0
    BITCOUNT {k} -> :?
    BITFIELD_RO {k} <GET u8 #> -> *{n}
    VGET {k} -> *? if multi
    SETBIT {t} {bits} 1 >> BITPOS {t} 1 -> :{bits}
    SET {t} {text} GET -> $-1
    SETNX {t} {text} -> :1
    SETEX {k} 9999 {text} -> +OK
    PSETEX {k} 1 {text} -> +OK
    GETSET {k} 1 -> ${bytes}
    GETDEL {k} -> ${bytes}
    GETEX {k} EX 9999 -> ${bytes}
    EXPIRE {k} 9999 -> :1
    EXPIREAT {k} {future} -> :1
    PEXPIREAT {k} 1 -> :1
    EXPIRE {k} 9999 >> PERSIST {k} -> :1
    DELEX {k} IFEQ {text} -> :1
    DELIFEQ {k} {text} -> :1
    APPEND {k} 1 -> :?
    SETRANGE {k} 1 {text} -> :?
    SETBIT {k} 0 1 -> :0
    BITFIELD {k} SET u8 0 1 -> *1 :?
    BITOP XOR {t} {k} {k} -> :{bytes}
    RENAME {k} {t} -> +OK
    MSET {t} {lcs_text} {k2} {lcs_text} >> LCS {t} {k2} -> $?
    PFADD {t} <#> -> :1
    PFADD {t} <#> >> PFCOUNT {t}*4096 -> :?
    PFADD {t} <#> >> PFMERGE {t}*4096 -> +OK
    ECHO {text} -> ${bytes}
    PING {text} -> ${bytes}""" + WHOLE_KEY,
            is_limited_in_paxos=False),

    DataSet("stream", "EACH XADD {k} #-1 f #; XGROUP CREATE {k} g 0; XGROUP CREATE {k} new 0; "
            "BATCH XREADGROUP GROUP g c COUNT {n} STREAMS {k} >",
            "DUMP {k}",
            "BATCH XACK {k} g <#-1>; BATCH XDEL {k} <#-1>", """
    XRANGE {k} - + -> *{n}
    XREVRANGE {k} + - -> *{n}
    XREAD STREAMS {k} 0 -> *1 *2 $8 {k} *{n}
    XPENDING {k} g -> *4 :{n}
    XPENDING {k} g - + {n} -> *{n}
    XINFO STREAM {k} FULL COUNT 0 -> *? $6 length :{n}
    XINFO GROUPS {k} -> *2
    XINFO CONSUMERS {k} g -> *1
    XREADGROUP GROUP new c COUNT {delivered} STREAMS {k} > -> *1 *2 $8 {k} *{delivered}
    XADD {k} MAXLEN 1 * f 1 -> $?
    XADD {t} * <# 1> -> $?
    XTRIM {k} MAXLEN 1 -> :{n_less}
    XDEL {k} <#-1> -> :{n}
    XDELEX {k} DELREF IDS {n} <#-1> -> *{n} :1
    XACK {k} g <#-1> -> :{n}
    XACKDEL {k} g IDS {n} <#-1> -> *{n} :1
    XCLAIM {k} g other 0 <#-1> JUSTID -> *{n}
    XAUTOCLAIM {k} g other 0 0 COUNT {delivered} JUSTID -> *3 $? ... *{delivered}
    XGROUP SETID {k} g 0 -> +OK
    XGROUP DELCONSUMER {k} g c -> :{n}
    XGROUP DESTROY {k} g -> :1""" + WHOLE_KEY, modes=("raft", "primary", "multi")),

    DataSet("geo", "BATCH GEOADD {k} <1.# 1.# #>", "DUMP {k}; ZINTERCARD 1 {k}",
            "BATCH ZREM {k} <#>", """
    GEOPOS {k} <#> -> *{n} *2
    GEOHASH {k} <#> -> *{n} $11
    GEOSEARCH {k} FROMLONLAT 1 1 BYRADIUS 500 km ASC -> *{n}
    GEORADIUS_RO {k} 1 1 500 km COUNT 1 -> *1
    GEORADIUSBYMEMBER_RO {k} {first} 500 km -> *{n}
    GEORADIUS {k} 1 1 500 km WITHDIST -> *{n}
    GEORADIUSBYMEMBER {k} {first} 500 km STORE {t} -> :{n}
    GEOSEARCHSTORE {t} {k} FROMLONLAT 1 1 BYBOX 500 500 km -> :{n}
    GEOADD {t} <1.# 1.# #> -> :{n}"""),

    DataSet("json-array", "JSON.SET {k} $ []; BATCH JSON.ARRAPPEND {k} $ <#>", "JSON.GET {k}",
            "JSON.ARRTRIM {k} $ {n} -1", """
    JSON.GET {k} -> $?
    JSON.RESP {k} -> *{n_more}
    JSON.TYPE {k} $[*] -> *{n}
    JSON.STRLEN {k} $[*] -> *{n}
    JSON.ARRLEN {k} $[*] -> *{n}
    JSON.OBJLEN {k} $[*] -> *{n}
    JSON.ARRINDEX {k} $ {last} -> *1 :{n_less}
    JSON.DEBUG MEMORY {k} -> :?
    JSON.SET {t} $ {array} -> +OK
    JSON.NUMINCRBY {k} $[*] 1 -> $?
    JSON.NUMMULTBY {k} $[*] 2 -> $?
    JSON.SET {t} $ [] >> JSON.ARRAPPEND {t} $ <#> -> *1 :{n}
    JSON.SET {t} $ [1] >> JSON.ARRINSERT {t} $ 0 <#> -> *1 :{n_more}
    JSON.ARRPOP {k} $ {half} -> *1 $8
    JSON.ARRTRIM {k} $ 0 0 -> *1 :1
    JSON.DEL {k} $[*] -> :{n}
    JSON.CLEAR {k} $ -> :1
    JSON.SET {t} $ {quoted} >> JSON.STRAPPEND {t} $ "x" -> *1 :?""" + WHOLE_KEY),

    DataSet("json-object", "JSON.SET {k} $ {object}", "JSON.GET {k}",
            "EACH JSON.DEL {k} $.m#", """
    JSON.OBJKEYS {k} -> *{n}
    JSON.GET {k} $..absent -> $2 []
    JSON.MERGE {k} $ {object} -> +OK
    JSON.TOGGLE {k} $.* -> *{n} :0
    JSON.FORGET {k} $.* -> :{n}"""),

    DataSet("arguments", "", "", "", """
    SUBSCRIBE <#>; UNSUBSCRIBE -> *3 $9 subscribe
    PSUBSCRIBE <#*>; PUNSUBSCRIBE -> *3 $10 psubscribe
    SSUBSCRIBE <{tag}#>; SUNSUBSCRIBE -> *3 $10 ssubscribe
    HELLO 3; BATCH SUBSCRIBE <#> >> PUBSUB CHANNELS -> *{n}
    HELLO 3; BATCH SSUBSCRIBE <{tag}#> >> PUBSUB SHARDCHANNELS -> *{n}
    HELLO 3; BATCH PSUBSCRIBE <#*> >> PUBSUB NUMPAT -> :{n}
    HELLO 3; BATCH PSUBSCRIBE <#*> >> PUBLISH other 1 -> :0
    PUBSUB NUMSUB <#> -> *{n2}
    PUBSUB SHARDNUMSUB <#> -> *{n2}
    SCRIPT EXISTS <#> -> *{n} :0
    COMMAND INFO set*1024 -> *1024
    COMMAND DOCS set*1024 -> *?
    COMMAND GETKEYS DEL <#> -> *{n}
    COMMAND GETKEYSANDFLAGS DEL <#> -> *{n}
    ACL DRYRUN default DEL <#> -> +OK
    CONFIG GET <#*> -> *0""", is_limited_in_paxos=False),
)

# The cost is constant, or logarithmic in the size of the data.
CONSTANT = """
    incr decr incrby decrby incrbyfloat hsetnx hget hlen hexists hstrlen hincrby hincrbyfloat
    sismember smove zincrby zcard zscore llen lmove rpoplpush blmove brpoplpush xlen xsetid
    xgroup|create xgroup|createconsumer geodist type ttl pttl expiretime pexpiretime txsize swapdb
    lock|acquire lock|renew lock|release lock|attach lock|info fence
    quit reset select hello auth readonly
    readwrite client|id client|getname client|setname client|setinfo client|info client|reply
    client|no-evict client|no-touch client|caching client|getredir client|import client|request
    command|count config|resetstat module|list object|encoding object|freq object|idletime
    object|refcount slowlog|len latency|latest latency|history latency|reset latency|doctor time
    monitor lastsave role wait waitaof acl|whoami acl|genpass acl|save acl|load cluster|info
    cluster|myid sentinel|get-master-addr-by-name sentinel|myid server|activate failover
    backup|end backup|done backup|list backup|unregister mirror|position mirror|advance
    mirror|fence mirror|swapdb script|kill script|debug function|kill""".split()

# The cost grows with something that the benchmark does not create.
UNMEASURED = {reason: names.split() for reason, names in {
    "connections": """client|list client|kill client|unblock client|pause client|unpause
        client|tracking client|trackinginfo spublish""",
    "servers, keyspaces and shards": """client|tunnel cluster|nodes cluster|slots cluster|shards
        sentinel|master sentinel|masters sentinel|replicas sentinel|slaves sentinel|sentinels
        keyspace|cancel keyspace|list keyspace|info keyspace|health keyspace|feed session|token
        session|resume shard|list server|list server|init server|drain server|remove
        server|replace backup|hold backup|report mirror|claim mirror|status mirror|written
        mirror|reset shutdown""",
    "users, settings, scripts, locks, siblings and logs, which have limits": """acl|setuser
        acl|deluser acl|getuser acl|list acl|users acl|cat acl|log acl|dump acl|restore config|set
        config|rewrite config|reload command|list cluster|keyslot script|load script|flush
        function|load function|restore function|delete function|flush function|list function|dump
        function|stats lock|list vset vdel conflicts slowlog|get slowlog|reset latency|histogram
        hotkeys|start hotkeys|stop hotkeys|get hotkeys|reset""",
    "the data, in a protocol between servers or with a tool": """txdump txfilter txresult sync
        backup|begin backup|fix backup|next mirror|apply mirror|write mirror|load mirror|store""",
}.items()}
