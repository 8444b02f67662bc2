/* SPDX-License-Identifier: Apache-2.0 */
/* Moves waiting requests to their new shards. reroute.h has the rules M1 to M4. */
#include "route/request/reroute.h"

#include "base/mutation.h"
#include "base/text.h"
#include "route/request/cutover.h"
#include "route/request/request_queue.h"
#include "route/request/request_wait.h"
#include "shard/shard.h"

/* ---- finding the new shard ---- */

enum placement {
    PLACEMENT_STAYS = 1,
    PLACEMENT_MOVES,
    PLACEMENT_SPANS, /* The keys are in several shards. */
    /* The request cannot be moved to another shard. Either a SWAPDB has left the database without a
     * keyspace, or an EXEC has a command such as FLUSHDB that was meant for the old shard. */
    PLACEMENT_NONE,
};

/* Finds where the request's commands belong now. Sets `group` for PLACEMENT_MOVES. */
static enum placement find_placement(struct server *s, struct request *r, struct group_id *group)
{
    if (request_decode(r)->command_flags & CF_FANOUT)
        return cutover_keys_have_moved(s, r) ? PLACEMENT_NONE : PLACEMENT_STAYS;
    if (!request_find_group_of_keys(s, r, group)) return PLACEMENT_SPANS;
    if (group->v != r->group.v) return PLACEMENT_MOVES;
    return request_database_was_swapped(s, r) ? PLACEMENT_NONE : PLACEMENT_STAYS;
}

/* ---- moving one request ---- */

void request_restart_lock_wait(struct server *s, struct request *r)
{
    const uint64_t waited_ms = (s->now.ns - r->created_at.ns) / NS_PER_MS;
    const struct decoded_request *d = request_decode(r);
    uint64_t ms = shard_lock_wait_ms(d->commands[0], d->args[0], d->n_args[0]);
    struct buf body = buf_new(s->mem);
    char text[I64_TEXT_MAX];

    if (d->header.dedup_id.len == 0) {
        ms = ms > waited_ms ? ms - waited_ms : 1;
        const struct bytes left = format_i64_as_bytes(text, (int64_t)ms);
        forward_encode(&body, &d->header);
        buf_put_varint(&body, d->n_args[0]);
        for (uint32_t i = 0; i < d->n_args[0]; i++) {
            const bool is_wait = i > 4 && i % 2 == 1 &&
                                 bytes_equal_nocase(d->args[0][i - 1], "wait");
            buf_put_blob(&body, is_wait ? left : d->args[0][i]);
        }
        request_replace_body(r, body);
    }
    r->created_at = s->now;
    /* Extend the deadline only while some of the lock's WAIT time remains. Otherwise repeated
     * refusals could postpone the timeout forever. */
    if (ms > 1) r->deadline.ns = s->now.ns + server_request_timeout_ns(s) + ms * NS_PER_MS;
}

/* Takes `r` out of its queue, and resets everything that refers to the old shard. That
 * includes the timeout (M4). */
static void retarget_request(struct server *s, struct request *r, struct group_id group)
{
    const struct policy *policy = policy_of_group(s, group);
    const uint64_t end_ns = s->now.ns + server_request_timeout_ns(s);

    request_queue_remove(s, r);
    r->group = group;
    r->routed_meta_version = s->meta.version;
    r->position = (struct shard_position){0};
    r->read = policy->read;
    r->replica_read.maxlag_ms = policy->maxlag_ms;
    r->replica_read.needs_leader = r->replica_read.command_needs_leader;
    r->wait.keys_are_moving = r->replica_read.is_stale = r->wait.hit_key_lock = false;
    r->replica_read.nearby_state = NEARBY_UNUSED;
    r->destination.server.v = 0;
    memset(&r->paxos, 0, sizeof r->paxos);
    r->wait.resource = r->wait.lock_until.ns = r->timeout.outage_deadline.ns = 0;
    if (r->deadline.ns < end_ns) r->deadline.ns = end_ns;
    if (r->wait.has_lock_wait) request_restart_lock_wait(s, r);
}

/* Moves a waiting request of a client to the queue for `group`. `orphans` is NULL if the
 * client is connected. Otherwise it maps each group to the client's new queue. */
static void move_to_new_queue(struct server *s, struct request *r, struct group_id group,
                              struct hmap *orphans)
{
    retarget_request(s, r, group);
    if (IS_MUTANT(s->config.mutant, reshard_reroutes_unordered)) r->serial = UINT64_MAX - r->serial;
    struct request_queue *queue = orphans != NULL ? hmap_find(orphans, group.v) : NULL;
    if (queue != NULL) request_queue_insert(queue, r);
    request_enter_state(s, r, REQUEST_WAITING);
    if (orphans != NULL) hmap_put(orphans, group.v, r->queue);
    group_state_schedule_retry(s, server_group_state_ensure(s, group));
}

/* Aborts an EXEC whose watched keys have moved. The log indexes that WATCH recorded in the
 * old shard cannot show whether the keys have changed. */
static void abort_exec(struct server *s, struct request *r)
{
    struct buf bytes = buf_new(s->mem);

    reply_null_array(&(struct reply){&bytes, r->resp});
    request_finish_with_bytes(s, r, buf_bytes(&bytes));
    buf_free(&bytes);
}

/* Replaces `r` with a cross-shard transaction, which takes over the pending reply (M3). */
static void convert_to_transaction(struct server *s, struct request *r)
{
    struct client_ctx *c = request_client_ctx(r);

    r->reply->source_request = NULL;
    c->has_rerouted_transaction = true;
    s->route->start_transaction(s, r);
    request_free(s, r);
}

/* Routes one waiting request of a client again. Returns false if the keys now span shards,
 * so that the client's later requests must not continue yet. */
static bool reroute_request(struct server *s, struct request *r, struct hmap *orphans)
{
    struct group_id group;
    const enum placement placement = find_placement(s, r, &group);

    if (placement == PLACEMENT_STAYS) {
        r->routed_meta_version = s->meta.version;
        group_state_schedule_retry(s, server_group_state_ensure(s, r->group));
    } else if (request_decode(r)->n_watches > 0) {
        abort_exec(s, r);
    } else if (placement == PLACEMENT_MOVES) {
        move_to_new_queue(s, r, group, orphans);
    } else if (placement == PLACEMENT_NONE) {
        request_finish(s, r, NULL, ERROR_CLOSED);
    } else {
        if (orphans == NULL) convert_to_transaction(s, r);
        return false;
    }
    return true;
}

/* ---- the requests of a client ---- */

/* Returns whether the client has a request in flight that a leader may still send back unexecuted.
 * A request that waits for a lock is ignored unless the lock has moved to another shard, because
 * such a wait can be long. */
static bool has_returnable_request(struct server *s, const struct client_ctx *c)
{
    struct group_id group;

    for (const struct request_queue *q = c->request_queues; q != NULL; q = q->client_next) {
        if (q->n_in_flight == 0) continue;
        if (q->n_in_flight > 1 || !q->first->wait.has_lock_wait ||
            q->first->state != REQUEST_SENT ||
            find_placement(s, q->first, &group) != PLACEMENT_STAYS)
            return true;
    }
    return false;
}

static void reroute_client(struct server *s, struct client_ctx *c)
{
    if (c->has_rerouted_transaction || has_returnable_request(s, c)) return;
    for (const struct pending_reply *a = c->first_reply; a != NULL; a = a->next) {
        struct request *r = a->source_request;
        if (r == NULL || r->state != REQUEST_WAITING || !request_has_outdated_route(s, r)) continue;
        if (!reroute_request(s, r, NULL)) return;
    }
}

void reroute_fail_outdated_requests(struct server *s, struct request_queue *queue)
{
    for (struct request *r = queue->first_waiting, *after; r != NULL; r = after) {
        after = r->queue_next;
        if (r->state == REQUEST_WAITING && request_has_outdated_route(s, r))
            request_finish(s, r, NULL, ERROR_CLOSED);
    }
}

/* Reroutes the requests of a client that has disconnected. A cross-shard transaction needs a
 * connected client. So a request whose keys now span shards is not executed, and neither are the
 * requests after it. */
static void reroute_orphaned_requests(struct server *s, struct request_queue *queue)
{
    struct hmap orphans = hmap_new(s->mem);
    bool should_continue = true;

    for (struct request *r = queue->first_waiting, *after; should_continue && r != NULL;
         r = after) {
        after = r->queue_next;
        should_continue = reroute_request(s, r, &orphans);
    }
    if (!should_continue) reroute_fail_outdated_requests(s, queue);
    hmap_free(&orphans);
}

void reroute_queue(struct server *s, struct request_queue *queue)
{
    if (queue->client_ctx != NULL)
        reroute_client(s, queue->client_ctx);
    else if (queue->n_in_flight == 0)
        reroute_orphaned_requests(s, queue);
}

void reroute_retry_client(struct server *s, const struct client_ctx *c)
{
    for (const struct request_queue *q = c->request_queues; q != NULL; q = q->client_next)
        if (q->first_waiting != NULL)
            group_state_schedule_retry(s, server_group_state_ensure(s, q->group));
}

void reroute_on_transaction_end(struct server *s, struct client_ctx *c)
{
    c->has_rerouted_transaction = false;
    for (struct request_queue *q = c->request_queues; q != NULL; q = q->client_next)
        q->paused_at = s->now;
    reroute_retry_client(s, c);
}

/* ---- other requests ---- */

bool reroute_internal_request(struct server *s, struct request *r)
{
    struct group_id group;

    /* An internal request with commands undoes the work of a disconnected client. No task would
     * retry it, so move it to the new shard here. */
    if (r->origin == FROM_SERVER && r->kind == FORWARD_COMMANDS &&
        find_placement(s, r, &group) == PLACEMENT_MOVES) {
        retarget_request(s, r, group);
        request_submit(s, r);
        return true;
    }
    if (r->group.v == META_GROUP ||
        (!request_database_was_swapped(s, r) && !cutover_keys_have_moved(s, r))) {
        r->routed_meta_version = s->meta.version;
        return false;
    }
    request_finish(s, r, NULL, ERROR_CLOSED);
    return true;
}

void reroute_on_request_returned(struct server *s, struct request *r)
{
    enum { PAUSE_MS_MIN = 2, PAUSE_AGE_DIVISOR = 4 };
    const struct client_ctx *c = request_client_ctx(r);
    /* Below feature level 4, a leader that returns a request does not also return the client's
     * later requests, so it may have executed them. */
    const bool may_be_overtaken = c != NULL && r->reply_flow.forward.limit == 0 &&
                                  c->last_reply != r->reply;

    if (may_be_overtaken || request_was_overtaken(r)) {
        request_finish(s, r, NULL, ERROR_CLOSED);
        return;
    }
    r->wait.keys_are_moving = true;
    /* The leader's cluster metadata differs from this server's. If this server is behind, the
     * request is rerouted as soon as newer metadata arrives. In case the leader is behind, resend
     * the request after a pause. */
    r->wait.resend_at.ns =
        s->now.ns + PAUSE_MS_MIN * NS_PER_MS +
        (r->wait.has_lock_wait ? 0 : (s->now.ns - r->created_at.ns) / PAUSE_AGE_DIVISOR);
    request_requeue(s, r);
    r->queue->has_deferred_request = true;
}

/* ---- requests that wait at a leader ---- */

/* Retries the requests that wait for a lock or for locked keys which have left the shard.
 * The other waiters keep their places. */
static void wake_moved_lock_waiters(struct server *s, const struct group_state *gs)
{
    struct buf moved = buf_new(s->mem);
    const struct wait_list *list;

    for (uint64_t at = 0; (list = hmap_next_value(&gs->route->wait_lists, &at)) != NULL;) {
        for (const struct request_queue *q = list->first; q != NULL; q = q->list_next) {
            if (cutover_keys_have_moved(s, q->first_waiting))
                buf_put(&moved, &q->first_waiting, sizeof(struct request *));
            else
                q->first_waiting->routed_meta_version = s->meta.version;
        }
    }
    struct request **requests = (void *)moved.at;
    for (size_t i = 0; i < moved.len / sizeof(struct request *); i++)
        request_leave_wait_list(s, requests[i]);
    buf_free(&moved);
}

void reroute_on_metadata_change(struct server *s)
{
    if (s->route->seen_keyspaces_version == s->meta.version_keyspaces) return;
    s->route->seen_keyspaces_version = s->meta.version_keyspaces;
    for (uint32_t i = 0; i < s->n_groups; i++)
        if (s->all_groups[i]->route->wait_lists.count > 0)
            wake_moved_lock_waiters(s, s->all_groups[i]);
    s->route->blocking_hooks.on_metadata_change(s);
}
