/* SPDX-License-Identifier: Apache-2.0 */
/* Finds out whether a MODE multi write that a session waits for is lost.
 *
 * The "origin" of a position is the server that made the write. Another replica that lacks the
 * write cannot distinguish a lost write from a late one, so its server asks the origin. The
 * question is a FORWARD_POSITIONS that carries the position. If the origin has left the shard, the
 * write counts as lost once no replica has it. */
#pragma once

#include "route/route.h"

/* Returns whether the position `missing`, for which `r` waits, is lost. Otherwise asks the origin,
 * if `r` has waited for longer than replication usually takes. Call this whenever the local replica
 * lacks the position. */
bool position_origin_is_lost(struct server *s, const struct request *r,
                             struct shard_position missing);
/* Returns the origin if `r` is such a question, or else 0. */
struct server_id position_origin_target(const struct request *r);
