/* SPDX-License-Identifier: Apache-2.0 */
/* The table through which the rest of a resharding calls this folder. */
#include "shard/reshard/logical/destination.h"
#include "shard/reshard/logical/source.h"
#include "shard/reshard/logical_ops.h"

const struct logical_ops shard_logical_ops = {
    logical_source_new,        logical_source_free,      logical_open_checkpoint,
    logical_copy_checkpoint,   logical_route_log_effect, logical_run_feed,
    logical_on_entries_loaded, logical_receive_batch,    logical_batch_state,
    logical_apply_batches,     logical_destination_free,
};
