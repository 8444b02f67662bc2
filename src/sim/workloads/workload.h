/* SPDX-License-Identifier: Apache-2.0 */
/* A framework for simple workloads. The framework runs WORKLOAD_CLIENTS clients at
 * different servers, and manages their connections and pacing. A client never retries a
 * request, and waits for each reply unless the workload is open-loop.
 *
 * A plan names a struct workload, whose callbacks choose the requests and check the
 * replies. */
#pragma once

#include "sim/workloads/sim_conn.h"

enum { WORKLOAD_CLIENTS = WORKLOAD_CLIENTS_MAX };

enum op_outcome {
    /* The reply was UNCERTAIN or did not arrive. The request may take effect once, at any later
     * time. */
    OUTCOME_UNKNOWN = 0,
    OUTCOME_FAILED,
    OUTCOME_OK,
};

struct workload_client {
    struct workload_run *run;
    uint32_t index;
    struct prng prng;
    struct sim_conn conn;
    bool is_waiting;
    /* The pending command may block forever, so the client does not time out. */
    bool may_block;
    uint64_t next_ns; /* The client sends no request before this time. */
};

struct workload_run {
    struct world *world;
    const struct workload *workload;
    struct workload_run *next; /* The plan's next workload, or NULL. */
    void *state;               /* The workload's own state, of `state_bytes` bytes. */
    struct workload_client clients[WORKLOAD_CLIENTS];
    uint32_t first_database; /* The first of the workload's `n_databases` numbered databases. */
    /* All faults have ended, so the workload should make its final checks and set `is_done`. */
    bool is_finishing;
    bool is_done; /* The workload sets this when finished. */
};

struct workload {
    size_t state_bytes;
    /* Initializes the workload's private state run->state, which starts zeroed. This
     * callback may be NULL. */
    void (*init)(struct workload_run *run);
    /* Called when a client may send a request. Sending is optional. */
    void (*send_request)(struct workload_client *client);
    /* Called once for each request, with the outcome. An error that no fault can explain
     * fails the run before this call. */
    void (*on_reply)(struct workload_client *client, enum op_outcome outcome, struct bytes reply);
    /* Called for each RESP3 push message. May be NULL if no client subscribes. */
    void (*on_push)(struct workload_client *client, struct bytes message);
    /* Called after each event loop iteration of a server. May be NULL. */
    void (*after_iteration)(struct workload_run *run, const struct machine *m);
    uint32_t pause_ms_max; /* The longest pause between a reply and the next request. */
    /* Clients send without waiting for replies, and are the only users of the keyspace under test
     * ("own"). The framework clears the client's `is_waiting` flag at each reply, so on_reply()
     * must set that flag again while more replies are outstanding. */
    bool is_open_loop;
    bool owns_keyspace;     /* The basic clients do not use the keyspace "own". */
    uint32_t feature_level; /* A client sends nothing until its server has this level. */
    uint32_t n_databases;   /* The numbered databases that only this workload uses. */
    /* An ERR reply that starts with this text does not fail the run. May be NULL. */
    const char *expected_error;
    const char *timeout_message; /* The failure message if the workload does not finish. */
};

/* Sends a command in RESP inline form, and adds the line ending. To pipeline commands, separate
 * them with "\r\n". The workload's on_reply() must then set client->is_waiting again after each
 * reply except the last. */
void workload_send(struct workload_client *client, const char *format, ...) PRINTF_LIKE(2, 3);
/* Returns whether all servers are running and know that the cluster has feature level `level`. */
bool workload_is_level_everywhere(const struct world *w, uint32_t level);
/* Returns the counter's value in a reply to GET, INCR, or an EXEC of one INCR. */
int64_t workload_parse_counter(struct bytes reply);
/* Returns whether any client is waiting for a reply. */
bool workload_has_pending_requests(const struct workload_run *run);
/* Returns the longest time for a request to another server, a sync there and the reply. */
uint64_t workload_round_trip_ns(const struct world *w);
/* Returns whether all servers have been up and connected since this time. */
bool workload_is_fault_free_since(const struct world *w, uint64_t since_ns);
/* Returns whether a fault of the run destroys a log or removes a server. A MODE multi write that
 * only that server has is then lost. */
bool workload_may_lose_replica(const struct world *w);

/* Starts the plan's workloads. */
void workload_begin(struct world *w);
/* Lets the workloads inspect a server after an event loop iteration. */
void workload_after_iteration(struct world *w, const struct machine *m);
/* Returns whether the last workload that has `is_finishing` set is done. */
bool workload_finished(struct world *w);

/* Tests streams and consumer groups. See streams.h. */
extern const struct workload workload_streams;
/* Tests FUNCTION LOAD and FCALL. See functions.c. */
extern const struct workload workload_functions;
/* Tests LOCK ATTACH. See attached_keys.c. */
extern const struct workload workload_attached_keys;
/* Tests ACL users. See users.c. */
extern const struct workload workload_users;
/* These test that one full or hung disk fails no request, in the modes with and without a leader.
 * See failed_disk.c. */
extern const struct workload workload_failed_disk, workload_failed_disk_leaderless;
/* Tests the rebuild of a replica whose disk stays full. See full_replica.c. */
extern const struct workload workload_full_replica;
/* Tests the log of a partitioned server that has uncommitted entries. See stalled_log.c. */
extern const struct workload workload_stalled_log;
/* Tests partial and complete partitions. See broken_links.c. */
extern const struct workload workload_broken_links;
/* Checks the placement of a keyspace with REGIONS. See checkers/regions.c. */
extern const struct workload workload_regions;
/* Tests the event log and /api/status. See event_logs.c. */
extern const struct workload workload_event_logs;
/* Test the repair of a record that is corrupt on one replica, wrong with a valid checksum,
 * corrupt on all replicas, or corrupt on the only replica that has another write. See
 * repairs.c. */
extern const struct workload workload_corruption, workload_divergence, workload_total_loss,
    workload_sole_copy;
/* Tests the repair of a MODE paxos replica that has halted. See repairs.c. */
extern const struct workload workload_halted_member;
extern const struct workload workload_corrupt_majority;
/* These test a leader that has lost records, and corruption of the replica that remains when
 * REPLICAS is lowered to 1. See repairs.c. */
extern const struct workload workload_hidden_keys, workload_survivor;
/* Tests a single server whose stored bytes change. See flipped_bytes.c. */
extern const struct workload workload_flipped_bytes;
/* Tests eviction. See eviction.c. */
extern const struct workload workload_eviction;
/* Test the eviction of collections in the keyspace "cache", which starts in MODE raft or MODE
 * multi. See cached_collections.c. */
extern const struct workload workload_cache, workload_multi_cache;
/* Tests shards that share a limit. See shared_eviction.c. */
extern const struct workload workload_shared_eviction;
/* Tests eviction in MODE multi. See multi_eviction.c. */
extern const struct workload workload_multi_eviction;
/* Test a live migration into MODE raft, and into MODE primary. See mirror_import.c. */
extern const struct workload workload_mirror, workload_async_mirror;
/* Tests MIRROR APPLY with the raw change feed. See mirror_feed.c. */
extern const struct workload workload_mirror_feed;
/* Tests the mirrors of MODE multi and paxos. See leaderless_mirror.c. */
extern const struct workload workload_leaderless_mirror;
/* Tests point-in-time restore. See point_in_time.c. */
extern const struct workload workload_point_in_time;
/* Tests commit times, closed times and cuts. See cuts.c. */
extern const struct workload workload_cuts;
/* Writes the history against which a drill checks its copies. See recovery/ledger.h. */
extern const struct workload workload_ledger;
extern const struct workload workload_ledger_with_modes;
/* Tests the retention of the log for a registered backup. See retention.c. */
extern const struct workload workload_retention;
/* Tests KEYS and SCAN during reshardings. See reshard_scans.c. */
extern const struct workload workload_reshard_scans;
/* Test counters and sessions during changes of mode, in the keyspaces "own" and "modes". See
 * mode_change.c. */
extern const struct workload workload_mode_change, workload_side_mode_change;
/* Tests the contexts of VGET during reshardings. See sibling_contexts.c. */
extern const struct workload workload_sibling_contexts;
/* Creates the shards of a scale plan and writes to them. See scale/writers.h. */
extern const struct workload workload_scale;
/* Tests numbered databases. See databases.c. */
extern const struct workload workload_databases;
/* Tests commands that keep a server busy. See heavy_commands.c. */
extern const struct workload workload_heavy_commands;
/* Tests clients that do not wait for replies. See open_loop.c. */
extern const struct workload workload_open_loop;
/* Tests MODE multi counters on servers without a replica. See multi_counters.c. */
extern const struct workload workload_multi_counters;
/* Tests field TTLs, LINSERT and blocking pops in MODE multi. See multi_elements.c. */
extern const struct workload workload_multi_elements;
/* Tests MODE multi requests that are evaluated in steps. See multi_requests.c. */
extern const struct workload workload_multi_requests;
/* Tests a job queue in a MODE multi stream. See multi_streams.c. */
extern const struct workload workload_multi_streams;
/* Tests the chunks of long strings in MODE multi. See multi_long_strings.c. */
extern const struct workload workload_multi_long_strings;
/* Tests a partition of one week in MODE multi. See multi_week.c. */
extern const struct workload workload_multi_week;
/* Tests concurrent edits of a JSON document in MODE multi. See multi_documents.c. */
extern const struct workload workload_multi_documents;
/* Tests the budget and flow control of MODE multi replication. See multi_backlog.c. */
extern const struct workload workload_multi_backlog;
/* Tests relaying between the regions of a MODE multi keyspace. See multi_relay.c. */
extern const struct workload workload_multi_relay;
/* Tests KEYS, SCAN, DBSIZE and FLUSHDB in MODE paxos. See paxos_key_lists.c. */
extern const struct workload workload_key_lists;
/* Test contention for hash slots in MODE paxos. See paxos_contention.c. */
extern const struct workload workload_paxos_hot, workload_paxos_stalls, workload_paxos_races,
    workload_paxos_pipelines;
/* Test the change feed of MODE paxos, and its change to MIRROR yes. See paxos_feed.c. */
extern const struct workload workload_paxos_feed, workload_paxos_fence;
/* Tests reads of missed writes in MODE paxos. See paxos_missed_writes.c. */
extern const struct workload workload_paxos_missed;
/* Tests the wake-up of blocked clients in MODE paxos. See paxos_waiters.c. */
extern const struct workload workload_paxos_waiters;
/* Tests background expiry in MODE paxos. See paxos_expiry.c. */
extern const struct workload workload_paxos_expiry;
/* Tests that MODE paxos discards no client's write while one replica acquires every hash slot. */
extern const struct workload workload_paxos_sweeps;
/* Tests WAITAOF with DURABILITY memory. See multi_waitaof.c. */
extern const struct workload workload_synced_writes;
/* Tests that writers wait at the memory limit. See fast_writers.c. */
extern const struct workload workload_fast_writers;
/* Tests transactions that the server splits into steps. See exec_steps.c. */
extern const struct workload workload_exec_steps;
/* Tests cross-shard transactions that compete for the same keys. See cross_shard_contention.c. */
extern const struct workload workload_contention;
/* Tests that PUBLISH does not overtake earlier writes. See publish_order.c. */
extern const struct workload workload_publish_order;
/* Tests that planned operations cause no errors. See planned_operations.c. */
extern const struct workload workload_planned_operations;
/* Tests the limit on client buffers. See slow_readers.c. */
extern const struct workload workload_slow_readers;
/* Tests that a request which is refused or delayed at a limit changes nothing. See refusals.c. */
extern const struct workload workload_refusals;
/* Tests TTL extensions that are concurrent with MODE multi writes. See
 * ttl_extension.c. */
extern const struct workload workload_ttl_extension;
/* Tests the rotation of the cluster secret. See secret_rotation.h. */
extern const struct workload workload_secret_rotation;
/* Tests CLIENT TUNNEL. See tunnels.c. */
extern const struct workload workload_tunnels;
/* Tests the cost of a differential snapshot. See catch_up.c. */
extern const struct workload workload_catch_up;
/* Tests a burst of writes over a slow link. See slow_link.c. */
extern const struct workload workload_slow_link;
