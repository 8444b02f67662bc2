/* SPDX-License-Identifier: Apache-2.0 */
/* vouch - servers speak for their groups that have fallen silent: idle_heartbeat.c tells how,
 * peer_state.h has PS1. */
#pragma once

#include "context/context.h"

struct peer_conn;
struct vouches;

void vouches_init(struct vouches *v, struct mem *mem);
void vouches_free(struct vouches *v);
void vouch_said(struct server *s, struct group_state *gs, const struct raft_msg *msg);
void vouch_end(struct server *s, struct group_state *gs);
void vouch_woken(struct server *s, struct group_state *gs); /* it is not silent here */
void vouch_heard(struct server *s, struct peer_conn *c, struct group_state *gs,
                 const struct raft_msg *msg);
MUST_USE bool vouch_message(struct server *s, struct peer_conn *c, struct group_id group,
                            struct bytes body); /* false: malformed */
void vouch_conn_lost(struct server *s, struct peer_conn *c);
void vouch_on_iteration(struct server *s);
void vouch_beats(struct server *s);
struct instant vouch_wake(const struct server *s);
void vouch_verify(const struct server *s, const struct group_state *gs);
