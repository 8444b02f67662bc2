/* SPDX-License-Identifier: Apache-2.0 */
/* Recovery of a MODE multi replica (site) whose write-ahead log is corrupt.
 *
 * The site's checkpoint and the entries before the corrupt record are a valid older state,
 * like that of a restored disk (M1 and M13 in tests/model/README.md). The site continues from
 * that state under a new writer id, and the other sites send it the missing writes.
 * Meanwhile its server forwards requests (controller/reconcile/repair.c).
 *
 * The intact entries after a corrupt one cannot be applied, because they may depend on it.
 * They are "orphans". The site first sends them to the other sites (site_unsent.h), and later
 * receives them back. An orphan that no site can apply is saved in rollback/. A restart finds
 * no orphans after a checkpoint of newer entries, so that checkpoint waits for both steps.
 * A site without peers applies its orphans itself (shard/replica/relog.h). */
#pragma once

#include "shard/shard.h"

/* Returns whether a MODE multi replica is fetching the writes that its log has lost. */
bool shard_is_recovering(const struct shard *s);
/* Ends the recovery. Sets `*out` to the orphans that no other replica is known to have, and
 * returns their number. They stay valid until the replica's next iteration. */
uint32_t shard_end_recovery(struct shard *s, const struct raft_entry **out);

/* ---- for use within src/shard ---- */
/* Requires a new writer id under DURABILITY memory, because a power failure may have cut the log.
 * Call this before the first local write. */
void site_recovery_before_start(struct shard *s);
/* Reports at startup that the log may have lost entries. */
void site_recovery_begin(struct shard *s);
/* Returns whether site_recovery_begin() was called for a MODE multi replica. */
bool site_recovery_has_begun(const struct shard *s);
/* Keeps a copy of `entry`, which follows a gap in the log. */
void site_recovery_add_orphan(struct shard *s, const struct raft_entry *entry);
/* Keeps the entries that the restored `entry` is about to replace. An earlier start continued
 * without them, because a record was unreadable then. */
void site_recovery_keep_replaced(struct shard *s, const struct raft_entry *entry);
/* Lets the site continue if it has peers. Call this after the list of sites has changed. */
void site_recovery_on_members_changed(struct shard *s);
/* Returns whether the replica holds orphans: intact log entries that follow a corrupt one. */
bool site_has_orphans(const struct shard *s);
/* Sets `*out` to the `i`th orphan, counting from 0. Returns false if there is none. */
bool site_recovery_get_orphan(const struct shard *s, uint32_t i, struct raft_entry *out);
/* Returns whether a checkpoint must wait, because a restart would no longer find the orphans. */
bool site_recovery_delays_checkpoint(const struct shard *s);
/* Returns whether requests must wait, because the orphans are being logged again, or because the
 * memtable is full and no checkpoint can start. */
bool site_recovery_delays_requests(const struct shard *s);
/* Reports the lost writes in `out` as soon as they are known, and ends the recovery once the
 * site has caught up. */
void site_recovery_on_iteration(struct shard *s, struct shard_out *out);
void site_recovery_free(struct shard *s);
