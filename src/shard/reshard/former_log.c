/* SPDX-License-Identifier: Apache-2.0 */
/* Sends and reads the term histories of replaced shards. See former_log.h. */
#include "shard/reshard/former_log.h"

#include "meta/reshard.h"
#include "shard/reshard/source_state.h"
#include "shard/shard_state.h"
#include "shard/term_history.h"
#include "shard/txn/hooks.h"

enum { ROUND_BYTES = 8 };

static struct bytes former_log_key(uint8_t out[FORMER_LOG_KEY_BYTES], struct group_id group)
{
    out[0] = SYSTEM_FORMER_LOG;
    store_u32le(out + 1, group.v);
    return (struct bytes){out, FORMER_LOG_KEY_BYTES};
}

/* Appends the history of a MODE multi source. The round comes first, so that the history of a later
 * round is the greater string (reshard_item_is_newer()). */
static void encode_site_history(const struct shard *s, struct buf *out)
{
    for (uint32_t i = ROUND_BYTES; i-- > 0;)
        buf_put_u8(out, (uint8_t)(s->reshard.source->round >> 8 * i));
    version_vector_encode(out, causal_logged_vector(s->mode->merge->status(s).causal));
    if (out->len > SYSTEM_VALUE_MAX) out->len = ROUND_BYTES;
}

/* The history is sent with the END batch. By then a leader has logged an entry, so its history
 * ends with its term. */
void former_log_send_history(struct shard *s)
{
    const uint32_t level = mode_merges_writes(s) ? META_FEATURE_SOURCE_ITEMS
                                                 : META_FEATURE_FORMER_LOG;
    struct reshard_source *src = s->reshard.source;
    uint8_t key[FORMER_LOG_KEY_BYTES];

    if (mode_owns_slots(s) || s->config.meta->cluster.feature_level < level) return;
    struct buf history = buf_new(s->config.mem);
    if (mode_merges_writes(s))
        encode_site_history(s, &history);
    else
        shard_encode_term_history(s, &history);
    const struct effect e = system_item_put(former_log_key(key, s->config.group),
                                            buf_bytes(&history), false);
    for (uint32_t i = 0; i < src->n_streams; i++)
        reshard_stream_add_effect(&src->streams[i], &e, src->streams[i].record.position);
    buf_free(&history);
}

void former_log_send_inherited(struct shard *s)
{
    struct reshard_source *src = s->reshard.source;
    struct key_walk w = system_kind_walk(SYSTEM_FORMER_LOG);
    struct effect e = {.kind = EFFECT_PUT, .flags = EFFECT_SYSTEM, .type = ITEM_STRING};
    struct item item;

    while (store_walk(s->store, &w, &e.key, &item)) {
        e.value = item.value;
        for (uint32_t i = 0; i < src->n_streams && former_log_is_needed(s, e.key); i++)
            reshard_stream_add_effect(&src->streams[i], &e, src->streams[i].record.position);
    }
}

bool former_log_is_needed(const struct shard *s, struct bytes key)
{
    const struct meta *m = s->config.meta;

    return key.len == FORMER_LOG_KEY_BYTES && m->reshard.kind == RESHARD_SHARDS &&
           meta_reshard_is_ancestor(m, (struct group_id){load_u32le(key.at + 1)}, s->config.group);
}

bool former_log_exists(struct shard *s, struct group_id former)
{
    uint8_t key[FORMER_LOG_KEY_BYTES];
    struct item item;

    return store_find_system_item(s->store, former_log_key(key, former), &item);
}

bool former_log_has_position(struct shard *s, struct group_id former,
                             const struct shard_position *p)
{
    uint8_t key[FORMER_LOG_KEY_BYTES];
    struct item item;

    return store_find_system_item(s->store, former_log_key(key, former), &item) &&
           term_history_leader_has_entry(item.value, p);
}

bool former_log_has_lost_write(struct shard *s, struct group_id former,
                               const struct shard_position *p)
{
    uint8_t key[FORMER_LOG_KEY_BYTES];
    struct item item;
    uint64_t round;

    if (!p->is_committed || !store_find_system_item(s->store, former_log_key(key, former), &item))
        return false;
    struct version_vector writes = version_vector_new(s->config.mem);
    struct cursor in = cursor_of(item.value);
    const bool is_lost = get_u64(&in, &round) && version_vector_decode(&in, &writes) &&
                         version_vector_get(&writes, p->term.v) < p->index.v;
    version_vector_free(&writes);
    return is_lost;
}
