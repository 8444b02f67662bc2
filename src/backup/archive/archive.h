/* SPDX-License-Identifier: Apache-2.0 */
/* The variants of `sennit backup` for continuous backups. Each function returns the exit
 * code. */
#pragma once

#include "libclient/arg_list.h"
#include "libclient/cluster_link.h"

struct archive_options {
    const struct cli_target *target;
    const char *dir;
    const struct arg_list *keyspaces; /* Empty means all keyspaces. */
    bool without_users;
    uint64_t full_every_ms;
    uint64_t keep_ms; /* 0 keeps all generations. */
    uint64_t segment_bytes;
};

/* Runs `sennit backup --follow` until a signal or a permanent failure. */
int archive_run_continuous_backup(const struct archive_options *options);
/* Prints the restorable times. With `verifies`, first reads and checks all files. */
int archive_list_or_verify(const char *dir, bool verifies, bool json);
