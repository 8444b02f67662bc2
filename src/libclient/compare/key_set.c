/* SPDX-License-Identifier: Apache-2.0 */
/* Implements key_set.h. */
#include "libclient/compare/key_set.h"

#include "base/hash.h"

enum { KEYS_MAX = 1 << 18, BYTES_MAX = 16 << 20 };

struct key_set key_set_new(struct mem *mem, uint32_t scale)
{
    return (struct key_set){.keys = buf_new(mem), .index = hmap_new(mem), .scale = scale};
}

void key_set_clear(struct key_set *s)
{
    buf_free(&s->keys);
    hmap_free(&s->index);
    s->has_overflowed = false;
}

bool key_set_next(struct cursor *at, uint32_t *database, struct bytes *key)
{
    return get_u32(at, database) && get_blob(at, key);
}

static bool is_key_at(const struct key_set *s, size_t offset, uint32_t database, struct bytes key)
{
    struct cursor at = cursor_of((struct bytes){s->keys.at + offset, s->keys.len - offset});
    uint32_t other_database;
    struct bytes other;

    return key_set_next(&at, &other_database, &other) && other_database == database &&
           bytes_equal(other, key);
}

bool key_set_contains(const struct key_set *s, uint32_t database, struct bytes key)
{
    const uintptr_t found = (uintptr_t)hmap_find(&s->index, hash64_seed(key, database));

    return found != 0 && is_key_at(s, found - 1, database, key);
}

void key_set_add(struct key_set *s, uint32_t database, struct bytes key)
{
    if (key_set_contains(s, database, key)) return;
    s->has_overflowed |= s->index.count == (size_t)KEYS_MAX * s->scale ||
                         s->keys.len + key.len > (size_t)BYTES_MAX * s->scale;
    if (s->has_overflowed) return;
    hmap_put(&s->index, hash64_seed(key, database), (void *)(uintptr_t)(s->keys.len + 1));
    buf_put_u32(&s->keys, database);
    buf_put_blob(&s->keys, key);
}
