/* SPDX-License-Identifier: Apache-2.0 */
/* Sends an import's commands and transactions to sennit, and reads its position. */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"
#include "libclient/report.h"
#include "migrate/apply/shard_parts.h"

enum {
    RETRY_PAUSE_MS = 20,
    FIRST_LOG_MS = 3000,
    CLAIM_INTERVAL_MS = 10000, /* A replica that restarts faster keeps its data. */
    LOG_INTERVAL_MS = 60000,
    CALL_ARGS_MAX = 8,
    ERROR_SHOWN_BYTES_MAX = 400
};

enum apply_result apply_fail(struct applier *a, const char *format, ...)
{
    char text[sizeof a->error];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    memcpy(a->error, text, sizeof text);
    return APPLY_FAILED;
}

/* Copies an error reply to a->error. The reply may quote a key, so unprintable bytes are
 * replaced. */
static void set_error_from_reply(struct applier *a, const struct resp_value *reply)
{
    const size_t len = reply->text.len < ERROR_SHOWN_BYTES_MAX ? reply->text.len
                                                               : ERROR_SHOWN_BYTES_MAX;

    for (size_t i = 0; i < len; i++) {
        const uint8_t byte = reply->text.at[i];
        a->error[i] = byte >= ' ' && byte < 0x7f ? (char)byte : '?';
    }
    a->error[len] = 0;
}

static bool runs_until_stopped(const struct applier *a)
{
    return a->target.options->action == IMPORT_FOLLOW;
}

bool apply_wait_to_retry(struct applier *a)
{
    const uint64_t now = clock_ms();

    if (a->target.link.is_denied) return false;
    if (a->retry.deadline_ms == 0) {
        a->log_wait_ms = now + FIRST_LOG_MS;
        a->parts.claim_ms = now + CLAIM_INTERVAL_MS;
    } else if (now >= a->parts.claim_ms) {
        a->parts.claim_ms = now + CLAIM_INTERVAL_MS;
        multi_targets_claim(a);
    }
    if (a->retry.deadline_ms == 0 || runs_until_stopped(a))
        a->retry = retry_begin(a->patience_ms, RETRY_PAUSE_MS);
    if (runs_until_stopped(a) && now >= a->log_wait_ms) {
        a->log_wait_ms = now + LOG_INTERVAL_MS;
        print_note("waiting for sennit: %s", a->error);
    }
    return retry_wait(&a->retry);
}

static enum batch_outcome outcome_of_error(const struct applier *a, const struct resp_value *reply)
{
    switch (classify_error(reply->text)) {
    case ERROR_CLASS_TEMPORARY: return BATCH_UNKNOWN;
    case ERROR_CLASS_NO_SPACE: return runs_until_stopped(a) ? BATCH_NO_SPACE : BATCH_REFUSED;
    case ERROR_CLASS_PERMANENT: break;
    }
    if (bytes_start_with(reply->text, error_by_code(ERROR_POSITION_MOVED)->text))
        return BATCH_POSITION_MOVED;
    if (bytes_start_with(reply->text, error_by_code(ERROR_NOT_MIRROR)->text))
        return BATCH_NOT_MIRROR;
    return BATCH_REFUSED;
}

static bool should_retry(struct applier *a, enum batch_outcome outcome)
{
    return (outcome == BATCH_UNKNOWN || outcome == BATCH_NO_SPACE) && apply_wait_to_retry(a);
}

/* ---- requests ---- */

static void append_command(struct applier *a, const struct bytes *args, uint32_t n_args)
{
    resp_encode_command(&a->request, args, n_args);
    a->n_replies++;
}

void apply_txn_select_database(struct applier *a, unsigned database)
{
    char number[I64_TEXT_MAX];

    append_command(a, WORDS(BYTES_OF("SELECT"), format_i64_as_bytes(number, database)));
}

static void begin_request(struct applier *a, unsigned database)
{
    a->request.len = a->n_replies = 0;
    apply_txn_select_database(a, database);
}

static void send_request(struct applier *a)
{
    struct cluster_link *l = &a->target.link;

    if (!(l->is_open || link_reconnect(l)) || !link_send(l, buf_bytes(&a->request)))
        (void)apply_fail(a, "%s", l->error);
}

/* Returns the last reply to the request, or NULL if the connection has failed. Sets the
 * error, and *outcome, according to the first error reply. */
static const struct resp_value *receive_replies(struct applier *a, enum batch_outcome *outcome)
{
    struct cluster_link *l = &a->target.link;
    const struct resp_value *reply = NULL;

    *outcome = BATCH_COMMITTED;
    for (uint32_t i = 0; l->is_open && i < a->n_replies; i++) {
        if ((reply = link_receive(l)) == NULL) {
            (void)apply_fail(a, "%s", l->error);
        } else if (reply->kind == VALUE_ERROR && *outcome == BATCH_COMMITTED) {
            set_error_from_reply(a, reply);
            *outcome = outcome_of_error(a, reply);
        }
    }
    if (!l->is_open) *outcome = BATCH_UNKNOWN;
    /* The server may be partitioned from the others, so try the next one. */
    if (l->is_open && *outcome == BATCH_UNKNOWN && a->retry.deadline_ms != 0) link_avoid_server(l);
    return l->is_open ? reply : NULL;
}

static const struct resp_value *run_request(struct applier *a)
{
    const uint64_t retry_end_ms = a->retry.deadline_ms;
    const struct resp_value *reply;
    enum batch_outcome outcome;

    do {
        send_request(a);
        reply = receive_replies(a, &outcome);
    } while (should_retry(a, outcome));
    a->retry.deadline_ms = retry_end_ms;
    return outcome == BATCH_COMMITTED ? reply : NULL;
}

const struct resp_value *apply_call(struct applier *a, unsigned database, const struct bytes *args,
                                    uint32_t n_args)
{
    begin_request(a, database);
    append_command(a, args, n_args);
    return run_request(a);
}

const struct resp_value *apply_call_pipeline(struct applier *a, unsigned database,
                                             struct bytes commands)
{
    begin_request(a, database);
    apply_txn_add(a, commands);
    return run_request(a);
}

const struct resp_value *apply_call_strings(struct applier *a, unsigned database, int n,
                                            const char *const *words)
{
    struct bytes args[CALL_ARGS_MAX];

    check(n <= CALL_ARGS_MAX);
    for (int i = 0; i < n; i++)
        args[i] = bytes_of_str(words[i]);
    return apply_call(a, database, args, (uint32_t)n);
}

/* ---- transactions ---- */

void apply_txn_begin_at(struct applier *a, unsigned database, const char *name, const char *old,
                        const char *next)
{
    begin_request(a, database);
    append_command(a, WORDS(BYTES_OF("MULTI")));
    append_command(a, WORDS(BYTES_OF("MIRROR"), BYTES_OF("ADVANCE"), bytes_of_str(name),
                            bytes_of_str(old), bytes_of_str(next)));
}

void apply_txn_begin(struct applier *a, const char *next)
{
    apply_txn_begin_at(a, a->position_database, a->position_name, a->position_text, next);
}

void apply_txn_send(struct applier *a)
{
    append_command(a, WORDS(BYTES_OF("EXEC")));
    send_request(a);
}

enum batch_outcome apply_txn_receive(struct applier *a)
{
    enum batch_outcome outcome;

    (void)receive_replies(a, &outcome);
    if (outcome == BATCH_COMMITTED) a->retry.deadline_ms = 0;
    return outcome;
}

void apply_txn_add(struct applier *a, struct bytes commands)
{
    struct bytes command;

    buf_put(&a->request, commands.at, commands.len);
    for (struct cursor in = cursor_of(commands); reply_read_any(&in, &command);)
        a->n_replies++;
}

enum apply_result apply_commit_position(struct applier *a, const char *next, unsigned database,
                                        struct bytes commands)
{
    char stored[POSITION_TEXT_MAX];
    enum batch_outcome outcome;
    bool is_mirror;

    do {
        apply_txn_begin(a, next);
        if (database != a->position_database) apply_txn_select_database(a, database);
        apply_txn_add(a, commands);
        apply_txn_send(a);
        outcome = apply_txn_receive(a);
        if (outcome == BATCH_POSITION_MOVED) {
            if (!apply_fetch_position(a, stored, &is_mirror)) return APPLY_FAILED;
            if (strcmp(stored, a->position_text) == 0)
                outcome = BATCH_UNKNOWN; /* A SWAPDB has moved the position keyspace. */
            else if (strcmp(stored, next) == 0)
                outcome = BATCH_COMMITTED;
            else
                return APPLY_POSITION_MOVED;
        }
    } while (should_retry(a, outcome));
    if (outcome == BATCH_NOT_MIRROR) return APPLY_PROMOTED;
    if (outcome != BATCH_COMMITTED) return APPLY_FAILED;
    apply_cache_position(a, next);
    return APPLY_OK;
}

/* ---- the position ---- */

void apply_format_position(char text[POSITION_TEXT_MAX], const char *id, uint64_t offset,
                           uint32_t database)
{
    snprintf(text, POSITION_TEXT_MAX, "%s %" PRIu64 " %" PRIu32, id, offset, database);
}

void apply_mark_position_stale(const struct applier *a, char text[POSITION_TEXT_MAX],
                               uint64_t since_offset)
{
    char *offset = text + REPLICATION_ID_TEXT_MAX, *rest;
    const uint64_t applied_offset = strtoull(offset, &rest, 10);

    snprintf(offset, POSITION_TEXT_MAX - REPLICATION_ID_TEXT_MAX,
             "%" PRIu64 " %lu+%" PRIx64 ":%" PRIu64, since_offset, strtoul(rest, NULL, 10),
             a->stale.token, applied_offset);
}

void apply_cache_position(struct applier *a, const char *text)
{
    const char *space = strchr(text, ' ');
    struct import_position *state = &a->committed;
    char *rest;

    *state = (struct import_position){.phase = text[0] == 0 ? APPLY_PHASE_NONE
                                                            : APPLY_PHASE_LOADING};
    if (space != NULL && space - text == REPLICATION_ID_TEXT_MAX - 1) {
        state->phase = APPLY_PHASE_FOLLOWING;
        memcpy(state->replication_id, text, REPLICATION_ID_TEXT_MAX - 1);
        state->offset = state->applied_offset = strtoull(space, &rest, 10);
        state->database = (uint32_t)strtoul(rest, &rest, 10);
        if (*rest == '+') {
            state->needs_snapshot = strtoull(rest + 1, &rest, 16) != a->stale.token;
            if (*rest == ':') state->applied_offset = strtoull(rest + 1, NULL, 10);
        }
    }
    memmove(a->position_text, text, strlen(text) + 1);
}

bool apply_fetch_stored(struct applier *a, unsigned database, const char *name, char *out,
                        size_t size)
{
    const struct resp_value *reply = APPLY_CALL(a, database, "MIRROR", "POSITION", name);

    if (reply != NULL) copy_to_str(out, size, reply->text);
    return reply != NULL;
}

static bool locate_position_keyspace(struct applier *a, bool *is_mirror)
{
    const struct resp_value *reply = APPLY_CALL(a, 0, "KEYSPACE", "INFO", a->position_keyspace);

    if (reply == NULL) return false;
    *is_mirror = value_map_get(reply, "mirror") != NULL;
    const struct resp_value *database = value_map_get(reply, "database");
    /* A keyspace that is selected by a key prefix has the database number of `default`. */
    if (database == NULL && strcmp(a->position_keyspace, "default") != 0) {
        if ((reply = APPLY_CALL(a, 0, "KEYSPACE", "INFO", "default")) == NULL) return false;
        database = value_map_get(reply, "database");
    }
    a->position_database = database != NULL ? (unsigned)database->integer : 0;
    return true;
}

bool apply_fetch_record(struct applier *a, const char *name, char *out, size_t size)
{
    for (;;) {
        const unsigned database = a->position_database;
        if (apply_fetch_stored(a, database, name, out, size)) return true;
        if (!bytes_start_with(bytes_of_str(a->error), "READONLY") ||
            !locate_position_keyspace(a, &(bool){false}) || a->position_database == database)
            return false;
    }
}

bool apply_fetch_position(struct applier *a, char text[POSITION_TEXT_MAX], bool *is_mirror)
{
    return locate_position_keyspace(a, is_mirror) &&
           apply_fetch_record(a, a->position_name, text, POSITION_TEXT_MAX);
}
