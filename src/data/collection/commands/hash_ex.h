/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the TTL option of HGETEX and HSETEX. event_rules.c uses the option to select the
 * keyspace events of those commands. */
#pragma once

#include "data/command.h"

enum field_ttl_option {
    FIELD_TTL_DEFAULT = 0, /* The call has no TTL option. */
    FIELD_TTL_SET,         /* The option EX, PX, EXAT or PXAT. */
    FIELD_TTL_KEEP,        /* The option KEEPTTL. */
    FIELD_TTL_PERSIST,     /* The option PERSIST. */
};

/* Returns the TTL option of an HGETEX or HSETEX call whose arguments are valid. */
enum field_ttl_option hash_ex_ttl_option(const struct command_call *call);
