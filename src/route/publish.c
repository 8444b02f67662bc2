/* SPDX-License-Identifier: Apache-2.0 */
/* Delays the message of a PUBLISH until the client's earlier commands have finished, as
 * described in publish.h. Each entry of client_ctx.deferred is the sequence number of the
 * PUBLISH command on its connection (u64), followed by the message as a blob in the
 * format of struct outbox. */
#include "route/publish.h"

#include "route/route.h"

enum { DEFERRED_BYTES_MAX = 1 << 20 };

bool publish_blocks(struct server *s, struct client_ctx *c, const struct command *command)
{
    if (c->n_open == 0) {
        publish_deferred(s, c);
        return false;
    }
    if (command == NULL) return false;
    if (command->id == COMMAND_PUBLISH || command->id == COMMAND_SPUBLISH)
        return c->deferred.len >= DEFERRED_BYTES_MAX;
    /* A command must wait for the client's delayed PUBLISH messages if it could overtake
     * them. Scripts and transactions may publish messages of their own, and other
     * commands without keys may subscribe. */
    return command_is_script(command) ||
           (!(command->flags & CF_SHARD) && command->id != COMMAND_PING);
}

void publish_in_order(struct server *s, struct client_ctx *c)
{
    struct buf *message = &s->route->said;

    if (message->len == 0) return;
    if (c->n_open == 0 || s->config.mutant == MUTANT_publish_undeferred) {
        route_publish(s);
        return;
    }
    if (c->deferred.mem == NULL) c->deferred = buf_new(s->mem);
    buf_put_u64(&c->deferred, c->commands_total);
    buf_put_blob(&c->deferred, buf_bytes(message));
    message->len = 0;
}

void publish_deferred(struct server *s, struct client_ctx *c)
{
    if (c->deferred.len == 0) return;
    const uint64_t first_open = pending_replies_first_open(c);
    struct cursor in = cursor_of(buf_bytes(&c->deferred));
    size_t sent = 0;
    uint64_t number;
    struct bytes message;

    while (get_u64(&in, &number) && number < first_open && get_blob(&in, &message)) {
        s->route->publish(s, message);
        sent = c->deferred.len - cursor_remaining(&in);
    }
    buf_remove_prefix(&c->deferred, sent);
    if (c->deferred.len == 0) buf_free(&c->deferred);
}
