/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the requests that need one shard and span hash slots. See cross_slot.h. */
#include "route/stats/cross_slot.h"

#include "base/hash.h"

void cross_slot_count(struct server *s, uint8_t database, const struct command *command,
                      const struct bytes *args, uint32_t n_args)
{
    const uint32_t first = command_next_key(command, 0, args, n_args);
    uint32_t at = first == 0 ? 0 : command_next_key(command, first, args, n_args);

    if (at == 0) return;
    const uint32_t slot = key_slot(args[first]);
    while (at != 0 && key_slot(args[at]) == slot)
        at = command_next_key(command, at, args, n_args);
    if (at == 0) return;
    const struct meta_keyspace *k = meta_keyspace_of(&s->meta, database, args[first]);
    if (k != NULL) keyspace_stats_edit(s, k->id)->cross_slot_requests++;
}

void cross_slot_info(const struct server *s, struct buf *out)
{
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++) {
        const struct meta_keyspace *k = s->meta.keyspaces[i];
        const uint64_t n = keyspace_stats_of(s, k->id)->cross_slot_requests;
        if (n > 0)
            buf_putf(out, "cross_slot_requests_%s:%llu\r\n", k->name.at,
                     (unsigned long long)n);
    }
}
