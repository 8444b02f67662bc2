/* SPDX-License-Identifier: Apache-2.0 */
/* Sends and reads the term histories of replaced shards. See former_log.h. */
#include "shard/reshard/former_log.h"

#include "meta/reshard.h"
#include "shard/reshard/source_state.h"
#include "shard/shard_state.h"
#include "shard/term_history.h"

static struct bytes key_of(uint8_t out[FORMER_LOG_KEY_BYTES], struct group_id group)
{
    out[0] = SYSTEM_FORMER_LOG;
    store_u32le(out + 1, group.v);
    return (struct bytes){out, FORMER_LOG_KEY_BYTES};
}

/* An END follows the leader's first entry, so the history ends with the leader's term. */
void former_log_send(struct shard *s)
{
    struct reshard_source *src = s->reshard.source;
    uint8_t key[FORMER_LOG_KEY_BYTES];

    if (s->config.meta->cluster.feature < META_FEATURE_FORMER_LOG) return;
    struct buf history = buf_new(s->config.mem);
    shard_put_term_history(s, &history);
    const struct effect e = {.kind = EFFECT_PUT,
                             .flags = EFFECT_SYSTEM,
                             .type = ITEM_STRING,
                             .key = key_of(key, s->config.group),
                             .value = buf_bytes(&history)};
    for (uint32_t i = 0; i < src->n_streams; i++)
        reshard_stream_put(&src->streams[i], &e, src->streams[i].record.position);
    buf_free(&history);
}

bool former_log_is_needed(const struct shard *s, struct bytes key)
{
    const struct meta *m = s->config.meta;

    return key.len == FORMER_LOG_KEY_BYTES && m->reshard.kind == RESHARD_SHARDS &&
           meta_reshard_is_ancestor(m, (struct group_id){load_u32le(key.at + 1)}, s->config.group);
}

bool former_log_has(struct shard *s, struct group_id former, const struct shard_position *p)
{
    uint8_t key[FORMER_LOG_KEY_BYTES];
    struct item item;

    return store_find_system_item(s->store, key_of(key, former), &item) &&
           term_history_of_leader_has(item.value, p);
}
