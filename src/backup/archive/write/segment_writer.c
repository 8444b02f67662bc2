/* SPDX-License-Identifier: Apache-2.0 */
/* Writes segments to the object store. See segment_writer.h. */
#include "backup/archive/write/segment_writer.h"

enum {
    BUFFER_BYTES = 256 << 10,
    UPLOAD_INTERVAL_MS = 10000, /* Each request to S3 costs money. */
    /* A listing reads the whole last segment, and a corrupt segment loses its later times. */
    FILE_INTERVAL_MS = 10 * 60 * 1000,
};

static bool check_result(struct segment_writer *w, bool ok)
{
    if (!ok && !w->has_failed) archive_report_error(w->archive);
    w->has_failed |= !ok;
    return ok;
}

static bool write_buffer(struct segment_writer *w)
{
    if (!w->has_failed) check_result(w, object_write(w->object, buf_bytes(&w->buffer)));
    w->written_bytes += w->buffer.len;
    w->buffer.len = 0;
    if (w->buffer.cap > 16 * BUFFER_BYTES) buf_free(&w->buffer);
    return !w->has_failed;
}

static void begin_segment(struct segment_writer *w, uint32_t flags)
{
    const bool is_file = object_store_can_flush(w->archive->store);
    char name[OBJECT_NAME_MAX];

    w->object = object_writer_open_with_key(w->archive->store, segment_object_name(&w->name, name),
                                            w->state.key_age);
    w->end_due_ms = clock_ms() + (is_file ? FILE_INTERVAL_MS : UPLOAD_INTERVAL_MS);
    if (!check_result(w, w->object != NULL)) return;
    w->state.stores_completeness |= w->may_store_completeness;
    generation_state_encode_head(&w->state, flags, &w->buffer);
    write_buffer(w);
    w->written_bytes = 0; /* A large head must not fill the segment. */
}

void segment_writer_open(struct segment_writer *w, struct archive *a, struct segment_name name,
                         struct generation_state state, uint64_t segment_bytes)
{
    *w = (struct segment_writer){.archive = a,
                                 .state = state,
                                 .name = name,
                                 .segment_bytes = segment_bytes,
                                 .buffer = buf_new(a->mem)};
    begin_segment(w, 0);
}

void segment_writer_append(struct segment_writer *w, const struct segment_record *r)
{
    segment_record_encode(&w->buffer, r);
    if (w->buffer.len >= BUFFER_BYTES) write_buffer(w);
}

uint64_t segment_writer_size(const struct segment_writer *w)
{
    return w->written_bytes + w->buffer.len;
}

bool segment_writer_is_full(const struct segment_writer *w)
{
    return segment_writer_size(w) >= w->segment_bytes;
}

static void begin_next_segment(struct segment_writer *w, uint32_t flags)
{
    if (!check_result(w, object_writer_finish_later(w->object) == OBJECT_OK)) return;
    w->n_later_uploads++;
    if (w->uploading.to_ms == 0) {
        w->uploading = span_list_last_complete(&w->state.spans);
        w->uploading_writes = generation_state_completeness(&w->state);
        w->uploading_number = w->name.number;
        w->n_later_uploads = 0;
    }
    object_writer_close(w->object);
    w->name.number++;
    w->name.previous_epoch = w->name.epoch;
    begin_segment(w, flags);
}

/* Uploads finish in order. Those of another generation only delay the result. */
static void poll_uploads(struct segment_writer *w)
{
    uint32_t n_pending;

    if (!check_result(w, object_store_poll(w->archive->store, 0, &n_pending) == OBJECT_OK) ||
        w->uploading_number == 0 || n_pending > w->n_later_uploads)
        return;
    w->durable = w->uploading;
    w->durable_writes = w->uploading_writes;
    w->last_stored = w->uploading_number;
    w->uploading.to_ms = 0;
    w->uploading_number = 0;
}

static bool write_cut(struct segment_writer *w)
{
    generation_state_encode_cut(&w->state, &w->buffer);
    return write_buffer(w);
}

void segment_writer_cut(struct segment_writer *w)
{
    const struct archive_span newest = span_list_last_complete(&w->state.spans);
    const bool is_file = object_store_can_flush(w->archive->store);
    /* A writer's first restorable time is uploaded immediately. */
    const bool is_first = !is_file && newest.to_ms != 0 && w->durable.to_ms == 0 &&
                          w->uploading.to_ms == 0;

    if (!write_cut(w)) return;
    if (is_first || segment_writer_is_full(w) || clock_ms() >= w->end_due_ms)
        begin_next_segment(w, 0);
    if (w->has_failed) return;
    if (!is_file) {
        poll_uploads(w);
    } else if (check_result(w, object_writer_flush(w->object) == OBJECT_OK)) {
        w->durable = newest;
        w->durable_writes = generation_state_completeness(&w->state);
        w->last_stored = w->name.number;
    }
}

void segment_writer_finish(struct segment_writer *w)
{
    if (write_cut(w)) begin_next_segment(w, HEAD_IS_LAST);
    if (w->has_failed || !check_result(w, object_writer_finish(w->object) == OBJECT_OK)) return;
    w->durable = span_list_last_complete(&w->state.spans);
    w->durable_writes = generation_state_completeness(&w->state);
}

void segment_writer_close(struct segment_writer *w)
{
    object_writer_close(w->object);
    buf_free(&w->buffer);
    generation_state_free(&w->state);
}
