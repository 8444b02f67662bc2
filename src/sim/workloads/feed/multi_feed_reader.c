/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the readers of multi_feed_reader.h. */
#include "sim/workloads/feed/multi_feed_reader.h"

#include "base/text.h"
#include "meta/feed/feed_name.h"
#include "sim/checkers/feed/multi_feed_check.h"
#include "sim/checkers/reshard_check.h"
#include "sim/workloads/feed/feed_reply.h"
#include "sim/workloads/sim_conn.h"
#include "sim/workloads/workload.h"

enum {
    READERS_MAX = 12,
    /* Number of readers per shard in a plan that tests the change feed. Other plans have one. */
    DEDICATED_READERS = 3,
    PRNG_MULTI_FEED = PRNG_CLIENTS + 3000,
    DISCOVER_MS = 300,
    SHOWN_BYTES = 2000,
    /* A reader needs round trips for each entry, and some plans have thousands of tiny entries. */
    CATCH_UP_ROUND_TRIPS = 4000,
};

struct reader_position {
    struct buf id; /* Empty for the id 0. */
    struct multi_feed_copy copy;
    bool is_current;
    int64_t closed_ms; /* The last closed time in the full form, or 0. */
};

struct multi_feed_reader {
    struct multi_feed_readers *all;
    uint32_t number;
    struct prng prng;
    struct sim_conn conn;
    struct group_id group;
    struct reader_position position, saved;
    bool is_waiting, has_ended;
    uint64_t next_ns; /* The reader does nothing before this time. */
    uint64_t n_restored_disks;
    struct buf last_error;
};

struct multi_feed_readers {
    struct world *world;
    struct multi_feed_reader readers[READERS_MAX];
    uint32_t n_readers;
    bool is_catching_up;
};

/* ---- positions ---- */

static struct reader_position position_new(struct mem *mem, bool is_full)
{
    return (struct reader_position){.id = buf_new(mem), .copy = multi_feed_copy_new(mem, is_full)};
}

/* Moves the position to the id 0. The next entry then has a `flush`, which clears the reader's copy
 * of the data. */
static void position_restart(struct reader_position *p)
{
    p->id.len = 0;
    p->is_current = false;
    p->closed_ms = 0;
}

static void position_assign(struct reader_position *to, const struct reader_position *from)
{
    to->id.len = 0;
    buf_put(&to->id, from->id.at, from->id.len);
    multi_feed_copy_assign(&to->copy, &from->copy);
    to->is_current = from->is_current;
    to->closed_ms = from->closed_ms;
}

/* ---- replies ---- */

/* Checks the times of an entry in the full form (FM4). */
static void check_times(struct multi_feed_reader *r, const struct feed_reply_entry *e)
{
    int64_t commit_ms = 0;

    check(e->commit.len == 0 || parse_i64(e->commit, &commit_ms));
    if (!bytes_equal(e->commit, e->closed) || e->is_current != (commit_ms > 0) ||
        (e->is_current && commit_ms < r->position.closed_ms))
        world_fail(r->all->world,
                   "multi feed reader %u has the closed time %lld, and receives the commit time "
                   "%lld (FM4)",
                   r->number, (long long)r->position.closed_ms, (long long)commit_ms);
    if (e->is_current) r->position.closed_ms = commit_ms;
}

static void apply_feed_entry(struct multi_feed_reader *r, const struct feed_reply_entry *e)
{
    struct world *w = r->all->world;

    world_log(w, "     multi feed reader %u receives%s %.*s", r->number,
              e->is_current ? " current" : "",
              e->changes.len < SHOWN_BYTES ? (int)e->changes.len : SHOWN_BYTES, e->changes.at);
    check(bytes_equal(e->snapshot, BYTES_OF("begin")) == (r->position.id.len == 0));
    if (r->position.copy.is_full) {
        check_times(r, e);
        multi_feed_copy_apply_effects(&r->position.copy, e->effects);
    } else {
        multi_feed_copy_apply(&r->position.copy, e->changes);
    }
    r->position.id.len = 0;
    buf_put(&r->position.id, e->id.at, e->id.len);
    r->position.is_current = e->is_current;
    if (e->is_current)
        multi_feed_check_current(w, &r->position.copy, e->id);
    else
        w->report.marks[MARK_multi_feed_partial]++;
}

static void switch_server(struct multi_feed_reader *r)
{
    r->conn.target = (uint32_t)prng_below(&r->prng, r->all->world->plan->machines);
    sim_conn_disconnect(&r->conn);
}

static void on_reply(void *ctx, struct bytes reply)
{
    struct multi_feed_reader *r = ctx;
    struct world *w = r->all->world;
    struct feed_reply_entry e;

    check(r->is_waiting);
    r->is_waiting = false;
    r->last_error.len = 0;
    if (bytes_start_with(reply, "-")) {
        world_log(w, "     multi feed reader %u receives %.*s", r->number, (int)reply.len - 2,
                  reply.at);
        buf_put(&r->last_error, reply.at, reply.len - 2);
        if (multi_feed_check_error(w, r->group, buf_bytes(&r->position.id), reply))
            position_restart(&r->position);
        else
            switch_server(r);
        return;
    }
    for (struct feed_reply entries = feed_reply_open(reply); feed_reply_next_entry(&entries, &e);)
        if (e.next.len == 0)
            apply_feed_entry(r, &e);
        else
            check(reshard_has_replaced_shard(w, r->group));
}

static void on_disconnect(void *ctx)
{
    ((struct multi_feed_reader *)ctx)->is_waiting = false;
}

/* ---- requests ---- */

/* Sometimes saves the position, returns to the saved one, or starts again. */
static void maybe_move_cursor(struct multi_feed_reader *r)
{
    const uint64_t draw = prng_below(&r->prng, 1000);

    if (draw < 20)
        position_assign(&r->saved, &r->position);
    else if (draw < 30)
        position_assign(&r->position, &r->saved);
    else if (draw < 35)
        position_restart(&r->position);
}

static void send_request(struct multi_feed_reader *r, const struct meta *meta,
                         const struct meta_keyspace *k)
{
    struct world *w = r->all->world;
    struct feed_name name = feed_name_for_shard(meta, bytes_of_str(k->name.at), r->group);
    char name_text[FEED_NAME_MAX];

    if (r->position.copy.is_full) name.form = FEED_FULL;
    const struct bytes stream = feed_name_format(&name, name_text);
    struct buf line = buf_new(&w->mem);

    if (!r->all->is_catching_up) maybe_move_cursor(r);
    const struct bytes id = r->position.id.len > 0 ? buf_bytes(&r->position.id) : BYTES_OF("0");
    buf_putf(&line, "XREAD ");
    if (prng_chance(&r->prng, 600))
        buf_putf(&line, "BLOCK %u ", (uint32_t)prng_range(&r->prng, 1, 500));
    buf_putf(&line, "STREAMS %.*s %.*s\r\n", (int)stream.len, stream.at, (int)id.len, id.at);
    buf_put_u8(&line, 0);
    world_log(w, "     multi feed reader %u asks s%u for %.*s", r->number, r->conn.target + 1,
              (int)id.len, id.at);
    sim_conn_send(&r->conn, (const char *)line.at);
    r->is_waiting = true;
    buf_free(&line);
}

/* Sometimes abandons the connection, also during a request, or stops reading for seconds. */
static void maybe_disconnect_or_stall(struct multi_feed_reader *r)
{
    if (prng_chance(&r->prng, r->position.is_current ? 30 : 60)) {
        switch_server(r);
    } else if (prng_chance(&r->prng, 3)) {
        r->conn.is_reading_paused = true;
        r->next_ns = r->all->world->time.now_ns + prng_below(&r->prng, 4 * NS_PER_SEC);
    }
}

/* Restarts the reader after a replica's disk was restored from an older image, as the manual
 * requires. That replica may reuse the ids (dots) of writes that only the reader has seen. */
static void restart_after_restore(struct multi_feed_reader *r)
{
    const uint64_t restored = r->all->world->report.marks[MARK_disk_rollbacks];

    if (r->n_restored_disks == restored) return;
    r->n_restored_disks = restored;
    sim_conn_disconnect(&r->conn);
    position_restart(&r->position);
    position_restart(&r->saved);
}

static void advance_reader(struct multi_feed_reader *r, const struct meta *meta)
{
    struct world *w = r->all->world;
    const struct meta_shard *shard = meta_shard(meta, r->group);
    const struct meta_keyspace *k = shard == NULL ? NULL : meta_keyspace(meta, shard->keyspace);

    if (reshard_has_replaced_shard(w, r->group) ||
        (r->all->is_catching_up &&
         (k == NULL ||
          (r->position.is_current &&
           multi_feed_check_final(w, r->group, &r->position.copy, buf_bytes(&r->position.id)))))) {
        r->has_ended = true;
        sim_conn_disconnect(&r->conn);
        return;
    }
    if (r->conn.is_reading_paused) sim_conn_resume_reading(&r->conn);
    if (k == NULL || !sim_conn_ensure_connected(&r->conn, r->is_waiting)) return;
    if (!r->is_waiting) send_request(r, meta, k);
    if (!r->all->is_catching_up) maybe_disconnect_or_stall(r);
}

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct multi_feed_reader *r = ctx;
    struct world *w = r->all->world;
    const struct meta *meta = reshard_newest_meta(w);
    const uint64_t pause_ns = (r->position.is_current ? 100 : 5) * NS_PER_MS;

    (void)unused;
    (void)unused_too;
    if (r->has_ended) return;
    timeline_schedule(&w->time, w->time.now_ns + prng_range(&r->prng, NS_PER_MS, pause_ns), on_tick,
                      r, 0, 0);
    restart_after_restore(r);
    if (meta != NULL && w->time.now_ns >= r->next_ns) advance_reader(r, meta);
}

/* ---- assigning readers to shards ---- */

static void add_reader(struct multi_feed_readers *all, struct group_id group)
{
    struct world *w = all->world;
    struct multi_feed_reader *r = &all->readers[all->n_readers];
    const bool is_full = all->n_readers % DEDICATED_READERS == DEDICATED_READERS - 1 &&
                         reshard_newest_meta(w)->cluster.feature_level >= META_FEATURE_FULL_FEED;

    *r = (struct multi_feed_reader){
        .all = all,
        .number = all->n_readers,
        .prng = prng_for_stream(w->seed, PRNG_MULTI_FEED + all->n_readers),
        .group = group,
        .position = position_new(&w->mem, is_full),
        .saved = position_new(&w->mem, is_full),
        .last_error = buf_new(&w->mem)};
    if (is_full) buf_putf(&r->position.id, "1-0");
    all->n_readers++;
    sim_conn_init(&r->conn, w, on_reply, on_disconnect, r);
    on_tick(r, 0, 0);
}

static void assign_readers(struct multi_feed_readers *all, struct group_id group)
{
    for (uint32_t i = 0; i < all->n_readers; i++)
        if (all->readers[i].group.v == group.v) return;
    for (uint32_t n = all->world->plan->feed_reader ? DEDICATED_READERS : 1;
         n > 0 && all->n_readers < READERS_MAX; n--)
        add_reader(all, group);
}

static void discover_shards(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct multi_feed_readers *all = ctx;
    struct world *w = all->world;
    const struct meta *meta = reshard_newest_meta(w);

    (void)unused;
    (void)unused_too;
    if (all->is_catching_up) return;
    timeline_schedule(&w->time, w->time.now_ns + DISCOVER_MS * NS_PER_MS, discover_shards, all, 0,
                      0);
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
    discover_shards(w->multi_feed_readers, 0, 0);
}

/* ---- the end of a run ---- */

static const struct multi_feed_reader *find_lagging_reader(const struct multi_feed_readers *all)
{
    for (uint32_t i = 0; i < all->n_readers; i++)
        if (!all->readers[i].has_ended) return &all->readers[i];
    return NULL;
}

static bool all_readers_ended(struct world *w)
{
    return find_lagging_reader(w->multi_feed_readers) == NULL;
}

void multi_feed_readers_catch_up(struct world *w, uint64_t limit_ns)
{
    if (w->multi_feed_readers == NULL) return;
    w->multi_feed_readers->is_catching_up = true;
    /* With a tiny budget, each round trip of a snapshot covers only a few records. */
    const uint64_t factor = w->plan->multi_work_max != 0 ? 4 : 1;
    limit_ns += factor * CATCH_UP_ROUND_TRIPS * distance_rtt_ns(w);
    if (!all_readers_ended(w))
        (void)world_run_until(w, w->time.now_ns + limit_ns, all_readers_ended);
    const struct multi_feed_reader *r = find_lagging_reader(w->multi_feed_readers);
    if (r != NULL)
        world_fail(w, "in the quiet period, multi feed reader %u does not catch up (FM3) %.*s",
                   r->number, (int)r->last_error.len,
                   r->last_error.len > 0 ? (const char *)r->last_error.at : "");
}
