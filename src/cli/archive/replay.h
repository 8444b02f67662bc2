/* SPDX-License-Identifier: Apache-2.0 */
/* Rebuilds keyspaces from raw effects in a temporary storage engine, and exports them as the
 * shard files of an ordinary backup.
 *
 * Each keyspace gets one store, whatever its shards were. The effects of different shards
 * concern different keys, and a successor's entries follow those of its sources.
 *
 * On failure, functions print the error and return false. */
#pragma once

#include "cli/backup/backup_dir.h"
#include "host/disk/kv_lmdb.h"

struct replay {
    struct mem *mem;
    struct backup_dir *dir;
    struct kv_lmdb *engine;
    struct store **stores;
    uint32_t n_stores;
    uint64_t index;           /* The number of entries applied so far. */
    uint64_t unchecked_bytes; /* Applied since the memory use was last measured. */
};

/* Creates an empty store for each of the `n` shard ids. The engine's file is in `dir`, but has
 * no name. Call replay_close() in either case. */
MUST_USE bool replay_open(struct replay *r, struct backup_dir *dir,
                          const struct manifest_shard *shards, uint32_t n);
/* Frees the stores and the engine's disk space. */
void replay_close(struct replay *r);
/* Applies the effects of one entry to store i. A flush deletes the given hash slots. */
MUST_USE bool replay_apply(struct replay *r, uint32_t i, struct bytes effects,
                           uint64_t slot_first, uint64_t slot_last);
/* Writes the file of each store's shard, and completes the descriptions in `shards`. */
MUST_USE bool replay_export(struct replay *r, struct manifest_shard *shards);
