/* SPDX-License-Identifier: Apache-2.0 */
/* The basic clients and the operator. Both run in every plan (test definition, see
 * faults/plan.h).
 *
 * Each client pipelines RESP2 commands to one server, and changes servers if no reply
 * arrives. A client never retries, so an operation without a reply has an unknown
 * outcome.
 *
 * Clients work on objects. An object is a register (a string key), a counter, or a bank
 * (several account keys that transactions update). The operations on one object form the
 * object's history, which is checked for linearizability. After OPS_PER_OBJECT operations
 * the clients switch to a new object, so that each history stays short enough to check.
 *
 * The operator is a separate client that sends administrative commands from a queue. The
 * operator creates the keyspaces, transfers leadership, and writes to each keyspace
 * through every server once the faults have ended. */
#pragma once

#include "sim/checkers/backup_contents.h"

/* Creates the simulated clients and the operator (the client that sends administrative
 * commands). Starts only the operator. */
struct clients *clients_new(struct world *w);
/* Handles a network event on a connection of a client or the operator. */
void clients_stream(struct world *w, struct net_stream *s, enum input_kind kind);

/* Starts the clients. */
void clients_begin(struct world *w);
/* Stops the clients from sending new operations. */
void clients_stop(struct world *w);
/* Makes the clients read each tested key one last time. */
void clients_finish(struct world *w);
/* Returns whether all final reads that clients_finish() requested have succeeded. */
bool clients_finished(struct world *w);
/* Returns whether none of the simulated clients is waiting for a reply. */
bool clients_quiet(struct world *w);
/* Adds the completed backup `copy` to the operation history of every tested key. The
 * backup counts as a read at some time between `from_ns` and `until_ns`. */
void clients_record_backup(struct world *w, const struct backup_contents *copy, uint64_t from_ns,
                           uint64_t until_ns);
/* Checks the recorded operations on every tested key, normally for linearizability. Fails
 * the run if a check fails. See client_check.c. */
void clients_check(struct world *w);

/* Queues the KEYSPACE CREATE commands that the test plan needs. */
void clients_make_keyspaces(struct world *w);
/* Queues a FAILOVER command for each keyspace, to make `machine` the leader. */
void clients_failover(struct world *w, uint32_t machine);
/* Queues a FAILOVER FORCE of the keyspace under test ("own"), to be sent to `machine`. */
void clients_force(struct world *w, uint32_t machine);
/* Queues FAILOVER own TO REGION, to be sent to `machine`. With `force`, the operator
 * repeats the command until it succeeds. */
void clients_failover_to_region(struct world *w, uint32_t machine, const char *region, bool force);
/* Queues the SERVER subcommand `order` (such as DRAIN or REMOVE) for the server on
 * `machine`. For META_COMMAND_REPLACE, `other` is the machine that replaces `machine`. */
void clients_server(struct world *w, enum server_meta_command order, uint32_t machine,
                    uint32_t other);
/* Queues commands that set the number of replicas of each keyspace. */
void clients_replicas(struct world *w, uint32_t replicas);
/* Queues a KEYSPACE ALTER that gives the keyspace under test ("own") the options in
 * plan->policies[policy]. */
void clients_alter(struct world *w, uint32_t policy);
/* Queues writes to each keyspace through every server. Each write is retried until a
 * server acknowledges the write. */
void clients_probe(struct world *w);
/* Returns the KEYSPACE CREATE options of the keyspace under test ("own"), or NULL if the
 * test plan does not create that keyspace. */
const char *clients_policy(const struct world *w);
/* Returns whether the keyspace under test ("own") has FAILOVER manual, and thus only one
 * voter. */
bool clients_one_voter(const struct world *w);
/* Returns whether all queued administrative commands have finished. */
bool clients_operator_done(struct world *w);
/* Appends to `out` a description of the final reads and administrative commands that have
 * not finished, for use in a failure message. */
void clients_describe(struct world *w, struct buf *out);
