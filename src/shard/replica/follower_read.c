/* SPDX-License-Identifier: Apache-2.0 */
/* Reads on a follower. This file evaluates them locally and reports whether the
 * follower's state is recent enough, either by a read round with the leader or by the
 * follower's lag. */
#include "base/mutation.h"
#include "shard/replica/fetch.h"
#include "shard/replica/relog.h"
#include "shard/replica/shard_internal.h"
#include "shard/reshard/hooks.h"

static enum shard_refusal run_local_read(struct shard *s, const struct shard_request *q,
                                         struct reply *reply,
                                         struct shard_reply_condition *condition,
                                         bool may_write_now)
{
    (void)condition;
    evaluation_begin_entry(s, q->now);
    (void)evaluation_run_commands(s, q, reply, may_write_now);
    check(s->next_entry.buf.len == 0);
    return s->eval.refusal;
}

bool shard_read_locally(struct shard *s, const struct shard_request *q, struct reply *reply)
{
    if (UNLIKELY(s->steps.is_suspended)) return steps_complete(s, q, reply, NULL) == SHARD_ACCEPTED;
    if (UNLIKELY(s->is_withheld)) return false;
    if (UNLIKELY(shard_is_halted(s) || (s->relog != NULL && relog_is_pending(s)))) return false;
    if (shard_has_partial_entry(s) && !IS_MUTANT(s->config.mutant, partial_read)) return false;
    if (reshard_refusal(s, q) != SHARD_ACCEPTED) return false;
    if (closed_prefix_refuses_request(s, q) || evaluation_must_yield(s, q)) return false;
    if (!IS_MUTANT(s->config.mutant, txn_read_here) && txn_delays_request(s, q)) return false;
    if (fetch_delays_request(s, q)) return false;
    return steps_run(s, q, reply, NULL, false, run_local_read) == SHARD_ACCEPTED;
}

uint64_t shard_request_read_index(struct shard *s, struct instant now)
{
    return raft_request_read(s->raft, RAFT_READ_ROUND, now);
}

enum shard_condition_state shard_check_read_index(const struct shard *s, uint64_t round)
{
    /* Use the leader's first reply that covers this ReadIndex round. Later replies carry
     * higher commit indexes, so the read would wait longer. */
    for (uint32_t i = 0; i < s->read_index.n_replies; i++) {
        if (s->read_index.replies[i].round < round) continue;
        if (s->read_index.replies[i].index.v == 0) return CONDITION_LOST;
        return s->read_index.replies[i].index.v <= s->applied.v ? CONDITION_MET : CONDITION_PENDING;
    }
    return CONDITION_PENDING;
}

struct log_index shard_applied_index(const struct shard *s)
{
    return s->applied;
}

bool shard_is_within_lag(const struct shard *s, struct instant now, uint64_t lag_max_ns)
{
    const struct raft_settings *clock = &s->config.raft;
    /* This server's clock may run slow by as much as the drift that leader leases allow.
     * Add that margin to the measured lag. */
    const uint64_t slow_ns = clock->clock_drift_ns == 0
                                 ? 0
                                 : lag_max_ns / (clock->election_ns / clock->clock_drift_ns);
    struct raft_info info;
    raft_info(s->raft, &info);
    return info.current_as_of_ns != 0 && now.ns + slow_ns <= info.current_as_of_ns + lag_max_ns;
}

bool shard_has_reapplied_log(const struct shard *s)
{
    struct raft_info info;

    raft_info(s->raft, &info);
    return info.has_reapplied_log;
}
