/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps each client's requests for a group in order. request_queue.h defines the terms
 * and the rules L1 to L3. */
#include "route/request/request_queue.h"

#include "base/hash.h"
#include "base/mutation.h"
#include "route/request/paxos_prefetch.h"
#include "route/request/request_wait.h"
#include "route/request/reroute.h"
#include "route/request/source_positions.h"
#include "shard/shard.h"

/* ---- finding a queue ---- */

struct request_queue *request_queue_find(const struct client_ctx *c, struct group_id group)
{
    struct request_queue *queue = c->request_queues;

    while (queue != NULL && queue->group.v != group.v)
        queue = queue->client_next;
    return queue;
}

uint64_t request_queue_peer_key(const struct request *r)
{
    uint8_t identity[16];

    store_u32le(identity, r->sender.server.v);
    store_u32le(identity + 4, r->group.v);
    store_u64le(identity + 8, r->sender.request_id >> FORWARD_COUNT_BITS);
    return hash64((struct bytes){identity, sizeof identity}) | 1;
}

static struct request_queue *request_queue_new(struct server *s, struct request *r)
{
    struct request_queue *queue = mem_alloc_zeroed(s->mem, sizeof *queue);

    queue->group = r->group;
    queue->client_ctx = request_client_ctx(r);
    if (queue->client_ctx != NULL) {
        queue->client_next = queue->client_ctx->request_queues;
        queue->client_ctx->request_queues = queue;
    } else if (r->origin == FROM_PEER) {
        queue->peer_key = request_queue_peer_key(r);
        hmap_put(&s->route->peer_request_queues, queue->peer_key, queue);
    }
    return queue;
}

static struct request_queue *find_or_create_queue(struct server *s, struct request *r)
{
    const struct client_ctx *c = request_client_ctx(r);
    struct request_queue *queue = c != NULL ? request_queue_find(c, r->group)
                                  : r->origin == FROM_PEER
                                      ? hmap_find(&s->route->peer_request_queues,
                                                  request_queue_peer_key(r))
                                      : NULL;

    return queue != NULL ? queue : request_queue_new(s, r);
}

static void request_queue_free(struct server *s, struct request_queue *queue)
{
    if (queue->client_ctx != NULL) {
        struct request_queue **at = &queue->client_ctx->request_queues;
        while (*at != queue)
            at = &(*at)->client_next;
        *at = queue->client_next;
    }
    if (queue->peer_key != 0) hmap_remove(&s->route->peer_request_queues, queue->peer_key);
    mem_free(s->mem, queue, sizeof *queue);
}

/* Returns whether the queue's first waiting request waits for keys that a transaction has locked.
 * The shard decides the order of such requests, so each has its own wait list, whose id is the
 * request's serial number. */
static bool waits_for_locked_keys(const struct request_queue *queue)
{
    return queue->wait_list->resource_id == queue->first_waiting->serial;
}

void request_queues_on_disconnect(struct client_ctx *c)
{
    source_positions_cancel_check(c);
    while (c->request_queues != NULL) {
        struct request_queue *queue = c->request_queues;
        c->request_queues = queue->client_next;
        queue->client_next = NULL;
        queue->client_ctx = NULL;
        queue->is_being_retried = true;
        if (queue->wait_list != NULL && !waits_for_locked_keys(queue))
            request_finish(c->server, queue->first_waiting, NULL, ERROR_NOLEADER);
        if (c->has_rerouted_transaction) reroute_fail_outdated_requests(c->server, queue);
        queue->is_being_retried = false;
        if (queue->first == NULL) request_queue_free(c->server, queue);
    }
}

/* ---- waiting requests ---- */

static struct wait_list *find_or_create_wait_list(struct server *s, struct route_group *gs,
                                                  uint64_t resource_id)
{
    struct wait_list *list = resource_id == 0 ? NULL : hmap_find(&gs->wait_lists, resource_id);

    if (list != NULL || resource_id == 0) return list;
    list = mem_alloc_zeroed(s->mem, sizeof *list);
    list->resource_id = resource_id;
    list->end = &list->first;
    hmap_put(&gs->wait_lists, resource_id, list);
    return list;
}

static void link_waiting_queue(struct server *s, struct route_group *gs,
                               struct request_queue *queue)
{
    struct wait_list *list = queue->wait_list = find_or_create_wait_list(
        s, gs, queue->first_waiting->wait.resource);
    struct request_queue ***end = list != NULL ? &list->end : &gs->request_queues_end;

    if (list != NULL) {
        list->shard_view.n++;
        s->route->n_lock_waiters += !waits_for_locked_keys(queue);
    }
    queue->list_next = NULL;
    queue->list_prev_next = *end;
    **end = queue;
    *end = &queue->list_next;
}

static void unlink_waiting_queue(struct server *s, struct route_group *gs,
                                 struct request_queue *queue)
{
    struct wait_list *list = queue->wait_list;
    struct request_queue ***end = list != NULL ? &list->end : &gs->request_queues_end;

    if (gs->next_queue_to_retry == queue) gs->next_queue_to_retry = queue->list_next;
    if (list != NULL) s->route->n_lock_waiters -= !waits_for_locked_keys(queue);
    *queue->list_prev_next = queue->list_next;
    if (queue->list_next != NULL)
        queue->list_next->list_prev_next = queue->list_prev_next;
    else
        *end = queue->list_prev_next;
    queue->wait_list = NULL;
    if (list == NULL) return;
    if (--list->shard_view.n > 0) return;
    hmap_remove(&gs->wait_lists, list->resource_id);
    mem_free(s->mem, list, sizeof *list);
}

static void set_first_waiting(struct server *s, struct request_queue *queue, struct request *r)
{
    struct group_state *gs = server_group_state_ensure(s, queue->group);
    const bool was_linked = queue->first_waiting != NULL,
               was_in_wait_list = queue->wait_list != NULL;
    const uint64_t resource_id = was_in_wait_list ? queue->wait_list->resource_id : 0;

    if (was_linked && r != NULL && r->wait.resource == resource_id) {
        queue->first_waiting = r;
        return;
    }
    if (was_linked) unlink_waiting_queue(s, gs->route, queue);
    queue->first_waiting = r;
    if (r == NULL) return;
    link_waiting_queue(s, gs->route, queue);
    if (was_in_wait_list && queue->wait_list == NULL) group_state_schedule_retry(s, gs);
}

static void advance_first_waiting(struct server *s, struct request_queue *queue)
{
    struct request *r = queue->first_waiting->queue_next;

    while (r != NULL && r->state != REQUEST_WAITING)
        r = r->queue_next;
    set_first_waiting(s, queue, r);
}

/* A queue is sorted by order of creation (serial number), so a request nearly always goes
 * at the end. */
void request_queue_insert(struct request_queue *queue, struct request *r)
{
    struct request *before = queue->last;

    while (before != NULL && before->serial > r->serial)
        before = before->queue_prev;
    r->queue = queue;
    r->queue_prev = before;
    r->queue_next = before != NULL ? before->queue_next : queue->first;
    *(before != NULL ? &before->queue_next : &queue->first) = r;
    *(r->queue_next != NULL ? &r->queue_next->queue_prev : &queue->last) = r;
}

/* Inserts `r` into its client's request queue unless it is there, and returns the queue. */
static struct request_queue *ensure_enqueued(struct server *s, struct request *r)
{
    if (r->queue == NULL) request_queue_insert(find_or_create_queue(s, r), r);
    return r->queue;
}

void request_queue_mark_waiting(struct server *s, struct request *r)
{
    if (IS_MUTANT(s->config.mutant, returned_goes_last) && r->queue != NULL) {
        request_queue_remove(s, r);
        r->serial = ++s->route->next_serial;
    }
    struct request_queue *queue = ensure_enqueued(s, r);

    if (queue->first_waiting == NULL || r->serial < queue->first_waiting->serial)
        set_first_waiting(s, queue, r);
}

void request_queue_mark_in_flight(struct server *s, struct request *r, bool is_exclusive)
{
    struct request_queue *queue = ensure_enqueued(s, r);

    queue->n_in_flight++;
    queue->n_exclusive += is_exclusive;
    queue->path = (struct request_path){r->destination.server, r->destination.term,
                                        r->destination.conn};
    if (queue->first_waiting == r) advance_first_waiting(s, queue);
}

void request_queue_clear_in_flight(struct server *s, struct request *r, bool is_exclusive)
{
    struct request_queue *queue = r->queue;

    queue->n_in_flight--;
    queue->n_exclusive -= is_exclusive;
    if (queue->n_in_flight > 0) return;
    /* No request of this queue is in flight any more, so the first waiting request may be able to
     * proceed. So may requests in the client's other queues that wait to be rerouted. */
    if (queue->first_waiting != NULL)
        group_state_schedule_retry(s, server_group_state_ensure(s, queue->group));
    if (queue->client_ctx != NULL &&
        UNLIKELY(queue->client_ctx->routed_meta_version < s->meta.version_keyspaces))
        reroute_retry_client(s, queue->client_ctx);
}

void request_cancel_key_wait(struct server *s, const struct request *r)
{
    struct group_state *gs = r->wait.hit_key_lock ? server_group_state_ensure(s, r->group) : NULL;

    if (gs != NULL && gs->shard != NULL && shard_cancel_key_wait(gs->shard, r->serial))
        group_state_mark_dirty(s, gs);
}

void request_queue_remove(struct server *s, struct request *r)
{
    struct request_queue *queue = r->queue;

    request_cancel_key_wait(s, r);
    if (queue == NULL) return;

    if (queue->first_waiting == r) advance_first_waiting(s, queue);
    *(r->queue_prev != NULL ? &r->queue_prev->queue_next : &queue->first) = r->queue_next;
    *(r->queue_next != NULL ? &r->queue_next->queue_prev : &queue->last) = r->queue_prev;
    r->queue = NULL;
    r->queue_prev = r->queue_next = NULL;
    if (queue->first == NULL && !queue->is_being_retried) request_queue_free(s, queue);
}

/* ---- ordering rules ---- */

/* Implements the ordering rules L1 and L2 of request_queue.h: a client's requests may be
 * in flight together only to the same leader, in the same term and on the same
 * connection. */
bool request_queue_may_send(const struct request_queue *queue, const struct request *r,
                            struct request_path path)
{
    if (queue == NULL) return true;
    if (queue->first_waiting != NULL && queue->first_waiting != r) return false;
    if (queue->n_exclusive > 0) return false;
    if (queue->n_in_flight == 0) return true;
    if (queue->client_ctx != NULL &&
        IS_MUTANT(queue->client_ctx->server->config.mutant, beside_any_way))
        return true;
    /* Requests may be pipelined only to a known leader term. Without a term, the target
     * could refuse an earlier request, become the leader, and then accept this request
     * out of order. */
    return path.term.v != 0 && queue->path.target.v == path.target.v &&
           queue->path.term.v == path.term.v && queue->path.conn.v == path.conn.v;
}

bool request_queue_has_earlier(const struct request_queue *queue, const struct request *r)
{
    return queue != NULL &&
           (queue->n_in_flight > 0 || (queue->first_waiting != NULL && queue->first_waiting != r));
}

bool request_is_first_in_queue(const struct request *r)
{
    return r->queue == NULL || r->queue->first == r;
}

bool request_follows_unconfirmed_read(const struct request *r)
{
    return r->state == REQUEST_CONFIRMING_READ && !request_is_first_in_queue(r);
}

bool request_is_early_read(const struct request *r)
{
    return r->state == REQUEST_CONFIRMING_READ && r->paxos.evaluated_too_early;
}

bool request_queue_peer_must_wait(const struct server *s, const struct request *r)
{
    const struct request_queue *queue = hmap_find(&s->route->peer_request_queues,
                                                  request_queue_peer_key(r));

    if (queue == NULL || IS_MUTANT(s->config.mutant, passes_at_leader)) return false;
    return queue->first_waiting != NULL ||
           (queue->n_in_flight > 0 && queue->path.conn.v == PAXOS_READ_CONN_ID);
}

void request_queue_mark_executed(struct request *r)
{
    if (r->serial > r->queue->last_executed_serial) r->queue->last_executed_serial = r->serial;
}

bool request_is_in_wait_list(const struct request *r)
{
    const struct request_queue *queue = r->queue;

    return queue != NULL && queue->first_waiting == r && queue->wait_list != NULL &&
           !waits_for_locked_keys(queue);
}

/* Implements rule L3 of request_queue.h: a request is not retried after a later request
 * of the same client has finished. */
bool request_was_overtaken(const struct request *r)
{
    return r->queue->last_executed_serial > r->serial;
}

/* Retries the first waiting request of the queue. Returns false if the request must keep
 * waiting, possibly for a different resource. */
static bool retry_first_waiting(struct server *s, struct group_state *gs,
                                struct request_queue *queue)
{
    struct request *r = queue->first_waiting;

    r->state = 0;
    r->wait.resource = 0;
    if (request_try_dispatch(s, gs, r)) return true;
    r->state = REQUEST_WAITING;
    set_first_waiting(s, queue, r);
    return false;
}

uint64_t request_queues_count_waiting(const struct group_state *gs)
{
    uint64_t n = 0;

    for (const struct request_queue *queue = gs->route->request_queues; queue != NULL;
         queue = queue->list_next)
        for (const struct request *r = queue->first_waiting; r != NULL; r = r->queue_next)
            n++;
    return n;
}

void request_queues_retry(struct server *s, struct group_state *gs)
{
    struct request_queue *queue = gs->route->request_queues;

    while (queue != NULL) {
        gs->route->next_queue_to_retry = queue->list_next;
        queue->is_being_retried = true;
        while (queue->first_waiting != NULL && retry_first_waiting(s, gs, queue))
            ;
        if (queue->first_waiting != NULL && queue->first_waiting->origin == FROM_CLIENT &&
            request_has_outdated_route(s, queue->first_waiting))
            reroute_queue(s, queue);
        if (queue->first_waiting != NULL && group_state_is_leader(gs) &&
            shard_has_capability(gs->shard, CAPABILITY_SLOT_OWNERS))
            paxos_prefetch_lost_slots(s, gs, queue);
        queue->is_being_retried = false;
        if (queue->first == NULL) request_queue_free(s, queue);
        queue = gs->route->next_queue_to_retry;
    }
}

/* ---- wait lists ---- */

/* Returns whether the server that sent `r` is unreachable, so that it would never learn
 * that the request succeeded. */
static bool is_sender_unreachable(struct server *s, const struct request *r)
{
    return r->origin == FROM_PEER && !peer_is_reachable(s, r->sender.server);
}

void wait_list_on_resource_released(struct server *s, struct group_state *gs, uint64_t resource_id)
{
    const struct wait_list *list;
    bool waits_again = false;

    while (!waits_again && (list = hmap_find(&gs->route->wait_lists, resource_id)) != NULL) {
        struct request_queue *queue = list->first;
        if (is_sender_unreachable(s, queue->first_waiting)) {
            request_finish(s, queue->first_waiting, NULL, ERROR_NOLEADER);
            continue;
        }
        queue->is_being_retried = true;
        waits_again = !retry_first_waiting(s, gs, queue) &&
                      queue->first_waiting->wait.resource == resource_id;
        queue->is_being_retried = false;
        if (queue->first == NULL) request_queue_free(s, queue);
    }
}

void request_leave_wait_list(struct server *s, struct request *r)
{
    r->wait.resource = 0;
    set_first_waiting(s, r->queue, r);
}

/* Takes a request out of the wait list of a resource such as a lock, and restores the request's
 * normal timeout. */
static void retry_resource_wait(struct server *s, struct request *r)
{
    if (r->origin == FROM_CLIENT) {
        r->deadline = server_request_deadline(s, r->body.len);
        if (r->wait.has_lock_wait) request_restart_lock_wait(s, r);
        heap_set(&s->route->timers, &r->timer, r->deadline.ns);
    }
    request_leave_wait_list(s, r);
}

static void fail_resource_wait(struct server *s, struct request *r)
{
    request_finish(s, r, NULL, ERROR_NOLEADER);
}

/* Passes each request in the group's wait lists to `handle`, which must remove the request from its
 * wait list. */
static void drain_wait_lists(struct server *s, struct group_state *gs,
                             void (*handle)(struct server *s, struct request *r))
{
    struct hmap lists = gs->route->wait_lists;
    const struct wait_list *list;

    if (lists.count == 0) return;
    gs->route->wait_lists = hmap_new(s->mem);
    for (uint64_t at = 0; (list = hmap_next_value(&lists, &at)) != NULL;)
        for (uint32_t n = list->shard_view.n; n > 0; n--)
            handle(s, list->first->first_waiting);
    hmap_free(&lists);
}

void wait_lists_retry_all(struct server *s, struct group_state *gs)
{
    drain_wait_lists(s, gs,
                     IS_MUTANT(s->config.mutant, lock_wait_fails) ? fail_resource_wait
                                                                  : retry_resource_wait);
}

void wait_lists_fail_all(struct server *s, struct group_state *gs)
{
    drain_wait_lists(s, gs, fail_resource_wait);
}

void request_queues_verify(const struct group_state *gs)
{
    for (const struct request_queue *queue = gs->route->request_queues; queue != NULL;
         queue = queue->list_next) {
        const struct request *first_waiting = NULL;
        uint32_t n_in_flight = 0;
        for (const struct request *r = queue->first; r != NULL; r = r->queue_next) {
            check(r->queue == queue && r->group.v == queue->group.v);
            check(r->queue_next == NULL || r->queue_next->serial > r->serial);
            check(r->timer.position != 0); /* Every request has a timer (R1 in request.h). */
            n_in_flight += r->state != REQUEST_WAITING;
            if (first_waiting == NULL && r->state == REQUEST_WAITING) first_waiting = r;
        }
        check(first_waiting != NULL && queue->first_waiting == first_waiting);
        check(queue->n_in_flight == n_in_flight);
    }
}
