/* SPDX-License-Identifier: Apache-2.0 */
/* The continuous backup's sink of the cluster feed. See cluster_recorder.h.
 *
 * Entries are written in the order in which they arrive, with one exception. The streams of a
 * keyspace that ADOPT has created are paused until `default` has delivered all writes to the
 * adopted keys, so that a restore can apply the entries in their order. */
#include "backup/archive/write/cluster_recorder.h"

#include <stdio.h>
#include <stdlib.h>

#include "backup/archive/catalog_keys.h"
#include "backup/archive/write/state_history.h"
#include "backup/archive/write/takeover.h"
#include "base/hash.h"
#include "base/minmax.h"
#include "data/effect.h"
#include "libclient/report.h"
#include "libclient/tool_mutant.h"
#include "mirror/feed/streams.h"

enum {
    CUT_INTERVAL_MS = 500,
    POLL_BUDGET_MS = 20,
    GATHER_MS = 40,
    ELECTION_TIMEOUT_MS = 20000,
    ELECTION_PAUSE_MS = 300,
    PRINT_INTERVAL_MS = 10000,
    /* A stream that has vanished normally belongs to a dropped keyspace. If the catalog does not
     * confirm that within this time, a new generation begins. */
    OPEN_GAP_MS_MAX = 60000,
};

struct recorded_stream {
    int64_t created_ms; /* 0 until the entry that has announced the stream is recorded. */
    int64_t dropped_ms;
    int64_t closed_ms; /* The latest closed time, or 0 during a snapshot. */
    uint32_t flags;    /* The STREAM_* values of enum segment_flag. */
    bool has_ended;
    struct state_history history; /* In MODE multi and paxos. */
};

static struct cluster_stream *stream_at(const struct cluster_recorder *r, uint32_t i)
{
    return r->feed.reader.streams[i]->context;
}

static bool is_in_keyspace(const struct cluster_stream *s, struct bytes keyspace)
{
    return bytes_equal_str(keyspace, s->feed->keyspace);
}

/* ---- the catalog ---- */

bool cluster_recorder_stores_key(const struct archive_options *options, struct bytes key)
{
    struct bytes name;
    const enum catalog_key kind = catalog_key_parse(key, &name);

    if (kind == CATALOG_KEY_KEYSPACE) return true;
    return options->keyspaces->n == 0 &&
           (kind == CATALOG_KEY_FUNCTION || (kind == CATALOG_KEY_USERS && !options->without_users));
}

/* Updates the streams of a keyspace that a catalog entry creates, changes or drops. */
static void apply_keyspace_effect(struct cluster_recorder *r, struct bytes name,
                                  const struct effect *e, int64_t commit_ms)
{
    for (uint32_t i = 0; i < r->feed.reader.n_streams; i++) {
        struct recorded_stream *s = stream_at(r, i)->context;
        if (!is_in_keyspace(stream_at(r, i), name) || s->dropped_ms != 0) continue;
        if (e->kind == EFFECT_DELETE && s->created_ms != 0) s->dropped_ms = commit_ms;
        if (e->kind == EFFECT_PUT && s->created_ms == 0 && catalog_policy_is_leaderless(e->value))
            s->flags |= STREAM_IS_LEADERLESS;
    }
    if (e->kind == EFFECT_DELETE) generation_state_close_gaps(&r->writer.state, name, commit_ms);
}

/* Runs the admission check for each recorded keyspace that a catalog entry creates or changes. */
static bool admit_catalog_entry(const struct cluster_recorder *r, const struct cluster_entry *entry)
{
    struct cursor in = cursor_of(entry->effects);
    bool is_admitted = true;
    struct bytes name;
    struct effect e;

    while (is_admitted && effect_decode(&in, &e) == EFFECT_OK) {
        if (e.kind != EFFECT_PUT || catalog_key_parse(e.key, &name) != CATALOG_KEY_KEYSPACE)
            continue;
        uint32_t i = 0;
        while (i < r->feed.reader.n_streams && !is_in_keyspace(stream_at(r, i), name))
            i++;
        if (i == r->feed.reader.n_streams) continue;
        char *policy = feed_copy_text(e.value);
        is_admitted = tool_admit_file(r->writer.state.mem, MOVE_BACKUP, &r->options->region,
                                      stream_at(r, i)->feed->keyspace, policy);
        free(policy);
    }
    return is_admitted;
}

/* Sets r->effects to the effects that belong in the backup. */
static void filter_catalog_effects(struct cluster_recorder *r, const struct cluster_entry *entry)
{
    struct cursor in = cursor_of(entry->effects);
    struct bytes name;
    struct effect e;

    r->effects.len = 0;
    while (effect_decode(&in, &e) == EFFECT_OK) {
        if (cluster_recorder_stores_key(r->options, e.key)) effect_encode(&r->effects, &e);
        if (catalog_key_parse(e.key, &name) == CATALOG_KEY_KEYSPACE)
            apply_keyspace_effect(r, name, &e, entry->commit_ms);
    }
}

/* Sets r->names to the keyspaces of the streams that the entry has announced. Returns
 * CATALOG_MOVES_KEYS if those streams must wait for `default`, or else 0. */
static uint32_t accept_announced_streams(struct cluster_recorder *r, const struct cluster_entry *e)
{
    uint32_t flags = 0;

    r->names.len = 0;
    for (uint32_t i = 0; i < r->feed.reader.n_streams; i++) {
        struct feed_stream *feed = stream_at(r, i)->feed;
        struct recorded_stream *s = stream_at(r, i)->context;
        if (s->created_ms != 0 || feed->shard == CATALOG_SHARD) continue;
        s->created_ms = s->closed_ms = e->commit_ms;
        if ((s->flags & STREAM_IS_LEADERLESS) != 0 && strcmp(feed->id, "0") != 0)
            state_history_add(&s->history, 0, true,
                              &(struct completeness){.time_ms = e->commit_ms});
        if (!names_contain(buf_bytes(&r->names), bytes_of_str(feed->keyspace)))
            buf_putf(&r->names, "%s ", feed->keyspace);
        if (!is_in_keyspace(stream_at(r, i), e->adopted) || strcmp(feed->id, "0") == 0) continue;
        s->flags |= STREAM_AWAITS_ADOPTION;
        feed->is_paused = true;
        flags = CATALOG_MOVES_KEYS;
    }
    return flags;
}

static uint32_t report_omitted_parts(const struct cluster_recorder *r,
                                     const struct cluster_entry *e)
{
    const struct arg_list *selected = r->options->keyspaces;
    uint32_t flags = 0;

    for (int i = 0; i < selected->n; i++)
        if (!names_contain(buf_bytes(&r->names), bytes_of_str(selected->items[i])))
            print_warning("there is no keyspace '%s' to follow yet", selected->items[i]);
    if (selected->n > 0) return CATALOG_OMITS_FUNCTIONS | CATALOG_OMITS_USERS;
    if (memmem(e->omitted.at, e->omitted.len, "functions", strlen("functions")) != NULL) {
        print_warning("the backup has no functions, because this user may not run "
                      "FUNCTION DUMP; grant +function|dump");
        flags = CATALOG_OMITS_FUNCTIONS;
    }
    if (r->options->without_users) return flags | CATALOG_OMITS_USERS;
    if (memmem(e->omitted.at, e->omitted.len, "users", strlen("users")) == NULL) return flags;
    print_warning("the backup has no users, because this user may not run ACL DUMP; "
                  "grant +acl|dump, or pass --no-users");
    return flags | CATALOG_OMITS_USERS;
}

static void record_catalog_entry(struct cluster_recorder *r, const struct cluster_entry *e)
{
    struct generation_state *state = &r->writer.state;
    struct segment_record record = {SEGMENT_CATALOG, .commit_ms = e->commit_ms,
                                    .keyspace = e->adopted};

    if (e->commit_ms == 0 && e->effects.len == 0) return;
    if (e->commit_ms == 0 || e->begins_snapshot != (state->settled_ms == 0)) {
        print_problem(
            "unexpected entry in the catalog; the server may run an incompatible version");
        r->state = RECORDER_FAILED;
        return;
    }
    if (!admit_catalog_entry(r, e)) {
        r->state = RECORDER_FAILED;
        return;
    }
    filter_catalog_effects(r, e);
    record.flags = accept_announced_streams(r, e);
    if (e->begins_snapshot) {
        record.flags |= report_omitted_parts(r, e);
        state->settled_ms = e->commit_ms;
    }
    record.effects = buf_bytes(&r->effects);
    record.names = buf_bytes(&r->names);
    if (record.effects.len == 0 && record.names.len == 0 && record.flags == 0) return;
    generation_state_add_catalog_segment(state, r->writer.name.number, e->commit_ms);
    segment_writer_append(&r->writer, &record);
}

/* ---- the shards ---- */

/* Passes a stream's keyspace on to the streams that a resharding has just added. */
static void accept_successors(struct cluster_recorder *r, const struct recorded_stream *source)
{
    for (uint32_t i = 0; i < r->feed.reader.n_streams; i++) {
        struct recorded_stream *s = stream_at(r, i)->context;
        if (s->created_ms != 0 || stream_at(r, i) == r->catalog) continue;
        *s = *source;
        s->history.states = buf_new(r->writer.state.mem);
        s->flags &= ~(uint32_t)STREAM_IS_LEADERLESS;
        if (stream_at(r, i)->is_leaderless_successor) s->flags |= STREAM_IS_LEADERLESS;
    }
}

/* Records the times for which the entry's stream has no state. */
static void add_gap_before_entry(struct cluster_recorder *r, const struct cluster_stream *stream,
                                 const struct cluster_entry *e)
{
    const struct recorded_stream *s = stream->context;
    const int64_t last_ms = max_i64(s->closed_ms, s->created_ms);

    if ((e->ends_snapshot && !IS_MUTANT(tool_mutant, archive_snapshot_included)) ||
        ((s->flags & STREAM_IS_LEADERLESS) != 0 && e->commit_ms - last_ms > STATE_INTERVAL_MS_MAX))
        generation_state_add_gap(
            &r->writer.state, stream->feed->keyspace,
            (struct archive_span){last_ms + 1, s->dropped_ms != 0
                                                   ? min_i64(e->commit_ms, s->dropped_ms)
                                                   : e->commit_ms},
            false);
}

static void store_history(struct cluster_recorder *r, const struct cluster_stream *stream)
{
    struct recorded_stream *s = stream->context;

    state_history_store(&s->history, &r->writer.state,
                        (struct segment_record){.keyspace = bytes_of_str(stream->feed->keyspace),
                                                .shard = stream->feed->shard,
                                                .created_ms = s->created_ms});
}

static void update_history(struct cluster_recorder *r, const struct cluster_stream *stream,
                           const struct cluster_entry *e)
{
    struct recorded_stream *s = stream->context;

    if (e->begins_snapshot) {
        store_history(r, stream);
        s->history.states.len = 0;
    }
    if (e->is_state)
        state_history_add(&s->history, e->commit_ms,
                          e->ends_snapshot || (s->flags & STREAM_AWAITS_COMMIT) != 0,
                          &e->completeness);
    /* The snapshots of the new shards replace this shard's last state. */
    if (e->precedes_snapshots && (s->flags & STREAM_IS_LEADERLESS) != 0)
        state_history_add(&s->history, max_i64(s->closed_ms, e->closed_ms), true,
                          &(struct completeness){.time_ms = INT64_MAX});
}

static void record_shard_entry(struct cluster_recorder *r, struct cluster_stream *stream,
                               const struct cluster_entry *e)
{
    struct recorded_stream *s = stream->context;

    if (e->begins_snapshot) s->closed_ms = 0;
    if (e->effects.len > 0 || e->begins_snapshot) s->flags |= STREAM_AWAITS_COMMIT;
    update_history(r, stream, e);
    if ((s->flags & STREAM_AWAITS_COMMIT) != 0 && (e->effects.len > 0 || e->commit_ms != 0)) {
        segment_writer_append(
            &r->writer,
            &(struct segment_record){SEGMENT_ENTRY,
                                     (e->begins_snapshot ? ENTRY_BEGINS_SNAPSHOT : 0U) |
                                         (e->ends_snapshot ? ENTRY_ENDS_SNAPSHOT : 0U) |
                                         (s->flags & STREAM_IS_LEADERLESS ? ENTRY_IS_STATE : 0U),
                                     .commit_ms = e->commit_ms, .effects = e->effects,
                                     .keyspace = bytes_of_str(stream->feed->keyspace),
                                     .shard = stream->feed->shard, .created_ms = s->created_ms,
                                     .position = {.first_slot = stream->first_slot,
                                                  .last_slot = stream->last_slot,
                                                  .closed_ms = s->closed_ms}});
        if (e->commit_ms != 0) add_gap_before_entry(r, stream, e);
    }
    if (e->commit_ms != 0) s->flags &= ~(uint32_t)STREAM_AWAITS_COMMIT;
    if (stream->snapshot_ms != INT64_MAX) s->closed_ms = max_i64(s->closed_ms, e->closed_ms);
    if (e->ends_stream) accept_successors(r, s);
    s->has_ended = e->ends_stream;
}

/* Returns whether `default` has delivered every entry before this time. */
static bool has_default_reached(const struct cluster_recorder *r, int64_t time_ms)
{
    for (uint32_t i = 0; i < r->feed.reader.n_streams; i++)
        if (is_in_keyspace(stream_at(r, i), BYTES_OF("default")) &&
            cluster_feed_closed_time(&r->feed, stream_at(r, i)) < time_ms)
            return false;
    return true;
}

/* Returns whether `default` has a snapshot from this time or later, which lacks adopted keys. */
static bool has_default_gap_since(const struct cluster_recorder *r, int64_t time_ms)
{
    size_t n;
    const struct keyspace_gap *gaps = generation_state_gaps(&r->writer.state, &n);

    for (size_t i = 0; i < n; i++)
        if (strcmp(gaps[i].keyspace, "default") == 0 && gaps[i].times.to_ms >= time_ms) return true;
    for (uint32_t i = 0; i < r->feed.reader.n_streams; i++)
        if (is_in_keyspace(stream_at(r, i), BYTES_OF("default")) &&
            stream_at(r, i)->snapshot_ms >= time_ms)
            return true;
    return false;
}

static void resume_if_adopted(struct cluster_recorder *r, struct cluster_stream *stream)
{
    struct recorded_stream *s = stream->context;

    if (!has_default_reached(r, s->created_ms) && !IS_MUTANT(tool_mutant, archive_adoption_early))
        return;
    segment_writer_append(&r->writer,
                          &(struct segment_record){SEGMENT_ADOPTED, .commit_ms = s->created_ms});
    if (has_default_gap_since(r, s->created_ms)) feed_stream_rewind(stream->feed, BYTES_OF("0"));
    s->flags &= ~(uint32_t)STREAM_AWAITS_ADOPTION;
    stream->feed->is_paused = false;
}

/* Is called after each reply, because the feed does not report entries with only a closed time. */
static void update_streams(struct cluster_recorder *r)
{
    for (uint32_t i = 0; i < r->feed.reader.n_streams; i++) {
        struct cluster_stream *stream = stream_at(r, i);
        struct recorded_stream *s = stream->context;
        const int64_t closed_ms = cluster_feed_closed_time(&r->feed, stream);
        if (stream->snapshot_ms == INT64_MAX)
            s->closed_ms = 0;
        else if (closed_ms != INT64_MAX)
            s->closed_ms = max_i64(s->closed_ms, closed_ms);
        /* MODE multi and paxos do not wait, because their commit time is the time of reading. */
        stream->feed->gather_ms = s->closed_ms != 0 && stream != r->catalog &&
                                          (s->flags & STREAM_IS_LEADERLESS) == 0
                                      ? GATHER_MS
                                      : 0;
        if ((s->flags & STREAM_AWAITS_ADOPTION) != 0) resume_if_adopted(r, stream);
    }
}

/* ---- the sink ---- */

static void on_add(void *context, struct cluster_stream *stream)
{
    struct cluster_recorder *r = context;
    struct recorded_stream *s = stream->context = mem_alloc(r->writer.state.mem, sizeof *s);

    *s = (struct recorded_stream){.history.states = buf_new(r->writer.state.mem)};
    if (stream->feed->shard == CATALOG_SHARD) r->catalog = stream;
}

static void on_entry(void *context, struct cluster_stream *stream, const struct cluster_entry *e)
{
    struct cluster_recorder *r = context;

    if (r->state == RECORDER_FAILED) return;
    if (stream == r->catalog)
        record_catalog_entry(r, e);
    else
        record_shard_entry(r, stream, e);
}

static void on_gap(void *context, struct cluster_stream *stream, const char *error)
{
    (void)context;
    if (!bytes_start_with(bytes_of_str(error), "NOKEYSPACE"))
        print_problem("cannot continue the changes of shard %u of keyspace %s, which is copied "
                      "again: %s",
                      stream->feed->shard, stream->feed->keyspace, error);
}

static void on_remove(void *context, struct cluster_stream *stream)
{
    struct cluster_recorder *r = context;
    struct generation_state *state = &r->writer.state;
    struct recorded_stream *s = stream->context;

    if (r->is_recording && !s->has_ended) {
        const struct archive_span lost = {max_i64(s->closed_ms, s->created_ms) + 1, INT64_MAX};
        generation_state_add_gap(state, stream->feed->keyspace, lost,
                                 (s->flags & STREAM_IS_LEADERLESS) != 0 && s->closed_ms != 0);
        if (s->dropped_ms != 0)
            generation_state_close_gaps(state, bytes_of_str(stream->feed->keyspace), s->dropped_ms);
    }
    if (r->is_recording)
        generation_state_update_stream(
            state, &(struct segment_record){STATE_STREAM_END, .shard = stream->feed->shard});
    if (r->is_recording) store_history(r, stream);
    buf_free(&s->history.states);
    mem_free(state->mem, s, sizeof *s);
}

static void on_problem(void *context, struct cluster_stream *stream, const char *error)
{
    struct cluster_recorder *r = context;

    if (stream == NULL || stream == r->catalog)
        snprintf(r->problem, sizeof r->problem, "%s", error);
    else
        snprintf(r->problem, sizeof r->problem, "keyspace %s: %s", stream->feed->keyspace, error);
    if (clock_ms() < r->print_due_ms) return;
    r->print_due_ms = clock_ms() + PRINT_INTERVAL_MS;
    print_note("the backup is waiting: %s", r->problem);
}

/* ---- cuts ---- */

/* Records which writes of MODE multi and paxos the times after `previous_ms` have. */
static void record_completeness(struct cluster_recorder *r, int64_t previous_ms,
                                const struct completeness *previous)
{
    const struct archive_span span = span_list_last_complete(&r->writer.state.spans);
    struct completeness_period p = {{max_i64(span.from_ms, previous_ms + 1), span.to_ms},
                                    {.time_ms = span.to_ms}};
    bool has_states = false;

    for (uint32_t i = 0; i < r->feed.reader.n_streams; i++) {
        struct recorded_stream *s = stream_at(r, i)->context;
        if ((s->flags & STREAM_IS_LEADERLESS) == 0) continue;
        const struct completeness *writes = state_history_find(&s->history, span.to_ms);
        if (s->created_ms < span.to_ms && (s->dropped_ms == 0 || s->dropped_ms >= span.to_ms)) {
            completeness_merge(&p.writes, writes != NULL ? writes : previous);
            has_states = true;
        }
        store_history(r, stream_at(r, i));
        state_history_trim(&s->history, span.to_ms);
    }
    if (has_states && span.to_ms > previous_ms) generation_state_add_period(&r->writer.state, &p);
    r->writer.may_store_completeness = r->feed.feature_level >= META_FEATURE_COMPLETENESS;
}

/* Saves the positions of the streams, and adds the times that have become restorable. */
static void prepare_cut(struct cluster_recorder *r)
{
    struct generation_state *state = &r->writer.state;
    const int64_t previous_ms = span_list_last_complete(&state->spans).to_ms;
    const struct completeness previous = generation_state_completeness(state);
    struct buf progress = buf_new(state->mem);

    for (uint32_t i = 0; i < r->feed.reader.n_streams; i++) {
        const struct cluster_stream *stream = stream_at(r, i);
        const struct recorded_stream *s = stream->context;
        const struct stream_progress p = {stream->feed->keyspace, s->created_ms, s->dropped_ms,
                                          cluster_feed_closed_time(&r->feed, stream)};
        generation_state_update_stream(
            state,
            &(struct segment_record){STATE_STREAM, s->flags, .shard = stream->feed->shard,
                                     .position = cluster_stream_position(stream),
                                     .created_ms = s->created_ms, .dropped_ms = s->dropped_ms});
        if (stream != r->catalog) buf_put(&progress, &p, sizeof p);
    }
    generation_state_advance(state, (const void *)progress.at,
                             progress.len / sizeof(struct stream_progress),
                             cluster_feed_closed_time(&r->feed, r->catalog));
    if (span_list_last_complete(&state->spans).to_ms > previous_ms &&
        !cluster_feed_has_stall(&r->feed))
        r->problem[0] = 0;
    record_completeness(r, previous_ms, &previous);
    buf_free(&progress);
}

static void check_open_gaps(struct cluster_recorder *r)
{
    size_t n, i = 0;
    const struct keyspace_gap *gaps = generation_state_gaps(&r->writer.state, &n);

    while (i < n && gaps[i].times.to_ms != INT64_MAX)
        i++;
    if (i == n || r->open_gap_ms == 0) r->open_gap_ms = i == n ? 0 : clock_ms();
    if (i == n || clock_ms() - r->open_gap_ms < OPEN_GAP_MS_MAX) return;
    print_problem("cannot continue the changes of keyspace %s: a shard no longer exists",
                  gaps[i].keyspace);
    r->state = RECORDER_GAP;
}

static void check_feed_state(struct cluster_recorder *r)
{
    if (r->feed.state == CLUSTER_FEED_RUNNING || r->state != RECORDER_RUNNING) return;
    if (r->feed.state == CLUSTER_FEED_REWOUND)
        takeover_report_rewind(r->options->dir);
    else
        print_problem("cannot %s the changes: %s",
                      r->feed.state == CLUSTER_FEED_GAP ? "continue" : "read", r->feed.error);
    r->state = r->feed.state == CLUSTER_FEED_GAP ? RECORDER_GAP : RECORDER_FAILED;
}

void cluster_recorder_poll(struct cluster_recorder *r, int timeout_ms)
{
    const uint64_t deadline_ms = clock_ms() + POLL_BUDGET_MS;
    bool has_written;

    /* Continues while entries arrive, so that another recorder's waiting does not slow this one. */
    do {
        const uint64_t before = segment_writer_size(&r->writer);
        (void)cluster_feed_poll(&r->feed, NULL, 0, timeout_ms);
        update_streams(r);
        check_feed_state(r);
        has_written = segment_writer_size(&r->writer) != before;
        timeout_ms = 0;
    } while (has_written && r->state == RECORDER_RUNNING && clock_ms() < deadline_ms &&
             !segment_writer_is_full(&r->writer));
    if (r->state == RECORDER_RUNNING &&
        (clock_ms() >= r->cut_due_ms || segment_writer_is_full(&r->writer))) {
        prepare_cut(r);
        segment_writer_cut(&r->writer);
        check_open_gaps(r);
        r->cut_due_ms = clock_ms() + CUT_INTERVAL_MS;
    }
    if (r->writer.has_failed) r->state = RECORDER_FAILED;
}

void cluster_recorder_finish(struct cluster_recorder *r)
{
    if (!r->is_recording || r->state == RECORDER_FAILED) return;
    prepare_cut(r);
    segment_writer_finish(&r->writer);
    if (r->writer.has_failed) r->state = RECORDER_FAILED;
}

/* ---- opening ---- */

uint64_t cluster_recorder_selection(const struct archive_options *options)
{
    uint64_t sum = options->without_users && options->keyspaces->n == 0;

    for (int i = 0; i < options->keyspaces->n; i++)
        sum += hash64(bytes_of_str(options->keyspaces->items[i]));
    return sum;
}

static bool resume_streams(struct cluster_recorder *r)
{
    struct segment_record saved;

    for (uint64_t at = 0; generation_state_next_stream(&r->writer.state, &at, &saved);) {
        struct cluster_stream *stream = cluster_feed_add_stream(&r->feed, &saved.position);
        if (stream == NULL) return false;
        *(struct recorded_stream *)stream->context = (struct recorded_stream){
            saved.created_ms, saved.dropped_ms, max_i64(saved.position.closed_ms, saved.created_ms),
            .flags = saved.flags, .history.states = buf_new(r->writer.state.mem)};
        stream->feed->is_paused = (saved.flags & STREAM_AWAITS_ADOPTION) != 0;
    }
    if (r->writer.state.streams.count == 0) cluster_feed_start(&r->feed);
    return r->catalog != NULL;
}

/* Opens the feed, which needs a leader of the metadata. */
static enum cluster_feed_state open_feed(struct cluster_recorder *r)
{
    const struct cluster_feed_sink sink = {r, on_add, on_entry, on_gap, on_remove, on_problem};
    const struct cluster_feed_options options = {.target = r->options->target,
                                                 .keyspaces = r->options->keyspaces};
    const struct retry retry = retry_begin(ELECTION_TIMEOUT_MS, ELECTION_PAUSE_MS);

    while (cluster_feed_open(&r->feed, &options, &sink) != CLUSTER_FEED_RUNNING &&
           strstr(r->feed.error, "NOLEADER ") != NULL && retry_wait(&retry))
        cluster_feed_close(&r->feed);
    return r->feed.state;
}

void cluster_recorder_open(struct cluster_recorder *r, struct archive *a,
                           const struct archive_options *options, struct segment_name name,
                           struct generation_state state)
{
    *r = (struct cluster_recorder){.state = RECORDER_RUNNING,
                                   .options = options,
                                   .cut_due_ms = clock_ms() + CUT_INTERVAL_MS,
                                   .effects = buf_new(a->mem),
                                   .names = buf_new(a->mem)};
    const bool is_open = open_feed(r) == CLUSTER_FEED_RUNNING;
    state.stores_completeness |= is_open && link_fetch_feature_level(&r->feed.reader.link) >=
                                                META_FEATURE_COMPLETENESS;
    segment_writer_open(&r->writer, a, name, state, options->segment_bytes);
    if (is_open) {
        r->is_recording = resume_streams(r);
        if (!r->is_recording) {
            print_problem("full backup %u has an invalid stream position", name.generation);
            r->state = RECORDER_GAP;
        }
    }
    check_feed_state(r);
    if (r->writer.has_failed) r->state = RECORDER_FAILED;
}

void cluster_recorder_close(struct cluster_recorder *r)
{
    r->is_recording = false;
    cluster_feed_close(&r->feed);
    segment_writer_close(&r->writer);
    buf_free(&r->effects);
    buf_free(&r->names);
}
