/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the requests that need all their keys in one shard but use several hash slots. See
 * cross_slot.h. */
#include "route/cross_slot.h"

#include "base/hash.h"
#include "meta/record.h"

/* Returns the keyspace prefix of `key`, which is empty if the key has none. */
static struct bytes key_prefix_or_empty(struct bytes key)
{
    struct bytes prefix;

    return meta_key_prefix(key, &prefix) ? prefix : BYTES_OF("");
}

static void prefix_filter_add(struct prefix_filter *f, struct bytes prefix)
{
    const uint64_t bit = hash64(prefix) % (8 * sizeof f->bits);

    f->bits[bit / 8] |= (uint8_t)(1u << bit % 8);
}

static bool prefix_filter_contains(const struct prefix_filter *f, struct bytes prefix)
{
    const uint64_t bit = hash64(prefix) % (8 * sizeof f->bits);

    return (f->bits[bit / 8] >> bit % 8 & 1) != 0;
}

/* Records the key prefixes of a command whose first key, args[first], is in keyspace `default`. */
static void record_key_prefixes(struct keyspace_stats_table *t, const struct command *command,
                                const struct bytes *args, uint32_t n_args, uint32_t first,
                                bool is_cross_slot)
{
    const struct bytes prefix = key_prefix_or_empty(args[first]);
    bool is_mixed = false;

    for (uint32_t at = first; (at = command_next_key(command, at, args, n_args)) != 0;) {
        if (bytes_equal(key_prefix_or_empty(args[at]), prefix)) continue;
        is_mixed = true;
        prefix_filter_add(&t->mixed_prefixes, key_prefix_or_empty(args[at]));
    }
    if (is_mixed)
        prefix_filter_add(&t->mixed_prefixes, prefix);
    else if (is_cross_slot)
        prefix_filter_add(&t->cross_slot_prefixes, prefix);
}

bool cross_slot_has_prefix(const struct server *s, struct bytes prefix)
{
    return prefix_filter_contains(&s->keyspace_stats.cross_slot_prefixes, prefix);
}

bool cross_slot_mixes_prefix(const struct server *s, struct bytes prefix)
{
    return prefix_filter_contains(&s->keyspace_stats.mixed_prefixes, prefix);
}

void cross_slot_record_command(struct server *s, uint8_t database, const struct command *command,
                               const struct bytes *args, uint32_t n_args)
{
    const uint32_t first = command_next_key(command, 0, args, n_args);
    uint32_t at = first == 0 ? 0 : command_next_key(command, first, args, n_args);

    if (at == 0) return;
    const uint32_t slot = key_slot(args[first]);
    while (at != 0 && key_slot(args[at]) == slot)
        at = command_next_key(command, at, args, n_args);
    const struct meta_keyspace *k = meta_keyspace_for_key(&s->meta, database, args[first]);
    if (k == NULL) return;
    if (at != 0) keyspace_stats_for_update(s, k->id)->cross_slot_requests++;
    if (k->id == KEYSPACE_DEFAULT)
        record_key_prefixes(&s->keyspace_stats, command, args, n_args, first, at != 0);
}

void cross_slot_record_undeclared_key(void *ctx, struct group_id group, struct bytes first,
                                      struct bytes key, enum undeclared_slot slot)
{
    struct server *s = ctx;
    struct keyspace_stats_table *t = &s->keyspace_stats;
    const struct bytes prefix = key_prefix_or_empty(first), other = key_prefix_or_empty(key);
    const bool is_mixed = !bytes_equal(prefix, other);

    if (slot == UNDECLARED_SAME_SLOT && !is_mixed) return;
    const struct meta_shard *shard = meta_shard(&s->meta, group);
    if (shard == NULL) return;
    if (slot == UNDECLARED_FIRST_OTHER_SLOT)
        keyspace_stats_for_update(s, shard->keyspace)->cross_slot_requests++;
    if (shard->keyspace != KEYSPACE_DEFAULT) return;
    prefix_filter_add(is_mixed ? &t->mixed_prefixes : &t->cross_slot_prefixes, prefix);
    if (is_mixed) prefix_filter_add(&t->mixed_prefixes, other);
}

void cross_slot_write_info(const struct server *s, struct buf *out)
{
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++) {
        const struct meta_keyspace *k = s->meta.keyspaces[i];
        const uint64_t n = keyspace_stats_of(s, k->id)->cross_slot_requests;
        if (n > 0)
            buf_putf(out, "cross_slot_requests_%s:%llu\r\n", k->name.at, (unsigned long long)n);
    }
}
