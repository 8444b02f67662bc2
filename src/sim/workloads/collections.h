/* SPDX-License-Identifier: Apache-2.0 */
/* collector - clients that share some collections, or long strings, in the plan's keyspace, and write them by EXEC and scripts.
 *
 * Each transaction reads the trail, a string, and one that writes appends its number to it.  So each answer
 * tells which writes its replica has had, in which order, whatever was lost or is uncertain; the model (collection_model.h)
 * goes through the same ones.  That a string is kept as its keyspace promises is the business of other clients.
 *
 * A transaction is an EXEC, with scripts around some of its commands, or one script as a whole.  Some scripts
 * write and then fail by themselves, and their writes stay.  Others write and are stopped, by the limit of steps
 * or by a key of another shard.
 *
 *   E1  every reply is the model's
 *   E2  no trail has a transaction whose script was stopped, or a part of a script
 *   E3  in the calm all can be read, and then nothing is left to expire or to sweep
 *   E4  a connection's next trail has the write that was answered before, also if its script has failed; but
 *       for plans where answers may be lost
 */
#pragma once

#include "sim/world/world.h"

struct collection_clients *collection_clients_new(
    struct world *w); /* NULL: the plan has none */
void collection_clients_stream(struct world *w, struct net_stream *s,
                               enum input_kind kind);
void collection_clients_begin(struct world *w);
void collection_clients_finish(struct world *w);
bool collection_clients_finished(struct world *w);
