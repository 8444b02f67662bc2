/* SPDX-License-Identifier: Apache-2.0 */
/* Lets other commands take a backup as `sennit backup` does. */
#pragma once

#include "cli/cli.h"

/* Backs up all keyspaces and the functions, but not the users, to the empty directory
 * `dir`. Shows the progress, but prints no result, and does not count as a backup in the
 * server's metrics. On failure, prints the error and returns false. */
MUST_USE bool backup_create(const struct cli_target *target, const char *dir);
/* Like backup_create(), but backs up what a continuous backup does not read from the change
 * feed: the keyspaces of MODE multi and MODE paxos, the functions and the users. `keyspaces`
 * and `without_users` work as --keyspace and --no-users. */
MUST_USE bool backup_create_base(const struct cli_target *target, const char *dir,
                                 const struct arg_list *keyspaces, bool without_users);
