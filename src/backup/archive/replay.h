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

#include "backup/archive/encrypted_engine.h"
#include "backup/backup_dir.h"
#include "base/prng.h"
#include "host/engine/kv_rocksdb.h"

struct archive_replay {
    struct mem *mem;
    struct backup_dir *dir;
    struct kv_rocksdb *engine;
    struct encrypted_engine *encrypted; /* NULL, or the stores' view of `engine`. */
    struct kv kv;
    struct store **stores;
    uint32_t n_stores;
    uint64_t index;            /* The number of entries applied so far. */
    uint64_t checkpoint_index; /* The value of `index` when the stores were last written. */
    uint64_t unchecked_bytes;  /* Applied since the memory use was last measured. */
    bool has_warned;           /* Of an entry that did not match the earlier data. */
    bool has_invalid_entry;    /* The reason for a failure, unless `io_error` has one. */
    char io_error[512];
    bool has_skipped_locks, has_skipped_request_ids;
    uint32_t first_shard; /* The shard number of the first store. */
    struct prng prng;
};

#define REPLAY_NO_STORE UINT32_MAX

/* Creates `n` empty stores with consecutive shard numbers. The engine's files are in `dir`. Call
 * replay_close() in either case. */
MUST_USE bool replay_open(struct archive_replay *r, struct backup_dir *dir, uint32_t first_shard,
                          uint32_t n, bool encrypts);
/* Frees the stores and the engine's disk space. After a failure, no other call is allowed. */
void replay_close(struct archive_replay *r);

/* Records why the temporary files cannot be written, and returns false. The owner of `r` prints
 * that reason, because the remedy depends on the tool. */
bool replay_report_error(struct archive_replay *r, const char *error);

struct replay_entry {
    struct bytes effects;
    uint64_t slot_first, slot_last; /* The hash slots that a flush deletes. */
    struct bytes keyspace;          /* For messages. */
    int64_t time_ms;                /* For messages. Is 0 in a snapshot. */
    /* The effects set the state of their keys, so a mismatch with the earlier data is normal. */
    bool is_state;
};

/* Applies an entry to store i, without its locks and request ids. */
MUST_USE bool replay_apply_entry(struct archive_replay *r, uint32_t i,
                                 const struct replay_entry *e);

struct key_selection {
    uint64_t slot_first, slot_last;
    struct bytes prefix;       /* The keyspace in the keys' names, or empty for all keys. */
    const bool *skipped_slots; /* NULL, or a flag for each of the SLOTS. */
};

/* Moves keys to another store, or deletes them if `to` is REPLAY_NO_STORE. */
MUST_USE bool replay_move_keys(struct archive_replay *r, uint32_t from, uint32_t to,
                               const struct key_selection *keys);
/* Passes the keys of store i to on_effects(), as a snapshot of the feed has them, in chunks. Stops
 * and fails if on_effects() returns false. */
MUST_USE bool replay_read_effects(struct archive_replay *r, uint32_t i,
                                  bool (*on_effects)(void *context, struct bytes effects),
                                  void *context);
/* Writes the shard file of store i, and completes the description in *shard. */
MUST_USE bool replay_write_shard_file(struct archive_replay *r, uint32_t i,
                                      struct manifest_shard *shard);
