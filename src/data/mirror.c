/* SPDX-License-Identifier: Apache-2.0 */
/* Forwards the MIRROR commands to the view. The shard implements them
 * (src/shard/mirror/mirror.c), because their state is in system items. */
#include "data/eval.h"

void eval_mirror(const struct command_call *call)
{
    if (call->view->mirror != NULL)
        call->view->mirror(call->view->ctx, call);
    else
        eval_reply_error(call, ERROR_NOT_MIRROR);
}
