/* SPDX-License-Identifier: Apache-2.0 */
/* lane - the requests of one client for one group, in the order in which it asked.
 *
 *   first                next                       last
 *     r1 ──► r2 ──► r3 ──► r4 ──► r5 ──► r6           r1 to r3 are out: sent, or in a round
 *                          (waits)                    r4 to r6 wait
 *
 * A server has lanes of its own clients, and as a leader those of other servers' clients whose requests
 * wait here, by the number in the upper bits of a request's id.  So one that has to wait holds up
 * nobody else.  A request that no client asked for has a lane to itself.
 *
 * L1  requests that are out went one way: to one leader, in one term, on one connection.
 *     There they stay in order, since another term refuses them
 * L2  the next goes out beside it only the same way, else when all of it is answered; one that travels
 *     in pieces is passed by smaller messages, so nothing goes out beside it
 *     So does nothing beside one that may wait there for what others have
 * L3  a request that comes back, as its leader or its round is lost, waits before those
 *     that came after it; if any of them was answered already, or is a write whose
 *     connection was lost, it is given up
 *
 * Lines.  A request that waits at the leader for what others have (shard_parking()) takes its lane out of
 * the slot's list, into the line of all that wait for the same.  There it costs nothing until that is freed:
 * then the first of the line is tried, and the next, until one is refused for the same again.  One that
 * waits for claimed keys has a line to itself, and the shard says whose turn it is.
 */
#pragma once

#include "route/request.h"

struct way {
    struct server_id target;
    struct term term; /* 0: whoever leads; then nothing goes beside */
    struct conn_id conn;
};

struct line {
    struct shard_line told; /* first: what the shard sees of it */
    uint64_t what;
    struct request_queue *first, **end;
};

struct request_queue {
    struct group_id group;
    uint64_t key; /* of another server's client: in route->peer_request_queues; else 0 */
    struct client_ctx *client_ctx; /* of one of ours, until it has gone */
    struct request *first, *last;
    struct request *next; /* the first that waits; NULL: none does */
    struct way way;       /* of what is out */
    uint32_t n_out, n_bulky;
    bool tried;        /* request_queues_try() is at it */
    uint64_t answered; /* the newest that was, while others are here: its serial */
    struct request_queue *sibling;        /* of the same asker */
    struct request_queue *later, **place; /* in the slot's list, while one waits, */
    struct line *line;                    /* ... or, if this is not NULL, in this line */
};

/* NULL: this client has asked nothing of the group that is not answered. */
struct request_queue *request_queue_find(const struct client_ctx *c,
                                         struct group_id group);
/* Whether `r`, or a new one where that is NULL, may go this way now.  `lane` may be NULL. */
bool request_queue_may_go(const struct request_queue *queue, const struct request *r,
                          struct way way);
/* Whether anything else of the lane is to be answered before `r`, or before a new one (NULL). */
bool request_queue_has_earlier(const struct request_queue *queue,
                               const struct request *r);
/* Nothing that its client asked of the group before `r` is unanswered. */
bool request_queue_is_first(const struct request *r);
/* For one that another server has sent: whether others of the same client wait here, or may come back. */
bool request_queue_waits(const struct server *s, const struct request *r);

/* A request is in its lane from its first wait, or its going out, to its end. */
void request_queue_put_waiting(struct server *s, struct request *r);
void request_queue_put_out(struct server *s, struct request *r, bool bulky);
/* It is out no more, and at its place; then it waits, goes out anew, or leaves. */
void request_queue_comes_back(struct server *s, struct request *r, bool bulky);
void request_queue_leave(struct server *s, struct request *r);
void request_queue_answered(struct request *r);
/* Whether it waits in a line by shard_parking(), or is tried as the first of it. */
bool request_queue_in_line(const struct request *r);
/* A request behind it was answered, by the state of that moment.  Asked again, this one
 * would show a later state, or what came after it. */
bool request_queue_has_passed(const struct request *r);

void request_queues_client_gone(struct client_ctx *c);
/* Tries what waits for this group; each is given to request_go(). */
void request_queues_try(struct server *s, struct group_state *gs);
void request_queues_freed(struct server *s, struct group_state *gs, uint64_t what);
void request_queue_unpark(struct server *s,
                          struct request *r); /* it is to be tried, whatever is freed */
uint64_t request_queues_waiting(const struct group_state *gs); /* requests, in no line */
void lines_end(struct server *s,
               struct group_state *gs); /* this server does not lead any more */
void request_queues_verify(const struct group_state *gs); /* those in which one waits */
