/* SPDX-License-Identifier: Apache-2.0 */
/* Loads a backup into a running cluster. */
#pragma once

#include "libclient/arg_list.h"
#include "libclient/cluster_link.h"

struct restore_options {
    struct cli_target target;
    const char *dir;
    const char *key_file;            /* NULL if the backup is not encrypted. */
    struct arg_list keyspaces;       /* The --keyspace names. Empty means all keyspaces. */
    struct arg_list patterns;        /* The values of --match. Empty means all keys. */
    const char *new_name, *work_dir; /* --as and --work-dir, or NULL. */
    int64_t time_ms;                 /* --to, or 0. */
    bool resume, overwrite, yes, json, without_users, without_regions, keeps_ttl;
    bool allows_unencrypted;
};

/* Restores the backup and prints the result. Returns the exit code. */
int restore_backup(const struct restore_options *opts);
