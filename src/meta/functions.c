/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates and applies changes to the libraries of FUNCTION LOAD, which are stored with
 * the cluster metadata in the meta shard. */
#include "meta/functions.h"

#include "data/command.h"
#include "data/script/function.h"
#include "meta/record.h"

enum { ECHOED_TEXT_MAX = 128 };

/* A FUNCTION LOAD, RESTORE, DELETE or FLUSH, expressed as libraries to add and libraries
 * to remove. */
struct library_change {
    struct script_cache *scripts;
    const struct bytes *args;
    uint32_t n_args;
    struct library_set incoming;
    enum { APPEND = 0, REPLACE, FLUSH } policy;
    const struct function_library *deleted;
    struct buf error_text;
};

static bool fail_change(struct library_change *c, const char *text)
{
    buf_putf(&c->error_text, "%s", text);
    return false;
}

static bool fail_change_with_arg(struct library_change *c, const char *before, struct bytes word,
                                 const char *after)
{
    buf_putf(&c->error_text, "%s%.*s%s", before,
             word.len < ECHOED_TEXT_MAX ? (int)word.len : ECHOED_TEXT_MAX, (const char *)word.at,
             after);
    return false;
}

static bool check_max_args(struct library_change *c, uint32_t n_args)
{
    return c->n_args <= n_args ||
           fail_change_with_arg(c, "unknown subcommand or wrong number of arguments for '",
                                c->args[1], "'. Try FUNCTION HELP.");
}

static bool parse_function_load(struct library_change *c)
{
    for (uint32_t i = 2; i < c->n_args - 1; i++) {
        if (!bytes_equal_nocase(c->args[i], "replace"))
            return fail_change_with_arg(c, "Unknown option given: ", c->args[i], "");
        c->policy = REPLACE;
    }
    if (!function_load_library(c->scripts, c->args[c->n_args - 1], &c->incoming, &c->error_text))
        return false;
    const struct bytes name = c->incoming.libraries[0]->name;
    return c->policy == REPLACE || library_set_find(&c->scripts->functions, name) == NULL ||
           fail_change_with_arg(c, "Library '", name, "' already exists");
}

static bool parse_function_restore(struct library_change *c)
{
    const struct bytes policy = c->n_args > 3 ? c->args[3] : BYTES_OF("append");

    if (!check_max_args(c, 4)) return false;
    if (bytes_equal_nocase(policy, "replace"))
        c->policy = REPLACE;
    else if (bytes_equal_nocase(policy, "flush"))
        c->policy = FLUSH;
    else if (!bytes_equal_nocase(policy, "append"))
        return fail_change(c, "Wrong restore policy given, value should be either FLUSH, "
                              "APPEND or REPLACE.");
    return function_restore_libraries(c->scripts, c->args[2], &c->incoming, &c->error_text);
}

static bool parse_function_flush(struct library_change *c)
{
    c->policy = FLUSH;
    if (!check_max_args(c, 3)) return false;
    return c->n_args == 2 || bytes_equal_nocase(c->args[2], "sync") ||
           bytes_equal_nocase(c->args[2], "async") ||
           fail_change(c, "FUNCTION FLUSH only supports SYNC|ASYNC option");
}

static bool parse_library_change(struct library_change *c, enum command_id id)
{
    switch ((int)id) {
    case COMMAND_FUNCTION_LOAD: return parse_function_load(c);
    case COMMAND_FUNCTION_RESTORE: return parse_function_restore(c);
    case COMMAND_FUNCTION_FLUSH: return parse_function_flush(c);
    case COMMAND_FUNCTION_DELETE:
        c->deleted = library_set_find(&c->scripts->functions, c->args[2]);
        return c->deleted != NULL || fail_change(c, "Library not found");
    }
    /* This FUNCTION subcommand does not change libraries, so a server never forwards it
     * here on a client's behalf. Only a malformed request from another server reaches
     * this line. */
    return fail_change(c, "syntax error");
}

static bool is_incoming_library(const struct library_change *c, const struct function_library *l)
{
    return library_set_find(&c->incoming, l->name) != NULL;
}

static bool is_library_removed(const struct library_change *c, const struct function_library *l)
{
    return c->policy == FLUSH || l == c->deleted ||
           (c->policy == REPLACE && is_incoming_library(c, l));
}

/* Returns whether the function libraries that change `c` adds can coexist with the
 * existing libraries that stay: no names conflict, and no limit is exceeded. */
static bool check_libraries_fit(struct library_change *c)
{
    const struct library_set *now = &c->scripts->functions;
    uint32_t n = c->incoming.n;
    size_t bytes = c->incoming.bytes;

    for (uint32_t i = 0; i < now->n; i++) {
        const struct function_library *l = now->libraries[i];
        if (is_library_removed(c, l)) continue;
        if (is_incoming_library(c, l))
            return fail_change_with_arg(c, "Library ", l->name, " already exists");
        if (!function_names_are_unused(l->functions, &c->incoming, &c->error_text)) return false;
        n++;
        bytes += l->record.len;
    }
    return function_check_library_limits(n, bytes, &c->error_text);
}

/* Appends to `effects` the log records that remove and add libraries. Removals come
 * first, so that no server exceeds LIBRARIES_MAX while applying the records. */
static void append_library_effects(const struct library_change *c, struct buf *effects)
{
    const struct library_set *now = &c->scripts->functions;

    for (uint32_t i = 0; i < now->n; i++)
        if (is_library_removed(c, now->libraries[i]) && !is_incoming_library(c, now->libraries[i]))
            record_delete_library(effects, now->libraries[i]);
    for (uint32_t i = 0; i < c->incoming.n; i++) {
        const struct function_library *l = c->incoming.libraries[i];
        record_put_library(effects, l, library_set_find(now, l->name) == NULL);
    }
}

void meta_eval_function_command(const struct meta *m, struct script_cache *s,
                                const struct bytes *args, uint32_t n_args, struct meta_change *out,
                                struct reply *reply)
{
    const struct command *container, *command = command_find(args, n_args, &container);
    const bool known = command != NULL && command_arity_ok(command, n_args);
    const enum command_id id = known ? command->id : COMMAND_NONE;
    struct library_change c = {.scripts = s,
                               .args = args,
                               .n_args = n_args,
                               .incoming = {.mem = s->mem},
                               .error_text = buf_new(s->mem)};

    s->loads_without_collection = m->cluster.feature_level < SANDBOX_COLLECTION_FEATURE_LEVEL;
    if (m->cluster.feature_level < META_FEATURE_FUNCTION) {
        reply_error(reply, error_by_code(ERROR_NO_FUNCTIONS)->text);
    } else if (parse_library_change(&c, id) && check_libraries_fit(&c)) {
        append_library_effects(&c, out->effects);
        if (id == COMMAND_FUNCTION_LOAD)
            reply_bulk(reply, c.incoming.libraries[0]->name);
        else
            reply_ok(reply);
    } else {
        reply_errorf(reply, "ERR %.*s", BYTES_ARGS(c.error_text));
    }
    library_set_clear(&c.incoming);
    buf_free(&c.error_text);
}

bool meta_apply_library_effect(struct script_cache *s, const struct effect *e)
{
    struct meta_record_key key;

    if (!record_key_decode(e->key, &key) || key.kind != RECORD_LIBRARY) return true;
    if (e->kind == EFFECT_PUT) return library_set_put(&s->functions, e->value);
    library_set_remove(&s->functions, key.name);
    return true;
}
