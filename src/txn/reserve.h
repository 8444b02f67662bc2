/* SPDX-License-Identifier: Apache-2.0 */
/* Reserves all keys of a transaction that has met a conflict, and brings its plan up to
 * date with the reserved data. shard/txn/reservation.h explains reservations.
 *
 * 1. The shards are reserved in the order of their group ids. A request waits in the
 *    shard's queue only while the transaction holds no shard with a higher id, so
 *    transactions cannot deadlock. Each queue is served in order, so none starves.
 * 2. Asking a thousand shards one at a time would take too long. So after each success, a
 *    growing batch of shards is asked concurrently, without waiting. If one of them
 *    refuses, the higher shards are released, and that shard is asked again alone.
 * 3. Each request also returns the replies that the plan depends on. The plan is made
 *    again, and shards whose commands have changed are read again, until none changes.
 *
 * No other client can change the reserved keys, so the PREPAREs that follow succeed. */
#pragma once

#include "route/request/task.h"
#include "txn/plan.h"

struct reserver;

enum reserve_result {
    /* Replies are outstanding. Call reserver_step() again when the task next runs. */
    RESERVE_PENDING = 1,
    RESERVE_DONE,
    RESERVE_REPLAN,      /* Call txn_plan_divide(), and then call reserver_step() again. */
    RESERVE_KEYS_LOCKED, /* Other transactions held a key for too long. */
    RESERVE_BACKUP_HOLD, /* A backup has paused new transactions in a shard. */
    RESERVE_FAILED,      /* A shard has no leader, or has returned an error. */
};

/* Returns the state for reserving plan->claims. `task` is woken by the replies. */
struct reserver *reserver_new(struct server *s, struct task *task, struct txn_plan *plan);
/* Handles the replies that have arrived and sends the next requests. A request waits for
 * locked keys at most `wait_ms`. `time_ms` is the evaluation time, as in a PREPARE. */
MUST_USE enum reserve_result reserver_step(struct reserver *r, uint64_t wait_ms, int64_t time_ms);
/* Returns the number of the reservation in a shard, or 0 if there is none. */
uint64_t reserver_reservation_number(const struct reserver *r, struct group_id group);
/* Records that a shard has voted yes, which has ended its reservation. */
void reserver_on_prepared(struct reserver *r, struct group_id group);
/* Releases the remaining reservations and frees `r`. If requests are still in flight, `r` is freed
 * after the last reply. */
void reserver_end(struct reserver *r);
