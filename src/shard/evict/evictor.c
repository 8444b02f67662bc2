/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the evictor of a MODE multi shard. See evictor.h. */
#include "shard/evict/evictor.h"

#include "base/mutation.h"
#include "meta/meta.h"
#include "shard/evict/access.h"
#include "shard/evict/admit.h"
#include "shard/evict/evict.h"
#include "shard/rtt.h"
#include "shard/txn/hooks.h"

enum {
    PATIENCE_MS = 600,
    PATIENCE_ROUND_TRIPS = 2,
    RANK_MAX = 3, /* Limits the wait for a takeover in a shard with many replicas. */
};

static uint64_t patience_ns(const struct shard *s)
{
    return rtt_timeout_ns(PATIENCE_MS * NS_PER_MS, PATIENCE_ROUND_TRIPS, shard_rtt_ns(s));
}

static bool is_working_peer(const struct causal_peer_status *peer)
{
    return peer->is_connected && peer->has_same_members;
}

static bool is_leaving(const struct shard *s, struct server_id id)
{
    const struct meta_shard *record = shard_meta_record(s);

    return record != NULL && !meta_shard_has_member(record, id);
}

/* Returns the number of connected replicas with lower ids, and sets *lowest to the first. */
static uint32_t count_lower_peers(const struct shard *s, struct server_id *lowest)
{
    struct causal_peer_status peer;
    uint32_t n = 0;

    *lowest = s->config.self;
    for (uint32_t i = 0; causal_get_peer_status(s->mode->merge->status(s).causal, i, s->now, &peer);
         i++) {
        if (peer.id.v > s->config.self.v || is_leaving(s, peer.id)) continue;
        if (!is_working_peer(&peer) && !IS_MUTANT(s->config.mutant, evict_never_alone)) continue;
        if (peer.id.v < lowest->v) *lowest = peer.id;
        n++;
    }
    return IS_MUTANT(s->config.mutant, evict_everywhere) ? 0 : n;
}

static bool is_connected_to(const struct shard *s, struct server_id id)
{
    struct causal_peer_status peer;

    for (uint32_t i = 0; causal_get_peer_status(s->mode->merge->status(s).causal, i, s->now, &peer);
         i++)
        if (peer.id.v == id.v) return is_working_peer(&peer);
    return false;
}

/* Applies V4. Returns whether writes have waited for too long and the data is not shrinking. */
static bool update_starvation(struct shard *s, bool writes_wait)
{
    struct evictor_starvation *x = &s->evict.state->evictor.starvation;
    const uint64_t bytes = s->evict.state->size.bytes;

    if (!writes_wait || IS_MUTANT(s->config.mutant, evict_starves)) {
        *x = (struct evictor_starvation){0};
        return false;
    }
    if (s->now.ns >= x->sample_at.ns) {
        x->sample_at.ns = s->now.ns + patience_ns(s);
        x->older_bytes = x->newer_bytes;
        x->newer_bytes = bytes;
        x->n_samples++;
    }
    /* The newer sample may be so recent that no eviction could have arrived since. */
    x->is_starved |= x->n_samples > RANK_MAX && bytes >= x->older_bytes;
    return x->is_starved;
}

struct instant evictor_update(struct shard *s)
{
    struct evictor *v = &s->evict.state->evictor;
    const struct instant recent_until = {v->last_at.ns + patience_ns(s)};
    const bool is_recent = v->last_from.v != 0 && s->now.ns < recent_until.ns;
    const bool defers_indirectly = is_recent && v->was_indirect;
    const uint32_t rank = count_lower_peers(s, &v->expected) + defers_indirectly;
    const bool writes_wait = rank > 0 && admit_check_growth(s) == SHARD_EVICTING;

    if (is_recent && is_connected_to(s, v->last_from)) v->expected = v->last_from;
    if (!writes_wait)
        v->waiting_since.ns = 0;
    else if (v->waiting_since.ns == 0)
        v->waiting_since = s->now;
    const struct instant takeover_at = {v->waiting_since.ns +
                                        (rank < RANK_MAX ? rank : RANK_MAX) * patience_ns(s)};
    if (update_starvation(s, writes_wait) || (writes_wait && s->now.ns >= takeover_at.ns))
        v->has_taken_over = !IS_MUTANT(s->config.mutant, evict_never_alone);
    if (rank == 0) v->has_taken_over = false;

    const bool defers = (rank > 0 && !v->has_taken_over) || is_leaving(s, s->config.self);
    if (defers && !v->defers) orders_reset(s);
    if (!defers && v->defers) v->deferred_until = s->now;
    v->defers = defers;
    if (!defers) return (struct instant){0};
    struct instant wake = writes_wait && s->now.ns < takeover_at.ns ? takeover_at
                                                                    : (struct instant){0};
    if (defers_indirectly) wake = recent_until;
    const struct instant sample_at = v->starvation.sample_at;
    return s->now.ns < sample_at.ns && sample_at.ns < wake.ns ? sample_at : wake;
}

void shard_take_over_eviction(struct shard *s, struct instant now)
{
    struct eviction *ev = s->evict.state;

    if (ev == NULL || !ev->evictor.defers || is_leaving(s, s->config.self)) return;
    ev->evictor.has_taken_over = true;
    ev->evictor.defers = false;
    ev->evictor.deferred_until = now;
}

void evictor_on_remote_effect(struct shard *s, struct server_id from, const struct effect *e)
{
    if (s->evict.access_history != NULL && e->kind != EFFECT_REMOVE) access_record_effect(s, e);
    if (!effect_is_eviction(e) || from.v >= s->config.self.v) return;
    struct evictor *v = &s->evict.state->evictor;

    if (v->last_from.v != from.v || v->last_at.ns != s->now.ns)
        v->was_indirect = !is_connected_to(s, from);
    v->last_from = from;
    v->last_at = s->now;
    v->waiting_since.ns = 0;
    v->has_taken_over = false;
}

struct server_id shard_expected_evictor(const struct shard *s)
{
    const struct eviction *ev = s->evict.state;

    if (!mode_merges_writes(s)) return shard_leader(s);
    if (ev == NULL || is_leaving(s, s->config.self)) return (struct server_id){0};
    return ev->evictor.defers ? ev->evictor.expected : s->config.self;
}
