/* SPDX-License-Identifier: Apache-2.0 */
/* The controller makes this server match the cluster metadata. The controller creates and
 * removes local replicas, changes Raft memberships, transfers leadership, and completes
 * commands that change keyspaces. README.md lists the files.
 *
 * The cluster metadata (meta/meta.h) is stored in the meta shard, whose leader is the
 * meta leader. Each event loop iteration compares the metadata with the local replicas.
 * To change the metadata, a server sends a meta command to the meta leader. A shard's
 * target is the membership that its record asks for, and the shard is settled when its
 * Raft membership matches the target. A site is one server's replica of a MODE multi or
 * MODE paxos shard. To retire a replica is to remove it from this server.
 *
 *      keyspace_run_change_command(s, client, command, args, n_args);  replies when complete
 *      failover_run_command(s, client, args, n_args);                  replies when complete
 *      reconcile_on_iteration(s);                                      in every iteration
 *
 *  S1  A replica is removed only after a membership without the replica is committed,
 *      or the keyspace is dropped. A site is removed only when the shard's record no
 *      longer lists the site at all.
 *  S2  Before a replica is removed, entries that only this replica has, and that may
 *      have been acknowledged to a client, are saved in the rollback/ directory.
 *  S3  A server creates a group's initial state at most once. A removed replica leaves a
 *      tombstone for that purpose. */
#pragma once

#include "replication/raft/entry.h"
#include "route/route.h"
#include "wire/meta_command.h"

struct force_reports;
struct shard_close_task;
struct close_tracker;
struct integrity_message;

struct controller_group { /* The controller's state for one Raft group. */
    /* Progress of removing the local replica (retire.c). In any state but RETIRE_NONE, the
     * replica serves no requests. */
    enum {
        RETIRE_NONE = 0,
        /* Waits for the shard's members to report which writes they have (holdings.h). */
        RETIRE_QUERY_HOLDINGS,
        RETIRE_WAIT_FOR_IO,
        RETIRE_SAVE_ROLLBACK,
        RETIRE_WRITE_TOMBSTONE,
        RETIRE_DELETE_DATA,
        /* This server was removed from the cluster, and the replica's unreplicated log
         * entries have been saved in rollback/. The replica's data stays on disk until
         * the data directory is deleted. */
        RETIRE_DATA_RETAINED
    } retire_phase;
    struct kv_job *retire_job;
    bool was_mirror; /* The keyspace had MIRROR yes when the shard was last reconciled. */
    /* Range of entries that must still be read from the write-ahead log and saved in
     * rollback/. */
    struct log_index rollback_from, rollback_upto;
    /* While the replica is being removed: the shard's newest known epoch, and which entries
     * the members have. */
    uint32_t retire_epoch;
    /* An index of the meta shard's log at which the shard was dropped, or 0 (retire.c). */
    struct log_index dropped_at_index;
    struct log_comparison retire_comparison;
    /* Number of rollback files that are still being written (rollback.c). */
    uint32_t n_rollback_writes;
    /* The first lost log index, after the operator has accepted that loss (log_loss.c). */
    struct log_index accepted_loss;
    /* The log index up to which the write-ahead log may drop this group's entries, once
     * the discarded entries have been saved in rollback/. 0 if no such trim is
     * pending. */
    struct log_index pending_trim_index;
    /* The cluster metadata version at which this shard last finished reopening key
     * prefixes. The shard closes a prefix when a keyspace of that name is created, and
     * reopens the prefix when that keyspace is deleted (keyspace_close.c). */
    uint64_t reopened_version;
    /* The Raft term in which this server, as the shard's leader, set `reopened_version`. */
    struct term reopened_term;
    /* In MODE paxos, a membership change needs a sweep, which copies the state of every hash slot
     * to the new members (sites.c). These fields identify the last sweep and the version of the
     * membership that it was started for. */
    uint64_t sweep_id, sweep_version;
    struct paxos_change { /* A MODE paxos member list change (paxos_change.c). */
        /* Version of the member list for which the replica has paused writes, or 0. */
        uint64_t epoch;
        uint32_t paused_members; /* A bit for each member that has paused too. */
        struct instant resend_at, deadline;
    } paxos_change;
    /* A MODE multi replica has yet to log the version of the shard's record, because the shard is a
     * mirror or the replica is leaving. */
    bool must_log_version;
    /* The version of the record in which the replica is leaving, and an index of the meta shard's
     * log that includes that version (sites.c). */
    uint64_t leaving_version;
    struct log_index leaving_index;
    /* On the meta leader, during FAILOVER ... FORCE: the reports in which the replicas
     * state where their logs end. NULL if no report has arrived. */
    struct force_reports *force_reports;
    /* The state of checks and repairs (integrity.h), or NULL until it is needed. */
    struct integrity_tracker *integrity;
    struct replica_retention {    /* See retention/former_replica.h. A time that is unknown is 0. */
        int64_t since_ms;         /* The replica has logged every write since this Unix time. */
        int64_t members_since_ms; /* The earliest `since_ms` that a member has reported. */
        int64_t stopped_ms;       /* When the replica was first ready to be deleted. */
        /* The version of the MODE paxos membership change that waits for jobs, and since when. */
        uint64_t delayed_version;
        int64_t delayed_ms;
        bool is_logged;
    } retention;
};

enum { REFUSED_KEYSPACES_MAX = 16 };
struct refused_keyspace {
    uint32_t keyspace; /* Id of the keyspace whose creation was refused. */
    /* Number of keys in keyspace `default` that already have the new keyspace's name as
     * their prefix, and so would have become unreachable. */
    uint64_t n_conflicting_keys;
};

struct controller {
    /* The state of bootstrap.c, or NULL if this server never waited for its cluster. */
    struct bootstrap *bootstrap;
    struct retention *retention;
    /* The last join requests with the names of members, by server id modulo the length. */
    struct empty_server {
        struct server_id id;
        struct instant asked_at;
    } empty_servers[16];
    /* A snapshot replaced the meta shard's state, so the metadata must be rebuilt. */
    bool needs_meta_rebuild;
    /* The replica of the meta shard has diverged. The metadata stays unchanged until a new replica
     * has caught up, so that this server never acts on a partly replayed log. */
    bool is_replacing_meta;
    /* This server has lost its store and a part of its log, and so may have no trace of a replica
     * that has voted. True until the metadata again lists all shards from before the loss. */
    bool may_have_forgotten_replicas;
    /* The metadata version that the local replicas were last compared with. */
    uint64_t reconciled_version;
    /* The group ids (u32) of the shard records that have changed since then. */
    struct buf changed_shards;
    /* meta.version_non_shard when the peers were last compared with the metadata. */
    uint64_t peers_reconciled_version;
    /* On the meta leader: the collected reports that a shard's membership has reached its target.
     * Maps a group id to the reported version plus 1. The reports are proposed as a log entry at
     * `settled_flush_at` (settled_reports.h). */
    struct hmap settled_reports;
    struct instant settled_flush_at;
    /* The cluster's feature level when this server last disconnected the peers that do
     * not support that level. */
    uint32_t enforced_feature;
    struct instant next_plan_at, next_retire_check_at;
    /* When membership_poll_after_promotion() next runs, or 0, and when it gives up. */
    struct instant promotion_poll_at, promotion_poll_deadline;
    /* When the replicas that are being removed next ask the members which writes they have
     * (RETIRE_QUERY_HOLDINGS), and when they stop waiting for the replies. */
    struct instant holdings_query_at, holdings_deadline;
    struct instant rebuild_query_at; /* When full_follower.c next looks for stalled replicas. */
    /* When disk_failover.c next examines the shards, or 0 while all disks work. */
    struct instant disk_failover_at;
    /* When this server became the meta leader, or 0 on any other server. */
    struct instant meta_leader_since;
    /* The last report of unreachable servers that this server received from the meta
     * leader (absence.c). */
    struct buf absence_report;
    /* When the meta leader's report of unreachable servers (`absence_report`) arrived. */
    struct instant absence_received_at;
    /* When this server next reports the unreachable servers. */
    struct instant absence_send_at;
    struct meta_planner planner;
    /* Earliest time at which this server may again transfer leadership of shards to their
     * preferred leaders. */
    struct instant next_balance_at;
    /* True while a request that controller_send_meta_command() sent to the meta leader has no reply
     * yet. */
    bool has_command_in_flight;
    /* The last cluster metadata version at which a check found that no local replica has
     * to be removed. */
    uint64_t retire_checked_version;
    uint64_t n_retired; /* The number of replicas that this process has removed. */
    /* Ring buffer of the most recently refused keyspace creations. */
    struct refused_keyspace refused_keyspaces[REFUSED_KEYSPACES_MAX];
    uint32_t n_refused_keyspaces;
    struct reshard_senders *reshard_senders;
    struct shard_close_task *shard_closes;
    struct close_tracker *close_trackers;
    /* The state of the files in reshard/. Each is NULL until it is needed. */
    struct reshard_reporter *reshard_reporter;
    struct reshard_leader *reshard_leader;
    struct reshard_cleanup *reshard_cleanups;
    struct space_check *space_checks;
    struct data_check *data_checks;
    /* The cluster metadata version at the last check for shards that must close because a
     * keyspace is being created or dropped. */
    uint64_t close_checked_version;
    struct instant next_close_check_at;
    /* Callback for the replies to KEYSPACE CHECK (admin/health/keyspace_check.c). NULL until the
     * first such command runs. */
    void (*on_check_status)(struct server *s, struct server_id from,
                            const struct integrity_message *m);
};

/* ---- cluster_view.c ---- */
/* Exits the server because a newer version of sennit wrote the cluster metadata. */
void controller_exit_on_newer_meta(struct server *s);
/* Returns the index of the last meta shard entry that this server has applied. */
struct log_index controller_meta_applied_index(const struct server *s);
/* Returns the policy of the shard's keyspace, or NULL if there is none, as for the meta
 * shard. */
const struct policy *controller_shard_policy(const struct server *s,
                                             const struct meta_shard *shard);
/* Returns whether server `id` is alive, unreachable or lost. */
enum meta_health controller_server_health(const struct server *s, struct server_id id);
/* Returns whether server `id` is this server, or is connected and has sent a message
 * recently. */
bool controller_is_server_alive(const struct server *s, struct server_id id);

/* Returns how many of the `n` servers are alive. */
static inline uint32_t controller_count_alive(const struct server *s, const struct server_id *ids,
                                              uint32_t n)
{
    uint32_t n_alive = 0;

    for (uint32_t i = 0; i < n; i++)
        n_alive += controller_is_server_alive(s, ids[i]);
    return n_alive;
}

/* Sends a meta command to the meta leader and ignores the reply. Returns false without
 * sending if a command from an earlier call is still in flight. */
bool controller_send_meta_command(struct server *s, const struct meta_command *command);

/* ---- reconcile/reconcile.c ---- */
/* Rebuilds the in-memory metadata from the meta shard's store. */
void reconcile_rebuild_meta(struct server *s);
/* Runs the controller's periodic work. Updates the local replicas to match the cluster
 * metadata, plans replica placement if this server is the meta leader, sends reports to
 * the meta leader, and transfers leadership to preferred leaders. */
void reconcile_on_iteration(struct server *s);
/* Reacts to changed metadata by creating replicas, updating peers and retrying waiting
 * requests. Does nothing if the metadata is unchanged. */
void reconcile_apply_meta_changes(struct server *s);
/* Returns the configuration for a local replica of `group`. */
struct shard_config reconcile_shard_config(struct server *s, struct group_id group);
/* Returns the callbacks through which the meta module queries server health and
 * leaders. */
struct meta_observer reconcile_meta_callbacks(struct server *s);
/* Creates the meta shard's replica if necessary and loads the metadata. Called once the
 * write-ahead log is open. */
void reconcile_load_meta(struct server *s);
/* Creates an empty replica of the meta shard, after the diverged one has been removed. */
void reconcile_replace_meta_replica(struct server *s);

/* ---- reconcile/meta_leader.c ---- */
/* If this server is the meta leader, proposes the next change of the metadata. */
void meta_leader_propose_next_change(struct server *s);
/* Evaluates a request to change the cluster metadata, on the meta leader. `args` is a
 * client's KEYSPACE, SERVER or FUNCTION command, or a meta command from server `from`
 * (wire/meta_command.def). Writes the effects to replicate into `change`, and the reply
 * into `reply`. */
void meta_leader_evaluate_request(struct server *s, struct server_id from, const struct bytes *args,
                                  uint32_t n_args, struct meta_change *change, struct reply *reply);

/* ---- reconcile/membership.c ---- */
/* If this server leads the shard, takes the next step to change the shard's Raft
 * membership into the one that the cluster metadata asks for. */
void membership_advance_change(struct server *s, struct group_state *gs);
/* Reports to the meta leader the shards whose membership has reached its target. */
void membership_report_settled(struct server *s);
/* Starts membership_poll_after_promotion() if the shard's keyspace has just been promoted. */
void membership_detect_promotion(struct server *s, struct group_state *gs,
                                 const struct meta_shard *record);
/* Advances and reports membership changes every few milliseconds after a promotion. KEYSPACE ALTER
 * replies only when the shards have settled, and a live migration pauses the source's writers until
 * then. The periodic checks alone would take up to 300 ms. */
void membership_poll_after_promotion(struct server *s);
/* Transfers leadership of a few shards to their preferred leaders. */
void membership_balance_leaders(struct server *s);
/* Returns whether the replica on server `id` is healthy and has nearly the whole log of this
 * leader. */
bool membership_is_caught_up(const struct server *s, const struct group_state *gs,
                             struct server_id id);

/* ---- absence.c ---- */
/* Returns how many nanoseconds have passed since any meta leader last received a message
 * from server `id`. The result is valid only on the meta leader. */
uint64_t absence_duration_ns(const struct server *s, struct server_id id);
/* Sends the other servers a report of how long each unreachable server has been
 * unreachable, if a report is due. The meta leader calls this function regularly. */
void absence_send_report(struct server *s);
/* Stores a report of unreachable servers (MESSAGE_ABSENCE) from the meta leader. Returns
 * false if the report is malformed. */
bool absence_handle_report(struct server *s, const struct peer_message *message);

/* ---- join_request.c ---- */
/* Forwards a join request that arrived on connection `conn` to the meta leader, and later
 * sends the reply. */
void join_request_forward(struct server *s, struct conn_id conn, struct incarnation incarnation,
                          const struct join_request *j);
/* Appends the names of the members that have just asked to join again, separated by spaces. Returns whether there are any. */
bool join_request_list_empty_servers(const struct server *s, struct buf *out);

/* ---- reconcile/keyspace.c ---- */
/* Runs KEYSPACE CREATE, ALTER, CANCEL or DROP for a client, and replies when the change is
 * complete. */
void keyspace_run_change_command(struct server *s, struct client_ctx *c,
                                 const struct command *command, const struct bytes *args,
                                 uint32_t n_args);
/* Runs SWAPDB for a client, and replies when the other servers have applied the
 * change. */
void keyspace_run_swapdb(struct server *s, struct client_ctx *c, const struct meta_command *swap);
/* Executes MIRROR CLAIM (meta/mirror_claim.h). */
void keyspace_run_claim(struct server *s, struct client_ctx *c, const struct bytes *args);
/* Records a refused keyspace creation, if the metadata effect `e` that was just applied
 * contains one. */
void keyspace_record_refused_create(struct server *s, const struct effect *e);

/* ---- reconcile/keyspace_close.c ---- */
/* Makes progress on closing the local shards. To close a shard is to make the shard stop
 * accepting the keys of a keyspace that is being created or dropped. Returns true if more
 * work is ready. */
bool keyspace_close_on_iteration(struct server *s);
/* Records on the meta leader that a shard on server `from` has stopped accepting the keys
 * of a keyspace that is being created or dropped (META_COMMAND_CLOSED). */
void keyspace_close_record_report(struct server *s, struct server_id from,
                                  const struct meta_command *command);
/* Completes the creation or drop of one keyspace, once all affected shards have reported
 * that they no longer accept its keys. Returns true if effects were written to
 * `change`. */
bool keyspace_close_finish_change(struct server *s, struct meta_change *change);
/* Returns whether enough members of the shard are alive to acknowledge a write: a
 * majority of the voters, and as many followers as ACK requires. With a single voter, the
 * learners count as followers. */
bool controller_shard_can_commit(const struct server *s, const struct policy *policy,
                                 const struct meta_shard *shard);
void keyspace_close_free(struct server *s);

/* ---- functions.c ---- */
/* Runs FUNCTION LOAD, RESTORE, DELETE or FLUSH for a client, and replies when the
 * reachable servers have applied the change. */
void functions_run_change_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                                  uint32_t n_args);
/* FCALL is held back after a restart, because the function libraries are stored in the
 * cluster metadata. Allows FCALL again once the metadata is at least as new as before the
 * restart. */
void functions_resume_if_current(struct server *s);

/* ---- paxos_change.c ---- */
/* Passes the member list of `record` to the local MODE paxos replica. If necessary, first pauses
 * the replica's writes. */
void paxos_change_apply_members(struct server *s, struct group_state *gs,
                                const struct meta_shard *record);
/* If the local MODE paxos replica has paused its writes before switching to a new member list,
 * takes the next step of that switch. */
void paxos_change_continue_pause(struct server *s, struct group_state *gs);
/* Handles MESSAGE_PAUSED. */
peer_message_fn paxos_change_handle_paused;

/* ---- reconcile/sites.c ---- */
/* Passes the keyspace's policy and the list of replicas from the shard's metadata
 * `record` to this server's replica (site) of a MODE multi or MODE paxos shard. Called
 * when the record changes or the replica is created. */
void sites_apply_shard_record(struct server *s, struct group_state *gs,
                              const struct meta_shard *record);
/* Continues a change of the member list that the local replica has delayed. */
void sites_continue_change(struct server *s, struct group_state *gs);
/* Decides whether this server's replica (site) of a MODE multi or MODE paxos shard may
 * serve requests. Sets gs->withheld if the replica is still receiving its data or is
 * leaving the shard. */
void sites_update_withheld(struct server *s, struct group_state *gs,
                           const struct meta_shard *record);
/* Logs a message if this server's replica of a MODE multi shard refused a write from
 * another replica, because the write is malformed or has a timestamp far in the
 * future. */
void sites_log_refused_write(struct server *s, const struct group_state *gs,
                             const struct shard_out *out);
/* Returns whether the membership change of a MODE multi or MODE paxos shard is complete,
 * as far as this server's replica (site) can see. */
bool sites_is_change_complete(struct server *s, struct group_state *gs,
                              const struct meta_shard *record);

/* ---- reconcile/retire.c ---- */
/* Starts removing the local replica of the group. */
void retire_replica(struct server *s, struct group_state *gs);
/* Removes the replicas of the shards that `entry`, a lost entry of the meta shard, has created. */
void retire_lost_shards(struct server *s, const struct raft_entry *entry);
/* Removes a replica that has lost its checkpoint, if a forced failover has given up its log. That
 * saves the log in rollback/. Returns whether the removal has begun. */
bool retire_if_log_is_detached(struct server *s, struct group_state *gs);
/* Starts removing a replica after this server was removed from the cluster. `epoch` is the shard's
 * current epoch. */
void retire_replica_in_epoch(struct server *s, struct group_state *gs, uint32_t epoch);
/* Continues removing the local replica, if enough is known about which writes the shard's members
 * have (holdings.h). */
void retire_on_holdings(struct server *s, struct group_state *gs);
/* Returns whether the local replica belongs to a MODE multi or MODE paxos shard whose metadata
 * record no longer lists this server. */
bool retire_is_unlisted_site(const struct server *s, const struct group_state *gs);
/* Saves the unreplicated entries of all local replicas in rollback/, then exits the
 * server. Called in every event loop iteration after this server was removed from the
 * cluster. */
void retire_all_replicas(struct server *s);
/* Advances the removal of a replica. Runs at the end of an event loop iteration, instead
 * of the shard's normal processing. */
void retire_advance_removal(struct server *s, struct group_state *gs);
/* Handles a finished read of the write-ahead log for a replica that is being removed.
 * Saves the entries that were read in a file in rollback/, and continues removing the
 * replica. */
void retire_on_wal_read(struct server *s, struct group_state *gs,
                        const struct wal_read_result *done);
/* Continues removing the group's local replica after the storage job `job` has finished.
 * Returns false if `job` is not part of that removal. */
bool retire_on_job_done(struct server *s, struct group_state *gs, struct kv_job *job, int error);
/* Handles a STATUS message. Returns false if the message is malformed. */
peer_message_fn retire_handle_status;
/* Stops a replica without a leader from serving if a resharding has replaced it and it has no seal.
 * Such a replica left its shard before the cutover. After a restart no shard record withholds the
 * replica, so it would accept forwarded writes. */
void retire_withhold_unsealed_site(struct server *s, struct group_state *gs);
/* Periodically finds local replicas that the metadata no longer places here, and starts
 * or requests their removal. */
void retire_on_iteration(struct server *s);
/* Restores the Raft state that must never be forgotten, such as the term and vote, into
 * the group's new local replica. That state comes from the record (tombstone) that was
 * left when an earlier replica of the group was removed from this server. Returns false
 * if there is no such record. */
bool retire_restore_from_tombstone(const struct server *s, struct group_state *gs);
/* Frees the storage job that writes the tombstone of the group's replica, if such a job
 * is pending. */
void retire_free_tombstone_job(struct server *s, struct group_state *gs);

/* ---- reconcile/log_loss.c ---- */
/* Decides how a MODE multi or paxos replica continues after its log has lost entries, and records
 * lost writes in rollback/. */
void log_loss_advance(struct server *s, struct group_state *gs);
/* Lets this server's replicas of the keyspace continue without their lost log entries, and replies
 * once that is durable. Returns false, and sends no reply, if no replica waits for that. */
bool log_loss_accept(struct server *s, struct client_ctx *c, uint32_t keyspace);

/* ---- reconcile/rollback.c ---- */
/* Saves discarded log entries, which may have been acknowledged to a client, as JSON
 * lines in a file in rollback/. gs->controller->n_rollback_writes is raised by one until the file
 * has been written. Unless `lost_from` is 0, the entries from that index on are certainly
 * lost. */
void rollback_save_entries(struct server *s, struct group_state *gs,
                           const struct raft_entry *entries, uint32_t n,
                           struct log_index lost_from);
/* Saves the entries of out->discarded, if there are any. */
void rollback_save_discarded(struct server *s, struct group_state *gs, const struct shard_out *out);
/* Records in rollback/ that the replica continues without the unreadable entries of its log, which
 * start at `first`. Does nothing if `first` is 0. */
void rollback_record_gap(struct server *s, struct group_state *gs, struct log_index first);
/* Saves the replica's entries after a gap in its log (replication/raft/orphans.h) if they are older
 * than `epoch`. Frees those entries once they are saved or the replica is repaired. */
void rollback_save_orphans(struct server *s, struct group_state *gs, uint32_t epoch);
/* Saves the command entries after log index `from` that the other members may not have, according
 * to `c`. For entries that are no longer in memory, only sets `rollback_from` and `rollback_upto`,
 * so that retire.c reads those entries from disk and saves them. */
void rollback_save_entries_after(struct server *s, struct group_state *gs, struct log_index from,
                                 struct log_comparison c);
/* Saves the uncommitted entries that a snapshot replaces and does not contain. */
void rollback_save_replaced(struct server *s, struct group_state *gs, struct log_comparison c);

/* ---- reconcile/failover.c ---- */
/* Runs FAILOVER for a client, and replies when the failover has finished. */
void failover_run_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                          uint32_t n_args);

/* ---- reconcile/forced_failover.c ---- */
/* Runs a FAILOVER that changes the cluster metadata without involving the old leaders.
 * META_COMMAND_FORCE gives a keyspace new leaders. If command->server is 0, the replica with the
 * longest log leads each shard. META_COMMAND_HOME does the same in another region.
 * META_COMMAND_MOVE moves the single voter of a keyspace with FAILOVER manual. */
void forced_failover_start(struct server *s, struct client_ctx *c,
                           const struct meta_command *command);
/* Evaluates META_COMMAND_FORCE, META_COMMAND_MOVE or META_COMMAND_HOME on the meta
 * leader, and writes the reply. */
void forced_failover_evaluate(struct server *s, const struct meta_command *command,
                              struct meta_change *change, struct reply *reply);
/* Records on the meta leader where the log of the replica on server `from` ends (one row
 * of META_COMMAND_FENCED). A replica sends this report during a forced failover, once it
 * is fenced, which means that it refuses messages from the old leader. */
void forced_failover_record_report(struct server *s, struct server_id from,
                                   const struct meta_command_row *row);
/* Chooses the new leader of one shard in a forced failover, if enough of the shard's
 * replicas have reported where their logs end. Returns true if effects were written to
 * `change`. */
bool forced_failover_choose_leader(struct server *s, struct meta_change *change);
/* Advances forced failovers for the local replicas. Makes each affected replica refuse
 * messages from the old leader (fencing), reports to the meta leader where its log ends,
 * and takes leadership where this server was chosen. */
void forced_failover_on_iteration(struct server *s);
/* Frees the group's forced failover reports. */
void forced_failover_free_reports(struct server *s, struct group_state *gs);

/* ---- setup and teardown ---- */
/* Allocates the controller's state and registers its peer message handlers. */
void controller_init(struct server *s);
void controller_group_free(struct server *s, struct group_state *gs);
void controller_free(struct server *s);
