/* SPDX-License-Identifier: Apache-2.0 */
/* Checks, without a server, whether FUNCTION RESTORE would accept a set of function
 * libraries. Each library's code runs in the same sandbox as on a server. The script cache `s`,
 * from command_new_script_cache(), holds the new libraries.
 *
 * On failure, the functions return false and append the error text to `why`. */
#pragma once

#include "script/cache.h"

/* Adds a new library. */
MUST_USE bool library_check_add(struct script_cache *s, struct bytes code, struct buf *why);
/* Checks that the new libraries can be added to the existing ones in `dump`, a reply to FUNCTION
 * DUMP. Unless `replaces` is set, libraries with the same name must have the same code. */
MUST_USE bool library_check_against_existing(struct script_cache *s, struct bytes dump,
                                             bool replaces, struct buf *why);
