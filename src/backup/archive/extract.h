/* SPDX-License-Identifier: Apache-2.0 */
/* Turns a continuous backup into an ordinary backup of one point in time, in a temporary
 * directory. The segments are read twice: extract_plan_restore() verifies them and decides which
 * entries count (data/archive/cut.h), and extract_write_shard_files() applies those entries. The
 * caller can refuse a restore between the two steps.
 *
 * On failure, functions print the error and return false. */
#pragma once

#include "backup/archive/generation.h"
#include "backup/backup_dir.h"
#include "backup/export_dir.h"
#include "libclient/arg_list.h"
#include "libclient/cluster_link.h"

struct archive_extraction {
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
    /* For each keyspace with a feed: catalog_keyspace.added_at_record, and the shard that
     * represents the entire keyspace. */
    struct buf added_at_records, shards;
    struct export_dir temp_dir;
    char temp_name[PATH_MAX];
    bool has_temp_dir;
};

/* Plans the restore of `path` to `time_ms`, or to the latest time if that is 0. Fills
 * *manifest with the keyspaces in `wanted`, or with all if `wanted` is empty. Call
 * extract_free() in either case. */
MUST_USE bool extract_plan_restore(struct archive_extraction *x, struct mem *mem, const char *path,
                                   int64_t time_ms, const struct arg_list *wanted,
                                   struct manifest *manifest);
/* Writes the shard files to a new directory in `work_dir`, opens that directory as *dir, and
 * adds the shards to the manifest. `work_dir` may be NULL. */
MUST_USE bool extract_write_shard_files(struct archive_extraction *x, const char *work_dir,
                                        struct manifest *manifest, struct backup_dir *dir);
/* Deletes the temporary directory and frees the memory. */
void extract_free(struct archive_extraction *x);
