/* SPDX-License-Identifier: Apache-2.0 */
/* A workload of transactions that span several shards.
 *
 * Each transaction has a unique number. A write appends that number and a dot to a key's
 * value, or replaces the value with them. A value therefore shows which transaction wrote
 * it, and what the key held before. RENAME and COPY carry the value to another key, so
 * the value becomes a version of both keys. The expiry of a key also counts as a version.
 * Each shard's log gives the order of a key's versions.
 *
 *    A1  An acknowledged transaction is applied completely and once. A rejected
 *        transaction is not applied. A transaction with an unknown outcome is applied
 *        completely or not at all.
 *    A2  No transaction reads a value that was never committed.
 *    A3  The history is strictly serializable (serializability.h).
 *    A4  After the faults have ended, no shard keeps any state of a transaction.
 *
 * With PLAN_DROPPED_KEYSPACE, transactions also write to a keyspace that is repeatedly created and
 * dropped. Only A1 is checked for those writes. Dropping a shard whose majority is down
 * may leave a transaction partly applied, but the outages in such a test are too short to
 * cause this. */
#pragma once

#include "sim/world/world.h"

struct raft_entry;

/* Creates the clients. Returns NULL if the plan does not use this workload. */
struct cross_shard_workload *cross_shard_new(struct world *w);
/* Starts the clients, if the plan has them. */
void cross_shard_begin(struct world *w);
/* Stops the clients from sending new transactions. */
void cross_shard_finish(struct world *w);
/* Returns whether no reply is outstanding. */
bool cross_shard_finished(struct world *w);
/* Returns whether every shard has finished all cross-shard transactions and removed their
 * records (rule A4 in the file header). */
bool cross_shard_is_cleaned_up(struct world *w);
/* Records the writes in `e`, the newly committed entry at `index` in the Raft group's
 * log. `e` is NULL if the server has already evicted the entry from memory. The final
 * check of the transactions is then skipped. */
void cross_shard_on_commit(struct world *w, struct group_id group, uint64_t index,
                           const struct raft_entry *e);
struct backup_contents;
/* Records the content of a backup of all shards that began at `began_ns`.
 * cross_shard_check() later verifies that no transaction is only partly in the backup
 * (rule B4 of cluster_backup.h). */
void cross_shard_record_backup(struct world *w, const struct backup_contents *backup,
                               uint64_t began_ns);
/* Checks at the end of a run that the transactions were atomic and strictly serializable
 * (rules A1 to A3 in the file header), and that no backup has only part of a transaction
 * (rule B4 in cluster_backup.h). Fails the run if not. */
void cross_shard_check(struct world *w);
