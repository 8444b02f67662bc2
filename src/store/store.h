/* SPDX-License-Identifier: Apache-2.0 */
/* The store holds the data of one shard replica. A lookup searches four layers, newest first:
 *
 *      overlay          staged (uncommitted) changes: a leader's writes, and writes
 *                       that a follower shows before they commit
 *      memtable         committed changes since the last checkpoint
 *      frozen memtable  the memtable that a checkpoint is writing
 *      storage engine   the state as of the last checkpoint (disk/kv.h)
 *
 * store_stage() puts an effect into the overlay under a log index. store_commit() moves staged
 * changes to the memtable. store_discard_staged() discards all staged changes when leadership is
 * lost. store_discard_staged_from() discards only the newest, so a command can be evaluated and
 * then undone. A follower uses store_apply(), which stages and commits. Checkpoints, snapshots and
 * digests see only committed state.
 *
 * Small staged changes of collection pages bypass the overlay (page_undo.h).
 *
 *      store_stage(s, index, &effect);    the leader evaluates a command
 *      store_commit(s, index);            the entry is committed
 *      struct kv_job *job = store_checkpoint_job(s, &base);
 *      store_job_done(s, job, error);     the host has run the job
 *
 * TERMS
 *
 *  job          Work on the storage engine that the host runs on a background thread.
 *               A store has at most one job at a time.
 *  position     A key's sort position (struct key_position): its hash slot, then 48 bits
 *               of its hash. The order is the same on all replicas.
 *  system item  An internal record of the shard, such as a lock (data/item.h). System
 *               items sort after all user keys.
 *  wipe         The removal of all user keys, as by FLUSHALL. System items remain.
 *  generation   A number that prefixes all of a shard's data in the storage engine and
 *               is never reused. A wipe, a snapshot install or a drop only switches
 *               the generation. A later job deletes ("sweeps") the old data.
 *  piece        1 MB of a larger value. The engine stores each piece separately.
 *  expiry       The time at which a key's TTL ends. The store never expires a key
 *               itself; store_next_expired_key() finds the expired keys.
 *
 * KEYS IN THE STORAGE ENGINE
 *
 *    'R' u32be group                                      the shard's root record
 *    'G'                                                  the next generation
 *    'G' u32be gen                                        a generation to be swept
 *    'D' u32be gen  u64be position  key...                one item's record
 *    'P' u32be gen  u64be position  key... u32be n        piece n of a large value
 *    'T' u32be gen  u64be expiry u64be position key...    the expiry index
 *
 * The root record holds struct store_base, the generation, and the numbers of keys and system
 * items. A key longer than STORE_INLINE_KEY_MAX bytes is truncated and followed by its 128-bit
 * hash; the record then contains the whole key. A wipe copies the system items into the new
 * generation. disk/record.h has the layout of the values.
 *
 * MEMORY
 *
 * The caller limits the overlay (through Raft's limit on uncommitted bytes) and the memtable (by
 * starting a checkpoint according to store_memtable_bytes()). The store copies its arguments,
 * except that it keeps a reference to a large value in a block. Results of lookups and walks are
 * valid until the next store_release_records(), store_renew_reader() or change to the store. For a
 * value that the engine stores in pieces, a result has only the length; read the bytes with
 * store_read_value().
 *
 * The invariants S1 to S13 are in store_state.h. */
#pragma once

#include "data/item.h"
#include "store/disk/kv.h"
#include "store/disk/layout.h"

enum { STORE_PREFETCH_BATCH = 16 };

/* Memory accounting that all stores of a server share. The read cache holds copies of
 * data that is already in the storage engine: `bytes_max` is its limit and `bytes` its
 * size. `unused_bytes` is free memory that the stores have not yet returned. */
struct store_read_cache {
    uint64_t bytes_max, bytes, unused_bytes;
    uint64_t dirty_bytes; /* Bytes of committed data that is not yet in the storage engine. */
};

struct store_config {
    struct group_id group;
    struct kv kv;
    struct mem *mem;
    /* The shared read cache accounting, or NULL to disable the read cache. */
    struct store_read_cache *read_cache;
    /* Keys that a checkpoint writes per transaction, or 0 for no limit. */
    uint32_t part_keys_max;
    const char *mutant;          /* See base/mutation.h. */
    struct store_shared *shared; /* State for background reads (fetch.h); NULL disables them. */
};

/* Collections (hashes, sets, lists and so on; data/collection/collection.h) are B+trees.
 * The key's record contains the root page. Every other page is stored as a separate item
 * of type ITEM_PAGE, which sorts after all user keys and internal records. To change an
 * element, leader and followers each modify their own tree and store the changed pages. A
 * deleted collection is listed in an internal record (system item) until EFFECT_FREE_PAGES has
 * removed its last page.
 *
 * A large checkpoint is written in several transactions (parts), and a restart between
 * two parts replays the log from the previous checkpoint. Changes to elements are not
 * idempotent, so replay must find the collections unchanged. The last part therefore
 * writes all pages, all collection records, and all records that replaced a
 * collection. */

/* Opens a shard's store from its root record, which describes the shard's last
 * checkpoint. Sets *found to false if the storage engine has no root record for the
 * shard. */
struct store *store_open(const struct store_config *config, bool *found);
/* Frees the store without writing anything. No background job of this store may be
 * running. If a job is still queued, the caller must ensure that it never runs. */
void store_free(struct store *s);
/* Frees the records that lookups and walks have read from the storage engine. */
void store_release_records(struct store *s);
/* Restarts the store's read transaction on the storage engine, so that the engine can
 * reclaim the space of older commits. Call this about once per second. store_job_done() and
 * store_sweep_job() call this function too. */
void store_renew_reader(struct store *s);
/* While a store is pinned, the results of its lookups stay valid: the store releases no records,
 * and does not move or evict cached data. The caller must not commit changes or end a job. */
void store_set_pinned(struct store *s, bool is_pinned);
/* Returns whether the store is pinned. */
bool store_is_pinned(const struct store *s);
struct unwind;
/* Exchanges the store's active store_try_read() calls and deferral (fetch.h) with the given ones.
 * Call this when switching to or from a coroutine. */
void store_swap_call_state(struct store *s, struct unwind *unwind, struct kv_deferral *deferral);
/* Returns whether an uncommitted change may have affected `key`. */
bool store_is_key_staged(struct store *s, struct bytes key);
/* Frees some unused memory, and evicts some of the read cache if the cache is over its
 * limit. Each write does a little of this too. Returns true if more work remains. */
bool store_trim_memory(struct store *s);
/* Frees some of the memory that is reserved for future writes. Call this while the shard
 * is idle. Returns true when nothing is left to free. */
bool store_trim_idle(struct store *s);
/* Frees the unused buffers that the store has kept for reuse. */
void store_free_buffers(struct store *s);
/* Checks the invariants in store_state.h and compares memory with the storage engine. The
 * time is proportional to the size of the store. */
void store_verify(const struct store *s);
/* Returns the size of this store's read cache in bytes. */
uint64_t store_read_cache_bytes(const struct store *s);
/* Returns the log position of the last complete checkpoint. */
struct store_base store_checkpoint_base(const struct store *s);

/* ---- reading and writing ---- */
/* Looks up the newest version of a key, including uncommitted changes. Returns true and
 * sets *out if the key is stored. In MODE multi, the result may be a tombstone. */
bool store_find(struct store *s, struct bytes key, struct item *out);
/* Starts prefetching the data that the effect `e` will need into the CPU cache, so that the cache
 * misses of several keys overlap. Batches of about STORE_PREFETCH_BATCH keys work best. Call
 * store_finish_prefetch() after each batch. */
void store_prefetch_effect(struct store *s, const struct effect *e);
struct resp_peeked;
/* Like store_prefetch_effect(), for a command. */
void store_prefetch_command(struct store *s, const struct resp_peeked *command);
/* Ends a batch of store_prefetch_*() calls. Those calls prefetch only hash index entries
 * into the CPU cache; this call prefetches the data. The store and the bytes of the batch's
 * commands and effects must not change before this call. */
void store_finish_prefetch(struct store *s);
/* Appends `len` bytes of a key's value to `out`, starting at offset `from`. Use this for
 * a value above 1 MB that is not in memory: the storage engine holds such a value in
 * pieces, and lookups and walks return only its length. */
void store_read_value(struct store *s, struct bytes key, uint64_t from, uint64_t len,
                      struct buf *out);
/* Sets *key and *out to the next item of the walk, including uncommitted changes. Returns false if
 * the walk has ended or paused. Where a walk pauses differs between replicas. */
bool store_walk(struct store *s, struct key_walk *walk, struct bytes *key, struct item *out);
/* Takes one step of a walk that is at `from` and `skip`, and sets *position to the item's position.
 * This passes any number of deleted items, so the event loop should use store_walk(). */
bool store_next_key(struct store *s, struct key_position from, uint32_t skip,
                    struct key_position *position, struct bytes *key, struct item *out);
/* Like store_next_key(), but includes MODE multi tombstones. */
bool store_next_key_or_tombstone(struct store *s, struct key_position from, uint32_t skip,
                                 struct key_position *position, struct bytes *key,
                                 struct item *out);
/* Returns the number of keys, including uncommitted changes. */
uint64_t store_key_count(const struct store *s);
struct store_ttl_totals {
    uint64_t keys;
    double expiry_sum_ms; /* The sum of the keys' expiry times, as Unix times. */
};
/* Returns the number of committed keys with a TTL and the sum of their expiry times. Both are too
 * low until the jobs from store_count_ttls_job() have finished counting. */
struct store_ttl_totals store_ttl_totals(const struct store *s);
/* Returns a read-only background job that counts some more of the keys with a TTL that
 * were on disk when the store was opened. Returns NULL if all are counted or the store
 * already has a job. */
struct kv_job *store_count_ttls_job(struct store *s);
/* Looks up a system item (an internal record such as a lock; see data/item.h) and returns
 * true if the item exists. To iterate over system items, start store_next_key() at a system
 * item's sort position. A walk that starts at user keys never reaches system items. */
bool store_find_system_item(struct store *s, struct bytes key, struct item *out);
/* Returns the number of system items (internal records such as locks), including
 * uncommitted changes. */
uint64_t store_system_item_count(const struct store *s);

enum { STORE_DELETED_TREE_KEY_BYTES = 1 + 8 + 4 };
/* Returns the effect that lists the collection `id` as deleted, so that its pages get removed.
 * The effect's key is written to `key`. */
struct effect store_deleted_tree_effect(uint8_t key[STORE_DELETED_TREE_KEY_BYTES],
                                        struct tree_id id);
/* Finds a deleted collection whose B+tree pages are not all removed yet. Sets *key to the
 * key that an EFFECT_FREE_PAGES effect needs to remove those pages. Returns false if there is
 * no such collection. */
bool store_find_deleted_tree(struct store *s, struct bytes *key);
/* Returns page `number` of the collection `id`, which is a B+tree page or one large
 * element value. The page must exist. For a value above 1 MB that is not in memory, the
 * result has only a length and its `at` is NULL; read such a value with
 * store_read_page(). */
struct bytes store_get_page(struct store *s, struct tree_id id, uint64_t number);
/* Returns a collection's B+tree page if that page exists and is in memory, else empty
 * bytes. */
struct bytes store_peek_page(struct store *s, struct tree_id id, uint64_t number);
/* Returns the cache of recent search positions that all B+trees in this store share. */
struct tree_search_cache *store_search_cache(struct store *s);
/* Appends page `number` of the collection `id` to `out`. Unlike store_get_page(), this also
 * works for a large element value that the storage engine holds in 1 MB pieces. */
void store_read_page(struct store *s, struct tree_id id, uint64_t number, struct buf *out);

/* Starts loading a large value from the storage engine incrementally. Returns a reference
 * to a block (a reference-counted buffer) that later store_continue_value_loads() calls fill with
 * the value as it is now. Returns NULL if a checkpoint has just replaced this version of the value.
 * The caller must then use store_read_value().
 *
 * Unless `needs_verification` is NULL, a value that cannot be loaded immediately is not loaded
 * at all: the function sets that flag and returns NULL (readers/verification.h). */
struct block *store_start_value_load(struct store *s, struct bytes key, const struct item *item,
                                     bool *needs_verification);
/* Copies a limited number of further bytes of the large values that store_start_value_load() has
 * started to load. Call this once per event loop iteration. Returns true if more
 * remains. */
bool store_continue_value_loads(struct store *s);

/* Applies an effect of log entry `index` to the overlay, which holds the uncommitted changes.
 * `index` must not be lower than that of any staged change. */
void store_stage(struct store *s, struct log_index index, const struct effect *e);
/* Like store_stage(), but faster. Log entry `index` must already be committed in the log,
 * and the store must hold no uncommitted changes of other entries. This function may
 * modify committed collection pages in place, so call store_commit() before anything else
 * reads the store. */
void store_stage_committed(struct store *s, struct log_index index, const struct effect *e);
/* Commits the changes that store_stage() recorded for log entries with index <= `upto`,
 * by moving them into the memtable. */
void store_commit(struct store *s, struct log_index upto);
enum { STORE_PAGE_UNITS = 4 }; /* The work of committing a page. Other changes take one unit. */
/* Like store_commit(), but stops after `work_max` units of work. Returns false if changes remain.
 * Lookups are not affected, but the memtable must not be frozen and the remaining changes
 * must not be discarded until a call has returned true. */
bool store_commit_limited(struct store *s, struct log_index upto, uint64_t work_max);
/* Returns how often effects have visited a page of a collection. */
uint64_t store_page_visit_count(const struct store *s);
/* Returns whether staging the effect may take longer than `units` small effects. */
bool store_effect_may_be_long(struct store *s, const struct effect *e, uint64_t units);
/* Discards all uncommitted (staged) changes. */
void store_discard_staged(struct store *s);
/* Discards the uncommitted changes of the log entries with index >= `from`. The cost is
 * proportional to the discarded changes if they all belong to the newest entry, include
 * no FLUSHALL, and nothing was committed since that entry's first store_stage() call.
 * Otherwise the cost is proportional to all uncommitted changes. */
void store_discard_staged_from(struct store *s, struct log_index from);
/* Returns true if the store holds uncommitted (staged) changes. */
bool store_has_staged(const struct store *s);
/* Returns the number of uncommitted (staged) versions of keys, internal records and
 * B+tree pages. */
uint64_t store_staged_count(const struct store *s);
/* Returns the memory that the uncommitted (staged) changes use, in bytes. */
uint64_t store_staged_bytes(const struct store *s);
/* Applies an effect of the committed log entry `index` directly to the committed state. The store
 * must hold no uncommitted changes. */
void store_apply(struct store *s, struct log_index index, const struct effect *e);

/* Sets *key to the expired key with the earliest expiry time <= `now`, and returns false
 * if there is none. The same key is returned until it is deleted or gets another expiry
 * time. *steps limits the work: it is decremented for each expiry time examined, even one
 * whose key no longer exists. When *steps reaches 0, the function returns false although
 * expired keys may remain. */
bool store_next_expired_key(struct store *s, struct wall_time now, uint32_t *steps,
                            struct bytes *key);
/* Makes store_next_expired_key() continue after the key that it has just returned. The caller must
 * remember that key until the key is changed. The store may also return the key again. */
void store_defer_expired_key(struct store *s);
/* Reports that all deferred keys have changed. Until then, store_next_expiry_time() includes their
 * expiry times. */
void store_end_deferred_expiry(struct store *s);
/* Sets *at to a lower bound for the next expiry time. Returns false if no key has a
 * TTL. */
bool store_next_expiry_time(struct store *s, struct wall_time *at);
/* Estimates the number of expired keys, counting to at most `n_max`. The estimate may be
 * too high, because it can include a key that was overwritten after its TTL was set. */
uint64_t store_count_expired(struct store *s, struct wall_time now, uint64_t n_max);

/* ---- checkpoint ---- */
/* Returns the size of the memtable plus the frozen memtable, without the read cache. */
uint64_t store_memtable_bytes(const struct store *s);
/* Estimates the memory that the storage engine would need for a checkpoint of the current memtable,
 * excluding the frozen one. */
uint64_t store_checkpoint_bytes(const struct store *s);
/* Returns whether a checkpoint would probably delete records from the storage engine. */
bool store_has_unwritten_deletions(const struct store *s);
/* Returns the memtable's bytes that are not worth caching after a checkpoint: list and stream
 * elements, large elements of any collection, and deletion markers. */
uint64_t store_evict_first_bytes(const struct store *s);
/* Freezes the memtable for a checkpoint and starts an empty one. `base` must be the last
 * applied log position. Does nothing if a frozen memtable already exists. */
void store_freeze_memtable(struct store *s, const struct store_base *base);
/* Returns true if a frozen memtable exists, which a checkpoint has not yet written completely. */
bool store_has_frozen_memtable(const struct store *s);
/* Calls store_freeze_memtable() and returns the background job that writes the frozen memtable to
 * the storage engine, or NULL if the store already has a job. The previous checkpoint
 * remains valid until the new one is complete. After an error, the next call retries the
 * same frozen memtable.
 *
 * A large memtable is written in parts, with one call and one job per part, because the
 * engine holds a copy of a transaction's records in memory. Between two
 * parts the engine is "mixed": some keys already have their values as of `base`, and
 * others do not. A running store hides this, because lookups find those keys in the
 * frozen memtable. A store that is opened after a crash stays mixed until the entries up
 * to store_partial_checkpoint_index() are applied again, so the caller must make those entries
 * durable before the first part. A mixed store provides no snapshot, digest or backup. */
struct kv_job *store_checkpoint_job(struct store *s, const struct store_base *base);
/* Returns true if the current checkpoint will write its memtable in several storage
 * engine transactions (parts). */
bool store_checkpoint_needs_parts(const struct store *s);
/* A large checkpoint is written in several transactions. If only some of them have
 * committed, returns the checkpoint's log index and sets *term to its term. Otherwise
 * returns 0. */
struct log_index store_partial_checkpoint_index(const struct store *s, struct term *term);
/* Returns a background job that deletes obsolete data from the storage engine.
 * FLUSHALL, snapshot installs and dropped shards leave such data, and it may belong to
 * any shard. Returns NULL if there is nothing to delete or the store already has a
 * job. */
struct kv_job *store_sweep_job(struct store *s);
/* Returns false if store_sweep_job() would certainly find no obsolete data to delete. */
bool store_may_have_garbage(const struct store *s);
/* Reports that the store's background job has finished. `error` is 0 or an errno. */
void store_job_done(struct store *s, struct kv_job *job, int error);
/* Returns true if the store has a background job, such as a checkpoint, for which
 * store_job_done() has not been called yet. */
bool store_has_job(const struct store *s);

/* ---- sending a snapshot of the last checkpoint ---- */
struct store_snapshot;
/* Opens a snapshot of the last checkpoint. Returns NULL if there is no checkpoint, or if a
 * checkpoint is partly written. */
struct store_snapshot *store_snapshot_open(struct store *s);
/* Returns the log position of the snapshot. */
struct store_base store_snapshot_base(const struct store_snapshot *snap);
/* Appends at most `bytes_max` bytes of the snapshot stream, starting at `offset`, and
 * sets *end if they reach the end of the stream. Offsets must increase, except that a
 * resend may go back by at most `bytes_max`. store_state.h describes the stream and its
 * checksums. */
void store_snapshot_read(struct store_snapshot *snap, uint64_t offset, size_t bytes_max,
                         struct buf *out, bool *end);
/* Like store_snapshot_open(), but the snapshot omits corrupt records instead of failing.
 * The receiver of a differential snapshot reads its old data in this way. */
struct store_snapshot *store_snapshot_open_lenient(struct store *s);
/* Sets *record to the next record of the snapshot stream and *position to its sort position. The
 * record is valid until the next call, and is empty after a corrupt record or many deleted ones.
 * Only the last record includes its checksum, so equal items give equal records. Returns false at
 * the end, or if the snapshot has failed. Do not mix this function with store_snapshot_read(). */
bool store_snapshot_next(struct store_snapshot *snap, uint64_t *position, struct bytes *record);
/* Returns whether the last read has stopped early because it has passed many deleted records. */
bool store_snapshot_is_skipping(const struct store_snapshot *snap);
/* Appends a record from store_snapshot_next() to `stream`, in the form that store_install_receive()
 * accepts. *last_checksum is the checksum of the previous record, or 0. */
void store_snapshot_append_record(struct buf *stream, struct bytes record, uint64_t *last_checksum);
/* Closes the snapshot and ends its read transaction on the storage engine. */
void store_snapshot_close(struct store_snapshot *snap);

/* ---- receiving a snapshot, which replaces the shard's data when complete ---- */
enum store_install_result { STORE_INSTALL_MORE = 1, STORE_INSTALL_COMPLETE, STORE_INSTALL_INVALID };
/* Starts receiving a snapshot of the state at the log position `base`, and abandons any
 * unfinished snapshot. */
void store_install_begin(struct store *s, const struct store_base *base);
/* Returns the number of snapshot bytes accepted so far. */
uint64_t store_install_offset(const struct store *s);
/* Accepts and validates the next bytes of the snapshot stream. The result says whether
 * the stream is incomplete, complete or invalid. Do not call this while
 * store_install_job() has a job to return or that job is running. */
MUST_USE enum store_install_result store_install_receive(struct store *s, struct bytes piece);
/* Returns a background job that writes the snapshot records received so far. The job that
 * writes the last records also makes the snapshot the shard's current data. Returns NULL
 * if no job is needed or the store already has a job. */
struct kv_job *store_install_job(struct store *s);
/* Returns true if a received snapshot has been completely written since the last call.
 * The store then contains exactly the snapshot. */
bool store_poll_installed(struct store *s);
/* Abandons the snapshot that is being received. */
void store_install_abort(struct store *s);

/* Returns a background job that removes the shard from this server, or NULL if the store
 * already has a job. The job deletes only the shard's root record; store_sweep_job() deletes
 * the data later. */
struct kv_job *store_drop_job(struct store *s);

/* Returns a job that makes `s`, which was filled under a temporary group id, replace
 * `old` and take over its group id. `old` must not be used after the job is done. The log
 * must contain all changes after the last checkpoint of `s`. Returns NULL if `s` already
 * has a job or a partly written checkpoint. */
struct kv_job *store_replace_job(struct store *s, const struct store *old);

/* ---- digest: a hash of the shard's content at the last checkpoint ---- */
struct cell_decoder;
struct store_digest {
    struct log_index index; /* Log index of the checkpoint, or 0 if there is none yet. */
    /* Identifies the state that was hashed: replicas with the same `position` must have
     * the same `hash`. This is normally the log index. In MODE multi and MODE paxos,
     * replicas have no common log, so this is a hash of the replica's progress. That hash
     * is cut to 53 bits because some clients cannot represent larger integers. */
    uint64_t position;
    uint64_t hash, keys;
};
/* Returns a read-only background job that computes the digest (a hash of the last
 * checkpoint). Returns NULL if the store already has a job, or a checkpoint is partly
 * written. For MODE multi, pass the CRDT decoder
 * `cells`, which must stay valid until the job is done. For MODE paxos, set `is_paxos` to
 * true. */
struct kv_job *store_digest_job(struct store *s, struct cell_decoder *cells, bool is_paxos);
/* Copies the result of the latest store_digest_job() job, a hash of the shard's data, to
 * *out. Returns false if there is no result. */
bool store_digest_result(const struct store *s, struct store_digest *out);
