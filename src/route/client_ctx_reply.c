/* SPDX-License-Identifier: Apache-2.0 */
/* Writes an immediate error or status reply to the command that a client has just
 * sent. */
#include <stdarg.h>
#include <stdio.h>

#include "route/route.h"

void client_reply_error_keep_multi(struct server *s, struct client_ctx *c, const char *text)
{
    struct reply r = immediate_reply_begin(c);

    reply_error(&r, text);
    immediate_reply_end(s, c);
}

void client_reply_error(struct server *s, struct client_ctx *c, const char *text)
{
    c->command_failed = true;
    client_reply_error_keep_multi(s, c, text);
}

void client_reply_error_code(struct server *s, struct client_ctx *c, enum error_code error)
{
    client_reply_error(s, c, error_by_code(error)->text);
}

void client_reply_simple(struct server *s, struct client_ctx *c, const char *text)
{
    struct reply r = immediate_reply_begin(c);

    reply_simple(&r, text);
    immediate_reply_end(s, c);
}

void client_reply_errorf(struct server *s, struct client_ctx *c, const char *format, ...)
{
    char text[1024];
    va_list args;

    va_start(args, format);
    check(vsnprintf(text, sizeof text, format, args) >= 0);
    va_end(args);
    client_reply_error(s, c, text);
}

void client_reply_int(struct server *s, struct client_ctx *c, int64_t value)
{
    struct reply r = immediate_reply_begin(c);

    reply_int(&r, value);
    immediate_reply_end(s, c);
}
