/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the last index in the log of a shard's leader.
 *
 * With ACK async, a leader acknowledges writes before they are committed, and SHARD LIST
 * reports only committed entries. The last index is available in another way: WATCH is
 * executed by the leader and moves the session's position to the end of the leader's log,
 * and SESSION TOKEN returns that position. Nothing is written, and every released version
 * supports both commands. */
#pragma once

#include "libclient/cluster_link.h"

/* Sets *index to the last log index of the shard that `row` of SHARD LIST describes.
 * Returns false if the leader does not reply; link->error then has the reason. */
MUST_USE bool query_leader_last_index(struct cluster_link *link, const struct resp_value *row,
                                      int64_t *index);
