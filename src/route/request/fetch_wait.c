/* SPDX-License-Identifier: Apache-2.0 */
/* Makes requests wait for background disk reads (fetches), and starts such reads early for
 * pipelined requests. See fetch_wait.h. */
#include "route/request/fetch_wait.h"

#include "route/request/request_eval.h"
#include "route/request/request_queue.h"
#include "shard/replica/fetch.h"

enum { PREFETCH_REQUESTS_MAX = 1024 };

bool fetch_wait_is_pending(const struct server *s, const struct request *r)
{
    return store_fetch_is_running(&s->stores, r->fetch.tag);
}

static void start_key_fetches(struct server *s, struct group_state *gs, struct request *r)
{
    r->has_prefetched_keys = true;
    if (r->kind != FORWARD_COMMANDS && r->kind != FORWARD_EXEC) return;
    if (s->replica_budget.delays_requests) return;
    const struct decoded_request *d = request_try_decode(s, r);
    if (d == NULL) return;
    r->fetch.tag = shard_fetch_keys(gs->shard, &(struct shard_request){
                                                   .commands = d->commands,
                                                   .args = d->args,
                                                   .n_args = d->n_args,
                                                   .n_commands = d->n_commands,
                                               });
    store_release_records(shard_store(gs->shard));
}

void fetch_wait_begin(struct server *s, struct group_state *gs, struct request *r)
{
    struct request *later = r->queue_next;

    r->has_prefetched_keys = true;
    for (uint32_t n = 0; later != NULL && !later->has_prefetched_keys && n < PREFETCH_REQUESTS_MAX;
         n++, later = later->queue_next)
        if (later->reads_only || group_state_is_leader(gs)) start_key_fetches(s, gs, later);
}

void fetch_wait_prefetch_keys(struct server *s, struct group_state *gs, struct request *r)
{
    if (gs->shard == NULL || r->has_prefetched_keys ||
        !store_has_keys_on_disk(shard_store(gs->shard)))
        return;
    if (r->state == REQUEST_READ_INDEX ||
        (store_fetch_is_running(&s->stores, r->queue->first_waiting->fetch.tag) &&
         (r->reads_only || group_state_is_leader(gs))))
        start_key_fetches(s, gs, r);
}
