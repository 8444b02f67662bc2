/* SPDX-License-Identifier: Apache-2.0 */
/* Decides where a request goes: the request is evaluated on this server, is forwarded to
 * the leader, or waits. request.h defines the terms, and request_queue.h describes the
 * ordering rules. */
#include "base/text.h"
#include "context/keyspace_stats.h"
#include "context/out_of_space.h"
#include "context/tombstone.h"
#include "peer/clocks.h"
#include "route/blocking/waiters.h"
#include "route/cutover.h"
#include "route/fetch_wait.h"
#include "route/leader_transfer.h"
#include "route/nearby.h"
#include "route/outage.h"
#include "route/request_internal.h"
#include "route/request_txn.h"
#include "route/reroute.h"
#include "route/source_positions.h"
#include "route/value_wait.h"
#include "shard/evict/admit.h"
#include "shard/position.h"

static struct shard_position position_of(const struct request *r)
{
    if (r->origin == FROM_PEER || r->position.index.v != 0) return r->position;
    const struct client_ctx *c = request_reader(r);
    return c == NULL ? (struct shard_position){0} : client_ctx_must_see(c, r->group);
}

/* ---- evaluation at the leader ---- */

/* Returns whether the request is for a MODE paxos shard. There a read is evaluated again
 * if the other replicas do not confirm the result. */
static bool may_be_evaluated_again(const struct server *s, const struct request *r)
{
    const struct policy *policy = policy_of_group(s, r->group);

    return policy != NULL && policy->mode == MODE_PAXOS;
}

static struct pending_reply *pending_reply_for(struct server *s, struct request *r)
{
    return r->origin == FROM_CLIENT && !may_be_evaluated_again(s, r)
               ? r->answer
               : pending_reply_for_request(s, r);
}

static enum shard_refusal run_wait(struct server *s, struct group_state *gs, struct request *r,
                                   struct forward f)
{
    if (!shard_is_ready_leader(gs->shard)) return SHARD_NOT_LEADER;
    const struct shard_position wrote = position_of(r);
    struct forward_watch w;
    struct bytes args[3];
    int64_t copies = 0, ms = 0;
    if (f.n_watches != 1 || f.n_commands != 1) return SHARD_NOT_LEADER;
    forward_next_watch(&f, &w);
    if (forward_peek_n_args(&f) != 3) return SHARD_NOT_LEADER;
    forward_next_command(&f, args);
    if (!parse_i64(args[1], &copies) || !parse_i64(args[2], &ms)) return SHARD_NOT_LEADER;

    /* After a failover, the log may have a different entry at the write's index. Replicas
     * of that entry must not be counted, so check that the write is still in the log. */
    switch (shard_check_position(gs->shard, &wrote)) {
    case POSITION_LOST: return SHARD_POSITION_LOST;
    case POSITION_NOT_REACHED: return SHARD_BEHIND;
    case POSITION_REACHED: break;
    }

    r->position = wrote;
    r->copies = copies <= 0 ? 0 : copies < RAFT_PEERS_MAX ? (uint32_t)copies : RAFT_PEERS_MAX;
    const uint64_t day_ms = UINT64_C(86400000);
    const uint64_t wait_ms = ms > 0 && (uint64_t)ms < day_ms ? (uint64_t)ms : day_ms;
    r->deadline.ns = s->now.ns + wait_ms * NS_PER_MS;
    heap_remove(&s->route->timers, &r->timer);
    r->target = s->identity.server;
    r->term = shard_term(gs->shard);
    if (shard_count_acked_replicas(gs->shard, &wrote) < r->copies)
        shard_request_immediate_acks(gs->shard);
    request_enter(s, r, REQUEST_COPIES);
    group_state_touch(s, gs);
    return SHARD_ACCEPTED;
}

bool request_check_transfer(struct server *s, const struct group_state *gs, struct request *r)
{
    struct buf bytes = buf_new(s->mem);
    struct reply reply = {&bytes, 2};
    const bool ended = lead_look(s, gs, r->target, r->term, &reply) == LEAD_ENDED;
    const struct forward_reply done = {.status = FORWARD_DONE, .bytes = buf_bytes(&bytes)};

    if (ended) request_finish(s, r, &done, ERROR_NONE);
    buf_free(&bytes);
    return ended;
}

static enum shard_refusal run_transfer(struct server *s, struct group_state *gs, struct request *r,
                                       struct forward f)
{
    struct server_id to;

    if (!shard_is_ready_leader(gs->shard) || !lead_read(f, &to)) return SHARD_NOT_LEADER;
    if (to.v != s->identity.server.v) shard_transfer_leadership(gs->shard, to, s->now);
    group_state_touch(s, gs);
    r->target = to;
    r->term = shard_term(gs->shard);
    request_enter(s, r, REQUEST_LEAD);
    (void)request_check_transfer(s, gs, r);
    return SHARD_ACCEPTED;
}

enum error_code request_refusal_error(const struct server *s, enum shard_refusal refusal)
{
    switch (refusal) {
    case SHARD_BACKLOG_FULL:
    case SHARD_TOO_FEW_REPLICAS: return ERROR_NOQUORUM;
    case SHARD_DISK_FULL:
        return s->route->disks.own == DISK_OK && s->route->disks.n_failing_peers > 0
                   ? ERROR_FULL_REPLICAS
                   : out_of_space_error(s);
    case SHARD_NO_MEMORY: return ERROR_FULL_MEMORY;
    case SHARD_OVER_LIMIT: return ERROR_OOM;
    case SHARD_VALUE_OVER_LIMIT: return ERROR_OOM_VALUE;
    case SHARD_LOG_CORRUPT: return ERROR_READONLY;
    case SHARD_CORRUPT: return ERROR_CORRUPT;
    case SHARD_DEDUP_FULL: return ERROR_REQUEST_FULL;
    case SHARD_POSITION_LOST: return ERROR_LOST;
    case SHARD_CLOCK_SKEWED: return ERROR_CLOCKSKEW;
    case SHARD_ACCEPTED:
    case SHARD_NOT_LEADER:
    case SHARD_NOT_READY:
    case SHARD_SEALED:
    case SHARD_PREFIX_CLOSED:
    case SHARD_BEHIND:
    case SHARD_KEYS_LOCKED:
    case SHARD_AWAITS_LOCK:
    case SHARD_FETCHING:
    case SHARD_THROTTLED:
    case SHARD_AWAITS_MEMORY:
    case SHARD_EVICTING:
    case SHARD_BUSY: break;
    }
    return ERROR_NONE;
}

/* Makes a request wait for keys that a transaction has locked. Except for a PREPARE, the
 * wait is at most half the request timeout. A server that forwarded the request thus
 * receives the specific error before its own timeout expires. */
static void wait_for_key_locks(struct server *s, struct request *r)
{
    const uint64_t half_ns = server_request_timeout_ns(s) / 2;

    if (r->kind != FORWARD_PREPARE && r->deadline.ns > s->now.ns + half_ns)
        r->deadline.ns = s->now.ns + half_ns;
    heap_set(&s->route->timers, &r->timer, r->deadline.ns);
    r->claimed = true;
    r->parked = r->serial;
}

/* Limits the wait of a forwarded request at a MODE multi replica that lacks data the
 * client has seen. The replica must reply STALE before the forwarding server times out.
 * After a timeout, that server would not know whether a write was applied and would have
 * to report UNCERTAIN. */
static void limit_wait_at_site(struct server *s, struct request *r)
{
    const uint64_t end_ns = r->born.ns + server_request_timeout_ns(s) / 2;

    if (!request_is_stale_at_site(s, r) || r->deadline.ns <= end_ns) return;
    r->deadline.ns = end_ns;
    heap_set(&s->route->timers, &r->timer, end_ns);
}

/* Returns SHARD_OVER_LIMIT if a write has waited for eviction for half the request timeout
 * while the shard admitted no write, and otherwise `refusal`. A write that only waits for
 * its turn is treated like a throttled one, and does not time out. */
static enum shard_refusal limit_eviction_wait(struct server *s, const struct request *r,
                                              enum shard_refusal refusal)
{
    if (refusal != SHARD_EVICTING) return refusal;
    const struct instant since = shard_evicting_since(server_group_state(s, r->group)->shard);
    const uint64_t began_ns = since.ns > r->born.ns ? since.ns : r->born.ns;

    if (!r->throttled) keyspace_stats_of_group(s, r->group)->shards.evict_waits++;
    return since.ns != 0 && s->now.ns > began_ns + server_request_timeout_ns(s) / 2
               ? SHARD_OVER_LIMIT
               : refusal;
}

/* Returns whether a write that finds the local disk full should wait, because another replica
 * is about to take over. */
static bool awaits_disk_failover(struct server *s, const struct request *r)
{
    return server_group_state(s, r->group)->route->disks.has_better_replicas &&
           s->now.ns < r->born.ns + server_request_timeout_ns(s) / 2;
}

/* Handles a refusal by the shard. Returns true if the refusal is final and the request
 * was finished. Returns false if the request should wait and be retried. */
static bool is_refused(struct server *s, struct request *r, enum shard_refusal refusal)
{
    if (refusal == SHARD_DISK_FULL && awaits_disk_failover(s, r)) return false;
    refusal = limit_eviction_wait(s, r, refusal);
    if (refusal == SHARD_OVER_LIMIT || refusal == SHARD_VALUE_OVER_LIMIT)
        keyspace_stats_of_group(s, r->group)->shards.evict_refusals++;
    const bool throttled = refusal == SHARD_THROTTLED || refusal == SHARD_AWAITS_MEMORY ||
                           refusal == SHARD_EVICTING;
    const enum error_code o = throttled ? throttle_wait(s, r, refusal)
                                        : request_refusal_error(s, refusal);

    r->stale = refusal == SHARD_BEHIND;
    limit_wait_at_site(s, r);
    if (refusal == SHARD_KEYS_LOCKED) wait_for_key_locks(s, r);
    if (o == ERROR_NONE) return false;
    request_finish(s, r, NULL, o);
    return true;
}

/* Makes a request wait for a resource, such as a lock, that another client holds. The
 * request is retried when the resource is released or the wait times out. */
static void park(struct server *s, const struct group_state *gs, struct request *r)
{
    const struct shard_lock_wait parking = shard_last_lock_wait(gs->shard);

    r->parked = parking.wakeup_id;
    r->flow.follows = false; /* The request keeps its place even if its run ends. */
    r->deadline = r->parked_until = parking.until;
    heap_set(&s->route->timers, &r->timer, r->deadline.ns);
}

void request_keep_body(struct request *r, const struct forward *f)
{
    if (r->body.len > 0) return;
    forward_encode(&r->body, f);
    forward_put_watches_and_commands(&r->body, f);
}

/* Handles a request whose keys the shard does not serve now (cutover.h). Returns true if
 * the request was finished or returned to its sender, and false if it waits. */
static bool on_closed(struct server *s, struct group_state *gs, struct request *r, struct forward f,
                      enum shard_refusal *refusal)
{
    *refusal = cutover_refusal(s, r, f);
    r->closed = true;
    if (*refusal == SHARD_PREFIX_CLOSED && r->origin == FROM_PEER)
        cutover_return(s, gs, r);
    else if (cutover_is_overdue(s, r))
        request_finish(s, r, NULL, ERROR_CLOSED);
    else
        return false;
    return true;
}

bool request_evaluate(struct server *s, struct group_state *gs, struct request *r, struct forward f,
                      enum shard_refusal *refusal)
{
    r->closed = false;
    if (reply_flow_defer_ended_run(s, r)) return true;
    if (request_is_swapped(s, r)) return on_closed(s, gs, r, f, refusal);
    if (UNLIKELY(s->route->awaits_subscriptions) && r->group.v != META_GROUP) {
        *refusal = SHARD_BUSY;
        return false;
    }
    if (r->kind == FORWARD_WAIT || r->kind == FORWARD_TRANSFER_LEADER) {
        *refusal = r->kind == FORWARD_WAIT ? run_wait(s, gs, r, f) : run_transfer(s, gs, r, f);
        return *refusal == SHARD_ACCEPTED || is_refused(s, r, *refusal);
    }
    struct pending_reply *a = pending_reply_for(s, r);
    struct shard_reply_condition condition = {0};
    switch (r->kind) {
    case FORWARD_COMMANDS:
    case FORWARD_EXEC: *refusal = run_commands(s, gs, r, f, position_of(r), a, &condition); break;
    case FORWARD_WATCH: *refusal = run_watch(s, gs, r, f, position_of(r), a, &condition); break;
    case FORWARD_META: *refusal = run_meta(s, gs, r, f, a, &condition); break;
    case FORWARD_PREPARE: *refusal = run_prepare(s, gs, r, f, position_of(r), a, &condition); break;
    case FORWARD_TXN_READ: *refusal = run_look(s, gs, r, f, position_of(r), a, &condition); break;
    case FORWARD_BLOCK: *refusal = run_block(s, gs, r, f, position_of(r), a, &condition); break;
    case FORWARD_RESOLVE: *refusal = run_settle(gs, f, a, &condition); break;
    case FORWARD_TXN_STATUS: *refusal = run_tell(s, gs, f, a, &condition); break;
    case FORWARD_POSITIONS: *refusal = run_positions(s, gs, r, f, &condition); break;
    case FORWARD_WAIT:
    case FORWARD_TRANSFER_LEADER:
    case FORWARD_KIND_END: check(false);
    }
    if (*refusal != SHARD_ACCEPTED) {
        if (a->request == r) {
            a->request = NULL;
            pending_reply_free(s, a);
        }
        if (*refusal == SHARD_PREFIX_CLOSED || *refusal == SHARD_SEALED)
            return on_closed(s, gs, r, f, refusal);
        if (*refusal == SHARD_AWAITS_LOCK && r->origin == FROM_PEER &&
            s->route->departure.number != 0) {
            reply_flow_end_run(s, r);
            request_refuse(s, gs, r, FORWARD_REFUSED);
            return true;
        }
        if (*refusal == SHARD_AWAITS_LOCK) park(s, gs, r);
        if (*refusal == SHARD_FETCHING) fetch_wait_begin(s, gs, r);
        if (value_wait_is_pending(r)) group_state_touch(s, gs);
        if (r->logged && r->reads_only &&
            (*refusal == SHARD_THROTTLED || request_refusal_error(s, *refusal) != ERROR_NONE)) {
            /* The shard refused to replicate this read like a write, for example because
             * the log is full. Retry it as an ordinary read, which needs no log space. */
            r->logged = false;
            group_state_retry(s, gs);
            return false;
        }
        return is_refused(s, r, *refusal);
    }
    switch (reply_flow_evaluated(s, gs, r, a, &condition)) {
    case REPLY_STAYS: break;
    case REPLY_WITHHELD: *refusal = SHARD_BUSY; return false;
    case REPLY_DEFERRED: return true;
    }
    if (r->origin == FROM_PEER && s->config.mutant != MUTANT_site_reply_uncovered)
        shard_cover_reply_position(gs->shard, &r->position, s->wal_full != 0, &condition);
    if (r->throttled) gs->route->throttle.since.ns = 0;
    group_state_touch(s, gs);
    if (r->state != 0) request_leave(s, r);
    if (a->request == NULL) {
        a->pending = NULL;
        request_free(s, r);
    } else if (condition.is_paxos && !r->logged && !condition.wrote) {
        r->target = s->identity.server;
        r->term = shard_term(gs->shard);
        r->way.v = WAY_ASKS;
        r->early = false;
        request_keep_body(r, &f);
        request_enter(s, r, REQUEST_ASKS);
    } else {
        request_enter(s, r, REQUEST_AWAITING);
    }
    pending_reply_hold(s, a, gs, &condition);
    return true;
}

/* ---- choosing the destination ---- */

bool request_has_local_replica(const struct server *s, const struct group_state *gs)
{
    const struct meta_shard *target = meta_shard(&s->meta, gs->group);
    return group_state_replica(gs) != NULL &&
           (target == NULL || meta_shard_has_member(target, s->identity.server));
}

bool request_hint_is_usable(const struct server *s, const struct group_state *gs)
{
    const struct meta_shard *shard = meta_shard(&s->meta, gs->group);
    const struct server_id hint = gs->route->hint;

    if (hint.v == 0 || !outage_may_ask(s, hint)) return false;
    return shard == NULL || !meta_shard_is_leaderless(&s->meta, shard) ||
           meta_shard_has_member(shard, hint);
}

/* Returns the next reachable voter to try when the leader is unknown, or 0. Any replica
 * knows more about the leader than this server does. */
static struct server_id next_replica_to_ask(const struct server *s, const struct group_state *gs)
{
    const struct meta_shard *shard = meta_shard(&s->meta, gs->group);

    if (shard == NULL) return (struct server_id){0};
    const uint32_t first = nearby_first_voter(s, shard) + gs->route->tries;
    for (uint32_t i = 0; i < shard->n_voters; i++) {
        const struct server_id voter = shard->voters[(first + i) % shard->n_voters];
        if (outage_may_ask(s, voter)) return voter;
    }
    return (struct server_id){0};
}

/* Ensures that the waiting requests are retried no later than `at`. */
static void retry_at(struct server *s, struct instant at)
{
    if (s->route->ask_at.ns == 0 || at.ns < s->route->ask_at.ns) s->route->ask_at = at;
}

/* Returns the presumed leader and sets `term`. There are two sources: the local replica,
 * and the leader that other servers' replies last named (route_group.hint). The local
 * replica is preferred unless its term is older, which happens if the replica is new or
 * no longer receives messages. If neither source helps, returns a replica to try (with
 * term 0), or 0 while backing off. */
static struct server_id leader_of(struct server *s, struct group_state *gs, struct term *term)
{
    if (request_has_local_replica(s, gs)) {
        const struct raft_info info = shard_raft_status(gs->shard);
        *term = info.term;
        if (info.term.v >= gs->route->hint_term.v &&
            (info.leader.v != 0 || info.config.n_voters > 0))
            return info.leader;
    }
    *term = gs->route->hint_term;
    if (request_hint_is_usable(s, gs)) return gs->route->hint;

    *term = (struct term){0};
    if (s->now.ns >= gs->route->ask_at.ns) return next_replica_to_ask(s, gs);
    retry_at(s, gs->route->ask_at);
    return (struct server_id){0};
}

void request_try_next_replica(struct server *s, struct group_state *gs, struct server_id asked)
{
    enum { PAUSE_MS = 1, DOUBLED_MAX = 6 };
    const struct meta_shard *shard = meta_shard(&s->meta, gs->group);

    /* Do not advance to the next replica if `asked` is no longer the replica being tried.
     * Its refusal of another request has then already advanced `tries`. */
    if (next_replica_to_ask(s, gs).v != asked.v) return;
    gs->route->tries++;
    if (shard == NULL || gs->route->tries % shard->n_voters != 0) return;
    const uint32_t rounds = gs->route->tries / shard->n_voters;
    /* The mutant, a deliberate bug that tests the simulator's checkers, lets the backoff
     * grow too long. */
    const uint32_t most = s->config.mutant == MUTANT_asked_ever_less ? 14 : DOUBLED_MAX;
    gs->route->ask_at.ns = s->now.ns + (PAUSE_MS * NS_PER_MS << (rounds < most ? rounds : most));
}

bool request_target_still_leads(struct server *s, struct group_state *gs, const struct request *r)
{
    struct term term;

    return r->term.v != 0 && leader_of(s, gs, &term).v == r->target.v && term.v == r->term.v;
}

/* Moves the request's body into a reference-counted block, unless it is in one. */
static void share_body(struct request *r)
{
    if (r->shared != NULL) return;
    r->shared = block_from_buf(&r->body);
    r->body = r->shared->bytes;
}

/* Returns the position that the target of `r` must have reached. A follower needs all that
 * the client has seen even outside a session, or it could return older data. */
static struct shard_position position_to_send(const struct request *r)
{
    const struct client_ctx *c = request_reader(r);

    if (r->term.v != NEARBY_TERM || c == NULL) return position_of(r);
    return client_ctx_position(c, r->group);
}

/* Appends the request's body to a peer message and sends the message. For a large body,
 * only the header that changes with each attempt is copied; the rest is sent by
 * reference. */
static void put_body(struct server *s, struct request *r, struct buf *out, size_t start)
{
    const bool large = r->body.len >= BLOCK_BYTES_MIN;
    const size_t at = out->len;
    buf_put(out, r->body.at, large ? FORWARD_TARGET_BYTES : r->body.len);
    const struct forward_position position = position_out(position_to_send(r));
    const struct term term = {r->nearby == NEARBY_SENT ? NEARBY_TERM : r->term.v};
    forward_set_target(out->at + at, r->id, term, r->database, &position);
    forward_set_flow(out->at + at, r->flow);
    if (!large) {
        peer_said(s, r->target, start);
        return;
    }
    share_body(r);
    const struct external_section rest = {
        .block = r->shared,
        .block_offset = FORWARD_TARGET_BYTES,
        .len = r->body.len - FORWARD_TARGET_BYTES,
        .insert_offset = out->len,
    };
    peer_said_around(s, r->target, start, &rest);
}

/* Returns the request queue that `r` is in or would join, or NULL if its client has no
 * other request for the group. */
static const struct request_queue *request_queue_of_request(const struct request *r)
{
    const struct client_ctx *c = request_client_ctx(r);

    return r->queue != NULL || c == NULL ? r->queue : request_queue_find(c, r->group);
}

/* Returns the server to forward to. In MODE multi the first attempt goes to the replica
 * that last served the connection, because only that replica is sure to have all data
 * that the connection has read or written. */
static struct server_id target_of(struct server *s, struct group_state *gs, const struct request *r,
                                  struct term *term)
{
    const struct server_id leader = leader_of(s, gs, term);
    const struct shard_position seen = position_of(r);
    const struct server_id site = position_origin_server(&seen);

    if (site.v == 0 || site.v == leader.v || r->target.v != 0) return leader;
    const struct meta_shard *shard = meta_shard(&s->meta, r->group);
    if (shard == NULL || !meta_shard_is_leaderless(&s->meta, shard) ||
        !meta_shard_has_member(shard, site) || !outage_may_ask(s, site))
        return leader;
    *term = (struct term){0};
    return site;
}

/* Returns whether the client has an uncommitted command from when this server led the
 * shard. The applied state may not include that command yet, so a local read could miss
 * it. So could another replica in MODE multi and MODE paxos. */
static bool has_awaiting_reply(const struct client_ctx *c, const struct group_state *gs)
{
    /* A follower rarely has such replies. Searching the client's replies for each read
     * would take quadratic time in a long pipeline. */
    if (gs->route->awaiting == NULL) return false;
    for (const struct pending_reply *a = c->answers; a != NULL; a = a->next)
        if (a->pending != NULL
                ? a->pending->state == REQUEST_AWAITING && a->pending->group.v == gs->group.v
                : a->state == PENDING_REPLY_AWAITING && a->gs == gs)
            return true;
    return false;
}

static bool forward(struct server *s, struct group_state *gs, struct request *r)
{
    const struct request_queue *queue = request_queue_of_request(r);
    struct way way;
    if (UNLIKELY(r->closed) && s->now.ns < r->resend_at.ns) {
        retry_at(s, r->resend_at);
        return false;
    }
    way.target = target_of(s, gs, r, &way.term);
    way.conn = peer_way(s, way.target);
    if (!nearby_redirect(s, gs, r, queue, &way)) return false;
    const struct server_id target = way.target;
    if (target.v == 0 || target.v == s->identity.server.v) return false;
    if (!outage_may_ask(s, target)) return false;
    if (!request_queue_may_go(queue, r, way) || !reply_flow_may_forward(s, r, queue)) return false;

    const struct client_ctx *c = request_client_ctx(r);
    if (UNLIKELY(gs->withheld) && c != NULL && has_awaiting_reply(c, gs)) return false;
    const uint64_t count = ++s->route->next_request & ((UINT64_C(1) << FORWARD_COUNT_BITS) - 1);
    r->id = (c != NULL ? c->number : r->serial) << FORWARD_COUNT_BITS | count;
    if (request_client_id(c) == 0) r->id |= FORWARD_NO_CLIENT_ID;
    r->target = target;
    r->term = way.term;
    r->way = way.conn;
    if (r->by_sha) script_cache_tell(s, r);
    size_t start;
    struct buf *body = peer_say(s, target, r->group, MESSAGE_FORWARD, &start);
    if (body == NULL) return false;
    put_body(s, r, body, start);
    s->stats.forwarded++;
    request_enter(s, r, REQUEST_SENT);
    nearby_forwarded(s, r);
    return true;
}

static bool replica_can_read(const struct group_state *gs)
{
    return gs->shard != NULL && shard_applied_index(gs->shard).v > 0 &&
           shard_leader(gs->shard).v != 0;
}

bool request_reads_expired_key(struct server *s, struct group_state *gs, const struct request *r)
{
    struct forward f;
    struct decoded d;
    struct wall_time first;
    if (s->config.mutant == MUTANT_follower_expires) return false;
    if (!store_next_expiry_time(shard_store(gs->shard), &first)) return false;
    if (first.ms >= s->wall.ms || !forward_decode(buf_bytes(&r->body), &f)) return false;
    bool yes = false;
    if (decode(s, f, &d)) {
        const struct shard_request q = shard_request_of(s, &d, r);
        yes = shard_request_has_expired_key(gs->shard, &q);
    }
    decoded_free(s, &d);
    return yes;
}

enum shard_position_state request_check_position(struct server *s, const struct group_state *gs,
                                                 struct request *r)
{
    const struct client_ctx *c = request_reader(r);
    const struct shard_position p = c != NULL ? client_ctx_position(c, r->group)
                                              : (struct shard_position){0};
    shard_set_read_visibility(gs->shard, r->read);
    const enum shard_position_state state = shard_check_position(gs->shard, &p);

    r->stale = state == POSITION_NOT_REACHED;
    if (state != POSITION_LOST) return state;
    if (c != NULL && !client_ctx_in_session(c, r->group))
        /* A failover has lost data that the client has seen. Only a session (SESSION or
         * WATCH) turns that into an error, so this client may read the older state. */
        return POSITION_REACHED;
    request_finish(s, r, NULL, ERROR_LOST);
    return state;
}

bool request_read_local(struct server *s, struct group_state *gs, struct request *r)
{
    struct forward f;
    const bool ok = forward_decode(buf_bytes(&r->body), &f);
    check(ok);
    struct decoded d;
    struct buf bytes = buf_new(s->mem);
    struct reply reply = {&bytes, r->resp};
    bool open = true;
    struct external_section far = {0};
    r->fetch = 0;
    if (decode(s, f, &d)) {
        struct shard_request q = shard_request_of(s, &d, r);
        if (r->origin == FROM_CLIENT || r->origin == FROM_PEER) q.external = &far;
        q.verification = &r->verification;
        q.fetch_tag = fetch_wait_target(s, r);
        open = !request_misses_adoption(&s->meta, r->group, &d) &&
               shard_read_locally(gs->shard, &q, &reply);
        /* The read may need a large value from disk, so schedule the shard to do its
         * pending work at the end of this event loop iteration. */
        group_state_touch(s, gs);
    } else {
        reply_error(&reply, "ERR cannot execute the command: this server could not decode it");
    }
    decoded_free(s, &d);
    const struct shard_position saw = shard_position_at(gs->shard, shard_visible_index(gs->shard));
    const struct forward_reply done = {.status = FORWARD_DONE,
                                       .bytes = buf_bytes(&bytes),
                                       .position = position_out(saw),
                                       .external = far};
    const bool waits = !open && (value_wait_is_pending(r) || r->fetch != 0);
    if (r->fetch != 0) fetch_wait_begin(s, gs, r);
    if (waits) {
        value_wait_begin_read(s, r);
    } else if (open && !reply_flow_withhold_read(s, r, &done)) {
        route_publish(s);
        request_finish(s, r, &done, ERROR_NONE);
    }
    external_section_release(&far);
    buf_free(&bytes);
    return open || waits;
}

/* Returns the current time for measuring how far the local replica lags the leader. This
 * is the monotonic clock, so that a change of the wall clock has no effect. */
static struct instant lag_now(const struct server *s)
{
    if (s->config.mutant != MUTANT_lag_by_wall) return s->now;
    /* The mutant, a deliberate bug that tests the simulator's checkers, uses the
     * wall-clock time that has elapsed since startup. */
    const int64_t passed_ms = clocks_own_ms(s) - s->started_wall.ms;
    return (struct instant){s->started.ns + (passed_ms > 0 ? (uint64_t)passed_ms : 0) * NS_PER_MS};
}

/* Returns whether the replica has caught up with the state that it had before its last
 * restart. Until then, a local read could return older data than an earlier read did, so
 * reads go to the leader. The meta shard must have caught up too, because the cluster
 * metadata maps keys to shards. */
static bool has_regained(const struct server *s, const struct group_state *gs)
{
    const struct group_state *meta = server_group_state_find(s, (struct group_id){META_GROUP});

    return shard_has_reapplied_log(gs->shard) &&
           (meta == NULL || meta->shard == NULL || shard_has_reapplied_log(meta->shard));
}

bool request_replica_lags(const struct server *s, const struct group_state *gs,
                          const struct request *r)
{
    return !has_regained(s, gs) ||
           (r->maxlag_ms > 0 &&
            !shard_is_within_lag(gs->shard, lag_now(s), r->maxlag_ms * NS_PER_MS));
}

/* Serves a read from the local follower replica if the keyspace's READ option allows
 * that. Returns true if the request was finished, or now waits for the leader to confirm
 * that the replica is up to date (Raft ReadIndex). */
static bool read_at_replica(struct server *s, struct group_state *gs, struct request *r)
{
    if (!r->reads_only || r->kind != FORWARD_COMMANDS || r->origin == FROM_PEER) return false;
    if (r->at_leader || !request_has_local_replica(s, gs)) return false;
    if (shard_applied_index(gs->shard).v == 0) return false;
    /* A follower that cannot log its term sends no message, and stops receiving entries. */
    if (UNLIKELY(s->route->disks.own > DISK_FULL) && shard_leader(gs->shard).v != 0) return false;
    struct client_ctx *c = request_client_ctx(r);
    if (c != NULL && c->tracker != NULL && s->config.mutant != MUTANT_tracking_follower)
        /* A client with CLIENT TRACKING reads at the leader, because a follower could
         * return the old value after the invalidation was sent (TR1 in
         * pubsub/tracking.h). */
        return false;
    if (r->read == READ_ANY) {
        /* The replica is within a large entry. The read goes to the leader, or waits
         * until the entry is applied. */
        if (shard_has_partial_entry(gs->shard) && s->config.mutant != MUTANT_partial_read)
            return false;
        if (request_queue_has_earlier(request_queue_of_request(r), r)) return false;
        if (c != NULL && has_awaiting_reply(c, gs)) return false;
        switch (request_check_position(s, gs, r)) {
        case POSITION_REACHED: break;
        /* The client has seen newer data than this replica has, so the request is
         * forwarded to the leader or waits. */
        case POSITION_NOT_REACHED: return false;
        case POSITION_LOST: return true;
        }
        r->stale = request_replica_lags(s, gs, r);
        if (r->stale) return false;
        if (request_read_local(s, gs, r)) return true;
        r->at_leader = true;
        return false;
    }
    if (r->read != READ_LINEARIZABLE || !replica_can_read(gs)) return false;
    /* A server above its memory limit receives few entries, so the read would wait. */
    if (s->route->throttle.is_over) return false;
    /* If this server is the leader but not ready yet, wait. The code below is for
     * followers only: a leader numbers its ReadIndex rounds differently. */
    if (shard_leader(gs->shard).v == s->identity.server.v) return false;
    if (!request_queue_may_go(request_queue_of_request(r), r,
                              request_way_here(s, gs, r->reads_only)))
        return false;
    r->round = shard_request_read_index(gs->shard, s->now);
    r->target = s->identity.server;
    r->term = shard_term(gs->shard);
    request_enter(s, r, REQUEST_ROUND);
    group_state_touch(s, gs);
    return true;
}

struct term request_leader_term_here(const struct group_state *gs)
{
    if (group_state_replica(gs) == NULL) return (struct term){0};
    const struct raft_info info = shard_raft_status(gs->shard);
    return info.role == RAFT_LEADER ? info.term : (struct term){0};
}

/* Returns whether no peer has connected in the first seconds after startup. A replica
 * with a corrupt log may wrongly believe that it is the only one, because it lost the
 * entries that added other servers. Such servers would connect soon after startup. */
static bool seems_alone(const struct server *s)
{
    enum { ALONE_AFTER_MS = 3000 };
    return peers_known(s) == 0 && s->now.ns > s->started.ns + ALONE_AFTER_MS * NS_PER_MS;
}

bool request_term(struct server *s, struct group_id group, struct term *term)
{
    struct group_state *gs = server_group_state(s, group);

    *term = group_state_leads(gs) ? shard_term(gs->shard) : (struct term){0};
    return term->v != 0 || (leader_of(s, gs, term).v != 0 && term->v != 0);
}

static void on_leader_replied(struct server *s, struct request *r,
                              const struct forward_reply *reply, enum error_code o)
{
    (void)reply;
    /* After an error, the pause of a second applies. */
    if (o == ERROR_NONE) server_group_state(s, r->group)->route->asks_leader = false;
}

void request_ask_leader(struct server *s, struct group_id group)
{
    struct group_state *gs = server_group_state(s, group);
    const bool lately = gs->route->leader_asked.ns != 0 &&
                        s->now.ns < gs->route->leader_asked.ns + NS_PER_SEC;

    if (request_has_local_replica(s, gs) && shard_raft_status(gs->shard).config.n_voters > 0)
        return;
    if (lately && (gs->route->asks_leader || request_hint_is_usable(s, gs))) return;
    gs->route->leader_asked = s->now;
    gs->route->asks_leader = true;
    struct request *r = request_new(s, FORWARD_WATCH, group, 2);
    const struct forward f = {.kind = FORWARD_WATCH, .resp_version = 2};
    forward_encode(&r->body, &f);
    r->origin = FROM_SERVER;
    r->done = on_leader_replied;
    r->reads_only = true;
    r->read = READ_LINEARIZABLE;
    request_submit(s, r);
}

/* Fails a PREPARE that may run only in the term r->only, if the shard refused it or that
 * term has ended. The PREPARE must not be retried at a new leader, because that leader
 * may already have reported to another shard that it has not prepared the transaction.
 * Returns true if the request was failed. */
static bool fail_if_term_ended(struct server *s, struct group_state *gs, struct request *r,
                               enum shard_refusal refusal)
{
    struct term term;

    if (r->only.v == 0 || refusal == SHARD_KEYS_LOCKED) return false;
    if ((refusal == SHARD_ACCEPTED || refusal == SHARD_FETCHING) &&
        request_term(s, r->group, &term) && term.v == r->only.v)
        return false;
    if (r->origin == FROM_PEER)
        request_refuse(s, gs, r, FORWARD_REFUSED);
    else
        request_finish(s, r, NULL, ERROR_NOLEADER);
    return true;
}

/* Evaluates a request from its stored body. The shard may keep a large value in that body
 * instead of copying it, unless the body is still being sent to another server. */
static bool evaluate_body(struct server *s, struct group_state *gs, struct request *r,
                          enum shard_refusal *refusal)
{
    struct block *const lent = s->route->lent;
    const size_t lent_at = s->route->lent_at;
    struct forward f;

    if (r->kind == FORWARD_COMMANDS && r->writes && r->body.len >= BLOCK_BYTES_MIN) {
        share_body(r);
        s->route->lent = r->shared->refs == 1 ? r->shared : NULL;
        s->route->lent_at = 0;
    }
    const bool ok = forward_decode(buf_bytes(&r->body), &f);
    check(ok);
    const bool ended = request_evaluate(s, gs, r, f, refusal);
    s->route->lent = lent;
    s->route->lent_at = lent_at;
    return ended;
}

/* Returns whether the session for which `r` reads or writes may use the request's shard
 * (source_positions.h). */
static enum shard_position_state check_session(struct server *s, const struct request *r)
{
    struct client_ctx *c = request_reader(r);

    if (r->origin == FROM_TASK && r->kind == FORWARD_WATCH && r->group.v != META_GROUP)
        c = r->task->answer->client_ctx;
    if (r->origin == FROM_SERVER && r->kind == FORWARD_BLOCK) c = blocked_client(r);
    if (c == NULL || !source_positions_matter(s, c)) return POSITION_REACHED;
    return source_positions_check(s, c, r->group);
}

/* Evaluates or forwards a request that is routed correctly. Returns as request_go(). */
static bool dispatch(struct server *s, struct group_state *gs, struct request *r)
{
    if (group_state_leads(gs)) {
        const struct way way = request_way_here(s, gs, r->reads_only && !r->logged);
        if (!request_queue_may_go(request_queue_of_request(r), r, way)) return false;
        enum shard_refusal refusal;
        return evaluate_body(s, gs, r, &refusal) || fail_if_term_ended(s, gs, r, refusal);
    }
    if (r->origin == FROM_PEER) {
        if (request_leader_term_here(gs).v != 0) return false;
        if (r->nearby == NEARBY_SENT && (r->verification != NULL || r->fetch_rounds > 0) &&
            nearby_repeat_read(s, gs, r))
            return true;
        request_refuse(s, gs, r, FORWARD_REFUSED);
        return true;
    }
    if (gs->shard != NULL) {
        const struct raft_info info = shard_raft_status(gs->shard);
        /* A shard with only one replica still serves reads when that replica's log is
         * corrupt. The exception is a replica that was removed from this server and later
         * created here again. Its old Raft configuration may list one voter, although
         * other replicas have continued independently. */
        if (info.needs_repair && info.config.n_voters == 1 &&
            info.config.voters[0].v == s->identity.server.v &&
            !tombstone_find(s, gs->group, NULL) && seems_alone(s)) {
            if (!r->reads_only || r->kind != FORWARD_COMMANDS) {
                request_finish(s, r, NULL, ERROR_READONLY);
                return true;
            }
            switch (request_check_position(s, gs, r)) {
            /* The client has seen entries that the corrupt log lacks. Wait, because they
             * may still be repaired. */
            case POSITION_NOT_REACHED: return false;
            case POSITION_LOST: break;
            case POSITION_REACHED:
                if (!request_read_local(s, gs, r)) request_finish(s, r, NULL, ERROR_CLOSED);
                break;
            }
            return true;
        }
    }
    return read_at_replica(s, gs, r) || forward(s, gs, r);
}

bool request_go(struct server *s, struct group_state *gs, struct request *r)
{
    if (fail_if_term_ended(s, gs, r, SHARD_ACCEPTED)) return true;
    if (reply_flow_is_unwanted(r)) {
        request_finish(s, r, &(struct forward_reply){.status = FORWARD_DONE}, ERROR_NONE);
        return true;
    }
    if (UNLIKELY(request_is_outdated(s, r))) {
        /* request_queues_try() reroutes all requests of a client together. */
        if (r->origin == FROM_CLIENT && r->queue == NULL) group_state_retry(s, gs);
        if (r->origin == FROM_CLIENT) return false;
        if (reroute_internal(s, r)) return true;
    }
    if (value_wait_is_pending(r) && value_wait_continue(s, gs, r)) return false;
    if (r->fetch != 0 && fetch_wait_continues(s, r)) return false;
    if (reply_flow_must_wait(s, r)) return false;
    switch (check_session(s, r)) {
    case POSITION_REACHED: return dispatch(s, gs, r);
    case POSITION_NOT_REACHED: r->stale = true; return false;
    case POSITION_LOST: break;
    }
    request_finish(s, r, NULL, ERROR_LOST);
    return true;
}

void request_submit(struct server *s, struct request *r)
{
    struct group_state *gs = server_group_state(s, r->group);
    if (r->body.len >= BLOCK_BYTES_MIN) r->deadline = server_deadline(s, r->body.len);
    if (request_go(s, gs, r)) return;
    request_enter(s, r, REQUEST_WAITING);
    group_state_touch(s, gs);
}
