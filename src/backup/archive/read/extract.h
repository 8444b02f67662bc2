/* SPDX-License-Identifier: Apache-2.0 */
/* Turns a continuous backup into an ordinary backup of one point in time, in a temporary
 * directory. extract_plan_restore() chooses the generation and builds the manifest, and
 * extract_write_shard_files() rebuilds the keys. The caller can refuse a restore between the two
 * steps.
 *
 * On failure, functions print the error and return false. */
#pragma once

#include "backup/archive/format1/extract.h"
#include "backup/archive/read/restore_plan.h"
#include "backup/export_dir.h"

struct archive_extraction {
    int64_t time_ms; /* The point in time. */

    /* The remaining fields are private, except that verify/verification.c fills them itself. */
    struct archive archive;
    struct stored_generation generation;
    bool has_format1, has_plan, has_temp_dir;
    struct format1_extraction format1;
    struct restore_plan plan;
    struct export_dir temp_dir;
    char temp_name[PATH_MAX];
};

struct extract_options {
    const char *location, *key_file;
    int64_t time_ms;                  /* 0 for the latest time. */
    const struct arg_list *keyspaces; /* Empty means all keyspaces. */
    bool without_users, allows_unencrypted;
    const char *work_dir; /* For the downloads from S3. May be NULL. */
};

/* Returns the directory for temporary files: `option` unless that is NULL, or else a default. */
const char *extract_work_dir(const char *option);
/* Fills *manifest with the wanted keyspaces, the functions and the users. Prints the time, and
 * everything that is not restored as of that time. Call extract_free() in either case. */
MUST_USE bool extract_plan_restore(struct archive_extraction *x,
                                   const struct extract_options *options,
                                   struct manifest *manifest);
/* Writes the shard files to a new directory in `work_dir`, opens that directory as *dir, and
 * adds the shards to the manifest. `work_dir` may be NULL. */
MUST_USE bool extract_write_shard_files(struct archive_extraction *x, const char *work_dir,
                                        struct manifest *manifest, struct backup_dir *dir);
/* Deletes the temporary directories of this user's killed restores and verifications. */
void extract_remove_stale_temp_dirs(const char *work_dir);
/* Creates the temporary directory in `work_dir`, which may be NULL, and opens it as *dir. */
MUST_USE bool extract_create_temp_dir(struct archive_extraction *x, const char *work_dir,
                                      struct backup_dir *dir);
/* Deletes the temporary directory and frees the memory. */
void extract_free(struct archive_extraction *x);
