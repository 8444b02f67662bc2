/* SPDX-License-Identifier: Apache-2.0 */
/* The write throttle keeps a server within --memory by making writers wait.
 *
 * A write occupies memory only until a checkpoint has stored it. So a server that is
 * short of memory need not refuse writes: it can wait for the disk.
 *
 * Terms. A write is "growing" if it may add data (command_may_add_data()). "Draining" memory
 * is released without any client's help: memtables, uncommitted log entries and the WAL
 * backlog. "Queued" memory holds writes that are waiting or have been forwarded.
 *
 *  T1  Growing writes wait while more than 3/4 of the limit is in use and memory is
 *      draining. The storage engine's cache counts too, up to 1/8 of the limit. The last
 *      quarter is for reads, deletes and replication. The read cache may use that quarter,
 *      but the writes also wait if the total reaches the limit.
 *  T2  If almost nothing is draining, waiting would not help, so writes run. A write
 *      therefore fails with FULL only if it can never fit or the disk is full.
 *  T3  Log entries are copied for the WAL and the followers after a write has run. So
 *      uncommitted entries, and the growth in one event loop iteration, are each limited
 *      to 1/16 of the limit.
 *  T4  The storage engine needs memory for each key that a checkpoint writes. Growing
 *      writes wait while a memtable's checkpoint would need too much of that memory.
 *  T5  Above the limit, the other writes wait too, but only for the previous commit.
 *  T6  A server signals its state to the other servers (throttle_peers.c). A leader makes
 *      growing writes wait for a replica that is short of memory, and stops sending log
 *      entries to a replica that is above its limit.
 *  T7  The time that a request waits for the throttle does not count toward its timeout.
 *  T8  Overwrites lengthen the log without using memory. A server therefore also counts as
 *      short of memory while its checkpoints are far behind the log. If the log still
 *      grows, the server counts as above its limit, and all writes wait.
 *  T9  A full log can be reused only after a checkpoint, which needs disk space too. A server
 *      therefore also counts as short of memory while its memtables are large compared with
 *      the free disk space.
 *
 * client/input_grant.h limits the input that has not become a request yet. */
#pragma once

#include "route/backpressure/disk_state.h"
#include "route/request/request.h"

/* If a shard has executed none of its throttled writes for this long, a disk is presumed stuck.
 * Writes that have waited this long then fail. */
enum { THROTTLE_STUCK_MS = 30000 };

/* The bits of MESSAGE_THROTTLE, which describe the sender. */
enum throttle_signal {
    SIGNAL_LOW_MEMORY = 1 << 0, /* The sender is short of memory (T1, T4, T8, T9). */
    SIGNAL_DRAINING = 1 << 1,   /* The sender is short of memory, and its disk makes progress. */
    SIGNAL_OVER_LIMIT = 1 << 2, /* The sender has no memory for more log entries. */
    SIGNAL_WAITERS = 1 << 3,    /* Writes are waiting at the sender. */
    /* The next two bits are used only by the receiver's health checks. */
    SIGNAL_FULL = 1 << 4,     /* The sender refuses writes that add data, with FULL. */
    SIGNAL_LOG_FULL = 1 << 5, /* The sender's log has no space for any entry. */
};

/* The throttle state (signal) that another server last reported. */
struct throttle_peer {
    struct server_id id;
    uint8_t signal;         /* Reset to 0 if the server does not repeat the signal. */
    uint8_t disk_full_bits; /* The bits SIGNAL_FULL and SIGNAL_LOG_FULL of the last signal. */
    enum disk_state disk;
    struct instant received_at;
    struct instant changed_at; /* When the signal last changed. */
    struct instant waiters_at; /* When SIGNAL_WAITERS last arrived. */
};

/* The throttle's state for one Raft group. */
struct throttle_group {
    /* The group's contribution to the server-wide totals in struct throttle. */
    uint64_t memtable_bytes, uncommitted_bytes, log_bytes;
    bool has_waiters;         /* A request was throttled since the last retry. */
    bool has_paused_follower; /* This leader has paused replication to some follower. */
    /* When a request was last throttled, and since when all of them are stuck. */
    struct instant last_throttled_at, stalled_since;
};

struct throttle {
    /* While memory use, not counting reclaimable memory, is at most `fast_path_bytes_max`,
     * `pressure` applies to all shards and need not be computed per shard. */
    uint64_t fast_path_bytes_max;
    uint8_t pressure; /* Bits of enum shard_pressure. */
    /* Writes that add data wait once memory use exceeds this value, which limits the growth in one
     * event loop iteration (T3). */
    uint64_t iteration_bytes_max;
    uint64_t memtable_bytes, uncommitted_bytes, queued_bytes;
    /* Size of the log entries that running checkpoints will make obsolete when they finish (T8). */
    uint64_t log_bytes;
    /* Bytes of memory that the next large client input in line is waiting for
     * (client/input_grant.h). */
    uint64_t wanted_bytes;
    uint64_t baseline_bytes; /* The lowest memory use observed since startup completed. */
    /* The group whose next checkpoint needs the most memory. */
    struct group_id largest_checkpoint_group;
    bool is_low_on_memory, is_over_limit;
    bool any_server_holds_writes; /* This server or another one is delaying writes that add data. */
    /* A command waits until all memory that is about to be freed, such as memtables, has been
     * freed. */
    bool awaits_full_drain;
    bool wants_checkpoints; /* Check which shards should start a checkpoint. */
    bool has_waiters, should_retry;
    uint32_t retry_from; /* Index in server.all_groups of the first group to retry. */
    /* Increases periodically, and when `pressure` or a peer's signal changes. */
    uint64_t n_changes;
    /* Since when this server has been delaying writes that add data, or 0. */
    struct instant held_since;
    /* When a storage job last finished, or when the memory shortage began. */
    struct instant progress_at;
    struct instant throttled_at, swept_at;

    uint8_t signal;       /* The throttle_signal bits that were last sent. */
    enum disk_state disk; /* The state of the disk that was sent with that signal. */
    bool any_follower_paused;
    uint32_t n_signalling_peers; /* Number of peers that are low on memory or over their limit. */
    struct buf peers;            /* An array of struct throttle_peer. */
};

/* Returns the memory in use that counts against the limit. */
static inline uint64_t throttle_used_bytes(const struct server *s)
{
    return s->mem->used > s->mem->reclaimable ? s->mem->used - s->mem->reclaimable : 0;
}

/* Returns the memory limit divided by `divisor`. Without a limit, the result is too large
 * to be reached. */
static inline uint64_t throttle_limit_fraction(const struct server *s, uint32_t divisor)
{
    enum { LIMIT_BYTES_MIN = 1 << 20 };
    const uint64_t limit = s->mem->limit;

    if (limit == 0 || limit > UINT64_C(1) << 60) return (UINT64_C(1) << 60) / divisor;
    return (limit > LIMIT_BYTES_MIN ? limit : LIMIT_BYTES_MIN) / divisor;
}

/* ---- throttle.c ---- */

/* Returns the bits of enum shard_pressure for a request to the group. Callers use
 * request_memory_pressure(), which avoids this call while memory is plentiful. */
uint8_t throttle_compute_pressure(const struct server *s, const struct group_state *gs);
/* Returns whether input of `bytes` would fit under the memory limit on an otherwise idle server.
 * Reads and deletes (`grows` is false) up to a fixed size always count as fitting. */
bool throttle_input_can_fit(const struct server *s, uint64_t bytes, bool grows);
/* Returns the error for input that cannot fit: either the input is too large, or nothing fits. */
enum error_code throttle_input_error(const struct server *s);
/* Returns whether the server must delay reading `bytes` of a client's writes that add data. */
bool throttle_delays_input(const struct server *s, uint64_t bytes);
/* Records that the shard has made `r` wait. Returns the error with which `r` must fail
 * instead, or ERROR_NONE. */
enum error_code throttle_on_request_delayed(struct server *s, struct request *r,
                                            enum shard_refusal refusal);
/* If the throttle has delayed `r`, postpones the deadline of `r` and returns true. Throttled time
 * does not count toward the timeout (T7). */
bool throttle_extend_deadline(struct server *s, struct group_state *gs, struct request *r);
/* Updates the totals after the group has produced its output, and frees the group's spare
 * buffers if memory is scarce. */
void throttle_update_group_totals(struct server *s, struct group_state *gs);
/* Records that a storage job has finished. */
void throttle_on_job_done(struct server *s);
/* Decides which writes wait in the next event loop iteration, requests checkpoints, and
 * retries the requests that may run now. */
void throttle_on_iteration(struct server *s);

/* ---- throttle_peers.c ---- */

peer_message_fn throttle_on_message; /* Handles MESSAGE_THROTTLE. */
/* Sends `signal` to the other servers if it has changed. With `periodic`, also repeats
 * the signal and drops the signals that other servers have not repeated. */
void throttle_broadcast_signal(struct server *s, uint8_t signal, bool periodic);
/* Returns whether the group's writes that add data must wait because other replicas are short of
 * memory. */
bool throttle_must_wait_for_replicas(const struct server *s, const struct group_state *gs);
/* Returns the earliest time since which a server has been sending one of the bits of
 * `signal`, or 0 if no server sends them. */
struct instant throttle_signalled_since(const struct server *s, uint8_t signal);
/* Returns the bits SIGNAL_FULL and SIGNAL_LOG_FULL of server `id`, which may be this
 * server. */
uint8_t throttle_disk_full_bits(const struct server *s, struct server_id id);
/* Returns the state of the disk that server `id` has reported. */
enum disk_state throttle_peer_disk_state(const struct server *s, struct server_id id);
/* Returns when server `id` last reported waiting writes, or 0. */
struct instant throttle_peer_last_waiters_at(const struct server *s, struct server_id id);
/* Pauses or resumes the replication to each follower of a group that this server leads.
 * Call this before the group produces its output. */
void throttle_pause_followers(struct server *s, struct group_state *gs);
/* Returns whether server `id` has stopped reading from its connection, so that messages to it
 * accumulate unsent. */
bool throttle_is_peer_not_reading(const struct server *s, struct server_id id);
