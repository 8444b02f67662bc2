/* SPDX-License-Identifier: Apache-2.0 */
/* Records the accesses to a replica's keys in its access history (history.h). A replica has
 * a history only while its keyspace has an lru or lfu policy.
 *
 * A replica records the commands that it evaluates, and a follower also records the writes
 * that it applies. So a new leader already knows the writes and its own reads. The leader
 * learns of the followers' reads from reports. A report is a series of u32 key hashes
 * (history_hash()), one per read. Losing a report only makes eviction less accurate. In MODE
 * multi, the evictor (evictor.h) takes the leader's place. */
#pragma once

#include "shard/shard.h"

/* The maximum size of a report. A follower does not report the reads that exceed it. */
enum { ACCESS_REPORT_BYTES_MAX = 64 << 10 };

/* ---- for the shard ---- */

/* Creates, replaces or frees the history, according to the keyspace's EVICT option. */
void access_apply_policy(struct shard *s);
void access_free(struct shard *s);
/* Reports that a command begins. The replica must have a history. */
void access_begin_command(struct shard *s);
/* Records a write that a follower applies. The replica must have a history. */
void access_record_effect(struct shard *s, const struct effect *e);

/* ---- for the server ---- */

/* Returns the replica's LRU/LFU access history, or NULL. */
struct access_history *shard_access_history(const struct shard *s);
/* Returns the report of this follower's reads since shard_access_report_clear(). */
struct bytes shard_access_report(const struct shard *s);
/* Starts a new, empty report. The current report must not be empty. */
void shard_access_report_clear(struct shard *s);
/* Returns whether a report from another server is well formed. */
bool access_report_is_valid(struct bytes report);
/* Records the reads in a valid report, if the replica has a history. */
void shard_access_report_apply(struct shard *s, struct bytes report, struct instant now);
