/* SPDX-License-Identifier: Apache-2.0 */
/* tombstone - what stays of a replica that has gone from this server: engine key 'X', u32be group.
 *
 * By it a first voter does not begin the group a second time when it is placed there again.  Its value
 * is the term and vote that the replica had (raft_state_encode()), or empty where it did not know them
 * itself. */
#pragma once

#include "base/bytes.h"
#include "base/ids.h"

struct server;

enum { TOMBSTONE_KEY_BYTES = 5 };
void tombstone_key(struct group_id group, uint8_t key[TOMBSTONE_KEY_BYTES]);
/* False: no replica of the group has gone from here.  `promises` may be NULL. */
bool tombstone_find(const struct server *s, struct group_id group,
                    struct bytes *promises);
