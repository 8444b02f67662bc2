/* SPDX-License-Identifier: Apache-2.0 */
/* Implements COMMAND and its subcommands, which report the command table in the format of
 * Redis 7.2, and the HELP subcommand of every container.
 *
 * The replies differ from Redis in two ways. First, command tips are empty. Tips ask a
 * client to send a command to every shard and combine the replies, but a sennit server
 * already does that, so the client would count every key several times. Second, flags
 * that have no meaning in sennit (noscript, stale, ...) are omitted. */
#include <string.h>

#include "base/check.h"
#include "base/coroutine.h"
#include "base/glob/glob.h"
#include "data/category.h"
#include "data/eval.h"
#include "data/synopsis.h"

enum {
    NAMES_MAX = 8,
    /* Maximum number of command names in one request. The reply for a name can be a
     * thousand times longer than the name. */
    REQUESTED_NAMES_MAX = 1024,
};

struct name_list {
    const char *at[NAMES_MAX];
    uint32_t n;
};

static void add_name_if(struct name_list *names, bool when, const char *name)
{
    if (!when) return;
    check(names->n < NAMES_MAX);
    names->at[names->n++] = name;
}

static uint32_t count_top_level_commands(void)
{
    uint32_t n = 0;

    for (uint32_t i = 1; i < COMMAND_END; i++)
        n += !command_is_subcommand(command_by_id((enum command_id)i));
    return n;
}

static struct name_list flag_names(const struct command *c)
{
    struct name_list names = {.n = 0};

    add_name_if(&names, c->flags & CF_WRITE, "write");
    add_name_if(&names, c->flags & CF_READ, "readonly");
    add_name_if(&names, c->flags & CF_DENYOOM, "denyoom");
    add_name_if(&names, c->flags & CF_ADMIN, "admin");
    add_name_if(&names, command_in_category(c, CATEGORY_PUBSUB), "pubsub");
    add_name_if(&names, c->flags & CF_BLOCKING, "blocking");
    add_name_if(&names, c->flags & CF_LOADING, "loading");
    add_name_if(&names, c->flags & CF_FAST, "fast");
    add_name_if(&names, c->flags & CF_NOAUTH, "no_auth");
    add_name_if(&names, c->flags & CF_NOMULTI, "no_multi");
    add_name_if(&names, c->next_key != NULL, "movablekeys");
    return names;
}

static struct name_list category_names(const struct command *c)
{
    const uint32_t set = command_categories(c);
    struct name_list names = {.n = 0};

    for (uint32_t i = 0; i < CATEGORY_END; i++)
        add_name_if(&names, set >> i & 1, category_name((enum acl_category)i));
    return names;
}

static void reply_name_set(struct reply *r, const struct name_list *names)
{
    reply_set(r, names->n);
    for (uint32_t i = 0; i < names->n; i++)
        reply_simple(r, names->at[i]);
}

static bool reject_too_many_names(struct reply *r, uint32_t n_args)
{
    if (n_args - 2 <= REQUESTED_NAMES_MAX) return false;
    reply_errorf(r, "ERR too many command names: at most %d; split the request",
                 REQUESTED_NAMES_MAX);
    return true;
}

/* ---- COMMAND INFO ---- */

struct key_spec {
    struct name_list flags;
    int index, last, step;
};

static void reply_key_spec(struct reply *r, const struct key_spec *spec)
{
    reply_map(r, 3);
    reply_bulk_str(r, "flags");
    reply_name_set(r, &spec->flags);

    reply_bulk_str(r, "begin_search");
    reply_map(r, 2);
    reply_map_field_str(r, "type", "index");
    reply_bulk_str(r, "spec");
    reply_map(r, 1);
    reply_map_field_int(r, "index", spec->index);

    reply_bulk_str(r, "find_keys");
    reply_map(r, 2);
    reply_map_field_str(r, "type", "range");
    reply_bulk_str(r, "spec");
    reply_map(r, 3);
    reply_map_field_int(r, "lastkey", spec->last);
    reply_map_field_int(r, "keystep", spec->step);
    reply_map_field_int(r, "limit", 0);
}

/* Returns the flag names for a key specification. "update" and "insert" are included only
 * if `changes` is set. */
static struct name_list key_flag_names(uint64_t flags, bool changes)
{
    struct name_list names = {.n = 0};

    add_name_if(&names, flags & CF_KEY_RO, "RO");
    add_name_if(&names, flags & CF_KEY_RW, "RW");
    add_name_if(&names, flags & CF_KEY_OW, "OW");
    add_name_if(&names, flags & CF_KEY_RM, "RM");
    add_name_if(&names, flags & CF_KEY_ACCESS, "access");
    add_name_if(&names, changes && (flags & CF_KEY_UPDATE), "update");
    add_name_if(&names, changes && (flags & CF_KEY_INSERT), "insert");
    add_name_if(&names, flags & CF_KEY_DELETE, "delete");
    return names;
}

static void reply_key_specs(struct reply *r, const struct command *c)
{
    if (c->first_key == 0) {
        reply_set(r, 0);
        return;
    }
    const bool has_target = (c->flags & CF_KEY_TARGET) && c->next_key == NULL;
    const bool has_sources = (c->flags & CF_KEY_SOURCES) && c->next_key == NULL;
    /* In a key specification, a non-negative last key is relative to the first key. */
    const int last = c->last_key < 0 ? c->last_key : c->last_key - c->first_key;
    const struct key_spec first = {
        .flags = key_flag_names(c->flags, !has_target),
        .index = c->first_key,
        .last = has_target || has_sources ? 0 : last,
        .step = c->key_step,
    };
    const uint64_t target_flags = CF_KEY_OW | (c->flags & (CF_KEY_UPDATE | CF_KEY_INSERT));
    const struct key_spec others = {
        .flags = key_flag_names(has_target ? target_flags : CF_KEY_RO | CF_KEY_ACCESS, true),
        .index = c->first_key + 1,
        .last = last < 0 ? last : 0,
        .step = 1,
    };

    reply_set(r, has_target || has_sources ? 2 : 1);
    reply_key_spec(r, &first);
    if (has_target || has_sources) reply_key_spec(r, &others);
}

/* Writes the first nine of the ten elements of a COMMAND INFO entry. The caller adds the
 * tenth, which lists the subcommands. */
static void reply_info_fields(struct reply *r, const struct command *c)
{
    const struct name_list flags = flag_names(c);
    const struct name_list categories = category_names(c);

    reply_array(r, 10);
    reply_bulk_str(r, c->name);
    reply_int(r, c->arity);
    reply_name_set(r, &flags);
    reply_int(r, c->first_key);
    reply_int(r, c->last_key);
    reply_int(r, c->key_step);
    reply_name_set(r, &categories);
    reply_set(r, 0);
    reply_key_specs(r, c);
}

static void reply_info_entry(struct reply *r, const struct command *c)
{
    const uint32_t n_subcommands = command_count_subcommands(c);

    reply_info_fields(r, c);
    if (n_subcommands == 0) {
        reply_set(r, 0);
        return;
    }
    reply_array(r, n_subcommands);
    for (uint32_t i = 1; i <= n_subcommands; i++) {
        reply_info_fields(r, command_by_id((enum command_id)(c->id + i)));
        reply_set(r, 0);
    }
}

static void reply_info_all(struct reply *r)
{
    reply_array(r, count_top_level_commands());
    for (uint32_t i = 1; i < COMMAND_END; i++) {
        const struct command *c = command_by_id((enum command_id)i);
        if (!command_is_subcommand(c)) reply_info_entry(r, c);
    }
}

static void reply_command_info(struct reply *r, const struct bytes *args, uint32_t n_args)
{
    if (n_args == 2) {
        reply_info_all(r);
        return;
    }
    if (reject_too_many_names(r, n_args)) return;
    reply_array(r, n_args - 2);
    for (uint32_t i = 2; i < n_args; i++) {
        const struct command *c = command_by_name(args[i]);
        if (c == NULL)
            reply_null(r);
        else
            reply_info_entry(r, c);
    }
}

/* ---- COMMAND DOCS ---- */

static void reply_doc_fields(struct reply *r, const struct command *c, uint32_t n_subcommands)
{
    const bool has_arguments = c->arguments[0] != 0;

    reply_bulk_str(r, c->name);
    reply_map(r, 4u + has_arguments + (n_subcommands > 0));
    reply_map_field_str(r, "summary", c->summary);
    reply_map_field_str(r, "since", c->since);
    reply_map_field_str(r, "group", c->group);
    reply_map_field_str(r, "complexity", c->complexity);
    if (has_arguments) {
        struct synopsis synopsis;
        synopsis_parse(&synopsis, c->arguments);
        reply_bulk_str(r, "arguments");
        synopsis_reply(r, &synopsis);
    }
}

static void reply_doc_entry(struct reply *r, const struct command *c)
{
    const uint32_t n_subcommands = command_count_subcommands(c);

    reply_doc_fields(r, c, n_subcommands);
    if (n_subcommands == 0) return;
    reply_bulk_str(r, "subcommands");
    reply_map(r, n_subcommands);
    for (uint32_t i = 1; i <= n_subcommands; i++)
        reply_doc_fields(r, command_by_id((enum command_id)(c->id + i)), 0);
}

static void reply_command_docs(struct reply *r, const struct bytes *args, uint32_t n_args)
{
    if (n_args == 2) {
        reply_map(r, count_top_level_commands());
        for (uint32_t i = 1; i < COMMAND_END; i++) {
            const struct command *c = command_by_id((enum command_id)i);
            if (!command_is_subcommand(c)) reply_doc_entry(r, c);
        }
        return;
    }
    if (reject_too_many_names(r, n_args)) return;
    uint32_t known = 0;
    for (uint32_t i = 2; i < n_args; i++)
        known += command_by_name(args[i]) != NULL;
    reply_map(r, known);
    for (uint32_t i = 2; i < n_args; i++) {
        const struct command *c = command_by_name(args[i]);
        if (c != NULL) reply_doc_entry(r, c);
    }
}

/* ---- COMMAND LIST, GETKEYS ---- */

enum list_filter { LIST_MODULE, LIST_CATEGORY, LIST_PATTERN, LIST_ALL };

static bool matches_list_filter(const struct command *c, enum list_filter filter, struct bytes by)
{
    switch (filter) {
    case LIST_ALL: return true;
    case LIST_MODULE: return false;
    case LIST_PATTERN: return glob_match(by, bytes_of_str(c->name));
    case LIST_CATEGORY: break;
    }
    return command_in_category(c, category_find(by));
}

static void reply_command_list(struct reply *r, const struct bytes *args, uint32_t n_args)
{
    static const char *const filters[LIST_ALL] = {"module", "aclcat", "pattern"};
    const struct bytes by = n_args == 5 ? args[4] : (struct bytes){NULL, 0};
    const enum list_filter filter = n_args == 5 && bytes_equal_nocase(args[2], "filterby")
                                        ? eval_match_keyword(args[3], filters, LIST_ALL)
                                        : LIST_ALL;

    if (filter == LIST_ALL && n_args != 2) {
        reply_error(r, error_by_code(ERROR_SYNTAX)->text);
        return;
    }

    struct glob glob = glob_compile(r->out->mem, filter == LIST_PATTERN ? by : BYTES_OF(""));
    const struct bytes wanted = filter == LIST_PATTERN ? glob.pattern : by;
    uint32_t n = 0;
    for (uint32_t i = 1; i < COMMAND_END; i++)
        n += matches_list_filter(command_by_id((enum command_id)i), filter, wanted);
    reply_array(r, n);
    for (uint32_t i = 1; i < COMMAND_END; i++) {
        const struct command *c = command_by_id((enum command_id)i);
        if (matches_list_filter(c, filter, wanted)) reply_bulk_str(r, c->name);
    }
    glob_free(&glob);
}

static void reply_keys(struct reply *r, const struct command *c, const struct bytes *call,
                       uint32_t n_call, bool with_flags)
{
    uint32_t n = 0, at = 0;

    for (; (at = command_next_key(c, at, call, n_call)) != 0; n++)
        coroutine_charge(r->out->mem, 1);
    if (n == 0 && with_flags && !command_is_script(c)) {
        reply_error(r, "ERR Invalid arguments specified for command");
        return;
    }
    reply_array(r, n);
    for (uint32_t i = 0; (at = command_next_key(c, at, call, n_call)) != 0; i++) {
        coroutine_charge(r->out->mem, 4 + call[at].len / 16);
        if (with_flags) reply_array(r, 2);
        reply_bulk(r, call[at]);
        if (!with_flags) continue;
        const struct name_list flags = key_flag_names(command_key_flags(c, call, n_call, i == 0),
                                                      true);
        reply_name_set(r, &flags);
    }
}

static void reply_command_getkeys(struct reply *r, const struct bytes *args, uint32_t n_args,
                                  bool with_flags)
{
    const struct bytes *call = args + 2;
    const uint32_t n_call = n_args - 2;
    const struct command *container;
    const struct command *c = command_find(call, n_call, &container);

    if (c == NULL)
        reply_error(r, "ERR Invalid command specified");
    else if (c->first_key == 0 && c->next_key == NULL)
        reply_error(r, "ERR The command has no key arguments");
    else if (!command_arity_ok(c, n_call))
        reply_error(r, "ERR Invalid number of arguments specified for command");
    else
        reply_keys(r, c, call, n_call, with_flags);
}

/* ---- HELP ---- */

static void append_uppercase(struct buf *out, const char *text)
{
    for (; *text != 0; text++)
        buf_put_u8(out, (uint8_t)(*text >= 'a' && *text <= 'z' ? *text - 32 : *text));
}

static void reply_line(struct reply *r, struct buf *line)
{
    buf_put_u8(line, 0);
    reply_simple(r, (const char *)line->at);
    line->len = 0;
}

/* Implements HELP for any container. As in Redis, the reply is an array of text lines. */
void eval_help(const struct command_call *call)
{
    struct reply *r = call->reply;
    const struct command *container = call->command;
    struct buf line = buf_new(r->out->mem);

    while (command_is_subcommand(container))
        container = command_by_id((enum command_id)(container->id - 1));
    const uint32_t n_subcommands = command_count_subcommands(container);
    const size_t name_len = strlen(container->name) + 1;

    reply_array(r, 1 + 2 * (uint64_t)n_subcommands);
    append_uppercase(&line, container->name);
    buf_putf(&line, " <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
    reply_line(r, &line);
    /* HELP is the first subcommand in the command table, but is printed last. */
    for (uint32_t i = 1; i <= n_subcommands; i++) {
        const struct command *c = command_by_id(
            (enum command_id)(container->id + i % n_subcommands + 1));
        append_uppercase(&line, c->name + name_len);
        buf_putf(&line, "%s%s", c->arguments[0] != 0 ? " " : "", c->arguments);
        reply_line(r, &line);
        buf_putf(&line, "    %s.", c->summary);
        reply_line(r, &line);
    }
    buf_free(&line);
}

void command_table_reply(struct reply *r, const struct command *which, const struct bytes *args,
                         uint32_t n_args)
{
    check(command_arity_ok(which, n_args));

    if (which->id == COMMAND_COMMAND_COUNT)
        reply_int(r, count_top_level_commands());
    else if (which->id == COMMAND_COMMAND_LIST)
        reply_command_list(r, args, n_args);
    else if (which->id == COMMAND_COMMAND_INFO)
        reply_command_info(r, args, n_args);
    else if (which->id == COMMAND_COMMAND_DOCS)
        reply_command_docs(r, args, n_args);
    else if (which->id == COMMAND_COMMAND_GETKEYS || which->id == COMMAND_COMMAND_GETKEYSANDFLAGS)
        reply_command_getkeys(r, args, n_args, which->id == COMMAND_COMMAND_GETKEYSANDFLAGS);
    else
        reply_info_all(r);
}
