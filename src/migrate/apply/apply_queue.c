/* SPDX-License-Identifier: Apache-2.0 */
/* Queues the translated commands of the stream, and commits them in batches.
 *
 * If the server refuses a batch, nothing of it was applied, and the first half is sent. This
 * ends either with one failing command, before which the position then stays, or with
 * success, if the batch was too large or had too many commands that depend on each other. */
#include <inttypes.h>

#include "backup/load.h"
#include "migrate/apply/json_commands.h"
#include "migrate/apply/shard_parts.h"

enum {
    /* A batch of this size takes a leader a few milliseconds. */
    BATCH_COMMANDS_MAX = 2048,
    BATCH_BYTES_MAX = 1 << 20,
    /* A batch has at most this many commands that move data between shards. */
    BATCH_CROSS_SHARD_MAX = 64,
    /* A MULTI from the source is split into several batches only if it is larger than this many
     * full batches. */
    MULTI_BATCHES_MAX = 16,
    BUFFER_RETAINED_BYTES_MAX = 4 * BATCH_BYTES_MAX,
};

static struct queued_command *queued_command_at(const struct applier *a, uint32_t i)
{
    return (struct queued_command *)(void *)a->queue.at + i;
}

static uint32_t queued_command_count(const struct applier *a)
{
    return (uint32_t)(a->queue.len / sizeof(struct queued_command));
}

void apply_queue_clear(struct applier *a)
{
    if (a->n_in_flight > 0) link_close(&a->target.link);
    a->queue.len = a->commands.len = a->in_flight_bytes = a->n_in_flight = 0;
    a->batch_max = BATCH_COMMANDS_MAX;
    a->source_database = a->committed.database;
    a->in_multi = false;
    stale_keys_discard_copies(a);
    shard_parts_clear(a);
}

/* Returns the number of commands for the next batch, which is 0 if they all belong to an
 * unfinished MULTI that should wait for its EXEC. */
static uint32_t next_batch_size(const struct applier *a, bool includes_open_multi)
{
    const uint32_t multi_factor = a->batch_max == BATCH_COMMANDS_MAX ? MULTI_BATCHES_MAX : 1;
    uint32_t n_complete = 0, n_cross_shard = 0, n = 0;
    size_t bytes = 0;

    while (n < queued_command_count(a)) {
        const struct queued_command *q = queued_command_at(a, n++);
        bytes += q->translated_bytes;
        n_cross_shard += q->is_cross_shard;
        if (!q->in_multi) n_complete = n;
        const uint32_t limit_factor = n_complete > 0 ? 1 : multi_factor;
        if (n >= a->batch_max * limit_factor || bytes >= (size_t)BATCH_BYTES_MAX * limit_factor ||
            n_cross_shard >= BATCH_CROSS_SHARD_MAX * limit_factor)
            return n_complete > 0 ? n_complete : n;
    }
    return includes_open_multi ? n : n_complete;
}

static void format_position_after(const struct applier *a, uint32_t n, char text[POSITION_TEXT_MAX])
{
    const struct queued_command *last = queued_command_at(a, n - 1);

    apply_format_position(text, a->committed.replication_id, last->end_offset,
                          last->source_database);
    if (a->stale.oldest != NULL) apply_mark_position_stale(a, text, a->stale.oldest->since_offset);
}

/* Removes from the first n commands those whose keys are copied instead (stale_keys.h). */
static void skip_commands_on_stale_keys(struct applier *a, uint32_t n)
{
    size_t at = 0;

    for (uint32_t i = 0; i < n; at += queued_command_at(a, i++)->translated_bytes) {
        struct queued_command *q = queued_command_at(a, i);
        if (q->n_commands > 0 &&
            stale_keys_skip_command(a, q, (struct bytes){a->commands.at + at, q->translated_bytes}))
            q->n_commands = 0;
    }
}

/* Adds the first n commands to the transaction. */
static void add_commands(struct applier *a, uint32_t n)
{
    uint32_t database = a->position_database;
    size_t at = 0;

    for (uint32_t i = 0; i < n; at += queued_command_at(a, i++)->translated_bytes) {
        const struct queued_command *q = queued_command_at(a, i);
        if (q->n_commands == 0) continue;
        if (q->target_database != database) apply_txn_select_database(a, q->target_database);
        database = q->target_database;
        buf_put(&a->request, a->commands.at + at, q->translated_bytes);
        a->n_replies += q->n_commands;
    }
}

/* Sends the transaction that advances the source's position past the first n commands. */
static void send_transaction(struct applier *a, uint32_t n)
{
    char next[POSITION_TEXT_MAX];

    format_position_after(a, n, next);
    apply_txn_begin(a, next);
    a->n_in_flight = n;
    a->in_flight_bytes = 0;
    for (uint32_t i = 0; i < n; i++)
        a->in_flight_bytes += queued_command_at(a, i)->translated_bytes;
    if (shard_parts_are_used(a))
        apply_txn_add(a, buf_bytes(&a->parts.rest));
    else
        add_commands(a, n);
    apply_txn_send(a);
    if (a->request.cap > BUFFER_RETAINED_BYTES_MAX) buf_free(&a->request);
}

/* Removes the first n commands, which are committed. */
static void remove_committed_commands(struct applier *a, uint32_t n)
{
    char next[POSITION_TEXT_MAX];
    size_t bytes = 0;

    format_position_after(a, n, next);
    apply_cache_position(a, next);
    for (uint32_t i = 0; i < n; i++)
        bytes += queued_command_at(a, i)->translated_bytes;
    buf_remove_prefix(&a->commands, bytes);
    buf_remove_prefix(&a->queue, n * sizeof(struct queued_command));
    if (a->commands.len == 0 && a->commands.cap > BUFFER_RETAINED_BYTES_MAX) buf_free(&a->commands);
    a->batch_max = a->batch_max < BATCH_COMMANDS_MAX / 2 ? 2 * a->batch_max : BATCH_COMMANDS_MAX;
}

/* Continues from the stored position if that is among the queued commands, for example
 * because an earlier attempt was applied. */
static enum apply_result resume_from_stored_position(struct applier *a)
{
    char stored[POSITION_TEXT_MAX], text[POSITION_TEXT_MAX];
    bool is_mirror;

    if (!apply_fetch_position(a, stored, &is_mirror)) return APPLY_FAILED;
    if (strcmp(stored, a->position_text) == 0)
        return apply_wait_to_retry(a) ? APPLY_OK : APPLY_FAILED;
    for (uint32_t n = 1; n <= queued_command_count(a); n++) {
        format_position_after(a, n, text);
        if (strcmp(stored, text) != 0) continue;
        remove_committed_commands(a, n);
        return APPLY_OK;
    }
    return APPLY_POSITION_MOVED;
}

/* Reports that the first queued command has failed, unless it failed because the keyspaces are no
 * longer mirrors. */
static enum apply_result fail_first_command(struct applier *a)
{
    char cause[sizeof a->error], label[LOAD_KEY_TEXT_MAX];
    const struct queued_command *q = queued_command_at(a, 0);

    memcpy(cause, a->error, sizeof cause);
    const enum apply_result result = apply_commit_position(a, a->position_text,
                                                           a->position_database, BYTES_OF(""));
    if (result != APPLY_OK) return result;
    return apply_fail(a, "sennit refused the command '%s' at offset %" PRIu64 ": %s",
                      load_format_key((struct bytes){q->label, q->label_len}, label),
                      a->committed.applied_offset, cause);
}

/* Returns whether the keys of the first queued command, which sennit has refused, can be copied
 * instead. Besides ERROR_AMBIGUOUS, that holds for a JSON command, because the source's module may
 * allow more than sennit does. */
static bool can_copy_instead(const struct applier *a)
{
    const struct queued_command *q = queued_command_at(a, 0);

    if (is_json_command_name((struct bytes){q->label, q->label_len})) return !q->needs_copy;
    return strcmp(a->error, error_by_code(ERROR_AMBIGUOUS)->text) == 0;
}

/* Acts on the outcome of the batch of the first n commands. */
static enum apply_result handle_outcome(struct applier *a, uint32_t n, enum batch_outcome outcome)
{
    switch (outcome) {
    case BATCH_COMMITTED: remove_committed_commands(a, n); return APPLY_OK;
    case BATCH_UNKNOWN: return apply_wait_to_retry(a) ? APPLY_OK : APPLY_FAILED;
    case BATCH_POSITION_MOVED: return resume_from_stored_position(a);
    case BATCH_NO_SPACE:
        if (n > 1) break; /* A smaller batch may fit. */
        return apply_wait_to_retry(a) ? APPLY_OK : APPLY_FAILED;
    case BATCH_NOT_MIRROR:
    case BATCH_REFUSED: break;
    }
    if (n == 1 && can_copy_instead(a)) {
        queued_command_at(a, 0)->needs_copy = true;
        return APPLY_OK;
    }
    if (n == 1) return fail_first_command(a);
    a->batch_max = n / 2 < BATCH_COMMANDS_MAX ? n / 2 : BATCH_COMMANDS_MAX / 2;
    return APPLY_OK;
}

/* Waits for the batch that is in flight, if there is one. */
static enum apply_result receive_batch_result(struct applier *a)
{
    const uint32_t n = a->n_in_flight;

    if (n == 0) return APPLY_OK;
    a->in_flight_bytes = a->n_in_flight = 0;
    return handle_outcome(a, n, apply_txn_receive(a));
}

/* Decides which of the first n commands use the keys of several parts (shard_parts.h). */
static enum apply_result find_crossing_commands(struct applier *a, uint32_t n)
{
    enum apply_result result = APPLY_OK;
    size_t at = 0;

    for (uint32_t i = 0; i < n; at += queued_command_at(a, i++)->translated_bytes) {
        struct queued_command *q = queued_command_at(a, i);
        struct import_destination copy;
        if (q->n_commands == 0) continue;
        result = shard_parts_create_database(a, q->target_database);
        if (result == APPLY_OK && import_target_map_database(&a->target, q->copy_database, &copy))
            result = shard_parts_create_database(a, copy.database);
        if (result != APPLY_OK) break;
        q->needs_copy |= shard_parts_are_crossed(
            a, q->target_database, (struct bytes){a->commands.at + at, q->translated_bytes});
    }
    return result;
}

/* Stores that keys are stale before any shard passes the commands that are skipped for them. */
static enum apply_result store_stale_mark(struct applier *a)
{
    const struct import_position *p = &a->committed;
    char next[POSITION_TEXT_MAX];

    if (a->stale.oldest == NULL || strchr(a->position_text, '+') != NULL) return APPLY_OK;
    apply_format_position(next, p->replication_id, p->applied_offset, p->database);
    apply_mark_position_stale(a, next, a->stale.oldest->since_offset);
    return apply_commit_position(a, next, a->position_database, BYTES_OF(""));
}

static enum batch_outcome commit_parts(struct applier *a, uint32_t n)
{
    size_t at = 0;

    shard_parts_begin(a);
    for (uint32_t i = 0; i < n; at += queued_command_at(a, i++)->translated_bytes) {
        const struct queued_command *q = queued_command_at(a, i);
        if (q->n_commands > 0)
            shard_parts_add(a, q->target_database,
                            (struct bytes){a->commands.at + at, q->translated_bytes},
                            q->end_offset);
    }
    return shard_parts_commit(a);
}

/* Sends the first n commands. If a part is refused, no batch is in flight afterwards. */
static enum apply_result send_batch(struct applier *a, uint32_t n)
{
    enum apply_result result = shard_parts_load(a);

    if (result == APPLY_OK && shard_parts_are_used(a)) result = find_crossing_commands(a, n);
    if (result != APPLY_OK) return result;
    skip_commands_on_stale_keys(a, n);
    if (shard_parts_are_used(a)) {
        if ((result = store_stale_mark(a)) != APPLY_OK) return result;
        const enum batch_outcome outcome = commit_parts(a, n);
        if (outcome == BATCH_POSITION_MOVED) return APPLY_POSITION_MOVED;
        if (outcome != BATCH_COMMITTED) return handle_outcome(a, n, outcome);
    }
    send_transaction(a, n);
    return APPLY_OK;
}

enum apply_result apply_queue_commit(struct applier *a, bool includes_open_multi)
{
    for (;;) {
        enum apply_result result = receive_batch_result(a);
        const uint32_t n = result == APPLY_OK ? next_batch_size(a, includes_open_multi) : 0;
        if (n == 0 || (result = send_batch(a, n)) != APPLY_OK) return result;
    }
}

static bool has_full_batch(const struct applier *a)
{
    return queued_command_count(a) - a->n_in_flight >= BATCH_COMMANDS_MAX ||
           a->commands.len - a->in_flight_bytes >= BATCH_BYTES_MAX;
}

static void append_to_label(struct queued_command *q, struct bytes text)
{
    const size_t free_bytes = sizeof q->label - q->label_len;
    const size_t len = text.len < free_bytes ? text.len : free_bytes;

    memcpy(q->label + q->label_len, text.at, len);
    q->label_len += (uint8_t)len;
}

enum apply_result apply_queue_add(struct applier *a, const struct bytes *args, uint32_t n_args,
                                  uint64_t offset)
{
    struct queued_command *q = (void *)buf_extend(&a->queue, sizeof *q);

    *q = (struct queued_command){.translated_bytes = a->commands.len - a->translation_start,
                                 .n_commands = a->translation.n_commands,
                                 .target_database = a->translation.destination.database,
                                 .source_database = a->source_database,
                                 .end_offset = offset,
                                 .in_multi = a->in_multi,
                                 .is_cross_shard = a->translation.is_cross_shard,
                                 .needs_copy = a->translation.needs_copy,
                                 .copy_database = a->translation.copy_database};
    append_to_label(q, args[0]);
    if (n_args > 1) {
        append_to_label(q, BYTES_OF(" "));
        append_to_label(q, args[1]);
    }
    /* Inside a long MULTI, check for a full batch only every BATCH_CROSS_SHARD_MAX commands, or
     * after a very large command. */
    if (a->in_multi && queued_command_count(a) % BATCH_CROSS_SHARD_MAX != 0 &&
        q->translated_bytes < BATCH_BYTES_MAX)
        return APPLY_OK;
    while (has_full_batch(a)) {
        enum apply_result result = receive_batch_result(a);
        const uint32_t n = result == APPLY_OK ? next_batch_size(a, false) : 0;
        if (n == 0 || (result = send_batch(a, n)) != APPLY_OK) return result;
    }
    return APPLY_OK;
}
