/* SPDX-License-Identifier: Apache-2.0 */
/* `sennit keyspace alter ... SHARDS` or `MODE`, and `sennit keyspace create ... ADOPT`. These
 * commands start a resharding, show its progress, and wait until it has ended. */
#pragma once

#include "cli/cli.h"

/* Returns whether the subcommand in `words` may start a resharding. */
bool is_reshard_command(const struct arg_list *words);
/* Runs such a subcommand and returns the exit code. `yes` skips the confirmation. */
int run_reshard_command(const struct cli_target *target, const struct arg_list *words, bool yes,
                        bool json);
