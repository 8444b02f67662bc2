/* SPDX-License-Identifier: Apache-2.0 */
/* Extends the timeouts of MODE paxos requests and repeats discarded writes. See
 * paxos_wait.h. */
#include "route/request/paxos_wait.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "route/outage.h"
#include "route/request/request_queue.h"

enum { RETRIES_MAX = 8 };

bool paxos_wait_extend_deadline(struct server *s, struct request *r)
{
    const struct meta_shard *shard = meta_shard(&s->meta, r->group);

    if (shard == NULL || !meta_shard_has_capability(&s->meta, shard, CAPABILITY_SLOT_OWNERS) ||
        r->queue == NULL || s->now.ns < r->deadline.ns ||
        IS_MUTANT(s->config.mutant, paxos_fixed_deadline))
        return false;
    if (r->state != REQUEST_WAITING && r->state != REQUEST_SENT &&
        r->state != REQUEST_CONFIRMING_READ)
        return false;
    /* A pop that waits for earlier pops must end before its sender times out with UNCERTAIN. */
    if (r->wait.hit_key_lock && r->wait.resource != 0) return false;
    const uint64_t end_ns = max_u64(r->queue->advanced_at.ns, r->created_at.ns) +
                            server_request_timeout_ns(s) + paxos_wait_extra_timeout_ns(s);
    if (s->now.ns >= end_ns || !outage_is_majority_reachable(s, shard)) return false;
    r->deadline.ns = end_ns;
    return true;
}

bool paxos_wait_should_retry(struct server *s, struct request *r, const struct forward_reply *reply,
                             enum error_code error)
{
    const bool discarded = error == ERROR_NONE ? error_matches_reply(ERROR_PREEMPTED, reply->bytes)
                                               : error == ERROR_PREEMPTED;
    const char *mutant = s->config.mutant;

    if (LIKELY(!discarded) && (error != ERROR_UNCERTAIN || !IS_MUTANT(mutant, paxos_again)))
        return false;
    if (r->origin != FROM_CLIENT || r->reply->client_ctx == NULL ||
        r->paxos.n_retries >= RETRIES_MAX || IS_MUTANT(mutant, paxos_not_repeated))
        return false;
    if (r->reply->next != NULL && !IS_MUTANT(mutant, paxos_repeat_overtaken)) return false;
    r->paxos.n_retries++;
    r->deadline = server_request_deadline(s, r->body.len);
    return true;
}
