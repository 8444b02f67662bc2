/* SPDX-License-Identifier: Apache-2.0 */
/* Prints errors, warnings and questions for the user of a tool. */
#pragma once

#include "base/check.h"

enum { WARNING_TEXT_MAX = 256 };

/* Prints a usage error to stderr and returns exit code 2. */
PRINTF_LIKE(1, 2) int usage_error(const char *format, ...);
/* Records that a progress line is on the terminal. The print_*() functions erase it. */
void progress_set_visible(void);
/* Erases the progress line, if there is one. Call this before printing any other message. */
void progress_hide(void);
/* Prints a line to stderr, without hints. */
PRINTF_LIKE(1, 2) void print_note(const char *format, ...);
/* Prints an error or warning to stderr, followed by any hints (hints.h), and returns exit
 * code 1. */
PRINTF_LIKE(1, 2) int print_problem(const char *format, ...);
/* Works like print_problem(), but returns false. */
PRINTF_LIKE(1, 2) bool print_failure(const char *format, ...);
/* Prints "warning: " and the text, which recent_warning() then returns. Is thread-safe. */
PRINTF_LIKE(1, 2) void print_warning(const char *format, ...);
/* Returns the start of the last hour's latest warning, or an empty text. A continuous backup or a
 * standby reports that text to the cluster. */
const char *recent_warning(char out[WARNING_TEXT_MAX]);
/* Asks the user to confirm an irreversible action, and returns whether to proceed.
 * Returns true without asking if `yes` is set or if stdin or stderr is not a terminal. If
 * the user declines, prints that nothing was changed. */
PRINTF_LIKE(2, 3) MUST_USE bool confirm_action(bool yes, const char *format, ...);
