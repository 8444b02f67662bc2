/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the keys of a feed entry as effects. See feed_keys.h. */
#include "shard/paxos/feed_keys.h"

#include "base/hash.h"
#include "replication/paxos/witness.h"
#include "shard/paxos/acceptor.h"

/* A value is copied this often on its way to the client. */
enum { VALUE_COPIES = 3, SMALL_VALUE_BYTES = 1 << 20 };

struct slot_keys {
    struct buf names; /* For each key: u8 is_system, blob key. */
    struct buf effects;
};

struct feed_keys feed_keys_new(struct mem *mem)
{
    return (struct feed_keys){.mem = mem, .slots = hmap_new(mem), .seen = hmap_new(mem)};
}

void feed_keys_free(struct feed_keys *keys)
{
    uint64_t at = 0;

    for (struct slot_keys *b; (b = hmap_next_value(&keys->slots, &at)) != NULL;) {
        buf_free(&b->names);
        buf_free(&b->effects);
        mem_free(keys->mem, b, sizeof *b);
    }
    hmap_free(&keys->slots);
    hmap_free(&keys->seen);
}

uint32_t feed_key_slot(struct feed_key k)
{
    return k.is_system ? acceptor_slot_of_system_key(k.key) : key_slot(k.key);
}

/* Completes `put` with the string `item`, and appends the effect. Readers receive a chunked string
 * as a plain string, which every mode and version can store. */
static void put_string(struct feed_keys *keys, struct shard *s, const struct item *item,
                       struct effect *put, struct buf *out)
{
    const bool has_chunks = item->type == ITEM_CHUNKED_STRING;

    put->kind = EFFECT_PUT;
    put->type = ITEM_STRING;
    put->expires_at_ms = item->expires_at_ms;
    put->value = has_chunks ? (struct bytes){NULL, acceptor_read_chunked_string(s, item, NULL)}
                            : item->value;
    if (put->value.len > SMALL_VALUE_BYTES &&
        !mem_has_space(keys->mem, VALUE_COPIES * put->value.len)) {
        keys->is_out_of_memory = true;
    } else if (put->value.at != NULL || put->value.len == 0) {
        effect_encode(out, put);
    } else {
        effect_encode_header(out, put);
        if (has_chunks)
            (void)acceptor_read_chunked_string(s, item, out);
        else
            store_read_value(s->store, put->key, 0, put->value.len, out);
    }
}

static void read_key(struct feed_keys *keys, struct shard *s, struct feed_key k, struct buf *out)
{
    const size_t start = out->len;
    struct effect e = {
        .kind = EFFECT_DELETE, .flags = k.is_system ? EFFECT_SYSTEM : 0, .key = k.key};
    struct item item;
    const bool found = k.is_system ? store_find_system_item(s->store, k.key, &item)
                                   : store_find(s->store, k.key, &item);

    if (found && item_is_string(item.type)) {
        put_string(keys, s, &item, &e, out);
    } else {
        effect_encode(out, &e);
        if (found) acceptor_put_collection_effects(s, k.key, &item, keys->wants_edits, out);
    }
    keys->bytes += out->len - start;
}

void feed_keys_add(struct feed_keys *keys, struct shard *s, struct feed_key k)
{
    const struct hash128 hash = hash128(k.key);
    void *const mark = (void *)(uintptr_t)(hash.hi | 1);
    struct slot_keys *b = hmap_find(&keys->slots, feed_key_slot(k));

    if (hmap_put(&keys->seen, hash.lo + k.is_system, mark) == mark) return;
    if (b == NULL) {
        b = mem_alloc(keys->mem, sizeof *b);
        *b = (struct slot_keys){buf_new(keys->mem), buf_new(keys->mem)};
        (void)hmap_put(&keys->slots, feed_key_slot(k), b);
    }
    buf_put_u8(&b->names, k.is_system);
    buf_put_blob(&b->names, k.key);
    /* Use the copy, because a key from the store is valid only until the next store call. */
    k.key.at = b->names.at + b->names.len - k.key.len;
    read_key(keys, s, k, &b->effects);
}

void feed_keys_read_stale(struct feed_keys *keys, struct shard *s, uint64_t comparison)
{
    uint64_t at = 0, slot;
    struct bytes key;
    uint8_t is_system;
    void *value;

    while (hmap_next(&keys->slots, &at, &slot, &value)) {
        struct slot_keys *b = value;
        if (!paxos_comparison_is_stale(s->acceptor->core, comparison, (uint32_t)slot)) continue;
        keys->bytes -= b->effects.len;
        b->effects.len = 0;
        struct cursor in = cursor_of(buf_bytes(&b->names));
        while (get_u8(&in, &is_system) && get_blob(&in, &key))
            read_key(keys, s, (struct feed_key){key, is_system != 0}, &b->effects);
    }
}

void feed_keys_put_effects(const struct feed_keys *keys, struct buf *out)
{
    uint64_t at = 0;

    for (const struct slot_keys *b; (b = hmap_next_value(&keys->slots, &at)) != NULL;)
        buf_put(out, b->effects.at, b->effects.len);
}
