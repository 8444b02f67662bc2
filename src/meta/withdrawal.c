/* SPDX-License-Identifier: Apache-2.0 */
/* Withdraws and readmits the servers of corrupt replicas. See withdrawal.h. */
#include "meta/withdrawal.h"

#include <string.h>

#include "meta/record.h"

/* Removes `id` from a list of `*n` servers, if present. */
static void remove_server_id(struct server_id *ids, uint8_t *n, struct server_id id)
{
    uint8_t n_remaining = 0;

    for (uint8_t i = 0; i < *n; i++)
        if (ids[i].v != id.v) ids[n_remaining++] = ids[i];
    *n = n_remaining;
}

/* Moves `id` from the withdrawn servers to the voters, which are sorted by id. */
static void add_voter_sorted(struct meta_shard *s, struct server_id id)
{
    uint8_t at = s->n_voters++;

    for (; at > 0 && s->voters[at - 1].v > id.v; at--)
        s->voters[at] = s->voters[at - 1];
    s->voters[at] = id;
    remove_server_id(s->withdrawn, &s->n_withdrawn, id);
}

/* In MODE paxos, `old` lists all members from before a change. */
static void save_voters_as_old(struct meta_shard *s)
{
    s->n_old = s->n_voters;
    memcpy(s->old, s->voters, sizeof s->old);
}

static bool put_next_shard_version(struct meta_shard *next, bool settled, struct meta_change *out)
{
    next->version++;
    next->settled = settled;
    record_put_shard(out->effects, next, false);
    return true;
}

bool meta_is_replica_withdrawn(const struct meta_shard *s, struct server_id id)
{
    for (uint8_t i = 0; i < s->n_withdrawn; i++)
        if (s->withdrawn[i].v == id.v) return true;
    return false;
}

/* Returns whether the shard's membership change in progress is a withdrawal. */
static bool is_withdrawal_in_progress(const struct meta_shard *s)
{
    return !s->settled && s->n_withdrawn > 0 && meta_shard_may_have_replica(s, s->withdrawn[0]);
}

struct server_id meta_withdrawal_partner(const struct meta *m, const struct meta_shard *s,
                                         struct server_id id)
{
    const struct server_id none = {0}, *ids = s->settled ? s->voters : s->old;

    if (!meta_shard_has_capability(m, s, CAPABILITY_JOINT_MEMBER_LISTS) ||
        is_withdrawal_in_progress(s))
        return none;
    if ((s->settled ? s->n_voters : s->n_old) != 2) return none;
    return ids[0].v == id.v ? ids[1] : ids[1].v == id.v ? ids[0] : none;
}

bool meta_server_will_have_data(const struct meta *m, const struct meta_shard *s,
                                struct server_id id)
{
    for (uint8_t i = 0; i < s->n_voters; i++)
        if (s->voters[i].v == id.v) return true;
    return meta_shard_has_member(s, id) &&
           !meta_shard_has_capability(m, s, CAPABILITY_JOINT_MEMBER_LISTS);
}

bool meta_is_shrinking_below_three(const struct meta *m, const struct meta_shard *s)
{
    if (s->settled || s->n_withdrawn > 0) return false;
    if (s->n_voters +
            (meta_shard_has_capability(m, s, CAPABILITY_JOINT_MEMBER_LISTS) ? 0 : s->n_learners) >
        2)
        return false;
    for (uint8_t i = 0; i < s->n_old; i++)
        if (!meta_server_will_have_data(m, s, s->old[i])) return true;
    return false;
}

/* Returns a copy of the shard record `s` with its membership change cancelled, so that the leaving
 * replicas are members again. That is safe in MODE paxos, because every quorum during the change
 * included a majority of the old members. */
static struct meta_shard with_change_cancelled(const struct meta *m, const struct meta_shard *s)
{
    struct meta_shard before = *s;

    if (meta_shard_has_capability(m, s, CAPABILITY_JOINT_MEMBER_LISTS))
        before.n_voters = before.n_learners = 0;
    for (uint8_t i = 0; i < s->n_old && before.n_voters < META_REPLICAS_MAX; i++)
        if (!meta_shard_has_member(&before, s->old[i])) add_voter_sorted(&before, s->old[i]);
    before.n_old = 0;
    before.settled = true;
    return before;
}

bool meta_withdraw_replica(const struct meta *m, struct group_id group, struct server_id id,
                           uint64_t version, bool bug_no_partner, struct meta_change *out)
{
    const struct meta_shard *current = meta_shard(m, group);

    if (current == NULL || current->version != version ||
        !meta_shard_has_capability(m, current, CAPABILITY_WITHDRAWAL))
        return false;
    if (!meta_shard_has_member(current, id) || current->n_withdrawn == META_WITHDRAWN_MAX)
        return false;
    /* Cancel the change only if server `id` will have data. A meta leader of an older release may
     * have listed MODE paxos learners, which have no data, as old members. */
    const bool cancels = meta_is_shrinking_below_three(m, current) &&
                         meta_server_will_have_data(m, current, id) &&
                         m->cluster.feature_level >= META_FEATURE_SURVIVORS;
    const struct meta_shard before = cancels ? with_change_cancelled(m, current) : *current;
    current = &before;
    const struct server_id partner = bug_no_partner ? (struct server_id){0}
                                                    : meta_withdrawal_partner(m, current, id);
    const bool is_changing = !current->settled || current->n_withdrawn > 0;
    if (partner.v == 0 && is_changing && !is_withdrawal_in_progress(current)) return false;
    struct meta_shard next = *current;
    if (partner.v != 0) {
        next.old[0] = partner;
        next.n_old = 1;
    } else if (!meta_shard_has_capability(m, current, CAPABILITY_JOINT_MEMBER_LISTS)) {
        next.old[next.n_old++] = id;
    } else if (current->settled) {
        save_voters_as_old(&next);
    }
    remove_server_id(next.voters, &next.n_voters, id);
    remove_server_id(next.learners, &next.n_learners, id);
    next.withdrawn[next.n_withdrawn++] = id;
    return next.n_voters > 0 && put_next_shard_version(&next, false, out);
}

void meta_exclude_replica(struct meta_shard *s, struct server_id id)
{
    remove_server_id(s->voters, &s->n_voters, id);
    s->withdrawn[s->n_withdrawn++] = id;
    s->settled = false;
}

bool meta_readmit_replica(const struct meta *m, struct group_id group, struct server_id id,
                          uint64_t version, struct meta_change *out)
{
    const struct meta_shard *current = meta_shard(m, group);

    if (current == NULL || current->version != version || !meta_is_replica_withdrawn(current, id))
        return false;
    const bool has_acceptors = meta_shard_has_capability(m, current, CAPABILITY_JOINT_MEMBER_LISTS);
    struct meta_shard next = *current;
    if (is_withdrawal_in_progress(current)) {
        while (next.n_withdrawn > 0)
            add_voter_sorted(&next, next.withdrawn[0]);
        next.n_old = 0;
        /* Every Paxos quorum during the change included a majority of the old members, so
         * the shard can return to those members immediately. */
        return put_next_shard_version(&next, has_acceptors, out);
    }
    if (!current->settled) return false;
    if (has_acceptors) save_voters_as_old(&next);
    add_voter_sorted(&next, id);
    return put_next_shard_version(&next, false, out);
}

bool meta_drop_lost_withdrawn(const struct meta *m, const struct meta_observer *observer,
                              struct meta_shard *s)
{
    for (uint8_t i = 0; s->settled && i < s->n_withdrawn; i++) {
        const struct server_id id = s->withdrawn[i];
        const struct meta_server *server = meta_server(m, id);
        /* An excluded replica is intact, so the planner must not add its server again. */
        if (server != NULL && s->import_token != 0 &&
            !meta_shard_has_capability(m, s, CAPABILITY_JOINT_MEMBER_LISTS))
            continue;
        if (server != NULL && server->state == SERVER_ACTIVE &&
            meta_health_of(observer, id) != HEALTH_LOST)
            continue;
        remove_server_id(s->withdrawn, &s->n_withdrawn, id);
        return true;
    }
    return false;
}
