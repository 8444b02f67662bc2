/* SPDX-License-Identifier: Apache-2.0 */
/* Passes the entries of a keyspace's feed streams to their writers. See legacy.h. */
#include <stdlib.h>

#include "libclient/report.h"
#include "mirror/legacy/writer.h"

struct mirror_follower {
    struct mirror *m;
    struct mirror_writer *writers;
    struct pollfd *fds; /* One for each writer. */
    uint32_t n_writers;
    bool are_snapshots_done; /* No shard was receiving a snapshot at the last check. */
};

/* ---- gaps ---- */

static bool is_stream_listed(const struct resp_value *streams, const struct feed_stream *s)
{
    struct stream_name_parts name;

    FOR_ELEMENTS (v, streams)
        if (parse_feed_stream_name(value_text(v), &name) && name.shard == s->shard) return true;
    return false;
}

/* Starts a new snapshot of one shard, or of all shards if the source has been resharded.
 * The shard keeps its data and its cursor until the first entry arrives. */
static enum mirror_result start_new_snapshot(struct mirror *m, struct feed_stream *s)
{
    struct owned_reply streams = {0};
    enum mirror_result result = MIRROR_CALL(m, &m->source.link, &streams, "KEYSPACE", "FEED",
                                            m->keyspace);

    if (result == MIRROR_OK && is_stream_listed(streams.reply, s)) {
        feed_stream_rewind(s, BYTES_OF("0"));
    } else if (result == MIRROR_OK) {
        m->needs_new_snapshots = true;
        result = target_retry_quietly(&m->target);
    }
    owned_reply_free(&streams);
    return result;
}

static enum mirror_result handle_source_failure(struct mirror *m, const struct feed_event *e)
{
    const bool is_gap = has_error_code(e->reply, "GONE") || has_error_code(e->reply, "LOST");
    const struct mirror_writer *w = e->stream->context;

    /* A shard whose snapshot is incomplete has no usable data, so a new snapshot may always replace
     * it. */
    if (is_gap &&
        (m->options->may_resnapshot || mirror_cursor_is_partial(bytes_of_str(w->stored_cursor)))) {
        mirror_print(m->keyspace, "starting a new snapshot, because shard %u replied %s",
                     e->stream->shard, e->error);
        return start_new_snapshot(m, e->stream);
    }
    return target_set_error(&m->target, MIRROR_FAILED, "source: shard %u: %s%s", e->stream->shard,
                            e->error,
                            is_gap ? "; the target is unchanged; --resnapshot replaces its data"
                            : has_error_code(e->reply, "NOKEYSPACE")
                                ? "; the target is unchanged; --replace replaces its data"
                                : "");
}

/* ---- resharding ---- */

static bool are_all_streams_applied(const struct mirror_follower *f)
{
    for (uint32_t i = 0; i < f->n_writers; i++)
        if (!f->writers[i].stream->is_finished || !mirror_writer_is_idle(&f->writers[i]))
            return false;
    return true;
}

static int compare_streams_by_shard(const void *a, const void *b)
{
    const uint32_t x = (*(struct feed_stream *const *)a)->shard;
    const uint32_t y = (*(struct feed_stream *const *)b)->shard;

    return (x > y) - (x < y);
}

/* Reshards the target after the source was resharded. The streams of the new shards follow the
 * writers' streams in r->streams. Sorting them by shard number puts them in slot order. */
static enum mirror_result follow_resharding(struct mirror_follower *f)
{
    const struct feed_reader *r = &f->m->source;
    const uint32_t n = r->n_streams - f->n_writers;
    const size_t size = n * sizeof(struct feed_stream *);

    if (n == 0)
        return target_set_error(&f->m->target, MIRROR_FAILED, "the source's feed has no successor");
    struct feed_stream **successors = mem_alloc(&f->m->mem, size);
    memcpy(successors, r->streams + f->n_writers, size);
    qsort(successors, n, sizeof(struct feed_stream *), compare_streams_by_shard);
    const enum mirror_result result = mirror_follow_resharding(f->m, successors, n);
    mem_free(&f->m->mem, successors, size);
    return result == MIRROR_OK ? target_retry_quietly(&f->m->target) : result;
}

/* ---- the loop ---- */

static enum mirror_result handle_feed_event(struct mirror *m, const struct feed_event *e)
{
    if (e->stream == NULL) return MIRROR_OK;
    struct mirror_writer *w = e->stream->context;
    if (w == NULL) {
        /* Pause a stream that a resharding of the source created, because the target has no shard
         * for it yet. */
        e->stream->is_paused = true;
        return MIRROR_OK;
    }
    if (e->kind == FEED_ENTRIES) mirror_writer_add_entries(w, e->entries, e->n_entries);
    if (e->kind == FEED_IDLE) mirror_writer_add_heartbeat(w);
    if (e->kind == FEED_RETRYING && e->stream->n_failures == 1)
        print_problem("%s: source: %s; retrying", m->keyspace, e->error);
    return e->kind == FEED_FAILED ? handle_source_failure(m, e) : MIRROR_OK;
}

/* Prints a status line on the first call, and whenever the mirror changes between copying snapshots
 * and following the source. */
static void report_snapshot_progress(struct mirror_follower *f, bool is_first)
{
    bool is_complete = true;

    for (uint32_t i = 0; i < f->n_writers && is_complete; i++)
        is_complete = !mirror_cursor_is_partial(bytes_of_str(f->writers[i].stored_cursor));
    if (is_first || is_complete != f->are_snapshots_done)
        mirror_print(f->m->keyspace, is_complete ? "following the source" : "copying a snapshot");
    f->are_snapshots_done = is_complete;
}

static enum mirror_result run_follow_iteration(struct mirror_follower *f)
{
    uint64_t due_ms = UINT64_MAX;

    for (uint32_t i = 0; i < f->n_writers; i++) {
        const enum mirror_result result = mirror_writer_do_io(&f->writers[i], &f->fds[i]);
        if (result != MIRROR_OK) return result;
        if (f->writers[i].due_ms < due_ms) due_ms = f->writers[i].due_ms;
    }
    report_snapshot_progress(f, false);
    if (are_all_streams_applied(f)) return follow_resharding(f);
    const uint64_t now = clock_ms();
    const struct feed_event e = feed_reader_wait(&f->m->source, f->fds, f->n_writers,
                                                 due_ms > now ? (int)(due_ms - now) : 0);
    return handle_feed_event(f->m, &e);
}

enum mirror_result mirror_follow(struct mirror *m)
{
    const uint32_t n = m->target_shards.reply->n;
    const struct resp_value *row = m->target_shards.reply + 1;
    struct mirror_follower f = {.m = m,
                                .writers = mem_alloc_zeroed(&m->mem, n * sizeof *f.writers),
                                .fds = mem_alloc_zeroed(&m->mem, n * sizeof *f.fds)};
    enum mirror_result result = MIRROR_OK;

    for (; f.n_writers < n && result == MIRROR_OK; f.n_writers++, row += row->span)
        result = mirror_writer_open(&f.writers[f.n_writers], m, row);
    if (result == MIRROR_OK) report_snapshot_progress(&f, true);
    while (result == MIRROR_OK)
        result = run_follow_iteration(&f);
    for (uint32_t i = 0; i < f.n_writers; i++)
        mirror_writer_close(&f.writers[i]);
    while (m->source.n_streams > 0)
        feed_reader_remove_stream(&m->source, m->source.streams[0]);
    mem_free(&m->mem, f.writers, n * sizeof *f.writers);
    mem_free(&m->mem, f.fds, n * sizeof *f.fds);
    return result;
}
