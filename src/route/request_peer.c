/* SPDX-License-Identifier: Apache-2.0 */
/* Handles requests that other servers forward to this server, and the replies to requests
 * that this server has forwarded. See request.h. */
#include "route/nearby.h"
#include "route/outage.h"
#include "route/reply_flow.h"
#include "route/request_internal.h"
#include "route/reroute.h"

/* Stores the body of a forwarded request that must wait. A large body stays in the
 * receive buffer. */
static void keep_received(struct request *r, const struct heard *heard, const struct forward *f)
{
    if (heard->block == NULL || r->body.len > 0 || f->kind == FORWARD_META) {
        request_keep_body(r, f);
        return;
    }
    r->shared = block_ref(heard->block);
    r->body.at = r->shared->bytes.at + (heard->body.at - r->shared->bytes.at);
    r->body.len = r->body.cap = heard->body.len;
}

static void take_forwarded(struct server *s, const struct heard *heard, struct forward *f)
{
    const struct group_id group = heard->group;
    struct group_state *gs = server_group_state(s, group);
    struct request *r = request_new(s, f->kind, group, f->resp_version);
    s->route->forwarded_at = s->now;
    r->origin = FROM_PEER;
    r->peer = heard->from;
    r->peer_id = f->id;
    r->database = f->database;
    r->term = f->term;
    if (f->kind == FORWARD_PREPARE) r->only = f->term;
    r->position = position_in(&f->position);
    r->writes = true;
    r->flow = f->flow;
    reply_flow_arrived(s, r);
    if (f->term.v == NEARBY_TERM) {
        if (nearby_received(s, gs, r, f)) return;
        f->term.v = 0;
    }
    if (!group_state_leads(gs)) {
        const struct term term = request_leader_term_here(gs);
        if (term.v == 0 || (f->term.v != 0 && f->term.v != term.v)) {
            request_refuse(s, gs, r, FORWARD_REFUSED);
            return;
        }
    } else {
        if (f->term.v != 0 && f->term.v != shard_term(gs->shard).v) {
            request_refuse(s, gs, r, FORWARD_REFUSED);
            return;
        }
        enum shard_refusal refusal = SHARD_BUSY;
        s->route->lent = heard->block;
        s->route->lent_at = 0;
        const bool taken = !request_queue_waits(s, r) && request_evaluate(s, gs, r, *f, &refusal);
        s->route->lent = NULL;
        if (taken) return;
        if (refusal == SHARD_NOT_LEADER) {
            request_refuse(s, gs, r, FORWARD_REFUSED);
            return;
        }
    }
    keep_received(r, heard, f);
    request_enter(s, r, REQUEST_WAITING);
    group_state_touch(s, gs);
}

bool request_forwarded(struct server *s, const struct heard *heard)
{
    struct forward f;

    if (!forward_decode(heard->body, &f)) return false;
    take_forwarded(s, heard, &f);
    return true;
}

/* Finishes a request with a peer's reply. A large reply for a client is not copied: it is
 * passed as a reference to the receive buffer `block`. Tasks and internal requests parse
 * the reply, so they always get it in reply->bytes. */
static void finish_with(struct server *s, struct request *r, const struct forward_reply *reply,
                        struct block *block)
{
    struct forward_reply out = *reply;

    if (block != NULL && r->origin == FROM_CLIENT && out.bytes.len >= BLOCK_BYTES_MIN) {
        out.external = (struct external_section){
            .block = block,
            .block_offset = (uint64_t)(out.bytes.at - block->bytes.at),
            .len = out.bytes.len,
        };
        out.bytes.len = 0;
    }
    request_finish(s, r, &out, ERROR_NONE);
}

/* Updates the presumed leader from the reply to `r`. */
static void learn_leader(struct server *s, struct group_state *gs, const struct request *r,
                         const struct forward_reply *reply)
{
    const struct server_id from = r->target;
    const bool takes = nearby_takes_hint(s, gs, from, reply);

    if (takes) {
        gs->route->hint = reply->leader;
        gs->route->hint_term = reply->term;
    }
    if (reply->status != FORWARD_REFUSED || r->nearby == NEARBY_SENT) return;
    if (!takes && gs->route->hint.v == from.v) gs->route->hint.v = 0;
    if (!takes || !request_hint_is_usable(s, gs)) request_try_next_replica(s, gs, from);
}

static void take_reply(struct server *s, struct server_id from, const struct forward_reply *reply,
                       struct block *block)
{
    struct request *r = hmap_find(&s->route->sent, reply->id);
    /* Ignore the reply if no request is waiting for it from this server, for example
     * because the request has timed out. */
    if (r == NULL || r->target.v != from.v) return;
    struct group_state *gs = server_group_state(s, r->group);
    if (reply->status == FORWARD_DONE || reply->status == FORWARD_REFUSED)
        learn_leader(s, gs, r, reply);
    if (reply->status != FORWARD_DONE && r->only.v != 0) {
        request_finish(s, r, NULL, ERROR_NOLEADER);
        return;
    }
    if (reply->status == FORWARD_DEFERRED) {
        reply_flow_deferred(s, r, reply);
        return;
    }
    if (reply->status == FORWARD_CLOSED) {
        reroute_returned(s, r);
        return;
    }
    if (reply->status == FORWARD_REFUSED) {
        if (request_queue_has_passed(r)) {
            request_finish(s, r, NULL, ERROR_NOLEADER);
            return;
        }
        request_leave(s, r);
        if (r->nearby == NEARBY_SENT) {
            nearby_refused(s, gs, r);
            return;
        }
        if (r->waits) request_restart_lock_wait(s, r);
        request_enter(s, r, REQUEST_WAITING);
        if (request_is_outdated(s, r) || !request_target_still_leads(s, gs, r))
            group_state_retry(s, gs);
        return;
    }
    /* A follower's reply does not show that the group has a leader. */
    if (r->term.v != NEARBY_TERM) {
        gs->route->tries = 0;
        gs->route->ask_at.ns = 0;
        outage_ends(s, gs);
    }
    if (r->kind == FORWARD_META && gs->shard != NULL &&
        shard_applied_index(gs->shard).v < reply->position.index.v) {
        /* The leader has changed the cluster metadata. Delay the reply until this
         * server's replica of the metadata has applied that change too. */
        request_leave(s, r);
        r->body.len = 0;
        buf_put(&r->body, reply->bytes.at, reply->bytes.len);
        r->index = reply->position.index;
        request_enter(s, r, REQUEST_APPLY);
        return;
    }
    reply_flow_replied(r, reply);
    finish_with(s, r, reply, block);
}

bool request_reply(struct server *s, const struct heard *heard)
{
    struct forward_reply reply;

    if (!forward_reply_decode(heard->body, &reply)) return false;
    take_reply(s, heard->from, &reply, heard->block);
    return true;
}
