/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the CRC64 of RDB files and DUMP payloads, eight bytes at a time ("slicing by
 * 8"). The polynomial is 0x95ac9329ac4bc9b5 in reflected bit order [REDIS crc64.c].
 *
 * table[k][i] is the CRC of the byte i followed by k zero bytes. A CRC is linear, so each
 * entry is the XOR of the entries for the bits of i. The compiler computes a row from its
 * entries for the bytes 1, 2, 4, ... 128.
 *
 * An x86-64 processor with carry-less multiplication first "folds" the input: multiplying a
 * 16-byte block by x^n modulo the polynomial gives a block that has the same effect on the CRC if
 * it is XORed into the input n bits later. The tables then process only the last block. */
#include "base/in_steps.h"
#include "data/rdb/dump.h"

#ifdef __x86_64__
#include <wmmintrin.h>
#endif

#define BITS_1(x, a) (x), (x) ^ UINT64_C(a)
#define BITS_2(x, a, b) BITS_1(x, a), BITS_1((x) ^ UINT64_C(b), a)
#define BITS_4(x, a, b, c, d)                                                                      \
    BITS_2(x, a, b), BITS_2((x) ^ UINT64_C(c), a, b), BITS_2((x) ^ UINT64_C(d), a, b),             \
        BITS_2((x) ^ UINT64_C(c) ^ UINT64_C(d), a, b)
#define BITS_5(x, a, b, c, d, e) BITS_4(x, a, b, c, d), BITS_4((x) ^ UINT64_C(e), a, b, c, d)
#define BITS_6(x, a, b, c, d, e, f)                                                                \
    BITS_5(x, a, b, c, d, e), BITS_5((x) ^ UINT64_C(f), a, b, c, d, e)
#define BITS_7(x, a, b, c, d, e, f, g)                                                             \
    BITS_6(x, a, b, c, d, e, f), BITS_6((x) ^ UINT64_C(g), a, b, c, d, e, f)
#define BITS_8(x, a, b, c, d, e, f, g, h)                                                          \
    BITS_7(x, a, b, c, d, e, f, g), BITS_7((x) ^ UINT64_C(h), a, b, c, d, e, f, g)

static const uint64_t crc64_table[8][256] = {
    {BITS_8(0, 0x7ad870c830358979, 0xf5b0e190606b12f2, 0xc038e5739841b68f, 0xab28ecb46814fe75,
            0x7d08ff3b88be6f81, 0xfa11fe77117cdf02, 0xdf7adabd7a6e2d6f, 0x95ac9329ac4bc9b5)},
    {BITS_8(0, 0x89e99ffd73bddf69, 0x388a19a9bfec2db9, 0x711433537fd85b72, 0xe22866a6ffb0b6e4,
            0xef09eb1ea7f6fea3, 0xf54af06e177a6e2d, 0xc1ccc68f76634f31, 0xa8c0ab4db4510d09)},
    {BITS_8(0, 0xf4125129ce4038be, 0xc37d8400c417e217, 0xada22e52d0b85745, 0x701d7af6f9e73de1,
            0xe03af5edf3ce7bc2, 0xeb2ccd88bf0b64ef, 0xfd00bd4226815ab5, 0xd1585cd715952601)},
    {BITS_8(0, 0x8ce168638c796306, 0x329bf69440655567, 0x6537ed2880caaace, 0xca6fda510195559c,
            0xbf8692f15bbd3853, 0x545403b1efede3cd, 0xa8a80763dfdbc79a, 0x7a092894e7201c5f)},
    {BITS_8(0, 0x3504e58b9ba6dd1e, 0x6a09cb17374dba3c, 0xd413962e6e9b7478, 0x837e0a0f85a17b9b,
            0x2da5324c53d5645d, 0x5b4a6498a7aac8ba, 0xb694c9314f559174, 0x4670b431c63cb183)},
    {BITS_8(0, 0xe39d1389931b9354, 0xec6301407ea0b5c3, 0xf39f24d3a5d6f8ed, 0xcc676ff4133a62b1,
            0xb397f9bb7ee35609, 0x4c76d525a5513f79, 0x98edaa4b4aa27ef2, 0x1a8272c5cdd36e8f)},
    {BITS_8(0, 0x62a95de6e302eff2, 0xc552bbcdc605dfe4, 0xa1fc51c8d49c2ca3, 0x68a185c2f1afca2d,
            0xd1430b85e35f945a, 0x89df31589e28bbdf, 0x38e744e264c6e4d5, 0x71ce89c4c98dc9aa)},
    {BITS_8(0, 0x381d0015c96f4444, 0x703a002b92de8888, 0xe074005725bd1110, 0xebb126fd13edb14b,
            0xfc3b6ba97f4cf1fd, 0xd32ff101a60e7091, 0x8d06c450148b7249, 0x3154aef3718177f9)},
};

static uint64_t crc64_by_table(uint64_t crc, struct bytes b)
{
    size_t i = 0;

    for (; b.len - i >= sizeof crc; i += sizeof crc) {
        const uint64_t w = crc ^ load_u64le(b.at + i);
        crc = crc64_table[7][w & 255] ^ crc64_table[6][w >> 8 & 255] ^
              crc64_table[5][w >> 16 & 255] ^ crc64_table[4][w >> 24 & 255] ^
              crc64_table[3][w >> 32 & 255] ^ crc64_table[2][w >> 40 & 255] ^
              crc64_table[1][w >> 48 & 255] ^ crc64_table[0][w >> 56];
    }
    for (; i < b.len; i++)
        crc = crc64_table[0][(crc ^ b.at[i]) & 255] ^ crc >> 8;
    return crc;
}

#ifdef __x86_64__
enum { BLOCK_BYTES = 16, LANES = 4, ROUND_BYTES = LANES * BLOCK_BYTES };

static __m128i load_block(const void *at)
{
    return _mm_loadu_si128(at);
}

/* Folds `block` into `later`. For a distance of n bits, `factors` holds x^(n + 63) and x^(n - 1)
 * modulo the polynomial. The product of two reflected numbers contributes the missing factor x. */
static inline __attribute__((target("pclmul"))) __m128i fold_block(__m128i block, __m128i later,
                                                                   const uint64_t factors[2])
{
    return _mm_xor_si128(_mm_xor_si128(_mm_clmulepi64_si128(block, load_block(factors), 0x00),
                                       _mm_clmulepi64_si128(block, load_block(factors), 0x11)),
                         later);
}

/* Requires at least ROUND_BYTES bytes. The lanes are independent, so their multiplications
 * overlap. */
static __attribute__((target("pclmul"))) uint64_t crc64_by_folding(uint64_t crc, struct bytes b)
{
    static const uint64_t by_block[] = {0xd9d7be7d505da32c, 0x381d0015c96f4444};
    static const uint64_t by_round[] = {0xaf86efb16d9ab4fb, 0xf49784a634f014e4};
    const uint8_t *at = b.at, *end = b.at + b.len;
    __m128i lanes[LANES];
    uint8_t last[BLOCK_BYTES];

    for (size_t i = 0; i < LANES; i++, at += BLOCK_BYTES)
        lanes[i] = load_block(at);
    lanes[0] = _mm_xor_si128(lanes[0], _mm_cvtsi64_si128((long long)crc));
    while (end - at >= ROUND_BYTES)
#pragma GCC unroll 4
        for (size_t i = 0; i < LANES; i++, at += BLOCK_BYTES)
            lanes[i] = fold_block(lanes[i], load_block(at), by_round);
    __m128i block = lanes[0];
    for (size_t i = 1; i < LANES; i++)
        block = fold_block(block, lanes[i], by_block);
    for (; end - at >= BLOCK_BYTES; at += BLOCK_BYTES)
        block = fold_block(block, load_block(at), by_block);
    memcpy(last, &block, sizeof last);
    return crc64_by_table(crc64_by_table(0, (struct bytes){last, sizeof last}),
                          (struct bytes){at, (size_t)(end - at)});
}
#endif

uint64_t crc64(uint64_t crc, struct bytes b)
{
#ifdef __x86_64__
    if (b.len >= ROUND_BYTES && __builtin_cpu_supports("pclmul")) return crc64_by_folding(crc, b);
#endif
    return crc64_by_table(crc, b);
}

uint64_t crc64_in_steps(struct bytes b, struct mem *mem)
{
    uint64_t crc = 0;

    for (size_t at = 0, n; at < b.len; at += n) {
        n = charge_next_bytes(mem, b.len - at);
        crc = crc64(crc, (struct bytes){b.at + at, n});
    }
    return crc;
}
