/* SPDX-License-Identifier: Apache-2.0 */
/* Parses MSETEX, for the shard that evaluates the command and for a cross-shard transaction that
 * splits it. string.c implements the function. */
#pragma once

#include "data/command.h"

enum { MSETEX_FIRST_KEY = 2 };

struct msetex_args {
    uint32_t pairs_end;         /* The index of the first argument after the keys and values. */
    bool if_absent, if_present; /* The options NX and XX. */
    bool keeps_ttl;
    int64_t expires_at_ms;              /* 0 if the command sets no TTL. */
    struct bytes ttl_option, ttl_value; /* The arguments that give that TTL, such as EX and 60. */
};

/* Parses the arguments of MSETEX, and returns an error code without replying. A relative TTL counts
 * from `now`. */
MUST_USE enum error_code msetex_parse(const struct bytes *args, uint32_t n_args,
                                      struct wall_time now, struct msetex_args *out);
