/* SPDX-License-Identifier: Apache-2.0 */
/* Makes reads of several shards wait for memory. See wide_reads.h. */
#include "client/client.h"

enum {
    CHARGE_MIN_BYTES = 1 << 20,
    /* While a reply is collected, it is in memory about this many times. */
    COPIES = 3,
    PERIOD_CHECKS = 10,
};

static bool is_wide_read(struct server *s, const struct client *c, const struct command *command,
                         const struct bytes *args, uint32_t n_args)
{
    const struct meta_keyspace *keyspace;
    struct group_state *gs;
    enum error_code error;

    if (command == NULL || !command_arity_ok(command, n_args)) return false;
    if (c->multi) return command->id == COMMAND_EXEC && c->queue_apart && !c->queue_writes;
    if (command->id == COMMAND_KEYS) return true;
    return (command->flags & (CF_SHARD | CF_WRITE)) == CF_SHARD &&
           !request_find_shard(s, c->client_ctx.database, command, args, n_args, &gs, &keyspace,
                               &error) &&
           error == ERROR_CROSSSLOT;
}

static uint64_t expected_bytes(const struct server *s, const struct client *c)
{
    return c->wide.reply_bytes > 0 ? c->wide.reply_bytes : s->client->wide.reply_bytes;
}

static uint64_t charge_of(const struct server *s, const struct client *c)
{
    const uint64_t bytes = COPIES * expected_bytes(s, c);

    return bytes > CHARGE_MIN_BYTES ? bytes : CHARGE_MIN_BYTES;
}

static uint64_t budget_bytes(const struct server *s)
{
    return s->route->memory.limit_bytes / 2 + 1;
}

bool wide_read_waits(struct server *s, struct client *c, const struct command *command,
                     const struct bytes *args, uint32_t n_args)
{
    struct wide_reads *all = &s->client->wide;
    const struct client_ctx *ctx = &c->client_ctx;
    const bool has_turn = c->wide.has_turn;

    if (!is_wide_read(s, c, command, args, n_args)) return false;
    c->wide.has_turn = false;
    if (c->wide.since.ns == 0) c->wide.since = s->now;
    if (!has_turn && (all->queue.first != NULL || all->charged_bytes >= budget_bytes(s)))
        dlist_append(&all->queue, &c->wide.link);
    else if (client_memory_reply_fits(s, ctx, NULL, c->wide.since, expected_bytes(s, c)))
        return false;
    c->wide.waits = true;
    return true;
}

static void charge_release(struct wide_reads *all, struct client *c)
{
    if (c->wide.period == all->period) all->charged_bytes -= c->wide.charge_bytes;
    c->wide.charge_bytes = 0;
}

void wide_read_started(struct server *s, struct client *c)
{
    struct wide_reads *all = &s->client->wide;
    const struct command *command = c->client_ctx.last_command;

    if (command == NULL || c->client_ctx.blocked != NULL || c->client_ctx.feed_read != NULL) return;
    if (command->id != COMMAND_KEYS && command->id != COMMAND_EXEC &&
        (command->flags & (CF_SHARD | CF_WRITE)) != CF_SHARD)
        return;
    charge_release(all, c);
    c->wide.since.ns = 0;
    c->wide.has_turn = false;
    c->wide.charge_bytes = charge_of(s, c);
    c->wide.period = all->period;
    all->charged_bytes += c->wide.charge_bytes;
    all->is_limited |= all->charged_bytes >= budget_bytes(s);
}

void wide_read_ended(struct server *s, struct client *c)
{
    charge_release(&s->client->wide, c);
    s->client->wide.reply_bytes = c->wide.reply_bytes = c->client_ctx.task_reply_bytes;
}

void wide_reads_leave(struct server *s, struct client *c)
{
    charge_release(&s->client->wide, c);
    dlist_remove(&s->client->wide.queue, &c->wide.link);
}

static void resume(struct server *s, struct client *c)
{
    c->wide.waits = false;
    client_schedule_parse(s, &c->client_ctx);
}

void wide_reads_end_iteration(struct server *s)
{
    struct wide_reads *all = &s->client->wide;
    const struct client_memory *m = &s->route->memory;
    uint64_t bytes = all->charged_bytes;

    /* The flag stays set until the next periodic check, which resumes the clients that
     * wait outside the queue. */
    all->is_limited |= m->total_bytes > m->limit_bytes / 2;
    while (all->queue.first != NULL && bytes < budget_bytes(s)) {
        struct client *c = CONTAINER_OF(all->queue.first, struct client, wide.link);
        dlist_remove(&all->queue, &c->wide.link);
        bytes += charge_of(s, c);
        c->wide.has_turn = true;
        resume(s, c);
    }
}

void wide_reads_sweep(struct server *s)
{
    struct wide_reads *all = &s->client->wide;
    bool any_waits = false;

    if (++all->checks == PERIOD_CHECKS) {
        all->checks = 0;
        all->period++;
        all->charged_bytes = 0;
    }
    if (!all->is_limited) return;
    for (struct client *c = s->client->first; c != NULL; c = c->next) {
        any_waits |= c->wide.waits;
        if (c->wide.waits && !dlist_contains(&all->queue, &c->wide.link)) resume(s, c);
    }
    all->is_limited = any_waits || all->charged_bytes >= budget_bytes(s);
}
