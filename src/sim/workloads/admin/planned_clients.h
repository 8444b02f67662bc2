/* SPDX-License-Identifier: Apache-2.0 */
/* Clients that check that planned operations (planned_operations.c) go unnoticed. Each server
 * has a pipelining client for each mode, cross-shard transactions, a waiter for a lock, a
 * blocking pop, other kinds of commands, and a subscriber.
 *
 *   PL1  A client gets no error and keeps its connection, unless its own server is being stopped
 *        or removed.
 *   PL2  A pipelined read returns the client's preceding write, and a waiter gets its lock.
 *   PL3  A subscriber receives the event of every acknowledged write and every published
 *        message, also from a server that is starting, stopping or being removed. */
#pragma once

#include "sim/world/world.h"

struct planned_clients;

/* Starts the clients. The keyspaces raft, second, primary, multi and paxos must exist. */
struct planned_clients *planned_clients_new(struct world *w);
/* Allows errors and disconnections for the clients of a machine whose server is about to stop or to
 * be removed. */
void planned_clients_on_server_leave(struct planned_clients *all, uint32_t machine);
/* Requires error-free replies again for the clients of a machine whose server has restarted. */
void planned_clients_on_server_return(struct planned_clients *all, uint32_t machine);
/* Stops new requests. Returns true once all replies have arrived, and the subscribers have been
 * checked for missing events (rule PL3). */
bool planned_clients_finish(struct planned_clients *all);
