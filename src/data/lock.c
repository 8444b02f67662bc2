/* SPDX-License-Identifier: Apache-2.0 */
/* Forwards LOCK and FENCE to the view. The shard implements them (src/shard/txn/lock.c),
 * because it keeps lock state in addition to the stored items. */
#include "data/eval.h"

void eval_lock(const struct command_call *call)
{
    if (call->view->lock != NULL)
        call->view->lock(call->view->ctx, call);
    else
        eval_reply_error(call, ERROR_NEEDS_RAFT);
}
