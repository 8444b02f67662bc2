/* SPDX-License-Identifier: Apache-2.0 */
/* Connects `sennit mirror` to both clusters, and sends the commands that are not
 * pipelined. See mirror.h. */
#include <stdarg.h>
#include <stdio.h>

#include "cli/mirror/mirror.h"
#include "cli/status/cluster_snapshot.h"
#include "host/os/memory.h"

/* Connecting blocks the other shards of the keyspace. */
enum { CONNECT_MS = 2000 };

enum mirror_result mirror_error(struct mirror *m, enum mirror_result result, const char *format,
                                ...)
{
    va_list args;

    va_start(args, format);
    vsnprintf(m->error, sizeof m->error, format, args);
    va_end(args);
    return result;
}

void mirror_report(const struct mirror *m, const char *format, ...)
{
    char text[LINK_ERROR_MAX];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    printf("%s: %s\n", m->keyspace, text);
    fflush(stdout);
}

static bool mark_as_import(struct link *l)
{
    return link_ask(l, 3, (const char *const[]){"CLIENT", "IMPORT", "ON"}) != NULL;
}

enum mirror_result mirror_open(struct mirror *m, const struct mirror_options *options,
                               const char *keyspace)
{
    const struct feed_options reading = {
        .is_raw = true, .block_ms = FEED_BLOCK_MS, .count = FEED_COUNT};

    *m = (struct mirror){.options = options,
                         .keyspace = keyspace,
                         .mem = memory_malloc_allocator(),
                         .must_restart = options->replaces};
    if (!feed_reader_open(&m->source, &options->from, &reading))
        return mirror_error(m, MIRROR_FAILED, "source: %s",
                            m->source.link.is_denied ? m->source.link.error
                                                     : m->source.link.client.error);
    /* A user who may not run CLUSTER NODES can still write through one server. */
    if (!link_open(&m->target, &options->to, CALL_TIMEOUT_MS) && !m->target.open)
        return mirror_error(m, MIRROR_FAILED, "target: %s",
                            m->target.is_denied ? m->target.error : m->target.client.error);
    m->target.timeout_ms = CONNECT_MS;
    m->target.prepare = mark_as_import;
    if (mark_as_import(&m->target)) return MIRROR_OK;
    return mirror_error(m, MIRROR_FAILED, "target: %s", m->target.error);
}

void mirror_close(struct mirror *m)
{
    feed_reader_close(&m->source);
    link_close(&m->target);
    owned_reply_free(&m->shards);
}

bool mirror_is_temporary(const struct value *reply)
{
    return is_transient_error(reply) || is_code(reply, "FULL") || is_code(reply, "OOM") ||
           is_code(reply, "BUSY");
}

bool mirror_is_error(const struct value *reply, enum error_code code)
{
    return reply->kind == VALUE_ERROR &&
           bytes_equal(reply->text, bytes_of_str(error_by_code(code)->text));
}

bool mirror_has_target_changed(const struct value *reply)
{
    return mirror_is_error(reply, ERROR_NOT_MIRROR) || is_code(reply, "NOKEYSPACE") ||
           mirror_is_error(reply, ERROR_CURSOR_NAME) ||
           mirror_is_error(reply, ERROR_POSITION_MOVED);
}

void mirror_avoid_server(struct link *l)
{
    link_close(l);
    l->at = (l->at + 1) % l->n_servers;
}

enum mirror_result mirror_call(struct mirror *m, struct link *l, struct owned_reply *out,
                               const char *const *args)
{
    const char *side = l == &m->target ? "target" : "source";
    int n = 0;

    while (args[n] != NULL)
        n++;
    if (out != NULL) owned_reply_free(out);
    if (!l->open && !link_reconnect(l))
        return mirror_error(m, l->is_denied ? MIRROR_FAILED : MIRROR_RETRY, "%s: %s", side,
                            l->error);
    const struct value *reply = link_call(l, n, args);
    enum mirror_result result = MIRROR_OK;
    if (reply == NULL)
        result = mirror_error(m, MIRROR_RETRY, "%s: %s", side, l->error);
    else if (reply->kind == VALUE_ERROR)
        result = mirror_error(m, mirror_is_temporary(reply) ? MIRROR_RETRY : MIRROR_FAILED,
                              "%s: %s %s: %.*s", side, args[0], args[1], (int)reply->text.len,
                              (const char *)reply->text.at);
    if (reply != NULL && out != NULL) client_take(&l->client, out);
    if (result == MIRROR_RETRY) mirror_avoid_server(l);
    return result;
}

bool mirror_is_read_only(const struct value *info)
{
    return row_text(info, "mirror").len > 0;
}
