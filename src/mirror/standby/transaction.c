/* SPDX-License-Identifier: Apache-2.0 */
/* Turns operations into one transaction on the target's current shards. See journal.h.
 *
 * The transaction has a MIRROR APPLY for each shard that changes, and a MIRROR STORE for the head
 * and each record. The effects of MODE multi and paxos precede it as idempotent MIRROR WRITEs,
 * which a token fences (claim.c). */
#include <stdio.h>

#include "base/hash.h"
#include "base/minmax.h"
#include "base/text.h"
#include "data/item.h"
#include "libclient/job_mode.h"
#include "libclient/tool_mutant.h"
#include "mirror/standby/journal.h"

enum { ATTEMPTS_BEFORE_GIVING_UP = 3 };

struct attempt {
    struct journal *j;
    struct target *t;
    const struct transaction *x;
    uint64_t stamp;
    struct pipeline writes, multi;
    bool has_failed_write;
};

/* ---- routing ---- */

/* Returns the hash slot of an effect, or SLOTS if every shard needs the effect. That is so for a
 * fencing token and for a request id, which name no key. */
static uint32_t find_effect_slot(const struct effect *e)
{
    if ((e->flags & EFFECT_SYSTEM) == 0) return key_slot(e->key);
    if (e->key.len > 1 && (e->key.at[0] == SYSTEM_LOCK || e->key.at[0] == SYSTEM_ATTACHMENT))
        return key_slot((struct bytes){e->key.at + 1, e->key.len - 1});
    if (e->key.len > 2 && e->key.at[0] == SYSTEM_PAXOS_DEDUP)
        return ((uint32_t)e->key.at[1] << 8 | e->key.at[2]) % SLOTS;
    return SLOTS;
}

static bool is_dropped_by_mutant(const struct effect *e)
{
    const uint8_t kind = (e->flags & EFFECT_SYSTEM) != 0 && e->key.len > 0 ? e->key.at[0] : 0;

    return (IS_MUTANT(tool_mutant, standby_drops_locks) && kind == SYSTEM_LOCK) ||
           (IS_MUTANT(tool_mutant, standby_drops_tokens) && kind == SYSTEM_FENCING_TOKEN) ||
           (IS_MUTANT(tool_mutant, standby_drops_request_ids) && kind == SYSTEM_DEDUP);
}

void transaction_route(struct target_keyspace *k, const struct operation *op)
{
    struct cursor in = cursor_of(op->payload);
    struct effect e;

    for (const uint8_t *at = in.at; effect_decode(&in, &e) == EFFECT_OK; at = in.at) {
        const uint32_t slot = k->n_shards > 1 ? find_effect_slot(&e) : 0;
        struct target_shard *s = target_shard_of_slot(k, slot < SLOTS ? slot : op->first_slot);
        const struct target_shard *last = slot < SLOTS ? s : target_shard_of_slot(k, op->last_slot);
        for (; s <= last && !is_dropped_by_mutant(&e); s++)
            buf_put(&s->effects, at, (size_t)(in.at - at));
    }
}

/* A resharding that is under way may already be separating the two keys. */
static bool fits_rename(const struct target_keyspace *k, const struct operation *op,
                        struct effect *e)
{
    struct cursor in = cursor_of(op->payload);

    return effect_decode(&in, e) != EFFECT_OK ||
           (!k->is_resharding && target_shard_of_slot(k, key_slot(e->key)) ==
                                     target_shard_of_slot(k, key_slot(e->value)));
}

static bool fits_transaction(const struct journal *j, const struct target_keyspace *k,
                             const struct operation *op)
{
    struct effect e;

    if (op->kind == OP_RECORD || !k->is_mirror) return true;
    if (op->kind == OP_RENAME) return fits_rename(k, op, &e);
    if (k->has_leader) return op->payload.len <= TRANSACTION_BYTES_MAX;
    return j->head.state == RECORD_IN_JOURNAL || (op->flags & OP_IS_LOADING) != 0;
}

enum mirror_result transaction_measure(struct journal *j, struct bytes plan, size_t *len)
{
    struct target_keyspace *k;
    struct operation op;
    size_t bytes = 0;

    *len = 0;
    for (struct cursor in = cursor_of(plan); plan_next(&in, &op);
         *len = (size_t)(in.at - plan.at)) {
        if (op.kind != OP_EFFECTS && op.kind != OP_RENAME && op.kind != OP_RECORD) break;
        if ((op.flags & OP_BEGINS_TRANSACTION) != 0 && *len > 0) break;
        const enum mirror_result result = target_get(j->target, op.keyspace, &k);
        if (result != MIRROR_OK) return result;
        bytes += op.kind != OP_RECORD ? op.payload.len : 0;
        if (!fits_transaction(j, k, &op) || (bytes > TRANSACTION_BYTES_MAX && *len > 0)) break;
    }
    return MIRROR_OK;
}

/* ---- MODE multi and MODE paxos ---- */

/* Adds a MIRROR WRITE. `time` is the text of its last argument, or empty. */
static void add_write(struct attempt *a, const struct target_keyspace *k, uint32_t slot,
                      struct bytes effects, struct bytes time)
{
    char key[MIRROR_NAME_MAX], token[I64_TEXT_MAX];
    const struct bytes args[] = {BYTES_OF("MIRROR"),
                                 BYTES_OF("WRITE"),
                                 target_key_in_slot(a->t, k, slot, key),
                                 effects,
                                 format_i64_as_bytes(token, k->token),
                                 time};

    pipeline_select(a->t, &a->writes, k->database);
    pipeline_add(&a->writes, args, time.len > 0 ? 6 : 5);
}

static void add_paxos_writes(struct attempt *a, const struct target_keyspace *k,
                             const struct operation *op)
{
    struct cursor in = cursor_of(op->payload);
    const uint8_t *from = in.at, *at = in.at;
    uint32_t slot = 0;
    struct effect e;

    for (; effect_decode(&in, &e) == EFFECT_OK; at = in.at) {
        const uint32_t next = find_effect_slot(&e) % SLOTS;
        if (next == slot) continue;
        if (at > from)
            add_write(a, k, slot, (struct bytes){from, (size_t)(at - from)}, BYTES_OF(""));
        from = at;
        slot = next;
    }
    if (at > from) add_write(a, k, slot, (struct bytes){from, (size_t)(at - from)}, BYTES_OF(""));
}

bool transaction_reports_progress(const struct target_keyspace *k, const struct operation *record)
{
    /* A record without positions only marks the keyspace. */
    if (record->payload.len <= 1) return false;
    if ((record->flags & OP_IS_HEARTBEAT) != 0) return true;
    return k->record.state != RECORD_IN_JOURNAL &&
           (k->record.body.len == 0 || record->payload.at[0] != k->record.state);
}

/* Returns the time from which the target computes the lag of a MODE multi or paxos keyspace. Only
 * the job of mirror-from can report an exception to the target, so any other lag includes it. */
static int64_t find_progress_time(const struct target_keyspace *k, const struct keyspace_state *s)
{
    if (s->completeness.time_ms == 0) return s->cut_ms;
    if (k->is_paxos || job_mode_is_enabled()) return s->completeness.time_ms;
    return max_i64(completeness_floor_ms(&s->completeness), 1);
}

/* Adds the effects of MODE multi, and the progress of both modes. A new token must reach every
 * MODE multi shard, because only that fences the old token there. `record` may be NULL. */
static void add_shard_writes(struct attempt *a, const struct target_keyspace *k,
                             const struct operation *record)
{
    struct keyspace_state saved;
    char text[I64_TEXT_MAX];
    struct bytes time = BYTES_OF("");

    if (record != NULL && transaction_reports_progress(k, record) &&
        keyspace_state_decode((struct bytes){record->payload.at + 1, record->payload.len - 1},
                              &saved))
        time = format_i64_as_bytes(
            text, record->payload.at[0] == RECORD_LOADING ? 0 : find_progress_time(k, &saved));
    for (const struct target_shard *s = k->shards; s < k->shards + k->n_shards; s++) {
        if (s->effects.len > 0 || (k->is_token_new && !k->is_paxos))
            add_write(a, k, s->first_slot, buf_bytes(&s->effects), BYTES_OF(""));
        if (time.len > 0) add_write(a, k, s->first_slot, BYTES_OF(""), time);
    }
}

/* ---- shards with a leader ---- */

/* A shard's cursor names a stream with its first hash slot, for MIRROR STATUS. An id that starts
 * with 0 makes the server report a snapshot. */
static void choose_cursor(const struct attempt *a, struct target_shard *s, bool is_partial,
                          struct cursor streams)
{
    struct saved_stream stream;
    bool is_found = false;

    while (!is_found && saved_stream_next(&streams, &stream))
        is_found = stream.first_slot <= s->first_slot && s->first_slot <= stream.last_slot;
    if (!is_found) stream.name = BYTES_OF("journal");
    const int len = snprintf(s->next_cursor, sizeof s->next_cursor / 2, "%.*s ",
                             BYTES_ARGS(stream.name));
    char *id = s->next_cursor + (len < MIRROR_CURSOR_MAX / 2 ? len : 0);
    if (is_found && !is_partial)
        copy_to_str(id, MIRROR_CURSOR_MAX / 2, stream.position.id);
    else
        snprintf(id, MIRROR_CURSOR_MAX / 2, "%d-%llu", !is_partial, (unsigned long long)a->stamp);
}

/* `record` is the keyspace's OP_RECORD, or NULL. */
static void add_applies(struct attempt *a, struct target_keyspace *k,
                        const struct operation *record)
{
    const uint8_t state = record != NULL ? record->payload.at[0] : RECORD_NONE;
    struct keyspace_state saved = {0};
    char time[I64_TEXT_MAX];
    const bool has_streams = record != NULL &&
                             keyspace_state_decode(
                                 (struct bytes){record->payload.at + 1, record->payload.len - 1},
                                 &saved);
    const bool writes_all = has_streams &&
                            ((record->flags & OP_IS_HEARTBEAT) != 0 || state != k->record.state ||
                             k->first_shard != k->record.first_shard);

    for (struct target_shard *s = k->shards; s < k->shards + k->n_shards; s++) {
        /* A mark changes one cursor, so that the commit fails in a promoted keyspace. */
        if (s->effects.len == 0 && !writes_all && !(state == RECORD_IN_JOURNAL && s == k->shards))
            continue;
        const bool was_partial = s->cursor[0] == 0
                                     ? k->record.state == RECORD_NONE
                                     : mirror_cursor_is_partial(bytes_of_str(s->cursor));
        choose_cursor(a, s, has_streams ? state == RECORD_LOADING : was_partial, saved.streams);
        pipeline_select(a->t, &a->multi, k->database);
        pipeline_add(&a->multi,
                     WORDS(BYTES_OF("MIRROR"), BYTES_OF("APPLY"), bytes_of_str(s->name),
                           bytes_of_str(s->cursor), bytes_of_str(s->next_cursor),
                           buf_bytes(&s->effects), format_i64_as_bytes(time, saved.cut_ms)));
    }
}

/* ---- building an attempt ---- */

static void add_store(struct attempt *a, uint8_t database, const char *name, struct bytes value,
                      enum mirror_record_state old_state, uint64_t old_stamp)
{
    uint8_t old[RECORD_VERSION_BYTES] = {(uint8_t)old_state};
    const size_t len = old_state == RECORD_NONE ? 0 : old_stamp == 0 ? 1 : sizeof old;

    store_u64le(old + 1, old_stamp);
    pipeline_select(a->t, &a->multi, database);
    pipeline_add(&a->multi, WORDS(BYTES_OF("MIRROR"), BYTES_OF("STORE"), bytes_of_str(name), value,
                                  {old, len}));
}

static void add_keyspace(struct attempt *a, struct target_keyspace *k,
                         const struct operation *record)
{
    char name[MIRROR_RECORD_NAME_MAX];

    if (k->has_leader)
        add_applies(a, k, record);
    else
        add_shard_writes(a, k, record);
    if (record == NULL) return;
    mirror_record_encode(&k->next_stored, &(struct mirror_record){
                                              (enum mirror_record_state)record->payload.at[0],
                                              a->stamp,
                                              k->first_shard,
                                              target_cursor_sum(k),
                                              bytes_of_str(a->j->name),
                                              {record->payload.at + 1, record->payload.len - 1}});
    const uint8_t database = target_record_name(a->t, k, name);
    add_store(a, database, name, buf_bytes(&k->next_stored), k->record.state, k->record.stamp);
}

static void add_pages(struct attempt *a, const struct target_keyspace *k, struct bytes value)
{
    char name[MIRROR_RECORD_NAME_MAX];

    pipeline_select(a->t, &a->multi, k->database);
    for (uint64_t i = 0; i < a->x->n_pages; i++)
        pipeline_add(&a->multi,
                     WORDS(BYTES_OF("MIRROR"), BYTES_OF("STORE"),
                           journal_page_name(a->j, k, a->x->first_page + i, name), value));
}

/* Stores the parts of a new page, or deletes the parts of the deleted pages from all hosts. */
static enum mirror_result add_parts(struct attempt *a)
{
    const bool deletes = a->x->n_pages > 0 && a->x->page.len == 0;
    struct cursor in = cursor_of(deletes ? buf_bytes(&a->j->hosts) : a->x->parts);
    struct bytes name, value = BYTES_OF("");
    struct target_keyspace *host;

    while (get_blob(&in, &name) && (deletes || get_blob(&in, &value))) {
        const enum mirror_result result = target_get(a->t, name, &host);
        if (result != MIRROR_OK) return result;
        if (!host->exists || !host->has_leader) continue;
        host->is_touched = true;
        add_pages(a, host, value);
    }
    return MIRROR_OK;
}

static void add_head_and_pages(struct attempt *a)
{
    const struct journal *j = a->j;
    const struct journal_head *head = &a->x->head;
    struct buf value = buf_new(&a->t->mem);

    mirror_record_encode(&value, &(struct mirror_record){.state = head->state, .stamp = a->stamp});
    buf_put_u64(&value, head->id);
    buf_put_u64(&value, head->size);
    buf_put_u64(&value, head->offset);
    if (head->size > 0) buf_put(&value, j->hosts.at, j->hosts.len);
    add_store(a, j->home->database, j->name, buf_bytes(&value), j->head.state, j->head.stamp);
    buf_free(&value);
    add_pages(a, j->home, a->x->page);
}

static void add_operation(struct attempt *a, struct target_keyspace *k, const struct operation *op)
{
    struct effect e;

    k->is_touched = true;
    if (op->kind == OP_RECORD) {
        if (op->payload.len > 0 && k->next_stored.len == 0) add_keyspace(a, k, op);
    } else if (op->kind == OP_RENAME && !fits_rename(k, op, &e)) {
        pipeline_select(a->t, &a->multi, k->database);
        pipeline_add(&a->multi, WORDS(BYTES_OF("RENAME"), e.key, e.value));
    } else if (k->is_paxos) {
        add_paxos_writes(a, k, op);
    } else {
        transaction_route(k, op);
    }
}

/* A committed journal must be finished even if the operator has dropped one of its keyspaces. */
static enum mirror_result build_attempt(struct attempt *a)
{
    struct target_keyspace *k;
    struct operation op;

    pipeline_select(a->t, &a->multi, a->j->home->database);
    if (!IS_MUTANT(tool_mutant, standby_splits_cut))
        pipeline_add(&a->multi, WORDS(BYTES_OF("MULTI")));
    add_head_and_pages(a);
    enum mirror_result result = add_parts(a);
    if (result != MIRROR_OK) return result;
    for (struct cursor in = cursor_of(a->x->plan); plan_next(&in, &op);) {
        result = target_get(a->t, op.keyspace, &k);
        if (result != MIRROR_OK) return result;
        if (k->is_mirror)
            add_operation(a, k, &op);
        else if (a->j->head.state != RECORD_IN_JOURNAL)
            return target_retry_quietly(a->t);
    }
    for (uint64_t at = 0; (k = target_next(a->t, &at)) != NULL;)
        if (k->is_touched && k->next_stored.len == 0) add_keyspace(a, k, NULL);
    if (!IS_MUTANT(tool_mutant, standby_splits_cut))
        pipeline_add(&a->multi, WORDS(BYTES_OF("EXEC")));
    return MIRROR_OK;
}

/* Updates the cache if the attempt has been applied, and clears its traces. */
static void end_attempt(struct attempt *a, bool is_applied)
{
    struct target_keyspace *k;

    for (uint64_t at = 0; (k = target_next(a->t, &at)) != NULL;) {
        if (!k->is_touched) continue;
        for (struct target_shard *s = k->shards; s < k->shards + k->n_shards; s++) {
            if (is_applied && s->next_cursor[0] != 0)
                memcpy(s->cursor, s->next_cursor, sizeof s->cursor);
            s->next_cursor[0] = 0;
            buf_free(&s->effects);
        }
        if (is_applied && k->next_stored.len > 0) {
            const struct buf old = k->stored;
            k->stored = k->next_stored;
            k->next_stored = old;
            check(mirror_record_decode(buf_bytes(&k->stored), &k->record));
        }
        k->next_stored.len = 0;
        k->is_touched = false;
        k->is_token_new &= !is_applied && !a->has_failed_write;
        /* A write whose outcome is unknown may still take effect, unless a claim fences it. */
        if (a->has_failed_write) k->token = 0;
    }
    buf_free(&a->writes.bytes);
    buf_free(&a->multi.bytes);
}

/* ---- sending ---- */

static enum mirror_result send_attempt(struct attempt *a)
{
    const enum mirror_result result = target_send_once(a->t, &a->writes);

    a->has_failed_write = result != MIRROR_OK;
    if (mirror_reply_is_error(&a->t->refusal, ERROR_MIRROR_TOKEN)) return MIRROR_RETRY;
    return result == MIRROR_OK ? target_send_once(a->t, &a->multi) : result;
}

/* Sets *has_moved if the keyspace's shards or its database have changed. */
static enum mirror_result refresh_keyspace(struct target *t, struct target_keyspace *k,
                                           bool *has_moved)
{
    const uint32_t first_shard = k->first_shard, database = k->database;
    const enum mirror_result result = target_refresh(t, k);

    *has_moved |= k->first_shard != first_shard || k->database != database;
    return result;
}

static enum mirror_result refresh_keyspaces(struct attempt *a, bool *has_moved)
{
    struct target_keyspace *k;
    enum mirror_result result = target_get(a->t, BYTES_OF("default"), &k);

    if (result == MIRROR_OK) result = refresh_keyspace(a->t, k, has_moved);
    for (uint64_t at = 0; result == MIRROR_OK && (k = target_next(a->t, &at)) != NULL;)
        if (k->is_touched || k == a->j->home) result = refresh_keyspace(a->t, k, has_moved);
    return result == MIRROR_OK && !a->j->home->exists ? target_retry_quietly(a->t) : result;
}

static enum mirror_result find_rival(struct attempt *a)
{
    enum mirror_result result = MIRROR_OK;
    struct target_keyspace *k;

    for (uint64_t at = 0; result == MIRROR_OK && (k = target_next(a->t, &at)) != NULL;) {
        const uint64_t stamp = k->record.stamp;

        if (k->is_touched) result = target_reload_record(a->t, k);
        a->j->has_other_writer |= result == MIRROR_OK && k->record.stamp != stamp;
    }
    return result == MIRROR_OK ? target_retry_quietly(a->t) : result;
}

/* Finds out what has become of an attempt that ended with `failure`. If the result is MIRROR_OK,
 * the attempt was applied, or else should be repeated. */
static enum mirror_result explain_failure(struct attempt *a, enum mirror_result failure,
                                          bool *is_applied)
{
    struct target *t = a->t;
    const bool has_changed = mirror_has_target_changed(&t->refusal);
    const bool needs_snapshot = mirror_reply_is_error(&t->refusal, ERROR_EFFECTS_CONFLICT);
    char error[sizeof t->error];
    struct journal_head head;
    bool has_moved = false;

    a->j->has_foreign_key = mirror_reply_is_error(&t->refusal, ERROR_EFFECTS_FOREIGN);
    memcpy(error, t->error, sizeof error);
    if (failure == MIRROR_RETRY && !target_wait_to_retry(t)) return failure;
    enum mirror_result result = refresh_keyspaces(a, &has_moved);
    if (result == MIRROR_OK) result = journal_load_head(a->j, &head);
    if (result != MIRROR_OK) return result;
    *is_applied = head.stamp == a->stamp;
    a->j->has_other_writer = !*is_applied && head.stamp != a->j->head.stamp;
    if (a->j->has_other_writer) return target_retry_quietly(t);
    if (*is_applied || has_moved || failure == MIRROR_RETRY) return MIRROR_OK;
    return has_changed ? find_rival(a)
                       : target_set_error(t, MIRROR_FAILED, "%s%s", error,
                                          needs_snapshot ? "; use --replace" : "");
}

static enum mirror_result check_still_fits(struct journal *j, struct transaction *x)
{
    struct cursor in = cursor_of(x->plan);
    struct operation op;
    size_t len;
    const enum mirror_result result = transaction_measure(j, x->plan, &len);

    x->is_misfit = len < x->plan.len && plan_next(&in, &op) && cursor_remaining(&in) > 0;
    return result;
}

enum mirror_result transaction_run(struct journal *j, struct transaction *x)
{
    const uint64_t stamp = ++j->last_stamp;
    enum mirror_result result = MIRROR_OK;
    bool is_applied = false;
    uint64_t sent_ms = 0;

    for (uint32_t n = 1; result == MIRROR_OK && !is_applied && !x->is_misfit; n++) {
        result = claim_keyspaces(j, x->plan);
        if (result != MIRROR_OK) break;
        struct attempt a = {
            j, j->target, x, stamp, pipeline_new(j->target), pipeline_new(j->target), false};
        result = build_attempt(&a);
        sent_ms = clock_ms();
        if (result == MIRROR_OK) {
            result = send_attempt(&a);
            is_applied = result == MIRROR_OK;
            if (!is_applied) result = explain_failure(&a, result, &is_applied);
        }
        end_attempt(&a, is_applied);
        x->has_given_up = x->may_give_up && !is_applied &&
                          (result == MIRROR_FAILED ||
                           (result == MIRROR_OK && n == ATTEMPTS_BEFORE_GIVING_UP));
        if (x->has_given_up) return MIRROR_OK;
        if (result == MIRROR_OK && !is_applied) result = check_still_fits(j, x);
    }
    if (!is_applied) return result;
    j->head = x->head;
    j->head.stamp = stamp;
    j->confirmed_ms = sent_ms;
    j->target->n_failures = 0;
    return MIRROR_OK;
}
