/* SPDX-License-Identifier: Apache-2.0 */
/* Passes the entries of the cluster feed to the session's queue, and limits their memory. See
 * session.h. */
#include <stdlib.h>

#include "base/minmax.h"
#include "base/text.h"
#include "libclient/report.h"
#include "libclient/tool_mutant.h"
#include "mirror/feed/parse.h"
#include "mirror/feed/streams.h"
#include "mirror/standby/rewind.h"
#include "mirror/standby/session.h"
#include "mirror/standby/suspension.h"

/* ---- the set of streams ---- */

static void free_stream(struct session *s, struct followed_stream *stream)
{
    if (stream->source != NULL) {
        stream->source->context = NULL;
        stream->source->feed->is_paused = true;
    }
    free(stream->name);
    free(stream->keyspace_name);
    free(stream->gap);
    mem_free(&s->mem, stream, sizeof *stream);
}

void session_remove_stream(struct session *s, struct followed_stream *stream)
{
    cut_queue_remove(&s->queue, &stream->cut);
    free_stream(s, stream);
}

static void on_add(void *context, struct cluster_stream *source)
{
    struct session *s = context;
    struct followed_stream *stream = mem_alloc_zeroed(&s->mem, sizeof *stream), **end;

    stream->source = source;
    stream->name = feed_copy_text(bytes_of_str(source->feed->name));
    stream->keyspace_name = feed_copy_text(bytes_of_str(source->feed->keyspace));
    stream->shard = source->feed->shard;
    stream->epoch = source->feed->epoch;
    stream->cut.keyspace = bytes_of_str(stream->keyspace_name);
    stream->cut.first_slot = source->first_slot;
    stream->cut.last_slot = source->last_slot;
    source->context = stream;
    for (end = &s->new_streams; *end != NULL;)
        end = &(*end)->next_new;
    *end = stream;
}

/* Lists the earlier streams that have the same keys, and so are the stream's sources. */
static void list_sources(const struct session *s, const struct saved_stream *saved, struct buf *out)
{
    struct stream_name_parts name;

    if (!parse_feed_stream_name(saved->name, &name)) return;
    for (struct dlist_link *l = s->queue.streams.last; l != NULL; l = l->prev) {
        const struct followed_stream *other = FOLLOWED_STREAM_OF(l);
        if (!bytes_equal(other->cut.keyspace, name.keyspace)) break;
        if (other->cut.first_slot <= saved->last_slot && saved->first_slot <= other->cut.last_slot)
            buf_putf(out, "%s%s", out->len > 0 ? " " : "", other->name);
    }
}

struct followed_stream *session_resume_stream(struct session *s, const struct saved_stream *saved)
{
    struct buf sources = buf_new(&s->mem);

    list_sources(s, saved, &sources);
    const struct stream_position position = {
        .name = saved->name,
        .id = saved->position.id,
        .sources = buf_bytes(&sources),
        .first_slot = saved->first_slot,
        .last_slot = saved->last_slot,
        .epoch = saved->epoch,
        .snapshot_ms = saved->position.floor_ms == INT64_MAX ? INT64_MAX : 0};
    const bool is_added = cluster_feed_add_stream(&s->feed, &position) != NULL;
    buf_free(&sources);
    if (!is_added) return NULL;
    struct followed_stream *stream = s->new_streams;
    s->new_streams = NULL;
    cut_queue_add(&s->queue, &stream->cut, &saved->position, NULL);
    return stream;
}

/* The catalog may be read from before the point at which a keyspace's own state begins. */
static bool is_announcement_wanted(const struct session *s, const struct followed_stream *stream,
                                   struct bytes id)
{
    const struct followed_keyspace *k = session_find_keyspace(s, stream->cut.keyspace);
    const struct followed_keyspace *home = session_find_keyspace(s, BYTES_OF("default"));

    /* Without `default`, a keyspace stops when it is dropped. */
    return home != NULL && !standby_leaves_out(s->standby, stream->cut.keyspace) &&
           feed_id_compare(id, buf_bytes(&(k != NULL ? k : home)->catalog_id)) > 0;
}

static void enqueue_new_streams(struct session *s, const struct followed_stream *origin,
                                const struct cluster_entry *e)
{
    for (struct followed_stream *stream; (stream = s->new_streams) != NULL;) {
        s->new_streams = stream->next_new;
        if (origin == NULL ||
            (&origin->cut == s->queue.catalog && !is_announcement_wanted(s, stream, e->id))) {
            free_stream(s, stream);
            continue;
        }
        const struct cut_position start = {
            .id = bytes_of_str(stream->source->feed->id),
            .floor_ms = stream->source->snapshot_ms == INT64_MAX ? INT64_MAX : 0};
        stream->cut.is_loading = origin->cut.is_loading;
        cut_queue_add(&s->queue, &stream->cut, &start, &origin->cut);
        if (&origin->cut == s->queue.catalog) stream->cut.completeness.time_ms = e->commit_ms;
    }
}

/* ---- the feed's events ---- */

static void on_entry(void *context, struct cluster_stream *source, const struct cluster_entry *e)
{
    struct session *s = context;
    struct followed_stream *stream = source->context;

    enqueue_new_streams(s, stream, e);
    if (stream == NULL) return;
    if (e->precedes_snapshots) session_restart_with_snapshots(s, stream->keyspace_name);
    if (e->omitted.len > 0 && standby_follows_all(s->standby)) (void)session_retry_quietly(s);
    /* The target may have some of the merged log entries, so it is compared with the source. */
    if (e->is_merged && cut_stream_is_replaying(&stream->cut))
        (void)session_restart_comparing_all(s, stream->keyspace_name);
    suspension_note_entry(s, stream, e);
    cut_queue_push(&s->queue, &stream->cut, e);
}

static void on_gap(void *context, struct cluster_stream *source, const char *error)
{
    struct session *s = context;
    struct followed_stream *stream = source->context;

    if (stream == NULL) return;
    cut_queue_mark_gap(&s->queue, &stream->cut);
    free(stream->gap);
    stream->gap = feed_copy_text(bytes_of_str(error));
}

static void on_remove(void *context, struct cluster_stream *source)
{
    struct followed_stream *stream = source->context;

    (void)context;
    if (stream != NULL) stream->source = NULL;
}

static void on_problem(void *context, struct cluster_stream *source, const char *error)
{
    struct session *s = context;

    if (source != NULL && source->context == NULL) return;
    if (s->problem[0] == 0)
        print_problem("%s: source: %s; retrying",
                      source != NULL && source->feed->shard != CATALOG_SHARD
                          ? source->feed->keyspace
                          : "the catalog",
                      error);
    copy_to_str(s->problem, sizeof s->problem, bytes_of_str(error));
}

struct cluster_feed_sink session_make_sink(struct session *s)
{
    return (struct cluster_feed_sink){s, on_add, on_entry, on_gap, on_remove, on_problem};
}

/* ---- gaps ---- */

/* Returns whether a new snapshot may follow the error reply `gap`. A key that is renamed into the
 * prefixes loses no write, so that gap needs no --resnapshot. */
static bool may_resnapshot(const struct session *s, const char *gap)
{
    return s->standby->options->may_resnapshot ||
           (gap != NULL && strcmp(gap, error_by_code(ERROR_FEED_RENAMED)->text) == 0);
}

/* A stream that the feed has removed stays unsettled until the catalog drops its keyspace. */
static void handle_gap(struct session *s, struct followed_stream *stream)
{
    struct followed_keyspace *k = session_find_keyspace(s, stream->cut.keyspace);

    if (stream->source == NULL) return;
    if (!may_resnapshot(s, stream->gap) && !(k != NULL && k->is_copying)) {
        (void)session_fail(s, stream->keyspace_name, MIRROR_FAILED,
                           "source: shard %u: %s; the target is unchanged; --resnapshot replaces "
                           "its data",
                           stream->source->feed->shard, stream->gap);
        return;
    }
    mirror_print(stream->keyspace_name, "starting a new snapshot, because shard %u replied %s",
                 stream->source->feed->shard, stream->gap);
    if (k == NULL || k->is_copying) return;
    /* The next session transfers only the difference. */
    s->standby->needs_snapshots = true;
    (void)session_retry_quietly(s);
}

/* Returns the keyspace if the gap that has ended the feed concerns no other one, or else NULL. The
 * streams of `default` also carry the keys of an ADOPT. */
static const struct followed_keyspace *find_only_keyspace_with_gap(const struct session *s)
{
    const struct cluster_stream *source = s->feed.gap_stream;

    if (source == NULL || strcmp(source->feed->keyspace, "default") == 0) return NULL;
    return session_find_keyspace(s, bytes_of_str(source->feed->keyspace));
}

static bool may_resnapshot_all(const struct session *s, const char *gap)
{
    const struct followed_keyspace *k;

    for (uint64_t at = 0; (k = session_next_keyspace(s, &at)) != NULL;)
        if (!k->is_copying) return may_resnapshot(s, gap);
    return true;
}

static enum mirror_result handle_feed_end(struct session *s)
{
    const struct followed_keyspace *k = find_only_keyspace_with_gap(s);
    const char *gap = s->feed.gap_stream != NULL ? cluster_stream_failure(s->feed.gap_stream)
                                                 : NULL;

    if (s->feed.state == CLUSTER_FEED_REWOUND) return rewind_stop_session(s);
    if (s->feed.state != CLUSTER_FEED_GAP)
        return session_fail(s, s->feed.failed_keyspace, MIRROR_FAILED, "source: %s", s->feed.error);
    if (k != NULL && k->is_loading)
        s->standby->restarts_loading = true;
    else if (k != NULL && (k->is_copying || may_resnapshot(s, gap)))
        standby_mark_resharded(s->standby, k->name);
    else if (may_resnapshot_all(s, gap))
        s->standby->needs_snapshots = true;
    else
        return session_fail(s, NULL, MIRROR_FAILED,
                            "source: %s; the target is unchanged; --resnapshot replaces its data",
                            s->feed.error);
    return session_fail(s, NULL, MIRROR_RETRY, "source: %s", s->feed.error);
}

/* ---- reading ---- */

static void update_stream(struct session *s, struct followed_stream *stream)
{
    const struct cluster_stream *source = stream->source;

    if (stream->gap != NULL) handle_gap(s, stream);
    free(stream->gap);
    stream->gap = NULL;
    stream->cut.closed_ms = source == NULL || source->snapshot_ms == INT64_MAX
                                ? INT64_MAX
                                : cluster_feed_closed_time(&s->feed, source);
    if (IS_MUTANT(tool_mutant, standby_ignores_closed))
        stream->cut.closed_ms = max_i64(stream->cut.closed_ms, s->queue.catalog->closed_ms);
    if (source != NULL) stream->epoch = source->feed->epoch;
}

/* While the queue is full, reads only the streams that the next batch waits for. */
static void pause_streams_ahead(struct session *s)
{
    int64_t time_ms = s->queue.catalog->closed_ms;

    for (struct dlist_link *l = s->queue.streams.first; l != NULL; l = l->next)
        if (cut_stream_exists(&s->queue, CUT_STREAM_OF(l)))
            time_ms = min_i64(time_ms, CUT_STREAM_OF(l)->closed_ms);
    for (struct dlist_link *l = s->queue.streams.first; l != NULL; l = l->next) {
        const struct followed_stream *stream = FOLLOWED_STREAM_OF(l);
        if (stream->source != NULL)
            stream->source->feed->is_paused = s->queue.bytes > QUEUE_BYTES &&
                                              !cut_stream_is_needed(&s->queue, &stream->cut,
                                                                    time_ms);
    }
}

static bool has_readable_stream(const struct feed_reader *r)
{
    for (uint32_t i = 0; i < r->n_streams; i++)
        if (r->streams[i]->is_readable && !r->streams[i]->is_paused) return true;
    return false;
}

enum mirror_result session_read_source(struct session *s, int timeout_ms)
{
    const struct feed_reader *r = &s->feed.reader;
    const size_t bytes_max = s->queue.bytes + QUEUE_BYTES / 4;
    uint32_t n_polls = 0;

    pause_streams_ahead(s);
    do {
        if (cluster_feed_poll(&s->feed, NULL, 0, n_polls == 0 ? timeout_ms : 0) !=
            CLUSTER_FEED_RUNNING)
            return handle_feed_end(s);
    } while (++n_polls < r->n_streams && s->queue.bytes < bytes_max && has_readable_stream(r));
    update_stream(s, FOLLOWED_STREAM_OF(&s->queue.catalog->link));
    for (struct dlist_link *l = s->queue.streams.first; l != NULL; l = l->next)
        update_stream(s, FOLLOWED_STREAM_OF(l));
    return s->result;
}
