/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the errors of a benchmark by error code, and keeps the first message for each
 * code. */
#pragma once

#include "base/bytes.h"

enum { FAULTS_MAX = 16, FAULT_CODE_MAX = 24, FAULT_TEXT_MAX = 160 };

struct fault {
    char code[FAULT_CODE_MAX]; /* The error code, such as "NOLEADER". */
    /* The full text of the first error reply that had this error code. */
    char text[FAULT_TEXT_MAX];
    uint64_t count;
};

/* A set of error counters. A zeroed struct is empty. */
struct faults {
    /* When the array is full, the last entry counts all further error codes. */
    struct fault all[FAULTS_MAX];
    uint32_t n;
};

/* Adds `count` errors with the message `text`. The first word of the message is the error
 * code. */
void faults_add(struct faults *f, struct bytes text, uint64_t count);
/* Adds all counts of `from` to `into`. */
void faults_merge(struct faults *into, const struct faults *from);
