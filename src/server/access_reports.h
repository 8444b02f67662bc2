/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the reads that a follower has served to the shard's leader, so that the leader does
 * not evict keys that are read only on followers. shard/evict/access.h describes the body
 * of MESSAGE_ACCESSES. A follower that serves no reads sends nothing. */
#pragma once

#include "peer/peer.h"

/* Sends this follower's report of read keys to the leader if the report is large, or if `is_sweep`
 * is set. Otherwise schedules the group for the next periodic sweep, which is at most 100 ms
 * away. */
void access_reports_send(struct server *s, struct group_state *gs, bool is_sweep);
peer_message_fn access_reports_receive; /* Handles MESSAGE_ACCESSES. */
