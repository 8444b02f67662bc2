/* SPDX-License-Identifier: Apache-2.0 */
/* Distance in the simulator: the region of each machine, and the round trip and rate of
 * the link between each pair of regions. net.h describes how a link carries bytes.
 *
 * The first of these that applies decides the distance of a run:
 *
 *    1. The options --rtt and --mbit.
 *    2. The plan, if it has links of its own (plan.link or plan.links).
 *    3. The seed. Seeds from DISTANT_SEEDS_FIRST on draw a distance, and lower seeds have none.
 *       A lower seed therefore gives the same run as before the simulator had distance.
 *
 * A client is always near the server to which it connects. */
#pragma once

#include "sim/faults/plan.h"

enum { DISTANT_SEEDS_FIRST = 1000000 };

struct world;

/* The command-line options that set the round trip and the rate between regions. */
struct distance_options {
    bool has_rtt, has_mbit;
    uint32_t rtt_ms; /* 0 adds no delay between regions. */
    uint32_t mbit;   /* 0 means unlimited. */
};

/* Puts the machines into regions and sets up the links. Call this before a server
 * starts. */
void distance_set_up(struct world *w, const struct distance_options *options);
/* Returns the seed that a batch runs in place of `seed`. One of the seeds 2k+1 and 2k+2 is
 * increased by DISTANT_SEEDS_FIRST, so that its run has several distant regions. */
uint64_t distance_batch_seed(const struct plan *plan, uint64_t seed);

/* Returns the longest round trip between two regions, or 0 in a run without distance.
 * A checker that limits a time adds a stated number of these round trips to its limit. */
uint64_t distance_rtt_ns(const struct world *w);
/* Returns the bytes that the machines of region `from` have sent to region `to`. Regions
 * are named by letters, as in plan.regions. */
uint64_t distance_bytes_sent(const struct world *w, char from, char to);
/* Prints the bytes that have crossed each link, if --verbose is set. */
void distance_log_traffic(struct world *w);
