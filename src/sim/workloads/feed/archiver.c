/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the simulated continuous backup of archiver.h. */
#include "sim/workloads/feed/archiver.h"

#include <stdio.h>

#include "base/hash.h"
#include "base/mutation.h"
#include "base/text.h"
#include "resp/reply.h"
#include "sim/workloads/feed/feed_reply.h"
#include "sim/workloads/feed/json_reader.h"
#include "sim/workloads/workload.h"

enum { TICK_MS = 5, PAUSE_MS = 20, STALL_MS = 600, STALL_PER_MILLE = 15 };

static void on_reply(void *ctx, struct bytes reply);

static void append_record(struct archiver *a, struct archiver_record record)
{
    buf_put(&a->records, &record, sizeof record);
}

static int64_t parse_int_or_zero(struct bytes text)
{
    int64_t n = 0;

    check(text.len == 0 || parse_i64(text, &n));
    return n;
}

static void set_text(char out[ARCHIVER_TEXT_MAX], struct bytes text, const char *suffix)
{
    snprintf(out, ARCHIVER_TEXT_MAX, "%.*s%s", (int)text.len, (const char *)text.at, suffix);
}

static void on_disconnect(void *ctx)
{
    ((struct archiver_stream *)ctx)->is_waiting = false;
}

/* Returns NULL and stops the archiver if it has too many streams. */
static struct archiver_stream *add_stream(struct archiver *a, struct bytes name, bool has_snapshot)
{
    a->has_stopped |= a->n_streams == ARCHIVER_STREAMS_MAX;
    if (a->has_stopped) return NULL;
    struct archiver_stream *s = &a->streams[a->n_streams++];

    *s = (struct archiver_stream){.archiver = a, .shard = feed_stream_group_id(name), .id = "0"};
    set_text(s->name, name, has_snapshot ? "" : ":raw");
    sim_conn_init(&s->conn, a->world, on_reply, on_disconnect, s);
    horizon_add_stream(&a->horizon, s->shard, has_snapshot, 0);
    return s;
}

static void add_successor(struct archiver *a, uint32_t source, struct bytes json)
{
    struct buf text = buf_new(&a->world->mem);
    struct archiver_stream *s = NULL;
    struct bytes name;

    check(json_get_bytes(json, "stream", &text));
    const uint32_t shard = feed_stream_group_id(buf_bytes(&text));
    for (uint32_t i = 0; i < a->n_streams; i++)
        if (a->streams[i].shard == shard) s = &a->streams[i];
    if (s == NULL && (s = add_stream(a, buf_bytes(&text), true)) != NULL) {
        check(json_get_bytes(json, "id", &text));
        set_text(s->id, buf_bytes(&text), "");
        for (struct cursor in = json_children(json_get(json, "after"));
             json_next(&in, NULL, &name);)
            s->n_sources++;
    }
    if (s != NULL) s->n_sources--;
    append_record(a,
                  (struct archiver_record){ARCHIVED_SUCCESSOR, {.shard = source}, .number = shard});
    buf_free(&text);
}

static void archive_entry(struct archiver_stream *s, const struct feed_reply_entry *e)
{
    struct archiver *a = s->archiver;
    struct archiver_record r = {
        .entry = {.shard = s->shard,
                  .time_ms = parse_int_or_zero(e->time),
                  .txn = e->txn.len > 0 ? hash64(e->txn) | 1 : 0,
                  .prepared_index = (uint64_t)parse_int_or_zero(e->prepared_index),
                  .prepared_ms = parse_int_or_zero(e->prepared)},
        .effects_offset = a->effects.len,
        .effects_len = e->effects.len};
    struct bytes successor;
    uint64_t term;

    feed_reply_split_id(e->id, &term, &r.entry.index);
    set_text(s->id, e->id, "");
    r.kind = term == 0 || e->snapshot.len > 0 ? ARCHIVED_SNAPSHOT : ARCHIVED_ENTRY;
    buf_put(&a->effects, e->effects.at, e->effects.len);
    if (e->effects.len > 0 || e->txn.len > 0) append_record(a, r);
    if (term != 0) horizon_on_entry(&a->horizon, s->shard, r.entry.index, r.entry.time_ms);
    if (e->next.len == 0) return;
    for (struct cursor in = json_children(e->next); json_next(&in, NULL, &successor);)
        add_successor(a, s->shard, successor);
    horizon_finish_stream(&a->horizon, s->shard);
    s->is_finished = true;
}

static void handle_xinfo_reply(struct archiver_stream *s, struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    struct horizon_info info = {0};
    struct bytes name, value;
    uint64_t term, first_index = 0;
    int64_t n;

    check(reply_read_header(&in, '*', &n));
    while (reply_read_bulk(&in, &name) && reply_read_any(&in, &value)) {
        struct cursor text = cursor_of(value);
        if (bytes_equal(name, BYTES_OF("time"))) info.watermark_ms = workload_parse_counter(value);
        if (bytes_equal(name, BYTES_OF("prepared-index")))
            info.prepared_index = (uint64_t)workload_parse_counter(value);
        if (bytes_equal(name, BYTES_OF("last-generated-id")) && reply_read_bulk(&text, &value))
            feed_reply_split_id(value, &term, &info.last_index);
        if (bytes_equal(name, BYTES_OF("first-id")) && reply_read_bulk(&text, &value))
            feed_reply_split_id(value, &term, &first_index);
    }
    info.is_empty = first_index == info.last_index;
    horizon_on_stream_info(&s->archiver->horizon, s->shard, &info);
}

static void on_reply(void *ctx, struct bytes reply)
{
    struct archiver_stream *s = ctx;
    struct archiver *a = s->archiver;
    struct feed_reply_entry entry;
    const uint32_t pause_ms = prng_chance(&a->prng, STALL_PER_MILLE) ? STALL_MS : PAUSE_MS;

    s->is_waiting = false;
    s->next_ns = a->world->time.now_ns + prng_below(&a->prng, pause_ms * NS_PER_MS);
    a->has_stopped |= bytes_start_with(reply, "-GONE") || bytes_start_with(reply, "-LOST");
    if (a->has_stopped || bytes_start_with(reply, "-")) return;
    if (s->sent_xinfo) {
        handle_xinfo_reply(s, reply);
        return;
    }
    if (feed_reply_open(reply).entries_left == 0) horizon_on_empty_read(&a->horizon, s->shard);
    for (struct feed_reply r = feed_reply_open(reply); feed_reply_next_entry(&r, &entry);)
        archive_entry(s, &entry);
}

static void send_feed_request(struct archiver_stream *s)
{
    struct archiver *a = s->archiver;
    char text[3 * ARCHIVER_TEXT_MAX];

    s->sent_xinfo = !s->sent_xinfo && horizon_needs_stream_info(&a->horizon, s->shard);
    if (s->sent_xinfo)
        snprintf(text, sizeof text, "XINFO STREAM %s\r\n", s->name);
    else
        snprintf(text, sizeof text, "XREAD COUNT %u STREAMS %s %s\r\n",
                 (unsigned)prng_range(&a->prng, 1, 40), s->name, s->id);
    sim_conn_send(&s->conn, text);
    s->is_waiting = true;
}

static void archive_horizon(struct archiver *a)
{
    for (uint32_t i = 0; i < a->n_streams; i++) {
        const struct horizon_stream *s = hmap_find(&a->horizon.streams, a->streams[i].shard);
        append_record(
            a, (struct archiver_record){ARCHIVED_LIMIT, {.shard = s->shard}, .number = s->limit});
    }
    append_record(
        a, (struct archiver_record){.kind = ARCHIVED_HORIZON, .entry.time_ms = a->horizon.to_ms});
}

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct archiver *a = ctx;
    struct world *w = a->world;

    (void)unused;
    (void)unused_too;
    if (a->has_stopped) return;
    if (horizon_advance(&a->horizon)) archive_horizon(a);
    horizon_begin_round(&a->horizon);
    for (uint32_t i = 0; i < a->n_streams; i++) {
        struct archiver_stream *s = &a->streams[i];
        if (!s->is_finished && s->n_sources == 0 &&
            sim_conn_ensure_connected(&s->conn, s->is_waiting) && !s->is_waiting &&
            w->time.now_ns >= s->next_ns)
            send_feed_request(s);
    }
    timeline_schedule(&w->time, w->time.now_ns + TICK_MS * NS_PER_MS, on_tick, a, 0, 0);
}

void archiver_begin(struct archiver *a, struct world *w, struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    struct bytes name;
    int64_t n;

    a->world = w;
    a->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 5000);
    a->horizon = horizon_new(&w->mem);
    a->horizon.bug_skips_prepared = IS_MUTANT(w->mutant, horizon_skips_prepared);
    a->records = buf_new(&w->mem);
    a->effects = buf_new(&w->mem);
    check(reply_read_header(&in, '*', &n));
    while (reply_read_bulk(&in, &name))
        (void)add_stream(a, name, false);
    on_tick(a, 0, 0);
}
