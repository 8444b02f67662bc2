/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the coordinator's state of one transaction, and sends each attempt's requests. */
#pragma once

#include "txn/reserve.h"
#include "txn/round.h"

/* Maximum number of attempts in which a read-only transaction reads without locking keys. */
enum { LOCK_FREE_READS_MAX = 2 };

struct txn_coordinator {
    /* Must be the first member, because the task's functions cast a pointer to it. */
    struct task task;
    struct txn_plan *plan;
    struct txn_round *round; /* The current attempt; NULL between attempts. */
    struct buf body;         /* The watched keys and commands of the request that is being built. */
    /* The reservations of the current attempt, or NULL. */
    struct reserver *reserver;
    bool must_reserve;  /* The next attempt starts by reserving the keys. */
    bool is_sequential; /* Ask the shards one at a time, and wait for locked keys. */
    /* The shard that first refused because another transaction had locked a key, or
     * NULL. */
    struct group_state *contended_group;
    /* The last shard whose reply differed from the reply that the plan expected, or 0.
     * The next attempt prepares this shard first. */
    struct group_id mismatched_group;
    uint32_t n_lock_free_reads; /* Number of failed attempts to read without locking keys. */
    /* Number of attempts that only fetched replies which the plan needs, and prepared nothing. */
    uint32_t n_fetches;
    bool has_conflicted;        /* An attempt has met a conflict. */
    bool has_started_reserving; /* An attempt has started to reserve the keys. */
    /* The next attempt resets `deadline`. That limit is meant for conflicts, so the time spent
     * moving a large value must not count. */
    bool restarts_deadline;
    /* The sum of the shards' terms at the last NOLEADER, and how often that sum has changed. */
    uint64_t term_sum;
    uint32_t n_leader_changes;
    /* The time by which the first backup that delayed this transaction must stop blocking
     * transactions, or 0. */
    struct instant backup_hold_until;
    uint32_t n_backoff_doublings;
    enum error_code last_error; /* The reason why the last attempt failed. */
    struct instant next_attempt_at, deadline;
    uint64_t cutover; /* The result of last_cutover() when `deadline` was last checked. */
    /* Start time of the transaction, so that each attempt computes the same expiry
     * times. */
    struct wall_time start_time;
    /* In an earlier attempt, a shard's reply from which the plan derives other commands
     * differed from the reply that the plan expected. */
    bool has_unstable_reply;
};

/* Returns the milliseconds until the time `ns`, or 0 if that time has passed. */
static inline uint64_t ms_until(const struct server *s, uint64_t ns)
{
    return ns > s->now.ns ? (ns - s->now.ns) / NS_PER_MS : 0;
}

/* Starts an attempt. Leaves x->round NULL if a shard's leader is unknown. */
void attempt_begin(struct server *s, struct txn_coordinator *x);
/* Sends the round's request to shard i. */
void attempt_send_request(struct server *s, struct txn_coordinator *x, uint32_t i);
/* Sends the request to the next shard. If the keys are reserved, no deadlock is possible, so all
 * shards after the first get their requests concurrently. */
void attempt_send_next(struct server *s, struct txn_coordinator *x);
/* Ends the current attempt: sends the decision `end`, and releases the reservations. */
void attempt_end(struct server *s, struct txn_coordinator *x, enum txn_decision end);
/* Makes the following attempts wait for locked keys. */
void attempt_on_conflict(struct txn_coordinator *x);
/* Counts an attempt that fetched a shard's reply which the plan was still missing. */
void attempt_count_fetch(struct txn_coordinator *x);
/* Returns the latest wall-clock time that the shards may use to evaluate this attempt; 0
 * lets each leader use its own clock. A fixed time has two benefits: replies are the same
 * in each attempt, and a key that moves between shards cannot expire on the way. The time
 * is sent only if the plan needs one of these benefits, because it shortens the TTLs that
 * the transaction sets if this server's clock is behind. */
int64_t attempt_latest_eval_time_ms(const struct txn_coordinator *x);
/* Returns whether the next attempt only reads, and therefore needs no key locks. */
bool attempt_reads_without_locks(const struct txn_coordinator *x);
