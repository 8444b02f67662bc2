/* SPDX-License-Identifier: Apache-2.0 */
/* This file manages the subscribers on this server, and publishes messages. */
#include "pubsub/pubsub.h"

#include "base/coroutine.h"
#include "base/mutation.h"
#include "route/request/task.h"
#include "script/cache.h"

enum { GLOB_STEPS_PER_WORK = 8 }; /* Converts to the units of base/coroutine.h. */

/* ---- subscriptions ---- */

static struct channel_table *table_of_client(const struct server *s, const struct client_ctx *c)
{
    return c->port == PORT_SENTINEL ? &s->channel->sentinel_channels : &s->channel->local_channels;
}

struct subscription *subscription_find(const struct server *s, const struct client_ctx *c,
                                       enum subscription_kind kind, struct bytes name)
{
    const struct pubsub_channel *channel = channel_table_find(table_of_client(s, c), kind, name);

    return channel != NULL ? hmap_find(&channel->local_subscriptions, c->conn.v) : NULL;
}

struct subscription *subscription_new(struct server *s, struct client_ctx *c,
                                      enum subscription_kind kind, struct bytes name)
{
    struct channel_table *own = table_of_client(s, c);
    struct pubsub_channel *channel = channel_table_find(own, kind, name);
    struct subscription *l = mem_alloc_zeroed(s->mem, sizeof *l);

    if (channel == NULL) channel = channel_table_add(own, kind, name);
    l->client_ctx = c;
    l->channel = channel;
    l->is_sentinel = c->port == PORT_SENTINEL;
    l->next = c->subscriptions;
    l->prev = &c->subscriptions;
    if (l->next != NULL) l->next->prev = &l->next;
    c->subscriptions = l;
    check(hmap_put(&channel->local_subscriptions, c->conn.v, l) == NULL);
    channel->n_subscribers++;
    if (l->is_sentinel) return l;
    pubsub_on_channel_changed(s, channel);
    if (channel->n_subscribers == 1) channel->first_change = channel->last_change;
    return l;
}

/* Frees a subscription without accessing its client. */
static void leave_channel(struct server *s, struct subscription *l, uint64_t conn)
{
    struct pubsub_channel *channel = l->channel;
    const bool is_sentinel = l->is_sentinel;

    hmap_remove(&channel->local_subscriptions, conn);
    mem_free(s->mem, l, sizeof *l);
    channel->n_subscribers--;
    if (!is_sentinel)
        pubsub_on_channel_changed(s, channel);
    else if (channel->n_subscribers == 0)
        channel_table_remove(&s->channel->sentinel_channels, channel);
}

void subscription_free(struct server *s, struct subscription *l)
{
    *l->prev = l->next;
    if (l->next != NULL) l->next->prev = l->prev;
    if (l->is_confirmed) l->client_ctx->n_subscriptions[l->channel->kind]--;
    leave_channel(s, l, l->client_ctx->conn.v);
}

/* ---- working in steps ---- */

static uint32_t subscriptions_per_step(const struct server *s)
{
    enum { WORK_PER_SUBSCRIPTION = 64 };

    return (uint32_t)(replica_budget_step_work(&s->replica_budget) / WORK_PER_SUBSCRIPTION) + 1;
}

/* All commands share one step. Each can also do a fraction of a step, so that none starves. */
bool pubsub_may_continue(struct server *s, uint32_t n_done)
{
    const uint32_t n_max = subscriptions_per_step(s);

    if (s->channel->n_handled++ < n_max || n_done <= n_max / 64) return true;
    task_schedule_wakeup(s, s->now);
    return false;
}

static void free_abandoned_subscriptions(struct server *s, uint32_t n_max)
{
    struct hmap *abandoned = &s->channel->abandoned;
    void *first;

    for (uint64_t at = 0, conn; n_max > 0 && hmap_next(abandoned, &at, &conn, &first); at--) {
        struct subscription *l = first;
        for (struct subscription *next; l != NULL && n_max > 0; l = next, n_max--) {
            next = l->next;
            leave_channel(s, l, conn);
        }
        if (l != NULL)
            hmap_put(abandoned, conn, l);
        else
            hmap_remove(abandoned, conn);
    }
}

static void free_discarded_channels(struct server *s, uint32_t n_max)
{
    struct channel_table *table = s->channel->discarded_channels;

    if (table == NULL || !channel_table_clear(table, n_max)) return;
    s->channel->discarded_channels = table->next_discarded;
    mem_free(s->mem, table, sizeof *table);
}

/* The limits grow with the work of the commands, so that freeing keeps up with them. */
uint32_t pubsub_free_in_steps(struct server *s)
{
    struct pubsub *pubsub = s->channel;
    const uint32_t n_max = subscriptions_per_step(s) + pubsub->n_handled;

    pubsub->n_handled = 0;
    if (UNLIKELY(pubsub->abandoned.count > 0 || pubsub->discarded_channels != NULL)) {
        free_abandoned_subscriptions(s, n_max);
        free_discarded_channels(s, n_max);
        if (pubsub->abandoned.count > 0 || pubsub->discarded_channels != NULL)
            task_schedule_wakeup(s, s->now);
    }
    return 2 * n_max;
}

void pubsub_remove_client(struct server *s, struct client_ctx *c)
{
    pubsub_free_held_messages(s, c);
    for (uint32_t n = 0; c->subscriptions != NULL && pubsub_may_continue(s, n); n++)
        subscription_free(s, c->subscriptions);
    if (c->subscriptions != NULL)
        check(hmap_put(&s->channel->abandoned, c->conn.v, c->subscriptions) == NULL);
    c->subscriptions = NULL;
    memset(c->n_subscriptions, 0, sizeof c->n_subscriptions);
    tracking_remove_client(s, c);
    hmap_remove(&s->channel->monitors, c->conn.v);
    hmap_remove(&s->channel->new_monitors, c->conn.v);
}

/* ---- messages ---- */

static void publish_outbox(struct server *s, struct bytes messages)
{
    struct cursor in = cursor_of(messages);
    struct bytes name, message;
    uint8_t kind;

    while (get_u8(&in, &kind) && get_blob(&in, &name) && get_blob(&in, &message))
        match_queue_publish(s, kind, name, message, NULL);
}

static uint64_t count_subscribers(void *ctx, enum subscription_kind kind, struct bytes name)
{
    struct server *s = ctx;
    const uint64_t before = s->channel->match_queue.spent_steps;
    const uint64_t n = channel_table_count_subscribers(&s->channel->local_channels, kind, name,
                                                       &s->channel->match_queue.spent_steps) +
                       pubsub_count_remote_subscribers(s, kind, name);

    const uint64_t steps = s->channel->match_queue.spent_steps - before;
    scripts_charge_glob_time(s->scripts, steps);
    coroutine_charge(s->mem, steps / GLOB_STEPS_PER_WORK);
    return n;
}

/* ---- startup and shutdown ---- */

void pubsub_init(struct server *s)
{
    s->channel = mem_alloc_zeroed(s->mem, sizeof *s->channel);
    s->channel->local_channels = channel_table_new(s->mem);
    s->channel->sentinel_channels = channel_table_new(s->mem);
    s->channel->changes = omap_new(s->mem);
    s->channel->abandoned = hmap_new(s->mem);
    s->channel->match_queue.budget_steps = GLOB_BATCH_STEPS;
    s->channel->peers = hmap_new(s->mem);
    s->channel->monitors = hmap_new(s->mem);
    s->channel->new_monitors = hmap_new(s->mem);
    s->channel->script_lines = buf_new(s->mem);
    s->channel->tracking = tracking_new(s->mem);
    s->notifications = notifications_new(s->mem);
    s->notifications.bug_uncommitted = IS_MUTANT(s->config.mutant, event_uncommitted);
    pubsub_update_interests(s);
    peers_register_handler(s, MESSAGE_CHANNEL, pubsub_on_message);
    s->route->awaits_subscriptions = true;
    s->route->publish = publish_outbox;
    s->route->counting_outbox = (struct pubsub_outbox){NULL, count_subscribers, s};
    s->route->outbox = (struct pubsub_outbox){&s->route->pubsub_messages, count_subscribers, s};
}

void pubsub_free(struct server *s)
{
    struct pubsub *pubsub = s->channel;
    struct pubsub_peer *o;

    match_queue_free(s);
    free_abandoned_subscriptions(s, UINT32_MAX);
    hmap_free(&pubsub->abandoned);
    omap_free(pubsub->changes);
    (void)channel_table_clear(&pubsub->local_channels, UINT32_MAX);
    (void)channel_table_clear(&pubsub->sentinel_channels, UINT32_MAX);
    while (pubsub->discarded_channels != NULL)
        free_discarded_channels(s, UINT32_MAX);
    for (uint64_t at = 0; (o = hmap_next_value(&pubsub->peers, &at)) != NULL;) {
        (void)channel_table_clear(&o->subscriptions, UINT32_MAX);
        buf_free(&o->partial_message);
        buf_free(&o->out_of_order);
        mem_free(s->mem, o, sizeof *o);
    }
    hmap_free(&pubsub->peers);
    hmap_free(&pubsub->monitors);
    hmap_free(&pubsub->new_monitors);
    buf_free(&pubsub->script_lines);
    block_unref(pubsub->frame_blocks[0]);
    block_unref(pubsub->frame_blocks[1]);
    tracking_free(s);
    notifications_free(&s->notifications);
    mem_free(s->mem, pubsub, sizeof *pubsub);
}
