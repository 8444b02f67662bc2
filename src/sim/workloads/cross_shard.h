/* SPDX-License-Identifier: Apache-2.0 */
/* across - clients whose transactions reach over several shards.
 *
 * Each write puts a word of its own behind a key's text, or in place of it, so that a value tells who
 * has written it and what was there before.  A value that goes to another key takes its text along, and
 * is then a version of both.  A deadline that passes makes a version too, which nobody asked for.  The log
 * of each shard tells in which order its keys were written:
 *
 *   A1  what was answered is there, whole, and once; what was refused is not; and of what nobody was
 *       told there is all or nothing
 *   A2  nobody reads what was never committed
 *   A3  all of it is strictly serializable: serial.h
 *   A4  in the calm no shard goes on holding anything of a transaction
 *
 * A keyspace that comes and goes meanwhile takes words as well, of which A1 alone is judged.  Faults are
 * too short there for a shard that is dropped without its majority, which may leave a part.
 */
#pragma once

#include "sim/world/world.h"

struct cross_shard *cross_shard_new(struct world *w); /* NULL: the plan has none */
void cross_shard_stream(struct world *w, struct net_stream *s, enum input_kind kind);
void cross_shard_begin(struct world *w);
void cross_shard_finish(struct world *w);
bool cross_shard_finished(struct world *w);
bool cross_shard_forgotten(struct world *w); /* A4 */
/* The next entry of a group that is committed; NULL: one that nobody has in memory any more. */
void cross_shard_committed(struct world *w, struct group_id group, uint64_t index,
                           const struct raft_entry *e);
/* All shards were copied together, which began then: B4 of cluster_backup.h is judged with the rest. */
struct backup_contents;
void cross_shard_record_backup(struct world *w, const struct backup_contents *copy,
                               uint64_t begun_ns);
void cross_shard_check(struct world *w); /* A1 to A3 */
