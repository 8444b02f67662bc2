/* SPDX-License-Identifier: Apache-2.0 */
/* Translates the commands of the replication stream, except those on streams. See
 * translate.h. */
#include "migrate/apply/translate.h"

#include "base/hash.h"
#include "base/text.h"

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

static void emit_command(struct translation *t, const struct command *c, const struct bytes *args,
                         uint32_t n_args)
{
    const bool keys_are_independent = c->id == COMMAND_MSET || c->id == COMMAND_DEL ||
                                      c->id == COMMAND_UNLINK;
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

void translate_add_args(struct translation *t, const struct bytes *args, uint32_t n)
{
    buf_put(&t->args, args, n * sizeof *args);
}

const char *translate_finish_command(struct translation *t)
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

/* Adds the options of SET or MSETEX, without the conditions. */
static void add_set_options(struct translation *t, const struct bytes *args, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++) {
        if (args[i].len > 2 && bytes_equal_nocase((struct bytes){args[i].at, 2}, "if"))
            i++;
        else if (!bytes_equal_nocase(args[i], "nx") && !bytes_equal_nocase(args[i], "xx"))
            translate_add_args(t, &args[i], 1);
    }
}

static const char *translate_set(struct translation *t, const struct bytes *args, uint32_t n_args)
{
    translate_add_args(t, args, 3);
    add_set_options(t, args + 3, n_args - 3);
    return translate_finish_command(t);
}

static const char *translate_msetex(struct translation *t, const struct bytes *args,
                                    uint32_t n_args)
{
    int64_t n;

    if (!parse_i64(args[1], &n) || n < 1 || n > (n_args - 2) / 2) return TRANSLATE_SYNTAX_ERROR;
    const uint32_t options = 2 + 2 * (uint32_t)n;
    for (uint32_t i = 2; i < options; i += 2) {
        TRANSLATE_ADD_ARGS(t, BYTES_OF("SET"), args[i], args[i + 1]);
        add_set_options(t, args + options, n_args - options);
        (void)translate_finish_command(t);
    }
    return NULL;
}

static const char *translate_delex(struct translation *t, const struct bytes *args, uint32_t n_args)
{
    (void)n_args;
    TRANSLATE_EMIT_COMMAND(t, BYTES_OF("DEL"), args[1]);
    return NULL;
}

/* ---- BITOP ---- */

static void emit_bitop(struct translation *t, const char *operation, struct bytes to,
                       struct bytes a, struct bytes b)
{
    TRANSLATE_EMIT_COMMAND(t, BYTES_OF("BITOP"), bytes_of_str(operation), to, a, b);
}

/* Emulates the BITOP operators of Redis 8.2 with AND, OR and XOR and three temporary keys. NOT
 * cannot be used, because it does not pad a shorter string. */
static void emit_extended_bitop(struct translation *t, const struct bytes *args, uint32_t n_args,
                                const struct bytes temporary[3])
{
    const struct bytes any = temporary[0], both = temporary[1], twice = temporary[2];
    const struct bytes to = args[2], first = args[3];

    if (bytes_equal_nocase(args[1], "one")) {
        for (uint32_t i = 3; i < n_args; i++) {
            emit_bitop(t, "AND", both, any, args[i]);
            emit_bitop(t, "OR", twice, twice, both);
            emit_bitop(t, "OR", any, any, args[i]);
        }
        emit_bitop(t, "XOR", to, any, twice);
    } else {
        for (uint32_t i = 4; i < n_args; i++)
            emit_bitop(t, "OR", any, any, args[i]);
        const bool is_andor = bytes_equal_nocase(args[1], "andor");
        emit_bitop(t, "AND", is_andor ? to : both, first, any);
        if (!is_andor)
            emit_bitop(t, "XOR", to, bytes_equal_nocase(args[1], "diff") ? first : any, both);
    }
    TRANSLATE_EMIT_COMMAND(t, BYTES_OF("DEL"), any, both, twice);
}

static bool is_extended_bitop(struct bytes operation)
{
    return bytes_equal_nocase(operation, "diff") || bytes_equal_nocase(operation, "diff1") ||
           bytes_equal_nocase(operation, "andor") || bytes_equal_nocase(operation, "one");
}

/* Translates BITOP DIFF, DIFF1, ANDOR and ONE. The temporary keys start with the destination key,
 * so they are in the same keyspace. They exist only inside the transaction. */
static void translate_extended_bitop(struct translation *t, const struct bytes *args,
                                     uint32_t n_args)
{
    struct buf names = buf_new(t->out->mem);
    struct bytes temporary[3];

    for (int i = 0; i < 3; i++) {
        buf_put(&names, args[2].at, args[2].len);
        buf_putf(&names, "\xff{sennit import}%d", i);
    }
    for (size_t i = 0; i < 3; i++)
        temporary[i] = (struct bytes){names.at + i * (names.len / 3), names.len / 3};
    emit_extended_bitop(t, args, n_args, temporary);
    buf_free(&names);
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
    translate_add_args(t, args, first);
    translate_add_args(t, args + end, n_args - end);
    translate_add_args(t, args + first, end - first);
    return translate_finish_command(t);
}

/* ---- keys ---- */

/* Translates COPY and MOVE, whose destination may have another prefix than the source. */
static const char *translate_copy_or_move(struct translation *t, const struct bytes *args,
                                          uint32_t n_args, bool is_move)
{
    struct import_destination to = t->destination;
    struct reply r = {t->out, 2};
    uint32_t at = is_move ? 2 : 0;
    int64_t database;

    for (uint32_t i = 3; i + 1 < n_args; i++)
        if (bytes_equal_nocase(args[i], "db")) at = i + 1;
    if (at != 0 && (!parse_i64(args[at], &database) ||
                    !import_target_map_database(t->target, (uint64_t)database, &to)))
        return "sennit has only 16 databases; give the destination a keyspace with --db";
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

static const char *translate_restore_asking(struct translation *t, const struct bytes *args,
                                            uint32_t n_args)
{
    TRANSLATE_ADD_ARGS(t, BYTES_OF("RESTORE"));
    translate_add_args(t, args + 1, n_args - 1);
    return translate_finish_command(t);
}

/* ---- dispatch ---- */

/* The commands of Redis and Valkey that sennit does not have. */
static const struct foreign_command {
    const char *name;
    uint32_t args_min;
    /* NULL if the command changes nothing that sennit stores. */
    const char *(*translate)(struct translation *t, const struct bytes *args, uint32_t n_args);
} foreign_commands[] = {
    {"replconf", 1, NULL},
    {"pfdebug", 1, NULL},
    {"xcfgset", 1, NULL},
    {"xidmprecord", 1, NULL},
    {"msetex", 4, translate_msetex},
    {"delex", 2, translate_delex},
    {"delifeq", 2, translate_delex},
    {"restore-asking", 4, translate_restore_asking},
    {"xdelex", 5, translate_xdelex_or_xackdel},
    {"xackdel", 6, translate_xdelex_or_xackdel},
};

static const char *translate_foreign_command(struct translation *t, const struct bytes *args,
                                             uint32_t n_args)
{
    for (size_t i = 0; i < sizeof foreign_commands / sizeof *foreign_commands; i++) {
        const struct foreign_command *row = &foreign_commands[i];
        if (!bytes_equal_nocase(args[0], row->name)) continue;
        if (n_args < row->args_min) return TRANSLATE_SYNTAX_ERROR;
        return row->translate != NULL ? row->translate(t, args, n_args) : NULL;
    }
    return "sennit does not have this command";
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
    case COMMAND_BITOP:
        if (!is_extended_bitop(args[1])) break;
        translate_extended_bitop(t, args, n_args);
        return NULL;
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
    }
    emit_command(t, c, args, n_args);
    return NULL;
}
