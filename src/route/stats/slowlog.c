/* SPDX-License-Identifier: Apache-2.0 */
/* Implements SLOWLOG, the list of the most recent slow commands. calls.c decides which
 * calls are slow. */
#include "route/stats/slowlog.h"

#include <stdio.h>

#include "base/text.h"
#include "context/redact.h"
#include "data/category.h"
#include "route/authorize.h"
#include "route/route.h"

/* A slow log entry stores at most WORDS_MAX arguments and WORD_BYTES_MAX bytes of each.
 * SLOWLOG GET returns TOLD_MAX entries by default. The values are those of Redis. */
enum { WORDS_MAX = 32, WORD_BYTES_MAX = 128, TOLD_MAX = 10 };

struct slow_call {
    struct slow_call *older, *newer;
    uint64_t number;
    struct wall_time at; /* The time of the reply. */
    uint64_t us;
    char address[64];
    char name[CLIENT_NAME_MAX + 1];
    size_t words_len;
    uint8_t words[];
};

/* ---- storing entries ---- */

static void word_put(struct buf *out, struct bytes word)
{
    char text[WORD_BYTES_MAX + 32];

    if (word.len <= WORD_BYTES_MAX) {
        buf_put_blob(out, word);
        return;
    }
    memcpy(text, word.at, WORD_BYTES_MAX);
    const int more = snprintf(text + WORD_BYTES_MAX, sizeof text - WORD_BYTES_MAX,
                              "... (%zu more bytes)", word.len - WORD_BYTES_MAX);
    buf_put_blob(out, (struct bytes){(const uint8_t *)text, WORD_BYTES_MAX + (size_t)more});
}

void slowlog_words(struct buf *out, const struct command *command, const struct bytes *args,
                   uint32_t n_args)
{
    /* AUTH and HELLO contain passwords. */
    if (command->flags & CF_NOAUTH) return;
    /* This shortcut matters, because most writes that wait for a commit come here. */
    const bool is_data = (command->flags & CF_SHARD) != 0 && !command_is_sennit_only(command);
    const uint32_t whole = n_args <= WORDS_MAX ? n_args : WORDS_MAX - 1;
    for (uint32_t i = 0; i < whole; i++)
        word_put(out, is_data ? args[i] : redact_argument(args, n_args, i));
    if (whole == n_args) return;

    char text[48];
    snprintf(text, sizeof text, "... (%u more arguments)", n_args - whole);
    buf_put_blob(out, bytes_of_str(text));
}

static void drop_oldest(struct server *s)
{
    struct calls *calls = &s->route->calls;
    struct slow_call *slow = calls->oldest;

    calls->oldest = slow->newer;
    if (calls->oldest != NULL)
        calls->oldest->older = NULL;
    else
        calls->newest = NULL;
    calls->n_slow--;
    mem_free(s->mem, slow, sizeof *slow + slow->words_len);
}

void slowlog_add(struct server *s, const struct client_ctx *c, struct bytes words, uint64_t ns)
{
    struct calls *calls = &s->route->calls;
    struct slow_call *slow = mem_alloc_zeroed(s->mem, sizeof *slow + words.len);

    slow->number = calls->next_slow++;
    slow->at = s->wall;
    slow->us = ns / 1000;
    if (c != NULL) {
        memcpy(slow->address, c->address, sizeof slow->address);
        memcpy(slow->name, c->name, sizeof slow->name);
    }
    slow->words_len = words.len;
    memcpy(slow->words, words.at, words.len);
    slow->older = calls->newest;
    if (slow->older != NULL)
        slow->older->newer = slow;
    else
        calls->oldest = slow;
    calls->newest = slow;
    calls->n_slow++;
    while (calls->n_slow > s->config.limits.slow_calls_max)
        drop_oldest(s);
}

bool slowlog_at(const struct server *s, uint32_t i, struct slow_entry *out)
{
    const struct slow_call *slow = s->route->calls.newest;

    for (; slow != NULL && i > 0; i--)
        slow = slow->older;
    if (slow == NULL) return false;
    *out = (struct slow_entry){slow->at, slow->us, {slow->words, slow->words_len}};
    return true;
}

void slowlog_free(struct server *s)
{
    while (s->route->calls.oldest != NULL)
        drop_oldest(s);
}

/* ---- the SLOWLOG command ---- */

static void reply_slow(struct reply *r, const struct slow_call *slow)
{
    struct cursor in = cursor_of((struct bytes){slow->words, slow->words_len});
    struct bytes word;
    uint32_t n = 0;

    while (get_blob(&in, &word))
        n++;
    reply_array(r, 6);
    reply_int(r, (int64_t)slow->number);
    reply_int(r, slow->at.ms / 1000);
    reply_int(r, (int64_t)slow->us);
    reply_array(r, n);
    in = cursor_of((struct bytes){slow->words, slow->words_len});
    while (get_blob(&in, &word))
        reply_bulk(r, word);
    reply_bulk_str(r, slow->address);
    reply_bulk_str(r, slow->name);
}

/* Returns whether the client may see the entry. The keys of a truncated command cannot be
 * checked, so only a client that may read all keys sees such a command. */
static bool is_visible(const struct client_ctx *c, enum command_id via,
                       const struct slow_call *slow)
{
    struct cursor in = cursor_of((struct bytes){slow->words, slow->words_len});
    const struct command *container;
    struct bytes words[WORDS_MAX];
    uint32_t n = 0, at = 0;

    if (client_may_see_all(c, via)) return true;
    while (n < WORDS_MAX && get_blob(&in, &words[n]))
        n++;
    if (n == 0 || n == WORDS_MAX || !client_may_see_command(c, via, words, n)) return false;
    const struct command *command = command_find(words, n, &container);
    while ((at = command_next_key(command, at, words, n)) != 0)
        if (words[at].len > WORD_BYTES_MAX) return false;
    return true;
}

/* Returns the number of entries that the client may see, but at most `most`. */
static uint32_t count_visible(const struct calls *calls, const struct client_ctx *c,
                              enum command_id via, uint32_t most)
{
    uint32_t n = 0;

    for (const struct slow_call *slow = calls->newest; slow != NULL && n < most; slow = slow->older)
        n += is_visible(c, via, slow);
    return n;
}

static void reply_last(const struct calls *calls, const struct client_ctx *c, uint32_t most,
                       struct reply *r)
{
    uint32_t left = count_visible(calls, c, COMMAND_SLOWLOG_GET, most);

    reply_array(r, left);
    for (const struct slow_call *slow = calls->newest; left > 0; slow = slow->older) {
        if (!is_visible(c, COMMAND_SLOWLOG_GET, slow)) continue;
        reply_slow(r, slow);
        left--;
    }
}

static void get(struct server *s, const struct client_ctx *c, const struct bytes *args,
                uint32_t n_args, struct reply *r)
{
    int64_t most = TOLD_MAX;

    if (n_args > 3) {
        reply_error(r, error_by_code(ERROR_SYNTAX)->text);
        return;
    }
    if (n_args == 3 && (!parse_i64(args[2], &most) || most < -1)) {
        reply_error(r, "ERR count should be greater than or equal to -1");
        return;
    }
    reply_last(&s->route->calls, c, most < 0 || most > UINT32_MAX ? UINT32_MAX : (uint32_t)most, r);
}

void slowlog_command(struct server *s, const struct client_ctx *c, const struct command *command,
                     const struct bytes *args, uint32_t n_args, struct reply *r)
{
    if (command->id == COMMAND_SLOWLOG_GET) {
        get(s, c, args, n_args, r);
    } else if (command->id == COMMAND_SLOWLOG_LEN) {
        reply_int(r, count_visible(&s->route->calls, c, command->id, UINT32_MAX));
    } else {
        slowlog_free(s);
        reply_ok(r);
    }
}
