/* SPDX-License-Identifier: Apache-2.0 */
/* Performs and times a batch of the write-ahead log's file operations. See wal_thread.h. */
#include "host/disk/wal_thread.h"

#include "host/disk/wal_file.h"
#include "host/os/clock.h"

static struct wal_op_result perform_timed_op(struct wal_dir *dir, const struct wal_op *op)
{
    struct wal_op_result done = {.op = op->id, .kind = op->kind};
    const uint64_t begun_ns = clock_monotonic_ns();

    done.error = wal_dir_perform_op(dir, op, &done.n_read);
    done.duration_ns = clock_monotonic_ns() - begun_ns;
    return done;
}

void wal_thread_perform(void *dir, struct bytes requests, struct work_thread *t)
{
    const struct wal_op *op = (const void *)requests.at, *end = op + requests.len / sizeof *op;
    struct wal_op_result done[2];

    while (op < end) {
        size_t n = 0;
        done[n++] = perform_timed_op(dir, op++);
        if (done[0].kind == WAL_OP_WRITE && done[0].error == 0 && op < end &&
            op->kind == WAL_OP_SYNC)
            done[n++] = perform_timed_op(dir, op++);
        work_thread_report(t, done, n * sizeof *done);
    }
}
