/* SPDX-License-Identifier: Apache-2.0 */
/* Turns the events of the feed reader into records. See recorder.h. */
#include "cli/archive/recorder.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"
#include "base/text.h"
#include "cli/feed/names.h"

enum {
    /* Each step of a round may have to wait for the end of a blocked XREAD. */
    BLOCK_MS = 150,
    ROUND_MS = 400,
    SYNC_MS = 1000,
    STEP_MS = 20, /* Events are handled for at most this long before the round continues. */
    REPORT_MS = 10000,
    ID_BYTES = 48,
};

bool recorder_append(struct recorder *r, const struct archive_record *record)
{
    if (r->state == RECORDER_RUNS && !generation_append(&r->generation, record))
        r->state = RECORDER_FAILED;
    return r->state == RECORDER_RUNS;
}

void recorder_report(struct recorder *r, const char *error)
{
    if (clock_ms() < r->report_due_ms) return;
    r->report_due_ms = clock_ms() + REPORT_MS;
    fprintf(stderr, "sennit: the backup is waiting: %s\n", error);
}

static void fail_reply(struct recorder *r, const char *command)
{
    problem("unexpected reply to %s; the server may run an incompatible version", command);
    r->state = RECORDER_FAILED;
}

/* Parses an id of MODE raft or primary. Both numbers may need all 64 bits. */
static bool parse_id(struct bytes id, struct archive_position *out)
{
    uint64_t *number = &out->term;

    *out = (struct archive_position){0};
    if (!feed_id_is_valid(id)) return false;
    for (size_t i = 0; i < id.len; i++) {
        if (id.at[i] == '-')
            number = &out->index;
        else
            *number = *number * 10 + (uint64_t)(id.at[i] - '0');
    }
    return true;
}

/* Returns the number in a field, or 0 if the field is absent. */
static int64_t number_of(const struct value *map, const char *name)
{
    int64_t n;

    return parse_i64(value_text(value_of(map, name)), &n) && n > 0 ? n : 0;
}

/* ---- streams ---- */

static void track_stream(struct recorder *r, const struct catalog_stream *s)
{
    const bool has_snapshot = (s->position.flags & ARCHIVE_SNAPSHOT) == 0;

    horizon_add_stream(&r->horizon, s->shard, has_snapshot, has_snapshot ? s->position.index : 0);
    if (s->position.flags & ARCHIVE_FINISHED) horizon_finish_stream(&r->horizon, s->shard);
}

void recorder_start_stream(struct recorder *r, const struct catalog_stream *s)
{
    const struct catalog *c = &r->generation.catalog;
    struct buf after = buf_new(c->mem);
    char id[ID_BYTES] = "0";
    uint32_t shard;

    track_stream(r, s);
    if (s->position.flags & ARCHIVE_FINISHED) return;
    for (struct cursor in = cursor_of(buf_bytes(&s->sources)); get_u32(&in, &shard);) {
        const struct catalog_stream *source = catalog_stream(c, shard);
        if (source == NULL || (source->position.flags & ARCHIVE_FINISHED) != 0) continue;
        if (after.len > 0) buf_put_u8(&after, ' ');
        buf_put(&after, source->name.at, source->name.len);
    }
    if ((s->position.flags & ARCHIVE_SNAPSHOT) == 0)
        snprintf(id, sizeof id, "%" PRIu64 "-%" PRIu64, s->position.term, s->position.index);
    if (feed_reader_add(&r->reader, buf_bytes(&s->name), bytes_of_str(id), buf_bytes(&after)) ==
        NULL)
        fail_reply(r, "KEYSPACE FEED");
    buf_free(&after);
}

/* Records the successors in the field `next`, which the reader has already added. */
static void add_successors(struct recorder *r, struct bytes next)
{
    const struct catalog *c = &r->generation.catalog;
    struct buf sources = buf_new(c->mem);
    struct feed_successor successor;
    struct feed_name name, source;
    struct bytes text;

    while (feed_successors_next(&next, &successor)) {
        struct archive_record record = {.kind = ARCHIVE_STREAM, .name = successor.stream};
        if (!feed_name_parse(successor.stream, &name) ||
            !parse_id(successor.id, &record.position)) {
            fail_reply(r, "XREAD");
            break;
        }
        if (catalog_stream(c, name.shard) != NULL) continue;
        sources.len = 0;
        while (feed_sources_next(&successor.after, &text) && feed_name_parse(text, &source))
            buf_put_u32(&sources, source.shard);
        record.sources = buf_bytes(&sources);
        if (recorder_append(r, &record)) track_stream(r, catalog_stream(c, name.shard));
    }
    buf_free(&sources);
}

static void take_entry(struct recorder *r, uint32_t shard, const struct feed_entry *e)
{
    const struct bytes txn = value_text(value_of(e->fields, "txn"));
    struct archive_record record = {
        .kind = ARCHIVE_ENTRY,
        .entry = {.shard = shard,
                  .time_ms = number_of(e->fields, "time"),
                  .txn = txn.len > 0 ? hash64(txn) | 1 : 0,
                  .prepared_index = (uint64_t)number_of(e->fields, "prepared-index"),
                  .prepared_ms = number_of(e->fields, "prepared")},
        .effects = e->data};
    struct archive_position *p = &record.position;

    if (!parse_id(e->id, p)) fail_reply(r, "XREAD");
    if (p->term == 0) p->flags |= ARCHIVE_SNAPSHOT;
    if (bytes_equal(e->snapshot, BYTES_OF("end"))) {
        /* The effects belong to the snapshot, but the position is in the log. */
        const struct archive_position in_log = *p;
        *p = (struct archive_position){.flags = ARCHIVE_SNAPSHOT};
        (void)recorder_append(r, &record);
        record = (struct archive_record){ARCHIVE_ENTRY, .position = in_log, .entry.shard = shard};
    }
    if (e->next.len > 0) {
        add_successors(r, e->next);
        p->flags |= ARCHIVE_FINISHED;
    }
    if (!recorder_append(r, &record) || p->term == 0) return;
    horizon_on_entry(&r->horizon, shard, p->index, record.entry.time_ms);
    if (e->next.len > 0) horizon_finish_stream(&r->horizon, shard);
}

/* The first reply of a stream also gives the hash slots that the stream's flushes delete. */
static void take_info(struct recorder *r, uint32_t shard, const struct value *map)
{
    const struct catalog_stream *s = catalog_stream(&r->generation.catalog, shard);
    struct archive_record record = catalog_stream_record(s);
    struct archive_position last;

    if (map->kind != VALUE_ARRAY || value_of(map, "prepared-index") == NULL ||
        !parse_id(value_text(value_of(map, "last-generated-id")), &last)) {
        fail_reply(r, "XINFO STREAM");
        return;
    }
    record.slot_first = (uint64_t)number_of(map, "first-slot");
    record.slot_last = (uint64_t)number_of(map, "last-slot");
    if (record.slot_first != s->slot_first || record.slot_last != s->slot_last)
        (void)recorder_append(r, &record);
    const struct horizon_info info = {
        .watermark_ms = number_of(map, "time"),
        .last_index = last.index,
        .prepared_index = (uint64_t)number_of(map, "prepared-index"),
        .is_empty = bytes_equal(value_text(value_of(map, "first-id")),
                                value_text(value_of(map, "last-generated-id")))};
    horizon_on_stream_info(&r->horizon, shard, &info);
}

static void take_failure(struct recorder *r, const struct feed_event *e)
{
    const struct catalog_stream *s = catalog_stream(&r->generation.catalog, e->stream->shard);

    if (is_code(e->reply, "NOKEYSPACE")) {
        recorder_drop_keyspace(r, s->keyspace);
        return;
    }
    const bool is_gap = is_code(e->reply, "GONE") || is_code(e->reply, "LOST") ||
                        is_code(e->reply, "FUTURE");
    problem("cannot %s the changes of shard %u of keyspace %s: %s", is_gap ? "continue" : "read",
            s->shard, s->keyspace->name, e->error);
    r->state = is_gap ? RECORDER_GAP : RECORDER_FAILED;
}

/* Requests XINFO STREAM if the round needs it. A stream's context is not NULL from such a
 * reply to the next reply to XREAD, so that repeated requests cannot starve the reading. */
static void ask_for_info(const struct recorder *r, struct feed_stream *s)
{
    s->wants_info |= s->context == NULL && horizon_needs_stream_info(&r->horizon, s->shard);
}

static void take_event(struct recorder *r, const struct feed_event *e)
{
    switch (e->kind) {
    case FEED_STARTING: e->stream->wants_info = true; break;
    case FEED_IDLE:
    case FEED_ENTRIES:
        for (uint32_t i = 0; i < e->n_entries && r->state == RECORDER_RUNS; i++)
            take_entry(r, e->stream->shard, &e->entries[i]);
        if (e->n_entries == 0) horizon_on_empty_read(&r->horizon, e->stream->shard);
        e->stream->context = NULL;
        ask_for_info(r, e->stream);
        break;
    case FEED_INFO:
        e->stream->context = r;
        take_info(r, e->stream->shard, e->reply);
        break;
    case FEED_RETRYING:
        if (e->stream->failures > r->reader.link.n_servers) recorder_report(r, e->error);
        break;
    case FEED_FAILED: take_failure(r, e); break;
    case FEED_WOKEN: break;
    }
}

/* ---- horizons ---- */

static void put_horizon(struct recorder *r)
{
    const struct catalog *c = &r->generation.catalog;
    struct buf limits = buf_new(c->mem);
    const struct horizon_stream *s;

    for (uint64_t at = 0; (s = catalog_next(&r->horizon.streams, &at)) != NULL;) {
        if (s->limit == catalog_stream(c, s->shard)->limit) continue;
        buf_put_u32(&limits, s->shard);
        buf_put_u64(&limits, s->limit);
    }
    (void)recorder_append(r,
                          &(struct archive_record){.kind = ARCHIVE_HORIZON,
                                                   .span = {r->horizon.from_ms, r->horizon.to_ms},
                                                   .limits = buf_bytes(&limits)});
    buf_free(&limits);
    r->sync_due_ms = 0;
}

static void continue_round(struct recorder *r)
{
    struct horizon *h = &r->horizon;

    /* The keyspaces are listed after the round, so that none with earlier writes is missing.
     * A new keyspace ends the span. */
    if (horizon_advance(h) && recorder_find_keyspaces(r) && h->from_ms != 0) put_horizon(r);
    if (h->step == HORIZON_DONE && clock_ms() >= r->round_due_ms) {
        r->round_due_ms = clock_ms() + ROUND_MS;
        if (h->from_ms == 0) (void)recorder_find_keyspaces(r);
        horizon_begin_round(h);
    }
    for (uint32_t i = 0; i < r->reader.n_streams && r->state == RECORDER_RUNS; i++)
        ask_for_info(r, r->reader.streams[i]);
}

void recorder_step(struct recorder *r, int timeout_ms)
{
    struct generation *g = &r->generation;
    const uint64_t until_ms = clock_ms() + STEP_MS, n_records = g->catalog.n_records;

    while (r->state == RECORDER_RUNS) {
        const struct feed_event e = feed_reader_wait(&r->reader, NULL, 0, timeout_ms);
        take_event(r, &e);
        timeout_ms = 0;
        if (e.kind == FEED_WOKEN || clock_ms() >= until_ms) break;
    }
    if (r->state == RECORDER_RUNS) continue_round(r);
    if (r->state != RECORDER_RUNS) return;

    const bool is_full = g->catalog.n_records > n_records &&
                         g->at.size >= r->options->segment_bytes;
    if (!is_full && clock_ms() < r->sync_due_ms) return;
    r->sync_due_ms = clock_ms() + SYNC_MS;
    if (!(is_full ? generation_next_segment(g, g->catalog.cluster) : generation_sync(g)))
        r->state = RECORDER_FAILED;
}

/* ---- opening ---- */

static void resume(struct recorder *r, uint64_t cluster)
{
    const struct catalog *c = &r->generation.catalog;
    const struct catalog_stream *s;

    if (!generation_load(&r->generation, true)) {
        r->state = RECORDER_GAP;
        return;
    }
    if (c->cluster != cluster) {
        problem("%s is a backup of cluster %016" PRIx64 ", but the server belongs to cluster "
                "%016" PRIx64 "; choose a new directory",
                r->options->dir, c->cluster, cluster);
        return;
    }
    if (!generation_resume(&r->generation)) return;
    r->state = RECORDER_RUNS;
    r->horizon.to_ms = catalog_last_span(c).to_ms;
    if (c->is_span_open) r->horizon.from_ms = catalog_last_span(c).from_ms;
    for (uint64_t at = 0; (s = catalog_next(&c->streams, &at)) != NULL;)
        recorder_start_stream(r, s);
}

void recorder_open(struct recorder *r, struct mem *mem, const struct follow_options *options,
                   const char *path, uint64_t cluster, bool resumes)
{
    static const struct feed_options feed = {
        .is_raw = true, .block_ms = BLOCK_MS, .count = FEED_COUNT};

    *r = (struct recorder){
        .options = options, .horizon = horizon_new(mem), .state = RECORDER_FAILED};
    if (!generation_open(&r->generation, mem, path)) return;
    if (!feed_reader_open(&r->reader, options->target, &feed))
        problem("%s", r->reader.link.error);
    else if (resumes)
        resume(r, cluster);
    else if (generation_next_segment(&r->generation, cluster))
        r->state = RECORDER_RUNS;
}

void recorder_close(struct recorder *r)
{
    feed_reader_close(&r->reader);
    generation_close(&r->generation);
    horizon_free(&r->horizon);
}
