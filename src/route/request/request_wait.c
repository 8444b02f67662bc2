/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the state changes, completion and timeouts of requests. See
 * request_wait.h. */
#include "route/request/request_wait.h"

#include "base/mutation.h"
#include "route/backpressure/disk_health.h"
#include "route/outage.h"
#include "route/request/fetch_wait.h"
#include "route/request/paxos_prefetch.h"
#include "route/request/paxos_wait.h"
#include "route/request/reply_flow.h"
#include "route/request/request_queue.h"
#include "route/request/task.h"
#include "route/request/throttle.h"
#include "route/route.h"
#include "shard/txn/txn.h"
#include "store/readers/verification.h"

enum { SENT_READ_CHECK_MS = 1000 };

/* ---- the client of a request ---- */

struct client_ctx *request_client_ctx(const struct request *r)
{
    return r->origin == FROM_CLIENT ? r->reply->client_ctx : NULL;
}

struct client_ctx *request_result_client(const struct request *r)
{
    if (r->origin == FROM_TASK && r->kind == FORWARD_COMMANDS) return r->task->reply->client_ctx;
    return request_client_ctx(r);
}

struct shard_position request_required_position(const struct request *r)
{
    if (r->origin == FROM_PEER || r->position.index.v != 0) return r->position;
    const struct client_ctx *c = request_result_client(r);
    return c == NULL ? (struct shard_position){0} : client_required_position(c, r->group);
}

bool request_is_stale_at_site(const struct server *s, const struct request *r)
{
    if (!r->replica_read.is_stale || r->origin != FROM_PEER || r->kind == FORWARD_WAIT)
        return false;
    /* Exclude a request that came here only because this replica is nearby: its sender can try
     * another replica. */
    if (r->replica_read.nearby_state == NEARBY_SENT) return false;
    return group_lacks_capability(s, r->group, CAPABILITY_SHARED_POSITIONS);
}

/* Returns whether the client's later requests must wait for this request's reply. They
 * could overtake a request that is sent in pieces or that waits at the leader. */
static bool must_be_sent_alone(const struct request *r)
{
    return r->body.len > PIECE_BYTES_MAX / 2 || r->wait.has_lock_wait;
}

/* ---- creation and state changes ---- */

struct request *request_alloc(struct server *s, enum forward_kind kind, struct group_id group,
                              uint8_t resp)
{
    struct request *r = mem_alloc_zeroed(s->mem, sizeof *r);
    r->serial = ++s->route->next_serial;
    r->origin = FROM_SERVER;
    r->read = READ_LINEARIZABLE;
    r->kind = kind;
    r->group = group;
    r->resp = resp;
    r->database = meta_group_database(&s->meta, group);
    r->body = buf_new(s->mem);
    r->routed_meta_version = s->meta.version;
    r->created_at = s->now;
    r->deadline.ns = s->now.ns + server_request_timeout_ns(s);
    return r;
}

struct request *request_new(struct server *s, struct group_id group, const struct forward *header)
{
    struct request *r = request_alloc(s, header->kind, group, header->resp_version);

    forward_encode(&r->body, header);
    return r;
}

struct request *request_new_command(struct server *s, struct group_id group, struct forward header,
                                    const struct bytes *args, uint32_t n_args)
{
    if (header.kind == 0) header.kind = FORWARD_COMMANDS;
    if (header.resp_version == 0) header.resp_version = 2;
    header.n_commands = 1;
    struct request *r = request_new(s, group, &header);
    forward_put_command(&r->body, args, n_args);
    return r;
}

struct request *request_new_leader_check(struct server *s, struct group_id group)
{
    struct request *r = request_new(s, group,
                                    &(struct forward){.kind = FORWARD_WATCH, .resp_version = 2});

    r->reads_only = true;
    return r;
}

static struct request *new_meta_request(struct server *s, uint8_t resp)
{
    const struct forward head = {.kind = FORWARD_META, .resp_version = resp, .n_commands = 1};
    struct request *r = request_new(s, (struct group_id){META_GROUP}, &head);

    r->writes = true;
    return r;
}

struct request *request_new_for_meta_leader(struct server *s, uint8_t resp,
                                            const struct bytes *args, uint32_t n_args)
{
    struct request *r = new_meta_request(s, resp);

    forward_put_command(&r->body, args, n_args);
    return r;
}

struct request *request_new_meta_command(struct server *s, uint8_t resp,
                                         const struct meta_command *command)
{
    struct request *r = new_meta_request(s, resp);

    meta_command_encode(&r->body, command);
    return r;
}

void request_leave_state(struct server *s, struct request *r)
{
    const enum request_state state = r->state;

    r->state = 0;
    reply_flow_release_space(s, r);
    switch (state) {
    case REQUEST_WAITING:
    case REQUEST_AWAITING_CONDITION:
    case REQUEST_DELAYING_ERROR: return;
    case REQUEST_SENT:
        hmap_remove(&s->route->sent_requests, r->id);
        r->destination.conn.v = 0;
        break;
    case REQUEST_READ_INDEX:
    case REQUEST_AWAITING_REPLICA:
        dlist_remove(&server_group_state_ensure(s, r->group)->route->replica_waits,
                     &r->replica_wait.link);
        break;
    case REQUEST_CONFIRMING_READ: r->destination.conn.v = 0; break;
    }
    request_queue_clear_in_flight(s, r, state == REQUEST_SENT && must_be_sent_alone(r));
}

/* Adds the memory of `r` to throttle.queued_bytes, or removes it from that total (throttle.h). */
static void update_queued_bytes(struct server *s, struct request *r, bool queued)
{
    const uint64_t bytes = queued ? sizeof *r + r->body.cap : 0;

    s->route->throttle.queued_bytes += bytes - r->throttle.queued_bytes;
    r->throttle.queued_bytes = bytes;
}

void request_free(struct server *s, struct request *r)
{
    update_queued_bytes(s, r, false);
    request_queue_remove(s, r);
    heap_remove(&s->route->timers, &r->timer);
    request_replace_body(r, buf_new(s->mem));
    value_verification_free(s->mem, r->verification);
    mem_free(s->mem, r, sizeof *r);
}

/* Returns whether the request should fail early during an outage (outage.h). The server's
 * internal requests keep their full timeout, because they are retried anyway. In MODE
 * paxos, requests from peers fail early too, because the sender cannot know that this
 * replica lacks a majority. */
static bool fails_early_in_outage(const struct server *s, const struct request *r)
{
    return !r->timeout.ignores_outage &&
           (r->origin == FROM_CLIENT || r->origin == FROM_TASK ||
            (r->origin == FROM_SERVER && r->kind == FORWARD_BLOCK) ||
            (r->origin == FROM_PEER && group_has_capability(s, r->group, CAPABILITY_SLOT_OWNERS)));
}

/* Shortens the timeout of a waiting request because no leader is expected soon. */
static void set_outage_deadline(struct server *s, struct request *r)
{
    if (r->timeout.outage_deadline.ns == 0)
        r->timeout.outage_deadline.ns = s->now.ns + OUTAGE_WAIT_MS * NS_PER_MS;
    if (r->timeout.outage_deadline.ns < r->timer.key)
        heap_set(&s->route->timers, &r->timer, r->timeout.outage_deadline.ns);
}

/* Sets the request's timer to the deadline. For a forwarded read the timer fires earlier,
 * to check whether the target server still responds. */
static void set_request_timer(struct server *s, struct request *r)
{
    const uint64_t check_ns = s->now.ns + SENT_READ_CHECK_MS * NS_PER_MS;
    const bool checks_early = r->state == REQUEST_SENT && r->reads_only &&
                              check_ns < r->deadline.ns;

    heap_set(&s->route->timers, &r->timer, checks_early ? check_ns : r->deadline.ns);
}

void request_enter_state(struct server *s, struct request *r, enum request_state state)
{
    struct group_state *gs = server_group_state_ensure(s, r->group);

    r->state = state;
    request_retain_body(r, state);
    group_state_mark_active(s, gs);
    set_request_timer(s, r);
    if (state == REQUEST_SENT || state == REQUEST_READ_INDEX || state == REQUEST_CONFIRMING_READ ||
        state == REQUEST_AWAITING_CONDITION)
        reply_flow_reserve_space(s, r);
    update_queued_bytes(s, r,
                        r->writes && !r->wait.has_lock_wait && r->kind != FORWARD_BLOCK &&
                            (state == REQUEST_WAITING || state == REQUEST_SENT));
    switch (state) {
    case REQUEST_WAITING:
        outage_check_leader(s, gs);
        if (fails_early_in_outage(s, r) && outage_is_ongoing(s, gs)) set_outage_deadline(s, r);
        request_queue_mark_waiting(s, r);
        fetch_wait_prefetch_keys(s, gs, r);
        if (group_state_is_leader(gs) && shard_has_capability(gs->shard, CAPABILITY_SLOT_OWNERS))
            paxos_prefetch_slots(s, gs, r);
        return;
    case REQUEST_AWAITING_CONDITION:
        if (r->queue != NULL) r->queue->advanced_at = s->now;
        heap_remove(&s->route->timers, &r->timer);
        /* fall through */
    case REQUEST_DELAYING_ERROR: request_queue_remove(s, r); return;
    case REQUEST_SENT:
        /* During an outage, a request waits only OUTAGE_WAIT_MS. Start that time now, so that it
         * includes this attempt to reach a replica. */
        if (UNLIKELY(gs->route->leaderless_since.ns != 0) && r->timeout.outage_deadline.ns == 0 &&
            outage_is_ongoing(s, gs))
            r->timeout.outage_deadline.ns = s->now.ns + OUTAGE_WAIT_MS * NS_PER_MS;
        hmap_put(&s->route->sent_requests, r->id, r);
        break;
    case REQUEST_CONFIRMING_READ: break;
    case REQUEST_READ_INDEX:
    case REQUEST_AWAITING_REPLICA:
        dlist_append(&gs->route->replica_waits, &r->replica_wait.link);
        break;
    }
    request_queue_mark_in_flight(s, r, state == REQUEST_SENT && must_be_sent_alone(r));
    if (state == REQUEST_READ_INDEX) fetch_wait_prefetch_keys(s, gs, r);
}

void request_wait_again(struct server *s, struct request *r)
{
    if (r->state != 0) request_leave_state(s, r);
    request_enter_state(s, r, REQUEST_WAITING);
}

void request_requeue(struct server *s, struct request *r)
{
    request_wait_again(s, r);
    group_state_schedule_retry(s, server_group_state_ensure(s, r->group));
}

/* ---- finishing ---- */

static void reply_to_peer(struct server *s, struct request *r, const struct forward_reply *reply)
{
    const struct group_state *gs = server_group_state_ensure(s, r->group);
    struct forward_reply out = *reply;
    out.id = r->sender.request_id;
    if (out.status == FORWARD_DONE && gs->shard != NULL && shard_is_ready_leader(gs->shard)) {
        out.leader = s->identity.server;
        out.term = shard_term(gs->shard);
    }
    struct buf *body = peer_message_begin(s, r->sender.server, r->group, MESSAGE_FORWARD_REPLY);
    /* The reply cannot be sent. The server that forwarded the request will time out, and
     * will report UNCERTAIN if the request was a write. */
    if (body == NULL) return;
    struct external_section external = out.external;
    external.insert_offset += body->len + FORWARD_REPLY_HEADER_BYTES;
    struct buf compatible_error = buf_new(s->mem);
    if (external.block == NULL &&
        error_translate_for_old_peer(out.bytes, s->meta.cluster.feature_level, &compatible_error))
        out.bytes = buf_bytes(&compatible_error);
    forward_reply_encode(body, &out);
    buf_free(&compatible_error);
    if (external.block == NULL)
        peer_message_end(s, r->sender.server);
    else
        peer_message_end_with_external(s, r->sender.server, &external);
}

/* Returns whether a forwarded request may have changed data. The reply does not state
 * that, so it is inferred from the reply's log position. A position in the replying
 * leader's term may belong to a write. A position in an older term means that the command
 * only read, like a SETNX that changed nothing.
 *
 * There are two exceptions, in which any position counts. In MODE multi the position is
 * the replica's last write. After an UNCERTAIN error, the request may be a retry with the
 * same request id, whose write was applied in an older term. */
static bool may_have_written(const struct server *s, const struct request *r,
                             const struct forward_reply *reply)
{
    if (!r->writes) return false;
    if (r->reply->client_ctx->last_uncertain_command != 0)
        return reply->bytes.len == 0 || reply->bytes.at[0] != '-';
    return reply->term.v == 0 || reply->position.term.v == reply->term.v ||
           group_lacks_capability(s, r->group, CAPABILITY_SHARED_POSITIONS);
}

bool request_result_is_error(const struct forward_reply *reply, enum error_code error,
                             enum error_code wanted)
{
    return error == ERROR_NONE ? error_matches_reply(wanted, reply->bytes) : error == wanted;
}

/* Delays a client's NOQUORUM error until the request is OUTAGE_WAIT_MS old, so that
 * clients that retry immediately cannot overload the server. The request leaves its
 * queue, so later requests continue. Returns true if the error was delayed. */
static bool delay_noquorum_error(struct server *s, struct request *r,
                                 const struct forward_reply *reply, enum error_code error)
{
    const uint64_t due_ns = r->created_at.ns + OUTAGE_WAIT_MS * NS_PER_MS;

    if (r->origin != FROM_CLIENT || s->now.ns >= due_ns) return false;
    if (!request_result_is_error(reply, error, ERROR_NOQUORUM)) return false;
    r->deadline.ns = due_ns;
    r->reply->source_request = NULL;
    request_enter_state(s, r, REQUEST_DELAYING_ERROR);
    return true;
}

static void deliver_to_client(struct server *s, struct request *r,
                              const struct forward_reply *reply, enum error_code error)
{
    struct pending_reply *a = r->reply;

    a->source_request = NULL;
    if (error != ERROR_NONE) {
        pending_reply_fail(s, a, error);
        return;
    }
    const struct shard_position seen = position_from_wire(&reply->position);
    if (a->client_ctx != NULL)
        client_record_position(a->client_ctx, r->group, &seen, may_have_written(s, r, reply));
    else if (r->wait.has_lock_wait)
        undo_lock_acquire(s, r, reply->bytes);
    buf_put(&a->bytes, reply->bytes.at, reply->bytes.len);
    a->external = reply->external;
    block_ref(reply->external.block);
    pending_reply_mark_ready(s, a);
}

static void deliver_to_peer(struct server *s, struct request *r, const struct forward_reply *reply,
                            enum error_code error)
{
    struct buf text = buf_new(s->mem);

    if (error != ERROR_NONE) reply_error(&(struct reply){&text, 2}, error_by_code(error)->text);
    const struct forward_reply failure = {.status = FORWARD_DONE, .bytes = buf_bytes(&text)};
    reply_to_peer(s, r, error == ERROR_NONE ? reply : &failure);
    buf_free(&text);
}

void request_finish(struct server *s, struct request *r, const struct forward_reply *reply,
                    enum error_code error)
{
    if (r->state == REQUEST_SENT && error == ERROR_NONE) request_queue_mark_executed(r);
    if (r->state != 0) request_leave_state(s, r);
    if (paxos_wait_should_retry(s, r, reply, error)) {
        request_requeue(s, r);
        return;
    }
    if (r->queue != NULL && error == ERROR_NONE) r->queue->advanced_at = s->now;
    request_queue_remove(s, r);
    reply_flow_release_space(s, r);
    if (delay_noquorum_error(s, r, reply, error)) return;
    if (error == ERROR_UNCERTAIN || error == ERROR_UNCERTAIN_LATE) s->stats.uncertain++;
    if (result_is_uncertain(error, error == ERROR_NONE ? reply->bytes : BYTES_OF("")) &&
        r->writes && request_result_client(r) != NULL)
        client_record_uncertain_write(request_result_client(r));
    if (request_result_is_error(reply, error, ERROR_LOST) && request_result_client(r) != NULL)
        client_clear_lost_position(request_result_client(r), r->group);
    switch (r->origin) {
    case FROM_CLIENT: deliver_to_client(s, r, reply, error); break;
    case FROM_PEER: deliver_to_peer(s, r, reply, error); break;
    case FROM_TASK: task_on_request_result(s, r, reply, error); break;
    case FROM_SERVER:
        if (r->on_done != NULL) r->on_done(s, r, reply, error);
        break;
    }
    request_free(s, r);
}

void request_finish_with_bytes(struct server *s, struct request *r, struct bytes reply)
{
    request_finish(s, r, &(struct forward_reply){.status = FORWARD_DONE, .bytes = reply},
                   ERROR_NONE);
}

void request_finish_with_buf(struct server *s, struct request *r, struct buf *bytes,
                             struct forward_reply reply)
{
    struct block *block = NULL;

    /* Tasks and internal requests parse their replies, which must therefore be in one piece. */
    if (UNLIKELY(bytes->len >= BLOCK_BYTES_MIN) && reply.external.block == NULL &&
        (r->origin == FROM_CLIENT || r->origin == FROM_PEER)) {
        block = block_from_buf(bytes);
        block_shrink_to_fit(block);
        reply.external = (struct external_section){.block = block, .len = block->bytes.len};
    }
    reply.status = FORWARD_DONE;
    reply.bytes = buf_bytes(bytes);
    request_finish(s, r, &reply, ERROR_NONE);
    block_unref(block);
}

void request_refuse_to_peer(struct server *s, struct group_state *gs, struct request *r,
                            enum forward_status status)
{
    struct forward_reply out = {
        .status = status, .term = gs->route->leader_hint_term, .leader = gs->route->leader_hint};
    if (group_state_replica(gs) != NULL) {
        out.term = shard_term(gs->shard);
        out.leader = shard_leader(gs->shard);
    }
    /* The sender will repeat the request. This server may still lead in the same term, for example
     * after a timeout, and must not execute the client's later requests first. */
    if (status == FORWARD_REFUSED) reply_flow_end_run(s, r);
    request_return_to_sender(s, r, &out);
}

void request_return_to_sender(struct server *s, struct request *r,
                              const struct forward_reply *reply)
{
    if (r->state != 0) request_leave_state(s, r);
    reply_to_peer(s, r, reply);
    request_free(s, r);
}

void request_finish_with_ack_count(struct server *s, struct request *r, uint32_t n)
{
    struct buf bytes = buf_new(s->mem);
    struct reply reply = {&bytes, r->resp};
    reply_int(&reply, n);
    struct forward_reply done = {0};
    const struct shard *shard = server_group_state_ensure(s, r->group)->shard;
    if (shard_has_capability(shard, CAPABILITY_SHARED_POSITIONS))
        done.position = position_to_wire(shard_position_at(shard, r->position.index));
    request_finish_with_buf(s, r, &bytes, done);
    buf_free(&bytes);
}

void request_on_condition_result(struct server *s, struct request *r, struct pending_reply *a,
                                 enum error_code error)
{
    struct group_state *gs = server_group_state_ensure(s, r->group);
    struct forward_reply reply = {.external = a->external};

    if (r->state == REQUEST_CONFIRMING_READ) {
        if (error == ERROR_PREEMPTED) error = ERROR_NOLEADER;
        if (error == ERROR_NOLEADER && s->now.ns >= r->deadline.ns &&
            !paxos_wait_extend_deadline(s, r))
            error = ERROR_NOQUORUM;
        /* Discard the result of this read if an earlier read of the same client may still
         * be evaluated after it. Otherwise the client would see a newer state before an
         * older one. */
        const bool too_early = error == ERROR_NONE &&
                               (r->paxos.evaluated_too_early || !request_is_first_in_queue(r));
        request_leave_state(s, r);
        if ((error == ERROR_NOLEADER || too_early) && gs->shard != NULL) {
            for (struct request *later = r->queue_next; later != NULL; later = later->queue_next)
                later->paxos.evaluated_too_early = later->paxos.evaluated_too_early ||
                                                   later->state == REQUEST_CONFIRMING_READ;
            r->paxos.evaluated_too_early = too_early;
            r->paxos.n_retries += !too_early;
            request_requeue(s, r);
            return;
        }
    }
    r->state = 0;
    if (a->condition.reply_index.v != 0 && gs->shard != NULL)
        reply.position = position_to_wire(shard_position_at(gs->shard, a->condition.reply_index));
    if (error == ERROR_NONE)
        request_finish_with_buf(s, r, &a->bytes, reply);
    else
        request_finish(s, r, NULL, error);
}

/* ---- lost connections and leaders ---- */

/* Handles a request whose leader or peer connection was lost. A write ends as UNCERTAIN. A read is
 * retried, unless a later request of the same client has already finished (L3 in
 * request_queue.h). */
static void abandon_sent_request(struct server *s, struct group_state *gs, struct request *r)
{
    if (gs->route->leader_hint.v == r->destination.server.v) gs->route->leader_hint.v = 0;
    if (!r->reads_only)
        request_finish(s, r, NULL, ERROR_UNCERTAIN);
    else if (request_was_overtaken(r))
        request_finish(s, r, NULL, ERROR_NOLEADER);
    else
        request_requeue(s, r);
}

typedef bool request_filter_fn(const struct server *s, const struct request *r, const void *ctx);

/* Stops waiting for the replies to the forwarded requests that `is_lost` selects. Reads are
 * retried, and writes end as UNCERTAIN. */
static void abandon_sent_requests(struct server *s, request_filter_fn *is_lost, const void *ctx)
{
    /* Collect the requests first, because finishing a request may modify the hash
     * table. */
    struct heap lost = heap_new(s->mem);
    struct request *r;

    for (uint64_t at = 0; (r = hmap_next_value(&s->route->sent_requests, &at)) != NULL;) {
        if (!is_lost(s, r, ctx)) continue;
        /* A write whose reply is lost may have been applied. The client's earlier
         * reads must then not be sent again, because they could see that later write (L3
         * in request_queue.h). */
        if (!r->reads_only && !IS_MUTANT(s->config.mutant, read_after_lost_write))
            request_queue_mark_executed(r);
        heap_remove(&s->route->timers, &r->timer);
        heap_set(&lost, &r->timer, r->serial);
    }
    for (struct heap_node *node; (node = heap_min(&lost)) != NULL;) {
        r = CONTAINER_OF(node, struct request, timer);
        heap_remove(&lost, node);
        abandon_sent_request(s, server_group_state_ensure(s, r->group), r);
    }
    heap_free(&lost);
}

static bool was_sent_on_conn(const struct server *s, const struct request *r, const void *conn)
{
    (void)s;
    return r->destination.conn.v == ((const struct conn_id *)conn)->v;
}

void requests_on_conn_lost(struct server *s, struct conn_id conn)
{
    abandon_sent_requests(s, was_sent_on_conn, &conn);
}

/* Returns whether `r` was sent to a hung server, for a group that has a single leader. */
static bool awaits_hung_leader(const struct server *s, const struct request *r)
{
    return peer_is_hung(s, r->destination.server) &&
           group_has_capability(s, r->group, CAPABILITY_LEADER);
}

/* Returns whether `r` was sent to a hung server, and another server leads in a later term. */
static bool awaits_replaced_leader(const struct server *s, const struct request *r, const void *ctx)
{
    (void)ctx;
    if (!awaits_hung_leader(s, r)) return false;
    const struct group_state *gs = server_group_state_find(s, r->group);
    if (gs == NULL) return false;
    const struct shard *replica = group_state_replica(gs);
    const bool uses_replica = replica != NULL &&
                              shard_term(replica).v >= gs->route->leader_hint_term.v;
    const struct term term = uses_replica ? shard_term(replica) : gs->route->leader_hint_term;
    const struct server_id leader = uses_replica ? shard_leader(replica) : gs->route->leader_hint;

    return term.v > r->destination.term.v && leader.v != 0 && leader.v != r->destination.server.v;
}

void requests_on_peers_hung(struct server *s)
{
    struct buf groups = buf_new(s->mem);
    const struct request *r;

    abandon_sent_requests(s, awaits_replaced_leader, NULL);
    /* A server without a replica learns of a new leader only by asking. Collect the groups first,
     * because asking modifies the hash table. */
    for (uint64_t at = 0; (r = hmap_next_value(&s->route->sent_requests, &at)) != NULL;)
        if (awaits_hung_leader(s, r)) buf_put_u32(&groups, r->group.v);
    for (size_t i = 0; i < groups.len; i += sizeof(uint32_t))
        request_discover_leader(s, (struct group_id){load_u32le(groups.at + i)});
    buf_free(&groups);
}

void requests_on_replica_removed(struct server *s, struct group_state *gs)
{
    for (struct dlist_link *at = gs->route->replica_waits.first, *next; at != NULL; at = next) {
        struct request *r = CONTAINER_OF(at, struct request, replica_wait.link);
        next = at->next;
        if (r->state == REQUEST_READ_INDEX)
            request_wait_again(s, r);
        else if (r->kind != FORWARD_META)
            request_finish(s, r, NULL, r->kind == FORWARD_WAIT ? ERROR_UNCERTAIN : ERROR_NOLEADER);
    }
}

bool request_target_is_deposed(const struct group_state *gs, const struct request *r)
{
    return gs->shard != NULL && r->destination.term.v != 0 &&
           r->destination.term.v < shard_term(gs->shard).v &&
           shard_has_capability(gs->shard, CAPABILITY_SHARED_POSITIONS);
}

/* The leader of an older term is unlikely to reply, but a reply may already be in
 * transit. So requests sent to that leader get a short grace period. */
void requests_on_term_change(struct server *s, struct group_state *gs)
{
    enum { GRACE_MS = 500, GRACE_ROUND_TRIPS = 3 };
    struct request *r;

    for (uint64_t at = 0; (r = hmap_next_value(&s->route->sent_requests, &at)) != NULL;) {
        if (r->group.v != gs->group.v || !request_target_is_deposed(gs, r)) continue;
        const uint64_t soon = s->now.ns + rtt_timeout_ns(GRACE_MS * NS_PER_MS, GRACE_ROUND_TRIPS,
                                                         peer_rtt_ns(s, r->destination.server));
        if (r->timer.key > soon || r->reads_only) heap_set(&s->route->timers, &r->timer, soon);
    }
}

/* ---- timeouts ---- */

/* Returns whether the reply to a forwarded request may just be delayed by a large
 * transfer to or from the leader, or by a backlog in the write-ahead log. */
static bool is_delayed_by_bulk_data(const struct server *s, const struct group_state *gs,
                                    const struct request *r)
{
    if (r->state != REQUEST_SENT || request_target_is_deposed(gs, r)) return false;
    return peer_has_large_in_transit(s, r->destination.server) ||
           wal_backlog_bytes(s->wal) >= WAL_SYNC_BYTES;
}

/* Handles the early timer of a forwarded read. Retries the read elsewhere if the target
 * server has become unreachable, is no longer the leader, or is a leaderless replica with a hung
 * disk. Otherwise sets the timer again. Returns false if the request should be treated as timed
 * out. */
static bool recheck_forwarded_read(struct server *s, struct group_state *gs, struct request *r)
{
    if (r->state != REQUEST_SENT || !r->reads_only || s->now.ns >= r->deadline.ns) return false;
    const bool deposed = request_target_is_deposed(gs, r);
    /* Retry only if no later request of the client is in flight. Otherwise the repeated
     * read could see the effects of a later write. */
    const bool is_only_in_flight = r->queue->n_in_flight == 1;
    if (deposed && !is_only_in_flight) return false;
    if (is_only_in_flight && (deposed || !outage_has_recent_contact(s, r->destination.server) ||
                              (disk_state_of(s, r->destination.server) == DISK_HUNG &&
                               group_lacks_capability(s, r->group, CAPABILITY_LEADER))))
        abandon_sent_request(s, gs, r);
    else
        set_request_timer(s, r);
    return true;
}

/* Restores the full timeout of a request whose timeout was shortened during an outage, if
 * the outage has ended. Returns true if the timeout was restored. */
static bool restore_deadline_after_outage(struct server *s, const struct group_state *gs,
                                          struct request *r)
{
    if (r->state != REQUEST_WAITING || s->now.ns >= r->deadline.ns) return false;
    if (outage_is_ongoing(s, gs)) return false;
    r->timeout.outage_deadline.ns = 0;
    set_request_timer(s, r);
    return true;
}

/* Handles the timeout of a request that waits for a resource such as a lock. The request
 * gets a final attempt, which replies according to the current state. Also handles a
 * request that is queued after such a waiting request: it gets a later deadline, because
 * it has not been tried yet. Returns false for all other requests. */
static bool extend_lock_wait_deadline(struct server *s, struct request *r)
{
    const struct request *ahead = r->queue_prev;
    const bool in_wait_list = request_is_in_wait_list(r);

    if (r->state != REQUEST_WAITING) return false;
    while (ahead != NULL && !request_is_in_wait_list(ahead) && !ahead->wait.has_lock_wait)
        ahead = ahead->queue_prev;
    if (!in_wait_list && ahead == NULL) return false;
    r->deadline.ns = (in_wait_list ? s->now.ns : ahead->deadline.ns) + server_request_timeout_ns(s);
    set_request_timer(s, r);
    if (in_wait_list) request_leave_wait_list(s, r);
    return true;
}

/* Postpones the timeout of a request that may be waiting for a busy server (peer/busy.h). Returns
 * false if the request times out now. A timeout that the client chose, or that an outage has
 * shortened, is not postponed. The request waits for a former leader only while that server keeps
 * sending messages, which is the case if it became busy just after transferring leadership. */
static bool postpone_timeout_if_server_busy(struct server *s, const struct group_state *gs,
                                            struct request *r)
{
    enum { RECHECK_MS = 100, LAST_CONTACT_MS_MAX = 500 };

    if (r->state == REQUEST_AWAITING_REPLICA && r->kind == FORWARD_WAIT) return false;
    if (r->state == REQUEST_DELAYING_ERROR) return false;
    if (server_request_timed_out(s, r->deadline, gs->timeouts_postponed_until)) return false;
    if (r->state == REQUEST_SENT && request_target_is_deposed(gs, r)) {
        if (s->now.ns >= gs->timeouts_postponed_until.ns ||
            s->now.ns >=
                peer_last_contact(s, r->destination.server).ns + LAST_CONTACT_MS_MAX * NS_PER_MS)
            return false;
    } else if (s->now.ns < r->deadline.ns) {
        return false;
    }
    heap_set(&s->route->timers, &r->timer, s->now.ns + RECHECK_MS * NS_PER_MS);
    return true;
}

/* Restarts the timeout of a client's pipelined request while the earlier requests keep
 * getting replies from another server. Large requests are forwarded one at a time, so a
 * pipeline can take longer than the timeout although nothing has failed. */
static bool extend_deadline_if_progressing(const struct server *s, const struct group_state *gs,
                                           struct request *r)
{
    const uint64_t timeout_ns = server_request_timeout_ns(s);

    if (r->origin != FROM_CLIENT || r->queue == NULL || r->wait.hit_key_lock ||
        r->wait.keys_are_moving || r->replica_read.is_stale || r->wait.has_lock_wait ||
        group_has_capability(s, r->group, CAPABILITY_SLOT_OWNERS) || group_state_is_leader(gs) ||
        (r->state != REQUEST_WAITING && r->state != REQUEST_SENT))
        return false;
    if (s->now.ns < r->deadline.ns || s->now.ns < r->created_at.ns + timeout_ns ||
        s->now.ns >= r->queue->advanced_at.ns + timeout_ns / 2)
        return false;
    r->deadline.ns = r->queue->advanced_at.ns + timeout_ns;
    return true;
}

void request_on_timer(struct server *s, struct request *r)
{
    struct group_state *gs = server_group_state_ensure(s, r->group);
    if (r->state == REQUEST_WAITING && reply_flow_extend_deadline(s, r)) {
        set_request_timer(s, r);
        return;
    }
    if (extend_lock_wait_deadline(s, r)) return;
    if (recheck_forwarded_read(s, gs, r) || restore_deadline_after_outage(s, gs, r)) return;
    if (throttle_extend_deadline(s, gs, r) || paxos_wait_extend_deadline(s, r) ||
        extend_deadline_if_progressing(s, gs, r)) {
        set_request_timer(s, r);
        return;
    }
    if (postpone_timeout_if_server_busy(s, gs, r)) return;

    /* The timeout is extended while large transfers delay the reply. Such transfers may
     * never end, so the extension is at most the time needed to send the largest possible
     * value. */
    if (r->timeout.extended_deadline.ns == 0)
        r->timeout.extended_deadline = server_request_deadline(s, VALUE_MAX);
    if (s->now.ns < r->timeout.extended_deadline.ns && is_delayed_by_bulk_data(s, gs, r)) {
        heap_set(&s->route->timers, &r->timer, s->now.ns + NS_PER_SEC);
        return;
    }
    switch (r->state) {
    case REQUEST_WAITING:
        if (store_fetch_is_running(&s->stores, r->fetch.tag) && r->origin != FROM_PEER &&
            (r->kind == FORWARD_COMMANDS || r->kind == FORWARD_EXEC)) {
            request_finish(s, r, NULL, ERROR_DISK_SLOW);
            return;
        }
        if (s->now.ns >= r->deadline.ns && !r->wait.keys_are_moving && !r->replica_read.is_stale)
            outage_on_leader_timeout(s, gs);
        if (r->kind == FORWARD_PREPARE && r->wait.hit_key_lock)
            request_finish_with_bytes(s, r, (struct bytes){&(uint8_t){TXN_VOTE_KEYS_LOCKED}, 1});
        else if (r->origin == FROM_PEER && !r->wait.hit_key_lock && !request_is_stale_at_site(s, r))
            request_refuse_to_peer(s, gs, r, FORWARD_REFUSED);
        else
            request_finish(s, r, NULL,
                           r->wait.keys_are_moving    ? ERROR_CLOSED
                           : r->wait.hit_key_lock     ? ERROR_CLAIMED
                           : r->replica_read.is_stale ? ERROR_STALE
                           : group_has_capability(s, r->group, CAPABILITY_SLOT_OWNERS)
                               ? ERROR_NOQUORUM
                               : ERROR_NOLEADER);
        return;
    case REQUEST_SENT:
        request_finish(s, r, NULL,
                       !r->reads_only             ? ERROR_UNCERTAIN_LATE
                       : r->replica_read.is_stale ? ERROR_STALE
                                                  : ERROR_NOQUORUM);
        return;
    case REQUEST_CONFIRMING_READ:
        heap_set(&s->route->timers, &r->timer, s->now.ns + NS_PER_SEC);
        /* The request does not time out here. Its pending reply, which waits for a
         * majority to confirm the read, has a separate deadline. */
        return;
    case REQUEST_READ_INDEX:
    case REQUEST_DELAYING_ERROR: request_finish(s, r, NULL, ERROR_NOQUORUM); return;
    case REQUEST_AWAITING_REPLICA:
        if (r->kind == FORWARD_WAIT)
            request_finish_with_ack_count(s, r,
                                          shard_count_acked_replicas(gs->shard, &r->position));
        else if (r->kind == FORWARD_META)
            request_finish_with_bytes(s, r, buf_bytes(&r->body));
        else
            request_finish(s, r, NULL, ERROR_NOLEADER);
        return;
    /* The request does not time out here. Its pending reply, which waits for an event
     * such as the commit, has a separate deadline. */
    case REQUEST_AWAITING_CONDITION: return;
    }
}

void requests_apply_outage_timeout(struct server *s, struct group_state *gs)
{
    if (gs->route->request_queues == NULL) return;
    outage_check_leader(s, gs);
    if (!outage_is_ongoing(s, gs)) return;
    for (const struct request_queue *queue = gs->route->request_queues; queue != NULL;
         queue = queue->list_next)
        for (struct request *r = queue->first_waiting; r != NULL; r = r->queue_next)
            if (r->state == REQUEST_WAITING && fails_early_in_outage(s, r))
                set_outage_deadline(s, r);
}

void requests_on_peer_connected(struct server *s, struct group_state *gs)
{
    if (gs->route->request_queues != NULL) group_state_schedule_retry(s, gs);
}

void requests_free(struct server *s)
{
    struct heap_node *node;

    while ((node = heap_min(&s->route->timers)) != NULL) {
        struct request *r = CONTAINER_OF(node, struct request, timer);
        /* Call the request's `on_done` callback with an error, so that the callback frees
         * r->ctx. */
        if (r->ctx != NULL) r->on_done(s, r, NULL, ERROR_NOLEADER);
        request_free(s, r);
    }
}
