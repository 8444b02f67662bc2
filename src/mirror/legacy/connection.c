/* SPDX-License-Identifier: Apache-2.0 */
/* Connects `sennit mirror` to both clusters, and sends the commands that are not
 * pipelined. See legacy.h. */

#include "host/os/memory.h"
#include "mirror/legacy/legacy.h"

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
        return target_set_error(&m->target, MIRROR_FAILED, "source: %s",
                                m->source.link.is_denied ? m->source.link.error
                                                         : m->source.link.client.error);
    return target_open(&m->target, &options->to) == MIRROR_OK ? MIRROR_OK : MIRROR_FAILED;
}

void mirror_close(struct mirror *m)
{
    feed_reader_close(&m->source);
    target_close(&m->target);
    owned_reply_free(&m->target_shards);
}

enum mirror_result mirror_call(struct mirror *m, struct cluster_link *l, struct owned_reply *out,
                               int n, const char *const *args)
{
    const char *side = l == &m->target.link ? "target" : "source";
    if (out != NULL) owned_reply_free(out);
    if (!l->is_open && !link_reconnect(l))
        return target_set_error(&m->target, l->is_denied ? MIRROR_FAILED : MIRROR_RETRY, "%s: %s",
                                side, l->error);
    const struct resp_value *reply = link_call(l, n, args);
    enum mirror_result result = MIRROR_OK;
    if (reply == NULL)
        result = target_set_error(&m->target, MIRROR_RETRY, "%s: %s", side, l->error);
    else if (reply->kind == VALUE_ERROR)
        result = target_set_error(
            &m->target, is_transient_or_full_error(reply) ? MIRROR_RETRY : MIRROR_FAILED,
            "%s: %s %s: %.*s", side, args[0], args[1], BYTES_ARGS(reply->text));
    if (reply != NULL && out != NULL) resp_client_take_reply(&l->client, out);
    if (result == MIRROR_RETRY) link_avoid_server(l);
    return result;
}
