/* SPDX-License-Identifier: Apache-2.0 */
/* A Bloom filter of all data keys in the store, which proves that a key is new.
 *
 * RocksDB has a filter for each file, so the lookup of a new key searches every file of level 0.
 * A load of new keys creates many such files, and looks up each key twice.
 *
 * The filter is not stored. Each commit adds its keys, and a scan adds the older keys. A scan is
 * expensive, so a filter is created only after lookups of absent keys have cost about as much.
 * The same rule replaces a filter that has become too full. */
#pragma once

#include <stdatomic.h>

#include "base/bytes.h"

struct key_filter {
    atomic_uint refs;
    /* The first snapshot (rocksdb_state.h) whose keys are all in the filter, or 0. */
    _Atomic uint64_t first_serial;
    size_t n_words;
    _Atomic uint64_t words[];
};

/* Returns how many lookups of absent keys cost as much as a scan of the store. */
uint64_t key_filter_scan_cost(uint64_t records, uint64_t file_bytes);
/* Creates an empty filter with one reference, for a store that may grow beyond `records`.
 * Returns NULL if `bytes_max` is too small to be useful. */
struct key_filter *key_filter_new(uint64_t records, uint64_t bytes_max);
/* Adds a reference to `f`, which may be NULL, and returns `f`. */
struct key_filter *key_filter_ref(struct key_filter *f);
/* Drops a reference to `f`, which may be NULL. */
void key_filter_unref(struct key_filter *f);
/* Adds `key` if it is a data key. Any thread may call this function. */
void key_filter_add(struct key_filter *f, struct bytes key);
/* Returns true if `key` is certainly absent from the snapshot `serial`. `f` may be NULL. */
bool key_filter_excludes(const struct key_filter *f, uint64_t serial, struct bytes key);
