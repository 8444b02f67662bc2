/* SPDX-License-Identifier: Apache-2.0 */
/* serial - is a history of transactions over several keys strictly serializable?
 *
 * The versions of each key are known in their order, and who wrote and read which.  So a transaction
 * comes after those that wrote what it read or replaced, before those that replaced what it read, and
 * after all that were answered before it was sent.  There is an order for all of them if nobody comes
 * before itself so: that takes time in proportion to the history, where a search would not end. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#include "base/mem.h"

struct serial_txn {
    uint64_t call, done; /* done: UINT64_MAX if nobody was told */
};

struct serial_access {
    uint32_t txn, key;
    uint32_t version; /* of the key, from 1 without gaps; 0: none yet */
    bool writes;      /* each version but 0 has one that does */
};

/* How many transactions there are in a circle, and at most `max` of them in their order; 0: none are.
 * Sorts the accesses. */
uint32_t serial_check(struct mem *mem, const struct serial_txn *txns, uint32_t n,
                      struct serial_access *accesses, uint32_t n_accesses,
                      uint32_t *circle, uint32_t max);
