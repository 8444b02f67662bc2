/* SPDX-License-Identifier: Apache-2.0 */
/* `sennit keyspace alter ... --dry-run`, which sends KEYSPACE PREVIEW and prints the reply. */
#pragma once

#include "cli/cli.h"

/* Shows what the subcommand `words` would do. Returns the exit code: 0 if the change is possible,
 * and 1 otherwise. */
int run_keyspace_preview(const struct cli_target *target, const struct arg_list *words, bool json);
