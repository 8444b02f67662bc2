/* SPDX-License-Identifier: Apache-2.0 */
/* The setting maxmemory-policy, which is the EVICT option of keyspace `default` and of the
 * keyspaces that were created implicitly for numbered databases. Those keyspaces are
 * recognized by their names, such as "db3" or "db3.2". */
#pragma once

#include "meta/meta.h"

/* Returns whether setting maxmemory-policy to `evict` would change any keyspace. */
bool meta_default_eviction_differs(const struct meta *m, enum evict_policy evict);
/* Evaluates META_COMMAND_EVICT. Appends the metadata updates to `out` and replies OK, or
 * writes only an error reply. */
void meta_set_default_eviction(const struct meta *m, uint32_t evict, struct meta_change *out,
                               struct reply *reply);
