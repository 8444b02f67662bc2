/* SPDX-License-Identifier: Apache-2.0 */
/* A request queue holds the unfinished requests of one client for one Raft group, in the
 * order in which the client sent them.
 *
 *    first                next         last
 *      r1 ──► r2 ──► r3 ──► r4 ──► r5 ──► r6      r1 to r3 are in flight
 *                                                 r4 to r6 are waiting
 *
 * A server has queues for its own clients. A leader also has queues for other servers'
 * clients whose requests wait there, and identifies those clients by the upper bits of
 * the request id. So a waiting request delays no other client. A request without a client
 * has a queue of its own.
 *
 *  L1  All in-flight requests of a queue took the same path (struct way): one leader, one
 *      term and one connection. They execute in order, because a leader in another term
 *      refuses them.
 *  L2  The next request may be sent early only on that same path. Otherwise it waits
 *      until all in-flight requests have finished. No request is sent while a "bulky"
 *      request is in flight: one that is sent in pieces, which smaller messages could
 *      overtake, or one that may wait at the leader for a lock.
 *  L3  A request that must be retried, because its leader or read round was lost, waits
 *      ahead of all later requests. It fails instead if a later request has already
 *      finished, or is a write whose connection was lost.
 *
 * Lines. A line lists the queues whose next request waits at the leader for the same
 * resource, such as a lock (see shard_parking()). A queue in a line is not in the group's
 * list, so it costs nothing until the resource is released. Then the queues are tried in
 * order until one must wait for the same resource again. A request that waits for keys
 * locked by a transaction has a line of its own, and the shard decides which request goes
 * next. */
#pragma once

#include "route/request.h"

/* The path that a request takes to the server that executes it. */
struct way {
    struct server_id target;
    /* The leader's term, or 0 if unknown. With 0, only one request may be in flight. */
    struct term term;
    struct conn_id conn;
};

/* The request queues that wait for one resource. */
struct line {
    struct shard_line told; /* The part that the shard reads. Must be the first member. */
    /* Id of the resource. */
    uint64_t what;
    struct request_queue *first, **end;
};

struct request_queue {
    struct group_id group;
    /* Key in route.peer_request_queues for another server's client, else 0. */
    uint64_t key;
    /* The local client. NULL if there is none or it has disconnected. */
    struct client_ctx *client_ctx;
    struct request *first, *last;
    struct request *next; /* The first waiting request, or NULL. */
    struct way way;       /* Path of the in-flight requests. */
    /* Number of in-flight requests. `n_bulky` counts those that later requests could
     * overtake, because they are sent in pieces or may wait for a lock (L2). */
    uint32_t n_out, n_bulky;
    bool tried; /* The queue is being retried right now and must not be freed. */
    /* Highest serial number of a forwarded request that has finished (L3). */
    uint64_t answered;
    struct request_queue *sibling; /* Next queue of the same client. */
    /* Links in the group's list of queues with a waiting request, or in the list of
     * `line`. */
    struct request_queue *later, **place;
    /* The wait list for a resource, such as a lock, that this queue is in, or NULL. */
    struct line *line;
};

/* Returns the client's queue for `group`, or NULL if the client has no unfinished request
 * for that group. */
struct request_queue *request_queue_find(const struct client_ctx *c,
                                         struct group_id group);
/* Returns whether `r` may be sent now on the path `way` without overtaking an earlier
 * request in `queue` (L1, L2). `r` is NULL for a new request, and `queue` may be NULL. */
bool request_queue_may_go(const struct request_queue *queue, const struct request *r,
                          struct way way);
/* Returns whether `queue` has another request that must finish before `r`. `r` is NULL
 * for a new request. */
bool request_queue_has_earlier(const struct request_queue *queue,
                               const struct request *r);
/* Returns whether all earlier requests in the queue of `r` have finished. */
bool request_queue_is_first(const struct request *r);
/* Returns whether the peer's request `r` must wait because earlier requests of the same
 * client are waiting here or may be evaluated again. */
bool request_queue_waits(const struct server *s, const struct request *r);

/* Marks `r` as waiting, and enqueues `r` if necessary. A request stays in its queue until
 * request_queue_leave(). */
void request_queue_put_waiting(struct server *s, struct request *r);
/* Marks `r` as in flight, and enqueues `r` if necessary. With `bulky`, the queue sends no
 * later request until `r` has returned (L2). */
void request_queue_put_out(struct server *s, struct request *r, bool bulky);
/* Marks `r` as no longer in flight. The request keeps its place until it waits, is sent
 * again or leaves the queue. */
void request_queue_comes_back(struct server *s, struct request *r, bool bulky);
/* Removes `r` from its queue, and frees the queue if that is now empty. */
void request_queue_leave(struct server *s, struct request *r);
/* Records that `r` has been or may have been executed, so that earlier requests are no
 * longer retried (L3). */
void request_queue_answered(struct request *r);
/* Returns whether `r` is in the wait list (struct line) of a resource such as a lock.
 * Waiting for keys that a transaction has locked does not count. */
bool request_queue_in_line(const struct request *r);
/* Returns whether a later request in the queue of `r` has already finished. Then `r` must
 * not be retried, because `r` could see the effects of that later request (L3). */
bool request_queue_has_passed(const struct request *r);

/* Detaches the queues from a disconnected client, and cancels the client's requests that
 * wait for a lock. */
void request_queues_client_gone(struct client_ctx *c);
/* Retries the waiting requests of the group by passing them to request_go(). */
void request_queues_try(struct server *s, struct group_state *gs);
/* Retries the requests that wait for the resource with id `what`, which was just
 * released. */
void request_queues_freed(struct server *s, struct group_state *gs, uint64_t what);
/* Takes the queue of `r` out of the wait list of a resource, so that `r` is retried even
 * if the resource is still held. */
void request_queue_unpark(struct server *s, struct request *r);
/* Returns the number of the group's waiting requests, except those that wait for a lock
 * or for locked keys. */
uint64_t request_queues_waiting(const struct group_state *gs);
/* Fails the group's requests that wait for a lock or for locked keys, because this server
 * is no longer the leader. */
void lines_end(struct server *s, struct group_state *gs);
/* Asserts the invariants of the queues in the group's list. */
void request_queues_verify(const struct group_state *gs);
