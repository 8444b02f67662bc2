/* SPDX-License-Identifier: Apache-2.0 */
/* The private state of a store, and the functions that the files in src/store share. store.h
 * defines the terms. A "node" is one version of a key or other item in memory (memory/node.h). A
 * node is "staged" until its log entry is committed, and "dead" once a newer committed node has
 * replaced it. The "queue" is the list of staged nodes, oldest first. An "expiry hint" is a
 * memtable's record of a key's expiry time.
 *
 * The following invariants hold between calls. The names are fields of struct store.
 *
 *   S1  A node is in the queue from its staging until it is committed or discarded. The
 *       overlay holds the latest staged node of each key, but no user key that was
 *       staged before a staged wipe. The overlay is empty when the queue is empty.
 *   S2  `n_staged` and `n_committed` count nodes, and n_committed <= n_staged. Allocations
 *       in `staging` are numbered by `n_staged`, and are unused once committed.
 *   S3  There is at most one job. While job.kind is not 0, the event loop does not change
 *       `job`, `install_batch`, or the frozen memtable's nodes and their order.
 *   S4  `reader` shows the engine as of `root`, or as of a later commit that changed only
 *       keys of this shard that are in the frozen memtable. If root.gen is 0, the engine
 *       holds nothing of this shard.
 *   S5  `count` counts the committed keys and system items. `count_with_staged` also
 *       includes the staged changes. If the flags of an effect were wrong, both counts are
 *       wrong until a checkpoint (recount.h).
 *   S6  Every committed record with an expiry time has an expiry hint in its memtable or,
 *       if the record is in the engine, an expiry index entry at or after `expiry_cursor`.
 *       The exception is a record that was skipped because its key has a staged change.
 *   S7  `index` points to each key's newest committed node, if that node is in memory,
 *       and to no other node. All other nodes in node_memory.nodes are dead.
 *   S8  While entry_undo.is_valid is set, `entry_undo` describes what the newest staged
 *       log index changed: the previous end of the queue, the previous counts, and the
 *       staged nodes that it replaced. Those are linked through their unused `next` field.
 *   S9  A committed node's log index determines its layer. The node is in the memtable if
 *       the index is after the last freeze, else in the frozen memtable if the index is
 *       after `root`, else only in the engine and the read cache.
 *   S10 While node_memory.has_all_keys is set, every visible key in the engine has a node
 *       in `index`. This does not apply to collection pages.
 *   S11 The nodes in node_memory.free_lists are dead. No memtable refers to those that are
 *       available for reuse.
 *   S12 While `ttl_scan` is NULL, `ttls` has the totals of the committed keys with a TTL.
 *   S13 A committed page has uncommitted edits exactly if `page_undo` lists them
 *       (page_undo.h). Such a page has the log index of its last edit, and each such
 *       index has a node in the queue. As an exception to S9, the page is in no memtable
 *       from a freeze until its next edit is committed. */
#pragma once

#include "base/buf.h"
#include "store/disk/checkpoint_reader.h"
#include "store/memory/free_lists.h"
#include "store/memory/hash_index.h"
#include "store/memory/memtable.h"
#include "store/memory/overlay.h"
#include "store/store.h"
#include "tree/tree.h"

enum store_job_kind {
    JOB_NONE = 0,
    JOB_CHECKPOINT,
    JOB_SWEEP,
    JOB_INSTALL,
    JOB_DROP,
    JOB_DIGEST,
    JOB_REPLACE_STORE,
    JOB_COUNT_TTLS,
    JOB_SCRUB,
};

/* A number of keys with a TTL, and the sum of their expiry times (ttl_count.c). The high
 * and the low 32 bits of the times are summed separately, to avoid an overflow. */
struct ttl_sum {
    int64_t keys, high_ms, low_ms;
};

/* The change that a checkpoint's writes make to the key and TTL totals (recount.h). The counts are
 * unsigned, so a decrease wraps around. */
struct totals_delta {
    struct item_counts counts;
    struct ttl_sum ttls;
    bool is_unknown;
};

/* The state for correcting the store's key and TTL totals (recount.h). */
struct recount {
    /* `ttls_before` is store.ttls without the changes in the current memtable. `frozen_ttls` is the
     * change that the frozen memtable makes to those totals. */
    struct ttl_sum ttls_before, frozen_ttls;
    /* How the completed parts of the current checkpoint have changed the totals. */
    struct totals_delta written;
    /* The key counts that the last digest found, minus those in the root record. If `is_confirmed`
     * is set, the next checkpoint corrects its counts by this difference. */
    struct item_counts digest_error;
    bool is_confirmed;
    uint32_t corrections;
};

/* The state for deciding whether to thaw the frozen memtable (thaw.h). */
struct thaw {
    /* Bytes of the frozen records that a newer version has replaced. */
    uint64_t replaced_bytes;
    /* The estimated bytes of the frozen records that completed parts have written. */
    uint64_t written_bytes;
    /* The number of consecutive checkpoint jobs that failed for lack of disk space. */
    uint32_t n_failures;
    /* A memtable was thawed since the last complete checkpoint. */
    bool has_thawed;
};

/* Returns `count`, or 0 if wrong flags in effects (recount.h) have made the count negative. */
static inline uint64_t clamp_count(uint64_t count)
{
    return count > INT64_MAX ? 0 : count;
}

/* The state of the store's background job. A job may access only this struct, the frozen
 * memtable, the received snapshot records and the storage engine. */
struct store_job {
    /* Must be the first field, because run() casts its argument to struct store_job. */
    struct kv_job kv;
    enum store_job_kind kind;
    struct group_id group;
    /* The shard's generation when the job was created. */
    uint32_t gen;
    /* The generation of the snapshot being received, or 0. JOB_INSTALL writes the snapshot under
     * this generation, and JOB_SWEEP must not delete that data. */
    uint32_t install_gen;
    /* JOB_CHECKPOINT, JOB_INSTALL: the generation that the job writes under. */
    uint32_t new_gen;
    const struct memtable *frozen;
    /* JOB_CHECKPOINT: a large checkpoint is written in parts, in key order. These are the sort
     * positions at which this part and the next part start. `next_part_start` is 0 after the last
     * part. */
    uint64_t part_start, next_part_start;
    /* JOB_CHECKPOINT: number of keys to write per transaction, or 0 to write all keys in
     * one. */
    uint32_t keys_max;
    /* JOB_CHECKPOINT: the root record that each part but the last writes. That record still names
     * the previous complete checkpoint. */
    struct root_record partial_root;
    bool bug_part_is_complete;
    bool follows_thaw; /* JOB_CHECKPOINT: this is the first of several parts after a thaw. */
    /* JOB_INSTALL: the validated records of a received snapshot that this job writes. */
    struct bytes install_records;
    /* JOB_INSTALL: these are the snapshot's last records, so the job also makes the
     * snapshot the shard's current data. */
    bool is_last_batch;
    union {
        /* JOB_DIGEST: the decoder of CRDT state in MODE multi, else NULL. */
        struct cell_decoder *cell_decoder;
        struct ttl_scan *ttl_scan; /* JOB_COUNT_TTLS: the scan to continue. */
        struct scrub_step *scrub;  /* JOB_SCRUB: the step to run. */
    };
    /* JOB_DIGEST: the job's own read transaction, which reports a corrupt record. */
    struct checkpoint_reader *source;
    /* JOB_CHECKPOINT: the encoded quarantine list, and whether to write it. */
    struct bytes quarantine;
    bool saves_quarantine;
    /* JOB_CHECKPOINT: the counts of the previous checkpoint, and the changes so far. */
    struct item_counts counts_before;
    struct totals_delta written;
    /* JOB_DIGEST: the number of records found, minus the counts of the root record.
     * JOB_CHECKPOINT: that difference if `corrects_counts` is set, else 0. */
    struct item_counts count_error;
    bool corrects_counts;
    uint64_t digest;
    /* JOB_DIGEST in MODE multi: the hash covers data with a TTL. */
    bool depends_on_time;
    /* JOB_DIGEST: the shard is a MODE paxos shard. */
    bool is_paxos;
    /* JOB_DIGEST in MODE paxos: the allocator of the background thread. */
    struct mem digest_mem;
    /* JOB_DIGEST in MODE paxos: sum of the hashes of all accepted ballots. Replicas with
     * equal sums must hold the same data. */
    uint64_t ballots_hash;
    /* JOB_REPLACE_STORE: the config and the generation of the store being replaced. */
    struct store_config replaced_config;
    uint32_t replaced_gen;
    /* The root record that the job writes. JOB_DIGEST writes nothing, and keeps the root record of
     * the checkpoint being hashed here. */
    struct root_record root;
};

/* The state of a snapshot that is being received. When a background job is to write the received
 * records, they move from `received` to store.install_batch. The snapshot can then be abandoned,
 * and the next one started, while that job is still writing. */
struct snapshot_install {
    bool has_header, has_ended, is_invalid;
    uint64_t offset; /* Number of stream bytes accepted so far. */
    struct buf received;
    /* Length of the prefix of `received` that consists of complete, validated records. */
    size_t validated_bytes;
    uint64_t last_checksum; /* The previous record's checksum, which seeds the next checksum. */
    struct item_counts counts;
    bool has_items;
    /* The generation under which the snapshot is written, or 0 until the first batch is written. */
    uint32_t gen;
    /* The sort position and the key suffix of the last item received. Both are used to check that
     * the items arrive in order. */
    uint64_t last_position;
    struct buf last_suffix;
    /* Value length of the last item. A large value follows in 1 MB pieces, whose sizes
     * are checked against this length. */
    uint64_t last_value_len;
    uint32_t n_pieces, n_pieces_received;
    struct root_record root; /* The shard's root record after the install. */
};

struct install_batch {
    struct buf records;
    /* The records belong to the snapshot in store.install, and not to an abandoned one. */
    bool is_current;
    bool is_last;
};

/* The information needed to undo the staged changes of the newest log entry without rebuilding the
 * overlay. */
struct entry_undo {
    /* The last uncommitted change of the earlier log entries, or NULL. An undo cuts the
     * list of changes after this one. */
    struct node *previous_last_staged;
    /* The uncommitted key versions that the newest log entry has replaced with newer ones, latest
     * first, linked by `next`. An undo restores them. */
    struct node *replaced;
    struct item_counts count_with_staged;
    uint64_t n_staged;
    /* An uncommitted FLUSHALL, or the commit of any change, makes the undo information invalid. */
    bool is_valid;
    /* Since this log entry made its first change, the search for expired keys has skipped
     * keys that have uncommitted changes. An undo must make the search consider those
     * keys again. */
    bool has_parked_expiries;
};

/* The collection cache is a small direct-mapped cache of pointers to recently used collection
 * records and B+tree pages, indexed by their sort position. The cache exists because a command
 * looks up the same few records and pages many times. The cache is cleared whenever one of them may
 * move in memory or be freed. */
enum { COLLECTION_CACHE_BITS = 9 };
struct collection_cache_data {
    /* The position is repeated here, so that a miss does not read another key's node. */
    struct cached_node {
        uint64_t position;
        struct node *node;
    } nodes[1 << COLLECTION_CACHE_BITS];
    bool is_staged[1 << COLLECTION_CACHE_BITS];
    struct tree_search_cache search_cache;
    /* The last search paths in the two trees that a write to a CRDT collection changes. */
    struct tree_cached_path cells_path, elements_path;
    /* A CRDT collection was opened, so this is MODE multi. In other modes, a record's metadata
     * says nothing about its value. */
    bool has_crdt_collections;
    struct page_probes *probes; /* The queue of page_probe.h, or NULL. */
    struct buf encoded;         /* A buffer for encoding the record of a collection. */
};
struct collection_cache {
    /* NULL if no collection was used since the shard was last idle. */
    struct collection_cache_data *data;
    /* One bit for each element of data->nodes. */
    uint64_t valid_bits[(1 << COLLECTION_CACHE_BITS) / 64];
    /* The collection of the last store_page_position() call. */
    struct tree_id last_tree;
    /* The sort position of page 0 of `last_tree`, or 0 if not computed yet. */
    uint64_t first_page_position;
    /* The same for the tree before that. A write to a CRDT collection uses two trees in turn. */
    struct tree_id previous_tree;
    uint64_t previous_first_position;
    /* The sort position of the key of the collection that was looked up last. */
    uint64_t last_record_position;
};

/* The number of hash buckets of store.old_index that one step frees. */
enum { OLD_INDEX_BUCKETS_PER_STEP = 8192 };

enum { COLDNESS_MAX = 256 };
enum { SMALL_POOL_BYTES_MAX = 8 << 20 }; /* The limit of store.small_chunk_pool. */

/* The value of store.deleted_trees_max when the number is unknown. It is so large that decrementing
 * never brings it to 0. */
#define DELETED_TREES_UNKNOWN (UINT64_C(1) << 63)

struct store {
    struct store_config config;
    struct kv_reader *reader;
    struct root_record root;
    uint64_t last_lookup_position; /* The result of store_last_lookup_position(). */

    struct overlay overlay;
    struct node *first_staged, *last_staged;
    uint32_t n_staged_wipes;
    uint64_t n_staged, n_committed;
    struct item_counts count, count_with_staged;
    struct ttl_sum ttls;
    /* The unfinished count of the keys with a TTL in the storage engine, or NULL. */
    struct ttl_scan *ttl_scan;
    struct recount recount;
    struct replica_size *replica_size; /* NULL unless a MODE multi store is measured. */
    struct entry_undo entry_undo;
    /* The uncommitted edits of committed pages. NULL if there were none recently. */
    struct page_undo *page_undo;
    /* The id for the next new collection: the index of the latest log entry that created
     * a collection, and the number of collections that this entry has created. */
    struct tree_id next_tree_id;
    /* An upper limit on the number of deleted collections that still have B+tree pages to
     * remove, or DELETED_TREES_UNKNOWN. If it is 0, store_find_deleted_tree() need not search. */
    uint64_t deleted_trees_max;
    /* Sort position of the collection that was deleted or found last, or 0. The
     * next search of store_find_deleted_tree() continues there. */
    struct key_position deleted_tree_cursor;

    struct memtable *memtable;
    struct memtable *frozen; /* The memtable that a checkpoint is writing, or NULL. */
    /* Where the last scan started in `memtable` and in `frozen`. The next scan searches near there
     * first. */
    struct runs_iter last_seek[2];
    struct root_record frozen_root;
    /* A large checkpoint is written in parts, in key order. This is the sort position at
     * which the next part starts, or 0 before the first part. */
    uint64_t next_part_start;
    struct arena staging;
    /* The free chunks for committed data. These chunks are large, and have their own pool so that
     * the chunks of `small_chunk_pool` do not displace them. */
    struct chunk_pool chunk_pool;
    /* The free chunks for uncommitted changes and for the memtable's expiry hints. */
    struct chunk_pool small_chunk_pool;
    /* Bytes in `chunk_pool` that exceed what the store keeps for reuse, and in `old_index`. They
     * are also counted in config.read_cache->unused_bytes. */
    uint64_t unused_bytes;

    struct hash_index index;
    /* A discarded hash index, as after FLUSHALL, that is not completely freed yet, or NULL.
     * store_trim_chunk_pools() frees this index in steps. */
    struct hash_index *old_index;
    struct collection_cache collection_cache;
    /* The sort position, hash index entry and key version that the last store_find_committed_node()
     * found. The pointers may be stale and are used only for prefetching. */
    struct last_found {
        uint64_t position;
        const void *entry, *node;
        uint32_t number, value_len; /* Copied from the node. */
    } last_found;
    /* The sort positions of the keys that are being prefetched into the CPU cache. */
    uint64_t prefetch_queue[STORE_PREFETCH_BATCH];
    uint32_t n_prefetch_queued;
    /* The keys of the last batch that no lookup has passed yet are [next, end). `addresses` has the
     * address of each key's bytes, or 0 if the key is not in memory. See store_guess_position(). */
    struct prefetched_keys {
        uint32_t next, end;
        uintptr_t addresses[STORE_PREFETCH_BATCH];
    } prefetched;
    struct node_memory {
        /* The memory of all committed nodes, including those in the read cache. */
        struct arena nodes;
        /* Memory chunks and large values that were removed from the arena `nodes` but
         * cannot be freed yet, because a running checkpoint may still read them. */
        struct arena pending_free;
        /* The dead nodes whose space new nodes can reuse. The lists never include space that memory
         * compaction has already passed and is about to free. */
        struct node_free_lists free_lists;
        /* Total bytes of the committed key versions in `nodes`, including their large
         * values. */
        uint64_t used_bytes;
        /* Bytes of the key versions in `nodes` that a newer version has replaced (dead
         * nodes). */
        uint64_t dead_bytes;
        /* Bytes of the current key versions that are not worth caching after a checkpoint
         * (node.evict_first). */
        uint64_t evict_first_bytes;
        /* Bytes of the deletion markers (NODE_DELETED) that no newer version has
         * replaced. */
        uint64_t deletion_bytes;
        /* Bytes of the key versions that were replaced while a checkpoint still had to
         * write them, so that their space could not be reused. The two counts are for the
         * current and the previous checkpoint. */
        uint64_t pinned_bytes, previous_pinned_bytes;
        /* Nothing was committed since the last store_trim_idle() call. */
        bool is_idle;
        /* Bytes of the oldest chunk of the arena `nodes` that memory compaction has
         * already processed. */
        size_t compacted_bytes;
        /* Size of the read cache: the part of `used_bytes` that is in no memtable, because it is
         * already on disk. Also included in the server-wide total, config.read_cache->bytes. */
        uint64_t cached_bytes;
        /* The part of `used_bytes` that no checkpoint has written yet. Also included in the
         * server-wide total, config.read_cache->dirty_bytes. */
        uint64_t dirty_bytes;
        /* Every user key is in memory, so a lookup that finds nothing in memory need not
         * search the storage engine (invariant S10). */
        bool has_all_keys;
    } node_memory;

    struct value_load *value_loads; /* See value_load.c. */
    /* The number of 1 MB pieces of large values that readers/verification.c has verified in this event
     * loop iteration. */
    uint32_t verified_pieces;
    /* The checksum verification of some large value is waiting for its next step. */
    bool verification_waits;

    enum expiry_cursor_state {
        EXPIRY_CURSOR_UNREAD = 0,
        EXPIRY_CURSOR_FOUND,
        EXPIRY_CURSOR_END
    } expiry_cursor_state;
    /* The cursor in the storage engine's expiry index. If expiry_cursor_state is
     * EXPIRY_CURSOR_UNREAD, this is the index key to seek from. If expiry_cursor_state is
     * EXPIRY_CURSOR_FOUND, this is the index key of the current entry. */
    struct buf expiry_cursor;
    /* The earliest expiry time that store_defer_expired_key() has skipped, or 0. */
    int64_t deferred_expiry_ms;
    struct buf expired_key; /* Holds the key that store_next_expired_key() returned last. */
    bool is_next_expiry_known, has_next_expiry;
    int64_t next_expiry_ms;

    struct store_job *job; /* NULL while no job runs, which saves memory in idle shards. */
    struct snapshot_install *install; /* NULL unless a snapshot is being received. */
    struct install_batch install_batch;
    bool has_installed;
    struct store_digest digest;

    /* The corrupt keys and collections (quarantine.c), or NULL if none was ever found. */
    struct quarantine *quarantine;
    uint64_t n_read_failures;
    uint64_t n_page_visits; /* See store_page_visit_count(). */
    bool is_halted;
    struct store *owner; /* For a temporary store: the shard's main store. */
    struct unwind unwind;
    bool is_pinned;            /* See store_set_pinned(). */
    struct store_scrub *scrub; /* The scrub that store_scrub_start() began, or NULL. */

    /* Background reads (fetch.h). `coldness` is above 0 if recent lookups read from disk. */
    struct kv_deferral deferral; /* Belongs to `reader`. */
    struct kv_fetcher fetcher;
    uint32_t coldness;
    /* 1 + the value of store_shared.garbage_epoch when store_sweep_job() last found nothing to
     * delete. */
    uint64_t swept_epoch;
    struct thaw thaw;
};

/* ---- functions shared within src/store ---- */

/* Returns the index in the collection cache for a sort position. */
static inline uint32_t collection_cache_index(uint64_t position)
{
    return (uint32_t)(position * UINT64_C(0x9E3779B97F4A7C15) >> (64 - COLLECTION_CACHE_BITS));
}

/* Returns the cached collection record or B+tree page with the sort position `position`, or
 * NULL. Two keys can have the same position, so the caller must still compare the
 * result's key. */
static inline struct node *collection_cache_at(const struct collection_cache *h, uint64_t position)
{
    const uint32_t at = collection_cache_index(position);

    return (h->valid_bits[at / 64] >> at % 64 & 1) != 0 && h->data->nodes[at].position == position
               ? h->data->nodes[at].node
               : NULL;
}

/* Returns true if the cached record or page that collection_cache_at() found for `position` is an
 * uncommitted (staged) version. */
static inline bool collection_cache_is_staged(const struct collection_cache *h, uint64_t position)
{
    return h->data->is_staged[collection_cache_index(position)];
}

/* Caches `n`, the newest version of a collection record or page. h->data must exist. */
static inline void collection_cache_set(struct collection_cache *h, struct node *n, bool is_staged)
{
    const uint32_t at = collection_cache_index(n->position);

    h->valid_bits[at / 64] |= UINT64_C(1) << at % 64;
    h->data->is_staged[at] = is_staged;
    h->data->nodes[at] = (struct cached_node){n->position, n};
}

/* Invalidates all entries of the collection cache. */
static inline void collection_cache_clear(struct collection_cache *h)
{
    memset(h->valid_bits, 0, sizeof h->valid_bits);
}

/* Invalidates the cached record or page with the sort position `position`. */
static inline void collection_cache_invalidate(struct collection_cache *h, uint64_t position)
{
    const uint32_t at = collection_cache_index(position);

    h->valid_bits[at / 64] &= ~(UINT64_C(1) << at % 64);
}

/* Returns the data of the collection cache, and allocates that data if necessary. */
struct collection_cache_data *collection_cache_get_or_create(struct store *s);
void collection_cache_free(struct store *s);

/* Makes `n` the cached version of its key, if `n` is a collection record or page. */
static inline void collection_cache_put(struct store *s, struct node *n, bool staged)
{
    collection_cache_invalidate(&s->collection_cache, n->position);
    if (!node_is_collection_data(n)) return;
    (void)collection_cache_get_or_create(s);
    collection_cache_set(&s->collection_cache, n, staged);
}

/* Returns the cached collection record or page with this key, or NULL. */
static inline struct node *collection_cache_find(const struct collection_cache *h,
                                                 uint64_t position, struct bytes key)
{
    struct node *n = collection_cache_at(h, position);

    return n != NULL && bytes_equal(node_key(n), key) ? n : NULL;
}

/* Returns the cached record of `key` if `key` is the collection that was looked up last,
 * else NULL. Unlike a normal lookup, this does not hash the key. */
static inline struct node *collection_cache_find_last_key(const struct collection_cache *h,
                                                          struct bytes key)
{
    return collection_cache_find(h, h->last_record_position, key);
}

/* Returns the key's newest version (node) in memory, committed or not, or NULL. Sets *is_definitive
 * to true if that result is final, so that the storage engine need not be searched. */
struct node *store_find_newest_node(struct store *s, uint64_t position, struct bytes key,
                                    bool *is_definitive);
/* Like store_find(), but the caller passes the sort position `position` of `key`. The key
 * may name a user key, an internal record (system item) or a B+tree page of a
 * collection. */
bool store_find_at_position(struct store *s, uint64_t position, struct bytes key, struct item *out);
/* Looks up an item in the storage engine only, and adds the item to the read cache if
 * there is space. Returns true if the item exists. */
bool store_find_item_in_engine(struct store *s, uint64_t position, struct bytes key,
                               struct item *out);
/* Like store_read_value(), but the caller passes the item's sort position `position`. The item
 * need not be a user key. */
void store_read_at_position(struct store *s, uint64_t position, struct bytes key, uint64_t from,
                            uint64_t len, struct buf *out);
/* Adds a new, uncommitted (staged) version of a key or B+tree page to the store and
 * returns that version. If the same log entry has already created a version of this
 * collection record or page, that version is overwritten if possible. */
struct node *store_stage_node(struct store *s, const struct node_content *content);

/* Returns the sort position of the prefetched key whose bytes were at the address of `key`, or 0.
 * This saves hashing the key again. The bytes may have changed since, so the result is right only
 * if a node with that position has the key. The keys of a batch are looked up in the order of their
 * addresses. */
static inline uint64_t store_guess_position(struct store *s, struct bytes key)
{
    struct prefetched_keys *k = &s->prefetched;

    while (k->next < k->end && k->addresses[k->next] < (uintptr_t)key.at)
        k->next++;
    return k->next < k->end && k->addresses[k->next] == (uintptr_t)key.at
               ? s->prefetch_queue[k->next]
               : 0;
}

/* ---- collections: pages.c ---- */
/* Returns the sort position of page `number` of the collection `id`. */
uint64_t store_page_position(struct store *s, struct tree_id id, uint64_t number);
/* Applies an edit to `page`, which is page `number` of the tree `id`. The result is a staged
 * version of log entry `index`, which further edits of that entry change in place. */
void store_stage_page_edit(struct store *s, struct log_index index, struct tree_id id,
                           uint64_t number, struct bytes page, const struct page_edit *edit);
/* Returns the id for a new collection that log entry `index` creates. */
struct tree_id store_new_tree_id(struct store *s, struct log_index index);
/* Applies the effect `e` to one element of a collection, and stages the changed pages and the
 * collection's record. `is_final` means that log entry `index` is already committed, so pages may
 * be modified in place. */
void store_stage_element_effect(struct store *s, struct log_index index, const struct effect *e,
                                bool is_final);
/* Prepares the deletion of `key`. If the key is a collection with separate pages, stages a system
 * item that lists the collection as deleted, so that the pages are removed later in batches. */
void store_stage_collection_delete(struct store *s, struct log_index index, struct bytes key);
/* Lists the tree `id` as deleted, as store_stage_collection_delete() does for the tree of a key. */
void store_stage_tree_delete(struct store *s, struct log_index index, struct tree_id id);
/* Renames a collection, as an uncommitted change of log entry `index`. The collection's
 * B+tree pages stay unchanged, because they are stored under the collection's id and not
 * under its name. */
void store_stage_collection_rename(struct store *s, struct log_index index, const struct effect *e);
/* Stages the removal of a batch of pages of a deleted collection. `deleted_key` is the key of the
 * system item that lists the collection as deleted. */
void store_stage_page_sweep(struct store *s, struct log_index index, struct bytes deleted_key);

/* Returns true if the result of the effect `e` depends on stored data. */
bool effect_reads_data(const struct effect *e);
/* Reads the pages that the next store_stage_page_sweep() deletes. Returns true if that is deferred. */
bool store_defers_page_sweep(struct store *s, struct bytes deleted_key);
/* Connects the store's reader with `deferral` and `fetcher`. */
void store_init_deferral(struct store *s);
/* Like store_fetch_key(), for an item that is not in memory. */
uint64_t store_fetch_record(struct store *s, const struct data_key *item);

/* Returns the key's newest committed version in memory, or NULL. */
static inline struct node *store_indexed_node(const struct store *s, uint64_t position,
                                              struct bytes key)
{
    const uint64_t *entry = hash_index_find(&s->index, position, key);
    return entry != NULL ? hash_index_entry_node(entry) : NULL;
}
/* Returns whether a committed wipe (FLUSHALL) hides the keys in the storage engine. */
static inline bool store_is_engine_wiped(const struct store *s)
{
    return s->memtable->wiped || (s->frozen != NULL && s->frozen->wiped);
}

/* Reads a key's record from the storage engine. Returns false if there is none. */
bool store_find_record_in_engine(struct store *s, uint64_t position, struct bytes key,
                                 struct item_record *out);
/* Returns the key's newest committed version (node) in memory, or NULL. Sets *is_definitive to true
 * if that result is final, so that the storage engine need not be searched. */
struct node *store_find_committed_node(struct store *s, uint64_t position, struct bytes key,
                                       bool *is_definitive);
/* Returns the key's newest uncommitted version (node), or NULL. Sets *is_definitive to true if the
 * key's committed state is out of date, because such a version exists or an uncommitted FLUSHALL
 * has deleted the key. */
struct node *store_find_staged_node(const struct store *s, uint64_t position, struct bytes key,
                                    bool *is_definitive);

/* Returns a few memory chunks to the allocator if the store's pools of free chunks are
 * too large. */
void store_trim_chunk_pools(struct store *s);

/* ---- the memory of committed nodes: read_cache.c ---- */
/* Copies the key version `n` into the store's long-lived memory for committed data, and
 * returns the copy. */
struct node *read_cache_copy_node(struct store *s, const struct node *n);
/* Adds a record that was read from the storage engine to the read cache, if there is
 * space. */
void read_cache_add_record(struct store *s, uint64_t position, struct bytes key,
                           const struct item_record *r);
/* Marks the committed key version `n` as dead (its memory is reclaimable) after a newer
 * version has replaced it. */
void read_cache_mark_dead(struct store *s, struct node *n);
/* Adds the committed version `n`, which is only in the read cache, to the memtable. The caller then
 * changes `n` in place and gives it a new log index. */
void read_cache_move_to_memtable(struct store *s, struct node *n);
/* Compacts the memory of committed data by a few steps. `nodes` is the number of key
 * versions just committed, and the work is proportional to that number. */
void read_cache_compact_after_commit(struct store *s, uint32_t nodes);
/* Frees the replaced data that had to stay in memory while a checkpoint was reading it.
 * Call this after the checkpoint is complete. */
void read_cache_on_checkpoint_done(struct store *s);
/* Discards all committed key versions (nodes) in memory, and their hash index. Their
 * memory is not freed until read_cache_free_discarded(), so the caller can still read them. */
void read_cache_discard_all(struct store *s);
/* Frees the memory of discarded key versions, as after read_cache_discard_all(), unless a
 * checkpoint in progress may still read them. */
void read_cache_free_discarded(struct store *s);
/* Returns true if the committed key version `n` is in the current memtable, which its log
 * index determines (S9 in this file). */
bool store_is_node_in_memtable(const struct store *s, const struct node *n);
/* Returns true if the committed key version `n` is in the frozen memtable, which a
 * checkpoint is writing. The log index of `n` determines this (S9 in this file). */
bool store_is_node_frozen(const struct store *s, const struct node *n);

/* Ends all incremental loads of large values that store_start_value_load() started. A value whose
 * buffer a caller still references is loaded completely; the other loads are
 * cancelled. */
void store_finish_value_loads(struct store *s);
/* Restarts the search for expired keys from the start of the engine's expiry index. */
void expiry_reset_cursor(struct store *s);
/* Makes the search for expired keys reread its current entry from the storage engine's
 * expiry index. Call this after the read transaction s->reader has moved to a newer
 * commit. */
void expiry_reread_cursor(struct store *s);
/* Moves the cursor in the storage engine's expiry index back, if necessary, so that the
 * search for expired keys finds the expiry times that a checkpoint has just written. */
void expiry_on_checkpoint_done(struct store *s);
/* Makes the search for expired keys reconsider the memtable keys that it skipped because
 * they had uncommitted changes. Call this after discarding those changes. */
void expiry_restore_parked(struct store *s);
/* Lowers the cached earliest expiry time to `expires_at_ms` if necessary. Call this after
 * committing a key with that expiry time. */
void expiry_update_next(struct store *s, int64_t expires_at_ms);

/* ---- the totals of the keys with a TTL: ttl_count.c ---- */
/* Return the expiry time of a key version, or 0 if it has no TTL or is a deletion. */
int64_t record_key_expiry_ms(const struct item_record *r);
int64_t node_key_expiry_ms(const struct node *n);
/* Adds (`sign` 1) or subtracts (-1) one key. Does nothing if `expiry_ms` is 0. */
void ttl_sum_add(struct ttl_sum *sum, int64_t expiry_ms, int64_t sign);
/* Returns false if no committed key has a TTL. */
static inline bool ttl_count_is_active(const struct store *s)
{
    return s->ttls.keys != 0 || s->ttl_scan != NULL;
}
/* Starts counting the keys with a TTL in the storage engine. The store must have no changes in
 * memory. */
void ttl_count_begin(struct store *s);
/* Updates the totals just before the key version `n` is committed. `old` is the key's
 * committed version in memory, or NULL. */
void ttl_count_on_commit(struct store *s, const struct node *old, const struct node *n);
/* Sets the totals to 0, because a wipe has removed all keys. */
void ttl_count_clear(struct store *s);
/* Adds the result of a job from store_count_ttls_job() to the totals. */
void ttl_count_on_job_done(struct store *s);
/* Abandons the count of the keys with a TTL in the storage engine. No job from
 * store_count_ttls_job() may be running. */
void ttl_scan_free(struct store *s);

/* Initializes and returns the store's background job. The store must not have a job
 * already. */
struct kv_job *store_begin_job(struct store *s, enum store_job_kind kind,
                               int (*run)(struct kv_job *job, struct kv_txn *txn));
void store_free_job(struct store *s);
void store_free_frozen_memtable(struct store *s);
/* Discards all state in memory. The store then contains exactly the checkpoint on disk
 * that the root record `root` describes. */
void store_reset_to_checkpoint(struct store *s, const struct root_record *root);

/* Handles the end of a job that wrote received snapshot records. */
void install_on_job_done(struct store *s, int error);
/* Frees the state of a snapshot that is being received. */
void install_free(struct store *s);
/* Returns the generation of the snapshot that is being received, or 0. */
uint32_t install_generation(const struct store *s);
/* Saves the result of the background job that hashed the shard's data (the digest). */
void digest_on_job_done(struct store *s, int error);

/* The snapshot stream is a sequence of records. Integers are little-endian.
 *
 *    record  u32 body length, body, u64 checksum of the body
 *    body    u8 kind, followed by:
 *      HEAD    u8 format 1, u64 index, u64 term
 *      ITEM    u64 position, u16 length, key suffix, the record as stored in the engine
 *      PIECE   u64 position, u16 length, key suffix, u32 n, piece n of the preceding item
 *      END     u64 keys, u64 system items
 *
 * An item is a user key, an internal record (system item) or a B+tree page. `position` is the
 * item's sort position. The key suffix is the item's key, shortened if long (engine_key_suffix()),
 * and `length` is the size of that suffix. A value above 1 MB follows its item in 1 MB pieces.
 *
 * Each checksum is seeded with the previous one (the first with 0), so the last checksum covers the
 * whole stream. Items are sorted by (position, suffix), and pieces by n. */
enum snapshot_record_kind {
    SNAPSHOT_RECORD_HEAD = 1,
    SNAPSHOT_RECORD_ITEM,
    SNAPSHOT_RECORD_PIECE,
    SNAPSHOT_RECORD_END
};
enum {
    SNAPSHOT_STREAM_FORMAT = 1,
    SNAPSHOT_FRAME_BYTES = 4 + 8,
    SNAPSHOT_RECORD_BODY_MAX = 512 + RECORD_HEADER_BYTES + 16 + KEY_MAX + ITEM_META_MAX +
                               STORE_PIECE_BYTES,
};

struct snapshot_record {
    uint64_t position;
    struct bytes suffix;
    /* The remaining bytes of the body. For SNAPSHOT_RECORD_ITEM, this is the item's stored record.
     * For SNAPSHOT_RECORD_PIECE (1 MB of a large value), it is the piece's number and bytes. */
    struct bytes payload;
};
/* Decodes the body of a SNAPSHOT_RECORD_ITEM or SNAPSHOT_RECORD_PIECE record of a snapshot. Returns
 * false if the body is malformed. */
MUST_USE bool snapshot_record_decode(struct bytes body, struct snapshot_record *out);

/* ---- writing inside a job (batch.c); each function returns 0 or an errno ---- */
struct engine_batch {
    struct kv_txn *txn;
    const struct kv_ops *ops;
    uint32_t gen;
    /* Nothing is stored under `gen` yet, so there are no old records to replace. */
    bool is_new_generation;
    /* Totals that batch_write_node() updates. */
    struct totals_delta *written;
};
/* Allocates a new generation: a number that prefixes all of a shard's keys in the storage
 * engine. */
int batch_allocate_generation(const struct engine_batch *b, uint32_t *gen);
/* Adds the generation `gen` of `group` to the list of generations to delete. `state` says whether
 * `gen` is unused or holds a partly received snapshot. */
int batch_mark_for_sweep(const struct engine_batch *b, uint32_t gen, enum gen_state state,
                         struct group_id group);
/* Writes a shard's root record, which describes the shard's last checkpoint. */
int batch_put_root(const struct engine_batch *b, struct group_id group,
                   const struct root_record *root);
/* Returns the log index in the stored root record of `group`, or 0 if the record is missing or
 * corrupt. */
struct log_index batch_get_root_index(const struct engine_batch *b, struct group_id group);
/* Writes the in-memory key version `n` to the storage engine, or deletes the key there if
 * `n` is a deletion marker. Also updates the expiry index and the 1 MB pieces of a large
 * value. */
int batch_write_node(const struct engine_batch *b, const struct node *n);
/* Writes an item of a received snapshot, and its expiry index entry. */
int batch_put_item(const struct engine_batch *b, const struct snapshot_record *item);
/* Writes one 1 MB piece of a large value of a received snapshot. */
int batch_put_piece(const struct engine_batch *b, const struct snapshot_record *piece);
/* Copies the system items from the generation `gen_from` to b->gen. */
int batch_copy_system_items(const struct engine_batch *b, uint32_t gen_from);
