/* SPDX-License-Identifier: Apache-2.0 */
/* Rebuilds the state at one point in time from a generation of format 1. The segments are read
 * twice: format1_plan_restore() verifies them and decides which entries count
 * (data/archive/cut.h), and format1_replay() applies those entries.
 *
 * On failure, functions print the error and return false. */
#pragma once

#include "backup/archive/format1/generation.h"
#include "backup/archive/replay.h"

struct format1_extraction {
    int64_t time_ms; /* The point in time. */
    /* The time of the base backup, which holds the data that has no change feed. */
    int64_t base_time_ms;
    /* The manifest's keyspaces from this index on come from the base backup. */
    uint32_t first_base_keyspace;

    /* The remaining fields are private. */
    struct archive_generation generation;
    /* The number of records up to and including the horizon record (data/archive/horizon.h). */
    uint64_t n_records;
    struct restore_cut cut;
    struct buf
        added_at_records; /* catalog_keyspace.added_at_record of each keyspace with a feed. */
};

/* Plans the restore of the generation in the directory `path` to `time_ms`, which must be in one of
 * its spans. Fills *manifest with the keyspaces in `wanted`, or with all if `wanted` is empty. Call
 * format1_extraction_free() in either case. */
MUST_USE bool format1_plan_restore(struct format1_extraction *x, const char *path, int64_t time_ms,
                                   const struct arg_list *wanted, struct manifest *manifest);
/* Rebuilds each keyspace before `first_base_keyspace` in the store with the same index. */
MUST_USE bool format1_replay(struct format1_extraction *x, struct archive_replay *replay);
/* Links the shard files of the base backup into `dir`. */
MUST_USE bool format1_link_base_files(const struct format1_extraction *x, const struct manifest *m,
                                      const struct backup_dir *dir);
void format1_extraction_free(struct format1_extraction *x);
