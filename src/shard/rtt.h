/* SPDX-License-Identifier: Apache-2.0 */
/* The round-trip time between the replicas of a shard. base/rtt.h has the rules that turn
 * it into timeouts and windows. */
#pragma once

#include "base/rtt.h"
#include "shard/shard.h"

/* Returns the largest round-trip time to a server that holds a replica of the shard, or 0
 * if none is known. */
uint64_t shard_rtt_ns(const struct shard *s);
/* Returns the round-trip time to one server, or 0 if it is unknown. */
uint64_t shard_peer_rtt_ns(const struct shard *s, struct server_id peer);
