/* SPDX-License-Identifier: Apache-2.0 */
/* A request queue holds the unfinished requests of one client for one Raft group, in the order in
 * which the client sent them.
 *
 *     first             first_waiting    last
 *     r1 ──► r2 ──► r3 ──► r4 ──► r5 ──► r6       r1 to r3 are in flight
 *                                                 r4 to r6 are waiting
 *
 * A server has queues for its own clients. A leader also has queues for other servers' clients
 * whose requests wait there, and identifies those clients by the upper bits of the request id. So a
 * waiting request delays no other client. A request without a client has a queue of its own.
 *
 *   L1  All in-flight requests of a queue took the same path (struct request_path): one
 *       leader, one term and one connection. They execute in order, because a leader in
 *       another term refuses them.
 *   L2  The next request may be sent early only on that same path. Otherwise it waits
 *       until all in-flight requests have finished. No request is sent while an
 *       "exclusive" request is in flight: one that is sent in pieces, which smaller
 *       messages could overtake, or one that may wait at the leader for a lock.
 *   L3  A request that must be retried, because its leader or read round was lost, waits
 *       ahead of all later requests. It fails instead if a later request has already
 *       finished, or is a write whose connection was lost.
 *
 * A wait list holds the queues whose first waiting request waits at the leader for the same
 * resource, such as a lock. A queue in a wait list is not in the group's list, so it costs nothing
 * until the resource is released. Then the queues are tried in order until one must wait for the
 * same resource again. A request that waits for keys locked by a transaction has a wait list of its
 * own, and the shard decides which request goes next. */
#pragma once

#include "route/request/request.h"

/* The path that a request takes to the server that executes it. */
struct request_path {
    struct server_id target;
    /* The term in which `target` leads, or 0 if unknown. While the term is unknown, a
     * client may have only one request in flight to the group. */
    struct term term;
    struct conn_id conn;
};

/* The request queues whose first waiting request waits at the leader for the same resource, such as
 * a lock. */
struct wait_list {
    /* The number of waiting requests, which the shard reads. This must be the first
     * member, because the shard treats the whole struct as a struct shard_lock_queue. */
    struct shard_lock_queue shard_view;
    /* Id of the awaited resource: the hash of a lock, or the serial number of a request
     * that waits for keys that a transaction has locked. */
    uint64_t resource_id;
    struct request_queue *first, **end;
};

struct request_queue {
    struct group_id group;
    /* If the queue belongs to a client of another server: the queue's key in the map
     * route.peer_request_queues. Otherwise 0. */
    uint64_t peer_key;
    /* The client of this server that owns the queue. NULL if the requests have no client
     * on this server, or the client has disconnected. */
    struct client_ctx *client_ctx;
    struct request *first, *last;
    /* The queue's first request that is waiting rather than in flight, or NULL. */
    struct request *first_waiting;
    /* The server, term and connection to which the queue's in-flight requests were
     * sent. */
    struct request_path path;
    /* Number of in-flight requests. `n_exclusive` counts those that later requests could overtake,
     * because they are sent in pieces or may wait for a lock. No further request is sent while
     * there is such a request (rule L2 at the top of this file). */
    uint32_t n_in_flight, n_exclusive;
    bool is_being_retried; /* While this is set, the queue must not be freed. */
    /* Highest serial number among the queue's forwarded requests that were or may have
     * been executed. Earlier requests must not be retried, because they could see the
     * effects of that request (rule L3 at the top of this file). */
    uint64_t last_executed_serial;
    /* When the queue last waited for something that does not count toward its requests' timeouts:
     * memory for a reply (reply_flow.h), or a request that became a cross-shard transaction
     * (reroute.h). */
    struct instant paused_at;
    /* The leader has returned one of the pipelined requests unexecuted. No further request is sent
     * while others are in flight (reply_flow.h). */
    bool has_deferred_request;
    /* Since when the requests have been going to the usual server, such as the leader, although a
     * closer replica could serve them (N3 in nearby.h). */
    struct instant usual_target_since;
    /* When a request of the queue last succeeded or was executed, and in MODE paxos
     * when the queue's hash slots were last requested (paxos_prefetch.h). */
    struct instant advanced_at, prefetched_at;
    /* The same client's next request queue. A client has one queue per Raft group. */
    struct request_queue *client_next;
    /* Links of the list that contains this queue. That is either the Raft group's list of queues
     * with a waiting request, or `wait_list`. */
    struct request_queue *list_next, **list_prev_next;
    /* The wait list that contains this queue, or NULL. A queue is in a wait list while
     * its next request waits for a resource, such as a lock, that another client
     * holds. */
    struct wait_list *wait_list;
};

/* Returns the client's queue for `group`, or NULL if the client has no unfinished request
 * for that group. */
struct request_queue *request_queue_find(const struct client_ctx *c, struct group_id group);
/* Returns the nonzero hash key for the queue of another server's client. A collision
 * makes two clients share a queue, which can only delay their requests. */
uint64_t request_queue_peer_key(const struct request *r);
/* Returns whether `r` may be sent now without overtaking an earlier request in `queue`.
 * Requests may be in flight together only if they use the same `path`: the same leader,
 * term and connection (rules L1 and L2 at the top of this file). `r` is NULL for a new
 * request, and `queue` may be NULL. */
bool request_queue_may_send(const struct request_queue *queue, const struct request *r,
                            struct request_path path);
/* Returns whether `queue` has another request that must finish before `r`. `r` is NULL
 * for a new request. */
bool request_queue_has_earlier(const struct request_queue *queue, const struct request *r);
/* Returns whether all earlier requests in the queue of `r` have finished. */
bool request_is_first_in_queue(const struct request *r);
/* Returns whether `r` is a MODE paxos read that must wait for an earlier read of the same
 * connection. Its reply must wait even if a majority has already confirmed the result, which
 * happens immediately in a shard with one replica. */
bool request_follows_unconfirmed_read(const struct request *r);
/* Returns whether `r` is such a read that was evaluated before an earlier request had finished. */
bool request_is_early_read(const struct request *r);
/* Returns whether the peer's request `r` must wait because earlier requests of the same
 * client are waiting here or may be evaluated again. */
bool request_queue_peer_must_wait(const struct server *s, const struct request *r);

/* Inserts `r`, which is in no queue, into `queue`. The caller must then set its state. */
void request_queue_insert(struct request_queue *queue, struct request *r);
/* Marks `r` as waiting, and enqueues `r` if necessary. A request stays in its queue until
 * request_queue_remove(). */
void request_queue_mark_waiting(struct server *s, struct request *r);
/* Marks `r` as in flight, and enqueues `r` if necessary. `is_exclusive` means that later
 * requests could overtake `r`, because `r` is large or may wait for a lock. The queue
 * then sends no later request until `r` has returned (rule L2 at the top of this
 * file). */
void request_queue_mark_in_flight(struct server *s, struct request *r, bool is_exclusive);
/* Marks `r` as no longer in flight. `r` stays in its request queue; the caller then makes
 * it wait, sends it again or removes it. `is_exclusive` must have the value that was passed to
 * request_queue_mark_in_flight(). */
void request_queue_clear_in_flight(struct server *s, struct request *r, bool is_exclusive);
/* Removes `r` from its queue, and frees the queue if that is now empty. */
void request_queue_remove(struct server *s, struct request *r);
/* Gives up the place of `r` among the requests that wait for a transaction's keys. Later
 * transactions cannot overtake such a request, so call this before a wait that a client controls:
 * for the release of a fenced lock, or until earlier replies have been read. */
void request_cancel_key_wait(struct server *s, const struct request *r);
/* Records that `r` has been or may have been executed. Earlier requests of the same queue
 * are then no longer retried, because they could see the effects of `r` (rule L3 at the
 * top of this file). */
void request_queue_mark_executed(struct request *r);
/* Returns whether `r` is in the wait list of a resource such as a lock. Waiting for keys that a
 * transaction has locked does not count. */
bool request_is_in_wait_list(const struct request *r);
/* Returns whether a later request in the queue of `r` has already finished. Then `r` must
 * not be retried, because `r` could see the effects of that later request (rule L3 at the
 * top of this file). */
bool request_was_overtaken(const struct request *r);

/* Detaches the queues from a disconnected client, and cancels the client's requests that
 * wait for a lock. */
void request_queues_on_disconnect(struct client_ctx *c);
/* Retries the waiting requests of the group by passing them to request_try_dispatch(). */
void request_queues_retry(struct server *s, struct group_state *gs);
/* Retries the requests that wait for the resource `resource_id`, which was just released. */
void wait_list_on_resource_released(struct server *s, struct group_state *gs, uint64_t resource_id);
/* Takes the queue of `r` out of the wait list of a resource, so that `r` is retried even
 * if the resource is still held. */
void request_leave_wait_list(struct server *s, struct request *r);
/* Returns the number of the group's waiting requests, except those that wait for a lock
 * or for locked keys. */
uint64_t request_queues_count_waiting(const struct group_state *gs);
/* Retries all of the group's requests that wait for a lock or for locked keys, because this server
 * is stopping, is being removed or no longer leads. The requests then go to the next leader. */
void wait_lists_retry_all(struct server *s, struct group_state *gs);
/* Fails the group's requests that wait for a lock or for locked keys, at shutdown. */
void wait_lists_fail_all(struct server *s, struct group_state *gs);
/* Asserts the invariants of the queues in the group's list. */
void request_queues_verify(const struct group_state *gs);
