/* SPDX-License-Identifier: Apache-2.0 */
/* Handles requests that other servers forward to this server, and the replies to requests
 * that this server has forwarded. See request.h. */
#include "route/outage.h"
#include "route/request/forward_measure.h"
#include "route/request/nearby.h"
#include "route/request/reply_flow.h"
#include "route/request/request_internal.h"
#include "route/request/reroute.h"
#include "shard/replica/relog.h"

static void handle_forwarded_request(struct server *s, const struct peer_message *message,
                                     struct request *r, struct forward *f)
{
    struct group_state *gs = server_group_state_ensure(s, r->group);
    s->route->last_peer_request_at = s->now;
    r->origin = FROM_PEER;
    r->sender.server = message->from;
    r->sender.request_id = f->id;
    r->database = f->database;
    r->destination.term = f->term;
    if (f->kind == FORWARD_PREPARE) r->required_term = f->term;
    r->position = position_from_wire(&f->position);
    r->writes = true;
    r->reply_flow.forward = f->flow;
    reply_flow_on_peer_request(s, r);
    if (UNLIKELY(gs->shard != NULL && shard_awaits_loss_acceptance(gs->shard))) {
        request_finish(s, r, NULL, ERROR_CORRUPT_LOG);
        return;
    }
    if (f->term.v == NEARBY_TERM) {
        if (nearby_handle_request(s, gs, r)) return;
        f->term.v = 0;
    }
    const bool is_leader = group_state_is_leader(gs);
    const struct term term = is_leader ? shard_term(gs->shard) : request_local_leader_term(gs);
    enum shard_refusal refusal = SHARD_BUSY;
    if ((!is_leader && term.v == 0) || (f->term.v != 0 && f->term.v != term.v)) {
        refusal = SHARD_NOT_LEADER;
    } else if (is_leader && !request_queue_peer_must_wait(s, r) && request_prepare(s, r)) {
        s->route->borrowed_block = message->block;
        s->route->borrowed_offset = 0;
        const bool is_accepted = request_evaluate(s, gs, r, &refusal);
        s->route->borrowed_block = NULL;
        if (is_accepted) return;
    }
    if (refusal == SHARD_NOT_LEADER) {
        request_refuse_to_peer(s, gs, r, FORWARD_REFUSED);
        return;
    }
    request_enter_state(s, r, REQUEST_WAITING);
    group_state_mark_dirty(s, gs);
}

bool request_on_forwarded(struct server *s, const struct peer_message *message)
{
    struct forward f;

    if (!forward_decode_header(message->body, &f)) return false;
    struct request *r = request_alloc(s, f.kind, message->group, f.resp_version);
    if (!request_borrow_body(s, r, message, &f)) {
        request_free(s, r);
        return false;
    }
    handle_forwarded_request(s, message, r, &f);
    return true;
}

/* Finishes a request with a peer's reply. A large reply for a client is not copied: it is
 * passed as a reference to the receive buffer `block`. Tasks and internal requests parse
 * the reply, so they always get it in reply->bytes. */
static inline void finish_with_peer_reply(struct server *s, struct request *r,
                                          const struct forward_reply *reply, struct block *block)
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

static NOT_INLINED void finish_and_measure(struct server *s, struct request *r,
                                           const struct forward_reply *reply, struct block *block)
{
    struct hotkeys_batch batch = forward_measure_begin(s, r, reply->bytes);
    const uint64_t start_ns = hotkeys_now_ns(&s->hotkeys);

    finish_with_peer_reply(s, r, reply, block);
    forward_measure_end(s, &batch, start_ns);
}

/* Updates the presumed leader from the reply to `r`. */
static void update_leader_hint(struct server *s, struct group_state *gs, const struct request *r,
                               const struct forward_reply *reply)
{
    const struct server_id from = r->destination.server;
    const bool accepts_hint = nearby_accepts_leader_hint(s, gs, from, reply);

    if (accepts_hint) {
        gs->route->leader_hint = reply->leader;
        gs->route->leader_hint_term = reply->term;
    }
    if (reply->status != FORWARD_REFUSED || r->replica_read.nearby_state == NEARBY_SENT) return;
    if (!accepts_hint && gs->route->leader_hint.v == from.v) gs->route->leader_hint.v = 0;
    if (!accepts_hint || !request_leader_hint_is_usable(s, gs))
        request_try_next_replica(s, gs, from);
}

static void handle_forward_reply(struct server *s, struct server_id from,
                                 const struct forward_reply *reply, struct block *block)
{
    struct request *r = hmap_find(&s->route->sent_requests, reply->id);
    /* Ignore the reply if no request is waiting for it from this server, for example
     * because the request has timed out. */
    if (r == NULL || r->destination.server.v != from.v) return;
    struct group_state *gs = server_group_state_ensure(s, r->group);
    if (reply->status == FORWARD_DONE || reply->status == FORWARD_REFUSED)
        update_leader_hint(s, gs, r, reply);
    if (reply->status != FORWARD_DONE && r->required_term.v != 0) {
        request_finish(s, r, NULL, ERROR_NOLEADER);
        return;
    }
    if (reply->status == FORWARD_DEFERRED) {
        reply_flow_on_deferred(s, r, reply);
        return;
    }
    if (reply->status == FORWARD_CLOSED) {
        reroute_on_request_returned(s, r);
        return;
    }
    if (reply->status == FORWARD_REFUSED) {
        if (request_was_overtaken(r)) {
            request_finish(s, r, NULL, ERROR_NOLEADER);
            return;
        }
        request_leave_state(s, r);
        if (r->replica_read.nearby_state == NEARBY_SENT) {
            nearby_on_refused(s, gs, r);
            return;
        }
        if (r->wait.has_lock_wait) request_restart_lock_wait(s, r);
        request_enter_state(s, r, REQUEST_WAITING);
        if (request_has_outdated_route(s, r) || !request_target_still_leads(s, gs, r))
            group_state_schedule_retry(s, gs);
        return;
    }
    /* A follower's reply does not show that the group has a leader. */
    if (r->destination.term.v != NEARBY_TERM) {
        gs->route->n_replicas_tried = 0;
        gs->route->backoff_until.ns = 0;
        outage_on_leader_found(s, gs);
    }
    if (r->kind == FORWARD_META && gs->shard != NULL &&
        shard_applied_index(gs->shard).v < reply->position.index.v) {
        /* The leader has changed the cluster metadata. Delay the reply until this
         * server's replica of the metadata has applied that change too. */
        request_leave_state(s, r);
        request_replace_body(r, buf_new(s->mem));
        buf_put(&r->body, reply->bytes.at, reply->bytes.len);
        r->replica_wait.meta_index = reply->position.index;
        request_enter_state(s, r, REQUEST_AWAITING_REPLICA);
        return;
    }
    reply_flow_record_reply_size(r, reply);
    if (UNLIKELY(s->hotkeys.is_active))
        finish_and_measure(s, r, reply, block);
    else
        finish_with_peer_reply(s, r, reply, block);
}

bool request_on_reply(struct server *s, const struct peer_message *message)
{
    struct forward_reply reply;

    if (!forward_reply_decode(message->body, &reply)) return false;
    handle_forward_reply(s, message->from, &reply, message->block);
    return true;
}
