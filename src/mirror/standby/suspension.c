/* SPDX-License-Identifier: Apache-2.0 */
/* Suspends and resumes the keyspaces of a standby. See suspension.h. */
#include "mirror/standby/suspension.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/minmax.h"
#include "base/text.h"
#include "host/os/allocation.h"
#include "libclient/report.h"
#include "mirror/feed/completeness_text.h"
#include "mirror/feed/parse.h"
#include "mirror/feed/streams.h"
#include "mirror/target/options.h"

enum {
    SUSPEND_AFTER_MS = 5000, /* Longer than an election. */
    PROBE_BLOCK_MS = 500,
    /* Connecting to a hung server blocks, so the probes pause for this multiple of their time. */
    PROBE_PAUSE_FACTOR = 4,
};

struct suspended_keyspace {
    struct suspended_keyspace *next;
    char name[KEYSPACE_NAME_SIZE];
    struct completeness completeness; /* Of its stored cut. */
    /* The stalled stream and its position. NULL if the keyspace depends on another one. */
    char *stream, *id;
    uint32_t shard, epoch;
    int64_t closed_ms;
};

/* A shard outside the session, which a part of a transaction in `keyspace` has named. */
struct foreign_shard {
    char keyspace[KEYSPACE_NAME_SIZE];
    int64_t shard, commit_ms;
};

/* ---- the list ---- */

bool standby_is_suspended(const struct standby *p, struct bytes keyspace)
{
    for (const struct suspended_keyspace *k = p->suspended; k != NULL; k = k->next)
        if (bytes_equal_str(keyspace, k->name)) return true;
    return false;
}

void suspension_limit_completeness(const struct standby *p, struct completeness *c)
{
    for (const struct suspended_keyspace *k = p->suspended; k != NULL; k = k->next)
        completeness_merge(c, &k->completeness);
}

const char *suspension_describe(const struct standby *p, char *out, size_t size)
{
    const struct suspended_keyspace *k = p->suspended;
    char time[TIMESTAMP_TEXT_MAX];

    out[0] = 0;
    if (k == NULL) return out;
    size_t len = (size_t)snprintf(out, size, "shard %u of the source is unavailable", k->shard);
    for (; k != NULL && len < size; k = k->next)
        len += (size_t)snprintf(out + len, size - len, "; keyspace %s is complete until %s",
                                k->name,
                                timestamp_format(completeness_floor_ms(&k->completeness), time));
    return out;
}

static struct suspended_keyspace *suspend(struct session *s, const struct followed_keyspace *k)
{
    struct suspended_keyspace *added = calloc_or_exit(1, sizeof *added),
                              **end = &s->standby->suspended;

    memcpy(added->name, k->name, sizeof k->name);
    added->completeness.time_ms = k->cut_ms;
    if (k->completeness.time_ms != 0) completeness_merge(&added->completeness, &k->completeness);
    while (*end != NULL)
        end = &(*end)->next;
    (void)session_retry_quietly(s);
    return *end = added;
}

/* A keyspace without a stored cut does not exist on the target. `default` is suspended instead,
 * because its position in the catalog must not pass the creation. */
static const struct followed_keyspace *choose_keyspace(const struct session *s,
                                                       const struct followed_keyspace *k)
{
    const struct followed_keyspace *home = session_find_keyspace(s, BYTES_OF("default"));

    return k != NULL && k->cut_ms == 0 && home != NULL ? home : k;
}

void suspension_add_dependent(struct session *s, const struct followed_keyspace *k)
{
    k = choose_keyspace(s, k);
    if (standby_is_suspended(s->standby, bytes_of_str(k->name))) return;
    mirror_print(k->name, "suspended, because its next change involves a suspended keyspace");
    (void)suspend(s, k);
}

/* Resumes `only` and all dependent keyspaces, or all keyspaces if `only` is NULL. */
static enum mirror_result resume(struct session *s, const struct suspended_keyspace *only)
{
    for (struct suspended_keyspace **at = &s->standby->suspended, *k; (k = *at) != NULL;) {
        if (only != NULL && k != only && k->stream != NULL) {
            at = &k->next;
            continue;
        }
        *at = k->next;
        free(k->stream);
        free(k->id);
        free(k);
    }
    return session_retry_quietly(s);
}

enum mirror_result suspension_resume_all(struct session *s)
{
    return resume(s, NULL);
}

/* ---- transactions ---- */

static bool follows_shard(const struct session *s, int64_t shard)
{
    for (struct dlist_link *l = s->queue.streams.first; l != NULL; l = l->next)
        if (FOLLOWED_STREAM_OF(l)->shard == shard) return true;
    return false;
}

static void note_foreign_shard(struct session *s, struct foreign_shard added)
{
    struct foreign_shard *all = (void *)s->foreign_shards.at;

    for (size_t i = 0; i < s->foreign_shards.len / sizeof added; i++) {
        if (all[i].shard != added.shard || strcmp(all[i].keyspace, added.keyspace) != 0) continue;
        all[i].commit_ms = min_i64(all[i].commit_ms, added.commit_ms);
        return;
    }
    buf_put(&s->foreign_shards, &added, sizeof added);
}

void suspension_note_entry(struct session *s, const struct followed_stream *stream,
                           const struct cluster_entry *e)
{
    if (s->standby->suspended == NULL || !e->is_txn_part) return;
    const struct cut_position applied = cut_stream_position(&stream->cut);
    struct foreign_shard named = {.commit_ms = e->commit_ms};

    if (applied.ahead_id.len > 0 && feed_id_compare(e->id, applied.ahead_id) <= 0 &&
        e->commit_ms < applied.before_ms)
        return;
    copy_to_str(named.keyspace, sizeof named.keyspace, stream->cut.keyspace);
    for (size_t from = 0, to = 0; to <= e->txn_shards.len; to++) {
        if (to < e->txn_shards.len && e->txn_shards.at[to] != ',') continue;
        if (!parse_i64((struct bytes){e->txn_shards.at + from, to - from}, &named.shard))
            named.shard = -1;
        if (!follows_shard(s, named.shard)) note_foreign_shard(s, named);
        from = to + 1;
    }
}

/* A shard may only be new. The session knows it by the time that a batch reaches the part. */
static void suspend_dependents(struct session *s, int64_t time_ms)
{
    struct foreign_shard *all = (void *)s->foreign_shards.at;
    size_t n_retained = 0;

    for (size_t i = 0; i < s->foreign_shards.len / sizeof *all; i++) {
        const struct followed_keyspace *k = session_find_keyspace(s, bytes_of_str(all[i].keyspace));
        if (follows_shard(s, all[i].shard)) continue;
        if (k != NULL && all[i].commit_ms < time_ms) suspension_add_dependent(s, k);
        all[n_retained++] = all[i];
    }
    s->foreign_shards.len = n_retained * sizeof *all;
}

/* ---- stalled streams ---- */

/* In MODE multi and paxos, the closed time also stands still while a stream catches up. */
static bool is_failing(const struct session *s, const struct followed_stream *stream)
{
    const struct followed_keyspace *k = session_find_keyspace(s, stream->cut.keyspace);
    const struct cluster_stream *source = stream->source;

    return source != NULL && !source->feed->is_paused &&
           (source->feed->n_failures > 0 ||
            (cluster_stream_is_stalled(source) &&
             (k == NULL || options_have_leader((const char *)k->policy.at))));
}

/* Returns a stream that has been failing for long while the catalog was readable, or NULL. */
static const struct followed_stream *find_unavailable_stream(struct session *s)
{
    const bool has_catalog = !is_failing(s, FOLLOWED_STREAM_OF(&s->queue.catalog->link));
    const struct followed_stream *found = NULL;
    const uint64_t now_ms = clock_ms();

    for (struct dlist_link *l = s->queue.streams.first; l != NULL; l = l->next) {
        struct followed_stream *stream = FOLLOWED_STREAM_OF(l);
        if (!has_catalog || !cut_stream_exists(&s->queue, &stream->cut) || !is_failing(s, stream))
            stream->suspend_due_ms = 0;
        else if (stream->suspend_due_ms == 0)
            stream->suspend_due_ms = now_ms + SUSPEND_AFTER_MS;
        else if (now_ms >= stream->suspend_due_ms)
            found = stream;
    }
    return found;
}

static void suspend_if_unavailable(struct session *s)
{
    const struct followed_stream *stream = find_unavailable_stream(s);

    /* A switchover needs all keyspaces. */
    if (stream == NULL || s->standby->options->is_switchover || s->keyspaces.count < 2 ||
        session_has_copying_keyspace(s))
        return;
    const struct followed_keyspace *k = choose_keyspace(
        s, session_find_keyspace(s, stream->cut.keyspace));
    const struct feed_stream *feed = stream->source->feed;
    if (k == NULL) return;
    print_problem("%s: suspended, because shard %u of the source is unavailable; the other "
                  "keyspaces continue",
                  k->name, feed->shard);
    struct suspended_keyspace *added = suspend(s, k);
    added->stream = feed_copy_text(bytes_of_str(feed->name));
    added->id = feed_copy_text(bytes_of_str(feed->id));
    added->shard = feed->shard;
    added->epoch = feed->epoch;
    added->closed_ms = cluster_feed_closed_time(&s->feed, stream->source);
}

/* ---- probes ---- */

static void open_probes(struct session *s)
{
    static const struct feed_reader_options reading = {.block_ms = PROBE_BLOCK_MS,
                                                       .count = FEED_XREAD_COUNT};
    struct cluster_link link = s->feed.reader.link;

    link.is_open = false;
    feed_reader_open_with_link(&s->probes, &link, &reading);
    for (struct suspended_keyspace *k = s->standby->suspended; k != NULL; k = k->next) {
        if (k->stream == NULL) continue;
        struct feed_stream *probe = feed_reader_add_stream(&s->probes, bytes_of_str(k->stream),
                                                           bytes_of_str(k->id), BYTES_OF(""));
        check(probe != NULL);
        probe->context = k;
        probe->epoch = k->epoch;
    }
}

/* After a permanent error or the end of the stream, a session must decide what follows. */
static bool has_advanced(const struct feed_event *e)
{
    if (e->kind != FEED_ENTRIES) return e->kind == FEED_FAILED;
    const struct suspended_keyspace *k = e->stream->context;

    for (const struct feed_entry *entry = e->entries; entry < e->entries + e->n_entries; entry++)
        if (max_i64(row_parse_number(entry->fields, "closed"),
                    row_parse_number(entry->fields, "promised")) > k->closed_ms)
            return true;
    return e->stream->is_finished;
}

static enum mirror_result poll_probes(struct session *s)
{
    const uint64_t start_ms = clock_ms();

    if (s->standby->suspended == NULL || start_ms < s->probe_due_ms) return MIRROR_OK;
    if (s->probes.n_streams == 0) open_probes(s);
    const struct feed_event e = feed_reader_wait(&s->probes, NULL, 0, 0);
    s->probe_due_ms = clock_ms() + PROBE_PAUSE_FACTOR * (clock_ms() - start_ms);
    return has_advanced(&e) ? resume(s, e.stream->context) : MIRROR_OK;
}

enum mirror_result suspension_update(struct session *s, int64_t time_ms)
{
    suspend_dependents(s, time_ms);
    if (s->result == MIRROR_OK) suspend_if_unavailable(s);
    return s->result == MIRROR_OK ? poll_probes(s) : s->result;
}
