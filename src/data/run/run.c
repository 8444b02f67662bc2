/* SPDX-License-Identifier: Apache-2.0 */
/* Implements command_run(). */
#include "data/eval.h"
#include "data/event.h"
#include "data/usage/usage.h"

static bool are_key_lengths_valid(const struct command_call *call)
{
    enum { KEYS_PER_CHARGE = 256 };

    for (uint32_t at = 0, n = 1;
         (at = command_next_key(call->command, at, call->args, call->n_args)) != 0; n++) {
        if (call->args[at].len > KEY_MAX) return false;
        if (UNLIKELY(n % KEYS_PER_CHARGE == 0))
            coroutine_charge(call->reply->out->mem, KEYS_PER_CHARGE);
    }
    return true;
}

static bool admit_multi_master_write(const struct command_call *call)
{
    const struct view *view = call->view;

    if ((call->command->flags & CF_WRITE) == 0) return true;
    check(view != NULL);
    if (view->multi_master == NULL) return true;
    return eval_require_ok(call, view->multi_master->admit_write(view->ctx, call));
}

static void run_command(const void *arg)
{
    const struct command_call *call = arg;
    const struct command *c = call->command;

    check(call->may_write || !(c->flags & CF_WRITE) || command_is_script(c));

    check(command_arity_ok(c, call->n_args) || (c->flags & CF_FANOUT));
    if (!are_key_lengths_valid(call)) {
        eval_reply_error(call, ERROR_KEY_LONG);
        return;
    }
    usage_record_call(call);
    if (UNLIKELY(call->is_multi_master) && !admit_multi_master_write(call)) return;
    if (UNLIKELY(call->events != NULL))
        event_run_command(call);
    else
        c->eval(call);
}

void command_run(const struct command_call *call)
{
    const size_t start = call->reply->out->len;

    if (LIKELY(view_run_guarded(call->view, run_command, call))) return;
    if (call->events != NULL) event_abandon_command(call);
    call->reply->out->len = start;
    eval_reply_error(call, ERROR_CORRUPT);
}
