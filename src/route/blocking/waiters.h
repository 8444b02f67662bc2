/* SPDX-License-Identifier: Apache-2.0 */
/* Queues blocking commands such as BLPOP at the shard's leader, which is the only server that knows
 * their order of arrival. blocked.h describes the protocol.
 *
 * A "waiter" is a queued command, and a "ticket" is its id. A waiter is in one queue for each of
 * its keys. A "try" is a request from the client's server that executes the command if an element
 * is available, and otherwise queues the command. The leader executes nothing for a waiter until
 * the client's server sends another try. When a key has n elements, the leader notifies the servers
 * of the first n waiters in that key's queue, which then send another try. A try that arrives
 * before the tries of earlier waiters waits in its request queue (request_queue.h), like a request
 * for a key that a transaction has locked.
 *
 * All waiters of one server belong to that server's lease and are removed when the lease ends. The
 * lease ends if the server does not respond to a notification or does not renew the lease. So a
 * lost message or a failed server blocks a queue for only a second.
 *
 * A pop with many keys joins their queues and searches them in steps, while other requests continue.
 * A change of a key makes the search check that key again, so the last step knows the state of all
 * keys. The waiter also leaves its queues in steps, and is ignored there meanwhile.
 *
 *   W1  A try pops from a key only if no other waiter is ahead of it in the key's queue.
 *   W2  A waiter sleeps only while its keys have no element for it, or are in the list
 *       of changed keys that are still to be checked (waiters.changed_keys), or their
 *       shard is in waiters.postponed_shards.
 *
 * Wire formats:
 *
 *   FORWARD_BLOCK   A try. Its parameters are stored in one entry of the request's list
 *                   of watched keys. The entry's key is a u8 of enum try_flag. With a
 *                   command, the entry's log index is the waiter's ticket. Without a
 *                   command, the request renews the lease, and the log index is the
 *                   number of the sender's waiters.
 *   Its reply       Either the command's reply, or u8 enum try_result, u32 leader, u64
 *                   lease, optionally followed by a request with the command to use in
 *                   later tries.
 *   MESSAGE_WAITER  u8 enum waiter_message_type, u64 ticket. */
#pragma once

#include "base/dlist.h"
#include "route/request/request.h"

enum try_flag {
    /* The request only checks for an element and pops nothing, so resending is safe. */
    TRY_PEEK_ONLY = 1,
    /* The blocking command was already queued at a leader by an earlier request. */
    TRY_WAS_QUEUED = 2,
};
/* The leader's reply to a blocking command that it did not execute. TRY_QUEUED: wait for a
 * notification. TRY_RETRY_NOW: send the command again now. No RESP reply begins with these
 * bytes, so they cannot be mistaken for the command's reply. */
enum try_result { TRY_QUEUED = 1, TRY_RETRY_NOW };
/* The types of MESSAGE_WAITER. With WAITER_NOTIFY, the leader asks the client's server to
 * send a blocked command again. With WAITER_CANCEL, the client's server asks the leader to
 * remove a blocked command from its queues. */
enum waiter_message_type { WAITER_NOTIFY = 1, WAITER_CANCEL };

enum { WAITERS_RENEW_MS = 1000 };

/* Evaluates a FORWARD_BLOCK request, which carries a blocking command or renews a
 * server's lease. Writes the reply into `a`, sets `condition` and returns SHARD_ACCEPTED, or
 * returns the reason why the shard refuses the request. */
enum shard_refusal evaluate_blocking_request(struct server *s, struct group_state *gs,
                                             struct request *r, struct pending_reply *a,
                                             struct shard_reply_condition *condition);
/* Returns whether the new command `b` can pop an element immediately without overtaking a
 * command that is already blocked on the key. Commands pop in order of arrival (W1 at the
 * top of this file). */
bool waiters_allow_immediate_pop(const struct server *s, const struct group_state *gs,
                                 const struct blocking_call *b);
/* Sends a MESSAGE_WAITER to server `to`, or handles the message directly if `to` is this
 * server. */
void waiters_send_message(struct server *s, struct server_id to, struct group_id group,
                          enum waiter_message_type type, uint64_t ticket);
/* Handles MESSAGE_WAITER. Returns false if the message is malformed. */
peer_message_fn waiters_on_message;
/* Takes one key from the list of changed keys, and notifies the blocked commands for
 * which that key now has elements, or else does postponed work. Returns false if there is no work. */
bool waiters_notify_next_key(struct server *s);
/* Returns whether waiters_notify_next_key() has work. */
bool waiters_have_keys_to_check(const struct server *s);
/* Drops the blocked commands of servers whose lease has expired or that did not respond
 * to a notification. Also frees the queues of shards that this server no longer leads, and lets
 * MODE paxos replicas look for missed pushes. */
void waiters_expire_leases(struct server *s);
void waiters_free(struct server *s);
