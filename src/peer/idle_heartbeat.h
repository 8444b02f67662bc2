/* SPDX-License-Identifier: Apache-2.0 */
/* Idle heartbeats: one heartbeat per connection that replaces the Raft heartbeats of all
 * idle groups. A group is idle when it has had no requests for a while. idle_heartbeat.c
 * describes the protocol. */
#pragma once

#include "context/context.h"

struct raft_msg;
struct peer_conn;
struct idle_group_set;

/* Initializes an empty set of idle groups. */
void idle_group_set_init(struct idle_group_set *v, struct mem *mem);
/* Frees a set of idle groups. */
void idle_group_set_free(struct idle_group_set *v);
/* Adds the group to the set of idle groups that the shared heartbeat to server msg->to
 * covers. Call this after the local leader has queued `msg`, an AppendEntries message
 * whose RAFT_IDLE flag announces that the group is idle. */
void idle_heartbeat_on_append_sent(struct server *s, struct group_state *gs,
                                   const struct raft_msg *msg);
/* Stops covering the group with this server's idle heartbeats, and sends WAKE to the
 * group's followers. Call this when the group stops being idle or this server stops
 * leading it, before sending the group's next messages. */
void idle_heartbeat_remove_group(struct server *s, struct group_state *gs);
/* Notifies the group's leader that the local follower is no longer idle. */
void idle_heartbeat_on_follower_woken(struct server *s, struct group_state *gs);
/* If `msg` is a RAFT_IDLE append, adds the group to the set of idle groups that the
 * heartbeats received on connection `c` cover. */
void idle_heartbeat_on_raft_message(struct server *s, struct peer_conn *c, struct group_state *gs,
                                    const struct raft_msg *msg);
/* Handles an idle heartbeat message (BEAT, WAKE or DENY). Returns false if the message is
 * malformed. */
MUST_USE bool idle_heartbeat_on_message(struct server *s, struct peer_conn *c,
                                        struct group_id group, struct bytes body);
/* Wakes all idle groups that the heartbeats on a lost connection covered, in either
 * direction. */
void idle_heartbeat_on_conn_lost(struct server *s, struct peer_conn *c);
/* Wakes the idle groups that this server's heartbeats on `c` cover. Call this before switching to
 * another connection for sending. The followers would otherwise wait for idle heartbeats on `c`,
 * and then start elections. */
void idle_heartbeat_on_conn_replaced(struct server *s, struct peer_conn *c);
/* Wakes the groups whose idle heartbeats have timed out. Call this before the shards
 * produce their output for the event loop iteration. */
void idle_heartbeat_check_timeouts(struct server *s);
/* Sends the idle heartbeats that are due. Each heartbeat carries a checksum of the set of
 * idle groups. Call this at the end of the event loop iteration, so that the checksum
 * includes the changes made by all messages sent earlier. */
void idle_heartbeat_send_due(struct server *s);
/* Asserts that, if the local replica is an idle follower, an open connection from its
 * leader carries a shared heartbeat that covers the group (invariant PS1 in
 * peer_state.h). */
void idle_heartbeat_verify(const struct server *s, const struct group_state *gs);
