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

struct across *across_new(struct world *w); /* NULL: the plan has none */
void across_stream(struct world *w, struct net_stream *s, enum input_kind kind);
void across_begin(struct world *w);
void across_finish(struct world *w);
bool across_finished(struct world *w);
bool across_forgotten(struct world *w); /* A4 */
/* The next entry of a group that is committed; NULL: one that nobody has in memory any more. */
void across_committed(struct world *w, struct group_id group, uint64_t index,
                      const struct raft_entry *e);
/* All shards were copied together, which began then: B4 of cluster_backup.h is judged with the rest. */
struct copied;
void across_copied(struct world *w, const struct copied *copy, uint64_t begun_ns);
void across_judge(struct world *w); /* A1 to A3 */
