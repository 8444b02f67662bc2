/* SPDX-License-Identifier: Apache-2.0 */
/* Acquires hash slots ahead of time for queued MODE paxos requests. See prefetch.h. */
#include "route/prefetch.h"

#include "route/request_queue.h"
#include "route/request_run.h"

/* prefetch_again() waits at least this long, and looks at at most this many requests. */
enum { AGAIN_MS = 10, AGAIN_MAX = 8192 };

struct access {
    struct bytes key; /* The first key of the request; `at` is NULL if there is none. */
    bool writes;
};

/* Returns the first key of a request and whether the request writes. The key points into
 * the request's body. */
static struct access access_of(struct server *s, const struct request *r)
{
    struct access access = {.writes = false};
    struct forward f;
    struct decoded d;

    if (r->kind != FORWARD_COMMANDS && r->kind != FORWARD_EXEC) return access;
    if (!forward_decode(buf_bytes(&r->body), &f)) return access;
    const bool valid = decode(s, f, &d);
    for (uint32_t i = 0; valid && i < d.n; i++) {
        const uint32_t at = command_next_key(d.commands[i], 0, d.args[i], d.n_args[i]);
        if (at != 0 && access.key.at == NULL) access.key = d.args[i][at];
        access.writes |= (d.commands[i]->flags & CF_WRITE) != 0;
    }
    decoded_free(s, &d);
    return access;
}

/* Starts to acquire the Paxos ownership of a key's hash slot. Returns false if this
 * replica cannot write now. */
static bool acquire(struct server *s, struct group_state *gs, struct bytes key)
{
    if (s->config.mutant == MUTANT_paxos_no_prefetch) return true;
    group_state_touch(s, gs);
    return shard_acquire_slot_early(gs->shard, key, s->now);
}

/* Marks the waiting requests that precede `write` in its queue, back to and including the
 * previous write, to be replicated like writes (request.logged). An ordinary MODE paxos
 * read needs a majority to confirm its result, and `write` would have to wait for that.
 * The previous write is included because it may turn out to change nothing, and would
 * then need confirmation like a read. */
static void log_earlier(struct server *s, struct group_state *gs, const struct request *write)
{
    for (struct request *r = write->before; r != NULL && r->state == REQUEST_WAITING && !r->logged;
         r = r->before) {
        const struct access access = access_of(s, r);
        if (access.key.at == NULL) return;
        r->logged = access.writes || acquire(s, gs, access.key);
        if (access.writes) return;
    }
}

void prefetch_queued(struct server *s, struct group_state *gs, struct request *r)
{
    const struct access access = access_of(s, r);

    if (access.key.at == NULL) return;
    /* A forwarded request counts as a write until it is decoded. Mark it as a read if it
     * is one, because reads may run concurrently. */
    if (r->origin == FROM_PEER) r->reads_only = !access.writes;
    if (!access.writes) return;
    log_earlier(s, gs, r);
    (void)acquire(s, gs, access.key);
}

void prefetch_again(struct server *s, struct group_state *gs, struct request_queue *queue)
{
    const struct request *r = queue->next;
    const struct instant last = queue->prefetched_at.ns > r->born.ns ? queue->prefetched_at
                                                                     : r->born;

    if (s->now.ns < last.ns + server_timeout_ns(s, AGAIN_MS, 1) ||
        s->config.mutant == MUTANT_paxos_prefetch_once)
        return;
    queue->prefetched_at = s->now;
    for (uint32_t n = 0; n < AGAIN_MAX && (r = r->after) != NULL; n++) {
        if (r->state != REQUEST_WAITING || (r->reads_only && !r->logged)) continue;
        const struct access access = access_of(s, r);
        if (access.key.at != NULL) (void)acquire(s, gs, access.key);
    }
}
