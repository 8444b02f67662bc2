/* SPDX-License-Identifier: Apache-2.0 */
/* The LEAD request asks a shard's leader to transfer leadership. The arguments are "LEAD"
 * and the target server's id (4 bytes, little-endian), where 0 selects the most
 * up-to-date voter. The reply is the id of the new leader, or an error. */
#include "replication/raft/raft.h"
#include "route/request/request_internal.h"

void leader_transfer_finish_if_ended(struct server *s, const struct group_state *gs,
                                     struct request *r)
{
    const struct raft_info info = shard_raft_status(gs->shard);
    const struct server_id self = s->identity.server, to = r->destination.server;
    const bool still_leads = info.leader.v == self.v && info.term.v == r->destination.term.v &&
                             to.v != self.v;
    struct buf bytes = buf_new(s->mem);
    struct reply reply = {&bytes, 2};

    if (still_leads ? info.transferring : info.leader.v == 0) return;
    if (still_leads)
        reply_errorf(&reply,
                     "ERR leadership transfer of shard %u failed: the target server is "
                     "unreachable or did not catch up in time; '%s' is still the leader",
                     gs->group.v, meta_server_name(&s->meta, self));
    else if (to.v == 0 ? info.leader.v != self.v : info.leader.v == to.v)
        reply_int(&reply, info.leader.v);
    else
        reply_errorf(&reply,
                     "ERR leadership transfer of shard %u failed: server '%s' is now the "
                     "leader, which is not what was requested",
                     gs->group.v, meta_server_name(&s->meta, info.leader));
    request_finish_with_bytes(s, r, buf_bytes(&bytes));
    buf_free(&bytes);
}

enum shard_refusal evaluate_leader_transfer(struct server *s, struct group_state *gs,
                                            struct request *r)
{
    if (!shard_is_ready_leader(gs->shard)) return SHARD_NOT_LEADER;
    const struct decoded_request *d = request_decode(r);
    const struct bytes *args = d->parameters;
    if (d->n_parameters != 2 || !bytes_equal(args[0], BYTES_OF("LEAD")) || args[1].len != 4)
        return SHARD_NOT_LEADER;

    const struct server_id to = {load_u32le(args[1].at)};
    if (to.v != s->identity.server.v) shard_transfer_leadership(gs->shard, to, s->now);
    group_state_mark_dirty(s, gs);
    r->destination.server = to;
    r->destination.term = shard_term(gs->shard);
    request_enter_state(s, r, REQUEST_AWAITING_REPLICA);
    leader_transfer_finish_if_ended(s, gs, r);
    return SHARD_ACCEPTED;
}
