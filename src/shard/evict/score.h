/* SPDX-License-Identifier: Apache-2.0 */
/* A key's rank (victims.h) orders the keys of one shard. Its score makes the key comparable with
 * the keys of other shards, also on other servers. The key with the highest score goes first.
 *
 *  lru, lrm      The milliseconds since the key was last used, or last changed.
 *  lfu           The milliseconds since the key was last used, less one minute for each doubling
 *                of its count. Counts alone would not do, because the counts of an idle shard
 *                never decay. Redis lowers its logarithmic counts once a minute, too.
 *  volatile-ttl  The expiry time, negated.
 *  random        0.
 *
 * Under lrm and lfu, a key does not record a time, but the value of a counter: the log index, or
 * the logical clock of the access history. A timeline translates that counter into a time. */
#pragma once

#include "shard/shard.h"

/* The policies of one scale have comparable scores. */
enum score_scale { SCALE_RECENCY, SCALE_FREQUENCY, SCALE_EXPIRY, SCALE_RANDOM, SCALE_END };

enum score_scale score_scale_of(enum evict_policy policy);
/* Returns the score of the key with this history_hash() and this rank, as of the last
 * shard_update_score_clock(). */
int64_t score_of_key(const struct shard *s, uint32_t hash, uint64_t rank);

/* Sets the time at which scores are computed, and extends the timeline. Call this about every
 * 100 ms on each replica whose keyspace has an eviction policy. */
void shard_update_score_clock(struct shard *s, struct instant now);
/* Discards the timeline. Call this when the policy changes, and when the replica is freed. */
void score_free_timeline(struct shard *s);
