/* SPDX-License-Identifier: Apache-2.0 */
/* A test cluster for one shard. Each replica has an in-memory storage engine and a
 * write-ahead log on a simulated disk that loses unsynced data in a crash (wal_disk.h). A
 * test can drop, duplicate or corrupt the messages between replicas. */
#pragma once

#include "unit.h"

#include "script/cache.h"
#include "shard/replica/replica_budget.h"
#include "shard/shard_state.h"
#include "shard/txn/txn.h"
#include "store/disk/kv_memory.h"
#include "wal/wal_disk.h"

enum { REPLICAS_MAX = 4, PACKETS_MAX = 4096, INCR_RESULTS_MAX = 4096 };

struct packet {
    uint32_t from, to;
    struct buf bytes;
    /* True for a MODE multi or MODE paxos message, false for a Raft message. */
    bool is_leaderless;
};

struct test_replica {
    uint32_t id;
    struct mem mem;
    struct world *log;
    struct kv_memory *kv;
    struct shard *shard; /* NULL while the replica is down. */
    struct shard_counts counts;
    struct replica_budget budget;
    struct kv_job *job;
    struct instant wake;
    int64_t wall_offset_ms; /* Offset of this replica's wall clock from shards.wall. */
    bool disk_stalled;      /* While true, the replica's log operations do not complete. */
    bool jobs_stalled;
    int job_error; /* If not 0, every storage engine job fails with this errno. */
    struct server_id peer_with_lost_log;
    uint32_t n_log_loads;
    /* The result of each INCR that was applied since the replica started, in order. */
    int64_t incr_results[INCR_RESULTS_MAX];
    uint32_t n_incr_results, n_resets;
};

struct shard_world {
    struct test_replica replicas[REPLICAS_MAX + 1]; /* Indexed by replica id, from 1. */
    uint32_t n_replicas;
    struct mem mem;
    struct instant now;
    struct wall_time wall;
    bool link_down[REPLICAS_MAX + 1][REPLICAS_MAX + 1];
    struct packet in_flight[PACKETS_MAX];
    uint32_t n_in_flight;
    /* Filter for Raft messages. Returns how many times to deliver `m`, and may modify
     * `m`. If NULL, each message is delivered once. */
    uint32_t (*filter)(struct shard_world *w, uint32_t from, struct raft_msg *m);
    uint64_t filter_count; /* A counter for use by `filter`. */
    uint64_t log_keep_bytes;
    struct prng prng;
    uint32_t checkpoint_part_keys; /* Keys per transaction of a checkpoint. 0 means unlimited. */
    /* Options of a MODE multi or MODE paxos shard. NULL for a Raft shard. */
    const struct policy *leaderless_policy;
    struct shard_rate_limit rate; /* Rate limit for sending snapshots. */
    struct script_cache *scripts;
    uint32_t dedup_max;
    uint64_t dedup_keep_ns;
    /* The fields from `request_id` to `lock_queues` are passed with every request until the test
     * resets them. `request_id` is the CLIENT REQUEST id, or NULL. */
    const char *request_id;
    enum policy_read read; /* Initially READ_LINEARIZABLE. */
    bool is_import;        /* The client has sent CLIENT IMPORT ON. */
    uint8_t pressure;      /* Bits of enum shard_pressure. */
    /* If not NULL, requests are prepared as part of this cross-shard transaction. */
    const struct txn *txn;
    const struct reservation_request *reservation; /* Is sent with `txn`; may be NULL. */
    struct bytes expected_replies; /* The replies that the prepared commands must produce. */
    enum txn_vote vote;
    /* The log position that a request must see. Index 0 means no requirement. */
    struct shard_position position;
    struct instant arrived_at;      /* Arrival time of the request, or 0 for now. */
    uint64_t ticket;                /* Identifies a waiting request across its retries. */
    const struct hmap *lock_queues; /* The requests that already wait for each lock. */
    /* If true, consecutive requests are in the same event loop iteration and may share a
     * log entry. That is always so in MODE multi and MODE paxos. */
    bool same_iteration;
    /* The reply and the reply condition of the last request. */
    struct buf reply;
    struct shard_reply_condition condition;
};

/* Returns a Raft shard with `n` replicas. The first `founders` replicas are the voters,
 * and the others start empty. */
struct shard_world *shards_new(uint32_t n, uint32_t founders);
/* Returns a MODE multi or MODE paxos shard, according to `policy`, with `n` replicas. */
struct shard_world *shards_new_leaderless(uint32_t n, const struct policy *policy);
/* Frees the cluster and asserts that no memory has leaked. */
void shards_free(struct shard_world *w);
/* Advances time by `ms` while running the replicas and delivering messages. */
void shards_run(struct shard_world *w, uint64_t ms);
/* Runs the replicas and delivers messages until nothing is left to do, without advancing
 * time. */
void shards_run_until_idle(struct shard_world *w);
/* Runs until a replica is leader, and returns the id of the leader with the highest
 * term. */
uint32_t shards_await_leader(struct shard_world *w);
/* Returns the id of replica number `nth` (from 0) among those other than `leader`. */
uint32_t shards_follower(const struct shard_world *w, uint32_t leader, uint32_t nth);
/* Partitions replica `id` from all others in both directions, or reconnects it if `cut`
 * is false. */
void shards_isolate(struct shard_world *w, uint32_t id, bool cut);
/* Isolates a replica, and reports the closed connection to the others. */
void shards_disconnect(struct shard_world *w, uint32_t id);
/* Crashes replica `id`, which loses all data that is not synced. */
void shards_crash(struct shard_world *w, uint32_t id);
/* Starts replica `id` from its disk. If `needs_repair` is true, the replica starts as awaiting
 * repair. */
void shards_start(struct shard_world *w, uint32_t id, bool needs_repair);

/* Submits the space-separated command `line` to replica `id`, and returns SHARD_ACCEPTED or
 * the reason for the refusal. The results are in w->reply and w->condition. */
enum shard_refusal shards_submit(struct shard_world *w, uint32_t id, const char *line);
/* Like shards_submit(), but submits `n` commands. Several commands, or any with `watches`,
 * run as one EXEC. */
enum shard_refusal shards_exec(struct shard_world *w, uint32_t id, const char *const *lines,
                               uint32_t n, const struct shard_watch *watches, uint32_t n_watches);
/* Runs WATCH on `key`, and sets `*change` to the index of the key's last change. Returns
 * SHARD_ACCEPTED or the reason for the refusal. */
enum shard_refusal shards_watch(struct shard_world *w, uint32_t id, struct bytes key,
                                struct log_index *change);
/* Submits the command `line`, runs for 50 ms, and asserts that the reply may then be
 * sent. Also asserts that the reply equals `reply`, unless `reply` is NULL. */
void shards_expect(struct shard_world *w, uint32_t id, const char *line, const char *reply);
/* Returns the state of the last request's reply condition at replica `id`. */
enum shard_condition_state shards_condition(const struct shard_world *w, uint32_t id);
/* Reads `key` locally at replica `id`, as READ any does. Returns the reply of GET, such
 * as "$1\r\nv\r\n", or "closed" if the replica refuses the read. */
const char *shards_get_locally(struct shard_world *w, uint32_t id, const char *key);
/* Returns the Raft status of replica `id`. */
struct raft_info shards_raft_info(const struct shard_world *w, uint32_t id);
/* Runs until replica `id` has computed a hash of its data, and returns that hash. */
uint64_t shards_digest(struct shard_world *w, uint32_t id);
/* Runs for 400 ms, then asserts that all running replicas have the same applied index and
 * the same data. */
void shards_assert_equal(struct shard_world *w);
/* Starts a membership change at `leader`: replicas 1 to `voters` become the voters, and
 * `learner` becomes a learner unless it is 0. */
void shards_change_config(struct shard_world *w, uint32_t leader, uint32_t voters,
                          uint32_t learner);
