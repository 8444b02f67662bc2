/* SPDX-License-Identifier: Apache-2.0 */
/* The functions that the host and the simulator use to write the files of rollback/ for a
 * SERVER_ROLLBACK action. rollback.c describes the files. */
#pragma once

#include "base/buf.h"
#include "base/ids.h"

struct server;

/* Reports that the file of a SERVER_ROLLBACK action has been written. After a failure,
 * the caller must retry the write instead of calling this function. */
void rollback_on_file_written(struct server *s, struct group_id group);

/* ---- decoding a SERVER_ROLLBACK action; safe on any thread ---- */
struct rollback_entry {
    struct term term;
    struct log_index index;
    bool is_lost; /* True if the entry is certainly lost. If false, the shard may still have it. */
    struct bytes payload;
};

/* Reads the shard id from `in`, which must be at the start of the bytes of a
 * SERVER_ROLLBACK action. Returns false if the input is too short. */
MUST_USE bool rollback_decode_shard_id(struct cursor *in, uint32_t *shard);
/* Reads the next discarded log entry into `out`. Returns false if no entry is left. */
MUST_USE bool rollback_decode_entry(struct cursor *in, struct rollback_entry *out);
/* Reads the next discarded log entry from `in`, the bytes of a SERVER_ROLLBACK action.
 * Appends one JSON line to `out` for each change in that entry. Returns false if no entry
 * is left. */
MUST_USE bool rollback_format_next_entry(struct cursor *in, uint32_t shard, struct buf *out);
