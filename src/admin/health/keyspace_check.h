/* SPDX-License-Identifier: Apache-2.0 */
/* KEYSPACE CHECK, and the health report of shards with corrupt replicas. */
#pragma once

#include "admin/health/health.h"
#include "controller/reconcile/integrity.h"

/* Executes KEYSPACE CHECK for the keyspace `name`, or for HEALTH_META_NAME. */
void admin_keyspace_check_command(struct server *s, struct client_ctx *c, struct bytes name);
/* Returns the state that the `problem` of a server's report describes, or
 * INTEGRITY_HEALTHY if the problem is of another kind. */
enum integrity_state integrity_state_from_problem(struct bytes problem);
/* Sets the reason, the advice and the remedy in `h` for a shard that has a corrupt,
 * diverged or withdrawn replica according to the reports in `g`. */
void health_explain_integrity(const struct server *s, const struct gather *g,
                              const struct meta_shard *shard, struct health *h);
/* Returns whether server `id` is the only voter of the meta shard, and cannot be repaired. */
bool health_is_meta_stuck(const struct server *s, const struct gather *g, struct server_id id);
/* Advises how a Raft group continues although no leader can repair the replica on server `id`. */
void health_advise_takeover(const struct server *s, const struct gather *g, struct server_id id,
                            bool has_corrupt_keys, struct health *h);
/* Sets row->cause for a shard with a corrupt, diverged or rebuilt replica. */
void health_name_integrity_cause(const struct gather *g, const struct meta_shard *shard,
                                 struct health_row *row);
