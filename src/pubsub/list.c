/* SPDX-License-Identifier: Apache-2.0 */
/* Lists or counts the distinct channels that have subscribers on any server.
 *
 * The command visits all channels immediately. When matching has used up its budget, the remaining
 * names are copied, and matched in later event loop iterations. */
#include "acl/check.h"
#include "pubsub/pubsub.h"
#include "script/cache.h"

struct listing {
    struct task task;
    enum subscription_kind kind;
    struct buf pattern;
    struct glob glob;
    uint64_t spent;   /* The steps (base/glob.h) since the last pause. */
    struct buf found; /* The elements of the reply. */
    uint64_t n_found;
    /* The names that are not matched yet, as blobs from offset `next` on. */
    struct buf postponed;
    size_t next;
    bool is_matching; /* `match` has begun for the name at `next`. */
    struct glob_search match;
};

/* Adds a channel that matches the pattern, if the client may see the channel. */
static void add_channel(struct listing *l, struct bytes name)
{
    const struct client_ctx *c = l->task.answer->client_ctx;

    if (c->restricted) {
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

static bool has_subscribers(const struct subscriptions *const *sets, uint32_t n,
                            const struct channel *c)
{
    for (uint32_t i = 0; i < n; i++) {
        const struct channel *same = subscriptions_find(sets[i], c->kind, channel_name(c));
        if (same != NULL && same->n > 0) return true;
    }
    return false;
}

/* Visits the channels of sets[i] that no earlier set has. */
static void visit_set(struct listing *l, const struct subscriptions *const *sets, uint32_t i,
                      uint64_t budget)
{
    struct channel *c = NULL;
    uint64_t at = 0;

    while (subscriptions_next(sets[i], &at, &c)) {
        if (c->n == 0 || c->kind != l->kind) continue;
        glob_search_begin(&l->match, &l->glob, channel_name(c));
        const enum glob_result result = glob_search_continue(&l->match, &l->spent, budget);
        if (result == GLOB_MISMATCH || has_subscribers(sets, i, c)) continue;
        if (result == GLOB_MATCH)
            add_channel(l, channel_name(c));
        else
            buf_put_blob(&l->postponed, channel_name(c));
    }
}

static void visit_all(const struct server *s, struct listing *l)
{
    const uint64_t n_max = s->channel->others.count + 1;
    const struct subscriptions **sets = mem_alloc(s->mem, n_max * sizeof *sets);
    uint64_t at = 0, key;
    uint32_t n = 0;
    void *value;

    sets[n++] = &s->channel->own;
    while (hmap_next(&s->channel->others, &at, &key, &value)) {
        const struct other *o = value;
        if (peer_way(s, o->id).v != 0) sets[n++] = &o->subscriptions;
    }
    for (uint32_t i = 0; i < n; i++)
        visit_set(l, sets, i, s->channel->queue.budget);
    mem_free(s->mem, sets, n_max * sizeof *sets);
}

/* Continues with the postponed names. Returns false if the budget is used up before the end. */
static bool match_postponed(struct listing *l, uint64_t budget)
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
    struct listing *l = (struct listing *)(void *)task;
    struct reply r = {&task->answer->bytes, task->resp};
    const bool is_done = match_postponed(l, s->channel->queue.budget);

    scripts_charge_glob_time(s->scripts, l->spent);
    l->spent = 0;
    if (!is_done) {
        task_pause(s, s->now);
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
    struct listing *l = (struct listing *)(void *)task;

    (void)s;
    glob_free(&l->glob);
    buf_free(&l->pattern);
    buf_free(&l->found);
    buf_free(&l->postponed);
}

void channel_list(struct server *s, struct client_ctx *c, enum command_id command,
                  struct bytes pattern)
{
    static const struct task_kind kind = {
        .size = sizeof(struct listing), .step = listing_step, .end = listing_end};
    struct listing *l = task_new(s, c, &kind);

    l->kind = command == COMMAND_PUBSUB_CHANNELS        ? CHANNEL_NAME
              : command == COMMAND_PUBSUB_SHARDCHANNELS ? CHANNEL_SHARD
                                                        : CHANNEL_PATTERN;
    l->pattern = l->found = l->postponed = buf_new(s->mem);
    buf_put(&l->pattern, pattern.at, pattern.len);
    l->glob = glob_compile(s->mem, buf_bytes(&l->pattern));
    visit_all(s, l);
    task_start(s, &l->task);
}
