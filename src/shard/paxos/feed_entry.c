/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the entries of the MODE paxos change feed from a replica's log and keys. See
 * feed_entry.h. */
#include "shard/paxos/feed_entry.h"

#include "base/mutation.h"
#include "shard/paxos/acceptor.h"
#include "store/corruption.h"

enum {
    START_INDEX = 1, /* A new replica's log begins after this index. */
    /* The limits of one entry. A log entry or an effect is 1 unit of work, and a key KEY_WORK. One
     * unit of the server's budget (replica_budget.h) allows WORK_PER_BUDGET units. */
    WORK_PER_BUDGET = 8,
    KEY_WORK = 4,
    ENTRY_BYTES = 1 << 20,
    /* Within this many entries of the log's end, an entry may be larger. Otherwise a reader would
     * never become current while a few large keys keep changing. */
    TAIL_ENTRIES = 4096,
    TAIL_ENTRY_BYTES = 16 << 20,
    /* A reader tries at most this often to get the other members as witnesses. */
    ADMISSION_INTERVAL_MS = 1000,
};

/* ---- the cursor ---- */

static const struct paxos_witness *find_witness(const struct paxos_witnesses *witnesses,
                                                struct server_id id)
{
    for (uint32_t i = 0; i < witnesses->n; i++)
        if (witnesses->at[i].id.v == id.v) return &witnesses->at[i];
    return NULL;
}

static struct log_index *own_index(struct paxos_feed_entry *e)
{
    return &e->next.witnesses.at[0].index;
}

/* Every member is a witness of a reader that has no keys, from the start of its log. */
static void set_start_cursor(const struct shard *s, struct paxos_feed_cursor *c)
{
    struct server_id ids[PAXOS_MEMBERS_MAX];
    const uint32_t n = paxos_get_stable_members(s->acceptor->core, ids);

    c->witnesses.at[c->witnesses.n++] = (struct paxos_witness){
        s->config.self, paxos_log_id(s->acceptor->core), {START_INDEX}};
    for (uint32_t i = 0; i < n && c->witnesses.n < PAXOS_MEMBERS_MAX; i++)
        if (ids[i].v != s->config.self.v)
            c->witnesses.at[c->witnesses.n++] = (struct paxos_witness){ids[i], 0, {START_INDEX}};
}

/* Returns whether the log lacks the term in which the reader got its position, or that term ends
 * before the position. This server has then started from an old copy of its disk. */
static bool is_of_other_history(const struct shard *s, const struct paxos_witness *own)
{
    const uint32_t term = (uint32_t)(own->log_id >> PAXOS_LOG_TERM_SHIFT);
    uint64_t low = own->index.v, high = raft_last_index(s->raft).v;

    if (low > high) return true;
    if (term == 0 || raft_term_at(s->raft, own->index).v == 0) return false;
    /* Finds the first entry from the position on that has at least that term. */
    while (low < high) {
        const struct log_index middle = {low + (high - low) / 2};
        if ((uint32_t)raft_term_at(s->raft, middle).v < term)
            low = middle.v + 1;
        else
            high = middle.v;
    }
    return (uint32_t)raft_term_at(s->raft, (struct log_index){low}).v != term;
}

static enum paxos_feed_result find_own_position(struct paxos_feed_entry *e, const struct shard *s)
{
    const struct paxos_witness *own = find_witness(&e->cursor.witnesses, s->config.self);

    if (e->cursor.epoch > paxos_epoch(s->acceptor->core)) return PAXOS_FEED_NOT_READY;
    if (own == NULL) return PAXOS_FEED_NOT_WITNESS;
    if (!paxos_is_same_log(own->log_id, paxos_log_id(s->acceptor->core))) return PAXOS_FEED_TRIMMED;
    if (is_of_other_history(s, own)) return PAXOS_FEED_FUTURE;
    *own_index(e) = own->index;
    if (own != e->cursor.witnesses.at) e->next.offset = 0;
    e->log.next.v = own->index.v + 1;
    return PAXOS_FEED_PENDING;
}

enum paxos_feed_result paxos_feed_begin(struct paxos_feed_entry *e, struct shard *s,
                                        const struct paxos_feed_request *request)
{
    const struct bytes id = request->id;
    const uint64_t log_id = paxos_log_id(s->acceptor->core);

    *e = (struct paxos_feed_entry){.log = log_reader_new(s->config.mem, (struct log_index){0}),
                                   .keys = feed_keys_new(s->config.mem),
                                   .begins_snapshot = bytes_equal(id, BYTES_OF("0")) ||
                                                      bytes_equal(id, BYTES_OF("0-0")),
                                   .wants_request_ids = request->wants_request_ids,
                                   .is_local = request->is_local};
    e->keys.wants_edits = request->wants_edits;
    e->is_new = e->begins_snapshot || bytes_equal(id, BYTES_OF("$"));
    e->cursor.is_in_snapshot = e->begins_snapshot;
    if (bytes_equal(id, BYTES_OF("1-0")))
        set_start_cursor(s, &e->cursor);
    else if (!e->is_new && !paxos_feed_cursor_parse(s->config.mem, id, s->config.group, &e->cursor))
        return PAXOS_FEED_MALFORMED;
    if (store_corruption_status(s->store).is_halted) return PAXOS_FEED_CORRUPT;
    if (!s->is_ready || log_id == 0) return PAXOS_FEED_NOT_READY;
    if (MUTATED(request->bug_ignores_term)) e->cursor.witnesses.at[0].log_id &= UINT32_MAX;
    e->next = e->cursor;
    e->next.witnesses.n = 1;
    e->next.witnesses.at[0] = (struct paxos_witness){.id = s->config.self, .log_id = log_id};
    return e->is_new ? PAXOS_FEED_PENDING : find_own_position(e, s);
}

bool paxos_feed_has_local_changes(const struct paxos_feed_entry *e, const struct shard *s)
{
    return e->is_new || e->cursor.is_in_snapshot ||
           paxos_may_have_changes_after(s->acceptor->core, e->next.witnesses.at[0].index);
}

void paxos_feed_end(struct paxos_feed_entry *e, struct shard *s)
{
    if (s != NULL && s->acceptor != NULL && !e->is_local)
        paxos_comparison_free(s->acceptor->core, e->comparison);
    log_reader_free(&e->log);
    feed_keys_free(&e->keys);
}

/* ---- the log ---- */

static bool is_reported(const struct paxos_feed_entry *e, struct feed_key k)
{
    return !k.is_system ||
           (e->wants_request_ids && k.key.len > 3 && k.key.at[0] == SYSTEM_PAXOS_DEDUP &&
            acceptor_slot_of_system_key(k.key) < PAXOS_SLOTS);
}

static void compare_slot(const struct paxos_feed_entry *e, struct shard *s, uint32_t slot)
{
    if (!e->is_local) paxos_comparison_add_slot(s->acceptor->core, e->comparison, slot);
}

/* Reports a key that the log entry `index` names, unless a later log entry names it too. */
static void report_logged_key(struct paxos_feed_entry *e, struct shard *s, struct feed_key k,
                              struct log_index index)
{
    struct item item;

    if (!is_reported(e, k)) return;
    e->work += KEY_WORK;
    compare_slot(e, s, feed_key_slot(k));
    if (k.is_system || !store_find(s->store, k.key, &item) || item.changed_at_index.v <= index.v)
        feed_keys_add(&e->keys, s, k);
}

/* Reports a key that has changed since the first read, if its hash slot is read again. */
static void report_key_if_stale(struct paxos_feed_entry *e, struct shard *s, struct feed_key k,
                                struct log_index index)
{
    (void)index;
    if (is_reported(e, k) &&
        paxos_comparison_is_stale(s->acceptor->core, e->comparison, feed_key_slot(k)))
        feed_keys_add(&e->keys, s, k);
}

static uint64_t work_max(const struct shard *s)
{
    return WORK_PER_BUDGET * (uint64_t)s->config.budget->work_max;
}

static bool has_budget(const struct paxos_feed_entry *e, const struct shard *s,
                       struct log_index index)
{
    const bool is_in_tail = index.v + TAIL_ENTRIES > raft_last_index(s->raft).v;

    return e->work < work_max(s) && e->keys.bytes < (is_in_tail ? TAIL_ENTRY_BYTES : ENTRY_BYTES);
}

typedef void key_reporter(struct paxos_feed_entry *e, struct shard *s, struct feed_key k,
                          struct log_index index);

/* Calls `report` for the keys of the effects in `in`, and advances `in` as far as the budget
 * allows. Returns false if an effect is malformed. */
static bool report_effects(struct paxos_feed_entry *e, struct shard *s, struct cursor *in,
                           struct log_index index, key_reporter *report)
{
    struct feed_key previous = {{NULL, 0}, true};
    struct effect effect;

    for (; cursor_remaining(in) > 0 && has_budget(e, s, index); e->work++) {
        if (effect_decode(in, &effect) != EFFECT_OK) return false;
        const struct feed_key k = {effect.key, (effect.flags & EFFECT_SYSTEM) != 0};
        if (k.is_system || previous.is_system || !bytes_equal(k.key, previous.key))
            report(e, s, k, index);
        if (effect.kind == EFFECT_RENAME)
            report(e, s, (struct feed_key){effect.value, false}, index);
        previous = k;
    }
    return true;
}

/* Reports as much of the next log entry as the budget allows, and advances the cursor. Returns
 * false if the cursor's offset is invalid. */
static bool report_log_entry(struct paxos_feed_entry *e, struct shard *s, struct bytes payload)
{
    struct bytes meta = {NULL, 0};
    struct cursor in = entry_effects_cursor(payload, &meta);
    struct paxos_stamp stamp;

    if (e->next.offset > payload.len) return false;
    if (e->next.offset > 0) in.at = payload.at + e->next.offset;
    if (meta.len > 0 && paxos_stamp_decode(meta, &stamp) && stamp.kind != PAXOS_PROMISE)
        compare_slot(e, s, stamp.slot);
    if (!report_effects(e, s, &in, e->log.next, report_logged_key)) return false;
    e->next.offset = cursor_remaining(&in) > 0 ? (uint64_t)(in.at - payload.at) : 0;
    if (e->next.offset > 0) return true;
    e->work++;
    *own_index(e) = e->log.next;
    log_reader_advance(&e->log);
    return true;
}

static enum paxos_feed_result report_log(struct paxos_feed_entry *e, struct shard *s)
{
    const struct log_index last = raft_last_index(s->raft);
    struct bytes payload;

    /* An idle shard's cursor stays valid even if the log after it was removed. */
    if (e->is_new || !paxos_may_have_changes_after(s->acceptor->core, *own_index(e)))
        *own_index(e) = last;
    while (own_index(e)->v < last.v && has_budget(e, s, e->log.next)) {
        if (!log_reader_peek(&e->log, s->raft, &payload)) {
            if (e->work > 0) break;
            return e->log.load == LOAD_FAILED ? PAXOS_FEED_TRIMMED : PAXOS_FEED_PENDING;
        }
        if (!report_log_entry(e, s, payload)) return PAXOS_FEED_MALFORMED;
    }
    e->is_complete = own_index(e)->v == last.v;
    return PAXOS_FEED_ENTRY;
}

/* Adds the keys that the stale hash slots have changed since the first read. Without those keys,
 * the entry could have only a part of a write. Returns false if some may be missing. */
static bool report_log_tail(struct paxos_feed_entry *e, struct shard *s)
{
    struct raft_entry entry;

    for (struct log_index at = {own_index(e)->v + 1}; at.v <= raft_last_index(s->raft).v; at.v++) {
        if (++e->work >= work_max(s) || !raft_entry_at(s->raft, at, &entry)) return false;
        if (entry.kind != RAFT_COMMAND) continue;
        struct cursor in = entry_effects_cursor(entry.payload, NULL);
        if (!report_effects(e, s, &in, at, report_key_if_stale) || cursor_remaining(&in) > 0)
            return false;
    }
    return true;
}

/* ---- the scan of a snapshot ---- */

static struct key_position scan_end(void)
{
    return system_kind_start(SYSTEM_PAXOS_DEDUP + 1);
}

/* Reports the next keys of a snapshot. Keys that share a position stay in one entry. */
static void report_scanned_keys(struct paxos_feed_entry *e, struct shard *s)
{
    const struct key_position request_ids = system_kind_start(SYSTEM_PAXOS_DEDUP);
    const size_t bytes_max = e->keys.bytes + ENTRY_BYTES;
    struct key_position *at = &e->next.scan_position;
    struct key_walk w = {.at = *at, .end = scan_end(), .steps = WALK_STEPS};
    struct bytes key;
    struct item item;

    for (uint32_t work = 0; at->v < scan_end().v; work += KEY_WORK) {
        if (!store_walk(s->store, &w, &key, &item) && !w.is_paused) {
            *at = w.at = at->v < request_ids.v && e->wants_request_ids ? request_ids : scan_end();
            w.skip = 0;
            continue;
        }
        *at = w.at;
        if (w.is_paused || (w.skip == 1 && (work >= work_max(s) || e->keys.bytes >= bytes_max)))
            return;
        const struct feed_key k = {key, key_position_is_system(w.at)};
        if (!is_reported(e, k)) continue;
        compare_slot(e, s, feed_key_slot(k));
        feed_keys_add(&e->keys, s, k);
    }
}

/* ---- one entry ---- */

struct read_call {
    struct paxos_feed_entry *entry;
    struct shard *shard;
    enum paxos_feed_result *result;
};

static void read_keys_unguarded(const void *arg)
{
    const struct read_call *call = arg;
    struct paxos_feed_entry *e = call->entry;
    struct shard *s = call->shard;

    if (!e->has_read) {
        *call->result = report_log(e, s);
        e->has_read = *call->result == PAXOS_FEED_ENTRY;
        if (e->has_read && e->next.is_in_snapshot) report_scanned_keys(e, s);
        return;
    }
    feed_keys_read_stale(&e->keys, s, e->comparison);
    if (e->is_complete && (!e->is_new || e->begins_snapshot) &&
        !IS_MUTANT(s->config.mutant, paxos_feed_splits))
        e->is_complete = report_log_tail(e, s);
    *call->result = PAXOS_FEED_ENTRY;
}

static enum paxos_feed_result read_keys(struct paxos_feed_entry *e, struct shard *s,
                                        struct instant now)
{
    const uint64_t failures = store_read_failure_count(s->store);
    enum paxos_feed_result result = PAXOS_FEED_CORRUPT;

    (void)store_try_read(s->store, read_keys_unguarded, &(struct read_call){e, s, &result});
    if (store_clear_failures_since(s->store, failures)) return PAXOS_FEED_CORRUPT;
    if (e->keys.is_out_of_memory) return PAXOS_FEED_NO_MEMORY;
    if (result != PAXOS_FEED_ENTRY || e->is_local) return result;
    paxos_comparison_confirm(s->acceptor->core, e->comparison, e->is_complete, now);
    return PAXOS_FEED_PENDING;
}

static bool has_same_positions(const struct paxos_witnesses *a, const struct paxos_witnesses *b)
{
    for (uint32_t i = 0; i < a->n; i++) {
        const struct paxos_witness *w = find_witness(b, a->at[i].id);
        if (w == NULL || w->log_id != a->at[i].log_id || w->index.v != a->at[i].index.v)
            return false;
    }
    return a->n == b->n;
}

static void finish_entry(struct paxos_feed_entry *e, struct shard *s)
{
    struct paxos_feed_cursor *next = &e->next;
    struct paxos_witnesses others = {.n = 0};

    if (!e->is_local) paxos_comparison_get_witnesses(s->acceptor->core, e->comparison, &others);
    for (uint32_t i = 0; i < others.n; i++)
        next->witnesses.at[next->witnesses.n++] = others.at[i];
    e->is_current = e->is_complete && !e->begins_snapshot &&
                    (!next->is_in_snapshot || next->scan_position.v == scan_end().v);
    e->ends_snapshot = next->is_in_snapshot && e->is_current;
    e->has_progress = next->is_in_snapshot || e->keys.bytes > 0 || !e->is_current ||
                      !has_same_positions(&next->witnesses, &e->cursor.witnesses);
    if (e->ends_snapshot) next->is_in_snapshot = false;
    e->cursor = *next;
}

static enum paxos_feed_result start_comparison(struct paxos_feed_entry *e, struct shard *s,
                                               struct instant now, struct wall_time wall)
{
    struct paxos *core = s->acceptor->core;
    const bool admits = e->cursor.epoch != paxos_epoch(core) ||
                        e->cursor.time_ms / ADMISSION_INTERVAL_MS !=
                            wall.ms / ADMISSION_INTERVAL_MS;

    e->next.epoch = paxos_epoch(core);
    if (wall.ms > e->next.time_ms) e->next.time_ms = wall.ms;
    e->closed_ms = e->next.time_ms;
    e->comparison = paxos_comparison_start(core, &e->cursor.witnesses, admits, now);
    return e->comparison != 0 ? PAXOS_FEED_PENDING : PAXOS_FEED_NOT_READY;
}

/* Reads keys for the comparison, and advances the commit time. A partition can delay the read by
 * seconds, and the keys may then have writes that started long after the comparison began. */
static enum paxos_feed_result read_compared_keys(struct paxos_feed_entry *e, struct shard *s,
                                                 struct instant now, struct wall_time wall)
{
    const enum paxos_feed_result result = read_keys(e, s, now);

    if (e->keys.bytes > 0 && wall.ms > e->next.time_ms &&
        !IS_MUTANT(s->config.mutant, paxos_feed_backdates))
        e->next.time_ms = wall.ms;
    return result;
}

enum paxos_feed_result paxos_feed_step(struct paxos_feed_entry *e, struct shard *s,
                                       struct instant now, struct wall_time wall)
{
    e->work = 0;
    if (s->steps.is_suspended) return PAXOS_FEED_PENDING;
    if (e->is_local) {
        const enum paxos_feed_result result = read_keys(e, s, now);
        if (result == PAXOS_FEED_ENTRY) finish_entry(e, s);
        return result;
    }
    if (e->comparison == 0) return start_comparison(e, s, now, wall);
    switch (paxos_comparison_state(s->acceptor->core, e->comparison)) {
    case COMPARISON_PENDING: return PAXOS_FEED_PENDING;
    case COMPARISON_AWAITS_READ: return read_compared_keys(e, s, now, wall);
    case COMPARISON_CONFIRMED: finish_entry(e, s); return PAXOS_FEED_ENTRY;
    case COMPARISON_LOST: break;
    }
    return PAXOS_FEED_NOT_READY;
}
