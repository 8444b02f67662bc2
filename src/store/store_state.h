/* SPDX-License-Identifier: Apache-2.0 */
/* The private state of a store, and the functions that the files in src/store share.
 * store.h defines the terms. A "node" is one version of a key or other item in memory
 * (memory/node.h). A node is "staged" until its log entry is committed, and "dead" once a
 * newer committed node has replaced it. The "queue" is the list of staged nodes, oldest
 * first. A "hint" is a memtable's record of a key's expiry time.
 *
 * The following invariants hold between calls. The names are fields of struct store.
 *
 *  S1  A node is in the queue from its staging until it is committed or discarded. The
 *      overlay holds the latest staged node of each key, but no user key that was
 *      staged before a staged wipe (`wipes` counts those wipes). The overlay is empty
 *      when the queue is empty.
 *  S2  `staged` and `committed` count nodes, and committed <= staged. Allocations in
 *      `staging` are numbered by `staged`, and are unused once committed.
 *  S3  There is at most one job. While job.kind is not 0, the event loop does not change
 *      `job`, `taken`, or the frozen memtable's nodes and their order.
 *  S4  `reader` shows the engine as of `root`, or as of a later commit that changed only
 *      keys of this shard that are in the frozen memtable. If root.gen is 0, the engine
 *      holds nothing of this shard.
 *  S5  `count` counts the committed keys and system items. `count_newest` also includes
 *      the staged changes. After wrong flags, both are wrong until a checkpoint (recount.h).
 *  S6  Every committed record with an expiry time has a hint in its memtable or, if the
 *      record is in the engine, an expiry index entry at or after `due_at`. The
 *      exception is a record that was skipped because its key has a staged change.
 *  S7  `index` points to each key's newest committed node, if that node is in memory,
 *      and to no other node. All other nodes in kept.nodes are dead.
 *  S8  While draft.whole is set, `draft` describes what the newest staged log index
 *      changed: the previous end of the queue, the previous counts, and the staged nodes
 *      that it replaced. Those nodes are linked through their unused `next` field.
 *  S9  A committed node's log index determines its layer. The node is in the memtable if
 *      the index is after the last freeze, else in the frozen memtable if the index is
 *      after `root`, else only in the engine and the read cache.
 *  S10 While kept.whole is set, every visible key in the engine has a node in `index`.
 *      This does not apply to collection pages.
 *  S11 The nodes in kept.spares are dead. No memtable refers to those that are available
 *      for reuse.
 *  S12 While `ttl_scan` is NULL, `ttls` has the totals of the committed keys with a TTL.
 *  S13 A committed page has uncommitted edits exactly if `undo` lists them
 *      (memory/page_undo.h). Such a page has the log index of its last edit, and each such
 *      index has a node in the queue. As an exception to S9, the page is in no memtable
 *      from a freeze until its next edit is committed. */
#pragma once

#include "base/buf.h"
#include "store/disk/checkpoint_reader.h"
#include "store/memory/index.h"
#include "store/memory/memtable.h"
#include "store/memory/overlay.h"
#include "store/memory/spare.h"
#include "store/store.h"
#include "tree/tree.h"

enum job_kind {
    JOB_NONE = 0,
    JOB_CHECKPOINT,
    JOB_SWEEP,
    JOB_INSTALL,
    JOB_DROP,
    JOB_DIGEST,
    JOB_TAKE_PLACE,
    JOB_COUNT_TTLS,
    JOB_SCRUB,
};

/* A number of keys with a TTL, and the sum of their expiry times (ttl_count.c). The high
 * and the low 32 bits of the times are summed separately, to avoid an overflow. */
struct ttl_sum {
    int64_t keys, high_ms, low_ms;
};

/* How the records that a checkpoint has written change the totals (recount.h). A decrease
 * of a count wraps around. */
struct totals {
    struct counts counts;
    struct ttl_sum ttls;
    bool is_unknown;
};

/* The state of recount.c. */
struct recount {
    /* `ttls` without the changes in the memtable, and the changes in the frozen memtable. */
    struct ttl_sum ttls_before, frozen_ttls;
    struct totals written; /* The completed parts of the current checkpoint. */
    /* The last digest's counts minus those of the root record, and whether the next
     * checkpoint must add that difference. */
    struct counts digest_error;
    bool is_confirmed;
    uint32_t corrections;
};

/* Returns 0 for a count that wrong flags have taken below zero. */
static inline uint64_t count_or_zero(uint64_t count)
{
    return count > INT64_MAX ? 0 : count;
}

/* The state of the store's background job. A job may access only this struct, the frozen
 * memtable, the received snapshot records and the storage engine. */
struct job {
    /* Must be the first field, because run() casts its argument to struct job. */
    struct kv_job kv;
    enum job_kind kind;
    struct group_id group;
    /* The shard's generation (the prefix of its keys in the storage engine) when the job
     * was created. */
    uint32_t gen;
    /* The generation (storage key prefix) of the snapshot being received, or 0.
     * JOB_INSTALL writes the snapshot under this generation, and JOB_SWEEP must not
     * delete that data. */
    uint32_t gen_spared;
    /* JOB_CHECKPOINT, JOB_INSTALL: the generation (storage key prefix) that the job
     * writes under. */
    uint32_t gen_new;
    const struct memtable *frozen;
    /* JOB_CHECKPOINT: a large checkpoint is written in parts, in key order. These are the
     * sort positions at which this part and the next part start. `next` is 0 after the
     * last part. */
    uint64_t from, next;
    /* JOB_CHECKPOINT: number of keys to write per transaction, or 0 to write all keys in
     * one. */
    uint32_t keys_max;
    /* JOB_CHECKPOINT: a large checkpoint is written in several transactions. Each one but
     * the last writes this root record (the shard's checkpoint metadata), which still
     * names the previous complete checkpoint. */
    struct root before;
    bool bug_part_is_whole;
    /* JOB_INSTALL: the validated records of a received snapshot that this job writes. */
    struct bytes taken;
    /* JOB_INSTALL: these are the snapshot's last records, so the job also makes the
     * snapshot the shard's current data. */
    bool last;
    /* JOB_DIGEST: the job's own read transaction on the storage engine. */
    struct kv_reader *reader;
    union {
        /* JOB_DIGEST: the decoder of CRDT state in MODE multi, else NULL. */
        struct cells *cells;
        struct ttl_scan *ttl_scan; /* JOB_COUNT_TTLS: the scan to continue. */
        struct scrub_step *scrub;  /* JOB_SCRUB: the step to run. */
    };
    /* JOB_DIGEST: the job's access to `reader`, which reports a corrupt record. */
    struct checkpoint_reader *source;
    /* JOB_CHECKPOINT: the encoded quarantine list, and whether to write it. */
    struct bytes quarantine;
    bool saves_quarantine;
    /* JOB_CHECKPOINT: the counts of the previous checkpoint, and the changes so far. */
    struct counts counts_before;
    struct totals written;
    /* JOB_DIGEST: the number of records found, minus the counts of the root record.
     * JOB_CHECKPOINT: that difference if `corrects_counts` is set, else 0. */
    struct counts count_error;
    bool corrects_counts;
    uint64_t digest;
    /* JOB_DIGEST in MODE multi: the hash covers data with a TTL, so the hash depends on
     * the time. */
    bool timed;
    /* JOB_DIGEST: the replica whose data is hashed belongs to a MODE paxos shard. */
    bool agreed;
    /* JOB_DIGEST in MODE paxos: the allocator of the background thread. */
    struct mem digest_mem;
    /* JOB_DIGEST in MODE paxos: sum of the hashes of all accepted ballots. Replicas with
     * equal sums must hold the same data. */
    uint64_t ballots;
    /* JOB_TAKE_PLACE: the config of the store being replaced. `gen_old` is that store's
     * generation (storage key prefix). */
    struct store_config place_of;
    uint32_t gen_old;
    /* The shard's root record (its checkpoint metadata) that the job writes. JOB_DIGEST
     * writes nothing and keeps the root record of the checkpoint being hashed here. */
    struct root root;
};

/* The state of a snapshot that is being received. When a background job is to write the
 * received records, they move from the buffer `in` to the store's field `taken`. The
 * snapshot can then be abandoned, and the next one started, while that job is still
 * writing. */
struct install {
    bool headed, ended, broken;
    uint64_t offset; /* Number of stream bytes accepted so far. */
    struct buf in;
    /* Length of the prefix of `in` that consists of complete, validated records. */
    size_t checked;
    uint64_t chain; /* The previous record's checksum, which seeds the next checksum. */
    struct counts counts;
    bool any; /* At least one key or other item of the snapshot has been received. */
    /* The generation (storage key prefix) under which the snapshot is written, or 0 until
     * the first batch is written. */
    uint32_t gen;
    /* Sort position of the last item received. `last` holds that item's key in its stored
     * form. Both are used to check that the items arrive in order. */
    uint64_t place;
    struct buf last;
    /* Value length of the last item. A large value follows in 1 MB pieces, whose sizes
     * are checked against this length. */
    uint64_t length;
    uint32_t pieces, pieces_seen;
    struct root root; /* The shard's root record after the install. */
};

struct taken {
    struct buf records;
    /* The records belong to the snapshot in store.install, and not to an abandoned one. */
    bool is_current;
    bool last;
};

/* The information needed to undo the uncommitted changes of the newest log entry, without
 * rebuilding the whole map of uncommitted changes (the overlay). */
struct draft {
    /* The last uncommitted change of the earlier log entries, or NULL. An undo cuts the
     * list of changes after this one. */
    struct node *before;
    /* The uncommitted key versions that the newest log entry has replaced with newer
     * ones, latest first, linked by `next`. An undo restores them. */
    struct node *hidden;
    struct counts count_newest;
    uint64_t staged;
    /* The undo information in this struct is valid. An uncommitted FLUSHALL, or
     * committing any change, invalidates it. */
    bool whole;
    /* Since this log entry made its first change, the search for expired keys has skipped
     * keys that have uncommitted changes. An undo must make the search consider those
     * keys again. */
    bool aside;
};

/* struct hand is a small direct-mapped cache of pointers to recently used collection
 * records and B+tree pages, indexed by their sort position (place). The cache exists
 * because a command looks up the same few records and pages many times. The cache is
 * cleared whenever one of them may move in memory or be freed. */
enum { AT_HAND_BITS = 9 };
struct hand {
    struct node *node[1 << AT_HAND_BITS];
    bool staged[1 << AT_HAND_BITS];
    struct tree_finger finger;
    struct page_probes *probes; /* The queue of memory/page_probe.h, or NULL. */
    struct buf encoded;         /* A buffer for encoding the record of a collection. */
};
struct at_hand {
    /* The cache of recently used collection records and B+tree pages, or NULL if no
     * collection was used since the shard was last idle. */
    struct hand *hand;
    /* A bitmap with one bit per slot of hand->node. A set bit means that the slot is
     * valid. */
    uint64_t known[(1 << AT_HAND_BITS) / 64];
    /* The collection passed to the last place_of_page() call, for which `first` is
     * cached. */
    struct tree_id id;
    /* Sort position (place) of page 0 of the collection `id`, or 0 if not computed
     * yet. */
    uint64_t first;
    /* Sort position (place) of the key of the collection that was looked up last. */
    uint64_t record;
};

/* The number of hash buckets of store.old_index that one step frees. */
enum { OLD_INDEX_SETS_A_CALL = 8192 };

enum { COLDNESS_MAX = 256 };

/* A value of store.dead_max that no number of sweeps brings down to 0. */
#define DEAD_UNKNOWN (UINT64_C(1) << 63)

struct store {
    struct store_config config;
    struct kv_reader *reader;
    struct root root;
    uint64_t last_place; /* The result of store_last_place(). */

    struct overlay overlay;
    struct node *first_staged, *last_staged;
    uint32_t wipes;
    uint64_t staged, committed;
    struct counts count, count_newest;
    struct ttl_sum ttls;
    /* The unfinished count of the keys with a TTL in the storage engine, or NULL. */
    struct ttl_scan *ttl_scan;
    struct recount recount;
    struct draft draft;
    /* The uncommitted edits of committed pages. NULL if there were none recently. */
    struct page_undo *undo;
    /* The id for the next new collection: the index of the latest log entry that created
     * a collection, and the number of collections that this entry has created. */
    struct tree_id born;
    /* An upper limit on the number of deleted collections that still have B+tree pages to
     * remove, or DEAD_UNKNOWN. If it is 0, store_dead() need not search. */
    uint64_t dead_max;
    /* Sort position of the collection that was deleted or found last, or 0. The
     * next search of store_dead() continues there. */
    struct key_place dead_at;

    struct memtable *memtable;
    struct memtable *frozen; /* The memtable that a checkpoint is writing, or NULL. */
    /* Where the last iteration started in `memtable` and in `frozen`. The next iteration
     * searches near there first. */
    struct runs_walk near[2];
    struct root frozen_root;
    /* A large checkpoint is written in parts, in key order. This is the sort position at
     * which the next part starts, or 0 before the first part. */
    uint64_t frozen_next;
    struct arena staging;
    /* The pool of free memory chunks for committed data. These chunks are large, and have
     * their own pool so that the small chunks of `grave_small` do not displace them. */
    struct grave grave;
    /* The pool of free memory chunks for uncommitted changes and for the memtable's
     * expiry times. */
    struct grave grave_small;
    /* Bytes in the free chunk pool `grave` that exceed what the store keeps for reuse,
     * and in `old_index`. They are also counted in config.kept->unused. */
    uint64_t unused;

    struct index index;
    /* The rest of the index that a flush has replaced, or NULL. grave_on_iteration()
     * frees this index in steps. */
    struct index *old_index;
    struct at_hand at_hand;
    /* The sort position, hash index entry and key version that the last committed_find()
     * found. The pointers may be stale and are used only for prefetching. */
    struct last_found {
        uint64_t place;
        const void *entry, *node;
    } last_found;
    /* Sort positions (places) of the keys that are being prefetched into the CPU
     * cache. */
    uint64_t expected[STORE_EXPECTED];
    uint32_t n_expected;
    struct kept {
        /* The memory of all committed key versions (nodes), including those in the read
         * cache. */
        struct arena nodes;
        /* Memory chunks and large values that were removed from the arena `nodes` but
         * cannot be freed yet, because a running checkpoint may still read them. */
        struct arena limbo;
        /* Free lists of replaced key versions (dead nodes), whose space new versions can
         * reuse. The lists never include space that memory compaction has already passed
         * and is about to free. */
        struct spares spares;
        /* Total bytes of the committed key versions in `nodes`, including their large
         * values. */
        uint64_t used;
        /* Bytes of the key versions in `nodes` that a newer version has replaced (dead
         * nodes). */
        uint64_t dead;
        /* Bytes of the current key versions that are not worth caching after a checkpoint
         * (node.evict_first). */
        uint64_t evict_first;
        /* Bytes of the deletion markers (NODE_GONE) that no newer version has
         * replaced. */
        uint64_t gone;
        /* Bytes of the key versions that were replaced while a checkpoint still had to
         * write them, so that their space could not be reused. The two counts are for the
         * current and the previous checkpoint. */
        uint64_t displaced, displaced_last;
        /* The shard is idle: nothing was committed since the last store_rest() call. */
        bool resting;
        /* Bytes of the oldest chunk of the arena `nodes` that memory compaction has
         * already processed. */
        size_t passed;
        /* Size of the read cache: the part of `used` that is in no memtable, because it
         * is already on disk. Also included in the server-wide total,
         * config.kept->bytes. */
        uint64_t bytes;
        /* The part of `used` that no checkpoint has written yet. Also included in the
         * server-wide total, config.kept->changed. */
        uint64_t changed;
        /* Every user key is in memory, so a lookup that finds nothing in memory need not
         * search the storage engine (invariant S10). */
        bool whole;
    } kept;

    struct buf long_key;
    struct fill *fills; /* Large values that are being loaded (disk/fill.c). */
    /* The pieces that disk/verification.c has verified in this event loop iteration. */
    uint32_t verified_pieces;
    bool verification_waits; /* A verification needs another step. */

    enum due_state { DUE_UNREAD = 0, DUE_FOUND, DUE_NONE } due_state;
    /* The cursor in the storage engine's expiry index. If due_state is DUE_UNREAD, this
     * is the index key to seek from. If due_state is DUE_FOUND, this is the index key of
     * the current entry. */
    struct buf due_at;
    struct buf due_key; /* Holds the key that store_due() returned last. */
    bool next_known, next_any;
    int64_t next_ms;

    struct job *job;         /* NULL while no job runs, which saves memory in idle shards. */
    struct install *install; /* NULL unless a snapshot is being received. */
    struct taken taken;
    bool installed;
    struct digest digest;

    /* The corrupt keys and collections (corruption.c), or NULL if none was ever found. */
    struct quarantine *quarantine;
    uint64_t failures; /* See store_failures(). */
    bool is_halted;
    struct store *owner; /* See store_set_owner(). */
    struct unwind unwind;
    struct store_scrub *scrub; /* The scrub that store_scrub_start() began, or NULL. */

    /* The state of fetch.h. A lookup in the storage engine sets `coldness` to COLDNESS_MAX. */
    bool allows_page_fetch;
    uint64_t page_fetch;
    uint32_t coldness;
    /* The store_shared.garbage_epoch at which store_sweep() has found nothing, plus 1. */
    uint64_t swept_epoch;
};

/* ---- functions shared within src/store ---- */

/* Returns the slot of struct hand for the sort position `place`. That struct caches
 * recently used collection records and B+tree pages. */
static inline uint32_t hand_of(uint64_t place)
{
    return (uint32_t)(place * UINT64_C(0x9E3779B97F4A7C15) >> (64 - AT_HAND_BITS));
}

/* Returns the cached collection record or B+tree page with the sort position `place`, or
 * NULL. Two keys can have the same position, so the caller must still compare the
 * result's key. */
static inline struct node *hand_at(const struct at_hand *h, uint64_t place)
{
    const uint32_t at = hand_of(place);

    return (h->known[at / 64] >> at % 64 & 1) != 0 && h->hand->node[at]->place == place
               ? h->hand->node[at]
               : NULL;
}

/* Returns true if the cached record or page that hand_at() found for `place` is an
 * uncommitted (staged) version. */
static inline bool hand_is_staged(const struct at_hand *h, uint64_t place)
{
    return h->hand->staged[hand_of(place)];
}

/* Invalidates the cache of recently used collection records and B+tree pages. */
static inline void hand_forget(struct at_hand *h)
{
    memset(h->known, 0, sizeof h->known);
}

/* Invalidates the cached record or page with the sort position `place`. */
static inline void hand_forget_place(struct at_hand *h, uint64_t place)
{
    const uint32_t at = hand_of(place);

    h->known[at / 64] &= ~(UINT64_C(1) << at % 64);
}

/* Returns the cache of recently used collection records and B+tree pages, and allocates
 * the cache if necessary. */
struct hand *hand_open(struct store *s);
/* Frees the cache of recently used collection records and B+tree pages. */
void hand_close(struct store *s);

/* Looks up `key` in the cache of recently used collection records and B+tree pages.
 * Returns NULL on a miss. */
static inline struct node *hand_find(const struct at_hand *h, uint64_t place, struct bytes key)
{
    struct node *n = hand_at(h, place);

    return n != NULL && bytes_equal(node_key(n), key) ? n : NULL;
}

/* Returns the cached record of `key` if `key` is the collection that was looked up last,
 * else NULL. Unlike a normal lookup, this does not hash the key. */
static inline struct node *hand_record(const struct at_hand *h, struct bytes key)
{
    return hand_find(h, h->record, key);
}

/* Returns the key's newest version (node) in memory, committed or not, or NULL. Sets
 * *hidden to true if that result is final, so that the storage engine need not be
 * searched. */
struct node *newest_find(struct store *s, uint64_t place, struct bytes key, bool *hidden);
/* Like store_find(), but the caller passes the sort position `place` of `key`. The key
 * may name a user key, an internal record (system item) or a B+tree page of a
 * collection. */
bool find_at(struct store *s, uint64_t place, struct bytes key, struct item *out);
/* Looks up an item in the storage engine only, and adds the item to the read cache if
 * there is space. Returns true if the item exists. */
bool engine_find_item(struct store *s, uint64_t place, struct bytes key, struct item *out);
/* Like store_read(), but the caller passes the item's sort position `place`. The item
 * need not be a user key. */
void read_at(struct store *s, uint64_t place, struct bytes key, uint64_t from, uint64_t len,
             struct buf *out);
/* Adds a new, uncommitted (staged) version of a key or B+tree page to the store and
 * returns that version. If the same log entry has already created a version of this
 * collection record or page, that version is overwritten if possible. */
struct node *stage_node(struct store *s, const struct node_content *of);

/* ---- collections: pages.c ---- */
/* Returns the sort position (place) of page `number` of the collection `id`. */
uint64_t place_of_page(struct store *s, struct tree_id id, uint64_t number);
/* Returns the id for a new collection that log entry `index` creates. */
struct tree_id elements_new_id(struct store *s, struct log_index index);
/* Applies the effect (logged state change) `e` to one element of a collection. The
 * changed B+tree pages and the collection's record become uncommitted (staged) changes.
 * `is_final` means that log entry `index` is already committed, so pages may be modified
 * in place. */
void elements_stage(struct store *s, struct log_index index, const struct effect *e, bool is_final);
/* Prepares the deletion of `key`. If the key is a collection with separate B+tree pages,
 * adds an uncommitted internal record (system item) that lists the collection as deleted,
 * so that the pages are removed later in batches. */
void elements_bury(struct store *s, struct log_index index, struct bytes key);
/* Lists the tree `id` as deleted, as elements_bury() does for the tree of a key. */
void elements_bury_tree(struct store *s, struct log_index index, struct tree_id id);
/* Renames a collection, as an uncommitted change of log entry `index`. The collection's
 * B+tree pages stay unchanged, because they are stored under the collection's id and not
 * under its name. */
void elements_rename(struct store *s, struct log_index index, const struct effect *e);
/* Removes a batch of B+tree pages of a deleted collection, as an uncommitted change of
 * log entry `index`. `dead` is the key of the internal record (system item) that lists
 * the collection as deleted. */
void elements_sweep(struct store *s, struct log_index index, struct bytes dead);

/* Returns true if the result of the effect `e` depends on stored data. */
bool effect_reads_data(const struct effect *e);
/* If store_allow_page_fetch() permits it and the page is not cached, starts a fetch and leaves
 * through store_try(). */
void fetch_page_or_return(struct store *s, uint64_t place, struct bytes key);
/* Reports that a generation may have become obsolete. */
void garbage_note(struct store *s);

/* Reads a key's record from the storage engine. Returns false if there is none. */
bool engine_find(struct store *s, uint64_t place, struct bytes key, struct record *out);
/* Returns the key's newest committed version (node) in memory, or NULL. Sets *hidden to
 * true if that result is final, so that the storage engine need not be searched. */
struct node *committed_find(struct store *s, uint64_t place, struct bytes key, bool *hidden);
/* Returns the key's newest uncommitted version (node), or NULL. Sets *hidden to true if
 * the key's committed state is out of date, because such a version exists or an
 * uncommitted FLUSHALL has deleted the key. */
struct node *staged_find(const struct store *s, uint64_t place, struct bytes key, bool *hidden);

/* Returns a few memory chunks to the allocator if the store's pools of free chunks are
 * too large. */
void grave_on_iteration(struct store *s);

/* ---- the memory of committed key versions (nodes): read_cache.c ---- */
/* Copies the key version `n` into the store's long-lived memory for committed data, and
 * returns the copy. */
struct node *read_cache_put(struct store *s, const struct node *n);
/* Adds a record that was read from the storage engine to the read cache, if there is
 * space. */
void read_cache_remember(struct store *s, uint64_t place, struct bytes key, const struct record *r);
/* Marks the committed key version `n` as dead (its memory is reclaimable) after a newer
 * version has replaced it. */
void read_cache_die(struct store *s, struct node *n);
/* Compacts the memory of committed data by a few steps. `nodes` is the number of key
 * versions just committed, and the work is proportional to that number. */
void read_cache_on_iteration(struct store *s, uint32_t nodes);
/* Frees the replaced data that had to stay in memory while a checkpoint was reading it.
 * Call this after the checkpoint is complete. */
void read_cache_written(struct store *s);
/* Discards all committed key versions (nodes) in memory, and their hash index. Their
 * memory is not freed until read_cache_release(), so the caller can still read them. */
void read_cache_forget(struct store *s);
/* Frees the memory of discarded key versions, as after read_cache_forget(), unless a
 * checkpoint in progress may still read them. */
void read_cache_release(struct store *s);
/* Returns true if the committed key version `n` is in the current memtable, which its log
 * index determines (S9 in this file). */
bool read_cache_is_changed(const struct store *s, const struct node *n);
/* Returns true if the committed key version `n` is in the frozen memtable, which a
 * checkpoint is writing. The log index of `n` determines this (S9 in this file). */
bool read_cache_is_being_written(const struct store *s, const struct node *n);

/* Ends all incremental loads of large values that store_share() started. A value whose
 * buffer a caller still references is loaded completely; the other loads are
 * cancelled. */
void fills_free(struct store *s);
/* Restarts the search for expired keys from the start of the engine's expiry index. */
void due_reset(struct store *s);
/* Makes the search for expired keys reread its current entry from the storage engine's
 * expiry index. Call this after the read transaction s->reader has moved to a newer
 * commit. */
void due_renew(struct store *s);
/* Moves the cursor in the storage engine's expiry index back, if necessary, so that the
 * search for expired keys finds the expiry times that a checkpoint has just written. */
void due_take_over(struct store *s);
/* Makes the search for expired keys reconsider the memtable keys that it skipped because
 * they had uncommitted changes. Call this after discarding those changes. */
void due_unpark(struct store *s);
/* Lowers the cached earliest expiry time to `deadline_ms` if necessary. Call this after
 * committing a key with that expiry time. */
void due_add(struct store *s, int64_t deadline_ms);

/* ---- the totals of the keys with a TTL: ttl_count.c ---- */
/* Return the expiry time of a key version, or 0 if it has no TTL or is a deletion. */
int64_t ttl_of_record(const struct record *r);
int64_t ttl_of_node(const struct node *n);
/* Adds (`sign` 1) or subtracts (-1) one key. Does nothing if `expiry_ms` is 0. */
void ttl_sum_add(struct ttl_sum *sum, int64_t expiry_ms, int64_t sign);
/* Returns false if no committed key has a TTL. */
static inline bool ttl_count_is_active(const struct store *s)
{
    return s->ttls.keys != 0 || s->ttl_scan != NULL;
}
/* Starts to count the storage engine's keys. The store must have no changes in memory. */
void ttl_count_begin(struct store *s);
/* Updates the totals just before the key version `n` is committed. `old` is the key's
 * committed version in memory, or NULL. */
void ttl_count_commit(struct store *s, const struct node *old, const struct node *n);
/* Sets the totals to 0, because a wipe has removed all keys. */
void ttl_count_clear(struct store *s);
/* Adds the result of a job from store_count_ttls() to the totals. */
void ttl_count_job_done(struct store *s);
/* Abandons the count of the storage engine's keys. No job of that count may be running. */
void ttl_scan_free(struct store *s);

/* Initializes and returns the store's background job. The store must not have a job
 * already. */
struct kv_job *job_begin(struct store *s, enum job_kind kind,
                         int (*run)(struct kv_job *job, struct kv_txn *txn));
/* Frees s->job, if there is one. */
void job_free(struct store *s);
/* Frees the frozen memtable (the one set aside for a checkpoint), if there is one. */
void frozen_drop(struct store *s);
/* Discards all state in memory. The store then contains exactly the checkpoint on disk
 * that the root record `root` describes. */
void state_replace(struct store *s, const struct root *root);

/* Handles the end of a job that wrote received snapshot records. */
void install_done(struct store *s, int error);
/* Frees the state of a snapshot that is being received. */
void install_free(struct store *s);
/* Returns the generation of the snapshot that is being received, or 0. */
uint32_t install_gen(const struct store *s);
/* Saves the result of the background job that hashed the shard's data (the digest), and
 * ends the job's read transaction. */
void digest_done(struct store *s, int error);

/* The snapshot stream is a sequence of records. Integers are little-endian.
 *
 *    record  u32 body length, body, u64 checksum of the body
 *    body    u8 kind, followed by:
 *      HEAD    u8 format 1, u64 index, u64 term
 *      ITEM    u64 place, u16 length, key suffix, the record as stored in the engine
 *      PIECE   u64 place, u16 length, key suffix, u32 n, piece n of the preceding item
 *      END     u64 keys, u64 system items
 *
 * An item is a user key, an internal record (system item) or a B+tree page. `place` is
 * the item's sort position. The key suffix is the item's key, shortened if long
 * (suffix_of()), and `length` is the size of that suffix. A value above 1 MB follows its
 * item in 1 MB pieces.
 *
 * Each checksum is seeded with the previous one (the first with 0), so the last checksum
 * covers the whole stream. Items are sorted by (place, suffix), and pieces by n. */
enum stream_kind { STREAM_HEAD = 1, STREAM_ITEM, STREAM_PIECE, STREAM_END };
enum {
    STREAM_FORMAT = 1,
    STREAM_FRAME = 4 + 8,
    STREAM_BODY_MAX = 512 + RECORD_HEAD + 16 + KEY_MAX + ITEM_META_MAX + STORE_PIECE_BYTES,
};

struct stream_spot {
    uint64_t place;
    struct bytes suffix;
    /* The remaining bytes of the body. For STREAM_ITEM, this is the item's stored record.
     * For STREAM_PIECE (1 MB of a large value), it is the piece's number and bytes. */
    struct bytes rest;
};
/* Decodes the body of a STREAM_ITEM or STREAM_PIECE record of a snapshot. Returns false
 * if the body is malformed. */
MUST_USE bool stream_spot_decode(struct bytes body, struct stream_spot *out);

/* ---- writing inside a job (disk/batch.c); each function returns 0 or an errno ---- */
struct batch {
    struct kv_txn *txn;
    const struct kv_ops *ops;
    uint32_t gen;
    /* Nothing is stored under the generation (key prefix) `gen` yet, so there are no old
     * records to replace. */
    bool fresh;
    /* These two are updated by batch_write_node(). */
    struct totals *written;
    int64_t *freed_bytes;
};
/* Allocates a new generation: a number that prefixes all of a shard's keys in the storage
 * engine. */
int batch_gen_new(const struct batch *b, uint32_t *gen);
/* Adds the generation (storage key prefix) `gen` of `group` to the list of generations to
 * delete. `state` says whether `gen` is unused or holds a partly received snapshot. */
int batch_gen_mark(const struct batch *b, uint32_t gen, enum gen_state state,
                   struct group_id group);
/* Writes a shard's root record, which describes the shard's last checkpoint. */
int batch_put_root(const struct batch *b, struct group_id group, const struct root *root);
/* Writes the in-memory key version `n` to the storage engine, or deletes the key there if
 * `n` is a deletion marker. Also updates the expiry index and the 1 MB pieces of a large
 * value. */
int batch_write_node(const struct batch *b, const struct node *n);
/* Writes an item of a received snapshot, and its expiry index entry. */
int batch_put_item(const struct batch *b, const struct stream_spot *item);
/* Writes one 1 MB piece of a large value of a received snapshot. */
int batch_put_piece(const struct batch *b, const struct stream_spot *piece);
/* Copies the system items (internal records such as locks) from the generation (storage
 * key prefix) `gen_from` to b->gen. */
int batch_copy_system(const struct batch *b, uint32_t gen_from);
