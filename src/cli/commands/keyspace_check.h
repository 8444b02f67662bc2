/* SPDX-License-Identifier: Apache-2.0 */
/* `sennit keyspace check`, which sends KEYSPACE CHECK and prints one row per replica. */
#pragma once

#include "libclient/resp_client.h"

/* Checks the keyspace `name`. Returns the exit code: 0 if every replica is healthy or was
 * repaired, and 1 otherwise. */
int run_keyspace_check(struct resp_client *c, const char *name, bool json, bool coloured);
