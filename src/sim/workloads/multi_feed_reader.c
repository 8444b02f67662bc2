/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the readers of multi_feed_reader.h. */
#include "sim/workloads/multi_feed_reader.h"

#include "meta/feed_name.h"
#include "sim/checkers/multi_feed_check.h"
#include "sim/checkers/reshard_check.h"
#include "sim/workloads/caller.h"
#include "sim/workloads/feed_reply.h"
#include "sim/workloads/workload.h"

enum {
    READERS_MAX = 12,
    /* Readers of each shard in a plan that is about the feed. Other plans have one. */
    DEDICATED_READERS = 3,
    PRNG_MULTI_FEED = PRNG_CLIENTS + 3000,
    DISCOVER_MS = 300,
    SHOWN_BYTES = 2000,
};

struct position {
    struct buf id; /* Empty for the id 0. */
    struct multi_feed_copy copy;
    bool is_current;
};

struct reader {
    struct multi_feed_readers *all;
    uint32_t number;
    struct prng prng;
    struct caller_permissions caller;
    struct group_id group;
    struct position at, saved;
    bool waits, has_ended;
    uint64_t next_ns; /* The reader does nothing before this time. */
    uint64_t restored_disks;
    struct buf last_error;
};

struct multi_feed_readers {
    struct world *world;
    struct reader readers[READERS_MAX];
    uint32_t n;
    bool is_catching_up;
};

/* ---- positions ---- */

static struct position position_new(struct mem *mem)
{
    return (struct position){.id = buf_new(mem), .copy = multi_feed_copy_new(mem)};
}

/* The `flush` of the next entry clears the copy. */
static void position_restart(struct position *p)
{
    p->id.len = 0;
    p->is_current = false;
}

static void position_set(struct position *to, const struct position *from)
{
    to->id.len = 0;
    buf_put(&to->id, from->id.at, from->id.len);
    multi_feed_copy_set(&to->copy, &from->copy);
    to->is_current = from->is_current;
}

/* ---- replies ---- */

static void take_entry(struct reader *r, const struct feed_reply_entry *e)
{
    struct world *w = r->all->world;

    world_log(w, "     multi feed reader %u receives%s %.*s", r->number,
              e->is_current ? " current" : "",
              e->changes.len < SHOWN_BYTES ? (int)e->changes.len : SHOWN_BYTES, e->changes.at);
    check(bytes_equal(e->snapshot, BYTES_OF("begin")) == (r->at.id.len == 0));
    multi_feed_copy_apply(&r->at.copy, e->changes);
    r->at.id.len = 0;
    buf_put(&r->at.id, e->id.at, e->id.len);
    r->at.is_current = e->is_current;
    if (e->is_current)
        multi_feed_check_current(w, &r->at.copy, e->id);
    else
        w->report.marks[MARK_multi_feed_partial]++;
}

static void switch_server(struct reader *r)
{
    r->caller.target = (uint32_t)prng_below(&r->prng, r->all->world->plan->machines);
    caller_give_up(&r->caller);
}

static void on_reply(void *ctx, struct bytes reply)
{
    struct reader *r = ctx;
    struct world *w = r->all->world;
    struct feed_reply_entry e;

    check(r->waits);
    r->waits = false;
    r->last_error.len = 0;
    if (reply_begins(reply, "-")) {
        world_log(w, "     multi feed reader %u receives %.*s", r->number, (int)reply.len - 2,
                  reply.at);
        buf_put(&r->last_error, reply.at, reply.len - 2);
        if (multi_feed_check_error(w, reply))
            position_restart(&r->at);
        else
            switch_server(r);
        return;
    }
    for (struct feed_reply entries = feed_reply_open(reply); feed_reply_next(&entries, &e);)
        take_entry(r, &e);
}

static void on_disconnect(void *ctx)
{
    ((struct reader *)ctx)->waits = false;
}

/* ---- requests ---- */

/* Sometimes saves the position, returns to the saved one, or starts again. */
static void move_cursor(struct reader *r)
{
    const uint64_t draw = prng_below(&r->prng, 1000);

    if (draw < 20)
        position_set(&r->saved, &r->at);
    else if (draw < 30)
        position_set(&r->at, &r->saved);
    else if (draw < 35)
        position_restart(&r->at);
}

static void send_request(struct reader *r, const struct meta *meta, const struct meta_keyspace *k)
{
    struct world *w = r->all->world;
    const struct feed_name name = feed_name_for_shard(meta, bytes_of_str(k->name.at), r->group);
    char name_text[FEED_NAME_MAX];
    const struct bytes stream = feed_name_format(&name, name_text);
    struct buf line = buf_new(&w->mem);

    if (!r->all->is_catching_up) move_cursor(r);
    const struct bytes id = r->at.id.len > 0 ? buf_bytes(&r->at.id) : BYTES_OF("0");
    buf_putf(&line, "XREAD ");
    if (prng_chance(&r->prng, 600))
        buf_putf(&line, "BLOCK %u ", (uint32_t)prng_range(&r->prng, 1, 500));
    buf_putf(&line, "STREAMS %.*s %.*s\r\n", (int)stream.len, stream.at, (int)id.len, id.at);
    buf_put_u8(&line, 0);
    world_log(w, "     multi feed reader %u asks s%u for %.*s", r->number, r->caller.target + 1,
              (int)id.len, id.at);
    caller_ask(&r->caller, (const char *)line.at);
    r->waits = true;
    buf_free(&line);
}

/* Sometimes abandons the connection, also during a request, or stops reading for seconds. */
static void misbehave(struct reader *r)
{
    if (prng_chance(&r->prng, r->at.is_current ? 30 : 60)) {
        switch_server(r);
    } else if (prng_chance(&r->prng, 3)) {
        r->caller.stalls = true;
        r->next_ns = r->all->world->time.now_ns + prng_below(&r->prng, 4 * NS_PER_SEC);
    }
}

/* A site whose disk was replaced by an older image may reuse the dots of writes that only a
 * reader has seen. The manual says that readers must then start again. */
static void restart_after_restore(struct reader *r)
{
    const uint64_t restored = r->all->world->report.marks[MARK_put_back_disks];

    if (r->restored_disks == restored) return;
    r->restored_disks = restored;
    caller_give_up(&r->caller);
    position_restart(&r->at);
    position_restart(&r->saved);
}

static void act(struct reader *r, const struct meta *meta)
{
    struct world *w = r->all->world;
    const struct meta_shard *shard = meta_shard(meta, r->group);
    const struct meta_keyspace *k = shard == NULL ? NULL : meta_keyspace(meta, shard->keyspace);

    if (r->all->is_catching_up &&
        (k == NULL || (r->at.is_current &&
                       multi_feed_check_final(w, r->group, &r->at.copy, buf_bytes(&r->at.id))))) {
        r->has_ended = true;
        caller_give_up(&r->caller);
        return;
    }
    if (r->caller.stalls) caller_resume(&r->caller);
    if (k == NULL || !caller_tick(&r->caller, r->waits)) return;
    if (!r->waits) send_request(r, meta, k);
    if (!r->all->is_catching_up) misbehave(r);
}

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct reader *r = ctx;
    struct world *w = r->all->world;
    const struct meta *meta = reshard_newest_meta(w);
    const uint64_t pause_ns = (r->at.is_current ? 100 : 5) * NS_PER_MS;

    (void)unused;
    (void)unused_too;
    if (r->has_ended) return;
    timeline_at(&w->time, w->time.now_ns + prng_range(&r->prng, NS_PER_MS, pause_ns), on_tick, r, 0,
                0);
    restart_after_restore(r);
    if (meta != NULL && w->time.now_ns >= r->next_ns) act(r, meta);
}

/* ---- assigning readers to shards ---- */

static void add_reader(struct multi_feed_readers *all, struct group_id group)
{
    struct world *w = all->world;
    struct reader *r = &all->readers[all->n];

    *r = (struct reader){.all = all,
                         .number = all->n,
                         .prng = prng_for(w->seed, PRNG_MULTI_FEED + all->n),
                         .group = group,
                         .at = position_new(&w->mem),
                         .saved = position_new(&w->mem),
                         .last_error = buf_new(&w->mem)};
    all->n++;
    caller_attach(&r->caller, w);
    r->caller.replied = on_reply;
    r->caller.gone = on_disconnect;
    r->caller.ctx = r;
    on_tick(r, 0, 0);
}

static void assign_readers(struct multi_feed_readers *all, struct group_id group)
{
    for (uint32_t i = 0; i < all->n; i++)
        if (all->readers[i].group.v == group.v) return;
    for (uint32_t n = all->world->plan->feed_reader ? DEDICATED_READERS : 1;
         n > 0 && all->n < READERS_MAX; n--)
        add_reader(all, group);
}

static void discover(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct multi_feed_readers *all = ctx;
    struct world *w = all->world;
    const struct meta *meta = reshard_newest_meta(w);

    (void)unused;
    (void)unused_too;
    if (all->is_catching_up) return;
    timeline_at(&w->time, w->time.now_ns + DISCOVER_MS * NS_PER_MS, discover, all, 0, 0);
    if (meta == NULL || meta->cluster.feature_level < 4) return;
    for (uint32_t i = 0; i < meta->n_keyspaces; i++) {
        const struct meta_keyspace *k = meta->keyspaces[i];
        if (k->state != KEYSPACE_ACTIVE || k->policy.mode != MODE_MULTI) continue;
        for (uint32_t n = 0; n < k->policy.shards; n++)
            assign_readers(all, meta_keyspace_shard_at(meta, k->id, n)->group);
    }
}

void multi_feed_readers_begin(struct world *w)
{
    if (!plan_has_feed_reader(w->plan, w->seed)) return;
    w->multi_feed_readers = mem_alloc_zeroed(&w->mem, sizeof *w->multi_feed_readers);
    w->multi_feed_readers->world = w;
    discover(w->multi_feed_readers, 0, 0);
}

/* ---- the end of a run ---- */

static const struct reader *first_lagging(const struct multi_feed_readers *all)
{
    for (uint32_t i = 0; i < all->n; i++)
        if (!all->readers[i].has_ended) return &all->readers[i];
    return NULL;
}

static bool all_have_ended(struct world *w)
{
    return first_lagging(w->multi_feed_readers) == NULL;
}

void multi_feed_readers_catch_up(struct world *w, uint64_t limit_ns)
{
    if (w->multi_feed_readers == NULL) return;
    w->multi_feed_readers->is_catching_up = true;
    if (!all_have_ended(w)) (void)world_run(w, w->time.now_ns + limit_ns, all_have_ended);
    const struct reader *r = first_lagging(w->multi_feed_readers);
    if (r != NULL)
        world_fail(w, "in the quiet period, multi feed reader %u does not catch up (FM3) %.*s",
                   r->number, (int)r->last_error.len,
                   r->last_error.len > 0 ? (const char *)r->last_error.at : "");
}
