/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the table of key hashes. See key_table.h. */
#include "mirror/diff/key_table.h"

#include "base/hash.h"

enum { ROW_OVERHEAD_BYTES = 48 }; /* For the map and the allocator. */

struct key_table key_table_new(struct mem *mem)
{
    return (struct key_table){.mem = mem, .rows = hmap_new(mem)};
}

struct key_row *key_table_next(const struct key_table *t, uint64_t *at)
{
    return hmap_next_value(&t->rows, at);
}

void key_table_free(struct key_table *t)
{
    struct key_row *row;

    for (uint64_t at = 0; (row = key_table_next(t, &at)) != NULL;)
        mem_free(t->mem, row, sizeof *row + row->key.len);
    hmap_free(&t->rows);
}

/* Sets *hash to the number under which the map has the key, or would store it. */
static struct key_row *probe(const struct key_table *t, struct bytes key, uint64_t *hash)
{
    struct key_row *row;

    for (*hash = hash64(key); (row = hmap_find(&t->rows, *hash)) != NULL; ++*hash)
        if (bytes_equal(row->key, key)) break;
    return row;
}

struct key_row *key_table_find(const struct key_table *t, struct bytes key)
{
    uint64_t hash;

    return probe(t, key, &hash);
}

static struct key_row *find_or_add_row(struct key_table *t, struct bytes key)
{
    uint64_t hash;
    struct key_row *row = probe(t, key, &hash);

    if (row != NULL || t->is_frozen) return row;
    t->bytes += sizeof *row + key.len + ROW_OVERHEAD_BYTES;
    t->is_full = t->bytes > KEY_TABLE_BYTES_MAX;
    if (t->is_full) return NULL;
    row = mem_alloc_zeroed(t->mem, sizeof *row + key.len);
    if (key.len > 0) memcpy(row->storage, key.at, key.len);
    row->key = (struct bytes){row->storage, key.len};
    hmap_put(&t->rows, hash, row);
    return row;
}

bool key_table_add(struct key_table *t, enum side side, struct bytes hashed_keys)
{
    struct cursor in = cursor_of(hashed_keys);
    struct hashed_key part;

    while (!t->is_full && cursor_remaining(&in) > 0) {
        if (!hashed_key_next(&in, &part)) return false;
        struct key_row *row = find_or_add_row(t, part.key);
        if (row == NULL) continue;
        row->sides[side].exists = true;
        row->sides[side].hash += part.hash;
        if (part.expires_at_ms != 0) row->sides[side].expires_at_ms = part.expires_at_ms;
    }
    return !t->is_full;
}

static void mark_key(struct key_table *t, struct bytes key)
{
    struct key_row *row = key_table_find(t, key);

    if (row != NULL) row->has_changed = true;
}

void key_table_mark_changes(void *table, struct bytes effects)
{
    struct key_table *t = table;
    struct key_row *row;
    struct effect e;

    for (struct cursor in = cursor_of(effects); effect_decode(&in, &e) == EFFECT_OK;) {
        if ((e.flags & EFFECT_SYSTEM) != 0) continue;
        t->has_seen_change = true;
        if (e.kind != EFFECT_FLUSH) mark_key(t, e.key);
        if (e.kind == EFFECT_RENAME) mark_key(t, e.value);
        for (uint64_t at = 0; e.kind == EFFECT_FLUSH && (row = key_table_next(t, &at)) != NULL;)
            row->has_changed = true;
    }
}

enum key_difference key_row_difference(const struct key_row *row)
{
    const struct key_state *source = &row->sides[SIDE_SOURCE], *target = &row->sides[SIDE_TARGET];

    if (source->exists != target->exists) return source->exists ? KEY_MISSING : KEY_EXTRA;
    if (source->hash != target->hash) return KEY_VALUE_DIFFERS;
    return source->expires_at_ms != target->expires_at_ms ? KEY_TTL_DIFFERS : KEY_EQUAL;
}
