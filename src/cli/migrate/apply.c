/* SPDX-License-Identifier: Apache-2.0 */
/* Interprets the replication stream. See apply.h.
 *
 * FLUSHALL, FLUSHDB, SWAPDB and FUNCTION cannot be part of a batch. Each waits until the
 * earlier commands are committed, is then executed in a way that can be repeated, and
 * advances the position afterwards. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"
#include "cli/backup/load.h"
#include "cli/migrate/apply_state.h"
#include "host/os/memory.h"

/* ---- life cycle ---- */

static bool prepare_connection(struct link *l)
{
    const struct apply *a = l->context;

    return apply_mark_connection(l) && (a->loader[0] == 0 || apply_name_connection(l));
}

static void choose_home(struct apply *a, const char *source)
{
    const struct import_options *options = a->target.options;
    const char *prefix = "";

    a->home = "default";
    for (int i = 0; i < options->n_rules; i++) {
        const char *name = options->rules[i].destination;
        if (options->rules[i].source != 0 ||
            manifest_keyspace(&a->target.layout, bytes_of_str(name)) ==
                a->target.layout.n_keyspaces)
            continue;
        a->home = name;
        prefix = a->target.destinations[i].prefix;
    }
    snprintf(a->position_name, sizeof a->position_name, "%simport %s", prefix, source);
}

struct apply *apply_open(const struct import_options *options, const char *source,
                         const uint8_t *slots)
{
    struct apply *a = calloc(1, sizeof *a);

    check(a != NULL);
    a->mem = memory_malloc_allocator();
    a->queue = a->commands = a->request = buf_new(&a->mem);
    a->translation = (struct translation){
        .target = &a->target, .out = &a->commands, .args = buf_new(&a->mem)};
    a->has_slots = slots != NULL;
    if (slots != NULL) memcpy(a->slots, slots, sizeof a->slots);
    if (import_target_open(&a->target, options, &a->mem)) {
        choose_home(a, source);
        queue_clear(a);
        a->target.link.prepare = prepare_connection;
        a->target.link.context = a;
        if (link_reconnect(&a->target.link)) return a;
        problem("%s", a->target.link.error);
    }
    apply_close(a);
    return NULL;
}

void apply_close(struct apply *a)
{
    import_target_close(&a->target);
    buf_free(&a->queue);
    buf_free(&a->commands);
    buf_free(&a->request);
    buf_free(&a->translation.args);
    free(a);
}

const char *apply_error(const struct apply *a)
{
    return a->error;
}

/* ---- the position ---- */

const struct apply_state *apply_position(const struct apply *a)
{
    return &a->committed;
}

enum apply_result apply_read(struct apply *a, struct apply_state *out)
{
    char stored[POSITION_TEXT];
    bool has_mirror;

    queue_clear(a);
    if (!position_read(a, stored, &has_mirror)) return APPLY_FAILED;
    if (!has_mirror && stored[0] != 0 && !targets_have_mirror(a, &has_mirror)) return APPLY_FAILED;
    position_set(a, stored);
    if (!has_mirror && stored[0] != 0) a->committed.phase = PHASE_PROMOTED;
    a->selected = a->committed.database;
    *out = a->committed;
    return APPLY_OK;
}

static enum apply_result advance(struct apply *a, const char *id, uint64_t offset,
                                 uint32_t database)
{
    char next[POSITION_TEXT];

    position_format(next, id, offset, database);
    return apply_commit(a, next, a->home_database, BYTES_OF(""));
}

enum apply_result apply_loaded(struct apply *a, const char *id, uint64_t offset, uint32_t database)
{
    const enum apply_result result = advance(a, id, offset, database);

    a->loader[0] = 0;
    link_close(&a->target.link); /* The next connection has no name. */
    queue_clear(a);
    return result;
}

enum apply_result apply_set_id(struct apply *a, const char *id)
{
    const enum apply_result result = queue_commit(a, false);
    char next[POSITION_TEXT];

    if (result != APPLY_OK) return result;
    snprintf(next, sizeof next, "%s%s", id, a->position + strlen(a->committed.id));
    return apply_commit(a, next, a->home_database, BYTES_OF(""));
}

/* ---- commands outside of batches ---- */

static bool has_rule(const struct apply *a, int64_t database)
{
    const struct import_options *options = a->target.options;

    for (int i = 0; i < options->n_rules; i++)
        if (options->rules[i].source == (uint64_t)database ||
            a->target.destinations[i].database == database)
            return true;
    return false;
}

/* Stores in the position which keyspace is about to move from which of the two databases.
 * Stores nothing if neither database has a keyspace. */
static enum apply_result announce_swap(struct apply *a, const int64_t databases[2])
{
    char next[2 * POSITION_TEXT];

    for (int i = 0; i < 2; i++) {
        const struct import_target *t = &a->target;
        const struct target_keyspace *k = &t->keyspaces[t->of_database[databases[i]]];
        if (!k->exists) continue;
        snprintf(next, sizeof next, "%s %u %s", a->position, k->database, k->name);
        return apply_commit(a, next, a->home_database, BYTES_OF(""));
    }
    return APPLY_OK;
}

/* Parses the part of the position that announces a swap. */
static bool read_swap(const struct apply *a, char from[4], char name[POSITION_TEXT])
{
    return sscanf(a->position, "%*s %*s %*s %3s %255s", from, name) == 2;
}

static enum apply_result swap_databases(struct apply *a, const struct bytes *args)
{
    char from[4], name[POSITION_TEXT], stored[POSITION_TEXT];
    int64_t databases[2];
    bool is_mirror;

    for (int i = 0; i < 2; i++)
        if (!parse_i64(args[1 + i], &databases[i]) || databases[i] < 0 ||
            databases[i] >= TARGET_DATABASES || has_rule(a, databases[i]))
            return apply_fail(a, "only databases below 16 that --db does not affect can "
                                 "be swapped");
    if (databases[0] == databases[1]) return APPLY_OK;
    if (!import_target_refresh(&a->target)) return apply_fail(a, "%s", a->target.link.error);
    const enum apply_result result = read_swap(a, from, name) ? APPLY_OK
                                                              : announce_swap(a, databases);
    if (result != APPLY_OK || !read_swap(a, from, name)) return result;
    const struct bytes to = args[bytes_equal(args[1], bytes_of_str(from)) ? 2 : 1];
    const struct bytes swap[] = {BYTES_OF("MIRROR"), BYTES_OF("SWAPDB"), bytes_of_str(from), to,
                                 bytes_of_str(name)};
    if (apply_ask(a, 0, swap, 5) == NULL || !position_read(a, stored, &is_mirror))
        return APPLY_FAILED;
    return import_target_refresh(&a->target) ? APPLY_OK : apply_fail(a, "%s", a->target.link.error);
}

/* The command may have been executed before, so existing libraries are replaced, and a
 * missing library is no error. */
static enum apply_result change_functions(struct apply *a, const struct command *c,
                                          const struct bytes *args, uint32_t n_args)
{
    struct bytes repeatable[4] = {args[0], args[1], BYTES_OF("REPLACE"), args[n_args - 1]};

    if (c->id == COMMAND_FUNCTION_RESTORE) {
        repeatable[2] = args[2];
        if (!bytes_equal_nocase(args[n_args - 1], "flush")) repeatable[3] = BYTES_OF("REPLACE");
    }
    const bool loads = c->id == COMMAND_FUNCTION_LOAD || c->id == COMMAND_FUNCTION_RESTORE;
    if (apply_ask(a, 0, loads ? repeatable : args, loads ? 4 : n_args) != NULL ||
        (c->id == COMMAND_FUNCTION_DELETE && strstr(a->error, "not found") != NULL))
        return APPLY_OK;
    return APPLY_FAILED;
}

static bool runs_alone(const struct command *c)
{
    switch ((int)c->id) {
    case COMMAND_FLUSHALL:
    case COMMAND_FLUSHDB:
    case COMMAND_SWAPDB:
    case COMMAND_FUNCTION_LOAD:
    case COMMAND_FUNCTION_RESTORE:
    case COMMAND_FUNCTION_DELETE:
    case COMMAND_FUNCTION_FLUSH: return true;
    }
    return false;
}

static enum apply_result run_alone(struct apply *a, const struct command *c,
                                   const struct bytes *args, uint32_t n_args)
{
    /* Check first that no other import is ahead, and that there was no promotion. */
    const enum apply_result result = apply_commit(a, a->position, a->home_database, BYTES_OF(""));

    if (result != APPLY_OK) return result;
    switch ((int)c->id) {
    case COMMAND_FLUSHALL: return targets_flush(a, NULL);
    case COMMAND_FLUSHDB: return targets_flush(a, &a->selected);
    case COMMAND_SWAPDB: return swap_databases(a, args);
    }
    return change_functions(a, c, args, n_args);
}

/* ---- the stream ---- */

static enum apply_result refuse(struct apply *a, struct bytes name, const char *why)
{
    char text[LOAD_KEY_TEXT];

    return apply_fail(a, "can't apply the command '%s' at offset %" PRIu64 ": %s",
                      load_key_text(name, text), a->committed.offset, why);
}

/* Translates a command, or notes how it changes the stream's state. Returns NULL or an
 * error. */
static const char *interpret(struct apply *a, const struct command *c, const struct bytes *args,
                             uint32_t n_args)
{
    struct translation *t = &a->translation;
    const enum command_id id = c != NULL ? c->id : COMMAND_NONE;
    int64_t database;

    t->n_commands = 0;
    t->moves_data = false;
    a->translation_start = a->commands.len;
    if (id == COMMAND_MULTI || id == COMMAND_EXEC) {
        a->in_multi = id == COMMAND_MULTI;
        return NULL;
    }
    if (id == COMMAND_SELECT) {
        if (n_args != 2 || !parse_i64(args[1], &database) || database < 0 || database > INT32_MAX)
            return TRANSLATE_SYNTAX;
        a->selected = (uint32_t)database;
        return NULL;
    }
    const bool is_mapped = import_target_map(&a->target, a->selected, &t->to);
    const char *error = translate(t, c, args, n_args);
    if (error != NULL || is_mapped || t->n_commands == 0) return error;
    return "sennit has only 16 databases; give its database a keyspace with --db";
}

enum apply_result apply_add(struct apply *a, const struct bytes *args, uint32_t n_args,
                            uint64_t offset)
{
    const struct command *container, *c = command_find(args, n_args, &container);
    enum apply_result result;

    if (c != NULL && runs_alone(c) && command_arity_ok(c, n_args)) {
        if ((result = queue_commit(a, true)) != APPLY_OK) return result;
        result = run_alone(a, c, args, n_args);
        if (result == APPLY_FAILED) return refuse(a, bytes_of_str(c->name), a->error);
        return result == APPLY_OK ? advance(a, a->committed.id, offset, a->selected) : result;
    }
    const char *error = interpret(a, c, args, n_args);
    if (error == NULL) return queue_add(a, args, n_args, offset);
    a->commands.len = a->translation_start;
    result = queue_commit(a, false);
    return result == APPLY_OK ? refuse(a, args[0], error) : result;
}

enum apply_result apply_flush(struct apply *a)
{
    return queue_commit(a, false);
}
