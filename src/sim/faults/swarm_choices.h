/* SPDX-License-Identifier: Apache-2.0 */
/* The tables from which a seed of the plan `swarm` chooses. See swarm.h.
 *
 * A "list" below is a string of space-separated words. Each word is the name of a choice, or a tag
 * that stands for all choices with that tag. */
#pragma once

#include "sim/faults/plan.h"

/* One setting, workload or fault that a seed may choose. The fields after `requires_any` are added
 * to the run's plan. */
struct swarm_choice {
    const char *name;
    uint32_t percent; /* The probability that a seed tries this choice. */
    const char *tags;
    /* A list of prerequisites from this or an earlier table, or NULL. The run has at least one of
     * them. To require a cluster or a mode, add a conflict with the others instead. */
    const char *requires_any;
    uint32_t traits;
    size_t flag_offset;  /* The offset of a bool in struct plan that becomes true, or 0. */
    const char *options; /* Options of the keyspace "own". */
    const struct workload *workload;
    struct plan_fault fault;
    void (*apply)(struct plan *plan); /* Makes any other change to the plan, or is NULL. */
};

struct swarm_table {
    const struct swarm_choice *choices;
    uint32_t n;
    /* If 1, the seed takes exactly one choice, and the probabilities must add up to 100. */
    uint32_t choices_max;
};

/* No choice of the list `a` can be in a run with a choice of the list `b`. */
struct swarm_conflict {
    const char *a, *b, *reason;
};

/* The tables in the order of drawing. A table without choices ends the array. */
extern const struct swarm_table swarm_tables[];
/* A conflict whose `a` is NULL ends the array. */
extern const struct swarm_conflict swarm_conflicts[];
