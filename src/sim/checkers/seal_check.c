/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the rules of seal_check.h. */
#include "sim/checkers/seal_check.h"

#include "meta/reshard.h"
#include "meta/reshard_change.h"
#include "shard/multi/site.h"
#include "shard/paxos/acceptor.h"
#include "shard/reshard/leaderless_seal.h"
#include "shard/reshard/reshard.h"
#include "shard/reshard/source_state.h"
#include "sim/exemption.h"

/* The voters of a shard. A replica that is down or starting is unknown, and breaks no rule. */
struct voter_replicas {
    struct shard *known[PLAN_MACHINES_MAX];
    uint32_t n_known, n_voters;
};

static struct voter_replicas find_replicas(struct world *w, const struct meta_shard *record)
{
    struct voter_replicas all = {.n_voters = record->n_voters};

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        struct shard *s = machine_find_replica(&w->machines[i], record->group);
        if (s != NULL && shard_is_ready_leader(s) &&
            server_ids_contain(record->voters, record->n_voters, s->config.self))
            all.known[all.n_known++] = s;
    }
    return all;
}

/* Adds the empty entries after the replica's seal to `sent`, if they continue that vector. SESSION
 * TOKEN logs such entries also in a sealed replica. */
static void add_empty_entries(struct world *w, struct shard *s, struct version_vector *sent)
{
    struct version_vector deps = version_vector_new(&w->mem);
    struct shard_seal seal;
    struct raft_entry e;
    struct stamp stamp;
    struct bytes meta;

    if (s->site->is_switching_store || !shard_reshard_find_seal(s, &seal)) return;
    for (struct log_index i = seal.index; i.v <= raft_last_index(s->raft).v; i.v++) {
        if (!raft_entry_at(s->raft, i, &e) || e.kind != RAFT_COMMAND) continue;
        const struct cursor effects = entry_effects_cursor(e.payload, &meta);
        if (cursor_remaining(&effects) == 0 && stamp_decode(meta, &deps, &stamp) &&
            version_vector_is_next(sent, stamp.dot))
            version_vector_advance(sent, stamp.dot);
    }
    version_vector_free(&deps);
}

static void check_sites(struct world *w, const struct voter_replicas *all, struct shard *sender)
{
    struct version_vector sent = version_vector_copy(&w->mem,
                                                     causal_logged_vector(sender->site->causal));
    struct shard_seal seal;

    for (uint32_t i = 0; i < all->n_known; i++)
        add_empty_entries(w, all->known[i], &sent);
    for (uint32_t i = 0; i < all->n_known; i++) {
        struct shard *s = all->known[i];
        if (s->site->is_switching_store || site_has_partial_entry(s)) continue;
        if (!shard_reshard_find_seal(s, &seal))
            world_fail(w, "group %u may send END, but server %u has no seal (SL1)",
                       shard_group(s).v, s->config.self.v);
        if (seal.prefix.len == 0 &&
            !version_vector_covers(&sent, causal_logged_vector(s->site->causal)))
            world_fail(w, "group %u may send END, but lacks a write of server %u (SL1)",
                       shard_group(s).v, s->config.self.v);
    }
    version_vector_free(&sent);
}

static void check_acceptors(struct world *w, const struct voter_replicas *all,
                            const struct shard *sender, const struct meta_shard *record)
{
    uint32_t n_unfenced = 0;

    for (uint32_t i = 0; i < all->n_known; i++) {
        const struct acceptor *a = all->known[i]->acceptor;
        n_unfenced += a->seal.has_loaded_fence && !paxos_is_fenced(a->core);
    }
    if (2 * n_unfenced >= all->n_voters)
        world_fail(w, "group %u may send END, but %u of %u acceptors have no fence (SL2)",
                   record->group.v, n_unfenced, all->n_voters);
    w->report.marks[MARK_majority_seals] += n_unfenced > 0 || all->n_known < all->n_voters;
    for (uint32_t slot = record->slot_first; slot <= record->slot_last; slot++) {
        const struct ballot sent = paxos_accepted_ballot(sender->acceptor->core, slot);
        uint32_t n_ahead = 0;
        for (uint32_t i = 0; i < all->n_known; i++)
            n_ahead += ballot_compare(paxos_durable_ballot(all->known[i]->acceptor->core, slot),
                                      sent) > 0;
        if (2 * n_ahead > all->n_voters)
            world_fail(w, "group %u may send END, but lacks a write in hash slot %u (SL2)",
                       record->group.v, slot);
    }
}

static void check_seal(struct world *w, uint64_t round, struct shard *s, uint64_t *checked_round)
{
    const struct leaderless_seal_status status = leaderless_seal_status(s);

    if (status.end_after.v == 0 || round != status.round || *checked_round == round) return;
    /* The meta leader abandons such a round. Rule RS1 would notice a cutover. */
    if (EXEMPT(seal_of_abandoned_round, meta_reshard_have_sources_changed(s->config.meta))) return;
    *checked_round = status.round;
    const struct meta_shard *record = meta_shard(s->config.meta, shard_group(s));
    const struct voter_replicas all = find_replicas(w, record);
    w->report.marks[MARK_leaderless_seals]++;
    if (s->site != NULL)
        check_sites(w, &all, s);
    else
        check_acceptors(w, &all, s, record);
}

/* ---- the destinations ---- */

/* Counts the replicas that have END and that a move will remove. Such a replica stays until the
 * new replicas have its writes. */
static uint32_t count_leaving_with_end(struct world *w, const struct meta_shard *record,
                                       const struct stream_record *end)
{
    uint32_t n = 0;

    for (uint32_t i = 0; !record->settled && i < w->plan->machines; i++) {
        struct shard *s = machine_find_replica(&w->machines[i], record->group);
        n += s != NULL && shard_is_ready_leader(s) &&
             server_ids_contain(record->old, record->n_old, s->config.self) &&
             !server_ids_contain(record->voters, record->n_voters, s->config.self) &&
             shard_reshard_last_end_round(s, end->source) >= end->round;
    }
    return n;
}

static void check_end_at_sites(struct world *w, const struct voter_replicas *all,
                               const struct meta_shard *record, const struct stream_record *end)
{
    uint32_t n_lacking = 0;

    for (uint32_t i = 0; i < all->n_known; i++)
        n_lacking += shard_reshard_last_end_round(all->known[i], end->source) < end->round;
    if (n_lacking > 0 && all->n_voters - n_lacking + count_leaving_with_end(w, record, end) < 2)
        world_fail(w, "group %u has confirmed END, but %u of %u replicas lack it (SL3)",
                   shard_group(all->known[0]).v, n_lacking, all->n_voters);
}

/* Returns whether a replica has a request id in the hash slot. */
static bool has_request_id(const struct voter_replicas *all, uint32_t slot)
{
    struct key_position at;
    struct bytes key;
    struct item item;

    for (uint32_t i = 0; i < all->n_known; i++) {
        struct key_position from = system_kind_start(SYSTEM_PAXOS_DEDUP);
        for (uint32_t skip = 0;
             store_next_key(shard_store(all->known[i]), from, skip, &at, &key, &item) &&
             key.at[0] == SYSTEM_PAXOS_DEDUP;
             from = at) {
            if (acceptor_slot_of_system_key(key) == slot) return true;
            skip = at.v == from.v ? skip + 1 : 1;
        }
    }
    return false;
}

/* Checks the hash slots of `source`, because other sources may still be writing to the rest. That
 * excludes the destination's first slot, which has the stream records of all sources. */
static void check_copy_at_acceptors(struct world *w, const struct voter_replicas *all,
                                    const struct meta_shard *source,
                                    const struct meta_shard *destination)
{
    for (uint32_t slot = source->slot_first; slot <= source->slot_last; slot++) {
        if (EXEMPT(first_slot_of_destination, slot == destination->slot_first)) continue;
        struct ballot newest = {0};
        uint32_t n_behind = 0;
        for (uint32_t i = 0; i < all->n_known; i++) {
            const struct ballot b = paxos_accepted_ballot(all->known[i]->acceptor->core, slot);
            if (ballot_compare(b, newest) > 0) newest = b;
        }
        for (uint32_t i = 0; i < all->n_known; i++)
            n_behind += ballot_compare(paxos_durable_ballot(all->known[i]->acceptor->core, slot),
                                       newest) < 0;
        if (2 * n_behind >= all->n_voters &&
            !EXEMPT(slot_with_request_id, source->slot_last - source->slot_first + 1 < SLOTS &&
                                              has_request_id(all, slot)))
            world_fail(w, "group %u has confirmed END, but no majority has hash slot %u (SL3)",
                       shard_group(all->known[0]).v, slot);
    }
}

static void check_end(struct world *w, uint64_t round, struct shard *s, uint64_t *checked_round)
{
    const struct reshard_source *src = s->reshard.source;
    const struct meta *meta = s->config.meta;

    if (src == NULL || src->n_streams == 0 || src->streams[0].record.round != round ||
        !src->has_sent_end || src->totals.queued_bytes > 0 || *checked_round == round)
        return;
    *checked_round = round;
    for (const struct reshard_stream *x = src->streams; x < src->streams + src->n_streams; x++) {
        const struct meta_shard *record = meta_shard(meta, x->destination);
        if (record == NULL) continue;
        const struct voter_replicas all = find_replicas(w, record);
        if (all.n_known > 0 && all.known[0]->site != NULL)
            check_end_at_sites(w, &all, record, &x->record);
        if (all.n_known > 0 && all.known[0]->acceptor != NULL)
            check_copy_at_acceptors(w, &all, meta_shard(meta, shard_group(s)), record);
    }
}

void seal_check_replica(struct world *w, const struct meta_reshard *newest, struct shard *s,
                        struct checked_rounds *checked)
{
    if (newest->phase != RESHARD_SEALING) return;
    check_seal(w, newest->round, s, &checked->seal);
    check_end(w, newest->round, s, &checked->end);
}

void seal_check_rollbacks(struct world *w)
{
    if (w->plan->reshard.forbids_rollbacks && w->rollback_lines.len > 0)
        world_fail(w, "a server has saved writes in rollback/ that are not lost (SL4)");
}
