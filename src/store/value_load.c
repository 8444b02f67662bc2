/* SPDX-License-Identifier: Apache-2.0 */
/* Loads large values from the storage engine into memory. Each event loop iteration loads
 * a limited amount, so that a large reply does not delay other requests. Each load
 * (struct value_load) has its own reader, so later writes do not affect the value. */
#include "base/check.h"
#include "store/fetch.h"
#include "store/quarantine.h"

enum { LOAD_BYTES_PER_ITERATION = 8 << 20 };

struct value_load {
    struct value_load *next;
    struct block *block;
    struct kv_reader *reader;
    uint64_t position, length;
    uint32_t gen;
    uint32_t suffix_len;
    uint8_t suffix[KEY_SUFFIX_MAX];
};

/* Returns true if the new read transaction `reader` sees the same version of the key as
 * `item`. If a checkpoint has just committed, `reader` may see a newer version than the
 * store's own read transaction does. */
static bool sees_same_version(struct store *s, struct kv_reader *reader, const struct value_load *f,
                              const struct item *item)
{
    struct engine_key at;
    struct bytes value;
    struct item_record r;

    engine_key_for_item(&at, f->gen, f->position, (struct bytes){f->suffix, f->suffix_len});
    return s->config.kv.ops->get(reader, engine_key_bytes(&at), &value) &&
           record_decode(value, &r) && r.changed_at_index.v == item->changed_at_index.v &&
           r.length == item->value.len;
}

static void end_value_load(struct store *s, struct value_load **at)
{
    struct value_load *f = *at;

    *at = f->next;
    s->config.kv.ops->reader_close(s->config.kv.engine, f->reader);
    block_unref(f->block);
    mem_free(s->config.mem, f, sizeof *f);
}

static void load_next_piece(struct store *s, struct value_load *f)
{
    struct buf *out = &f->block->bytes;
    const uint32_t n = (uint32_t)(out->len / STORE_PIECE_BYTES);
    struct engine_key at;
    struct bytes piece;

    engine_key_for_piece(&at, f->gen, f->position, (struct bytes){f->suffix, f->suffix_len}, n);
    if (value_piece_read(s->config.kv.ops, f->reader, &at, value_piece_len(f->length, n), &piece)) {
        buf_put(out, piece.at, piece.len);
        return;
    }
    if (s->deferral.has_deferred) return;
    /* The piece became corrupt after it was verified (verification.h). Part of the reply may
     * already be sent, so the connection must be closed. A retry of the command finds the key in
     * quarantine. */
    f->block->is_source_corrupt = true;
    (void)store_report_corrupt(s, engine_key_bytes(&at));
}

/* Returns whether one event loop iteration can load `length` bytes in addition to all loads in
 * progress. */
static bool fits_in_one_iteration(const struct store *s, uint64_t length)
{
    for (const struct value_load *f = s->value_loads;
         f != NULL && length <= LOAD_BYTES_PER_ITERATION; f = f->next)
        length += f->length;
    return length <= LOAD_BYTES_PER_ITERATION;
}

struct block *store_start_value_load(struct store *s, struct bytes key, const struct item *item,
                                     bool *needs_verification)
{
    struct kv_reader *reader = s->config.kv.ops->reader_open(s->config.kv.engine);
    const bool is_immediate = fits_in_one_iteration(s, item->value.len);
    struct value_load *f = mem_alloc_zeroed(s->config.mem, sizeof *f);
    uint8_t scratch[KEY_SUFFIX_MAX];
    const struct bytes suffix = engine_key_suffix(key, scratch);
    struct buf bytes = buf_new(s->config.mem);

    s->config.kv.ops->set_deferral(reader, &s->deferral);
    f->reader = reader;
    f->position = key_position_of(key).v;
    f->gen = s->root.gen;
    f->length = item->value.len;
    f->suffix_len = (uint32_t)suffix.len;
    if (suffix.len > 0) memcpy(f->suffix, suffix.at, suffix.len);
    bool loads = sees_same_version(s, reader, f, item);
    if (loads && !is_immediate && needs_verification != NULL) {
        *needs_verification = s->verification_waits = true;
        loads = false;
    }
    /* Reserve the value's full size now, so that the buffer is not reallocated while it
     * is being filled. */
    if (loads) buf_reserve(&bytes, f->length);
    f->block = block_from_buf(&bytes);
    f->next = s->value_loads;
    s->value_loads = f;
    while (loads && is_immediate && f->block->bytes.len < f->length &&
           !f->block->is_source_corrupt) {
        load_next_piece(s, f);
        loads = !s->deferral.has_deferred;
    }
    if (loads && !f->block->is_source_corrupt) return block_ref(f->block);
    end_value_load(s, &s->value_loads);
    return NULL;
}

static bool continue_value_loads(struct store *s, bool may_defer)
{
    const struct kv_deferral outer = store_begin_deferral(s, may_defer);
    uint64_t left = LOAD_BYTES_PER_ITERATION;

    while (s->value_loads != NULL && left >= STORE_PIECE_BYTES) {
        struct value_load *f = s->value_loads;
        if (f->block->refs > 1 && f->block->bytes.len < f->length && !f->block->is_source_corrupt) {
            load_next_piece(s, f);
            left -= STORE_PIECE_BYTES;
        } else {
            end_value_load(s, &s->value_loads);
        }
    }
    (void)store_end_deferral(s, outer);
    return s->value_loads != NULL;
}

bool store_continue_value_loads(struct store *s)
{
    return UNLIKELY(s->value_loads != NULL) && continue_value_loads(s, true);
}

void store_finish_value_loads(struct store *s)
{
    while (continue_value_loads(s, false)) {
    }
}
