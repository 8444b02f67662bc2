/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the commands of a forwarded request in one piece. The server reads them in steps. */
#pragma once

#include "base/check.h"
#include "wire/frame.h"

/* Reads the next command into `args`, and returns the number of its arguments. */
static inline uint32_t read_forwarded_command(struct forward *f, struct bytes *args,
                                              uint32_t args_max)
{
    uint32_t n_args = 0;

    check(forward_get_n_args(&f->commands, &n_args) && n_args <= args_max);
    for (uint32_t i = 0; i < n_args; i++)
        check(get_blob(&f->commands, &args[i]));
    return n_args;
}
