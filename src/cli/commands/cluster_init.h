/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit cluster init`, which repeats SERVER INIT until the cluster is ready.
 * The servers decide whether a cluster may be created (controller/bootstrap.c). */
#pragma once

#include "cli/cli.h"

struct cluster_init_options {
    const char *timeout; /* The value of --timeout, or NULL for the default. */
    bool wait, json;
};

#define CLUSTER_INIT_HELP                                                                          \
    "  Start every server with the same --join list, then run this command on any of\n"            \
    "  them. All listed servers must be running. The command returns when they have\n"             \
    "  joined and the default keyspace has its replicas. It is safe to run again: if\n"            \
    "  the cluster exists, nothing is changed.\n\n"                                                \
    "  Exit codes: 0 the cluster was created or exists; 1 failure; 2 usage error.\n\n"             \
    "example:\n"                                                                                   \
    "  sennit server --name a --join a:16379,b:16379,c:16379 ...    (also on b and c)\n"           \
    "  sennit cluster init --wait --server a:6379\n"

/* Runs the command and returns its exit code. */
int cluster_init(const struct cli_target *target, const struct cluster_init_options *options);
