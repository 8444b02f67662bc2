/* SPDX-License-Identifier: Apache-2.0 */
/* Asks the server that made a MODE multi write whether the write is lost. See position_origin.h. */
#include "route/position_origin.h"

#include "route/outage.h"
#include "route/request/request_wait.h"
#include "shard/position.h"

enum { ASK_AFTER_MS = 100, ASK_AFTER_ROUND_TRIPS = 2 };

static struct client_position *find_position(const struct client_ctx *c, struct group_id group)
{
    for (uint32_t i = 0; i < c->n_positions; i++)
        if (c->positions[i].group.v == group.v) return &c->positions[i];
    return NULL;
}

static void on_origin_reply(struct server *s, struct request *r, const struct forward_reply *reply,
                            enum error_code error)
{
    struct client_ctx *c = r->ctx;
    struct client_position *p = find_position(c, r->group);

    c->position_check_request = NULL;
    if (p == NULL || p->seen.term.v != r->position.term.v ||
        p->seen.index.v != r->position.index.v ||
        !request_result_is_error(reply, error, ERROR_LOST))
        return;
    p->is_lost_at_origin = true;
    s->route->retry_at = s->now;
}

static void ask_origin(struct server *s, struct client_ctx *c, const struct client_position *p)
{
    struct request *r = request_new(s, FORWARD_POSITIONS, p->group, 2);

    forward_encode(&r->body, &(struct forward){.kind = FORWARD_POSITIONS, .resp_version = 2});
    r->position = p->seen;
    r->reads_only = true;
    r->read = READ_LINEARIZABLE;
    r->origin = FROM_SERVER;
    r->on_done = on_origin_reply;
    r->ctx = c;
    c->position_check_request = r;
    request_submit(s, r);
}

bool position_origin_reports_loss(struct server *s, const struct request *r)
{
    struct client_ctx *c = request_result_client(r);
    const struct meta_shard *shard = meta_shard(&s->meta, r->group);

    if (c == NULL || !c->has_session || shard == NULL ||
        meta_shard_has_capability(&s->meta, shard, CAPABILITY_SHARED_POSITIONS))
        return false;
    const struct client_position *p = find_position(c, r->group);
    if (p == NULL || p->is_lost_at_origin) return p != NULL;
    const struct server_id origin = position_origin_server(&p->seen);
    const uint64_t delay_ns = server_timeout_ns(s, ASK_AFTER_MS, ASK_AFTER_ROUND_TRIPS);
    if (c->position_check_request == NULL && s->now.ns >= r->created_at.ns + delay_ns &&
        origin.v != s->identity.server.v && meta_shard_has_member(shard, origin) &&
        outage_may_send_request(s, origin))
        ask_origin(s, c, p);
    return false;
}

struct server_id position_origin_target(const struct request *r)
{
    return r->on_done == on_origin_reply ? position_origin_server(&r->position)
                                         : (struct server_id){0};
}
