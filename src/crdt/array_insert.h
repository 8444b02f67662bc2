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
    if (*n == *cap) at = mem_grow_array(mem, at, size, cap, 4);
    uint8_t *gap = (uint8_t *)at + i * size;
    if (i < *n) memmove(gap + size, gap, (*n - i) * size);
    (*n)++;
    return at;
}
