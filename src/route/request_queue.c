/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps each client's requests for a group in order. request_queue.h defines the terms
 * and the rules L1 to L3. */
#include "route/request_queue.h"

#include "base/hash.h"
#include "route/prefetch.h"
#include "route/request_wait.h"
#include "route/reroute.h"
#include "route/source_positions.h"

/* ---- finding a queue ---- */

struct request_queue *request_queue_find(const struct client_ctx *c, struct group_id group)
{
    struct request_queue *queue = c->request_queues;

    while (queue != NULL && queue->group.v != group.v)
        queue = queue->sibling;
    return queue;
}

uint64_t request_queue_peer_key(const struct request *r)
{
    uint8_t who[16];

    store_u32le(who, r->peer.v);
    store_u32le(who + 4, r->group.v);
    store_u64le(who + 8, r->peer_id >> FORWARD_COUNT_BITS);
    return hash64((struct bytes){who, sizeof who}) | 1;
}

static struct request_queue *request_queue_new(struct server *s, struct request *r)
{
    struct request_queue *queue = mem_alloc_zeroed(s->mem, sizeof *queue);

    queue->group = r->group;
    queue->client_ctx = request_client_ctx(r);
    if (queue->client_ctx != NULL) {
        queue->sibling = queue->client_ctx->request_queues;
        queue->client_ctx->request_queues = queue;
    } else if (r->origin == FROM_PEER) {
        queue->key = request_queue_peer_key(r);
        hmap_put(&s->route->peer_request_queues, queue->key, queue);
    }
    return queue;
}

static struct request_queue *request_queue_of(struct server *s, struct request *r)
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
            at = &(*at)->sibling;
        *at = queue->sibling;
    }
    if (queue->key != 0) hmap_remove(&s->route->peer_request_queues, queue->key);
    mem_free(s->mem, queue, sizeof *queue);
}

/* Returns whether the queue's next request waits for keys that a transaction has locked.
 * The shard decides the order of such requests, so each has its own wait list (struct
 * line), whose id is the request's serial number. */
static bool waits_for_keys(const struct request_queue *queue)
{
    return queue->line->what == queue->next->serial;
}

void request_queues_client_gone(struct client_ctx *c)
{
    source_positions_cancel(c);
    while (c->request_queues != NULL) {
        struct request_queue *queue = c->request_queues;
        c->request_queues = queue->sibling;
        queue->sibling = NULL;
        queue->client_ctx = NULL;
        queue->tried = true;
        if (queue->line != NULL && !waits_for_keys(queue))
            request_finish(c->server, queue->next, NULL, ERROR_NOLEADER);
        if (c->has_rerouted_transaction) reroute_abandon(c->server, queue);
        queue->tried = false;
        if (queue->first == NULL) request_queue_free(c->server, queue);
    }
}

/* ---- waiting requests ---- */

static struct line *line_of(struct server *s, struct route_group *gs, uint64_t what)
{
    struct line *line = what == 0 ? NULL : hmap_find(&gs->lines, what);

    if (line != NULL || what == 0) return line;
    line = mem_alloc_zeroed(s->mem, sizeof *line);
    line->what = what;
    line->end = &line->first;
    hmap_put(&gs->lines, what, line);
    return line;
}

static void enlist(struct server *s, struct route_group *gs, struct request_queue *queue)
{
    struct line *line = queue->line = line_of(s, gs, queue->next->parked);
    struct request_queue ***end = line != NULL ? &line->end : &gs->request_queues_end;

    if (line != NULL) {
        line->told.n++;
        s->route->n_parked += !waits_for_keys(queue);
    }
    queue->later = NULL;
    queue->place = *end;
    **end = queue;
    *end = &queue->later;
}

static void delist(struct server *s, struct route_group *gs, struct request_queue *queue)
{
    struct line *line = queue->line;
    struct request_queue ***end = line != NULL ? &line->end : &gs->request_queues_end;

    if (gs->upcoming == queue) gs->upcoming = queue->later;
    if (line != NULL) s->route->n_parked -= !waits_for_keys(queue);
    *queue->place = queue->later;
    if (queue->later != NULL)
        queue->later->place = queue->place;
    else
        *end = queue->place;
    queue->line = NULL;
    if (line == NULL) return;
    if (--line->told.n > 0) return;
    hmap_remove(&gs->lines, line->what);
    mem_free(s->mem, line, sizeof *line);
}

static void set_next(struct server *s, struct request_queue *queue, struct request *r)
{
    struct group_state *gs = server_group_state(s, queue->group);
    const bool was_in = queue->next != NULL, was_parked = queue->line != NULL;
    const uint64_t what = was_parked ? queue->line->what : 0;

    if (was_in && r != NULL && r->parked == what) {
        queue->next = r;
        return;
    }
    if (was_in) delist(s, gs->route, queue);
    queue->next = r;
    if (r == NULL) return;
    enlist(s, gs->route, queue);
    if (was_parked && queue->line == NULL) group_state_retry(s, gs);
}

static void pass_next(struct server *s, struct request_queue *queue)
{
    struct request *r = queue->next->after;

    while (r != NULL && r->state != REQUEST_WAITING)
        r = r->after;
    set_next(s, queue, r);
}

/* A queue is sorted by order of creation (serial number), so a request nearly always goes
 * at the end. */
void request_queue_insert(struct request_queue *queue, struct request *r)
{
    struct request *before = queue->last;

    while (before != NULL && before->serial > r->serial)
        before = before->before;
    r->queue = queue;
    r->before = before;
    r->after = before != NULL ? before->after : queue->first;
    *(before != NULL ? &before->after : &queue->first) = r;
    *(r->after != NULL ? &r->after->before : &queue->last) = r;
}

/* Inserts `r` into its client's request queue unless it is there, and returns the queue. */
static struct request_queue *join(struct server *s, struct request *r)
{
    if (r->queue == NULL) request_queue_insert(request_queue_of(s, r), r);
    return r->queue;
}

void request_queue_put_waiting(struct server *s, struct request *r)
{
    if (s->config.mutant == MUTANT_returned_goes_last && r->queue != NULL) {
        request_queue_leave(s, r);
        r->serial = ++s->route->next_serial;
    }
    struct request_queue *queue = join(s, r);

    if (queue->next == NULL || r->serial < queue->next->serial) set_next(s, queue, r);
}

void request_queue_put_out(struct server *s, struct request *r, bool bulky)
{
    struct request_queue *queue = join(s, r);

    queue->n_out++;
    queue->n_bulky += bulky;
    queue->way = (struct way){r->target, r->term, r->way};
    if (queue->next == r) pass_next(s, queue);
}

void request_queue_comes_back(struct server *s, struct request *r, bool bulky)
{
    struct request_queue *queue = r->queue;

    queue->n_out--;
    queue->n_bulky -= bulky;
    if (queue->n_out > 0) return;
    /* No request of this queue is in flight any more, so the first waiting request may be
     * able to go now. Outdated requests in the client's other queues wait for that too. */
    if (queue->next != NULL) group_state_retry(s, server_group_state(s, queue->group));
    if (queue->client_ctx != NULL &&
        UNLIKELY(queue->client_ctx->routed < s->meta.version_keyspaces))
        reroute_retry_client(s, queue->client_ctx);
}

void request_queue_leave(struct server *s, struct request *r)
{
    struct group_state *gs = r->claimed ? server_group_state(s, r->group) : NULL;
    struct request_queue *queue = r->queue;

    if (gs != NULL && gs->shard != NULL) {
        shard_cancel_key_wait(gs->shard, r->serial);
        group_state_touch(s, gs);
    }
    if (queue == NULL) return;

    if (queue->next == r) pass_next(s, queue);
    *(r->before != NULL ? &r->before->after : &queue->first) = r->after;
    *(r->after != NULL ? &r->after->before : &queue->last) = r->before;
    r->queue = NULL;
    r->before = r->after = NULL;
    if (queue->first == NULL && !queue->tried) request_queue_free(s, queue);
}

/* ---- ordering rules ---- */

/* Implements the ordering rules L1 and L2 of request_queue.h: a client's requests may be
 * in flight together only to the same leader, in the same term and on the same
 * connection. */
bool request_queue_may_go(const struct request_queue *queue, const struct request *r,
                          struct way way)
{
    if (queue == NULL) return true;
    if (queue->next != NULL && queue->next != r) return false;
    if (queue->n_bulky > 0) return false;
    if (queue->n_out == 0) return true;
    if (queue->client_ctx != NULL &&
        queue->client_ctx->server->config.mutant == MUTANT_beside_any_way)
        return true;
    /* Requests may be pipelined only to a known leader term. Without a term, the target
     * could refuse an earlier request, become the leader, and then accept this request
     * out of order. */
    return way.term.v != 0 && queue->way.target.v == way.target.v &&
           queue->way.term.v == way.term.v && queue->way.conn.v == way.conn.v;
}

bool request_queue_has_earlier(const struct request_queue *queue, const struct request *r)
{
    return queue != NULL && (queue->n_out > 0 || (queue->next != NULL && queue->next != r));
}

bool request_queue_is_first(const struct request *r)
{
    return r->queue == NULL || r->queue->first == r;
}

bool request_queue_waits(const struct server *s, const struct request *r)
{
    const struct request_queue *queue = hmap_find(&s->route->peer_request_queues,
                                                  request_queue_peer_key(r));

    if (queue == NULL || s->config.mutant == MUTANT_passes_at_leader) return false;
    return queue->next != NULL || (queue->n_out > 0 && queue->way.conn.v == WAY_ASKS);
}

void request_queue_answered(struct request *r)
{
    if (r->serial > r->queue->answered) r->queue->answered = r->serial;
}

bool request_queue_in_line(const struct request *r)
{
    const struct request_queue *queue = r->queue;

    return queue != NULL && queue->next == r && queue->line != NULL && !waits_for_keys(queue);
}

/* Implements rule L3 of request_queue.h: a request is not retried after a later request
 * of the same client has finished. */
bool request_queue_has_passed(const struct request *r)
{
    return r->queue->answered > r->serial;
}

/* Retries the first waiting request of the queue. Returns false if the request must keep
 * waiting, possibly for a different resource. */
static bool try_next(struct server *s, struct group_state *gs, struct request_queue *queue)
{
    struct request *r = queue->next;

    r->state = 0;
    r->parked = 0;
    if (request_go(s, gs, r)) return true;
    r->state = REQUEST_WAITING;
    set_next(s, queue, r);
    return false;
}

uint64_t request_queues_waiting(const struct group_state *gs)
{
    uint64_t n = 0;

    for (const struct request_queue *queue = gs->route->request_queues; queue != NULL;
         queue = queue->later)
        for (const struct request *r = queue->next; r != NULL; r = r->after)
            n++;
    return n;
}

void request_queues_try(struct server *s, struct group_state *gs)
{
    struct request_queue *queue = gs->route->request_queues;

    while (queue != NULL) {
        gs->route->upcoming = queue->later;
        queue->tried = true;
        while (queue->next != NULL && try_next(s, gs, queue))
            ;
        if (queue->next != NULL && queue->next->origin == FROM_CLIENT &&
            request_is_outdated(s, queue->next))
            reroute_queue(s, queue);
        if (queue->next != NULL && group_state_leads(gs) && shard_is_acceptor(gs->shard))
            prefetch_again(s, gs, queue);
        queue->tried = false;
        if (queue->first == NULL) request_queue_free(s, queue);
        queue = gs->route->upcoming;
    }
}

/* ---- lines ---- */

/* Returns whether the server that sent `r` is unreachable, so that it would never learn
 * that the request succeeded. */
static bool is_forlorn(struct server *s, const struct request *r)
{
    return r->origin == FROM_PEER && !peer_reachable(s, r->peer);
}

void request_queues_freed(struct server *s, struct group_state *gs, uint64_t what)
{
    const struct line *line;
    bool again = false;

    while (!again && (line = hmap_find(&gs->route->lines, what)) != NULL) {
        struct request_queue *queue = line->first;
        if (is_forlorn(s, queue->next)) {
            request_finish(s, queue->next, NULL, ERROR_NOLEADER);
            continue;
        }
        queue->tried = true;
        again = !try_next(s, gs, queue) && queue->next->parked == what;
        queue->tried = false;
        if (queue->first == NULL) request_queue_free(s, queue);
    }
}

void request_queue_unpark(struct server *s, struct request *r)
{
    r->parked = 0;
    set_next(s, r->queue, r);
}

/* Takes a request out of its line, and restores the timeout that the wait had replaced. */
static void restart_wait(struct server *s, struct request *r)
{
    if (r->origin == FROM_CLIENT) {
        r->deadline = server_deadline(s, r->body.len);
        if (r->waits) request_restart_lock_wait(s, r);
        heap_set(&s->route->timers, &r->timer, r->deadline.ns);
    }
    request_queue_unpark(s, r);
}

static void fail_wait(struct server *s, struct request *r)
{
    request_finish(s, r, NULL, ERROR_NOLEADER);
}

/* Passes each request in the group's lines to `take`, which must remove it from its line. */
static void empty_lines(struct server *s, struct group_state *gs,
                        void (*take)(struct server *s, struct request *r))
{
    struct hmap lines = gs->route->lines;
    uint64_t at = 0, what;
    void *value;

    if (lines.count == 0) return;
    gs->route->lines = hmap_new(s->mem);
    while (hmap_next(&lines, &at, &what, &value)) {
        const struct line *line = value;
        for (uint32_t n = line->told.n; n > 0; n--)
            take(s, line->first->next);
    }
    hmap_free(&lines);
}

void request_queues_unpark_all(struct server *s, struct group_state *gs)
{
    empty_lines(s, gs, s->config.mutant == MUTANT_lock_wait_fails ? fail_wait : restart_wait);
}

void lines_end(struct server *s, struct group_state *gs)
{
    empty_lines(s, gs, fail_wait);
}

void request_queues_verify(const struct group_state *gs)
{
    for (const struct request_queue *queue = gs->route->request_queues; queue != NULL;
         queue = queue->later) {
        const struct request *waits = NULL;
        uint32_t n_out = 0;
        for (const struct request *r = queue->first; r != NULL; r = r->after) {
            check(r->queue == queue && r->group.v == queue->group.v);
            check(r->after == NULL || r->after->serial > r->serial);
            check(r->timer.position != 0); /* Every request has a timer (R1 in request.h). */
            n_out += r->state != REQUEST_WAITING;
            if (waits == NULL && r->state == REQUEST_WAITING) waits = r;
        }
        check(waits != NULL && queue->next == waits);
        check(queue->n_out == n_out);
    }
}
