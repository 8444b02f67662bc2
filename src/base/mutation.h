/* SPDX-License-Identifier: Apache-2.0 */
/* The switches of the mutants. A mutant is a deliberate bug that a test enables, to prove that its
 * checkers detect the bug. The release binary contains no mutants.
 *
 * A module's configuration holds the name of the enabled mutant, or NULL. No header lists the
 * names, so a new mutant rebuilds only the files that test it. tools/mutants.py checks the names
 * against sim/mutant.def and the unit tests. */
#pragma once

#include <string.h>

/* Tests a flag with which a caller passes a mutant to an algorithm that has no configuration. */
#ifdef SENNIT_MUTANTS
#define MUTATED(is_enabled) ((bool)__builtin_expect(!!(is_enabled), 0))
#else
#define MUTATED(is_enabled) (false && (is_enabled))
#endif

/* Returns whether `enabled` is one of the names that follow. They are written without quotes. */
#define IS_MUTANT(enabled, ...) MUTATED((enabled) != NULL && mutant_is_in(enabled, #__VA_ARGS__))

static inline bool mutant_is_in(const char *name, const char *list)
{
    for (;;) {
        const char *n = name;
        while (*n != '\0' && *n == *list)
            n++, list++;
        if (*n == '\0' && (*list == '\0' || *list == ',')) return true;
        list = strchr(list, ' ');
        if (list == NULL) return false;
        list++;
    }
}
