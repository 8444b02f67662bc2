/* SPDX-License-Identifier: Apache-2.0 */
/* The comparison steps of `sennit mirror --switch` (libclient/switchover.h).
 *
 * compare.h reads whole keyspaces, which takes too long for a read-only source, and cannot decide
 * on keys that are being written. So the source's logs name the keys that change meanwhile, and
 * those keys are read from both sides with ordinary commands.
 *
 * The positions prove that the target has every write. So if a changed key cannot be read, or the
 * time runs out, the switchover continues with a warning. */
#pragma once

#include "libclient/switchover.h"
#include "mirror/diff/compare.h"

/* Set the first two fields, and zero the others. The struct must not move. */
struct switch_comparison {
    struct switchover *driver;
    struct mem *mem;
    struct comparer comparer;
    struct scanner logs; /* A second connection to the source, which is free during a scan. */
    struct compared_keyspace *first;
    uint64_t next_log_read_ms;
};

/* Adds a keyspace, unless it has been added. A keyspace that comes too late gets a warning. */
void switch_comparison_add(struct switch_comparison *c, const char *keyspace, uint8_t database);
/* These run STEP_COMPARE_ALL and STEP_COMPARE_CHANGES. They return false after printing the
 * differences or an error. */
MUST_USE bool switch_comparison_begin(struct switch_comparison *c,
                                      const struct mirror_options *options,
                                      const char *catalog_name);
MUST_USE bool switch_comparison_continue(struct switch_comparison *c);
/* Prints the result of each keyspace. */
void switch_comparison_report(struct switch_comparison *c);
void switch_comparison_close(struct switch_comparison *c);
