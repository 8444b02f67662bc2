/* SPDX-License-Identifier: Apache-2.0 */
/* The parts of struct route and struct route_group that belong to the folders above this one. */
#pragma once

#include "base/dlist.h"
#include "context/context.h"

/* The values are part of the wire format. */
enum disk_state {
    DISK_OK = 0,
    /* The disk works now, but failed a few seconds ago. A nearly full disk alternates between full
     * and writable, so leadership must not return immediately. */
    DISK_RECOVERING,
    DISK_FULL,     /* The log has space only for deletes and for replicated entries. */
    DISK_LOG_FULL, /* The log has no space for any entry. */
    /* The log makes no progress, or the storage engine makes none while writes wait. */
    DISK_HUNG,
    DISK_STATE_END,
};

struct disk_states {
    enum disk_state own;
    uint32_t n_failing_peers; /* Number of other servers whose state is not DISK_OK. */
    /* Some server's disk state has changed. The code that handles the change clears this flag. */
    bool has_changed;
    uint32_t n_wal_ops; /* Number of write-ahead log operations in progress. */
    /* The disk is hung, and this server only forwards requests instead of executing them. Its
     * clients' writes then need not wait for this server to free memory. */
    bool only_forwards;
    /* How long pending work on the write-ahead log, on the storage engine's jobs and on its
     * fetches has made no progress. */
    uint64_t wal_stalled_ns, store_stalled_ns, reads_stalled_ns;
    struct instant updated_at, failed_at;
};

/* How the state of the replicas' disks affects one shard. */
struct shard_disks {
    /* Other replicas have healthier disks than this server, and can serve the shard without this
     * server. */
    bool has_better_replicas;
    /* MODE multi and MODE paxos: the local replica serves no requests because of the state of its
     * disk. */
    bool is_withheld;
    /* The shard cannot form a quorum without a replica whose disk is full. That disk's remaining
     * space is kept for deletes, so writes that may add data are refused as if the local disk were
     * full. */
    bool quorum_needs_full_disk;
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

struct tasks {
    struct dlist suspended; /* Tasks that have a request in flight or are sleeping. */
    /* Tasks whose next step is ready to run, because a result has arrived or task_wake()
     * was called. */
    struct dlist runnable;
    struct dlist polling; /* Tasks that are stepped in every event loop iteration. */
    /* Earliest time at which a task that called task_schedule_wakeup() must be stepped again, or
     * 0. */
    struct instant wake_at;
    uint32_t n_suspended_steps; /* In this event loop iteration (request/task_compute.h). */
};

/* The blocking commands of this server's clients. */
struct blocked_commands {
    /* Maps a ticket (the id under which a leader queues a command) to its struct
     * blocked_subrequest. */
    struct hmap subrequests;
    /* One struct blocked_shard for each shard at which commands wait. */
    struct dlist shards;
    /* Blocking commands (struct blocked_command) that blocked_on_iteration() must process, for
     * example because the leader has replied or the client has disconnected. */
    struct dlist runnable;
    /* The blocking commands, ordered by the time at which they time out. */
    struct heap timeouts;
    /* The value of meta.version_non_shard when the blocked commands were last checked for
     * keys that have moved to another shard. A different value triggers the next
     * check. */
    uint64_t seen_meta_version;
};

/* The blocked commands (waiters) in all shards that this server leads. */
struct waiters {
    /* List of struct shard_waiters, with one entry for each shard at which commands are
     * blocked. */
    struct dlist shards;
    /* Keys (struct awaited_key) that have been written to, and whose blocked commands must
     * therefore be checked for available elements. */
    struct dlist changed_keys;
    /* The shards (struct shard_waiters) whose queues still hold ended waiters, or that could not be
     * read when a key changed. All keys of the latter are checked once they can be read again. */
    struct dlist postponed_shards;
    /* Blocked commands whose server was notified of an element and has not sent the
     * command again yet, oldest notification first. */
    struct dlist notified;
    uint64_t n;
};

struct departure {
    /* Identifies this departure in messages. 0 unless this server is stopping or being removed. */
    uint64_t number;
    bool is_finished;
    /* Until this time, the server starts no commands of its own clients. */
    struct instant holds_commands_until;
    /* When the departure notice is next resent to the peers that have not replied, and when it is
     * next resent to all peers. */
    struct instant retry_notice_at, renew_notice_at;
};

/* The size of the leader's table of active runs. A run is a sequence of one client's pipelined
 * requests (see the top of this file). If two runs need the same entry, the older run ends early,
 * which costs its client one round trip. */
enum { REPLY_RUN_TABLE_SIZE = 4096 };

/* Returns the memory limit divided by `divisor`. Without a limit, the result is too large
 * to be reached. */
static inline uint64_t throttle_limit_fraction(const struct server *s, uint32_t divisor)
{
    enum { LIMIT_BYTES_MIN = 1 << 20 };
    const uint64_t limit = s->mem->limit;

    if (limit == 0 || limit > UINT64_C(1) << 60) return (UINT64_C(1) << 60) / divisor;
    return (limit > LIMIT_BYTES_MIN ? limit : LIMIT_BYTES_MIN) / divisor;
}
