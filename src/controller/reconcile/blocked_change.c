/* SPDX-License-Identifier: Apache-2.0 */
/* Postpones and resumes a membership change. See blocked_change.h. */
#include "controller/reconcile/blocked_change.h"

#include "controller/reconcile/integrity.h"
#include "meta/postponement.h"
#include "replication/multi/causal.h"
#include "shard/replica/corruption.h"

enum { BLOCKED_MS = 1000, REPEAT_MS = 200 };

/* Returns whether the local replica has kept refusing to send its data, because of a corrupt
 * record, for BLOCKED_MS during the current membership change. */
static bool keeps_refusing_transfers(const struct server *s, const struct group_state *gs,
                                     const struct meta_shard *record)
{
    struct refused_transfers *refused = &gs->controller->integrity->refused;
    const uint64_t count = shard_count_refused_transfers(gs->shard);

    if (refused->version != record->version)
        *refused = (struct refused_transfers){.version = record->version, .count = count};
    if (refused->count != count) {
        refused->count = count;
        refused->last_at = s->now;
        if (refused->first_at.ns == 0) refused->first_at = s->now;
    }
    return refused->last_at.ns >= refused->first_at.ns + BLOCKED_MS * NS_PER_MS;
}

/* Returns whether the other MODE multi replicas are all new, and cannot catch up from the log. */
static bool are_other_replicas_empty(const struct server *s, const struct group_state *gs,
                                     const struct meta_shard *record)
{
    struct causal_peer_status site;

    /* A replica that is recovering from a corrupt log is not ready, just like a new replica, but
     * may already have writes. */
    for (uint32_t i = 0; shard_get_site_status(gs->shard, i, s->now, s->wall, &site); i++)
        if (site.n_to_receive > 0) return false;
    for (uint8_t i = 0; i < record->n_voters; i++)
        if (record->voters[i].v != s->identity.server.v &&
            integrity_peer_replica_state(s, gs, record->voters[i]) != INTEGRITY_ABSENT)
            return false;
    return shard_is_stranded(gs->shard);
}

static bool is_change_blocked(const struct server *s, const struct group_state *gs,
                              const struct meta_shard *record)
{
    return gs->controller->integrity != NULL && shard_is_corrupt(gs->shard) &&
           meta_can_postpone_change(&s->meta, record, s->identity.server) &&
           keeps_refusing_transfers(s, gs, record) &&
           (shard_has_capability(gs->shard, CAPABILITY_JOINT_MEMBER_LISTS) ||
            are_other_replicas_empty(s, gs, record));
}

/* Asks the meta leader to postpone or resume the change. Returns whether that was sent. */
static bool send_postponement_command(struct server *s, struct group_state *gs,
                                      const struct meta_shard *record, enum meta_command_kind kind)
{
    struct integrity_tracker *integrity = integrity_get_tracker(s, gs);
    const struct meta_command command = {.kind = kind,
                                         .group = record->group,
                                         .server = s->identity.server,
                                         .version = record->version};

    if (s->now.ns < integrity->postponement_at.ns || !controller_send_meta_command(s, &command))
        return false;
    integrity->postponement_at.ns = s->now.ns + REPEAT_MS * NS_PER_MS;
    return true;
}

void blocked_change_step(struct server *s, struct group_state *gs, const struct meta_shard *record)
{
    const bool is_postponed = record->is_postponed &&
                              meta_shard_has_member(record, s->identity.server);

    if (is_postponed) group_state_mark_active(s, gs);
    if (gs->shard == NULL || gs->controller->retire_phase != RETIRE_NONE ||
        s->phase != PHASE_RUNNING)
        return;
    if (is_postponed && integrity_local_state(s, gs) == INTEGRITY_HEALTHY)
        (void)send_postponement_command(s, gs, record, META_COMMAND_RESUME);
    if (!is_change_blocked(s, gs, record) ||
        !send_postponement_command(s, gs, record, META_COMMAND_POSTPONE))
        return;
    /* Start a scrub, so that the server log lists all corrupt keys for the operator. */
    if (!shard_is_scrubbing(gs->shard)) shard_scrub_start(gs->shard);
    group_state_mark_dirty(s, gs);
}
