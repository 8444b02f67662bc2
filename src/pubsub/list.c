/* SPDX-License-Identifier: Apache-2.0 */
/* Lists or counts the distinct channels that have subscribers on any server.
 *
 * The command visits the tables of all servers together, in the order of the channels' positions
 * (channel_table.h), and continues in the next event loop iteration when its budget is used up. So
 * it reports each channel at most once, and every channel that has subscribers throughout. */
#include "acl/check.h"
#include "base/minmax.h"
#include "pubsub/pubsub.h"
#include "route/request/task.h"
#include "script/cache.h"

enum {
    CHANNEL_VISIT_STEPS = 256,  /* The cost of finding a channel, in pattern matching steps. */
    COPIED_BYTES_MAX = 1 << 16, /* A longer list is sent by reference. */
};

struct channel_listing {
    struct task task;
    enum subscription_kind kind;
    bool has_scope;
    struct pubsub_scope scope;
    uint64_t position; /* The channels before this position were visited. */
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
    const struct pubsub_channel *next; /* The result of channel_table_seek(). */
    uint64_t position;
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

/* Copies the distinct names at the next position to `postponed`. Returns false at the end. */
static bool visit_next_position(struct channel_listing *l, struct server_table *sets, uint32_t n)
{
    const struct pubsub_scope *scope = l->has_scope ? &l->scope : NULL;
    uint64_t first = UINT64_MAX;

    for (uint32_t i = 0; i < n; i++) {
        sets[i].position = l->position;
        sets[i].next = channel_table_seek(sets[i].table, &sets[i].position);
        first = min_u64(first, sets[i].position);
    }
    if (first >= channel_table_first_position(l->kind + 1)) return false;
    l->position = first + 1;
    l->next = l->postponed.len = 0;
    for (uint32_t i = 0; i < n; i++) {
        if (sets[i].position != first) continue;
        for (const struct pubsub_channel *c = sets[i].next; c != NULL; c = c->next) {
            l->spent += CHANNEL_VISIT_STEPS + c->len;
            if (c->n_subscribers > 0 && pubsub_scope_includes(scope, sets[i].server, c) &&
                !any_table_has_subscribers(sets, i, scope, c))
                buf_put_blob(&l->postponed, channel_name(c));
        }
    }
    return true;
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

/* Returns false if the budget is used up before the end. */
static bool list_all_tables(const struct server *s, struct channel_listing *l, uint64_t budget)
{
    const uint64_t n_max = s->channel->peers.count + 1;
    struct server_table *sets = mem_alloc(s->mem, n_max * sizeof *sets);
    uint32_t n = 0;
    const struct pubsub_peer *o;
    bool is_done = false;

    sets[n++] = (struct server_table){s->identity.server, .table = &s->channel->local_channels};
    for (uint64_t at = 0; (o = hmap_next_value(&s->channel->peers, &at)) != NULL;)
        if (peer_send_conn_id(s, o->id).v != 0)
            sets[n++] = (struct server_table){o->id, .table = &o->subscriptions};
    while (!is_done && match_postponed(l, budget) && l->spent < budget)
        is_done = !visit_next_position(l, sets, n);
    mem_free(s->mem, sets, n_max * sizeof *sets);
    return is_done;
}

static bool listing_step(struct server *s, struct task *task)
{
    struct channel_listing *l = (struct channel_listing *)(void *)task;
    struct reply r = {&task->reply->bytes, task->resp};
    const bool is_done = list_all_tables(s, l, s->channel->match_queue.budget_steps);

    scripts_charge_glob_time(s->scripts, l->spent);
    l->spent = 0;
    if (!is_done) {
        task_schedule_wakeup(s, s->now);
        return false;
    }
    if (l->kind == CHANNEL_PATTERN) {
        reply_int(&r, (int64_t)l->n_found);
        return true;
    }
    const size_t len = l->found.len;
    reply_array(&r, l->n_found);
    if (len <= COPIED_BYTES_MAX)
        buf_put(r.out, l->found.at, len);
    else
        task->reply->external = (struct external_section){
            .block = block_from_buf(&l->found), .len = len, .insert_offset = r.out->len};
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
    l->position = channel_table_first_position(kind);
    l->has_scope = scope != NULL;
    if (scope != NULL) l->scope = *scope;
    task_start(s, &l->task);
}
