/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates and applies changes to the libraries of FUNCTION LOAD, which are stored with
 * the cluster metadata in the meta shard. */
#include "meta/functions.h"

#include "data/command.h"
#include "data/script/function.h"
#include "meta/record.h"

enum { SHOWN_MAX = 128 };

/* A FUNCTION LOAD, RESTORE, DELETE or FLUSH, expressed as libraries to add and libraries
 * to remove. */
struct change {
    struct script_cache *scripts;
    const struct bytes *args;
    uint32_t n_args;
    struct library_set incoming;
    enum { APPEND = 0, REPLACE, FLUSH } policy;
    const struct function_library *deleted;
    struct buf why;
};

static bool refuse(struct change *c, const char *text)
{
    buf_putf(&c->why, "%s", text);
    return false;
}

static bool refuse_word(struct change *c, const char *before, struct bytes word, const char *after)
{
    buf_putf(&c->why, "%s%.*s%s", before, word.len < SHOWN_MAX ? (int)word.len : SHOWN_MAX,
             (const char *)word.at, after);
    return false;
}

static bool has_at_most(struct change *c, uint32_t n_args)
{
    return c->n_args <= n_args ||
           refuse_word(c, "unknown subcommand or wrong number of arguments for '", c->args[1],
                       "'. Try FUNCTION HELP.");
}

static bool read_load(struct change *c)
{
    for (uint32_t i = 2; i < c->n_args - 1; i++) {
        if (!bytes_equal_nocase(c->args[i], "replace"))
            return refuse_word(c, "Unknown option given: ", c->args[i], "");
        c->policy = REPLACE;
    }
    if (!function_load_library(c->scripts, c->args[c->n_args - 1], &c->incoming, &c->why))
        return false;
    const struct bytes name = c->incoming.libraries[0]->name;
    return c->policy == REPLACE || library_set_find(&c->scripts->functions, name) == NULL ||
           refuse_word(c, "Library '", name, "' already exists");
}

static bool read_restore(struct change *c)
{
    const struct bytes policy = c->n_args > 3 ? c->args[3] : BYTES_OF("append");

    if (!has_at_most(c, 4)) return false;
    if (bytes_equal_nocase(policy, "replace"))
        c->policy = REPLACE;
    else if (bytes_equal_nocase(policy, "flush"))
        c->policy = FLUSH;
    else if (!bytes_equal_nocase(policy, "append"))
        return refuse(c, "Wrong restore policy given, value should be either FLUSH, "
                         "APPEND or REPLACE.");
    return function_restore_libraries(c->scripts, c->args[2], &c->incoming, &c->why);
}

static bool read_flush(struct change *c)
{
    c->policy = FLUSH;
    if (!has_at_most(c, 3)) return false;
    return c->n_args == 2 || bytes_equal_nocase(c->args[2], "sync") ||
           bytes_equal_nocase(c->args[2], "async") ||
           refuse(c, "FUNCTION FLUSH only supports SYNC|ASYNC option");
}

static bool read_change(struct change *c, enum command_id id)
{
    switch ((int)id) {
    case COMMAND_FUNCTION_LOAD: return read_load(c);
    case COMMAND_FUNCTION_RESTORE: return read_restore(c);
    case COMMAND_FUNCTION_FLUSH: return read_flush(c);
    case COMMAND_FUNCTION_DELETE:
        c->deleted = library_set_find(&c->scripts->functions, c->args[2]);
        return c->deleted != NULL || refuse(c, "Library not found");
    }
    /* This FUNCTION subcommand does not change libraries, so a server never forwards it
     * here on a client's behalf. Only a malformed request from another server reaches
     * this line. */
    return refuse(c, "syntax error");
}

static bool is_incoming(const struct change *c, const struct function_library *l)
{
    return library_set_find(&c->incoming, l->name) != NULL;
}

static bool goes(const struct change *c, const struct function_library *l)
{
    return c->policy == FLUSH || l == c->deleted || (c->policy == REPLACE && is_incoming(c, l));
}

/* Returns whether the function libraries that change `c` adds can coexist with the
 * existing libraries that stay: no names conflict, and no limit is exceeded. */
static bool fits(struct change *c)
{
    const struct library_set *now = &c->scripts->functions;
    uint32_t n = c->incoming.n;
    size_t bytes = c->incoming.bytes;

    for (uint32_t i = 0; i < now->n; i++) {
        const struct function_library *l = now->libraries[i];
        if (goes(c, l)) continue;
        if (is_incoming(c, l)) return refuse_word(c, "Library ", l->name, " already exists");
        if (!function_names_are_unused(l->functions, &c->incoming, &c->why)) return false;
        n++;
        bytes += l->record.len;
    }
    return function_check_library_limits(n, bytes, &c->why);
}

/* Appends to `effects` the log records that remove and add libraries. Removals come
 * first, so that no server exceeds LIBRARIES_MAX while applying the records. */
static void put_effects(const struct change *c, struct buf *effects)
{
    const struct library_set *now = &c->scripts->functions;

    for (uint32_t i = 0; i < now->n; i++)
        if (goes(c, now->libraries[i]) && !is_incoming(c, now->libraries[i]))
            record_clear_library(effects, now->libraries[i]);
    for (uint32_t i = 0; i < c->incoming.n; i++) {
        const struct function_library *l = c->incoming.libraries[i];
        record_put_library(effects, l, library_set_find(now, l->name) == NULL);
    }
}

void meta_function_command(const struct meta *m, struct script_cache *s, const struct bytes *args,
                           uint32_t n_args, struct meta_change *out, struct reply *reply)
{
    const struct command *container, *command = command_find(args, n_args, &container);
    const bool known = command != NULL && command_arity_ok(command, n_args);
    const enum command_id id = known ? command->id : COMMAND_NONE;
    struct change c = {.scripts = s,
                       .args = args,
                       .n_args = n_args,
                       .incoming = {.mem = s->mem},
                       .why = buf_new(s->mem)};

    if (m->cluster.feature < META_FEATURE_FUNCTION) {
        reply_error(reply, error_by_code(ERROR_NO_FUNCTIONS)->text);
    } else if (read_change(&c, id) && fits(&c)) {
        put_effects(&c, out->effects);
        if (id == COMMAND_FUNCTION_LOAD)
            reply_bulk(reply, c.incoming.libraries[0]->name);
        else
            reply_ok(reply);
    } else {
        reply_errorf(reply, "ERR %.*s", (int)c.why.len, (const char *)c.why.at);
    }
    library_set_clear(&c.incoming);
    buf_free(&c.why);
}

bool meta_function_apply(struct script_cache *s, const struct effect *e)
{
    struct record_key key;

    if (!record_key_decode(e->key, &key) || key.kind != RECORD_LIBRARY) return true;
    if (e->kind == EFFECT_PUT) return library_set_put(&s->functions, e->value);
    library_set_remove(&s->functions, key.name);
    return true;
}
