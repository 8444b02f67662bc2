/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the simulator in batches: many seeds of every plan, the regression seeds in
 * tests/seeds/failed.txt, replays that check determinism, and the mutants. A mutant is a
 * deliberate bug in the server (src/sim/mutant.def) that the checkers must detect. */
#pragma once

#include <stdint.h>

#include "sim/world/distance.h"

/* The default number of seeds per plan in --ci. */
enum { CI_SEEDS = 8 };

struct ci_options {
    const char *plan; /* The plan to run, or NULL for all plans. */
    uint64_t first_seed;
    uint32_t n_seeds; /* Number of seeds per plan. */
    uint32_t n_jobs;
    uint32_t run_seconds_max;
    bool runs_replays, runs_mutants;
    bool omits_feed_seeds; /* Omits the extra seeds that have a reader of the change feed. */
    /* Fails a plan if no seed reaches one of its coverage counters (marks, see report.h). A plan
     * gets additional seeds while a mark is missing. */
    bool requires_marks;
    bool runs_long_plans;             /* Includes the plans for which ci_plan_is_long() is true. */
    struct distance_options distance; /* Multi-region options for the plans' seeds. */
    /* Path of the file that lists the regression seeds, which are seeds that failed in
     * the past, or NULL. */
    const char *seeds_file;
};

/* Returns true if the plan is too slow for --ci. Only --long and --plan run
 * such a plan. */
static inline bool ci_plan_is_long(const struct plan *plan)
{
    return plan->machines > 16 || plan->is_long;
}

/* Runs the batch and prints the results, ending with "N passed, N failed". Returns 0 if
 * nothing failed, and 1 otherwise. */
int ci_run(const struct ci_options *options);

/* Returns the name if a mutant has it, and otherwise NULL. */
const char *mutant_by_name(const char *name);
/* Prints the name and description of each mutant. */
void mutants_print_all(void);
