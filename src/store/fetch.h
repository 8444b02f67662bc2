/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the event loop from waiting for the disk.
 *
 * A *fetch* makes the host read a record, or a range of records, on another thread. The caller
 * receives no result. The storage engine keeps the records in its cache, where the next read finds
 * them. A fetch is named by a nonzero *tag*: the hash of its key, with its kind in the lowest bits.
 *
 * A caller that can repeat a read allows the read to be *deferred*. A read that misses the cache
 * then starts a fetch, and fails like that of a corrupt record (corruption.h), but puts nothing
 * into quarantine. So does a read that meets a temporary disk error. The caller undoes its work,
 * and repeats that work when the fetch has ended. If the cache has dropped the record by then, the
 * read goes to the operating system's page cache. No result therefore depends on a fetch.
 *
 * Reads of system items are not deferred, because their users keep state that cannot be undone. Such
 * a user can start a fetch beforehand. */
#pragma once

#include "base/hmap.h"
#include "store/store.h"

/* The state that all stores of a server share, apart from the read cache. */
struct store_shared {
    /* Maps the tag (id) of each running background read to its group id plus 1. */
    struct hmap fetching;
    /* The fetches that the host has yet to start, each as a u64 tag and a blob with the key. */
    struct buf new_fetches;
    uint64_t n_fetches;
    /* The latest fetches that have ended, indexed by their tags. NULL before the first fetch. */
    struct ended_fetch *ended;
    struct instant now; /* The time of the last event loop iteration. */
    /* Increases whenever store_sweep_job() may have new obsolete data to delete. */
    uint64_t garbage_epoch;
};

/* An operation begins again after a fetch at most this many times. */
enum { FETCH_ROUNDS_MAX = 16 };

/* Returns whether the background read `tag`, which may be 0, is in progress. */
static inline bool store_fetch_is_running(const struct store_shared *shared, uint64_t tag)
{
    return tag != 0 && hmap_find(&shared->fetching, tag) != NULL;
}
void store_shared_free(struct store_shared *shared);
/* Ends the background read `tag`, and returns the group that started it. */
struct group_id store_finish_fetch(struct store_shared *shared, uint64_t tag);

/* Returns whether the store has user keys that are not in memory. */
bool store_has_keys_on_disk(const struct store *s);
/* Starts a background read of the record of `key`, and returns the read's tag (id). Returns 0 if a
 * lookup would not wait for the disk, or if too many reads are running. */
uint64_t store_fetch_key(struct store *s, struct bytes key);
/* Like store_fetch_key(), for a system item. */
uint64_t store_fetch_system_item(struct store *s, struct bytes key);
/* Like store_fetch_key(), for the next record that applying `e` needs. `merges` means that
 * even an effect which replaces the key reads the old version, as in MODE multi. */
uint64_t store_fetch_effect(struct store *s, const struct effect *e, bool merges);
/* Like store_fetch_effect(), for the pages that only applying the effects `in` of the entry `index`
 * can find, such as those of a range. Stages the effects with up to `work_max` units of work, and
 * discards them. The store must have all earlier entries, and nothing of this one. */
uint64_t store_rehearse_entry(struct store *s, struct log_index index, struct cursor in,
                              int64_t work_max);
/* Starts a fetch of a collection's first pages, for which nothing waits. */
void store_fetch_tree(struct store *s, struct tree_id id);
/* Reads the pages that applying the element effect `e` needs, if a read could be deferred now. */
void store_read_element_pages(struct store *s, const struct effect *e);
/* Returns whether recent lookups have read from the storage engine. Each call decrements a counter
 * that such a read sets, so the result eventually becomes false. */
bool store_recently_read_engine(struct store *s);

/* Sets whether reads may be deferred, and returns the previous state for store_end_deferral(). */
struct kv_deferral store_begin_deferral(struct store *s, bool is_allowed);
/* Restores the state `outer`. Returns whether a read was deferred since store_begin_deferral(). */
bool store_end_deferral(struct store *s, struct kv_deferral outer);
/* Returns a fetcher for another reader of the store's records. */
struct kv_fetcher store_fetcher(const struct store *s);
/* Returns whether a read was deferred since store_begin_deferral(). */
bool store_has_deferred_read(const struct store *s);
/* Returns the tag of the fetch for the last deferred read, or 0 if that fetch is not running. */
uint64_t store_awaited_fetch(const struct store *s);
/* Like store_walk(), but the caller's deferral applies to system items too, and a deferred read
 * ends the walk. */
bool store_walk_deferrable(struct store *s, struct key_walk *walk, struct bytes *key,
                           struct item *out);
/* Like store_walk() and store_find_deleted_tree(), for background work. After a deferred
 * read, these functions set *is_deferred and return false, even for system items. */
bool store_try_walk(struct store *s, struct key_walk *walk, struct bytes *key, struct item *out,
                    bool *is_deferred);
bool store_try_find_deleted_tree(struct store *s, struct bytes *key, bool *is_deferred);
