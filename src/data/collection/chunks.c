/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes byte ranges of a long string that is stored as a tree of chunks. */
#include "data/collection/chunks.h"

static_assert((int)CHUNK_BYTES < (int)TREE_EXTERNAL_BYTES_MIN,
              "a chunk must be stored inside its tree page");

struct bytes chunks_encode_key(uint8_t key_buf[CHUNK_KEY_BYTES], uint64_t offset)
{
    key_buf[0] = PART_CHUNKS;
    store_u32be(key_buf + 1, (uint32_t)offset);
    return (struct bytes){key_buf, CHUNK_KEY_BYTES};
}

uint64_t chunks_key_offset(struct bytes key)
{
    return key.len == CHUNK_KEY_BYTES ? load_u32be(key.at + 1) : 0;
}

bool chunks_is_valid_effect(const struct effect *e)
{
    return e->kind == EFFECT_PUT && e->field.len == CHUNK_KEY_BYTES &&
           e->field.at[0] == PART_CHUNKS && e->value.len > 0 &&
           chunks_key_offset(e->field) + e->value.len <= VALUE_MAX;
}

bool chunks_is_valid_chunk(const struct effect *e)
{
    return chunks_is_valid_effect(e) && chunks_key_offset(e->field) % CHUNK_BYTES == 0 &&
           e->value.len <= CHUNK_BYTES;
}

uint64_t chunks_string_len(const struct tree *t)
{
    struct tree_iter w;
    struct tree_element last;

    tree_seek_rank(&w, t, t->count);
    const uint64_t len = tree_prev(&w, &last) ? chunks_key_offset(last.key) + last.value.len : 0;
    tree_iter_close(&w);
    return len;
}

void chunks_read(const struct tree *t, uint64_t from, uint64_t len, struct buf *out)
{
    uint8_t key_buf[CHUNK_KEY_BYTES], *target = buf_extend(out, len);
    const uint64_t to = from + len;
    struct tree_iter w;
    struct tree_element chunk;

    memset(target, 0, len);
    tree_seek(&w, t, chunks_encode_key(key_buf, from - from % CHUNK_BYTES));
    for (uint64_t end = 0; end < to && tree_next(&w, &chunk) && chunk.external_page == 0;) {
        const uint64_t start = chunks_key_offset(chunk.key), first = start > from ? start : from;

        end = start + chunk.value.len < to ? start + chunk.value.len : to;
        if (first < end)
            memcpy(target + (first - from), chunk.value.at + (first - start), end - first);
    }
    tree_iter_close(&w);
}

void chunks_write(struct tree *t, uint64_t from, struct bytes bytes)
{
    while (bytes.len > 0) {
        uint8_t chunk[CHUNK_BYTES] = {0}, key_buf[CHUNK_KEY_BYTES];
        const size_t at = from % CHUNK_BYTES;
        const size_t n = bytes.len < CHUNK_BYTES - at ? bytes.len : CHUNK_BYTES - at;
        const struct bytes key = chunks_encode_key(key_buf, from - at);
        size_t len = at + n;
        struct tree_element old;

        if (n < CHUNK_BYTES && tree_find(t, key, &old) && old.value.len <= CHUNK_BYTES) {
            memcpy(chunk, old.value.at, old.value.len);
            if (len < old.value.len) len = old.value.len;
        }
        memcpy(chunk + at, bytes.at, n);
        tree_put(t, key, (struct bytes){chunk, len});
        from += n;
        bytes = (struct bytes){bytes.at + n, bytes.len - n};
    }
}
