/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the readers of feed_reader.h. */
#include "sim/workloads/feed/feed_reader.h"
#include "sim/workloads/admin/reshard_operator.h"

#include <stdio.h>

#include "base/hash.h"
#include "context/context.h"
#include "resp/reply.h"
#include "sim/checkers/feed/feed_error_check.h"
#include "sim/checkers/raft/checks.h"
#include "sim/checkers/reshard_check.h"
#include "sim/workloads/feed/json_reader.h"
#include "sim/workloads/workload.h"

enum {
    READERS_MAX = 24,
    /* Number of readers per keyspace in a plan that tests the change feed. Other plans have one. */
    DEDICATED_READERS = 3,
    PRNG_FEED = PRNG_CLIENTS + 2000,
    NAME_BYTES = META_NAME_MAX + 128,
    SHOWN_BYTES = 300,
    DISCOVER_MS = 300,
};

struct followed_stream {
    struct followed_stream *next_in_list;
    char name[NAME_BYTES];
    struct group_id group;
    struct feed_position position;
    struct feed_position saved; /* An earlier position, if its kind is FEED_IN_LOG. */
    /* The field `next` of the last entry. The stream has ended if this is set. */
    struct buf successors;
    bool is_caught_up; /* The reader has reached the end of the log (rule FD7). */
};

struct sim_feed_reader {
    struct feed_readers *all;
    uint32_t number;
    struct prng prng;
    struct sim_conn conn;
    char keyspace[META_NAME_MAX + 1]; /* Empty if the reader is unused. */
    struct followed_stream *streams;
    /* The stream of the latest XREAD. If `must_list_streams` is set, its cursor was rejected. */
    struct followed_stream *requested;
    struct feed_request_state request;
    bool must_list_streams; /* The next request is KEYSPACE FEED. */
    bool is_waiting;
    uint64_t next_ns; /* The reader does nothing before this time. */
};

struct feed_readers {
    struct world *world;
    struct sim_feed_reader readers[READERS_MAX];
    bool is_catching_up, has_stopped;
};

/* ---- streams ---- */

static void position_reset(struct feed_position *p, enum feed_position_kind kind, struct bytes id)
{
    feed_map_clear(&p->map);
    p->kind = kind;
    p->entry = NULL;
    snprintf(p->id, sizeof p->id, "%.*s", (int)id.len, id.at);
}

static void position_copy(struct feed_position *to, const struct feed_position *from)
{
    position_reset(to, from->kind, bytes_of_str(from->id));
    to->entry = from->entry;
    feed_map_copy_slots(&to->map, &from->map, 0, SLOTS - 1);
}

static struct followed_stream *find_stream_by_name(const struct sim_feed_reader *r,
                                                   struct bytes name)
{
    struct followed_stream *s = r->streams;

    while (s != NULL && !bytes_equal(name, bytes_of_str(s->name)))
        s = s->next_in_list;
    return s;
}

static struct followed_stream *add_stream(struct sim_feed_reader *r, struct bytes name)
{
    struct mem *mem = &r->all->world->mem;
    struct followed_stream *s = mem_alloc_zeroed(mem, sizeof *s);

    check(name.len < sizeof s->name);
    memcpy(s->name, name.at, name.len);
    s->group.v = feed_stream_group_id(name);
    s->position.map = s->saved.map = feed_map_new(mem);
    s->successors = buf_new(mem);
    position_reset(&s->position, FEED_AT_ZERO, BYTES_OF("0"));
    s->next_in_list = r->streams;
    r->streams = s;
    return s;
}

static void drop_streams(struct sim_feed_reader *r)
{
    while (r->streams != NULL) {
        struct followed_stream *s = r->streams;
        r->streams = s->next_in_list;
        feed_map_clear(&s->position.map);
        feed_map_clear(&s->saved.map);
        buf_free(&s->successors);
        mem_free(&r->all->world->mem, s, sizeof *s);
    }
    r->requested = NULL;
}

/* Returns whether the checker may lack the log of a listed stream, because of a change of mode. */
static bool may_lack_log(const struct sim_feed_reader *r, struct bytes name)
{
    const struct meta *meta = reshard_newest_meta(r->all->world);
    const struct plan_reshard *plan = &r->all->world->plan->reshard;

    if (!plan->changes_mode && plan->default_mode == NULL &&
        !reshard_is_side_mode_keyspace(r->keyspace))
        return false;
    if (meta == NULL) return true;
    const struct meta_shard *shard = meta_shard(meta,
                                                (struct group_id){feed_stream_group_id(name)});
    return shard == NULL || meta_shard_is_leaderless(meta, shard);
}

/* Handles the reply to KEYSPACE FEED. If the stream whose cursor was rejected still exists,
 * only that stream starts again. */
static void handle_stream_list(struct sim_feed_reader *r, struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    struct bytes name;
    int64_t n;

    check(reply_read_header(&in, '*', &n));
    r->must_list_streams = false;
    for (struct cursor names = in; r->requested != NULL && reply_read_bulk(&names, &name);) {
        if (find_stream_by_name(r, name) != r->requested) continue;
        position_reset(&r->requested->position, FEED_AT_ZERO, BYTES_OF("0"));
        return;
    }
    drop_streams(r);
    while (reply_read_bulk(&in, &name)) {
        r->must_list_streams |= may_lack_log(r, name);
        (void)add_stream(r, name);
    }
}

/* Looks up a stream by its quoted name from the JSON list "after". Returns the stream if it has
 * ended, and otherwise NULL. */
static const struct followed_stream *find_ended_source(const struct sim_feed_reader *r,
                                                       struct bytes quoted)
{
    const struct followed_stream *s = find_stream_by_name(
        r, (struct bytes){quoted.at + 1, quoted.len - 2});

    return s != NULL && s->successors.len > 0 ? s : NULL;
}

/* Starts reading a new shard's stream after a resharding, once the streams of all its source shards
 * have ended. `successor` is an element of the field `next`. The reader's map starts with the
 * sources' keys in the new shard's hash slots. */
static void start_successor(struct sim_feed_reader *r, struct bytes successor, struct buf *text)
{
    const struct cursor after = json_children(json_get(successor, "after"));
    struct bytes source;

    for (struct cursor in = after; json_next(&in, NULL, &source);)
        if (find_ended_source(r, source) == NULL) return;
    check(json_get_bytes(successor, "stream", text));
    if (find_stream_by_name(r, buf_bytes(text)) != NULL) return;
    struct followed_stream *s = add_stream(r, buf_bytes(text));
    check(json_get_bytes(successor, "id", text));
    position_reset(&s->position, FEED_AT_SUCCESSOR, buf_bytes(text));
    for (struct cursor in = after; json_next(&in, NULL, &source);)
        feed_map_copy_slots(&s->position.map, &find_ended_source(r, source)->position.map,
                            (uint16_t)json_get_int(successor, "first_slot", 0),
                            (uint16_t)json_get_int(successor, "last_slot", 0));
    r->all->world->report.marks[MARK_feed_successors]++;
}

static void end_stream(struct sim_feed_reader *r, struct followed_stream *s, struct bytes next)
{
    struct buf text = buf_new(s->successors.mem);
    struct bytes successor;

    buf_put(&s->successors, next.at, next.len);
    for (struct cursor in = json_children(next); json_next(&in, NULL, &successor);) {
        /* After a change of mode, the new streams start with snapshots. */
        if (json_get(successor, "mode").len > 0)
            r->must_list_streams = true;
        else
            start_successor(r, successor, &text);
    }
    if (r->must_list_streams) r->requested = NULL;
    buf_free(&text);
}

/* ---- replies ---- */

/* Returns whether the stream's shard is still a shard of the reader's keyspace. The stream of a
 * replaced shard must be read up to the entry with the field `next`, even if no change is left. */
static bool is_in_keyspace(const struct sim_feed_reader *r, const struct followed_stream *s)
{
    const struct meta *meta = reshard_newest_meta(r->all->world);

    if (meta == NULL) return false;
    const struct meta_keyspace *k = meta_keyspace_by_name(meta, bytes_of_str(r->keyspace));
    const struct meta_shard *shard = meta_shard(meta, s->group);
    return k != NULL && shard != NULL && shard->keyspace == k->id;
}

static void handle_xread_reply(struct sim_feed_reader *r, struct followed_stream *s,
                               struct bytes reply)
{
    struct feed_reply entries = feed_reply_open(reply);
    struct feed_reply_entry e;

    check(entries.entries_left == 0 || bytes_equal(entries.stream, bytes_of_str(s->name)));
    while (feed_reply_next_entry(&entries, &e)) {
        check(s->successors.len == 0);
        /* Do not check the same entry twice. After a resharding, the server repeats the old
         * stream's last entry, which has the field `next`, to a reader whose cursor is already at
         * that entry. A change of mode ends an unfinished snapshot with the same kind of entry. */
        if (e.next.len == 0 ||
            !(bytes_start_with(e.id, "0-") ||
              (s->position.kind == FEED_IN_LOG && bytes_equal(e.id, bytes_of_str(s->position.id)))))
            feed_check_entry(r->all->world, s->group, &s->position, &e);
        if (e.next.len > 0) end_stream(r, s, e.next);
    }
    s->is_caught_up = r->all->is_catching_up && s->successors.len == 0 && is_in_keyspace(r, s) &&
                      feed_check_is_caught_up(r->all->world, s->group, &s->position, NULL);
}

static void log_reply(const struct sim_feed_reader *r, struct bytes reply)
{
    char text[SHOWN_BYTES + 1];
    size_t len = 0;

    if (!r->all->world->verbose) return;
    for (; len < reply.len && len < SHOWN_BYTES; len++)
        text[len] = reply.at[len] < ' ' ? ' ' : (char)reply.at[len];
    text[len] = 0;
    world_log(r->all->world, "     feed reader %u receives %s", r->number, text);
}

static void on_reply(void *ctx, struct bytes reply)
{
    struct sim_feed_reader *r = ctx;
    struct world *w = r->all->world;

    log_reply(r, reply);
    check(r->is_waiting);
    r->is_waiting = false;
    if (bytes_start_with(reply, "-")) {
        r->must_list_streams = r->must_list_streams || feed_check_error(w, &r->request, reply);
        r->next_ns = w->time.now_ns + prng_below(&r->prng, 300 * NS_PER_MS);
    } else if (r->must_list_streams) {
        handle_stream_list(r, reply);
    } else {
        handle_xread_reply(r, r->requested, reply);
    }
}

static void on_disconnect(void *ctx)
{
    ((struct sim_feed_reader *)ctx)->is_waiting = false;
}

/* ---- requests ---- */

/* Returns the next stream to read, or NULL if none needs a request. */
static struct followed_stream *next_stream(const struct sim_feed_reader *r)
{
    struct followed_stream *after = r->requested == NULL ? NULL : r->requested->next_in_list;

    for (struct followed_stream *s = after; s != NULL; s = s->next_in_list)
        if (s->successors.len == 0 && !s->is_caught_up) return s;
    for (struct followed_stream *s = r->streams; s != after; s = s->next_in_list)
        if (s->successors.len == 0 && !s->is_caught_up) return s;
    return NULL;
}

/* Sometimes saves the stream's position, returns to the saved one, or starts again. */
static void maybe_move_cursor(struct sim_feed_reader *r, struct followed_stream *s)
{
    struct world *w = r->all->world;
    const uint64_t draw = prng_below(&r->prng, 1000);

    if (s->position.kind != FEED_IN_LOG) return;
    if (draw < 30) {
        position_copy(&s->saved, &s->position);
    } else if (draw < 45 && s->saved.kind == FEED_IN_LOG) {
        position_copy(&s->position, &s->saved);
        w->report.marks[MARK_feed_rewinds]++;
    } else if (draw >= 992) {
        position_reset(&s->position, FEED_AT_ZERO, BYTES_OF("0"));
    } else if (draw >= 989 && (w->plan->traits & PLAN_DISASTER) == 0) {
        /* A reader that starts at $ gets its initial data from the checker. The checker lacks that
         * data after `sennit recover`, so such plans never start at $. */
        position_reset(&s->position, FEED_AT_NOW, BYTES_OF("$"));
    }
}

static void send_request(struct sim_feed_reader *r)
{
    static const uint32_t counts[] = {1, 5, 100, 1000, 1000, 1000};
    struct world *w = r->all->world;
    char line[NAME_BYTES + 128], block[24] = "";

    if (r->must_list_streams) {
        int len = snprintf(line, sizeof line, "KEYSPACE FEED %s", r->keyspace);
        for (const char *const *p = w->plan->feed_prefixes; p != NULL && *p != NULL; p++)
            len += snprintf(line + len, sizeof line - (size_t)len, " PREFIX %s", *p);
        snprintf(line + len, sizeof line - (size_t)len, "\r\n");
    } else {
        struct followed_stream *s = next_stream(r);
        if (s == NULL) return;
        r->requested = s;
        if (!r->all->is_catching_up) maybe_move_cursor(r, s);
        r->request = feed_request_capture_state(&w->machines[r->conn.target], bytes_of_str(s->name),
                                                &s->position);
        if (prng_chance(&r->prng, 600))
            snprintf(block, sizeof block, " BLOCK %u", (uint32_t)prng_range(&r->prng, 1, 500));
        snprintf(line, sizeof line, "XREAD COUNT %u%s STREAMS %s %s\r\n",
                 counts[prng_below(&r->prng, sizeof counts / sizeof *counts)], block, s->name,
                 s->position.id);
    }
    world_log(w, "     feed reader %u sends to s%u: %.*s", r->number, r->conn.target + 1,
              (int)strlen(line) - 2, line);
    sim_conn_send(&r->conn, line);
    r->is_waiting = true;
}

/* Sometimes abandons the connection, also during a request, or stops reading for seconds. */
static void maybe_disconnect_or_stall(struct sim_feed_reader *r)
{
    const struct world *w = r->all->world;

    if (prng_chance(&r->prng, r->is_waiting ? 5 : 30)) {
        r->conn.target = (uint32_t)prng_below(&r->prng, w->plan->machines);
        sim_conn_disconnect(&r->conn);
    } else if (prng_chance(&r->prng, 4)) {
        r->conn.is_reading_paused = true;
        r->next_ns = w->time.now_ns + prng_below(&r->prng, 5 * NS_PER_SEC);
    }
}

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct sim_feed_reader *r = ctx;
    struct world *w = r->all->world;

    (void)unused;
    (void)unused_too;
    if (r->all->has_stopped) return;
    timeline_schedule(&w->time, w->time.now_ns + prng_range(&r->prng, NS_PER_MS, 100 * NS_PER_MS),
                      on_tick, r, 0, 0);
    if (r->keyspace[0] == 0 || w->time.now_ns < r->next_ns) return;
    if (r->conn.is_reading_paused) sim_conn_resume_reading(&r->conn);
    if (!sim_conn_ensure_connected(&r->conn, r->is_waiting)) return;
    if (!r->is_waiting) send_request(r);
    if (!r->all->is_catching_up) maybe_disconnect_or_stall(r);
}

/* ---- assigning readers to keyspaces ---- */

static bool has_feed(const struct meta *meta, const struct meta_keyspace *k)
{
    return k != NULL && k->state == KEYSPACE_ACTIVE &&
           meta->cluster.feature_level >= META_FEATURE_FEED &&
           (k->policy.mode == MODE_RAFT || k->policy.mode == MODE_PRIMARY);
}

static void reader_start(struct feed_readers *all, struct sim_feed_reader *r, const char *keyspace)
{
    snprintf(r->keyspace, sizeof r->keyspace, "%.*s", META_NAME_MAX, keyspace);
    r->must_list_streams = true;
    if (r->all != NULL) return;
    r->all = all;
    r->number = (uint32_t)(r - all->readers);
    r->prng = prng_for_stream(all->world->seed, PRNG_FEED + r->number);
    sim_conn_init(&r->conn, all->world, on_reply, on_disconnect, r);
    on_tick(r, 0, 0);
}

static void reader_stop(struct sim_feed_reader *r)
{
    sim_conn_disconnect(&r->conn);
    drop_streams(r);
    r->keyspace[0] = 0;
}

static void assign_readers(struct feed_readers *all, const struct meta_keyspace *k)
{
    uint32_t missing = all->world->plan->feed_reader && k->id > 1 ? DEDICATED_READERS : 1;

    for (uint32_t i = 0; i < READERS_MAX; i++)
        missing -= missing > 0 && strcmp(all->readers[i].keyspace, k->name.at) == 0;
    for (uint32_t i = 0; i < READERS_MAX && missing > 0; i++) {
        if (all->readers[i].keyspace[0] != 0) continue;
        reader_start(all, &all->readers[i], k->name.at);
        missing--;
    }
}

/* Starts readers for new keyspaces. Stops a reader once the servers have reported that its
 * keyspace is dropped. */
static void discover_keyspaces(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct feed_readers *all = ctx;
    struct world *w = all->world;
    const struct meta *meta = reshard_newest_meta(w);

    (void)unused;
    (void)unused_too;
    if (all->has_stopped) return;
    timeline_schedule(&w->time, w->time.now_ns + DISCOVER_MS * NS_PER_MS, discover_keyspaces, all,
                      0, 0);
    if (meta == NULL) return;
    for (struct sim_feed_reader *r = all->readers; r < all->readers + READERS_MAX; r++)
        if (r->keyspace[0] != 0 && r->must_list_streams &&
            !has_feed(meta, meta_keyspace_by_name(meta, bytes_of_str(r->keyspace))))
            reader_stop(r);
    for (uint32_t i = 0; i < meta->n_keyspaces; i++)
        if (has_feed(meta, meta->keyspaces[i])) assign_readers(all, meta->keyspaces[i]);
}

void feed_readers_begin(struct world *w)
{
    if (!plan_has_feed_reader(w->plan, w->seed)) return;
    w->feed_readers = mem_alloc_zeroed(&w->mem, sizeof *w->feed_readers);
    w->feed_readers->world = w;
    discover_keyspaces(w->feed_readers, 0, 0);
}

/* ---- the end of a run ---- */

/* Returns whether the reader has caught up with every shard of its keyspace. */
static bool is_reader_caught_up(const struct sim_feed_reader *r, const struct meta *meta)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(meta, bytes_of_str(r->keyspace));
    uint32_t n = 0;

    if (k == NULL || r->must_list_streams) return false;
    for (const struct followed_stream *s = r->streams; s != NULL; s = s->next_in_list)
        n += s->is_caught_up && is_in_keyspace(r, s);
    return n == k->policy.shards;
}

static const struct sim_feed_reader *find_lagging_reader(struct world *w)
{
    const struct meta *meta = reshard_newest_meta(w);

    for (uint32_t i = 0; i < READERS_MAX; i++) {
        const struct sim_feed_reader *r = &w->feed_readers->readers[i];
        if (r->keyspace[0] != 0 && (meta == NULL || !is_reader_caught_up(r, meta))) return r;
    }
    return NULL;
}

static bool all_readers_caught_up(struct world *w)
{
    return w->time.n_events % 16 == 0 && find_lagging_reader(w) == NULL;
}

[[noreturn]] static void fail_on_lagging_reader(struct world *w, const struct sim_feed_reader *r)
{
    struct buf why = buf_new(&w->mem);

    for (const struct followed_stream *s = r->streams; s != NULL; s = s->next_in_list) {
        if (s->is_caught_up || s->successors.len > 0) continue;
        buf_putf(&why, "\n%s at %s: ", s->name, s->position.id);
        (void)feed_check_is_caught_up(w, s->group, &s->position, &why);
    }
    buf_putf(&why, "\n");
    checks_describe_cluster(w, &why);
    world_fail(w, "in the quiet period, feed reader %u of '%s' does not catch up (FD7)%.*s",
               r->number, r->keyspace, (int)why.len, why.at);
}

/* A server aborts a snapshot that is read too slowly. With the simulator's tiny chunks, a
 * distant reader of a large keyspace is always too slow. */
static void enlarge_snapshot_chunks(struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        struct process *process = w->machines[i].process;
        if (process != NULL) process->server->config.limits.feed_chunk_bytes *= 32;
    }
}

void feed_readers_catch_up(struct world *w, uint64_t limit_ns)
{
    struct feed_readers *all = w->feed_readers;

    if (all == NULL) return;
    all->is_catching_up = true;
    if (!world_run_until(w, w->time.now_ns + limit_ns / 2, all_readers_caught_up)) {
        enlarge_snapshot_chunks(w);
        if (!world_run_until(w, w->time.now_ns + limit_ns / 2, all_readers_caught_up) &&
            find_lagging_reader(w) != NULL)
            fail_on_lagging_reader(w, find_lagging_reader(w));
    }
    all->has_stopped = true;
    for (uint32_t i = 0; i < READERS_MAX; i++)
        if (all->readers[i].keyspace[0] != 0) reader_stop(&all->readers[i]);
}
