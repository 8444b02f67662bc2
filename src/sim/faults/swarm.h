/* SPDX-License-Identifier: Apache-2.0 */
/* The plan `swarm`, whose seed chooses the cluster, the settings, the workloads and the
 * faults.
 *
 * Each of the other plans tests one feature, but many bugs need two. A swarm seed takes a
 * random part of the choices in swarm_choices.c and leaves out the rest, because a run with
 * everything enabled never builds up a rare state. The result is an ordinary plan.
 *
 * Every safety, liveness and memory rule of the chosen workloads holds for every seed. No
 * rule on latency or throughput applies. Such a rule needs a known load and a known number of
 * faults, so only the plans that fix both can check it. */
#pragma once

#include "sim/faults/plan.h"

enum {
    SWARM_CHOICES_MAX = 48,
    SWARM_OPTIONS_BYTES = 128,
    SWARM_PAIR_SEEDS = 5000, /* So many consecutive seeds should combine every possible pair. */
};

/* The choices of one seed. `plan` points into the struct, which therefore must not move. */
struct swarm {
    struct plan plan;
    uint32_t choices[SWARM_CHOICES_MAX]; /* The numbers of swarm_rules.h. */
    uint32_t n_choices, n_faults, n_workloads;
    char options[SWARM_OPTIONS_BYTES]; /* The options of the keyspace "own". */
};

/* Stores the choices and the plan of a swarm seed in `s`. */
void swarm_draw_plan(struct swarm *s, uint64_t seed);
/* Returns the plan that a run of `plan` executes. If plan->is_swarm is set, that plan is drawn
 * from the seed and stored in `swarm`. Otherwise the function returns `plan`. */
const struct plan *swarm_resolve_plan(const struct plan *plan, uint64_t seed, struct swarm *swarm);
/* Appends a line that lists the seed's choices to the string in `text`, a buffer of `size` bytes.
 * If the line does not fit, it overwrites the end of the string. */
void swarm_describe_choices(uint64_t seed, char *text, size_t size);
/* Prints the pairs of choices that none of these seeds combines. Returns the exit code, which is 1
 * if no stated reason excludes one of those pairs. */
int swarm_report_pairs(uint64_t first_seed, uint32_t n_seeds);
