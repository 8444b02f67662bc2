/* SPDX-License-Identifier: Apache-2.0 */
/* Turns the events of the feed reader into records. See recorder.h. */
#include "backup/archive/format1/recorder.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"
#include "libclient/report.h"
#include "mirror/feed/parse.h"

enum {
    /* The XREAD timeout. Each step of a horizon round (data/archive/horizon.h) may have to wait
     * until a blocked XREAD returns. */
    BLOCK_MS = 150,
    ROUND_INTERVAL_MS = 400,
    SYNC_INTERVAL_MS = 1000,
    EVENT_BUDGET_MS = 20, /* Events are handled for at most this long before the round continues. */
    REPORT_INTERVAL_MS = 10000,
    ID_BYTES = 48,
};

bool recorder_append_record(struct feed_recorder *r, const struct archive_record *record)
{
    if (r->state == RECORDER_RUNNING && !generation_append_record(&r->generation, record))
        r->state = RECORDER_FAILED;
    return r->state == RECORDER_RUNNING;
}

void recorder_report_problem(struct feed_recorder *r, const char *error)
{
    if (clock_ms() < r->report_due_ms) return;
    r->report_due_ms = clock_ms() + REPORT_INTERVAL_MS;
    print_note("the backup is waiting: %s", error);
}

static void fail_on_unexpected_reply(struct feed_recorder *r, const char *command)
{
    print_problem("unexpected reply to %s; the server may run an incompatible version", command);
    r->state = RECORDER_FAILED;
}

/* Parses an id of MODE raft or primary. Both numbers may need all 64 bits. */
static bool parse_feed_entry_id(struct bytes id, struct archive_position *out)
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

/* ---- streams ---- */

static void add_stream_to_horizon(struct feed_recorder *r, const struct catalog_stream *s)
{
    const bool has_snapshot = (s->position.flags & ARCHIVE_SNAPSHOT) == 0;

    horizon_add_stream(&r->horizon, s->shard, has_snapshot, has_snapshot ? s->position.index : 0);
    if (s->position.flags & ARCHIVE_FINISHED) horizon_finish_stream(&r->horizon, s->shard);
}

void recorder_start_stream(struct feed_recorder *r, const struct catalog_stream *s)
{
    const struct archive_catalog *c = &r->generation.catalog;
    struct buf after = buf_new(c->mem);
    char id[ID_BYTES] = "0";
    uint32_t shard;

    add_stream_to_horizon(r, s);
    if (s->position.flags & ARCHIVE_FINISHED) return;
    for (struct cursor in = cursor_of(buf_bytes(&s->sources)); get_u32(&in, &shard);) {
        const struct catalog_stream *source = catalog_find_stream(c, shard);
        if (source == NULL || (source->position.flags & ARCHIVE_FINISHED) != 0) continue;
        if (after.len > 0) buf_put_u8(&after, ' ');
        buf_put(&after, source->name.at, source->name.len);
    }
    if ((s->position.flags & ARCHIVE_SNAPSHOT) == 0)
        snprintf(id, sizeof id, "%" PRIu64 "-%" PRIu64, s->position.term, s->position.index);
    if (feed_reader_add_stream(&r->reader, buf_bytes(&s->name), bytes_of_str(id),
                               buf_bytes(&after)) == NULL)
        fail_on_unexpected_reply(r, "KEYSPACE FEED");
    buf_free(&after);
}

/* Records the streams that replace this stream after a resharding. The entry's field `next` lists
 * them, and the feed reader has already added them. */
static void record_successor_streams(struct feed_recorder *r, struct bytes next)
{
    const struct archive_catalog *c = &r->generation.catalog;
    struct buf sources = buf_new(c->mem);
    struct feed_successor successor;
    struct stream_name_parts name, source;
    struct bytes text;

    while (feed_parse_next_successor(&next, &successor)) {
        struct archive_record record = {.kind = ARCHIVE_STREAM, .name = successor.stream};
        if (!parse_feed_stream_name(successor.stream, &name) ||
            !parse_feed_entry_id(successor.id, &record.position)) {
            fail_on_unexpected_reply(r, "XREAD");
            break;
        }
        if (catalog_find_stream(c, name.shard) != NULL) continue;
        sources.len = 0;
        while (feed_parse_next_source(&successor.sources, &text) &&
               parse_feed_stream_name(text, &source))
            buf_put_u32(&sources, source.shard);
        record.sources = buf_bytes(&sources);
        if (recorder_append_record(r, &record))
            add_stream_to_horizon(r, catalog_find_stream(c, name.shard));
    }
    buf_free(&sources);
}

static void record_feed_entry(struct feed_recorder *r, uint32_t shard, const struct feed_entry *e)
{
    const struct bytes txn = row_get_text(e->fields, "txn");
    struct archive_record record = {
        .kind = ARCHIVE_ENTRY,
        .entry = {.shard = shard,
                  .time_ms = row_parse_number(e->fields, "time"),
                  .txn = txn.len > 0 ? hash64(txn) | 1 : 0,
                  .prepared_index = (uint64_t)row_parse_number(e->fields, "prepared-index"),
                  .prepared_ms = row_parse_number(e->fields, "prepared")},
        .effects = e->data};
    struct archive_position *p = &record.position;

    if (!parse_feed_entry_id(e->id, p)) fail_on_unexpected_reply(r, "XREAD");
    if (p->term == 0) p->flags |= ARCHIVE_SNAPSHOT;
    if (bytes_equal_str(e->snapshot, "end")) {
        /* The last entry of a snapshot has both snapshot data and a log position, so write it as
         * two records. */
        const struct archive_position in_log = *p;
        *p = (struct archive_position){.flags = ARCHIVE_SNAPSHOT};
        (void)recorder_append_record(r, &record);
        record = (struct archive_record){ARCHIVE_ENTRY, .position = in_log, .entry.shard = shard};
    }
    if (e->next.len > 0) {
        record_successor_streams(r, e->next);
        p->flags |= ARCHIVE_FINISHED;
    }
    if (!recorder_append_record(r, &record) || p->term == 0) return;
    horizon_on_entry(&r->horizon, shard, p->index, record.entry.time_ms);
    if (e->next.len > 0) horizon_finish_stream(&r->horizon, shard);
}

/* Handles a reply to XINFO STREAM. The first reply of a stream also has the hash slots that the
 * stream's flushes delete. */
static void on_stream_info(struct feed_recorder *r, uint32_t shard, const struct resp_value *map)
{
    const struct catalog_stream *s = catalog_find_stream(&r->generation.catalog, shard);
    struct archive_record record = catalog_stream_record(s);
    struct archive_position last;

    if (map->kind != VALUE_ARRAY || value_map_get(map, "prepared-index") == NULL ||
        !parse_feed_entry_id(row_get_text(map, "last-generated-id"), &last)) {
        fail_on_unexpected_reply(r, "XINFO STREAM");
        return;
    }
    record.slot_first = (uint64_t)row_parse_number(map, "first-slot");
    record.slot_last = (uint64_t)row_parse_number(map, "last-slot");
    if (record.slot_first != s->slot_first || record.slot_last != s->slot_last)
        (void)recorder_append_record(r, &record);
    const struct horizon_info info = {
        .watermark_ms = row_parse_number(map, "time"),
        .last_index = last.index,
        .prepared_index = (uint64_t)row_parse_number(map, "prepared-index"),
        .is_empty = bytes_equal(row_get_text(map, "first-id"),
                                row_get_text(map, "last-generated-id"))};
    horizon_on_stream_info(&r->horizon, shard, &info);
}

static void on_feed_failure(struct feed_recorder *r, const struct feed_event *e)
{
    const struct catalog_stream *s = catalog_find_stream(&r->generation.catalog, e->stream->shard);

    if (has_error_code(e->reply, "NOKEYSPACE")) {
        recorder_drop_keyspace(r, s->keyspace);
        return;
    }
    const bool is_gap = has_error_code(e->reply, "GONE") || has_error_code(e->reply, "LOST") ||
                        has_error_code(e->reply, "FUTURE");
    print_problem("cannot %s the changes of shard %u of keyspace %s: %s",
                  is_gap ? "continue" : "read", s->shard, s->keyspace->name, e->error);
    r->state = is_gap ? RECORDER_GAP : RECORDER_FAILED;
}

/* Requests XINFO STREAM if the horizon round needs it. After a reply to XINFO STREAM, s->context is
 * not NULL until the next reply to XREAD, so repeated requests cannot starve XREAD. */
static void request_stream_info_if_needed(const struct feed_recorder *r, struct feed_stream *s)
{
    s->wants_info |= s->context == NULL && horizon_needs_stream_info(&r->horizon, s->shard);
}

static void handle_feed_event(struct feed_recorder *r, const struct feed_event *e)
{
    switch (e->kind) {
    case FEED_STARTING: e->stream->wants_info = true; break;
    case FEED_IDLE:
    case FEED_ENTRIES:
        for (uint32_t i = 0; i < e->n_entries && r->state == RECORDER_RUNNING; i++)
            record_feed_entry(r, e->stream->shard, &e->entries[i]);
        if (e->n_entries == 0) horizon_on_empty_read(&r->horizon, e->stream->shard);
        e->stream->context = NULL;
        request_stream_info_if_needed(r, e->stream);
        break;
    case FEED_INFO:
        e->stream->context = r;
        on_stream_info(r, e->stream->shard, e->reply);
        break;
    case FEED_RETRYING:
        if (e->stream->n_failures > r->reader.link.n_servers) recorder_report_problem(r, e->error);
        break;
    case FEED_FAILED: on_feed_failure(r, e); break;
    case FEED_WOKEN: break;
    }
}

/* ---- horizons ---- */

static void write_horizon_record(struct feed_recorder *r)
{
    const struct archive_catalog *c = &r->generation.catalog;
    struct buf limits = buf_new(c->mem);
    const struct horizon_stream *s;

    for (uint64_t at = 0; (s = hmap_next_value(&r->horizon.streams, &at)) != NULL;) {
        if (s->limit == catalog_find_stream(c, s->shard)->limit) continue;
        buf_put_u32(&limits, s->shard);
        buf_put_u64(&limits, s->limit);
    }
    (void)recorder_append_record(
        r, &(struct archive_record){.kind = ARCHIVE_HORIZON,
                                    .span = {r->horizon.from_ms, r->horizon.to_ms},
                                    .limits = buf_bytes(&limits)});
    buf_free(&limits);
    r->sync_due_ms = 0;
}

static void advance_horizon_round(struct feed_recorder *r)
{
    struct horizon *h = &r->horizon;

    /* List the keyspaces after the horizon round, so that the backup misses no keyspace with
     * earlier writes. A new keyspace ends the current range of restorable times. */
    if (horizon_advance(h) && recorder_refresh_keyspaces(r) && h->from_ms != 0)
        write_horizon_record(r);
    if (h->step == HORIZON_DONE && clock_ms() >= r->round_due_ms) {
        r->round_due_ms = clock_ms() + ROUND_INTERVAL_MS;
        if (h->from_ms == 0) (void)recorder_refresh_keyspaces(r);
        horizon_begin_round(h);
    }
    for (uint32_t i = 0; i < r->reader.n_streams && r->state == RECORDER_RUNNING; i++)
        request_stream_info_if_needed(r, r->reader.streams[i]);
}

void recorder_process_events(struct feed_recorder *r, int timeout_ms)
{
    struct archive_generation *g = &r->generation;
    const uint64_t deadline_ms = clock_ms() + EVENT_BUDGET_MS, n_records = g->catalog.n_records;

    while (r->state == RECORDER_RUNNING) {
        const struct feed_event e = feed_reader_wait(&r->reader, NULL, 0, timeout_ms);
        handle_feed_event(r, &e);
        timeout_ms = 0;
        if (e.kind == FEED_WOKEN || clock_ms() >= deadline_ms) break;
    }
    if (r->state == RECORDER_RUNNING) advance_horizon_round(r);
    if (r->state != RECORDER_RUNNING) return;

    const bool is_full = g->catalog.n_records > n_records &&
                         g->position.offset >= r->options->segment_bytes;
    if (!is_full && clock_ms() < r->sync_due_ms) return;
    r->sync_due_ms = clock_ms() + SYNC_INTERVAL_MS;
    if (!(is_full ? generation_begin_segment(g, g->catalog.cluster) : generation_sync(g)))
        r->state = RECORDER_FAILED;
}

/* ---- opening ---- */

static void resume_generation(struct feed_recorder *r)
{
    const struct archive_catalog *c = &r->generation.catalog;
    const struct catalog_stream *s;

    if (!generation_load_catalog(&r->generation, true)) {
        r->state = RECORDER_GAP;
        return;
    }
    if (!generation_resume_writing(&r->generation)) return;
    r->state = RECORDER_RUNNING;
    r->horizon.to_ms = catalog_last_span(c).to_ms;
    if (c->is_span_open) r->horizon.from_ms = catalog_last_span(c).from_ms;
    for (uint64_t at = 0; (s = hmap_next_value(&c->streams, &at)) != NULL;)
        recorder_start_stream(r, s);
}

void recorder_open(struct feed_recorder *r, struct mem *mem, const struct archive_options *options,
                   const char *path, uint64_t cluster, bool resumes)
{
    static const struct feed_reader_options feed = {
        .is_raw = true, .block_ms = BLOCK_MS, .count = FEED_XREAD_COUNT};

    *r = (struct feed_recorder){
        .options = options, .horizon = horizon_new(mem), .state = RECORDER_FAILED};
    if (!generation_open(&r->generation, mem, path)) return;
    if (!feed_reader_open(&r->reader, options->target, &feed))
        print_problem("%s", r->reader.link.error);
    else if (resumes)
        resume_generation(r);
    else if (generation_begin_segment(&r->generation, cluster))
        r->state = RECORDER_RUNNING;
}

void recorder_close(struct feed_recorder *r)
{
    feed_reader_close(&r->reader);
    generation_close(&r->generation);
    horizon_free(&r->horizon);
}
