/* SPDX-License-Identifier: Apache-2.0 */
/* Turns the feed reader's events into calls of a sink. See cluster_feed.h. */
#include "mirror/feed/cluster_feed.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/minmax.h"
#include "base/text.h"
#include "host/os/memory.h"
#include "mirror/feed/parse.h"
#include "mirror/feed/source.h"
#include "mirror/feed/streams.h"

enum {
    BLOCK_MS = 50, /* An idle stream delays a cut by up to twice this time, plus round trips. */
    HURRIED_BLOCK_MS_MIN = 5,
    REPAIR_RETRY_MS = 200,
    REFUSAL_RETRY_MS = 10000,
    MOVE_PAUSE_MS_MIN = 1000,
    MOVE_PAUSE_MS_MAX = 30000,
    STALL_MS = 10000, /* A closed time that stays the same for this long is a problem. */
};

PRINTF_LIKE(3, 4)
static void stop(struct cluster_feed *f, enum cluster_feed_state state, const char *format, ...)
{
    va_list args;

    if (f->state != CLUSTER_FEED_RUNNING) return;
    f->state = state;
    va_start(args, format);
    vsnprintf(f->error, sizeof f->error, format, args);
    va_end(args);
}

static void stop_on_unexpected_reply(struct cluster_feed *f)
{
    stop(f, CLUSTER_FEED_FAILED, "unexpected reply; the server may run an incompatible version");
}

/* ---- the set of streams ---- */

static void await_snapshot(struct cluster_feed *f, struct cluster_stream *s)
{
    s->snapshot_ms = INT64_MAX;
    s->closed_ms = 0;
    cut_tracker_add_stream(&f->tracker, s->feed->shard);
}

static struct cluster_stream *attach_stream(struct cluster_feed *f, struct feed_stream *feed,
                                            const struct stream_position *p)
{
    struct cluster_stream *s = mem_alloc(&f->mem, sizeof *s);

    *s = (struct cluster_stream){.feed = feed,
                                 .first_slot = p->first_slot,
                                 .last_slot = p->last_slot,
                                 .snapshot_ms = p->snapshot_ms,
                                 .closed_ms = p->closed_ms,
                                 .awaits_commit = true};
    feed->context = s;
    feed->epoch = p->epoch;
    cut_tracker_add_stream(&f->tracker, feed->shard);
    if (strcmp(feed->id, "0") == 0) await_snapshot(f, s);
    f->sink.on_add(f->sink.context, s);
    return s;
}

struct cluster_stream *cluster_feed_add_stream(struct cluster_feed *f,
                                               const struct stream_position *position)
{
    struct feed_stream *feed = feed_reader_add_stream(&f->reader, position->name, position->id,
                                                      position->sources);

    return feed != NULL ? attach_stream(f, feed, position) : NULL;
}

static void remove_stream(struct cluster_feed *f, struct cluster_stream *s)
{
    f->sink.on_remove(f->sink.context, s);
    cut_tracker_remove_stream(&f->tracker, s->feed->shard);
    feed_reader_remove_stream(&f->reader, s->feed);
    free(s->failure);
    mem_free(&f->mem, s, sizeof *s);
}

struct stream_position cluster_stream_position(const struct cluster_stream *s)
{
    return (struct stream_position){.name = bytes_of_str(s->feed->name),
                                    .id = bytes_of_str(s->feed->id),
                                    .sources = bytes_of_str(s->feed->pending_sources),
                                    .first_slot = s->first_slot,
                                    .last_slot = s->last_slot,
                                    .epoch = s->feed->epoch,
                                    .snapshot_ms = s->snapshot_ms,
                                    .closed_ms = s->closed_ms};
}

/* Reports the streams in the field `next`, which the reader has already added. */
static void attach_successors(struct cluster_feed *f, struct bytes next)
{
    struct feed_successor item;

    while (feed_parse_next_successor(&next, &item)) {
        struct feed_stream *feed = feed_reader_find_stream(&f->reader, item.stream);
        const struct stream_position p = {.first_slot = item.first_slot,
                                          .last_slot = item.last_slot};
        if (feed != NULL && feed->context == NULL)
            attach_stream(f, feed, &p)->is_leaderless_successor =
                bytes_equal_str(item.mode, "multi") || bytes_equal_str(item.mode, "paxos");
    }
}

static bool announces_snapshots(struct bytes next)
{
    struct feed_successor item;

    return feed_parse_next_successor(&next, &item) && bytes_equal_str(item.id, "0");
}

/* ---- the catalog stream ---- */

static bool is_in_default(const struct cluster_stream *s)
{
    return s->feed->shard != CATALOG_SHARD && strcmp(s->feed->keyspace, "default") == 0;
}

/* Returns whether a snapshot of `default` may lack the keys that were adopted at this time. */
static bool has_later_default_snapshot(const struct cluster_feed *f, int64_t time_ms)
{
    for (uint32_t i = 0; i < f->reader.n_streams; i++) {
        const struct cluster_stream *s = f->reader.streams[i]->context;
        if (is_in_default(s) && s->snapshot_ms >= time_ms) return true;
    }
    return false;
}

static void add_announced_streams(struct cluster_feed *f, struct bytes streams,
                                  const struct cluster_entry *entry)
{
    const bool is_adopted = entry->adopted.len > 0;
    const bool has_adopted_keys = is_adopted &&
                                  arg_list_selects(f->options.keyspaces, BYTES_OF("default"));
    const bool needs_snapshots = is_adopted && (!has_adopted_keys ||
                                                has_later_default_snapshot(f, entry->commit_ms));
    struct stream_name_parts name;
    struct feed_successor item;

    if (is_adopted && !needs_snapshots) f->adopted_ms = entry->commit_ms;
    if (streams.len > 0 && !feed_next_field_is_valid(streams)) stop_on_unexpected_reply(f);
    while (feed_parse_next_successor(&streams, &item) &&
           parse_feed_stream_name(item.stream, &name)) {
        const struct stream_position p = {.name = item.stream,
                                          .id = needs_snapshots ? BYTES_OF("0") : item.id,
                                          .first_slot = item.first_slot,
                                          .last_slot = item.last_slot};
        /* After a restart, the sink may already have resumed the stream. */
        if (has_adopted_keys || arg_list_selects(f->options.keyspaces, name.keyspace))
            (void)cluster_feed_add_stream(f, &p);
    }
}

/* Stops reading a shard from the replicas that a forced failover has replaced. */
static void require_epoch(struct cluster_feed *f, int64_t shard, int64_t epoch, int64_t time_ms)
{
    for (uint32_t i = 0; i < f->reader.n_streams; i++) {
        struct feed_stream *feed = f->reader.streams[i];
        struct cluster_stream *s = feed->context;
        if (feed->shard != shard || feed->epoch >= epoch) continue;
        feed->epoch = (uint32_t)epoch;
        s->closed_ms = min_i64(s->closed_ms, time_ms);
        cut_tracker_on_forced_failover(&f->tracker, feed->shard, time_ms);
        if (!feed->has_failed) feed_stream_rewind(feed, bytes_of_str(feed->id));
    }
}

static void follow_forced_failovers(struct cluster_feed *f, const struct cluster_entry *entry)
{
    struct catalog_item item;
    int64_t shard, epoch;

    for (struct cursor in = cursor_of(entry->effects); catalog_next(&in, "epoch/", &item);)
        if (!item.is_deleted && parse_i64(item.name, &shard) && parse_i64(item.value, &epoch))
            require_epoch(f, shard, epoch, entry->commit_ms);
}

/* ---- entries ---- */

/* Decodes an entry, and updates the stream's times. */
static struct cluster_entry accept_entry(struct cluster_feed *f, struct cluster_stream *s,
                                         const struct feed_entry *e, struct bytes previous_id)
{
    struct cluster_entry entry = {.id = e->id,
                                  .effects = e->data,
                                  .commit_ms = row_parse_number(e->fields, "commit"),
                                  .begins_snapshot = bytes_equal_str(e->snapshot, "begin"),
                                  .is_merged = row_get_text(e->fields, "merged").len > 0,
                                  .is_txn_part = row_get_text(e->fields, "txn").len > 0,
                                  .txn_shards = row_get_text(e->fields, "shards"),
                                  .ends_stream = e->next.len > 0,
                                  .precedes_snapshots = announces_snapshots(e->next),
                                  .adopted = row_get_text(e->fields, "adopted"),
                                  .omitted = row_get_text(e->fields, "omitted")};

    /* A snapshot of one entry is marked only with `end`. */
    entry.begins_snapshot |= bytes_equal_str(previous_id, "0");
    if (entry.begins_snapshot) await_snapshot(f, s);
    /* In MODE multi and MODE paxos, the previous entry may come from a replica with a faster
     * clock. */
    if (entry.commit_ms != 0 && !entry.is_txn_part)
        entry.commit_ms = max_i64(entry.commit_ms, s->closed_ms);
    entry.ends_snapshot = entry.commit_ms != 0 && s->snapshot_ms == INT64_MAX;
    if (entry.ends_snapshot) s->snapshot_ms = entry.commit_ms;
    entry.closed_ms = s->closed_ms = max_i64(s->closed_ms, row_parse_number(e->fields, "closed"));
    entry.is_state = entry.commit_ms != 0 && row_get_text(e->fields, "current").len > 0;
    /* In MODE paxos, the closed time is the proof. Version 0.4.0 has no better one in any mode. */
    if (entry.is_state &&
        !completeness_parse(row_get_text(e->fields, "complete"), &entry.completeness))
        entry.completeness.time_ms = row_parse_number(e->fields, "closed");
    return entry;
}

/* Leaves a MODE multi replica that cannot reach most of the others. The stream returns if the other
 * replicas lack writes that it has delivered, so the attempts become rarer. */
static void leave_isolated_replica(struct cluster_feed *f, struct cluster_stream *s,
                                   const struct feed_entry *last)
{
    if (row_get_text(last->fields, "isolated").len == 0 || clock_ms() < s->move.due_ms) return;
    if (clock_ms() > s->move.due_ms + MOVE_PAUSE_MS_MAX) s->move.pause_ms = 0;
    s->move.pause_ms = min_u64(max_u64(2 * s->move.pause_ms, MOVE_PAUSE_MS_MIN), MOVE_PAUSE_MS_MAX);
    s->move.due_ms = clock_ms() + s->move.pause_ms;
    feed_stream_change_server(&f->reader, s->feed);
}

/* Reports a stream that replies, but whose closed time does not advance. Its commit times may be in
 * the future, so that cuts of the other streams advance without this stream's writes. */
static void detect_stall(struct cluster_feed *f, struct cluster_stream *s)
{
    const int64_t closed_ms = cluster_feed_closed_time(f, s);

    if (closed_ms == 0 || closed_ms != s->stall.closed_ms) {
        s->stall.closed_ms = closed_ms;
        s->stall.is_reported = false;
        s->stall.due_ms = clock_ms() + STALL_MS;
    } else if (clock_ms() >= s->stall.due_ms) {
        s->stall.due_ms = clock_ms() + STALL_MS;
        s->stall.is_reported = true;
        f->sink.on_problem(f->sink.context, s,
                           "commit times stand still, because a transaction is unresolved or the "
                           "cluster time was set back; see docs/operations/runbook.md");
    }
}

void cluster_feed_note_feature_level(struct cluster_feed *f, const struct resp_value *fields)
{
    const int64_t level = row_parse_number(fields, "level");

    if (level > f->feature_level) f->feature_level = (int)min_i64(level, INT16_MAX);
}

static void handle_entries(struct cluster_feed *f, const struct feed_event *event)
{
    struct cluster_stream *s = event->stream->context;
    struct bytes previous_id = bytes_of_str(event->previous_id);
    struct cut_progress progress = {0};

    for (const struct feed_entry *e = event->entries; e < event->entries + event->n_entries; e++) {
        const struct cluster_entry entry = accept_entry(f, s, e, previous_id);
        /* A snapshot may contain parts of transactions. */
        if ((entry.is_txn_part || entry.ends_snapshot) &&
            (progress.earliest_part_ms == 0 || entry.commit_ms < progress.earliest_part_ms))
            progress.earliest_part_ms = entry.commit_ms;
        progress.promised_ms = row_parse_number(e->fields, "promised");
        attach_successors(f, e->next);
        if (s->feed->shard == CATALOG_SHARD) {
            add_announced_streams(f, row_get_text(e->fields, "streams"), &entry);
            follow_forced_failovers(f, &entry);
            cluster_feed_note_feature_level(f, e->fields);
        }
        if (entry.effects.len > 0 || entry.ends_stream || !bytes_equal(e->id, previous_id) ||
            (s->awaits_commit && entry.commit_ms != 0))
            f->sink.on_entry(f->sink.context, s, &entry);
        s->awaits_commit = entry.commit_ms == 0 && (s->awaits_commit || entry.effects.len > 0);
        previous_id = e->id;
    }
    progress.closed_ms = s->closed_ms;
    cut_tracker_on_reply(&f->tracker, s->feed->shard, progress);
    detect_stall(f, s);
    leave_isolated_replica(f, s, &event->entries[event->n_entries - 1]);
    if (s->feed->is_finished) remove_stream(f, s);
}

/* ---- failures ---- */

static void handle_failure(struct cluster_feed *f, const struct feed_event *e)
{
    struct cluster_stream *s = e->stream->context;
    const bool is_catalog = e->stream->shard == CATALOG_SHARD;
    const bool is_gap = has_error_code(e->reply, "GONE") || has_error_code(e->reply, "LOST");

    if (has_error_code(e->reply, "FUTURE")) {
        stop(f, CLUSTER_FEED_REWOUND, "%s", e->error);
    } else if (is_catalog) {
        stop(f, is_gap ? CLUSTER_FEED_GAP : CLUSTER_FEED_FAILED, "the catalog: %s", e->error);
    } else if (is_gap || has_error_code(e->reply, "NOKEYSPACE")) {
        s->failure = feed_copy_text(bytes_of_str(e->error));
        if (f->repair_due_ms == 0) f->repair_due_ms = clock_ms() + REPAIR_RETRY_MS;
    } else if (f->retries_refused_streams) {
        f->sink.on_problem(f->sink.context, s, e->error);
        feed_stream_rewind(e->stream, bytes_of_str(e->stream->id));
        e->stream->due_ms = clock_ms() + REFUSAL_RETRY_MS;
    } else {
        if (f->state == CLUSTER_FEED_RUNNING) f->failed_keyspace = e->stream->keyspace;
        stop(f, CLUSTER_FEED_FAILED, "shard %u of keyspace %s: %s", e->stream->shard,
             e->stream->keyspace, e->error);
    }
}

static bool is_listed(struct bytes streams, const char *name)
{
    struct feed_successor item;

    while (feed_parse_next_successor(&streams, &item))
        if (bytes_equal_str(item.stream, name)) return true;
    return false;
}

/* Continues or removes a failed stream. `is_current` says whether the catalog still lists it. */
static void repair_stream(struct cluster_feed *f, struct cluster_stream *s, bool is_current)
{
    const bool is_unknown = bytes_start_with(bytes_of_str(s->failure), "NOKEYSPACE");
    /* A snapshot of `default` would not bring back the lost writes to adopted keys. */
    const bool loses_adopted_keys = is_in_default(s) && f->adopted_ms != 0 &&
                                    s->closed_ms < f->adopted_ms;

    if ((!is_current || loses_adopted_keys) && !is_unknown) {
        if (f->state == CLUSTER_FEED_RUNNING) f->gap_stream = s;
        stop(f, CLUSTER_FEED_GAP, "shard %u of keyspace %s: %s", s->feed->shard, s->feed->keyspace,
             s->failure);
        return;
    }
    /* A server does not know a new keyspace until its metadata has caught up. That is no gap. */
    if (!is_current || !is_unknown) f->sink.on_gap(f->sink.context, s, s->failure);
    if (!is_current) {
        remove_stream(f, s);
        feed_reader_drop_unknown_sources(&f->reader);
        return;
    }
    if (!is_unknown) await_snapshot(f, s);
    feed_stream_rewind(s->feed, is_unknown ? bytes_of_str(s->feed->id) : BYTES_OF("0"));
    free(s->failure);
    s->failure = NULL;
}

static void repair_failed_streams(struct cluster_feed *f)
{
    const struct resp_value *entry = source_find_first_entry(
        feed_reader_query(&f->reader, COMMAND_WORDS("XREAD", "STREAMS", f->catalog_stream, "0")));
    const struct bytes streams = row_get_text(entry != NULL ? value_array_at(entry, 1) : NULL,
                                              "streams");

    f->repair_due_ms = streams.len > 0 ? 0 : clock_ms() + REPAIR_RETRY_MS;
    if (streams.len == 0) f->sink.on_problem(f->sink.context, NULL, f->reader.link.error);
    for (uint32_t i = f->reader.n_streams; streams.len > 0 && i-- > 0;) {
        struct cluster_stream *s = f->reader.streams[i]->context;
        if (s->failure != NULL) repair_stream(f, s, is_listed(streams, s->feed->name));
    }
}

/* ---- the interface ---- */

static void find_catalog_stream(struct cluster_feed *f)
{
    const struct resp_value *names = feed_reader_list_streams(&f->reader, "*");
    const struct cluster_link *l = &f->reader.link;
    struct stream_name_parts parts;

    if (names == NULL) {
        const bool is_refused = l->is_open && !has_error_code(l->client.values, "NOPERM");
        stop(f, is_refused ? CLUSTER_FEED_UNSUPPORTED : CLUSTER_FEED_FAILED, "%s", l->error);
    } else if (names->kind != VALUE_ARRAY || names->n != 1 ||
               !parse_feed_stream_name(value_text(names + 1), &parts)) {
        stop_on_unexpected_reply(f);
    } else {
        const struct bytes name = names[1].text;
        snprintf(f->catalog_stream, sizeof f->catalog_stream, "%.*s:full", BYTES_ARGS(name));
        snprintf(f->catalog_name, sizeof f->catalog_name, "%.*s:full",
                 (int)(parts.cluster.at + parts.cluster.len - name.at), (const char *)name.at);
    }
}

enum cluster_feed_state cluster_feed_open(struct cluster_feed *f,
                                          const struct cluster_feed_options *options,
                                          const struct cluster_feed_sink *sink)
{
    const struct feed_reader_options reading = {
        .block_ms = BLOCK_MS, .count = FEED_XREAD_COUNT, .prefixes = options->prefixes};

    *f = (struct cluster_feed){.state = CLUSTER_FEED_RUNNING,
                               .options = *options,
                               .sink = *sink,
                               .mem = memory_malloc_allocator()};
    f->tracker = cut_tracker_new(&f->mem);
    const bool has_link = options->link != NULL && options->link->is_open;
    if (has_link) feed_reader_open_with_link(&f->reader, options->link, &reading);
    if (has_link || feed_reader_open(&f->reader, options->target, &reading))
        find_catalog_stream(f);
    else
        stop(f, CLUSTER_FEED_FAILED, "%s", f->reader.link.error);
    return f->state;
}

void cluster_feed_close(struct cluster_feed *f)
{
    while (f->reader.n_streams > 0)
        remove_stream(f, f->reader.streams[f->reader.n_streams - 1]->context);
    feed_reader_close(&f->reader);
    cut_tracker_free(&f->tracker);
}

void cluster_feed_start(struct cluster_feed *f)
{
    const struct stream_position p = {.name = bytes_of_str(f->catalog_stream), .id = BYTES_OF("0")};

    if (cluster_feed_add_stream(f, &p) == NULL) stop_on_unexpected_reply(f);
}

enum cluster_feed_state cluster_feed_poll(struct cluster_feed *f, struct pollfd *caller_fds,
                                          size_t n_caller_fds, int timeout_ms)
{
    if (!f->has_polled) feed_reader_drop_unknown_sources(&f->reader);
    f->has_polled = true;
    if (f->repair_due_ms != 0 && clock_ms() >= f->repair_due_ms) repair_failed_streams(f);
    if (f->state != CLUSTER_FEED_RUNNING) return f->state;

    const struct feed_event e = feed_reader_wait(&f->reader, caller_fds, n_caller_fds, timeout_ms);
    if (e.kind == FEED_ENTRIES) handle_entries(f, &e);
    if (e.kind == FEED_FAILED) handle_failure(f, &e);
    if (e.kind == FEED_RETRYING && e.stream->n_failures > f->reader.link.n_servers)
        f->sink.on_problem(f->sink.context, e.stream->context, e.error);
    return f->state;
}

/* One millisecond per stream adds at most about 1,000 requests per second. */
void cluster_feed_set_hurry(struct cluster_feed *f, bool hurries)
{
    const uint64_t hurried_ms = max_u64(f->reader.n_streams, HURRIED_BLOCK_MS_MIN);

    f->reader.options.block_ms = hurries ? (unsigned)min_u64(hurried_ms, BLOCK_MS) : BLOCK_MS;
}

int64_t cluster_feed_closed_time(const struct cluster_feed *f, const struct cluster_stream *s)
{
    /* A source that a snapshot continues may have ended without its last changes. */
    if (s->snapshot_ms == INT64_MAX) return 0;
    /* The sources' closed times also hold for the stream that will continue them. */
    if (s->feed->pending_sources[0] != 0) return INT64_MAX;
    return cut_tracker_closed_time(&f->tracker, s->feed->shard);
}

bool cluster_feed_has_stall(const struct cluster_feed *f)
{
    for (uint32_t i = 0; i < f->reader.n_streams; i++)
        if (cluster_stream_is_stalled(f->reader.streams[i]->context)) return true;
    return false;
}
