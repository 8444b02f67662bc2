# SPDX-License-Identifier: Apache-2.0
"""One call of every command, for test_permissions.py.

The word K marks a key. The positions are written down here, and not taken from COMMAND, so that the
tests notice a key that the command table does not declare.
"""

# Arguments -> the commands that take them.
WITH_KEYS = {
    "K": "delex digest "
         "get getdel getex strlen incr decr bitcount bitfield bitfield_ro type ttl pttl "
         "expiretime pexpiretime persist dump txsize vget hgetall hkeys hvals hlen hrandfield "
         "lpop rpop llen scard smembers spop srandmember zcard zpopmin zpopmax zrandmember xlen "
         "pfadd geopos geohash sort_ro memory|usage object|encoding object|freq object|idletime "
         "object|refcount xinfo|stream xinfo|groups lock|info mirror|position",
    "K 1": "set setnx getset append incrby decrby incrbyfloat getbit bitpos expire pexpire "
           "expireat pexpireat txfilter vdel hget hmget hexists hstrlen hdel hscan lpush "
           "rpush lpushx rpushx lindex sadd srem sismember smismember sscan zrem zscore zmscore "
           "zrank zrevrank zscan xdel xpending xgroup|destroy xinfo|consumers xsetid "
           "lock|acquire lock|release fence delifeq",
    "K 1 1": "setex psetex getrange substr setrange setbit txdump restore vset hset hmset hsetnx "
             "hincrby hincrbyfloat lrange lset ltrim lrem lpos zadd zincrby zcount zlexcount "
             "zrange zrevrange zrangebyscore zrevrangebyscore zrangebylex zrevrangebylex "
             "zremrangebyrank zremrangebyscore zremrangebylex xrange xrevrange xack geodist "
             "xgroup|create xgroup|setid xgroup|createconsumer xgroup|delconsumer lock|renew "
             "mirror|advance",
    "K $": "json.get json.del json.forget json.clear json.type json.toggle json.strlen "
           "json.arrlen json.arrpop json.objkeys json.objlen json.resp json.debug|memory",
    "K $ 1": "json.set json.merge json.numincrby json.nummultby json.strappend json.arrappend "
             "json.arrindex",
    "K $ 1 1": "json.arrinsert json.arrtrim",
    "K K $": "json.mget",
    "K $ 1 K $ 1": "json.mset",
    "K K": "del unlink exists touch mget rename renamenx copy lcs rpoplpush sinter sunion sdiff "
           "pfcount pfmerge watch",
    "K K K": "sinterstore sunionstore sdiffstore",
    "K 1 K 1": "mset msetnx",
    "2 K 1 K 1": "msetex",
    "K IDS 1 1": "xdelex",
    "K g IDS 1 1": "xackdel",
    "K 0": "move",
    "K 1 K K": "lock|attach",
    "K K 1": "smove",
    "K K 0 1": "zrangestore",
    "2 K K": "sintercard zunion zinter zdiff zintercard",
    "K 2 K K": "zunionstore zinterstore zdiffstore",
    "AND K K K": "bitop",
    "K STORE K": "sort",
    "K BEFORE 1 1": "linsert",
    "K K LEFT LEFT": "lmove",
    "2 K K LEFT": "lmpop",
    "2 K K MIN": "zmpop",
    "K K 0.001": "blpop brpop brpoplpush bzpopmin bzpopmax",
    "K K LEFT LEFT 0.001": "blmove",
    "0.001 2 K K LEFT": "blmpop",
    "0.001 2 K K MIN": "bzmpop",
    "K FIELDS 1 f": "httl hpttl hexpiretime hpexpiretime hpersist hgetdel hgetex",
    "K 1 FIELDS 1 f": "hexpire hpexpire hexpireat hpexpireat",
    "K FIELDS 1 f 1": "hsetex",
    "K 1 1 m": "geoadd",
    "K FROMLONLAT 1 1 BYRADIUS 1 m": "geosearch",
    "K K FROMLONLAT 1 1 BYRADIUS 1 m": "geosearchstore",
    "K 1 1 1 m": "georadius_ro",
    "K 1 1 1 m STORE K": "georadius",
    "K m 1 m": "georadiusbymember_ro",
    "K m 1 m STOREDIST K": "georadiusbymember",
    "K * f 1": "xadd",
    "K MAXLEN 0": "xtrim",
    "K g c 0 0": "xclaim xautoclaim",
    "STREAMS K K 0 0": "xread",
    "GROUP g c STREAMS K K > >": "xreadgroup",
    "1 K sinterstore unused K": "txresult",
    "return 2 K K": "eval eval_ro evalsha evalsha_ro fcall fcall_ro",
}

# Commands without keys that would read or change the keys of others.
ON_ALL_KEYS = {
    "mine 1 1 1": "mirror|apply",
    "mine 1": "mirror|write mirror|store",
    "other 1": "mirror|write mirror|store",
    "": "flushall flushdb backup|next sync",
    "other:{0}": "mirror|load mirror|fence",
    "0 1": "swapdb",
    "0 1 other": "mirror|swapdb",
    "1": "backup|begin",
    "other 1 1 1": "mirror|apply",
    "other": "keyspace|cancel keyspace|drop keyspace|flush mirror|claim mirror|reset",
    "other READ any": "keyspace|alter keyspace|preview",
    "another MODE raft": "keyspace|create",
}

# The arguments make the administrative commands harmless.
WITHOUT_KEYS = {
    "": "acl|cat acl|dump acl|genpass acl|list acl|load acl|log acl|save acl|users acl|whoami "
        "backup|done backup|end backup|fix client|getname client|getredir client|id client|info "
        "client|list client|trackinginfo client|unpause cluster|info cluster|myid cluster|nodes "
        "cluster|shards cluster|slots command command|count command|docs command|info "
        "command|list config|resetstat config|rewrite conflicts dbsize discard exec function|dump "
        "function|flush function|kill function|list function|stats hello keyspace|health "
        "keyspace|list latency|doctor latency|histogram latency|latest latency|reset lock|list "
        "module|list monitor multi ping pubsub|channels pubsub|numpat pubsub|numsub "
        "pubsub|shardchannels pubsub|shardnumsub punsubscribe quit randomkey readonly readwrite "
        "reset role script|flush script|kill sentinel|masters sentinel|myid server|init "
        "server|list session|token shard|list slowlog|len slowlog|reset sunsubscribe time "
        "unsubscribe unwatch backup|list config|reload save lastsave "
        "hotkeys|get hotkeys|reset hotkeys|stop",
    "METRICS 1 NET DURATION 1": "hotkeys|start",
    "none": "acl|deluser acl|getuser acl|restore auth backup|hold client|caching client|no-evict "
            "client|no-touch client|pause client|reply client|request client|setname "
            "client|unblock cluster|keyslot echo failover function|delete function|load "
            "function|restore latency|history psubscribe script|debug script|exists script|load "
            "server|activate server|drain server|remove server|replace session|resume shutdown "
            "ssubscribe subscribe client|import bgsave",
    "none neither 0": "backup|report",
    "none 0": "client|tunnel",
    "nobody": "backup|unregister",
    "none none": "acl|dryrun acl|setuser client|setinfo command|getkeys config|set publish "
                 "spublish command|getkeysandflags",
    "other": "keyspace|check keyspace|digest keyspace|feed keyspace|info "
             "sentinel|get-master-addr-by-name "
             "sentinel|master sentinel|replicas sentinel|sentinels sentinel|slaves "
             "mirror|written mirror|status",
    "*": "keys config|get",
    "-1": "slowlog|get",
    "0": "select",
    "0 0": "wait",
    "0 0 0": "waitaof",
    "0 COUNT 10000": "scan",
    "everything": "info",
    "ID 999999": "client|kill",
    "ON BCAST": "client|tracking",
}


def calls(table):
    """Returns the words of each call in one of the tables, by the command's name."""
    return {name: name.split("|") + arguments.split()
            for arguments, names in table.items() for name in names.split()}
