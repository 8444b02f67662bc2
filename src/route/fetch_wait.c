/* SPDX-License-Identifier: Apache-2.0 */
/* Makes requests wait for fetches, and starts the fetches of a pipeline. See fetch_wait.h. */
#include "route/fetch_wait.h"

#include "route/request_queue.h"
#include "route/request_run.h"
#include "shard/fetch.h"

enum { LOOK_AHEAD_MAX = 1024 };

static bool is_overdue(const struct server *s, const struct request *r)
{
    return s->now.ns >= r->born.ns / 2 + r->deadline.ns / 2;
}

bool fetch_wait_continues(const struct server *s, const struct request *r)
{
    return store_fetch_is_running(&s->stores, r->fetch) && !is_overdue(s, r);
}

uint64_t *fetch_wait_target(const struct server *s, struct request *r)
{
    return r->fetch_rounds < FETCH_ROUNDS_MAX && !is_overdue(s, r) ? &r->fetch : NULL;
}

static void fetch_keys(struct server *s, struct group_state *gs, struct request *r)
{
    struct forward f;
    struct decoded d;

    r->has_looked_ahead = true;
    if ((r->kind != FORWARD_COMMANDS && r->kind != FORWARD_EXEC) ||
        !forward_decode(buf_bytes(&r->body), &f))
        return;
    if (decode(s, f, &d))
        r->fetch = shard_fetch_keys(gs->shard, &(struct shard_request){
                                                   .commands = d.commands,
                                                   .args = d.args,
                                                   .n_args = d.n_args,
                                                   .n_commands = d.n,
                                               });
    decoded_free(s, &d);
    store_release_records(shard_store(gs->shard));
}

void fetch_wait_begin(struct server *s, struct group_state *gs, struct request *r)
{
    struct request *later = r->after;

    r->fetch_rounds++;
    r->has_looked_ahead = true;
    for (uint32_t n = 0; later != NULL && !later->has_looked_ahead && n < LOOK_AHEAD_MAX;
         n++, later = later->after)
        if (later->reads_only || group_state_leads(gs)) fetch_keys(s, gs, later);
}

void fetch_wait_look_ahead(struct server *s, struct group_state *gs, struct request *r)
{
    if (gs->shard == NULL || r->has_looked_ahead || !store_has_keys_on_disk(shard_store(gs->shard)))
        return;
    if (r->state == REQUEST_ROUND || (store_fetch_is_running(&s->stores, r->queue->next->fetch) &&
                                      (r->reads_only || group_state_leads(gs))))
        fetch_keys(s, gs, r);
}
