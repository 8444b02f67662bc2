/* SPDX-License-Identifier: Apache-2.0 */
/* The server's part of the budget for MODE multi replication. See
 * shard/replica/replica_budget.h. */
#pragma once

#include "context/context.h"

void multi_budget_init(struct server *s);
/* Records in the budget whether the write-ahead log and the memory can take more entries. */
void multi_budget_update_log_space(struct server *s);
/* Updates the flow control windows of MODE multi replication, and lets replicas work on their
 * backlogs. Call this before server_step_dirty_groups(). */
void multi_budget_on_iteration(struct server *s);
/* Starts the budget of the next event loop iteration. Returns true if work remains, in
 * which case that iteration must start immediately. */
bool multi_budget_end_iteration(struct server *s);
