/* SPDX-License-Identifier: Apache-2.0 */
/* Implements partial reads and writes of strings, and decides when a string is split into
 * chunks. */
#include "data/string/edit.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "data/collection/chunks.h"
#include "data/collection/elements.h"

enum {
    /* Bytes that are written to a chunked string need memory three times: in the log
     * entry, in the uncommitted changes (the overlay) and in the committed state. */
    CHUNK_WRITE_COPIES = 3,
    LEADERLESS_CHUNKS_FEATURE_LEVEL = 6,
};

static const uint8_t zero = 0;

/* ---- Reading ---- */

uint64_t chunked_string_len(const struct command_call *call, const struct item *item)
{
    struct collection_reader r;

    collection_reader_open(&r, call->view, item, eval_scratch_allocator(call));
    const uint64_t len = chunks_string_len(&r.c.tree);
    collection_close(&r.c);
    return len;
}

void chunked_string_read(const struct command_call *call, const struct item *item, uint64_t from,
                         uint64_t len, struct buf *out)
{
    struct collection_reader r;

    collection_reader_open(&r, call->view, item, eval_scratch_allocator(call));
    chunks_read(&r.c.tree, from, len, out);
    collection_close(&r.c);
}

void string_read_zero_padded(const struct command_call *call, const struct item *item,
                             uint64_t from, uint64_t len, struct buf *out)
{
    const uint64_t end = eval_string_len(call, item);
    const uint64_t rest = from < end ? end - from : 0, n_stored = len < rest ? len : rest;

    if (n_stored > 0) eval_read_string_range(call, call->args[1], item, from, n_stored, out);
    if (n_stored < len) fill_in_steps(out->mem, buf_extend(out, len - n_stored), 0, len - n_stored);
}

bool string_patch_next(struct cursor *in, struct string_patch *out)
{
    return get_varint(in, &out->from) && get_blob(in, &out->bytes);
}

void string_patches_apply(struct bytes patches, uint64_t from, uint8_t *range, uint64_t len)
{
    struct string_patch p;

    for (struct cursor in = cursor_of(patches); string_patch_next(&in, &p);) {
        const uint64_t first = max_u64(from, p.from);
        const uint64_t end = min_u64(from + len, p.from + p.bytes.len);

        if (first < end) memcpy(range + (first - from), p.bytes.at + (first - p.from), end - first);
    }
}

void string_edit_read(const struct string_edit *e, uint64_t from, uint64_t len, struct buf *out)
{
    struct item current = {.type = ITEM_STRING};

    if (e->in_chunks || e->in_patches)
        eval_lookup_key(e->call, e->call->args[1], &current);
    else
        current.value = (struct bytes){e->value_buf.at + e->value_at, e->len};
    string_read_zero_padded(e->call, &current, from, len, out);
    if (e->in_patches)
        string_patches_apply(buf_bytes(&e->value_buf), from, out->at + out->len - len, len);
}

/* ---- Writing ---- */

void string_edit_write(struct string_edit *e, uint64_t from, struct bytes bytes)
{
    const struct command_call *call = e->call;
    uint8_t key_buf[CHUNK_KEY_BYTES];

    check(from + bytes.len <= e->len);
    if (bytes.len == 0) return;
    if (e->in_patches) {
        buf_put_varint(&e->value_buf, from);
        buf_put_varint(&e->value_buf, bytes.len);
        buf_put_in_steps(&e->value_buf, bytes);
        return;
    }
    if (!e->in_chunks) {
        copy_in_steps(e->value_buf.mem, e->value_buf.at + e->value_at + from, bytes);
        return;
    }
    const struct effect effect = {
        .kind = EFFECT_PUT,
        .flags = e->stored_len == 0 ? EFFECT_CREATED : 0,
        .type = ITEM_CHUNKED_STRING,
        .key = call->args[1],
        .field = chunks_encode_key(key_buf, from),
        .value = bytes,
    };
    eval_charge_script_work(call, bytes.len + EVAL_ELEMENT_BYTES);
    call->view->emit(call->view->ctx, &effect);
    if (e->stored_len < from + bytes.len) e->stored_len = from + bytes.len;
}

/* Replaces a plain string with a chunked string of the same contents. An empty string
 * gets one zero byte, because the key must exist before its TTL can be restored. */
static void split_into_chunks(struct string_edit *e)
{
    const struct command_call *call = e->call;
    struct buf value = eval_scratch_buf(call);

    string_read_zero_padded(call, &e->old, 0, e->stored_len > 0 ? e->stored_len : 1, &value);
    call->view->emit(
        call->view->ctx,
        &(struct effect){.kind = EFFECT_DELETE, .key = call->args[1], .is_edit = true});
    e->stored_len = 0;
    if (IS_MUTANT(call->view->mutant, chunks_half_cut) && value.len > CHUNK_BYTES)
        value.len -= value.len % CHUNK_BYTES;
    string_edit_write(e, 0, buf_bytes(&value));
    if (e->old.expires_at_ms != 0) eval_set_expiry(call, call->args[1], e->old.expires_at_ms);
    buf_free(&value);
}

bool string_edit_may_extend(const struct command_call *call, const struct item *old, uint64_t end)
{
    /* An import repeats writes that its source has accepted. */
    const uint64_t limit = call->is_import ? 0 : call->view->string_bytes_max;

    return end <= (limit != 0 ? limit : VALUE_MAX) || end <= eval_string_len(call, old);
}

static bool has_leaderless_chunks(const struct view *view)
{
    return view->old_feature_level == 0 ||
           view->old_feature_level >= LEADERLESS_CHUNKS_FEATURE_LEVEL;
}

/* HyperLogLogs merge as whole values, and are short. An import decides when its keys expire, which
 * needs plain strings. */
static bool may_write_patches(const struct command_call *call)
{
    const enum command_id id = call->command->id;

    return call->is_multi_master && !call->is_import && has_leaderless_chunks(call->view) &&
           (id == COMMAND_SETBIT || id == COMMAND_BITFIELD || id == COMMAND_SETRANGE ||
            id == COMMAND_APPEND);
}

/* Returns whether `bytes` may be written to chunks in one step. MODE paxos has no leader that a
 * stall could depose, so there one slow edit is better than logging the whole string every time. */
static bool may_write_chunks(const struct command_call *call, uint64_t bytes)
{
    const struct view *view = call->view;

    if (view->get_page == NULL || call->is_multi_master) return false;
    if (!view->in_paxos) return bytes <= EDIT_SPLIT_MAX;
    return has_leaderless_chunks(view) &&
           (bytes <= EDIT_UNCHUNKED_MAX ||
            mem_has_space(call->reply->out->mem, CHUNK_WRITE_COPIES * bytes));
}

bool string_edit_begin(struct string_edit *e, const struct command_call *call,
                       const struct item *old, uint64_t end, uint64_t written)
{
    const uint64_t old_len = eval_string_len(call, old);
    const uint64_t chunk_write_bytes = written + (old->type == ITEM_STRING ? old_len : 0);

    if (!string_edit_may_extend(call, old, end)) return eval_fail(call, ERROR_STRING_LONG);
    *e = (struct string_edit){
        .call = call, .old = *old, .len = end > old_len ? end : old_len, .stored_len = old_len};
    e->in_chunks = e->len > EDIT_UNCHUNKED_MAX && written < e->len &&
                   may_write_chunks(call, chunk_write_bytes);
    e->in_patches = e->len > EDIT_UNCHUNKED_MAX && written < e->len && may_write_patches(call);
    if (!eval_require_memory(call, e->in_chunks ? CHUNK_WRITE_COPIES * chunk_write_bytes : e->len))
        return false;
    if (e->in_patches) {
        e->value_buf = eval_scratch_buf(call);
    } else if (!e->in_chunks) {
        e->value_buf = eval_new_value_buffer(call, call->args[1], e->len, &e->value_at);
        string_read_zero_padded(call, old, 0, e->len, &e->value_buf);
    } else if (old->type == ITEM_STRING) {
        split_into_chunks(e);
    }
    return true;
}

static void emit_patches(struct string_edit *e)
{
    uint8_t key_buf[CHUNK_KEY_BYTES];
    const struct effect effect = {
        .kind = EFFECT_PUT,
        .flags = e->old.type == ITEM_NONE ? EFFECT_CREATED : 0,
        .type = ITEM_CHUNKED_STRING,
        .key = e->call->args[1],
        .field = chunks_encode_key(key_buf, e->len),
        .expires_at_ms = e->old.expires_at_ms,
        .value = buf_bytes(&e->value_buf),
    };

    eval_charge_script_work(e->call, effect.value.len + EVAL_ELEMENT_BYTES);
    e->call->view->emit(e->call->view->ctx, &effect);
    buf_free(&e->value_buf);
}

void string_edit_end(struct string_edit *e)
{
    if (e->in_patches)
        emit_patches(e);
    else if (!e->in_chunks)
        eval_edit_string_owned(e->call, e->call->args[1], &e->old, &e->value_buf, e->value_at);
    else if (e->stored_len < e->len)
        string_edit_write(e, e->len - 1, (struct bytes){&zero, 1});
}
