/* SPDX-License-Identifier: Apache-2.0 */
/* The tables of swarm_choices.c as sets of numbered choices, and a search for the sets that can
 * run together. The choices are numbered in the order of the tables. */
#pragma once

#include "sim/faults/swarm_choices.h"

enum { SWARM_RULES_MAX = 192 };

struct choice_set {
    uint64_t words[SWARM_RULES_MAX / 64];
};

/* The constraints on one choice. */
struct swarm_rule {
    const struct swarm_choice *choice;
    const struct swarm_table *table;
    struct choice_set table_choices; /* All choices of `table`. */
    /* The choices that conflict with this one, and its alternatives in an exactly-one table. */
    struct choice_set excluded;
    struct choice_set prerequisites; /* A run needs one of these, unless the set is empty. */
};

struct swarm_rules {
    struct swarm_rule at[SWARM_RULES_MAX];
    uint32_t n;
};

static inline bool choice_set_has(struct choice_set set, uint32_t number)
{
    return (set.words[number / 64] >> number % 64 & 1) != 0;
}

static inline struct choice_set choice_set_with(struct choice_set set, uint32_t number)
{
    set.words[number / 64] |= UINT64_C(1) << number % 64;
    return set;
}

/* Returns the number of choices that are in both sets. */
uint32_t choice_set_count_common(struct choice_set a, struct choice_set b);

/* Returns the rules. The first call builds them, and checks the tables. */
const struct swarm_rules *swarm_get_rules(void);
/* Removes the first word from *list and returns that word, which is empty at the end. */
struct bytes swarm_next_word(const char **list);
/* Returns the number of the choice with this name, which must exist. */
uint32_t swarm_find_choice(struct bytes name);
/* Returns the first conflict that excludes the two choices directly, or NULL. */
const struct swarm_conflict *swarm_find_conflict(uint32_t a, uint32_t b);
/* Returns whether the choice has no prerequisites, or `chosen` has one of them. */
bool swarm_has_prerequisite(struct choice_set chosen, uint32_t number);
/* Returns whether some set includes `chosen` and the choice `number`, and has no conflict, a
 * prerequisite of each choice, and one choice of each exactly-one table. The search is exhaustive.
 * It ignores the probabilities and the limits on the number of choices. */
bool swarm_can_combine(struct choice_set chosen, uint32_t number);
