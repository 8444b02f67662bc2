/* SPDX-License-Identifier: Apache-2.0 */
/* Loads the keys of a backup into a running cluster with ordinary commands. Strings use
 * SET. Sibling values (concurrent writes that a MODE multi keyspace kept) use VSET.
 * Collections use RESTORE; a large collection is sent in parts, which the server compares
 * with any existing data.
 *
 * Without `overwrite`, each key is set with NX, and an existing key is compared with the
 * backup. Loading is therefore idempotent: a command with an unknown result can be
 * resent, an interrupted restore can be repeated, and no existing key is overwritten. A
 * STRICT keyspace refuses NX because it cannot guarantee the condition, so there each key
 * is looked up first.
 *
 * Small values are sent in pipelined batches. A large value is streamed from its file
 * piece by piece, which limits memory use.
 *
 * Functions print an error and return false after LOAD_TRY_MS without progress, or
 * immediately after a permanent error. */
#pragma once

#include "cli/backup/backup_dir.h"
#include "cli/link.h"
#include "cli/progress.h"

enum { LOAD_TRY_MS = 60000, LOAD_KEY_SHOWN = 80, LOAD_KEY_TEXT = LOAD_KEY_SHOWN * 4 + 4 };

/* Key counts for the restore of one keyspace. */
struct load_tally {
    uint64_t set;
    uint64_t there;   /* Keys that already existed and match the backup. */
    uint64_t expired; /* Keys skipped because they have expired. */
    /* Existing keys with a different value or TTL, which were left unchanged. */
    uint64_t conflicts;
    /* Number of keys without a TTL among those that were written (`set`) or already
     * matched the backup (`there`). */
    uint64_t plain;
};

struct load_batch;
struct load {
    struct link *link;
    struct mem *mem;
    struct backup_dir *dir;
    struct progress *progress;
    bool overwrite;
    struct load_tally *tally; /* Counts for the keyspace being loaded. */
    bool strict;              /* The keyspace being loaded has STRICT yes. */
    /* The server's wall clock minus this machine's monotonic clock, used to decide
     * whether a key has expired by the server's time. */
    int64_t clock_offset_ms;
    /* Time at which the restore last made progress. The restore gives up LOAD_TRY_MS
     * after this time. */
    uint64_t moved_ms;
    /* Number of existing keys found so far that differ from the backup. Only the first
     * few are printed by name. */
    uint32_t named;
    /* A large collection is stored in the backup as several parts. This field says which
     * part the next key record of the file holds, and is all zero if that record holds a
     * whole key. */
    struct backup_key_part part;
    /* While a large collection is restored in several parts, points to the counter in
     * `tally` under which the collection was counted. NULL if the collection's remaining
     * parts are to be skipped. */
    uint64_t *counted;
    /* The warning has been printed that only one of a key's concurrent values (siblings)
     * is restored. */
    bool told_latest;
    struct load_batch *batch;
};

/* Prepares `l` for restoring keys: reads the server's clock, and allocates the buffers
 * for a batch of keys. The caller must first set `link`, `mem`, `dir`, `progress` and
 * `overwrite`. Returns false on failure. */
MUST_USE bool load_begin(struct load *l);
/* Frees the buffers that load_begin() allocated. */
void load_end(struct load *l);
/* Loads all keys in the file of `shard`, and counts them in l->tally. Returns false on
 * failure. */
MUST_USE bool load_shard(struct load *l, const struct manifest_shard *shard);

/* Formats a key for display and returns `text`. Escapes unprintable bytes and truncates
 * the key after LOAD_KEY_SHOWN bytes. */
const char *load_key_text(struct bytes key, char text[LOAD_KEY_TEXT]);
