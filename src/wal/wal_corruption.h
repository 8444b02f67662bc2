/* SPDX-License-Identifier: Apache-2.0 */
/* Reports what the corrupt ranges of a recovery mean for one group.
 *
 * A corrupt range may have held the newest records of any group, except in two cases:
 *
 *  - The range is one record, and at most one byte of its header is wrong.
 *  - A "summary" follows the range. That is a WAL_WATERMARK record which lists all groups that have
 *    written a record since a given LSN, each with its newest record and the end of its log. */
#pragma once

#include "wal/wal.h"

/* A group's newest entry, and the term of its newest WAL_STATE record. */
struct wal_log_end {
    struct log_index index;
    struct term term, state_term;
};

/* Makes the log write summaries from now on. */
void wal_enable_summaries(struct wal *wal);

/* ---- for use when the log has just opened ---- */
/* Returns false if `range` is known to have held no record of the group. */
bool wal_range_may_concern(const struct wal *wal, const struct wal_corrupt_range *range,
                           struct group_id group);
/* Sets `*out` to where the group's log ended after `range`, which must concern the group. Returns
 * false if no summary shows that. */
MUST_USE bool wal_find_log_end(const struct wal *wal, const struct wal_corrupt_range *range,
                               struct group_id group, struct wal_log_end *out);
/* Returns the highest index of a recovered entry that a lost record may have replaced, or 0. */
struct log_index wal_maybe_replaced_index(const struct wal *wal, struct group_id group);
