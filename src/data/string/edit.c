/* SPDX-License-Identifier: Apache-2.0 */
/* Implements partial reads and writes of strings, and decides when a string is split into
 * chunks. */
#include "data/string/edit.h"

#include "data/string/chunks.h"

static const uint8_t zero = 0;

/* ---- Reading ---- */

struct reader {
    const struct view *view;
    struct tree_pages pages;
    struct collection c;
};

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct reader *r = ctx;

    return r->view->chunk(r->view->ctx, r->c.id, number);
}

static void reader_open(struct reader *r, const struct command_call *call, const struct item *item)
{
    r->view = call->view;
    r->pages = (struct tree_pages){.find = find_page, .ctx = r};
    collection_open(&r->c, item->value, &r->pages, scratch_mem(call));
}

uint64_t edit_chunks_len(const struct command_call *call, const struct item *item)
{
    struct reader r;

    reader_open(&r, call, item);
    const uint64_t len = chunks_len(&r.c.tree);
    collection_close(&r.c);
    return len;
}

void edit_chunks_read(const struct command_call *call, const struct item *item, uint64_t from,
                      uint64_t len, struct buf *out)
{
    struct reader r;

    reader_open(&r, call, item);
    chunks_read(&r.c.tree, from, len, out);
    collection_close(&r.c);
}

void edit_read_item(const struct command_call *call, const struct item *item, uint64_t from,
                    uint64_t len, struct buf *out)
{
    const uint64_t end = eval_value_len(call, item);
    const uint64_t rest = from < end ? end - from : 0, there = len < rest ? len : rest;

    if (there > 0) eval_value_put(call, call->args[1], item, from, there, out);
    if (there < len) memset(buf_extend(out, len - there), 0, len - there);
}

void edit_read(const struct edit *e, uint64_t from, uint64_t len, struct buf *out)
{
    struct item now = {.type = ITEM_STRING};

    if (e->in_chunks)
        eval_key_find(e->call, e->call->args[1], &now);
    else
        now.value = (struct bytes){e->whole.at + e->begin, e->len};
    edit_read_item(e->call, &now, from, len, out);
}

/* ---- Writing ---- */

void edit_write(struct edit *e, uint64_t from, struct bytes bytes)
{
    const struct command_call *call = e->call;
    uint8_t room[CHUNK_KEY_BYTES];

    check(from + bytes.len <= e->len);
    if (bytes.len == 0) return;
    if (!e->in_chunks) {
        memcpy(e->whole.at + e->begin + from, bytes.at, bytes.len);
        return;
    }
    const struct effect effect = {
        .kind = EFFECT_PUT,
        .flags = e->reached == 0 ? EFFECT_CREATED : 0,
        .type = ITEM_CHUNKS,
        .key = call->args[1],
        .field = chunks_key(room, from),
        .value = bytes,
    };
    eval_spend(call, bytes.len + EVAL_ELEMENT_BYTES);
    call->view->emit(call->view->ctx, &effect);
    if (e->reached < from + bytes.len) e->reached = from + bytes.len;
}

/* Replaces a plain string with a chunked string of the same contents. An empty string
 * gets one zero byte, because the key must exist before its TTL can be restored. */
static void cut_into_chunks(struct edit *e)
{
    const struct command_call *call = e->call;
    struct buf value = scratch_new(call);

    edit_read_item(call, &e->old, 0, e->reached > 0 ? e->reached : 1, &value);
    eval_key_clear(call, call->args[1], ITEM_STRING);
    e->reached = 0;
    if (call->view->bugs.chunks_half_cut && value.len > CHUNK_BYTES)
        value.len -= value.len % CHUNK_BYTES;
    edit_write(e, 0, buf_bytes(&value));
    if (e->old.deadline_ms != 0) eval_key_deadline(call, call->args[1], e->old.deadline_ms);
    buf_free(&value);
}

bool edit_begin(struct edit *e, const struct command_call *call, const struct item *old,
                uint64_t end, uint64_t written)
{
    /* Bytes that are written to a chunked string need memory three times: in the log
     * entry, in the uncommitted changes (the overlay) and in the committed state. */
    enum { CUT_COPIES = 3 };
    const uint64_t had = eval_value_len(call, old);
    const uint64_t cut = written + (old->type == ITEM_STRING ? had : 0);

    if (end > VALUE_MAX) {
        eval_refuse(call, ERROR_STRING_LONG);
        return false;
    }
    *e = (struct edit){.call = call, .old = *old, .len = end > had ? end : had, .reached = had};
    e->in_chunks = call->view->page != NULL && !call->many_write && !call->view->in_paxos &&
                   e->len > EDIT_WHOLE_MAX && written < e->len && cut <= EDIT_CUT_MAX;
    if (!eval_room(call, e->in_chunks ? CUT_COPIES * cut : e->len)) return false;
    if (!e->in_chunks) {
        e->whole = eval_value_new(call, call->args[1], e->len, &e->begin);
        edit_read_item(call, old, 0, e->len, &e->whole);
    } else if (old->type == ITEM_STRING) {
        cut_into_chunks(e);
    }
    return true;
}

void edit_end(struct edit *e)
{
    if (!e->in_chunks)
        eval_key_give(e->call, e->call->args[1], &e->old, &e->whole, e->begin, e->old.deadline_ms);
    else if (e->reached < e->len)
        edit_write(e, e->len - 1, (struct bytes){&zero, 1});
}
