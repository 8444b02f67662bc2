/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates a large request in steps at a site (one server's replica of a MODE multi shard), so
 * that the server's other shards keep serving.
 *
 * A site writes each element separately, which takes seconds for a million elements. Splitting
 * each command by hand would not cover a transaction, whose later commands read what the earlier
 * ones wrote. So the ordinary evaluation runs in a coroutine (base/coroutine.h), and produces the
 * same reply and the same log entry as it would in one piece:
 *
 *  1. The site copies the request and runs the first step. Most requests end here.
 *  2. Otherwise the site refuses the request with SHARD_BUSY, and runs one more step in each event
 *     loop iteration. The changes stay in the store's overlay of uncommitted changes.
 *  3. After the last command, the site waits until the request is retried with the same ticket.
 *     That retry logs the entry and gets the reply. If no retry comes, the site cancels the
 *     evaluation, so a refusal still means that nothing was applied.
 *  4. The changes move to the memtable in steps, as those of any large entry do (apply.c).
 *
 * While the evaluation is suspended:
 *
 *  L1  The site serves no other request and logs nothing (site_has_partial_entry()). Code that
 *      cannot wait cancels the evaluation through site_finish_entry(), and the request starts
 *      again.
 *  L2  The store neither moves nor frees data, because the command holds pointers to pages. So the
 *      store is pinned, no entry is applied, and no storage job starts or ends.
 *  L3  The clock that the site reports to the other replicas stands still. They would otherwise
 *      remove tombstones that are newer than the entry (replication/multi/stability.c).
 *
 * Scripts are evaluated in one piece, because all shards share one Lua state. */
#pragma once

#include "shard/shard.h"

/* The work that a coroutine is charged for one unit of site_budget.h, and for looking up a key, for
 * reading a page of a collection, and for writing an element. */
enum {
    SITE_WORK_PER_UNIT = 32,
    SITE_WORK_KEY = SITE_WORK_PER_UNIT / 2,
    SITE_WORK_PAGE = 4 * SITE_WORK_PER_UNIT,
    SITE_WORK_ELEMENT = 4 * SITE_WORK_PER_UNIT,
};

struct site_large {
    struct large_request *request; /* The request that is being evaluated, or NULL. */
    /* The last entry that took several steps. It stays in the overlay until it is applied. */
    struct log_index staged_index;
    /* The last request whose evaluation was cancelled, and how often that has happened. */
    uint64_t cancelled_ticket;
    uint32_t n_cancellations;
    bool is_suspended;
    /* No large request starts, because replication and checkpoints have not had an iteration since
     * the previous one. */
    bool is_resting;
    bool wakes_requests; /* The waiting requests should be retried. */
};

/* Returns whether the request may visit more than `limit` elements (site_request_size.c). */
bool site_request_may_exceed(struct shard *s, const struct shard_request *q, uint64_t limit);
/* Returns whether the request may take longer than one step, and can be evaluated in steps. */
bool site_large_is_needed(struct shard *s, const struct shard_request *q);
/* Starts to evaluate a request that has passed the shard's checks. The parameters and the result
 * are those of evaluation_run_admitted(). */
enum shard_refusal site_large_start(struct shard *s, const struct shard_request *q,
                                    struct reply *reply, struct shard_reply_condition *condition,
                                    bool may_write_now);
/* Completes the suspended evaluation if `q` is its request and all commands have run. Otherwise
 * returns SHARD_BUSY. */
enum shard_refusal site_large_complete(struct shard *s, const struct shard_request *q,
                                       struct reply *reply,
                                       struct shard_reply_condition *condition);
/* Suspends the running evaluation until its request is retried, unless the evaluation is still in
 * its first step. Called after the last command. */
void site_large_await_retry(struct shard *s);
/* Returns whether site_large_step() has work. */
bool site_large_can_work(const struct shard *s);
/* Runs the next step, and charges it to the budget. */
void site_large_step(struct shard *s);
/* Undoes the suspended evaluation, if there is one. */
void site_large_cancel(struct shard *s);
/* Returns true if the end of the shard's storage job must wait for the suspended evaluation, which
 * then calls shard_on_job_done() again. */
bool site_large_defers_job(struct shard *s, int error);
/* Reports in `out` when the waiting requests should be retried. */
void site_large_on_iteration(struct shard *s, struct shard_out *out);
/* Frees the suspended evaluation of a replica that is being freed. */
void site_large_free(struct shard *s);
