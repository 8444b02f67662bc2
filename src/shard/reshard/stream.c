/* SPDX-License-Identifier: Apache-2.0 */
/* Builds, keeps and resends the batches for one destination. See stream.h. */
#include "shard/reshard/stream.h"

#include "base/check.h"

enum {
    RETRY_MS = 5, /* The delay before resending a refused batch. */
    /* The retry delay and the timeout grow by these amounts per byte of the batch. */
    RETRY_NS_PER_BYTE = 8,
    TIMEOUT_NS_PER_BYTE = 64,
    TIMEOUTS_MAX = 3, /* After this many timeouts, the stream tries another server. */
};

/* ---- filling ---- */

static size_t open_batch_bytes(const struct reshard_stream *x)
{
    return x->open.len + x->open_system.len;
}

/* Opens a batch unless one is open. */
static void open_batch(struct reshard_stream *x)
{
    if (x->open.len > 0) return;
    const size_t head_bytes = batch_header_bytes(&x->record);

    memset(buf_extend(&x->open, head_bytes), 0, head_bytes);
    x->totals->queued_bytes += head_bytes;
}

static void close_batch(struct reshard_stream *x)
{
    struct closed_batch *batch = mem_alloc_zeroed(x->open.mem, sizeof *batch);

    open_batch(x);
    x->record.sequence++;
    batch_set_header(&x->open, &x->record);
    buf_put(&x->open, x->open_system.at, x->open_system.len);
    buf_free(&x->open_system);
    batch->block = block_from_buf(&x->open);
    *(x->first == NULL ? &x->first : &x->last->next) = batch;
    x->last = batch;
}

static void free_first_batch(struct reshard_stream *x)
{
    struct closed_batch *batch = x->first;

    x->first = batch->next;
    block_unref(batch->block);
    mem_free(x->open.mem, batch, sizeof *batch);
}

void reshard_stream_begin(struct reshard_stream *x, struct mem *mem, struct group_id destination,
                          const struct stream_record *record, struct stream_totals *totals)
{
    *x = (struct reshard_stream){.destination = destination,
                                 .totals = totals,
                                 .record = *record,
                                 .open = buf_new(mem),
                                 .open_system = buf_new(mem),
                                 .is_stalled = true};
    close_batch(x);
}

void reshard_stream_free(struct reshard_stream *x)
{
    while (x->first != NULL)
        free_first_batch(x);
    buf_free(&x->open);
    buf_free(&x->open_system);
}

void reshard_stream_advance(struct reshard_stream *x, struct stream_position after)
{
    if (!x->record.has_position) return;
    open_batch(x);
    x->record.position = after;
}

void reshard_stream_add_effect(struct reshard_stream *x, const struct effect *e,
                               struct stream_position after)
{
    check(x->missing_bytes == 0);
    open_batch(x);
    x->record.position = after;

    const size_t before = open_batch_bytes(x);
    effect_encode((e->flags & EFFECT_SYSTEM) != 0 ? &x->open_system : &x->open, e);
    x->totals->queued_bytes += open_batch_bytes(x) - before;
    if (open_batch_bytes(x) >= BATCH_BYTES) close_batch(x);
}

/* The batch has no system items, so the destination can log it without copying. */
void reshard_stream_begin_large_value(struct reshard_stream *x, const struct effect *e,
                                      struct stream_position after)
{
    if (x->open.len > 0) close_batch(x);
    open_batch(x);
    x->record.position = after;
    buf_reserve(&x->open, effect_size_max(e));
    effect_encode_header(&x->open, e);
    x->totals->queued_bytes += x->open.len - batch_header_bytes(&x->record);
    x->missing_bytes = e->value.len;
}

void reshard_stream_append_value(struct reshard_stream *x, struct bytes part)
{
    check(part.len <= x->missing_bytes);
    buf_put(&x->open, part.at, part.len);
    x->totals->queued_bytes += part.len;
    x->missing_bytes -= part.len;
    if (x->missing_bytes == 0) close_batch(x);
}

void reshard_stream_flush(struct reshard_stream *x)
{
    if (x->open.len > 0 && x->first == NULL && x->missing_bytes == 0) close_batch(x);
}

void reshard_stream_close_end_batch(struct reshard_stream *x, const struct stream_record *end)
{
    const struct stream_record before = x->record;

    x->record = *end;
    x->record.source = before.source;
    x->record.id = before.id;
    x->record.sequence = before.sequence;
    x->record.has_position = before.has_position;
    x->record.position = before.position;
    x->record.flags |= STREAM_IS_END | (before.flags & STREAM_IS_LOGICAL);
    close_batch(x);
    x->record.flags &= (uint8_t)~STREAM_IS_END;
}

bool reshard_stream_end_copy(struct reshard_stream *x)
{
    if (x->last_copy_sequence == 0) x->last_copy_sequence = x->record.sequence + (x->open.len > 0);
    /* Later batches keep the flag until then, because a reply confirms all earlier batches. */
    if (x->window.acked >= x->last_copy_sequence) x->record.flags &= (uint8_t)~STREAM_IS_COPY;
    return (x->record.flags & STREAM_IS_COPY) == 0;
}

/* ---- sending ---- */

static bool is_large_batch(const struct closed_batch *batch)
{
    return batch->block->bytes.len >= BATCH_LARGE_BYTES;
}

struct block *reshard_stream_next_batch(struct reshard_stream *x, struct instant now)
{
    const struct closed_batch *batch = x->first;
    bool follows_large = false;

    if (x->window.sent == x->record.sequence || x->leader.v == 0 || now.ns < x->send_at.ns)
        return NULL;
    for (uint64_t i = x->window.acked; i < x->window.sent; i++, batch = batch->next)
        follows_large |= is_large_batch(batch);
    if (follows_large && !is_large_batch(batch)) return NULL;
    if (resend_window_in_flight(&x->window) == 0) x->window.waits_since = now;
    x->window.sent++;
    return batch->block;
}

/* Makes the stream resend the batches after `sequence`, beginning `delay_ns` from now. */
static void rewind_stream(struct reshard_stream *x, uint64_t sequence, struct instant now,
                          uint64_t delay_ns)
{
    resend_window_rewind(&x->window, sequence);
    x->send_at.ns = now.ns + delay_ns;
    resend_window_start_timer(&x->window, x->send_at);
}

void reshard_stream_redirect(struct reshard_stream *x, struct server_id to, struct instant now)
{
    rewind_stream(x, x->window.acked, now,
                  to.v == 0 || to.v == x->leader.v ? RETRY_MS * NS_PER_MS : 0);
    x->is_stalled |= x->first != NULL;
    x->leader = to;
}

static void on_committed(struct reshard_stream *x, uint64_t sequence, struct instant now)
{
    for (uint64_t n = resend_window_acknowledge(&x->window, sequence); n > 0; n--) {
        x->totals->queued_bytes -= x->first->block->bytes.len;
        x->totals->committed_bytes += x->first->block->bytes.len;
        free_first_batch(x);
        resend_window_start_timer(&x->window, now);
        x->is_stalled = false;
    }
}

/* Returns the size of the closed batches up to `sequence`. */
static uint64_t batch_bytes_upto(const struct reshard_stream *x, uint64_t sequence)
{
    const struct closed_batch *batch = x->first;
    uint64_t bytes = 0;

    for (uint64_t i = x->window.acked; i < sequence && batch != NULL; i++) {
        bytes += batch->block->bytes.len;
        batch = batch->next;
    }
    return bytes;
}

void reshard_stream_on_reply(struct reshard_stream *x, const struct batch_reply *reply,
                             struct instant now)
{
    if (reply->sequence > x->record.sequence) return;
    if (reply->status == BATCH_COMMITTED) {
        if (x->window.acked == 0 && reply->has_position)
            x->inherited = x->record.position = reply->position;
        on_committed(x, reply->sequence, now);
    } else if (reply->pass != x->window.pass) {
        return;
    } else if (reply->status == BATCH_NOT_LEADER) {
        reshard_stream_redirect(x, reply->leader, now);
        x->send_at.ns = now.ns + RETRY_MS * NS_PER_MS;
    } else if (reply->sequence < x->window.acked) {
        /* The replying leader lacks committed batches, so it has been deposed. Look for the new
         * leader. */
        reshard_stream_redirect(x, (struct server_id){0}, now);
    } else {
        const uint64_t bytes = batch_bytes_upto(x, reply->sequence + 1) -
                               batch_bytes_upto(x, reply->sequence);
        /* If the destination has logged every batch, resend the last one anyway, to get a reply
         * about its commit. */
        const bool has_all = reply->sequence == x->record.sequence && x->first != NULL;
        rewind_stream(x, reply->sequence - has_all, now,
                      RETRY_MS * NS_PER_MS + bytes * RETRY_NS_PER_BYTE);
    }
}

struct instant reshard_stream_check_timeout(struct reshard_stream *x, struct instant now,
                                            uint64_t base_ns)
{
    if (x->first == NULL) return (struct instant){0};
    if (now.ns < x->send_at.ns) return x->send_at;
    if (resend_window_in_flight(&x->window) == 0) return now;

    x->window.timeout_ns = base_ns + batch_bytes_upto(x, x->window.sent) * TIMEOUT_NS_PER_BYTE;
    if (!resend_window_poll_timer(&x->window, now)) return resend_window_due_at(&x->window);
    x->is_stalled = true;
    if (x->window.n_timeouts == TIMEOUTS_MAX)
        reshard_stream_redirect(x, (struct server_id){0}, now);
    else
        x->window.sent--;
    return now;
}
