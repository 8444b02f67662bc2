/* SPDX-License-Identifier: Apache-2.0 */
/* Turns the targets of an import (apply_state.h) into mirrors and back, and deletes the
 * source's keys in them.
 *
 * Keys are deleted with SCAN and UNLINK instead of a flush. Each UNLINK is in a transaction
 * that checks the position, so a delayed one cannot delete later writes. And the keys of
 * other masters of a Redis Cluster, or of other databases of the source, remain. */
#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

#include "backup/load.h"
#include "base/hash.h"
#include "libclient/reply_text.h"
#include "migrate/apply/shard_parts.h"

enum { KEYSPACE_NAME_TEXT_MAX = MANIFEST_NAME_MAX + 1 };

/* ---- the targets ---- */

/* Returns whether --db names the keyspace `name`. `database` is the number of a keyspace that is
 * selected by its number, or else -1. */
static bool is_named_by_rule(const struct applier *a, const char *name, int64_t database)
{
    const struct import_options *options = a->target.options;
    char number[24];

    snprintf(number, sizeof number, "%" PRId64, database);
    for (int i = 0; i < options->n_rules; i++)
        if (strcmp(options->rules[i].destination, name) == 0 ||
            strcmp(options->rules[i].destination, number) == 0)
            return true;
    return false;
}

/* Returns whether the keyspace is a target if its mode allows that. */
static bool is_target_keyspace(const struct applier *a, const char *name, int64_t database)
{
    return is_named_by_rule(a, name, database) || strcmp(a->position_keyspace, "default") == 0;
}

bool apply_visit_if_target(struct applier *a, const char *name, target_visitor *visit,
                           void *context)
{
    const struct resp_value *info = APPLY_CALL(a, 0, "KEYSPACE", "INFO", name);

    if (info == NULL) return false;
    const struct bytes mode = row_get_text(info, "mode");
    const struct resp_value *number = value_map_get(info, "database");
    const int64_t database = number != NULL ? number->integer : -1;
    const bool is_mirror = value_map_get(info, "mirror") != NULL;
    if (!is_target_keyspace(a, name, database) || bytes_equal_str(mode, "paxos")) return true;
    bool is_target = !bytes_equal_str(mode, "multi") || is_mirror ||
                     is_named_by_rule(a, name, database) || strcmp(name, a->position_keyspace) == 0;
    if (!is_target && !multi_target_is_marked(
                          a, name, database < 0,
                          database < 0 ? a->position_database : (unsigned)database, &is_target))
        return false;
    return !is_target || visit(a, (struct visited_target){name, is_mirror, context});
}

/* The keyspace that stores the position is visited before the others are listed, because a database
 * created meanwhile inherits the options of `default`. */
enum apply_result apply_visit_targets(struct applier *a, target_visitor *visit, void *context)
{
    struct owned_reply list = {0};

    if (!apply_visit_if_target(a, a->position_keyspace, visit, context) ||
        APPLY_CALL(a, 0, "KEYSPACE", "LIST") == NULL)
        return APPLY_FAILED;
    resp_client_take_reply(&a->target.link.client, &list);
    bool ok = true;
    for (uint32_t i = 0; ok && i < list.reply->n; i++) {
        char name[KEYSPACE_NAME_TEXT_MAX];
        copy_to_str(name, sizeof name, value_text(value_array_at(list.reply, i)));
        if (strcmp(name, a->position_keyspace) != 0)
            ok = apply_visit_if_target(a, name, visit, context);
    }
    owned_reply_free(&list);
    return ok ? APPLY_OK : APPLY_FAILED;
}

/* Sends the command even to a mirror, because the reply confirms that any earlier change has taken effect. */
static bool demote_target(struct applier *a, struct visited_target t)
{
    return APPLY_CALL(a, 0, "KEYSPACE", "ALTER", t.name, "MIRROR", "yes") != NULL;
}

static bool detect_client_writes(struct applier *a, struct visited_target t)
{
    const struct resp_value *reply = APPLY_CALL(a, 0, "MIRROR", "WRITTEN", t.name);
    bool *written = t.context;

    *written |= reply != NULL && reply->integer > 0;
    return reply != NULL;
}

static bool reset_written_flag(struct applier *a, struct visited_target t)
{
    return APPLY_CALL(a, 0, "MIRROR", "RESET", t.name) != NULL;
}

bool apply_count_target(struct applier *a, struct visited_target t)
{
    struct mirror_census *census = t.context;

    (void)a;
    census->n_mirrors += t.is_mirror;
    if (!t.is_mirror) snprintf(census->writable, sizeof census->writable, "%s", t.name);
    return true;
}

bool apply_count_mirrors(struct applier *a, struct mirror_census *out)
{
    *out = (struct mirror_census){0};
    return apply_visit_targets(a, apply_count_target, out) == APPLY_OK;
}

/* Sends MIRROR no on a connection of its own, without waiting for the reply. Clears
 * *is_complete if the command could not be sent. */
static bool begin_promotion(struct applier *a, struct visited_target t)
{
    const struct cluster_link *l = &a->target.link;
    bool *is_complete = t.context;

    if (a->n_promotions < PROMOTIONS_MAX) {
        struct resp_client *c = &a->promotion_clients[a->n_promotions];
        if (resp_client_open(c, &l->servers[l->current], CALL_TIMEOUT_MS, l->target.credentials) &&
            resp_client_send_command(c,
                                     COMMAND_WORDS("KEYSPACE", "ALTER", t.name, "MIRROR", "no"))) {
            a->n_promotions++;
            return true;
        }
        resp_client_close(c);
    }
    *is_complete = false;
    return true;
}

static bool finish_promotion(struct applier *a, struct visited_target t)
{
    const bool *is_complete = t.context;

    return (*is_complete && !t.is_mirror) ||
           APPLY_CALL(a, 0, "KEYSPACE", "ALTER", t.name, "MIRROR", "no") != NULL;
}

enum apply_result apply_await_multi_replicas(struct applier *a)
{
    if (!import_target_has_mode(&a->target, TARGET_MULTI)) return APPLY_OK;
    if (!import_target_refresh(&a->target)) return apply_fail(a, "%s", a->target.link.error);
    return apply_visit_targets(a, multi_target_await_replicas, NULL);
}

/* A change of MIRROR takes several log syncs, during which the source's writers are paused. So
 * the keyspaces are changed concurrently. The second pass repeats the changes after a
 * failure, and finds the databases that were created meanwhile. */
enum apply_result apply_promote_keyspaces(struct applier *a)
{
    bool is_complete = true;

    a->patience_ms = APPLY_PATIENCE_MS;
    if (apply_await_multi_replicas(a) != APPLY_OK || apply_record_switch(a, true) != APPLY_OK)
        return APPLY_FAILED;
    const enum apply_result result = apply_visit_targets(a, begin_promotion, &is_complete);
    const struct resp_value *reply;

    while (a->n_promotions > 0) {
        struct resp_client *c = &a->promotion_clients[--a->n_promotions];
        if (!resp_client_receive(c, &reply) || reply->kind == VALUE_ERROR) is_complete = false;
        resp_client_close(c);
    }
    return result == APPLY_OK ? apply_visit_targets(a, finish_promotion, &is_complete) : result;
}

enum apply_result apply_demote_keyspaces(struct applier *a)
{
    return apply_visit_targets(a, demote_target, NULL);
}

enum apply_result apply_check_client_writes(struct applier *a, bool *written)
{
    *written = false;
    return apply_visit_targets(a, detect_client_writes, written);
}

/* ---- the source's keys ---- */

/* Selects the keys of the source in one database of sennit. */
struct key_filter {
    unsigned database;
    /* The prefix of one database of the source, or NULL for all of its databases. */
    const char *prefix;
    /* If true, matching keys are deleted. If false, the first matching key causes an error. */
    bool should_delete;
    const struct apply_sweep *sweep; /* Selects only the keys that it does not keep. May be NULL. */
};

bool apply_slots_contain_key(const uint8_t *slots, struct bytes key)
{
    const uint16_t slot = key_slot(key);

    return (slots[slot / 8] >> slot % 8 & 1) != 0;
}

static bool record_target_name(struct applier *a, struct visited_target t)
{
    buf_put_line(&a->target_names, bytes_of_str(t.name));
    return true;
}

/* Reads the layout again, and finds the targets for is_multi_target(). */
static enum apply_result prepare_scan(struct applier *a)
{
    if (!import_target_refresh(&a->target)) return apply_fail(a, "%s", a->target.link.error);
    a->target_names.len = 0;
    if (!import_target_has_mode(&a->target, TARGET_MULTI)) return APPLY_OK;
    return apply_visit_targets(a, record_target_name, NULL);
}

static bool key_matches_filter(const struct applier *a, const struct key_filter *f,
                               struct bytes key)
{
    const struct target_keyspace *k = import_target_key_keyspace(&a->target, f->database, key);
    const char *prefix = import_target_key_prefix(&a->target, f->database, key);
    const struct bytes original = {key.at + strlen(prefix), key.len - strlen(prefix)};

    return (k->mode == TARGET_MULTI
                ? text_has_line(buf_bytes(&a->target_names), bytes_of_str(k->name))
                : k->mode != TARGET_PAXOS) &&
           is_target_keyspace(a, k->name, k->has_prefix ? -1 : (int64_t)k->database) &&
           (f->prefix == NULL || strcmp(f->prefix, prefix) == 0) &&
           (!a->has_slots || apply_slots_contain_key(a->slots, original)) &&
           (f->sweep == NULL || !f->sweep->keeps(f->sweep->context, f->database, key));
}

/* Deletes or reports the selected keys in one reply to SCAN. */
static enum apply_result handle_scanned_keys(struct applier *a, const struct key_filter *f,
                                             const struct resp_value *keys)
{
    struct buf names = buf_new(&a->mem), command = buf_new(&a->mem);
    enum apply_result result = APPLY_OK;
    char text[LOAD_KEY_TEXT_MAX];
    uint32_t n = 0;

    for (const struct resp_value *key = keys + 1; key <= keys + keys->n; key++) {
        if (!key_matches_filter(a, f, key->text)) continue;
        if (!f->should_delete)
            return apply_fail(a,
                              "sennit already has keys, such as '%s' in database %u; "
                              "nothing was imported; --overwrite deletes ALL keys of the "
                              "target keyspaces first",
                              load_format_key(key->text, text), f->database);
        reply_bulk(&(struct reply){&names, 2}, key->text);
        n++;
    }
    if (n > 0) {
        buf_putf(&command, "*%u\r\n$6\r\nUNLINK\r\n", n + 1);
        buf_put(&command, names.at, names.len);
        result = apply_commit_writes(a, a->position_text, f->database, buf_bytes(&command));
    }
    buf_free(&names);
    buf_free(&command);
    return result;
}

static enum apply_result scan_pages(struct applier *a, const struct key_filter *f)
{
    char cursor[32] = "0", pattern[KEYSPACE_NAME_TEXT_MAX + 2];
    enum apply_result result;

    snprintf(pattern, sizeof pattern, "%s*", f->prefix != NULL ? f->prefix : "");
    do {
        const struct resp_value *reply = APPLY_CALL(a, f->database, "SCAN", cursor, "MATCH",
                                                    pattern, "COUNT", "1000");
        if (reply == NULL) return APPLY_FAILED;
        copy_to_str(cursor, sizeof cursor, value_text(value_array_at(reply, 0)));
        result = handle_scanned_keys(a, f, value_array_at(reply, 1));
        if (result == APPLY_OK && f->sweep != NULL && !f->sweep->after_page(f->sweep->context))
            break;
    } while (result == APPLY_OK && strcmp(cursor, "0") != 0);
    return result;
}

/* A MODE multi replica may lack imported keys, except for a connection that has written since. So
 * the scan starts again if the connection has been replaced. */
static enum apply_result scan_database(struct applier *a, const struct key_filter *f)
{
    enum apply_result result = f->should_delete ? shard_parts_load(a) : APPLY_OK;
    uint64_t n_connections;

    if (result != APPLY_OK) return result;
    if (!f->should_delete || !shard_parts_are_used(a)) return scan_pages(a, f);
    do {
        n_connections = a->n_connections;
        result = multi_targets_catch_up(a, f->database) ? scan_pages(a, f) : APPLY_FAILED;
    } while (result == APPLY_OK && a->n_connections != n_connections);
    return result;
}

static enum apply_result scan_all_databases(struct applier *a, bool should_delete,
                                            const struct apply_sweep *sweep)
{
    enum apply_result result = prepare_scan(a);

    for (unsigned database = 0; result == APPLY_OK && database < N_TARGET_DATABASES; database++)
        result = scan_database(a, &(struct key_filter){database, NULL, should_delete, sweep});
    return result;
}

enum apply_result apply_delete_stale_keys(struct applier *a, const struct apply_sweep *sweep)
{
    return scan_all_databases(a, true, sweep);
}

enum apply_result apply_delete_source_keys(struct applier *a, const uint32_t *only_database)
{
    struct import_destination to;

    if (only_database == NULL) return scan_all_databases(a, true, NULL);
    if (!import_target_map_database(&a->target, *only_database, &to)) return APPLY_OK;
    if (import_target_merges_database(&a->target, *only_database))
        return apply_fail(a, "--db has merged database %u with another database", *only_database);
    if (prepare_scan(a) != APPLY_OK) return APPLY_FAILED;
    return scan_database(a, &(struct key_filter){to.database, to.prefix, true, NULL});
}

/* ---- beginning a snapshot ---- */

/* Formats the start of a loading import's connection name. The rest is a->loader_id. */
static void format_client_name_prefix(const struct applier *a, char prefix[KEYSPACE_NAME_TEXT_MAX])
{
    snprintf(prefix, KEYSPACE_NAME_TEXT_MAX, "sennit-import-%016" PRIx64 "-",
             hash64(bytes_of_str(a->position_name)));
}

bool apply_set_client_name(struct cluster_link *l)
{
    const struct applier *a = l->context;
    char prefix[KEYSPACE_NAME_TEXT_MAX], name[2 * KEYSPACE_NAME_TEXT_MAX];

    format_client_name_prefix(a, prefix);
    snprintf(name, sizeof name, "%s%s", prefix, a->loader_id);
    return link_call_checked(l, COMMAND_WORDS("CLIENT", "SETNAME", name)) != NULL;
}

static bool client_list_has_other_loader(const struct applier *a, struct bytes clients)
{
    char prefix[KEYSPACE_NAME_TEXT_MAX];

    format_client_name_prefix(a, prefix);
    for (size_t i = 0; i < clients.len; i++) {
        struct bytes rest = {clients.at + i, clients.len - i};

        if (bytes_skip_prefix(&rest, prefix) && !bytes_start_with(rest, a->loader_id)) return true;
    }
    return false;
}

/* Fails if another import is loading a snapshot of this source. Snapshot writes do not check the
 * stored position, so concurrent loads are unsafe. To detect each other, each import sets its
 * client name and then looks for another import's name. */
static enum apply_result become_only_loader(struct applier *a)
{
    const struct cluster_link *l = &a->target.link;
    bool found = false;

    snprintf(a->loader_id, sizeof a->loader_id, "%016" PRIx64,
             hash64_seed(BYTES_OF(""), (uint64_t)getpid() << 40 ^ clock_ms()));
    link_close(&a->target.link);
    if (APPLY_CALL(a, 0, "PING") == NULL) return APPLY_FAILED;
    for (uint32_t i = 0; !found && i < l->n_servers; i++) {
        const struct resp_value *reply;
        struct resp_client c;
        found = resp_client_open(&c, &l->servers[i], CALL_TIMEOUT_MS, l->target.credentials) &&
                resp_client_call(&c, COMMAND_WORDS("CLIENT", "LIST"), &reply) &&
                client_list_has_other_loader(a, value_text(reply));
        resp_client_close(&c);
    }
    return !found ? APPLY_OK
                  : apply_fail(a, "another import is loading a snapshot of this source; stop "
                                  "it, or close its connection 'sennit-import-...' with "
                                  "CLIENT KILL");
}

/* Fails if the target keyspaces contain keys that loading a new snapshot must not delete. */
static enum apply_result check_no_client_keys(struct applier *a, enum apply_phase phase)
{
    bool written = phase == APPLY_PHASE_NONE || phase == APPLY_PHASE_PROMOTED;

    if (a->target.options->overwrite) return APPLY_OK;
    if (!written && apply_check_client_writes(a, &written) != APPLY_OK) return APPLY_FAILED;
    return written ? scan_all_databases(a, false, NULL) : APPLY_OK;
}

enum apply_result apply_begin_snapshot(struct applier *a)
{
    char next[POSITION_TEXT_MAX];
    struct import_position state;
    enum apply_result result = become_only_loader(a);

    if (result == APPLY_OK) result = apply_read_position(a, &state);
    /* The first check avoids making a keyspace read-only that is in use. The second check
     * finds the keys that were written in between. */
    if (result == APPLY_OK) result = check_no_client_keys(a, state.phase);
    if (result == APPLY_OK) result = apply_demote_keyspaces(a);
    if (result == APPLY_OK) result = check_no_client_keys(a, state.phase);
    snprintf(next, sizeof next, "loading %s", a->loader_id);
    if (result == APPLY_OK)
        result = apply_commit_position(a, next, a->position_database, BYTES_OF(""));
    if (result == APPLY_PROMOTED)
        return apply_fail(a,
                          "keyspace '%s' can't be a mirror: a live import requires MODE "
                          "raft, primary or multi",
                          a->position_keyspace);
    if (result == APPLY_OK) result = shard_parts_reset(a);
    if (result == APPLY_OK) result = apply_record_switch(a, false);
    if (result == APPLY_OK) result = apply_record_epochs(a);
    if (result == APPLY_OK) result = apply_record_slot_layout(a);
    if (result == APPLY_OK) result = apply_delete_source_keys(a, NULL);
    if (result == APPLY_OK) result = apply_visit_targets(a, reset_written_flag, NULL);
    return result;
}
