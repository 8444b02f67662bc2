/* SPDX-License-Identifier: Apache-2.0 */
/* LOCK and FENCE: who holds the state knows more of locks than their items (src/shard/txn/lock.c). */
#include "data/eval.h"

void eval_lock(const struct command_call *call)
{
    if (call->view->lock != NULL)
        call->view->lock(call->view->ctx, call);
    else
        eval_refuse(call, ERROR_MODE);
}
