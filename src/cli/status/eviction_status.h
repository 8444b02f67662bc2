/* SPDX-License-Identifier: Apache-2.0 */
/* The part of `sennit status` that shows the keyspaces with MAXMEMORY or EVICT. The data
 * comes from KEYSPACE INFO. */
#pragma once

#include "cli/status/cluster_snapshot.h"

/* Prints an empty line and the table of these keyspaces, if there are any. */
void eviction_table_print(FILE *out, const struct cluster_snapshot *snap, bool coloured);
