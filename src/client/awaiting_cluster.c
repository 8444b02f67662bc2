/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the commands of a server that waits for its cluster (s->bootstrap_wait_reason). Such a
 * server executes only the commands that need no cluster. */
#include "client/client.h"

static bool command_needs_cluster(const struct command *command)
{
    if (command->id >= COMMAND_COMMAND && command->id <= COMMAND_COMMAND_GETKEYS) return false;
    switch ((int)command->id) {
    case COMMAND_PING:
    case COMMAND_ECHO:
    case COMMAND_AUTH:
    case COMMAND_HELLO:
    case COMMAND_QUIT:
    case COMMAND_INFO:
    case COMMAND_CLIENT_SETNAME:
    case COMMAND_CLIENT_SETINFO:
    case COMMAND_CONFIG_GET:
    case COMMAND_SHUTDOWN:
    case COMMAND_SERVER_INIT: return false;
    }
    return true;
}

bool refuse_if_awaiting_cluster(struct server *s, struct client *c, const struct command *command)
{
    if (command == NULL || !command_needs_cluster(command)) return false;
    if (!c->client_ctx.authenticated) {
        client_reply_error_code(s, &c->client_ctx, ERROR_NOAUTH);
        return true;
    }
    struct buf text = buf_new(s->mem);
    buf_putf(&text, "LOADING %s", s->bootstrap_wait_reason);
    buf_put_u8(&text, 0);
    client_reply_error(s, &c->client_ctx, (const char *)text.at);
    buf_free(&text);
    return true;
}
