/* SPDX-License-Identifier: Apache-2.0 */
/* This file implements the SHUTDOWN command.
 *
 * The command only records the request. server_end_iteration() then begins the same
 * graceful shutdown as for SIGTERM. As in Redis, a successful SHUTDOWN has no reply: the
 * connection closes when the process exits.
 *
 * SAVE, NOSAVE, NOW and FORCE have no effect. There is nothing to save, because
 * acknowledged writes are already in the log. There is no wait to skip, because the
 * leadership transfer has a time limit. */
#include "client/client.h"
#include "route/request/task.h"

enum {
    OPTION_NOSAVE = 1 << 0,
    OPTION_SAVE = 1 << 1,
    OPTION_NOW = 1 << 2,
    OPTION_FORCE = 1 << 3,
    OPTION_ABORT = 1 << 4,
    OPTION_UNKNOWN = 1 << 5,
};

static uint32_t parse_shutdown_option(struct bytes word)
{
    if (bytes_equal_nocase(word, "nosave")) return OPTION_NOSAVE;
    if (bytes_equal_nocase(word, "save")) return OPTION_SAVE;
    if (bytes_equal_nocase(word, "now")) return OPTION_NOW;
    if (bytes_equal_nocase(word, "force")) return OPTION_FORCE;
    return bytes_equal_nocase(word, "abort") ? OPTION_ABORT : OPTION_UNKNOWN;
}

static bool options_are_valid(uint32_t options)
{
    if ((options & OPTION_ABORT) != 0) return options == OPTION_ABORT;
    if ((options & OPTION_NOSAVE) != 0 && (options & OPTION_SAVE) != 0) return false;
    return (options & OPTION_UNKNOWN) == 0;
}

/* Keeps the client's SHUTDOWN waiting until the process exits or another client aborts
 * the shutdown. */
static bool shutdown_step(struct server *s, struct task *t)
{
    if (s->client->stop_cause != STOP_NONE) return false;
    reply_error(TASK_REPLY(t), "ERR Errors trying to SHUTDOWN. Check logs.");
    return true;
}

static void shutdown_abort(struct server *s, struct client_ctx *c)
{
    switch (s->client->stop_cause) {
    case STOP_NONE: client_reply_error(s, c, "ERR No shutdown in progress."); return;
    case STOP_SIGNAL:
        client_reply_error(s, c, "ERR a shutdown by SIGTERM or SIGINT cannot be aborted");
        return;
    case STOP_COMMAND: break;
    }
    s->client->stop_cause = STOP_NONE;
    if (s->phase == PHASE_STOPPING) s->phase = PHASE_RUNNING;
    server_log(s, LOG_INFO, "shutdown aborted by client %llu at %s", (unsigned long long)c->id,
               c->address);
    client_reply_simple(s, c, "OK");
}

void shutdown_command(struct server *s, struct client *c, const struct bytes *args, uint32_t n_args)
{
    uint32_t options = 0;

    for (uint32_t i = 1; i < n_args; i++)
        options |= parse_shutdown_option(args[i]);
    if (!options_are_valid(options)) {
        client_reply_error_code(s, &c->client_ctx, ERROR_SYNTAX);
        return;
    }
    if (options == OPTION_ABORT) {
        shutdown_abort(s, &c->client_ctx);
        return;
    }
    server_log(s, LOG_INFO, "shutdown requested by client %llu at %s",
               (unsigned long long)c->client_ctx.id, c->client_ctx.address);
    if (s->client->stop_cause == STOP_NONE) s->client->stop_cause = STOP_COMMAND;
    task_start(s, task_new_wait(s, &c->client_ctx, shutdown_step, NULL));
}
