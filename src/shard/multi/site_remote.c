/* SPDX-License-Identifier: Apache-2.0 */
/* Applies the entries that a site receives from other sites, within the server's budget
 * (site_budget.h). A site is one server's replica of a MODE multi shard.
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
#include "shard/corruption.h"
#include "shard/fetch.h"
#include "shard/multi/site.h"

enum {
    CHECKS_PER_UNIT = 8, /* Validating this many changes costs one unit of work. */
    ENTRY_UNITS = 2,     /* The cost of logging an entry. */
};

/* ---- validation ---- */

enum verdict { VERDICT_SOUND = 1, VERDICT_MALFORMED, VERDICT_UNFINISHED };

static bool is_sound(struct shard *s, const struct effect *e, const struct stamp *stamp)
{
    if ((e->flags & EFFECT_SYSTEM) != 0) return true;
    if (UNLIKELY(site_is_mass(e))) {
        effect_encode(&s->site->remote.mass, e);
        return site_mass_takes(s, e, stamp);
    }
    const struct cell_write w = site_write_of(e, stamp);
    if (w.kind == 0) return false;
    return site_is_collection_key(e) ? site_collection_takes(e, w, s->site->lww)
                                     : write_is_valid(&w, s->site->lww);
}

static void end_validation(struct site_remote *r)
{
    block_unref(r->checked_block);
    r->checked_block = NULL;
}

/* Checks that every effect of the entry is well formed. This is done first, because the
 * entry must be applied completely or not at all (W3 in site.h). An entry in a block is
 * checked in steps. For any other entry, also prefetches the keys into the CPU cache.
 * The check stays unfinished until the entry's mass writes are prepared. */
static enum verdict validate(struct shard *s, const struct causal_entry *entry)
{
    struct site_remote *r = &s->site->remote;
    const bool is_large = entry->block != NULL;
    const uint64_t most = is_large ? site_budget_step(s) * CHECKS_PER_UNIT : UINT64_MAX;
    struct cursor in = entry_effects_cursor(entry->payload, NULL);
    enum effect_result got = EFFECT_OK;
    struct effect e;
    uint64_t n = 0;

    if (r->checked_block != NULL)
        in.at = r->checked_upto;
    else
        r->mass.len = 0;
    for (; n < most && (got = effect_decode(&in, &e)) == EFFECT_OK; n++) {
        if (!is_sound(s, &e, &entry->stamp)) break;
        if (!is_large && (e.flags & EFFECT_SYSTEM) == 0) store_prefetch_effect(s->store, &e);
    }
    store_finish_prefetch(s->store);
    end_validation(r);
    if (is_large) site_budget_spend(s, n / CHECKS_PER_UNIT);
    if (n < most && got != EFFECT_END) return VERDICT_MALFORMED;
    if (n < most && (LIKELY(r->mass.len == 0) ||
                     site_mass_prepare(s, entry->stamp.dot, cursor_of(buf_bytes(&r->mass)))))
        return VERDICT_SOUND;
    if (!is_large) return VERDICT_UNFINISHED;
    r->checked_block = block_ref(entry->block);
    r->checked = entry->payload.at;
    r->checked_upto = in.at;
    return VERDICT_UNFINISHED;
}

/* ---- applying one entry ---- */

bool site_is_applying(const struct shard *s)
{
    return s->site->remote.rest.at != NULL;
}

/* Merges the next changes of the entry, and logs the entry after its last change. */
static void apply_step(struct shard *s, const struct stamp *stamp, uint64_t units)
{
    struct site_remote *r = &s->site->remote;
    struct shard_reply_condition condition;

    site_budget_spend(s, site_join_remote(s, stamp, &r->rest, r->direct, units));
    if (cursor_remaining(&r->rest) == 0) {
        r->rest.at = NULL;
        evaluation_end(s, READ_ANY, &condition);
    } else if (s->events != NULL) {
        /* All shards share the buffer of keyspace events, so empty the buffer. */
        notifications_hold(s, true);
    }
}

static void begin_entry(struct shard *s, const struct causal_entry *e)
{
    struct site *site = s->site;
    struct site_remote *r = &site->remote;

    evaluation_begin(s, s->wall);
    site->stamp = e->stamp;
    site->stamped = true;
    r->payload = e->payload;
    if (e->block == NULL) {
        buf_put(&s->entry, e->payload.at, e->payload.len);
        r->payload = buf_bytes(&s->entry);
    } else {
        s->entry_block = block_ref(e->block);
        s->entry_lent = e->payload;
    }
    r->rest = entry_effects_cursor(r->payload, NULL);
    r->direct = !site->store_waits;
    if (r->direct) {
        store_commit(s->store, raft_last(s->raft));
        site->stored = s->next_index;
    }
    site_budget_spend(s, ENTRY_UNITS);
    apply_step(s, &e->stamp, site_budget_step(s));
    if (!site_is_applying(s)) return;
    causal_logged(site->causal, s->next_index, &e->stamp);
    site->stamped = false;
    s->config.budget->split++;
    site_budget_queue(s);
}

static void continue_entry(struct shard *s, uint64_t units)
{
    struct site *site = s->site;
    struct stamp stamp;
    struct bytes meta;

    (void)entry_effects_cursor(site->remote.payload, &meta);
    const bool ok = stamp_decode(meta, &site->grew, &stamp);
    check(ok);
    notifications_begin(s);
    apply_step(s, &stamp, units);
    site->remote.has_ended = !site_is_applying(s);
}

void site_finish_entry(struct shard *s)
{
    if (site_is_applying(s)) continue_entry(s, UINT64_MAX);
}

/* ---- the stream of entries ---- */

/* Returns whether the site could start an entry, given enough time. While a checkpoint
 * waits for the log, an entry would go to the store's overlay of uncommitted changes, and
 * would later be committed in one piece. */
static bool may_take(const struct shard *s)
{
    const struct site *site = s->site;

    return site_may_log(s) && site_budget_has_room(s) && !site->remote.has_ended &&
           !fetch_delays_entries(s) && !(site->store_waits && site_is_ahead(s));
}

static bool decline(struct shard *s)
{
    s->site->remote.declined = true;
    site_budget_queue(s);
    return false;
}

bool site_take(void *ctx, const struct causal_entry *e)
{
    struct shard *s = ctx;
    struct site_remote *r = &s->site->remote;

    if (!may_take(s) || !site_budget_allows(s)) return decline(s);
    /* One entry is validated at a time. Otherwise the entries of two writers would take
     * turns, and each would restart the validation of the other. */
    if (r->checked_block != NULL) {
        if (r->checked != e->payload.at) return decline(s);
        r->is_offered = true;
    } else if (fetch_delays_remote_entry(s, e->payload)) {
        return decline(s);
    }
    switch (validate(s, e)) {
    case VERDICT_SOUND: break;
    case VERDICT_UNFINISHED: r->is_offered = true; return decline(s);
    case VERDICT_MALFORMED:
        s->site->malformed.v = (uint32_t)(e->stamp.dot.writer >> 32);
        r->has_malformed = true;
        return false;
    }
    begin_entry(s, e);
    return true;
}

static void run_queued_work(const void *arg)
{
    struct shard *s = *(struct shard *const *)arg;

    site_extend_queued(s);
    (void)site_restore_queued(s);
}

void site_remote_delivered(struct shard *s)
{
    struct site *site = s->site;

    /* The core never requests an entry that it has buffered, so a malformed entry must
     * not stay in the buffer. */
    if (site->remote.has_malformed) causal_discard(site->causal, (struct server_id){0});
    site->remote.has_malformed = false;
    (void)corruption_site_try(s, run_queued_work, &s);
}

bool site_remote_can_work(const struct shard *s)
{
    return site_is_applying(s) || (s->site->remote.declined && may_take(s));
}

void site_remote_work(struct shard *s)
{
    struct site_remote *r = &s->site->remote;

    while (site_remote_can_work(s) && site_budget_allows(s)) {
        if (site_is_applying(s)) {
            continue_entry(s, site_budget_step(s));
        } else {
            r->declined = r->is_offered = false;
            causal_deliver(s->site->causal);
            /* The core has discarded the entry that was being validated. */
            if (!r->is_offered) end_validation(r);
        }
        site_remote_delivered(s);
    }
}

void site_remote_on_iteration(struct shard *s, struct shard_out *out)
{
    /* The requests that waited for a split entry can run now. */
    out->progressed = out->progressed || s->site->remote.has_ended;
    s->site->remote.has_ended = false;
}

void site_remote_free(struct shard *s)
{
    end_validation(&s->site->remote);
    buf_free(&s->site->remote.mass);
    if (!site_is_applying(s)) return;
    block_unref(s->entry_block);
    s->entry_block = NULL;
}
