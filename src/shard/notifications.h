/* SPDX-License-Identifier: Apache-2.0 */
/* Collects what a server's shards report about keys: keyspace events for subscribers, and
 * changed keys for client-side caching.
 *
 *      evaluation ──► events ──► held by the shard ──► committed ──► shard_next_events()
 *                 └─► changed keys, immediately ───────────────────► the `changed` buffer
 *
 * An event must be true, so it waits for the commit and may be lost. A changed key only
 * invalidates caches, so it may be reported needlessly but is never omitted.
 *
 *  N1  An event is sent at most once, by the replica that evaluated the write, after the
 *      write is committed. Under ACK async that is later than the reply.
 *  N2  While `is_tracking` is set, a leader records each key whose value changes, or sets
 *      `all_changed`. In MODE multi and MODE paxos every replica counts as a leader. */
#pragma once

#include "base/heap.h"
#include "base/hmap.h"
#include "data/event.h"

struct shard;

struct notifications_writer { /* The client that made a change. */
    struct server_id server;  /* The client's server; 0 for this server. */
    uint32_t client;          /* The CLIENT ID on that server; 0 if unknown. */
};

struct notifications_change {
    struct bytes key;
    struct notifications_writer writer;
    /* The key's shard if that is MODE multi, where the other replicas report the same
     * change too. Otherwise 0. */
    struct group_id site;
};

struct notifications {
    /* Keyspace events of the request being evaluated. No events are created if
     * `events.flags` is 0. */
    struct event_collector events;

    bool is_tracking; /* A client on some server uses client-side caching. */
    /* Any key may have changed, so clients must drop all keys that they have cached. */
    bool all_changed;
    /* The keys that have changed, encoded for notifications_next_change(). The code that reads
     * them must empty the buffer. */
    struct buf changed;
    size_t last_change_offset; /* Offset of the last changed key in the buffer `changed`. */

    /* Keys with a TTL that were read in MODE multi or MODE paxos, where no leader removes
     * them on time. The elements are struct expiry_timer. */
    struct hmap expiry_timers;
    struct heap expiry_heap;

    bool bug_uncommitted; /* Simulator bug: events are sent together with the reply. */
};

struct notifications notifications_new(struct mem *mem);
void notifications_free(struct notifications *n);
/* Decodes the next change from the `changed` buffer. Returns false at the end. */
bool notifications_next_change(struct cursor *in, struct notifications_change *out);
/* Reports the keys in `expiry_timers` that have expired by `now` as changed, and frees oversized
 * buffers. */
void notifications_expire_keys(struct notifications *n, struct wall_time now);

/* Returns whether the shard has events that shard_next_events() has not returned yet. */
bool shard_has_pending_events(const struct shard *s);
/* Gets the events of the next committed request, to be decoded with event_decode_next(). Returns
 * false if none are ready. Call this after shard_end_iteration(). The events are valid
 * until the next call on the shard. */
bool shard_next_events(struct shard *s, struct bytes *events);
