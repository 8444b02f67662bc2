/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the writes that a corrupt MODE multi replica (site) still has in its log, but that its
 * replication core cannot send. The core knows only applied entries, so these "unsent writes" are:
 *
 *  - the entries that a halted site has not applied, which is its whole log after a lost store;
 *  - the intact entries after a corrupt one (orphans, site_recovery.h);
 *  - the entries of a stranded site (repair.h) that the core counts as compacted.
 *
 * The site reads these entries in log order, and sends those that no member has in ordinary
 * ENTRIES messages. Each message waits for one member's acknowledgement of the previous message.
 * Nothing is saved, so a restart begins again.
 *
 * Meanwhile the core is suspended (causal_suspend()). The peers therefore keep the tombstones that
 * these writes may need, and no drain completes. The site is not deleted, and writes no checkpoint
 * that would hide its orphans from a restart.
 *
 * An entry cannot be applied if it depends on a write that is unreadable here and that no peer has.
 * The site gives up such an entry only after every peer has reported its version vector. */
#pragma once

#include "shard/shard.h"

/* Returns whether the replica may still have unsent writes, and so must not be deleted. */
enum site_unsent_state shard_unsent_state(const struct shard *s);

/* ---- for use within src/shard ---- */
/* Continues the sending. Call this before causal_end_iteration(). */
void site_unsent_on_iteration(struct shard *s, const struct wal *wal, struct shard_out *out);
/* Reports the end of a read from the WAL. Returns whether the read was for the unsent writes. */
bool site_unsent_on_wal_read(struct shard *s, bool has_failed);
