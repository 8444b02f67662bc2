/* SPDX-License-Identifier: Apache-2.0 */
/* Prints errors, warnings and questions for the user of a tool. */
#pragma once

#include <stdbool.h>

#include "base/check.h"

/* Prints a usage error to stderr and returns exit code 2. */
PRINTF_LIKE(1, 2) int usage_error(const char *format, ...);
/* Prints an error or warning to stderr, followed by any hints (hints.h), and returns exit
 * code 1. */
PRINTF_LIKE(1, 2) int print_problem(const char *format, ...);
/* Asks the user to confirm an irreversible action, and returns whether to proceed.
 * Returns true without asking if `yes` is set or if stdin or stderr is not a terminal. If
 * the user declines, prints that nothing was changed. */
PRINTF_LIKE(2, 3) MUST_USE bool confirm_action(bool yes, const char *format, ...);
