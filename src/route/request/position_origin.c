/* SPDX-License-Identifier: Apache-2.0 */
/* Asks the server that made a MODE multi write whether the write is lost. See position_origin.h. */
#include "route/request/position_origin.h"

#include "peer/peer.h"
#include "replication/raft/raft.h"
#include "route/outage.h"
#include "route/request/request_wait.h"
#include "shard/replica/position.h"

enum { QUERY_DELAY_MS = 100, QUERY_DELAY_ROUND_TRIPS = 2 };

static void on_origin_reply(struct server *s, struct request *r, const struct forward_reply *reply,
                            enum error_code error)
{
    struct client_ctx *c = r->ctx;
    struct client_position *p = client_find_position(c, r->group);

    c->position_check_request = NULL;
    if (p == NULL || p->seen.term.v != r->position.term.v ||
        p->seen.index.v != r->position.index.v ||
        !request_result_is_error(reply, error, ERROR_LOST))
        return;
    p->is_lost_at_origin = true;
    s->route->retry_at = s->now;
}

static void query_origin(struct server *s, struct client_ctx *c, const struct client_position *p)
{
    struct request *r = request_new(
        s, p->group, &(struct forward){.kind = FORWARD_POSITIONS, .resp_version = 2});
    r->position = p->seen;
    r->reads_only = true;
    r->on_done = on_origin_reply;
    r->ctx = c;
    c->position_check_request = r;
    request_submit(s, r);
}

/* Returns whether this server has a meta leader, and has applied all of that leader's entries. */
static bool follows_meta_leader(const struct server *s)
{
    const struct group_state *meta = server_group_state_find(s, (struct group_id){META_GROUP});

    if (meta == NULL || meta->shard == NULL) return false;
    const struct raft_info info = shard_raft_status(meta->shard);
    return info.leader.v != 0 && info.applied.v >= info.leader_last.v &&
           raft_term_at(shard_raft(meta->shard), info.applied).v == info.term.v;
}

/* Returns whether the origin has left the shard, and no replica has its write. An origin that has
 * just joined looks the same in an outdated member list. A message from each replica after `since`
 * rules that out, because a replica reports its new list before it sends its data to the origin.
 * A corrupt log can make that replica forget the new list, so this server's own list must be
 * current too. */
static bool has_write_left_shard(const struct server *s, const struct meta_shard *shard,
                                 const struct shard_position *p, struct instant since)
{
    for (uint32_t i = 0; i < shard->n_voters; i++)
        if (shard->voters[i].v != s->identity.server.v &&
            peer_last_contact(s, shard->voters[i]).ns < since.ns)
            return false;
    return follows_meta_leader(s) &&
           site_has_write_left_shard(server_group_state_find(s, shard->group)->shard, p);
}

bool position_origin_is_lost(struct server *s, const struct request *r,
                             struct shard_position missing)
{
    struct client_ctx *c = request_result_client(r);
    const struct meta_shard *shard = meta_shard(&s->meta, r->group);

    if (shard == NULL || !meta_shard_has_capability(&s->meta, shard, CAPABILITY_MERGES_WRITES))
        return false;
    const struct client_position *p = c != NULL && c->has_session
                                          ? client_find_position(c, r->group)
                                          : NULL;
    if (p != NULL && p->is_lost_at_origin) return true;
    const struct server_id origin = position_origin_server(&missing);
    const struct instant due = {r->created_at.ns +
                                server_timeout_ns(s, QUERY_DELAY_MS, QUERY_DELAY_ROUND_TRIPS)};
    if (missing.index.v == 0 || s->now.ns < due.ns) return false;
    if (!meta_shard_has_member(shard, origin)) return has_write_left_shard(s, shard, &missing, due);
    if (p != NULL && c->position_check_request == NULL && origin.v != s->identity.server.v &&
        outage_may_send_request(s, origin))
        query_origin(s, c, p);
    return false;
}

struct server_id position_origin_target(const struct request *r)
{
    return r->on_done == on_origin_reply ? position_origin_server(&r->position)
                                         : (struct server_id){0};
}
