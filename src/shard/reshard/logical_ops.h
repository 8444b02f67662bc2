/* SPDX-License-Identifier: Apache-2.0 */
/* The calls into a logical resharding (logical/), which converts between the modes and therefore
 * lies above them. logical/source.h and logical/destination.h document the functions. */
#pragma once

#include "shard/reshard/destination.h"
#include "shard/reshard/source_state.h"

struct logical_ops {
    struct logical_source *(*new_source)(struct mem *mem);
    void (*free_source)(struct shard *s);
    enum source_pause (*open_checkpoint)(struct shard *s);
    enum source_pause (*copy_checkpoint)(struct shard *s, int64_t *budget_bytes);
    enum source_pause (*route_log_effect)(struct shard *s, const struct effect *e,
                                          struct log_index at, int64_t *budget_bytes);
    enum source_pause (*run_feed)(struct shard *s, struct source_step_limits *limits,
                                  struct source_status *status);
    void (*on_entries_loaded)(struct shard *s, const struct wal_read_result *done);
    struct shard_import_result (*receive_batch)(struct shard *s, const struct reshard_batch *batch,
                                                struct block *block, bool has_space);
    enum shard_condition_state (*batch_state)(const struct shard *s,
                                              const struct shard_import_result *import);
    void (*apply_batches)(struct shard *s, struct shard_out *out);
    void (*free_destination)(struct shard *s);
};
