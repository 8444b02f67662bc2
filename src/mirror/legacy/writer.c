/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the entries of one feed stream to one shard of the target. See writer.h. */
#include "mirror/legacy/writer.h"

#include <errno.h>
#include <stdio.h>

#include "base/text.h"
#include "libclient/report.h"
#include "resp/reply.h"

enum {
    /* The target applies a batch in one event loop iteration. An entry is never split. */
    BATCH_BYTES_MAX = 128 << 10,
    /* The stream pauses when this many batches or bytes are queued. Its next reply then carries
     * more entries. */
    BATCHES_MAX = 64,
    SHARD_BYTES_MAX = 8 << 20,
    KEYSPACE_BYTES_MAX = 64 << 20,
    RETRY_STEP_MS = 50,
    RETRY_MAX_MS = 1000,
    /* A writer that waits for another process to copy the shard takes over when the stored cursor
     * has not changed for this long. */
    STANDBY_MS = 1000,
    SNAPSHOT_STANDBY_MS = 5000,
};

struct apply_batch {
    struct apply_batch *next;
    struct buf command;
    char cursor[MIRROR_CURSOR_MAX + 1]; /* The cursor after the batch. */
};

enum mirror_result mirror_writer_open(struct mirror_writer *w, struct mirror *m,
                                      const struct resp_value *row)
{
    const size_t share = KEYSPACE_BYTES_MAX / m->target_shards.reply->n;
    struct mirror_cursor cursor;

    *w = (struct mirror_writer){.m = m,
                                .state = WRITER_DISCONNECTED,
                                .queued_bytes_max = share < SHARD_BYTES_MAX ? share
                                                                            : SHARD_BYTES_MAX};
    copy_to_str(w->cursor_name, sizeof w->cursor_name, row_get_text(row, "name"));
    copy_to_str(w->stored_cursor, sizeof w->stored_cursor, row_get_text(row, "cursor"));
    if (mirror_cursor_parse(bytes_of_str(w->stored_cursor), &cursor))
        w->stream = feed_reader_add_stream(&m->source, cursor.stream, cursor.id, BYTES_OF(""));
    if (w->stream == NULL)
        return target_set_error(&m->target, MIRROR_RETRY, "the shards of the target have changed");
    w->stream->context = w;
    return MIRROR_OK;
}

/* ---- the queue ---- */

static void drop_first_batch(struct mirror_writer *w)
{
    struct apply_batch *b = w->first;

    w->first = b->next;
    w->n_batches--;
    w->queued_bytes -= b->command.len;
    buf_free(&b->command);
    mem_free(&w->m->mem, b, sizeof *b);
}

static void drop_all_batches(struct mirror_writer *w)
{
    while (w->first != NULL)
        drop_first_batch(w);
    w->unsent = NULL;
}

static void acknowledge_first_batch(struct mirror_writer *w)
{
    memcpy(w->stored_cursor, w->first->cursor, sizeof w->stored_cursor);
    drop_first_batch(w);
}

/* Queues one batch with the effects of `n` entries, which have `bytes` bytes. */
static void add_batch(struct mirror_writer *w, const struct feed_entry *entries, uint32_t n,
                      size_t bytes)
{
    const char *old = w->first != NULL ? w->last->cursor : w->stored_cursor;
    struct apply_batch *b = mem_alloc_zeroed(&w->m->mem, sizeof *b);
    struct reply out = {&b->command, 2};
    const struct feed_entry *newest = n > 0 ? &entries[n - 1] : NULL;
    const struct bytes time = newest != NULL ? row_get_text(newest->fields, "time") : BYTES_OF("");

    if (newest != NULL)
        snprintf(b->cursor, sizeof b->cursor, "%s %.*s", w->stream->name, BYTES_ARGS(newest->id));
    else
        memcpy(b->cursor, old, sizeof b->cursor);
    b->command = buf_new(&w->m->mem);
    reply_array(&out, time.len > 0 ? 7 : 6);
    const char *const words[] = {"MIRROR", "APPLY", w->cursor_name, old, b->cursor};
    for (size_t i = 0; i < sizeof words / sizeof *words; i++)
        reply_bulk_str(&out, words[i]);
    reply_bulk_begin(&out, bytes);
    for (uint32_t i = 0; i < n; i++)
        buf_put(&b->command, entries[i].data.at, entries[i].data.len);
    reply_bulk_end(&out);
    if (time.len > 0) reply_bulk(&out, time);

    if (w->first == NULL && w->state == WRITER_WRITING) w->due_ms = clock_ms() + CALL_TIMEOUT_MS;
    *(w->first != NULL ? &w->last->next : &w->first) = b;
    w->last = b;
    if (w->unsent == NULL) w->unsent = b;
    w->n_batches++;
    w->queued_bytes += b->command.len;
}

void mirror_writer_add_entries(struct mirror_writer *w, const struct feed_entry *entries,
                               uint32_t n)
{
    size_t bytes = 0;

    for (uint32_t first = 0, i = 0; i < n; i++) {
        bytes += entries[i].data.len;
        if (i + 1 < n && bytes + entries[i + 1].data.len <= BATCH_BYTES_MAX) continue;
        add_batch(w, entries + first, i + 1 - first, bytes);
        first = i + 1;
        bytes = 0;
    }
}

void mirror_writer_add_heartbeat(struct mirror_writer *w)
{
    struct mirror_cursor cursor;

    /* Send no heartbeat while the stream waits for a new snapshot. The stream's id then differs
     * from the stored cursor's. */
    if (w->first == NULL && mirror_cursor_parse(bytes_of_str(w->stored_cursor), &cursor) &&
        bytes_equal_str(cursor.id, w->stream->id))
        add_batch(w, NULL, 0, 0);
}

bool mirror_writer_is_idle(const struct mirror_writer *w)
{
    return w->first == NULL && !w->is_standing_by;
}

/* ---- the connection ---- */

static void disconnect_writer(struct mirror_writer *w)
{
    if (w->state != WRITER_DISCONNECTED) resp_client_close(&w->client);
    w->state = WRITER_DISCONNECTED;
}

void mirror_writer_close(struct mirror_writer *w)
{
    disconnect_writer(w);
    drop_all_batches(w);
}

/* Schedules a connection to another server. */
static enum mirror_result schedule_reconnect(struct mirror_writer *w, struct bytes why)
{
    const uint64_t pause_ms = (uint64_t)w->n_failures++ * RETRY_STEP_MS;

    if (w->n_failures == 1)
        print_problem("%s: target: %.*s; retrying", w->m->keyspace, BYTES_ARGS(why));
    disconnect_writer(w);
    if (w->m->target.link.current == w->server_index) link_avoid_server(&w->m->target.link);
    w->due_ms = clock_ms() + (pause_ms < RETRY_MAX_MS ? pause_ms : RETRY_MAX_MS);
    return MIRROR_OK;
}

static enum mirror_result request_stored_cursor(struct mirror_writer *w)
{
    w->state = WRITER_FETCHING_CURSOR;
    w->due_ms = clock_ms() + CALL_TIMEOUT_MS;
    if (resp_client_send_command(&w->client, COMMAND_WORDS("MIRROR", "POSITION", w->cursor_name)))
        return MIRROR_OK;
    return schedule_reconnect(w, bytes_of_str(w->client.error));
}

static enum mirror_result connect_target(struct mirror_writer *w)
{
    struct cluster_link *l = &w->m->target.link;

    w->server_index = l->current;
    if (!l->is_open && !link_connect_by_index(l, l->current))
        /* If the credentials are refused, run mirror_set_up() again, which finds out whether every
         * server refuses them. */
        return l->is_denied ? target_set_error(&w->m->target, MIRROR_RETRY, "target: %s", l->error)
                            : schedule_reconnect(w, bytes_of_str(l->error));
    w->client = l->client; /* The writer takes over the link's connection. */
    l->is_open = false;
    resp_client_set_blocking(&w->client, false);
    return request_stored_cursor(w);
}

/* ---- replies ---- */

static bool has_batch_for(const struct mirror_writer *w, struct bytes cursor)
{
    for (const struct apply_batch *b = w->first; b != NULL; b = b->next)
        if (bytes_equal_str(cursor, b->cursor)) return true;
    return false;
}

static enum mirror_result handle_stored_cursor(struct mirror_writer *w, struct bytes text)
{
    struct mirror_cursor cursor;

    if (!mirror_cursor_parse(text, &cursor) || !bytes_equal_str(cursor.stream, w->stream->name))
        return target_retry_quietly(&w->m->target);
    while (has_batch_for(w, text))
        acknowledge_first_batch(w);
    if (!bytes_equal_str(text, w->stored_cursor)) {
        if (!w->is_standing_by)
            mirror_print(w->m->keyspace, "another process is copying shard %u; standing by",
                         w->stream->shard);
        drop_all_batches(w);
        copy_to_str(w->stored_cursor, sizeof w->stored_cursor, text);
        w->is_standing_by = true;
        w->state = WRITER_STANDBY;
        w->due_ms = clock_ms() +
                    (mirror_cursor_is_partial(text) ? SNAPSHOT_STANDBY_MS : STANDBY_MS);
        return MIRROR_OK;
    }
    if (w->is_standing_by) feed_stream_rewind(w->stream, cursor.id);
    w->is_standing_by = false;
    w->state = WRITER_WRITING;
    w->unsent = w->first;
    w->sent_bytes = 0;
    return MIRROR_OK;
}

static enum mirror_result handle_target_reply(struct mirror_writer *w,
                                              const struct resp_value *reply)
{
    if (mirror_reply_is_error(reply, ERROR_POSITION_MOVED)) {
        /* Disconnecting discards the replies to the batches that were sent after this one. */
        disconnect_writer(w);
        w->due_ms = 0;
        return MIRROR_OK;
    }
    if (mirror_has_target_changed(reply)) return target_retry_quietly(&w->m->target);
    if (is_transient_or_full_error(reply)) return schedule_reconnect(w, reply->text);
    if (reply->kind == VALUE_ERROR)
        return target_set_error(
            &w->m->target, MIRROR_FAILED, "target: %.*s%s", BYTES_ARGS(reply->text),
            mirror_reply_is_error(reply, ERROR_EFFECTS_CONFLICT) ? "; use --replace" : "");
    w->due_ms = clock_ms() + CALL_TIMEOUT_MS;
    if (w->state == WRITER_FETCHING_CURSOR) return handle_stored_cursor(w, reply->text);
    if (w->state != WRITER_WRITING || w->first == w->unsent)
        return schedule_reconnect(w, BYTES_OF("unexpected reply"));
    acknowledge_first_batch(w);
    w->n_failures = 0;
    return MIRROR_OK;
}

static enum mirror_result receive_target_replies(struct mirror_writer *w)
{
    enum mirror_result result = MIRROR_OK;
    const struct resp_value *reply;

    while (result == MIRROR_OK && w->state != WRITER_DISCONNECTED) {
        if (!resp_client_try_receive(&w->client, &reply))
            return schedule_reconnect(w, bytes_of_str(w->client.error));
        if (reply == NULL) break;
        result = handle_target_reply(w, reply);
    }
    return result;
}

static void send_batches(struct mirror_writer *w)
{
    char text[TRANSPORT_ERROR_MAX];

    while (w->state == WRITER_WRITING && w->unsent != NULL) {
        const struct buf *command = &w->unsent->command;
        const ssize_t n = transport_send(
            &w->client.transport,
            (struct bytes){command->at + w->sent_bytes, command->len - w->sent_bytes});
        if (n < 0 && errno != EAGAIN && errno != EINTR)
            schedule_reconnect(
                w, bytes_of_str(transport_error_text(&w->client.transport, errno, text)));
        if (n <= 0) return;
        if (w->unsent == w->first) w->due_ms = clock_ms() + CALL_TIMEOUT_MS;
        w->sent_bytes += (size_t)n;
        if (w->sent_bytes < command->len) continue;
        w->unsent = w->unsent->next;
        w->sent_bytes = 0;
    }
}

static enum mirror_result handle_timer(struct mirror_writer *w)
{
    if (w->state == WRITER_DISCONNECTED) return connect_target(w);
    if (w->state == WRITER_STANDBY) return request_stored_cursor(w);
    if (w->state == WRITER_WRITING && w->first == NULL) {
        w->due_ms = clock_ms() + CALL_TIMEOUT_MS;
        return MIRROR_OK;
    }
    return schedule_reconnect(w, BYTES_OF("timed out waiting for a reply"));
}

enum mirror_result mirror_writer_do_io(struct mirror_writer *w, struct pollfd *fd)
{
    enum mirror_result result = (fd->revents & ~POLLOUT) != 0 ? receive_target_replies(w)
                                                              : MIRROR_OK;

    if (result == MIRROR_OK && clock_ms() >= w->due_ms) result = handle_timer(w);
    if (result == MIRROR_OK) send_batches(w);
    const bool sends = w->state == WRITER_WRITING && w->unsent != NULL;
    *fd = (struct pollfd){.fd = w->state != WRITER_DISCONNECTED ? w->client.transport.fd : -1,
                          .events = sends ? POLLIN | POLLOUT : POLLIN};
    w->stream->is_paused = w->is_standing_by || w->n_batches >= BATCHES_MAX ||
                           w->queued_bytes >= w->queued_bytes_max;
    return result;
}
