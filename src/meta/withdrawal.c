/* SPDX-License-Identifier: Apache-2.0 */
/* Withdraws and readmits the servers of corrupt replicas. See withdrawal.h. */
#include "meta/withdrawal.h"

#include <string.h>

#include "meta/record.h"

/* Removes `id` from a list of `*n` servers, if present. */
static void remove_id(struct server_id *ids, uint8_t *n, struct server_id id)
{
    uint8_t kept = 0;

    for (uint8_t i = 0; i < *n; i++)
        if (ids[i].v != id.v) ids[kept++] = ids[i];
    *n = kept;
}

/* Moves `id` from the withdrawn servers to the voters, which are sorted by id. */
static void make_voter(struct meta_shard *s, struct server_id id)
{
    uint8_t at = s->n_voters++;

    for (; at > 0 && s->voters[at - 1].v > id.v; at--)
        s->voters[at] = s->voters[at - 1];
    s->voters[at] = id;
    remove_id(s->withdrawn, &s->n_withdrawn, id);
}

/* In MODE paxos, `old` lists all members from before a change. */
static void remember_members(struct meta_shard *s)
{
    s->n_old = s->n_voters;
    memcpy(s->old, s->voters, sizeof s->old);
}

static bool put_next(struct meta_shard *next, bool settled, struct meta_change *out)
{
    next->version++;
    next->settled = settled;
    record_put_shard(out->effects, next, false);
    return true;
}

bool meta_is_withdrawn(const struct meta_shard *s, struct server_id id)
{
    for (uint8_t i = 0; i < s->n_withdrawn; i++)
        if (s->withdrawn[i].v == id.v) return true;
    return false;
}

/* Returns whether the shard's membership change in progress is a withdrawal. */
static bool are_leaving(const struct meta_shard *s)
{
    return !s->settled && s->n_withdrawn > 0 && meta_server_may_have(s, s->withdrawn[0]);
}

struct server_id meta_withdrawal_partner(const struct meta *m, const struct meta_shard *s,
                                         struct server_id id)
{
    const struct server_id none = {0}, *ids = s->settled ? s->voters : s->old;

    if (!meta_has_acceptors(m, s) || are_leaving(s)) return none;
    if ((s->settled ? s->n_voters : s->n_old) != 2) return none;
    return ids[0].v == id.v ? ids[1] : ids[1].v == id.v ? ids[0] : none;
}

bool meta_keeps_data(const struct meta *m, const struct meta_shard *s, struct server_id id)
{
    for (uint8_t i = 0; i < s->n_voters; i++)
        if (s->voters[i].v == id.v) return true;
    return meta_server_has(s, id) && !meta_has_acceptors(m, s);
}

bool meta_leaves_few(const struct meta *m, const struct meta_shard *s)
{
    if (s->settled || s->n_withdrawn > 0) return false;
    if (s->n_voters + (meta_has_acceptors(m, s) ? 0 : s->n_learners) > 2) return false;
    for (uint8_t i = 0; i < s->n_old; i++)
        if (!meta_keeps_data(m, s, s->old[i])) return true;
    return false;
}

/* Returns the record `s` with the leaving replicas as members again. Every Paxos quorum
 * during the change included a majority of the old members, so a MODE paxos shard can return
 * to exactly those members. */
static struct meta_shard with_change_cancelled(const struct meta *m, const struct meta_shard *s)
{
    struct meta_shard before = *s;

    if (meta_has_acceptors(m, s)) before.n_voters = before.n_learners = 0;
    for (uint8_t i = 0; i < s->n_old && before.n_voters < META_REPLICAS_MAX; i++)
        if (!meta_server_has(&before, s->old[i])) make_voter(&before, s->old[i]);
    before.n_old = 0;
    before.settled = true;
    return before;
}

bool meta_withdraw(const struct meta *m, struct group_id group, struct server_id id,
                   uint64_t version, bool bug_no_partner, struct meta_change *out)
{
    const struct meta_shard *now = meta_shard(m, group);

    if (now == NULL || now->version != version || !meta_has_sites(m, now)) return false;
    if (!meta_server_has(now, id) || now->n_withdrawn == META_WITHDRAWN_MAX) return false;
    /* An older meta leader may have listed MODE paxos learners, which have no data, as old
     * members. */
    const bool cancels = meta_leaves_few(m, now) && meta_keeps_data(m, now, id) &&
                         m->cluster.feature >= META_FEATURE_SURVIVORS;
    const struct meta_shard before = cancels ? with_change_cancelled(m, now) : *now;
    now = &before;
    const struct server_id partner = bug_no_partner ? (struct server_id){0}
                                                    : meta_withdrawal_partner(m, now, id);
    const bool is_changing = !now->settled || now->n_withdrawn > 0;
    if (partner.v == 0 && is_changing && !are_leaving(now)) return false;
    struct meta_shard next = *now;
    if (partner.v != 0) {
        next.old[0] = partner;
        next.n_old = 1;
    } else if (!meta_has_acceptors(m, now)) {
        next.old[next.n_old++] = id;
    } else if (now->settled) {
        remember_members(&next);
    }
    remove_id(next.voters, &next.n_voters, id);
    remove_id(next.learners, &next.n_learners, id);
    next.withdrawn[next.n_withdrawn++] = id;
    return next.n_voters > 0 && put_next(&next, false, out);
}

bool meta_readmit(const struct meta *m, struct group_id group, struct server_id id,
                  uint64_t version, struct meta_change *out)
{
    const struct meta_shard *now = meta_shard(m, group);

    if (now == NULL || now->version != version || !meta_is_withdrawn(now, id)) return false;
    const bool has_acceptors = meta_has_acceptors(m, now);
    struct meta_shard next = *now;
    if (are_leaving(now)) {
        while (next.n_withdrawn > 0)
            make_voter(&next, next.withdrawn[0]);
        next.n_old = 0;
        /* Every Paxos quorum during the change included a majority of the old members, so
         * the shard can return to those members immediately. */
        return put_next(&next, has_acceptors, out);
    }
    if (!now->settled) return false;
    if (has_acceptors) remember_members(&next);
    make_voter(&next, id);
    return put_next(&next, false, out);
}

bool withdrawal_drop_lost(const struct meta *m, const struct meta_judge *judge,
                          struct meta_shard *s)
{
    for (uint8_t i = 0; s->settled && i < s->n_withdrawn; i++) {
        const struct server_id id = s->withdrawn[i];
        const struct meta_server *server = meta_server(m, id);
        if (server != NULL && server->state == SERVER_ACTIVE &&
            (judge == NULL || judge->health(judge->ctx, id) != HEALTH_LOST))
            continue;
        remove_id(s->withdrawn, &s->n_withdrawn, id);
        return true;
    }
    return false;
}
