/* SPDX-License-Identifier: Apache-2.0 */
/* Checks whether a history of multi-key transactions is strictly serializable.
 *
 * The caller provides the order of each key's versions, and the transactions that read
 * and wrote each version. A transaction must come after those whose writes it read or
 * replaced, before those that replaced what it read, and after all that completed before
 * it was sent. The history is strictly serializable if these dependencies have no cycle.
 * This test takes nearly linear time, whereas a search over all orders would be too
 * slow. */
#pragma once

#include <stdint.h>

#include "base/mem.h"

struct serial_txn {
    /* Times of the request and the reply. `completed_ns` is UINT64_MAX without a reply. */
    uint64_t invoked_ns, completed_ns;
};

struct serial_access {
    uint32_t txn, key;
    /* The key's versions are numbered from 1 without gaps. 0 is the initial state. */
    uint32_t version;
    /* The transaction wrote this version of the key instead of reading it. Each version
     * except 0 must have exactly one such access. */
    bool is_write;
};

/* Returns 0 if the history is strictly serializable. Otherwise returns the length of a
 * dependency cycle, and stores at most `max` of the cycle's transactions in `cycle_txns`, in
 * order. Sorts `accesses`. */
uint32_t serializability_check(struct mem *mem, const struct serial_txn *txns, uint32_t n,
                               struct serial_access *accesses, uint32_t n_accesses,
                               uint32_t *cycle_txns, uint32_t max);
