/* SPDX-License-Identifier: Apache-2.0 */
/* Makes reads of several shards wait for memory. See wide_reads.h. */
#include "base/minmax.h"
#include "client/client.h"
#include "route/request/request.h"

enum {
    CHARGE_MIN_BYTES = 1 << 20,
    /* While a multi-shard reply is collected, memory holds about this many copies of the reply. */
    REPLY_COPIES = 3,
    CHECKS_PER_PERIOD = 10,
};

static bool is_wide_read(struct server *s, const struct client *c, const struct command *command,
                         const struct bytes *args, uint32_t n_args)
{
    if (command == NULL || !command_arity_ok(command, n_args)) return false;
    if (c->in_multi)
        return command->id == COMMAND_EXEC && c->queue_is_cross_shard && !c->queue_writes;
    if (command->id == COMMAND_KEYS) return true;
    return (command->flags & (CF_SHARD | CF_WRITE)) == CF_SHARD &&
           request_find_shard(s, c->client_ctx.database, command, args, n_args).error ==
               ERROR_CROSSSLOT;
}

static uint64_t expected_reply_bytes(const struct server *s, const struct client *c)
{
    return c->wide_reads.reply_bytes > 0 ? c->wide_reads.reply_bytes
                                         : s->client->wide_reads.reply_bytes;
}

static uint64_t estimate_charge_bytes(const struct server *s, const struct client *c)
{
    return max_u64(REPLY_COPIES * expected_reply_bytes(s, c), CHARGE_MIN_BYTES);
}

static uint64_t wide_read_budget_bytes(const struct server *s)
{
    return s->route->memory.limit_bytes / 2 + 1;
}

bool wide_read_must_wait(struct server *s, struct client *c, const struct command *command,
                         const struct bytes *args, uint32_t n_args)
{
    struct wide_reads *all = &s->client->wide_reads;
    const struct client_ctx *ctx = &c->client_ctx;
    const bool is_dequeued = c->wide_reads.is_dequeued;

    if (!is_wide_read(s, c, command, args, n_args)) return false;
    c->wide_reads.is_dequeued = false;
    if (c->wide_reads.waiting_since.ns == 0) c->wide_reads.waiting_since = s->now;
    if (!is_dequeued &&
        (all->queue.first != NULL || all->charged_bytes >= wide_read_budget_bytes(s)))
        dlist_append(&all->queue, &c->wide_reads.link);
    else if (client_memory_reply_fits(s, ctx, NULL, c->wide_reads.waiting_since,
                                      expected_reply_bytes(s, c)))
        return false;
    c->wide_reads.is_waiting = true;
    return true;
}

static void release_budget_charge(struct wide_reads *all, struct client *c)
{
    if (c->wide_reads.period == all->period) all->charged_bytes -= c->wide_reads.charge_bytes;
    c->wide_reads.charge_bytes = 0;
}

void wide_read_on_start(struct server *s, struct client *c)
{
    struct wide_reads *all = &s->client->wide_reads;
    const struct command *command = c->client_ctx.last_command;

    if (command == NULL || c->client_ctx.blocked != NULL || c->client_ctx.feed_read != NULL) return;
    if (command->id != COMMAND_KEYS && command->id != COMMAND_EXEC &&
        (command->flags & (CF_SHARD | CF_WRITE)) != CF_SHARD)
        return;
    release_budget_charge(all, c);
    c->wide_reads.waiting_since.ns = 0;
    c->wide_reads.is_dequeued = false;
    c->wide_reads.charge_bytes = estimate_charge_bytes(s, c);
    c->wide_reads.period = all->period;
    all->charged_bytes += c->wide_reads.charge_bytes;
    all->is_limited |= all->charged_bytes >= wide_read_budget_bytes(s);
}

void wide_read_on_end(struct server *s, struct client *c)
{
    release_budget_charge(&s->client->wide_reads, c);
    s->client->wide_reads.reply_bytes = c->wide_reads.reply_bytes = c->client_ctx.task_reply_bytes;
}

void wide_reads_on_disconnect(struct server *s, struct client *c)
{
    release_budget_charge(&s->client->wide_reads, c);
    dlist_remove(&s->client->wide_reads.queue, &c->wide_reads.link);
}

static void resume_wide_read(struct server *s, struct client *c)
{
    c->wide_reads.is_waiting = false;
    client_schedule_parse(s, &c->client_ctx);
}

void wide_reads_end_iteration(struct server *s)
{
    struct wide_reads *all = &s->client->wide_reads;
    const struct client_memory *m = &s->route->memory;
    uint64_t bytes = all->charged_bytes;

    /* The flag stays set until the next periodic check, which resumes the clients that
     * wait outside the queue. */
    all->is_limited |= m->total_bytes > m->limit_bytes / 2;
    while (all->queue.first != NULL && bytes < wide_read_budget_bytes(s)) {
        struct client *c = CONTAINER_OF(all->queue.first, struct client, wide_reads.link);
        dlist_remove(&all->queue, &c->wide_reads.link);
        bytes += estimate_charge_bytes(s, c);
        c->wide_reads.is_dequeued = true;
        resume_wide_read(s, c);
    }
}

void wide_reads_run_periodic_check(struct server *s)
{
    struct wide_reads *all = &s->client->wide_reads;
    bool any_waits = false;

    if (++all->n_checks == CHECKS_PER_PERIOD) {
        all->n_checks = 0;
        all->period++;
        all->charged_bytes = 0;
    }
    if (!all->is_limited) return;
    for (struct client *c = s->client->first; c != NULL; c = c->next) {
        any_waits |= c->wide_reads.is_waiting;
        if (c->wide_reads.is_waiting && !dlist_contains(&all->queue, &c->wide_reads.link))
            resume_wide_read(s, c);
    }
    all->is_limited = any_waits || all->charged_bytes >= wide_read_budget_bytes(s);
}
