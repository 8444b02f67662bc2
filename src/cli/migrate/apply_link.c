/* SPDX-License-Identifier: Apache-2.0 */
/* Sends an import's commands and transactions to sennit, and reads its position. */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "cli/backup/load.h"
#include "cli/migrate/apply_state.h"

enum { RETRY_PAUSE_MS = 20, RETRY_MS = 120000, WORDS_MAX = 8, ERROR_SHOWN = 400 };

enum apply_result apply_fail(struct apply *a, const char *format, ...)
{
    char text[sizeof a->error];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    memcpy(a->error, text, sizeof text);
    return APPLY_FAILED;
}

/* An error reply may quote a key, so unprintable bytes are replaced. */
static void set_error(struct apply *a, const struct value *reply)
{
    const size_t len = reply->text.len < ERROR_SHOWN ? reply->text.len : ERROR_SHOWN;

    for (size_t i = 0; i < len; i++) {
        const uint8_t byte = reply->text.at[i];
        a->error[i] = byte >= ' ' && byte < 0x7f ? (char)byte : '?';
    }
    a->error[len] = 0;
}

static bool is_error(const struct value *reply, enum error_code code)
{
    const struct bytes text = bytes_of_str(error_by_code(code)->text);

    return reply->text.len >= text.len && memcmp(reply->text.at, text.at, text.len) == 0;
}

bool apply_mark_connection(struct link *l)
{
    return link_ask(l, 3, (const char *const[]){"CLIENT", "IMPORT", "ON"}) != NULL;
}

bool apply_pause(struct apply *a)
{
    if (a->retry_end_ms == 0) a->retry_end_ms = clock_ms() + RETRY_MS;
    if (a->target.link.is_denied || clock_ms() > a->retry_end_ms) return false;
    sleep_ms(RETRY_PAUSE_MS);
    return true;
}

/* ---- requests ---- */

static void put_args(struct apply *a, const struct bytes *args, uint32_t n_args)
{
    struct reply r = {&a->request, 2};

    reply_array(&r, n_args);
    for (uint32_t i = 0; i < n_args; i++)
        reply_bulk(&r, args[i]);
    a->n_replies++;
}

void batch_select(struct apply *a, unsigned database)
{
    char number[16];

    snprintf(number, sizeof number, "%u", database);
    put_args(a, (const struct bytes[]){BYTES_OF("SELECT"), bytes_of_str(number)}, 2);
}

static void request_begin(struct apply *a, unsigned database)
{
    a->request.len = a->n_replies = 0;
    batch_select(a, database);
}

static void lose_connection(struct apply *a)
{
    (void)apply_fail(a, "%s", a->target.link.client.error);
    link_close(&a->target.link);
}

static void request_send(struct apply *a)
{
    struct link *l = &a->target.link;

    if (!l->open && !link_reconnect(l))
        (void)apply_fail(a, "%s", l->error);
    else if (!client_send(&l->client, buf_bytes(&a->request)))
        lose_connection(a);
}

/* Returns the last reply to the request, or NULL if the connection has failed. Sets the
 * error, and *outcome, according to the first error reply. */
static const struct value *request_receive(struct apply *a, enum batch_outcome *outcome)
{
    struct link *l = &a->target.link;
    const struct value *reply = NULL;

    *outcome = BATCH_COMMITTED;
    for (uint32_t i = 0; l->open && i < a->n_replies; i++) {
        if (!client_receive(&l->client, &reply)) {
            lose_connection(a);
        } else if (reply->kind == VALUE_ERROR && *outcome == BATCH_COMMITTED) {
            set_error(a, reply);
            *outcome = is_transient_error(reply)               ? BATCH_UNKNOWN
                       : is_error(reply, ERROR_POSITION_MOVED) ? BATCH_MOVED
                       : is_error(reply, ERROR_NOT_MIRROR)     ? BATCH_NOT_MIRROR
                                                               : BATCH_REFUSED;
        }
    }
    if (!l->open) *outcome = BATCH_UNKNOWN;
    /* The server may be cut off from the others, so try the next one. */
    if (l->open && *outcome == BATCH_UNKNOWN && a->retry_end_ms != 0) {
        link_close(l);
        l->at = (l->at + 1) % l->n_servers;
    }
    return l->open ? reply : NULL;
}

const struct value *apply_ask(struct apply *a, unsigned database, const struct bytes *args,
                              uint32_t n_args)
{
    const uint64_t retry_end_ms = a->retry_end_ms;
    const struct value *reply;
    enum batch_outcome outcome;

    request_begin(a, database);
    put_args(a, args, n_args);
    do {
        request_send(a);
        reply = request_receive(a, &outcome);
    } while (outcome == BATCH_UNKNOWN && apply_pause(a));
    a->retry_end_ms = retry_end_ms;
    return outcome == BATCH_COMMITTED ? reply : NULL;
}

const struct value *apply_ask_words(struct apply *a, unsigned database, const char *const *words)
{
    struct bytes args[WORDS_MAX];
    uint32_t n = 0;

    for (; words[n] != NULL; n++) {
        check(n < WORDS_MAX);
        args[n] = bytes_of_str(words[n]);
    }
    return apply_ask(a, database, args, n);
}

/* ---- transactions ---- */

void batch_begin(struct apply *a, const char *next)
{
    request_begin(a, a->home_database);
    put_args(a, (const struct bytes[]){BYTES_OF("MULTI")}, 1);
    put_args(a,
             (const struct bytes[]){BYTES_OF("MIRROR"), BYTES_OF("ADVANCE"),
                                    bytes_of_str(a->position_name), bytes_of_str(a->position),
                                    bytes_of_str(next)},
             5);
}

void batch_send(struct apply *a)
{
    put_args(a, (const struct bytes[]){BYTES_OF("EXEC")}, 1);
    request_send(a);
}

enum batch_outcome batch_receive(struct apply *a)
{
    enum batch_outcome outcome;

    (void)request_receive(a, &outcome);
    if (outcome == BATCH_COMMITTED) a->retry_end_ms = 0;
    return outcome;
}

enum apply_result apply_commit(struct apply *a, const char *next, unsigned database,
                               struct bytes command)
{
    char stored[POSITION_TEXT];
    enum batch_outcome outcome;
    bool is_mirror;

    do {
        batch_begin(a, next);
        if (database != a->home_database) batch_select(a, database);
        buf_put(&a->request, command.at, command.len);
        a->n_replies += command.len > 0;
        batch_send(a);
        outcome = batch_receive(a);
        if (outcome == BATCH_MOVED) {
            if (!position_read(a, stored, &is_mirror)) return APPLY_FAILED;
            if (strcmp(stored, a->position) == 0)
                outcome = BATCH_UNKNOWN; /* A SWAPDB has moved the home. */
            else if (strcmp(stored, next) == 0)
                outcome = BATCH_COMMITTED;
            else
                return APPLY_MOVED;
        }
    } while (outcome == BATCH_UNKNOWN && apply_pause(a));
    if (outcome == BATCH_NOT_MIRROR) return APPLY_PROMOTED;
    if (outcome != BATCH_COMMITTED) return APPLY_FAILED;
    position_set(a, next);
    return APPLY_OK;
}

/* ---- the position ---- */

void position_format(char text[POSITION_TEXT], const char *id, uint64_t offset, uint32_t database)
{
    snprintf(text, POSITION_TEXT, "%s %" PRIu64 " %" PRIu32, id, offset, database);
}

void position_set(struct apply *a, const char *text)
{
    const char *space = strchr(text, ' ');
    struct apply_state *state = &a->committed;
    char *rest;

    *state = (struct apply_state){.phase = text[0] == 0 ? PHASE_NONE : PHASE_LOADING};
    if (space != NULL && space - text == APPLY_ID_TEXT - 1) {
        state->phase = PHASE_FOLLOWING;
        memcpy(state->id, text, APPLY_ID_TEXT - 1);
        state->offset = strtoull(space, &rest, 10);
        state->database = (uint32_t)strtoul(rest, NULL, 10);
    }
    memmove(a->position, text, strlen(text) + 1);
}

bool position_read(struct apply *a, char text[POSITION_TEXT], bool *is_mirror)
{
    const struct value *reply = APPLY_ASK(a, 0, "KEYSPACE", "INFO", a->home);

    if (reply == NULL) return false;
    *is_mirror = value_of(reply, "mirror") != NULL;
    const struct value *database = value_of(reply, "database");
    /* A keyspace with a prefix is in the database of `default`. */
    if (database == NULL && strcmp(a->home, "default") != 0) {
        if ((reply = APPLY_ASK(a, 0, "KEYSPACE", "INFO", "default")) == NULL) return false;
        database = value_of(reply, "database");
    }
    a->home_database = database != NULL ? (unsigned)database->integer : 0;
    reply = APPLY_ASK(a, a->home_database, "MIRROR", "POSITION", a->position_name);
    if (reply == NULL) return false;
    snprintf(text, POSITION_TEXT, "%.*s", (int)reply->text.len, (const char *)reply->text.at);
    return true;
}
