/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the shard files of a backup and passes their keys to the loader
 * (cli/load/load.h). */
#pragma once

#include "cli/backup/backup_dir.h"
#include "cli/load/load.h"

struct backup_load {
    struct load load;
    struct backup_dir *dir;
    bool strict; /* The keyspace being loaded has STRICT yes. */
    /* The warning has been printed that only one of a key's concurrent values (siblings)
     * is restored. */
    bool told_latest;
    struct shard_reader source; /* The file of the shard being loaded. */
};

/* Loads all keys in the file of `shard`, and counts them in b->load.tally. Prints an error
 * and returns false on failure. */
MUST_USE bool load_shard(struct backup_load *b, const struct manifest_shard *shard);
/* Reads the next record, which must be of this kind. Prints an error and returns false on
 * failure. */
MUST_USE bool load_next_record(struct backup_load *b, enum backup_kind kind,
                               struct backup_record *out);
/* Loads the next `n` records, which are the siblings of one key (siblings.c). */
MUST_USE bool load_siblings(struct backup_load *b, uint64_t n);
