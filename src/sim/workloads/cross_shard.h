/* SPDX-License-Identifier: Apache-2.0 */
/* A workload of transactions that span several shards.
 *
 * Each write appends a unique word to a key's text, or replaces the text with that word.
 * A value therefore shows the writing transaction and what the key held before. RENAME
 * and COPY take the text along, so the text becomes a version of both keys. An expiry
 * also creates a version. Each shard's log gives the order of the versions.
 *
 *   A1  An acknowledged transaction is applied completely and once. A rejected one
 *       is not applied. One with an unknown outcome is applied completely or not
 *       at all.
 *   A2  No transaction reads a value that was never committed.
 *   A3  The history is strictly serializable (serial.h).
 *   A4  In the quiet period, no shard keeps any state of a transaction.
 *
 * With PLAN_STRAYS, transactions also write to a keyspace that is created and dropped.
 * Only A1 is checked for those writes. A shard that is dropped without its majority may
 * leave a transaction partly applied, but the faults of that plan are too short to cause
 * this. */
#pragma once

#include "sim/world/world.h"

/* Creates the clients. Returns NULL if the plan does not use this workload. */
struct cross_shard *cross_shard_new(struct world *w);
/* Handles a network event on a client's connection. */
void cross_shard_stream(struct world *w, struct net_stream *s, enum input_kind kind);
/* Starts the clients, if the plan has them. */
void cross_shard_begin(struct world *w);
/* Stops the clients from sending new transactions. */
void cross_shard_finish(struct world *w);
/* Returns whether no reply is outstanding. */
bool cross_shard_finished(struct world *w);
/* Returns whether no shard has an open transaction (A4). */
bool cross_shard_forgotten(struct world *w);
/* Records the group's next committed entry. `e` is NULL if the entry is no longer in
 * memory, in which case the history cannot be checked. */
void cross_shard_committed(struct world *w, struct group_id group, uint64_t index,
                           const struct raft_entry *e);
struct backup_contents;
/* Records a backup of all shards that began at `begun_ns`, for rule B4 of
 * cluster_backup.h. */
void cross_shard_record_backup(struct world *w, const struct backup_contents *copy,
                               uint64_t begun_ns);
/* Checks A1 to A3 and B4 at the end of a run. */
void cross_shard_check(struct world *w);
