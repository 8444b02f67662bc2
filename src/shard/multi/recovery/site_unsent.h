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

enum site_unsent_state {
    UNSENT_NONE = 0,
    UNSENT_SENDING,
    UNSENT_AWAITS_PEER, /* The sending can continue only when another peer is reachable. */
};

struct site_unsent {
    enum site_unsent_state state;
    uint8_t causes; /* The causes of unsent writes that are being handled, or have been. */
    bool is_reading_wal, has_read_failed;
    /* The current pass over the entries. `next` is 0 if no pass has begun. */
    struct log_index next;
    uint32_t next_orphan;
    bool has_skipped; /* The pass has met an entry that no peer could apply. */
    /* The peers that have been reachable, with a known version vector, during the whole pass. */
    uint32_t n_reports;
    bool has_all_reports;
    struct dot awaited; /* The last write of the unacknowledged message; `n` is 0 if none. */
    struct instant resend_at;
};

/* Returns whether the replica may still have unsent writes, and so must not be deleted. */
enum site_unsent_state shard_unsent_state(const struct shard *s);

/* ---- for use within src/shard ---- */
/* Continues the sending. Call this before causal_end_iteration(). */
void site_unsent_on_iteration(struct shard *s, const struct wal *wal, struct shard_out *out);
/* Reports the end of a read from the WAL. Returns whether the read was for the unsent writes. */
bool site_unsent_on_wal_read(struct shard *s, bool has_failed);
