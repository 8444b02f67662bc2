/* SPDX-License-Identifier: Apache-2.0 */
/* Looks up the tombstones of removed replicas. See replica_tombstone.h. */
#include "context/replica_tombstone.h"

#include "context/context.h"

void replica_tombstone_key(struct group_id group, uint8_t key[REPLICA_TOMBSTONE_KEY_BYTES])
{
    key[0] = 'X';
    store_u32be(key + 1, group.v);
}

bool replica_tombstone_find(const struct server *s, struct group_id group, struct bytes *hard_state)
{
    struct bytes none;
    uint8_t key[REPLICA_TOMBSTONE_KEY_BYTES];

    replica_tombstone_key(group, key);
    return s->config.kv.ops->get(s->kv_reader, (struct bytes){key, sizeof key},
                                 hard_state == NULL ? &none : hard_state);
}
