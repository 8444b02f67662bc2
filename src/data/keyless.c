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
    const enum error_code o = call->n_args > 2 ? ERROR_ARITY
                                               : eval_reply_room(call, call->args[1].len);
    if (o == ERROR_NONE)
        reply_bulk(call->reply, call->args[1]);
    else
        eval_refuse_name(call, o);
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

void outbox_put(struct buf *said, enum channel_kind kind, struct bytes name, struct bytes message)
{
    buf_put_u8(said, (uint8_t)kind);
    buf_put_blob(said, name);
    buf_put_blob(said, message);
}

void eval_publish(const struct command_call *call)
{
    const struct outbox *out = call->outbox;
    const enum channel_kind kind = call->command->id == COMMAND_PUBLISH ? CHANNEL_NAME
                                                                        : CHANNEL_SHARD;

    if (out == NULL || call->args[2].len > CHANNEL_MESSAGE_MAX) {
        eval_refuse(call, out == NULL ? ERROR_PUBLISH_APART : ERROR_PUBLISH_LONG);
        return;
    }
    reply_int(call->reply, (int64_t)out->listeners(out->ctx, kind, call->args[1]));
    if (out->said != NULL) outbox_put(out->said, kind, call->args[1], call->args[2]);
}
