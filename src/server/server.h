/* SPDX-License-Identifier: Apache-2.0 */
/* The core of a server: clients, routing, shards, the write-ahead log and peer
 * connections, combined into one state machine without I/O. The host (src/host) or the
 * simulator (src/sim) drives the core by passing in events and performing the actions
 * that it returns.
 *
 *      events:   server_client_*()  server_peer_*()  server_on_wal_done()  server_on_job_done()
 *      actions:  server_end_iteration()  ──►  a list of struct server_action
 *
 * In each event loop iteration, the caller passes in all events that have arrived, calls
 * server_end_iteration() once, and performs the actions in order. Events only change
 * state, and all output leaves through actions. One iteration therefore makes one log
 * write, one frame per peer and one send per client.
 *
 *      server_set_time(s, now, wall);
 *      server_on_client_data(s, conn, len);            and all other events
 *      server_end_iteration(s, &actions);
 *      for (uint32_t i = 0; i < actions.n; i++) perform(&actions.at[i]);
 *
 * `now` is monotonic time in nanoseconds since the server started. `wall` is Unix time in
 * milliseconds.
 *
 * Data passed with an event is borrowed only for that call. The data of an action is
 * valid until the next call of any function in this header, with two exceptions. Log
 * operations and jobs are valid until they are reported done. The bytes of a SERVER_SEND
 * are valid until server_on_sent() is called.
 *
 * Every queue has a limit in struct server_config. A fatal error produces a SERVER_EXIT
 * action, with exit code 1 for a runtime failure and 2 for a usage error. */
#pragma once

#include "client/events.h"
#include "context/action.h"
#include "context/config.h"
#include "controller/reconcile/rollback.h"
#include "http/http.h"
#include "peer/events.h"

struct server;

/* Creates a server, reads its identity from the storage engine, and starts recovering the
 * write-ahead log. Clients may connect only after the SERVER_READY action. Never returns
 * NULL: a startup failure produces a SERVER_EXIT action in the first iteration. */
struct server *server_new(const struct server_config *config, struct instant now,
                          struct wall_time wall);
/* Frees the server, after SERVER_EXIT or a simulated crash. */
void server_free(struct server *s);

/* ---- events; call server_end_iteration() afterwards in the same iteration ---- */

/* The caller assigns odd ids to accepted connections, and the server assigns even ids to
 * outgoing connections. Ids are not reused while the process runs. client/events.h,
 * http/http.h and peer/events.h declare the connection events, and controller/reconcile/rollback.h
 * declares the event for rollback files. */

/* Records the duration of an event loop iteration, including its actions. */
void server_record_iteration_time(struct server *s, uint64_t ns);
/* Reports that `n_sent` bytes of the connection's last SERVER_SEND were sent. If that was not all
 * of them, the caller must call server_on_writable() when more can be sent. Returns true if
 * server_end_iteration() should be called again soon, which is the case if the action had
 * `has_more` set. */
bool server_on_sent(struct server *s, struct conn_id conn, size_t n_sent);
/* Reports that the connection can accept more output. */
void server_on_writable(struct server *s, struct conn_id conn);

/* Reports that the write-ahead log operation `op` has finished. `error` is 0 or an errno value. For
 * a read, `n_read` is the number of bytes read. */
void server_on_wal_done(struct server *s, uint64_t op, int error, uint64_t n_read);
/* Reports that a storage job has finished. `error` is 0 or an errno value. */
void server_on_job_done(struct server *s, struct kv_job *job, int error);
/* Reports that a disk read requested by SERVER_FETCH has finished, successfully or not. */
void server_on_fetch_done(struct server *s, uint64_t tag);
/* Starts a graceful shutdown, as on SIGTERM: transfers leadership, syncs the log, and
 * exits with code 0. */
void server_stop(struct server *s);

/* Sets the current time. Must be the first call of each iteration. */
void server_set_time(struct server *s, struct instant now, struct wall_time wall);
/* Finishes the iteration, and returns in `out` the actions that the caller must
 * perform. */
void server_end_iteration(struct server *s, struct server_actions *out);

/* Writes the peer addresses of other members of the cluster to `out`, in the syntax of
 * --join, as far as they fit. The text is empty if there is no other member. */
void server_format_member_addresses(const struct server *s, char *out, size_t out_bytes);

/* Returns whether releases up to 0.3 can use a store with this identity record. */
bool server_identity_allows_downgrade(struct bytes identity);

/* ---- inspection, for the simulator's checkers and for tests ---- */
struct shard;
struct shard_work_budget;
struct server_id server_get_id(const struct server *s);
/* Returns the cluster's feature level as known to this server. */
uint32_t server_feature_level(const struct server *s);
/* Returns the next local replica, or NULL after the last one. Set `*cursor` to 0 before the first
 * call. */
struct shard *server_next_replica(const struct server *s, uint32_t *cursor);
/* Returns the counters of the work that the server's replicas have done. */
const struct shard_work_budget *server_work_counters(const struct server *s);
/* Returns whether this server knows of a keyspace that is still being created, dropped or
 * resharded. */
bool server_has_keyspace_change(const struct server *s);
/* Checks the server's internal invariants, and aborts if one is violated. */
void server_check_invariants(const struct server *s);
