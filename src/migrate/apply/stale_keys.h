/* SPDX-License-Identifier: Apache-2.0 */
/* Copies keys from the source if executing a command again could give them another value.
 *
 * Redis replicates some commands as they are, although their result depends on the memory layout or
 * the C library of Redis. An example is GEOSEARCHSTORE with ANY. The import does not execute such a
 * command, and the keys that the command writes become "stale":
 *
 *   1. The translation sets `needs_copy`, or sennit refuses the command with ERROR_AMBIGUOUS.
 *   2. A later command that uses a stale key is skipped too, and the keys that it writes become
 *      stale. All other commands are applied as usual.
 *   3. When the import is idle, it reads the value of each stale key from the source, together with
 *      the source's replication offset at that moment.
 *   4. When the import has applied the stream up to exactly that offset, it stores the value. The
 *      key is then no longer stale.
 *
 * While keys are stale, the stored position (apply_state.h) has the offset before the oldest of
 * them became stale. The lag therefore includes stale keys, and a switch waits for them. Only this
 * process knows the names of the keys, so another process must begin with a new snapshot. */
#pragma once

#include "base/hmap.h"
#include "migrate/source/source.h"

struct queued_command;

struct stale_key {
    struct stale_key *next;      /* The key that became stale after this one. */
    struct stale_key *same_hash; /* Another key with the same hash. */
    uint32_t database;           /* The database in the source. */
    uint64_t since_offset;       /* The key had its correct value at this offset or later. */
    /* The source's value at `copy_offset`, which is 0 until the value has been read. `payload` is
     * the reply to DUMP, and is empty if the key does not exist. */
    uint64_t copy_offset;
    int64_t expires_at_ms;
    struct buf payload;
    size_t name_len;
    uint8_t name[]; /* The name in the source, without the prefix of --db. */
};

struct stale_keys {
    struct stale_key *oldest, *newest; /* The keys whose values have been read come first. */
    struct hmap by_hash;
    uint64_t bytes; /* The memory of the keys, without their payloads. */
    uint64_t token; /* Identifies this process in the stored position. */
    struct import_source source;
    bool has_pexpiretime;  /* The source is Redis 7.0 or later. */
    bool has_logged_wait;  /* The last attempt to read has failed, and that has been logged. */
    uint64_t next_read_ms; /* The source is not read before this time. */
};

static inline struct bytes stale_key_name(const struct stale_key *key)
{
    return (struct bytes){key->name, key->name_len};
}

/* ---- stale_keys.c ---- */

/* Initializes a->stale. */
void stale_keys_open(struct applier *a);
/* Forgets all stale keys, and closes the connection to the source. */
void stale_keys_clear(struct applier *a);
/* Discards the values that have been read, because the stream may continue differently. */
void stale_keys_discard_copies(struct applier *a);
/* Returns whether a queued command must be skipped (steps 1 and 2), and then makes the keys that it
 * writes stale. `translation` has the command's translation. */
bool stale_keys_skip_command(struct applier *a, const struct queued_command *q,
                             struct bytes translation);
/* Accounts for a SWAPDB, which moves stale keys into the other database. */
void stale_keys_swap_databases(struct applier *a, uint32_t first, uint32_t second);
/* Returns NULL, or the reason why the import cannot accept the command `c` with these stale keys. */
const char *stale_keys_check_command(const struct applier *a, const struct command *c);
/* Stores the values that belong to the committed position (step 4). */
MUST_USE enum apply_result stale_keys_store_copies(struct applier *a);

/* ---- stale_read.c ---- */

/* Reads the values of the oldest stale keys from the source (step 3), unless that must wait. A
 * temporary failure is no error. */
MUST_USE enum apply_result stale_keys_read_copies(struct applier *a);
