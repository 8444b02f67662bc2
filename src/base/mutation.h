/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the mutants out of the release binary. A mutant is a deliberate bug that a test enables
 * with a switch (context/mutant.def). Code reads such a switch only through MUTATED(), which
 * tools/mutants.py checks. */
#pragma once

#include <stdbool.h>

#ifdef SENNIT_MUTANTS
#define MUTATED(is_enabled) ((bool)__builtin_expect(!!(is_enabled), 0))
#else
#define MUTATED(is_enabled) (false && (is_enabled))
#endif
