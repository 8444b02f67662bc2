/* SPDX-License-Identifier: Apache-2.0 */
/* Remembers the latest fetches (store/fetch.h), so that the event loop need not search RocksDB's
 * cache before and after each fetch.
 *
 * A result is valid only for the snapshot that it was read from. Results and keys may be
 * forgotten at any time, which costs only a search or another fetch. All functions are
 * thread-safe. */
#pragma once

#include "store/disk/held_records.h"

struct fetch_results;

struct fetch_results *fetch_results_new(void);
void fetch_results_free(struct fetch_results *f);
/* Records that `key` was fetched. `stored` is the key's record in the snapshot `serial`, or NULL if
 * there is none. */
void fetch_results_add(struct fetch_results *f, uint64_t serial, struct bytes key,
                       const struct bytes *stored);
/* Moves the remembered record of `key` in the snapshot `serial` to `held`. Returns false if `f`
 * does not have that record. */
bool fetch_results_take(struct fetch_results *f, uint64_t serial, struct bytes key,
                        struct held_records *held);
/* Returns whether a search of the cache for `key` is worthwhile: the key was probably fetched
 * recently, or other searches have succeeded. */
bool fetch_results_should_search(struct fetch_results *f, struct bytes key);
/* Records the outcome of a search of the cache for `key`. */
void fetch_results_record_search(struct fetch_results *f, struct bytes key, bool is_hit);
