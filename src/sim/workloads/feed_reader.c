/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the readers of feed_reader.h. */
#include "sim/workloads/feed_reader.h"

#include <stdio.h>

#include "base/hash.h"
#include "context/context.h"
#include "resp/reply.h"
#include "sim/checkers/checks.h"
#include "sim/checkers/feed_error_check.h"
#include "sim/checkers/reshard_check.h"
#include "sim/workloads/json_reader.h"
#include "sim/workloads/workload.h"

enum {
    READERS_MAX = 24,
    /* Readers of each keyspace in a plan that is about the feed. Other plans have one. */
    DEDICATED_READERS = 3,
    PRNG_FEED = PRNG_CLIENTS + 2000,
    NAME_BYTES = META_NAME_MAX + 48,
    SHOWN_BYTES = 300,
    DISCOVER_MS = 300,
};

struct stream {
    struct stream *older; /* The next element of the reader's list. */
    char name[NAME_BYTES];
    struct group_id group;
    struct feed_position at;
    struct feed_position saved; /* An earlier position, if its kind is FEED_IN_LOG. */
    struct buf next;            /* The field `next`. The stream has ended if this is set. */
    bool is_current;            /* Rule FD7 is satisfied. */
};

struct reader {
    struct feed_readers *all;
    uint32_t number;
    struct prng prng;
    struct caller_permissions caller;
    char keyspace[META_NAME_MAX + 1]; /* Empty if the reader is unused. */
    struct stream *streams;
    /* The stream of the latest XREAD. If `must_list` is set, its cursor was rejected. */
    struct stream *asked;
    struct feed_request request;
    bool must_list; /* The next request is KEYSPACE FEED. */
    bool waits;
    uint64_t next_ns; /* The reader does nothing before this time. */
};

struct feed_readers {
    struct world *world;
    struct reader readers[READERS_MAX];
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
    feed_map_copy(&to->map, &from->map, 0, SLOTS - 1);
}

static struct stream *stream_named(const struct reader *r, struct bytes name)
{
    struct stream *s = r->streams;

    while (s != NULL && !bytes_equal(name, bytes_of_str(s->name)))
        s = s->older;
    return s;
}

static struct stream *stream_add(struct reader *r, struct bytes name)
{
    struct mem *mem = &r->all->world->mem;
    struct stream *s = mem_alloc_zeroed(mem, sizeof *s);

    check(name.len < sizeof s->name);
    memcpy(s->name, name.at, name.len);
    s->group.v = feed_reply_group_of(name);
    s->at.map = s->saved.map = feed_map_new(mem);
    s->next = buf_new(mem);
    position_reset(&s->at, FEED_AT_ZERO, BYTES_OF("0"));
    s->older = r->streams;
    r->streams = s;
    return s;
}

static void drop_streams(struct reader *r)
{
    while (r->streams != NULL) {
        struct stream *s = r->streams;
        r->streams = s->older;
        feed_map_clear(&s->at.map);
        feed_map_clear(&s->saved.map);
        buf_free(&s->next);
        mem_free(&r->all->world->mem, s, sizeof *s);
    }
    r->asked = NULL;
}

/* Handles the reply to KEYSPACE FEED. If the stream whose cursor was rejected still exists,
 * only that stream starts again. */
static void take_stream_names(struct reader *r, struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    struct bytes name;
    int64_t n;

    check(reply_read_header(&in, '*', &n));
    r->must_list = false;
    for (struct cursor names = in; r->asked != NULL && reply_read_bulk(&names, &name);) {
        if (stream_named(r, name) != r->asked) continue;
        position_reset(&r->asked->at, FEED_AT_ZERO, BYTES_OF("0"));
        return;
    }
    drop_streams(r);
    while (reply_read_bulk(&in, &name))
        (void)stream_add(r, name);
}

/* Reads the next name in the list `after`. Returns that stream if it has ended, else NULL. */
static const struct stream *ended_source(const struct reader *r, struct bytes quoted)
{
    const struct stream *s = stream_named(r, (struct bytes){quoted.at + 1, quoted.len - 2});

    return s != NULL && s->next.len > 0 ? s : NULL;
}

/* Starts a stream that `next` lists, if all of its sources have ended. The stream's map
 * starts with the sources' keys in its hash slots. */
static void start_successor(struct reader *r, struct bytes successor, struct buf *text)
{
    const struct cursor after = json_children(json_get(successor, "after"));
    struct bytes source;

    for (struct cursor in = after; json_next(&in, NULL, &source);)
        if (ended_source(r, source) == NULL) return;
    check(json_get_bytes(successor, "stream", text));
    if (stream_named(r, buf_bytes(text)) != NULL) return;
    struct stream *s = stream_add(r, buf_bytes(text));
    check(json_get_bytes(successor, "id", text));
    position_reset(&s->at, FEED_AT_SUCCESSOR, buf_bytes(text));
    for (struct cursor in = after; json_next(&in, NULL, &source);)
        feed_map_copy(&s->at.map, &ended_source(r, source)->at.map,
                      (uint16_t)json_get_int(successor, "first_slot", 0),
                      (uint16_t)json_get_int(successor, "last_slot", 0));
    r->all->world->report.marks[MARK_feed_successors]++;
}

static void end_stream(struct reader *r, struct stream *s, struct bytes next)
{
    struct buf text = buf_new(s->next.mem);
    struct bytes successor;

    buf_put(&s->next, next.at, next.len);
    for (struct cursor in = json_children(next); json_next(&in, NULL, &successor);)
        start_successor(r, successor, &text);
    buf_free(&text);
}

/* ---- replies ---- */

/* Returns whether the stream's shard is still a shard of the reader's keyspace. The stream
 * of a replaced shard must be read up to its field `next`, even if no change is left. */
static bool is_in_keyspace(const struct reader *r, const struct stream *s)
{
    const struct meta *meta = reshard_newest_meta(r->all->world);

    if (meta == NULL) return false;
    const struct meta_keyspace *k = meta_keyspace_by_name(meta, bytes_of_str(r->keyspace));
    const struct meta_shard *shard = meta_shard(meta, s->group);
    return k != NULL && shard != NULL && shard->keyspace == k->id;
}

static void take_entries(struct reader *r, struct stream *s, struct bytes reply)
{
    struct feed_reply entries = feed_reply_open(reply);
    struct feed_reply_entry e;

    check(entries.left == 0 || bytes_equal(entries.stream, bytes_of_str(s->name)));
    while (feed_reply_next(&entries, &e)) {
        check(s->next.len == 0);
        /* A cursor at the last id of a source receives the entry with `next` again. */
        if (e.next.len == 0 || s->at.kind != FEED_IN_LOG ||
            !bytes_equal(e.id, bytes_of_str(s->at.id)))
            feed_check_entry(r->all->world, s->group, &s->at, &e);
        if (e.next.len > 0) end_stream(r, s, e.next);
    }
    s->is_current = r->all->is_catching_up && s->next.len == 0 && is_in_keyspace(r, s) &&
                    feed_check_is_current(r->all->world, s->group, &s->at, NULL);
}

static void log_reply(const struct reader *r, struct bytes reply)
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
    struct reader *r = ctx;
    struct world *w = r->all->world;

    log_reply(r, reply);
    check(r->waits);
    r->waits = false;
    if (reply_begins(reply, "-")) {
        r->must_list = r->must_list || feed_check_error(w, &r->request, reply);
        r->next_ns = w->time.now_ns + prng_below(&r->prng, 300 * NS_PER_MS);
    } else if (r->must_list) {
        take_stream_names(r, reply);
    } else {
        take_entries(r, r->asked, reply);
    }
}

static void on_disconnect(void *ctx)
{
    ((struct reader *)ctx)->waits = false;
}

/* ---- requests ---- */

/* Returns the next stream to read, or NULL if none needs a request. */
static struct stream *next_stream(const struct reader *r)
{
    struct stream *after = r->asked == NULL ? NULL : r->asked->older;

    for (struct stream *s = after; s != NULL; s = s->older)
        if (s->next.len == 0 && !s->is_current) return s;
    for (struct stream *s = r->streams; s != after; s = s->older)
        if (s->next.len == 0 && !s->is_current) return s;
    return NULL;
}

/* Sometimes saves the stream's position, returns to the saved one, or starts again. */
static void move_cursor(struct reader *r, struct stream *s)
{
    struct world *w = r->all->world;
    const uint64_t draw = prng_below(&r->prng, 1000);

    if (s->at.kind != FEED_IN_LOG) return;
    if (draw < 30) {
        position_copy(&s->saved, &s->at);
    } else if (draw < 45 && s->saved.kind == FEED_IN_LOG) {
        position_copy(&s->at, &s->saved);
        w->report.marks[MARK_feed_rewinds]++;
    } else if (draw >= 992) {
        position_reset(&s->at, FEED_AT_ZERO, BYTES_OF("0"));
    } else if (draw >= 989 && (w->plan->traits & PLAN_RECOVERS) == 0) {
        /* The map will come from the checker, which lacks the state of a recovered shard. */
        position_reset(&s->at, FEED_AT_NOW, BYTES_OF("$"));
    }
}

static void send_request(struct reader *r)
{
    static const uint32_t counts[] = {1, 5, 100, 1000, 1000, 1000};
    struct world *w = r->all->world;
    char line[NAME_BYTES + 128], block[24] = "";

    if (r->must_list) {
        snprintf(line, sizeof line, "KEYSPACE FEED %s\r\n", r->keyspace);
    } else {
        struct stream *s = next_stream(r);
        if (s == NULL) return;
        r->asked = s;
        if (!r->all->is_catching_up) move_cursor(r, s);
        r->request = feed_request_begin(&w->machines[r->caller.target], bytes_of_str(s->name),
                                        &s->at);
        if (prng_chance(&r->prng, 600))
            snprintf(block, sizeof block, " BLOCK %u", (uint32_t)prng_range(&r->prng, 1, 500));
        snprintf(line, sizeof line, "XREAD COUNT %u%s STREAMS %s %s\r\n",
                 counts[prng_below(&r->prng, sizeof counts / sizeof *counts)], block, s->name,
                 s->at.id);
    }
    world_log(w, "     feed reader %u sends to s%u: %.*s", r->number, r->caller.target + 1,
              (int)strlen(line) - 2, line);
    caller_ask(&r->caller, line);
    r->waits = true;
}

/* Sometimes abandons the connection, also during a request, or stops reading for seconds. */
static void misbehave(struct reader *r)
{
    const struct world *w = r->all->world;

    if (prng_chance(&r->prng, r->waits ? 5 : 30)) {
        r->caller.target = (uint32_t)prng_below(&r->prng, w->plan->machines);
        caller_give_up(&r->caller);
    } else if (prng_chance(&r->prng, 4)) {
        r->caller.stalls = true;
        r->next_ns = w->time.now_ns + prng_below(&r->prng, 5 * NS_PER_SEC);
    }
}

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct reader *r = ctx;
    struct world *w = r->all->world;

    (void)unused;
    (void)unused_too;
    if (r->all->has_stopped) return;
    timeline_at(&w->time, w->time.now_ns + prng_range(&r->prng, NS_PER_MS, 100 * NS_PER_MS),
                on_tick, r, 0, 0);
    if (r->keyspace[0] == 0 || w->time.now_ns < r->next_ns) return;
    if (r->caller.stalls) caller_resume(&r->caller);
    if (!caller_tick(&r->caller, r->waits)) return;
    if (!r->waits) send_request(r);
    if (!r->all->is_catching_up) misbehave(r);
}

/* ---- assigning readers to keyspaces ---- */

static bool has_feed(const struct meta *meta, const struct meta_keyspace *k)
{
    return k != NULL && k->state == KEYSPACE_ACTIVE &&
           meta->cluster.feature_level >= META_FEATURE_FEED &&
           (k->policy.mode == MODE_RAFT || k->policy.mode == MODE_PRIMARY);
}

static void reader_start(struct feed_readers *all, struct reader *r, const char *keyspace)
{
    snprintf(r->keyspace, sizeof r->keyspace, "%.*s", META_NAME_MAX, keyspace);
    r->must_list = true;
    if (r->all != NULL) return;
    r->all = all;
    r->number = (uint32_t)(r - all->readers);
    r->prng = prng_for(all->world->seed, PRNG_FEED + r->number);
    caller_attach(&r->caller, all->world);
    r->caller.replied = on_reply;
    r->caller.gone = on_disconnect;
    r->caller.ctx = r;
    on_tick(r, 0, 0);
}

static void reader_stop(struct reader *r)
{
    caller_give_up(&r->caller);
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
static void discover(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct feed_readers *all = ctx;
    struct world *w = all->world;
    const struct meta *meta = reshard_newest_meta(w);

    (void)unused;
    (void)unused_too;
    if (all->has_stopped) return;
    timeline_at(&w->time, w->time.now_ns + DISCOVER_MS * NS_PER_MS, discover, all, 0, 0);
    if (meta == NULL) return;
    for (struct reader *r = all->readers; r < all->readers + READERS_MAX; r++)
        if (r->keyspace[0] != 0 && r->must_list &&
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
    discover(w->feed_readers, 0, 0);
}

/* ---- the end of a run ---- */

/* Returns whether the reader has caught up with every shard of its keyspace. */
static bool is_current(const struct reader *r, const struct meta *meta)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(meta, bytes_of_str(r->keyspace));
    uint32_t n = 0;

    if (k == NULL || r->must_list) return false;
    for (const struct stream *s = r->streams; s != NULL; s = s->older)
        n += s->is_current && is_in_keyspace(r, s);
    return n == k->policy.shards;
}

static const struct reader *first_lagging(struct world *w)
{
    const struct meta *meta = reshard_newest_meta(w);

    for (uint32_t i = 0; i < READERS_MAX; i++) {
        const struct reader *r = &w->feed_readers->readers[i];
        if (r->keyspace[0] != 0 && (meta == NULL || !is_current(r, meta))) return r;
    }
    return NULL;
}

static bool all_are_current(struct world *w)
{
    return w->time.happened % 16 == 0 && first_lagging(w) == NULL;
}

static _Noreturn void fail_lagging(struct world *w, const struct reader *r)
{
    struct buf why = buf_new(&w->mem);

    for (const struct stream *s = r->streams; s != NULL; s = s->older) {
        if (s->is_current || s->next.len > 0) continue;
        buf_putf(&why, "\n%s at %s: ", s->name, s->at.id);
        (void)feed_check_is_current(w, s->group, &s->at, &why);
    }
    buf_putf(&why, "\n");
    checks_describe(w, &why);
    world_fail(w, "in the quiet period, feed reader %u of '%s' does not catch up (FD7)%.*s",
               r->number, r->keyspace, (int)why.len, why.at);
}

/* A server aborts a snapshot that is read too slowly. With the simulator's tiny chunks, a
 * distant reader of a large keyspace is always too slow. */
static void enlarge_chunks(struct world *w)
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
    if (!world_run(w, w->time.now_ns + limit_ns / 2, all_are_current)) {
        enlarge_chunks(w);
        if (!world_run(w, w->time.now_ns + limit_ns / 2, all_are_current) &&
            first_lagging(w) != NULL)
            fail_lagging(w, first_lagging(w));
    }
    all->has_stopped = true;
    for (uint32_t i = 0; i < READERS_MAX; i++)
        if (all->readers[i].keyspace[0] != 0) reader_stop(&all->readers[i]);
}
