/* SPDX-License-Identifier: Apache-2.0 */
/* The access history of one replica: how recently (lru) or how often (lfu) each key was
 * used. The history is only in memory and is never logged. It is indexed by a hash of the
 * key, so it also covers keys that are only on disk.
 *
 * The table has about two entries of 8 bytes per stored key, in buckets of one cache line.
 * A full bucket replaces its coldest entry, so the history loses only keys that would be
 * evicted soon anyway. The entry of a deleted key stays until it is replaced. Under lfu, a
 * key that returns soon after its eviction therefore keeps its count.
 *
 * The table grows and shrinks by one bucket at a time (linear hashing), so no call takes
 * long.
 *
 *     history_advance(h, keys, now);       before a group of accesses or queries
 *     history_record_access(h, history_hash(key));
 *     history_coldness(h, history_hash_at(place)) */
#pragma once

#include "base/hash.h"
#include "base/ids.h"
#include "base/mem.h"
#include "data/item.h"

enum history_kind { HISTORY_LRU = 1, HISTORY_LFU };
enum { HISTORY_FREQUENCY_MAX = 255, HISTORY_BYTES_PER_KEY = 16 };

struct access_history;

/* Returns the hash by which the history identifies a key. Servers send each other these
 * hashes, so the function must never change. */
static inline uint32_t history_hash(struct bytes key)
{
    return (uint32_t)(hash64(key) >> 16);
}

/* Returns history_hash() of the key at this position in the store's order. */
static inline uint32_t history_hash_at(struct key_position place)
{
    return (uint32_t)place.v;
}

/* Creates an empty history. The caller frees it with history_free(), which accepts NULL. */
struct access_history *history_new(struct mem *mem, enum history_kind kind, struct instant now);
void history_free(struct access_history *h);
enum history_kind history_kind(const struct access_history *h);
/* Returns the size of the table in bytes. */
uint64_t history_bytes(const struct access_history *h);
/* Limits the table to the size for `keys_max` keys, from the next history_advance() on. */
void history_set_keys_max(struct access_history *h, uint64_t keys_max);

/* Enters the queued accesses into the table. Then sets the current time, and the number of
 * stored keys, which determines the size of the table. Shrinks a table that is much too
 * large by a limited step, and then returns true. */
bool history_advance(struct access_history *h, uint64_t keys, struct instant now);
/* Starts to load the key's bucket into the CPU cache. */
void history_prefetch(const struct access_history *h, uint32_t hash);
/* Records one access to a key. The access waits in a short queue while the CPU loads its
 * bucket, so queries see it only after history_advance(). */
void history_record_access(struct access_history *h, uint32_t hash);
/* Replaces a key's idle time in seconds (lru) or its frequency (lfu), as RESTORE does. */
void history_set_idle_or_freq(struct access_history *h, uint32_t hash, uint64_t value);

/* Returns the rank of a key for eviction. The key with the highest rank goes first. A key
 * that the history does not know has the rank UINT32_MAX. */
uint32_t history_coldness(const struct access_history *h, uint32_t hash);
/* Works like history_coldness(), but estimates the last use of an unknown key, which is cold only
 * in comparison with the other keys of this history. */
uint32_t history_estimate_coldness(const struct access_history *h, uint32_t hash);
/* Returns the idle time of a key with this coldness (lru). */
uint64_t history_idle_ms_of(uint32_t coldness);
/* Returns a number that grows with each access (lfu). */
uint64_t history_progress(const struct access_history *h);
struct history_use {
    uint32_t count;
    uint64_t progress; /* An upper bound for history_progress() at the last access. */
};
/* Returns the use of a key with this coldness (lfu). */
struct history_use history_use_of(const struct access_history *h, uint32_t coldness);
/* Returns a key's idle time in seconds (lru) or its frequency (lfu). For an unknown key,
 * the idle time is a lower bound and the frequency is 0. */
uint64_t history_get_idle_or_freq(const struct access_history *h, uint32_t hash);
