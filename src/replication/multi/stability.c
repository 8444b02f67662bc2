/* SPDX-License-Identifier: Apache-2.0 */
/* Causal stability in MODE multi: decides when a replica (site) may remove tombstones and expired
 * data (M11 in tests/model/README.md). tests/model/multi/settled.py models the same protocol.
 *
 * A tombstone is needed for as long as an older or concurrent write can still arrive. A replica
 * rules that out in three steps:
 *
 *   1. The replica sets a "candidate", which records its clock X and version vector V.
 *   2. The replica waits until every peer has sent a STATUS message with a clock after X
 *      and a version vector that covers V. All later writes of that peer have timestamps
 *      after X and causally follow V. The replica then adds the peers' version vectors
 *      to the candidate.
 *   3. The replica waits until it has all entries in the candidate's vector on disk.
 *      These include every write that a peer made before its STATUS message.
 *
 * After step 3, no entry can arrive that is older than X or concurrent with V, so the candidate
 * becomes the stable point, c->stable. There is one candidate at a time, and only while a tombstone
 * or expired data is waiting for removal. */
#include "base/mutation.h"
#include "replication/multi/causal_state.h"

/* On a new replica, sets the version vector that the replica must reach to count as caught up (M14
 * in tests/model/README.md). The trigger is a STATUS message of a peer that has the same member
 * list and is not itself catching up. That peer may have lost its log, so the vector includes the
 * writes of all connected peers. The first STATUS message of each peer clears c->candidate, and the
 * vector is then computed again. */
static void set_catch_up_target(struct causal *c)
{
    struct causal_candidate *m = &c->candidate;

    if (m->is_set) return;
    m->is_set = true;
    m->vector.n = 0;
    version_vector_merge(&m->vector, &c->scratch);
    version_vector_merge(&m->vector, &c->scratch2);
    causal_join_peer_vectors(c, true, &m->vector);
    c->next_candidate_at.ns = c->now.ns + causal_status_interval_ns(c);
}

/* Returns true if this new replica must keep waiting for a connected peer's first STATUS message,
 * because the wait has not timed out. */
static bool awaits_first_status(struct causal *c)
{
    for (uint32_t i = 0; i < c->n_peers; i++)
        if (c->peers[i].is_connected && c->peers[i].incarnation == 0)
            return !causal_check_timer(c, c->next_candidate_at.ns);
    return false;
}

bool causal_finished_catch_up(struct causal *c)
{
    return !c->is_ready && c->candidate.is_set &&
           version_vector_covers(&c->durable_vector, &c->candidate.vector) &&
           !awaits_first_status(c);
}

/* Checks whether a peer's STATUS message reports a clock and version vector beyond c->candidate,
 * the next point up to which tombstones are to be removed. Other messages cannot be used for this
 * check, because they carry no clock and omit the entries that the peer has logged but not yet
 * synced. */
void causal_stability_on_status(struct causal *c, struct causal_peer *p, int64_t clock)
{
    const struct causal_candidate *m = &c->candidate;
    const struct causal_config *config = &c->config;

    /* Ignore the status of a peer with another member list when deciding whether
     * tombstones can be removed. That peer may still accept old writes from a removed
     * replica (M13 in tests/model/README.md). */
    if (p->members_version != c->members_version && !IS_MUTANT(config->mutant, sites_same_members))
        return;
    if (!c->is_ready)
        set_catch_up_target(c);
    else if (p->incarnation_sum == causal_incarnation_sum(c) &&
             (clock > m->clock || IS_MUTANT(config->mutant, sites_settled_clocks)) &&
             (version_vector_covers(&c->scratch, &m->vector) ||
              IS_MUTANT(config->mutant, sites_settled_there)))
        p->passed_candidate = true;
}

bool causal_stability_needs_status(const struct causal *c, const struct causal_peer *p)
{
    return c->is_ready ? c->candidate.is_set && !p->passed_candidate : !c->candidate.is_set;
}

static void set_candidate(struct causal *c, struct wall_time wall)
{
    struct causal_candidate *m = &c->candidate;

    m->is_set = true;
    m->is_confirmed = false;
    m->clock = causal_advance_clock(c, wall);
    /* Tombstones written up to this log index will become removable. The log has
     * replicated entries and entries that concern only this replica. `last` counts only
     * the first kind, but `durable` counts both. Include both, because each stored key
     * records the index of the last entry of either kind that changed the key, and that
     * index is compared with m->index. */
    m->index = c->durable.v > c->last.v ? c->durable : c->last;
    m->vector.n = 0;
    version_vector_merge(&m->vector, &c->vector);
    for (uint32_t i = 0; i < c->n_peers; i++)
        c->peers[i].passed_candidate = false;
}

/* Returns true if every peer has reported a clock and version vector beyond c->candidate, the
 * next point up to which tombstones are to be removed. In that case, also merges the
 * peers' version vectors into c->candidate, so that removal waits until the peers' earlier
 * writes have arrived here. This is step 2 at the top of the file. */
static bool try_confirm_candidate(struct causal *c)
{
    for (uint32_t i = 0; i < c->n_peers; i++)
        if (!c->peers[i].passed_candidate) return false;
    for (uint32_t i = 0; i < c->n_peers; i++) {
        version_vector_merge(&c->candidate.vector, &c->peers[i].vector);
        version_vector_merge(&c->candidate.vector, &c->peers[i].unsynced);
    }
    return true;
}

bool causal_advance_stable_point(struct causal *c, struct wall_time wall, bool has_tombstones)
{
    struct causal_candidate *m = &c->candidate;

    if (!c->is_ready) return false;
    if (!has_tombstones) {
        m->is_set = false;
        return false;
    }
    if (!m->is_set && !causal_check_timer(c, c->next_candidate_at.ns)) return false;
    if (!m->is_set) set_candidate(c, wall);
    m->is_confirmed = m->is_confirmed || try_confirm_candidate(c);
    if (!m->is_confirmed) return false;
    if (!version_vector_covers(&c->durable_vector, &m->vector) &&
        !IS_MUTANT(c->config.mutant, sites_settled_here))
        return false;
    c->stable = (struct stable_point){m->clock / 1000, m->index};
    m->is_set = false;
    c->next_candidate_at.ns = c->now.ns + causal_status_interval_ns(c);
    causal_check_timer(c, c->next_candidate_at.ns);
    return true;
}
