/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which of a source's streams receive a key or a system item. */
#include "base/mutation.h"
#include "meta/reshard.h"
#include "shard/mode.h"
#include "shard/reshard/former_log.h"
#include "shard/reshard/hooks.h"
#include "shard/reshard/source_state.h"

struct reshard_stream *source_stream_for_key(const struct shard *s, struct bytes name)
{
    const struct reshard_source *src = s->reshard.source;
    const struct meta_shard *to = meta_reshard_key_destination(s->config.meta, name);

    if (to == NULL || src->n_streams == 0) return NULL;
    /* A key or lock outside this source's hash slots gets no stream. Clients cannot see it here
     * anyway. */
    const uint32_t i = to->group.v - src->streams[0].destination.v;
    return i < src->n_streams ? &src->streams[i] : NULL;
}

bool source_will_separate_keys(void *ctx, struct bytes a, struct bytes b)
{
    const struct shard *s = ctx;

    if (s->reshard.source == NULL || IS_MUTANT(s->config.mutant, reshard_plain_rename))
        return false;
    const struct reshard_stream *from = source_stream_for_key(s, a);
    /* A logical batch has no RENAME, which MODE multi and paxos could not apply in one step. */
    return from != source_stream_for_key(s, b) ||
           (from != NULL && s->reshard.source->logical != NULL && mode_has(s, CAPABILITY_LEADER));
}

/* A request id or a term history names no key, so every destination receives it. Destinations
 * remove old ids by themselves. */
struct reshard_stream *source_system_streams(const struct shard *s, const struct effect *e,
                                             uint32_t *n)
{
    const struct reshard_source *src = s->reshard.source;

    *n = 0;
    if (!batch_allows_system_effect(e)) return NULL;
    if (e->key.at[0] == SYSTEM_DEDUP) {
        if (!IS_MUTANT(s->config.mutant, reshard_omits_requests)) *n = src->n_streams;
        return src->streams;
    }
    if (e->key.at[0] == SYSTEM_FORMER_LOG) {
        if (former_log_is_needed(s, e->key)) *n = src->n_streams;
        return src->streams;
    }
    if (e->key.at[0] == SYSTEM_LOCK && !policy_supports_locks(&s->config.meta->planned.policy))
        return NULL;
    if (e->key.at[0] == SYSTEM_ATTACHMENT && IS_MUTANT(s->config.mutant, reshard_omits_attachments))
        return NULL;
    struct reshard_stream *to = source_stream_for_key(
        s, (struct bytes){e->key.at + 1, e->key.len - 1});
    *n = to != NULL;
    return to;
}

/* The read cache shrinks as other memory is used, so it counts as free. */
bool source_begin_large_value(struct shard *s, struct reshard_stream *to, const struct effect *e,
                              struct stream_position after)
{
    const uint64_t cached = s->config.read_cache != NULL ? s->config.read_cache->bytes : 0;

    if (!mem_has_space(s->config.mem, e->value.len > cached ? e->value.len - cached : 0))
        return false;
    reshard_stream_begin_large_value(to, e, after);
    return true;
}
