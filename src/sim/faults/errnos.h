/* SPDX-License-Identifier: Apache-2.0 */
/* errnos - whatever a write can be told, at each place that writes.
 *
 * The table is places by errnos.  The runs of a plan go through all of it: the faults of a seed go on where
 * those of the seed before ended.  A new kind of the log's operations is a place by itself.
 *
 * Checks: an errno that can pass (file_error_is_transient()) ends no server that is ready, and
 * once it has passed writes go on; any other ends it, or concerns a file that nobody
 * needs.  Every plan checks that no answered write is lost, and that reads are answered.
 */
#pragma once

#include "wal/wal.h"

enum errno_place {
    PLACE_LOG = 0, /* + 2 * kind of the operation + whether it is beside others */
    PLACE_ENGINE = 2 * WAL_OP_KINDS,
    PLACE_ROLLBACK,
    PLACE_END,
};

struct machine;
struct fault;

void errnos_begin(struct machine *m, const struct fault *f);
void errnos_end(struct machine *m, const struct fault *f);
enum errno_place errnos_place(const struct wal_op *op);
/* The errno that this write is told; 0: none. */
int errnos_at(struct machine *m, enum errno_place place);
