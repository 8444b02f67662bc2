/* SPDX-License-Identifier: Apache-2.0 */
/* Wrappers around xxHash, and the CRC16 that maps keys to hash slots. */
#include "base/hash.h"

/* Compile xxHash into this file, so that no xxHash library is needed at link time. */
#define XXH_INLINE_ALL
#include <xxhash.h>

#include "base/check.h"

/* Up to this total size, hash64_pair() copies both inputs to the stack, which is cheaper
 * than setting up a streaming hash state. */
enum { PAIR_COPY_MAX = 512 };

uint64_t hash64(struct bytes b)
{
    return XXH3_64bits(b.at, b.len);
}

uint64_t hash64_seed(struct bytes b, uint64_t seed)
{
    return XXH3_64bits_withSeed(b.at, b.len, seed);
}

static uint64_t hash_pair_by_copying(struct bytes a, struct bytes b, uint64_t seed)
{
    uint8_t both[PAIR_COPY_MAX];

    if (a.len > 0) memcpy(both, a.at, a.len);
    if (b.len > 0) memcpy(both + a.len, b.at, b.len);
    return XXH3_64bits_withSeed(both, a.len + b.len, seed);
}

uint64_t hash64_pair(struct bytes a, struct bytes b, uint64_t seed)
{
    if (a.len <= PAIR_COPY_MAX && b.len <= PAIR_COPY_MAX - a.len)
        return hash_pair_by_copying(a, b, seed);

    XXH3_state_t state;
    XXH3_INITSTATE(&state);
    check(XXH3_64bits_reset_withSeed(&state, seed) == XXH_OK);
    if (a.len > 0) check(XXH3_64bits_update(&state, a.at, a.len) == XXH_OK);
    if (b.len > 0) check(XXH3_64bits_update(&state, b.at, b.len) == XXH_OK);
    return XXH3_64bits_digest(&state);
}

uint64_t hash64_parts(struct bytes (*next)(void *ctx), void *ctx)
{
    XXH3_state_t state;

    XXH3_INITSTATE(&state);
    check(XXH3_64bits_reset(&state) == XXH_OK);
    for (struct bytes part; (part = next(ctx)).len > 0;)
        check(XXH3_64bits_update(&state, part.at, part.len) == XXH_OK);
    return XXH3_64bits_digest(&state);
}

struct hash128 hash128(struct bytes b)
{
    const XXH128_hash_t h = XXH3_128bits(b.at, b.len);
    return (struct hash128){h.low64, h.high64};
}

/* Lookup tables for CRC16 with the polynomial x^16 + x^12 + x^5 + 1 (0x1021), processing
 * four bytes at a time. crc16_table[k][b] is the contribution of byte b when k bytes
 * follow. The macros compute each entry as the XOR of the contributions of the bits set
 * in b. */
/* clang-format off */
#define CRC_ENTRY(i, b0, b1, b2, b3, b4, b5, b6, b7) \
    (((i) & 1 ? (b0) : 0) ^ ((i) & 2 ? (b1) : 0) ^ ((i) & 4 ? (b2) : 0) ^ ((i) & 8 ? (b3) : 0) ^ \
     ((i) & 16 ? (b4) : 0) ^ ((i) & 32 ? (b5) : 0) ^ ((i) & 64 ? (b6) : 0) ^ ((i) & 128 ? (b7) : 0))
#define CRC_ENTRIES_4(i, ...) CRC_ENTRY(i, __VA_ARGS__), CRC_ENTRY((i) + 1, __VA_ARGS__), CRC_ENTRY((i) + 2, __VA_ARGS__), CRC_ENTRY((i) + 3, __VA_ARGS__)
#define CRC_ENTRIES_16(i, ...) CRC_ENTRIES_4(i, __VA_ARGS__), CRC_ENTRIES_4((i) + 4, __VA_ARGS__), CRC_ENTRIES_4((i) + 8, __VA_ARGS__), CRC_ENTRIES_4((i) + 12, __VA_ARGS__)
#define CRC_ENTRIES_64(i, ...) CRC_ENTRIES_16(i, __VA_ARGS__), CRC_ENTRIES_16((i) + 16, __VA_ARGS__), CRC_ENTRIES_16((i) + 32, __VA_ARGS__), CRC_ENTRIES_16((i) + 48, __VA_ARGS__)
#define CRC_ENTRIES_256(...) {CRC_ENTRIES_64(0, __VA_ARGS__), CRC_ENTRIES_64(64, __VA_ARGS__), CRC_ENTRIES_64(128, __VA_ARGS__), CRC_ENTRIES_64(192, __VA_ARGS__)}

static const uint16_t crc16_table[4][256] = {
    CRC_ENTRIES_256(0x1021, 0x2042, 0x4084, 0x8108, 0x1231, 0x2462, 0x48c4, 0x9188),
    CRC_ENTRIES_256(0x3331, 0x6662, 0xccc4, 0x89a9, 0x0373, 0x06e6, 0x0dcc, 0x1b98),
    CRC_ENTRIES_256(0x3730, 0x6e60, 0xdcc0, 0xa9a1, 0x4363, 0x86c6, 0x1dad, 0x3b5a),
    CRC_ENTRIES_256(0x76b4, 0xed68, 0xcaf1, 0x85c3, 0x1ba7, 0x374e, 0x6e9c, 0xdd38),
};
/* clang-format on */

static uint16_t crc16(const uint8_t *at, size_t len)
{
    const uint16_t (*t)[256] = crc16_table;
    uint16_t crc = 0;

    for (; len >= 4; at += 4, len -= 4)
        crc = t[3][(crc >> 8) ^ at[0]] ^ t[2][(crc & 0xff) ^ at[1]] ^ t[1][at[2]] ^ t[0][at[3]];
    for (; len > 0; at++, len--)
        crc = (uint16_t)((crc << 8) ^ t[0][(crc >> 8) ^ at[0]]);
    return crc;
}

uint16_t key_slot(struct bytes key)
{
    const uint8_t *open = key.len > 0 ? memchr(key.at, '{', key.len) : NULL;

    if (open != NULL) {
        const uint8_t *tag = open + 1;
        const size_t left = key.len - (size_t)(tag - key.at);
        const uint8_t *close = left > 0 ? memchr(tag, '}', left) : NULL;
        if (close != NULL && close > tag) return crc16(tag, (size_t)(close - tag)) % SLOTS;
    }
    return crc16(key.at, key.len) % SLOTS;
}
