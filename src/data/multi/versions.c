/* SPDX-License-Identifier: Apache-2.0 */
/* Implements VGET, VSET, VDEL and CONFLICTS, which expose concurrently written values
 * (siblings) in MODE multi. The shard does most of the work through struct view_many. */
#include "data/eval.h"

static const struct view_many *many_of(const struct command_call *call)
{
    if (call->view->many == NULL) eval_refuse(call, ERROR_NEEDS_MULTI);
    return call->view->many;
}

void eval_vget(const struct command_call *call)
{
    const struct view_many *many = many_of(call);

    if (many != NULL) many->versions(call->view->ctx, call->args[1], call->reply);
}

/* Implements "VSET key context value" and "VDEL key context". */
void eval_vset(const struct command_call *call)
{
    const struct view_many *many = many_of(call);
    const bool adds = call->command->id == COMMAND_VSET;
    const struct effect e = {
        .kind = adds ? EFFECT_PUT : EFFECT_CLEAR,
        .type = adds ? ITEM_STRING : ITEM_NONE,
        .key = call->args[1],
        .by_context = true,
        .context = call->args[2],
        .value = adds ? call->args[3] : (struct bytes){NULL, 0},
    };

    if (many == NULL) return;
    if (!many->may_replace(call->view->ctx, e.key, e.context, adds, call->reply)) return;
    call->view->emit(call->view->ctx, &e);
    reply_ok(call->reply);
}

/* Implements one shard's part of CONFLICTS, which lists recent conflicts between
 * concurrent writes. The server passes the maximum number of conflicts to list as the
 * only argument. */
void eval_conflicts(const struct command_call *call)
{
    const struct view_many *many = call->view->many;
    int64_t count;

    if (!eval_arg_i64(call, 1, &count)) return;
    if (many == NULL)
        reply_array(call->reply, 0);
    else
        many->conflicts(call->view->ctx, count > 0 ? (uint64_t)count : 0, call->reply);
}
