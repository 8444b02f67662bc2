/* SPDX-License-Identifier: Apache-2.0 */
/* Interprets the replication stream. See apply.h.
 *
 * FLUSHALL, FLUSHDB, SWAPDB and FUNCTION cannot be part of a batch. Each waits until the
 * earlier commands are committed, is then executed in a way that can be repeated, and
 * advances the position afterwards. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "backup/load.h"
#include "base/text.h"
#include "data/rdb/file.h"
#include "host/os/allocation.h"
#include "host/os/memory.h"
#include "libclient/report.h"
#include "migrate/apply/imported_libraries.h"
#include "migrate/apply/shard_parts.h"
#include "migrate/source/source.h"

/* ---- opening and closing ---- */

static bool prepare_connection(struct cluster_link *l)
{
    struct applier *a = l->context;

    a->n_connections++;
    return link_enable_import(l) && (a->loader_id[0] == 0 || apply_set_client_name(l));
}

static void choose_position_keyspace(struct applier *a, const char *source)
{
    const struct import_options *options = a->target.options;
    const char *prefix = "";

    a->position_keyspace = "default";
    for (int i = 0; i < options->n_rules; i++) {
        const char *name = options->rules[i].destination;
        if (options->rules[i].source_database != 0 ||
            manifest_find_keyspace(&a->target.layout, bytes_of_str(name)) ==
                a->target.layout.n_keyspaces)
            continue;
        a->position_keyspace = name;
        prefix = a->target.destinations[i].prefix;
    }
    snprintf(a->position_name, sizeof a->position_name, "%simport %s", prefix, source);
    snprintf(a->switch_name, sizeof a->switch_name, "%simport switch", prefix);
    snprintf(a->slot_layout_name, sizeof a->slot_layout_name, "%simport slots", prefix);
}

struct applier *apply_open(const struct import_options *options, const char *source,
                           const uint8_t *slots)
{
    struct applier *a = calloc_or_exit(1, sizeof *a);

    a->mem = memory_malloc_allocator();
    a->queue = a->commands = a->request = a->parts.list = a->parts.rest = buf_new(&a->mem);
    a->target_names = buf_new(&a->mem);
    a->translation = (struct translation){
        .target = &a->target, .out = &a->commands, .args = buf_new(&a->mem)};
    a->modules = module_commands_new(options, &a->mem);
    /* A switch that waits for sennit may be holding the source's writers. */
    a->patience_ms = options->action == IMPORT_SWITCH ? CALL_TIMEOUT_MS : APPLY_PATIENCE_MS;
    stale_keys_open(a);
    a->has_slots = slots != NULL;
    if (slots != NULL) memcpy(a->slots, slots, sizeof a->slots);
    if (import_target_open(&a->target, options, &a->mem)) {
        choose_position_keyspace(a, source);
        apply_queue_clear(a);
        a->target.link.on_connect = prepare_connection;
        a->target.link.context = a;
        if (link_reconnect(&a->target.link)) return a;
        print_problem("%s", a->target.link.error);
    }
    apply_close(a);
    return NULL;
}

void apply_close(struct applier *a)
{
    if (a == NULL) return;
    stale_keys_clear(a);
    shard_parts_clear(a);
    import_target_close(&a->target);
    module_commands_free(a->modules);
    buf_free(&a->target_names);
    buf_free(&a->queue);
    buf_free(&a->commands);
    buf_free(&a->request);
    buf_free(&a->translation.args);
    free(a);
}

void apply_expect_redisjson(struct applier *a)
{
    a->translation.has_redisjson = true;
}

void apply_warn_rounded_key(struct applier *a, uint32_t database, struct bytes key)
{
    if (rounded_keys_add(&a->rounded_keys, database, key)) rounded_key_warn(database, key);
}

void apply_inspect_payload(struct applier *a, uint32_t database, struct bytes key,
                           struct bytes payload)
{
    char text[LOAD_KEY_TEXT_MAX];
    struct rdb_error error;
    bool is_rounded;

    if (!rdb_inspect_json_payload(payload, &a->mem, &is_rounded, &error))
        print_note("key '%s' in database %" PRIu32 ": %s", load_format_key(key, text), database,
                   error.text);
    else if (is_rounded)
        apply_warn_rounded_key(a, database, key);
}

const char *apply_error(const struct applier *a)
{
    return a->error;
}

struct endpoint apply_current_server(const struct applier *a)
{
    return a->target.link.servers[a->target.link.current];
}

/* ---- the position ---- */

const struct import_position *apply_last_position(const struct applier *a)
{
    return &a->committed;
}

enum apply_result apply_read_position(struct applier *a, struct import_position *out)
{
    char stored[POSITION_TEXT_MAX];
    struct mirror_census census;
    bool has_mirror;

    apply_queue_clear(a);
    if (!apply_fetch_position(a, stored, &has_mirror)) return APPLY_FAILED;
    const bool may_be_promoted = !has_mirror && stored[0] != 0;

    if (may_be_promoted && !apply_count_mirrors(a, &census)) return APPLY_FAILED;
    apply_cache_position(a, stored);
    if (may_be_promoted && census.n_mirrors == 0) a->committed.phase = APPLY_PHASE_PROMOTED;
    a->source_database = a->committed.database;
    *out = a->committed;
    return APPLY_OK;
}

static enum apply_result advance_position(struct applier *a, const char *id, uint64_t offset,
                                          uint32_t database)
{
    char next[POSITION_TEXT_MAX];

    apply_format_position(next, id, offset, database);
    if (a->stale.oldest != NULL) apply_mark_position_stale(a, next, a->stale.oldest->since_offset);
    return apply_commit_position(a, next, a->position_database, BYTES_OF(""));
}

enum apply_result apply_end_snapshot(struct applier *a, const char *id, uint64_t offset,
                                     uint32_t database)
{
    stale_keys_clear(a);
    /* The snapshot may have created the keyspaces of further databases. */
    enum apply_result result = shard_parts_reset(a);

    if (result == APPLY_OK) result = advance_position(a, id, offset, database);
    a->loader_id[0] = 0;
    /* Reconnect, to drop the client name that marks this import as loading a snapshot. */
    link_close(&a->target.link);
    apply_queue_clear(a);
    return result;
}

enum apply_result apply_set_replication_id(struct applier *a, const char *id)
{
    enum apply_result result = apply_queue_commit(a, false);
    char next[POSITION_TEXT_MAX];

    if (result == APPLY_OK) result = shard_parts_check_id(a, id);
    if (result != APPLY_OK) return result;
    stale_keys_discard_copies(a);
    snprintf(next, sizeof next, "%s%s", id, a->position_text + strlen(a->committed.replication_id));
    return apply_commit_position(a, next, a->position_database, BYTES_OF(""));
}

/* ---- commands outside of batches ---- */

static bool has_database_rule(const struct applier *a, int64_t database)
{
    const struct import_options *options = a->target.options;

    for (int i = 0; i < options->n_rules; i++)
        if (options->rules[i].source_database == (uint64_t)database ||
            a->target.destinations[i].database == database)
            return true;
    return false;
}

/* Before a SWAPDB, adds the name and database number of one of the two keyspaces to the stored
 * position. A retry can then detect whether the swap has happened. Stores nothing if neither
 * database has a keyspace. */
static enum apply_result store_swap_intent(struct applier *a, const int64_t databases[2])
{
    char next[2 * POSITION_TEXT_MAX];

    for (int i = 0; i < 2; i++) {
        const struct import_target *t = &a->target;
        const struct target_keyspace *k = &t->keyspaces[t->keyspace_of_database[databases[i]]];
        if (!k->exists) continue;
        snprintf(next, sizeof next, "%s %u %s", a->position_text, k->database, k->name);
        return apply_commit_position(a, next, a->position_database, BYTES_OF(""));
    }
    return APPLY_OK;
}

/* Parses the part of the position that store_swap_intent() has added. */
static bool parse_swap_intent(const struct applier *a, char from[4], char name[POSITION_TEXT_MAX])
{
    return sscanf(a->position_text, "%*s %*s %*s %3s %255s", from, name) == 2;
}

static enum apply_result swap_databases(struct applier *a, const struct bytes *args)
{
    char from[4], name[POSITION_TEXT_MAX], stored[POSITION_TEXT_MAX];
    int64_t databases[2];
    bool is_mirror;

    for (int i = 0; i < 2; i++)
        if (!parse_i64(args[1 + i], &databases[i]) || databases[i] < 0 ||
            databases[i] >= N_TARGET_DATABASES || has_database_rule(a, databases[i]))
            return apply_fail(a, "only databases below 16 that --db does not affect can "
                                 "be swapped");
    if (databases[0] == databases[1]) return APPLY_OK;
    stale_keys_swap_databases(a, (uint32_t)databases[0], (uint32_t)databases[1]);
    if (!import_target_refresh(&a->target)) return apply_fail(a, "%s", a->target.link.error);
    const enum apply_result result = parse_swap_intent(a, from, name)
                                         ? APPLY_OK
                                         : store_swap_intent(a, databases);
    if (result != APPLY_OK || !parse_swap_intent(a, from, name)) return result;
    const struct bytes to = args[bytes_equal_str(args[1], from) ? 2 : 1];
    const struct bytes swap[] = {BYTES_OF("MIRROR"), BYTES_OF("SWAPDB"), bytes_of_str(from), to,
                                 bytes_of_str(name)};
    shard_parts_clear(a);
    if (apply_call(a, 0, swap, 5) == NULL || !apply_fetch_position(a, stored, &is_mirror))
        return APPLY_FAILED;
    return import_target_refresh(&a->target) ? APPLY_OK : apply_fail(a, "%s", a->target.link.error);
}

static bool is_unbatched_command(const struct command *c)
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

static enum apply_result run_unbatched_command(struct applier *a, const struct command *c,
                                               const struct bytes *args, uint32_t n_args)
{
    /* Commit the unchanged position first. That fails if another import has advanced the position,
     * or if the keyspaces are no longer mirrors. */
    const enum apply_result result = apply_commit_position(a, a->position_text,
                                                           a->position_database, BYTES_OF(""));

    if (result != APPLY_OK) return result;
    switch ((int)c->id) {
    case COMMAND_FLUSHALL: return apply_delete_source_keys(a, NULL);
    case COMMAND_FLUSHDB: return apply_delete_source_keys(a, &a->source_database);
    case COMMAND_SWAPDB: return swap_databases(a, args);
    }
    return imported_libraries_run_command(a, args, n_args);
}

/* ---- the stream ---- */

static enum apply_result fail_command(struct applier *a, struct bytes name, const char *why)
{
    char text[LOAD_KEY_TEXT_MAX];

    return apply_fail(a, "can't apply the command '%s' at offset %" PRIu64 ": %s",
                      load_format_key(name, text), a->committed.applied_offset, why);
}

/* Returns whether a master of a Redis Cluster has written a key outside the import's hash slots.
 * That happens when the master receives a slot, or when a stray key (loader.h) expires. */
static bool has_foreign_key(const struct applier *a, const struct command *c,
                            const struct bytes *args, uint32_t n_args)
{
    if (!a->has_slots || n_args < 2) return false;
    const uint32_t key = c != NULL && command_arity_ok(c, n_args)
                             ? command_next_key(c, 0, args, n_args)
                             : bytes_equal_nocase(args[0], "restore-asking");
    return key != 0 && !apply_slots_contain_key(a->slots, args[key]);
}

/* Translates a command, or notes how it changes the stream's state. Returns NULL or an
 * error. */
static const char *interpret_command(struct applier *a, const struct command *c,
                                     const struct bytes *args, uint32_t n_args)
{
    struct translation *t = &a->translation;
    const enum command_id id = c != NULL ? c->id : COMMAND_NONE;
    int64_t database;

    t->n_commands = 0;
    t->is_cross_shard = t->needs_copy = false;
    t->copy_database = a->source_database;
    a->translation_start = a->commands.len;
    if (id == COMMAND_MULTI || id == COMMAND_EXEC) {
        a->in_multi = id == COMMAND_MULTI;
        return NULL;
    }
    if (id == COMMAND_SELECT) {
        if (n_args != 2 || !parse_i64(args[1], &database) || database < 0 || database > INT32_MAX)
            return TRANSLATE_SYNTAX_ERROR;
        a->source_database = (uint32_t)database;
        return NULL;
    }
    if (has_foreign_key(a, c, args, n_args))
        return id == COMMAND_DEL || id == COMMAND_UNLINK || id == COMMAND_HDEL
                   ? NULL
                   : "a hash slot was moved; " ADVICE_MOVED_SLOTS;
    if (n_args > 3 && (id == COMMAND_RESTORE || bytes_equal_nocase(args[0], "restore-asking")))
        apply_inspect_payload(a, a->source_database, args[1], args[3]);
    const bool is_mapped = import_target_map_database(&a->target, a->source_database,
                                                      &t->destination);
    const bool is_translated = a->target.options->skip_module_keys &&
                               translate_for_skipped_keys(t, c, args, n_args);
    const char *error = is_translated ? NULL : translate_command(t, c, args, n_args);
    if (error != NULL && c == NULL)
        error = translate_module_command(a->modules, t, a->source_database, args, n_args);
    if (error == NULL) error = stale_keys_check_command(a, c);
    if (error != NULL || is_mapped || t->n_commands == 0) return error;
    return "sennit has only 16 databases; give its database a keyspace with --db";
}

static enum apply_result add_command(struct applier *a, const struct bytes *args, uint32_t n_args,
                                     uint64_t offset)
{
    const struct command *container, *c = command_find(args, n_args, &container);
    enum apply_result result;

    if (c != NULL && is_unbatched_command(c) && command_arity_ok(c, n_args)) {
        if ((result = apply_queue_commit(a, true)) != APPLY_OK) return result;
        result = run_unbatched_command(a, c, args, n_args);
        if (result == APPLY_FAILED) return fail_command(a, bytes_of_str(c->name), a->error);
        return result == APPLY_OK
                   ? advance_position(a, a->committed.replication_id, offset, a->source_database)
                   : result;
    }
    const char *error = interpret_command(a, c, args, n_args);
    if (error == NULL) return apply_queue_add(a, args, n_args, offset);
    a->commands.len = a->translation_start;
    result = apply_queue_commit(a, false);
    return result == APPLY_OK ? fail_command(a, args[0], error) : result;
}

enum apply_result apply_add_command(struct applier *a, const struct bytes *args, uint32_t n_args,
                                    uint64_t offset)
{
    enum apply_result result = add_command(a, args, n_args, offset);
    const struct stale_key *key = a->stale.oldest;

    if (result != APPLY_OK || key == NULL || key->copy_offset == 0 || key->copy_offset > offset)
        return result;
    result = apply_queue_commit(a, false);
    return result == APPLY_OK ? stale_keys_store_copies(a) : result;
}

enum apply_result apply_flush(struct applier *a)
{
    enum apply_result result = apply_queue_commit(a, false);

    if (result == APPLY_OK) result = stale_keys_read_copies(a);
    return result == APPLY_OK ? stale_keys_store_copies(a) : result;
}

bool apply_has_stale_keys(const struct applier *a)
{
    return a->stale.oldest != NULL;
}
