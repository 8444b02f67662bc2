/* SPDX-License-Identifier: Apache-2.0 */
/* The values of a replica's interface (shard.h) that other modules store in their own state. A
 * header includes this file instead of shard.h, so that a change to the interface rebuilds only
 * the callers. */
#pragma once

#include "base/ids.h"
#include "meta/policy.h"
#include "replication/paxos/counts.h"

struct shard;
struct shard_out;
struct shard_request;

/* A client's position in a shard's log. Everything that the client has written or read is
 * in the log up to `index`, and the entry there has `term`. position.h explains the
 * fields in MODE multi and MODE paxos. */
struct shard_position {
    struct log_index index; /* 0 if the client has no position yet. */
    struct term term;
    /* True if the entry at `index` was committed, so that only a forced failover (which
     * starts a new epoch) could discard it. In MODE multi the flag instead means that the
     * client uses the SESSION command; such a position is never reported as lost. */
    bool is_committed;
};

/* How a client's position relates to the state of one replica. */
enum shard_position_state {
    POSITION_REACHED = 1,
    /* The replica may still reach the position later. */
    POSITION_NOT_REACHED,
    /* The replica's log has a different entry at the position, or can no longer prove
     * that it has the same entry. */
    POSITION_LOST,
};

/* The conditions under which a reply may be sent. All of them must be met while the
 * replica still leads in `term`. */
struct shard_reply_condition {
    /* The leader's term when it evaluated the request; 0 if the reply need not wait. */
    struct term term;
    /* Log entry that must be committed before the reply is sent; 0 if none. */
    struct log_index index;
    /* Number of the round of leadership confirmation (Raft ReadIndex) that a majority
     * must acknowledge before the reply is sent; 0 if none. */
    uint64_t round;
    /* MODE paxos: `round` is the id (ticket) of a Paxos read or write, whose outcome
     * alone decides the condition. The caller must release the id with
     * shard_release_reply_condition(). */
    bool is_paxos;
    /* Newest log entry whose data the reply may show. The client's log position advances
     * to this entry. */
    struct log_index reply_index;
    /* The request wrote to the log. If the condition can no longer be met, the client
     * gets UNCERTAIN instead of NOLEADER. */
    bool wrote;
    bool
        awaits_second_replica; /* MIRROR WRITE in MODE multi (I2 in multi/replication/site_mirror.h). */
    /* Uncommitted log bytes at the time of evaluation, including this request's. */
    uint64_t uncommitted_bytes;
};

enum shard_condition_state {
    CONDITION_MET = 1,
    CONDITION_PENDING,
    CONDITION_LOST,
    CONDITION_DISCARDED, /* MODE paxos: the write is known to have had no effect. */
};

/* The state of the server's memory (route/request/throttle.h). */
enum shard_pressure {
    PRESSURE_FULL = 1 << 0,              /* Refuse the commands that may add data. */
    PRESSURE_DELAYS_GROWTH = 1 << 1,     /* The commands that may add data wait. */
    PRESSURE_AWAITS_COMMIT = 1 << 2,     /* Every write waits for the previous commit. */
    PRESSURE_DRAINING = 1 << 3,          /* More memory will become free. */
    PRESSURE_AWAITS_CHECKPOINT = 1 << 4, /* Every write waits for a checkpoint. */
};

/* The reason why a shard does not execute a request now. A refused request changes
 * nothing. */
enum shard_refusal {
    SHARD_ACCEPTED = 0,
    /* This replica is not the leader; shard_leader() may know the leader. */
    SHARD_NOT_LEADER,
    /* This new leader has not yet committed the first entry of its term. Retry later. */
    SHARD_NOT_READY,
    /* A temporary obstacle, such as a leader transfer or lagging followers. Retry
     * later. */
    SHARD_BUSY,
    /* The write waits for memory, the disk or the followers. Retry later, without counting
     * the time toward the request's timeout. */
    SHARD_THROTTLED,
    /* Like SHARD_THROTTLED, but a command needs more memory than is free. */
    SHARD_AWAITS_MEMORY,
    /* Too many log bytes are uncommitted or unwritten. The client gets NOQUORUM. */
    SHARD_BACKLOG_FULL,
    /* Too few followers are reachable for the keyspace's ACK level. The client gets
     * NOQUORUM. */
    SHARD_TOO_FEW_REPLICAS,
    SHARD_DISK_FULL, /* The client gets FULL. */
    /* A command may add data, and waiting would not free memory for it. The client gets
     * the error FULL. */
    SHARD_NO_MEMORY,
    /* A command may add data, and waits until eviction has freed space (evict/admit.h). */
    SHARD_EVICTING,
    /* Like SHARD_EVICTING, but no key can be evicted. The client gets the error OOM. */
    SHARD_OVER_LIMIT,
    SHARD_VALUE_OVER_LIMIT, /* One value exceeds the shard's limit. The client gets OOM. */
    /* This replica is the group's only voter, and its log is corrupt or incomplete. The
     * client gets the error READONLY. */
    SHARD_LOG_CORRUPT,
    /* The request needs a record that is corrupt on this replica (corruption.h). The client
     * gets the error CORRUPT. */
    SHARD_CORRUPT,
    /* The shard does not serve a key's prefix because a keyspace with that prefix is
     * being created or dropped. Retry later. */
    SHARD_PREFIX_CLOSED,
    /* A resharding is about to move the request's keys (the shard is sealed). The request waits at
     * this server until the cutover, or until the shard reopens. */
    SHARD_SEALED,
    SHARD_DEDUP_FULL, /* The shard cannot remember another request id. */
    /* The replica has not reached request->position, or lacks other data that the request
     * needs. Retry later. */
    SHARD_BEHIND,
    /* The write is refused because the keyspace orders writes by timestamp
     * (last-writer-wins) and this server's clock is wrong. */
    SHARD_CLOCK_SKEWED,
    /* The log entry that the client last saw (request->position) was lost, for example in
     * a failover, and this replica will never have it. */
    SHARD_POSITION_LOST,
    /* A cross-shard transaction has locked one of the keys. Retry when shard_next_wakeup()
     * returns the value of shard_request.ticket. */
    SHARD_KEYS_LOCKED,
    /* LOCK ACQUIRE has to wait, usually because the lock is held. shard_last_lock_wait() returns
     * what the request waits for. */
    SHARD_AWAITS_LOCK,
    /* A record is being read from the disk. shard_request.fetch names the fetch. */
    SHARD_FETCHING,
};

/* A token bucket that limits the bandwidth for sending snapshots. All shards of a server
 * share one bucket. */
struct shard_rate_limit {
    uint64_t bytes_per_s; /* Rate limit in bytes per second; 0 means unlimited. */
    uint64_t bytes;       /* Bytes that may be sent now. */
    struct instant refilled_at;
};

/* Counters for INFO and the metrics, summed over the local replicas of one keyspace. Every
 * field is a uint64_t counter (base/stats/counters.h). */
struct shard_counts {
    /* Number of deleted collections (hashes, lists, ...) whose B+tree pages the
     * background cleanup has completely removed. */
    uint64_t collections_swept;
    uint64_t hits, misses; /* Key lookups by read commands. */
    uint64_t expired;      /* Expired keys that this server removed as leader. */
    uint64_t evicted;      /* Keys that this server evicted as leader. */
    /* Writes that had to wait for eviction. */
    uint64_t evict_waits;
    /* Snapshots that this server began to send, sent again from the start because the
     * receiver had restarted, and installed. */
    uint64_t snapshots_sent, snapshots_restarted, snapshots_installed;
    /* Bytes of snapshots and range summaries that were sent and received, and bytes of
     * snapshots that were copied from the replica's old data (catch_up/ranges.h). */
    uint64_t snapshot_bytes_sent, snapshot_bytes_received, snapshot_bytes_reused;
    uint64_t snapshot_fallbacks;      /* Differential snapshots that failed verification. */
    uint64_t conflicts[CONFLICT_END]; /* MODE multi conflicts, by conflict policy. */
    struct paxos_counts paxos;
    /* Elections that these replicas started, and new terms with a leader that they saw.
     * The first leader after a replica has started is not a change. */
    uint64_t elections, leader_changes;
};

/* The work of all replicas of a server, in units of about one small effect (apply.c). */
struct shard_work_budget {
    /* The budget for applying committed entries in one event loop iteration, and what is
     * left of it. The server refills `apply_left` in each iteration. */
    uint64_t apply_max, apply_left;
    /* What is left of a second budget of that size, for scanning snapshots. */
    uint64_t scan_left;
    /* The total work that commands have produced, and that replicas have applied. */
    uint64_t emitted, applied;
};

/* The header of a queue of requests that wait for one lock. The caller defines the
 * queue's struct and makes this header its first member. */
struct shard_lock_queue {
    uint32_t n; /* Number of waiting requests. */
};

/* Returns whether this replica is the leader and is ready to serve. */
bool shard_is_ready_leader(const struct shard *s);

/* Which entries of a replica's log the shard has kept (term_history.h). The outcome of the
 * entries between the two indexes is unknown. */
struct log_comparison {
    struct log_index retained_upto; /* The entries up to this index were kept. */
    struct log_index lost_from;     /* The entries from this index on are lost, unless it is 0. */
    bool is_final;                  /* Comparing again later would give no more information. */
};

/* The fetches (store/fetch.h) that a request has waited for. */
struct shard_fetch_wait {
    uint64_t tag; /* The last fetch, or 0. */
    uint32_t count;
};
