/* SPDX-License-Identifier: Apache-2.0 */
/* A workload for strings and counters in a MODE multi keyspace. Each client uses one
 * server, and sometimes resumes the session on another.
 *
 * The clients write a few keys often and many keys rarely. They use single commands,
 * EXEC, and VSET or VDEL with contexts that were read long ago on other servers. Every
 * request and reply is passed to the checker in sites.h. A client never retries, so a
 * broken connection leaves the outcome unknown. */
#pragma once

#include "sim/checkers/sites.h"

/* Creates the clients. Returns NULL if the plan lacks PLAN_SITES. */
struct multi_clients *multi_clients_new(struct world *w);
/* Handles a network event on a client's connection. */
void multi_clients_stream(struct world *w, struct net_stream *s, enum input_kind kind);
/* Starts the clients, if the plan has them. */
void multi_clients_begin(struct world *w);
/* Stops the clients from sending new requests. */
void multi_clients_finish(struct world *w);
/* Returns whether no reply is outstanding. */
bool multi_clients_finished(struct world *w);
