/* SPDX-License-Identifier: Apache-2.0 */
/* Buffers the entries of a cluster feed, and releases them in *batches*. This module does no I/O.
 * docs/internals/recovery.md defines the terms.
 *
 * A batch has the buffered entries whose commit time is before the batch's time. A change of the
 * catalog is the last entry of its batch. A stream is *settled* after a batch if exactly its
 * entries before that time have been released. If all streams are settled, the batches so far are a
 * cut.
 *
 * Some entries are released before any cut includes them, because they may not fit in memory: those
 * of a snapshot, and large groups of entries that share the commit time of their last entry. These
 * *early* entries leave their stream unsettled until a batch's time has passed that commit time.
 * A merged entry is early too, because no cut may lie between the commit times of its parts.
 *
 * A stream's log is not in the order of commit times, so an entry may be released while an earlier
 * one waits. struct cut_position describes the released entries exactly, after every batch. */
#pragma once

#include "base/buf.h"
#include "base/dlist.h"
#include "mirror/feed/cluster_feed.h"

struct cut_position {
    struct bytes id; /* All entries up to this id are released. */
    /* The last released entry after `id`, or empty. The entries up to this id are released if their
     * commit time is before `before_ms`. */
    struct bytes ahead_id;
    int64_t before_ms;
    /* The earliest time of a cut that can include the released entries, or INT64_MAX if the
     * commit time of some early entries is not known yet. */
    int64_t floor_ms;
};

struct queued_entry;

struct cut_stream {
    /* The caller sets these fields. */
    struct bytes keyspace;
    uint32_t first_slot, last_slot;
    /* The stream's closed time. INT64_MAX if the stream has ended or is reading a snapshot. */
    int64_t closed_ms;
    bool is_loading; /* Nobody relies on the stream's keys, so they need not be part of a cut. */

    /* In MODE multi and paxos: the writes that the released entries are known to have. The caller
     * sets the first value. Without a time, the stream is not settled. */
    struct completeness completeness;

    /* The caller may read these fields. */
    bool has_states;        /* The stream has delivered a state of MODE multi or paxos. */
    struct dlist_link link; /* In cut_queue.streams. */
    bool is_settled;
    bool has_ended; /* The stream's last entry has been released. */

    /* The remaining fields are private. */
    struct buf id, ahead_id;
    int64_t before_ms, floor_ms;
    /* The number of catalog entries that must be released before the stream exists. */
    uint64_t birth;
    struct queued_entry *first, *last;
    struct queued_entry *group; /* The first entry that still lacks its commit time, or NULL. */
    size_t group_bytes;
    uint32_t n_merged; /* The number of buffered entries that are merged. */
    bool is_early;     /* The next entries are early. */
    bool is_replaying; /* The stream has been resumed, and has not reached `ahead_id` again. */
    bool is_successor; /* An earlier stream may have the same keys. */
};

struct cut_queue {
    struct mem *mem;
    struct cut_stream *catalog;
    struct dlist streams; /* All streams but the catalog, in the order in which they were added. */
    size_t bytes;         /* The size of the buffered entries. */
    size_t batch_bytes;   /* A batch has about this size, if more is buffered. */
    uint64_t n_catalog_pushed, n_catalog_released;
    bool bug_forgets_ahead; /* A deliberate bug for the unit test. */
};

#define CUT_STREAM_OF(link_) CONTAINER_OF(link_, struct cut_stream, link)

struct released_entry {
    struct bytes id, effects, adopted;
    int64_t commit_ms;
    bool begins_snapshot;
};

/* Receives each released entry that has effects. Must not add or remove streams. */
typedef void cut_release_fn(void *context, struct cut_stream *s, const struct released_entry *e);

struct cut_batch {
    int64_t time_ms;
    bool is_cut;        /* All streams are settled, except perhaps those that are loading. */
    bool has_entries;   /* The batch has an entry with effects. */
    bool has_live_data; /* Such an entry belongs to a stream that is not loading. */
    bool is_cut_before_catalog; /* Like `is_cut`, without the batch's catalog entry. */
};

/* Starts a stream at `position`. The first stream that is added is the catalog. If `origin` is not
 * NULL, the next entry of that stream is the one that announces the new stream. */
void cut_queue_add(struct cut_queue *q, struct cut_stream *s, const struct cut_position *position,
                   const struct cut_stream *origin);
/* Removes a stream, and frees its entries. */
void cut_queue_remove(struct cut_queue *q, struct cut_stream *s);
/* Buffers the stream's next entry. */
void cut_queue_push(struct cut_queue *q, struct cut_stream *s, const struct cluster_entry *e);
/* Discards the entries of a stream that has a gap. The stream stays unsettled until a snapshot has
 * been released. */
void cut_queue_mark_gap(struct cut_queue *q, struct cut_stream *s);
/* Releases the next batch, which may be empty. With `is_forced`, the batch may exceed the closed
 * times, to free memory while a transaction stays unresolved. Such a batch is not a cut. */
struct cut_batch cut_queue_release(struct cut_queue *q, bool is_forced, cut_release_fn *release,
                                   void *context);

/* Returns whether the entry that announces the stream has been released. */
bool cut_stream_exists(const struct cut_queue *q, const struct cut_stream *s);
/* Returns whether the stream's next entries may have been released before it was resumed. */
static inline bool cut_stream_is_replaying(const struct cut_stream *s)
{
    return s->is_replaying;
}
/* Returns whether more entries of the stream are needed for a batch after `time_ms`. */
bool cut_stream_is_needed(const struct cut_queue *q, const struct cut_stream *s, int64_t time_ms);
/* Returns the stream's position, which is valid until the next call on the queue. */
struct cut_position cut_stream_position(const struct cut_stream *s);
