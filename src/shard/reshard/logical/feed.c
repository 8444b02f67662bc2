/* SPDX-License-Identifier: Apache-2.0 */
/* The sending replica of a MODE multi or paxos source. See source.h.
 *
 * The replica reads its own feed like a client: a snapshot, and then the changes. The snapshot
 * scans the live keys, so it needs no checkpoint. END follows the first entry that has the whole
 * log of a completely sealed replica (../leaderless_seal.h). */
#include "base/mutation.h"
#include "data/json/stored/edit_effect.h"
#include "data/multi/siblings.h"
#include "meta/reshard.h"
#include "shard/multi/replication/site_feed.h"
#include "shard/reshard/hooks.h"
#include "shard/reshard/leaderless_seal.h"
#include "shard/reshard/logical/source.h"

/* An entry costs at least this part of the budget, because it may have searched much of the log. */
enum { ENTRY_WORK_BYTES = 8 << 10 };

static struct bytes cursor_id(const struct logical_source *l)
{
    return l->cursor.len > 0 ? buf_bytes(&l->cursor) : BYTES_OF("0");
}

static const struct policy *source_policy(const struct shard *s)
{
    return &meta_keyspace(s->config.meta, s->config.meta->reshard.source)->policy;
}

/* Records that the reader needs the log from `next` on. */
static void on_entry_read(struct shard *s, struct log_index next, bool is_current)
{
    struct reshard_source *src = s->reshard.source;

    src->log.next = next;
    src->current_index.v = is_current ? raft_last_index(s->raft).v : 0;
}

/* ---- MODE multi ---- */

static enum site_feed_siblings siblings_form(const struct shard *s)
{
    const struct meta *m = s->config.meta;
    const struct policy *from = source_policy(s);

    if (reshard_keeps_siblings(from, &m->planned.policy)) return SITE_FEED_SIBLINGS_WITH_ORIGINS;
    /* Under the other rules, a key has one value for its clients. */
    const bool has_siblings = from->conflict == CONFLICT_SIBLINGS ||
                              from->conflict == CONFLICT_MERGE;
    return has_siblings && m->reshard.siblings != RESHARD_SIBLINGS_MERGE
               ? SITE_FEED_SIBLINGS_LISTED
               : SITE_FEED_SIBLINGS_RESOLVED;
}

/* Returns whether different concurrent values of a moving key cancel the resharding. */
static bool refuses_siblings(const struct shard *s)
{
    return s->config.meta->reshard.siblings == RESHARD_SIBLINGS_REFUSE &&
           siblings_form(s) == SITE_FEED_SIBLINGS_LISTED;
}

/* Replaces a list of siblings with the latest one. Returns whether all siblings were equal. */
static bool keep_latest_sibling(struct effect *e)
{
    struct cursor in = cursor_of(e->value);
    struct bytes next;
    bool are_equal = true;

    check(get_blob(&in, &e->value));
    for (; get_blob(&in, &next); e->value = next)
        are_equal = are_equal && bytes_equal(e->value, next);
    if (meta_is_document_siblings(e->meta)) *e = json_edit_of_root(e->key, e->value);
    e->meta = (struct bytes){NULL, 0};
    return are_equal;
}

static enum source_pause route_feed_effect(struct shard *s, const struct effect *e,
                                           int64_t *budget_bytes)
{
    struct effect sent = *e;

    /* Only a snapshot begins with a flush, and the destinations are empty then. */
    if (e->kind == EFFECT_FLUSH) return PAUSE_DONE;
    const bool has_siblings = meta_is_siblings(e->meta) ? !keep_latest_sibling(&sent)
                                                        : e->type == ITEM_JSON && e->meta.len > 0;
    if (has_siblings && refuses_siblings(s) && source_stream_for_key(s, e->key) != NULL)
        return logical_fail(s, RESHARD_FAILURE_SIBLINGS, e->key);
    return logical_route_effect(s, &sent, budget_bytes);
}

/* Asks for an iteration of the replica, which starts the read. Asking in every iteration would keep
 * the event loop busy until the disk has finished. */
static enum source_pause request_wal_read(struct shard *s, struct source_status *status)
{
    struct instant *next = &s->reshard.source->logical->next_read_request_at;

    if (s->now.ns >= next->ns) {
        status->must_step = true;
        next->ns = s->now.ns + NS_PER_MS;
    }
    return PAUSE_TIMER;
}

static enum source_pause read_site_entry(struct shard *s, struct source_status *status)
{
    struct reshard_source *src = s->reshard.source;
    struct logical_source *l = src->logical;
    const struct site_feed_request request = {
        .id = cursor_id(l),
        .is_full = true,
        .siblings = siblings_form(s),
        .reports_json_siblings = siblings_form(s) == SITE_FEED_SIBLINGS_WITH_ORIGINS ||
                                 refuses_siblings(s),
        .for_leader = s->config.meta->planned.policy.mode != MODE_MULTI,
        .now = s->wall};
    struct site_feed_entry entry = {.id = buf_new(s->config.mem), .changes = l->effects};
    const enum site_feed_result result = site_feed_read(s, &request, &entry);

    l->effects = entry.changes;
    if (result == SITE_FEED_ENTRY) {
        buf_set(&l->cursor, buf_bytes(&entry.id));
        l->has_scanned_all = entry.has_scanned_all;
        l->next_read_request_at.ns = 0;
        on_entry_read(s, entry.next_index, entry.is_current);
    } else {
        l->effects.len = 0;
    }
    buf_free(&entry.id);
    switch (result) {
    case SITE_FEED_ENTRY: return PAUSE_DONE;
    case SITE_FEED_IDLE:
        on_entry_read(s, (struct log_index){raft_last_index(s->raft).v + 1}, true);
        return PAUSE_DONE;
    case SITE_FEED_NEEDS_WAL_READ: return request_wal_read(s, status);
    case SITE_FEED_BUSY:
    case SITE_FEED_BEHIND:
    case SITE_FEED_NO_MEMORY: return PAUSE_TIMER;
    case SITE_FEED_CORRUPT: return logical_fail(s, RESHARD_FAILURE_CORRUPT, BYTES_OF(""));
    case SITE_FEED_MALFORMED:
    case SITE_FEED_FUTURE:
    case SITE_FEED_TRIMMED:
    case SITE_FEED_LOST: break;
    }
    return logical_fail(s, RESHARD_FAILURE_LOG_TRUNCATED, BYTES_OF(""));
}

/* ---- MODE paxos ---- */

void logical_end_paxos_entry(struct shard *s)
{
    struct logical_source *l = s->reshard.source->logical;

    if (l->paxos == NULL) return;
    paxos_feed_end(l->paxos, s);
    mem_free(s->config.mem, l->paxos, sizeof *l->paxos);
    l->paxos = NULL;
}

void logical_on_entries_loaded(struct shard *s, const struct wal_read_result *done)
{
    struct logical_source *l = s->reshard.source->logical;

    if (l->paxos != NULL) log_reader_on_loaded(&l->paxos->log, done);
}

static void take_paxos_entry(struct shard *s)
{
    struct logical_source *l = s->reshard.source->logical;
    const struct paxos_feed_cursor *c = &l->paxos->cursor;

    feed_keys_put_effects(&l->paxos->keys, &l->effects);
    l->cursor.len = 0;
    paxos_feed_cursor_format(&l->cursor, c, s->config.group);
    l->has_scanned_all = !c->is_in_snapshot || key_position_is_system(c->scan_position);
    on_entry_read(s, (struct log_index){c->witnesses.at[0].index.v + 1}, l->paxos->is_current);
}

static enum source_pause read_paxos_entry(struct shard *s, struct source_status *status)
{
    struct logical_source *l = s->reshard.source->logical;
    const struct paxos_feed_request request = {
        .id = cursor_id(l), .wants_request_ids = true, .is_local = true};
    enum paxos_feed_result result = PAXOS_FEED_PENDING;

    if (l->paxos == NULL) {
        l->paxos = mem_alloc(s->config.mem, sizeof *l->paxos);
        result = paxos_feed_begin(l->paxos, s, &request);
    }
    if (result == PAXOS_FEED_PENDING) result = paxos_feed_step(l->paxos, s, s->now, s->wall);
    if (result == PAXOS_FEED_PENDING) {
        if (log_reader_wants_load(&l->paxos->log)) status->load_from = l->paxos->log.next;
        return PAUSE_EVENT;
    }
    if (result == PAXOS_FEED_ENTRY) take_paxos_entry(s);
    logical_end_paxos_entry(s);
    if (result == PAXOS_FEED_ENTRY) return PAUSE_DONE;
    if (result == PAXOS_FEED_NOT_READY || result == PAXOS_FEED_NO_MEMORY) return PAUSE_TIMER;
    return logical_fail(
        s, result == PAXOS_FEED_CORRUPT ? RESHARD_FAILURE_CORRUPT : RESHARD_FAILURE_LOG_TRUNCATED,
        BYTES_OF(""));
}

/* ---- one step ---- */

/* Routes entries until the streams have the replica's state as of `upto` or a later entry. */
static enum source_pause route_entries(struct shard *s, struct log_index upto,
                                       struct source_step_limits *limits,
                                       struct source_status *status)
{
    struct reshard_source *src = s->reshard.source;
    struct logical_source *l = src->logical;

    for (;;) {
        src->window_bytes = src->step == STEP_COPYING ? limits->copy_window_bytes
                                                      : limits->tail_window_bytes;
        enum source_pause pause = logical_route_buffered(s, route_feed_effect,
                                                         &limits->budget_bytes);
        if (pause != PAUSE_DONE) return pause;
        if (l->has_scanned_all) {
            src->step = STEP_TAILING;
            src->copy.keys_read = src->copy.keys_total;
        }
        if (src->current_index.v >= upto.v) return PAUSE_DONE;
        if (limits->budget_bytes <= 0) return PAUSE_BUDGET;
        if (source_is_window_full(src)) return PAUSE_EVENT;
        pause = s->site != NULL ? read_site_entry(s, status) : read_paxos_entry(s, status);
        limits->budget_bytes -= ENTRY_WORK_BYTES;
        if (pause != PAUSE_DONE) return pause;
    }
}

enum source_pause logical_run_feed(struct shard *s, struct source_step_limits *limits,
                                   struct source_status *status)
{
    const struct meta_reshard *r = &s->config.meta->reshard;
    const struct leaderless_seal_status seal = leaderless_seal_status(s);
    struct reshard_source *src = s->reshard.source;

    status->awaited = seal.awaited;
    src->can_seal = seal.is_ready;
    if (src->step < STEP_COPYING) {
        if (seal_awaits_cleanup(s)) return PAUSE_TIMER;
        src->copy.keys_total = store_key_count(s->store);
        src->step = STEP_COPYING;
    }
    const bool is_sealing = r->phase == RESHARD_SEALING;
    if (is_sealing && r->round > src->round) {
        src->round = r->round;
        src->has_sent_end = false;
    }
    if (is_sealing && src->has_sent_end) return PAUSE_DONE;
    const bool is_sealed = is_sealing && seal.round == src->round && seal.end_after.v != 0;
    if (is_sealing && src->step == STEP_TAILING && src->logical->effects.len == 0 &&
        IS_MUTANT(s->config.mutant, reshard_ends_before_current)) {
        source_send_end_batch(s);
        return PAUSE_DONE;
    }
    struct source_step_limits own = *limits;
    if (src->step == STEP_TAILING) own.budget_bytes = source_tail_budget(s, limits->budget_bytes);
    const enum source_pause pause = route_entries(
        s, is_sealed ? seal.end_after : raft_last_index(s->raft), &own, status);
    if (own.budget_bytes < limits->budget_bytes) limits->budget_bytes = own.budget_bytes;
    if (pause == PAUSE_DONE && is_sealed) source_send_end_batch(s);
    return pause;
}
