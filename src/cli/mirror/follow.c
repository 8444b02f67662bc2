/* SPDX-License-Identifier: Apache-2.0 */
/* Passes the entries of a keyspace's feed streams to their writers. See mirror.h. */
#include <stdlib.h>

#include "cli/mirror/writer.h"

struct follower {
    struct mirror *m;
    struct writer *writers;
    struct pollfd *fds; /* One for each writer. */
    uint32_t n;
    bool is_complete; /* No shard was receiving a snapshot at the last check. */
};

/* ---- gaps ---- */

static bool lists_stream(const struct value *streams, const struct feed_stream *s)
{
    const struct value *v = streams + 1;
    struct feed_name name;

    for (uint32_t i = 0; i < streams->n; i++, v += v->span)
        if (feed_name_parse(value_text(v), &name) && name.shard == s->shard) return true;
    return false;
}

/* Starts a new snapshot of one shard, or of all shards if the source has been resharded.
 * The shard keeps its data and its cursor until the first entry arrives. */
static enum mirror_result take_new_snapshot(struct mirror *m, struct feed_stream *s)
{
    struct owned_reply streams = {0};
    enum mirror_result result = MIRROR_CALL(m, &m->source.link, &streams, "KEYSPACE", "FEED",
                                            m->keyspace);

    if (result == MIRROR_OK && lists_stream(streams.reply, s)) {
        feed_stream_rewind(s, BYTES_OF("0"));
    } else if (result == MIRROR_OK) {
        m->must_restart = true;
        result = mirror_error(m, MIRROR_RETRY, "%s", "");
    }
    owned_reply_free(&streams);
    return result;
}

static enum mirror_result handle_failure(struct mirror *m, const struct feed_event *e)
{
    const bool is_gap = is_code(e->reply, "GONE") || is_code(e->reply, "LOST");
    const struct writer *w = e->stream->context;

    /* A new snapshot destroys nothing usable if the shard is incomplete anyway. */
    if (is_gap && (m->options->resnapshots || mirror_cursor_is_partial(bytes_of_str(w->stored)))) {
        mirror_report(m, "starting a new snapshot, because shard %u replied %s", e->stream->shard,
                      e->error);
        return take_new_snapshot(m, e->stream);
    }
    return mirror_error(m, MIRROR_FAILED, "source: shard %u: %s%s", e->stream->shard, e->error,
                        is_gap ? "; the target is unchanged; --resnapshot replaces its data"
                        : is_code(e->reply, "NOKEYSPACE")
                            ? "; the target is unchanged; --replace replaces its data"
                            : "");
}

/* ---- resharding ---- */

static bool has_all_finished(const struct follower *f)
{
    for (uint32_t i = 0; i < f->n; i++)
        if (!f->writers[i].stream->is_finished || !writer_is_idle(&f->writers[i])) return false;
    return true;
}

static int compare_shards(const void *a, const void *b)
{
    const uint32_t x = (*(struct feed_stream *const *)a)->shard;
    const uint32_t y = (*(struct feed_stream *const *)b)->shard;

    return (x > y) - (x < y);
}

/* The reader has added the successors after the writers' streams. The shards of one
 * resharding are numbered in slot order. */
static enum mirror_result follow_resharding(struct follower *f)
{
    const struct feed_reader *r = &f->m->source;
    const uint32_t n = r->n_streams - f->n;
    const size_t size = n * sizeof(struct feed_stream *);

    if (n == 0) return mirror_error(f->m, MIRROR_FAILED, "the source's feed has no successor");
    struct feed_stream **successors = mem_alloc(&f->m->mem, size);
    memcpy(successors, r->streams + f->n, size);
    qsort(successors, n, sizeof(struct feed_stream *), compare_shards);
    const enum mirror_result result = mirror_follow_resharding(f->m, successors, n);
    mem_free(&f->m->mem, successors, size);
    return result == MIRROR_OK ? mirror_error(f->m, MIRROR_RETRY, "%s", "") : result;
}

/* ---- the loop ---- */

static enum mirror_result handle_event(struct mirror *m, const struct feed_event *e)
{
    if (e->stream == NULL) return MIRROR_OK;
    struct writer *w = e->stream->context;
    if (w == NULL) {
        e->stream->is_paused = true; /* The target has no shard for a successor yet. */
        return MIRROR_OK;
    }
    if (e->kind == FEED_ENTRIES) writer_add(w, e->entries, e->n_entries);
    if (e->kind == FEED_IDLE) writer_add_heartbeat(w);
    if (e->kind == FEED_RETRYING && e->stream->failures == 1)
        problem("%s: source: %s; retrying", m->keyspace, e->error);
    return e->kind == FEED_FAILED ? handle_failure(m, e) : MIRROR_OK;
}

/* Reports when the last snapshot ends, and when the first one begins. */
static void report_progress(struct follower *f, bool is_first)
{
    bool is_complete = true;

    for (uint32_t i = 0; i < f->n && is_complete; i++)
        is_complete = !mirror_cursor_is_partial(bytes_of_str(f->writers[i].stored));
    if (is_first || is_complete != f->is_complete)
        mirror_report(f->m, is_complete ? "following the source" : "copying a snapshot");
    f->is_complete = is_complete;
}

static enum mirror_result step(struct follower *f)
{
    uint64_t due_ms = UINT64_MAX;

    for (uint32_t i = 0; i < f->n; i++) {
        const enum mirror_result result = writer_step(&f->writers[i], &f->fds[i]);
        if (result != MIRROR_OK) return result;
        if (f->writers[i].due_ms < due_ms) due_ms = f->writers[i].due_ms;
    }
    report_progress(f, false);
    if (has_all_finished(f)) return follow_resharding(f);
    const uint64_t now = clock_ms();
    const struct feed_event e = feed_reader_wait(&f->m->source, f->fds, f->n,
                                                 due_ms > now ? (int)(due_ms - now) : 0);
    return handle_event(f->m, &e);
}

enum mirror_result mirror_follow(struct mirror *m)
{
    const uint32_t n = m->shards.reply->n;
    const struct value *row = m->shards.reply + 1;
    struct follower f = {.m = m,
                         .writers = mem_alloc_zeroed(&m->mem, n * sizeof *f.writers),
                         .fds = mem_alloc_zeroed(&m->mem, n * sizeof *f.fds)};
    enum mirror_result result = MIRROR_OK;

    for (; f.n < n && result == MIRROR_OK; f.n++, row += row->span)
        result = writer_open(&f.writers[f.n], m, row);
    if (result == MIRROR_OK) report_progress(&f, true);
    while (result == MIRROR_OK)
        result = step(&f);
    for (uint32_t i = 0; i < f.n; i++)
        writer_close(&f.writers[i]);
    while (m->source.n_streams > 0)
        feed_reader_remove(&m->source, m->source.streams[0]);
    mem_free(&m->mem, f.writers, n * sizeof *f.writers);
    mem_free(&m->mem, f.fds, n * sizeof *f.fds);
    return result;
}
