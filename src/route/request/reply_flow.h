/* SPDX-License-Identifier: Apache-2.0 */
/* Flow control for replies: a client's command waits while its reply does not fit into
 * the memory for client buffers (client_memory.h). Such a client "awaits space".
 *
 * The size of a reply is known only after the command has been evaluated. If the reply
 * does not fit and the command has changed nothing, the server "withholds" the reply: the
 * server frees the reply, remembers its size, and evaluates the command again once that
 * size fits. A write with a large reply is undone before it is logged, and then waits in the
 * same way, unless it shares its log entry with other requests or spans several shards.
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
 *  RF1  After deferring or refusing a request, the leader executes no later request of the run.
 *  RF2  The time for which a request awaits space does not count toward its timeout. */
#pragma once

#include "route/request/request.h"

/* ---- at the client's server ---- */

/* Returns whether the request must wait before it is evaluated or forwarded. */
bool reply_flow_must_wait(struct server *s, struct request *r);
/* Returns whether the request is a read whose client has disconnected. */
bool reply_flow_is_orphaned_read(const struct request *r);
/* Discards the newest reply in the client's pending reply `a` if the client buffers have no space
 * for it; the command is evaluated again later. The command has just been evaluated in `gs` with
 * the result `condition`. Returns the memory that the discarded reply needs, or 0 if the reply is
 * kept. */
uint64_t reply_flow_withhold_if_too_large(struct server *s, struct group_state *gs,
                                          struct pending_reply *a,
                                          const struct shard_reply_condition *condition);
/* Returns true if `reply`, the result of a follower read, does not fit into the client buffers. In
 * that case `r` waits, or, if another server forwarded `r`, has been returned to that server and
 * freed. */
bool reply_flow_withhold_follower_read(struct server *s, struct request *r,
                                       const struct forward_reply *reply);
/* Chooses the maximum reply size to send with the forwarded request `r`. `queue` is the request's
 * queue, or NULL. Returns false if the request must wait. */
bool reply_flow_may_forward(struct server *s, struct request *r, const struct request_queue *queue);
/* These two functions reserve and release memory for a reply that is not in the client's buffers
 * yet. That applies to a forwarded request, a follower read that waits to be repeated, and a MODE
 * paxos read that keeps its reply until a majority confirms it. */
void reply_flow_reserve_space(struct server *s, struct request *r);
void reply_flow_release_space(struct server *s, struct request *r);
/* Updates the estimated size of the client's replies from the leader's reply to `r`. */
void reply_flow_record_reply_size(struct request *r, const struct forward_reply *reply);
/* Handles FORWARD_DEFERRED. The request waits, and is then sent again. */
void reply_flow_on_deferred(struct server *s, struct request *r, const struct forward_reply *reply);
/* Postpones the deadline of `r` if its queue has been paused (request_queue.paused_at), because
 * that wait does not count toward the timeout. Returns whether the deadline has changed. */
bool reply_flow_extend_deadline(const struct server *s, struct request *r);
/* Retries the requests of a client that is waiting for reply memory, if the client has few unsent
 * replies. */
void reply_flow_retry_client(struct server *s, const struct client_ctx *c);
/* Retries all waiting requests if enough memory has been released. */
void reply_flow_end_iteration(struct server *s);

/* ---- at the leader ---- */

/* Records the arrival of a request from another server. The request may begin a new run (a sequence
 * of one client's pipelined requests). */
void reply_flow_on_peer_request(struct server *s, const struct request *r);
/* Ends the run (sequence of pipelined requests) that `r` belongs to, so that the client's later
 * requests are returned to their sender unexecuted. */
void reply_flow_end_run(struct server *s, const struct request *r);
/* If the run (sequence of pipelined requests) of `r` has ended, returns `r` to its sender
 * unexecuted, frees `r` and returns true. This keeps `r` from overtaking a deferred request. */
bool reply_flow_defer_if_run_ended(struct server *s, struct request *r);

enum reply_flow_result {
    REPLY_ACCEPTED = 0,
    REPLY_WITHHELD, /* The request must wait. */
    REPLY_DEFERRED, /* The request was returned to its sender, and freed. */
};
/* Checks whether the reply `a` fits into memory. Its request has just been evaluated in `gs` with
 * the result `condition`. Unless the result is REPLY_ACCEPTED, the caller must not use `a`
 * again. */
enum reply_flow_result reply_flow_check_reply(struct server *s, struct group_state *gs,
                                              struct request *r, struct pending_reply *a,
                                              const struct shard_reply_condition *condition);

/* The `ctx` of reply_flow_write_fits(). */
struct reply_flow_write {
    struct server *server;
    struct request *request;
};
/* Implements shard_request.reply_space: returns whether a write may have a reply of `bytes` now. If
 * not, sets the request's `is_undone`. */
bool reply_flow_write_fits(const void *ctx, uint64_t bytes);
/* Makes a write wait whose `is_undone` is set, or returns that write to its sender. */
enum reply_flow_result reply_flow_withhold_undone_write(struct server *s, struct request *r);
