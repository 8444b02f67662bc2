/* SPDX-License-Identifier: Apache-2.0 */
/* Looks up the directives of redis.conf in redis_directive.def, which describes the kinds
 * of row. */
#pragma once

#include "base/bytes.h"

enum directive_kind {
    DIRECTIVE_COPIED = 1,
    DIRECTIVE_DERIVED,
    DIRECTIVE_COMMAND,
    DIRECTIVE_UNNECESSARY,
    DIRECTIVE_UNSUPPORTED,
};

/* How Redis reads the value of a directive. */
enum directive_unit {
    DIRECTIVE_AS_IS = 0,
    DIRECTIVE_BYTES,
    DIRECTIVE_MILLISECONDS,
    DIRECTIVE_SECONDS,
    DIRECTIVE_PATH, /* Relative to the directive `dir`. */
};

struct redis_directive {
    enum directive_kind kind;
    const char *names;
    const char *text;   /* The equivalent in sennit, an alternative, or why there is none. */
    const char *advice; /* What to do with such a line in a sennit config file. */
    /* For DIRECTIVE_COPIED: the setting that gets the value, and the value's unit. */
    const char *setting;
    enum directive_unit unit;
    /* For DIRECTIVE_UNSUPPORTED: the value with which Redis behaves like sennit. */
    const char *harmless_value;
};

/* Returns row `i` of the table, or NULL after the last row. */
const struct redis_directive *redis_directive_at(size_t i);
/* Returns the row of the directive `name`, ignoring case, or NULL. */
const struct redis_directive *redis_directive_find(struct bytes name);
