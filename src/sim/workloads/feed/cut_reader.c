/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the simulated cluster feed of cut_reader.h. */
#include "sim/workloads/feed/cut_reader.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/minmax.h"
#include "base/mutation.h"
#include "base/text.h"
#include "resp/reply.h"
#include "sim/exemption.h"
#include "sim/workloads/feed/feed_reply.h"
#include "sim/workloads/feed/json_reader.h"

enum { TICK_MS = 5, PAUSE_MS = 40, STALL_MS = 600, STALL_PER_MILLE = 30, CATALOG = 0 };

static void on_reply(void *ctx, struct bytes reply);

static int64_t parse_time(struct bytes text)
{
    int64_t n = 0;

    check(text.len == 0 || parse_i64(text, &n));
    return n;
}

static void set_text(char out[CUT_READER_TEXT_MAX], struct bytes text, const char *suffix)
{
    check(text.len + strlen(suffix) < CUT_READER_TEXT_MAX);
    snprintf(out, CUT_READER_TEXT_MAX, "%.*s%s", (int)text.len, (const char *)text.at, suffix);
}

/* ---- the set of streams ---- */

static void on_disconnect(void *ctx)
{
    ((struct cut_stream *)ctx)->is_waiting = false;
}

static struct cut_stream *add_stream(struct cut_reader *r, uint32_t shard, struct bytes id)
{
    check(r->n_streams < CUT_READER_STREAMS_MAX);
    struct cut_stream *s = &r->streams[r->n_streams++];

    *s = (struct cut_stream){
        .reader = r, .shard = shard, .snapshot_ms = bytes_equal(id, BYTES_OF("0")) ? INT64_MAX : 0};
    set_text(s->id, id, "");
    sim_conn_init(&s->conn, r->world, on_reply, on_disconnect, s);
    cut_tracker_add_stream(&r->tracker, shard);
    return s;
}

/* Returns the stream that an element of `next` or `streams` names, and adds it if it is new. */
static struct cut_stream *get_listed_stream(struct cut_reader *r, struct bytes json,
                                            bool needs_snapshot)
{
    struct buf name = buf_new(&r->world->mem), id = buf_new(&r->world->mem);
    struct cut_stream *s = r->streams;
    struct bytes source;

    check(json_get_bytes(json, "stream", &name) && json_get_bytes(json, "id", &id));
    const uint32_t shard = feed_stream_group_id(buf_bytes(&name));
    while (s < r->streams + r->n_streams && s->shard != shard)
        s++;
    if (s == r->streams + r->n_streams) {
        s = add_stream(r, shard, needs_snapshot ? BYTES_OF("0") : buf_bytes(&id));
        set_text(s->name, buf_bytes(&name), "");
        const struct bytes after = json_get(json, "after");
        for (struct cursor in = json_children(after.len > 0 ? after : BYTES_OF("[]"));
             json_next(&in, NULL, &source);)
            s->n_sources++;
    }
    buf_free(&name);
    buf_free(&id);
    return s;
}

static void end_stream(struct cut_stream *s, struct bytes next)
{
    struct bytes json;

    for (struct cursor in = json_children(next); json_next(&in, NULL, &json);) {
        struct cut_stream *successor = get_listed_stream(s->reader, json, false);
        successor->n_sources--;
        successor->written_ms = max_i64(successor->written_ms, s->written_ms);
        successor->began_ms = max_i64(successor->began_ms, max_i64(s->began_ms, s->written_ms));
        successor->closed_ms = max_i64(successor->closed_ms, s->closed_ms);
        successor->dropped_ms = s->dropped_ms;
    }
    cut_tracker_remove_stream(&s->reader->tracker, s->shard);
    sim_conn_disconnect(&s->conn);
    s->has_ended = true;
}

static bool is_in_keyspace(const struct cut_stream *s, struct bytes keyspace)
{
    char tag[CUT_READER_TEXT_MAX];

    snprintf(tag, sizeof tag, "{%.*s}", (int)keyspace.len, (const char *)keyspace.at);
    return strstr(s->name, tag) != NULL;
}

/* ---- entries ---- */

static void expect_before(const struct cut_stream *s, int64_t earlier_ms, int64_t later_ms,
                          const char *problem)
{
    if (earlier_ms >= later_ms)
        world_fail(s->reader->world, "in %s at %s, %s, by %" PRId64 " ms", s->name, s->id, problem,
                   earlier_ms - later_ms + 1);
}

static void check_drop_time(const struct cut_stream *s)
{
    if (s->dropped_ms != 0)
        expect_before(s, s->written_ms, s->dropped_ms, "a write is not before the DROP (CT3)");
}

/* Returns whether a snapshot of `default` may lack the keys that were adopted at this time. */
static bool has_later_default_snapshot(const struct cut_reader *r, int64_t time_ms)
{
    for (const struct cut_stream *s = r->streams; s < r->streams + r->n_streams; s++)
        if (is_in_keyspace(s, BYTES_OF("default")) && s->snapshot_ms >= time_ms) return true;
    return false;
}

static void read_catalog_entry(struct cut_reader *r, const struct feed_reply_entry *entry)
{
    const size_t skip = strlen("keyspace/");
    const int64_t commit_ms = parse_time(entry->commit);
    const bool needs_snapshots = entry->adopted.len > 0 && has_later_default_snapshot(r, commit_ms);
    struct bytes json;
    struct effect e;

    for (struct cursor in = cursor_of(entry->effects); effect_decode(&in, &e) == EFFECT_OK;) {
        if (e.kind != EFFECT_DELETE || !bytes_start_with(e.key, "keyspace/")) continue;
        for (struct cut_stream *s = r->streams; s < r->streams + r->n_streams; s++) {
            if (s->dropped_ms == 0 &&
                is_in_keyspace(s, (struct bytes){e.key.at + skip, e.key.len - skip}))
                s->dropped_ms = commit_ms;
            check_drop_time(s);
        }
    }
    if (entry->streams.len == 0) return;
    for (struct cursor in = json_children(entry->streams); json_next(&in, NULL, &json);) {
        struct cut_stream *s = get_listed_stream(r, json, needs_snapshots);
        s->n_sources = 0;
        if (entry->snapshot.len == 0) s->began_ms = commit_ms;
    }
}

static void read_shard_entry(struct cut_stream *s, const struct feed_reply_entry *entry)
{
    const struct cut_sink *sink = &s->reader->sink;
    const int64_t commit_ms = s->snapshot_ms == INT64_MAX ? 0 : parse_time(entry->commit);
    struct effect e;

    for (struct cursor in = cursor_of(entry->effects); effect_decode(&in, &e) == EFFECT_OK;) {
        sink->on_effect(sink->ctx, s->shard, &e, commit_ms, entry->txn);
        s->has_pending_write |= s->snapshot_ms != INT64_MAX && e.kind == EFFECT_PUT &&
                                (e.flags & EFFECT_SYSTEM) == 0;
    }
    if (!s->has_pending_write || commit_ms == 0) return;
    s->has_pending_write = false;
    expect_before(s, s->began_ms, commit_ms, "a write is not after the shard's start (CT2)");
    s->written_ms = max_i64(s->written_ms, commit_ms);
    check_drop_time(s);
}

static void read_entry(struct cut_stream *s, const struct feed_reply_entry *e,
                       struct cut_progress *progress)
{
    const int64_t commit_ms = parse_time(e->commit);
    const bool ends_snapshot = s->snapshot_ms == INT64_MAX && commit_ms != 0;

    s->reader->has_stopped |= bytes_equal(e->snapshot, BYTES_OF("begin")) &&
                              s->snapshot_ms != INT64_MAX;
    set_text(s->id, e->id, "");
    if (commit_ms != 0 && e->effects.len > 0)
        expect_before(s, s->closed_ms - 1, commit_ms, "an entry is before a closed time (CT1)");
    if (s->shard == CATALOG)
        read_catalog_entry(s->reader, e);
    else
        read_shard_entry(s, e);
    if (ends_snapshot) s->snapshot_ms = commit_ms;
    if ((e->txn.len > 0 || ends_snapshot) &&
        (progress->earliest_part_ms == 0 || commit_ms < progress->earliest_part_ms))
        progress->earliest_part_ms = commit_ms;
    progress->closed_ms = s->closed_ms = max_i64(s->closed_ms, parse_time(e->closed));
    progress->promised_ms = parse_time(e->promised);
}

/* ---- requests and replies ---- */

static void report_cut(const struct cut_reader *r)
{
    int64_t time_ms = INT64_MAX, snapshot_ms = 0;

    for (const struct cut_stream *s = r->streams; s < r->streams + r->n_streams; s++) {
        snapshot_ms = max_i64(snapshot_ms, s->snapshot_ms);
        if (!s->has_ended && s->n_sources == 0)
            time_ms = min_i64(time_ms, cut_tracker_closed_time(&r->tracker, s->shard));
    }
    if (time_ms > snapshot_ms && !r->has_stopped) r->sink.on_cut(r->sink.ctx, time_ms);
}

/* Other faults can make a voter unreachable, and a DROP then deletes that voter's shards. */
static bool has_only_failovers(const struct world *w)
{
    for (uint32_t i = 0; i < w->schedule.n; i++)
        if (w->schedule.faults[i].kind != FAULT_FAILOVER) return false;
    return !w->plan->is_swarm;
}

static void on_error(struct cut_stream *s, struct bytes reply)
{
    const bool is_gap = bytes_start_with(reply, "-GONE") || bytes_start_with(reply, "-LOST");

    world_log(s->reader->world, "     cut reader: %s: %.*s", s->name, (int)reply.len - 2,
              (const char *)reply.at);
    if (s->dropped_ms != 0 && s->snapshot_ms != INT64_MAX &&
        bytes_start_with(reply, "-NOKEYSPACE") &&
        !EXEMPT(log_dropped_during_fault, !has_only_failovers(s->reader->world)))
        world_fail(s->reader->world, "the DROP has deleted the log of %s (CT8)", s->name);
    if (s->dropped_ms != 0 && (is_gap || bytes_start_with(reply, "-NOKEYSPACE"))) {
        if (s->snapshot_ms == INT64_MAX) s->snapshot_ms = s->dropped_ms;
        end_stream(s, BYTES_OF("[]"));
    } else {
        s->reader->has_stopped |= is_gap;
    }
}

static void on_reply(void *ctx, struct bytes reply)
{
    struct cut_stream *s = ctx;
    struct cut_reader *r = s->reader;
    struct cut_progress progress = {0};
    struct feed_reply_entry entry = {0};
    const uint32_t pause_ms = prng_chance(&r->prng, STALL_PER_MILLE) ? STALL_MS : PAUSE_MS;

    s->is_waiting = false;
    s->next_ns = r->world->time.now_ns + prng_below(&r->prng, pause_ms * NS_PER_MS);
    if (r->has_stopped) return;
    if (bytes_start_with(reply, "-")) {
        on_error(s, reply);
        return;
    }
    for (struct feed_reply in = feed_reply_open(reply); feed_reply_next_entry(&in, &entry);)
        read_entry(s, &entry, &progress);
    cut_tracker_on_reply(&r->tracker, s->shard, progress);
    if (entry.next.len > 0) end_stream(s, entry.next);
    report_cut(r);
}

static void send_read(struct cut_stream *s)
{
    struct prng *prng = &s->reader->prng;
    char text[3 * CUT_READER_TEXT_MAX];

    snprintf(text, sizeof text, "XREAD COUNT %u %sSTREAMS %s %s\r\n",
             (unsigned)prng_range(prng, 1, 60), prng_chance(prng, 300) ? "BLOCK 20 " : "", s->name,
             s->id);
    sim_conn_send(&s->conn, text);
    s->is_waiting = true;
}

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct cut_reader *r = ctx;
    struct world *w = r->world;

    (void)unused;
    (void)unused_too;
    if (r->has_stopped) return;
    for (struct cut_stream *s = r->streams; s < r->streams + r->n_streams; s++)
        if (!s->has_ended && s->n_sources == 0 &&
            sim_conn_ensure_connected(&s->conn, s->is_waiting) && !s->is_waiting &&
            w->time.now_ns >= s->next_ns)
            send_read(s);
    timeline_schedule(&w->time, w->time.now_ns + TICK_MS * NS_PER_MS, on_tick, r, 0, 0);
}

void cut_reader_begin(struct cut_reader *r, struct world *w, struct cut_sink sink,
                      struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    struct bytes name;
    int64_t n;

    r->world = w;
    r->sink = sink;
    r->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 5100);
    r->tracker = cut_tracker_new(&w->mem);
    r->tracker.bug_trusts_promises = IS_MUTANT(w->mutant, cut_trusts_promises);
    check(reply_read_header(&in, '*', &n) && reply_read_bulk(&in, &name));
    set_text(add_stream(r, CATALOG, BYTES_OF("0"))->name, name, ":full");
    on_tick(r, 0, 0);
}
