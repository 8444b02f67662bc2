/* SPDX-License-Identifier: Apache-2.0 */
/* State and functions that are private to src/server: startup, recovery, shutdown and
 * periodic work.
 *
 * A sweep is the periodic work that runs every 100 ms. The identity is the stored record
 * of this server's cluster id, server id and name. */
#pragma once

#include "client/client.h"
#include "server/engine_maintenance.h"
#include "server/evict_balance.h"
#include "server/evict_memory.h"

struct lifecycle {
    /* True if a disk operation of the write-ahead log has finished since the last event
     * loop iteration, which shows the shards that the disk is making progress. */
    bool has_wal_progress;
    struct engine_maintenance engine_maintenance;
    uint32_t dropped_scan_index; /* Index of the next group to examine for dropped state. */
    uint32_t trim_index;         /* Index of the next group whose read cache is trimmed. */
    /* Number of consecutive groups that had no item to evict from the read cache. */
    uint32_t n_failed_trims;
    struct evict_balance evict_balance;
    struct evict_memory evict_memory;
    struct instant wal_wake_at;
    /* Time of the next sweep, which checks timeouts and expired keys. */
    struct instant next_sweep_at;
    /* The cluster time (the time of day that the servers agree on) at the last periodic
     * check for timeouts and expired keys. */
    struct wall_time last_sweep_time;
    /* When expired keys were last removed outside the 100 ms periodic check. */
    struct instant last_extra_expiry_at;
    /* During a graceful shutdown: when it began, when this server last led a shard, and when it
     * last had a pending reply to another server (0 if never). */
    struct instant stop_began_at, last_leader_at, last_pending_reply_at;
    /* While this server drains its requests before leaving (route/lifecycle/departure.h): the time since
     * which no request has been in progress, or 0. */
    struct instant idle_since;
    /* Whether this server is about to be removed, as of `removal_meta_version`. */
    bool awaits_removal;
    uint64_t removal_meta_version;
    bool has_logged_commits; /* The shutdown has written the commit indexes to the log. */
    /* Rate limit for logging Raft role changes (role_log.c): the time at which a full
     * burst of log lines is allowed again. */
    struct instant role_log_refilled_at;
    /* Hash of the last logged reason why this server cannot join the cluster yet, so that
     * the same reason is not logged repeatedly. */
    uint64_t join_refusal_hash;
    /* The running storage job that saves this server's identity (cluster id, server id
     * and name), or NULL. */
    struct identity_job *identity_job;
    struct instant identity_retry_at; /* When a failed save is repeated, or 0. */
    /* WAL files still to delete before this server can rejoin its old cluster (lost_disk.c). */
    uint32_t n_wal_files_to_remove;
    bool is_recovering;      /* `sennit recover` has begun. */
    uint32_t n_recover_jobs; /* Its checkpoint jobs that are still running. */
};

/* ---- server.c ---- */
/* Processes the output of a call to the write-ahead log module. Queues the requested disk
 * operations as actions, records how far the log is written and synced, and passes
 * finished log reads to their groups. */
void server_process_wal_output(struct server *s, const struct wal_out *out);
/* Logs a change of the replica's Raft role, if there was one. */
void server_log_role_change(struct server *s, struct group_state *gs);
/* Frees the state of a limited number of dropped groups. */
void server_free_dropped_groups(struct server *s);

/* ---- group_step.c ---- */
/* Produces the output (log entries, messages, replies) of each group that has pending
 * work. Doing so can give groups new work, for example when a commit unblocks a request,
 * so there are several passes. Returns true if work remains, in which case the next event
 * loop iteration starts immediately. */
bool server_step_dirty_groups(struct server *s);

/* ---- sweep.c ---- */
enum {
    /* Interval for checking reply timeouts, waiting requests and dead clients. */
    SWEEP_MS = 100,
    /* While expired keys are waiting to be deleted, the server writes one extra log entry
     * of deletes per this interval. The periodic check (SWEEP_MS) writes its own entries
     * in addition. */
    EXPIRE_ENTRY_INTERVAL_MS = 1,
};
/* Runs the sweep if SWEEP_MS have passed since the last sweep. */
void sweep_run_if_due(struct server *s);
/* Returns whether a shard still has keys that had expired at the last sweep. */
bool sweep_has_expiry_backlog(const struct server *s);
/* Removes more expired keys between the periodic sweeps (SWEEP_MS), because a sweep
 * writes only one log entry of deletes per shard. The most overdue shard goes first, and
 * the rate is limited so that clients are barely delayed. */
void sweep_work_off_expiry_backlog(struct server *s);

/* ---- startup.c ---- */
/* Loads or creates this server's identity (cluster id, server id and name). Then starts
 * opening the write-ahead log or joining a cluster. */
void startup_begin(struct server *s);
/* Processes the write-ahead log's output during startup, by restoring the recovered
 * records. */
void startup_on_wal_output(struct server *s, const struct wal_out *out);
/* Keeps looking for the cluster and sending join requests until this server has an id, or creates
 * the cluster after SERVER INIT. */
void startup_on_iteration(struct server *s);
/* Handles the reply to this server's join request. */
void startup_on_join_reply(struct server *s, const struct join_reply *reply);
/* Frees the write-ahead log, any job that is saving the server's identity, and the
 * storage engine reader. */
void startup_free(struct server *s);
/* Starts a storage job that saves this server's identity (cluster id, server id and
 * name). If such a job is already running, the new job starts after it.
 * startup_on_identity_saved() is called when a job finishes. */
void identity_save(struct server *s);
/* Saves the identity record in a newer format once the cluster reaches feature level 3,
 * so that older versions refuse this data directory. From that level on, the directory
 * may contain shards that older versions cannot open. */
void identity_upgrade_format(struct server *s);
/* Returns whether `job` is the storage job that identity_save() started. */
bool identity_is_save_job(const struct server *s, const struct kv_job *job);
/* Continues startup or `sennit recover` after the storage job of identity_save() has
 * finished. `error` is 0 or an errno value. */
void startup_on_identity_saved(struct server *s, int error);

/* ---- corrupt_log.c ---- */
/* Marks the restored replica for repair if the corrupt ranges in `out` require that. */
void corrupt_log_check_replica(struct server *s, struct group_state *gs, const struct wal_out *out);
void corrupt_log_report_range(struct server *s, const struct wal_corrupt_range *range);

/* ---- shutdown.c ---- */
/* A stopping server exits only after it has had no forwarded request for at least this
 * long. */
enum { STOP_QUIET_MS = 50 };
/* Starts a graceful shutdown. A server that is not yet running exits immediately. */
void shutdown_begin(struct server *s);
/* Continues the shutdown, and exits once the other servers no longer need this server. */
void shutdown_on_iteration(struct server *s);
/* Drains the requests of this server (route/lifecycle/departure.h) if it is being removed and has no replicas
 * left. Otherwise cancels any such draining, for example after SHUTDOWN ABORT. */
void shutdown_drain_before_removal(struct server *s);

/* ---- lost_disk.c ---- */
/* Delays serving keys until it is known whether this server belongs to another cluster.
 * Called when a server of another cluster has addressed this server as a member, and is
 * about to send that cluster's join address. This server may then have lost its disk and
 * created a new cluster by mistake. */
void lost_disk_delay_serving(struct server *s);
/* Records that the server at address `claimant` treats ("claims") this server as a member of
 * another cluster. `join_address` is that cluster's join address, and may be empty. The process
 * exits once that fact is saved on disk. */
void lost_disk_on_claim(struct server *s, const char *claimant, struct bytes join_address);
/* Exits this server because another cluster treats it as a member whose data is not in
 * this data directory. The process restarts to rejoin if that cluster's join address is
 * known, and otherwise fails with instructions. */
void lost_disk_exit_or_restart(struct server *s);
/* At startup, starts clearing the data directory if an earlier run found that this server
 * is a member of another cluster and lost its disk. Returns false if that is not the case
 * or that cluster's join address is unknown. */
bool lost_disk_begin_wipe(struct server *s);
/* Handles the result of removing one write-ahead log file, while lost_disk_begin_wipe() clears
 * the data directory so that this server can rejoin its old cluster. */
void lost_disk_on_file_removed(struct server *s, int error);
/* Uses the saved join address of this server's old cluster as if --join had been given.
 * Called after lost_disk_begin_wipe() has cleared the data directory. */
void lost_disk_use_rejoin_address(struct server *s);

/* ---- recover.c ---- */
/* Starts `sennit recover`, once the write-ahead log is open. */
void recover_begin(struct server *s);
/* Continues `sennit recover` after identity_save() has stored the server's identity
 * record. */
void recover_on_identity_saved(struct server *s);
/* Handles a finished checkpoint job of the recovery. Returns false if `job` is not such a
 * job. */
bool recover_on_job_done(struct server *s, struct kv_job *job, int error);
