/* SPDX-License-Identifier: Apache-2.0 */
/* The common header of all unit tests. The header includes cmocka, after the standard
 * headers that cmocka requires. */
#pragma once

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

/* Returns whether UNIT_QUICK is set, which shortens the random and exhaustive searches.
 * scripts/test.sh sets it for the sanitized build, because the release build has already
 * run the full searches. */
static inline bool unit_is_quick(void)
{
    return getenv("UNIT_QUICK") != NULL;
}

/* Returns how many of `n` seeds a random test should run. */
static inline uint64_t unit_seeds(uint64_t n)
{
    return unit_is_quick() ? (n + 14) / 15 : n;
}
