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
 * A salvage must also prove that it has missed nothing (copy_proof.h). A generation whose proof
 * fails gets a lost range that covers all sort positions, which halts its shard until a repair.
 *
 * After each step, the destination's record 'W' gets the position and that hash. A copy that is
 * interrupted continues there, so the source may delete the data before that position. */
#pragma once

#include "base/mem.h"
#include "store/disk/record.h"

struct engine_copy {
    struct kv from, to;
    /* Runs a job in `to`, and returns 0 or an errno. */
    int (*run)(void *engine, struct kv_job *job);
    /* Reports that the data before the key `next` is durable in `to`, so that `from` may delete
     * that data. May be NULL, and is not called after a failed proof. */
    void (*on_progress)(void *ctx, struct bytes next, uint64_t copied_bytes);
    void *ctx;
    struct mem *mem;
    uint64_t step_bytes;
    bool is_salvage;
    /* For a salvage: the known keys of the source (copy_proof.h), in ascending order. */
    const struct engine_key *known_keys;
    size_t n_known_keys;
    bool has_failed_proof; /* Output. */
    /* Output: the number of unreadable ranges that engine_copy_run() has skipped. */
    uint64_t n_lost_ranges;
    /* Output: the keys that a salvage has lost, in the shards whose counts are exact. */
    uint64_t n_lost_keys;
};

/* Copies or continues to copy. Returns 0, the errno of a failed job, ENODATA if control records
 * are unreadable or fail the proof, or EBADMSG if the destination fails the comparison. */
int engine_copy_run(struct engine_copy *c);
/* Returns whether `kv` is the destination of an unfinished copy. */
bool engine_copy_is_unfinished(struct kv kv);
/* Makes the empty engine c->to the replacement of a store that is entirely lost. It gets the
 * server's identity record, and the record 'L' (engine_was_replaced()). Returns 0 or an errno. */
int engine_init_replacement(struct engine_copy *c, struct bytes identity, bool has_checksums);
/* Returns whether this server has ever lost its whole storage engine while keeping its log. */
bool engine_was_replaced(const struct kv_ops *ops, struct kv_reader *reader);
