/* SPDX-License-Identifier: Apache-2.0 */
/* Applies the entries that a site receives from other sites, within the server's budget
 * (replica_budget.h). A site is one server's replica of a MODE multi shard.
 *
 * An entry that needs more than one step is split over several event loop iterations:
 *
 *  1. The entry is validated. Meanwhile the site declines the entry, so the replication
 *     core keeps the entry buffered.
 *  2. The first step merges some changes, and reports the entry to the core under the
 *     next log index. From here on the entry cannot be discarded.
 *  3. Further steps merge the other changes. The shard's requests wait, so no client sees
 *     a part of the entry (W3 in site.h). No checkpoint starts, and nothing else is
 *     logged. The server's other shards are not delayed.
 *  4. The last step appends the entry to the log. The waiting requests then run before
 *     the next entry starts.
 *
 * A crash before step 4 leaves nothing of the entry on disk. Code that cannot wait for
 * step 4 calls site_finish_entry(). */
#include "shard/multi/site.h"
#include "shard/replica/corruption.h"
#include "shard/replica/fetch.h"

enum {
    CHECKS_PER_UNIT = 8, /* Validating this many changes costs one unit of work. */
    ENTRY_UNITS = 2,     /* The cost of logging an entry. */
};

/* ---- validation ---- */

enum validation_result { VALIDATION_OK = 1, VALIDATION_MALFORMED, VALIDATION_UNFINISHED };

static bool is_valid_effect(struct shard *s, const struct effect *e, const struct stamp *stamp)
{
    if ((e->flags & EFFECT_SYSTEM) != 0) return true;
    if (UNLIKELY(site_is_bulk_effect(e))) {
        effect_encode(&s->site->remote.bulk_writes, e);
        return site_bulk_is_valid(s, e, stamp);
    }
    const struct cell_write w = site_effect_to_write(e, stamp);
    if (w.kind == 0) return false;
    return site_is_collection_effect(e) ? site_collection_effect_is_valid(e, w, s->site->is_lww)
                                        : write_is_valid(&w, s->site->is_lww);
}

static void end_validation(struct site_remote *r)
{
    block_unref(r->validating_block);
    r->validating_block = NULL;
}

/* Checks that every effect of the entry is well formed. This is done first, because the entry must
 * be applied completely or not at all (W3 in site.h). An entry in a block is checked in steps. For
 * any other entry, also prefetches the string keys into the CPU cache. The check stays unfinished until
 * the entry's bulk writes are prepared. */
static enum validation_result validate_entry(struct shard *s, const struct causal_entry *entry)
{
    struct site_remote *r = &s->site->remote;
    const bool is_large = entry->block != NULL;
    const uint64_t effects_max = is_large ? replica_budget_step_units(s) * CHECKS_PER_UNIT
                                          : UINT64_MAX;
    struct cursor in = entry_effects_cursor(entry->payload, NULL);
    enum effect_result got = EFFECT_OK;
    struct effect e;
    uint64_t n = 0;

    if (r->validating_block != NULL)
        in.at = r->validated_until;
    else
        r->bulk_writes.len = 0;
    for (; n < effects_max && (got = effect_decode(&in, &e)) == EFFECT_OK; n++) {
        if (!is_valid_effect(s, &e, &entry->stamp)) break;
        if (!is_large && e.field.len == 0 && (e.flags & EFFECT_SYSTEM) == 0)
            store_prefetch_effect(s->store, &e);
    }
    store_finish_prefetch(s->store);
    end_validation(r);
    if (is_large) replica_budget_spend(s, n / CHECKS_PER_UNIT);
    if (n < effects_max && got != EFFECT_END) return VALIDATION_MALFORMED;
    if (n < effects_max &&
        (LIKELY(r->bulk_writes.len == 0) ||
         site_bulk_prepare(s, entry->stamp.dot, cursor_of(buf_bytes(&r->bulk_writes)))))
        return VALIDATION_OK;
    if (!is_large) return VALIDATION_UNFINISHED;
    r->validating_block = block_ref(entry->block);
    r->validating_payload = entry->payload.at;
    r->validated_until = in.at;
    return VALIDATION_UNFINISHED;
}

/* ---- applying one entry ---- */

bool site_is_applying_entry(const struct shard *s)
{
    return s->site->remote.unmerged.at != NULL;
}

bool site_has_partial_entry(const struct shard *s)
{
    return site_is_applying_entry(s) || s->steps.is_suspended;
}

/* Merges the next changes of the entry, and logs the entry after its last change. */
static void apply_entry_step(struct shard *s, const struct stamp *stamp, uint64_t units)
{
    struct site_remote *r = &s->site->remote;
    struct shard_reply_condition condition;

    replica_budget_spend(
        s, site_merge_remote_effects(s, stamp, &r->unmerged, r->writes_to_memtable, units));
    if (cursor_remaining(&r->unmerged) == 0) {
        r->unmerged.at = NULL;
        evaluation_end_entry(s, READ_ANY, &condition);
    } else if (s->notify.events != NULL) {
        /* All shards share the buffer of keyspace events, so empty the buffer. */
        notifications_queue_events(s, true);
    }
}

static void begin_remote_entry(struct shard *s, const struct causal_entry *e)
{
    struct site *site = s->site;
    struct site_remote *r = &site->remote;

    evaluation_begin_entry(s, s->wall);
    site->stamp = e->stamp;
    site->is_stamped = true;
    r->payload = e->payload;
    if (e->block == NULL) {
        buf_put(&s->next_entry.buf, e->payload.at, e->payload.len);
        r->payload = buf_bytes(&s->next_entry.buf);
    } else {
        s->next_entry.block = block_ref(e->block);
        s->next_entry.in_place = e->payload;
    }
    r->unmerged = entry_effects_cursor(r->payload, NULL);
    r->writes_to_memtable = !site->memtable_is_paused;
    if (r->writes_to_memtable) {
        store_commit(s->store, raft_last_index(s->raft));
        site->memtable_index = s->next_entry.index;
    }
    replica_budget_spend(s, ENTRY_UNITS);
    apply_entry_step(s, &e->stamp, replica_budget_step_units(s));
    if (!site_is_applying_entry(s)) return;
    causal_on_logged(site->causal, s->next_entry.index, &e->stamp);
    site->is_stamped = false;
    s->config.budget->n_split++;
    replica_budget_enqueue(s);
}

static void continue_remote_entry(struct shard *s, uint64_t units)
{
    struct site *site = s->site;
    struct stamp stamp;
    struct bytes meta;

    (void)entry_effects_cursor(site->remote.payload, &meta);
    const bool ok = stamp_decode(meta, &site->stamp_deltas, &stamp);
    check(ok);
    notifications_begin(s);
    apply_entry_step(s, &stamp, units);
    site->remote.has_finished_split_entry = !site_is_applying_entry(s);
}

void site_finish_entry(struct shard *s)
{
    steps_cancel(s);
    if (site_is_applying_entry(s)) continue_remote_entry(s, UINT64_MAX);
}

/* ---- the stream of entries ---- */

/* Returns whether the replica could start to apply a received entry, ignoring its time budget. It
 * cannot while a checkpoint or a large entry waits for the log, because the entry would then be
 * staged and later committed in one piece. */
static bool can_accept_entry(const struct shard *s)
{
    const struct site *site = s->site;

    return site_can_append(s) && replica_budget_has_space(s) &&
           !site->remote.has_finished_split_entry && !fetch_delays_entries(s) &&
           s->steps.staged_index.v <= s->applied.v &&
           !(site->memtable_is_paused && site_memtable_is_ahead_of_wal(s));
}

static bool decline_entry(struct shard *s)
{
    s->site->remote.has_declined_entry = true;
    replica_budget_enqueue(s);
    return false;
}

bool site_accept_remote_entry(void *ctx, const struct causal_entry *e)
{
    struct shard *s = ctx;
    struct site_remote *r = &s->site->remote;

    if (!can_accept_entry(s) || !replica_budget_allows_step(s)) return decline_entry(s);
    /* One entry is validated at a time. Otherwise the entries of two writers would take
     * turns, and each would restart the validation of the other. */
    if (r->validating_block != NULL) {
        if (r->validating_payload != e->payload.at) return decline_entry(s);
        r->was_redelivered = true;
    } else if (fetch_delays_remote_entry(s, e->payload)) {
        return decline_entry(s);
    }
    switch (validate_entry(s, e)) {
    case VALIDATION_OK: break;
    case VALIDATION_UNFINISHED: r->was_redelivered = true; return decline_entry(s);
    case VALIDATION_MALFORMED:
        s->site->malformed_sender.v = (uint32_t)(e->stamp.dot.writer >> 32);
        r->has_malformed = true;
        return false;
    }
    begin_remote_entry(s, e);
    return true;
}

static void run_queued_work(const void *arg)
{
    struct shard *s = *(struct shard *const *)arg;

    (void)site_apply_ttl_extensions(s);
    (void)site_run_queued_restores(s);
}

void site_remote_after_delivery(struct shard *s)
{
    struct site *site = s->site;

    /* The core never requests an entry that it has buffered, so a malformed entry must
     * not stay in the buffer. */
    if (site->remote.has_malformed) causal_discard_buffered(site->causal, (struct server_id){0});
    site->remote.has_malformed = false;
    (void)corruption_try(s, run_queued_work, &s);
}

bool site_remote_can_work(const struct shard *s)
{
    return site_is_applying_entry(s) || (s->site->remote.has_declined_entry && can_accept_entry(s));
}

void site_remote_apply_entries(struct shard *s)
{
    struct site_remote *r = &s->site->remote;

    while (site_remote_can_work(s) && replica_budget_allows_step(s)) {
        if (site_is_applying_entry(s)) {
            continue_remote_entry(s, replica_budget_step_units(s));
        } else {
            r->has_declined_entry = r->was_redelivered = false;
            causal_deliver_buffered(s->site->causal);
            /* The entry being validated was not delivered again, so the replication core has
             * discarded it. */
            if (!r->was_redelivered) end_validation(r);
        }
        site_remote_after_delivery(s);
    }
}

void site_remote_on_iteration(struct shard *s, struct shard_out *out)
{
    /* The requests that waited for a split entry can run now. */
    out->progressed = out->progressed || s->site->remote.has_finished_split_entry;
    s->site->remote.has_finished_split_entry = false;
}

void site_remote_free(struct shard *s)
{
    end_validation(&s->site->remote);
    if (!site_is_applying_entry(s)) return;
    block_unref(s->next_entry.block);
    s->next_entry.block = NULL;
}
