/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the simulator in batches: many seeds of every plan, the regression seeds in
 * tests/seeds/failed.txt, replays that check determinism, and the mutants. A mutant is a
 * deliberate bug in the server (src/context/mutant.def) that the checkers must detect. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#include "context/mutant.h"

/* Seeds per plan. Runs with fewer seeds are not required to reach all the plan's
 * marks. */
enum { CI_SEEDS = 8 };

struct ci_options {
    const char *plan; /* The plan to run, or NULL for all plans. */
    uint64_t first_seed;
    uint32_t seeds; /* Number of seeds per plan. */
    uint32_t jobs;
    uint32_t run_seconds_max;
    bool replays, mutants;
    /* Path of the regression seeds. They are skipped if this is NULL or the file is
     * missing. */
    const char *seeds_file;
};

/* Runs the batch and prints the results, ending with "N passed, N failed". Returns 0 if
 * nothing failed, and 1 otherwise. */
int ci_run(const struct ci_options *order);

/* Returns the mutant with this name, or MUTANT_NONE. */
enum mutant mutant_named(const char *name);
/* Prints the name of each mutant and the broken rule. */
void mutants_list(void);
