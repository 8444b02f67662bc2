/* SPDX-License-Identifier: Apache-2.0 */
/* Implements VGET, VSET, VDEL and CONFLICTS, which expose concurrently written values
 * (siblings) in MODE multi. The shard does most of the work through struct multi_master_view. */
#include "data/eval.h"

static const struct multi_master_view *require_multi_master(const struct command_call *call)
{
    if (call->view->multi_master == NULL) eval_reply_error(call, ERROR_NEEDS_MULTI);
    return call->view->multi_master;
}

void eval_vget(const struct command_call *call)
{
    const struct multi_master_view *multi_master = require_multi_master(call);

    if (multi_master != NULL) multi_master->reply_siblings(call->view->ctx, call);
}

/* Implements "VSET key context value" and "VDEL key context". */
void eval_vset(const struct command_call *call)
{
    const struct multi_master_view *multi_master = require_multi_master(call);
    const bool adds = call->command->id == COMMAND_VSET;
    const struct effect e = {
        .kind = adds ? EFFECT_PUT : EFFECT_DELETE,
        .type = adds ? ITEM_STRING : ITEM_NONE,
        .key = call->args[1],
        .has_context = true,
        .context = call->args[2],
        .value = adds ? call->args[3] : (struct bytes){NULL, 0},
    };

    if (multi_master == NULL) return;
    if (!multi_master->may_replace(call->view->ctx, &e, call->reply)) return;
    call->view->emit(call->view->ctx, &e);
    reply_ok(call->reply);
}

/* Implements one shard's part of CONFLICTS, which lists recent conflicts between
 * concurrent writes. The server passes the maximum number of conflicts to list as the
 * only argument. */
void eval_conflicts(const struct command_call *call)
{
    const struct multi_master_view *multi_master = call->view->multi_master;
    int64_t count;

    if (!eval_parse_int_arg(call, 1, &count)) return;
    if (multi_master == NULL)
        reply_array(call->reply, 0);
    else
        multi_master->reply_conflicts(call->view->ctx, count > 0 ? (uint64_t)count : 0,
                                      call->reply);
}
