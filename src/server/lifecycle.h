/* SPDX-License-Identifier: Apache-2.0 */
/* State and functions that are private to src/server: startup, recovery, shutdown and
 * periodic work.
 *
 * A sweep is the periodic work that runs every 100 ms. The identity is the stored record
 * of this server's cluster id, server id and name. */
#pragma once

#include "client/client.h"
#include "server/engine_care.h"
#include "server/evict_balance.h"
#include "server/evict_memory.h"

struct lifecycle {
    /* True if a disk operation of the write-ahead log has finished since the last event
     * loop iteration, which shows the shards that the disk is making progress. */
    bool wal_alive;
    struct engine_care engine_care;
    uint32_t dropped_at; /* Index of the next group that free_dropped_groups() examines. */
    uint32_t trim_at;    /* Index of the next group whose read cache is trimmed. */
    /* Number of consecutive groups that had no item to evict from the read cache. */
    uint32_t trim_in_vain;
    struct evict_balance evict_balance;
    struct evict_memory evict_memory;
    struct instant wal_wake;
    /* Time of the next sweep, which checks timeouts and expired keys. */
    struct instant next_sweep;
    /* The cluster time (the time of day that the servers agree on) at the last periodic
     * check for timeouts and expired keys. */
    struct wall_time swept_wall;
    /* When expired keys were last removed outside the 100 ms periodic check. */
    struct instant expired_at;
    /* During a graceful shutdown: when it began, when this server last led a shard, and
     * when it last owed another server a reply (0 if never). */
    struct instant stop_began, stop_led, stop_owed;
    /* During a departure: since when no request has been in progress here, or 0. */
    struct instant idle_since;
    /* Whether this server is about to be removed, as of metadata version `removal_seen`. */
    bool awaits_removal;
    uint64_t removal_seen;
    bool stop_noted; /* The shutdown has written the commit indexes to the log. */
    /* Rate limit for logging Raft role changes (role_log.c): the time at which a full
     * burst of log lines is allowed again. */
    struct instant role_lines_refilled;
    /* Hash of the last logged reason why this server cannot join the cluster yet, so that
     * the same reason is not logged repeatedly. */
    uint64_t join_why;
    /* The running storage job that saves this server's identity (cluster id, server id
     * and name), or NULL. */
    struct identity_job *identity_job;
    /* Number of log files that are still being removed (lost_disk.c). */
    uint32_t old_files;
    struct recover *recover; /* State of `sennit recover`, or NULL in a normal start. */
};

/* ---- server.c ---- */
/* Processes the output of a call to the write-ahead log module. Queues the requested disk
 * operations as actions, records how far the log is written and synced, and passes
 * finished log reads to their groups. */
void server_take_wal(struct server *s, const struct wal_out *out);

/* ---- start.c ---- */
/* Loads or creates this server's identity (cluster id, server id and name). Then starts
 * opening the write-ahead log or joining a cluster. */
void start_begin(struct server *s);
/* Processes the write-ahead log's output during startup, by restoring the recovered
 * records. */
void start_wal_out(struct server *s, const struct wal_out *out);
/* Keeps looking for the cluster and asking to join until this server has an id, or
 * creates the cluster after SERVER INIT. */
void start_on_iteration(struct server *s);
/* Handles the reply to this server's join request. */
void start_joined(struct server *s, const struct join_reply *j);
/* Frees the write-ahead log, any job that is saving the server's identity, and the
 * storage engine reader. */
void start_free(struct server *s);
/* Starts a storage job that saves this server's identity (cluster id, server id and
 * name). start_job_done() is called when the job finishes. */
void identity_save(struct server *s);
/* Saves the identity record in a newer format once the cluster reaches feature level 3,
 * so that older versions refuse this data directory. From that level on, the directory
 * may contain shards that older versions cannot open. */
void start_follow_level(struct server *s);
/* Returns whether `job` is the storage job that identity_save() started. */
bool start_owns_job(const struct server *s, const struct kv_job *job);
/* Continues startup or `sennit recover` after the storage job of identity_save() has
 * finished. `error` is 0 or an errno value. */
void start_job_done(struct server *s, int error);

/* ---- stop.c ---- */
/* A stopping server exits only after it has had no forwarded request for at least this
 * long. */
enum { STOP_QUIET_MS = 50 };
/* Starts a graceful shutdown. A server that is not yet running exits immediately. */
void stop_begin(struct server *s);
/* Continues the shutdown, and exits once the other servers no longer need this server. */
void stop_on_iteration(struct server *s);
/* Runs the departure of a server that is being removed and has no replicas left. Otherwise
 * cancels any departure, for example after SHUTDOWN ABORT. */
void stop_before_removal(struct server *s);

/* ---- lost_disk.c ---- */
/* Delays serving keys until it is known whether this server belongs to another cluster.
 * Called when a server of another cluster has addressed this server as a member, and is
 * about to send that cluster's join address. This server may then have lost its disk and
 * created a new cluster by mistake. */
void claimed_suspect(struct server *s);
/* Records that the server at address `by` treats ("claims") this server as a member of
 * another cluster. `join` is that cluster's join address, and may be empty. The process
 * exits once that fact is saved on disk. */
void claimed_by(struct server *s, const char *by, struct bytes join);
/* Exits this server because another cluster treats it as a member whose data is not in
 * this data directory. The process restarts to rejoin if that cluster's join address is
 * known, and otherwise fails with instructions. */
void claimed_refuse(struct server *s);
/* At startup, starts clearing the data directory if an earlier run found that this server
 * is a member of another cluster and lost its disk. Returns false if that is not the case
 * or that cluster's join address is unknown. */
bool claimed_begin(struct server *s);
/* Handles the result of removing one write-ahead log file, while claimed_begin() clears
 * the data directory so that this server can rejoin its old cluster. */
void claimed_file_gone(struct server *s, int error);
/* Uses the saved join address of this server's old cluster as if --join had been given.
 * Called after claimed_begin() has cleared the data directory. */
void claimed_join(struct server *s);

/* ---- recover.c ---- */
/* Starts `sennit recover`, once the write-ahead log is open. */
void recover_begin(struct server *s);
/* Continues `sennit recover` after identity_save() has stored the server's identity
 * record. */
void recover_saved(struct server *s);
/* Handles a finished checkpoint job of the recovery. Returns false if `job` is not such a
 * job. */
bool recover_job_done(struct server *s, struct kv_job *job, int error);
/* Frees the recovery state. */
void recover_free(struct server *s);
