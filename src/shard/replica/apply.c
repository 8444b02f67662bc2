/* SPDX-License-Identifier: Apache-2.0 */
/* Applies committed entries to the store, a limited amount per event loop iteration.
 *
 * All replicas of a server share one budget (struct shard_work_budget). Its unit is about the
 * work of one small effect. A replica takes half of what is left, so a long backlog in
 * one shard leaves some budget for the others. Every replica makes some progress in each
 * iteration, and the next iteration follows immediately if entries remain.
 *
 * A large entry is applied in several steps, and so is a small entry whose effects change
 * many pages. Between the steps the memtable holds a part of the entry, and
 * s->applied is still the previous entry. That part must not be seen:
 *
 *  A1  A follower serves no read between two steps. A leader does, because the rest of
 *      the entry is in its overlay.
 *  A2  No memtable is frozen between two steps.
 *  A3  The last step ends the replica's work for that iteration, so that reads and
 *      checkpoints are possible even if more large entries follow.
 *
 * A step normally ends between two effects. An effect that may be long, such as the one that stores
 * a large JSON document, runs on a coroutine and can be suspended at any page:
 *
 *  A4  While an effect is suspended, the store is pinned, as it is for a large request (L2 in
 *      steps.h). The effect cannot be undone, so it continues in every iteration. */
#include "base/coroutine.h"
#include "base/minmax.h"
#include "base/mutation.h"
#include "base/unwind.h"
#include "shard/evict/access.h"
#include "shard/quiet_entries.h"
#include "shard/replica/fetch.h"
#include "shard/replica/shard_internal.h"
#include "shard/reshard/hooks.h"
#include "shard/term_history.h"
#include "shard/txn/entry_time.h"

enum {
    /* Maximum total entry_weight() that one replica applies per iteration. */
    WEIGHT_MAX = 2000,
    /* An entry is large if it has more than this many bytes per unit of the budget. */
    LARGE_BYTES_PER_UNIT = 8,
    VALUE_BYTES_PER_UNIT = 256,
    SWEEP_UNITS = 256, /* Work units for an EFFECT_FREE_PAGES, which removes many pages. */
    PAGE_VISITS_PER_UNIT = 2,
    COROUTINE_WORK_PER_UNIT = 16,
    /* Even when the shared budget is used up, a replica may still do the full budget divided by
     * this number. */
    MIN_BUDGET_DIVISOR = 64,
};

struct long_effect {
    struct shard *shard;
    struct coroutine *coroutine;
    /* State that other code uses between the steps, and that each step swaps in. */
    struct unwind unwind;
    struct kv_deferral deferral;
    struct log_index index;
    struct effect effect; /* Refers to `effect.block` or, if that is NULL, to `copy`. */
    struct buf copy;
    bool has_deferred_job; /* The shard's storage job has ended, with `job_error`. */
    int job_error;
};

bool apply_is_large_entry(const struct shard *s, const struct raft_entry *entry)
{
    return s->config.work != NULL &&
           entry->payload.len > s->config.work->apply_max * LARGE_BYTES_PER_UNIT;
}

bool apply_is_long_effect(struct shard *s, const struct effect *e)
{
    return (e->field.len > 0 || e->kind == EFFECT_EXPIRY) && s->config.work != NULL &&
           store_effect_may_be_long(s->store, e, s->config.work->apply_max / 2);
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

/* Returns a counter that grows with the work of staging effects. */
static uint64_t staging_work(const struct shard *s)
{
    return store_page_visit_count(s->store) / PAGE_VISITS_PER_UNIT + store_staged_count(s->store);
}

static inline void apply_effect(struct shard *s, struct log_index index, const struct effect *e,
                                bool is_staging)
{
    (is_staging ? store_stage_committed : store_apply)(s->store, index, e);
    if (s->evict.access_history != NULL) access_record_effect(s, e);
    closed_prefix_on_effect(s, e);
    if (UNLIKELY((e->flags & EFFECT_SYSTEM) != 0)) seal_on_effect(s, e);
    txn_on_effect(s, index, e, true);
}

static void run_long_effect(void *arg)
{
    struct long_effect *l = arg;

    apply_effect(l->shard, l->index, &l->effect, true);
}

void apply_free(struct shard *s)
{
    struct long_effect *l = s->apply.long_effect;

    if (l == NULL) return;
    store_set_pinned(s->store, false);
    coroutine_reset(l->coroutine);
    coroutine_free(s->config.budget->spare_coroutine);
    s->config.budget->spare_coroutine = l->coroutine;
    block_unref(l->effect.block);
    buf_free(&l->copy);
    mem_free(s->config.mem, l, sizeof *l);
    s->apply.long_effect = NULL;
}

/* Continues s->apply.long_effect with about `work_max` units of work. */
static void resume_long_effect(struct shard *s, uint64_t work_max)
{
    struct long_effect *l = s->apply.long_effect;

    store_set_pinned(s->store, false);
    store_swap_call_state(s->store, &l->unwind, &l->deferral);
    const bool has_ended = coroutine_resume(l->coroutine,
                                            min_u64(work_max, INT64_MAX / COROUTINE_WORK_PER_UNIT) *
                                                COROUTINE_WORK_PER_UNIT);
    store_swap_call_state(s->store, &l->unwind, &l->deferral);
    store_set_pinned(s->store, !has_ended);
    if (!has_ended) return;
    const struct long_effect ended = *l;
    apply_free(s);
    if (ended.has_deferred_job) shard_on_job_done(s, s->storage.job, ended.job_error, s->now);
}

/* Starts to apply the effect whose encoding is `encoded`. The log may move an entry that is not in
 * a block. */
static void start_long_effect(struct shard *s, const struct raft_entry *entry, struct bytes encoded)
{
    struct long_effect *l = s->apply.long_effect = mem_alloc(s->config.mem, sizeof *l);
    struct coroutine *spare = s->config.budget->spare_coroutine;

    *l = (struct long_effect){.shard = s,
                              .coroutine = spare != NULL ? spare : coroutine_new(s->config.mem),
                              .index = entry->index,
                              .copy = buf_new(s->config.mem)};
    s->config.budget->spare_coroutine = NULL;
    if (entry->block == NULL) buf_put(&l->copy, encoded.at, encoded.len);
    struct cursor in = cursor_of(entry->block != NULL ? encoded : buf_bytes(&l->copy));
    check(effect_decode(&in, &l->effect) == EFFECT_OK);
    l->effect.block = block_ref(entry->block);
    coroutine_start(l->coroutine, run_long_effect, l);
}

bool apply_defer_job(struct shard *s, int error)
{
    if (s->apply.long_effect == NULL) return false;
    s->apply.long_effect->has_deferred_job = true;
    s->apply.long_effect->job_error = error;
    return true;
}

/* Applies the entry's effects from `*in` on, until they end or `work_max` units of work are done.
 * Returns the work done. Changes of collection elements are left in the store's overlay, and the
 * caller commits them together, so that each B+tree page is copied only once. If `staged` is set,
 * the store already has the effects, and they are only reported to on_effect(). */
static uint64_t apply_effects(struct shard *s, const struct raft_entry *entry, struct cursor *in,
                              bool staged, uint64_t work_max)
{
    const uint8_t *prefetched_end = in->at;
    const uint64_t staging_before = staging_work(s);
    uint64_t work = 0, staging = 0;
    bool is_staging = false;
    struct effect e;

    while (cursor_remaining(in) > 0 && work + staging < work_max) {
        const uint8_t *start = in->at;
        /* The entry has passed the checksum and term checks. An entry that still does not
         * decode comes from an incompatible version. Abort, because guessing would make
         * the replicas diverge. */
        const enum effect_result result = effect_decode(in, &e);
        check(result == EFFECT_OK);
        if (in->at >= prefetched_end && cursor_remaining(in) > 0)
            prefetched_end = prefetch_effects(s, *in);
        store_release_records(s->store);
        e.block = entry->block;
        if (IS_MUTANT(s->config.mutant, expires_alone) && !staged && e.expires_at_ms != 0 &&
            e.expires_at_ms < s->wall.ms)
            continue;
        is_staging |= !staged && e.field.len > 0;
        if (work_max != UINT64_MAX && UNLIKELY(apply_is_long_effect(s, &e))) {
            is_staging = true;
            start_long_effect(s, entry, (struct bytes){start, (size_t)(in->at - start)});
            resume_long_effect(s, work_max - work - staging);
            if (s->apply.long_effect != NULL) return work_max;
            work++;
        } else {
            work += effect_work_units(&e);
            if (!staged) apply_effect(s, entry->index, &e, is_staging);
        }
        if (is_staging) staging = staging_work(s) - staging_before;
        if (staged && (e.flags & EFFECT_SYSTEM) != 0) seal_on_effect(s, &e);
        if (s->config.on_effect != NULL && (e.flags & EFFECT_SYSTEM) == 0)
            s->config.on_effect(s->config.ctx, &e);
    }
    return work + staging;
}

/* Applies a whole entry, and returns the work done. */
static uint64_t apply_payload(struct shard *s, const struct raft_entry *entry, bool staged)
{
    store_release_records(s->store);
    if (mode_has(s, CAPABILITY_LEADER)) {
        struct cursor in = entry_effects_cursor(entry->payload, NULL);
        const uint64_t work = apply_effects(s, entry, &in, staged, UINT64_MAX);

        if (!staged) store_commit(s->store, entry->index);
        return work;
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
 * effects to on_effect(), and MODE multi and MODE paxos replay an entry as a whole. A follower may
 * drop the changes that it has staged for readers, so it must commit them together. */
static bool can_apply_in_steps(const struct shard *s, const struct raft_entry *e, bool staged)
{
    return s->config.work != NULL && e->kind == RAFT_COMMAND && s->config.on_effect == NULL &&
           (staged ? s->leader_term.v != 0 : mode_has(s, CAPABILITY_LEADER));
}

/* Continues the entry `e` from `*in` on with about `work_max` units of work, and returns the work
 * done. Leaves the rest in s->apply.partial_entry. */
static uint64_t apply_step(struct shard *s, const struct raft_entry *e, struct cursor in,
                           uint64_t work_max)
{
    const uint64_t staged_before = store_staged_count(s->store);
    bool is_committed = staged_before == 0 || store_commit_limited(s->store, e->index, work_max);
    uint64_t work = is_committed ? staged_before - store_staged_count(s->store) : work_max;

    if (is_committed && cursor_remaining(&in) > 0) {
        store_release_records(s->store);
        work += apply_effects(s, e, &in, false,
                              work_max == UINT64_MAX ? work_max : work_max - work);
        is_committed = !store_has_staged(s->store) ||
                       (s->apply.long_effect == NULL &&
                        store_commit_limited(s->store, e->index, work_max));
    }
    if (is_committed && cursor_remaining(&in) == 0 && s->apply.long_effect == NULL)
        advance_applied_index(s, e);
    else
        s->apply.partial_entry = (struct shard_partial_entry){e->index,
                                                              (size_t)(in.at - e->payload.at)};
    return work;
}

static struct cursor payload_from(const struct raft_entry *e, size_t offset)
{
    return (struct cursor){e->payload.at + offset, e->payload.at + e->payload.len};
}

/* Continues s->apply.partial_entry like apply_step(). */
static uint64_t apply_partial_entry(struct shard *s, uint64_t work_max)
{
    if (s->apply.long_effect != NULL) {
        resume_long_effect(s, work_max);
        return work_max;
    }
    const struct raft_entry e = next_entry_to_apply(s);
    return apply_step(s, &e, payload_from(&e, s->apply.partial_entry.offset), work_max);
}

/* Applies entries up to `commit` until `work_max` units of work are done, and returns the work
 * done. */
static uint64_t apply_entries(struct shard *s, struct log_index commit, uint64_t work_max)
{
    /* Entries whose changes are already in the store's overlay (staged) are moved to the
     * memtable in one batch, which is cheaper, if all staged changes fit into the budget.
     * This is the last such entry so far. */
    struct log_index staged_upto = {0};
    const bool fits = store_staged_count(s->store) <= work_max / STORE_PAGE_UNITS;
    uint64_t work = 0, weight = 0;

    for (uint32_t n = 0; s->applied.v < commit.v && work < work_max && weight < WEIGHT_MAX; n++) {
        if (UNLIKELY(s->reshard.may_be_sealed) && seal_delays_final_entry(s)) break;
        const struct raft_entry e = next_entry_to_apply(s);
        /* An entry that this leader proposed in its current term is already in the
         * store's overlay of uncommitted changes. So is an entry that this follower has
         * shown to readers. */
        const bool staged = (s->leader_term.v != 0 && e.term.v == s->leader_term.v) ||
                            uncommitted_take_if_staged(s, &e);
        const bool has_effects = e.kind == RAFT_COMMAND && (!staged || s->config.on_effect != NULL);

        weight += entry_weight(e.payload);
        if (has_effects && staged_upto.v != 0) work += commit_staged(s, staged_upto);
        if (has_effects && !staged && fetch_delays_next_entry(s, &e)) break;
        if (has_effects && !staged && n % STORE_PREFETCH_BATCH == 0) prefetch_entries(s, e.index.v);
        if ((!staged || !fits) && can_apply_in_steps(s, &e, staged)) {
            /* A small entry gets a whole step, so that it is rarely split. */
            const uint64_t step = apply_is_large_entry(s, &e)
                                      ? work_max - min_u64(work, work_max)
                                      : max_u64(work_max, s->config.work->apply_max / 2);

            work += apply_step(s, &e,
                               staged ? payload_from(&e, e.payload.len)
                                      : entry_effects_cursor(e.payload, NULL),
                               step);
            if (UNLIKELY(shard_has_partial_entry(s))) return work;
            continue;
        }
        if (has_effects) work += apply_payload(s, &e, staged);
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

    if (work == NULL || IS_MUTANT(s->config.mutant, apply_unlimited)) return UINT64_MAX;
    const uint64_t work_min = 1 + work->apply_max / MIN_BUDGET_DIVISOR;
    return (work->apply_left / 2 > work_min ? work->apply_left / 2 : work_min) +
           (staged > s->apply.n_staged ? staged - s->apply.n_staged : 0);
}

void apply_committed(struct shard *s, struct log_index commit)
{
    struct shard_work_budget *work = s->config.work;
    const struct log_index before = s->applied;

    if (s->apply.long_effect != NULL || (s->applied.v < commit.v && !shard_is_halted(s))) {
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
    while (shard_has_partial_entry(s))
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
