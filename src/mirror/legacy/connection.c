/* SPDX-License-Identifier: Apache-2.0 */
/* Connects `sennit mirror` to both clusters, and sends the commands that are not
 * pipelined. See legacy.h. */
#include <stdarg.h>
#include <stdio.h>

#include "host/os/memory.h"
#include "mirror/legacy/legacy.h"

/* The timeout is short, because the keyspace's other shards are not mirrored while a connection is
 * being opened. */
enum { CONNECT_TIMEOUT_MS = 2000 };

enum mirror_result mirror_set_error(struct mirror *m, enum mirror_result result, const char *format,
                                    ...)
{
    va_list args;

    va_start(args, format);
    vsnprintf(m->error, sizeof m->error, format, args);
    va_end(args);
    return result;
}

enum mirror_result mirror_open(struct mirror *m, const struct mirror_options *options,
                               const char *keyspace)
{
    const struct feed_reader_options reading = {
        .is_raw = true, .block_ms = FEED_BLOCK_MS, .count = FEED_XREAD_COUNT};

    *m = (struct mirror){.options = options,
                         .keyspace = keyspace,
                         .mem = memory_malloc_allocator(),
                         .needs_new_snapshots = options->may_replace};
    if (!feed_reader_open(&m->source, &options->from, &reading))
        return mirror_set_error(m, MIRROR_FAILED, "source: %s",
                                m->source.link.is_denied ? m->source.link.error
                                                         : m->source.link.client.error);
    /* A user who may not run CLUSTER NODES can still write through one server. */
    if (!link_open_at_least_one(&m->target, &options->to, CALL_TIMEOUT_MS))
        return mirror_set_error(m, MIRROR_FAILED, "target: %s",
                                m->target.is_denied ? m->target.error : m->target.client.error);
    m->target.timeout_ms = CONNECT_TIMEOUT_MS;
    m->target.on_connect = link_enable_import;
    if (link_enable_import(&m->target)) return MIRROR_OK;
    return mirror_set_error(m, MIRROR_FAILED, "target: %s", m->target.error);
}

void mirror_close(struct mirror *m)
{
    feed_reader_close(&m->source);
    link_close(&m->target);
    owned_reply_free(&m->target_shards);
}

enum mirror_result mirror_call(struct mirror *m, struct cluster_link *l, struct owned_reply *out,
                               int n, const char *const *args)
{
    const char *side = l == &m->target ? "target" : "source";
    if (out != NULL) owned_reply_free(out);
    if (!l->is_open && !link_reconnect(l))
        return mirror_set_error(m, l->is_denied ? MIRROR_FAILED : MIRROR_RETRY, "%s: %s", side,
                                l->error);
    const struct resp_value *reply = link_call(l, n, args);
    enum mirror_result result = MIRROR_OK;
    if (reply == NULL)
        result = mirror_set_error(m, MIRROR_RETRY, "%s: %s", side, l->error);
    else if (reply->kind == VALUE_ERROR)
        result = mirror_set_error(
            m, is_transient_or_full_error(reply) ? MIRROR_RETRY : MIRROR_FAILED, "%s: %s %s: %.*s",
            side, args[0], args[1], BYTES_ARGS(reply->text));
    if (reply != NULL && out != NULL) resp_client_take_reply(&l->client, out);
    if (result == MIRROR_RETRY) link_avoid_server(l);
    return result;
}
