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

uint32_t next_key_of_lock_attach(uint32_t after, const struct bytes *args, uint32_t n_args)
{
    enum { NAME_AT = 2, FIRST_KEY_AT = 4 };
    const uint32_t at = after == 0 ? NAME_AT : after == NAME_AT ? FIRST_KEY_AT : after + 1;

    (void)args;
    return at < n_args ? at : 0;
}
