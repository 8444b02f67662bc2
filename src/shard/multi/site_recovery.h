/* SPDX-License-Identifier: Apache-2.0 */
/* Recovery of a MODE multi replica (site) whose write-ahead log is corrupt.
 *
 * The site's checkpoint and the entries before the corrupt record are a valid older state,
 * like that of a restored disk (M1 and M13 in tests/model/README.md). The site continues from
 * that state under a new writer id, and the other sites send it the missing writes.
 * Meanwhile its server forwards requests (controller/repair.c).
 *
 * The intact entries after a corrupt one cannot be applied, because they may depend on it.
 * They are "orphans". An orphan that no other site has is a lost write, and is saved in
 * rollback/. After a checkpoint a restart no longer finds the orphans, so they are saved
 * first. A site with a gap in its log and without peers does not continue. */
#pragma once

#include "shard/shard.h"

/* Returns whether a MODE multi replica is fetching the writes that its log has lost. */
bool shard_is_recovering(const struct shard *s);
/* Ends the recovery. Sets `*out` to the orphans that no other replica is known to have, and
 * returns their number. They stay valid until the replica's next iteration. */
uint32_t shard_end_recovery(struct shard *s, const struct raft_entry **out);

/* ---- for use within src/shard ---- */
/* Reports at startup that the log may have lost entries. */
void site_recovery_begin(struct shard *s);
/* Keeps a copy of `entry`, which follows a gap in the log. */
void site_recovery_add_orphan(struct shard *s, const struct raft_entry *entry);
/* Lets the site continue if it has peers. Call this after the list of sites has changed. */
void site_recovery_on_members_changed(struct shard *s);
/* Returns whether the replica holds orphans: intact log entries that follow a corrupt one. */
bool site_has_orphans(const struct shard *s);
/* Returns whether a checkpoint should wait for the peers to report which orphans they have.
 * The wait is limited. */
bool site_recovery_delays_checkpoint(const struct shard *s);
/* Reports the intact entries after a gap in the log (orphans) in `out` if out->job may write a
 * checkpoint, so that they are saved first. */
void site_recovery_before_job(struct shard *s, struct shard_out *out);
/* Reports the lost writes in `out` as soon as they are known, and ends the recovery once the
 * site has caught up. */
void site_recovery_on_iteration(struct shard *s, struct shard_out *out);
void site_recovery_free(struct shard *s);
