/* SPDX-License-Identifier: Apache-2.0 */
/* Reduces the round trips that a connection's pipelined requests wait for in MODE paxos.
 *
 * The requests of a connection take effect in order. Without this module, two kinds of
 * request would each stop the connection's request queue for a round trip or more, and a
 * client that keeps sending would wait longer and longer.
 *
 * First, a write can run only after the server has acquired the Paxos ownership of the
 * key's hash slot. So the server starts to acquire the slot as soon as the write is
 * queued, concurrently with the slots of the other queued writes.
 *
 * Second, a read is evaluated again if a majority does not confirm it, so the next write
 * must wait for that confirmation. So a queued read that has a write queued after it is
 * "logged": the server executes the read as a write that changes nothing. A logged
 * request is never evaluated again, and the next write can follow immediately.
 *
 * Another server may take a slot before the queued request uses it. While a queue waits,
 * the server therefore requests the queue's slots again about once per round trip. */
#pragma once

#include "route/request/request.h"

/* If `r` is a write, starts to acquire the Paxos ownership of the hash slots that `r`
 * will need, so that `r` waits less when it is executed. `r` has just been queued for a
 * MODE paxos replica on this server. */
void paxos_prefetch_slots(struct server *s, struct group_state *gs, struct request *r);
/* Reacquires the hash slots that the waiting requests of `queue` need and that another server has
 * taken over. Does nothing if the slots were requested recently. */
void paxos_prefetch_lost_slots(struct server *s, struct group_state *gs,
                               struct request_queue *queue);
