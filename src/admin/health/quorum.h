/* SPDX-License-Identifier: Apache-2.0 */
/* Determines which servers a shard needs for writes. KEYSPACE HEALTH (health.h) and the
 * local assessment (availability.h) share these rules, so that their results agree. */
#pragma once

#include "context/context.h"
#include "replication/raft/quorum.h"

/* Returns whether `via` is a third server whose links to `x` and `y` are not known to be
 * broken, so that `via` can relay their traffic while it is up. */
bool quorum_may_relay(const struct server *s, struct server_id via, struct server_id x,
                      struct server_id y);
