/* SPDX-License-Identifier: Apache-2.0 */
/* The samples of every write command. A command without one fails the build (check_samples.c).
 * Absolute times are EPOCH_S (observe.h) plus one of the TTLs in samples.h. */
#include "shard/multi/laws/samples.h"

#define STARTS(...) ((const char *const[]){__VA_ARGS__, NULL})

/* clang-format off */
static const struct sample key_samples[] = {
    {"DEL K", REMOVES | CORE},
    {"EXPIREAT K 3000", ONLY_TTL | IF | CORE},
    {"PEXPIREAT K 1500000", ONLY_TTL | IF | CORE},
    {"PERSIST K", ONLY_TTL},
    {"RENAME K J", REMOVES | REPLACES_J},
    {"COPY J K REPLACE", REPLACES | CORE},
    {"RESTORE K 0 <dump> REPLACE", REPLACES},
    {0},
};

static const struct sample strings[] = {
    {"SET K x", REPLACES | CORE},
    {"SET K y EX 500", REPLACES | CORE},
    {"SET K z KEEPTTL", 0},
    {"SET K w XX", REPLACES | IF},
    {"SETNX K n", REPLACES | IF},
    {"SETEX K 2000 e", REPLACES},
    {"PSETEX K 500000 x", REPLACES},
    {"GETSET K g", REPLACES},
    {"GETDEL K", REMOVES | POPS},
    {"DELEX K IFEQ old", REMOVES},
    {"DELIFEQ K old", REMOVES},
    {"GETEX K", REMOVES},
    {"GETEX K EX 2000", ONLY_TTL | IF},
    {"MSET K m J m", REPLACES | REPLACES_J},
    {"MSETNX K m", REPLACES | IF},
    {"MSETEX 1 K m EX 2000", REPLACES},
    {"APPEND K ?", CORE},
    {"SETRANGE K 1 r", COMBINES | CORE},
    {"VSET K <context> v", REPLACES},
    {"VDEL K <context>", REMOVES},
    {"UNLINK K", REMOVES},
    {"EXPIRE K 0", REMOVES},
    {"EXPIRE K 2000 GT", ONLY_TTL | IF},
    {"PEXPIRE K 500000 NX", ONLY_TTL | IF},
    {"RENAMENX J K", REPLACES | IF},
    {0},
};

static const struct sample counters[] = {
    {"INCR K", ADDS | CORE},
    {"DECR K", ADDS},
    {"INCRBY K 20", ADDS | CORE},
    {"DECRBY K 300", ADDS},
    {"INCRBYFLOAT K 0.5", ADDS},
    {"EVAL redis.call('incrby',KEYS[1],4000) 1 K", ADDS},
    {"SET K 50000", REPLACES | CORE},
    {"SET K 600000 EX 500", REPLACES | CORE},
    {"SET K text", REPLACES},
    {"GETSET K 0", REPLACES},
    {"APPEND K 7", 0},
    {0},
};

static const struct sample bitmaps[] = {
    {"SETBIT K 6 1", COMBINES | CORE},
    {"SETBIT K 1 0", COMBINES | CORE},
    {"SETBIT K 30 1", COMBINES | CORE},
    {"BITFIELD K SET u8 8 66", COMBINES | CORE},
    {"BITFIELD K INCRBY u4 12 1", COMBINES},
    {"BITFIELD K GET u8 0", REMOVES},
    {"SETRANGE K 0 pq", COMBINES},
    {"BITOP OR K K J", REPLACES},
    {"SET K xy", REPLACES | CORE},
    {0},
};

/* The sizes of the sets are powers of two, so that a count identifies a union. */
static const struct sample hyperloglogs[] = {
    {"PFADD K a", COMBINES | IF | CORE},
    {"PFADD K b c", COMBINES | IF | CORE},
    {"PFADD K d e f g", COMBINES | IF | CORE},
    {"PFMERGE K J", COMBINES | CORE},
    {0},
};

static const struct sample hashes[] = {
    {"HSET K a 50", CORE},
    {"HSET K c 600", CORE},
    {"HMSET K a text c 7000", 0},
    {"HSETNX K c 80000", IF},
    {"HDEL K a", REMOVES | CORE},
    {"HDEL K a b", REMOVES},
    {"HGETDEL K FIELDS 1 b", REMOVES | POPS},
    {"HINCRBY K a 3", ADDS | CORE},
    {"HINCRBYFLOAT K c 0.5", ADDS},
    {"HEXPIRE K 2000 FIELDS 1 a", ONLY_TTL | CORE},
    {"HPEXPIRE K 0 FIELDS 1 a", REMOVES},
    {"HEXPIREAT K 3000 FIELDS 2 a b", ONLY_TTL},
    {"HPEXPIREAT K 1500000 FIELDS 1 a", ONLY_TTL | CORE},
    {"HPERSIST K FIELDS 1 a", ONLY_TTL},
    {"HGETEX K EX 500 FIELDS 1 b", ONLY_TTL},
    {"HSETEX K EX 500 FIELDS 1 a 90", SETS_TTL},
    {"HSETEX K KEEPTTL FIELDS 1 a 40", 0},
    {0},
};

static const struct sample sets[] = {
    {"SADD K a", CORE},
    {"SADD K c", CORE},
    {"SREM K a", REMOVES | CORE},
    {"SREM K b c", REMOVES | CORE},
    {"SPOP K 9", REMOVES | POPS},
    {"SMOVE K J a", REMOVES | POPS | IF},
    {"SMOVE J K j", POPS | IF},
    {"SUNIONSTORE K K J", REPLACES | CORE},
    {"SINTERSTORE K K J", REPLACES},
    {"SDIFFSTORE J K J", REMOVES | REPLACES_J},
    {0},
};

static const struct sample sorted_sets[] = {
    {"ZADD K 50 a", CORE},
    {"ZADD K 0 c", CORE},
    {"ZADD K NX 600 c", IF},
    {"ZADD K XX 7000 a", 0},
    {"ZADD K GT 80 a", COMBINES | IF | CORE},
    {"ZADD K GT 90 a", COMBINES | IF},
    {"ZADD K LT -5 a", COMBINES | IF},
    {"ZINCRBY K 300 a", ADDS | CORE},
    {"ZADD K INCR 4000 b", ADDS},
    {"ZREM K a", REMOVES | CORE},
    {"ZPOPMIN K", REMOVES | POPS | PICKS | CORE},
    {"ZPOPMAX K", REMOVES | POPS | PICKS},
    {"ZMPOP 1 K MIN COUNT 2", REMOVES | POPS | PICKS},
    {"BZPOPMIN K 1", REMOVES | POPS | PICKS},
    {"BZPOPMAX K 1", REMOVES | POPS | PICKS},
    {"BZMPOP 1 1 K MAX", REMOVES | POPS | PICKS},
    {"ZREMRANGEBYRANK K 0 0", REMOVES | PICKS},
    {"ZREMRANGEBYSCORE K 0 1", REMOVES | PICKS},
    {"ZREMRANGEBYLEX K - +", REMOVES | PICKS},
    {"ZUNIONSTORE K 2 K J", REPLACES},
    {"ZINTERSTORE K 2 K J", REPLACES},
    {"ZDIFFSTORE K 2 K J", REPLACES},
    {"ZRANGESTORE K J 0 0", REPLACES},
    {0},
};

static const struct sample places[] = {
    {"GEOADD K 13 52 a", CORE},
    {"GEOADD K 14 53 c", CORE},
    {"GEOSEARCHSTORE K J FROMLONLAT 10 50 BYRADIUS 9 km", REPLACES | CORE},
    {"GEORADIUS J 10 50 900 km STORE K", REPLACES},
    {"GEORADIUSBYMEMBER J j 900 km STORE K", REPLACES},
    {"ZREM K a", REMOVES | CORE},
    {0},
};

static const struct sample lists[] = {
    {"LPUSH K l?", CORE},
    {"RPUSH K r? s?", CORE},
    {"RPUSH K same", 0},
    {"LPUSHX K x?", IF},
    {"RPUSHX K y?", IF},
    {"LINSERT K AFTER a i?", IF | CORE},
    {"LSET K 0 t?", PICKS | CORE},
    {"LPOP K", REMOVES | POPS | PICKS | CORE},
    {"RPOP K", REMOVES | POPS | PICKS},
    {"LMPOP 1 K LEFT COUNT 2", REMOVES | POPS | PICKS},
    {"BLPOP K 1", REMOVES | POPS | PICKS},
    {"BRPOP K 1", REMOVES | POPS | PICKS},
    {"BLMPOP 1 1 K RIGHT", REMOVES | POPS | PICKS},
    {"LREM K 0 a", REMOVES},
    {"LTRIM K 1 1", REMOVES | PICKS | CORE},
    {"LMOVE K J LEFT RIGHT", REMOVES | POPS | PICKS},
    {"BLMOVE J K LEFT RIGHT 1", POPS | PICKS},
    {"RPOPLPUSH J K", POPS | PICKS},
    {"BRPOPLPUSH K J 1", REMOVES | POPS | PICKS},
    {"SORT J ALPHA DESC STORE K", REPLACES},
    {0},
};

static const struct sample streams[] = {
    {"XADD K * f v?", CORE},
    {"XADD K 5-1 f e?", 0},
    {"XADD K NOMKSTREAM MAXLEN 1 * f m?", IF | PICKS},
    {"XDEL K 1-1", REMOVES | CORE},
    {"XDELEX K DELREF IDS 1 1-1", REMOVES},
    {"XTRIM K MAXLEN 1", REMOVES | PICKS | CORE},
    {"XTRIM K MINID 1", REMOVES | PICKS},
    {"XSETID K 9-1", 0},
    {"XGROUP CREATE K g 0 MKSTREAM", CORE},
    {"XGROUP CREATE K h $", 0},
    {"XGROUP SETID K g 0", 0},
    {"XGROUP DESTROY K g", REMOVES | CORE},
    {"XGROUP CREATECONSUMER K g cy", IF},
    {"XGROUP DELCONSUMER K g ann", REMOVES},
    {"XREADGROUP GROUP g ann COUNT 1 STREAMS K >", READS | PICKS | CORE},
    {"XREADGROUP GROUP g bob NOACK STREAMS K >", READS | PICKS},
    {"XREADGROUP GROUP g ann STREAMS K 0", READS},
    {"XACK K g 1-1", REMOVES | CORE},
    {"XACKDEL K g IDS 1 1-1", REMOVES},
    {"XCLAIM K g bob 0 1-1", READS},
    {"XAUTOCLAIM K g cy 0 0", READS | PICKS},
    {0},
};

static const struct sample objects[] = {
    {"JSON.SET K $ {\"n\":1,\"s\":\"b\",\"o\":{\"x\":1}}", SAVES | CORE},
    {"JSON.SET K $ {\"m\":2,\"o\":{\"z\":3}}", SAVES | CORE},
    {"JSON.SET K $.n 50", CORE},
    {"JSON.SET K $.n \"text\"", 0},
    {"JSON.SET K $.c 600 NX", IF},
    {"JSON.SET K $.o {\"w\":4}", CORE},
    {"JSON.SET K $.o 5", 0},
    {"JSON.SET K $.o.y ?", CORE},
    {"JSON.MSET K $.o.x 7 K $.c 8", 0},
    {"JSON.MERGE K $ {\"n\":null,\"o\":{\"v\":9}}", 0},
    {"JSON.DEL K $.o", REMOVES | CORE},
    {"JSON.DEL K $", REMOVES},
    {"JSON.FORGET K $.n", REMOVES},
    {"JSON.CLEAR K $.o", REMOVES},
    {"JSON.TOGGLE K $.t", IF},
    {"JSON.NUMINCRBY K $.n 20", ADDS | IF | CORE},
    {"JSON.NUMMULTBY K $.n 3", IF},
    {"JSON.STRAPPEND K $.s \"?\"", IF},
    {0},
};

static const struct sample arrays[] = {
    {"JSON.SET K $ {\"a\":[7,8]}", SAVES | CORE},
    {"JSON.SET K $.a [7,8]", 0},
    {"JSON.SET K $.a [9]", CORE},
    {"JSON.SET K $.a [1,2,3,7]", CORE},
    {"JSON.SET K $.a [2,3,6,7,8]", CORE},
    {"JSON.SET K $.a [3,1,2]", 0},
    {"JSON.SET K $.a [{\"id\":1},{\"id\":3}]", CORE},
    {"JSON.SET K $.a[0] 1?", PICKS},
    {"JSON.SET K $.a[1].admin true", PICKS | CORE},
    {"JSON.ARRAPPEND K $.a 2? 3?", CORE},
    {"JSON.ARRINSERT K $.a 1 4?", PICKS},
    {"JSON.ARRPOP K $.a", REMOVES | POPS | PICKS | CORE},
    {"JSON.ARRTRIM K $.a 1 1", REMOVES | PICKS},
    {"JSON.DEL K $.a[0]", REMOVES | PICKS},
    {"JSON.DEL K $.a", REMOVES | CORE},
    {"JSON.CLEAR K $.a", REMOVES},
    {0},
};

/* Under DOCUMENTS whole, each edit writes the key's only value, as APPEND does for a string. */
static const struct sample documents[] = {
    {"JSON.SET K $ {\"n\":1,\"a\":[7,8]}", CORE},
    {"JSON.SET K $ {\"m\":?,\"a\":[]}", CORE},
    {"JSON.SET K $ ? XX", IF},
    {"JSON.SET K $.c ? NX", IF},
    {"JSON.MERGE K $ {\"n\":null,\"v\":?}", 0},
    {"JSON.NUMINCRBY K $.n 2?", IF | CORE},
    {"JSON.NUMINCRBY K $.n 1", IF},
    {"JSON.ARRPOP K $.a", IF},
    {"JSON.ARRAPPEND K $.a 3?", IF},
    {"JSON.DEL K $.a", IF | CORE},
    {"JSON.DEL K $", REMOVES},
    {0},
};

static const struct sample types[] = {
    {"SET K x", REPLACES | CORE},
    {"INCR K", ADDS},
    {"HSET K c 1", CORE},
    {"HSETEX K EX 500 FIELDS 1 d 1", SETS_TTL},
    {"SADD K c", CORE},
    {"SREM K a c", REMOVES | CORE},
    {"ZADD K 1 c", 0},
    {"RPUSH K r?", 0},
    {"XADD K * f v?", 0},
    {"JSON.SET K $ {\"c\":1}", SAVES | CORE},
    {0},
};

static const struct sample flushes[] = {
    {"FLUSHALL", REMOVES},
    {"FLUSHDB", REMOVES},
    {"SADD K c", 0},
    {0},
};

#define ENTRIES "XADD K 1-1 f a; XADD K 2-1 f b"
#define GROUP ENTRIES "; XGROUP CREATE K g 0; XREADGROUP GROUP g ann "

const struct family families[] = {
    {"string", STARTS("", "SET K old"), "SET J other", strings, true, false},
    {"counter", STARTS("", "SET K 10", "INCRBY K 10"), "SET J 7000000", counters, true, false},
    {"bitmap", STARTS("", "SET K aa", "SETBIT K 1 1", "SETRANGE K 2 s", "BITFIELD K SET u8 0 97",
                      "APPEND K aa"), "SET J bd", bitmaps, true, false},
    {"hyperloglog", STARTS("", "PFADD K a"), "PFADD J h i j k l m n o", hyperloglogs, true, false},
    {"hash", STARTS("", "HSET K a 1 b 2", "HSET K a 1 b 2; HEXPIRE K 1000 FIELDS 1 a",
                    "HINCRBY K a 1; HINCRBY K b 2"),
     "HSET J a 900000 j 9", hashes, true, false},
    {"set", STARTS("", "SADD K a", "SADD K a b"), "SADD J b j", sets, true, false},
    {"zset", STARTS("", "ZADD K 1 a 2 b"), "ZADD J 4 b 9 j", sorted_sets, true, false},
    {"geo", STARTS("", "GEOADD K 12 51 a"), "GEOADD J 10 50 j 11 51 a", places, false, false},
    {"list", STARTS("", "RPUSH K a", "RPUSH K a b c"), "RPUSH J j k", lists, true, false},
    {"stream", STARTS("", ENTRIES, GROUP "COUNT 1 STREAMS K >", GROUP "STREAMS K >"),
     "XADD J 3-1 f j", streams, true, false},
    {"object", STARTS("", "JSON.SET K $ {\"n\":1,\"s\":\"a\",\"t\":true,\"o\":{\"x\":1}}"),
     "JSON.SET J $ {\"j\":1,\"o\":{\"k\":2}}", objects, true, false},
    {"array", STARTS("", "JSON.SET K $ {}", "JSON.SET K $ {\"a\":[1,2,3]}",
                     "JSON.SET K $ {\"a\":[{\"id\":1},{\"id\":2}]}"),
     "JSON.SET J $ {\"a\":[5,6]}", arrays, true, false},
    {"whole", STARTS("", "JSON.SET K $ {\"n\":5,\"a\":[1,2]}"), "JSON.SET J $ {\"a\":[5]}",
     documents, true, false},
    {"types", STARTS("", "SET K 10", "SADD K a"), "HSET J j 1; EXPIRE J 500", types, true, false},
    {"flush", STARTS("SADD K a"), "", flushes, false, true},
    {0},
};
/* clang-format on */

static uint32_t append_samples(const struct sample *s, uint32_t flags, const struct sample **out,
                               uint32_t n)
{
    for (; s->line != NULL; s++) {
        check(n < FAMILY_SAMPLES_MAX);
        if ((s->flags & flags) == flags) out[n++] = s;
    }
    return n;
}

uint32_t family_samples(const struct family *f, uint32_t flags,
                        const struct sample *out[FAMILY_SAMPLES_MAX])
{
    const uint32_t n = append_samples(f->samples, flags, out, 0);

    return f->has_key_samples ? append_samples(key_samples, flags, out, n) : n;
}

bool family_has_whole_documents(const struct family *f)
{
    return f->samples == documents;
}

uint32_t flags_of_similar_sample(const char *line)
{
    const struct sample *all[FAMILY_SAMPLES_MAX];
    uint32_t flags = 0;
    size_t longest = 0;

    for (const struct family *f = families; f->name != NULL; f++)
        for (uint32_t i = 0, n = family_samples(f, 0, all); i < n; i++) {
            size_t len = 0;

            while (line[len] != 0 && line[len] == all[i]->line[len])
                len++;
            if (len <= longest || family_has_whole_documents(f)) continue;
            longest = len;
            flags = all[i]->flags;
        }
    return flags;
}
