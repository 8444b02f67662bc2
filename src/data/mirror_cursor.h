/* SPDX-License-Identifier: Apache-2.0 */
/* The name and the text of a mirror's cursor, for the server and for `sennit mirror`.
 *
 * Each shard of a mirror stores its cursor as a named position (shard/mirror/mirror.h). The name
 * is "KEYSPACE:{TAG}feed/SHARDS", and is routed to that shard like a key. The name includes
 * the number of shards, and positions move by name in a resharding. A client can therefore
 * store the cursors of future shards before the client reshards the mirror. */
#pragma once

#include "base/bytes.h"

enum { MIRROR_NAME_MAX = 96, MIRROR_CURSOR_MAX = 255, MIRROR_RECORD_NAME_MAX = 200 };

/* The first byte of a keyspace's record (shard/mirror/mirror_record.h). */
enum mirror_record_state {
    RECORD_NONE = 0,
    RECORD_LOADING = 'l',    /* The first snapshot is not complete. */
    RECORD_AT_CUT = 'c',     /* The keys are a whole cut. */
    RECORD_IN_JOURNAL = 'j', /* A committed journal is not completely applied. */
    RECORD_PROMOTED = 'p',
};

/* Writes the name of a keyspace's record to `out`, and returns the name. The record is in the
 * keyspace itself if that has a leader, and otherwise in `default`. */
struct bytes mirror_record_name(char out[MIRROR_RECORD_NAME_MAX], const char *keyspace,
                                bool has_leader);

/* Writes the cursor name of a shard to `out`, and returns the name. The shard is one of
 * `n_shards`, and has the hash slots from `first_slot` to `last_slot`. */
struct bytes mirror_cursor_name(char out[MIRROR_NAME_MAX], struct bytes keyspace, uint32_t n_shards,
                                uint32_t first_slot, uint32_t last_slot);
/* Returns the number of shards in a cursor name, or 0 if `name` is not a cursor name. */
uint32_t mirror_cursor_name_shard_count(struct bytes name);
/* Returns whether the cursor points into an unfinished snapshot, in which case the shard may lack
 * keys. The last word of such a cursor is the feed id "0" or "0-n". */
bool mirror_cursor_is_partial(struct bytes cursor);
