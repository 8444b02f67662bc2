/* SPDX-License-Identifier: Apache-2.0 */
/* Applies committed entries to the store, a limited amount per event loop iteration.
 *
 * All replicas of a server share one budget (struct shard_work_budget). Its unit is about the
 * work of one small effect. A replica takes half of what is left, so a long backlog in
 * one shard leaves some budget for the others. Every replica makes some progress in each
 * iteration, and the next iteration follows immediately if entries remain.
 *
 * A large entry is applied in several steps, and so is a small entry that removes large
 * ranges of elements. Between the steps the memtable holds a part of the entry, and
 * s->applied is still the previous entry. That part must not be seen:
 *
 *  A1  A follower serves no read between two steps. A leader does, because the rest of
 *      the entry is in its overlay.
 *  A2  No memtable is frozen between two steps.
 *  A3  The last step ends the replica's work for that iteration, so that reads and
 *      checkpoints are possible even if more large entries follow. */
#include "base/mutation.h"
#include "data/collection/collection.h"
#include "shard/corruption.h"
#include "shard/evict/access.h"
#include "shard/multi/site.h"
#include "shard/quiet_entries.h"
#include "shard/reshard/hooks.h"
#include "shard/term_history.h"
#include "shard/time/entry_time.h"

enum {
    /* Maximum total entry_weight() that one replica applies per iteration. */
    WEIGHT_MAX = 2000,
    /* An entry is large if it has more than this many bytes per unit of the budget. */
    LARGE_BYTES_PER_UNIT = 8,
    VALUE_BYTES_PER_UNIT = 256,
    SWEEP_UNITS = 256,          /* Work units for an EFFECT_FREE_PAGES, which removes many pages. */
    CUT_ELEMENTS_PER_UNIT = 16, /* Range removals are cheap: most remove whole pages. */
    /* Even when the shared budget is used up, a replica may still do the full budget divided by
     * this number. */
    MIN_BUDGET_DIVISOR = 64,
};

bool shard_has_partial_entry(const struct shard *s)
{
    return s->apply.partial_entry.index.v > s->applied.v;
}

bool apply_is_large_entry(const struct shard *s, const struct raft_entry *entry)
{
    return s->config.work != NULL &&
           entry->payload.len > s->config.work->apply_max * LARGE_BYTES_PER_UNIT;
}

/* ---- effects ---- */

/* Prefetches into the CPU cache the data that the next effects will change. Returns the
 * end of the prefetched effects. */
static const uint8_t *prefetch_effects(struct shard *s, struct cursor in)
{
    struct effect e;

    for (uint32_t i = 0; i < STORE_PREFETCH_BATCH && effect_decode(&in, &e) == EFFECT_OK; i++)
        store_prefetch_effect(s->store, &e);
    store_finish_prefetch(s->store);
    return in.at;
}

static uint64_t effect_work_units(const struct effect *e)
{
    if (e->kind == EFFECT_FREE_PAGES) return SWEEP_UNITS;
    /* Values of BLOCK_BYTES_MIN or more are not copied, so their size costs no work. */
    return 1 + (e->field.len + (e->value.len < BLOCK_BYTES_MIN ? e->value.len : 0)) /
                   VALUE_BYTES_PER_UNIT;
}

static uint64_t count_elements(struct shard *s, struct bytes key)
{
    struct collection c;
    struct item item;

    if (!store_find(s->store, key, &item) || !item_is_tree_type(item.type)) return 0;
    collection_open(&c, item.value, NULL, s->config.mem);
    const uint64_t count = c.tree.count;
    collection_close(&c);
    return count;
}

/* Stages an EFFECT_REMOVE_RANGE and returns the work done, which is unrelated to the effect's size.
 * A removal by score must look up each member, and removes two tree elements per member. */
static uint64_t stage_cut(struct shard *s, struct log_index index, const struct effect *e)
{
    const uint64_t before = count_elements(s, e->key);

    store_stage_committed(s->store, index, e);
    return (before - count_elements(s, e->key)) /
           (e->field.at[0] == PART_SCORES ? 2 : CUT_ELEMENTS_PER_UNIT);
}

struct apply_budget {
    uint64_t total_units;
    uint64_t cut_units; /* Work units for the elements that range removals delete. */
};

/* Applies the entry's effects from `*in` on, until they end or one of the limits in `budget` is
 * reached. Returns the work done. If `staged` is set, the store already has the effects, and they
 * are only reported to on_effect(). */
static uint64_t apply_effects(struct shard *s, const struct raft_entry *entry, struct cursor *in,
                              bool staged, struct apply_budget budget)
{
    struct effect e;
    /* Changes of collection elements are first collected in the store's overlay (staged)
     * and then committed together, so that each B+tree page is copied only once. */
    bool is_staging = false;
    const uint8_t *prefetched_end = in->at;
    uint64_t work = 0, nodes = 0, cuts = 0;

    while (cursor_remaining(in) > 0 && work + nodes + cuts < budget.total_units &&
           cuts < budget.cut_units) {
        /* The entry has passed the checksum and term checks. An entry that still does not
         * decode comes from an incompatible version. Abort, because guessing would make
         * the replicas diverge. */
        const enum effect_result result = effect_decode(in, &e);
        check(result == EFFECT_OK);
        if (in->at >= prefetched_end && cursor_remaining(in) > 0)
            prefetched_end = prefetch_effects(s, *in);
        store_release_records(s->store);
        e.block = entry->block;
        work += effect_work_units(&e);
        if (MUTATED(s->config.bug_expires_alone) && !staged && e.expires_at_ms != 0 &&
            e.expires_at_ms < s->wall.ms)
            continue;
        is_staging |= !staged && e.field.len > 0;
        if (UNLIKELY(e.kind == EFFECT_REMOVE_RANGE) && !staged)
            cuts += stage_cut(s, entry->index, &e);
        else if (!staged)
            (is_staging ? store_stage_committed : store_apply)(s->store, entry->index, &e);
        if (is_staging) nodes = store_staged_count(s->store);
        if (!staged && s->evict.access_history != NULL) access_record_effect(s, &e);
        if (!staged) closed_prefix_on_effect(s, &e);
        if (UNLIKELY((e.flags & EFFECT_SYSTEM) != 0)) seal_on_effect(s, &e);
        if (!staged) txn_on_effect(s, entry->index, &e, true);
        if (s->config.on_effect != NULL && (e.flags & EFFECT_SYSTEM) == 0)
            s->config.on_effect(s->config.ctx, &e);
    }
    if (is_staging) store_commit(s->store, entry->index);
    return work + nodes + cuts;
}

/* Applies a whole entry, and returns the work done. */
static uint64_t apply_payload(struct shard *s, const struct raft_entry *entry, bool staged)
{
    store_release_records(s->store);
    if (mode_has(s, CAPABILITY_LEADER)) {
        struct cursor in = entry_effects_cursor(entry->payload, NULL);
        return apply_effects(s, entry, &in, staged, (struct apply_budget){UINT64_MAX, UINT64_MAX});
    }
    if (!staged) s->mode->hooks.replay_entry(s, entry);
    return entry_weight(entry->payload);
}

/* ---- entries ---- */

static struct raft_entry next_entry_to_apply(const struct shard *s)
{
    struct raft_entry e;
    const bool found = raft_entry_at(s->raft, (struct log_index){s->applied.v + 1}, &e);

    check(found);
    return e;
}

/* Prefetches the data for the first effect of each of the next entries. */
static void prefetch_entries(struct shard *s, uint64_t from)
{
    struct raft_entry entry;
    struct effect e;

    for (uint64_t i = from; i < from + STORE_PREFETCH_BATCH; i++) {
        if (!raft_entry_at(s->raft, (struct log_index){i}, &entry)) break;
        if (entry.kind != RAFT_COMMAND) continue;
        struct cursor in = entry_effects_cursor(entry.payload, NULL);
        if (effect_decode(&in, &e) == EFFECT_OK) store_prefetch_effect(s->store, &e);
    }
    store_finish_prefetch(s->store);
}

static void advance_applied_index(struct shard *s, const struct raft_entry *e)
{
    if (e->kind == RAFT_COMMAND) {
        entry_time_on_applied(s, e->payload);
        s->checkpoint.logged_bytes += e->payload.len;
        s->apply.entry_bytes_mean += (e->payload.len + 64) / 16;
        s->apply.entry_bytes_mean -= s->apply.entry_bytes_mean / 16;
    }
    if (UNLIKELY(e->term.v != s->applied_term.v)) term_history_end_term(s);
    quiet_entries_on_applied(s, e);
    s->applied = e->index;
    s->applied_term = e->term;
}

static void report_applied_to_raft(struct shard *s)
{
    /* Raft may append to the log when it handles RAFT_APPLIED. So first propose the open entry that
     * the requests of this iteration share. */
    evaluation_flush_shared_entry(s);
    raft_step(s->raft,
              &(struct raft_event){.kind = RAFT_APPLIED, .now = s->now, .index = s->applied});
}

/* Moves the staged changes of the entries up to `upto` to the memtable, and returns the
 * work done. */
static uint64_t commit_staged(struct shard *s, struct log_index upto)
{
    const uint64_t before = store_staged_count(s->store);

    store_commit(s->store, upto);
    return before - store_staged_count(s->store);
}

/* Returns whether the entry may be applied over several iterations. The meta shard reports its
 * effects to on_effect(), and MODE multi and MODE paxos replay an entry as a whole. */
static bool can_apply_in_steps(const struct shard *s, const struct raft_entry *e, bool staged)
{
    return apply_is_large_entry(s, e) && e->kind == RAFT_COMMAND && s->config.on_effect == NULL &&
           (staged || mode_has(s, CAPABILITY_LEADER));
}

static void begin_partial_entry(struct shard *s, const struct raft_entry *e, bool staged)
{
    s->apply.partial_entry = (struct shard_partial_entry){.index = e->index, .staged = staged};
    if (!staged)
        s->apply.partial_entry.offset = (size_t)(entry_effects_cursor(e->payload, NULL).at -
                                                 e->payload.at);
}

/* Continues the large entry in s->apply.partial_entry with about `work_max` units of work, and
 * returns the work done. */
static uint64_t apply_partial_entry(struct shard *s, uint64_t work_max)
{
    const struct raft_entry e = next_entry_to_apply(s);
    uint64_t work;
    bool is_done;

    if (s->apply.partial_entry.staged) {
        const uint64_t before = store_staged_count(s->store);
        is_done = store_commit_limited(s->store, e.index, work_max);
        work = before - store_staged_count(s->store);
    } else {
        struct cursor in = cursor_of((struct bytes){e.payload.at + s->apply.partial_entry.offset,
                                                    e.payload.len - s->apply.partial_entry.offset});
        work = apply_effects(s, &e, &in, false, (struct apply_budget){work_max, UINT64_MAX});
        s->apply.partial_entry.offset = e.payload.len - cursor_remaining(&in);
        is_done = cursor_remaining(&in) == 0;
    }
    if (is_done) advance_applied_index(s, &e);
    return work;
}

/* Applies an entry that is not large, and returns the work done. If the entry's range removals
 * alone take `work_max` units of work, leaves the rest in s->apply.partial_entry. */
static uint64_t apply_small_entry(struct shard *s, const struct raft_entry *e, bool staged,
                                  uint64_t work_max)
{
    if (staged || s->config.on_effect != NULL || !mode_has(s, CAPABILITY_LEADER))
        return apply_payload(s, e, staged);
    struct cursor in = entry_effects_cursor(e->payload, NULL);
    const uint64_t work = apply_effects(s, e, &in, false,
                                        (struct apply_budget){UINT64_MAX, work_max});

    if (UNLIKELY(cursor_remaining(&in) > 0))
        s->apply.partial_entry = (struct shard_partial_entry){
            .index = e->index, .offset = e->payload.len - cursor_remaining(&in)};
    return work;
}

/* Applies entries up to `commit` until `work_max` units of work are done, and returns the work
 * done. */
static uint64_t apply_entries(struct shard *s, struct log_index commit, uint64_t work_max)
{
    /* Entries whose changes are already in the store's overlay (staged) are moved to the
     * memtable in one batch, which is cheaper, if all staged changes fit into the budget.
     * This is the last such entry so far. */
    struct log_index staged_upto = {0};
    const bool fits = store_staged_count(s->store) <= work_max;
    uint64_t work = 0, weight = 0;

    for (uint32_t n = 0; s->applied.v < commit.v && work < work_max && weight < WEIGHT_MAX; n++) {
        if (UNLIKELY(s->reshard.may_be_sealed) && seal_delays_final_entry(s)) break;
        const struct raft_entry e = next_entry_to_apply(s);
        /* An entry that this leader proposed in its current term is already in the
         * store's overlay of uncommitted changes. So is an entry that this follower has
         * shown to readers. */
        const bool staged = (s->leader_term.v != 0 && e.term.v == s->leader_term.v) ||
                            uncommitted_take_if_staged(s, &e);
        weight += entry_weight(e.payload);
        if (UNLIKELY(can_apply_in_steps(s, &e, staged))) {
            work += commit_staged(s, staged_upto);
            begin_partial_entry(s, &e, staged);
            work += apply_partial_entry(s, work < work_max ? work_max - work : 0);
            if (shard_has_partial_entry(s)) return work;
            continue;
        }
        if (e.kind == RAFT_COMMAND && (!staged || s->config.on_effect != NULL)) {
            work += commit_staged(s, staged_upto);
            if (!staged && n % STORE_PREFETCH_BATCH == 0) prefetch_entries(s, e.index.v);
            work += apply_small_entry(s, &e, staged, work_max);
            if (UNLIKELY(shard_has_partial_entry(s))) return work;
        }
        if (staged) staged_upto = e.index;
        if (staged && !fits) work += commit_staged(s, staged_upto);
        advance_applied_index(s, &e);
    }
    return work + commit_staged(s, staged_upto);
}

/* ---- the budget ---- */

/* Returns how much work this replica may spend on applying entries now. A leader may also apply as
 * many changes as its clients have just written. Otherwise, under ACK async, clients could write
 * faster than the leader applies. */
static uint64_t apply_allowance(const struct shard *s)
{
    const struct shard_work_budget *work = s->config.work;
    const uint64_t staged = store_staged_count(s->store);

    if (work == NULL || MUTATED(s->config.bug_apply_unlimited)) return UINT64_MAX;
    const uint64_t work_min = 1 + work->apply_max / MIN_BUDGET_DIVISOR;
    return (work->apply_left / 2 > work_min ? work->apply_left / 2 : work_min) +
           (staged > s->apply.n_staged ? staged - s->apply.n_staged : 0);
}

void apply_committed(struct shard *s, struct log_index commit)
{
    struct shard_work_budget *work = s->config.work;
    const struct log_index before = s->applied;

    if (s->applied.v < commit.v && !shard_is_halted(s)) {
        const uint64_t done = shard_has_partial_entry(s)
                                  ? apply_partial_entry(s, apply_allowance(s))
                                  : apply_entries(s, commit, apply_allowance(s));
        if (work != NULL) {
            work->applied += done;
            work->apply_left -= done < work->apply_left ? done : work->apply_left;
        }
    }
    s->apply.n_staged = store_staged_count(s->store);
    if (s->applied.v != before.v) report_applied_to_raft(s);
}

void apply_finish_partial_entry(struct shard *s)
{
    if (!shard_has_partial_entry(s)) return;
    (void)apply_partial_entry(s, UINT64_MAX);
    report_applied_to_raft(s);
}

void shard_replay_entire_log(struct shard *s)
{
    const struct log_index last = raft_last_index(s->raft);

    for (; s->applied.v < last.v && !seal_final_entry_is_next(s); s->applied.v++) {
        const struct raft_entry entry = next_entry_to_apply(s);
        if (entry.kind == RAFT_COMMAND) (void)apply_payload(s, &entry, false);
    }
    if (HAS_HOOK(s, on_log_discarded)) s->mode->hooks.on_log_discarded(s);
}
