/* SPDX-License-Identifier: Apache-2.0 */
/* Turns the queue's batches into plans, and applies a plan whenever it ends at a cut. See
 * session.h. */
#include "libclient/report.h"
#include "libclient/tool_mutant.h"
#include "mirror/feed/parse.h"
#include "mirror/standby/limits.h"
#include "mirror/standby/session.h"
#include "mirror/standby/suspension.h"
#include "mirror/target/options.h"

enum {
    POLL_MS = 100,
    SWITCHOVER_HEARTBEAT_MS = 100,
    FIRST_REPORT_MS = 1000,
    HURRY_MS = 250, /* After a change, further changes are expected for this long. */
    /* The limit of a transaction does not count the headers of the operations. */
    ATOMIC_CHANGES_BYTES_MAX = 2 * TRANSACTION_BYTES_MAX,
};

/* ---- planning ---- */

static void plan_entry(void *context, struct cut_stream *cut, const struct released_entry *e)
{
    struct session *s = context;
    struct followed_stream *stream = FOLLOWED_STREAM_OF(&cut->link);

    if (cut == s->queue.catalog) {
        const size_t commands_at = s->journal.plan.len;
        catalog_plan_entry(s, e);
        s->commands_len += s->journal.plan.len - commands_at;
        return;
    }
    struct followed_keyspace *k = session_find_keyspace(s, cut->keyspace);
    if (k == NULL) return;
    verifier_note_change(s->standby->verifier, cut->keyspace, e->effects);
    const struct operation op = {
        .flags = (uint8_t)((k->is_loading ? OP_IS_LOADING : 0) |
                           (options_have_leader((const char *)k->policy.at) ? 0
                                                                            : OP_IS_LEADERLESS)),
        .keyspace = cut->keyspace,
        .first_slot = cut->first_slot,
        .last_slot = cut->last_slot,
        .payload = e->effects};
    const bool is_atomic = (op.flags & (OP_IS_LOADING | OP_IS_LEADERLESS)) == 0;
    if (!plan_add_entry(is_atomic ? &s->atomic_changes : &s->journal.plan, &op,
                        stream->skips_flush))
        (void)session_fail(s, k->name, MIRROR_FAILED,
                           "source: malformed effects; the source may run a newer version");
    stream->skips_flush = false;
    k->is_dirty = true;
}

/* Removes the streams that have ended, and finds the keyspaces whose streams are all settled. */
static void sweep_streams(struct session *s)
{
    struct followed_keyspace *k;

    for (uint64_t at = 0; (k = session_next_keyspace(s, &at)) != NULL;)
        k->is_settled = s->queue.catalog->is_settled;
    for (struct dlist_link *l = s->queue.streams.first, *next; l != NULL; l = next) {
        struct followed_stream *stream = FOLLOWED_STREAM_OF(l);
        next = l->next;
        if (!cut_stream_exists(&s->queue, &stream->cut)) continue;
        k = session_find_keyspace(s, stream->cut.keyspace);
        if (k == NULL || stream->is_discarded || (stream->cut.has_ended && stream->cut.is_settled))
            session_remove_stream(s, stream);
        else
            k->is_settled &= stream->cut.is_settled;
    }
}

/* ---- records ---- */

static void encode_keyspace(const struct session *s, const struct followed_keyspace *k,
                            struct buf *out)
{
    const struct bytes read_id = cut_stream_position(s->queue.catalog).id;
    const struct bytes own_id = buf_bytes(&k->catalog_id), name = bytes_of_str(k->name);
    const bool is_default = bytes_equal_str(name, "default");
    const bool has_completeness = s->target_level >= META_FEATURE_COMPLETENESS;
    const struct keyspace_state state = {
        .catalog_name = bytes_of_str(s->feed.catalog_name),
        .catalog_id = feed_id_compare(read_id, own_id) > 0 ? read_id : own_id,
        .cut_ms = k->cut_ms,
        .flags = (uint8_t)((k->is_adopted ? KEYSPACE_IS_ADOPTED : 0) |
                           (standby_follows_all(s->standby) ? KEYSPACE_FOLLOWS_ALL : 0) |
                           (has_completeness ? KEYSPACE_HAS_COMPLETENESS : 0)),
        .planner = s->id,
        .completeness = k->completeness,
        .wanted_shards = k->wanted_shards,
        .policy = {k->policy.at, k->policy.len - 1},
        .carried = is_default ? buf_bytes(&s->carried) : BYTES_OF("")};

    keyspace_state_encode(out, &state);
    for (struct dlist_link *l = s->queue.streams.first; l != NULL; l = l->next) {
        const struct followed_stream *stream = FOLLOWED_STREAM_OF(l);
        const struct cut_stream *cut = &stream->cut;
        if (!bytes_equal(cut->keyspace, name) || !cut_stream_exists(&s->queue, cut)) continue;
        saved_stream_encode(out, &(struct saved_stream){bytes_of_str(stream->name), cut->first_slot,
                                                        cut->last_slot, stream->epoch,
                                                        cut_stream_position(cut)});
    }
}

static void plan_record(const struct session *s, const struct followed_keyspace *k,
                        bool is_heartbeat, struct buf *records)
{
    struct buf payload = buf_new(records->mem);

    buf_put_u8(&payload, k->is_loading && !k->is_settled ? RECORD_LOADING : RECORD_AT_CUT);
    encode_keyspace(s, k, &payload);
    plan_add(records, &(struct operation){.kind = OP_RECORD,
                                          .flags = is_heartbeat ? OP_IS_HEARTBEAT : 0,
                                          .keyspace = bytes_of_str(k->name),
                                          .payload = buf_bytes(&payload)});
    buf_free(&payload);
}

static void finish_copying(struct session *s, struct followed_keyspace *k)
{
    k->is_loading = k->is_copying = false;
    for (struct dlist_link *l = s->queue.streams.first; l != NULL; l = l->next)
        if (bytes_equal_str(CUT_STREAM_OF(l)->keyspace, k->name))
            CUT_STREAM_OF(l)->is_loading = false;
    mirror_print(k->name, "following the source");
}

static bool must_write_record(const struct followed_keyspace *k, bool is_cut, bool is_heartbeat)
{
    return (is_cut || k->is_loading) &&
           (k->is_dirty || is_heartbeat || (k->is_copying && k->is_settled));
}

/* Returns the writes that the target has after a batch. The batch's time holds only for MODE raft
 * and primary, because the other modes contribute their last state before that time. */
static struct completeness find_completeness(const struct session *s, int64_t time_ms)
{
    struct completeness result = {.time_ms = time_ms};

    if (IS_MUTANT(tool_mutant, standby_reports_cut)) return result;
    for (struct dlist_link *l = s->queue.streams.first; l != NULL; l = l->next) {
        const struct cut_stream *cut = CUT_STREAM_OF(l);
        if (cut->has_states && cut_stream_exists(&s->queue, cut) &&
            (cut->is_settled || !cut->is_loading))
            completeness_merge(&result, &cut->completeness);
    }
    return result;
}

enum mirror_result session_commit(struct session *s, int64_t time_ms, bool is_cut,
                                  bool is_heartbeat)
{
    const struct completeness completeness = find_completeness(s, time_ms);
    struct buf records = buf_new(&s->mem);
    struct followed_keyspace *k;
    bool is_copying = false;

    for (uint64_t at = 0; (k = session_next_keyspace(s, &at)) != NULL;) {
        if (!must_write_record(k, is_cut, is_heartbeat)) continue;
        if (k->is_settled) k->cut_ms = time_ms;
        if (k->is_settled) k->completeness = completeness;
        plan_record(s, k, is_heartbeat, &records);
    }
    const bool has_work = records.len > 0 || s->journal.plan.len > 0;
    const enum mirror_result result = has_work ? journal_apply(&s->journal, buf_bytes(&records))
                                               : MIRROR_OK;
    buf_free(&records);
    if (result != MIRROR_OK || !has_work) return result;
    for (uint64_t at = 0; (k = session_next_keyspace(s, &at)) != NULL;) {
        if (must_write_record(k, is_cut, is_heartbeat)) {
            k->is_dirty = k->gets_source_shards = false;
            if (k->is_copying && k->is_settled) finish_copying(s, k);
        }
        is_copying |= k->is_copying && !k->is_loading;
    }
    s->is_staging = s->standby->is_standing_by = false;
    if (is_cut && !is_copying) {
        s->standby->is_replacing = s->standby->needs_snapshots = false;
        s->standby->n_resharded = 0;
    }
    return MIRROR_OK;
}

/* ---- the loop ---- */

struct completeness session_stored_completeness(const struct session *s)
{
    struct completeness result = {.time_ms = s->keyspaces.count > 0 ? INT64_MAX : 0};
    const struct followed_keyspace *k;

    for (uint64_t at = 0; (k = session_next_keyspace(s, &at)) != NULL;) {
        completeness_limit(&result, k->is_loading ? 0 : k->cut_ms);
        /* A record of format 1 has only the time of its cut. */
        if (k->completeness.time_ms != 0) completeness_merge(&result, &k->completeness);
    }
    return result;
}

int64_t session_oldest_cut(const struct session *s)
{
    return session_stored_completeness(s).time_ms;
}

static void warn_if_unregistered(struct session *s)
{
    const char *error = s->feed.reader.notify_error;

    if (error[0] == 0 || s->standby->has_warned_unregistered) return;
    s->standby->has_warned_unregistered = true;
    print_problem(
        "warning: the source keeps no logs for this mirror, because it has refused BACKUP "
        "REPORT: %s",
        error);
}

enum { SIZE_CHECK_MS = 10 * 60 * 1000 };

struct loop {
    struct cut_batch batch;
    uint64_t heartbeat_due_ms, report_due_ms, hurry_until_ms, size_check_due_ms;
    int64_t heartbeat_time_ms; /* The time of the cut of the last heartbeat. */
};

static bool has_loading_keyspace(const struct session *s)
{
    const struct followed_keyspace *k;

    for (uint64_t at = 0; (k = session_next_keyspace(s, &at)) != NULL;)
        if (k->is_loading) return true;
    return false;
}

bool session_has_copying_keyspace(const struct session *s)
{
    const struct followed_keyspace *k;

    for (uint64_t at = 0; (k = session_next_keyspace(s, &at)) != NULL;)
        if (k->is_copying) return true;
    return false;
}

/* After a snapshot, all keyspaces are verified again. */
static void update_verifier(struct session *s)
{
    const bool is_copying = session_has_copying_keyspace(s);
    struct buf names = buf_new(&s->mem);
    const struct followed_keyspace *k;

    for (uint64_t at = 0; !is_copying && (k = session_next_keyspace(s, &at)) != NULL;)
        buf_put_blob(&names, bytes_of_str(k->name));
    verifier_resume(s->standby->verifier, buf_bytes(&names), session_oldest_cut(s));
    buf_free(&names);
}

/* Moves s->atomic_changes to the end of the plan. If the plan then needs several transactions,
 * those changes begin a new one. */
static void append_atomic_changes(struct session *s)
{
    struct journal *j = &s->journal;
    struct cursor rest = cursor_of(buf_bytes(&s->atomic_changes));
    struct operation first;

    if (!plan_next(&rest, &first)) return;
    if (j->head.size + j->plan.len + s->atomic_changes.len > TRANSACTION_BYTES_MAX)
        first.flags |= OP_BEGINS_TRANSACTION;
    plan_add(&j->plan, &first);
    buf_put(&j->plan, rest.at, cursor_remaining(&rest));
    buf_free(&s->atomic_changes);
}

/* Adds those atomic changes to the plan that cannot wait for a later batch. A command divides a
 * plan into two transactions, and readers of the target see the state between them. If that state
 * is not a cut, only the changes on which the command depends precede it. */
static void plan_atomic_changes(struct session *s, const struct cut_batch *b)
{
    struct buf *plan = &s->journal.plan;

    if (s->commands_len > 0) {
        struct buf commands = buf_new(plan->mem);
        plan->len -= s->commands_len;
        buf_put(&commands, plan->at + plan->len, s->commands_len);
        if (b->is_cut_before_catalog)
            append_atomic_changes(s);
        else
            plan_move_dependencies(plan, &s->atomic_changes, buf_bytes(&commands));
        buf_put(plan, commands.at, commands.len);
        buf_free(&commands);
        s->commands_len = 0;
    }
    if (b->is_cut || s->atomic_changes.len > ATOMIC_CHANGES_BYTES_MAX) append_atomic_changes(s);
}

static enum mirror_result apply_batch(struct session *s, struct loop *l)
{
    const struct cut_batch *b = &l->batch;

    plan_atomic_changes(s, b);
    s->is_staging |= b->has_live_data;
    if (s->is_staging && !b->is_cut) return journal_stage(&s->journal);
    /* A heartbeat shows that the source is reachable, so it needs a later cut. */
    const bool is_heartbeat = b->is_cut && clock_ms() >= l->heartbeat_due_ms &&
                              b->time_ms > l->heartbeat_time_ms;
    if (is_heartbeat) {
        if (!cluster_feed_has_stall(&s->feed)) s->problem[0] = 0;
        l->heartbeat_time_ms = b->time_ms;
        if (s->standby->n_stopped == 0) s->standby->problem[0] = 0;
        l->heartbeat_due_ms = clock_ms() + (s->standby->options->is_switchover
                                                ? SWITCHOVER_HEARTBEAT_MS
                                                : HEARTBEAT_MS);
    }
    const enum mirror_result result = session_commit(s, b->time_ms, b->is_cut, is_heartbeat);
    return result == MIRROR_OK && has_loading_keyspace(s) ? journal_confirm(&s->journal) : result;
}

static enum mirror_result run_iteration(struct session *s, struct loop *l)
{
    const bool is_busy = l->batch.has_entries;
    enum mirror_result result = MIRROR_OK;

    /* A report without a problem ends the state `failing`, so it needs a stored cut. */
    if (clock_ms() >= l->report_due_ms &&
        (l->heartbeat_time_ms != 0 || s->problem[0] != 0 || session_has_copying_keyspace(s)) &&
        !IS_MUTANT(tool_mutant, standby_unreported)) {
        update_verifier(s);
        session_report(s, session_oldest_cut(s));
        l->report_due_ms = clock_ms() + HEARTBEAT_MS;
    }
    if (clock_ms() >= l->size_check_due_ms && !session_has_copying_keyspace(s)) {
        limits_warn_about_sizes(s);
        l->size_check_due_ms = clock_ms() + SIZE_CHECK_MS;
    }
    warn_if_unregistered(s);
    if (is_busy) l->hurry_until_ms = clock_ms() + HURRY_MS;
    cluster_feed_set_hurry(&s->feed, clock_ms() < l->hurry_until_ms);
    if (!is_busy || s->queue.bytes <= QUEUE_BYTES)
        result = session_read_source(s, is_busy ? 0 : POLL_MS);
    if (result != MIRROR_OK) return result;
    l->batch = cut_queue_release(&s->queue, !is_busy && s->queue.bytes > 2 * (size_t)QUEUE_BYTES,
                                 plan_entry, s);
    if (s->result != MIRROR_OK || suspension_update(s, l->batch.time_ms) != MIRROR_OK)
        return s->result;
    sweep_streams(s);
    result = apply_batch(s, l);
    if (result == MIRROR_OK && s->standby->n_stopped > 0 && !s->is_staging &&
        !session_has_copying_keyspace(s))
        result = session_retry_stopped_keyspaces(s);
    return result == MIRROR_OK ? session_follow_shards(s) : result;
}

enum mirror_result session_follow(struct session *s)
{
    /* A process that stands by does not compete while the source is idle. */
    const bool waits = s->standby->is_standing_by && !s->standby->options->is_switchover;
    /* A report needs a connection of its own, so a restarted process catches up first. */
    struct loop l = {
        .heartbeat_due_ms = waits ? clock_ms() + HEARTBEAT_MS : 0,
        .report_due_ms = session_has_copying_keyspace(s) ? 0 : clock_ms() + FIRST_REPORT_MS,
        .hurry_until_ms = clock_ms() + HURRY_MS};
    enum mirror_result result;

    do {
        result = run_iteration(s, &l);
    } while (result == MIRROR_OK);
    return result;
}
