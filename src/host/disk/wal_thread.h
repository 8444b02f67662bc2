/* SPDX-License-Identifier: Apache-2.0 */
/* Performs the file operations of the write-ahead log (src/wal) in order, on a separate
 * thread.
 *
 *      event loop                                          thread
 *      wal_thread_push() ... wal_thread_submit()  ──────►  pwrite, fdatasync, ...
 *      wal_thread_take_results()                  ◄──────  notify()
 *
 * The loop and the thread share only two arrays, under one lock. A write that is followed
 * by a sync is reported together with that sync. The write alone is of no use to the
 * core, and this saves one wake-up of the loop in the latency of every write.
 *
 * Even a small write without a sync goes to the thread, because any write can block, for
 * example on a frozen file system.
 *
 * Each operation reports its own errno. A failed WAL_OP_CREATE leaves no file behind. The
 * queues need no limit, because src/wal has at most one batch in progress and limits its
 * reads. */
#pragma once

#include <stddef.h>

#include "wal/wal.h"

struct wal_thread;

struct wal_op_result {
    uint64_t op;
    int error;
    enum wal_op_kind kind;
    uint64_t n_read;
    uint64_t duration_ns;
};

/* Starts a thread for the WAL directory `dir`. The thread calls `notify` when results are ready. If
 * `is_low_priority` is set, the thread runs at a lower priority than the loop. Returns NULL and
 * sets errno if the thread cannot be created. */
struct wal_thread *wal_thread_start(const char *dir, bool is_low_priority,
                                    void (*notify)(void *ctx), void *ctx);
/* Adds a copy of an operation to the pending batch. The thread does not see the operation
 * until wal_thread_submit(). */
void wal_thread_push(struct wal_thread *t, const struct wal_op *op);
/* Passes the operations that wal_thread_push() has collected to the WAL thread, and wakes
 * that thread. */
void wal_thread_submit(struct wal_thread *t);
/* Sets *done to the operations that finished since the last call, and returns their
 * number. The array is valid until the next call. */
size_t wal_thread_take_results(struct wal_thread *t, const struct wal_op_result **done);
/* Performs the remaining operations without reporting their results, then ends and frees
 * the thread. */
void wal_thread_stop(struct wal_thread *t);
