/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the shebang, the first line of a script (`#!lua flags=no-writes`) or of a
 * function library (`#!lua name=mine`). The error texts are those of Redis. */
#pragma once

#include "base/buf.h"

/* The flags of a script or function. Stored function libraries contain these bits, so the
 * values must not change. */
enum script_flag {
    SCRIPT_NO_WRITES = 1 << 0,
    SCRIPT_ALLOW_OOM = 1 << 1,
    SCRIPT_ALLOW_STALE = 1 << 2,
    SCRIPT_NO_CLUSTER = 1 << 3,
    SCRIPT_ALLOW_CROSS_SLOT = 1 << 4,
    SCRIPT_NO_SHEBANG = 1 << 7, /* The script has no shebang, and so declares no flags. */
};
enum { SCRIPT_FLAGS_NAMED = 5 };

/* Returns the name of the flag `1 << bit`. `bit` must be less than SCRIPT_FLAGS_NAMED. */
const char *script_flag_name(uint32_t bit);
/* Returns the flag with this name, or 0 if there is no such flag. */
uint8_t script_flag_from_name(struct bytes name);

/* Stores a script's flags in `*flags`. Returns false and appends the reason to `why` if
 * the shebang is invalid. */
MUST_USE bool shebang_parse_script_flags(struct bytes text, uint8_t *flags, struct buf *why);
/* Stores a library's name in `*name`, which points into `text`. Returns false and appends
 * the reason to `why` if the shebang is missing or invalid. */
MUST_USE bool shebang_parse_library_name(struct bytes text, struct bytes *name, struct buf *why);
/* Returns `text` without the shebang. The newline is kept, so that Lua reports correct
 * line numbers. */
struct bytes shebang_skip(struct bytes text);
