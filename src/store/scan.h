/* SPDX-License-Identifier: Apache-2.0 */
/* Scans a range of adjacent items with a single seek. In contrast, store_walk() seeks in all
 * layers again for each item. */
#pragma once

#include "store/store.h"

enum { SCAN_BYTES_PER_STEP = 4096 };

struct store_scan {
    /* Where the scan begins. Afterwards, where the next scan continues. A scan stays within
     * the user keys or within the pages. */
    struct key_position from;
    /* The remaining work budget. Each item costs one step, even a deleted item. A long key or a
     * large value that is read from the storage engine costs more. */
    int64_t steps;
    /* Ignore uncommitted changes, which saves sorting the overlay. */
    bool omits_staged;
    bool includes_tombstones;
    uint64_t n_deleted; /* Increased by the number of deleted items that were passed. */
    /* Returns false to end the scan. The arguments are valid only during the call, which
     * must not use the store. */
    bool (*visit)(void *ctx, struct key_position position, struct bytes key,
                  const struct item *item);
    void *ctx;
};

/* Calls scan->visit() for each item. The scan never stops between items that share a sort position.
 * Returns false if the scan has passed the last item. A deferred read uses up all steps, so
 * a scan may visit nothing. */
bool store_scan(struct store *s, struct store_scan *scan);
