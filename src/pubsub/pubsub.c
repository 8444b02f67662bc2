/* SPDX-License-Identifier: Apache-2.0 */
/* This file manages the subscribers on this server, and publishes messages. */
#include "pubsub/pubsub.h"

#include "script/cache.h"

/* ---- listeners ---- */

struct listener *listener_find(const struct server *s, const struct client_ctx *c,
                               enum subscription_kind kind, struct bytes name)
{
    const struct channel *channel = subscriptions_find(&s->channel->own, kind, name);

    return channel != NULL ? hmap_find(&channel->here, c->conn.v) : NULL;
}

struct listener *listener_new(struct server *s, struct client_ctx *c, enum subscription_kind kind,
                              struct bytes name)
{
    struct subscriptions *own = &s->channel->own;
    struct channel *channel = subscriptions_find(own, kind, name);
    struct listener *l = mem_alloc_zeroed(s->mem, sizeof *l);

    if (channel == NULL) channel = subscriptions_add(own, kind, name);
    l->client_ctx = c;
    l->channel = channel;
    l->next = c->listeners;
    l->prev = &c->listeners;
    if (l->next != NULL) l->next->prev = &l->next;
    c->listeners = l;
    check(hmap_put(&channel->here, c->conn.v, l) == NULL);
    channel->n++;
    channel_changed(s, channel);
    if (channel->n == 1) channel->since = channel->change;
    return l;
}

void listener_free(struct server *s, struct listener *l)
{
    struct channel *channel = l->channel;

    *l->prev = l->next;
    if (l->next != NULL) l->next->prev = l->prev;
    if (l->confirmed) l->client_ctx->n_listens[channel->kind]--;
    hmap_remove(&channel->here, l->client_ctx->conn.v);
    mem_free(s->mem, l, sizeof *l);
    channel->n--;
    channel_changed(s, channel);
}

void pubsub_leave(struct server *s, struct client_ctx *c)
{
    while (c->listeners != NULL)
        listener_free(s, c->listeners);
    tracking_leave(s, c);
    hmap_remove(&s->channel->monitors, c->conn.v);
    hmap_remove(&s->channel->new_monitors, c->conn.v);
}

/* ---- messages ---- */

static void publish(struct server *s, struct bytes said)
{
    struct cursor in = cursor_of(said);
    struct bytes name, message;
    uint8_t kind;

    while (get_u8(&in, &kind) && get_blob(&in, &name) && get_blob(&in, &message))
        match_queue_publish(s, kind, name, message, true);
}

static uint64_t listeners(void *ctx, enum subscription_kind kind, struct bytes name)
{
    struct server *s = ctx;
    const uint64_t before = s->channel->queue.spent;
    const uint64_t n = subscriptions_listeners(&s->channel->own, kind, name,
                                               &s->channel->queue.spent) +
                       channel_others(s, kind, name);

    scripts_charge_glob_time(s->scripts, s->channel->queue.spent - before);
    return n;
}

/* ---- startup and shutdown ---- */

void pubsub_begin(struct server *s)
{
    s->channel = mem_alloc_zeroed(s->mem, sizeof *s->channel);
    s->channel->own = subscriptions_new(s->mem);
    s->channel->going = subscriptions_new(s->mem);
    s->channel->queue.budget = GLOB_BATCH_STEPS;
    s->channel->others = hmap_new(s->mem);
    s->channel->monitors = hmap_new(s->mem);
    s->channel->new_monitors = hmap_new(s->mem);
    s->channel->script_lines = buf_new(s->mem);
    s->channel->tracking = tracking_new(s->mem);
    s->notifications = notifications_new(s->mem);
    s->notifications.bug_uncommitted = s->config.mutant == MUTANT_event_uncommitted;
    pubsub_update_interests(s);
    peers_listen(s, MESSAGE_CHANNEL, channel_message);
    s->route->awaits_subscriptions = true;
    s->route->publish = publish;
    s->route->counts = (struct pubsub_outbox){NULL, listeners, s};
    s->route->outbox = (struct pubsub_outbox){&s->route->said, listeners, s};
}

void pubsub_free(struct server *s)
{
    struct channels *all = s->channel;
    uint64_t at = 0, key;
    void *value;

    match_queue_free(s);
    (void)subscriptions_clear(&all->own, UINT32_MAX);
    (void)subscriptions_clear(&all->going, UINT32_MAX);
    while (hmap_next(&all->others, &at, &key, &value)) {
        struct other *o = value;
        (void)subscriptions_clear(&o->subscriptions, UINT32_MAX);
        buf_free(&o->part);
        buf_free(&o->early);
        mem_free(s->mem, o, sizeof *o);
    }
    hmap_free(&all->others);
    hmap_free(&all->monitors);
    hmap_free(&all->new_monitors);
    buf_free(&all->script_lines);
    block_unref(all->frames[0]);
    block_unref(all->frames[1]);
    tracking_free(s);
    notifications_free(&s->notifications);
    mem_free(s->mem, all, sizeof *all);
}
