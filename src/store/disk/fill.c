/* SPDX-License-Identifier: Apache-2.0 */
/* Loads large values from the storage engine into memory. Each event loop iteration loads
 * a limited amount, so that a large reply does not delay other requests. Each load
 * (struct fill) has its own reader, so later writes do not affect the value. */
#include "base/check.h"
#include "store/quarantine.h"

enum { FILL_BYTES_A_TURN = 8 << 20 };

struct fill {
    struct fill *next;
    struct block *block;
    struct kv_reader *reader;
    uint64_t place, length;
    uint32_t gen;
    uint32_t suffix_len;
    uint8_t suffix[SUFFIX_MAX];
};

/* Returns true if the new read transaction `reader` sees the same version of the key as
 * `item`. If a checkpoint has just committed, `reader` may see a newer version than the
 * store's own read transaction does. */
static bool shows_same(struct store *s, struct kv_reader *reader, const struct fill *f,
                       const struct item *item)
{
    struct ekey at;
    struct bytes value;
    struct record r;

    ekey_data(&at, f->gen, f->place, (struct bytes){f->suffix, f->suffix_len});
    return s->config.kv.ops->get(reader, ekey_bytes(&at), &value) && record_decode(value, &r) &&
           r.change.v == item->change.v && r.length == item->value.len;
}

static void fill_end(struct store *s, struct fill **at)
{
    struct fill *f = *at;

    *at = f->next;
    s->config.kv.ops->reader_close(s->config.kv.engine, f->reader);
    block_unref(f->block);
    mem_free(s->config.mem, f, sizeof *f);
}

static void fill_piece(struct store *s, struct fill *f)
{
    struct buf *out = &f->block->bytes;
    const uint32_t n = (uint32_t)(out->len / STORE_PIECE_BYTES);
    struct ekey at;
    struct bytes piece;

    ekey_piece(&at, f->gen, f->place, (struct bytes){f->suffix, f->suffix_len}, n);
    if (piece_read(s->config.kv.ops, f->reader, &at, piece_len(f->length, n), &piece)) {
        buf_put(out, piece.at, piece.len);
        return;
    }
    /* If the piece has changed since its verification (verification.h), the start of the reply
     * may have been sent, so its sender has to close the connection. A retry of the command finds the key in quarantine. */
    f->block->is_broken = true;
    (void)store_report_corrupt(s, ekey_bytes(&at));
}

/* Returns whether `length` more bytes and all other loads fit into one event loop iteration. */
static bool fits_iteration(const struct store *s, uint64_t length)
{
    for (const struct fill *f = s->fills; f != NULL && length <= FILL_BYTES_A_TURN; f = f->next)
        length += f->length;
    return length <= FILL_BYTES_A_TURN;
}

struct block *store_share(struct store *s, struct bytes key, const struct item *item,
                          bool *needs_verification)
{
    struct kv_reader *reader = s->config.kv.ops->reader_open(s->config.kv.engine);
    const bool is_immediate = fits_iteration(s, item->value.len);
    struct fill *f = mem_zero(s->config.mem, sizeof *f);
    uint8_t room[SUFFIX_MAX];
    const struct bytes suffix = suffix_of(key, room);
    struct buf bytes = buf_new(s->config.mem);

    f->reader = reader;
    f->place = key_place_of(key).v;
    f->gen = s->root.gen;
    f->length = item->value.len;
    f->suffix_len = (uint32_t)suffix.len;
    if (suffix.len > 0) memcpy(f->suffix, suffix.at, suffix.len);
    bool loads = shows_same(s, reader, f, item);
    if (loads && !is_immediate && needs_verification != NULL) {
        *needs_verification = s->verification_waits = true;
        loads = false;
    }
    /* Reserve the value's full size now, so that the buffer is not reallocated while it
     * is being filled. */
    if (loads) buf_reserve(&bytes, f->length);
    f->block = block_take(&bytes);
    f->next = s->fills;
    s->fills = f;
    while (loads && is_immediate && f->block->bytes.len < f->length && !f->block->is_broken)
        fill_piece(s, f);
    if (loads && !f->block->is_broken) return block_ref(f->block);
    fill_end(s, &s->fills);
    return NULL;
}

bool store_fill(struct store *s)
{
    uint64_t left = FILL_BYTES_A_TURN;

    while (s->fills != NULL && left >= STORE_PIECE_BYTES) {
        struct fill *f = s->fills;
        if (f->block->refs > 1 && f->block->bytes.len < f->length && !f->block->is_broken) {
            fill_piece(s, f);
            left -= STORE_PIECE_BYTES;
        } else {
            fill_end(s, &s->fills);
        }
    }
    return s->fills != NULL;
}

void fills_free(struct store *s)
{
    while (store_fill(s)) {
    }
}
