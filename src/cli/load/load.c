/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the loader's setup and the pieces of attempt.h. */
#include "cli/load/load.h"

#include <errno.h>
#include <stdio.h>

#include "base/text.h"
#include "cli/load/attempt.h"

enum { PAUSE_MS = 200 };

/* ---- counting and reporting ---- */

const char *load_key_text(struct bytes key, char text[LOAD_KEY_TEXT])
{
    size_t len = 0;

    for (size_t i = 0; i < key.len && i < LOAD_KEY_SHOWN; i++) {
        const uint8_t c = key.at[i];
        if (c >= ' ' && c < 0x7f && c != '\\')
            text[len++] = (char)c;
        else
            len += (size_t)snprintf(text + len, 5, "\\x%02x", c);
    }
    snprintf(text + len, 4, "%s", key.len > LOAD_KEY_SHOWN ? "..." : "");
    return text;
}

bool load_fail(struct load *l, const char *text)
{
    progress_hide(l->progress);
    problem("%s", text);
    return false;
}

void load_count(struct load *l, uint64_t *counter, bool may_expire)
{
    ++*counter;
    l->tally->plain += !may_expire;
    l->stalled_ms = 0;
}

void load_count_conflict(struct load *l, struct bytes key)
{
    load_count(l, &l->tally->conflicts, true);
    if (l->n_conflicts < LOAD_CONFLICTS_SHOWN) load_key_text(key, l->conflicts[l->n_conflicts]);
    l->n_conflicts++;
}

void load_print_conflicts(const struct load *l)
{
    for (uint64_t i = 0; i < l->n_conflicts && i < LOAD_CONFLICTS_SHOWN; i++)
        fprintf(stderr,
                "sennit: key '%s' already exists with a different value or TTL, and was "
                "left unchanged\n",
                l->conflicts[i]);
}

/* ---- commands and replies ---- */

struct reply load_commands(struct load *l)
{
    l->commands.len = 0;
    return (struct reply){&l->commands, 2};
}

void load_put_query(struct reply *out, const char *command, struct bytes key)
{
    reply_array(out, 2);
    reply_bulk_str(out, command);
    reply_bulk(out, key);
}

void load_put_range(struct reply *out, struct bytes key, uint64_t offset, uint64_t length)
{
    reply_array(out, 4);
    reply_bulk_str(out, "GETRANGE");
    reply_bulk(out, key);
    reply_bulk_int(out, (int64_t)offset);
    reply_bulk_int(out, (int64_t)(offset + length) - 1);
}

static bool sets_new_only(const struct load *l, const struct load_key *key)
{
    return !key->strict && !l->overwrite;
}

void load_put_write_begin(const struct load *l, struct reply *out, const struct load_key *key,
                          int64_t at)
{
    if (key->type == ITEM_STRING) {
        reply_array(out, 3U + (key->expiry_ms != 0 ? 2U : 0U) + sets_new_only(l, key));
        reply_bulk(out, BYTES_OF("SET"));
        reply_bulk(out, key->name);
        return;
    }
    reply_array(out, at != LOAD_WHOLE ? 7U : 5U + l->overwrite);
    reply_bulk(out, BYTES_OF("RESTORE"));
    reply_bulk(out, key->name);
    reply_bulk_int(out, key->expiry_ms);
}

void load_put_write_end(const struct load *l, struct reply *out, const struct load_key *key,
                        int64_t at)
{
    if (key->type == ITEM_STRING) {
        if (key->expiry_ms != 0) {
            reply_bulk(out, BYTES_OF("PXAT"));
            reply_bulk_int(out, key->expiry_ms);
        }
        if (sets_new_only(l, key)) reply_bulk(out, BYTES_OF("NX"));
        return;
    }
    reply_bulk(out, BYTES_OF("ABSTTL"));
    if (at != LOAD_WHOLE) {
        reply_bulk(out, BYTES_OF("AT"));
        reply_bulk_int(out, at);
    } else if (l->overwrite) {
        reply_bulk(out, BYTES_OF("REPLACE"));
    }
}

bool load_looks_first(const struct load *l, const struct load_key *key)
{
    return l->compares_only || (key->strict && !l->overwrite);
}

bool load_says_exists(const struct value *reply)
{
    return reply->kind == VALUE_NULL || is_code(reply, "BUSYKEY");
}

bool load_says_missing(const struct value *reply)
{
    return reply->kind == VALUE_INTEGER && reply->integer == -2;
}

bool load_says_expiry(const struct value *reply, int64_t expiry_ms)
{
    return reply->kind == VALUE_INTEGER && reply->integer == (expiry_ms == 0 ? -1 : expiry_ms);
}

bool load_is_expired(const struct load *l, int64_t expiry_ms)
{
    return expiry_ms != 0 && !l->keeps_expired &&
           expiry_ms <= l->clock_offset_ms + (int64_t)clock_ms();
}

/* ---- sending, errors and retries ---- */

static void lose_link(struct load *l)
{
    /* A server that hangs still accepts connections, so try the others first. */
    if (errno == EAGAIN && !l->keeps_server) l->link->at = (l->link->at + 1) % l->link->n_servers;
    snprintf(l->link->error, sizeof l->link->error, "%s", l->link->client.error);
    link_close(l->link);
}

bool load_may_send(struct load *l)
{
    return l->may_send == NULL || l->may_send(l->context);
}

bool load_send(struct load *l, struct bytes bytes)
{
    if (l->link->open && !client_send(&l->link->client, bytes)) lose_link(l);
    return l->link->open;
}

bool load_send_commands(struct load *l)
{
    return load_send(l, buf_bytes(&l->commands));
}

const struct value *load_receive(struct load *l)
{
    const struct value *reply = NULL;

    errno = 0;
    if (l->link->open && !client_receive(&l->link->client, &reply)) lose_link(l);
    return l->link->open ? reply : NULL;
}

enum try_result load_refused(struct load *l, const struct value *reply, struct bytes key)
{
    char text[LOAD_KEY_TEXT];

    snprintf(l->link->error, sizeof l->link->error, "%.*s", (int)reply->text.len,
             (const char *)reply->text.at);
    if (is_transient_error(reply)) return TRY_AGAIN;
    progress_hide(l->progress);
    problem("key '%s' could not be set: %s", load_key_text(key, text), l->link->error);
    return TRY_FAILED;
}

static bool reconnect(struct load *l)
{
    return l->keeps_server ? link_to(l->link, l->link->at) : link_reconnect(l->link);
}

bool load_wait(struct load *l)
{
    if (l->stalled_ms == 0) l->stalled_ms = clock_ms();
    do {
        if (clock_ms() - l->stalled_ms >= LOAD_TRY_MS) {
            progress_hide(l->progress);
            problem("no progress for %d s: %s", LOAD_TRY_MS / 1000, l->link->error);
            return false;
        }
        sleep_ms(PAUSE_MS);
    } while (!l->link->open && !reconnect(l));
    return true;
}

/* ---- setup and cleanup ---- */

bool load_select(struct load *l, unsigned database)
{
    if (l->link->database == database) return true;
    if (!load_flush(l)) return false;
    l->link->database = database;
    return reconnect(l) || load_wait(l);
}

bool load_begin(struct load *l)
{
    static const char *const args[] = {"TIME"};
    const struct value *reply = NULL;
    int64_t s, us;

    l->commands = buf_new(l->mem);
    l->filling = load_batch_new(l->mem);
    l->sent = load_batch_new(l->mem);
    while (!l->link->open || (reply = link_ask(l->link, 1, args)) == NULL) {
        if (l->link->open) return load_fail(l, l->link->error);
        if (!load_wait(l)) return false;
    }
    if (reply->kind != VALUE_ARRAY || reply->n != 2 ||
        !parse_i64(value_text(value_at(reply, 0)), &s) ||
        !parse_i64(value_text(value_at(reply, 1)), &us))
        return load_fail(l, "unexpected reply to TIME; the server may run an incompatible version");
    l->clock_offset_ms = s * 1000 + us / 1000 - (int64_t)clock_ms();
    return true;
}

void load_end(struct load *l)
{
    buf_free(&l->commands);
    load_batch_free(l->filling);
    load_batch_free(l->sent);
    l->filling = l->sent = NULL;
}
