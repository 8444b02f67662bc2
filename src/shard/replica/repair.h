/* SPDX-License-Identifier: Apache-2.0 */
/* A replica's part in checks and repairs: it hashes its data at a given log index, stops
 * serving, and installs a snapshot over data that it already has. The decisions are made
 * in src/controller (integrity.h). After each call that changes the replica, the caller
 * must end an iteration. */
#pragma once

#include "replication/raft/orphans.h"
#include "shard/shard.h"
#include "wire/integrity.h"

/* Returns the condition of the replica's data. INTEGRITY_REBUILDING means that a MODE multi
 * replica is recovering from a corrupt log (multi/replication/site_recovery.h). */
enum integrity_state shard_integrity(const struct shard *s);
/* Returns the description of `state` in a server's report, or NULL for a healthy replica.
 * Other servers recognize these texts, so a change needs a new feature level. */
const char *integrity_problem(enum integrity_state state);
/* A corrupt MODE multi replica is "stranded" if it has writes that no other replica has and
 * that its log no longer contains. A state transfer could send those writes, but the
 * receiver would take each corrupt key for a deleted one. The corrupt records may also be the
 * only copies of acknowledged writes. So only an operator may give up such a replica.
 * A corrupt Raft replica is stranded if no healthy replica can take over with all of its entries.
 *
 * The report of a stranded replica has this text after that of integrity_problem(). */
#define INTEGRITY_STRANDED "; it cannot send some writes that no other replica has"
/* The suffix of the report of a replica that waits for shard_accept_log_loss() (replica/relog.h). */
#define INTEGRITY_AWAITS_ACCEPTANCE "; its log may have lost acknowledged writes"
/* Returns whether the replica is stranded. */
bool shard_is_stranded(const struct shard *s);
/* Records whether this Raft replica is stranded. */
void shard_set_stranded(struct shard *s, bool is_stranded);
/* The report of a replica whose store is healthy, but whose Raft log has lost entries. */
#define INTEGRITY_LOG_CORRUPT                                                                      \
    "log is corrupt; the replica does not vote until its peers have repaired it"
/* Returns the replica's integrity_problem(), with INTEGRITY_STRANDED if that applies. */
const char *shard_integrity_problem(const struct shard *s);
/* While a membership change waits for the replicas that will remain
 * (controller/reconcile/survivors.h), the report of the waiting replica starts with this text. */
#define INTEGRITY_REMOVAL_WAITS "the removal of replicas waits until "
/* Records the worst integrity state among the replicas that will remain after a membership change.
 * INTEGRITY_ABSENT means that they are not verified yet, and INTEGRITY_HEALTHY that no change is
 * waiting. */
void shard_set_survivor_state(struct shard *s, enum integrity_state state);
/* Returns why a membership change waits for the remaining replicas, or NULL. */
const char *shard_survivor_problem(const struct shard *s);
/* Returns how often this MODE multi or MODE paxos replica has refused to transfer its state or a
 * hash slot because of a corrupt record. */
uint64_t shard_count_refused_transfers(const struct shard *s);
/* Saves the result of comparing this replica's digest with those of the other replicas. */
void shard_set_comparison_result(struct shard *s, enum raft_digest_result result);

/* How requests are handled while a replica needs repair. */
enum shard_service {
    /* Requests for corrupt keys wait, because a healthy replica may take over. */
    SERVICE_NORMAL = 0,
    SERVICE_WITHHELD, /* Requests wait, or go to another replica. */
    /* No healthy replica can take over. Requests for corrupt keys fail. */
    SERVICE_LAST_RESORT,
};
/* Sets how this replica handles requests while it needs repair. */
void shard_set_service(struct shard *s, enum shard_service service);
enum shard_service shard_service(const struct shard *s);

/* Marks this MODE paxos replica as stalled if its sweep has finished no hash slot for `limit_ns`.
 * Returns whether the replica is stalled. The mark stays until a sweep completes. */
bool shard_poll_stalled_sweep(struct shard *s, struct instant now, uint64_t limit_ns);

/* Calls raft_restore_lost_entry(). */
MUST_USE bool shard_restore_lost_entry(struct shard *s, struct log_index index, struct term term);
/* Calls raft_take_orphans(). The caller must call shard_drop_orphans() next. */
uint32_t shard_take_orphans(struct shard *s, const struct raft_entry **out);
void shard_drop_orphans(struct shard *s);
/* Calls raft_attach_log() or raft_attach_orphans(). The replica is then halted, but can lead. */
MUST_USE bool shard_attach_log(struct shard *s, const struct raft_anchor *anchor);
void shard_drop_detached_log(struct shard *s);
/* Returns whether the replica's old records must stay in the write-ahead log. That is the case if
 * only they show that the replica exists, or that the replica has lost entries. */
bool shard_must_find_log_unchanged(const struct shard *s);

/* Makes this follower accept a snapshot from `leader` even if its log already has the snapshot's
 * entries. Meanwhile the follower acknowledges entries but applies none, so that it does not get
 * ahead of the snapshot. A `leader` of 0 ends this state. */
void shard_await_snapshot(struct shard *s, struct server_id leader);
/* Returns the log index that the awaited snapshot must include. Returns 0 if no snapshot
 * is awaited, or if one has arrived. */
struct log_index shard_awaited_snapshot_index(const struct shard *s);
/* Sends the follower `to` a snapshot that includes `index`. If the last checkpoint is too old, only
 * requests a new checkpoint; the follower will ask again. */
void shard_send_snapshot(struct shard *s, struct server_id to, struct log_index index,
                         struct instant now);

/* Starts to compute the digest of the data as of log index `index`, and cancels any earlier such
 * computation. An `index` of 0 only cancels. */
void shard_start_digest_at(struct shard *s, struct log_index index);
/* Returns the progress of shard_start_digest_at(). Sets `*hash` with DIGEST_KNOWN. */
enum integrity_progress shard_digest_progress(const struct shard *s, uint64_t *hash);
/* Reports that other replicas have the same digest. The replica then corrects its key count to the
 * number of keys that the digest counted. */
void shard_confirm_digest(struct shard *s);

/* ---- for use within src/shard ---- */
/* Freezes the memtable at the applied index, for the next checkpoint (checkpoint.c). */
void checkpoint_freeze_memtable(struct shard *s);
void repair_on_refused_transfer(struct shard *s);
void repair_free(struct shard *s);
/* Returns the index up to which entries may be applied, given the commit index. */
struct log_index repair_apply_limit(const struct shard *s, struct log_index commit);
/* Returns whether `m` is a piece of the snapshot that this follower needs for its repair. */
bool repair_accepts_snapshot(const struct shard *s, const struct raft_msg *m);
/* Reports that a snapshot has replaced the replica's data. */
void repair_on_snapshot_installed(struct shard *s);
/* Returns whether a leader must not freeze its memtable now. */
bool repair_delays_checkpoint(const struct shard *s);
/* Continues the digest. Call this after applying entries, before any other storage job is
 * started. */
void repair_on_iteration(struct shard *s, struct shard_out *out);
