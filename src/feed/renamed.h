/* SPDX-License-Identifier: Apache-2.0 */
/* Supplies the values of collections that are renamed into a stream's prefixes, in MODE raft and
 * primary.
 *
 * The log has only the two names of such a rename, and a replica keeps no old values. So the value
 * comes from a checkpoint that includes the rename. That value may be newer than the rename. The
 * stream entry is then *merged*: it has the changes of all log entries up to the value's last
 * change. The reader's state after each stream entry therefore remains one that the shard had.
 *
 *  1. Encode a log entry with feed_renamed_filter(), which excludes a key from its rename on.
 *  2. Call feed_renamed_find_end(). Repeat step 1 with the next log entry until `end` is reached.
 *  3. Append the values with feed_renamed_encode(). */
#pragma once

#include "feed/job.h"

struct feed_renamed {
    struct log_index end; /* The last log entry that the stream entry must include. */

    /* The remaining fields are private. */
    struct feed_filter filter;
    struct buf keys;    /* The new names, as blobs. */
    struct hmap hashes; /* Maps one half of each name's 128-bit hash to the other half. */
    size_t found_len, encoded_len; /* The part of `keys` that step 2 and step 3 have reached. */
    struct store_export *source;
    struct buf piece;
    enum { RENAMED_NEXT_KEY = 0, RENAMED_READING, RENAMED_ENCODING } phase;
    bool is_last_piece;
};

struct feed_renamed feed_renamed_new(struct mem *mem);
/* Removes all keys and frees the memory. The struct can be used again. */
void feed_renamed_clear(struct feed_renamed *r);
/* Returns the job's filter. If the job has prefixes, the result also collects the renamed keys. */
struct feed_filter feed_renamed_filter(struct feed_renamed *r, const struct feed_job *job);
/* Returns whether the filter has collected a key. */
static inline bool feed_renamed_has_keys(const struct feed_renamed *r)
{
    return r->keys.len > 0;
}
/* Updates r->end after the log entry `index`. Returns false and sets `step` if the job must wait
 * or has ended. */
MUST_USE bool feed_renamed_find_end(struct server *s, struct feed_job *job, struct feed_renamed *r,
                                    struct log_index index, enum feed_step *step);
/* Appends the values to `out`. Returns false and sets `step` if they are not complete. */
MUST_USE bool feed_renamed_encode(struct server *s, struct feed_job *job, struct feed_renamed *r,
                                  struct feed_encoder *encoder, struct buf *out,
                                  enum feed_step *step);
