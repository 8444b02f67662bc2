/* SPDX-License-Identifier: Apache-2.0 */
/* The life cycle of a request: state changes, timeouts and completion. Only src/route
 * uses this header. request.c decides where a request goes, and request_queue.h defines
 * the order.
 *
 * A forwarded write whose reply is lost finishes with UNCERTAIN and is not sent again. */
#pragma once

#include "data/collection/blocking.h"
#include "route/request/request_body.h"
#include "route/route.h"

static inline struct shard_position position_from_wire(const struct forward_position *p)
{
    return (struct shard_position){p->index, p->term, p->is_committed};
}

static inline struct forward_position position_to_wire(struct shard_position p)
{
    return (struct forward_position){p.index, p.term, p.is_committed};
}

/* Returns the client of a FROM_CLIENT request. Returns NULL for other origins, or if the
 * client has disconnected. */
struct client_ctx *request_client_ctx(const struct request *r);
/* Returns the client that will see the request's result. Unlike request_client_ctx(),
 * this includes the client of a task that sends data commands. */
struct client_ctx *request_result_client(const struct request *r);

/* Returns the log position that the replica which executes the request must have reached. */
struct shard_position request_required_position(const struct request *r);

/* Returns a new request with an empty body. */
struct request *request_alloc(struct server *s, enum forward_kind kind, struct group_id group,
                              uint8_t resp);
/* Puts the request into `state`, sets the timer, and adds the request to the lists for
 * that state. */
void request_enter_state(struct server *s, struct request *r, enum request_state state);
/* Removes the request from the lists of its current state. The caller must set a new
 * state or finish the request. */
void request_leave_state(struct server *s, struct request *r);
/* Moves the request from its current state, if any, to REQUEST_WAITING. Unlike request_requeue(),
 * this function schedules no retry. */
void request_wait_again(struct server *s, struct request *r);
/* Makes the request wait in its queue again, and schedules a retry. */
void request_requeue(struct server *s, struct request *r);
/* Shortens the timeouts of the group's waiting requests if no leader is expected soon
 * (outage.h). */
void requests_apply_outage_timeout(struct server *s, struct group_state *gs);

/* Returns whether the result is the error `wanted`, either as the local error code `error` or
 * as the text of a reply. */
bool request_result_is_error(const struct forward_reply *reply, enum error_code error,
                             enum error_code wanted);
/* Delivers the result to the request's creator. The result is `reply` if `error` is
 * ERROR_NONE, and otherwise the error `error`. The route module frees `r`, usually before
 * this function returns, so the caller must not use `r` again. */
void request_finish(struct server *s, struct request *r, const struct forward_reply *reply,
                    enum error_code error);
/* Like request_finish(), with a reply that has no log position. */
void request_finish_with_bytes(struct server *s, struct request *r, struct bytes reply);
/* Like request_finish(), with the reply in `bytes`. A large reply is taken from `bytes` instead of
 * being copied. `reply` supplies the position and the external section. */
void request_finish_with_buf(struct server *s, struct request *r, struct buf *bytes,
                             struct forward_reply reply);
/* Finishes a WAIT request with the reply `n`. The reply's position shows whether the write is
 * committed. */
void request_finish_with_ack_count(struct server *s, struct request *r, uint32_t n);
/* Replies to a peer that its request was not executed here, so that the peer can try
 * another server. Frees the request. */
void request_refuse_to_peer(struct server *s, struct group_state *gs, struct request *r,
                            enum forward_status status);
/* Sends `reply`, which reports that nothing was applied, to the server that forwarded `r`. Frees
 * `r`. */
void request_return_to_sender(struct server *s, struct request *r,
                              const struct forward_reply *reply);
/* Frees the request without delivering a result. */
void request_free(struct server *s, struct request *r);
/* Returns whether another server's request waits here because this MODE multi replica
 * lacks data that the client has already seen. */
bool request_is_stale_at_site(const struct server *s, const struct request *r);

/* ---- request/disconnect_undo.c ---- */
/* Releases the lock that a LOCK ACQUIRE request obtained for a client that has since
 * disconnected. Does nothing for other commands or if the command named an OWNER. */
void undo_lock_acquire(struct server *s, struct request *r, struct bytes reply);

/* ---- request.c ---- */
/* Tries to execute the request on this server or to forward it to the leader. r->state
 * must be 0, which means that the request is not in any state yet. Returns true if the
 * request is now in flight or finished; the caller must not use `r` again. Returns false
 * if the request must wait. */
bool request_try_dispatch(struct server *s, struct group_state *gs, struct request *r);
