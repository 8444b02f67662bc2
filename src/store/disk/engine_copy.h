/* SPDX-License-Identifier: Apache-2.0 */
/* Copies one storage engine into another, while no server uses either. This converts a store
 * between LMDB and RocksDB, and salvages a store that has a corrupt file.
 *
 *  1. One transaction copies the control records (kv.h). If some are unreadable, the copy ends.
 *     Only the times of the last backup and of the cluster's clock may be left out.
 *  2. The data of each generation that a root record names is copied in key order, in steps.
 *     Obsolete generations are left out. An unreadable range is skipped and recorded
 *     (lost_ranges.h), and a corrupt record stays corrupt.
 *  3. The destination is read again, and compared with a hash of all that was copied.
 *
 * After each step, the destination's record 'W' gets the position and that hash. A copy that is
 * interrupted continues there, so the source may delete the data before that position. */
#pragma once

#include "base/mem.h"
#include "store/disk/kv.h"

struct engine_copy {
    struct kv from, to;
    /* Runs a job in `to`, and returns 0 or an errno. */
    int (*run)(void *engine, struct kv_job *job);
    /* Reports that the data before the key `next` is durable in `to`. May be NULL. */
    void (*on_progress)(void *ctx, struct bytes next, uint64_t copied_bytes);
    void *ctx;
    struct mem *mem;
    uint64_t step_bytes;
    /* Output: the number of unreadable ranges that engine_copy_run() has skipped. */
    uint64_t n_lost_ranges;
};

/* Copies or continues to copy. Returns 0, the errno of a failed job, ENODATA if control records
 * are unreadable, or EBADMSG if the destination fails the comparison. */
int engine_copy_run(struct engine_copy *c);
/* Returns whether `kv` is the destination of an unfinished copy. */
bool engine_copy_is_unfinished(struct kv kv);
/* Makes the empty engine c->to the replacement of a store that is entirely lost. It gets the
 * server's identity record, and the record 'L' (engine_was_replaced()). Returns 0 or an errno. */
int engine_init_replacement(struct engine_copy *c, struct bytes identity, bool has_checksums);
/* Returns whether this server has ever lost its whole storage engine while keeping its log. */
bool engine_was_replaced(const struct kv_ops *ops, struct kv_reader *reader);
