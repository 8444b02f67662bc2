/* SPDX-License-Identifier: Apache-2.0 */
/* Translates the commands of the replication stream. See translate.h. */
#include "migrate/apply/translate.h"

#include "base/hash.h"
#include "base/text.h"
#include "migrate/apply/json_commands.h"

/* ---- writing commands ---- */

static void emit_prefixed_key(struct translation *t, const char *prefix, struct bytes key)
{
    struct reply r = {t->out, 2};

    reply_bulk_begin(&r, strlen(prefix) + key.len);
    buf_put(t->out, prefix, strlen(prefix));
    buf_put(t->out, key.at, key.len);
    reply_bulk_end(&r);
}

/* Returns a hint for the key's shard. Keys of the same shard probably get the same number. */
static uint64_t estimate_shard(const struct translation *t, struct bytes key)
{
    const struct bytes prefix = bytes_of_str(t->destination.prefix);
    const struct target_keyspace *k = import_target_key_keyspace(t->target, t->destination.database,
                                                                 prefix.len > 0 ? prefix : key);
    uint64_t slot = key_slot(key);

    if (prefix.len > 0 && memchr(key.at, '{', key.len) == NULL) slot = hash64(key) % SLOTS;
    return (uint64_t)(k - t->target->keyspaces) * SLOTS + slot * k->n_shards / SLOTS;
}

/* Returns whether args[i] is a BY or GET pattern of SORT, which expands to key names. */
static bool is_sort_pattern(const struct command *c, const struct bytes *args, uint32_t i)
{
    return c->id == COMMAND_SORT && i > 2 && memchr(args[i].at, '*', args[i].len) != NULL &&
           (bytes_equal_nocase(args[i - 1], "by") || bytes_equal_nocase(args[i - 1], "get"));
}

bool translate_keys_are_independent(const struct command *c)
{
    return c->id == COMMAND_MSET || c->id == COMMAND_DEL || c->id == COMMAND_UNLINK;
}

static void emit_command(struct translation *t, const struct command *c, const struct bytes *args,
                         uint32_t n_args)
{
    const bool keys_are_independent = translate_keys_are_independent(c) || c->id == COMMAND_MSETEX;
    const uint32_t first = command_next_key(c, 0, args, n_args);
    struct reply r = {t->out, 2};

    reply_array(&r, n_args);
    for (uint32_t i = 0, key = first; i < n_args; i++) {
        const bool is_key = i == key && key != 0;
        if (is_key || is_sort_pattern(c, args, i))
            emit_prefixed_key(t, t->destination.prefix, args[i]);
        else
            reply_bulk(&r, args[i]);
        if (!is_key) continue;
        if (i != first && !keys_are_independent && !t->is_cross_shard)
            t->is_cross_shard = estimate_shard(t, args[i]) != estimate_shard(t, args[first]);
        key = command_next_key(c, key, args, n_args);
    }
    t->n_commands++;
}

void translate_emit_command(struct translation *t, const struct bytes *args, uint32_t n_args)
{
    const struct command *container;

    emit_command(t, command_find(args, n_args, &container), args, n_args);
}

/* Adds `n` arguments to the command that is being built in t->args. */
static void add_args(struct translation *t, const struct bytes *args, uint32_t n)
{
    buf_put(&t->args, args, n * sizeof *args);
}

/* Emits the command in t->args, and empties t->args. Returns NULL, or an error if the command has
 * too few arguments. */
static const char *finish_command(struct translation *t)
{
    const struct bytes *args = (const void *)t->args.at;
    const uint32_t n_args = (uint32_t)(t->args.len / sizeof *args);
    const struct command *container, *c = command_find(args, n_args, &container);

    t->args.len = 0;
    if (!command_arity_ok(c, n_args)) return TRANSLATE_SYNTAX_ERROR;
    emit_command(t, c, args, n_args);
    return NULL;
}

/* ---- strings ---- */

/* Leaves out the condition of SET. A master propagates SET only if the condition held, and sennit
 * may encode a HyperLogLog with other bytes than those that IFEQ has compared. */
static const char *translate_set(struct translation *t, const struct bytes *args, uint32_t n_args)
{
    add_args(t, args, 3);
    for (uint32_t i = 3; i < n_args; i++) {
        if (set_option_is_comparison(args[i]))
            i++;
        else
            add_args(t, &args[i], 1);
    }
    return finish_command(t);
}

/* ---- streams ---- */

/* Returns the number of arguments of the option of XADD or XTRIM at args[0], or 0 for an ID. */
static uint32_t count_stream_option_args(const struct bytes *args, uint32_t n_args)
{
    const struct bytes word = args[0];

    if (word.len == 0 || word.at[0] <= '9') return 0;
    if (bytes_equal_nocase(word, "maxlen") || bytes_equal_nocase(word, "minid"))
        return n_args > 1 && (bytes_equal_str(args[1], "=") || bytes_equal_str(args[1], "~")) ? 3
                                                                                              : 2;
    if (bytes_equal_nocase(word, "idmp")) return 3;
    return bytes_equal_nocase(word, "idmpauto") || bytes_equal_nocase(word, "limit") ? 2 : 1;
}

/* Translates XADD and XTRIM. A master replaces "~ threshold" with "= result", and its replicas
 * ignore LIMIT. IDMP and IDMPAUTO of Redis 8.6 only decide whether the entry is added.
 *
 * For MINID, that result is the first ID of Redis' oldest remaining node. With DELREF or ACKED,
 * Redis may also have removed later entries, which the command does not show. */
static const char *translate_xadd_or_xtrim(struct translation *t, const struct bytes *args,
                                           uint32_t n_args)
{
    bool has_replaced_id = false, examines_groups = false;
    uint32_t at = 2;

    add_args(t, args, 2);
    for (uint32_t n; at < n_args && (n = count_stream_option_args(args + at, n_args - at)) > 0;
         at += n) {
        const struct bytes word = args[at];
        const bool is_minid = bytes_equal_nocase(word, "minid");

        if (n > n_args - at) return TRANSLATE_SYNTAX_ERROR;
        has_replaced_id |= is_minid && n == 3;
        examines_groups |= bytes_equal_nocase(word, "delref") || bytes_equal_nocase(word, "acked");
        if (n == 1)
            add_args(t, &word, 1);
        else if (is_minid || bytes_equal_nocase(word, "maxlen"))
            add_args(t, (const struct bytes[]){word, args[at + n - 1]}, 2);
    }
    /* A master replaces `*` with the new id, unless the entry was a duplicate. */
    if (at < n_args && bytes_equal_str(args[at], "*")) return NULL;
    t->needs_copy = has_replaced_id && examines_groups;
    add_args(t, args + at, n_args - at);
    return finish_command(t);
}

/* ---- hashes ---- */

/* Moves the FIELDS clause to the end, where sennit requires it. Since Redis 8.4, options may follow
 * the fields. `args_per_field` counts the name and any value. */
static const char *translate_hash_field_command(struct translation *t, const struct bytes *args,
                                                uint32_t n_args, uint32_t args_per_field)
{
    uint32_t first = 2;
    int64_t n;

    while (first + 1 < n_args && !bytes_equal_nocase(args[first], "fields"))
        first++;
    if (first + 1 == n_args || !parse_i64(args[first + 1], &n) || n < 1 ||
        n > (n_args - first - 2) / args_per_field)
        return TRANSLATE_SYNTAX_ERROR;
    const uint32_t end = first + 2 + (uint32_t)n * args_per_field;
    add_args(t, args, first);
    add_args(t, args + end, n_args - end);
    add_args(t, args + first, end - first);
    return finish_command(t);
}

/* ---- keys ---- */

/* Translates COPY and MOVE, whose destination may have another prefix than the source. */
static const char *translate_copy_or_move(struct translation *t, const struct bytes *args,
                                          uint32_t n_args, bool is_move)
{
    struct import_destination to = t->destination;
    struct reply r = {t->out, 2};
    uint32_t at = is_move ? 2 : 0;
    int64_t database = 0;

    for (uint32_t i = 3; i + 1 < n_args; i++)
        if (bytes_equal_nocase(args[i], "db")) at = i + 1;
    if (at != 0 && (!parse_i64(args[at], &database) ||
                    !import_target_map_database(t->target, (uint64_t)database, &to)))
        return "sennit has only 16 databases; give the destination a keyspace with --db";
    if (at != 0) t->copy_database = (uint32_t)database;
    reply_array(&r, 6);
    reply_bulk_str(&r, "COPY");
    emit_prefixed_key(t, t->destination.prefix, args[1]);
    emit_prefixed_key(t, to.prefix, args[is_move ? 1 : 2]);
    reply_bulk_str(&r, "DB");
    reply_bulk_int(&r, to.database);
    reply_bulk_str(&r, "REPLACE");
    t->n_commands++;
    t->is_cross_shard = true;
    if (is_move) TRANSLATE_EMIT_COMMAND(t, BYTES_OF("DEL"), args[1]);
    return NULL;
}

/* ---- results that sennit cannot repeat ---- */

static bool has_option(const struct bytes *args, uint32_t n_args, uint32_t from, const char *word)
{
    for (uint32_t i = from; i < n_args; i++)
        if (bytes_equal_nocase(args[i], word)) return true;
    return false;
}

/* Returns whether the command may store other data in sennit than in Redis. A wrong `true` only
 * costs a copy. The server detects the cases that depend on the data (ERROR_AMBIGUOUS). */
static bool needs_copy(const struct command *c, const struct bytes *args, uint32_t n_args)
{
    switch ((int)c->id) {
    /* COUNT depends on the order of the search, and distances depend on the C library. */
    case COMMAND_GEORADIUS:
    case COMMAND_GEORADIUSBYMEMBER:
    case COMMAND_GEOSEARCHSTORE: return true;
    /* The result is undefined if the scores differ. */
    case COMMAND_ZRANGESTORE: return has_option(args, n_args, 5, "bylex");
    /* sennit lacks AGGREGATE COUNT. */
    case COMMAND_ZINTERSTORE:
    case COMMAND_ZUNIONSTORE: return has_option(args, n_args, 5, "count");
    /* Equal ALPHA weights have no defined order, and a pattern may name a key in another shard. */
    case COMMAND_SORT:
        for (uint32_t i = 3; i < n_args; i++)
            if (is_sort_pattern(c, args, i)) return true;
    }
    return false;
}

/* ---- dispatch ---- */

/* Translates the commands of Redis and Valkey that sennit does not have. */
static const char *translate_foreign_command(struct translation *t, const struct bytes *args,
                                             uint32_t n_args)
{
    /* These commands change nothing that sennit stores. */
    static const char *const ignored[] = {"replconf", "pfdebug", "xcfgset", "xidmprecord"};

    for (size_t i = 0; i < sizeof ignored / sizeof *ignored; i++)
        if (bytes_equal_nocase(args[0], ignored[i])) return NULL;
    const bool is_restore = bytes_equal_nocase(args[0], "restore-asking");
    if (!is_restore && !bytes_equal_nocase(args[0], "json.numpowby"))
        return "sennit does not have this command";
    if (n_args < 4) return TRANSLATE_SYNTAX_ERROR;
    if (is_restore) {
        add_args(t, (const struct bytes[]){BYTES_OF("RESTORE")}, 1);
        add_args(t, args + 1, n_args - 1);
        return finish_command(t);
    }
    /* The import copies the key args[1]. The emitted command is never executed. */
    TRANSLATE_EMIT_COMMAND(t, BYTES_OF("DEL"), args[1]);
    t->needs_copy = true;
    return NULL;
}

const char *translate_command(struct translation *t, const struct command *c,
                              const struct bytes *args, uint32_t n_args)
{
    t->args.len = 0;
    if (c == NULL) return translate_foreign_command(t, args, n_args);
    if (!command_arity_ok(c, n_args)) return TRANSLATE_SYNTAX_ERROR;
    switch ((int)c->id) {
    case COMMAND_PING:
    case COMMAND_PFCOUNT: /* Redis has only cached the count. */
    case COMMAND_SCRIPT_FLUSH: return NULL;
    case COMMAND_SET:
        if (n_args == 3) break;
        return translate_set(t, args, n_args);
    case COMMAND_HPEXPIREAT: return translate_hash_field_command(t, args, n_args, 1);
    case COMMAND_HSETEX: return translate_hash_field_command(t, args, n_args, 2);
    case COMMAND_COPY:
    case COMMAND_MOVE: return translate_copy_or_move(t, args, n_args, c->id == COMMAND_MOVE);
    case COMMAND_XADD:
    case COMMAND_XTRIM: return translate_xadd_or_xtrim(t, args, n_args);
    case COMMAND_EVAL:
    case COMMAND_EVALSHA:
        if (t->destination.prefix[0] == 0) break;
        return "the keys inside a script cannot get the prefix of --db; set "
               "lua-replicate-commands to yes in Redis";
    case COMMAND_PUBLISH:
    case COMMAND_SPUBLISH:
    case COMMAND_SCRIPT_LOAD: break;
    default:
        if ((c->flags & (CF_WRITE | CF_SHARD | CF_LOCK | CF_ADMIN)) != (CF_WRITE | CF_SHARD))
            return "it is not a write command";
        t->needs_copy = is_json_command_name(args[0])
                            ? json_command_needs_copy(c, args, n_args, t->has_redisjson,
                                                      t->args.mem)
                            : needs_copy(c, args, n_args);
    }
    emit_command(t, c, args, n_args);
    return NULL;
}

const struct command *translate_decode_command(struct cursor *in, struct buf *args)
{
    const struct command *container;
    int64_t n;

    if (cursor_remaining(in) == 0) return NULL;
    check(reply_read_header(in, '*', &n));
    args->len = 0;
    struct bytes *at = (void *)buf_extend(args, (size_t)n * sizeof *at);
    for (int64_t i = 0; i < n; i++)
        check(reply_read_bulk(in, &at[i]));
    return command_find(at, (uint32_t)n, &container);
}
