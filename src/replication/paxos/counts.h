/* SPDX-License-Identifier: Apache-2.0 */
/* The counters of MODE paxos, for INFO and the metrics. */
#pragma once

#include <stdint.h>

/* Counters since the core was created. */
struct paxos_counts {
    /* Number of times that this server acquired a hash slot by Paxos Phase 1. */
    uint64_t slots_acquired;
    /* Number of times that this server lost a hash slot to another proposer, either while
     * trying to acquire the slot or shortly after acquiring it. */
    uint64_t ballot_conflicts;
    /* Numbers of writes and of reads that a majority has confirmed. */
    uint64_t writes, reads;
    /* Number of network round trips used for confirmed writes and for acquiring hash
     * slots. */
    uint64_t round_trips;
    /* Number of local reads that no majority confirmed, so that the caller had to
     * evaluate them again. */
    uint64_t read_retries;
};
