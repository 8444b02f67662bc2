/* SPDX-License-Identifier: Apache-2.0 */
/* Turns a continuous backup into an ordinary backup of one point in time, in a temporary
 * directory. The segments are read twice: extract_plan() verifies them and decides which
 * entries count (data/archive/cut.h), and extract_run() applies those entries. The caller can
 * refuse a restore between the two steps.
 *
 * On failure, functions print the error and return false. */
#pragma once

#include "cli/archive/generation.h"
#include "cli/backup/backup_dir.h"
#include "cli/cli.h"
#include "cli/migrate/export_dir.h"

struct extract {
    int64_t time_ms;      /* The point in time. */
    int64_t base_time_ms; /* The time of the data that has no feed. */
    /* The manifest's keyspaces from this index on are from the base. */
    uint32_t first_of_base;

    /* The remaining fields are private. */
    struct generation generation;
    uint64_t n_records; /* Up to and including the horizon. */
    struct restore_cut cut;
    /* For each keyspace with a feed: catalog_keyspace.since, and the shard that stands for
     * the whole keyspace. */
    struct buf since, shards;
    struct export_dir work;
    char work_name[PATH_MAX];
    bool has_work;
};

/* Plans the restore of `path` to `time_ms`, or to the latest time if that is 0. Fills
 * *manifest with the keyspaces in `wanted`, or with all if `wanted` is empty. Call
 * extract_free() in either case. */
MUST_USE bool extract_plan(struct extract *x, struct mem *mem, const char *path, int64_t time_ms,
                           const struct words *wanted, struct manifest *manifest);
/* Writes the shard files to a new directory in `work_dir`, opens that directory as *dir, and
 * adds the shards to the manifest. `work_dir` may be NULL. */
MUST_USE bool extract_run(struct extract *x, const char *work_dir, struct manifest *manifest,
                          struct backup_dir *dir);
/* Deletes the temporary directory and frees the memory. */
void extract_free(struct extract *x);
