/* SPDX-License-Identifier: Apache-2.0 */
/* The table through which the features call the replica (../replica_ops.h). */
#include "shard/replica/corruption.h"
#include "shard/replica/shard_internal.h"
#include "shard/reshard/hooks.h"

const struct replica_ops shard_replica_ops = {
    shard_check_can_write,
    evaluation_check_can_run,
    evaluation_begin_entry,
    shard_emit_effect,
    shard_append_effect,
    evaluation_end_entry,
    evaluation_flush_shared_entry,
    shard_propose_effects,
    evaluation_vote_on_txn,
    evaluation_record_read,
    evaluation_is_key_expired,
    shard_reply_error,
    expiry_sweep_dead_pages,
    steps_run,
    steps_start,
    steps_complete,
    steps_cancel,
    steps_are_advised,
    steps_work_max,
    steps_charge_effect,
    steps_await_retry,
    shard_awaits_retry,
    corruption_try,
    corruption_delays_request,
    closed_prefix_refuses_key,
    reshard_is_key_frozen,
    shard_reshard_find_seal,
    seal_stops_cleanup,
};
