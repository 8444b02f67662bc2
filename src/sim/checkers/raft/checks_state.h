/* SPDX-License-Identifier: Apache-2.0 */
/* The state and the functions that the files which implement checks.h share. */
#pragma once

#include "replication/raft/raft.h"
#include "sim/checkers/raft/checks.h"

enum {
    GROUPS_MAX = 256,
    EPOCHS_MAX = 16,
    RECENT_COMMITS_MAX = 128,
};

struct committed_entry {
    struct term term;
    /* The term in which the entry was committed: the current term of the first replica
     * whose commit index included the entry. This can be later than `term`, in which the
     * entry was created. */
    struct term commit_term;
    /* Hash of the log entry's kind and payload, or 0 if the checker never saw the entry's
     * content. */
    uint64_t hash;
    uint64_t bytes;
    uint32_t first_machine; /* The first machine whose commit index included this entry. */
};

struct commit_time {
    uint64_t at_ns, index;
};

struct log_end {
    struct term term;
    struct log_index index;
};

/* The checker's record of the committed Raft log in one epoch. An epoch is a range of
 * terms, and FAILOVER FORCE or `sennit recover` begins a new epoch. The record starts
 * with those committed entries of earlier epochs that this epoch's first leader had. The
 * new epoch is allowed to discard the committed entries which that leader lacked. */
struct epoch_log {
    uint32_t epoch;
    /* An entry that a leader of this epoch created has been committed. */
    bool has_own_commit;
    bool had_ready_leader; /* The epoch has had a leader that was ready to serve requests. */
    /* This epoch's leader may legitimately keep committing after FAILOVER FORCE has begun a newer
     * epoch, because a quorum of the leader's voters had not learned of the newer epoch. */
    bool may_keep_leading;
    /* The last log entry that this epoch's first leader inherited from older epochs. */
    struct log_end inherited_end;
    struct committed_entry *entries; /* entries[i] is the entry at log index i + 1. */
    uint64_t n, cap;
};

struct group_check {
    struct group_id group;
    /* The group did not survive `sennit recover`. The new cluster may reuse its id. */
    bool is_lost;
    struct hmap leaders; /* Maps each term to the leader's machine index + 1. */
    struct term newest_leader_term;
    struct epoch_log epochs[EPOCHS_MAX]; /* The epochs that had a leader, oldest first. */
    uint32_t n_epochs;
    /* A ring buffer of the times at which the commit index recently advanced. Only tests
     * of the MAXLAG option use this buffer. */
    struct commit_time recent_commits[RECENT_COMMITS_MAX];
    uint64_t n_recent_commits;
    struct feed_log *feed_log; /* NULL unless the run has a reader of the change feed. */
};

struct replica_check {
    bool was_inspected; /* The checker has inspected this replica since the server last started. */
    struct log_index commit, base, checked;
    /* If the replica is a leader, each follower's Raft match index, by machine. The index
     * is 0 if the follower is unresponsive, or cannot catch up from the leader's log. */
    struct log_index follower_match[PLAN_MACHINES_MAX];
    /* The WAL may have lost the entries up to this index, to a full disk or to an
     * unreadable sector. */
    struct log_index maybe_lost_index;
    uint32_t n_wal_read_errors;   /* The machine's WAL read errors at the previous check. */
    uint32_t epoch;               /* The replica's epoch at the previous check. */
    struct log_end last;          /* The end of the replica's log at the previous check. */
    struct term last_leader_term; /* The newest term in which the replica was leader. */
    struct term last_commit_term; /* The newest term in which the replica committed as leader. */
    bool is_joint;
    struct log_index config_index;
    /* Log index of a checkpoint that is only partly written, or 0 if there is none. */
    struct log_index partial_checkpoint;
    /* The replica was awaiting repair at the previous check. Kept across server
     * restarts. */
    bool needs_repair;
    /* The run's number of flipped bits when this process started. */
    uint64_t corruptions_at_start;
    /* The same number, once the replica is durably intact. Kept across server restarts. */
    uint64_t corruptions_repaired;
    /* Log index of the newest command that the replica had both applied and synced to
     * disk. The checker keeps this index across server restarts, to check that reads
     * after a restart still include that command (invariant K14 in checks.h). */
    struct log_index durable_applied;
    bool is_idle;
    /* When the replica stopped being idle. Reset to 0 when the replica starts an election
     * or becomes idle again. */
    uint64_t woke_ns;
    /* Since when the replica has been idle although its leader is dead or deposed, or
     * 0. */
    uint64_t leaderless_since_ns;
};

struct checks {
    /* The set of groups that were seen in MODE multi or MODE paxos. A removed replica of such a
     * group can look like a Raft replica after a restart, but the Raft invariants do not apply
     * to it. */
    struct hmap leaderless_groups;
    struct group_check groups[GROUPS_MAX];
    uint32_t n_groups;
    struct replica_check replicas[PLAN_MACHINES_MAX][GROUPS_MAX];
    /* The server id of each machine, or 0 before the server has joined. */
    struct server_id server_ids[PLAN_MACHINES_MAX];
    uint64_t n_iterations[PLAN_MACHINES_MAX];
    struct buf discarded; /* The entries that rollback/ lists as discarded, for rollback_check.h. */
    struct loss_times loss_times;
    struct hmap deleted_entries; /* By group, for full_disk.h. */
    uint32_t feature_level;      /* The highest cluster feature level that any server has seen. */
    /* Each server's versions of the metadata and of the MODE paxos member list, at the
     * previous check of the rule M2 (paxos_members.h). */
    struct paxos_versions {
        uint64_t metadata, members;
    } paxos_versions[PLAN_MACHINES_MAX];
};

/* ---- checks.c ---- */
/* Returns the running machine whose server has this id, or NULL. */
const struct machine *checks_machine_by_server_id(const struct world *w, struct server_id id);

/* ---- committed_log.c ---- */
/* Returns the recorded log of the group's newest epoch, which may be empty. */
const struct epoch_log *committed_log_newest(const struct group_check *g);
/* Returns the recorded log with which to compare the replica's entry at `index`. */
struct epoch_log *committed_log_for_entry(struct group_check *g, const struct replica_check *r,
                                          const struct raft *raft, const struct raft_info *info,
                                          uint64_t index);
/* Records a committed entry, or compares it with the recorded entry (K2). */
void committed_log_check_entry(struct world *w, uint32_t machine, const struct group_check *g,
                               struct epoch_log *h, const struct raft *raft,
                               struct term commit_term, uint64_t index);
/* Checks that the leader is the only one of its term and has all committed entries (K1
 * and K3). */
void committed_log_check_leader(struct world *w, uint32_t machine, struct group_check *g,
                                struct replica_check *r, const struct raft *raft,
                                const struct raft_info *info);
/* Checks that the replica accepts no stale entry of an older epoch (K12). */
void committed_log_check_stale_epoch(struct world *w, uint32_t machine, struct group_check *g,
                                     const struct replica_check *r, const struct raft_info *info);
/* Checks that no leader of an older epoch has a lease (K13). */
void committed_log_check_leases(struct world *w, uint32_t machine, struct group_check *g,
                                const struct raft_info *info);

/* ---- coverage.c ---- */
/* Counts the snapshots, membership changes, repairs and idle periods of a replica. */
void coverage_count_replica_events(struct world *w, uint32_t machine, const struct group_check *g,
                                   struct replica_check *r, const struct raft_info *info);
/* Triggers the faults that wait until a leader starts a leadership transfer, enters joint consensus
 * or first commits. */
void coverage_trigger_leader_faults(struct world *w, uint32_t machine, struct replica_check *r,
                                    const struct raft_info *info);
/* Triggers the faults that wait for a partly written checkpoint. */
void coverage_trigger_checkpoint_faults(struct world *w, uint32_t machine, struct replica_check *r,
                                        struct shard *s);
/* Triggers the faults that wait until a replica learns of a new epoch. */
void coverage_trigger_epoch_faults(struct world *w, struct group_id group,
                                   const struct replica_check *r, const struct raft_info *info);

/* ---- replica_rules.c ---- */
/* Checks that an idle replica has a leader (K7). */
void replica_check_idle_has_leader(struct world *w, uint32_t machine, struct group_id group,
                                   struct replica_check *r, const struct raft_info *info);
/* Records when the group's commit index has advanced, for rule K9. */
void replica_record_commit_time(const struct world *w, struct group_check *g);
/* Checks that a replica that serves reads is within MAXLAG (K9). */
void replica_check_lag(struct world *w, uint32_t machine, const struct group_check *g,
                       const struct shard *s);
/* Checks that a leader sends no unnecessary snapshot (K10). */
void replica_check_snapshots(struct world *w, uint32_t machine, const struct group_check *g,
                             struct replica_check *r, const struct raft *raft,
                             const struct raft_info *info);
/* Checks the new voters of a membership change that a leader has just begun (K18). */
void replica_check_promotions(struct world *w, uint32_t machine, struct group_id group,
                              const struct replica_check *r, const struct raft *raft,
                              const struct raft_info *info);
/* Checks that reads do not go back in time after a restart (K14). */
void replica_check_reads_after_restart(struct world *w, uint32_t machine, struct replica_check *r,
                                       const struct shard *s, const struct raft_info *info);
/* Fails the run if a restart has undone the repair of the replica's log (K20). */
void replica_check_repair_lasts(struct world *w, uint32_t machine, struct replica_check *r,
                                const struct shard *s);
/* Checks that the uncommitted data that readers see matches the log (K15). */
void replica_check_uncommitted_reads(struct world *w, uint32_t machine, struct shard *s);
