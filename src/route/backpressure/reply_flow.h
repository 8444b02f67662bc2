/* SPDX-License-Identifier: Apache-2.0 */
/* Flow control for replies: a client's command waits while its reply does not fit into
 * the memory for client buffers (client_memory.h). Such a client "awaits space".
 *
 * The size of a reply is known only after the command has been evaluated. If the reply
 * does not fit and the command has changed nothing, the server "withholds" the reply: the
 * server frees the reply, remembers its size, and evaluates the command again once that
 * size fits. The reply to a write is never withheld.
 *
 * A server that forwards a request reserves space for the reply, judging by the client's
 * recent replies, and sends that size as the request's reply limit. If the reply is
 * larger, the leader withholds it if possible and returns its size with FORWARD_DEFERRED.
 * The client's later requests may already be in transit, and must not overtake the
 * deferred one. A "run" is a sequence of a client's requests that begins with one that
 * was sent while no other was in flight. A reply above the limit ends the run, and the
 * leader defers the run's remaining requests. The sender begins a new run when all of
 * them have returned. The reserved space thus also limits the replies that the leader
 * holds for that sender.
 *
 *  RF1  After the leader has deferred a request, it executes no later request of the run.
 *  RF2  The time for which a request awaits space does not count toward its timeout. */
#pragma once

#include "route/request/request.h"

/* The size of the leader's table of open runs. If two runs need the same entry, the older run ends
 * early, which costs its client one round trip. */
enum { REPLY_RUN_TABLE_SIZE = 4096 };

/* ---- at the client's server ---- */

/* Returns whether the request must wait before it is evaluated or forwarded. */
bool reply_flow_must_wait(struct server *s, struct request *r);
/* Returns whether the request is a read whose client has disconnected. */
bool reply_flow_is_orphaned_read(const struct request *r);
/* Withholds the newest reply in the client's pending reply `a` if the reply does not fit.
 * The command has just been evaluated in `gs` with the result `condition`. Returns the
 * memory that the reply needs, or 0 if the reply stays. */
uint64_t reply_flow_withhold_if_too_large(struct server *s, struct group_state *gs,
                                          struct pending_reply *a,
                                          const struct shard_reply_condition *condition);
/* Returns true if `reply`, which a follower has read, does not fit. `r` then waits, or has
 * been deferred and freed if it came from another server. */
bool reply_flow_withhold_follower_read(struct server *s, struct request *r,
                                       const struct forward_reply *reply);
/* Chooses the reply limit for forwarding `r`, whose queue is `queue` or NULL. Returns
 * false if the request must wait. */
bool reply_flow_may_forward(struct server *s, struct request *r, const struct request_queue *queue);
/* These two functions reserve and release the space for a client's reply that is not
 * among the client's pending replies yet: the request was forwarded, waits to be read
 * again at a follower, or holds its reply itself until a majority confirms it (MODE
 * paxos). */
void reply_flow_reserve_space(struct server *s, struct request *r);
void reply_flow_release_space(struct server *s, struct request *r);
/* Learns the size of the client's replies from the leader's reply to `r`. */
void reply_flow_record_reply_size(struct request *r, const struct forward_reply *reply);
/* Handles FORWARD_DEFERRED. The request waits, and is then sent again. */
void reply_flow_on_deferred(struct server *s, struct request *r, const struct forward_reply *reply);
/* Moves the deadline of a request whose queue has awaited space (RF2). Returns whether
 * the deadline has changed. */
bool reply_flow_extend_deadline(const struct server *s, struct request *r);
/* Retries the requests of a client that awaits space, if it has few unsent replies. */
void reply_flow_retry_client(struct server *s, const struct client_ctx *c);
/* Retries all waiting requests if enough memory has been released. */
void reply_flow_end_iteration(struct server *s);

/* ---- at the leader ---- */

/* Records the arrival of a request from another server, which may begin a run. */
void reply_flow_on_peer_request(struct server *s, const struct request *r);
/* Ends the run of `r`, so that the client's later requests are deferred. */
void reply_flow_end_run(struct server *s, const struct request *r);
/* Defers and frees `r` and returns true if the request's run has ended (RF1). */
bool reply_flow_defer_if_run_ended(struct server *s, struct request *r);

enum reply_flow_result {
    REPLY_ACCEPTED = 0,
    REPLY_WITHHELD, /* The request must wait. */
    REPLY_DEFERRED, /* The request was returned to its sender, and freed. */
};
/* Decides on the reply `a` of a request that has just been evaluated in `gs` with the result
 * `condition`. Unless the result is REPLY_ACCEPTED, the caller must not use `a` again. */
enum reply_flow_result reply_flow_check_reply(struct server *s, struct group_state *gs,
                                              struct request *r, struct pending_reply *a,
                                              const struct shard_reply_condition *condition);
