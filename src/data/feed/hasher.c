/* SPDX-License-Identifier: Apache-2.0 */
/* Reduces effects to hashes, in steps. See hasher.h. */
#include "data/feed/hasher.h"

#include "base/hash.h"
#include "base/minmax.h"
#include "data/collection/chunks.h"
#include "data/item.h"

enum {
    KEY_HASH_BITS = 48, /* See struct key_position. */
    SLICE_BYTES = 64 << 10,
    EFFECT_COST_BYTES = 64,
};

uint32_t bucket_count(uint32_t bits)
{
    return (uint32_t)SLOTS << bits;
}

uint32_t bucket_of_key(struct bytes key, uint32_t bits)
{
    return (uint32_t)(key_position_of(key).v >> (KEY_HASH_BITS - bits));
}

static bool has_user_key(const struct effect *e)
{
    return e->kind != EFFECT_FLUSH && (e->flags & EFFECT_SYSTEM) == 0;
}

static uint32_t bucket_of_effect(const struct effect *e, uint32_t bits)
{
    return has_user_key(e) ? bucket_of_key(e->key, bits) : BUCKET_NONE;
}

/* ---- the output ---- */

static void end_key(struct feed_hasher *h, struct buf *out)
{
    if (h->has_key && h->is_selected && h->output == HASHER_KEYS) {
        buf_put_blob(out, h->key.key);
        buf_put_u64(out, h->key.hash);
        buf_put_varint(out, (uint64_t)h->key.expires_at_ms);
    }
    h->run.hash += h->key.hash;
    h->key = (struct hashed_key){0};
    h->has_key = false;
}

static void end_run(struct feed_hasher *h, struct buf *out)
{
    const uint32_t delta = h->run.bucket - h->written_bucket;

    if (h->n_runs == 0 || h->output != HASHER_RUNS) return;
    buf_put_varint(out, (uint32_t)(delta << 1) ^ (0 - (delta >> 31)));
    buf_put_u64(out, h->run.hash);
    h->written_bucket = h->run.bucket;
}

bool hashed_run_next(struct cursor *in, struct hashed_run *run)
{
    uint64_t zigzag;

    if (!get_varint(in, &zigzag) || !get_u64(in, &run->hash)) return false;
    run->bucket += (uint32_t)(zigzag >> 1) ^ (0 - (uint32_t)(zigzag & 1));
    return true;
}

bool hashed_key_next(struct cursor *in, struct hashed_key *out)
{
    uint64_t time_ms;

    if (!get_blob(in, &out->key) || !get_u64(in, &out->hash) || !get_varint(in, &time_ms))
        return false;
    out->expires_at_ms = (int64_t)time_ms;
    return true;
}

/* ---- hashing ---- */

/* The finalizer of SplitMix64. */
static uint64_t mix(uint64_t x)
{
    x = (x ^ x >> 30) * UINT64_C(0xbf58476d1ce4e5b9);
    x = (x ^ x >> 27) * UINT64_C(0x94d049bb133111eb);
    return x ^ x >> 31;
}

/* Each byte adds its own term, so the sum does not depend on the string's division into chunks. */
static uint64_t hash_string_bytes(struct bytes text, uint64_t offset, uint64_t seed)
{
    uint64_t sum = 0;

    for (size_t i = 0; i < text.len; i++)
        sum += mix(seed + ((offset + i) << 8 | text.at[i]));
    return sum;
}

static void begin_logical_hash(struct feed_hasher *h, const struct effect *e)
{
    const uint64_t seed = hash64_seed(e->key, h->options.seed);
    const bool is_chunk = e->type == ITEM_CHUNKED_STRING && e->field.len == CHUNK_KEY_BYTES;

    if (e->expires_at_ms != 0) {
        h->key.expires_at_ms = e->expires_at_ms;
        h->run.hash += mix(~seed + (uint64_t)e->expires_at_ms);
    }
    if (e->kind != EFFECT_PUT) return;
    h->rest = e->value;
    h->is_string = e->field.len == 0 || is_chunk;
    h->offset = is_chunk ? chunks_key_offset(e->field) : 0;
    h->effect_hash = h->is_string ? seed : hash64_seed(e->field, seed + e->type);
    if (h->is_string && (!is_chunk || (e->flags & EFFECT_CREATED) != 0))
        h->key.hash += hash64_seed(e->meta, seed);
    if (!h->is_string && e->value.len == 0) h->key.hash += h->effect_hash;
}

static void process_slice(struct feed_hasher *h, struct bytes slice, struct buf *out)
{
    h->rest = (struct bytes){h->rest.at + slice.len, h->rest.len - slice.len};
    if (h->output == HASHER_EFFECTS) {
        buf_put(out, slice.at, slice.len);
    } else if (h->is_string) {
        h->key.hash += hash_string_bytes(slice, h->offset, h->effect_hash);
        h->offset += slice.len;
    } else {
        h->effect_hash = hash64_seed(slice, h->effect_hash);
        if (h->rest.len == 0) h->key.hash += h->effect_hash;
    }
}

/* ---- effects ---- */

static void begin_key(struct feed_hasher *h, const struct effect *e, struct buf *out)
{
    const uint32_t bucket = bucket_of_effect(e, h->options.bits);

    end_key(h, out);
    if (h->n_runs == 0 || bucket != h->run.bucket) {
        end_run(h, out);
        const uint64_t i = h->n_runs++;
        h->run = (struct hashed_run){bucket, 0};
        h->is_selected = h->selects_all ||
                         (i / 8 < h->selection.len && (h->selection.at[i / 8] >> i % 8 & 1) != 0);
    }
    h->has_key = bucket != BUCKET_NONE;
    h->key.key = e->key;
}

static void begin_effect(struct feed_hasher *h, const struct effect *e, struct bytes encoded,
                         struct buf *out)
{
    const bool is_same_key = h->has_key && has_user_key(e) && bytes_equal(e->key, h->key.key);

    if (!is_same_key) begin_key(h, e, out);
    if (!h->is_selected) return;
    if (h->output == HASHER_EFFECTS) {
        h->rest = encoded;
    } else if (h->has_key && h->options.is_exact) {
        /* A hash keeps the order of its fields, so each field depends on those before it. */
        if (!is_same_key || e->type != ITEM_HASH) h->effect_hash = h->options.seed;
        h->rest = encoded;
    } else if (h->has_key) {
        begin_logical_hash(h, e);
    }
}

enum hasher_result feed_hasher_step(struct feed_hasher *h, size_t budget_bytes, struct buf *out)
{
    for (size_t work = 0; work < budget_bytes;) {
        if (h->rest.len > 0) {
            const struct bytes slice = {h->rest.at, min_u64(h->rest.len, SLICE_BYTES)};
            process_slice(h, slice, out);
            work += slice.len;
            continue;
        }
        const uint8_t *start = h->effects.at;
        struct effect e = {0};
        const enum effect_result result = effect_decode(&h->effects, &e);
        if (result == EFFECT_MALFORMED) return HASHER_MALFORMED;
        if (result == EFFECT_END) {
            end_key(h, out);
            end_run(h, out);
            return HASHER_DONE;
        }
        begin_effect(h, &e, (struct bytes){start, (size_t)(h->effects.at - start)}, out);
        work += EFFECT_COST_BYTES + e.key.len + e.field.len;
    }
    return HASHER_MORE;
}
