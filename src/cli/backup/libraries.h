/* SPDX-License-Identifier: Apache-2.0 */
/* Backs up and restores the Lua function libraries (FUNCTION LOAD) of a cluster, in the
 * format of FUNCTION DUMP. On failure, functions return false and set the link's
 * `error`. */
#pragma once

#include "cli/link.h"

/* Appends the cluster's FUNCTION DUMP to `dump`. Appends nothing if there are no
 * libraries, or if the server is too old to support functions. */
MUST_USE bool libraries_dump(struct link *l, struct buf *dump);
/* Restores all libraries in `dump` atomically. An existing library of the same name is an
 * error, unless `replace` is set or the cluster's libraries already equal the dump. */
MUST_USE bool libraries_restore(struct link *l, const struct buf *dump, bool replace);
