/* SPDX-License-Identifier: Apache-2.0 */
/* This module implements client-side caching (CLIENT TRACKING). The module records which
 * clients of this server may have cached which keys, and sends them invalidations.
 *
 * The tracking table is on the client's server. Each shard leader sends all changed keys
 * to every server that has tracking clients. This numbered stream of messages is called a
 * feed.
 *
 *   GET at A            A adds the key to its table, and the shard's leader replies.
 *   SET at the leader   The leader sends the key in its feed to A. A finds the key in
 *                       its table and sends "invalidate" to the client.
 *
 * Invariants:
 *  TR1  A key is in the table before its read is evaluated, and a leader evaluates the
 *       read. Every change that the reply lacks is therefore reported later
 *       (shard/notifications.h). A follower could return the old value after the
 *       invalidation.
 *  TR2  If an invalidation overtakes the reply to a read, the invalidation is sent again
 *       after that reply.
 *  TR3  All keys are invalidated when a change may have been missed: a feed starts, has
 *       a gap or stops, a leader steps down, or the cluster metadata changes.
 *  TR4  A key that is removed from the table is invalidated.
 *
 * The table is limited by tracking-table-max-keys and TRACKING_BYTES_MAX, and evicts the
 * oldest keys first. TRACKING_PREFIX_BYTES_MAX limits the prefixes of one client. */
#pragma once

#include "route/route.h"

enum { TRACKING_BYTES_MAX = 128 << 20, TRACKING_PREFIX_BYTES_MAX = 8 << 10 };

enum tracking_flag {
    TRACKING_BCAST = 1 << 0,
    TRACKING_OPTIN = 1 << 1,
    TRACKING_OPTOUT = 1 << 2,
    TRACKING_NOLOOP = 1 << 3,
};

/* The state of a client that has tracking enabled. Commands are identified by the
 * client's commands_total at the time of the command. */
struct tracker {
    struct client_ctx *client_ctx;
    /* The table refers to the tracker by this id, which may outlive the tracker. */
    uint64_t id;
    uint32_t flags;
    /* The CLIENT ID given with REDIRECT, or 0 if there is no redirection. */
    uint64_t redirect;
    /* The client that receives the invalidations, or NULL if that client has
     * disconnected. */
    struct client_ctx *target;
    struct buf prefixes; /* The BCAST prefixes, encoded with buf_put_blob(). */
    bool caching;        /* CLIENT CACHING applies to the next command. */
    bool begun;          /* CLIENT TRACKING has replied. */
    uint64_t last_read;  /* The number of the last command that read a tracked key. */
    /* The invalidations to repeat (TR2). Each is a u64 command number and the key as a
     * blob. */
    struct buf again;
    /* Invalidate all keys again after this command has replied. 0 means never. */
    uint64_t all_again;
    /* The first command without a reply when `again` was last examined. */
    uint64_t repeated;
};

struct tracking {
    struct hmap trackers, broadcast,
        /* These map a tracker id to all trackers, those with BCAST, and those with
         * invalidations to repeat. */
        repeating;
    uint64_t last_id;
    struct hmap table; /* Maps the hash of a key to its struct tracked. */
    struct tracked *oldest, *newest;
    uint64_t bytes;
    /* The version of the cluster metadata that was last seen (TR3). */
    uint64_t map_version;
};

/* Returns the reply to CLIENT GETREDIR. */
static inline int64_t tracking_redirect(const struct tracker *t)
{
    return t != NULL ? (int64_t)t->redirect : -1;
}

/* ---- tracking.c ---- */
/* These two functions create and free the tracking table. */
struct tracking tracking_new(struct mem *mem);
void tracking_free(struct server *s);
/* Enables tracking or changes its options. `target` is NULL without REDIRECT. */
void tracking_on(struct server *s, struct client_ctx *c, uint32_t flags,
                 struct client_ctx *target);
/* Disables tracking for a client. */
void tracking_off(struct server *s, struct client_ctx *c);
/* Disables tracking. If the client has disconnected, this function also marks the
 * redirections to that client as broken. */
void tracking_leave(struct server *s, struct client_ctx *c);
/* Records that the command `t->last_read` reads `key` (TR1). */
void tracking_read(struct server *s, const struct tracker *t, struct bytes key);
/* Invalidates a changed key. `writer` is the CLIENT ID of the writer if the writer is a
 * client of this server, and otherwise 0. */
void tracking_changed(struct server *s, struct bytes key, uint64_t writer);
/* Invalidates all keys for all tracking clients. */
void tracking_all_changed(struct server *s);
/* Sends due invalidations and shrinks the table. Call this before sending to clients. */
void tracking_end_iteration(struct server *s);

/* ---- changed_keys.c ---- */
struct other;
/* Passes the keys that the shards have changed to the local trackers and to the feeds. Do
 * not call this while a reply is being written. */
void feeds_flush(struct server *s);
/* Starts the feed to a server that has just requested one. */
void feed_begin(struct server *s, struct other *o);
/* Starts the timeouts for the feeds from the other servers, which this server now
 * requests. */
void feeds_expect(struct server *s);
/* Sends an empty message on each feed, and invalidates all keys if a feed has stopped. */
void feeds_sweep(struct server *s);
/* Processes a CHANGED message. Returns false if the message is malformed. */
MUST_USE bool feed_take(struct server *s, struct other *o, struct cursor *in);
