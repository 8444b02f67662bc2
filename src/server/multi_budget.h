/* SPDX-License-Identifier: Apache-2.0 */
/* The server's part of the budget for MODE multi replication. See
 * shard/multi/site_budget.h. */
#pragma once

#include "context/context.h"

/* Initializes s->site_budget. */
void multi_budget_init(struct server *s);
/* Records in the budget whether the write-ahead log and the memory can take more entries. */
void multi_budget_update_log_space(struct server *s);
/* Updates the windows, and lets the replicas that have a backlog work on it. Must be
 * called before the groups are stepped. */
void multi_budget_on_iteration(struct server *s);
/* Starts the budget of the next event loop iteration. Returns true if work remains, in
 * which case that iteration must start immediately. */
bool multi_budget_end_iteration(struct server *s);
