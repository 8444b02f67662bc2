/* SPDX-License-Identifier: Apache-2.0 */
/* The ends of feed streams at a resharding (docs/internals/resharding.md).
 *
 * The stream of a source ends at the source's final entry, which becomes an entry with the
 * field `next`. The stream of a destination starts after the destination's last END, so the
 * copied data is not reported. `next` names that start with the id 1-0, which no log entry
 * has. The source thus needs to know nothing about the logs of its destinations. In any other
 * shard, that id stands for the beginning of the log.
 *
 * After a logical resharding, `next` has the id 0 instead, so the reader continues with snapshots.
 * Those replace whatever the reader still lacks of a source without a leader. The stream of such a
 * source is therefore "superseded": any server ends it from the metadata alone. */
#pragma once

#include "feed/id.h"
#include "feed/job.h"

#define FEED_START_ID "1-0"

/* Returns whether a resharding has replaced the job's shard, so that its data is deleted or about
 * to be. Such a shard starts no snapshot, and accepts no reader with the id $. */
bool feed_reshard_has_ended(const struct feed_job *job);
/* Returns the log index after which the shard's stream starts, but at least `from`. The stream
 * starts after index 0 unless a resharding created the shard. */
struct log_index feed_reshard_start_index(const struct feed_job *job, struct log_index from);
/* Returns the index of the last committed entry that belongs to the stream. */
struct log_index feed_reshard_last_index(const struct feed_job *job);
/* Handles a cursor at the start or end of a resharded shard's stream. The placeholder id 1-0 is
 * replaced with the actual start of a new shard's stream. Returns false and sets `step` if the log
 * need not be read. */
MUST_USE bool feed_reshard_check_cursor(struct server *s, struct feed_job *job,
                                        struct feed_id *cursor, enum feed_step *step);
/* Returns whether the snapshots of the shard's successors replace all entries after `id`. */
bool feed_reshard_is_superseded(const struct meta *m, struct group_id group, struct bytes id);
/* Ends the job of a superseded stream with an entry that has only the field `next`. */
enum feed_step feed_reshard_end_superseded(struct server *s, struct feed_job *job);
/* Returns whether the job's replica has no leader, and is sealed for a resharding of all its keys.
 * The replica must not call its state current then, because the new shards may accept writes. */
bool feed_reshard_awaits_cutover(const struct feed_job *job);
/* Appends the JSON object that announces a stream in the fields `next` and `streams`. The reader
 * starts the stream at `id`, once the streams of the shards `after` have ended. */
void feed_put_stream_object(struct buf *out, const struct feed_name *name, const char *id,
                            uint32_t first_slot, uint32_t last_slot, struct group_list after);
/* Ends the job with the stream's final entry `id`, whose field `next` lists the streams in which
 * the reader continues. */
enum feed_step feed_reshard_put_next_streams(struct server *s, struct feed_job *job,
                                             struct feed_id id);
