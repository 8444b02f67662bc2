/* SPDX-License-Identifier: Apache-2.0 */
/* Measures forwarded commands for HOTKEYS. See forward_measure.h. */
#include "route/request/forward_measure.h"

#include "route/request/request_body.h"

struct hotkeys_batch forward_measure_begin(struct server *s, struct request *r, struct bytes reply)
{
    struct hotkeys_batch batch = {.samples = buf_new(s->mem)};
    const bool has_commands = r->kind == FORWARD_COMMANDS || r->kind == FORWARD_EXEC ||
                              r->kind == FORWARD_PREPARE || r->kind == FORWARD_TXN_READ;
    const struct decoded_request *d = has_commands ? request_try_decode(s, r) : NULL;
    struct cursor in = cursor_of(reply);
    int64_t n = 0;

    if (d == NULL || d->is_large) return batch;
    const bool is_array = r->kind == FORWARD_EXEC && reply_read_header(&in, '*', &n) &&
                          n == d->n_commands;
    for (uint32_t i = 0; i < d->n_commands; i++) {
        const struct command_call call = {
            .command = d->commands[i], .args = d->args[i], .n_args = d->n_args[i]};
        struct bytes element;
        hotkeys_begin_command(&s->hotkeys, &batch, &call, NULL);
        hotkeys_end_command(&batch, 0,
                            is_array && reply_read_any(&in, &element) ? element.len
                                                                      : reply.len / d->n_commands);
    }
    return batch;
}

void forward_measure_end(struct server *s, struct hotkeys_batch *batch, uint64_t start_ns)
{
    struct hotkeys *h = &s->hotkeys;
    const uint64_t end_ns = hotkeys_now_ns(h);

    hotkeys_add_batch(h, batch, end_ns - start_ns, true, NULL);
    if (h->is_active) h->session->overhead_ns += hotkeys_now_ns(h) - end_ns;
}
