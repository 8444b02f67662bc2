/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which write commands MODE multi accepts. A command that is not listed here is
 * refused, because replicas might be unable to merge its effects. */
#include "data/string/msetex.h"
#include "meta/meta.h"
#include "shard/multi/site.h"
#include "store/crdt_collections.h"

enum key_use {
    USE_REFUSED = 0,
    USE_NO_KEY, /* The command itself writes no key, as with EVAL or LOCK. */
    /* The command changes elements or the TTL of an existing key, as HSET or EXPIRE
     * does. */
    USE_ELEMENTS,
    /* The command may replace, remove or copy a whole key, as SET or DEL does. */
    USE_ENTIRE_KEY,
    USE_DOCUMENT, /* The command edits a JSON document, and checks the sizes of its values. */
    USE_STREAM,   /* The command changes a stream. */
};

#define ELEMENTS(id) [COMMAND_##id] = USE_ELEMENTS
#define ENTIRE_KEY(id) [COMMAND_##id] = USE_ENTIRE_KEY
#define STREAM(id) [COMMAND_##id] = USE_STREAM
/* clang-format off */
static const uint8_t key_use_by_command[COMMAND_END] = {
    ELEMENTS(HSET), ELEMENTS(HMSET), ELEMENTS(HSETNX), ELEMENTS(HDEL), ELEMENTS(HINCRBY),
    ELEMENTS(HINCRBYFLOAT), ELEMENTS(HGETDEL), ELEMENTS(HGETEX), ELEMENTS(HSETEX),
    ELEMENTS(HEXPIRE), ELEMENTS(HPEXPIRE), ELEMENTS(HEXPIREAT), ELEMENTS(HPEXPIREAT),
    ELEMENTS(HPERSIST),
    ELEMENTS(SADD), ELEMENTS(SREM), ELEMENTS(SPOP), ELEMENTS(SMOVE),
    ENTIRE_KEY(SDIFFSTORE), ENTIRE_KEY(SINTERSTORE), ENTIRE_KEY(SUNIONSTORE),
    ELEMENTS(ZADD), ELEMENTS(ZINCRBY), ELEMENTS(ZREM), ELEMENTS(ZPOPMIN), ELEMENTS(ZPOPMAX),
    ELEMENTS(ZMPOP), ELEMENTS(ZREMRANGEBYLEX), ELEMENTS(ZREMRANGEBYRANK),
    ELEMENTS(ZREMRANGEBYSCORE),
    ENTIRE_KEY(ZDIFFSTORE), ENTIRE_KEY(ZINTERSTORE), ENTIRE_KEY(ZUNIONSTORE), ENTIRE_KEY(ZRANGESTORE),
    ELEMENTS(GEOADD), ENTIRE_KEY(GEOSEARCHSTORE), ENTIRE_KEY(GEORADIUS), ENTIRE_KEY(GEORADIUSBYMEMBER),
    ENTIRE_KEY(SORT),
    ELEMENTS(LPUSH), ELEMENTS(RPUSH), ELEMENTS(LPUSHX), ELEMENTS(RPUSHX), ELEMENTS(LPOP),
    ELEMENTS(RPOP), ELEMENTS(LMPOP), ELEMENTS(LMOVE), ELEMENTS(RPOPLPUSH), ELEMENTS(LSET),
    ELEMENTS(LREM), ELEMENTS(LTRIM), ELEMENTS(LINSERT),
    ELEMENTS(BLPOP), ELEMENTS(BRPOP), ELEMENTS(BLMPOP), ELEMENTS(BLMOVE), ELEMENTS(BRPOPLPUSH),
    ELEMENTS(BZPOPMIN), ELEMENTS(BZPOPMAX), ELEMENTS(BZMPOP),
    ELEMENTS(EXPIRE), ELEMENTS(PEXPIRE), ELEMENTS(EXPIREAT), ELEMENTS(PEXPIREAT),
    ELEMENTS(PERSIST),
    ENTIRE_KEY(SET), ENTIRE_KEY(DEL), ENTIRE_KEY(UNLINK), ENTIRE_KEY(COPY), ENTIRE_KEY(RENAME), ENTIRE_KEY(RENAMENX),
    ENTIRE_KEY(RESTORE),
    STREAM(XADD), STREAM(XTRIM), STREAM(XDEL), STREAM(XDELEX), STREAM(XSETID), STREAM(XREADGROUP),
    STREAM(XACK), STREAM(XACKDEL), STREAM(XCLAIM), STREAM(XAUTOCLAIM), STREAM(XGROUP_CREATE),
    STREAM(XGROUP_SETID), STREAM(XGROUP_DESTROY), STREAM(XGROUP_CREATECONSUMER),
    STREAM(XGROUP_DELCONSUMER),
};
/* clang-format on */

static enum key_use command_key_use(const struct command *c)
{
    static const struct {
        char name[12];
        enum key_use use;
    } groups[] = {
        {"string", USE_ENTIRE_KEY}, {"bitmap", USE_ENTIRE_KEY}, {"hyperloglog", USE_ENTIRE_KEY},
        {"scripting", USE_NO_KEY},  {"lock", USE_NO_KEY},       {"server", USE_NO_KEY},
        {"cluster", USE_NO_KEY},    {"json", USE_DOCUMENT}};

    if (LIKELY(key_use_by_command[c->id] != USE_REFUSED)) return key_use_by_command[c->id];
    for (size_t i = 0; i < sizeof groups / sizeof *groups; i++)
        if (strcmp(c->group, groups[i].name) == 0) return groups[i].use;
    return USE_REFUSED;
}

bool site_can_merge_command(const struct command *c)
{
    return command_key_use(c) != USE_REFUSED;
}

/* Returns whether the command could remove more than MULTI_MASTER_REMOVED_MAX elements of `key`,
 * which is refused below feature level 4.
 * Concurrent writes may give a key collections of several types, of which clients see
 * only one. The others do not count here, because no command could shrink them below the
 * limit. */
static bool removes_too_many_elements(struct shard *s, struct bytes key, enum key_use use)
{
    struct store_crdt_collection sb;
    struct item item;
    uint64_t n = 0;

    if (!store_find(s->store, key, &item) || !meta_is_crdt_collection(item.meta)) return false;
    const enum item_type visible_type = site_visible_type(s, item);
    store_crdt_collection_open_item(&sb, s->store, &item);
    for (enum item_type type = ITEM_HASH; type != ITEM_NONE; type = crdt_next_type(type))
        if (visible_type == ITEM_STRING || (type == visible_type && use == USE_ENTIRE_KEY))
            n += crdt_collection_count(&sb.crdt, type);
    crdt_collection_close(&sb.crdt);
    return n > MULTI_MASTER_REMOVED_MAX;
}

/* Returns whether this is RESTORE ... AT, which adds further elements from a backup to an
 * existing key. */
static bool is_restore_continuation(const struct command_call *call)
{
    for (uint32_t i = 4; call->command->id == COMMAND_RESTORE && i < call->n_args; i++)
        if (bytes_equal_nocase(call->args[i], "at")) return true;
    return false;
}

static bool is_blocking_pop(enum command_id id)
{
    return id == COMMAND_BLPOP || id == COMMAND_BRPOP || id == COMMAND_BLMPOP ||
           id == COMMAND_BLMOVE || id == COMMAND_BRPOPLPUSH || id == COMMAND_BZPOPMIN ||
           id == COMMAND_BZPOPMAX || id == COMMAND_BZMPOP;
}

bool site_refuses_blocking_pop(const struct shard *s, const struct command *command)
{
    return s->is_strict && is_blocking_pop(command->id);
}

bool site_is_pop_command(enum command_id id)
{
    return id == COMMAND_LPOP || id == COMMAND_RPOP || id == COMMAND_LMPOP || id == COMMAND_LMOVE ||
           id == COMMAND_RPOPLPUSH || id == COMMAND_SPOP || id == COMMAND_SMOVE ||
           id == COMMAND_ZPOPMIN || id == COMMAND_ZPOPMAX || id == COMMAND_ZMPOP ||
           id == COMMAND_GETDEL || id == COMMAND_HGETDEL || id == COMMAND_JSON_ARRPOP ||
           is_blocking_pop(id);
}

static bool has_keepttl_option(const struct command_call *call, uint32_t from)
{
    for (uint32_t i = from; i < call->n_args; i++) {
        if (bytes_equal_nocase(call->args[i], "keepttl")) return true;
        if (bytes_equal_nocase(call->args[i], "fields")) break;
        /* Skip the argument of IFEQ, IFNE, IFDEQ or IFDNE. */
        i += call->args[i].len > 2 && bytes_equal_nocase((struct bytes){call->args[i].at, 2}, "if");
    }
    return false;
}

static bool keeps_ttl(const struct command_call *call)
{
    static const bool always[] = {
        [COMMAND_INCR] = true,        [COMMAND_DECR] = true,     [COMMAND_INCRBY] = true,
        [COMMAND_DECRBY] = true,      [COMMAND_APPEND] = true,   [COMMAND_SETRANGE] = true,
        [COMMAND_SETBIT] = true,      [COMMAND_BITFIELD] = true, [COMMAND_PFADD] = true,
        [COMMAND_PFMERGE] = true,     [COMMAND_HINCRBY] = true,  [COMMAND_HINCRBYFLOAT] = true,
        [COMMAND_INCRBYFLOAT] = true,
    };
    const enum command_id id = call->command->id;
    struct msetex_args a;

    if (id == COMMAND_SET) return has_keepttl_option(call, 3);
    if (id == COMMAND_HSETEX) return has_keepttl_option(call, 2);
    if (id == COMMAND_MSETEX)
        return msetex_parse(call->args, call->n_args, call->now, &a) == ERROR_NONE && a.keeps_ttl;
    return id < sizeof always && always[id];
}

/* Equal strings and fields are always a conflict, so only scores and documents need this. */
static bool updates_value(const struct site *site, const struct command_call *call)
{
    const bool is_whole = site->has_whole_documents;
    const enum command_id id = call->command->id;

    for (uint32_t i = 2; id == COMMAND_ZADD && i + 2 < call->n_args && i < 6; i++)
        if (bytes_equal_nocase(call->args[i], "incr")) return true;
    if (id == COMMAND_JSON_NUMINCRBY) return is_whole || site->conflict_policy != CONFLICT_CRDT;
    return id == COMMAND_ZINCRBY || id == COMMAND_JSON_NUMMULTBY || id == COMMAND_JSON_TOGGLE ||
           id == COMMAND_JSON_STRAPPEND ||
           (is_whole && (id == COMMAND_JSON_ARRAPPEND || id == COMMAND_JSON_ARRINSERT ||
                         id == COMMAND_JSON_ARRPOP));
}

static void begin_intent(struct site_intent *intent, enum command_id id, enum key_use use)
{
    intent->rule = MERGE_NONE;
    intent->bit_ranges.len = 0;
    intent->returns_removed = site_is_pop_command(id);
    intent->overwrites = use == USE_ENTIRE_KEY || use == USE_DOCUMENT;
    intent->pushes_left = id == COMMAND_LPUSH;
    intent->advances_group = id == COMMAND_XREADGROUP || id == COMMAND_XCLAIM;
    intent->restores = id == COMMAND_RESTORE;
    intent->positions = id == COMMAND_LINSERT ? POSITIONS_INSERTED
                        : id == COMMAND_LSET  ? POSITIONS_COMPLETE
                                              : POSITIONS_NUMBERED;
}

bool site_supports_inserts_and_field_ttls(void *ctx)
{
    return shard_has_feature(ctx, META_FEATURE_MULTI_ELEMENTS);
}

static bool is_insert_or_field_ttl_command(enum command_id id)
{
    return id == COMMAND_LINSERT || id == COMMAND_HEXPIRE || id == COMMAND_HPEXPIRE ||
           id == COMMAND_HEXPIREAT || id == COMMAND_HPEXPIREAT || id == COMMAND_HPERSIST;
}

enum error_code site_admit_command(void *ctx, const struct command_call *call)
{
    struct shard *s = ctx;
    enum key_use use = command_key_use(call->command);
    uint32_t at = 0;

    if (use == USE_REFUSED) return ERROR_MANY_REFUSED;
    if (is_insert_or_field_ttl_command(call->command->id) &&
        !site_supports_inserts_and_field_ttls(s))
        return ERROR_MANY_UPGRADE;
    if (site_refuses_blocking_pop(s, call->command)) return ERROR_STRICT_POP;
    begin_intent(&s->site->intent, call->command->id, use);
    s->site->intent.keeps_ttl = keeps_ttl(call);
    s->site->intent.updates_value = updates_value(s->site, call);
    if (use == USE_DOCUMENT)
        s->site->intent.saves_document = call->command->id == COMMAND_JSON_MSET ||
                                         (call->command->id == COMMAND_JSON_SET &&
                                          call->n_args == 4);
    if (use == USE_STREAM) return site_supports_streams(s) ? ERROR_NONE : ERROR_STREAM_VERSION;
    for (uint32_t i = 2; use == USE_ELEMENTS && i < call->n_args; i++)
        if (call->args[i].len > CRDT_COLLECTION_ELEMENT_MAX) return ERROR_MANY_VALUE;
    if (use == USE_NO_KEY || LIKELY(site_supports_merge_rules(s))) return ERROR_NONE;
    if (is_restore_continuation(call)) use = USE_ELEMENTS;
    while ((at = command_next_key(call->command, at, call->args, call->n_args)) != 0)
        if (removes_too_many_elements(s, call->args[at], use)) return ERROR_MANY_LARGE;
    return ERROR_NONE;
}
