/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the commands of a server that waits for its cluster (s->bootstrap_wait_reason). Such a
 * server executes only the commands that need no cluster. */
#include "client/client.h"

bool refuse_if_awaiting_cluster(struct server *s, struct client *c, const struct command *command)
{
    if (command == NULL || (command->flags & CF_NOCLUSTER)) return false;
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
