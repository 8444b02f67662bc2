/* SPDX-License-Identifier: Apache-2.0 */
/* The logical clock from which a shard's log entries get their commit times, from feature level 5.
 * docs/internals/recovery.md states the rules.
 *
 * The clock follows the cluster time, but never goes back. It is not before:
 *
 *  K1  any commit time or closed time in the shard's log. A checkpoint stores the latest one. The
 *      meta shard stores it in a record instead, because version 0.3.0 must be able to open that
 *      checkpoint in order to report that the feature level is too high.
 *  K2  the commit time of a transaction that the shard resolves.
 *  K3  one millisecond after the latest change of the metadata that this server has applied.
 *  K4  in the meta shard, one millisecond after the writes of each shard that has reported a closed
 *      prefix or the END of a resharding. With K3, this orders the writes to a key that moves.
 *
 * A time in the future would stay in the log and spread to other shards. So the clock ignores this
 * server's time until a majority has agreed on the cluster time. */
#pragma once

#include "shard/shard.h"

/* Returns whether the shard's entries, votes and reports have commit times. */
bool shard_has_commit_times(const struct shard *s);
/* Returns a time that is not before the commit time of any write in the replica's checkpoint or
 * applied entries. On a leader, it also covers the uncommitted entries. */
int64_t shard_latest_write_ms(const struct shard *s, struct wall_time now);
/* Gives the shard's later entries a commit time after `time_ms`. */
void shard_order_after(struct shard *s, int64_t time_ms);

/* ---- for src/shard ---- */

/* Later times do not fit into a log entry. */
#define COMMIT_MS_MAX ((INT64_C(1) << 47) - 1)

/* Sets the clock for a new entry or a promise. No entry may be open. */
void commit_clock_tick(struct shard *s, struct wall_time now);
/* Advances the clock to a commit time from another shard, which also proves that the cluster has
 * reached feature level 5. No entry may be open. */
void commit_clock_observe(struct shard *s, int64_t time_ms);
/* Records the later of the commit time and the closed time of an applied entry. */
void commit_clock_on_applied(struct shard *s, int64_t time_ms);
/* In the meta shard, adds the record with the commit time to the entry that has just begun. */
void commit_clock_emit_record(struct shard *s);

/* Appends the time to a checkpoint's metadata, after the membership. */
void commit_clock_save(const struct shard *s, struct buf *out);
/* Reads what commit_clock_save() has appended. Returns 0 and reads nothing if there is no time. */
int64_t commit_clock_read_saved(struct cursor *saved);
/* Like commit_clock_read_saved(), but advances the clock to the time. */
void commit_clock_load(struct shard *s, struct cursor *saved);
