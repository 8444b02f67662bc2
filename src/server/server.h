/* SPDX-License-Identifier: Apache-2.0 */
/* server - one reactor of a server as one core: clients, routing, forwarding, shards, log,
 * peers.  It performs nothing itself; a world (src/host, src/sim) drives it:
 *
 *     events in:   server_client_*()  server_peer_*()  server_wal_done()  server_job_done()
 *     once a turn: server_end_iteration()  ──►  struct server_action list, performed by the world
 *
 * A turn: the world hands in everything that has arrived, then calls server_end_iteration() once
 * and performs the actions in order.  Events only change state; nothing leaves but through
 * actions.  So one turn makes one log write, one frame per peer and one send per client.
 *
 *     server_time(s, now, wall);
 *     server_client_data(s, conn, len);            and all else that has arrived
 *     server_end_iteration(s, &actions);
 *     for (uint32_t i = 0; i < actions.n; i++) perform(&actions.at[i]);
 *
 * Units     now: ns since this server started (monotonic, never back); wall: Unix ms
 * Owner     events borrow; the data of actions are good until the next call of any
 *           function here, except WAL ops and jobs, which are good until they are
 *           reported done, and SEND bytes, which are good until server_sent() tells how
 *           many were taken
 * Limits    server_config; every queue has one
 * Errors    SERVER_EXIT actions end the process: code 1 at run time, 2 for wrong use
 */
#pragma once

#include "client/events.h"
#include "context/action.h"
#include "context/config.h"
#include "controller/rollback.h"
#include "peer/events.h"

struct server;

/* Reads the identity from kv, begins recovery of the log.  Clients may connect only after
 * SERVER_READY.  NULL never: trouble comes as SERVER_EXIT from the first turn. */
struct server *server_new(const struct server_config *config, struct instant now,
                          struct wall wall);
void server_free(struct server *s); /* after EXIT or at the end of a simulated life */

/* ---- events; each to be followed by server_end_iteration() in the same turn ---- */

/* Connection ids are drawn by the world for what it accepts (odd) and by the server for
 * what it dials (even); never reused in a life.
 * client/events.h and peer/events.h have what is told of them, controller/rollback.h what is told of a
 * ROLLBACK's file. */

/* `taken` bytes of the last SEND of this connection are on their way; if fewer than given,
 * the world calls server_writable() once more can be taken. */
/* How long a turn has taken, with its actions. */
void server_iteration_took(struct server *s, uint64_t ns);
/* True: the turn is to be ended soon; so it is if the SEND had `more`. */
bool server_sent(struct server *s, struct conn_id conn, size_t taken);
void server_writable(struct server *s, struct conn_id conn);

void server_wal_done(struct server *s, uint64_t op, int error, uint64_t got);
void server_job_done(struct server *s, struct kv_job *job, int error);
void server_stop(struct server *s); /* SIGTERM: hand leadership over, flush, EXIT 0 */

void server_time(struct server *s, struct instant now,
                 struct wall wall); /* first in a turn */
void server_end_iteration(struct server *s, struct server_actions *out);

/* ---- looking in: checkers of the simulator, tests ---- */
struct shard;
struct cluster_id server_cluster(const struct server *s);
struct server_id server_self(const struct server *s);
uint32_t server_feature(const struct server *s); /* the cluster's level, as it knows */
/* The next shard that has a replica here, NULL past the last; `at` begins at 0. */
struct shard *server_shard(const struct server *s, uint32_t *at);
/* Whether a keyspace that this server knows of is still being created or dropped. */
bool server_unsettled(const struct server *s);
void server_verify(const struct server *s);
