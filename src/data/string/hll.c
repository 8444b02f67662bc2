/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the encodings, the hash function and the estimator of HyperLogLog
 * sketches. */
#include "data/string/hll.h"

#include <math.h>

enum {
    ENCODING_OFFSET = 4,
    CACHED_COUNT_STALE = 0x80, /* Flag in the header's last byte: the cached count is invalid. */
    RANK_BITS = 64 - HLL_INDEX_BITS,
    REGISTER_MAX = 63,
    SPARSE_BYTES_MAX = 3000, /* Redis' default for hll-sparse-max-bytes. */
    SPARSE_VALUE_MAX = 32,
};

bool hll_is_dense(struct bytes value)
{
    return value.at[ENCODING_OFFSET] == 0;
}

bool hll_has_valid_header(struct bytes value)
{
    if (value.len < HLL_HEADER_BYTES || memcmp(value.at, "HYLL", ENCODING_OFFSET) != 0)
        return false;
    return hll_is_dense(value) ? value.len == HLL_DENSE_BYTES : value.at[ENCODING_OFFSET] == 1;
}

/* ---- Dense encoding: four registers in three bytes ---- */

static uint8_t get_dense_register(const uint8_t *value, size_t index)
{
    const uint8_t *at = value + HLL_HEADER_BYTES + index / 4 * 3;

    return (at[0] | at[1] << 8 | at[2] << 16) >> index % 4 * 6 & REGISTER_MAX;
}

static void set_dense_register(uint8_t *value, size_t index, uint8_t rank)
{
    const uint32_t flips = (uint32_t)(get_dense_register(value, index) ^ rank) << index % 4 * 6;

    for (size_t i = 0; i < 3; i++)
        value[HLL_HEADER_BYTES + index / 4 * 3 + i] ^= (uint8_t)(flips >> 8 * i);
}

/* ---- Adding elements ---- */

/* Returns MurmurHash64A of the bytes, with the seed that Redis uses. */
static uint64_t murmur_hash64a(struct bytes b)
{
    const uint64_t m = UINT64_C(0xc6a4a7935bd1e995);
    uint64_t h = UINT64_C(0xadc83b19) ^ b.len * m;
    size_t at = 0;

    for (; b.len - at >= 8; at += 8) {
        const uint64_t k = load_u64le(b.at + at) * m;
        h = (h ^ (k ^ k >> 47) * m) * m;
    }
    if (at < b.len) {
        uint64_t tail = 0;
        memcpy(&tail, b.at + at, b.len - at);
        h = (h ^ tail) * m;
    }
    h = (h ^ h >> 47) * m;
    return h ^ h >> 47;
}

static uint8_t register_value_of_hash(uint64_t hash)
{
    return (uint8_t)(1 + __builtin_ctzll(hash >> HLL_INDEX_BITS | UINT64_C(1) << RANK_BITS));
}

static bool raise_register(struct hll *h, size_t index, uint8_t rank)
{
    const bool grows = rank > h->registers[index];

    h->registers[index] = grows ? rank : h->registers[index];
    return grows;
}

bool hll_add(struct hll *h, struct bytes element)
{
    const uint64_t hash = murmur_hash64a(element);

    return raise_register(h, hash % HLL_REGISTERS, register_value_of_hash(hash));
}

bool hll_add_dense(uint8_t value[HLL_DENSE_BYTES], struct bytes element)
{
    const uint64_t hash = murmur_hash64a(element);

    if (register_value_of_hash(hash) <= get_dense_register(value, hash % HLL_REGISTERS))
        return false;
    set_dense_register(value, hash % HLL_REGISTERS, register_value_of_hash(hash));
    value[HLL_HEADER_BYTES - 1] |= CACHED_COUNT_STALE;
    return true;
}

/* ---- Decoding and encoding ---- */

static bool merge_sparse(struct hll *h, struct cursor in)
{
    size_t index = 0;
    uint8_t code, low;

    while (get_u8(&in, &code)) {
        const uint8_t rank = code >= 0x80 ? (code >> 2 & 31) + 1 : 0;
        size_t n = code & (rank > 0 ? 3u : 63u);

        if (code >> 6 == 1) {
            if (!get_u8(&in, &low)) return false;
            n = n << 8 | low;
        }
        if (++n > HLL_REGISTERS - index) return false;
        for (size_t i = 0; rank > 0 && i < n; i++)
            raise_register(h, index + i, rank);
        index += n;
    }
    return index == HLL_REGISTERS;
}

bool hll_merge(struct hll *h, struct bytes value)
{
    if (!hll_is_dense(value))
        return merge_sparse(h, (struct cursor){value.at + HLL_HEADER_BYTES, value.at + value.len});
    for (size_t i = 0; i < HLL_REGISTERS; i++)
        raise_register(h, i, get_dense_register(value.at, i));
    h->dense = true;
    return true;
}

/* Returns the number of equal registers starting at `index`, up to the most that one
 * sparse run can encode. */
static size_t sparse_run_len(const struct hll *h, size_t index)
{
    const uint8_t *at = h->registers + index;
    const size_t rest = HLL_REGISTERS - index, max_len = at[0] > 0 && rest > 4 ? 4 : rest;
    size_t n = 1;

    while (n + 8 <= max_len && load_u64le(at + n) == 0)
        n += 8;
    while (n < max_len && at[n] == at[0])
        n++;
    return n;
}

static bool encode_sparse(const struct hll *h, struct buf *out)
{
    for (size_t index = 0; index < HLL_REGISTERS;) {
        const size_t rank = h->registers[index], run_minus_one = sparse_run_len(h, index) - 1;

        if (run_minus_one > 63) buf_put_u8(out, (uint8_t)(0x40 | run_minus_one >> 8));
        buf_put_u8(out,
                   (uint8_t)(rank > 0 ? 0x80 | (rank - 1) << 2 | run_minus_one : run_minus_one));
        if (rank > SPARSE_VALUE_MAX || out->len > SPARSE_BYTES_MAX) return false;
        index += run_minus_one + 1;
    }
    return true;
}

void hll_encode(const struct hll *h, struct buf *out)
{
    static const uint8_t head[HLL_HEADER_BYTES] = {
        'H', 'Y', 'L', 'L', 1, [HLL_HEADER_BYTES - 1] = CACHED_COUNT_STALE};

    check(out->len == 0);
    buf_put(out, head, sizeof head);
    if (!h->dense && encode_sparse(h, out)) return;
    out->len = HLL_HEADER_BYTES;
    out->at[ENCODING_OFFSET] = 0;
    memset(buf_extend(out, HLL_DENSE_BYTES - HLL_HEADER_BYTES), 0,
           HLL_DENSE_BYTES - HLL_HEADER_BYTES);
    for (size_t i = 0; i < HLL_REGISTERS; i++)
        set_dense_register(out->at, i, h->registers[i]);
}

/* ---- The estimator ---- */

/* Returns the estimator's correction for the fraction x < 1 of registers that are zero.
 * The series is summed until the result stops changing. */
static double estimator_sigma(double x)
{
    double sum = x, before = -1, weight = 1;

    while (sum != before) {
        before = sum;
        x *= x;
        sum += x * weight;
        weight *= 2;
    }
    return sum;
}

/* Returns the estimator's correction for the fraction 1 - x of registers that are at
 * their maximum. */
static double estimator_tau(double x)
{
    double sum = 1 - x, before = -1, weight = 1;

    while (sum != before) {
        before = sum;
        x = sqrt(x);
        weight /= 2;
        sum -= (1 - x) * (1 - x) * weight;
    }
    return sum / 3;
}

int64_t hll_count(const struct hll *h)
{
    /* `alpha` is the estimator's constant 1 / (2 ln 2). */
    const double m = HLL_REGISTERS, alpha = 0.7213475204444817;
    uint32_t with_rank[REGISTER_MAX + 1] = {0};

    for (size_t i = 0; i < HLL_REGISTERS; i++)
        with_rank[h->registers[i]]++;
    if (with_rank[0] == HLL_REGISTERS) return 0;

    double z = m * estimator_tau(1 - with_rank[RANK_BITS + 1] / m);
    for (size_t rank = RANK_BITS; rank > 0; rank--)
        z = (z + with_rank[rank]) / 2;
    z += m * estimator_sigma(with_rank[0] / m);
    /* The estimate can exceed INT64_MAX only for hand-crafted registers. */
    return z * 0x1p63 > alpha * m * m ? (int64_t)(alpha * m * m / z + 0.5) : INT64_MAX;
}
