/* SPDX-License-Identifier: Apache-2.0 */
/* This module implements client-side caching (CLIENT TRACKING). The module records which clients of
 * this server may have cached which keys, and sends them invalidations.
 *
 * The tracking table is on the client's server. Each shard leader sends all changed keys to every
 * server that has tracking clients. These messages form a numbered stream.
 *
 *   GET at A            A adds the key to its table, and the shard's leader replies.
 *   SET at the leader   The leader sends the key in its stream to A. A finds the key in
 *                       its table and sends "invalidate" to the client.
 *  Invariants:
 *   TR1  A key is in the table before its read is evaluated, and a leader evaluates the read. Every
 *        change that the reply lacks is therefore reported later (shard/notifications.h). A
 *        follower could return the old value after the invalidation.
 *   TR2  If an invalidation overtakes the reply to a read, the invalidation is sent again after
 *        that reply.
 *   TR3  All keys are invalidated when a change may have been missed: a stream starts, has a gap or
 *        stops, a leader steps down, or the cluster metadata changes.
 *   TR4  A key that is removed from the table is invalidated.
 *
 * The table is limited by tracking-table-max-keys and TRACKING_BYTES_MAX, and evicts the oldest
 * keys first. TRACKING_PREFIX_BYTES_MAX limits the prefixes of one client. */
#pragma once

#include "route/route.h"

enum { TRACKING_BYTES_MAX = 128 << 20, TRACKING_PREFIX_BYTES_MAX = 8 << 10 };

enum tracking_flag {
    TRACKING_BCAST = 1 << 0,
    TRACKING_OPTIN = 1 << 1,
    TRACKING_OPTOUT = 1 << 2,
    TRACKING_NOLOOP = 1 << 3,
};

/* The state of a client that has enabled CLIENT TRACKING. Several fields hold a command
 * number, which is the command's sequence number on the connection
 * (client_ctx.commands_total). */
struct tracker {
    struct client_ctx *client_ctx;
    /* The table of tracked keys refers to the tracker by this id instead of a pointer,
     * because a table entry may outlive the tracker. */
    uint64_t id;
    uint32_t flags;
    /* The CLIENT ID given with REDIRECT, or 0 if there is no redirection. */
    uint64_t redirect;
    /* The client that receives the invalidations, or NULL if that client has
     * disconnected. */
    struct client_ctx *target;
    struct buf prefixes; /* The BCAST prefixes, encoded with buf_put_blob(). */
    /* The client has sent CLIENT CACHING, which applies to its next command. */
    bool has_caching_flag;
    /* The reply to CLIENT TRACKING ON has been produced. No invalidations are sent before
     * that. */
    bool is_confirmed;
    /* Sequence number, on the client's connection, of the last command that read a
     * tracked key. */
    uint64_t last_read;
    /* Invalidations that were sent before the reply to the read that they affect. The
     * client may cache that outdated reply, so they are sent again after it (TR2 at the
     * top of this file). Each entry is the read's command number (u64) and the key as a
     * blob. */
    struct buf resend_queue;
    /* If not 0, the client's whole cache must be invalidated once more after the reply to
     * the command with this sequence number, because that reply may carry an outdated
     * value. */
    uint64_t resend_all_after;
    /* Sequence number of the client's oldest command without a reply, as of the last
     * check for invalidations to resend (`resend_queue`). The check is skipped until that
     * command has replied. */
    uint64_t resend_checked_at;
};

struct tracking {
    /* Three maps from a tracker id to its struct tracker, the state of one CLIENT
     * TRACKING client. `trackers` has all such clients, `broadcast` those with BCAST, and
     * `resending` those with invalidations to send again. */
    struct hmap trackers, broadcast, resending;
    uint64_t last_id;
    /* Maps the hash of a key to its struct tracked_key, which lists the clients that may have
     * cached the key. */
    struct hmap table;
    struct dlist by_age;
    uint64_t bytes;
    /* The version of the cluster metadata that this module last saw. A new version
     * invalidates all client caches, because key changes may have been missed (TR3 at the
     * top of this file). */
    uint64_t meta_version;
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
void tracking_enable(struct server *s, struct client_ctx *c, uint32_t flags,
                     struct client_ctx *target);
/* Disables tracking for a client. */
void tracking_disable(struct server *s, struct client_ctx *c);
/* Disables tracking for a client. If the client has disconnected, also marks the tracking
 * of all clients that REDIRECT their invalidations to that client as broken. */
void tracking_remove_client(struct server *s, struct client_ctx *c);
/* Records that the client reads `key` in its current command (number t->last_read). Call
 * this before the read is executed, so that every change that the reply lacks causes an
 * invalidation (TR1 at the top of this file). */
void tracking_record_read(struct server *s, const struct tracker *t, struct bytes key);
/* Invalidates a changed key. `writer` is the CLIENT ID of the writer if the writer is a
 * client of this server, and otherwise 0. */
void tracking_invalidate_key(struct server *s, struct bytes key, uint64_t writer);
/* Invalidates all keys for all tracking clients. */
void tracking_invalidate_all_clients(struct server *s);
/* Invalidates all keys for one tracking client. */
void tracking_invalidate_client(struct server *s, struct tracker *t);
/* Sends the invalidations that are due, and evicts keys from the table of tracked keys if
 * it is too large. Call this before sending output to clients. */
void tracking_end_iteration(struct server *s);

/* ---- changed_keys.c ---- */
struct pubsub_peer;
/* Takes the keys that the local shards have changed, invalidates them for this server's
 * tracking clients, and sends them to the other servers that have tracking clients. Do
 * not call this while a reply is being written. */
void changed_keys_flush(struct server *s);
/* Starts the stream of changed keys to server `o`, which has just got its first tracking client. */
void changed_keys_start_stream(struct server *s, struct pubsub_peer *o);
/* Starts the timeouts for the streams of changed keys from the other servers. Called when this
 * server gets its first tracking client. */
void changed_keys_start_timeouts(struct server *s);
/* Sends a heartbeat on each outgoing stream of changed keys. Invalidates all keys if an incoming
 * stream has stopped, because changes may have been missed. */
void changed_keys_sweep(struct server *s);
/* Processes a list of changed keys (CHANGED message) from server `o`. Returns false if
 * the message is malformed. */
MUST_USE bool changed_keys_on_message(struct server *s, struct pubsub_peer *o, struct cursor *in);
