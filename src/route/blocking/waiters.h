/* SPDX-License-Identifier: Apache-2.0 */
/* waiters - blocked commands at their shard's leader, which alone knows who came first.  For this folder;
 * blocked.h has the whole story.
 *
 * A waiter has a place in one queue for each of its keys, and is no request: nothing is done for it
 * before its server tries again.  When a key has n elements, the first n of its queue are called.  A try
 * that comes back before those ahead of it is parked in its lane (request_queue.h), as for a claimed key.
 *
 * The waiters of one server stand and fall with its lease.  That ends when the server does not follow a
 * call, or does not renew it: so a lost message or a dead server holds up a queue for a second.
 *
 * W1  a try takes from a key only if nobody stands before it in the key's queue
 * W2  a waiter sleeps only while its keys have nothing for it, or are `changed`
 *
 * FORWARD_BLOCK    one watch, whose key is u8 enum try_flag.  With a command its change is the waiter's
 *                  ticket.  Without one it renews the lease, and is the number of the sender's waiters
 * its reply        the command's; or u8 enum try_result, u32 leader, u64 lease, and perhaps a request
 *                  whose command is to be tried from now on
 * MESSAGE_WAITER   u8 enum waiter_word, u64 ticket
 */
#pragma once

#include "base/chain.h"
#include "route/request.h"

enum try_flag {
    TRY_LOOKS = 1, /* nothing is taken, so it may be sent again */
    TRY_AGAIN = 2, /* it has had a place before */
};
enum try_result { TRY_SLEEP = 1, TRY_COME }; /* no reply of RESP begins so */
enum waiter_word { WAITER_CALL = 1, WAITER_LEAVE };

enum { WAITERS_RENEW_MS = 1000 };

struct waiters {          /* of a server */
    struct chain shards;  /* struct queues */
    struct chain changed; /* struct awaited: keys whose queues are to be looked at */
    struct chain called;  /* struct waiter, by the time of the call */
    uint64_t n;
};

/* A request of FORWARD_BLOCK, as those of request_run.h. */
enum shard_refusal run_block(struct server *s, struct group_state *gs, struct request *r,
                             struct forward f, struct shard_position position,
                             struct pending_reply *a,
                             struct shard_reply_condition *condition);
/* Whether a newcomer would take an element at once, without passing anybody (W1). */
bool waiters_may_pass(const struct server *s, const struct group_state *gs,
                      const struct blocking *b);
/* To another server, or to this one. */
void waiters_say(struct server *s, struct server_id to, struct group_id group,
                 enum waiter_word word, uint64_t ticket);
heard_fn waiters_heard;
/* Calls those for whom one key that has changed has something; false: none has changed. */
bool waiters_serve(struct server *s);
void waiters_sweep(struct server *s);
void waiters_free(struct server *s);
