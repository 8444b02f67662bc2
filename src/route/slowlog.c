/* SPDX-License-Identifier: Apache-2.0 */
/* Implements SLOWLOG, the list of the most recent slow commands. calls.c decides which
 * calls are slow. */
#include "route/slowlog.h"

#include <stdio.h>

#include "base/minmax.h"
#include "base/text.h"
#include "context/redact.h"
#include "data/category.h"
#include "route/route.h"
#include "route/viewer.h"

/* These limits are those of Redis. */
enum { SLOWLOG_ARG_BYTES_MAX = 128, SLOWLOG_GET_DEFAULT_COUNT = 10 };

struct slowlog_entry {
    struct dlist_link link; /* Must be first, because entry_of() casts to it. */
    uint64_t id;
    struct wall_time at; /* The time of the reply. */
    uint64_t duration_us;
    char address[64];
    char name[CLIENT_NAME_MAX + 1];
    struct private_values command; /* The bytes follow the entry in its allocation. */
    size_t allocated_bytes;
};

static struct slowlog_entry *entry_of(struct dlist_link *link)
{
    return (struct slowlog_entry *)(void *)link;
}

/* ---- storing entries ---- */

static void encode_truncated_arg(struct buf *out, struct bytes arg)
{
    char text[SLOWLOG_ARG_BYTES_MAX + 32];

    if (arg.len <= SLOWLOG_ARG_BYTES_MAX) {
        buf_put_blob(out, arg);
        return;
    }
    memcpy(text, arg.at, SLOWLOG_ARG_BYTES_MAX);
    const int more = snprintf(text + SLOWLOG_ARG_BYTES_MAX, sizeof text - SLOWLOG_ARG_BYTES_MAX,
                              "... (%zu more bytes)", arg.len - SLOWLOG_ARG_BYTES_MAX);
    buf_put_blob(out, (struct bytes){(const uint8_t *)text, SLOWLOG_ARG_BYTES_MAX + (size_t)more});
}

void slowlog_encode_args(struct buf *out, const struct command *command, const struct bytes *args,
                         uint32_t n_args)
{
    /* AUTH and HELLO contain passwords. */
    if (command->flags & CF_NOAUTH) return;
    /* Redis data commands skip redact_argument(). That saves significant time, because this
     * function runs for most writes that wait for a commit. */
    const bool is_data = (command->flags & CF_SHARD) != 0 && !command_is_sennit_only(command);
    const uint32_t n_stored = n_args <= STORED_ARGS_MAX ? n_args : STORED_ARGS_MAX - 1;
    for (uint32_t i = 0; i < n_stored; i++)
        encode_truncated_arg(out,
                             is_data ? args[i] : redact_argument(args, n_args, i, VIEWER_CLUSTER));
    if (n_stored == n_args) return;

    char text[48];
    snprintf(text, sizeof text, "... (%u more arguments)", n_args - n_stored);
    buf_put_blob(out, bytes_of_str(text));
}

static void drop_oldest_entry(struct server *s)
{
    struct command_stats *calls = &s->route->calls;
    struct slowlog_entry *slow = entry_of(calls->slowlog.first);

    dlist_remove(&calls->slowlog, &slow->link);
    calls->slowlog_len--;
    mem_free(s->mem, slow, slow->allocated_bytes);
}

void slowlog_add(struct server *s, const struct client_ctx *c, struct bytes encoded_args,
                 uint64_t ns)
{
    struct command_stats *calls = &s->route->calls;
    struct slowlog_entry *slow = mem_alloc_zeroed(s->mem, sizeof *slow + encoded_args.len);

    slow->id = calls->slowlog_next_id++;
    slow->at = s->wall;
    slow->duration_us = ns / 1000;
    if (c != NULL) {
        memcpy(slow->address, c->address, sizeof slow->address);
        memcpy(slow->name, c->name, sizeof slow->name);
    }
    slow->allocated_bytes = sizeof *slow + encoded_args.len;
    slow->command = (struct private_values){{(const uint8_t *)(slow + 1), encoded_args.len}};
    memcpy(slow + 1, encoded_args.at, encoded_args.len);
    dlist_append(&calls->slowlog, &slow->link);
    calls->slowlog_len++;
    while (calls->slowlog_len > s->config.limits.slowlog_entries_max)
        drop_oldest_entry(s);
}

bool slowlog_get_entry(const struct server *s, uint32_t i, struct slowlog_entry_view *out)
{
    const struct slowlog_entry *slow = entry_of(s->route->calls.slowlog.last);

    for (; slow != NULL && i > 0; i--)
        slow = entry_of(slow->link.prev);
    if (slow == NULL) return false;
    *out = (struct slowlog_entry_view){slow->at, slow->duration_us, slow->command};
    return true;
}

void slowlog_free(struct server *s)
{
    while (s->route->calls.slowlog.first != NULL)
        drop_oldest_entry(s);
}

/* ---- the SLOWLOG command ---- */

static void reply_slowlog_entry(struct reply *r, const struct slowlog_entry *slow,
                                struct viewer viewer)
{
    struct bytes args[STORED_ARGS_MAX];
    const uint32_t n = redact_stored_command(slow->command, viewer, args);

    reply_array(r, 6);
    reply_int(r, (int64_t)slow->id);
    reply_int(r, slow->at.ms / 1000);
    reply_int(r, (int64_t)slow->duration_us);
    reply_array(r, n);
    for (uint32_t i = 0; i < n; i++)
        reply_bulk(r, args[i]);
    reply_bulk_str(r, slow->address);
    reply_bulk_str(r, slow->name);
}

/* Returns whether the slow log has stored all keys of the command in full. */
static bool has_complete_keys(const struct bytes *args, uint32_t n_args)
{
    const struct command *container, *command = command_find(args, n_args, &container);
    uint32_t at = 0;

    if (n_args == STORED_ARGS_MAX || command == NULL || !command_arity_ok(command, n_args))
        return false;
    while ((at = command_next_key(command, at, args, n_args)) != 0)
        if (args[at].len > SLOWLOG_ARG_BYTES_MAX) return false;
    return true;
}

/* Returns the client as the viewer of the entry. A truncated command may concern any key. */
static struct viewer viewer_of_entry(const struct client_ctx *c, enum command_id via,
                                     const struct slowlog_entry *slow)
{
    struct bytes args[STORED_ARGS_MAX];
    const uint32_t n = c->is_restricted ? redact_stored_command(slow->command, VIEWER_CLUSTER, args)
                                        : 0;

    return n > 0 && has_complete_keys(args, n) ? client_viewer_of_command(c, via, args, n)
                                               : client_viewer(c, via);
}

/* Returns the number of entries that the client may see, but at most `count_max`. */
static uint32_t count_visible_entries(const struct command_stats *calls, const struct client_ctx *c,
                                      enum command_id via, uint32_t count_max)
{
    uint32_t n = 0;

    for (const struct slowlog_entry *slow = entry_of(calls->slowlog.last);
         slow != NULL && n < count_max; slow = entry_of(slow->link.prev))
        n += viewer_of_entry(c, via, slow).level != SEES_NOTHING;
    return n;
}

static void reply_newest_entries(const struct command_stats *calls, const struct client_ctx *c,
                                 uint32_t count_max, struct reply *r)
{
    uint32_t left = count_visible_entries(calls, c, COMMAND_SLOWLOG_GET, count_max);

    reply_array(r, left);
    for (const struct slowlog_entry *slow = entry_of(calls->slowlog.last); left > 0;
         slow = entry_of(slow->link.prev)) {
        const struct viewer viewer = viewer_of_entry(c, COMMAND_SLOWLOG_GET, slow);
        if (viewer.level == SEES_NOTHING) continue;
        reply_slowlog_entry(r, slow, viewer);
        left--;
    }
}

void slowlog_get_command(struct server *s, const struct client_ctx *c, const struct bytes *args,
                         uint32_t n_args, struct reply *r)
{
    int64_t count_max = SLOWLOG_GET_DEFAULT_COUNT;

    if (n_args > 3)
        reply_error(r, error_by_code(ERROR_SYNTAX)->text);
    else if (n_args == 3 && (!parse_i64(args[2], &count_max) || count_max < -1))
        reply_error(r, "ERR count should be greater than or equal to -1");
    else
        reply_newest_entries(&s->route->calls, c,
                             (uint32_t)min_u64((uint64_t)count_max, UINT32_MAX), r);
}

void slowlog_len_command(struct server *s, const struct client_ctx *c, struct reply *r)
{
    reply_int(r, count_visible_entries(&s->route->calls, c, COMMAND_SLOWLOG_LEN, UINT32_MAX));
}

void slowlog_reset_command(struct server *s, struct reply *r)
{
    slowlog_free(s);
    reply_ok(r);
}
