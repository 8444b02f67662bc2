/* SPDX-License-Identifier: Apache-2.0 */
/* Runs blocking commands such as BLPOP on the server that the client is connected to. waiters.h
 * describes the leader's side.
 *
 * A "try" is a request that executes the command if an element is available, and otherwise puts the
 * command into the leader's queue for the key. The leader "notifies" this server when the command
 * should try again. A "subrequest" is the part of a command that waits at one leader, and a
 * "ticket" identifies a subrequest.
 *
 *     this server                     the shard's leader
 *     try ──────────────────────────► no element: queue the command
 *         ◄─────────────────── queued
 *         ◄─────────────────── notify a push has been evaluated
 *     try ──────────────────────────► execute the pop as an ordinary write
 *         ◄────────────────── element
 *
 * The leader pops only in response to a try. So this server alone decides that a command has timed
 * out or the client has disconnected. A leader failure leaves no doubt about queued commands: they
 * try again at the next leader. The cost is one round trip, which overlaps with the commit of the
 * push. If this server is the leader, the push and the pop share one log write, and a pop that need
 * not wait is evaluated like any other command (request_try_immediate_pop()).
 *
 * Once per second, this server renews one lease at each shard with waiting commands. If the reply
 * names a different lease, the commands have lost their places in the queues, and they queue again
 * in their original order.
 *
 * In MODE paxos, every replica acts as a leader with its own queues. The commands that wait at
 * different replicas compete for an element like any other writes. The same holds in MODE multi,
 * where two replicas can therefore pop the same element.
 *
 *   B1  A command has at most one try in flight. The command ends only when the result
 *       of that try is known, or with UNCERTAIN.
 *   B2  The server reads no further commands of the client until the blocking command
 *       ends, or until its pop has been evaluated on this server in MODE raft or primary.
 *   B3  Elements that were popped for a client that has disconnected are pushed back.
 *   B4  A command waits through elections, but fails with NOQUORUM once this server is
 *       partitioned from one of its shards (outage_is_partitioned()), so that its client
 *       can wait on another server. */
#pragma once

#include "route/blocking/waiters.h"

/* Starts a blocking command. Returns false, having done nothing, if the command cannot
 * block and must be executed as an ordinary command. The client must have no unfinished
 * requests. */
MUST_USE bool blocked_start_command(struct server *s, struct client_ctx *c,
                                    const struct command *command, const struct bytes *args,
                                    uint32_t n_args);

/* Why a blocking command is ended early. */
enum unblock_reason {
    UNBLOCK_NONE = 0,
    UNBLOCK_TIMEOUT,
    UNBLOCK_ERROR,
    UNBLOCK_DISCONNECTED,
    /* This server is partitioned from the shard. The command fails with NOQUORUM, so that
     * its client can wait on another server (B4 at the top of this file). */
    UNBLOCK_PARTITIONED,
    UNBLOCK_DENIED, /* The client's user has lost the permission for the command. */
};
/* Ends the client's blocking command for the reason `why`. Returns false if the client is
 * not blocked. A pop that is already in flight still gets a reply. */
bool blocked_unblock_client(struct server *s, struct client_ctx *c, enum unblock_reason why);
/* Ends the client's blocking command with NOPERM if its user may no longer run it. */
void blocked_recheck_permissions(struct server *s, struct client_ctx *c);

/* Handles the leader's notification that an element is available for a blocked command.
 * `ticket` is the id under which the leader has queued the command. */
void blocked_on_element_available(struct server *s, uint64_t ticket);

/* Initializes the state for blocking commands and registers the handler for
 * MESSAGE_WAITER. */
void blocked_init(struct server *s);
/* Processes timeouts and events of blocking commands. Returns true if a client can now
 * continue with further commands. */
bool blocked_on_iteration(struct server *s);
/* Returns the time at which blocked_on_iteration() must run next, or 0 if there is no such
 * time. */
struct instant blocked_next_wakeup(const struct server *s);
/* Does the periodic work for blocked commands. Renews the leases that keep the commands
 * queued at the leaders, reroutes commands whose keys have moved to another shard, and
 * fails commands if this server is partitioned from their shard. */
void blocked_run_periodic(struct server *s);
/* Makes the blocked commands contact their leaders again if the keyspaces have changed. */
void blocked_on_metadata_change(struct server *s);
void blocked_free(struct server *s);
