/* SPDX-License-Identifier: Apache-2.0 */
/* `sennit keyspace alter ... SHARDS` and `sennit keyspace create ... ADOPT`. These commands
 * start a resharding, show its progress, and wait until it has ended. */
#pragma once

#include "cli/cli.h"

/* Returns whether the subcommand in `words` may start a resharding. */
bool keyspace_reshards(const struct words *words);
/* Runs such a subcommand and returns the exit code. `yes` skips the confirmation. */
int keyspace_reshard(const struct target *target, const struct words *words, bool yes, bool json);
