/* SPDX-License-Identifier: Apache-2.0 */
/* hash_ex - the TTL option of HGETEX and HSETEX, which also selects their keyspace events. */
#pragma once

#include "data/command.h"

enum field_ttl {
    FIELD_TTL_DEFAULT = 0, /* There is no option. */
    FIELD_TTL_SET,         /* EX, PX, EXAT or PXAT */
    FIELD_TTL_KEEP,        /* KEEPTTL */
    FIELD_TTL_PERSIST,     /* PERSIST */
};

/* Returns the TTL option of an HGETEX or HSETEX call whose arguments are valid. */
enum field_ttl hash_ex_ttl_option(const struct command_call *call);
