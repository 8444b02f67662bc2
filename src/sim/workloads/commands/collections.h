/* SPDX-License-Identifier: Apache-2.0 */
/* A workload whose clients share a few collections or long strings in the keyspace under
 * test, and write them with EXEC and scripts.
 *
 * Each transaction reads a string key called the trail, and each writing transaction
 * appends its number to the trail. Every reply therefore shows which writes the replica
 * has applied and in which order, even after lost or uncertain writes. The client replays
 * those writes in a reference model (collection_model.h). This method relies on plain
 * strings being correct, which the basic clients (basic_clients.h) test.
 *
 * A transaction is either one script, or an EXEC in which some commands are wrapped in
 * scripts. Some scripts write and then raise an error, and their writes stay. Other
 * scripts write and then exceed the instruction limit or access a key of another shard.
 * The server aborts those scripts and discards their writes.
 *
 *   E1  Every reply matches the model.
 *   E2  No trail contains an aborted transaction or a partly applied script.
 *   E3  After the faults have ended, all keys can be read. Eventually all short
 *       TTLs have expired and the pages of all deleted collections are freed.
 *   E4  After a write is acknowledged, the next read of the trail on the same
 *       connection lists that write, even if its script raised an error. In a
 *       plan that may lose writes, a later change of leader ends this rule.
 *   E5  A key vanishes only if the log has an eviction of that key.
 *
 * If the keyspace evicts (eviction.c), each transaction first appends the numbers of the absent
 * keys to the trail, so that the model can follow. If the trail itself is evicted, the next
 * transaction deletes all keys. */
#pragma once

#include "sim/world/world.h"

/* Creates the clients. Returns NULL if the plan does not use this workload. */
struct collection_clients *collection_clients_new(struct world *w);
/* Starts the clients, and the periodic check of the collections in every replica's store
 * (trees_audit.h). */
void collection_clients_begin(struct world *w);
/* Records that the eviction of `key` has been committed. */
void collection_clients_on_evicted(struct world *w, struct bytes key);
/* Makes each client stop writing and read every key. */
void collection_clients_finish(struct world *w);
/* Returns whether all keys have been read, all keys with a short TTL have expired, and
 * the pages of all deleted collections have been freed. */
bool collection_clients_finished(struct world *w);
