/* SPDX-License-Identifier: Apache-2.0 */
/* The operator that reshards the keyspaces of plan.reshard again and again, while the plan's
 * other clients run. The operator changes the number of shards of a keyspace that exists,
 * and creates a missing keyspace with ADOPT. It also drops the keyspace "fill", in which
 * only the writer of reshard_writer.h has keys.
 *
 * All functions do nothing in a plan without resharding. */
#pragma once

#include "sim/world/world.h"

/* Returns whether the operator changes the mode of a keyspace with this name at random. */
bool reshard_is_side_mode_keyspace(const char *name);
/* Starts the operator and the writer. */
void reshard_operator_begin(struct world *w);
/* Sends KEYSPACE CANCEL for the running resharding, or KEYSPACE FLUSH for its sources. The
 * flush is omitted if another client's checker relies on those keys. */
void reshard_operator_cancel_or_flush(struct world *w, enum reshard_action action);
/* Returns whether a resharding that began in the quiet period has reached its cutover, and
 * the cleanup is complete. The operator and the writer then send nothing more. */
bool reshard_operator_finished(struct world *w);
/* Appends the operator's last command and reply, and what remains to be cleaned up. */
void reshard_operator_describe(struct world *w, struct buf *out);
