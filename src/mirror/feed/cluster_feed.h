/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the catalog stream and the full form of every shard's stream, and reports up to which time
 * the entries form a complete cut. docs/internals/recovery.md defines the terms.
 *
 *      if (cluster_feed_open(&f, &options, &sink) != CLUSTER_FEED_RUNNING) ...
 *      cluster_feed_add_stream(&f, &saved[i]);    for each stream, to resume
 *      cluster_feed_start(&f);                    or this, to start with snapshots
 *      while (cluster_feed_poll(&f, NULL, 0, 100) == CLUSTER_FEED_RUNNING)
 *          apply the entries whose commit time is before every cluster_feed_closed_time();
 *
 * The sink receives each stream's entries in log order, which is not the order of their commit
 * times. The streams are interleaved arbitrarily, except that a stream starts only after the
 * streams that a resharding has replaced with it have ended. The streams of a keyspace that ADOPT
 * has created may start before the last writes to those keys have arrived from `default`.
 *
 * The feed follows new keyspaces, reshardings and forced failovers, and retries without a limit. */
#pragma once

#include "data/archive/completeness.h"
#include "data/archive/cut_tracker.h"
#include "libclient/arg_list.h"
#include "meta/feed/feed_name.h"
#include "mirror/feed/reader.h"

enum { CATALOG_SHARD = 0 }; /* The shard number of the catalog stream. */

/* Everything that a sink must save to resume a stream. */
struct stream_position {
    struct bytes name;
    struct bytes id; /* The last entry that is not needed again, or "0" for a snapshot. */
    /* The names of the streams to finish first, separated by spaces. Streams that are not resumed
     * count as finished. */
    struct bytes sources;
    uint32_t first_slot, last_slot;
    uint32_t epoch;      /* Of the last forced failover that is known, or 0. */
    int64_t snapshot_ms; /* See struct cluster_stream. */
    int64_t closed_ms;   /* The closed time of the entry `id`, or 0. */
};

struct cluster_stream {
    /* Has the name, the keyspace, the shard and the id. The sink may set `is_paused`. */
    struct feed_stream *feed;
    uint32_t first_slot, last_slot; /* The hash slots that a flush in this stream deletes. */
    /* The stream can be part of a cut only if the cut time is after this time. The value is the
     * commit time of the last snapshot, 0 without one, and INT64_MAX during a snapshot. */
    int64_t snapshot_ms;
    /* A resharding has announced the stream as MODE multi or paxos. Is not set in on_add(). */
    bool is_leaderless_successor;
    void *context; /* For the sink. */

    /* The remaining fields are private. */
    int64_t closed_ms;
    bool awaits_commit; /* The last entry with effects had no commit time. */
    struct {
        int64_t closed_ms;
        uint64_t due_ms; /* When to report that `closed_ms` has not changed. */
        bool is_reported;
    } stall;
    struct {
        uint64_t due_ms, pause_ms;
    } move;        /* When to try another server, because the serving replica is isolated. */
    char *failure; /* The error reply that has stopped the stream, or NULL. */
};

struct cluster_entry {
    struct bytes id, effects;
    int64_t commit_ms; /* 0 if the entry takes effect together with the next one that has a time. */
    int64_t closed_ms; /* The stream's latest closed time that always holds, or 0. */
    /* In MODE multi and paxos, an entry with a commit time completes a *state*. A cut has the last
     * state before its time, and so only the writes that `completeness` describes. */
    bool is_state;
    struct completeness completeness;
    /* A snapshot may begin again, for example after a failover. Its first effect is a flush. */
    bool begins_snapshot, ends_snapshot;
    /* The entry has several log entries (feed/renamed.h), and the latest of their commit times. */
    bool is_merged;
    bool is_txn_part;
    struct bytes txn_shards; /* Of a part: all shards, or its own and the hub, with commas. */
    bool ends_stream;        /* A resharding or a DROP has ended the stream. */
    bool precedes_snapshots; /* The streams that continue this one start with snapshots. */
    /* In the catalog stream: the keyspace that has adopted its keys from `default`, or empty. */
    struct bytes adopted;
    /* In the catalog stream: "functions", "users" or "functions,users" if the user may not read
     * those keys, or empty. */
    struct bytes omitted;
};

/* The pointers that a callback receives are valid during the call. A `struct cluster_stream` is
 * valid until its on_remove(). */
struct cluster_feed_sink {
    void *context;
    /* Reports a new stream, before the entry that announces the stream. Is also called by
     * cluster_feed_add_stream(). */
    void (*on_add)(void *context, struct cluster_stream *s);
    /* Reports an entry. An entry is left out if it has only a closed time. */
    void (*on_entry)(void *context, struct cluster_stream *s, const struct cluster_entry *e);
    /* Reports that the stream's next entries are lost. The feed then takes a snapshot of the
     * stream, or removes the stream if its keyspace was dropped. */
    void (*on_gap)(void *context, struct cluster_stream *s, const char *error);
    /* Reports that the feed is about to free the stream. */
    void (*on_remove)(void *context, struct cluster_stream *s);
    /* Reports a repeated failure, or a stalled closed time. `s` may be NULL. */
    void (*on_problem)(void *context, struct cluster_stream *s, const char *error);
};

struct cluster_feed_options {
    const struct cli_target *target;
    /* The keyspaces to follow, or an empty list for all. A keyspace that adopts keys from a
     * followed `default` is followed too. The catalog stream is not filtered. */
    const struct arg_list *keyspaces;
    /* If not NULL and open, a link to `target` that the feed takes over. */
    struct cluster_link *link;
    /* The prefixes of the keys to follow. NULL or empty for all. */
    const struct arg_list *prefixes;
};

enum cluster_feed_state {
    CLUSTER_FEED_RUNNING = 1,
    CLUSTER_FEED_UNSUPPORTED, /* The cluster is below feature level 5. */
    /* Entries of the catalog or of a resharded stream are lost. A new feed must start with
     * snapshots. */
    CLUSTER_FEED_GAP,
    CLUSTER_FEED_REWOUND, /* A position belongs to another history (history.h). */
    CLUSTER_FEED_FAILED,  /* A permanent failure, such as a missing permission. */
};

struct cluster_feed {
    enum cluster_feed_state state;
    char error[LINK_ERROR_MAX + 256]; /* The reason for any state but CLUSTER_FEED_RUNNING. */
    /* The stream that has caused CLUSTER_FEED_GAP, or NULL if that was the catalog stream. */
    const struct cluster_stream *gap_stream;
    const char *failed_keyspace; /* The one whose stream has caused CLUSTER_FEED_FAILED, or NULL. */
    /* The sink may send commands with feed_reader_query(), but not from a callback. The context of
     * each of the reader's streams is its struct cluster_stream. */
    struct feed_reader reader;
    char catalog_name[64]; /* The name of the catalog stream, which identifies the cluster. */
    /* The name with the prefixes, under which the feed reads that stream. */
    char catalog_stream[FEED_NAME_MAX];
    int feature_level; /* From the catalog's entries. 0 stands for level 5. */
    /* The sink may set this. A shard's permanent error is then a problem that the feed retries. */
    bool retries_refused_streams;

    /* The remaining fields are private. */
    struct cluster_feed_options options;
    struct cluster_feed_sink sink;
    struct mem mem;
    struct cut_tracker tracker;
    uint64_t repair_due_ms; /* When to look up the failed streams in the catalog, or 0. */
    int64_t adopted_ms; /* The last ADOPT whose keys come from the streams of `default`, or 0. */
    bool has_polled;
};

/* Connects to the cluster. Call cluster_feed_close() whatever the result is. `f` must not move. */
enum cluster_feed_state cluster_feed_open(struct cluster_feed *f,
                                          const struct cluster_feed_options *options,
                                          const struct cluster_feed_sink *sink);
/* Closes all connections, and calls on_remove() for each stream. */
void cluster_feed_close(struct cluster_feed *f);

/* Starts with a snapshot of the catalog, which adds all other streams. */
void cluster_feed_start(struct cluster_feed *f);
/* Resumes a stream. Returns NULL if the position is malformed or the stream exists. */
struct cluster_stream *cluster_feed_add_stream(struct cluster_feed *f,
                                               const struct stream_position *position);
/* Returns the position after the stream's last reply, which is valid until the next poll. During
 * on_entry(), later entries of that reply may still follow, so use the entry's id instead. */
struct stream_position cluster_stream_position(const struct cluster_stream *s);

/* Waits for at most `timeout_ms`, and passes at most one reply to the sink. Also polls
 * `caller_fds`, as feed_reader_wait() does. */
enum cluster_feed_state cluster_feed_poll(struct cluster_feed *f, struct pollfd *caller_fds,
                                          size_t n_caller_fds, int timeout_ms);

/* Updates `feature_level` from the fields of a catalog entry. */
void cluster_feed_note_feature_level(struct cluster_feed *f, const struct resp_value *fields);

/* While `hurries` is set, idle streams report their closed times more often. That shortens the wait
 * for a cut, and costs the source a round of heartbeats per report. */
void cluster_feed_set_hurry(struct cluster_feed *f, bool hurries);

/* Returns the stream's closed time, or 0 during a snapshot. Any set of streams that includes the
 * catalog stream forms a cut at the earliest of their closed times, if that time is after each
 * stream's `snapshot_ms`. The result may decrease, but earlier cuts stay valid. */
int64_t cluster_feed_closed_time(const struct cluster_feed *f, const struct cluster_stream *s);
/* Returns whether the stream's closed time has not changed since on_problem() reported its stall.
 * Cuts may still advance, but without that stream's new writes. */
static inline bool cluster_stream_is_stalled(const struct cluster_stream *s)
{
    return s->stall.is_reported;
}
/* Returns the error reply that has stopped the stream, or NULL. */
static inline const char *cluster_stream_failure(const struct cluster_stream *s)
{
    return s->failure;
}
/* Returns whether any stream is stalled. */
bool cluster_feed_has_stall(const struct cluster_feed *f);
