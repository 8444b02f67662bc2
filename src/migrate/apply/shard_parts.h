/* SPDX-License-Identifier: Apache-2.0 */
/* Applies the replication stream exactly once to keyspaces of MODE multi, which have no
 * transactions over several shards.
 *
 * A batch (apply.h) is divided into one "part" for each MODE multi shard, and the rest. If the
 * position keyspace is MODE multi itself, the shards of all targets get parts. Each part is a
 * transaction that also replaces the shard's own position, "ID OFFSET SEQUENCE". The rest comes
 * last, with the source's position. These rules hold:
 *
 *  P1  A shard skips the commands up to its own offset. An import that resumes from the source's
 *      position therefore repeats nothing. An import without PSYNC has no reproducible offsets, and
 *      repeats its commands, which are idempotent.
 *  P2  A process reads the shards' positions, and then confirms the source's position. Its parts
 *      fail once another process has written to the shard, or has begun a snapshot.
 *  P3  A command that uses the keys of several parts is not executed, and its keys are copied from
 *      the source (stale_keys.h). MSET and DEL are divided instead.
 *  P4  A new snapshot is needed if a shard is ahead when the replication id changes, because the
 *      new master may lack those commands. The same holds if a shard has keys but no position.
 *
 * One replica executes all of a shard's parts, and replies when a second one has them
 * (shard/multi/replication/site_mirror.h). */
#pragma once

#include "migrate/apply/apply_state.h"

/* Reads the shards' positions unless they are known. No batch may be in flight. */
MUST_USE enum apply_result shard_parts_load(struct applier *a);
/* Returns whether batches are divided. Requires shard_parts_load(). */
static inline bool shard_parts_are_used(const struct applier *a)
{
    return a->parts.list.len > 0;
}
/* Returns whether the shards of this keyspace get parts. Requires shard_parts_load(). */
bool shard_parts_have_keyspace(const struct applier *a, const char *keyspace);
/* Forgets the shards and their positions. */
void shard_parts_clear(struct applier *a);
/* Sets the offset of every shard to 0, for a snapshot. */
MUST_USE enum apply_result shard_parts_reset(struct applier *a);
/* Enforces P4 before the source's replication id becomes `id`. */
MUST_USE enum apply_result shard_parts_check_id(struct applier *a, const char *id);

/* ---- batches; `commands` are encoded as RESP, and begin in `database` ---- */

/* Creates the keyspace of a numbered database if its shards will need parts. */
MUST_USE enum apply_result shard_parts_create_database(struct applier *a, unsigned database);
/* Returns whether P3 forbids one of the commands. */
bool shard_parts_are_crossed(struct applier *a, unsigned database, struct bytes commands);
/* Begins an empty batch. */
void shard_parts_begin(struct applier *a);
/* Adds each command to its part or to a->parts.rest, which begins in the position's database.
 * `end_offset` is 0 for idempotent commands that are not from the stream. */
void shard_parts_add(struct applier *a, unsigned database, struct bytes commands,
                     uint64_t end_offset);
/* Commits the parts. The result is never BATCH_UNKNOWN unless the retries have been given up. */
enum batch_outcome shard_parts_commit(struct applier *a);
/* Works like apply_commit_position(), for idempotent commands on the keys of any shards. */
MUST_USE enum apply_result apply_commit_writes(struct applier *a, const char *next,
                                               unsigned database, struct bytes commands);

/* ---- multi_targets.c ---- */

/* Formats the name of a record that is stored in this shard of the layout. */
void multi_target_format_name(const struct applier *a, const struct manifest_shard *shard,
                              const char *suffix, char name[POSITION_TEXT_MAX]);
/* Sets *is_marked if an import has used the MODE multi keyspace, which `database` selects, with a
 * prefix if `has_prefix` is set. */
MUST_USE bool multi_target_is_marked(struct applier *a, const char *keyspace, bool has_prefix,
                                     unsigned database, bool *is_marked);
/* Target visitors that ignore the other modes. The first marks the keyspace. The second also waits
 * until every replica has the imported writes. */
target_visitor multi_target_mark, multi_target_await_replicas;
/* Makes the connection's reads of a database include all imported writes. */
MUST_USE bool multi_targets_catch_up(struct applier *a, unsigned database);
/* Asks the cluster to exclude an unreachable replica that the import waits for. */
void multi_targets_claim(const struct applier *a);
