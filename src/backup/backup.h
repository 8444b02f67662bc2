/* SPDX-License-Identifier: Apache-2.0 */
/* Takes and verifies backups, for `sennit backup` and for other commands. */
#pragma once

#include "libclient/arg_list.h"
#include "libclient/job_report.h"
#include "libclient/tool_admission.h"

struct backup_options {
    struct cli_target target;
    const char *dir;
    struct arg_list keyspaces; /* The --keyspace names. Empty means all keyspaces. */
    const char *key_file;      /* NULL for no encryption. */
    bool verify, json, without_users, without_compression;
    bool is_temporary; /* Prints no result, and does not count in the servers' metrics. */
    /* Omits the keyspaces with a leader, which a continuous backup reads from the change feed. */
    bool is_base;
    bool follow, list, allows_unencrypted, accepts_source;
    const char *full_every, *keep, *segment_size, *epoch;
    struct verify_options verification;
    enum move_kind kind; /* For the admission check. */
    struct file_region region;
};

/* Creates the backup, or verifies it if `verify` is set. Returns the exit code. */
int create_or_verify_backup(const struct backup_options *opts);
