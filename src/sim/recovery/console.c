/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the blocking client of console.h. */
#include "sim/recovery/console.h"

#include <stdarg.h>
#include <stdio.h>

enum { TEXT_MAX = 1024, RETRY_PAUSE_MS = 100, TIMEOUT_S = 90 };

static void on_reply(void *ctx, struct bytes reply)
{
    struct console *c = ctx;

    if (--c->replies_left == 0) buf_put(&c->reply, reply.at, reply.len);
}

static void on_disconnect(void *ctx)
{
    ((struct console *)ctx)->replies_left = 0;
}

struct console *console_new(struct world *cluster)
{
    struct console *c = mem_alloc_zeroed(&cluster->mem, sizeof *c);

    sim_conn_init(&c->conn, cluster, on_reply, on_disconnect, c);
    c->reply = buf_new(&cluster->mem);
    return c;
}

void console_wait(struct console *c, uint64_t ms)
{
    struct world *w = c->conn.world;

    (void)world_run_until(w, w->time.now_ns + ms * NS_PER_MS, NULL);
}

/* Returns whether the reply is final. */
static bool call_once(struct console *c, const char *text)
{
    c->reply.len = 0;
    if (!sim_conn_ensure_connected(&c->conn, false)) return false;
    for (const char *at = text; (at = strchr(at, '\n')) != NULL; at++)
        c->replies_left++;
    sim_conn_send(&c->conn, text);
    while (c->replies_left > 0 && sim_conn_ensure_connected(&c->conn, true))
        console_wait(c, 1);

    const struct bytes reply = buf_bytes(&c->reply);
    return reply.len > 0 &&
           (reply.at[0] != '-' || bytes_start_with(reply, "-ERR ") ||
            bytes_start_with(reply, "-DONE ") || bytes_start_with(reply, "-NOKEYSPACE "));
}

struct bytes console_call(struct console *c, const char *format, ...)
{
    struct world *w = c->conn.world;
    const uint64_t deadline_ns = w->time.now_ns + TIMEOUT_S * NS_PER_SEC;
    char text[TEXT_MAX];
    va_list args;

    va_start(args, format);
    const int len = vsnprintf(text, sizeof text, format, args);
    va_end(args);
    check(len > 0 && (size_t)len + sizeof "\r\n" <= sizeof text);
    memcpy(text + len, "\r\n", sizeof "\r\n");
    while (!call_once(c, text)) {
        if (w->time.now_ns > deadline_ns)
            world_fail(w, "%.*s keeps failing: %.*s", len, text, (int)c->reply.len,
                       c->reply.len > 0 ? (const char *)c->reply.at : "");
        console_wait(c, RETRY_PAUSE_MS);
    }
    world_log(w, "     console: %.*s: %.*s", len, text, (int)strcspn((char *)c->reply.at, "\r"),
              (const char *)c->reply.at);
    return buf_bytes(&c->reply);
}

void console_call_for_keyspaces(struct console *c, const char *before, const char *after)
{
    static const char *const names[] = {"default", "own", "new1", "new2", "base", "scratch", "z"};

    for (size_t i = 0; i < sizeof names / sizeof *names; i++)
        (void)console_call(c, "%s %s %s", before, names[i], after);
}
