/* SPDX-License-Identifier: Apache-2.0 */
/* Measures the commands of a replica for HOTKEYS. See measure.h. */
#include "shard/replica/measure.h"

#include "shard/replica/shard_internal.h"

/* Reads a clock that stands still between the steps of a large request. */
static uint64_t running_ns(const struct shard *s, const struct hotkeys *h)
{
    return hotkeys_now_ns(h) - s->steps.suspended_ns;
}

/* Outside a coroutine, a charge could abandon the request where no guard catches that. */
static struct mem *charged_mem(const struct shard *s)
{
    return s->view.is_in_steps ? s->config.mem : NULL;
}

void measure_run_command(struct shard *s, const struct command_call *call)
{
    struct hotkeys *h = s->config.hotkeys;
    struct hotkeys_batch *batch = &s->eval.measured;

    if (!h->is_active) {
        command_run(call);
        return;
    }
    if (batch->n_commands == 0) batch->samples = buf_new(s->config.mem);
    hotkeys_begin_command(h, batch, call, charged_mem(s));
    const uint64_t bytes = command_reply_bytes(call->reply, call->external),
                   start_ns = running_ns(s, h);
    command_run(call);
    hotkeys_end_command(batch, running_ns(s, h) - start_ns,
                        command_reply_bytes(call->reply, call->external) - bytes);
}

void measure_end_request(struct shard *s)
{
    struct hotkeys *h = s->config.hotkeys;
    const bool is_repeated = s->eval.is_too_large || s->eval.has_deferred_read ||
                             s->eval.refusal != SHARD_ACCEPTED;

    if (h == NULL) {
        hotkeys_discard_batch(&s->eval.measured);
        return;
    }
    const uint64_t session = s->eval.measured.session, start_ns = running_ns(s, h);
    hotkeys_add_batch(h, &s->eval.measured, 0, !is_repeated, charged_mem(s));
    if (h->is_active && h->n_sessions == session)
        h->session->overhead_ns += running_ns(s, h) - start_ns;
}

void measure_on_suspended(struct shard *s)
{
    if (s->config.hotkeys != NULL) s->steps.suspended_at_ns = hotkeys_now_ns(s->config.hotkeys);
}

void measure_on_resumed(struct shard *s)
{
    if (s->config.hotkeys != NULL)
        s->steps.suspended_ns += hotkeys_now_ns(s->config.hotkeys) - s->steps.suspended_at_ns;
}
