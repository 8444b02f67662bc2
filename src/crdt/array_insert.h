/* SPDX-License-Identifier: Apache-2.0 */
/* Insertion into the growable arrays that version vectors, registers and counters use. */
#pragma once

#include <stdint.h>
#include <string.h>

#include "base/mem.h"

/* Opens a gap for one element of `size` bytes at position `i` of the array `at`, and
 * increments *n. Doubles the capacity *cap if the array is full. Returns the array's
 * address, which may have changed. */
static inline void *array_insert_gap(struct mem *mem, void *at, uint32_t *n, uint32_t *cap,
                                     uint32_t i, size_t size)
{
    if (*n == *cap) {
        const uint32_t new_cap = *cap > 0 ? *cap * 2 : 4;
        at = mem_resize(mem, at, *cap * size, new_cap * size);
        *cap = new_cap;
    }
    uint8_t *gap = (uint8_t *)at + i * size;
    if (i < *n) memmove(gap + size, gap, (*n - i) * size);
    (*n)++;
    return at;
}
