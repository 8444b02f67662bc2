/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the request queue of one connection moving in MODE paxos.
 *
 * The requests of a connection take effect in order. Without this file, two kinds of
 * request would each stop the queue for a round trip or more, and a client that keeps
 * sending would wait longer and longer.
 *
 * First, a write must acquire its hash slot before it runs. So the server starts to
 * acquire the slot as soon as the write is queued, concurrently with the slots of the
 * other queued writes.
 *
 * Second, a read is evaluated again if a majority does not confirm it, so the next write
 * must wait for that confirmation. So a queued read that has a write queued after it is
 * "logged": the server executes the read as a write that changes nothing. A logged
 * request is never evaluated again, and the next write can follow immediately. A read of
 * a slot that other servers compete for is not logged, because acquiring the slot would
 * cost more than waiting. */
#pragma once

#include "route/request.h"

/* Starts to acquire the hash slots that `r` will need, if `r` is a write. `r` has just
 * been queued for a MODE paxos replica on this server. */
void prefetch_queued(struct server *s, struct group_state *gs, struct request *r);
