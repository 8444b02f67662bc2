/* SPDX-License-Identifier: Apache-2.0 */
/* Performs the file operations of the write-ahead log (src/wal) on a work thread (work_thread.h).
 *
 * A write that is followed by a sync is reported together with that sync. The write alone is of no
 * use to the core, and this saves one wake-up of the loop in the latency of every write.
 *
 * Even a small write without a sync goes to the thread, because any write can block, for
 * example on a frozen file system.
 *
 * Each operation reports its own errno. A failed WAL_OP_CREATE leaves no file behind. The
 * queues need no limit, because src/wal has at most one batch in progress and limits its
 * reads. */
#pragma once

#include "host/disk/work_thread.h"
#include "wal/wal.h"

struct wal_op_result {
    uint64_t op;
    int error;
    enum wal_op_kind kind;
    uint64_t n_read;
    uint64_t duration_ns;
};

/* Implements work_config.perform. `dir` is a struct wal_dir that only this thread uses. Each
 * request is a struct wal_op, and each result a struct wal_op_result. */
void wal_thread_perform(void *dir, struct bytes requests, struct work_thread *t);
