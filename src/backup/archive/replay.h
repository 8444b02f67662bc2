/* SPDX-License-Identifier: Apache-2.0 */
/* Rebuilds keyspaces from raw effects in a temporary storage engine, and exports them as the
 * shard files of an ordinary backup.
 *
 * Each keyspace gets one store, whatever its shards were. The effects of different shards
 * concern different keys, and a successor's entries follow those of its sources.
 *
 * Checksums do not prove that the effects came from a server, and the store trusts effects. So
 * each effect is validated as in a mirror (data/mirror_effects.h).
 *
 * On failure, functions print the error and return false. */
#pragma once

#include "backup/backup_dir.h"
#include "base/prng.h"
#include "host/engine/kv_rocksdb.h"

struct archive_replay {
    struct mem *mem;
    struct backup_dir *dir;
    struct kv_rocksdb *engine;
    struct store **stores;
    uint32_t n_stores;
    uint64_t index;           /* The number of entries applied so far. */
    uint64_t unchecked_bytes; /* Applied since the memory use was last measured. */
    uint64_t n_conflicts;     /* See struct mirror_effects. */
    struct prng prng;
};

/* Creates an empty store for each of the `n` shard ids. The engine's files are in `dir`.
 * Call replay_close() in either case. */
MUST_USE bool replay_open(struct archive_replay *r, struct backup_dir *dir,
                          const struct manifest_shard *shards, uint32_t n);
/* Frees the stores and the engine's disk space. */
void replay_close(struct archive_replay *r);

enum replay_result {
    REPLAY_APPLIED = 1,
    REPLAY_INVALID, /* No command produces these effects. No error has been printed. */
    REPLAY_FAILED,
};
/* Applies the effects of one entry to store i. A flush deletes the given hash slots. After any
 * result other than REPLAY_APPLIED, only replay_close() may be called. */
MUST_USE enum replay_result replay_apply_effects(struct archive_replay *r, uint32_t i,
                                                 struct bytes effects, uint64_t slot_first,
                                                 uint64_t slot_last);
/* Writes the file of each store's shard, and completes the descriptions in `shards`. */
MUST_USE bool replay_write_shard_files(struct archive_replay *r, struct manifest_shard *shards);
