/* SPDX-License-Identifier: Apache-2.0 */
/* Parses leadership transfer requests and reports their result. See leader_transfer.h. */
#include "route/request/leader_transfer.h"

#include "replication/raft/raft.h"
#include "route/route.h"
#include "shard/shard.h"

bool leader_transfer_parse_target(const struct decoded_request *d, struct server_id *to)
{
    const struct bytes *args = d->parameters;

    if (d->n_parameters != 2 || !bytes_equal(args[0], BYTES_OF("LEAD")) || args[1].len != 4)
        return false;
    to->v = load_u32le(args[1].at);
    return true;
}

enum leader_transfer_state leader_transfer_check_progress(struct server *s,
                                                          const struct group_state *gs,
                                                          struct server_id to,
                                                          struct term start_term,
                                                          struct reply *reply)
{
    const struct raft_info info = shard_raft_status(gs->shard);
    const struct server_id self = s->identity.server;
    if (info.leader.v == self.v && info.term.v == start_term.v && to.v != self.v) {
        if (info.transferring) return LEADER_TRANSFER_PENDING;
        reply_errorf(reply,
                     "ERR leadership transfer of shard %u failed: the target server is "
                     "unreachable or did not catch up in time; '%s' is still the leader",
                     gs->group.v, meta_server_name(&s->meta, self));
        return LEADER_TRANSFER_ENDED;
    }
    if (info.leader.v == 0) return LEADER_TRANSFER_PENDING;
    if (to.v == 0 ? info.leader.v != self.v : info.leader.v == to.v)
        reply_int(reply, info.leader.v);
    else
        reply_errorf(reply,
                     "ERR leadership transfer of shard %u failed: server '%s' is now the "
                     "leader, which is not what was requested",
                     gs->group.v, meta_server_name(&s->meta, info.leader));
    return LEADER_TRANSFER_ENDED;
}
