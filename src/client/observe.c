/* SPDX-License-Identifier: Apache-2.0 */
/* This file shows each command to MONITOR clients just before the command executes, and
 * tracks the keys that the command reads for client-side caching. The commands of a
 * transaction are observed at EXEC. */
#include "client/client.h"

static bool is_read_tracked(const struct tracker *t, const struct command *command)
{
    if ((command->flags & CF_WRITE) != 0 && !command_is_script(command)) return false;
    if ((command->flags & CF_SHARD) == 0) return false;
    if ((t->flags & TRACKING_OPTIN) != 0) return t->has_caching_flag;
    return (t->flags & TRACKING_OPTOUT) == 0 || !t->has_caching_flag;
}

void observe_tracked_reads(struct server *s, struct client_ctx *c, const struct command *command,
                           const struct bytes *args, uint32_t n_args)
{
    uint32_t at = 0;

    if (c->tracker == NULL || !is_read_tracked(c->tracker, command)) return;
    c->tracker->last_read = c->commands_total;
    while ((at = command_next_key(command, at, args, n_args)) != 0)
        tracking_record_read(s, c->tracker, args[at]);
}

static void monitor_and_track(struct server *s, struct client_ctx *c, const struct command *command,
                              const struct bytes *args, uint32_t n_args)
{
    if (s->channel->monitors.count > 0) monitor_client_command(s, c, command, args, n_args);
    observe_tracked_reads(s, c, command, args, n_args);
}

static void observe_multi_queue(struct server *s, struct client *c)
{
    struct cursor in = cursor_of(buf_bytes(&c->multi_queue));
    struct buf scratch = buf_new(s->mem);

    while (cursor_remaining(&in) > 0) {
        const struct parsed_command call = command_decode_next(&in, &scratch);
        monitor_and_track(s, &c->client_ctx, call.command, call.args, call.n_args);
    }
    buf_free(&scratch);
}

void observe_command_before_run(struct server *s, struct client *c, const struct command *command,
                                const struct bytes *args, uint32_t n_args)
{
    struct tracker *t = c->client_ctx.tracker;
    const enum command_id id = command->id;

    if (!command_arity_ok(command, n_args)) return;
    if (!c->client_ctx.authenticated && (command->flags & CF_NOAUTH) == 0) return;
    /* Send the invalidations of earlier writes first, so that they do not needlessly
     * invalidate the value that this command reads. */
    if (t != NULL) changed_keys_flush(s);
    if (id == COMMAND_EXEC && c->n_queued > 0 && !c->client_ctx.command_failed)
        observe_multi_queue(s, c);
    monitor_and_track(s, &c->client_ctx, command, args, n_args);

    /* CLIENT CACHING applies to the next command other than CLIENT, or to an entire transaction. */
    const bool keeps_caching_flag = c->in_multi ? id != COMMAND_EXEC && id != COMMAND_DISCARD
                                                : id == COMMAND_MULTI ||
                                                      strncmp(command->name, "client|", 7) == 0;
    if (t != NULL && !keeps_caching_flag) t->has_caching_flag = false;
}
