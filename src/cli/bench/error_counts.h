/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the errors of a benchmark by error code, and keeps the first message for each
 * code. */
#pragma once

#include "base/bytes.h"

enum { ERROR_COUNTS_MAX = 16, ERROR_COUNT_CODE_MAX = 24, ERROR_COUNT_TEXT_MAX = 160 };

struct error_count {
    char code[ERROR_COUNT_CODE_MAX]; /* The error code, such as "NOLEADER". */
    /* The full text of the first error reply that had this error code. */
    char text[ERROR_COUNT_TEXT_MAX];
    uint64_t count;
};

/* A set of error counters. A zeroed struct is empty. */
struct error_counts {
    /* When the array is full, the last entry counts all further error codes. */
    struct error_count items[ERROR_COUNTS_MAX];
    uint32_t n;
};

/* Adds `count` errors with the message `text`. The first word of the message is the error
 * code. */
void error_counts_add(struct error_counts *f, struct bytes text, uint64_t count);
/* Adds all counts of `from` to `into`. */
void error_counts_merge(struct error_counts *into, const struct error_counts *from);
