/* SPDX-License-Identifier: Apache-2.0 */
/* Defines struct server, the state that all modules of the server core share: time,
 * memory, settings, cluster metadata, Raft groups, and the actions of the current event
 * loop iteration. This is the lowest layer of the server, and knows nothing about
 * clients, peers or requests.
 *
 * Each higher module keeps its own state behind a pointer in struct server. Only that
 * module's header defines the struct, so a lower layer cannot look inside.
 *
 * A group is one Raft group, which replicates one shard. The server has a group state for
 * every group that it knows of, whether or not it has a replica of that group.
 *
 *      struct group_state *gs = server_group_state_find(s, group);
 *      if (group_state_is_leader(gs)) {
 *          shard_...(gs->shard, ...);
 *          group_state_mark_dirty(s, gs);    send its messages and entries in this iteration
 *      }
 *      server_log(s, LOG_INFO, "...");  queue a log line as an action
 *
 *  G1  The core affects the outside only through the actions that the host receives at
 *      the end of an iteration.
 *  G2  A group state keeps its address until the server is freed. The group's replica
 *      may be created and removed meanwhile.
 *  G3  A group state is in each of the lists `dirty`, `watched` and `syncing` at most
 *      once, and exactly when its flag of the same name is set. */
#pragma once

#include "base/heap.h"
#include "base/hmap.h"
#include "base/prng.h"
#include "base/rtt.h"
#include "context/acl_log.h"
#include "context/action.h"
#include "context/config.h"
#include "context/keyspace_stats.h"
#include "context/latency.h"
#include "context/notice.h"
#include "data/usage/hotkeys.h"
#include "meta/meta.h"
#include "shard/notifications.h"
#include "shard/replica/replica_budget.h"
#include "shard/types.h"
#include "store/fetch.h"

struct server;

/* ---- group state ---- */

struct group_state {
    struct group_id group;
    struct shard *shard; /* The local replica, or NULL if there is none. */
    /* The replica must not serve requests, because it is being removed or lacks data. */
    bool withheld;
    bool is_being_deleted; /* The removal of the replica has reached its data. */
    /* The replica is the learner of a MODE paxos shard with an even number of replicas. This
     * learner has no data and serves no requests, but status reports it as healthy. */
    bool is_site_learner;
    /* Timer that fires when the local replica next has work to do, such as an election
     * timeout. */
    struct heap_node timer;
    /* The group is in server->dirty, so its pending messages and log entries will be sent
     * at the end of this event loop iteration. That is called stepping the group. */
    bool dirty;
    /* Retry the requests that wait for this group at the end of this event loop
     * iteration. */
    bool needs_retry;
    /* The group is in server->watched, so the next periodic check of active groups (the
     * sweep) includes this group. */
    bool watched;
    bool syncing; /* The group is in server->syncing and waits for a WAL sync. */
    bool loading; /* A read from the WAL for this group is in progress. */
    /* This server may have reported the group as idle to its followers. One shared
     * heartbeat per connection then replaces the group's Raft heartbeats
     * (peer/idle_heartbeat.c). */
    bool announced_idle;
    /* The group's leader may have announced that the group is idle. This follower then
     * gets no Raft heartbeats, and relies on one heartbeat per connection that all idle
     * groups share (peer/idle_heartbeat.c). */
    bool leader_announced_idle;
    /* Node in server->expiry_heap. Used only while this server leads the shard. */
    struct heap_node expiry_node;
    /* A storage job of the shard, such as a checkpoint, that must wait until the shard's
     * discarded log entries have been saved in rollback/. */
    struct kv_job *deferred_job;
    /* Requests for this group do not time out before this time, because a server that
     * they depend on was busy. See server_request_timed_out(). */
    struct instant timeouts_postponed_until;
    struct route_group *route; /* Per-group state of the routing layer. */
    struct controller_group *controller;
};

/* Returns the local replica if it may serve requests, or else NULL. `gs` may be NULL. */
static inline struct shard *group_state_replica(const struct group_state *gs)
{
    return gs == NULL || gs->withheld ? NULL : gs->shard;
}

/* Returns whether the group has a usable local replica that is the leader. `gs` may be
 * NULL. */
static inline bool group_state_is_leader(const struct group_state *gs)
{
    const struct shard *replica = group_state_replica(gs);

    return replica != NULL && shard_is_ready_leader(replica);
}

/* ---- state shared by all modules ---- */

enum server_phase { PHASE_OPENING = 0, PHASE_JOINING, PHASE_RUNNING, PHASE_STOPPING, PHASE_ENDED };

enum identity_state {
    IDENTITY_VALID = 0,
    /* `sennit recover` has started but not finished (server/recover.c). */
    IDENTITY_RECOVERING,
    /* `sennit recover` has finished, and the write-ahead log files from before the
     * recovery must still be deleted. */
    IDENTITY_WAL_OBSOLETE,
    /* Another cluster lists this server as a member (server/lost_disk.c). */
    IDENTITY_CLAIMED,
    /* This server must discard its data and join the cluster that lists it as a
     * member. */
    IDENTITY_MUST_REJOIN,
};

struct identity {
    struct cluster_id cluster;
    /* Cluster id before `sennit recover` made this server a new cluster, or 0 if it was
     * never recovered. */
    struct cluster_id previous_cluster;
    enum identity_state state;
    uint8_t format; /* Format version of the stored identity record. */
    struct server_id server;
    char name[META_NAME_MAX + 1];
    /* Address of a server of the cluster that still lists this server as a member, and
     * that this server must rejoin (states IDENTITY_CLAIMED and IDENTITY_MUST_REJOIN). Empty if
     * unknown. */
    char rejoin_address[META_ADDRESS_MAX + 1];
};

/* Number of buckets in the histogram of event loop iteration times: up to 0.1, 1, 10 and
 * 100 ms, and longer. */
enum { ITERATION_BUCKETS = 5 };

/* Counters since the server started. Every field is a uint64_t counter (base/stats/counters.h). */
struct server_stats {
    uint64_t connections, commands, rejected, auth_failures, forwarded, uncertain;
    /* Counters for cross-shard transactions. */
    uint64_t transactions, transaction_conflicts;
    uint64_t bytes_in, bytes_out, iterations, syncs;
    uint64_t iteration_buckets[ITERATION_BUCKETS];
    struct duration_histogram wal_sync, checkpoint, iteration;
    /* Clients that were disconnected by maxmemory-clients and by their own output limits,
     * and forwarded requests that this leader has deferred (route/request/reply_flow.h). */
    uint64_t evicted_clients, output_limit_disconnections, replies_deferred;
    uint64_t acl_denied[ACL_LOG_REASON_END]; /* Denials by enum acl_log_reason. */
    /* Clients that were disconnected because they did not authenticate. */
    uint64_t auth_disconnections;
    uint64_t peer_refused;
    uint64_t idle_heartbeat_mismatches, idle_heartbeat_timeouts;
    uint64_t discarded_entries;
    /* Number of times that this server discarded writes and may have failed to save some of them in
     * the rollback/ directory (controller/reconcile/retire.c). */
    uint64_t discarded_unknown;
    /* Counts of the digest comparisons that this server completed as leader, of the local replicas
     * found to have diverged, and of those repaired (controller/reconcile/integrity.h). */
    uint64_t digest_comparisons, replicas_diverged, replicas_repaired;
};

/* The limits of backups and of snapshots of the change feed. Both read a checkpoint, which
 * prevents the storage engine from reclaiming space. A client may be idle for BACKUP_IDLE_MS.
 * After BACKUP_GRACE_MS, it must have read BACKUP_RATE_BYTES_S on average. feed/snapshot.h
 * relaxes these limits for snapshots. */
enum {
    BACKUPS_MAX = 8,
    BACKUP_RATE_BYTES_S = 1 << 20,
    BACKUP_GRACE_MS = 60000,
    BACKUP_IDLE_MS = 60000,
};

struct action_list {
    struct server_action *at;
    uint32_t n, cap;
    /* Copies of the strings and bytes that the queued I/O actions point to. */
    struct action_buffer *buffers;
};

struct server {
    struct server_config config;
    struct buf config_strings; /* Copies of the strings in `config`. */
    struct mem *mem;
    struct prng prng;
    enum server_phase phase;
    struct identity identity;
    struct incarnation incarnation;
    struct instant now, started;
    /* Wall-clock time as agreed with the other servers (peer/clock.h). */
    struct wall_time wall;
    struct wall_time started_wall; /* This machine's own wall-clock time at startup. */
    /* The server executes no commands on keys before this time. The field is set to 0
     * once the server has started to serve keys. */
    struct instant serve_keys_at;
    /* A sentence that says why this server is waiting for its cluster to be found, created or
     * completed (controller/bootstrap.h). NULL if the server is not waiting. */
    const char *bootstrap_wait_reason;
    /* Like group_state.timeouts_postponed_until, for work that may depend on any server. */
    struct instant timeouts_postponed_until;
    /* Until this time, some group's data is known to be crossing a slow link
     * (peer/backlog.c). */
    struct instant backlog_until;
    struct server_stats stats;
    struct latency latencies[LATENCY_EVENTS];
    struct notice notices[NOTICES_MAX];
    struct event_log *event_log; /* NULL until the first event (event_log.h). */
    struct acl_log acl_log;

    struct wal *wal;
    bool wal_open;
    struct lsn durable, written;
    /* The write-ahead log position at which the shards were last asked to checkpoint in
     * order to free log space. */
    struct lsn checkpoint_lsn;
    /* Valid while `wal_errno` is set. If true, the WAL still has enough space to log deletes,
     * although it refuses other writes. */
    bool wal_allows_deletes;
    /* The errors that currently prevent writes to the WAL and to the storage engine. Each is 0 if
     * writes work (out_of_space.h). */
    int wal_errno, store_errno;
    /* After a storage job has failed for lack of disk space, the storage engine has
     * priority over the WAL for free space until this time. 0 if no job has failed
     * recently. */
    struct instant store_priority_until;
    /* Writes that add data are refused, so that the storage engine keeps disk space for
     * compactions. */
    bool is_low_on_space;
    struct kv_status engine; /* The storage engine's status at the last periodic check. */
    struct kv_reader *kv_reader;
    uint32_t n_backups; /* Number of running backups. */
    struct store_read_cache read_cache;
    struct store_shared stores;
    struct shard_rate_limit transfer_rate;
    struct replica_budget replica_budget;
    struct keyspace_stats_table keyspace_stats;
    struct hotkeys hotkeys;
    struct shard_work_budget work;
    struct notifications notifications;
    struct script_cache *scripts; /* The script cache (script/cache.h). */

    struct rtt_table rtts; /* The round-trip time to each other server. */
    struct meta meta;
    struct users *users; /* The users that this server enforces (users.h). */
    /* The other servers have reported that this server was removed from the cluster. */
    bool removed;

    struct hmap groups; /* Maps a group id to its struct group_state. */
    struct group_state **all_groups;
    uint32_t n_groups, groups_cap;
    /* Callback that allocates a struct group_state together with the per-group state of
     * higher modules, such as routing, whose types this header does not know. */
    struct group_state *(*group_state_new)(struct server *s);
    /* `dirty` lists the Raft groups whose pending messages and log entries must be sent
     * at the end of this event loop iteration. `stepping` lists the groups for which that
     * is being done now. Each array has `groups_cap` elements. */
    struct group_state **dirty, **stepping;
    uint32_t n_dirty;
    /* The Raft groups that have been active or have received a request since the last
     * periodic check (the sweep). The next sweep checks these groups. Other groups are
     * checked only when a timer is due, so thousands of idle shards cost nothing. */
    struct group_state **watched;
    uint32_t n_watched;
    struct group_state **syncing;
    uint32_t n_syncing;
    /* For each local replica, the time at which it next has work to do, such as an
     * election timeout. */
    struct heap group_state_timers;
    /* The Raft groups that this server leads, ordered by the earliest expiry time of
     * their keys, in wall-clock ms. */
    struct heap expiry_heap;
    struct hmap jobs; /* Maps the id of a running storage job to its group state. */
    uint32_t n_jobs;  /* Number of storage jobs that the host is running. */
    uint64_t next_job;
    struct instant job_started_at; /* When the host started the oldest running job. */

    /* Two lists of I/O actions, such as sends and disk writes. The server core fills one
     * list while the host (or the simulator) performs the actions of the other. */
    struct action_list action_lists[2];
    uint8_t filling_list;

    /* The next pointers hold the private state of the higher modules, starting with the
     * lowest layer. */
    struct peers *peer;
    struct route *route;
    struct feed *feed;
    struct pubsub *channel;
    struct controller *controller;
    struct admin *admin;
    struct scrub *scrub;
    struct clients *client;
    struct http *http;
    struct lifecycle *lifecycle;
};

/* ---- actions for the host ---- */
/* Appends an action of the given kind and returns it for the caller to fill in. The
 * pointer is valid until the next action is appended. */
struct server_action *server_add_action(struct server *s, enum server_action_kind kind);
/* Returns a copy of `b` for a queued I/O action to point to. The copy stays valid as long as the
 * actions of this event loop iteration do. */
struct bytes server_copy_for_action(struct server *s, struct bytes b);
/* Queues a line for the server log. The line is truncated to 511 bytes. */
void server_log(struct server *s, enum server_log_level level, const char *format, ...)
    PRINTF_LIKE(3, 4);
/* Queues SERVER_EXIT with an exit code and a reason. Does nothing if the server has
 * already ended. */
void server_exit(struct server *s, int code, const char *format, ...) PRINTF_LIKE(3, 4);
/* Returns in *out the actions queued since the last call, and frees the actions that the
 * last call returned. */
void context_take_actions(struct server *s, struct server_actions *out);

/* ---- groups ---- */
/* Returns the state of a group, and creates the state if necessary. */
struct group_state *server_group_state_ensure(struct server *s, struct group_id group);
/* Returns the state of a group, or NULL if the server has none. */
struct group_state *server_group_state_find(const struct server *s, struct group_id group);
/* Schedules the group to be stepped at the end of this iteration, which sends its pending
 * messages and log entries. */
void group_state_mark_dirty(struct server *s, struct group_state *gs);
/* Like group_state_mark_dirty(), schedules the sending of the group's pending messages and log
 * entries. Also retries the requests that wait for the group. */
void group_state_schedule_retry(struct server *s, struct group_state *gs);
/* Marks the Raft group as active, so that the server's next periodic check (the sweep)
 * includes the group. The sweep skips groups without recent activity. */
void group_state_mark_active(struct server *s, struct group_state *gs);
/* Keeps the group's requests from timing out for a moment. Call this in each iteration in
 * which they wait for the local replica to apply a large entry. */
static inline void group_state_postpone_timeouts(const struct server *s, struct group_state *gs)
{
    if (gs->timeouts_postponed_until.ns < s->now.ns + NS_PER_SEC)
        gs->timeouts_postponed_until.ns = s->now.ns + NS_PER_SEC;
}
/* Assigns an id to a storage job of the group and asks the host to run the job. */
void group_state_submit_job(struct server *s, struct group_state *gs, struct kv_job *job);
/* Gives a storage job its id, and passes the job to the host. */
void server_submit_job(struct server *s, struct kv_job *job);

/* ---- time ---- */
/* Returns a timeout of at least `base_ms` that allows for `round_trips` round trips to the
 * farthest server. */
static inline uint64_t server_timeout_ns(const struct server *s, uint64_t base_ms,
                                         uint32_t round_trips)
{
    return rtt_timeout_ns(base_ms * NS_PER_MS, round_trips, s->rtts.max_ns);
}
/* Returns how long a request may wait: request-timeout, or longer if the servers are so far
 * apart that a failover and the request itself need more. */
static inline uint64_t server_request_timeout_ns(const struct server *s)
{
    enum { ROUND_TRIPS = 16 };

    return rtt_timeout_ns(s->config.limits.request_timeout_ns, ROUND_TRIPS, s->rtts.max_ns);
}
/* Assumed speed of a slow disk or link, about 16 MB/s. */
enum { SERVER_NS_PER_BYTE = 64 };
/* Returns the deadline for a request that starts now and transfers `bytes`. The deadline
 * allows request-timeout plus a transfer time of SERVER_NS_PER_BYTE per byte. If the
 * WAL's backlog is larger than `bytes`, the size of the backlog is used instead. */
struct instant server_request_deadline(const struct server *s, uint64_t bytes);
/* Returns whether a request has timed out. The timeout is postponed from `deadline` to
 * `postponed_until`, but by at most twice busy-timeout: once for a long command, and once for
 * replicating its result. While data is crossing a slow link, the timeout can instead be postponed
 * by up to BACKLOG_WAIT_MAX_S. */
static inline bool server_request_timed_out(const struct server *s, struct instant deadline,
                                            struct instant postponed_until)
{
    enum { BACKLOG_WAIT_MAX_S = 1800 };
    const uint64_t delay_max_ns = s->now.ns < s->backlog_until.ns
                                      ? BACKLOG_WAIT_MAX_S * NS_PER_SEC
                                      : 2 * s->config.limits.busy_timeout_ns;

    return s->now.ns >= deadline.ns &&
           (s->now.ns >= postponed_until.ns || s->now.ns - deadline.ns >= delay_max_ns);
}

/* ---- lifecycle ---- */
/* Initializes the shared state. `s` must be zeroed. The caller sets s->group_state_new
 * afterwards. */
void context_init(struct server *s, const struct server_config *config, struct instant now,
                  struct wall_time wall);
/* Frees the shared state. The caller must have freed all group states. */
void context_free(struct server *s);

/* Returns the usable local replica of a group, or NULL. */
static inline struct shard *server_find_replica(const struct server *s, struct group_id group)
{
    return group_state_replica(server_group_state_find(s, group));
}

/* Reads a setting or another text that only the host knows. Returns false if there is no
 * such text. */
static inline bool server_read_host_text(const struct server *s, const char *name, char *out,
                                         size_t out_bytes)
{
    return s->config.config_get != NULL &&
           s->config.config_get(s->config.host_ctx, name, out, out_bytes);
}
