/* SPDX-License-Identifier: Apache-2.0 */
/* Makes requests and log entries wait until their records are in memory (store/fetch.h).
 *
 * The keys that a request names are fetched before the request is evaluated. The pages of a
 * collection are unknown until the command reads them. A single command is therefore cut short
 * at a page that is not in memory, provided that the command has not produced an effect yet. */
#pragma once

#include "shard/shard.h"
#include "store/fetch.h"

/* Starts to fetch the keys that the request names. Returns the tag of the last fetch, or 0 if
 * the request need not wait. */
uint64_t shard_fetch_keys(struct shard *s, const struct shard_request *q);

/* ---- for use within src/shard ---- */
/* Returns whether the request must wait for a disk read, and then sets *q->fetch_tag. */
bool fetch_delays_request(struct shard *s, const struct shard_request *q);
/* Lets the request that is about to be evaluated stop at a page that must be fetched. */
void fetch_begin_pages(struct shard *s, const struct shard_request *q);
/* Stops the deferring of page reads that fetch_begin_pages() enabled. Returns whether the request
 * has stopped at a page that is not in memory, and then sets *q->fetch_tag. */
bool fetch_end_pages(struct shard *s, const struct shard_request *q);
/* Returns the index up to which entries can be applied without waiting for the disk, which is
 * at most `commit`. Starts the fetches for the following entries. */
struct log_index fetch_apply_limit(struct shard *s, struct log_index commit);
/* Returns whether another site's entry with this payload must wait for a fetch. */
bool fetch_delays_remote_entry(struct shard *s, struct bytes payload);
/* Returns whether applying entries is waiting for a disk read. The shard is woken when that read
 * ends. */
bool fetch_delays_entries(const struct shard *s);
