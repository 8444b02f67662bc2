/* SPDX-License-Identifier: Apache-2.0 */
/* Reports what the corrupt ranges of a recovery mean for one group. Call these functions when the
 * log has just opened. */
#pragma once

#include "wal/wal.h"

/* Returns false if `range` is known to have held no record of the group. */
bool wal_range_may_concern(const struct wal *wal, const struct wal_corrupt_range *range,
                           struct group_id group);
/* Returns the highest index of a recovered entry that a lost record may have replaced, or 0. */
struct log_index wal_maybe_replaced_index(const struct wal *wal, struct group_id group);
