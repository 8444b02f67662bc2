/* SPDX-License-Identifier: Apache-2.0 */
/* Decides where a request goes: the request is evaluated on this server, is forwarded to
 * the leader, or waits. request.h defines the terms, and request_queue.h describes the
 * ordering rules. */
#include "base/minmax.h"
#include "base/mutation.h"
#include "base/text.h"
#include "context/keyspace_stats.h"
#include "context/out_of_space.h"
#include "context/replica_tombstone.h"
#include "peer/clock_sync.h"
#include "replication/raft/raft.h"
#include "route/outage.h"
#include "route/request/cutover.h"
#include "route/request/fetch_wait.h"
#include "route/request/nearby.h"
#include "route/request/position_origin.h"
#include "route/request/reply_flow.h"
#include "route/request/request_internal.h"
#include "route/request/request_txn.h"
#include "route/request/reroute.h"
#include "route/request/source_positions.h"
#include "route/request/task.h"
#include "route/request/throttle.h"
#include "route/request/value_wait.h"
#include "shard/evict/admit.h"
#include "shard/multi/replication/site_mirror.h"
#include "shard/replica/position.h"
#include "shard/replica/relog.h"
#include "store/corruption.h"
#include "store/fetch.h"

/* ---- evaluation at the leader ---- */

/* A client's request for a MODE paxos shard gets a reply of its own, because a read there is
 * evaluated again if the other replicas do not confirm the result. */
static struct pending_reply *pending_reply_for_evaluation(struct server *s, struct request *r)
{
    return r->origin == FROM_CLIENT && !group_has_slot_owners(s, r->group)
               ? r->reply
               : pending_reply_new_for_request(s, r);
}

static enum shard_refusal evaluate_wait(struct server *s, struct group_state *gs, struct request *r)
{
    const struct decoded_request *d = request_decode(r);
    const struct shard_position write_position = request_required_position(r);
    int64_t n_acks = 0, ms = 0;

    if (!shard_is_ready_leader(gs->shard) || d->n_parameters != 3 ||
        !parse_i64(d->parameters[1], &n_acks) || !parse_i64(d->parameters[2], &ms))
        return SHARD_NOT_LEADER;

    /* After a failover, the log may have a different entry at the write's index. Replicas
     * of that entry must not be counted, so check that the write is still in the log. */
    switch (shard_check_position(gs->shard, &write_position)) {
    case POSITION_LOST: return SHARD_POSITION_LOST;
    case POSITION_NOT_REACHED: return SHARD_BEHIND;
    case POSITION_REACHED: break;
    }

    r->position = write_position;
    r->replica_wait.n_acks_needed = (uint32_t)min_i64(max_i64(n_acks, 0), RAFT_PEERS_MAX);
    const uint64_t day_ms = UINT64_C(86400000);
    const uint64_t wait_ms = ms > 0 && (uint64_t)ms < day_ms ? (uint64_t)ms : day_ms;
    r->deadline.ns = s->now.ns + wait_ms * NS_PER_MS;
    heap_remove(&s->route->timers, &r->timer);
    r->destination.server = s->identity.server;
    r->destination.term = shard_term(gs->shard);
    if (shard_count_acked_replicas(gs->shard, &write_position) < r->replica_wait.n_acks_needed)
        shard_request_immediate_acks(gs->shard);
    request_enter_state(s, r, REQUEST_AWAITING_REPLICA);
    group_state_mark_dirty(s, gs);
    return SHARD_ACCEPTED;
}

enum error_code request_error_for_refusal(const struct server *s, enum shard_refusal refusal)
{
    switch (refusal) {
    case SHARD_BACKLOG_FULL:
    case SHARD_TOO_FEW_REPLICAS: return ERROR_NOQUORUM;
    case SHARD_DISK_FULL:
        return s->route->disks.own == DISK_OK && s->route->disks.n_failing_peers > 0
                   ? ERROR_FULL_REPLICAS
                   : out_of_space_error_code(s);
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
    r->wait.hit_key_lock = true;
    r->wait.resource = r->serial;
}

/* Limits the wait of a forwarded request at a MODE multi replica that lacks data the
 * client has seen. The replica must reply STALE before the forwarding server times out.
 * After a timeout, that server would not know whether a write was applied and would have
 * to report UNCERTAIN. */
static void limit_wait_at_site(struct server *s, struct request *r)
{
    const uint64_t end_ns = r->created_at.ns + server_request_timeout_ns(s) / 2;

    if (!request_is_stale_at_site(s, r) || r->deadline.ns <= end_ns) return;
    r->deadline.ns = end_ns;
    heap_set(&s->route->timers, &r->timer, end_ns);
}

/* Returns SHARD_OVER_LIMIT if a write has waited for eviction for half the request timeout and the
 * shard has admitted no write in that time. Otherwise returns `refusal`. While the shard admits
 * other writes, this write is treated as throttled and does not time out. */
static enum shard_refusal limit_eviction_wait(struct server *s, const struct request *r,
                                              enum shard_refusal refusal)
{
    if (refusal != SHARD_EVICTING) return refusal;
    const struct instant since = shard_evicting_since(
        server_group_state_ensure(s, r->group)->shard);
    const uint64_t began_ns = max_u64(since.ns, r->created_at.ns);

    if (!r->throttle.has_waited) keyspace_stats_of_group(s, r->group)->shards.evict_waits++;
    return since.ns != 0 && s->now.ns > began_ns + server_request_timeout_ns(s) / 2
               ? SHARD_OVER_LIMIT
               : refusal;
}

/* Returns whether a write that finds the local disk full should wait, because another replica
 * is about to take over. */
static bool should_await_disk_failover(struct server *s, const struct request *r)
{
    return server_group_state_ensure(s, r->group)->route->disks.has_better_replicas &&
           s->now.ns < r->created_at.ns + server_request_timeout_ns(s) / 2;
}

/* Handles a refusal by the shard. Returns true if the refusal is final and the request
 * was finished. Returns false if the request should wait and be retried. */
static bool finish_if_refusal_is_final(struct server *s, struct request *r,
                                       enum shard_refusal refusal)
{
    if (refusal == SHARD_DISK_FULL && should_await_disk_failover(s, r)) return false;
    if (refusal == SHARD_BEHIND && position_origin_is_lost(s, r, request_required_position(r)))
        refusal = SHARD_POSITION_LOST;
    refusal = limit_eviction_wait(s, r, refusal);
    const bool throttled = refusal == SHARD_THROTTLED || refusal == SHARD_AWAITS_MEMORY ||
                           refusal == SHARD_EVICTING;
    const enum error_code error = throttled ? throttle_on_request_delayed(s, r, refusal)
                                            : request_error_for_refusal(s, refusal);

    /* Memory may be short. A large request stays prepared, or it would be retried without pause. */
    if (throttled && r->decoded != NULL && !r->decoded->is_large) request_discard_decoded(r);
    r->replica_read.is_stale = refusal == SHARD_BEHIND;
    limit_wait_at_site(s, r);
    if (refusal == SHARD_KEYS_LOCKED) wait_for_key_locks(s, r);
    if (error == ERROR_NONE) return false;
    request_finish(s, r, NULL, error);
    return true;
}

/* Makes a request wait for a resource, such as a lock, that another client holds. The
 * request is retried when the resource is released or the wait times out. */
static void wait_for_resource(struct server *s, const struct group_state *gs, struct request *r)
{
    const struct shard_lock_wait parking = shard_last_lock_wait(gs->shard);

    request_cancel_key_wait(s, r);
    r->wait.resource = parking.wakeup_id;
    /* Keep the request's place in line even if an earlier request of the client is deferred
     * (reply_flow.h). */
    r->reply_flow.forward.follows = false;
    r->deadline = r->wait.lock_until = parking.until;
    heap_set(&s->route->timers, &r->timer, r->deadline.ns);
}

/* Handles a request whose keys the shard does not serve now (cutover.h). Returns true if
 * the request was finished or returned to its sender, and false if it waits. */
static bool handle_moving_keys(struct server *s, struct group_state *gs, struct request *r,
                               enum shard_refusal *refusal)
{
    *refusal = cutover_handle_refusal(s, r);
    r->wait.keys_are_moving = true;
    if (*refusal == SHARD_PREFIX_CLOSED && r->origin == FROM_PEER)
        cutover_return_to_sender(s, gs, r);
    else if (cutover_hold_timed_out(s, r))
        request_finish(s, r, NULL, ERROR_CLOSED);
    else
        return false;
    return true;
}

bool request_evaluate(struct server *s, struct group_state *gs, struct request *r,
                      enum shard_refusal *refusal)
{
    r->wait.keys_are_moving = false;
    if (reply_flow_defer_if_run_ended(s, r)) return true;
    if (request_database_was_swapped(s, r)) return handle_moving_keys(s, gs, r, refusal);
    if (UNLIKELY(s->route->awaits_subscriptions) && r->group.v != META_GROUP) {
        *refusal = SHARD_BUSY;
        return false;
    }
    if (r->kind == FORWARD_WAIT || r->kind == FORWARD_TRANSFER_LEADER) {
        *refusal = r->kind == FORWARD_WAIT ? evaluate_wait(s, gs, r)
                                           : evaluate_leader_transfer(s, gs, r);
        return *refusal == SHARD_ACCEPTED || finish_if_refusal_is_final(s, r, *refusal);
    }
    struct pending_reply *a = pending_reply_for_evaluation(s, r);
    struct shard_reply_condition condition = {0};
    switch (r->kind) {
    case FORWARD_COMMANDS:
    case FORWARD_EXEC: *refusal = evaluate_commands(s, gs, r, a, &condition); break;
    case FORWARD_WATCH: *refusal = evaluate_watch(s, gs, r, a, &condition); break;
    case FORWARD_META: *refusal = evaluate_meta_request(s, gs, r, a, &condition); break;
    case FORWARD_PREPARE: *refusal = evaluate_txn_prepare(s, gs, r, a, &condition); break;
    case FORWARD_TXN_READ: *refusal = evaluate_txn_read(s, gs, r, a, &condition); break;
    case FORWARD_BLOCK:
        *refusal = s->route->blocking_hooks.evaluate(s, gs, r, a, &condition);
        break;
    case FORWARD_RESOLVE: *refusal = evaluate_txn_resolve(gs, r, a, &condition); break;
    case FORWARD_TXN_STATUS: *refusal = evaluate_txn_status(s, gs, r, a, &condition); break;
    case FORWARD_POSITIONS: *refusal = evaluate_source_positions(s, gs, r, &condition); break;
    case FORWARD_WAIT:
    case FORWARD_TRANSFER_LEADER:
    case FORWARD_KIND_END: check(false);
    }
    if (*refusal != SHARD_ACCEPTED) {
        if (a->owner_request == r) {
            a->owner_request = NULL;
            pending_reply_free(s, a);
        }
        if (r->reply_flow.is_undone)
            return reply_flow_withhold_undone_write(s, r) == REPLY_DEFERRED;
        if (*refusal == SHARD_PREFIX_CLOSED || *refusal == SHARD_SEALED)
            return handle_moving_keys(s, gs, r, refusal);
        if (*refusal == SHARD_AWAITS_LOCK && r->origin == FROM_PEER &&
            s->route->departure.number != 0) {
            request_refuse_to_peer(s, gs, r, FORWARD_REFUSED);
            return true;
        }
        if (*refusal == SHARD_AWAITS_LOCK) wait_for_resource(s, gs, r);
        if (*refusal == SHARD_FETCHING) fetch_wait_begin(s, gs, r);
        if (value_wait_is_pending(r)) group_state_mark_dirty(s, gs);
        if (r->paxos.replicate_as_write && r->reads_only &&
            (*refusal == SHARD_THROTTLED || request_error_for_refusal(s, *refusal) != ERROR_NONE)) {
            /* The shard refused to replicate this read like a write, for example because
             * the log is full. Retry it as an ordinary read, which needs no log space. */
            r->paxos.replicate_as_write = false;
            group_state_schedule_retry(s, gs);
            return false;
        }
        return finish_if_refusal_is_final(s, r, *refusal);
    }
    switch (reply_flow_check_reply(s, gs, r, a, &condition)) {
    case REPLY_ACCEPTED: break;
    case REPLY_WITHHELD: *refusal = SHARD_BUSY; return false;
    case REPLY_DEFERRED: return true;
    }
    if (r->origin == FROM_PEER && !IS_MUTANT(s->config.mutant, site_reply_uncovered))
        shard_cover_reply_position(
            gs->shard, &r->position, s->wal_errno != 0,
            UNLIKELY(s->route->disks.own != DISK_OK || s->route->disks.n_failing_peers > 0) &&
                r->kind == FORWARD_COMMANDS,
            &condition);
    if (r->throttle.has_waited) gs->route->throttle.stalled_since.ns = 0;
    group_state_mark_dirty(s, gs);
    if (r->state != 0) request_leave_state(s, r);
    if (a->owner_request == NULL) {
        a->source_request = NULL;
        request_free(s, r);
    } else if (condition.is_paxos && !r->paxos.replicate_as_write && !condition.wrote) {
        r->destination.server = s->identity.server;
        r->destination.term = shard_term(gs->shard);
        r->destination.conn.v = PAXOS_READ_CONN_ID;
        r->paxos.evaluated_too_early = false;
        request_enter_state(s, r, REQUEST_CONFIRMING_READ);
    } else {
        request_enter_state(s, r, REQUEST_AWAITING_CONDITION);
    }
    pending_reply_await_condition(s, a, gs, &condition);
    return true;
}

/* ---- choosing the destination ---- */

bool request_has_local_replica(const struct server *s, const struct group_state *gs)
{
    const struct meta_shard *target = meta_shard(&s->meta, gs->group);
    return group_state_replica(gs) != NULL &&
           (target == NULL || meta_shard_has_member(target, s->identity.server));
}

/* Returns whether requests may be sent to server `id` now. A request to a hung server would
 * probably end as UNCERTAIN, whereas a waiting request can go to the next leader. */
static bool may_forward_to(const struct server *s, struct server_id id)
{
    return outage_may_send_request(s, id) && !peer_is_hung(s, id);
}

bool request_leader_hint_is_usable(const struct server *s, const struct group_state *gs)
{
    const struct meta_shard *shard = meta_shard(&s->meta, gs->group);
    const struct server_id hint = gs->route->leader_hint;

    if (hint.v == 0 || !may_forward_to(s, hint)) return false;
    return shard == NULL || !meta_shard_is_leaderless(&s->meta, shard) ||
           meta_shard_has_member(shard, hint);
}

/* Returns the next reachable voter to try when the leader is unknown, or 0. Any replica
 * knows more about the leader than this server does. */
static struct server_id next_replica_to_try(const struct server *s, const struct group_state *gs)
{
    const struct meta_shard *shard = meta_shard(&s->meta, gs->group);

    if (shard == NULL) return (struct server_id){0};
    const uint32_t first = nearby_first_voter_to_try(s, shard) + gs->route->n_replicas_tried;
    for (uint32_t i = 0; i < shard->n_voters; i++) {
        const struct server_id voter = shard->voters[(first + i) % shard->n_voters];
        if (may_forward_to(s, voter)) return voter;
    }
    return (struct server_id){0};
}

/* Ensures that the waiting requests are retried no later than `at`. */
static void schedule_retry_by(struct server *s, struct instant at)
{
    if (s->route->retry_at.ns == 0 || at.ns < s->route->retry_at.ns) s->route->retry_at = at;
}

/* Returns the presumed leader and sets `term`. There are two sources: the local replica,
 * and the leader that other servers' replies last named (route_group.leader_hint). The local
 * replica is preferred unless its term is older, which happens if the replica is new or
 * no longer receives messages. If neither source helps, returns a replica to try (with
 * term 0), or 0 while backing off. */
static struct server_id presumed_leader(struct server *s, struct group_state *gs, struct term *term)
{
    if (request_has_local_replica(s, gs)) {
        const struct raft_info info = shard_raft_status(gs->shard);
        *term = info.term;
        if (info.term.v >= gs->route->leader_hint_term.v &&
            (info.leader.v != 0 || info.config.n_voters > 0))
            return info.leader;
    }
    *term = gs->route->leader_hint_term;
    if (request_leader_hint_is_usable(s, gs)) return gs->route->leader_hint;

    *term = (struct term){0};
    if (s->now.ns >= gs->route->backoff_until.ns) return next_replica_to_try(s, gs);
    schedule_retry_by(s, gs->route->backoff_until);
    return (struct server_id){0};
}

void request_try_next_replica(struct server *s, struct group_state *gs, struct server_id refused_by)
{
    enum { BACKOFF_BASE_MS = 1, BACKOFF_DOUBLINGS_MAX = 6 };
    const struct meta_shard *shard = meta_shard(&s->meta, gs->group);

    /* Do not advance to the next replica if `refused_by` is no longer the replica being tried. Its
     * refusal of another request has then already advanced `n_replicas_tried`. */
    if (next_replica_to_try(s, gs).v != refused_by.v) return;
    gs->route->n_replicas_tried++;
    if (shard == NULL || gs->route->n_replicas_tried % shard->n_voters != 0) return;
    const uint32_t rounds = gs->route->n_replicas_tried / shard->n_voters;
    /* A deliberate bug lets the backoff grow too long. */
    const uint32_t doublings_max = IS_MUTANT(s->config.mutant, asked_ever_less)
                                       ? 14
                                       : BACKOFF_DOUBLINGS_MAX;
    gs->route->backoff_until.ns = s->now.ns +
                                  (BACKOFF_BASE_MS * NS_PER_MS
                                   << (rounds < doublings_max ? rounds : doublings_max));
}

bool request_target_still_leads(struct server *s, struct group_state *gs, const struct request *r)
{
    struct term term;

    return r->destination.term.v != 0 &&
           presumed_leader(s, gs, &term).v == r->destination.server.v &&
           term.v == r->destination.term.v;
}

/* Returns the log position that the server executing `r` must have reached. Even without SESSION, a
 * follower must have everything that the client has seen, or it could return older data. */
static struct shard_position position_to_send(const struct request *r)
{
    const struct client_ctx *c = request_result_client(r);

    if (r->destination.term.v != NEARBY_TERM || c == NULL) return request_required_position(r);
    return client_seen_position(c, r->group);
}

/* Appends the request's body to a peer message and sends the message. For a large body,
 * only the header that changes with each attempt is copied; the rest is sent by
 * reference. */
static void send_request_body(struct server *s, struct request *r, struct buf *out)
{
    const bool large = r->body.len >= BLOCK_BYTES_MIN;
    const size_t at = out->len;
    buf_put(out, r->body.at, large ? FORWARD_TARGET_BYTES : r->body.len);
    const struct forward_position position = position_to_wire(position_to_send(r));
    const struct term term = {r->replica_read.nearby_state == NEARBY_SENT ? NEARBY_TERM
                                                                          : r->destination.term.v};
    forward_set_target(out->at + at, r->id, term, r->database, &position);
    forward_set_flow(out->at + at, r->reply_flow.forward);
    if (!large) {
        peer_message_end(s, r->destination.server);
        return;
    }
    request_share_body(r);
    const struct external_section rest = {
        .block = r->body_block,
        .block_offset = FORWARD_TARGET_BYTES,
        .len = r->body.len - FORWARD_TARGET_BYTES,
        .insert_offset = out->len,
    };
    peer_message_end_with_external(s, r->destination.server, &rest);
}

/* Returns the request queue that `r` is in or would join, or NULL if its client has no
 * other request for the group. */
static const struct request_queue *find_queue_for_request(const struct request *r)
{
    const struct client_ctx *c = request_client_ctx(r);

    return r->queue != NULL || c == NULL ? r->queue : request_queue_find(c, r->group);
}

/* Returns the only server that may execute `r` if `r` is an import's write to a MODE multi mirror
 * (shard/multi/replication/site_mirror.h). Otherwise returns 0. */
static struct server_id find_import_replica(const struct server *s, const struct request *r)
{
    const struct server_id none = {0};
    struct forward f;

    if (!r->writes || r->origin == FROM_PEER) return none;
    if (r->kind != FORWARD_COMMANDS && r->kind != FORWARD_EXEC) return none;
    if (IS_MUTANT(s->config.mutant, mirror_any_replica)) return none;
    const struct server_id replica = site_mirror_import_replica(&s->meta, r->group);
    return replica.v != 0 && forward_decode_header(buf_bytes(&r->body), &f) && f.is_import ? replica
                                                                                           : none;
}

/* Returns the only server that may execute the next attempt of `r`, or 0 for the usual choice. */
static struct server_id find_required_server(const struct server *s, const struct request *r)
{
    if (r->kind != FORWARD_POSITIONS) return find_import_replica(s, r);
    const struct server_id origin = position_origin_target(r);
    return origin.v != 0 ? origin : source_positions_next_replica(s, r);
}

/* Returns the required server as the target of `r`, or 0 while `r` must wait after a refusal. */
static struct server_id choose_required_target(struct server *s, struct request *r,
                                               struct server_id replica)
{
    enum { RESEND_MS = 50 };

    if (r->destination.server.v != 0 && s->now.ns < r->wait.resend_at.ns) {
        schedule_retry_by(s, r->wait.resend_at);
        return (struct server_id){0};
    }
    r->wait.resend_at.ns = s->now.ns + RESEND_MS * NS_PER_MS;
    return replica;
}

/* Returns the server to forward to. In MODE multi the first attempt goes to the replica
 * that last served the connection, because only that replica is sure to have all data
 * that the connection has read or written. */
static struct server_id choose_forward_target(struct server *s, struct group_state *gs,
                                              const struct request *r, struct term *term)
{
    const struct server_id leader = presumed_leader(s, gs, term);
    const struct shard_position seen = request_required_position(r);
    const struct server_id site = position_origin_server(&seen);

    if (site.v == 0 || site.v == leader.v || r->destination.server.v != 0) return leader;
    const struct meta_shard *shard = meta_shard(&s->meta, r->group);
    if (shard == NULL || meta_shard_has_capability(&s->meta, shard, CAPABILITY_SHARED_POSITIONS) ||
        !meta_shard_has_member(shard, site) || !may_forward_to(s, site))
        return leader;
    *term = (struct term){0};
    return site;
}

/* Returns whether the client has an uncommitted command from when this server led the shard. The
 * applied state may not include that command yet, so a local read could miss it. In MODE multi and
 * MODE paxos, a read at another replica could miss it too. */
static bool has_awaiting_reply(const struct client_ctx *c, const struct group_state *gs)
{
    /* A follower rarely has such replies. Searching the client's replies for each read
     * would take quadratic time in a long pipeline. */
    if (gs->route->awaiting == NULL) return false;
    for (const struct pending_reply *a = c->first_reply; a != NULL; a = a->next)
        if (a->source_request != NULL ? a->source_request->state == REQUEST_AWAITING_CONDITION &&
                                            a->source_request->group.v == gs->group.v
                                      : a->state == PENDING_REPLY_AWAITING && a->gs == gs)
            return true;
    return false;
}

static bool try_forward(struct server *s, struct group_state *gs, struct request *r)
{
    const struct request_queue *queue = find_queue_for_request(r);
    struct request_path path;
    if (UNLIKELY(r->wait.keys_are_moving) && s->now.ns < r->wait.resend_at.ns) {
        schedule_retry_by(s, r->wait.resend_at);
        return false;
    }
    const struct server_id required = find_required_server(s, r);
    path.term.v = 0;
    path.target = required.v != 0 ? choose_required_target(s, r, required)
                                  : choose_forward_target(s, gs, r, &path.term);
    path.conn = peer_send_conn_id(s, path.target);
    if (required.v == 0 && !nearby_redirect(s, gs, r, queue, &path)) return false;
    const struct server_id target = path.target;
    if (target.v == 0 || target.v == s->identity.server.v) return false;
    if (!may_forward_to(s, target)) return false;
    if (!request_queue_may_send(queue, r, path) || !reply_flow_may_forward(s, r, queue))
        return false;

    const struct client_ctx *c = request_client_ctx(r);
    if (UNLIKELY(gs->withheld) && c != NULL && has_awaiting_reply(c, gs)) return false;
    const uint64_t count = ++s->route->next_request_id & ((UINT64_C(1) << FORWARD_COUNT_BITS) - 1);
    r->id = (c != NULL ? c->id : r->serial) << FORWARD_COUNT_BITS | count;
    if (request_client_id(c) == 0) r->id |= FORWARD_NO_CLIENT_ID;
    r->destination.server = target;
    r->destination.term = path.term;
    r->destination.conn = path.conn;
    if (r->may_use_script_sha) script_cache_send_for_request(s, r);
    struct buf *body = peer_message_begin(s, target, r->group, MESSAGE_FORWARD);
    if (body == NULL) return false;
    send_request_body(s, r, body);
    s->stats.forwarded++;
    request_enter_state(s, r, REQUEST_SENT);
    nearby_on_forwarded(s, r);
    return true;
}

static bool replica_can_read(const struct group_state *gs)
{
    return gs->shard != NULL && shard_applied_index(gs->shard).v > 0 &&
           shard_leader(gs->shard).v != 0;
}

bool request_reads_expired_key(struct server *s, struct group_state *gs, struct request *r)
{
    struct wall_time first_expiry;
    if (IS_MUTANT(s->config.mutant, follower_expires)) return false;
    if (!store_next_expiry_time(shard_store(gs->shard), &first_expiry)) return false;
    if (first_expiry.ms >= s->wall.ms) return false;
    const struct shard_request q = request_to_shard_request(s, r);
    struct store *store = shard_store(gs->shard);
    const uint64_t failures = store_read_failure_count(store);
    const struct kv_deferral outer = store_begin_deferral(store, true);
    const bool has_expired_key = shard_request_has_expired_key(gs->shard, &q);
    if (!store_end_deferral(store, outer)) return has_expired_key;
    (void)store_clear_failures_since(store, failures);
    return true;
}

enum shard_position_state request_check_replica_position(struct server *s,
                                                         const struct group_state *gs,
                                                         struct request *r)
{
    const struct client_ctx *c = request_result_client(r);
    const struct shard_position p = c != NULL ? client_seen_position(c, r->group)
                                              : (struct shard_position){0};
    shard_set_read_visibility(gs->shard, r->read);
    const enum shard_position_state state = shard_check_position(gs->shard, &p);

    r->replica_read.is_stale = state == POSITION_NOT_REACHED;
    if (state != POSITION_LOST) return state;
    if (c != NULL && !client_is_in_session(c, r->group))
        /* A failover has lost data that the client has seen. Only a session (SESSION or
         * WATCH) turns that into an error, so this client may read the older state. */
        return POSITION_REACHED;
    request_finish(s, r, NULL, ERROR_LOST);
    return state;
}

bool request_read_local_replica(struct server *s, struct group_state *gs, struct request *r)
{
    const struct decoded_request *d = request_decode(r);
    struct buf bytes = buf_new(s->mem);
    struct reply reply = {&bytes, r->resp};
    bool was_served = true;
    struct external_section external = {0};
    r->fetch.tag = 0;
    if (d->is_valid) {
        struct shard_request q = request_to_shard_request(s, r);
        if (r->origin == FROM_CLIENT || r->origin == FROM_PEER) q.external = &external;
        q.verification = &r->verification;
        q.fetch = &r->fetch;
        q.may_run_in_steps = shard_has_capability(gs->shard, CAPABILITY_LEADER) &&
                             request_local_leader_term(gs).v == 0;
        was_served = !request_predates_adoption(&s->meta, r->group, d) &&
                     shard_read_locally(gs->shard, &q, &reply);
        /* The read may need a large value from disk, so schedule the shard to do its
         * pending work at the end of this event loop iteration. */
        group_state_mark_dirty(s, gs);
    } else {
        reply_error(&reply, "ERR cannot execute the command: this server could not decode it");
    }
    const struct shard_position seen = shard_position_at(gs->shard, shard_visible_index(gs->shard));
    const struct forward_reply done = {.status = FORWARD_DONE,
                                       .bytes = buf_bytes(&bytes),
                                       .position = position_to_wire(seen),
                                       .external = external};
    r->replica_read.awaits_steps = !was_served && shard_delays_large_requests(gs->shard);
    const bool waits = !was_served && (value_wait_is_pending(r) || r->fetch.tag != 0 ||
                                       r->replica_read.awaits_steps);
    if (r->fetch.tag != 0) fetch_wait_begin(s, gs, r);
    if (waits) {
        value_wait_begin_read(s, r);
    } else if (was_served && !reply_flow_withhold_follower_read(s, r, &done)) {
        route_publish_outbox(s);
        request_finish_with_buf(s, r, &bytes, done);
    }
    external_section_release(&external);
    buf_free(&bytes);
    return was_served || waits;
}

/* Returns the current time for measuring how far the local replica lags the leader. This
 * is the monotonic clock, so that a change of the wall clock has no effect. */
static struct instant lag_clock_now(const struct server *s)
{
    if (!IS_MUTANT(s->config.mutant, lag_by_wall)) return s->now;
    /* A deliberate bug uses the wall-clock time that has elapsed since startup. */
    const int64_t elapsed_ms = clock_sync_local_wall_ms(s) - s->started_wall.ms;
    return (struct instant){s->started.ns +
                            (elapsed_ms > 0 ? (uint64_t)elapsed_ms : 0) * NS_PER_MS};
}

/* Returns whether the replica has caught up with the state that it had before its last
 * restart. Until then, a local read could return older data than an earlier read did, so
 * reads go to the leader. The meta shard must have caught up too, because the cluster
 * metadata maps keys to shards. */
static bool has_caught_up_since_restart(const struct server *s, const struct group_state *gs)
{
    const struct group_state *meta = server_group_state_find(s, (struct group_id){META_GROUP});

    return shard_has_reapplied_log(gs->shard) &&
           (meta == NULL || meta->shard == NULL || shard_has_reapplied_log(meta->shard));
}

bool request_replica_lags(const struct server *s, const struct group_state *gs,
                          const struct request *r)
{
    return !has_caught_up_since_restart(s, gs) ||
           (r->replica_read.maxlag_ms > 0 &&
            !shard_is_within_lag(gs->shard, lag_clock_now(s),
                                 r->replica_read.maxlag_ms * NS_PER_MS));
}

bool request_avoids_failed_disk(const struct server *s, const struct group_state *gs)
{
    return UNLIKELY(s->route->disks.own > DISK_FULL) && shard_leader(gs->shard).v != 0;
}

/* Serves a read from the local follower replica if the keyspace's READ option allows
 * that. Returns true if the request was finished, or now waits for the leader to confirm
 * that the replica is up to date (Raft ReadIndex). */
static bool try_follower_read(struct server *s, struct group_state *gs, struct request *r)
{
    if (!r->reads_only || r->kind != FORWARD_COMMANDS || r->origin == FROM_PEER) return false;
    if (r->replica_read.needs_leader || !request_has_local_replica(s, gs)) return false;
    if (shard_applied_index(gs->shard).v == 0) return false;
    if (request_avoids_failed_disk(s, gs)) return false;
    struct client_ctx *c = request_client_ctx(r);
    if (c != NULL && c->tracker != NULL && !IS_MUTANT(s->config.mutant, tracking_follower))
        /* A client with CLIENT TRACKING reads at the leader, because a follower could
         * return the old value after the invalidation was sent (TR1 in
         * pubsub/tracking.h). */
        return false;
    if (r->read == READ_ANY) {
        /* The replica has applied only part of a large log entry. The read goes to the leader, or
         * waits until the whole entry is applied. */
        if (shard_has_partial_entry(gs->shard) && !IS_MUTANT(s->config.mutant, partial_read))
            return false;
        if (request_queue_has_earlier(find_queue_for_request(r), r)) return false;
        if (c != NULL && has_awaiting_reply(c, gs)) return false;
        switch (request_check_replica_position(s, gs, r)) {
        case POSITION_REACHED: break;
        /* The client has seen newer data than this replica has, so the request is
         * forwarded to the leader or waits. */
        case POSITION_NOT_REACHED: return false;
        case POSITION_LOST: return true;
        }
        r->replica_read.is_stale = request_replica_lags(s, gs, r);
        if (r->replica_read.is_stale) return false;
        if (request_read_local_replica(s, gs, r)) return true;
        r->replica_read.needs_leader = true;
        return false;
    }
    if (r->read != READ_LINEARIZABLE || !replica_can_read(gs)) return false;
    /* A server above its memory limit receives few log entries, so a follower read would wait long.
     * Use the leader instead. */
    if (s->route->throttle.is_over_limit) return false;
    /* If this server is the leader but not ready yet, wait. The code below is for
     * followers only: a leader numbers its ReadIndex rounds differently. */
    if (shard_leader(gs->shard).v == s->identity.server.v) return false;
    if (!request_queue_may_send(find_queue_for_request(r), r,
                                request_local_path(s, gs, r->reads_only)))
        return false;
    r->replica_wait.read_index_round = shard_request_read_index(gs->shard, s->now);
    r->destination.server = s->identity.server;
    r->destination.term = shard_term(gs->shard);
    request_enter_state(s, r, REQUEST_READ_INDEX);
    group_state_mark_dirty(s, gs);
    return true;
}

struct term request_local_leader_term(const struct group_state *gs)
{
    if (group_state_replica(gs) == NULL) return (struct term){0};
    const struct raft_info info = shard_raft_status(gs->shard);
    return info.role == RAFT_LEADER ? info.term : (struct term){0};
}

/* Returns whether no peer has connected in the first seconds after startup. A replica
 * with a corrupt log may wrongly believe that it is the only one, because it lost the
 * entries that added other servers. Such servers would connect soon after startup. */
static bool no_peer_has_connected(const struct server *s)
{
    enum { ALONE_AFTER_MS = 3000 };
    return peers_count(s) == 0 && s->now.ns > s->started.ns + ALONE_AFTER_MS * NS_PER_MS;
}

bool request_get_leader_term(struct server *s, struct group_id group, struct term *term)
{
    struct group_state *gs = server_group_state_ensure(s, group);

    *term = group_state_is_leader(gs) ? shard_term(gs->shard) : (struct term){0};
    return term->v != 0 || (presumed_leader(s, gs, term).v != 0 && term->v != 0);
}

static void on_leader_discovery_reply(struct server *s, struct request *r,
                                      const struct forward_reply *reply, enum error_code error)
{
    (void)reply;
    /* After an error, leave `is_discovering_leader` set, so that request_discover_leader() waits a
     * second before the next attempt. */
    if (error == ERROR_NONE)
        server_group_state_ensure(s, r->group)->route->is_discovering_leader = false;
}

void request_discover_leader(struct server *s, struct group_id group)
{
    struct group_state *gs = server_group_state_ensure(s, group);
    const bool tried_recently = gs->route->leader_discovery_at.ns != 0 &&
                                s->now.ns < gs->route->leader_discovery_at.ns + NS_PER_SEC;

    if (request_has_local_replica(s, gs) && shard_raft_status(gs->shard).config.n_voters > 0)
        return;
    if (tried_recently &&
        (gs->route->is_discovering_leader || request_leader_hint_is_usable(s, gs)))
        return;
    gs->route->leader_discovery_at = s->now;
    gs->route->is_discovering_leader = true;
    struct request *r = request_new_leader_check(s, group);
    r->on_done = on_leader_discovery_reply;
    request_submit(s, r);
}

/* Fails a PREPARE that may run only in the term r->required_term, if the shard refused it or that
 * term has ended. The PREPARE must not be retried at a new leader, because that leader
 * may already have reported to another shard that it has not prepared the transaction.
 * Returns true if the request was failed. */
static bool fail_if_term_ended(struct server *s, struct group_state *gs, struct request *r,
                               enum shard_refusal refusal)
{
    struct term term;

    if (r->required_term.v == 0 || refusal == SHARD_KEYS_LOCKED) return false;
    const bool awaits_budget = refusal == SHARD_BUSY && (s->replica_budget.delays_requests ||
                                                         shard_delays_large_requests(gs->shard));
    if ((refusal == SHARD_ACCEPTED || refusal == SHARD_FETCHING || awaits_budget) &&
        request_get_leader_term(s, r->group, &term) && term.v == r->required_term.v)
        return false;
    if (r->origin == FROM_PEER)
        request_refuse_to_peer(s, gs, r, FORWARD_REFUSED);
    else
        request_finish(s, r, NULL, ERROR_NOLEADER);
    return true;
}

/* Evaluates a request from its stored body. The shard may keep a large value in that body
 * instead of copying it, unless the body is still being sent to another server. */
static bool evaluate_stored_body(struct server *s, struct group_state *gs, struct request *r,
                                 enum shard_refusal *refusal)
{
    struct block *const borrowed_block = s->route->borrowed_block;
    const size_t borrowed_offset = s->route->borrowed_offset;

    if (r->kind == FORWARD_COMMANDS && r->writes && r->body.len >= BLOCK_BYTES_MIN) {
        request_share_body(r);
        s->route->borrowed_block = r->body_block->refs == 1 ? r->body_block : NULL;
        s->route->borrowed_offset = 0;
    }
    const bool ended = request_evaluate(s, gs, r, refusal);
    s->route->borrowed_block = borrowed_block;
    s->route->borrowed_offset = borrowed_offset;
    return ended;
}

/* Checks whether the client's session may use the request's shard after a resharding
 * (source_positions.h). */
static enum shard_position_state check_session_positions(struct server *s, const struct request *r)
{
    struct client_ctx *c = request_result_client(r);

    if (r->origin == FROM_TASK && r->kind == FORWARD_WATCH && r->group.v != META_GROUP)
        c = r->task->reply->client_ctx;
    if (r->origin == FROM_SERVER && r->kind == FORWARD_BLOCK)
        c = s->route->blocking_hooks.client_of_request(r);
    if (c == NULL || !source_positions_need_check(s, c)) return POSITION_REACHED;
    return source_positions_check(s, c, r->group);
}

/* Returns whether the shard's only replica is on this server and has a corrupt log. A replica that
 * was removed from this server and later created here again does not count. Its old Raft
 * configuration may list one voter, although other replicas have continued independently. */
static bool is_alone_with_corrupt_log(struct server *s, const struct group_state *gs)
{
    if (gs->shard == NULL) return false;
    const struct raft_info info = shard_raft_status(gs->shard);

    return info.needs_repair && info.config.n_voters == 1 &&
           info.config.voters[0].v == s->identity.server.v &&
           !replica_tombstone_find(s, gs->group, NULL) && no_peer_has_connected(s);
}

/* Serves a read that may return old data, and refuses every other request. The result means the
 * same as that of request_try_dispatch(). */
static bool serve_from_corrupt_log(struct server *s, struct group_state *gs, struct request *r)
{
    if (!r->reads_only || r->kind != FORWARD_COMMANDS) {
        request_finish(s, r, NULL, ERROR_READONLY);
        return true;
    }
    if (gs->group.v != META_GROUP && (r->read == READ_LINEARIZABLE || r->read == READ_LEASE)) {
        request_finish(s, r, NULL, ERROR_CORRUPT_LOG);
        return true;
    }
    switch (request_check_replica_position(s, gs, r)) {
    /* The client has seen entries that the corrupt log lacks. Wait, because they may still be
     * repaired. */
    case POSITION_NOT_REACHED: return false;
    case POSITION_LOST: break;
    case POSITION_REACHED:
        if (!request_read_local_replica(s, gs, r)) request_finish(s, r, NULL, ERROR_CLOSED);
        break;
    }
    return true;
}

/* Evaluates or forwards a request that is routed correctly. The result means the same as that of
 * request_try_dispatch(). */
static bool evaluate_or_forward(struct server *s, struct group_state *gs, struct request *r)
{
    const struct server_id required = find_required_server(s, r);

    if (required.v != 0 && required.v != s->identity.server.v) return try_forward(s, gs, r);
    if (group_state_is_leader(gs)) {
        const struct request_path path = request_local_path(
            s, gs, r->reads_only && !r->paxos.replicate_as_write);
        if (!request_queue_may_send(find_queue_for_request(r), r, path)) return false;
        enum shard_refusal refusal;
        return evaluate_stored_body(s, gs, r, &refusal) || fail_if_term_ended(s, gs, r, refusal);
    }
    if (UNLIKELY(gs->shard != NULL && shard_awaits_loss_acceptance(gs->shard))) {
        request_finish(s, r, NULL, ERROR_CORRUPT_LOG);
        return true;
    }
    if (r->origin == FROM_PEER) {
        if (request_local_leader_term(gs).v != 0) return false;
        if (r->replica_read.nearby_state == NEARBY_SENT &&
            (r->verification != NULL || r->fetch.count > 0 || request_decode(r)->is_large) &&
            nearby_retry_read(s, gs, r))
            return true;
        request_refuse_to_peer(s, gs, r, FORWARD_REFUSED);
        return true;
    }
    if (UNLIKELY(is_alone_with_corrupt_log(s, gs))) return serve_from_corrupt_log(s, gs, r);
    return try_follower_read(s, gs, r) || try_forward(s, gs, r);
}

bool request_try_dispatch(struct server *s, struct group_state *gs, struct request *r)
{
    if (fail_if_term_ended(s, gs, r, SHARD_ACCEPTED)) return true;
    if (reply_flow_is_orphaned_read(r)) {
        request_finish_with_bytes(s, r, (struct bytes){NULL, 0});
        return true;
    }
    if (!request_prepare(s, r)) return false;
    if (UNLIKELY(request_has_outdated_route(s, r))) {
        /* request_queues_retry() reroutes all requests of a client together. */
        if (r->origin == FROM_CLIENT && r->queue == NULL) group_state_schedule_retry(s, gs);
        if (r->origin == FROM_CLIENT) return false;
        if (reroute_internal_request(s, r)) return true;
    }
    if (value_wait_is_pending(r) && value_wait_continue(s, gs, r)) return false;
    if (r->fetch.tag != 0 && fetch_wait_is_pending(s, r)) return false;
    if (gs->shard != NULL && shard_is_evaluating(gs->shard, r->serial)) return false;
    if (UNLIKELY(r->replica_read.awaits_steps) && request_has_local_replica(s, gs)) {
        /* The follower's state was recent enough when the evaluation began. */
        if (shard_awaits_retry(gs->shard, r->serial)) return request_read_local_replica(s, gs, r);
        if (shard_delays_large_requests(gs->shard)) return false;
    }
    r->replica_read.awaits_steps = false;
    if (reply_flow_must_wait(s, r)) return false;
    switch (check_session_positions(s, r)) {
    case POSITION_REACHED: return evaluate_or_forward(s, gs, r);
    case POSITION_NOT_REACHED: r->replica_read.is_stale = true; return false;
    case POSITION_LOST: break;
    }
    request_finish(s, r, NULL, ERROR_LOST);
    return true;
}

void request_submit(struct server *s, struct request *r)
{
    struct group_state *gs = server_group_state_ensure(s, r->group);
    const size_t bytes = request_body_bytes(r);

    if (bytes >= BLOCK_BYTES_MIN) r->deadline = server_request_deadline(s, bytes);
    if (request_try_dispatch(s, gs, r)) return;
    request_enter_state(s, r, REQUEST_WAITING);
    group_state_mark_dirty(s, gs);
}
