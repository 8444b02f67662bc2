/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the options of SCAN, HSCAN, SSCAN and ZSCAN. */
#pragma once

#include "data/command.h"

struct scan_options {
    uint64_t count;
    struct bytes pattern;
    bool has_pattern;         /* False if the pattern is absent or "*". */
    bool names_only;          /* NOVALUES or NOSCORES. */
    const struct bytes *type; /* The TYPE filter, or NULL for any type. */
};

/* Parses the options that follow the cursor in the arguments of the command `id`. Returns the error
 * if an option is invalid. */
enum error_code scan_options_parse(enum command_id id, const struct bytes *args, uint32_t n_args,
                                   struct scan_options *o);
