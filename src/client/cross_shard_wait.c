/* SPDX-License-Identifier: Apache-2.0 */
/* Applies the write throttle (route/request/throttle.h) to writes that span several shards.
 * Such a write waits before it starts. If it waited at one of its shards, its locks in the other
 * shards would delay other clients' reads and deletes. */
#include "client/multi.h"
#include "route/request/throttle.h"

/* Returns whether a server began to throttle writes (at `since`, or 0 for never) before the client
 * began to wait. Later throttling does not count, because busy servers could otherwise delay the
 * client one after another. */
static bool hold_predates_wait(const struct server *s, const struct client *c, struct instant since)
{
    const struct instant began = c->throttled_at.ns != 0 ? c->throttled_at : s->now;

    return since.ns != 0 && since.ns <= began.ns &&
           s->now.ns < began.ns + THROTTLE_STUCK_MS * NS_PER_MS;
}

static bool is_growing_cross_shard_write(struct server *s, const struct client *c,
                                         const struct command *command, const struct bytes *args,
                                         uint32_t n_args)
{
    if (c->in_multi)
        return command->id == COMMAND_EXEC && c->queue_grows && multi_single_shard_group(c).v == 0;
    return (command->flags & CF_SHARD) != 0 && command_arity_ok(command, n_args) &&
           command_may_add_data(command, args, n_args) &&
           request_find_shard(s, c->client_ctx.database, command, args, n_args).error ==
               ERROR_CROSSSLOT;
}

bool cross_shard_write_must_wait(struct server *s, struct client *c, const struct command *command,
                                 const struct bytes *args, uint32_t n_args)
{
    const bool held = (!s->route->disks.only_forwards &&
                       hold_predates_wait(s, c, s->route->throttle.held_since)) ||
                      hold_predates_wait(s, c, throttle_signalled_since(s, SIGNAL_DRAINING));

    if (!held || command == NULL || !is_growing_cross_shard_write(s, c, command, args, n_args)) {
        c->throttled_at.ns = 0;
        return false;
    }
    if (c->throttled_at.ns == 0) c->throttled_at = s->now;
    s->client->any_throttled = true;
    return true;
}

void cross_shard_resume_throttled(struct server *s)
{
    if (s->client->throttle_changes == s->route->throttle.n_changes) return;
    s->client->throttle_changes = s->route->throttle.n_changes;
    s->client->any_throttled = false;
    clients_resume(s, DELAY_THROTTLE);
}
