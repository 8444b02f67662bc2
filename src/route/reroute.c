/* SPDX-License-Identifier: Apache-2.0 */
/* Moves waiting requests to their new shards. reroute.h has the rules M1 to M4. */
#include "route/reroute.h"

#include "base/text.h"
#include "meta/reshard.h"
#include "route/cutover.h"
#include "route/request_wait.h"

static struct forward body_of(const struct request *r)
{
    struct forward f;
    const bool ok = forward_decode(buf_bytes(&r->body), &f);

    check(ok);
    return f;
}

/* ---- finding the new shard ---- */

enum placement {
    PLACEMENT_STAYS = 1,
    PLACEMENT_MOVES,
    PLACEMENT_SPANS, /* The keys are in several shards. */
    /* The request cannot run as it is. Either a SWAPDB has left the database without a
     * keyspace, or an EXEC has a command such as FLUSHDB that was meant for the old shard. */
    PLACEMENT_NONE,
};

/* Finds where the request's commands belong now. Sets `group` for PLACEMENT_MOVES. */
static enum placement place(struct server *s, const struct request *r, struct group_id *group)
{
    const struct forward f = body_of(r);
    struct decoded d;
    bool visits_shards = false;

    *group = r->group;
    const bool known = decode(s, f, &d);
    const bool together = !known || keys_group(s, r->database, &d, group);
    for (uint32_t i = 0; known && i < d.n; i++)
        visits_shards |= (d.commands[i]->flags & CF_FANOUT) != 0;
    decoded_free(s, &d);
    if (visits_shards) return cutover_has_moved(s, r, f) ? PLACEMENT_NONE : PLACEMENT_STAYS;
    if (!together) return PLACEMENT_SPANS;
    if (group->v != r->group.v) return PLACEMENT_MOVES;
    return request_is_swapped(s, r) ? PLACEMENT_NONE : PLACEMENT_STAYS;
}

/* ---- moving one request ---- */

void request_restart_lock_wait(struct server *s, struct request *r)
{
    const uint64_t waited_ms = (s->now.ns - r->born.ns) / NS_PER_MS;
    const struct forward f = body_of(r);
    struct buf body = buf_new(s->mem);
    char text[I64_TEXT_MAX];
    struct decoded d;
    const bool known = decode(s, f, &d);

    check(known);
    uint64_t ms = shard_lock_wait_ms(d.commands[0], d.flat, d.n_flat);
    if (f.dedup_id.len == 0 && r->shared == NULL) {
        ms = ms > waited_ms ? ms - waited_ms : 1;
        for (uint32_t i = 4; i + 1 < d.n_flat; i += 2)
            if (bytes_equal_nocase(d.flat[i], "wait"))
                d.flat[i + 1] = (struct bytes){(const uint8_t *)text,
                                               format_i64(text, (int64_t)ms)};
        forward_encode(&body, &f);
        forward_put_command(&body, d.flat, d.n_flat);
        buf_free(&r->body);
        r->body = body;
    }
    decoded_free(s, &d);
    r->born = s->now;
    /* Once the wait is over, further refusals must not postpone the timeout. */
    if (ms > 1) r->deadline.ns = s->now.ns + server_request_timeout_ns(s) + ms * NS_PER_MS;
}

/* Takes `r` out of its queue, and resets everything that refers to the old shard. That
 * includes the timeout (M4). */
static void retarget(struct server *s, struct request *r, struct group_id group)
{
    const struct policy *policy = policy_of_group(s, group);
    const uint64_t end_ns = s->now.ns + server_request_timeout_ns(s);

    request_queue_leave(s, r);
    r->group = group;
    r->routed = s->meta.version;
    r->position = (struct shard_position){0};
    r->read = policy->read;
    r->maxlag_ms = policy->maxlag_ms;
    r->at_leader = r->needs_leader;
    r->closed = r->stale = r->claimed = false;
    r->nearby = NEARBY_UNUSED;
    r->target.v = 0;
    r->parked = r->parked_until.ns = r->hurried.ns = 0;
    if (r->deadline.ns < end_ns) r->deadline.ns = end_ns;
    if (r->waits) request_restart_lock_wait(s, r);
}

/* Moves a waiting request of a client to the queue for `group`. `orphans` is NULL if the
 * client is connected. Otherwise it maps each group to the client's new queue. */
static void move(struct server *s, struct request *r, struct group_id group, struct hmap *orphans)
{
    retarget(s, r, group);
    if (s->config.mutant == MUTANT_reshard_reroutes_unordered) r->serial = UINT64_MAX - r->serial;
    struct request_queue *queue = orphans != NULL ? hmap_find(orphans, group.v) : NULL;
    if (queue != NULL) request_queue_insert(queue, r);
    request_enter(s, r, REQUEST_WAITING);
    if (orphans != NULL) hmap_put(orphans, group.v, r->queue);
    group_state_retry(s, server_group_state(s, group));
}

/* Aborts an EXEC whose watched keys have moved. The log indexes that WATCH recorded in the
 * old shard cannot show whether the keys have changed. */
static void abort_exec(struct server *s, struct request *r)
{
    struct buf bytes = buf_new(s->mem);

    reply_null_array(&(struct reply){&bytes, r->resp});
    request_finish(s, r,
                   &(struct forward_reply){.status = FORWARD_DONE, .bytes = buf_bytes(&bytes)},
                   ERROR_NONE);
    buf_free(&bytes);
}

/* Replaces `r` with a cross-shard transaction, which takes over the pending reply (M3). */
static void start_transaction(struct server *s, struct request *r)
{
    struct client_ctx *c = request_client_ctx(r);

    r->answer->pending = NULL;
    c->has_rerouted_transaction = true;
    s->route->transact(s, r, body_of(r));
    request_free(s, r);
}

/* Routes one waiting request of a client again. Returns false if the keys now span shards,
 * so that the client's later requests must not continue yet. */
static bool reroute(struct server *s, struct request *r, struct hmap *orphans)
{
    struct group_id group;
    const enum placement placement = place(s, r, &group);

    if (placement == PLACEMENT_STAYS) {
        r->routed = s->meta.version;
        group_state_retry(s, server_group_state(s, r->group));
    } else if (body_of(r).n_watches > 0) {
        abort_exec(s, r);
    } else if (placement == PLACEMENT_MOVES) {
        move(s, r, group, orphans);
    } else if (placement == PLACEMENT_NONE) {
        request_finish(s, r, NULL, ERROR_CLOSED);
    } else {
        if (orphans == NULL) start_transaction(s, r);
        return false;
    }
    return true;
}

/* ---- the requests of a client ---- */

/* Returns whether the client has a request in flight that a leader may still return. A
 * request that waits for a lock which has not moved does not count, because its wait can
 * be long. */
static bool has_in_flight(struct server *s, const struct client_ctx *c)
{
    struct group_id group;

    for (const struct request_queue *q = c->request_queues; q != NULL; q = q->sibling) {
        if (q->n_out == 0) continue;
        if (q->n_out > 1 || !q->first->waits || q->first->state != REQUEST_SENT ||
            place(s, q->first, &group) != PLACEMENT_STAYS)
            return true;
    }
    return false;
}

static void reroute_client(struct server *s, struct client_ctx *c)
{
    if (c->has_rerouted_transaction || has_in_flight(s, c)) return;
    for (const struct pending_reply *a = c->answers; a != NULL; a = a->next) {
        struct request *r = a->pending;
        if (r == NULL || r->state != REQUEST_WAITING || !request_is_outdated(s, r)) continue;
        if (!reroute(s, r, NULL)) return;
    }
}

void reroute_abandon(struct server *s, struct request_queue *queue)
{
    for (struct request *r = queue->next, *after; r != NULL; r = after) {
        after = r->after;
        if (r->state == REQUEST_WAITING && request_is_outdated(s, r))
            request_finish(s, r, NULL, ERROR_CLOSED);
    }
}

/* Reroutes the requests of a client that has disconnected. A cross-shard transaction does
 * not start without its client, so the commands from such a request on are not executed. */
static void reroute_orphans(struct server *s, struct request_queue *queue)
{
    struct hmap orphans = hmap_new(s->mem);
    bool goes_on = true;

    for (struct request *r = queue->next, *after; goes_on && r != NULL; r = after) {
        after = r->after;
        goes_on = reroute(s, r, &orphans);
    }
    if (!goes_on) reroute_abandon(s, queue);
    hmap_free(&orphans);
}

void reroute_queue(struct server *s, struct request_queue *queue)
{
    if (queue->client_ctx != NULL)
        reroute_client(s, queue->client_ctx);
    else if (queue->n_out == 0)
        reroute_orphans(s, queue);
}

void reroute_retry_client(struct server *s, const struct client_ctx *c)
{
    for (const struct request_queue *q = c->request_queues; q != NULL; q = q->sibling)
        if (q->next != NULL) group_state_retry(s, server_group_state(s, q->group));
}

void reroute_transaction_ended(struct server *s, struct client_ctx *c)
{
    c->has_rerouted_transaction = false;
    for (struct request_queue *q = c->request_queues; q != NULL; q = q->sibling)
        q->paused_at = s->now;
    reroute_retry_client(s, c);
}

/* ---- other requests ---- */

bool reroute_internal(struct server *s, struct request *r)
{
    struct group_id group;

    /* Such a request undoes the work of a disconnected client, and has no other owner. */
    if (r->origin == FROM_SERVER && r->kind == FORWARD_COMMANDS &&
        place(s, r, &group) == PLACEMENT_MOVES) {
        retarget(s, r, group);
        request_submit(s, r);
        return true;
    }
    if (r->group.v == META_GROUP ||
        (!request_is_swapped(s, r) && !cutover_has_moved(s, r, body_of(r)))) {
        r->routed = s->meta.version;
        return false;
    }
    request_finish(s, r, NULL, ERROR_CLOSED);
    return true;
}

void reroute_returned(struct server *s, struct request *r)
{
    enum { PAUSE_MS_MIN = 2, AGE_PART = 4 };
    const struct client_ctx *c = request_client_ctx(r);
    /* Below feature level 4 there are no runs, so the leader may have executed the client's
     * later requests. */
    const bool may_be_passed = c != NULL && r->flow.limit == 0 && c->last_answer != r->answer;

    if (may_be_passed || request_queue_has_passed(r)) {
        request_leave(s, r);
        request_finish(s, r, NULL, ERROR_CLOSED);
        return;
    }
    request_leave(s, r);
    r->closed = true;
    /* The leader's metadata differs from this server's. Newer metadata reroutes the request
     * immediately. The pause is for the case that the leader is the one that lags. */
    r->resend_at.ns = s->now.ns + PAUSE_MS_MIN * NS_PER_MS +
                      (r->waits ? 0 : (s->now.ns - r->born.ns) / AGE_PART);
    request_enter(s, r, REQUEST_WAITING);
    r->queue->deferred = true;
    group_state_retry(s, server_group_state(s, r->group));
}

/* ---- requests that wait at a leader ---- */

/* Retries the requests that wait for a lock or for locked keys which have left the shard.
 * The other waiters keep their places. */
static void wake_lines(struct server *s, const struct group_state *gs)
{
    struct buf moved = buf_new(s->mem);
    uint64_t at = 0, what;
    void *value;

    while (hmap_next(&gs->route->lines, &at, &what, &value)) {
        const struct line *line = value;
        for (const struct request_queue *q = line->first; q != NULL; q = q->later) {
            if (cutover_has_moved(s, q->next, body_of(q->next)))
                buf_put(&moved, &q->next, sizeof(struct request *));
            else
                q->next->routed = s->meta.version;
        }
    }
    struct request **requests = (void *)moved.at;
    for (size_t i = 0; i < moved.len / sizeof(struct request *); i++)
        request_queue_unpark(s, requests[i]);
    buf_free(&moved);
}

void reroute_follow_metadata(struct server *s)
{
    if (s->route->keyspaces_seen == s->meta.version_keyspaces) return;
    s->route->keyspaces_seen = s->meta.version_keyspaces;
    for (uint32_t i = 0; i < s->n_slots; i++)
        if (s->all_groups[i]->route->lines.count > 0) wake_lines(s, s->all_groups[i]);
    blocked_follow_metadata(s);
}
