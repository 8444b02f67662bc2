/* SPDX-License-Identifier: Apache-2.0 */
/* Lists or counts the distinct channels that have subscribers on any server.
 *
 * The command visits all channels immediately. When matching has used up its budget, the remaining
 * names are copied, and matched in later event loop iterations. */
#include "acl/check.h"
#include "pubsub/pubsub.h"
#include "route/request/task.h"
#include "script/cache.h"

struct channel_listing {
    struct task task;
    enum subscription_kind kind;
    struct buf pattern;
    struct glob glob;
    /* The pattern matching steps (base/glob/glob.h) spent since the command last yielded to the
     * event loop. */
    uint64_t spent;
    struct buf found; /* The elements of the reply. */
    uint64_t n_found;
    /* The names that are not matched yet, as blobs from offset `next` on. */
    struct buf postponed;
    size_t next;
    bool is_matching; /* `match` has begun for the name at `next`. */
    struct glob_search match;
};

/* Adds a channel that matches the pattern, if the client may see the channel. */
static void add_channel(struct channel_listing *l, struct bytes name)
{
    const struct client_ctx *c = l->task.reply->client_ctx;

    if (c->is_restricted) {
        const uint64_t before = acl_glob_match_steps(c->user);
        const bool is_visible = notify_is_visible(
            c, l->kind == CHANNEL_SHARD ? COMMAND_PUBSUB_SHARDCHANNELS : COMMAND_PUBSUB_CHANNELS,
            name, NULL);
        l->spent += acl_glob_match_steps(c->user) - before;
        if (!is_visible) return;
    }
    if (l->kind != CHANNEL_PATTERN) reply_bulk(&(struct reply){&l->found, l->task.resp}, name);
    l->n_found++;
}

/* The subscriptions of one server. */
struct server_table {
    struct server_id server;
    const struct channel_table *table;
};

static bool any_table_has_subscribers(const struct server_table *sets, uint32_t n,
                                      const struct pubsub_scope *scope,
                                      const struct pubsub_channel *c)
{
    for (uint32_t i = 0; i < n; i++) {
        const struct pubsub_channel *same = channel_table_find(sets[i].table, c->kind,
                                                               channel_name(c));
        if (same != NULL && same->n_subscribers > 0 &&
            pubsub_scope_includes(scope, sets[i].server, same))
            return true;
    }
    return false;
}

/* Visits each channel in sets[i] that is not also in sets[0] to sets[i - 1]. */
static void list_table_channels(struct channel_listing *l, const struct server_table *sets,
                                uint32_t i, const struct pubsub_scope *scope, uint64_t budget)
{
    struct pubsub_channel *c = NULL;
    uint64_t at = 0;

    while (channel_table_next(sets[i].table, &at, &c)) {
        if (c->n_subscribers == 0 || c->kind != l->kind ||
            !pubsub_scope_includes(scope, sets[i].server, c))
            continue;
        glob_search_begin(&l->match, &l->glob, channel_name(c));
        const enum glob_result result = glob_search_continue(&l->match, &l->spent, budget);
        if (result == GLOB_MISMATCH || any_table_has_subscribers(sets, i, scope, c)) continue;
        if (result == GLOB_MATCH)
            add_channel(l, channel_name(c));
        else
            buf_put_blob(&l->postponed, channel_name(c));
    }
}

static void list_all_tables(const struct server *s, struct channel_listing *l,
                            const struct pubsub_scope *scope)
{
    const uint64_t n_max = s->channel->peers.count + 1;
    struct server_table *sets = mem_alloc(s->mem, n_max * sizeof *sets);
    uint32_t n = 0;
    const struct pubsub_peer *o;

    sets[n++] = (struct server_table){s->identity.server, &s->channel->local_channels};
    for (uint64_t at = 0; (o = hmap_next_value(&s->channel->peers, &at)) != NULL;)
        if (peer_send_conn_id(s, o->id).v != 0)
            sets[n++] = (struct server_table){o->id, &o->subscriptions};
    for (uint32_t i = 0; i < n; i++)
        list_table_channels(l, sets, i, scope, s->channel->match_queue.budget_steps);
    mem_free(s->mem, sets, n_max * sizeof *sets);
}

/* Continues with the postponed names. Returns false if the budget is used up before the end. */
static bool match_postponed(struct channel_listing *l, uint64_t budget)
{
    struct bytes name;

    while (l->next < l->postponed.len) {
        struct cursor in = {l->postponed.at + l->next, l->postponed.at + l->postponed.len};
        check(get_blob(&in, &name));
        if (!l->is_matching) glob_search_begin(&l->match, &l->glob, name);
        const enum glob_result result = glob_search_continue(&l->match, &l->spent, budget);
        l->is_matching = result == GLOB_UNDECIDED;
        if (l->is_matching) return false;
        if (result == GLOB_MATCH) add_channel(l, name);
        l->next = l->postponed.len - cursor_remaining(&in);
    }
    return true;
}

static bool listing_step(struct server *s, struct task *task)
{
    struct channel_listing *l = (struct channel_listing *)(void *)task;
    struct reply r = {&task->reply->bytes, task->resp};
    const bool is_done = match_postponed(l, s->channel->match_queue.budget_steps);

    scripts_charge_glob_time(s->scripts, l->spent);
    l->spent = 0;
    if (!is_done) {
        task_schedule_wakeup(s, s->now);
        return false;
    }
    if (l->kind == CHANNEL_PATTERN) {
        reply_int(&r, (int64_t)l->n_found);
    } else {
        reply_array(&r, l->n_found);
        buf_put(r.out, l->found.at, l->found.len);
    }
    return true;
}

static void listing_end(struct server *s, struct task *task)
{
    struct channel_listing *l = (struct channel_listing *)(void *)task;

    (void)s;
    glob_free(&l->glob);
    buf_free(&l->pattern);
    buf_free(&l->found);
    buf_free(&l->postponed);
}

void pubsub_list_channels(struct server *s, struct client_ctx *c, enum subscription_kind kind,
                          const struct pubsub_scope *scope, struct bytes pattern)
{
    static const struct task_kind listing_kind = {
        .size = sizeof(struct channel_listing), .step = listing_step, .cleanup = listing_end};
    struct channel_listing *l = task_new(s, c, &listing_kind);

    l->kind = kind;
    l->pattern = l->found = l->postponed = buf_new(s->mem);
    buf_put(&l->pattern, pattern.at, pattern.len);
    l->glob = glob_compile(s->mem, buf_bytes(&l->pattern));
    list_all_tables(s, l, scope);
    task_start(s, &l->task);
}
