/* SPDX-License-Identifier: Apache-2.0 */
/* Passes a new member list to a MODE paxos replica at a moment when no write is pending.
 *
 * A replica that has the new list refuses the writes that were proposed under the old one, and
 * their clients would get TRYAGAIN or UNCERTAIN. So each replica first pauses: it starts no
 * write, finishes its pending ones, and asks the other members whether they have done so too.
 * It then takes the new list. Safety does not depend on the pause, which has a time limit.
 *
 *    MESSAGE_PAUSED body: u64 version of the member list (epoch); u8 1 if the sender wants a
 *                         reply. The sender has no pending write under an older list. */
#include "base/mutation.h"
#include "controller/controller.h"
#include "route/outage.h"
#include "shard/evict/limit.h"

enum { PAUSE_MS_MAX = 1000, PAUSE_ROUND_TRIPS = 6, REPEAT_MS = 100 };

static uint32_t count_old_voters(const struct meta_shard *record)
{
    return record->settled ? 0 : record->n_old;
}

static void send_paused(struct server *s, struct server_id to, struct group_id group,
                        uint64_t epoch, bool wants_reply)
{
    struct buf *body = peer_message_begin(s, to, group, MESSAGE_PAUSED);

    if (body == NULL) return;
    buf_put_u64(body, epoch);
    buf_put_u8(body, wants_reply);
    peer_message_end(s, to);
}

/* Returns the i-th server of the record's voters, followed by its former voters. */
static struct server_id member_at(const struct meta_shard *record, uint32_t i)
{
    return i < record->n_voters ? record->voters[i] : record->old[i - record->n_voters];
}

/* Returns whether all reachable members have paused their writes. Also sends them MESSAGE_PAUSED at
 * regular intervals. */
static bool have_members_paused(struct server *s, struct group_state *gs,
                                const struct meta_shard *record)
{
    struct paxos_change *change = &gs->controller->paxos_change;
    const bool must_send = s->now.ns >= change->resend_at.ns;
    bool all = true;

    if (must_send) change->resend_at.ns = s->now.ns + REPEAT_MS * NS_PER_MS;
    for (uint32_t i = 0; i < record->n_voters + count_old_voters(record); i++) {
        const struct server_id id = member_at(record, i);
        if (!outage_may_send_request(s, id)) continue;
        /* Send even to a member that has already paused, because that member is still waiting for
         * this replica's message. */
        if (must_send) send_paused(s, id, gs->group, change->epoch, true);
        all = all && (change->paused_members & 1u << i) != 0;
    }
    return all;
}

static void install_member_list(struct server *s, struct group_state *gs,
                                const struct meta_shard *record)
{
    gs->controller->paxos_change = (struct paxos_change){0};
    /* The new epoch must not be used with the old value of MIRROR. */
    shard_load_evict_options(gs->shard);
    shard_set_paxos_members(gs->shard, meta_shard_member_list_version(record), record->voters,
                            record->n_voters, record->old, count_old_voters(record));
    peers_report_connected_to_shard(s, gs->shard);
    group_state_schedule_retry(s, gs);
}

void paxos_change_apply_members(struct server *s, struct group_state *gs,
                                const struct meta_shard *record)
{
    struct paxos_change *change = &gs->controller->paxos_change;

    if (s->meta.cluster.feature_level < META_FEATURE_DEPARTURE ||
        IS_MUTANT(s->config.mutant, paxos_change_unpaused) ||
        !shard_pause_writes(gs->shard, meta_shard_member_list_version(record),
                            count_old_voters(record) > 0)) {
        install_member_list(s, gs, record);
        return;
    }
    if (change->epoch != meta_shard_member_list_version(record))
        *change = (struct paxos_change){
            .epoch = meta_shard_member_list_version(record),
            .deadline = {s->now.ns + server_timeout_ns(s, PAUSE_MS_MAX, PAUSE_ROUND_TRIPS)}};
    if (s->now.ns >= change->deadline.ns ||
        (!shard_has_pending_writes(gs->shard) && have_members_paused(s, gs, record)))
        install_member_list(s, gs, record);
    else
        group_state_mark_active(s, gs);
}

void paxos_change_continue_pause(struct server *s, struct group_state *gs)
{
    if (LIKELY(gs->controller->paxos_change.epoch == 0)) return;
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    if (record != NULL && gs->shard != NULL && gs->controller->retire_phase == RETIRE_NONE)
        paxos_change_apply_members(s, gs, record);
    else
        gs->controller->paxos_change = (struct paxos_change){0};
}

bool paxos_change_handle_paused(struct server *s, const struct peer_message *message)
{
    const struct meta_shard *record = meta_shard(&s->meta, message->group);
    struct group_state *gs = server_group_state_find(s, message->group);
    struct cursor in = cursor_of(message->body);
    uint64_t epoch;
    uint8_t wants_reply;

    if (!get_u64(&in, &epoch) || !get_u8(&in, &wants_reply)) return false;
    if (record == NULL || meta_shard_member_list_version(record) < epoch) return true;
    if (gs != NULL && gs->shard != NULL &&
        shard_has_capability(gs->shard, CAPABILITY_JOINT_MEMBER_LISTS)) {
        struct paxos_change *change = &gs->controller->paxos_change;
        if (gs->controller->retire_phase == RETIRE_NONE) paxos_change_apply_members(s, gs, record);
        for (uint32_t i = 0; i < record->n_voters + count_old_voters(record); i++)
            if (change->epoch == epoch && member_at(record, i).v == message->from.v)
                change->paused_members |= 1u << i;
        paxos_change_continue_pause(s, gs);
        if (change->epoch != 0 && shard_has_pending_writes(gs->shard)) return true;
    }
    if (wants_reply != 0) send_paused(s, message->from, message->group, epoch, false);
    return true;
}
