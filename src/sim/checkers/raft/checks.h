/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the replication invariants by inspecting the servers after each event loop
 * iteration and in the quiet period after the faults. An epoch is a range of terms.
 * FAILOVER FORCE and `sennit recover` begin a new epoch.
 *
 *   K1   A group has at most one leader per term.
 *   K2   A committed entry is the same on every replica and never changes. A new
 *        epoch keeps only the committed entries that its first leader had.
 *   K3   A new leader has every entry that earlier terms of its epoch committed,
 *        and the older committed entries that the epoch's first leader had.
 *   K4   A replica's commit index never decreases within an incarnation, and only
 *        committed entries are applied.
 *   K5   Replicas that have applied the same index hold the same state.
 *   K6   In the quiet period, every group has a leader, every member has caught up,
 *        every server has joined, no log needs repair, and no membership change
 *        is unfinished. The members of a MODE paxos shard have equal ballots.
 *   K7   An idle replica has a leader.
 *   K8   Every server supports the cluster's feature level. In the quiet period,
 *        the level is the highest one that all servers support.
 *   K9   A replica that would serve reads under MAXLAG has applied every entry
 *        that was committed at least MAXLAG ago, plus an election timeout for a learner
 *        or with more than three voters.
 *   K10  A responsive follower is not sent a snapshot if it lacks fewer bytes than
 *        the log is configured to keep, unless the leader freed those bytes
 *        because its disk or log was full, or cannot read them.
 *   K11  A machine keeps its server id, and no other machine has that id.
 *   K12  A replica accepts entries of older epochs only if the first leader of its
 *        own epoch had them.
 *   K13  When an epoch's first leader is ready, no leader of an older epoch has a
 *        lease. The exception is an old leader with enough replicas that did not
 *        know of the next epoch.
 *   K14  A replica that serves READ any has applied every command that was applied
 *        and durable in an earlier incarnation, unless a new epoch or a power cut
 *        removed that command.
 *   K15  Uncommitted data that a follower shows to readers matches its log.
 *   K16  At startup, a server reads no stale record from a reused WAL file
 *        (recycled_wal.h).
 *   K17  Unless a stored record was damaged, no checkpoint has to correct the key
 *        count or the TTL totals (store/recount.h).
 *   K18  A leader promotes only learners that have acknowledged an entry of its epoch.
 *   K19  An entry that rollback/ lists as discarded is never committed (rollback_check.h).
 *   K20  A replica whose log was repaired needs no repair after a restart, unless the
 *        log was corrupted again or truncated.
 *   K21  A replica knows a voter after it has installed a snapshot. */
#pragma once

#include "sim/world/world.h"

struct store;

/* The last times of the events that explain a lost write or a lost log entry, or 0. */
struct loss_times {
    /* A data shard got a new leader, or a replaced leader was still leading. No write that was sent
     * later can be lost in a failover. */
    uint64_t leader_change_ns;
    uint64_t epoch_change_ns;    /* The same, for leaders of different epochs. */
    uint64_t unsaved_discard_ns; /* A server could not save discarded writes in rollback/. */
};

struct checks *checks_new(struct world *w);
/* Checks the replication invariants on the machine's replicas, such as one leader per
 * term and unchanging committed entries (K1 to K4 and K7 to K21 at the top of this file).
 * Call this after each event loop iteration of the machine. */
void checks_after_iteration(struct world *w, uint32_t machine);
/* Forgets the machine's server id and replicas, because the disk was replaced. */
void checks_on_disk_wiped(struct world *w, uint32_t machine);
/* Records that `sennit recover` will run on the machine. Every Raft group without a replica on that
 * machine is then lost. */
void checks_on_recovery_start(struct world *w, uint32_t machine);
/* Resets the checker's per-process state for the machine, because a new server process
 * starts there. */
void checks_on_process_start(struct world *w, uint32_t machine);
/* Resets the checker's per-process state for the machine, because the server process
 * there has ended. */
void checks_on_process_end(struct world *w, uint32_t machine);
/* Inspects one line that a server has logged, and updates the coverage counters (marks,
 * see report.h) for events that are visible only in log lines. */
void checks_on_log_line(struct world *w, uint32_t machine, const char *text);

/* Returns whether the cluster has converged: every group has a leader and every member
 * has caught up (invariant K6 in the file header). If not, writes the reason to `why`,
 * which may be NULL. */
bool checks_has_converged(struct world *w, struct buf *why);
/* Returns whether every data shard has a leader, and no data shard has this machine as a
 * member. */
bool checks_is_machine_drained(struct world *w, uint32_t machine);
/* Returns whether every Raft group has a leader. */
bool checks_all_groups_have_leaders(struct world *w);
/* Returns the newest epoch in which the group has had a leader. FAILOVER FORCE and
 * `sennit recover` each begin a new epoch. */
uint32_t checks_newest_epoch(const struct world *w, struct group_id group);
const struct loss_times *checks_loss_times(const struct world *w);
/* Checks that replicas with the same applied index hold the same state (invariant K5 in
 * the file header), by comparing hashes of their stores. */
void checks_compare_store_digests(struct world *w);
/* Returns a hash of the store's keys and system items, and sets *keys to the number of keys. */
uint64_t checks_store_digest(struct world *w, struct store *store, uint64_t *keys);
/* Appends to `out` a status line for each server and each replica, for use in a failure
 * message. */
void checks_describe_cluster(struct world *w, struct buf *out);
