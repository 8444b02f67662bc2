/* SPDX-License-Identifier: Apache-2.0 */
/* A workload for strings and counters in a MODE multi keyspace. Each client uses one
 * server, and sometimes moves to another server with SESSION RESUME.
 *
 * The clients write a few keys often and many keys rarely. They use single commands,
 * EXEC, VSET and VDEL. The causal context (list of versions) that VSET and VDEL need may
 * come from a VGET long ago on another server. Every request and reply is passed to the
 * checker in sites.h. A client never retries, so a broken connection leaves the outcome
 * unknown. */
#pragma once

#include "sim/checkers/multi/sites.h"

/* Creates the clients. Returns NULL unless the test plan has the flag PLAN_MULTI, which
 * selects the MODE multi checker. */
struct multi_clients *multi_clients_new(struct world *w);
/* Starts the clients, if the plan has them. */
void multi_clients_begin(struct world *w);
/* Stops the clients from sending new requests. */
void multi_clients_finish(struct world *w);
/* Returns whether no reply is outstanding. */
bool multi_clients_finished(struct world *w);
