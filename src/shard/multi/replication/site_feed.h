/* SPDX-License-Identifier: Apache-2.0 */
/* The change feed of a MODE multi shard. A site is one server's replica of the shard.
 *
 * A logged effect is not a final result: it may lose to another write, or be an increment.
 * The log therefore only names the keys and elements that have changed, and the feed
 * reports their current state. Each read produces one feed entry, within one event loop
 * iteration and with a limited amount of work.
 *
 * A site keeps no state for a reader. The entry's id holds all progress, even within a
 * snapshot or a large collection, and is valid at every site (site_feed_cursor.h).
 *
 *      if (site_feed_read(s, &request, &entry) == SITE_FEED_ENTRY)
 *          send the entry once site_feed_is_durable(s, &entry.sync_point, wal_durable_lsn(wal))
 *
 * The full form reports the same state as effects (data/effect.h): a string as one PUT of any size,
 * with its siblings (data/multi/siblings.h), an element as PUT or REMOVE, a collection's TTL as
 * EXPIRY, and an absent or replaced key as DELETE. No effect on a key has flags. A request id is a
 * PUT of its system item. Its removal is not reported, because each replica removes ids by itself.
 *
 * tests/model/multi/feed.py is the model. */
#pragma once

#include "data/feed/encoder.h"
#include "shard/shard.h"

/* How the full form reports a string. */
enum site_feed_siblings {
    SITE_FEED_SIBLINGS_LISTED = 0, /* One PUT has all siblings (data/multi/siblings.h). */
    SITE_FEED_SIBLINGS_RESOLVED,   /* The PUT has the value that GET returns. */
    /* Each sibling is a PUT with its own expiry time and its origin (shard/reshard/batch.h). */
    SITE_FEED_SIBLINGS_WITH_ORIGINS,
};

struct site_feed_request {
    struct bytes id; /* "0", "$", "1-0" for the start of the log, or the id of an earlier entry. */
    bool is_full;    /* The entry has the full form instead of JSON. */
    bool reports_idle; /* The result is an empty entry instead of SITE_FEED_IDLE. */
    enum site_feed_siblings siblings;
    /* A JSON scalar with different concurrent values is one PUT for each value, the latest last.
     * All but the first have the metadata of a further sibling (shard/reshard/batch.h). */
    bool reports_json_siblings;
    bool for_leader;    /* The reader is a resharding into another mode. */
    bool names_history; /* The id gets site_feed_cursor.done_timestamp. */
    struct feed_filter filter;
    uint32_t first_slot, last_slot; /* The shard's hash slots, for the change `flush`. */
    struct wall_time now;
};

/* The part of the log that must be on disk before an entry is sent. */
struct site_feed_sync_point {
    struct log_index index;
    struct lsn end; /* 0 until the log entry `index` is in the write-ahead log. */
};

struct site_feed_entry {
    struct buf id, changes; /* The caller must initialize and free both buffers. */
    bool is_full;
    bool begins_snapshot, ends_snapshot; /* At most one of these is set. */
    bool is_current;                     /* After this entry, the reader has the site's state. */
    /* In the full form with `is_current`: the time of that state. The time never decreases along a
     * reader's ids, even if the reader moves to a site with a slower clock. Otherwise 0. */
    int64_t time_ms;
    struct site_feed_sync_point sync_point;
    struct log_index next_index; /* The reader needs this site's log from this entry on. */
    bool has_scanned_all;        /* A snapshot has only changes of its keys left to report. */
    uint32_t n_omitted_siblings; /* In the full form: those that do not fit into VALUE_MAX. */
};

enum site_feed_result {
    SITE_FEED_ENTRY = 1,
    /* The reader has everything. Read again when the shard has progressed. */
    SITE_FEED_IDLE,
    /* The site is starting or applying a large entry. Read again when the shard has progressed. */
    SITE_FEED_BUSY,
    /* The site must read its log from disk. Give the shard an iteration, and read again when
     * the shard has progressed. */
    SITE_FEED_NEEDS_WAL_READ,
    /* The site lacks writes that the reader has seen. Read again when the shard has
     * progressed, and reply STALE after a timeout. */
    SITE_FEED_BEHIND,
    SITE_FEED_MALFORMED,
    SITE_FEED_FUTURE,    /* The id includes writes that this site has not made yet. */
    SITE_FEED_TRIMMED,   /* The site's log lacks writes that the reader needs. */
    SITE_FEED_LOST,      /* The reader has seen writes that no site has any more. */
    SITE_FEED_CORRUPT,   /* A key that the reader needs is corrupt at this site. */
    SITE_FEED_NO_MEMORY, /* A large string does not fit into the server's memory. */
};

/* Builds the feed entry that follows request->id. `out` is valid only if the result is
 * SITE_FEED_ENTRY. */
MUST_USE enum site_feed_result site_feed_read(struct shard *s,
                                              const struct site_feed_request *request,
                                              struct site_feed_entry *out);
/* Returns whether the replica's next iteration would start the read that SITE_FEED_NEEDS_WAL_READ
 * has asked for. Returns false while a read is running. */
bool site_feed_can_start_wal_read(const struct shard *s);
/* Returns whether an entry with this sync point may be sent, because its data is on the site's
 * disk. The write-ahead log is synced up to `synced`. */
bool site_feed_is_durable(const struct shard *s, struct site_feed_sync_point *sync_point,
                          struct lsn synced);
/* Appends the oldest id that the site is known to serve to `first`, and the id of the
 * site's durable writes to `last`. */
void site_feed_put_id_range(struct shard *s, struct buf *first, struct buf *last);
