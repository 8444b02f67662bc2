/* SPDX-License-Identifier: Apache-2.0 */
/* Creates and frees the state of the route module, and collects the pub/sub messages of
 * the request being evaluated. */
#include "route/route.h"

#include "route/authorize.h"
#include "route/replica_count.h"
#include "route/stats/report.h"

void route_begin(struct server *s, evaluate_meta_command_fn *evaluate_meta_command,
                 transact_fn *transact)
{
    struct route *r = s->route = mem_alloc_zeroed(s->mem, sizeof *r);

    r->evaluate_meta_command = evaluate_meta_command;
    r->transact = transact;
    /* Start request ids at a random value, so that a late reply to a request from before
     * a restart cannot match a new request. */
    r->next_request = prng_next(&s->prng);
    r->sent = hmap_new(s->mem);
    r->polls = hmap_new(s->mem);
    r->memory.blocks = hmap_new(s->mem);
    r->peer_request_queues = hmap_new(s->mem);
    r->timers = heap_new(s->mem);
    r->dirty_end = &r->dirty;
    r->said = buf_new(s->mem);
    r->throttle.peers = buf_new(s->mem);
    tasks_begin(&r->tasks);
    blocked_begin(s);
    peers_listen(s, MESSAGE_FORWARD, request_forwarded);
    peers_listen(s, MESSAGE_FORWARD_REPLY, request_reply);
    peers_listen(s, MESSAGE_COPIES, copies_message);
    peers_listen(s, MESSAGE_THROTTLE, throttle_message);
    peers_listen(s, MESSAGE_DEPARTURE, departure_message);
    script_cache_begin(s);
}

const struct pubsub_outbox *route_outbox(struct server *s)
{
    s->route->said.len = 0;
    return &s->route->outbox;
}

void route_publish(struct server *s)
{
    enum { SAID_KEPT_BYTES = 64 << 10 };
    struct buf *said = &s->route->said;

    if (said->len == 0) return;
    s->route->publish(s, buf_bytes(said));
    said->len = 0;
    if (said->cap > SAID_KEPT_BYTES) buf_free(said);
}

void route_group_begin(struct route_group *r, struct mem *mem)
{
    r->lines = hmap_new(mem);
    r->awaiting_end = &r->awaiting;
    r->request_queues_end = &r->request_queues;
    r->rounds_end = &r->rounds;
}

void route_free(struct server *s)
{
    requests_free(s);
    for (uint32_t i = 0; i < s->n_slots; i++)
        hmap_free(&s->all_groups[i]->route->lines);
    heap_free(&s->route->timers);
    hmap_free(&s->route->sent);
    hmap_free(&s->route->polls);
    hmap_free(&s->route->memory.blocks);
    hmap_free(&s->route->peer_request_queues);
    hmap_free(&s->route->told);
    caller_cache_free(s);
    buf_free(&s->route->said);
    buf_free(&s->route->throttle.peers);
    mem_free(s->mem, s->route, sizeof *s->route);
}
