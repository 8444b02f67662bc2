/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit cluster wait`, which polls a cluster until a server can be stopped
 * safely, and reports what it is waiting for. safe_stop.h defines what is safe. */
#pragma once

#include "cli/cli.h"

struct cluster_wait_options {
    /* Values of --timeout and --max-lag, or NULL for the defaults. */
    const char *timeout, *max_lag;
    bool json;
};

#define CLUSTER_WAIT_HELP                                                                          \
    "  Waits until all servers are connected and all replicas have caught up.  Run it\n"           \
    "  before each stop of a rolling restart or upgrade.\n\n"                                      \
    "  Exit codes: 0 caught up; 1 not yet at the timeout; 2 usage error; 3 no server\n"            \
    "  replied, or a password, certificate or permission was refused.\n\n"                         \
    "example:\n"                                                                                   \
    "  sennit cluster wait --timeout 10m && systemctl restart sennit\n"

/* Runs the command and returns its exit code. */
int cluster_wait(const struct cli_target *target, const struct cluster_wait_options *options);
