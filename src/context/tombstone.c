/* SPDX-License-Identifier: Apache-2.0 */
/* Looks up the tombstones of removed replicas. See tombstone.h. */
#include "context/tombstone.h"

#include "context/context.h"

void tombstone_key(struct group_id group, uint8_t key[TOMBSTONE_KEY_BYTES])
{
    key[0] = 'X';
    store_u32be(key + 1, group.v);
}

bool tombstone_find(const struct server *s, struct group_id group, struct bytes *promises)
{
    struct bytes none;
    uint8_t key[TOMBSTONE_KEY_BYTES];

    tombstone_key(group, key);
    return s->config.kv.ops->get(s->kv_reader, (struct bytes){key, sizeof key},
                                 promises == NULL ? &none : promises);
}
