/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the state changes, completion and timeouts of requests. See
 * request_wait.h. */
#include "route/request_wait.h"

#include "route/fetch_wait.h"
#include "route/outage.h"
#include "route/paxos_wait.h"
#include "route/prefetch.h"
#include "route/route.h"
#include "shard/txn/txn.h"
#include "store/disk/verification.h"

enum { SENT_LOOK_MS = 1000 };

/* ---- the client of a request ---- */

struct client_ctx *request_client_ctx(const struct request *r)
{
    return r->origin == FROM_CLIENT ? r->answer->client_ctx : NULL;
}

struct client_ctx *request_reader(const struct request *r)
{
    if (r->origin == FROM_TASK && r->kind == FORWARD_COMMANDS) return r->task->answer->client_ctx;
    return request_client_ctx(r);
}

bool request_is_stale_at_site(const struct server *s, const struct request *r)
{
    if (!r->stale || r->origin != FROM_PEER || r->kind == FORWARD_WAIT) return false;
    /* The sender of a request for a nearby replica has another replica to try. */
    if (r->nearby == NEARBY_SENT) return false;
    const struct meta_shard *shard = meta_shard(&s->meta, r->group);
    return shard != NULL && meta_shard_is_leaderless(&s->meta, shard);
}

/* Returns whether the client's later requests must wait for this request's reply. They
 * could overtake a request that is sent in pieces or that waits at the leader. */
static bool goes_alone(const struct request *r)
{
    return r->body.len > PIECE_BYTES_MAX / 2 || r->waits;
}

/* ---- creation and state changes ---- */

static void rounds_add(struct group_state *gs, struct request *r)
{
    r->next = NULL;
    r->prev_next = gs->route->rounds_end;
    *gs->route->rounds_end = r;
    gs->route->rounds_end = &r->next;
}

static void rounds_take(struct group_state *gs, struct request *r)
{
    *r->prev_next = r->next;
    if (r->next != NULL)
        r->next->prev_next = r->prev_next;
    else
        gs->route->rounds_end = r->prev_next;
}

struct request *request_new(struct server *s, enum forward_kind kind, struct group_id group,
                            uint8_t resp)
{
    struct request *r = mem_alloc_zeroed(s->mem, sizeof *r);
    r->serial = ++s->route->next_serial;
    r->kind = kind;
    r->group = group;
    r->resp = resp;
    r->database = meta_group_database(&s->meta, group);
    r->body = buf_new(s->mem);
    r->routed = s->meta.version;
    r->born = s->now;
    r->deadline.ns = s->now.ns + server_request_timeout_ns(s);
    return r;
}

static struct request *to_meta(struct server *s, uint8_t resp)
{
    struct request *r = request_new(s, FORWARD_META, (struct group_id){META_GROUP}, resp);
    const struct forward head = {.kind = FORWARD_META, .resp_version = resp, .n_commands = 1};

    forward_encode(&r->body, &head);
    r->origin = FROM_SERVER;
    r->writes = true;
    return r;
}

struct request *request_to_meta(struct server *s, uint8_t resp, const struct bytes *args,
                                uint32_t n_args)
{
    struct request *r = to_meta(s, resp);

    forward_put_command(&r->body, args, n_args);
    return r;
}

struct request *request_meta_command(struct server *s, uint8_t resp,
                                     const struct meta_command *order)
{
    struct request *r = to_meta(s, resp);

    meta_command_encode(&r->body, order);
    return r;
}

void request_leave(struct server *s, struct request *r)
{
    const enum request_state state = r->state;

    r->state = 0;
    reply_flow_unreserve(s, r);
    switch (state) {
    case REQUEST_WAITING:
    case REQUEST_AWAITING:
    case REQUEST_REFUSED: return;
    case REQUEST_SENT:
        hmap_remove(&s->route->sent, r->id);
        r->way.v = 0;
        break;
    case REQUEST_ROUND:
    case REQUEST_COPIES:
    case REQUEST_LEAD:
    case REQUEST_APPLY: rounds_take(server_group_state(s, r->group), r); break;
    case REQUEST_ASKS: r->way.v = 0; break;
    }
    request_queue_comes_back(s, r, state == REQUEST_SENT && goes_alone(r));
}

/* Sets whether the memory of `r` counts as queued (throttle.h). */
static void count_queued(struct server *s, struct request *r, bool queued)
{
    const uint64_t bytes = queued ? sizeof *r + r->body.cap : 0;

    s->route->throttle.queued_bytes += bytes - r->queued_bytes;
    r->queued_bytes = bytes;
}

void request_free(struct server *s, struct request *r)
{
    count_queued(s, r, false);
    request_queue_leave(s, r);
    heap_remove(&s->route->timers, &r->timer);
    if (r->shared != NULL)
        block_unref(r->shared);
    else
        buf_free(&r->body);
    value_verification_free(s->mem, r->verification);
    mem_free(s->mem, r, sizeof *r);
}

static bool is_paxos(const struct server *s, const struct request *r)
{
    const struct meta_shard *shard = meta_shard(&s->meta, r->group);

    return shard != NULL && meta_shard_is_paxos(&s->meta, shard);
}

/* Returns whether the request should fail early during an outage (outage.h). The server's
 * internal requests keep their full timeout, because they are retried anyway. In MODE
 * paxos, requests from peers fail early too, because the sender cannot know that this
 * replica lacks a majority. */
static bool may_hurry(const struct server *s, const struct request *r)
{
    return !r->patient && (r->origin == FROM_CLIENT || r->origin == FROM_TASK ||
                           (r->origin == FROM_SERVER && r->kind == FORWARD_BLOCK) ||
                           (r->origin == FROM_PEER && is_paxos(s, r)));
}

/* Shortens the timeout of a waiting request because no leader is expected soon. */
static void hurry(struct server *s, struct request *r)
{
    if (r->hurried.ns == 0) r->hurried.ns = s->now.ns + OUTAGE_WAIT_MS * NS_PER_MS;
    if (r->hurried.ns < r->timer.key) heap_set(&s->route->timers, &r->timer, r->hurried.ns);
}

/* Sets the request's timer to the deadline. For a forwarded read the timer fires earlier,
 * to check whether the target server still responds. */
static void set_timer(struct server *s, struct request *r)
{
    const uint64_t look_ns = s->now.ns + SENT_LOOK_MS * NS_PER_MS;
    const bool looks = r->state == REQUEST_SENT && r->reads_only && look_ns < r->deadline.ns;

    heap_set(&s->route->timers, &r->timer, looks ? look_ns : r->deadline.ns);
}

void request_enter(struct server *s, struct request *r, enum request_state state)
{
    struct group_state *gs = server_group_state(s, r->group);

    r->state = state;
    group_state_watch(s, gs);
    set_timer(s, r);
    if (state == REQUEST_SENT || state == REQUEST_ROUND || state == REQUEST_ASKS ||
        state == REQUEST_AWAITING)
        reply_flow_reserve(s, r);
    count_queued(s, r,
                 r->writes && !r->waits && r->kind != FORWARD_BLOCK &&
                     (state == REQUEST_WAITING || state == REQUEST_SENT));
    switch (state) {
    case REQUEST_WAITING:
        outage_look(s, gs);
        if (may_hurry(s, r) && outage_lasts(s, gs)) hurry(s, r);
        request_queue_put_waiting(s, r);
        fetch_wait_look_ahead(s, gs, r);
        if (group_state_leads(gs) && shard_is_acceptor(gs->shard)) prefetch_queued(s, gs, r);
        return;
    case REQUEST_AWAITING:
        if (r->queue != NULL) r->queue->advanced_at = s->now;
        heap_remove(&s->route->timers, &r->timer);
        /* fall through */
    case REQUEST_REFUSED: request_queue_leave(s, r); return;
    case REQUEST_SENT:
        /* During an outage, the time for trying a replica is part of the short wait. */
        if (UNLIKELY(gs->route->leaderless.ns != 0) && r->hurried.ns == 0 && outage_lasts(s, gs))
            r->hurried.ns = s->now.ns + OUTAGE_WAIT_MS * NS_PER_MS;
        hmap_put(&s->route->sent, r->id, r);
        break;
    case REQUEST_ASKS: break;
    case REQUEST_ROUND:
    case REQUEST_COPIES:
    case REQUEST_LEAD:
    case REQUEST_APPLY: rounds_add(gs, r); break;
    }
    request_queue_put_out(s, r, state == REQUEST_SENT && goes_alone(r));
    if (state == REQUEST_ROUND) fetch_wait_look_ahead(s, gs, r);
}

/* ---- finishing ---- */

static void reply_to_peer(struct server *s, struct request *r, const struct forward_reply *reply)
{
    const struct group_state *gs = server_group_state(s, r->group);
    struct forward_reply out = *reply;
    out.id = r->peer_id;
    if (out.status == FORWARD_DONE && gs->shard != NULL && shard_is_ready_leader(gs->shard)) {
        out.leader = s->identity.server;
        out.term = shard_term(gs->shard);
    }
    size_t start;
    struct buf *body = peer_say(s, r->peer, r->group, MESSAGE_FORWARD_REPLY, &start);
    /* The reply cannot be sent. The server that forwarded the request will time out, and
     * will report UNCERTAIN if the request was a write. */
    if (body == NULL) return;
    struct external_section far = out.external;
    far.insert_offset += body->len + FORWARD_REPLY_HEADER_BYTES;
    struct buf released = buf_new(s->mem);
    if (far.block == NULL &&
        error_translate_for_old_peer(out.bytes, s->meta.cluster.feature_level, &released))
        out.bytes = buf_bytes(&released);
    forward_reply_encode(body, &out);
    buf_free(&released);
    if (far.block == NULL)
        peer_said(s, r->peer, start);
    else
        peer_said_around(s, r->peer, start, &far);
}

static void error_bytes(struct buf *out, uint8_t resp, enum error_code o)
{
    struct reply reply = {out, resp};
    reply_error(&reply, error_by_code(o)->text);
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
    const struct meta_shard *shard = meta_shard(&s->meta, r->group);

    if (!r->writes) return false;
    if (r->answer->client_ctx->uncertain_at != 0)
        return reply->bytes.len == 0 || reply->bytes.at[0] != '-';
    return reply->term.v == 0 || reply->position.term.v == reply->term.v ||
           (shard != NULL && meta_shard_is_leaderless(&s->meta, shard));
}

/* Returns whether the result is the error `wanted`, either as the local error code `o` or
 * as the text of a reply. */
static bool is_error(const struct forward_reply *reply, enum error_code o, enum error_code wanted)
{
    return o == ERROR_NONE ? error_matches_reply(wanted, reply->bytes) : o == wanted;
}

static bool is_uncertain(const struct forward_reply *reply, enum error_code o)
{
    return is_error(reply, o, ERROR_UNCERTAIN) || is_error(reply, o, ERROR_UNCERTAIN_LATE);
}

static void note_uncertain(const struct request *r)
{
    struct client_ctx *c = request_reader(r);

    if (c != NULL && r->writes) client_ctx_note_uncertain(c);
}

/* Delays a client's NOQUORUM error until the request is OUTAGE_WAIT_MS old, so that
 * clients that retry immediately cannot overload the server. The request leaves its
 * queue, so later requests continue. Returns true if the error was delayed. */
static bool delay_noquorum(struct server *s, struct request *r, const struct forward_reply *reply,
                           enum error_code o)
{
    const uint64_t due_ns = r->born.ns + OUTAGE_WAIT_MS * NS_PER_MS;

    if (r->origin != FROM_CLIENT || s->now.ns >= due_ns) return false;
    if (!is_error(reply, o, ERROR_NOQUORUM)) return false;
    r->refusal = ERROR_NOQUORUM;
    r->deadline.ns = due_ns;
    r->answer->pending = NULL;
    request_enter(s, r, REQUEST_REFUSED);
    return true;
}

void request_finish(struct server *s, struct request *r, const struct forward_reply *reply,
                    enum error_code o)
{
    if (r->state == REQUEST_SENT && o == ERROR_NONE) request_queue_answered(r);
    if (r->state != 0) request_leave(s, r);
    if (paxos_wait_repeats(s, r, reply, o)) {
        request_enter(s, r, REQUEST_WAITING);
        group_state_retry(s, server_group_state(s, r->group));
        return;
    }
    if (r->queue != NULL && o == ERROR_NONE) r->queue->advanced_at = s->now;
    request_queue_leave(s, r);
    reply_flow_unreserve(s, r);
    if (delay_noquorum(s, r, reply, o)) return;
    if (o == ERROR_UNCERTAIN || o == ERROR_UNCERTAIN_LATE) s->stats.uncertain++;
    if (is_uncertain(reply, o)) note_uncertain(r);
    if (is_error(reply, o, ERROR_LOST) && request_reader(r) != NULL)
        client_ctx_forget_lost(request_reader(r), r->group);
    switch (r->origin) {
    case FROM_CLIENT:
        r->answer->pending = NULL;
        if (o != ERROR_NONE) {
            pending_reply_error(s, r->answer, o);
            break;
        }
        const struct shard_position seen = position_in(&reply->position);
        if (r->answer->client_ctx != NULL)
            client_ctx_note(r->answer->client_ctx, r->group, &seen, may_have_written(s, r, reply));
        else if (r->waits)
            undo_request(s, r, reply->bytes);
        buf_put(&r->answer->bytes, reply->bytes.at, reply->bytes.len);
        r->answer->far = reply->external;
        block_ref(reply->external.block);
        r->answer->replies = 1;
        pending_reply_ready(s, r->answer);
        break;
    case FROM_PEER: {
        struct forward_reply out = {.status = FORWARD_DONE};
        struct buf text = buf_new(s->mem);
        if (o != ERROR_NONE) {
            error_bytes(&text, r->resp, o);
            out.bytes = buf_bytes(&text);
        } else {
            out.bytes = reply->bytes;
            out.external = reply->external;
            out.position = reply->position;
        }
        reply_to_peer(s, r, &out);
        buf_free(&text);
        break;
    }
    case FROM_TASK: task_result(s, r, reply, o); break;
    case FROM_SERVER:
        if (r->done != NULL) r->done(s, r, reply, o);
        break;
    }
    request_free(s, r);
}

void request_refuse(struct server *s, struct group_state *gs, struct request *r,
                    enum forward_status status)
{
    struct forward_reply out = {
        .status = status, .term = gs->route->hint_term, .leader = gs->route->hint};
    if (group_state_replica(gs) != NULL) {
        out.term = shard_term(gs->shard);
        out.leader = shard_leader(gs->shard);
    }
    request_return(s, r, &out);
}

void request_return(struct server *s, struct request *r, const struct forward_reply *reply)
{
    if (r->state != 0) request_leave(s, r);
    reply_to_peer(s, r, reply);
    request_free(s, r);
}

void request_count_reply(struct server *s, struct request *r, uint32_t n)
{
    struct buf bytes = buf_new(s->mem);
    struct reply reply = {&bytes, r->resp};
    reply_int(&reply, n);
    struct forward_reply done = {.status = FORWARD_DONE, .bytes = buf_bytes(&bytes)};
    const struct shard *shard = server_group_state(s, r->group)->shard;
    if (!shard_is_leaderless(shard))
        done.position = position_out(shard_position_at(shard, r->position.index));
    request_finish(s, r, &done, ERROR_NONE);
    buf_free(&bytes);
}

/* Returns the log position to report with a reply. In MODE multi, a read may return data
 * that other replicas wrote. If the client uses SESSION and is connected to another
 * server, the reported position must cover that data too. */
static struct shard_position position_here(struct server *s, const struct request *r,
                                           struct group_state *gs,
                                           const struct shard_reply_condition *condition)
{
    const bool in_session = r->origin == FROM_PEER && r->position.is_committed;

    if (!in_session || condition->wrote || !shard_is_leaderless(gs->shard))
        return shard_position_at(gs->shard, condition->reply_index);
    group_state_touch(s, gs);
    return shard_session_position(gs->shard);
}

void request_condition_result(struct server *s, struct request *r, struct pending_reply *a,
                              enum error_code o)
{
    struct group_state *gs = server_group_state(s, r->group);
    struct forward_reply reply = {
        .status = FORWARD_DONE, .bytes = buf_bytes(&a->bytes), .external = a->far};

    if (r->state == REQUEST_ASKS) {
        if (o == ERROR_PREEMPTED) o = ERROR_NOLEADER;
        if (o == ERROR_NOLEADER && s->now.ns >= r->deadline.ns && !paxos_wait_extends(s, r))
            o = ERROR_NOQUORUM;
        /* Discard the result of this read if an earlier read of the same client may still
         * be evaluated after it. Otherwise the client would see a newer state before an
         * older one. */
        const bool too_early = o == ERROR_NONE && (r->early || !request_queue_is_first(r));
        request_leave(s, r);
        if ((o == ERROR_NOLEADER || too_early) && gs->shard != NULL) {
            for (struct request *later = r->after; later != NULL; later = later->after)
                later->early = later->early || later->state == REQUEST_ASKS;
            r->early = too_early;
            r->tries += !too_early;
            request_enter(s, r, REQUEST_WAITING);
            group_state_retry(s, gs);
            return;
        }
    }
    r->state = 0;
    if (a->condition.reply_index.v != 0 && gs->shard != NULL)
        reply.position = position_out(position_here(s, r, gs, &a->condition));
    request_finish(s, r, &reply, o);
}

/* ---- lost connections and leaders ---- */

static struct request *of_timer(struct heap_node *node)
{
    return (struct request *)(void *)((char *)node - offsetof(struct request, timer));
}

/* Retries a read whose leader or peer connection was lost. Fails the read instead if a
 * later request of the same client has already finished (L3 in request_queue.h). */
static void ask_again(struct server *s, struct group_state *gs, struct request *r)
{
    if (gs->route->hint.v == r->target.v) gs->route->hint.v = 0;
    if (request_queue_has_passed(r)) {
        request_finish(s, r, NULL, ERROR_NOLEADER);
        return;
    }
    request_leave(s, r);
    request_enter(s, r, REQUEST_WAITING);
    group_state_retry(s, gs);
}

void requests_conn_lost(struct server *s, struct conn_id way)
{
    /* Collect the requests first, because finishing a request may modify the hash
     * table. */
    struct heap lost = heap_new(s->mem);
    uint64_t at = 0, id;
    void *value;
    while (hmap_next(&s->route->sent, &at, &id, &value)) {
        struct request *r = value;
        if (r->way.v != way.v) continue;
        /* A write on the lost connection may have been applied. The client's earlier
         * reads must then not be sent again, because they could see that later write (L3
         * in request_queue.h). */
        if (!r->reads_only && s->config.mutant != MUTANT_read_after_lost_write)
            request_queue_answered(r);
        heap_remove(&s->route->timers, &r->timer);
        heap_set(&lost, &r->timer, r->serial);
    }
    for (struct heap_node *node; (node = heap_min(&lost)) != NULL;) {
        struct request *r = of_timer(node);
        heap_remove(&lost, node);
        struct group_state *gs = server_group_state(s, r->group);
        if (r->reads_only) {
            ask_again(s, gs, r);
            continue;
        }
        if (gs->route->hint.v == r->target.v) gs->route->hint.v = 0;
        request_finish(s, r, NULL, ERROR_UNCERTAIN);
    }
    heap_free(&lost);
}

void requests_replica_gone(struct server *s, struct group_state *gs)
{
    struct request *next;
    for (struct request *r = gs->route->rounds; r != NULL; r = next) {
        next = r->next;
        if (r->state == REQUEST_ROUND) {
            request_leave(s, r);
            request_enter(s, r, REQUEST_WAITING);
        } else if (r->state == REQUEST_COPIES) {
            request_finish(s, r, NULL, ERROR_UNCERTAIN);
        } else if (r->state == REQUEST_LEAD) {
            request_finish(s, r, NULL, ERROR_NOLEADER);
        }
    }
}

/* The leader of an older term is unlikely to reply, but a reply may already be in
 * transit. So requests sent to that leader get a short grace period. */
void requests_term_changed(struct server *s, struct group_state *gs)
{
    enum { GRACE_MS = 500, GRACE_ROUND_TRIPS = 3 };
    const struct term term = shard_term(gs->shard);
    uint64_t at = 0, id;
    void *value;
    while (hmap_next(&s->route->sent, &at, &id, &value)) {
        struct request *r = value;
        if (r->group.v != gs->group.v || r->term.v >= term.v || r->term.v == 0) continue;
        const uint64_t soon = s->now.ns + rtt_timeout_ns(GRACE_MS * NS_PER_MS, GRACE_ROUND_TRIPS,
                                                         peer_rtt_ns(s, r->target));
        if (r->timer.key > soon || r->reads_only) heap_set(&s->route->timers, &r->timer, soon);
    }
}

/* ---- timeouts ---- */

/* Returns whether the reply to a forwarded request may just be delayed by a large
 * transfer to or from the leader, or by a backlog in the write-ahead log. */
static bool is_delayed_by_bulk_data(const struct server *s, const struct group_state *gs,
                                    const struct request *r)
{
    if (r->state != REQUEST_SENT) return false;
    if (gs->shard != NULL && r->term.v != 0 && r->term.v < shard_term(gs->shard).v) return false;
    return peer_is_moving(s, r->target) || wal_backlog_bytes(s->wal) >= WAL_SYNC_BYTES;
}

/* Handles the early timer of a forwarded read. Retries the read elsewhere if the target
 * server has become unreachable or is no longer the leader, and otherwise sets the timer
 * again. Returns false if the request should be treated as timed out. */
static bool is_asked_again(struct server *s, struct group_state *gs, struct request *r)
{
    if (r->state != REQUEST_SENT || !r->reads_only || s->now.ns >= r->deadline.ns) return false;
    const bool deposed = gs->shard != NULL && r->term.v != 0 && r->term.v < shard_term(gs->shard).v;
    /* Retry only if no later request of the client is in flight. Otherwise the repeated
     * read could see the effects of a later write. */
    const bool alone = r->queue->n_out == 1;
    if (deposed && !alone) return false;
    if (alone && (deposed || !outage_hears(s, r->target)))
        ask_again(s, gs, r);
    else
        set_timer(s, r);
    return true;
}

/* Restores the full timeout of a request whose timeout was shortened during an outage, if
 * the outage has ended. Returns true if the timeout was restored. */
static bool restore_deadline(struct server *s, const struct group_state *gs, struct request *r)
{
    if (r->state != REQUEST_WAITING || s->now.ns >= r->deadline.ns) return false;
    if (outage_lasts(s, gs)) return false;
    r->hurried.ns = 0;
    set_timer(s, r);
    return true;
}

static void prepare_waited(struct server *s, struct request *r)
{
    static const uint8_t vote = TXN_VOTE_KEYS_LOCKED;
    const struct forward_reply no = {.status = FORWARD_DONE, .bytes = {&vote, 1}};

    request_finish(s, r, &no, ERROR_NONE);
}

/* Handles the timeout of a request that waits for a resource such as a lock. The request
 * gets a final attempt, which replies according to the current state. Also handles a
 * request that is queued after such a waiting request: it gets a later deadline, because
 * it has not been tried yet. Returns false for all other requests. */
static bool extend_parked_deadline(struct server *s, struct request *r)
{
    const struct request *ahead = r->before;
    const bool in_line = request_queue_in_line(r);

    if (r->state != REQUEST_WAITING) return false;
    while (ahead != NULL && !request_queue_in_line(ahead) && !ahead->waits)
        ahead = ahead->before;
    if (!in_line && ahead == NULL) return false;
    r->deadline.ns = (in_line ? s->now.ns : ahead->deadline.ns) + server_request_timeout_ns(s);
    set_timer(s, r);
    if (in_line) request_queue_unpark(s, r);
    return true;
}

/* Postpones the timeout of a request that may be waiting for a busy server (peer/busy.h).
 * Returns false if the request times out now. A timeout that the client chose, or that an
 * outage has shortened, is not postponed. A former leader is awaited only while it shows
 * signs of life, as it does if it became busy just after it had transferred leadership. */
static bool waits_for_busy_server(struct server *s, const struct group_state *gs, struct request *r)
{
    enum { AGAIN_MS = 100, ALIVE_MS = 500 };

    if (r->state == REQUEST_COPIES || r->state == REQUEST_REFUSED) return false;
    if (server_is_overdue(s, r->deadline, gs->patient_until)) return false;
    if (r->state == REQUEST_SENT && gs->shard != NULL && r->term.v != 0 &&
        r->term.v < shard_term(gs->shard).v) {
        if (s->now.ns >= gs->patient_until.ns ||
            s->now.ns >= peer_heard(s, r->target).ns + ALIVE_MS * NS_PER_MS)
            return false;
    } else if (s->now.ns < r->deadline.ns) {
        return false;
    }
    heap_set(&s->route->timers, &r->timer, s->now.ns + AGAIN_MS * NS_PER_MS);
    return true;
}

/* Restarts the timeout of a client's pipelined request while the earlier requests keep
 * getting replies from another server. Large requests are forwarded one at a time, so a
 * pipeline can take longer than the timeout although nothing has failed. */
static bool pipeline_advances(const struct server *s, const struct group_state *gs,
                              struct request *r)
{
    const uint64_t timeout_ns = server_request_timeout_ns(s);

    if (r->origin != FROM_CLIENT || r->queue == NULL || r->claimed || r->closed || r->stale ||
        r->waits || is_paxos(s, r) || group_state_leads(gs) ||
        (r->state != REQUEST_WAITING && r->state != REQUEST_SENT))
        return false;
    if (s->now.ns < r->deadline.ns || s->now.ns < r->born.ns + timeout_ns ||
        s->now.ns >= r->queue->advanced_at.ns + timeout_ns / 2)
        return false;
    r->deadline.ns = r->queue->advanced_at.ns + timeout_ns;
    return true;
}

void request_timeout(struct server *s, struct request *r)
{
    struct group_state *gs = server_group_state(s, r->group);
    if (r->state == REQUEST_WAITING && reply_flow_extend_deadline(s, r)) {
        set_timer(s, r);
        return;
    }
    if (extend_parked_deadline(s, r)) return;
    if (is_asked_again(s, gs, r) || restore_deadline(s, gs, r)) return;
    if (throttle_extends(s, gs, r) || paxos_wait_extends(s, r) || pipeline_advances(s, gs, r)) {
        set_timer(s, r);
        return;
    }
    if (waits_for_busy_server(s, gs, r)) return;

    /* The timeout is extended while large transfers delay the reply. Such transfers may
     * never end, so the extension is at most the time needed to send the largest possible
     * value. */
    if (r->given_up.ns == 0) r->given_up = server_deadline(s, VALUE_MAX);
    if (s->now.ns < r->given_up.ns && is_delayed_by_bulk_data(s, gs, r)) {
        heap_set(&s->route->timers, &r->timer, s->now.ns + NS_PER_SEC);
        return;
    }
    switch (r->state) {
    case REQUEST_WAITING:
        if (s->now.ns >= r->deadline.ns && !r->closed && !r->stale) outage_waited(s, gs);
        if (r->kind == FORWARD_PREPARE && r->claimed)
            prepare_waited(s, r);
        else if (r->origin == FROM_PEER && !r->claimed && !request_is_stale_at_site(s, r))
            request_refuse(s, gs, r, FORWARD_REFUSED);
        else
            request_finish(s, r, NULL,
                           r->closed        ? ERROR_CLOSED
                           : r->claimed     ? ERROR_CLAIMED
                           : r->stale       ? ERROR_STALE
                           : is_paxos(s, r) ? ERROR_NOQUORUM
                                            : ERROR_NOLEADER);
        return;
    case REQUEST_SENT:
        request_finish(s, r, NULL,
                       !r->reads_only ? ERROR_UNCERTAIN_LATE
                       : r->stale     ? ERROR_STALE
                                      : ERROR_NOQUORUM);
        return;
    case REQUEST_ASKS:
        heap_set(&s->route->timers, &r->timer, s->now.ns + NS_PER_SEC);
        /* The request does not time out here. Its pending reply, which waits for a
         * majority to confirm the read, has a separate deadline. */
        return;
    case REQUEST_ROUND: request_finish(s, r, NULL, ERROR_NOQUORUM); return;
    case REQUEST_COPIES:
        request_count_reply(s, r, shard_count_acked_replicas(gs->shard, &r->position));
        return;
    case REQUEST_LEAD: request_finish(s, r, NULL, ERROR_NOLEADER); return;
    case REQUEST_APPLY: {
        struct forward_reply done = {.status = FORWARD_DONE, .bytes = buf_bytes(&r->body)};
        request_finish(s, r, &done, ERROR_NONE);
        return;
    }
    /* The request does not time out here. Its pending reply, which waits for an event
     * such as the commit, has a separate deadline. */
    case REQUEST_AWAITING: return;
    case REQUEST_REFUSED:
        check(r->refusal != ERROR_NONE);
        request_finish(s, r, NULL, r->refusal);
        return;
    }
}

void requests_hurry(struct server *s, struct group_state *gs)
{
    if (gs->route->request_queues == NULL) return;
    outage_look(s, gs);
    if (!outage_lasts(s, gs)) return;
    for (const struct request_queue *queue = gs->route->request_queues; queue != NULL;
         queue = queue->later)
        for (struct request *r = queue->next; r != NULL; r = r->after)
            if (r->state == REQUEST_WAITING && may_hurry(s, r)) hurry(s, r);
}

void requests_way(struct server *s, struct group_state *gs)
{
    if (gs->route->request_queues != NULL) group_state_retry(s, gs);
}

void requests_free(struct server *s)
{
    struct heap_node *node;

    while ((node = heap_min(&s->route->timers)) != NULL) {
        struct request *r = of_timer(node);
        /* Call the request's `done` callback with an error, so that the callback frees
         * r->ctx. */
        if (r->ctx != NULL) r->done(s, r, NULL, ERROR_NOLEADER);
        request_free(s, r);
    }
}
