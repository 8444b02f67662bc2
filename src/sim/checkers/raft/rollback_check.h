/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that an operator can repeat every write that rollback/ lists as "discarded":
 *
 *   K19  The epoch in which a Raft log entry is listed as discarded never commits the entry.
 *
 * Rule Y20 of sites.h is the equivalent for MODE multi. */
#pragma once

#include "sim/world/world.h"

/* Records the `entries` of a SERVER_ROLLBACK action that are listed as discarded. */
void rollback_check_record_discarded(struct world *w, uint32_t machine, struct group_id group,
                                     struct cursor entries);
/* Checks at the end of a run that no entry listed as discarded was committed in the same epoch
 * (rule K19). */
void rollback_check_none_committed(struct world *w);
