/* SPDX-License-Identifier: Apache-2.0 */
/* holder - a client that takes copies of all shards together (BACKUP HOLD, FIX), one connection to each
 * server.
 *
 *   B4  each transaction over several shards is in all of its shards' copies or in none, and what was
 *       answered before the first question is there: across_copied()
 *   B5  once the storm is over there are some to be had
 */
#pragma once

#include "sim/world/world.h"

struct cluster_backup_client *cluster_backup_client_new(
    struct world *w); /* NULL: the plan has none */
void cluster_backup_client_stream(struct world *w, struct net_stream *s,
                                  enum input_kind kind);
void cluster_backup_client_begin(struct world *w);
void cluster_backup_client_finish(struct world *w); /* once more, and then no more */
bool cluster_backup_client_finished(struct world *w);
