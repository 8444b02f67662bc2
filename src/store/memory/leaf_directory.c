/* SPDX-License-Identifier: Apache-2.0 */
/* Implements leaf_directory.h.
 *
 * A cell describes the last leaf that starts in or before that cell. The low NUMBER_BITS are the
 * leaf's page number. The high START_BITS say where in the cell the leaf starts. Hashes before that
 * start belong to the leaf of the previous cell. */
#include "store/memory/leaf_directory.h"

enum {
    START_BITS = 6,
    NUMBER_BITS = 32 - START_BITS,
    /* A cell covers between half this number of names and this number. */
    NAMES_PER_CELL = 8,
    /* Clearing a larger directory would delay the event loop. */
    BITS_MAX = 20,
    /* A cell cannot describe several small leaves. */
    LEAF_ENTRIES_MIN = 6,
    /* This limits the work for names whose hashes are not spread evenly. */
    CELLS_PER_LEAF_MAX = 64,
    /* A directory is given away only after other trees were refused this often, because a new
     * directory must be cleared and filled. */
    CREDIT_MAX = 4096,
};

static size_t directory_bytes(uint32_t bits)
{
    return sizeof(uint32_t) << bits;
}

static uint32_t bits_for_names(uint64_t n_names)
{
    uint32_t bits = 1;

    if (n_names > 2 * (uint64_t)NAMES_PER_CELL)
        bits = 64 - (uint32_t)__builtin_clzll((n_names - 1) / NAMES_PER_CELL);
    return bits < BITS_MAX ? bits : BITS_MAX;
}

/* Replaces `d` with an empty directory. Returns false, with nothing changed, if memory is short. */
static bool reset_directory(struct leaf_directory *d, struct mem *mem, struct tree_id id,
                            uint32_t bits)
{
    if (!mem_has_space(mem, directory_bytes(bits))) return false;
    if (d->cells != NULL) mem_free(mem, d->cells, directory_bytes(d->bits));
    *d = (struct leaf_directory){id, CREDIT_MAX, bits, mem_alloc_zeroed(mem, directory_bytes(bits)),
                                 0};
    return true;
}

struct leaf_directory *leaf_directory_open(struct leaf_directories *all, struct mem *mem,
                                           struct tree_id id, uint64_t n_names)
{
    struct leaf_directory *const end = all->at + sizeof all->at / sizeof *all->at, *d;
    const uint32_t bits = bits_for_names(n_names);

    for (d = all->at; d < end && d->cells != NULL; d++) {
        if (d->id.entry != id.entry || d->id.nth != id.nth) continue;
        d->credit = CREDIT_MAX;
        /* A tree whose size varies around a power of two keeps its directory. */
        const bool fits = bits == d->bits || bits + 1 == d->bits;
        return fits || reset_directory(d, mem, id, bits) ? d : NULL;
    }
    if (d == end)
        for (d = all->at; d < end && d->credit > 0; d++)
            d->credit--;
    return d < end && reset_directory(d, mem, id, bits) ? d : NULL;
}

void leaf_directories_free(struct leaf_directories *all, struct mem *mem)
{
    for (size_t i = 0; i < sizeof all->at / sizeof *all->at; i++)
        if (all->at[i].cells != NULL)
            mem_free(mem, all->at[i].cells, directory_bytes(all->at[i].bits));
    *all = (struct leaf_directories){0};
}

static uint32_t cell_of(const struct leaf_directory *d, uint32_t hash)
{
    return hash >> (32 - d->bits);
}

static uint32_t offset_in_cell(const struct leaf_directory *d, uint32_t hash)
{
    return hash << d->bits >> NUMBER_BITS;
}

uint64_t leaf_directory_find(const struct leaf_directory *d, uint32_t hash)
{
    const uint32_t *cell = &d->cells[cell_of(d, hash)];

    cell -= offset_in_cell(d, hash) < *cell >> NUMBER_BITS;
    return *cell % (UINT32_C(1) << NUMBER_BITS);
}

/* Returns the hash in the key at position `at`. A key outside of the index by name counts as the
 * lowest or the highest hash. */
static uint32_t hash_of_entry(const struct leaf_directory *d, const struct page *leaf, uint32_t at)
{
    const struct page_entry e = page_entry_at(leaf, at);
    const size_t part_at = d->type_byte != 0;
    uint8_t key[1 + PART_NAME_OFFSET];

    if (leaf->prefix.len + e.suffix.len < part_at + PART_NAME_OFFSET) return 0;
    page_copy_key_start(leaf, &e, key, part_at + PART_NAME_OFFSET);
    if (part_at > 0 && key[0] != d->type_byte) return key[0] < d->type_byte ? 0 : UINT32_MAX;
    if (key[part_at] != PART_FIELDS) return key[part_at] < PART_FIELDS ? 0 : UINT32_MAX;
    return load_u32be(key + part_at + 1);
}

void leaf_directory_add(struct leaf_directory *d, const struct page *leaf, uint64_t number)
{
    if (leaf->n < LEAF_ENTRIES_MIN || number >> NUMBER_BITS != 0) return;
    const uint32_t low = hash_of_entry(d, leaf, 0), high = hash_of_entry(d, leaf, leaf->n - 1);
    const uint32_t first = cell_of(d, low), last = cell_of(d, high);

    if (first >= last || last - first > CELLS_PER_LEAF_MAX) return;
    /* The first cell has no previous cell, so its leaf always starts at 0. */
    d->cells[first] = (first > 0 ? offset_in_cell(d, low) << NUMBER_BITS : 0) | (uint32_t)number;
    for (uint32_t i = first + 1; i < last; i++)
        d->cells[i] = (uint32_t)number;
    /* Keep the last cell if the next leaf starts in it. */
    const uint32_t next_start = d->cells[last] >> NUMBER_BITS;
    if (next_start == 0 || next_start < offset_in_cell(d, high)) d->cells[last] = (uint32_t)number;
}
