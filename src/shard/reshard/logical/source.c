/* SPDX-License-Identifier: Apache-2.0 */
/* Routes the effects of a logical resharding to the streams. See source.h. */
#include "shard/reshard/logical/source.h"

#include "base/hash.h"
#include "base/mutation.h"
#include "shard/paxos/acceptor.h"
#include "shard/txn/record_codec.h"
#include "store/readers/export.h"

enum {
    EFFECT_WORK_BYTES = 16,         /* The work for each effect, besides its bytes. */
    RETAINED_BYTES_MAX = 256 << 10, /* A larger buffer is freed after use. */
};

struct logical_source *logical_source_new(struct mem *mem)
{
    struct logical_source *l = mem_alloc_zeroed(mem, sizeof *l);

    l->effects = l->scratch = l->string_key = l->cursor = buf_new(mem);
    return l;
}

void logical_source_free(struct shard *s)
{
    struct logical_source *l = s->reshard.source->logical;

    if (l == NULL) return;
    logical_end_paxos_entry(s);
    if (l->export != NULL) store_export_close(l->export);
    buf_free(&l->effects);
    buf_free(&l->scratch);
    buf_free(&l->string_key);
    buf_free(&l->cursor);
    mem_free(s->config.mem, l, sizeof *l);
    s->reshard.source->logical = NULL;
}

enum source_pause logical_fail(struct shard *s, enum reshard_failure failure, struct bytes key)
{
    s->reshard.source->failure = failure;
    s->reshard.source->failed_key = failed_key_of(key);
    return PAUSE_EVENT;
}

/* ---- system items ---- */

static bool stream_has_slot(const struct shard *s, const struct reshard_stream *x, uint32_t slot)
{
    const struct meta_shard *record = meta_shard(s->config.meta, x->destination);

    return record->slot_first <= slot && slot <= record->slot_last;
}

/* An id of MODE paxos goes to the destination of its hash slot, and any other id to every
 * destination. An id that MODE paxos has inherited is stored in an unrelated slot (apply.c).
 *
 * ADOPT omits the reply, which may show a key of `default` to the new keyspace's feed readers. */
static void route_request_id(struct shard *s, struct effect e)
{
    struct reshard_source *src = s->reshard.source;
    struct buf *value = &src->logical->scratch;
    uint8_t key[SYSTEM_KEY_MAX] = {SYSTEM_DEDUP};
    struct dedup_value record;

    if (!dedup_value_decode(e.value, &record)) record = (struct dedup_value){.has_reply = false};
    if (s->config.meta->reshard.kind == RESHARD_ADOPT) record.has_reply = false;
    if (e.key.at[0] == SYSTEM_PAXOS_DEDUP && record.is_mirrored) {
        memcpy(key + 1, e.key.at + 3, e.key.len - 3);
        e.key = (struct bytes){key, e.key.len - 2};
    }
    value->len = 0;
    dedup_value_encode(value, &record);
    e.value = buf_bytes(value);
    e.flags = EFFECT_SYSTEM;
    for (struct reshard_stream *x = src->streams; x < src->streams + src->n_streams; x++)
        if (e.key.at[0] == SYSTEM_DEDUP ||
            stream_has_slot(s, x, acceptor_slot_of_system_key(e.key)))
            reshard_stream_add_effect(x, &e, x->record.position);
}

/* Only MODE raft has locks, so no destination of a source with locks can store one. */
static enum source_pause route_system_effect(struct shard *s, const struct effect *e)
{
    const struct bytes name = {e->key.at + 1, e->key.len - 1};

    if (e->kind != EFFECT_PUT || name.len == 0) return PAUSE_DONE;
    if (e->key.at[0] == SYSTEM_LOCK && source_stream_for_key(s, name) != NULL)
        return logical_fail(s, RESHARD_FAILURE_LOCK_HELD, name);
    if ((e->key.at[0] == SYSTEM_DEDUP || e->key.at[0] == SYSTEM_PAXOS_DEDUP) &&
        !IS_MUTANT(s->config.mutant, reshard_omits_requests))
        route_request_id(s, *e);
    return PAUSE_DONE;
}

/* ---- effects ---- */

enum source_pause logical_route_effect(struct shard *s, const struct effect *e,
                                       int64_t *budget_bytes)
{
    struct reshard_source *src = s->reshard.source;
    const bool is_system = (e->flags & EFFECT_SYSTEM) != 0;
    struct reshard_stream *to = is_system ? NULL : source_stream_for_key(s, e->key);
    const uint64_t before = src->totals.queued_bytes;
    enum source_pause pause = PAUSE_DONE;
    struct effect sent = *e;

    /* The other flags describe the source's store. MODE multi derives even these two itself. */
    sent.flags &= e->kind == EFFECT_PUT && e->field.len > 0 &&
                          s->config.meta->planned.policy.mode != MODE_MULTI
                      ? EFFECT_CREATED | EFFECT_ORDERED
                      : 0;
    if (to != NULL && e->kind == EFFECT_PUT && e->value.len > STORE_PIECE_BYTES)
        return source_route_large_effect(s, to, &sent, budget_bytes);
    if (source_is_window_full(src)) return PAUSE_EVENT;
    if (is_system) pause = route_system_effect(s, e);
    if (to != NULL) reshard_stream_add_effect(to, &sent, to->record.position);
    *budget_bytes -= (int64_t)(EFFECT_WORK_BYTES + src->totals.queued_bytes - before);
    return pause;
}

static void count_copied_key(struct reshard_source *src, const struct effect *e)
{
    const uint64_t hash = hash64(e->key);

    if ((e->flags & EFFECT_SYSTEM) != 0 || hash == src->logical->counted_hash) return;
    src->logical->counted_hash = hash;
    src->copy.keys_read += src->copy.keys_read < src->copy.keys_total;
}

enum source_pause logical_route_buffered(struct shard *s, logical_router *route,
                                         int64_t *budget_bytes)
{
    struct reshard_source *src = s->reshard.source;
    struct logical_source *l = src->logical;
    const bool is_copying = src->step == STEP_COPYING;
    struct effect e;

    while (l->offset < l->effects.len) {
        struct cursor in = {l->effects.at + l->offset, l->effects.at + l->effects.len};
        const uint64_t before = src->totals.queued_bytes;

        if (*budget_bytes <= 0) return PAUSE_BUDGET;
        if (is_copying && !source_charge_rate_limit(s)) return PAUSE_TIMER;
        check(effect_decode(&in, &e) == EFFECT_OK);
        const enum source_pause pause = route(s, &e, budget_bytes);
        if (is_copying) src->copy.unmetered_bytes += src->totals.queued_bytes - before;
        if (pause != PAUSE_DONE) return pause;
        if (is_copying) count_copied_key(src, &e);
        l->offset = (size_t)(in.at - l->effects.at);
    }
    l->offset = l->effects.len = 0;
    if (l->effects.cap > RETAINED_BYTES_MAX) buf_free(&l->effects);
    return PAUSE_DONE;
}
