/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates a large request in steps, so that the server's other shards keep serving.
 *
 * Splitting each command by hand would not cover a transaction, whose later commands read what the
 * earlier ones wrote. So the ordinary evaluation runs in a coroutine (base/coroutine.h), and
 * produces the same reply and the same log entry as it would in one piece:
 *
 *  1. A request starts on the event loop's stack, so a small request pays nothing. If the request
 *     does too much work there, the replica abandons it, as it does after a failed read.
 *  2. The replica retains a large request and refuses it with SHARD_BUSY. The evaluation then runs
 *     one step in each event loop iteration. The changes stay in the store's overlay. A read that
 *     misses the cache suspends the evaluation until its fetch has ended (store/fetch.h).
 *  3. After the last command, the replica waits until the request is retried with the same ticket.
 *     That retry logs the entry and gets the reply. If no retry comes, the replica cancels the
 *     evaluation, so a refusal still means that nothing was applied.
 *  4. The changes move to the memtable in steps, as those of any large entry do (apply.c).
 *
 * A follower evaluates a large read in the same way. While the evaluation is suspended:
 *
 *  L1  The replica logs nothing. Code that cannot wait cancels the evaluation, and the request starts
 *      again. So does a change of the leader or of the members, and a fetch that takes too long.
 *      The only other requests that run are a leader's short reads of unchanged keys.
 *  L2  The store neither moves nor frees data, because the command holds pointers to pages. So the
 *      store is pinned, no entry is applied, and no storage job starts or ends.
 *  L3  In MODE multi, the clock that the replica reports to the others stands still. They would
 *      otherwise remove tombstones that are newer than the entry (replication/multi/stability.c).
 *  L4  In MODE paxos, the replica holds the messages of the others, as if its server were paused. */
#pragma once

#include "base/coroutine.h"
#include "shard/shard.h"

/* The work that a command is charged for one unit of replica_budget.h, for looking up a key, for
 * reading a page of a collection, and for an effect. */
enum {
    WORK_PER_UNIT = 32,
    WORK_KEY = WORK_PER_UNIT / 2,
    WORK_PLAIN_PAGE = WORK_PER_UNIT / 4,
    WORK_PLAIN_EFFECT = WORK_PER_UNIT,
    /* MODE multi also decodes and merges a CRDT for each element. */
    WORK_PAGE = 4 * WORK_PER_UNIT,
    WORK_ELEMENT = 4 * WORK_PER_UNIT,
};

struct shard_steps {
    struct large_request *request; /* The request that is being evaluated, or NULL. */
    /* The last entry that took several steps, which stays in the overlay until it is applied. On a
     * follower, the commit index after the last large read. The next large request waits for it. */
    struct log_index staged_index;
    /* The first command of the last large request, or NULL. The next request with that command
     * starts in a coroutine, so that a series of large requests wastes no work. */
    const struct command *large_command;
    /* The last request whose evaluation was cancelled, and how often that has happened. */
    uint64_t cancelled_ticket;
    uint32_t n_cancellations;
    /* The last request that was cancelled at a slow fetch, and that fetch. */
    uint64_t stalled_ticket, stalled_fetch;
    bool is_suspended;
    /* No large request starts, because replication and checkpoints have not had an iteration since
     * the previous one. */
    bool is_resting;
    struct instant rests_until;
    bool wakes_requests; /* The waiting requests should be retried. */
    /* For replica/measure.h: the total time between steps, and the end of the last step. */
    uint64_t suspended_ns, suspended_at_ns;
};

/* Makes the commands of the current request stop, and set s->eval.is_too_large, after the work that
 * is allowed outside a coroutine. Returns that work. */
int64_t steps_limit_request(struct shard *s);
/* Returns the work of one step. */
uint64_t steps_work_max(const struct shard *s);
/* Marks the request's command as large, and returns true, if the request can run in steps. */
bool steps_mark_large(struct shard *s, const struct shard_request *q);
/* Returns whether the request's command is marked as large, and the request can run in steps. */
bool steps_are_needed(const struct shard *s, const struct shard_request *q);
/* Returns true in a coroutine. Otherwise abandons the running request, so that it starts again in a
 * coroutine, or returns false if that is impossible. */
bool steps_require(struct shard *s);
/* Returns whether `work` exceeds one step, and the request can run in steps. */
bool steps_are_advised(const struct shard *s, const struct shard_request *q, uint64_t work);
/* Charges for an effect that was emitted outside MODE multi. */
void steps_charge_effect(struct shard *s, const struct effect *e);

/* Evaluates a request that has passed the shard's checks, like shard_run_request(). `condition` is
 * NULL for a read on a follower. `may_write_now` is false for a read while writes are refused. */
typedef enum shard_refusal steps_fn(struct shard *s, const struct shard_request *q,
                                    struct reply *reply, struct shard_reply_condition *condition,
                                    bool may_write_now);
/* Calls `evaluate` in a coroutine. Returns SHARD_BUSY unless the first step is the only one. */
enum shard_refusal steps_start(struct shard *s, const struct shard_request *q, struct reply *reply,
                               struct shard_reply_condition *condition, bool may_write_now,
                               steps_fn *evaluate);
/* Completes the suspended evaluation if `q` is its request and all commands have run. Otherwise
 * returns SHARD_BUSY. */
enum shard_refusal steps_complete(struct shard *s, const struct shard_request *q,
                                  struct reply *reply, struct shard_reply_condition *condition);
/* Suspends the running evaluation until its request is retried, unless the request's caller is
 * already waiting for this step. The evaluation must call this before it logs its entry. */
void steps_await_retry(struct shard *s);
/* Suspends the running evaluation until the fetch `tag` has ended, or briefly if `tag` is 0. */
void steps_await_fetch(struct shard *s, uint64_t tag);
/* Returns whether steps_step() has work. */
bool steps_can_work(const struct shard *s);
/* Runs the next step, and charges it to the budget. */
void steps_step(struct shard *s);
/* Undoes the suspended evaluation, if there is one. */
void steps_cancel(struct shard *s);
/* Returns true if the end of the shard's storage job must wait for the suspended evaluation, which
 * then calls shard_on_job_done() again. */
bool steps_defer_job(struct shard *s, int error);
/* Reports in `out` when the waiting requests should be retried. */
void steps_on_iteration(struct shard *s, struct shard_out *out);
/* Frees the suspended evaluation of a replica that is being freed. */
void steps_free(struct shard *s);
