/* SPDX-License-Identifier: Apache-2.0 */
/* Queues the translated commands of the stream, and commits them in batches.
 *
 * If the server refuses a batch, nothing of it was applied, and the first half is sent. This
 * ends either with one failing command, before which the position then stays, or with
 * success, if the batch was too large or had too many commands that depend on each other. */
#include <inttypes.h>

#include "cli/backup/load.h"
#include "cli/migrate/apply_state.h"

enum {
    /* A batch of this size takes a leader a few milliseconds. */
    BATCH_COMMANDS = 2048,
    BATCH_BYTES = 1 << 20,
    /* The limit for the commands of a batch that move data between shards. */
    BATCH_MOVES = 64,
    /* A MULTI of the source is split only if it exceeds this many full batches. */
    MULTI_BATCHES = 16,
    BUFFER_KEPT_BYTES = 4 * BATCH_BYTES,
};

static struct queued *queue_at(const struct apply *a, uint32_t i)
{
    return (struct queued *)(void *)a->queue.at + i;
}

static uint32_t queue_count(const struct apply *a)
{
    return (uint32_t)(a->queue.len / sizeof(struct queued));
}

void queue_clear(struct apply *a)
{
    if (a->n_sent > 0) link_close(&a->target.link);
    a->queue.len = a->commands.len = a->sent_bytes = a->n_sent = 0;
    a->batch_max = BATCH_COMMANDS;
    a->selected = a->committed.database;
    a->in_multi = false;
}

/* Returns the number of commands for the next batch, which is 0 if they all belong to an
 * unfinished MULTI that should wait for its EXEC. */
static uint32_t batch_size(const struct apply *a, bool all)
{
    const uint32_t factor = a->batch_max == BATCH_COMMANDS ? MULTI_BATCHES : 1;
    uint32_t whole = 0, moves = 0, n = 0;
    size_t bytes = 0;

    while (n < queue_count(a)) {
        const struct queued *q = queue_at(a, n++);
        bytes += q->bytes;
        moves += q->moves_data;
        if (!q->in_multi) whole = n;
        const uint32_t times = whole > 0 ? 1 : factor;
        if (n >= a->batch_max * times || bytes >= (size_t)BATCH_BYTES * times ||
            moves >= BATCH_MOVES * times)
            return whole > 0 ? whole : n;
    }
    return all ? n : whole;
}

static void position_after(const struct apply *a, uint32_t n, char text[POSITION_TEXT])
{
    const struct queued *last = queue_at(a, n - 1);

    position_format(text, a->committed.id, last->offset, last->selected);
}

static void send_batch(struct apply *a, uint32_t n)
{
    char next[POSITION_TEXT];
    uint32_t database = a->home_database;

    position_after(a, n, next);
    batch_begin(a, next);
    a->n_sent = n;
    a->sent_bytes = 0;
    for (uint32_t i = 0; i < n; i++) {
        const struct queued *q = queue_at(a, i);
        if (q->n_commands == 0) continue;
        if (q->database != database) batch_select(a, q->database);
        database = q->database;
        buf_put(&a->request, a->commands.at + a->sent_bytes, q->bytes);
        a->sent_bytes += q->bytes;
        a->n_replies += q->n_commands;
    }
    batch_send(a);
    if (a->request.cap > BUFFER_KEPT_BYTES) buf_free(&a->request);
}

/* Removes the first n commands, which are committed. */
static void drop_committed(struct apply *a, uint32_t n)
{
    char next[POSITION_TEXT];
    size_t bytes = 0;

    position_after(a, n, next);
    position_set(a, next);
    for (uint32_t i = 0; i < n; i++)
        bytes += queue_at(a, i)->bytes;
    buf_remove_prefix(&a->commands, bytes);
    buf_remove_prefix(&a->queue, n * sizeof(struct queued));
    if (a->commands.len == 0 && a->commands.cap > BUFFER_KEPT_BYTES) buf_free(&a->commands);
    a->batch_max = a->batch_max < BATCH_COMMANDS / 2 ? 2 * a->batch_max : BATCH_COMMANDS;
}

/* Continues from the stored position if that is among the queued commands, for example
 * because an earlier attempt was applied. */
static enum apply_result find_position(struct apply *a)
{
    char stored[POSITION_TEXT], text[POSITION_TEXT];
    bool is_mirror;

    if (!position_read(a, stored, &is_mirror)) return APPLY_FAILED;
    if (strcmp(stored, a->position) == 0) return apply_pause(a) ? APPLY_OK : APPLY_FAILED;
    for (uint32_t n = 1; n <= queue_count(a); n++) {
        position_after(a, n, text);
        if (strcmp(stored, text) != 0) continue;
        drop_committed(a, n);
        return APPLY_OK;
    }
    return APPLY_MOVED;
}

/* Reports that the first queued command has failed, unless the cause is a promotion. */
static enum apply_result fail_first(struct apply *a)
{
    char cause[sizeof a->error], label[LOAD_KEY_TEXT];
    const struct queued *q = queue_at(a, 0);

    memcpy(cause, a->error, sizeof cause);
    const enum apply_result result = apply_commit(a, a->position, a->home_database, BYTES_OF(""));
    if (result != APPLY_OK) return result;
    return apply_fail(a, "sennit refused the command '%s' at offset %" PRIu64 ": %s",
                      load_key_text((struct bytes){q->label, q->label_len}, label),
                      a->committed.offset, cause);
}

/* Waits for the batch that is in flight, if there is one. */
static enum apply_result receive_batch(struct apply *a)
{
    const uint32_t n = a->n_sent;

    if (n == 0) return APPLY_OK;
    a->sent_bytes = a->n_sent = 0;
    switch (batch_receive(a)) {
    case BATCH_COMMITTED: drop_committed(a, n); return APPLY_OK;
    case BATCH_UNKNOWN: return apply_pause(a) ? APPLY_OK : APPLY_FAILED;
    case BATCH_MOVED: return find_position(a);
    case BATCH_NOT_MIRROR:
    case BATCH_REFUSED: break;
    }
    if (n == 1) return fail_first(a);
    a->batch_max = n / 2 < BATCH_COMMANDS ? n / 2 : BATCH_COMMANDS / 2;
    return APPLY_OK;
}

enum apply_result queue_commit(struct apply *a, bool all)
{
    for (;;) {
        const enum apply_result result = receive_batch(a);
        const uint32_t n = result == APPLY_OK ? batch_size(a, all) : 0;
        if (n == 0) return result;
        send_batch(a, n);
    }
}

static bool has_full_batch(const struct apply *a)
{
    return queue_count(a) - a->n_sent >= BATCH_COMMANDS ||
           a->commands.len - a->sent_bytes >= BATCH_BYTES;
}

static void label_add(struct queued *q, struct bytes text)
{
    const size_t room = sizeof q->label - q->label_len;
    const size_t len = text.len < room ? text.len : room;

    memcpy(q->label + q->label_len, text.at, len);
    q->label_len += (uint8_t)len;
}

enum apply_result queue_add(struct apply *a, const struct bytes *args, uint32_t n_args,
                            uint64_t offset)
{
    struct queued *q = (void *)buf_extend(&a->queue, sizeof *q);

    *q = (struct queued){.bytes = a->commands.len - a->translation_start,
                         .n_commands = a->translation.n_commands,
                         .database = a->translation.to.database,
                         .selected = a->selected,
                         .offset = offset,
                         .in_multi = a->in_multi,
                         .moves_data = a->translation.moves_data};
    label_add(q, args[0]);
    if (n_args > 1) {
        label_add(q, BYTES_OF(" "));
        label_add(q, args[1]);
    }
    /* Inside a long MULTI, look for a batch only now and then. */
    if (a->in_multi && queue_count(a) % BATCH_MOVES != 0 && q->bytes < BATCH_BYTES) return APPLY_OK;
    while (has_full_batch(a)) {
        const enum apply_result result = receive_batch(a);
        const uint32_t n = result == APPLY_OK ? batch_size(a, false) : 0;
        if (n == 0) return result;
        send_batch(a, n);
    }
    return APPLY_OK;
}
