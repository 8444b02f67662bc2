/* SPDX-License-Identifier: Apache-2.0 */
/* shebang - the first line of a script, `#!lua flags=no-writes`, or of a library, `#!lua name=mine`.
 *
 * Errors    false, and Redis' sentence in `why`
 * Owner     results point into the text */
#pragma once

#include "base/buf.h"

/* Records of libraries hold these bits. */
enum script_flag {
    SCRIPT_NO_WRITES = 1 << 0,
    SCRIPT_ALLOW_OOM = 1 << 1,
    SCRIPT_ALLOW_STALE = 1 << 2,
    SCRIPT_NO_CLUSTER = 1 << 3,
    SCRIPT_ALLOW_CROSS_SLOT = 1 << 4,
    SCRIPT_UNDECLARED = 1 << 7, /* there is no first line to say what it does */
};
enum { SCRIPT_FLAGS_NAMED = 5 };

const char *script_flag_name(uint32_t bit);
uint8_t script_flag_named(struct bytes name); /* 0: there is none */

MUST_USE bool shebang_of_script(struct bytes text, uint8_t *flags, struct buf *why);
MUST_USE bool shebang_of_library(struct bytes text, struct bytes *name, struct buf *why);
/* The text for Lua: the line, if there is one, is left empty, so that the others keep their numbers. */
struct bytes shebang_skip(struct bytes text);
