/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the positions of user keys, system items and collection pages in a shard's iteration
 * order. */
#include "data/item.h"

#include "base/check.h"
#include "base/hash.h"

enum { POSITION_HASH_BITS = 48, SYSTEM_BIT = 62, SYSTEM_KIND_BIT = 54, PAXOS_DEDUP_HASH_BITS = 40 };

struct key_position key_position_of(struct bytes key)
{
    const uint64_t slot = key_slot(key);

    return (struct key_position){slot << POSITION_HASH_BITS |
                                 hash64(key) >> (64 - POSITION_HASH_BITS)};
}

struct key_position system_kind_start(uint8_t kind)
{
    const uint64_t of_kind = (uint64_t)kind << SYSTEM_KIND_BIT;

    return (struct key_position){UINT64_C(1) << SYSTEM_BIT | of_kind};
}

struct key_position system_paxos_dedup_start(uint32_t slot)
{
    return (struct key_position){system_kind_start(SYSTEM_PAXOS_DEDUP).v |
                                 (uint64_t)slot << PAXOS_DEDUP_HASH_BITS};
}

struct key_position system_item_position(struct bytes key)
{
    check(key.len > 0);

    if (key.at[0] == SYSTEM_PAXOS_DEDUP && key.len > 2) {
        const uint32_t slot = ((uint32_t)key.at[1] << 8 | key.at[2]) % SLOTS;
        return (struct key_position){system_paxos_dedup_start(slot).v |
                                     hash64(key) >> (64 - PAXOS_DEDUP_HASH_BITS)};
    }
    return (struct key_position){system_kind_start(key.at[0]).v |
                                 hash64(key) >> (64 - SYSTEM_KIND_BIT)};
}

void page_key_encode(uint8_t out[PAGE_KEY_BYTES], struct tree_id id, uint64_t number)
{
    store_u64be(out, id.entry);
    store_u32be(out + 8, id.nth);
    store_u64be(out + 12, number);
}

bool page_key_matches(const uint8_t key[PAGE_KEY_BYTES], struct tree_id id, uint64_t number)
{
    return load_u64be(key) == id.entry && load_u32be(key + 8) == id.nth &&
           load_u64be(key + 12) == number;
}

/* The pages of one collection are adjacent in the shard's iteration order, so that they
 * can be found and deleted together. */
struct key_position page_position_of(struct bytes key)
{
    check(key.len == PAGE_KEY_BYTES);
    const struct bytes id = {key.at, PAGE_KEY_BYTES - sizeof(uint64_t)};
    const uint64_t first = (uint64_t)POSITION_PAGE << KEY_POSITION_BITS |
                           hash64(id) >> (64 - KEY_POSITION_BITS + PAGE_NUMBER_BITS)
                                             << PAGE_NUMBER_BITS;

    return (struct key_position){page_position_at(first, load_u64be(id.at + id.len))};
}
