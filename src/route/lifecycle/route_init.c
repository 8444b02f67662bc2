/* SPDX-License-Identifier: Apache-2.0 */
/* Creates and frees the state of the route module. */
#include "route/backpressure/throttle_peers.h"
#include "route/lifecycle/departure.h"
#include "route/replica_count.h"
#include "route/request/authorize.h"
#include "route/request/request_queue.h"
#include "route/request/source_positions.h"
#include "route/route.h"

void route_init(struct server *s, evaluate_meta_command_fn *evaluate_meta_command,
                start_transaction_fn *start_transaction)
{
    struct route *r = s->route = mem_alloc_zeroed(s->mem, sizeof *r);

    r->evaluate_meta_command = evaluate_meta_command;
    r->start_transaction = start_transaction;
    r->request_hooks = (struct request_hooks){
        request_on_condition_result, request_follows_unconfirmed_read, request_is_early_read,
        source_positions_cancel_check, undo_blocking_pop};
    /* Start request ids at a random value, so that a late reply to a request from before
     * a restart cannot match a new request. */
    r->next_request_id = prng_next(&s->prng);
    r->sent_requests = hmap_new(s->mem);
    r->replica_polls = hmap_new(s->mem);
    r->memory.blocks = hmap_new(s->mem);
    r->peer_request_queues = hmap_new(s->mem);
    r->timers = heap_new(s->mem);
    r->pubsub_messages = buf_new(s->mem);
    r->throttle.peers = buf_new(s->mem);
    peers_register_handler(s, MESSAGE_FORWARD, request_on_forwarded);
    peers_register_handler(s, MESSAGE_FORWARD_REPLY, request_on_reply);
    peers_register_handler(s, MESSAGE_COPIES, replica_poll_on_message);
    peers_register_handler(s, MESSAGE_THROTTLE, throttle_on_message);
    peers_register_handler(s, MESSAGE_DEPARTURE, departure_on_message);
    script_cache_init(s);
}

void route_free(struct server *s)
{
    requests_free(s);
    for (uint32_t i = 0; i < s->n_groups; i++)
        hmap_free(&s->all_groups[i]->route->wait_lists);
    heap_free(&s->route->timers);
    hmap_free(&s->route->sent_requests);
    hmap_free(&s->route->replica_polls);
    hmap_free(&s->route->memory.blocks);
    hmap_free(&s->route->peer_request_queues);
    hmap_free(&s->route->sent_scripts);
    caller_cache_free(s);
    buf_free(&s->route->pubsub_messages);
    buf_free(&s->route->throttle.peers);
    mem_free(s->mem, s->route, sizeof *s->route);
}
