/* SPDX-License-Identifier: Apache-2.0 */
/* Spreads the delivery of messages to many subscribers over event loop iterations.
 *
 * A message is stored once, but the kernel copies it for each subscriber. So the sends to
 * subscribers have a budget in each iteration, and the remaining subscribers wait in a
 * queue. The server could then accept messages faster than it sends them, and would
 * disconnect subscribers that do read. So a client that has published a budget's worth of
 * deliveries is paused until the server has sent all that the subscribers accept. A
 * subscriber that does not read delays no publisher.
 *
 * With I/O threads, the host may report the result of a send several iterations later.
 * Until then the subscriber's output is *awaiting* the host, and delays publishers too. */
#pragma once

#include "base/dlist.h"
#include "base/ids.h"

struct client;
struct server;

/* One client's state for pacing pub/sub delivery. */
struct client_pacing {
    struct dlist_link subscriber_link; /* Link in pacing.subscribers. */
    struct dlist_link publisher_link;  /* Link in pacing.publishers. */
    /* The size of the push messages that the client has caused since its last pause. */
    uint64_t pushed_bytes;
    uint64_t awaiting_bytes; /* The subscriber's part of pacing.awaiting_bytes. */
};

/* The server-wide state for pacing pub/sub delivery. */
struct pubsub_pacing {
    struct dlist subscribers; /* The subscribers that wait for their turn to send. */
    struct dlist publishers;  /* The paused publishers. */
    struct instant paused_at; /* When the first publisher in `publishers` was paused. */
    uint64_t spent_bytes;     /* The part of this iteration's budget that is used. */
    /* The bytes of subscriber output in sends whose result the host has not reported yet. */
    uint64_t awaiting_bytes;
    bool has_more; /* Some subscriber still has output after its send in this iteration. */
};

/* Adds the size of the push messages that the client's last command has produced to the client's
 * `pushed_bytes`. */
void pacing_charge_publisher(struct server *s, struct client *c);
/* Returns whether the client's next command must wait for the delivery of its
 * messages. */
bool pacing_is_publisher_paused(const struct client *c);
/* Returns whether a subscriber may send now. If not, queues the subscriber. */
bool pacing_may_send(struct server *s, struct client *c);
/* Charges a send of `bytes` to the budget. `more` is true if more output is ready. */
void pacing_charge_send(struct server *s, size_t bytes, bool more);
/* Records that all output of a subscriber awaits the result of a send. */
void pacing_await_send_result(struct server *s, struct client *c);
/* Records that the host has reported the result of the client's send. */
void pacing_on_send_result(struct server *s, struct client *c);
/* Renews the budget and sends to queued subscribers. Called before the other sends. */
void pacing_begin_sends(struct server *s);
/* Resumes the publishers if the delivery is complete. Called after all sends of an
 * iteration. Returns whether the event loop must run again without sleeping. */
bool pacing_end_sends(struct server *s);
/* Removes a disconnected client from the queues. */
void pacing_on_disconnect(struct server *s, struct client *c);
