/* SPDX-License-Identifier: Apache-2.0 */
/* Derives the properties of a command from its row in the command table and its arguments. */
#include "data/command.h"

bool command_is_subcommand(const struct command *c)
{
    return memchr(c->name, '|', strlen(c->name)) != NULL;
}

uint32_t command_count_subcommands(const struct command *c)
{
    uint32_t n = 0;

    if (command_is_subcommand(c)) return 0;
    while (c->id + n + 1u < COMMAND_END &&
           command_is_subcommand(command_by_id((enum command_id)(c->id + n + 1u))))
        n++;
    return n;
}

const struct command *command_by_name(struct bytes name)
{
    const uint8_t *bar = name.len > 0 ? memchr(name.at, '|', name.len) : NULL;
    struct bytes words[2] = {name, {NULL, 0}};
    const struct command *container;

    if (bar != NULL) {
        words[0].len = (size_t)(bar - name.at);
        words[1] = (struct bytes){bar + 1, name.len - words[0].len - 1};
    }
    const struct command *c = command_find(words, bar != NULL ? 2 : 1, &container);
    if (c == NULL && bar == NULL) return container;
    return bar != NULL && c != NULL && !command_is_subcommand(c) ? NULL : c;
}

bool command_arity_ok(const struct command *c, uint32_t n_args)
{
    if (c->arity >= 0) return n_args == (uint32_t)c->arity;
    return n_args >= (uint32_t)-c->arity;
}

static bool has_option_word(const struct bytes *args, uint32_t n_args, const char *word)
{
    for (uint32_t i = 2; i < n_args; i++)
        if (bytes_equal_nocase(args[i], word)) return true;
    return false;
}

bool command_may_add_data(const struct command *c, const struct bytes *args, uint32_t n_args)
{
    switch ((int)c->id) {
    case COMMAND_SORT:
    case COMMAND_GEORADIUS:
    case COMMAND_GEORADIUSBYMEMBER:
        return has_option_word(args, n_args, "store") || has_option_word(args, n_args, "storedist");
    case COMMAND_BITFIELD:
        return has_option_word(args, n_args, "set") || has_option_word(args, n_args, "incrby");
    case COMMAND_HEXPIRE:
    case COMMAND_HPEXPIRE:
    case COMMAND_HEXPIREAT:
    case COMMAND_HPEXPIREAT: return false;
    default: return (c->flags & CF_DENYOOM) != 0;
    }
}

/* ---- options ---- */

#define IS_ONE_OF(word, ...) bytes_is_one_of(word, (const char *const[]){__VA_ARGS__, NULL})

bool set_option_is_comparison(struct bytes word)
{
    return IS_ONE_OF(word, "ifeq", "ifne", "ifdeq", "ifdne");
}

/* Returns whether SET has the option `word`. A value to compare with is not an option. */
static bool set_has_option(const struct bytes *args, uint32_t n_args, const char *word)
{
    for (uint32_t i = 3; i < n_args; i += 1u + set_option_is_comparison(args[i]))
        if (bytes_equal_nocase(args[i], word)) return true;
    return false;
}

/* Returns whether XADD or XTRIM has the option KEEPREF, DELREF or ACKED. */
static bool has_reference_policy(const struct bytes *args, uint32_t n_args)
{
    for (uint32_t i = 2; i < n_args; i++) {
        if (IS_ONE_OF(args[i], "maxlen", "minid", "limit"))
            i += 1u + (i + 1 < n_args && IS_ONE_OF(args[i + 1], "=", "~"));
        else if (!bytes_equal_nocase(args[i], "nomkstream"))
            return IS_ONE_OF(args[i], "keepref", "delref", "acked");
    }
    return false;
}

bool command_needs_redis_8(const struct command *c, const struct bytes *args, uint32_t n_args)
{
    switch ((int)c->id) {
    case COMMAND_DELEX:
    case COMMAND_DELIFEQ:
    case COMMAND_DIGEST:
    case COMMAND_MSETEX:
    case COMMAND_XACKDEL:
    case COMMAND_XDELEX: return true;
    case COMMAND_BITOP: return IS_ONE_OF(args[1], "diff", "diff1", "andor", "one");
    case COMMAND_XADD:
    case COMMAND_XTRIM: return has_reference_policy(args, n_args);
    case COMMAND_SET:
        return set_has_option(args, n_args, "ifne") || set_has_option(args, n_args, "ifdeq") ||
               set_has_option(args, n_args, "ifdne");
    }
    return false;
}

static uint64_t set_key_flags(const struct bytes *args, uint32_t n_args)
{
    if (set_has_option(args, n_args, "get")) return CF_KEY_RW | CF_KEY_ACCESS | CF_KEY_UPDATE;
    for (uint32_t i = 3; i < n_args; i++)
        if (set_option_is_comparison(args[i])) return CF_KEY_RW | CF_KEY_UPDATE;
    return CF_KEY_OW | CF_KEY_UPDATE;
}

static bool bitfield_only_reads(const struct bytes *args, uint32_t n_args)
{
    uint32_t at = 2;

    while (at < n_args && IS_ONE_OF(args[at], "get", "overflow"))
        at += bytes_equal_nocase(args[at], "get") ? 3 : 2;
    return at == n_args;
}

uint64_t command_key_flags(const struct command *c, const struct bytes *args, uint32_t n_args,
                           bool is_first)
{
    const uint64_t changes = CF_KEY_UPDATE | CF_KEY_INSERT, reads = CF_KEY_RO | CF_KEY_ACCESS;
    const uint64_t flags = c->flags &
                           (CF_KEY_RW | CF_KEY_OW | CF_KEY_RM | CF_KEY_DELETE | changes | reads);

    if (c->id == COMMAND_SET) return set_key_flags(args, n_args);
    if (c->id == COMMAND_DELEX && n_args == 2) return CF_KEY_RM | CF_KEY_DELETE;
    if (c->id == COMMAND_BITFIELD && bitfield_only_reads(args, n_args)) return reads;
    if (c->flags & CF_KEY_TARGET) {
        if (is_first) return flags & ~changes;
        if (!(flags & CF_KEY_INSERT)) return CF_KEY_OW | CF_KEY_UPDATE;
        /* A command that inserts an element keeps the rest of its target. */
        return (c->id == COMMAND_RENAMENX ? CF_KEY_OW : CF_KEY_RW) | CF_KEY_INSERT;
    }
    return !is_first && (c->flags & CF_KEY_SOURCES) ? reads : flags;
}
