/* SPDX-License-Identifier: Apache-2.0 */
/* Implements PING, ECHO, TIME, UNWATCH, PUBLISH and SPUBLISH. These commands need neither
 * a key nor a connection, so they can be part of a transaction on any shard. */
#include "data/eval.h"

/* Implements PING and ECHO. */
void eval_ping(const struct command_call *call)
{
    if (call->n_args == 1) {
        reply_simple(call->reply, "PONG");
        return;
    }
    const enum error_code error = call->n_args > 2
                                      ? ERROR_ARITY
                                      : eval_check_reply_capacity(call, call->args[1].len);
    if (error == ERROR_NONE)
        reply_bulk(call->reply, call->args[1]);
    else
        eval_reply_error_with_command(call, error);
}

void eval_time(const struct command_call *call)
{
    reply_array(call->reply, 2);
    reply_bulk_int(call->reply, call->now.ms / 1000);
    reply_bulk_int(call->reply, call->now.ms % 1000 * 1000);
}

/* Only replies OK. The connection has already dropped its watched keys, or EXEC has done
 * so if UNWATCH is inside a transaction. */
void eval_unwatch(const struct command_call *call)
{
    reply_simple(call->reply, "OK");
}

/* ---- PUBLISH, SPUBLISH ---- */

void outbox_append_message(struct buf *messages, enum subscription_kind kind, struct bytes name,
                           struct bytes message)
{
    buf_put_u8(messages, (uint8_t)kind);
    buf_put_blob(messages, name);
    buf_put_blob(messages, message);
}

void eval_publish(const struct command_call *call)
{
    const struct pubsub_outbox *out = call->outbox;
    const enum subscription_kind kind = call->command->id == COMMAND_PUBLISH ? CHANNEL_NAME
                                                                             : CHANNEL_SHARD;

    if (!eval_require(call, out != NULL, ERROR_PUBLISH_APART)) return;
    if (!eval_require(call, call->args[2].len <= CHANNEL_MESSAGE_MAX, ERROR_PUBLISH_LONG)) return;
    reply_int(call->reply, (int64_t)out->count_subscribers(out->ctx, kind, call->args[1]));
    if (out->messages != NULL)
        outbox_append_message(out->messages, kind, call->args[1], call->args[2]);
}
