/* SPDX-License-Identifier: Apache-2.0 */
/* Reads ahead in LMDB's memory map. See lmdb_readahead.h. */
#include "host/disk/lmdb_readahead.h"

#include <sys/mman.h>

enum {
    PAGE_BYTES = 4 << 10,
    /* One madvise() call reads at most the device's readahead size, which is usually this. */
    REGION_BYTES = 128 << 10,
    /* A scan reads ahead when it has visited this many pages of one region. */
    VISITS_LEAST = 3,
    /* Addresses are rounded down to a multiple of this, which suits every page size. */
    ALIGN_BYTES = 64 << 10,
};

/* A failure is ignored, because only speed is affected. */
static void read_region(uintptr_t from, size_t len)
{
    (void)madvise((void *)from, len, MADV_WILLNEED);
}

void lmdb_readahead_value(struct bytes value)
{
    const uintptr_t end = (uintptr_t)value.at + value.len;

    for (uintptr_t at = (uintptr_t)value.at / ALIGN_BYTES * ALIGN_BYTES; at < end;
         at += REGION_BYTES)
        read_region(at, end - at < REGION_BYTES ? end - at : REGION_BYTES);
}

/* Each checkpoint writes its pages in key order, so a scan alternates between a few
 * ascending sequences of pages. If the pages are scattered instead, no region is visited
 * often enough, and nothing is read ahead. */
void lmdb_readahead_scan(struct lmdb_readahead *r, const uint8_t *at)
{
    const uint32_t page = (uint32_t)((uintptr_t)at / PAGE_BYTES);
    const uintptr_t region = (uintptr_t)at / REGION_BYTES;
    const size_t i = region % READAHEAD_REGIONS;

    if (page == r->page) return;
    r->page = page;
    if (r->region[i] != (uint16_t)region) r->visits[i] = 0;
    r->region[i] = (uint16_t)region;
    if (r->visits[i] == VISITS_LEAST || ++r->visits[i] < VISITS_LEAST) return;
    read_region(region * REGION_BYTES, REGION_BYTES);
    read_region((region + 1) * REGION_BYTES, REGION_BYTES);
}
