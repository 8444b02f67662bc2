/* SPDX-License-Identifier: Apache-2.0 */
/* tracking - CLIENT TRACKING: which client of this server may have cached which key, and its invalidations.
 *
 *     GET at A ──► A's table ──► the shard's leader
 *     SET at that leader ──► news.changed ──► its feed to A ──► A's table ──► "invalidate"
 *
 * TR1  a key is in the table before its read is evaluated, and a leader evaluates it: so each change
 *      that the reply lacks is noted later (shard/notifications.h).  A follower could answer with the old value
 *      after the invalidation
 * TR2  an invalidation that passes the reply to a read is repeated behind that reply
 * TR3  everything is invalidated when a change may have been missed: a feed begins, has a gap or is
 *      silent, a leader steps down, or the map of the cluster changes
 * TR4  a key that leaves the table is invalidated
 *
 * Limits   tracking-table-max-keys and TRACKING_BYTES_MAX, the oldest keys go first;
 *          TRACKING_PREFIX_BYTES_MAX for one client
 */
#pragma once

#include "route/route.h"

enum { TRACKING_BYTES_MAX = 128 << 20, TRACKING_PREFIX_BYTES_MAX = 8 << 10 };

enum tracking_flag {
    TRACKING_BCAST = 1 << 0,
    TRACKING_OPTIN = 1 << 1,
    TRACKING_OPTOUT = 1 << 2,
    TRACKING_NOLOOP = 1 << 3,
};

struct
    tracker { /* a client that has tracking on; its commands are numbered by commands_total */
    struct client_ctx *client_ctx;
    uint64_t id; /* in the table, which may name it long after it has gone */
    uint32_t flags;
    uint64_t redirect;         /* CLIENT ID of the target; 0: it is told itself */
    struct client_ctx *target; /* NULL: that has gone */
    struct buf prefixes;       /* blobs */
    bool caching;              /* CLIENT CACHING was said for the next command */
    bool begun;                /* CLIENT TRACKING is answered */
    uint64_t last_read;        /* a command */
    struct buf again;          /* TR2: of each u64 the read, blob key */
    uint64_t all_again;        /* the same for all keys; 0: no */
    uint64_t repeated;         /* the first open answer when these were looked at last */
};

struct tracking {
    struct hmap trackers, broadcast,
        repeating; /* by id: all, with BCAST, with TR2 to do */
    uint64_t last_id;
    struct hmap table; /* hash of a key -> struct tracked */
    struct tracked *oldest, *newest;
    uint64_t bytes;
    uint64_t map_version; /* TR3 */
};

static inline int64_t tracking_redirect(const struct tracker *t) /* as CLIENT GETREDIR */
{
    return t != NULL ? (int64_t)t->redirect : -1;
}

/* ---- tracking.c ---- */
struct tracking tracking_new(struct mem *mem);
void tracking_free(struct server *s);
/* Switches it on, or changes its options; `target` is NULL without REDIRECT. */
void tracking_on(struct server *s, struct client_ctx *c, uint32_t flags,
                 struct client_ctx *target);
void tracking_off(struct server *s, struct client_ctx *c);
void tracking_leave(struct server *s,
                    struct client_ctx *c); /* off, and no target once it has gone */
/* TR1: a key of the command `last_read`. */
void tracking_read(struct server *s, const struct tracker *t, struct bytes key);
/* `writer`: the CLIENT ID of a client of this server, or 0. */
void tracking_changed(struct server *s, struct bytes key, uint64_t writer);
void tracking_all_changed(struct server *s);
void tracking_end_iteration(struct server *s); /* before clients are sent anything */

/* ---- changed_keys.c: changed keys, for the servers whose clients have caches ---- */
struct other;
/* Passes on what the shards have noted.  Not while a reply is being written. */
void feeds_flush(struct server *s);
void feed_begin(struct server *s, struct other *o); /* it has asked for one */
void feeds_expect(struct server *s);                /* this server has */
void feeds_sweep(struct server *s);
MUST_USE bool feed_take(struct server *s, struct other *o, struct cursor *in);
