/* SPDX-License-Identifier: Apache-2.0 */
/* The basic clients, which run in every plan, and the operator.
 *
 * Each client pipelines RESP2 commands to one server, and changes servers if no reply
 * arrives. A client never retries, so an operation without a reply has an unknown
 * outcome.
 *
 * Clients work on objects. An object is a register (a string key), a counter, or a bank
 * (several account keys that transactions update). The operations on one object form its
 * history. After OPS_PER_OBJECT operations a new object takes over, so that each history
 * stays short enough to check.
 *
 * The operator is a separate client that sends administrative commands from a queue. The
 * operator creates the keyspaces, transfers leadership, and writes to each keyspace
 * through every server once the faults have ended. */
#pragma once

#include "sim/checkers/backup_contents.h"

/* Creates the clients and the operator, and starts the operator. */
struct clients *clients_new(struct world *w);
/* Handles a network event on a connection of a client or the operator. */
void clients_stream(struct world *w, struct net_stream *s, enum input_kind kind);

/* Starts the clients. */
void clients_begin(struct world *w);
/* Stops the clients from sending new operations. */
void clients_stop(struct world *w);
/* Makes the clients read each object one last time. */
void clients_finish(struct world *w);
/* Returns whether the last read of every object has succeeded. */
bool clients_finished(struct world *w);
/* Returns whether no reply is outstanding. */
bool clients_quiet(struct world *w);
/* Adds a completed backup to the histories, as a read of every object at one time between
 * `from_ns` and `until_ns`. */
void clients_record_backup(struct world *w, const struct backup_contents *copy,
                           uint64_t from_ns, uint64_t until_ns);
/* Checks every history, and fails the run if one is invalid. See client_check.c. */
void clients_check(struct world *w);

/* Queues the operator commands that create the plan's keyspaces. */
void clients_make_keyspaces(struct world *w);
/* Queues a FAILOVER of each keyspace to the machine. */
void clients_failover(struct world *w, uint32_t machine);
/* Queues a FAILOVER FORCE of the plan's keyspace, to be sent to the machine. */
void clients_force(struct world *w, uint32_t machine);
/* Queues a SERVER command about the machine. `other` is the replacement for
 * META_COMMAND_REPLACE. */
void clients_server(struct world *w, enum server_meta_command order, uint32_t machine,
                    uint32_t other);
/* Queues commands that set the number of replicas of each keyspace. */
void clients_replicas(struct world *w, uint32_t replicas);
/* Queues a command that changes the plan's keyspace to plan->policies[policy]. */
void clients_alter(struct world *w, uint32_t policy);
/* Queues writes to each keyspace through every server. Each is retried until
 * acknowledged. */
void clients_probe(struct world *w);
/* Returns the options with which the plan's keyspace is created, or NULL if the plan has
 * none. */
const char *clients_policy(const struct world *w);
/* Returns whether the plan's keyspace has FAILOVER manual, and thus only one voter. */
bool clients_one_voter(const struct world *w);
/* Returns whether the operator's queue is empty. */
bool clients_operator_done(struct world *w);
/* Appends a description of the reads and operator commands that are still outstanding. */
void clients_describe(struct world *w, struct buf *out);
