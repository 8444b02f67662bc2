/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the entries of one feed stream to one shard of the target. See writer.h. */
#include "cli/mirror/writer.h"

#include <errno.h>
#include <stdio.h>

#include "cli/status/cluster_snapshot.h"
#include "resp/reply.h"

enum {
    /* The target applies a batch in one event loop iteration. An entry is never split. */
    BATCH_BYTES = 128 << 10,
    /* At these limits the stream pauses, so that its next reply has more entries. */
    BATCHES_MAX = 64,
    SHARD_BYTES_MAX = 8 << 20,
    KEYSPACE_BYTES_MAX = 64 << 20,
    RETRY_STEP_MS = 50,
    RETRY_MAX_MS = 1000,
    /* A writer stops standing by when the cursor has not changed for this long. */
    STANDBY_MS = 1000,
    SNAPSHOT_STANDBY_MS = 5000,
};

struct batch {
    struct batch *next;
    struct buf command;
    char cursor[MIRROR_CURSOR_MAX + 1]; /* The cursor after the batch. */
};

static void copy_text(char *out, size_t size, struct bytes text)
{
    snprintf(out, size, "%.*s", (int)text.len, text.len > 0 ? (const char *)text.at : "");
}

enum mirror_result writer_open(struct writer *w, struct mirror *m, const struct value *row)
{
    const size_t share = KEYSPACE_BYTES_MAX / m->shards.reply->n;
    struct mirror_cursor cursor;

    *w = (struct writer){.m = m,
                         .state = WRITER_DOWN,
                         .bytes_max = share < SHARD_BYTES_MAX ? share : SHARD_BYTES_MAX};
    copy_text(w->name, sizeof w->name, row_text(row, "name"));
    copy_text(w->stored, sizeof w->stored, row_text(row, "cursor"));
    if (mirror_cursor_parse(bytes_of_str(w->stored), &cursor))
        w->stream = feed_reader_add(&m->source, cursor.stream, cursor.id, BYTES_OF(""));
    if (w->stream == NULL)
        return mirror_error(m, MIRROR_RETRY, "the shards of the target have changed");
    w->stream->context = w;
    return MIRROR_OK;
}

/* ---- the queue ---- */

static void drop_first(struct writer *w)
{
    struct batch *b = w->first;

    w->first = b->next;
    w->n_batches--;
    w->bytes -= b->command.len;
    buf_free(&b->command);
    mem_free(&w->m->mem, b, sizeof *b);
}

static void drop_all(struct writer *w)
{
    while (w->first != NULL)
        drop_first(w);
    w->unsent = NULL;
}

static void acknowledge_first(struct writer *w)
{
    memcpy(w->stored, w->first->cursor, sizeof w->stored);
    drop_first(w);
}

/* Queues one batch with the effects of `n` entries, which have `bytes` bytes. */
static void add_batch(struct writer *w, const struct feed_entry *entries, uint32_t n, size_t bytes)
{
    const char *old = w->first != NULL ? w->last->cursor : w->stored;
    struct batch *b = mem_alloc_zeroed(&w->m->mem, sizeof *b);
    struct reply out = {&b->command, 2};
    const struct feed_entry *newest = n > 0 ? &entries[n - 1] : NULL;
    const struct bytes time = newest != NULL ? row_text(newest->fields, "time") : BYTES_OF("");

    if (newest != NULL)
        snprintf(b->cursor, sizeof b->cursor, "%s %.*s", w->stream->name, (int)newest->id.len,
                 (const char *)newest->id.at);
    else
        memcpy(b->cursor, old, sizeof b->cursor);
    b->command = buf_new(&w->m->mem);
    reply_array(&out, time.len > 0 ? 7 : 6);
    const char *const words[] = {"MIRROR", "APPLY", w->name, old, b->cursor};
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
    w->bytes += b->command.len;
}

void writer_add(struct writer *w, const struct feed_entry *entries, uint32_t n)
{
    size_t bytes = 0;

    for (uint32_t first = 0, i = 0; i < n; i++) {
        bytes += entries[i].data.len;
        if (i + 1 < n && bytes + entries[i + 1].data.len <= BATCH_BYTES) continue;
        add_batch(w, entries + first, i + 1 - first, bytes);
        first = i + 1;
        bytes = 0;
    }
}

void writer_add_heartbeat(struct writer *w)
{
    struct mirror_cursor cursor;

    /* The ids differ while the stream waits for a new snapshot. */
    if (w->first == NULL && mirror_cursor_parse(bytes_of_str(w->stored), &cursor) &&
        bytes_equal(cursor.id, bytes_of_str(w->stream->id)))
        add_batch(w, NULL, 0, 0);
}

bool writer_is_idle(const struct writer *w)
{
    return w->first == NULL && !w->stands_by;
}

/* ---- the connection ---- */

static void disconnect(struct writer *w)
{
    if (w->state != WRITER_DOWN) client_close(&w->client);
    w->state = WRITER_DOWN;
}

void writer_close(struct writer *w)
{
    disconnect(w);
    drop_all(w);
}

/* Schedules a connection to another server. */
static enum mirror_result retry(struct writer *w, struct bytes why)
{
    const uint64_t pause_ms = (uint64_t)w->failures++ * RETRY_STEP_MS;

    if (w->failures == 1)
        problem("%s: target: %.*s; retrying", w->m->keyspace, (int)why.len, (const char *)why.at);
    disconnect(w);
    if (w->m->target.at == w->server) mirror_avoid_server(&w->m->target);
    w->due_ms = clock_ms() + (pause_ms < RETRY_MAX_MS ? pause_ms : RETRY_MAX_MS);
    return MIRROR_OK;
}

static enum mirror_result ask_cursor(struct writer *w)
{
    w->state = WRITER_ASKING;
    w->due_ms = clock_ms() + CALL_TIMEOUT_MS;
    if (client_send_command(&w->client, 3, (const char *const[]){"MIRROR", "POSITION", w->name}))
        return MIRROR_OK;
    return retry(w, bytes_of_str(w->client.error));
}

static enum mirror_result connect_target(struct writer *w)
{
    struct link *l = &w->m->target;

    w->server = l->at;
    if (!l->open && !link_to(l, l->at))
        /* The setup finds out whether every server refuses the credentials. */
        return l->is_denied ? mirror_error(w->m, MIRROR_RETRY, "target: %s", l->error)
                            : retry(w, bytes_of_str(l->error));
    w->client = l->client; /* The writer takes over the link's connection. */
    l->open = false;
    client_set_blocking(&w->client, false);
    return ask_cursor(w);
}

/* ---- replies ---- */

static bool has_batch_for(const struct writer *w, struct bytes cursor)
{
    for (const struct batch *b = w->first; b != NULL; b = b->next)
        if (bytes_equal(cursor, bytes_of_str(b->cursor))) return true;
    return false;
}

static enum mirror_result take_cursor(struct writer *w, struct bytes text)
{
    struct mirror_cursor cursor;

    if (!mirror_cursor_parse(text, &cursor) ||
        !bytes_equal(cursor.stream, bytes_of_str(w->stream->name)))
        return mirror_error(w->m, MIRROR_RETRY, "%s", "");
    while (has_batch_for(w, text))
        acknowledge_first(w);
    if (!bytes_equal(text, bytes_of_str(w->stored))) {
        if (!w->stands_by)
            mirror_report(w->m, "another process is copying shard %u; standing by",
                          w->stream->shard);
        drop_all(w);
        copy_text(w->stored, sizeof w->stored, text);
        w->stands_by = true;
        w->state = WRITER_WAITING;
        w->due_ms = clock_ms() +
                    (mirror_cursor_is_partial(text) ? SNAPSHOT_STANDBY_MS : STANDBY_MS);
        return MIRROR_OK;
    }
    if (w->stands_by) feed_stream_rewind(w->stream, cursor.id);
    w->stands_by = false;
    w->state = WRITER_WRITING;
    w->unsent = w->first;
    w->sent_bytes = 0;
    return MIRROR_OK;
}

static enum mirror_result take_reply(struct writer *w, const struct value *reply)
{
    if (mirror_is_error(reply, ERROR_POSITION_MOVED)) {
        disconnect(w); /* This discards the replies to the later batches. */
        w->due_ms = 0;
        return MIRROR_OK;
    }
    if (mirror_has_target_changed(reply)) return mirror_error(w->m, MIRROR_RETRY, "%s", "");
    if (mirror_is_temporary(reply)) return retry(w, reply->text);
    if (reply->kind == VALUE_ERROR)
        return mirror_error(w->m, MIRROR_FAILED, "target: %.*s%s", (int)reply->text.len,
                            (const char *)reply->text.at,
                            mirror_is_error(reply, ERROR_EFFECTS_CONFLICT) ? "; use --replace"
                                                                           : "");
    w->due_ms = clock_ms() + CALL_TIMEOUT_MS;
    if (w->state == WRITER_ASKING) return take_cursor(w, reply->text);
    if (w->state != WRITER_WRITING || w->first == w->unsent)
        return retry(w, BYTES_OF("unexpected reply"));
    acknowledge_first(w);
    w->failures = 0;
    return MIRROR_OK;
}

static enum mirror_result receive(struct writer *w)
{
    enum mirror_result result = MIRROR_OK;
    const struct value *reply;

    while (result == MIRROR_OK && w->state != WRITER_DOWN) {
        if (!client_try_receive(&w->client, &reply)) return retry(w, bytes_of_str(w->client.error));
        if (reply == NULL) break;
        result = take_reply(w, reply);
    }
    return result;
}

static void send_batches(struct writer *w)
{
    char text[TRANSPORT_ERROR_MAX];

    while (w->state == WRITER_WRITING && w->unsent != NULL) {
        const struct buf *command = &w->unsent->command;
        const ssize_t n = transport_send(
            &w->client.transport,
            (struct bytes){command->at + w->sent_bytes, command->len - w->sent_bytes});
        if (n < 0 && errno != EAGAIN && errno != EINTR)
            retry(w, bytes_of_str(transport_error(&w->client.transport, errno, text)));
        if (n <= 0) return;
        if (w->unsent == w->first) w->due_ms = clock_ms() + CALL_TIMEOUT_MS;
        w->sent_bytes += (size_t)n;
        if (w->sent_bytes < command->len) continue;
        w->unsent = w->unsent->next;
        w->sent_bytes = 0;
    }
}

static enum mirror_result handle_timer(struct writer *w)
{
    if (w->state == WRITER_DOWN) return connect_target(w);
    if (w->state == WRITER_WAITING) return ask_cursor(w);
    if (w->state == WRITER_WRITING && w->first == NULL) {
        w->due_ms = clock_ms() + CALL_TIMEOUT_MS;
        return MIRROR_OK;
    }
    return retry(w, BYTES_OF("timed out waiting for a reply"));
}

enum mirror_result writer_step(struct writer *w, struct pollfd *fd)
{
    enum mirror_result result = (fd->revents & ~POLLOUT) != 0 ? receive(w) : MIRROR_OK;

    if (result == MIRROR_OK && clock_ms() >= w->due_ms) result = handle_timer(w);
    if (result == MIRROR_OK) send_batches(w);
    const bool sends = w->state == WRITER_WRITING && w->unsent != NULL;
    *fd = (struct pollfd){.fd = w->state != WRITER_DOWN ? w->client.transport.fd : -1,
                          .events = sends ? POLLIN | POLLOUT : POLLIN};
    w->stream->is_paused = w->stands_by || w->n_batches >= BATCHES_MAX || w->bytes >= w->bytes_max;
    return result;
}
