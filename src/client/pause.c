/* SPDX-License-Identifier: Apache-2.0 */
/* This file implements CLIENT PAUSE and CLIENT UNPAUSE.
 *
 * A pause postpones commands from the clients of this server. A postponed command stays
 * in the input buffer and is parsed again when the pause ends. Nothing else stops: the
 * server still replicates, votes, expires keys and executes the requests that other
 * servers forward. So a pause never causes an election.
 *
 * In Redis, no write completes after CLIENT PAUSE has replied. In sennit, earlier writes
 * may still be waiting for their commit, so the reply to CLIENT PAUSE waits for the
 * commands that had already started. */
#include "base/text.h"
#include "client/client.h"
#include "client/permission.h"
#include "route/request/task.h"
#include "script/cache.h"

/* The longest pause, 139 years. This limit keeps the time in nanoseconds within 64
 * bits. */
#define PAUSE_MS_MAX (INT64_C(1) << 42)

/* ---- which commands wait ---- */

/* Returns the flags that the script or function of a call declares. A script that is unknown or
 * invalid declares none. */
static uint8_t declared_script_flags(const struct server *s, const struct command *command,
                                     struct bytes script)
{
    struct library_function function;
    uint8_t flags;

    if (command_is_fcall(command))
        return library_set_find_function(&s->scripts->functions, script, &function)
                   ? function.flags
                   : SCRIPT_NO_SHEBANG;
    if (command->id == COMMAND_EVALSHA || command->id == COMMAND_EVALSHA_RO) {
        const struct script *cached = script_cache_find(s->scripts, script);
        return cached != NULL ? cached->flags : SCRIPT_NO_SHEBANG;
    }
    struct buf why = buf_new(s->mem);
    if (!shebang_parse_script_flags(script, &flags, &why)) flags = SCRIPT_NO_SHEBANG;
    buf_free(&why);
    return flags;
}

bool client_pause_counts_as_write(const struct server *s, const struct command *command,
                                  const struct bytes *args)
{
    if (UNLIKELY(command_is_script(command))) {
        const uint8_t flags = declared_script_flags(s, command, args[1]);
        if (!(flags & SCRIPT_NO_SHEBANG)) return !(flags & SCRIPT_NO_WRITES);
    }
    /* Redis postpones PFCOUNT, because its PFCOUNT stores the count in the key. */
    return command_has_effect(command) || command->id == COMMAND_KEYSPACE_DROP ||
           command->id == COMMAND_PFCOUNT;
}

bool client_pause_delays_command(const struct server *s, const struct client *c,
                                 const struct command *command, const struct bytes *args,
                                 uint32_t n_args)
{
    if (command == NULL || !command_arity_ok(command, n_args)) return false;
    if (!c->client_ctx.authenticated && (command->flags & CF_NOAUTH) == 0) return false;
    if (permission_is_denied(s, c, command, args, n_args)) return false;
    if (s->client->pause != PAUSE_WRITE) return (command->flags & CF_NOPAUSE) == 0;
    if (command->id == COMMAND_EXEC) return c->queue_counts_as_write;
    return client_pause_counts_as_write(s, command, args);
}

void client_pause_end(struct server *s)
{
    s->client->pause = PAUSE_NONE;
    s->client->pause_until.ns = 0;
    clients_resume(s, DELAY_PAUSE);
}

void client_pause_on_iteration(struct server *s)
{
    if (s->now.ns >= s->client->pause_until.ns)
        client_pause_end(s);
    else
        task_schedule_wakeup(s, s->client->pause_until);
}

/* ---- the reply to CLIENT PAUSE ---- */

/* Returns whether the client's last command can block for an unlimited time, as BLPOP or
 * WAIT can. CLIENT PAUSE does not wait for such a command. */
static bool may_block_indefinitely(const struct client *c)
{
    const struct command *last = c->client_ctx.last_command;

    if (c->client_ctx.blocked != NULL || c->client_ctx.feed_read != NULL) return true;
    return last != NULL && (command_is_wait(last) || last->id == COMMAND_CLIENT_PAUSE ||
                            last->id == COMMAND_SHUTDOWN);
}

static bool has_running_command(const struct client *c)
{
    const uint64_t first = client_first_unready_command(&c->client_ctx);

    if (first > c->commands_before_pause) return false;
    return first < c->client_ctx.commands_total || !may_block_indefinitely(c);
}

/* The task's reply already holds the OK. */
static bool await_running_commands_step(struct server *s, struct task *t)
{
    for (const struct client *c = s->client->first; c != NULL; c = c->next)
        if (s->client->pause != PAUSE_NONE && &c->client_ctx != t->reply->client_ctx &&
            has_running_command(c))
            return false;
    return true;
}

/* Starts a CLIENT PAUSE of `ms` milliseconds. As in Redis, an earlier pause that is
 * longer or stricter stays in force. */
static void start_client_pause(struct server *s, struct client *c, enum pause_mode mode, int64_t ms)
{
    struct clients *all = s->client;
    const uint64_t until_ns = s->now.ns + (uint64_t)ms * NS_PER_MS;

    if (mode > all->pause) all->pause = mode;
    all->has_timed_delays = true;
    if (until_ns > all->pause_until.ns) all->pause_until.ns = until_ns;
    for (struct client *other = all->first; other != NULL; other = other->next)
        other->commands_before_pause = other->client_ctx.commands_total;

    struct task *t = task_new_wait(s, &c->client_ctx, await_running_commands_step, NULL);
    reply_ok(TASK_REPLY(t));
    t->deadline.ns = s->now.ns + server_request_timeout_ns(s);
    task_start(s, t);
}

void client_pause_command(struct server *s, struct client *c, const struct bytes *args,
                          uint32_t n_args)
{
    const bool writes = n_args == 4 && bytes_equal_nocase(args[3], "write");
    const char *error = NULL;
    int64_t ms = 0;

    if (n_args > 4)
        error = error_by_code(ERROR_SYNTAX)->text;
    else if (n_args == 4 && !writes && !bytes_equal_nocase(args[3], "all"))
        error = "ERR CLIENT PAUSE mode must be WRITE or ALL";
    else if (!parse_i64(args[2], &ms))
        error = "ERR timeout is not an integer or out of range";
    else if (ms < 0)
        error = "ERR timeout is negative";
    else if (ms > PAUSE_MS_MAX)
        error = "ERR timeout is out of range";
    if (error != NULL)
        client_reply_error(s, &c->client_ctx, error);
    else
        start_client_pause(s, c, writes ? PAUSE_WRITE : PAUSE_ALL, ms);
}
