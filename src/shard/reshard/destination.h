/* SPDX-License-Identifier: Apache-2.0 */
/* The leader of a destination logs the batches that its sources send (R6 in reshard.h). */
#pragma once

#include "shard/reshard/batch.h"
#include "shard/shard.h"

/* The result of shard_import_batch(). */
struct shard_import_result {
    /* With BATCH_COMMITTED, the reply may be sent only once shard_import_state() returns
     * CONDITION_MET. */
    enum batch_status status;
    uint64_t sequence; /* The number of the last batch that the leader has logged. */
    /* The leader's term, and a log index at or after the entry with that batch. */
    struct term term;
    struct log_index index;
    uint8_t flags; /* The flags of that batch (enum stream_flag). */
    /* After a first batch of format 2: the position at which the source must resume. */
    bool has_position;
    struct stream_position position;
    /* For a logical batch, whose `index` is 0: its source. */
    struct group_id logical_source;
    struct failed_key key; /* With BATCH_UNSUITABLE. */
};

/* Logs the batch as one entry if the batch is the next one of its stream and `has_space` is
 * true. A repeated batch is only confirmed again. `block` is the buffer that contains the
 * batch, or NULL. The caller must then call shard_end_iteration(). */
struct shard_import_result shard_import_batch(struct shard *s, const struct reshard_batch *batch,
                                              struct block *block, bool has_space);
/* Returns whether the logged batch is safe from a failover, may become safe, or may have
 * been lost. */
enum shard_condition_state shard_import_state(const struct shard *s,
                                              const struct shard_import_result *import);
