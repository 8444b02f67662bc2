/* SPDX-License-Identifier: Apache-2.0 */
/* Lets a restore write most strings directly to shard files, because the temporary store of
 * replay.h is several times slower than loading the keys into a cluster.
 *
 * A *plain* effect sets a short string or deletes a string, so it does not depend on earlier
 * effects. A key is *direct* if all its effects are plain, and only the last of them is written.
 * A first pass over the entries finds those keys with two tables of a fixed size:
 *
 *  - `states` has the enum key_state of each hash. Keys with the same hash share a state.
 *  - `last_effects` has the number of the last effect of each key that is KEY_REPEATED. A key that
 *    does not fit goes through the store.
 *
 * The second pass must see the same entries in the same order. */
#pragma once

#include "backup/backup_dir.h"

struct direct_keys {
    struct backup_dir *dir;
    struct key_tables *tables; /* NULL if there is no memory for them. */
    uint64_t seed;
    /* Clear this before the first pass if keys will move between keyspaces. Only keys with a single
     * effect are then direct. */
    bool skips_replaced_effects;
    struct direct_keyspace *keyspaces;
    uint32_t n_keyspaces, n_files, first_shard;
    uint64_t n_entries, n_effects; /* In the current pass. */
    struct buf other_effects;
};

/* Prepares the first pass. The file of keyspace i gets the shard number `first_shard` + i. The
 * other functions accept higher indexes too, whose keys are never direct. */
void direct_keys_init(struct direct_keys *d, struct backup_dir *dir, uint32_t n_keyspaces,
                      uint32_t first_shard);
void direct_keys_free(struct direct_keys *d);

/* Counts the effects of an entry, whose flushes delete the given hash slots. */
void direct_keys_count(struct direct_keys *d, uint32_t keyspace, struct bytes effects,
                       uint32_t first_slot, uint32_t last_slot);
/* Records that the keys so far in these hash slots must be in the store. */
void direct_keys_require_store(struct direct_keys *d, uint32_t keyspace, uint32_t first_slot,
                               uint32_t last_slot);

/* Ends the first pass. */
void direct_keys_rewind(struct direct_keys *d);
/* Writes the direct keys of an entry, and replaces *effects with the other effects, which are valid
 * until the next call. Returns false, with the reason in dir->error, on failure. */
MUST_USE bool direct_keys_write(struct direct_keys *d, uint32_t keyspace, struct bytes *effects);
/* Completes the files, and adds them to the manifest. Fails like direct_keys_write(). */
MUST_USE bool direct_keys_finish(struct direct_keys *d, struct manifest *m);
