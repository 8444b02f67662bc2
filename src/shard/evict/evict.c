/* SPDX-License-Identifier: Apache-2.0 */
/* Decides what the leader does about its limit in each event loop iteration: it counts the
 * existing data, sweeps the pages of deleted collections, or evicts keys. */
#include "shard/evict/evict.h"

#include "base/mutation.h"
#include "shard/evict/admit.h"
#include "shard/evict/limit.h"
#include "shard/evict/score.h"
#include "shard/evict/size.h"
#include "shard/txn/hooks.h"
#include "store/replica_size.h"

enum {
    /* The number of items that one iteration removes, in addition to the number of items
     * that its requests have changed. Eviction thus keeps up with any rate of writes. */
    ITEMS_PER_ITERATION = 256,
    KEYS_PER_ENTRY = 128,
    RETRY_MS = 10,
    /* MODE multi: the items that one iteration counts, and the items that it removes. */
    REPLICA_COUNT_STEPS = 2048,
    REPLICA_ITEMS_PER_ITERATION = 1024,
};

void evict_reset_sharing(struct shard *s)
{
    s->evict.state->has_budget = false;
    s->evict.state->budget = (struct shard_evict_budget){0};
    s->evict.state->renew_bytes = 0;
    orders_reset(s);
}

static void create_eviction_state(struct shard *s, struct data_size size)
{
    s->evict.state = mem_alloc_zeroed(s->config.mem, sizeof *s->evict.state);
    s->evict.state->size = size;
    victims_init(&s->evict.state->victims, s->config.mem);
    evict_reset_sharing(s);
}

void evict_on_become_leader(struct shard *s)
{
    struct data_size size;

    if (s->evict.state == NULL && mode_has(s, CAPABILITY_EVICTION) && size_item_load(s, &size))
        create_eviction_state(s, size);
}

void evict_free_state(struct shard *s)
{
    if (s->evict.state == NULL) return;
    victims_free(&s->evict.state->victims);
    mem_free(s->config.mem, s->evict.state, sizeof *s->evict.state);
    s->evict.state = NULL;
}

void evict_load_replica_size(struct shard *s)
{
    s->evict.state->size = replica_size_get(s->store);
}

/* ---- evicting ---- */

/* Returns by how many bytes the data size exceeds the limit, or 0. */
static uint64_t bytes_over_limit(const struct shard *s)
{
    const struct eviction *ev = s->evict.state;
    const uint64_t limit = shard_data_limit(s);
    const uint64_t bytes = ev->size.bytes +
                           (MUTATED(ev->hidden_index.v > s->applied.v) ? ev->hidden_bytes : 0);

    return limit > 0 && bytes > limit ? bytes - limit : 0;
}

/* Returns how many bytes the shard has to evict, because of its own size or because of orders. */
static uint64_t excess_bytes(const struct shard *s)
{
    const uint64_t own = bytes_over_limit(s), ordered = orders_pending_bytes(s);

    return own > ordered || shard_data_limit(s) == 0 ? own : ordered;
}

bool evict_has_dead_pages(struct shard *s)
{
    struct bytes key;

    return !IS_MUTANT(s->config.mutant, evict_ignores_dead) &&
           store_find_deleted_tree(s->store, &key);
}

static struct effect make_eviction_effect(const struct victim *v)
{
    return (struct effect){
        .kind = EFFECT_DELETE,
        .flags = EFFECT_EVICTED | (item_is_tree_type(v->type) ? EFFECT_WAS_COLLECTION : 0),
        .key = v->key,
    };
}

/* Adds the eviction of one key to the current log entry. */
static void evict_key(struct shard *s, const struct victim *v)
{
    struct effect e = make_eviction_effect(v);
    struct eviction *ev = s->evict.state;
    const bool bug_untracked = IS_MUTANT(s->config.mutant, evict_untracked) &&
                               notifications_is_tracking(s);

    if (IS_MUTANT(s->config.mutant, evict_like_del)) e.flags = 0;
    if (bug_untracked) s->config.notifications->is_tracking = false;
    if (IS_MUTANT(s->config.mutant, evict_unlogged)) {
        store_stage(s->store, s->next_entry.index, &e);
        size_item_log(s, false);
    } else {
        s->view.emit(s, &e);
    }
    if (bug_untracked) s->config.notifications->is_tracking = true;
    if (IS_MUTANT(s->config.mutant, evict_ignores_staged)) {
        ev->hidden_bytes = (MUTATED(ev->hidden_index.v > s->applied.v) ? ev->hidden_bytes : 0) +
                           v->bytes;
        ev->hidden_index = s->next_entry.index;
    }
    if (s->config.counts != NULL) s->config.counts->evicted++;
}

static void sweep_dead_pages(struct shard *s)
{
    if (HAS_HOOK(s, mark_entry_local)) s->mode->hooks.mark_entry_local(s);
    s->ops->sweep_dead_pages(s, store_staged_count(s->store) + 1);
}

/* Logs one entry that reduces the data size. A collection with pages ends the entry,
 * because its size is known only when the pages have been swept. Returns the result of the
 * last search for a victim. */
static enum victim_search log_eviction_entry(struct shard *s)
{
    enum victim_search search = VICTIM_FOUND;
    struct eviction *ev = s->evict.state;
    struct victim v;

    s->ops->begin_entry(s, s->wall);
    const uint64_t bytes_before = ev->size.bytes, over_limit = bytes_over_limit(s);
    const int64_t score_min = over_limit > 0 ? EVICT_SCORE_MIN : ev->orders.score_min;
    uint64_t excess = over_limit > 0 ? over_limit : excess_bytes(s);
    for (uint32_t n = 0; n < KEYS_PER_ENTRY && excess > 0 && !evict_has_dead_pages(s); n++) {
        search = victims_next(s, &ev->victims, score_min, &v);
        if (search != VICTIM_FOUND) break;
        evict_key(s, &v);
        excess -= v.bytes < excess ? v.bytes : excess;
        if (v.is_crdt_collection) break;
    }
    /* In MODE multi, each replica sweeps its own pages, in an entry that is not replicated. */
    const bool may_sweep = !mode_merges_writes(s) || !s->mode->merge->status(s).is_entry_replicated;
    if (may_sweep && evict_has_dead_pages(s)) sweep_dead_pages(s);
    shard_end_entry(s);
    if (ev->size.bytes < bytes_before) orders_record_progress(s, bytes_before - ev->size.bytes);
    return search;
}

/* Records the result of the last search for a key to evict. A search may miss keys with uncommitted
 * changes. So a failed search is final only once the writes that took the shard above 105 % of its
 * limit (admit.h) are applied. */
static void record_search_result(struct shard *s, enum victim_search search)
{
    struct eviction *ev = s->evict.state;

    if (search == VICTIM_FOUND) {
        ev->failed_index.v = ev->exhausted_index.v = ev->retry_at.ns = 0;
        return;
    }
    const struct log_index last = raft_last_index(s->raft);
    if (ev->failed_index.v == 0 || ev->exhausted_index.v != 0 || ev->writes_wait_since.ns == 0)
        ev->failed_index = last;
    const bool is_final = search == VICTIM_NONE &&
                          (s->applied.v >= ev->failed_index.v || ev->exhausted_index.v == last.v ||
                           s->evict.options.policy == EVICT_NONE);
    ev->exhausted_index.v = is_final ? last.v : 0;
    ev->retry_at.ns = search == VICTIM_NONE ? 0 : s->now.ns + NS_PER_MS;
}

/* Returns whether the leader can log deletes now. Deleted keys occupy memory until a
 * checkpoint has written them, so a server that lacks memory waits for the checkpoint. */
static bool can_log_evictions(struct shard *s, const struct wal *wal)
{
    /* The size of a MODE multi replica does not include uncommitted changes. */
    if (mode_merges_writes(s) &&
        (!s->mode->merge->status(s).may_evict || store_has_staged(s->store) ||
         s->ops->is_key_frozen(s, BYTES_OF("")) || s->ops->seal_stops_cleanup(s)))
        return false;
    return shard_check_can_log(s) == SHARD_ACCEPTED && wal_has_space(wal) &&
           (!store_has_frozen_memtable(s->store) || mem_has_space(s->config.mem, 0));
}

/* Records the result of the searches of one iteration, and returns when to continue, or 0. */
static struct instant end_evictions(struct shard *s, enum victim_search search, bool has_evicted)
{
    const struct eviction *ev = s->evict.state;

    if (search != VICTIM_FOUND) orders_record_failure(s);
    record_search_result(s, has_evicted ? VICTIM_FOUND : search);
    if (excess_bytes(s) == 0) return (struct instant){0};
    if (ev->exhausted_index.v != 0 && orders_pending_bytes(s) == 0) return (struct instant){0};
    return ev->failed_index.v == 0 ? s->now : (struct instant){s->now.ns + NS_PER_MS};
}

/* Evicts as much as one iteration allows. Returns when to continue, or 0. */
static struct instant evict_keys(struct shard *s, const struct wal *wal)
{
    const uint64_t before = store_staged_count(s->store);
    const uint64_t written = before > s->apply.n_staged ? before - s->apply.n_staged : 0;
    const uint64_t staged_max = before + written + ITEMS_PER_ITERATION;
    struct eviction *ev = s->evict.state;
    enum victim_search search = VICTIM_FOUND;

    if (excess_bytes(s) > 0 && s->now.ns < ev->retry_at.ns) return ev->retry_at;
    shard_update_score_clock(s, s->now);
    for (uint64_t staged = before; search == VICTIM_FOUND && excess_bytes(s) > 0;) {
        if (staged >= staged_max || !can_log_evictions(s, wal)) break;
        search = log_eviction_entry(s);
        /* If a corrupt record kept the eviction from changing anything, retry later. */
        if (search == VICTIM_FOUND && store_staged_count(s->store) == staged)
            search = VICTIM_RETRY_LATER;
        staged = store_staged_count(s->store);
    }
    return end_evictions(s, search, store_staged_count(s->store) > before);
}

struct replica_eviction {
    struct shard *shard;
    enum victim_search *search;
};

/* Logs one entry of a MODE multi replica. A replica that does not evict only sweeps its pages. */
static void log_replica_entry(const void *arg)
{
    const struct replica_eviction *x = arg;

    if (!x->shard->evict.state->evictor.defers || evict_has_dead_pages(x->shard))
        *x->search = log_eviction_entry(x->shard);
    else
        *x->search = victims_are_exhausted(x->shard) ? VICTIM_NONE : VICTIM_RETRY_LATER;
}

/* Works like evict_keys(), for a MODE multi replica, which commits each entry immediately. */
static struct instant evict_replica_keys(struct shard *s, const struct wal *wal)
{
    enum { ENTRY_ITEMS = 8 };
    const struct log_index first = raft_last_index(s->raft);
    const struct eviction *ev = s->evict.state;
    enum victim_search search = VICTIM_FOUND;

    if (s->now.ns < ev->retry_at.ns) return ev->retry_at;
    shard_update_score_clock(s, s->now);
    for (uint64_t items = 0; search == VICTIM_FOUND && excess_bytes(s) > 0;) {
        if (items >= REPLICA_ITEMS_PER_ITERATION || !can_log_evictions(s, wal)) break;
        const struct log_index last = raft_last_index(s->raft);
        if (!s->ops->try_reads(s, log_replica_entry, &(struct replica_eviction){s, &search}) ||
            (search == VICTIM_FOUND && raft_last_index(s->raft).v == last.v))
            search = VICTIM_RETRY_LATER;
        const struct merge_status last_entry = s->mode->merge->status(s);
        items += ENTRY_ITEMS +
                 (last_entry.is_entry_replicated ? last_entry.n_entry_changes : KEYS_PER_ENTRY);
    }
    const struct instant wake = end_evictions(s, search, raft_last_index(s->raft).v > first.v);
    /* The evictor's entries wake a replica that defers. */
    return ev->evictor.defers && search == VICTIM_RETRY_LATER ? (struct instant){0} : wake;
}

/* Implements the mutant evict_on_follower. */
static void evict_on_follower(struct shard *s)
{
    const uint64_t limit = shard_data_limit(s);
    struct key_position place;
    struct item item;
    struct victim v;

    if (limit == 0 || shard_data_size(s).bytes <= limit || store_has_staged(s->store) ||
        !store_next_key(s->store, (struct key_position){0}, 0, &place, &v.key, &item))
        return;
    v.type = ITEM_STRING;
    const struct effect e = make_eviction_effect(&v);
    store_apply(s->store, s->applied, &e);
}

/* ---- the iteration ---- */

/* Logs the next step of measuring the shard's existing data, or creates or removes the record that
 * stores the data size (size.h). */
static void update_size_item(struct shard *s)
{
    s->ops->begin_entry(s, s->wall);
    if (!evict_is_configured(s)) {
        size_item_log_removal(s);
        evict_free_state(s);
    } else {
        const bool is_new = s->evict.state == NULL;
        if (is_new) create_eviction_state(s, (struct data_size){0});
        size_item_continue_count(s);
        size_item_log(s, is_new);
    }
    shard_end_entry(s);
}

/* Continues to measure a MODE multi replica, or stops, and decides whether the replica evicts.
 * Returns when to do that again, or 0. */
static struct instant update_replica(struct shard *s)
{
    if (!evict_is_configured(s)) {
        replica_size_free(s->store);
        evict_free_state(s);
        return (struct instant){0};
    }
    if (s->evict.state == NULL) create_eviction_state(s, (struct data_size){0});
    const bool may_count = !s->mode->merge->status(s).is_switching_store &&
                           !store_is_pinned(s->store);
    if (may_count) replica_size_continue_count(s->store, REPLICA_COUNT_STEPS);
    evict_load_replica_size(s);
    const struct instant wake = evictor_update(s);
    return may_count && s->evict.state->size.counted_upto != DATA_SIZE_COMPLETE ? s->now : wake;
}

static bool is_size_ready(const struct shard *s)
{
    return s->evict.state != NULL && evict_is_configured(s) &&
           s->evict.state->size.counted_upto == DATA_SIZE_COMPLETE;
}

/* Returns true, once for each budget, when the shard needs a new budget. */
static bool take_budget_request(struct shard *s)
{
    if (!is_size_ready(s) || s->evict.state->size.bytes < s->evict.state->renew_bytes) return false;
    s->evict.state->renew_bytes = UINT64_MAX;
    return true;
}

void evict_step(struct shard *s, const struct wal *wal, struct shard_out *out)
{
    if (IS_MUTANT(s->config.mutant, evict_on_follower) && s->leader_term.v == 0)
        evict_on_follower(s);
    if (!s->is_ready) return;
    s->ops->flush_shared_entry(s);
    const bool writes_wait = admit_check_growth(s) == SHARD_EVICTING;
    const struct instant replica_wake = mode_merges_writes(s) ? update_replica(s)
                                                              : (struct instant){0};
    if (is_size_ready(s) && excess_bytes(s) == 0) {
        record_search_result(s, VICTIM_FOUND);
    } else if (!can_log_evictions(s, wal)) {
        out->wake.ns = s->now.ns + RETRY_MS * NS_PER_MS;
        /* Writes now wait for something other than eviction. Reset the eviction wait time, so that
         * they do not fail with OOM. */
        if (s->evict.state != NULL) s->evict.state->writes_wait_since.ns = 0;
    } else if (is_size_ready(s)) {
        out->wake = mode_merges_writes(s) ? evict_replica_keys(s, wal) : evict_keys(s, wal);
    } else if (!mode_merges_writes(s)) {
        update_size_item(s);
        out->wake = s->now;
    }
    shard_out_wake_by(out, replica_wake);
    out->needs_evict_budget = take_budget_request(s);
    out->progressed = admit_on_iteration(s) || writes_wait;
}
