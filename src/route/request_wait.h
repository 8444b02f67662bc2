/* SPDX-License-Identifier: Apache-2.0 */
/* request_wait - a request's life: its state, how long it has, how it ends.  For this folder: request.c
 * decides where each goes, request_queue.h in which order.
 *
 * A write that was sent and whose answer is lost is UNCERTAIN, and is not sent again. */
#pragma once

#include "data/collection/blocking.h"
#include "route/route.h"

static inline struct shard_position position_in(const struct forward_position *p)
{
    return (struct shard_position){p->index, p->term, p->settled};
}

static inline struct forward_position position_out(struct shard_position p)
{
    return (struct forward_position){p.index, p.term, p.settled};
}

/* NULL: not of a client, or it has gone. */
struct client_ctx *request_client_ctx(const struct request *r);
/* The same, or whose command it is a part of: of what it does to keys, that client sees the result. */
struct client_ctx *request_reader(const struct request *r);
/* Whether what this client has asked before `answer` (NULL: at all) is under way to another
 * group by a map of keyspaces that has changed: it may yet come to the same key, and first. */
bool request_is_too_soon(struct server *s, struct client_ctx *c, struct group_id group,
                         const struct pending_reply *answer);

/* Into a state, and out of wherever it is: its state is then for the caller to set. */
void request_enter(struct server *s, struct request *r, enum request_state state);
void request_leave(struct server *s, struct request *r);
/* Those that wait here for a leader learn soon that there is none, if that is known (outage.h). */
void requests_hurry(struct server *s, struct group_state *gs);

/* The one end of every request that is not refused: a reply, or an outcome that says no. */
void request_finish(struct server *s, struct request *r,
                    const struct forward_reply *reply, enum error_code o);
void request_count_reply(struct server *s, struct request *r, uint32_t n);
/* FROM_PEER: not done here; its sender may try elsewhere. */
void request_refuse(struct server *s, struct group_state *gs, struct request *r,
                    enum forward_status status);
void request_free(struct server *s, struct request *r);
/* Returns whether another server's request waits here because this MODE multi site lacks
 * what the client has already seen. */
bool request_is_stale_at_site(const struct server *s, const struct request *r);

/* ---- disconnect_undo.c ---- */
/* It was carried out, and its client has gone. */
void undo_request(struct server *s, const struct request *r, struct bytes reply);

/* ---- request.c ---- */
/* Not in any list when called.  True: it is on its way, done, or gone. */
bool request_go(struct server *s, struct group_state *gs, struct request *r);
