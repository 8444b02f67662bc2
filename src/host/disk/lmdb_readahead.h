/* SPDX-License-Identifier: Apache-2.0 */
/* Asks the kernel to read parts of LMDB's memory map before they are accessed.
 *
 * The map has no automatic readahead, which would waste the page cache on lookups of random
 * keys. Without the functions here, a large value or a scan that is not in the page cache
 * would wait for the disk once for every 4 KB. */
#pragma once

#include "base/bytes.h"

enum { READAHEAD_VALUE_BYTES = 32 << 10, READAHEAD_REGIONS = 16 };

/* The regions of the map that a scan has visited recently. Zero is a valid state. */
struct lmdb_readahead {
    uint32_t page; /* The low bits of the last page's number. */
    uint16_t region[READAHEAD_REGIONS];
    uint8_t visits[READAHEAD_REGIONS];
};

/* Starts reading all of `value` from the disk. */
void lmdb_readahead_value(struct bytes value);
/* Records that a scan has reached the address `at`, and reads ahead if the scan keeps
 * visiting pages near that address. */
void lmdb_readahead_scan(struct lmdb_readahead *r, const uint8_t *at);
