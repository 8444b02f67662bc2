/* SPDX-License-Identifier: Apache-2.0 */
/* Acquires hash slots ahead of time for queued MODE paxos requests. See paxos_prefetch.h. */
#include "route/request/paxos_prefetch.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "route/request/request_eval.h"
#include "route/request/request_queue.h"
#include "shard/shard.h"

/* Minimum interval of paxos_prefetch_lost_slots(), and the maximum requests per call. */
enum { REACQUIRE_INTERVAL_MS = 10, REACQUIRE_REQUESTS_MAX = 8192 };

struct key_access {
    struct bytes key; /* The first key of the request; `at` is NULL if there is none. */
    bool writes;
};

/* Returns the first key of a request and whether the request writes. The key points into the
 * request's body. A large request that is not decoded yet has no key. */
static struct key_access first_key_access(const struct server *s, struct request *r)
{
    if (r->kind != FORWARD_COMMANDS && r->kind != FORWARD_EXEC) return (struct key_access){0};
    const struct decoded_request *d = request_try_decode(s, r);
    for (uint32_t i = 0; d != NULL && i < d->n_commands; i++) {
        const uint32_t at = command_next_key(d->commands[i], 0, d->args[i], d->n_args[i]);
        if (at != 0) return (struct key_access){d->args[i][at], (d->command_flags & CF_WRITE) != 0};
    }
    return (struct key_access){0};
}

/* Starts to acquire the Paxos ownership of a key's hash slot. Returns false if this
 * replica cannot write now. */
static bool acquire_hash_slot(struct server *s, struct group_state *gs, struct bytes key)
{
    if (IS_MUTANT(s->config.mutant, paxos_no_prefetch)) return true;
    group_state_mark_dirty(s, gs);
    return shard_acquire_slot_early(gs->shard, key, s->now);
}

/* Marks the waiting requests that precede `write` in its queue, back to and including the previous
 * write, to be replicated like writes (request.paxos.replicate_as_write). An ordinary MODE paxos
 * read needs a majority to confirm its result, and `write` would have to wait for that. The
 * previous write is included because it may turn out to change nothing, and would then need
 * confirmation like a read. */
static void replicate_earlier_reads(struct server *s, struct group_state *gs,
                                    const struct request *write)
{
    for (struct request *r = write->queue_prev;
         r != NULL && r->state == REQUEST_WAITING && !r->paxos.replicate_as_write;
         r = r->queue_prev) {
        const struct key_access access = first_key_access(s, r);
        if (access.key.at == NULL) return;
        r->paxos.replicate_as_write = access.writes || acquire_hash_slot(s, gs, access.key);
        if (access.writes) return;
    }
}

void paxos_prefetch_slots(struct server *s, struct group_state *gs, struct request *r)
{
    const struct key_access access = first_key_access(s, r);

    if (access.key.at == NULL) return;
    /* A forwarded request counts as a write until it is decoded. Mark it as a read if it
     * is one, because reads may run concurrently. */
    if (r->origin == FROM_PEER) r->reads_only = !access.writes;
    if (!access.writes) return;
    replicate_earlier_reads(s, gs, r);
    (void)acquire_hash_slot(s, gs, access.key);
}

void paxos_prefetch_lost_slots(struct server *s, struct group_state *gs,
                               struct request_queue *queue)
{
    struct request *r = queue->first_waiting;
    const uint64_t last_ns = max_u64(queue->prefetched_at.ns, r->created_at.ns);

    if (s->now.ns < last_ns + server_timeout_ns(s, REACQUIRE_INTERVAL_MS, 1) ||
        IS_MUTANT(s->config.mutant, paxos_prefetch_once))
        return;
    queue->prefetched_at = s->now;
    for (uint32_t n = 0; n < REACQUIRE_REQUESTS_MAX && (r = r->queue_next) != NULL; n++) {
        if (r->state != REQUEST_WAITING || (r->reads_only && !r->paxos.replicate_as_write))
            continue;
        const struct key_access access = first_key_access(s, r);
        if (access.key.at != NULL) (void)acquire_hash_slot(s, gs, access.key);
    }
}
