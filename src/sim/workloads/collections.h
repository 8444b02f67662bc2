/* SPDX-License-Identifier: Apache-2.0 */
/* A workload whose clients share a few collections or long strings in the plan's
 * keyspace, and write them with EXEC and scripts.
 *
 * Each transaction reads a string key called the trail, and each writing transaction
 * appends its number to the trail. Every reply therefore shows which writes the replica
 * has applied and in which order, even after lost or uncertain writes. The client replays
 * those writes in the model (collection_model.h). The basic clients (client.h) test the
 * guarantees for plain strings, on which this workload relies.
 *
 * A transaction is either one script or an EXEC with scripts around some commands. Some
 * scripts write and then fail, and their writes stay. Other scripts write and are then
 * aborted, by the step limit or by a key of another shard.
 *
 *   E1  Every reply matches the model.
 *   E2  No trail contains an aborted transaction or a part of a script.
 *   E3  In the quiet period all keys can be read, and eventually nothing is left
 *       to expire or sweep.
 *   E4  The next trail on a connection contains the write acknowledged before it,
 *       even if its script failed. Plans that may lose writes are exempt. */
#pragma once

#include "sim/world/world.h"

/* Creates the clients. Returns NULL if the plan does not use this workload. */
struct collection_clients *collection_clients_new(struct world *w);
/* Handles a network event on a client's connection. */
void collection_clients_stream(struct world *w, struct net_stream *s,
                               enum input_kind kind);
/* Starts the clients, and the periodic check of the collections in every replica's store
 * (trees.h). */
void collection_clients_begin(struct world *w);
/* Makes each client stop writing and read every key. */
void collection_clients_finish(struct world *w);
/* Returns whether all keys have been read, all keys with a short TTL have expired, and
 * the pages of all deleted collections have been freed. */
bool collection_clients_finished(struct world *w);
