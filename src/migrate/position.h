/* SPDX-License-Identifier: Apache-2.0 */
/* The replication position that sennit stores for one Redis master (apply/apply.h). */
#pragma once

#include <stdint.h>

enum { REPLICATION_ID_TEXT_MAX = 41, APPLY_SLOT_BITMAP_BYTES = 16384 / 8 };

enum apply_phase {
    APPLY_PHASE_NONE = 0,  /* sennit has no position for this source. */
    APPLY_PHASE_LOADING,   /* A snapshot has been begun, and is incomplete. */
    APPLY_PHASE_FOLLOWING, /* sennit has the source's data as of the stored replication position. */
    /* A replication position is stored, but the keyspaces have been made writable and are no longer
     * mirrors. */
    APPLY_PHASE_PROMOTED,
};

struct import_position {
    enum apply_phase phase;
    char replication_id[REPLICATION_ID_TEXT_MAX];
    /* sennit has all writes up to the replication offset `offset`. The stream has been applied up
     * to `applied_offset`, which is greater while keys are stale (apply/stale_keys.h). */
    uint64_t offset, applied_offset;
    /* Another process has left stale keys, so the stream cannot continue without a snapshot. */
    bool needs_snapshot;
    uint32_t database; /* The source's database that the stream has selected. */
};
