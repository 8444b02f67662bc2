/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the functions of eval.h that read, return and set whole string values. */
#include "base/temporary.h"
#include "data/string/edit.h"

bool eval_require_string(const struct command_call *call, const struct item *item)
{
    if (LIKELY(item_is_string(item->type) || item->type == ITEM_NONE)) return true;
    return eval_fail(call, ERROR_WRONGTYPE);
}

uint64_t eval_string_len(const struct command_call *call, const struct item *item)
{
    return UNLIKELY(item->type == ITEM_CHUNKED_STRING) ? chunked_string_len(call, item)
                                                       : item->value.len;
}

static inline void read_string_part(const struct command_call *call, struct bytes key,
                                    const struct item *item, uint64_t from, uint64_t len,
                                    struct buf *out)
{
    if (UNLIKELY(item->type == ITEM_CHUNKED_STRING)) {
        chunked_string_read(call, item, from, len, out);
        return;
    }
    check(from <= item->value.len && len <= item->value.len - from);
    if (item->value.at != NULL)
        buf_put(out, item->value.at + from, len);
    else
        call->view->read_value(call->view->ctx, key, from, len, out);
}

void eval_read_string_range(const struct command_call *call, struct bytes key,
                            const struct item *item, uint64_t from, uint64_t len, struct buf *out)
{
    enum { PART_BYTES = 1 << 20 }; /* The storage engine reads a value in pieces of this size. */

    if (LIKELY(len <= UNCHARGED_BYTES)) {
        if (len > 0) read_string_part(call, key, item, from, len, out);
        return;
    }
    buf_reserve(out, len);
    for (uint64_t end = from + len, n; from < end; from += n) {
        n = min_u64(end - from, PART_BYTES - from % PART_BYTES);
        coroutine_charge(out->mem, n / BYTES_PER_WORK);
        read_string_part(call, key, item, from, n, out);
    }
}

static bool can_reply_by_reference(const struct command_call *call, const struct item *item)
{
    return call->external != NULL && call->external->block == NULL &&
           item->value.len >= BLOCK_BYTES_MIN;
}

/* Adds a large value to the reply by reference instead of copying it. The value must be
 * in a reference-counted block, or the view must be able to load it into such a block.
 * Returns false if the caller has to copy the value, or to stop because `*waits` is set. */
static bool reply_by_reference(const struct command_call *call, struct bytes key,
                               const struct item *item, bool *waits)
{
    struct external_section f = {.len = item->value.len};

    if (!can_reply_by_reference(call, item)) return false;
    if (item->block != NULL) {
        f.block = block_ref(item->block);
        f.block_offset = (uint64_t)(item->value.at - item->block->bytes.at);
    } else if (item->value.at == NULL) {
        f.block = call->view->share_value(call->view->ctx, key, item, waits);
    }
    if (f.block == NULL) return false;
    reply_bulk_begin(call->reply, f.len);
    f.insert_offset = call->reply->out->len;
    *call->external = f;
    reply_bulk_end(call->reply);
    return true;
}

enum error_code eval_try_reply_string(const struct command_call *call, struct bytes key,
                                      const struct item *item)
{
    const uint64_t len = eval_string_len(call, item);
    /* If the value is already in a reference-counted buffer (block) and the reply only
     * refers to that buffer, the reply needs no extra memory. Check only the reply size
     * limit then. */
    const bool is_in_memory = item->block != NULL && can_reply_by_reference(call, item);
    const enum error_code error = is_in_memory && !eval_exceeds_reply_limit(call, len)
                                      ? ERROR_NONE
                                      : eval_check_reply_capacity(call, len);
    bool waits = false;

    if (UNLIKELY(error != ERROR_NONE)) return error;
    if (reply_by_reference(call, key, item, &waits)) return ERROR_NONE;
    if (UNLIKELY(waits)) {
        *call->aborted = true;
        return ERROR_REPLY_MEMORY; /* This error only ends the command. No client receives it. */
    }
    buf_reserve(call->reply->out, len + 32);
    reply_bulk_begin(call->reply, len);
    eval_read_string_range(call, key, item, 0, len, call->reply->out);
    reply_bulk_end(call->reply);
    return ERROR_NONE;
}

bool eval_reply_string(const struct command_call *call, struct bytes key, const struct item *item)
{
    return eval_require_ok(call, eval_try_reply_string(call, key, item));
}

struct bytes eval_string_in_memory(const struct item *item)
{
    return item->type == ITEM_STRING && item->value.at != NULL ? item->value
                                                               : (struct bytes){NULL, 0};
}

static inline void emit_string_put(const struct command_call *call, struct bytes key,
                                   const struct item *old, struct bytes value, struct block *block,
                                   int64_t expires_at_ms, bool is_edit)
{
    bool created = old->type == ITEM_NONE;

    if (UNLIKELY(call->work_bytes != NULL)) *call->work_bytes += value.len;
    /* If the key holds another type, such as a hash, delete the key first, so that none
     * of its elements remain. */
    if (!created && old->type != ITEM_STRING) {
        call->view->emit(
            call->view->ctx,
            &(struct effect){.kind = EFFECT_DELETE,
                             .flags = item_is_tree_type(old->type) ? EFFECT_WAS_COLLECTION : 0,
                             .key = key,
                             .is_edit = is_edit});
        created = true;
    }
    const struct effect e = {
        .kind = EFFECT_PUT,
        .flags = created ? EFFECT_CREATED : 0,
        .type = ITEM_STRING,
        .key = key,
        .expires_at_ms = expires_at_ms,
        .is_edit = is_edit,
        .value = value,
        .block = block,
    };
    call->view->emit(call->view->ctx, &e);
}

void eval_set_string(const struct command_call *call, struct bytes key, const struct item *old,
                     struct bytes value, int64_t expires_at_ms)
{
    emit_string_put(call, key, old, value, NULL, expires_at_ms, false);
}

void eval_edit_string(const struct command_call *call, struct bytes key, const struct item *old,
                      struct bytes value)
{
    emit_string_put(call, key, old, value, NULL, old->expires_at_ms, true);
}

struct buf eval_new_value_buffer(const struct command_call *call, struct bytes key, uint64_t len,
                                 size_t *at)
{
    struct buf bytes = eval_scratch_buf(call);

    *at = effect_size_max(&(struct effect){.key = key});
    buf_reserve(&bytes, *at + len);
    buf_extend(&bytes, *at);
    return bytes;
}

static inline void emit_owned_string_put(const struct command_call *call, struct bytes key,
                                         const struct item *old, struct buf *bytes, size_t at,
                                         int64_t expires_at_ms, bool is_edit)
{
    const struct bytes value = {bytes->at + at, bytes->len - at};

    if (value.len < BLOCK_BYTES_MIN) {
        emit_string_put(call, key, old, value, NULL, expires_at_ms, is_edit);
        buf_free(bytes);
        return;
    }
    temporary_move_to_parent(bytes);
    struct block *block = block_from_buf(bytes);
    emit_string_put(call, key, old, value, block, expires_at_ms, is_edit);
    block_unref(block);
}

void eval_set_string_owned(const struct command_call *call, struct bytes key,
                           const struct item *old, struct buf *bytes, size_t at,
                           int64_t expires_at_ms)
{
    emit_owned_string_put(call, key, old, bytes, at, expires_at_ms, false);
}

void eval_edit_string_owned(const struct command_call *call, struct bytes key,
                            const struct item *old, struct buf *bytes, size_t at)
{
    emit_owned_string_put(call, key, old, bytes, at, old->expires_at_ms, true);
}
