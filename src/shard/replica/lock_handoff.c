/* SPDX-License-Identifier: Apache-2.0 */
/* Logs the remaining time of each lock before a planned leader transfer.
 *
 * Only the leader knows when a lease ends. A new leader restarts each lease with the time
 * in the lock's item (lock.c). If that were always the full TTL, frequent transfers would
 * keep a dead owner's lock forever. So a leader that is asked to transfer leadership, or
 * to remove itself from the voters, first makes a "pass": it visits all locks and
 * rewrites each item with the time that remains.
 *
 * Safety does not depend on the transfer. An item's time is a duration that is never less
 * than the rest of the lease, and any longer renewal rewrites the item before the owner
 * gets the reply. So the transfer may fail, the pass may stop halfway, and either server
 * may crash. The lock then ends late, but never early.
 *
 * The shard keeps serving during a pass, which logs one batch per event loop iteration. A
 * pass that cannot log anything for half an election timeout is abandoned, so that locks
 * never prevent a transfer. */
#include "base/mutation.h"
#include "shard/replica/shard_internal.h"
#include "shard/rtt.h"

enum {
    BATCH_LOCKS = 128,
    /* After logging this many batches of locks, the leader waits for their commit.
     * Otherwise the followers could fall so far behind that the leadership transfer times
     * out. */
    WINDOW_BATCHES = 64,
    /* After logging the remaining times of all locks, the leader does not log them again
     * within these intervals. The first applies to a leadership transfer and the second
     * to a membership change. Without that pause the logging would restart forever: a
     * stopping server requests a transfer in every event loop iteration, and a membership
     * change is requested again periodically. */
    TRANSFER_REPEAT_MS = 100,
    CHANGE_REPEAT_MS = 1000,
};

static struct instant handoff_deadline(const struct shard *s)
{
    return (struct instant){s->now.ns +
                            rtt_timeout_ns(s->config.raft.election_ns / 2, 2, shard_rtt_ns(s))};
}

/* Returns whether this replica leads and can log entries, now or after earlier ones are
 * committed. */
static bool can_log(const struct shard *s)
{
    const enum raft_propose_result result = raft_may_propose(s->raft);

    return s->is_ready && (result == RAFT_PROPOSED || result == RAFT_UNCOMMITTED_LIMIT);
}

static bool waits_for_commit(const struct shard *s)
{
    return s->locks.handoff.awaited_index.v > s->applied.v ||
           raft_may_propose(s->raft) == RAFT_UNCOMMITTED_LIMIT;
}

/* Starts to log the remaining time of every lock, unless there are no locks or that was
 * done within the last `repeat_ms`. Returns whether logging is in progress. */
static bool start_handoff(struct shard *s, uint64_t repeat_ms)
{
    struct lock_handoff *c = &s->locks.handoff;

    if (c->active) return true;
    if (shard_count_locks(s) == 0 || !can_log(s) || IS_MUTANT(s->config.mutant, lock_restarts))
        return false;
    if (c->ended_at.ns != 0 && s->now.ns < c->ended_at.ns + repeat_ms * NS_PER_MS) return false;
    *c = (struct lock_handoff){
        .active = true, .place = system_kind_start(SYSTEM_LOCK), .deadline = handoff_deadline(s)};
    return true;
}

static void end_handoff(struct shard *s)
{
    struct lock_handoff *c = &s->locks.handoff;
    const struct raft_event transfer = {.kind = RAFT_TRANSFER_TO, .now = s->now, .peer = c->to};

    c->active = false;
    c->ended_at = s->now;
    if (!c->should_transfer) return;
    evaluation_flush_shared_entry(s);
    raft_step(s->raft, &transfer);
}

/* Logs the remaining times of the next batch of locks. Returns false after the last
 * lock. */
static bool log_lock_batch(struct shard *s)
{
    struct lock_handoff *c = &s->locks.handoff;

    evaluation_begin_entry(s, s->wall);
    const bool more = lock_emit_remaining_times(s, &c->place, &c->skip, BATCH_LOCKS);
    shard_end_entry(s);
    if (++c->n_batches % WINDOW_BATCHES == 0) c->awaited_index = raft_last_index(s->raft);
    c->deadline = handoff_deadline(s);
    return more;
}

bool lock_handoff_delays_transfer(struct shard *s, struct server_id to)
{
    if (!start_handoff(s, TRANSFER_REPEAT_MS)) return false;
    s->locks.handoff.should_transfer = true;
    s->locks.handoff.to = to;
    return true;
}

bool lock_handoff_delays_config_change(struct shard *s, const struct raft_config *next)
{
    const struct raft_members members = raft_config_members(next);

    return !raft_members_has_voter(&members, s->config.self) && start_handoff(s, CHANGE_REPEAT_MS);
}

void lock_handoff_on_iteration(struct shard *s)
{
    const struct lock_handoff *c = &s->locks.handoff;

    if (LIKELY(!c->active)) return;
    const bool continues = can_log(s) &&
                           (waits_for_commit(s) ? s->now.ns < c->deadline.ns : log_lock_batch(s));
    if (!continues) end_handoff(s);
}

struct instant lock_handoff_wake_time(const struct shard *s)
{
    if (LIKELY(!s->locks.handoff.active)) return (struct instant){0};
    return waits_for_commit(s) ? s->locks.handoff.deadline : s->now;
}
