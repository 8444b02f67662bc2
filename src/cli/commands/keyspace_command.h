/* SPDX-License-Identifier: Apache-2.0 */
/* The subcommands of `sennit keyspace` that have a file of their own. Each run_*() function uses
 * the open connection `c`, and returns the exit code. */
#pragma once

#include "cli/cli.h"

struct keyspace_options {
    struct cli_target target;
    struct arg_list args; /* The subcommand's name and its arguments. */
    bool json, yes, dry_run, coloured;
};

/* Sends KEYSPACE CHECK and prints one row per replica. Succeeds if every replica is healthy or was
 * repaired. */
int run_keyspace_check(struct resp_client *c, const struct keyspace_options *o);
/* Shows what `alter ... --dry-run` would do. Succeeds if the change is possible. */
int run_keyspace_preview(struct resp_client *c, const struct keyspace_options *o);
/* Returns whether the subcommand in `words` may start a resharding: `alter` with SHARDS or MODE, or
 * `create` with ADOPT. */
bool is_reshard_command(const struct arg_list *words);
/* Sends the KEYSPACE command `args` of such a subcommand, shows the progress of the resharding, and
 * waits for its end. */
int run_reshard_command(struct resp_client *c, const struct keyspace_options *o,
                        const char *const *args);
