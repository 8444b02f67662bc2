/* SPDX-License-Identifier: Apache-2.0 */
/* Replaces the effects of MODE raft and primary that MODE multi or paxos cannot apply:
 *
 *    ADD                          a PUT of the result
 *    a batch effect               one effect for each element
 *    the expiry of hash fields    a REMOVE of each field
 *    a write to a long string     a PUT of the whole string, because only MODE raft has chunks
 *    the EXPIRY of a string       the same, because MODE multi hides an expired string immediately
 *
 * A whole string is read from the store, which may be ahead of the effect. The string is therefore
 * sent only for the key's last log entry. An uncommitted value does no harm, because the attempt
 * restarts if this leader is replaced. */
#include "base/hash.h"
#include "base/minmax.h"
#include "data/collection/batch.h"
#include "data/collection/field_ttl.h"
#include "data/string/edit.h"
#include "shard/replica/shard_internal.h"
#include "shard/reshard/logical/source.h"
#include "store/corruption.h"

enum { LOOKUP_WORK_BYTES = 64 };

/* ---- reading the store ---- */

/* A read of a key's current state. If the key is a string whose last change is at or before `at`,
 * the read also appends up to `len` bytes of the value from the offset `from` to `out`. */
struct key_read {
    struct shard *shard;
    struct bytes key;
    struct log_index at;
    uint64_t from, len;
    struct buf *out;

    bool is_found, is_string;
    struct log_index changed_at;
    int64_t expires_at_ms;
    uint64_t string_len;
};

static void read_key_unguarded(const void *arg)
{
    struct key_read *r = (struct key_read *)(uintptr_t)arg;
    struct shard *s = r->shard;
    const struct command_call call = {.view = &s->view, .reply = &(struct reply){.out = r->out}};
    struct item item;

    r->is_found = store_find(s->store, r->key, &item);
    if (!r->is_found) return;
    r->is_string = item_is_string(item.type);
    r->changed_at = item.changed_at_index;
    r->expires_at_ms = item.expires_at_ms;
    if (!r->is_string || r->changed_at.v > r->at.v) return;
    const bool has_chunks = item.type == ITEM_CHUNKED_STRING;
    r->string_len = has_chunks ? chunked_string_len(&call, &item) : item.value.len;
    const uint64_t len = min_u64(r->len, r->string_len - r->from);
    if (len == 0) return;
    if (has_chunks)
        chunked_string_read(&call, &item, r->from, len, r->out);
    else if (item.value.at == NULL)
        store_read_value(s->store, r->key, r->from, len, r->out);
    else
        buf_put(r->out, item.value.at + r->from, len);
}

/* Reads into the scratch buffer. Fails the attempt and returns false if the key is corrupt. */
static bool read_key(struct shard *s, struct key_read *r, int64_t *budget_bytes)
{
    const uint64_t failures = store_read_failure_count(s->store);

    r->shard = s;
    r->out = &s->reshard.source->logical->scratch;
    r->out->len = 0;
    (void)store_try_read(s->store, read_key_unguarded, r);
    *budget_bytes -= (int64_t)(LOOKUP_WORK_BYTES + r->out->len);
    if (!store_clear_failures_since(s->store, failures)) return true;
    (void)logical_fail(s, RESHARD_FAILURE_CORRUPT, r->key);
    return false;
}

/* ---- strings ---- */

/* If the key has changed since the first piece, zeros complete the value. The effect of that change
 * replaces the value later. */
static enum source_pause append_string_pieces(struct shard *s, struct reshard_stream *to,
                                              int64_t *budget_bytes)
{
    struct logical_source *l = s->reshard.source->logical;

    while (to->missing_bytes > 0) {
        struct key_read r = {.key = buf_bytes(&l->string_key),
                             .at = l->string_index,
                             .from = l->string_len - to->missing_bytes,
                             .len = min_u64(to->missing_bytes, STORE_PIECE_BYTES)};

        if (*budget_bytes <= 0) return PAUSE_BUDGET;
        if (!read_key(s, &r, budget_bytes)) return PAUSE_EVENT;
        if (r.out->len == 0) {
            memset(buf_extend(r.out, r.len), 0, r.len);
            *budget_bytes -= (int64_t)r.len;
        }
        reshard_stream_append_value(to, buf_bytes(r.out));
    }
    return PAUSE_DONE;
}

/* Sends the string that `r` has found, unless a later entry has changed it or it was just sent. */
static enum source_pause route_string(struct shard *s, struct reshard_stream *to, struct key_read r,
                                      int64_t *budget_bytes)
{
    struct logical_source *l = s->reshard.source->logical;
    const bool is_large = r.string_len > STORE_PIECE_BYTES;
    struct effect put = {.kind = EFFECT_PUT,
                         .type = ITEM_STRING,
                         .key = r.key,
                         .expires_at_ms = r.expires_at_ms,
                         .value.len = r.string_len};

    if (r.changed_at.v > r.at.v ||
        (r.changed_at.v == l->string_index.v && bytes_equal(buf_bytes(&l->string_key), r.key)))
        return PAUSE_DONE;
    if (source_is_window_full(s->reshard.source)) return PAUSE_EVENT;
    if (is_large && !source_begin_large_value(s, to, &put, to->record.position)) return PAUSE_TIMER;
    l->string_index = r.changed_at;
    l->string_len = r.string_len;
    buf_set(&l->string_key, r.key);
    if (is_large) return append_string_pieces(s, to, budget_bytes);
    r.len = r.string_len;
    if (!read_key(s, &r, budget_bytes)) return PAUSE_EVENT;
    put.value = buf_bytes(r.out);
    reshard_stream_add_effect(to, &put, to->record.position);
    return PAUSE_DONE;
}

/* Routes an EXPIRY, or a write to a long string. */
static enum source_pause route_by_stored_key(struct shard *s, struct reshard_stream *to,
                                             const struct effect *e, struct log_index at,
                                             int64_t *budget_bytes)
{
    struct key_read r = {.key = e->key, .at = at};

    if (to->missing_bytes > 0) return append_string_pieces(s, to, budget_bytes);
    if (!read_key(s, &r, budget_bytes)) return PAUSE_EVENT;
    if (r.is_string) return route_string(s, to, r, budget_bytes);
    return e->kind == EFFECT_EXPIRY ? logical_route_effect(s, e, budget_bytes) : PAUSE_DONE;
}

/* ---- elements ---- */

/* A command such as LMOVE may remove a collection's last element before it adds one. The
 * destination deletes the empty collection in between, and so needs its TTL again. */
static enum source_pause restore_ttl(struct shard *s, struct reshard_stream *to, struct bytes key,
                                     int64_t *budget_bytes)
{
    struct key_read r = {.key = key};

    if (!read_key(s, &r, budget_bytes)) return PAUSE_EVENT;
    const struct effect e = {.kind = EFFECT_EXPIRY, .key = key, .expires_at_ms = r.expires_at_ms};
    if (!r.is_string && r.expires_at_ms != 0)
        reshard_stream_add_effect(to, &e, to->record.position);
    return PAUSE_DONE;
}

/* Routes an effect that is not a batch effect. */
static enum source_pause route_single_effect(struct shard *s, struct reshard_stream *to,
                                             struct effect e, int64_t *budget_bytes)
{
    struct logical_source *l = s->reshard.source->logical;
    const bool removes = e.kind == EFFECT_REMOVE || e.kind == EFFECT_REMOVE_RANGE;

    if (e.kind == EFFECT_ADD) e.kind = EFFECT_PUT;
    if (e.kind == EFFECT_REMOVE && e.field.at[0] == PART_SCORES) {
        l->scratch.len = 0;
        tree_key_append_field(&l->scratch, tree_key_member(e.field));
        e.field = buf_bytes(&l->scratch);
    }
    const enum source_pause pause = logical_route_effect(s, &e, budget_bytes);
    if (pause != PAUSE_DONE) return pause;
    const bool refills = l->shrunk_hash != 0 && e.kind == EFFECT_PUT && e.field.len > 0 &&
                         l->shrunk_hash == (hash64(e.key) | 1);
    l->shrunk_hash = removes ? hash64(e.key) | 1 : 0;
    l->string_index.v = 0;
    return refills ? restore_ttl(s, to, e.key, budget_bytes) : PAUSE_DONE;
}

static enum source_pause route_batch_effect(struct shard *s, struct reshard_stream *to,
                                            const struct effect *batch, int64_t *budget_bytes)
{
    struct logical_source *l = s->reshard.source->logical;
    struct batch_walk walk;
    struct effect e;

    batch_walk_begin(&walk, batch);
    if (l->element_offset > 0) walk.elements.at += l->element_offset;
    while (batch_walk_next(&walk, &e)) {
        if (*budget_bytes <= 0) return PAUSE_BUDGET;
        const enum source_pause pause = route_single_effect(s, to, e, budget_bytes);
        if (pause != PAUSE_DONE) return pause;
        if (walk.elements.at != NULL)
            l->element_offset = (size_t)(walk.elements.at - batch->value.at);
    }
    l->element_offset = 0;
    return PAUSE_DONE;
}

static enum source_pause route_expired_fields(struct shard *s, struct reshard_stream *to,
                                              const struct effect *cut, int64_t *budget_bytes)
{
    struct buf *field = &s->reshard.source->logical->scratch;
    struct effect e = {.kind = EFFECT_REMOVE, .key = cut->key};
    struct bytes name;

    if (source_is_window_full(s->reshard.source)) return PAUSE_EVENT;
    for (struct cursor in = field_ttl_removed_names(cut); get_blob(&in, &name);) {
        field->len = 0;
        tree_key_append_field(field, name);
        e.field = buf_bytes(field);
        reshard_stream_add_effect(to, &e, to->record.position);
        *budget_bytes -= (int64_t)effect_size_max(&e);
    }
    return PAUSE_DONE;
}

enum source_pause logical_route_log_effect(struct shard *s, const struct effect *e,
                                           struct log_index at, int64_t *budget_bytes)
{
    struct reshard_stream *to = (e->flags & EFFECT_SYSTEM) != 0 ? NULL
                                                                : source_stream_for_key(s, e->key);

    if (to == NULL) return logical_route_effect(s, e, budget_bytes);
    if (e->kind == EFFECT_EXPIRY || e->type == ITEM_CHUNKED_STRING)
        return route_by_stored_key(s, to, e, at, budget_bytes);
    if (e->field.len > 0 && effect_is_batch(e)) return route_batch_effect(s, to, e, budget_bytes);
    if (e->kind == EFFECT_REMOVE_RANGE && e->field.at[0] == PART_EXPIRY)
        return route_expired_fields(s, to, e, budget_bytes);
    return route_single_effect(s, to, *e, budget_bytes);
}
