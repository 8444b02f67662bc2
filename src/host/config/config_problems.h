/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the errors and warnings of a configuration, so that the operator sees all of
 * them in one run. */
#pragma once

#include "base/bytes.h"

enum {
    CONFIG_ERROR_MAX = 1024,
    CONFIG_PROBLEMS_MAX = 128,
    /* Warnings may fill only this much of the list, to leave space for errors. */
    CONFIG_WARNINGS_MAX = 32,
};

/* Must be zeroed before use. */
struct config_problems {
    struct config_problem {
        bool is_error;
        char text[CONFIG_ERROR_MAX];
    } listed[CONFIG_PROBLEMS_MAX];
    unsigned n_listed;
    /* The totals, which include the problems that did not fit in the list. */
    unsigned n_errors, n_warnings;
};

/* Adds an error. Control characters in the text are replaced with '?'. */
PRINTF_LIKE(2, 3) void config_add_error(struct config_problems *p, const char *format, ...);
/* Adds a warning, which does not prevent the server from starting. */
PRINTF_LIKE(2, 3) void config_add_warning(struct config_problems *p, const char *format, ...);
