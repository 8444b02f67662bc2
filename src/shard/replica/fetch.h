/* SPDX-License-Identifier: Apache-2.0 */
/* Makes requests and log entries wait until their records are in memory (store/fetch.h).
 *
 * The keys that a request names are fetched concurrently, before the request is evaluated. Any other
 * read that misses the cache undoes the request, so that the shard serves other requests during the
 * fetch. A large request waits in its coroutine instead (steps.h), and so does a request that has
 * begun FETCH_ROUNDS_MAX times. */
#pragma once

#include "shard/shard.h"
#include "store/fetch.h"

/* Starts background reads of the request's keys. Returns the tag (id) of the last read, or 0 if the
 * request need not wait. */
uint64_t shard_fetch_keys(struct shard *s, const struct shard_request *q);
/* Returns the refusal for a request that was undone after a deferred read. */
enum shard_refusal fetch_refuse_request(struct shard *s, const struct shard_request *q);

/* ---- for use within src/shard ---- */
/* Returns whether the request must wait for a disk read, and then sets q->fetch. */
bool fetch_delays_request(struct shard *s, const struct shard_request *q);
/* Returns the highest index, at most `commit`, that can be applied without waiting for the disk.
 * Starts background reads for the later entries. */
struct log_index fetch_apply_limit(struct shard *s, struct log_index commit);
/* Calls store_rehearse_entry() for the next entry to apply or to log, unless that entry is large. */
uint64_t fetch_rehearse_entry(struct shard *s, struct log_index index, struct bytes payload);
/* Returns whether a follower must wait for a disk read before it applies `e`, its next entry. */
bool fetch_delays_next_entry(struct shard *s, const struct raft_entry *e);
/* Like shard_fetch_keys(), for an entry of another MODE multi or paxos replica. */
uint64_t fetch_remote_entry(struct shard *s, struct bytes payload);
/* Returns whether another MODE multi replica's entry must wait for a disk read. */
bool fetch_delays_remote_entry(struct shard *s, struct bytes payload);
/* Returns whether applying entries is waiting for a disk read. The shard is woken when that read
 * ends. */
bool fetch_delays_entries(const struct shard *s);
