/* SPDX-License-Identifier: Apache-2.0 */
/* Checks, without a server, whether FUNCTION RESTORE would accept a set of function
 * libraries. Each library's code runs in the same sandbox as on a server.
 *
 * On failure, the functions return false and append the error text to `why`. */
#pragma once

#include "base/buf.h"

struct library_check;

struct library_check *library_check_new(struct mem *mem);
void library_check_free(struct library_check *c);
/* Adds a new library. */
MUST_USE bool library_check_add(struct library_check *c, struct bytes code, struct buf *why);
/* Checks that the new libraries can be added to the existing ones in `dump`, a reply to FUNCTION
 * DUMP. Unless `replaces` is set, libraries with the same name must have the same code. */
MUST_USE bool library_check_against_existing(struct library_check *c, struct bytes dump,
                                             bool replaces, struct buf *why);
