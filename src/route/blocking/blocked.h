/* SPDX-License-Identifier: Apache-2.0 */
/* blocked - BLPOP and its like, at the server that the client is connected to.
 *
 *     this server                          the shard's leader (waiters.h)
 *     try ───────────────────────────────► nothing there: a place in the key's queue
 *         ◄─────────────────────── sleep
 *         ◄──────────────────────── call   a push is evaluated
 *     try ───────────────────────────────► the pop, a write like any other
 *         ◄───────────────────── element
 *
 * The leader pops nothing of its own accord.  So this server alone decides that the time is over or the
 * client has gone, and the death of a leader leaves no doubt about those that sleep: they try at the next.
 * The price is a round trip, which passes while the push is committed.  Where the leader is this
 * server, push and pop are in one write of the log, and a pop that need not wait is evaluated as any command is:
 * request_pop().
 *
 * Once a second this server renews its lease at each shard where it has waiters, however many.  If the
 * answer names another lease, their places are lost, and they ask for new ones in their order.
 *
 * B1  a command has one try out at a time, and ends only when it is known what that did, or UNCERTAIN
 * B2  its client is held until then, or until the pop is evaluated here
 * B3  elements that were popped for a client that has gone are put back
 * B4  a command waits through elections, but fails with NOQUORUM once this server is cut off from one of its
 *     shards (outage_is_cut_off()), so that its client can wait on another server
 */
#pragma once

#include "route/blocking/waiters.h"

struct blocked_room {    /* of a server */
    struct hmap legs;    /* by ticket */
    struct chain shards; /* struct blocked_shard */
    struct chain due;    /* struct blocked: something has happened to them */
    struct heap ends;    /* all of them, by their time-outs */
    uint64_t keyspaces;  /* version of the map by which they wait */
};

/* False: this call is not one that waits, and nothing was done.  The client must have no lanes. */
MUST_USE bool blocked_command(struct server *s, struct client_ctx *c,
                              const struct command *command, const struct bytes *args,
                              uint32_t n_args);

enum unblock {
    UNBLOCK_NOT = 0,
    UNBLOCK_TIMEOUT,
    UNBLOCK_ERROR,
    UNBLOCK_GONE,
    UNBLOCK_CUT_OFF, /* B4 */
};
/* False: the client does not wait.  A pop that is under way is still answered. */
bool blocked_end(struct server *s, struct client_ctx *c, enum unblock why);

void blocked_call(struct server *s, uint64_t ticket); /* by the leader */

void blocked_begin(struct server *s);
bool blocked_turn(struct server *s); /* true: a client can go on with its commands */
struct instant blocked_wake(const struct server *s); /* 0: not for these */
void blocked_sweep(struct server *s);
void blocked_free(struct server *s);
