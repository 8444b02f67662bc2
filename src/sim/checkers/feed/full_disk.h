/* SPDX-License-Identifier: Apache-2.0 */
/* Records which log entries of MODE multi and MODE paxos a full disk may have deleted. A server
 * that is short of space keeps no old entries, so a feed cursor that needs them may get GONE. */
#pragma once

#include "replication/multi/causal.h"
#include "sim/world/world.h"

/* Call this for each replica without a leader, after each event loop iteration of its machine. */
void full_disk_record_replica(struct world *w, uint32_t machine, const struct shard *s);
/* Returns whether a full disk may have deleted a MODE multi write that `reported` lacks. */
bool full_disk_may_have_deleted_write(const struct world *w, struct group_id group,
                                      const struct version_vector *reported);
/* Returns whether a full disk may have deleted an entry after `index` from the server's log. */
bool full_disk_may_have_deleted_entry(const struct world *w, struct group_id group,
                                      struct server_id server, struct log_index index);
/* Returns whether a full disk may have deleted the first entries of any log of the shard. */
bool full_disk_may_have_deleted_start(const struct world *w, struct group_id group);
