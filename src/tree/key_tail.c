/* SPDX-License-Identifier: Apache-2.0 */
/* Stores, reads and compares the tails of long keys. See key_tail.h. */
#include "tree/key_tail.h"

#include "base/sort.h"

static struct bytes tail_of(struct bytes key)
{
    check(key.len >= PAGE_LONG_KEY_BYTES);
    return (struct bytes){key.at + PAGE_LONG_KEY_BYTES, key.len - PAGE_LONG_KEY_BYTES};
}

/* Returns the length of the segment that starts at `offset`. */
static size_t segment_len(struct key_tail tail, uint64_t offset)
{
    const uint64_t rest = tail.len - offset;

    return rest < KEY_TAIL_SEGMENT_BYTES ? (size_t)rest : KEY_TAIL_SEGMENT_BYTES;
}

/* Returns the bytes of a tail from `offset` to the end of the segment that contains that offset. */
static struct bytes read_segment(const struct tree *t, struct key_tail tail, uint64_t offset)
{
    const size_t skip = offset % KEY_TAIL_SEGMENT_BYTES;
    const struct bytes segment = t->pages->find(t->pages->ctx,
                                                tail.first_page + offset / KEY_TAIL_SEGMENT_BYTES);

    check(segment.at != NULL && segment.len == segment_len(tail, offset - skip));
    if (t->work != NULL) *t->work += segment.len - skip;
    return (struct bytes){segment.at + skip, segment.len - skip};
}

struct key_tail key_tail_store(struct tree *t, struct bytes key)
{
    const struct bytes rest = tail_of(key);
    const struct key_tail tail = {t->last_page_number + 1, rest.len};

    for (size_t at = 0; at < rest.len; at += KEY_TAIL_SEGMENT_BYTES)
        t->pages->put(t->pages->ctx, ++t->last_page_number,
                      (struct bytes){rest.at + at, segment_len(tail, at)}, true);
    return tail;
}

void key_tail_drop(const struct tree *t, struct key_tail tail)
{
    for (uint64_t at = 0; at < tail.len; at += KEY_TAIL_SEGMENT_BYTES)
        t->pages->drop(t->pages->ctx, tail.first_page + at / KEY_TAIL_SEGMENT_BYTES);
}

void key_tail_encode(struct key_tail tail, struct buf *out)
{
    buf_put_varint(out, tail.first_page);
    buf_put_varint(out, tail.len);
}

struct key_tail key_tail_take(struct page_entry *e)
{
    struct cursor in = cursor_of(e->value);
    struct key_tail tail = {0};

    check(get_varint(&in, &tail.first_page) && get_varint(&in, &tail.len));
    e->value = (struct bytes){in.at, cursor_remaining(&in)};
    return tail;
}

void key_tail_read(const struct tree *t, struct key_tail tail, struct buf *out)
{
    for (uint64_t at = 0; at < tail.len; at += KEY_TAIL_SEGMENT_BYTES) {
        const struct bytes segment = read_segment(t, tail, at);
        buf_put(out, segment.at, segment.len);
    }
}

int key_tail_compare(const struct tree *t, struct key_tail tail, struct bytes key, size_t *n_equal)
{
    const struct bytes rest = tail_of(key);

    while (*n_equal < tail.len && *n_equal < rest.len) {
        const struct bytes stored = read_segment(t, tail, *n_equal);
        const struct bytes wanted = {rest.at + *n_equal, rest.len - *n_equal};
        const size_t len = bytes_common_prefix_len(stored, wanted);

        *n_equal += len;
        if (len < stored.len && len < wanted.len) return stored.at[len] - wanted.at[len];
    }
    return (tail.len > rest.len) - (tail.len < rest.len);
}
