/* SPDX-License-Identifier: Apache-2.0 */
/* Delays the message of a PUBLISH until the client's earlier commands have finished, as
 * described in publish.h. Each entry of client_ctx.deferred_publishes is the sequence number of the
 * PUBLISH command on its connection (u64), followed by the message as a blob in the
 * format of struct outbox. */
#include "route/publish.h"

#include "base/mutation.h"
#include "route/route.h"

enum { DEFERRED_BYTES_MAX = 1 << 20 };

bool publish_delays_command(struct server *s, struct client_ctx *c, const struct command *command)
{
    if (c->n_unready_replies == 0) {
        publish_flush_deferred(s, c);
        return false;
    }
    if (command == NULL) return false;
    if (command->flags & CF_PUBLISH) return c->deferred_publishes.len >= DEFERRED_BYTES_MAX;
    /* A command must wait for the client's delayed PUBLISH messages if it could overtake
     * them. Scripts and transactions may publish messages of their own, and other
     * commands without keys may subscribe. */
    return command_is_script(command) ||
           (!(command->flags & CF_SHARD) && command->id != COMMAND_PING);
}

void publish_now_or_defer(struct server *s, struct client_ctx *c)
{
    struct buf *message = &s->route->pubsub_messages;

    if (message->len == 0) return;
    if (c->n_unready_replies == 0 || IS_MUTANT(s->config.mutant, publish_undeferred)) {
        route_publish_outbox(s);
        return;
    }
    if (c->deferred_publishes.mem == NULL) c->deferred_publishes = buf_new(s->mem);
    buf_put_u64(&c->deferred_publishes, c->commands_total);
    buf_put_blob(&c->deferred_publishes, buf_bytes(message));
    message->len = 0;
}

void publish_flush_deferred(struct server *s, struct client_ctx *c)
{
    if (c->deferred_publishes.len == 0) return;
    const uint64_t first_unready = client_first_unready_command(c);
    struct cursor in = cursor_of(buf_bytes(&c->deferred_publishes));
    size_t sent = 0;
    uint64_t number;
    struct bytes message;

    while (get_u64(&in, &number) && number < first_unready && get_blob(&in, &message)) {
        s->route->publish(s, message);
        sent = c->deferred_publishes.len - cursor_remaining(&in);
    }
    buf_remove_prefix(&c->deferred_publishes, sent);
    if (c->deferred_publishes.len == 0) buf_free(&c->deferred_publishes);
}
