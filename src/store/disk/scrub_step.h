/* SPDX-License-Identifier: Apache-2.0 */
/* One step of a scrub, which verifies the records of the storage engine in key order.
 *
 * A step is a read-only job that verifies a limited number of records in a read
 * transaction of its own. It may be followed by a second job, which writes some of those
 * records again: the ones whose changed bytes could be recovered, and the ones without
 * checksums. That job reads each record in its own write transaction and stores the same
 * value, so a checkpoint between the two jobs does no harm. After a crash or an error the
 * records are simply unchanged.
 *
 *      scrub_step_open(&step, kv);           on the event loop
 *      scrub_step_verify(&step, ops);        in a job
 *      scrub_step_close(&step, kv);          on the event loop; then read step.corrupt
 *      scrub_step_rewrite(&step, ops, txn);  in a job, if step.rewrites is not empty */
#pragma once

#include "store/disk/record.h"

struct scrub_step {
    /* The key at which the step starts. After the step, the key at which the next step starts. */
    struct engine_key next;
    /* The scrub ends at the first key that does not start with the first `prefix_len` bytes
     * of `next`. */
    uint32_t prefix_len;
    uint32_t records_max;
    bool adds_checksums;
    bool bug_skips; /* A deliberate bug for the simulator; false in the server. */

    /* The results of the last step. */
    bool is_last;
    uint32_t n_records, n_unchecked, n_recovered;
    /* The storage engine keys, encoded as blobs, of the corrupt records and of the records to
     * rewrite. */
    struct buf corrupt, rewrites;

    struct kv_reader *reader;
    struct mem mem; /* The allocator of the background thread. */
};

/* Initializes *step, which must keep its address, for a scrub from the first record. */
void scrub_step_init(struct scrub_step *step, const struct mem *mem);
/* Frees the step. Its job must not be running. */
void scrub_step_free(struct scrub_step *step, struct kv kv);
/* Opens the step's read transaction. */
void scrub_step_open(struct scrub_step *step, struct kv kv);
/* Verifies the next records, and sets the results. */
void scrub_step_verify(struct scrub_step *step, const struct kv_ops *ops);
/* Ends the step's read transaction, if one is open. */
void scrub_step_close(struct scrub_step *step, struct kv kv);
/* Writes the records in step->rewrites again. Returns 0 or an errno. */
int scrub_step_rewrite(struct scrub_step *step, const struct kv_ops *ops, struct kv_txn *txn);
