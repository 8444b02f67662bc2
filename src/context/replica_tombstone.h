/* SPDX-License-Identifier: Apache-2.0 */
/* Reads replica tombstones. A replica tombstone is the record that remains after a
 * replica has been removed from this server. The record's key in the storage engine is
 * 'X' followed by the group id (u32, big-endian).
 *
 * The tombstone prevents a group's first voter from bootstrapping the group a second time
 * if the group is placed on this server again. The value is the replica's last term and
 * vote (raft_hard_state_encode()), or empty if the replica did not know them. */
#pragma once

#include "base/bytes.h"
#include "base/ids.h"

struct server;

enum { REPLICA_TOMBSTONE_KEY_BYTES = 5 };
/* Writes the storage engine key of the group's tombstone. */
void replica_tombstone_key(struct group_id group, uint8_t key[REPLICA_TOMBSTONE_KEY_BYTES]);
/* Returns whether a replica of the Raft group was removed from this server. If so, sets
 * `*hard_state` to that replica's last Raft term and vote. `hard_state` may be NULL. */
bool replica_tombstone_find(const struct server *s, struct group_id group,
                            struct bytes *hard_state);
