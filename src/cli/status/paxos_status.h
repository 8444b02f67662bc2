/* SPDX-License-Identifier: Apache-2.0 */
/* Summarizes MODE paxos statistics from SHARD LIST, with one row per server and keyspace,
 * summed over the keyspace's shards. An acceptor is one server's replica of such a shard. */
#pragma once

#include "cli/status/table.h"

/* Prints an empty line and the table, if the SHARD LIST reply `shards` has acceptors. */
void acceptor_table_print(const struct resp_value *shards, struct screen *screen);
