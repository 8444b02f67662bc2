/* SPDX-License-Identifier: Apache-2.0 */
/* Writes an immediate error or status reply to the command that a client has just
 * sent. */
#include "route/route.h"

void client_ctx_plain_error(struct server *s, struct client_ctx *c, const char *text)
{
    struct reply r = pending_reply_now(c);

    reply_error(&r, text);
    pending_reply_now_done(s, c);
}

void client_ctx_error(struct server *s, struct client_ctx *c, const char *text)
{
    c->failed = true;
    client_ctx_plain_error(s, c, text);
}

void client_ctx_error_code(struct server *s, struct client_ctx *c, enum error_code o)
{
    client_ctx_error(s, c, error_by_code(o)->text);
}

void client_ctx_simple(struct server *s, struct client_ctx *c, const char *text)
{
    struct reply r = pending_reply_now(c);

    reply_simple(&r, text);
    pending_reply_now_done(s, c);
}
