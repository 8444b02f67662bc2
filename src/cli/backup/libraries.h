/* SPDX-License-Identifier: Apache-2.0 */
/* libraries - those of FUNCTION LOAD, out of a cluster and into one, as FUNCTION DUMP has them.
 *
 * Errors   false, with a text in the link's `error`
 */
#pragma once

#include "cli/link.h"

/* Appends nothing if there are none, as in a cluster that knows no functions. */
MUST_USE bool libraries_dump(struct link *l, struct buf *dump);
/* All or none.  A name that the cluster has already is an error, unless it is to be replaced, or all there is as in
 * the dump. */
MUST_USE bool libraries_restore(struct link *l, const struct buf *dump, bool replace);
