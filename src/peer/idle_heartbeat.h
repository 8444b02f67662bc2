/* SPDX-License-Identifier: Apache-2.0 */
/* Idle heartbeats: one heartbeat per connection that replaces the Raft heartbeats of all
 * idle groups. idle_heartbeat.c describes the protocol, and peer_state.h states invariant
 * PS1. */
#pragma once

#include "context/context.h"

struct peer_conn;
struct vouches;

/* Initializes an empty set of idle groups. */
void vouches_init(struct vouches *v, struct mem *mem);
/* Frees a set of idle groups. */
void vouches_free(struct vouches *v);
/* Adds the group to the sending connection's idle set, after its leader sent the
 * RAFT_IDLE append `msg`. */
void vouch_said(struct server *s, struct group_state *gs, const struct raft_msg *msg);
/* Removes the group from all outgoing idle sets and sends WAKE to its followers. Call
 * this when the group stops being idle or led here, before sending its next messages. */
void vouch_end(struct server *s, struct group_state *gs);
/* Tells the group's leader that the local follower is no longer idle. */
void vouch_woken(struct server *s, struct group_state *gs);
/* Adds the group to the connection's incoming idle set if `msg` is a RAFT_IDLE append. */
void vouch_heard(struct server *s, struct peer_conn *c, struct group_state *gs,
                 const struct raft_msg *msg);
/* Handles an idle heartbeat message (BEAT, WAKE or DENY). Returns false if the message is
 * malformed. */
MUST_USE bool vouch_message(struct server *s, struct peer_conn *c, struct group_id group,
                            struct bytes body);
/* Wakes all groups in both idle sets of a lost connection. */
void vouch_conn_lost(struct server *s, struct peer_conn *c);
/* Wakes the groups whose idle heartbeats have timed out. Call this before the shards are
 * stepped. */
void vouch_on_iteration(struct server *s);
/* Sends the idle heartbeats that are due. Call this at the end of the iteration, so that
 * each checksum covers all messages sent earlier. */
void vouch_beats(struct server *s);
/* Returns the time of the next idle heartbeat or timeout, or 0 if there is none. */
struct instant vouch_wake(const struct server *s);
/* Checks invariant PS1 for the group. */
void vouch_verify(const struct server *s, const struct group_state *gs);
