/* SPDX-License-Identifier: Apache-2.0 */
/* Defines struct view, the interface through which a command reads and changes a shard.
 *
 * A view shows the newest state, including changes that are not yet committed. src/shard implements
 * the view on top of src/store, and tests use a plain map. A command emits effects (effect.h) into
 * the view, and the next find() sees them immediately.
 *
 *     if (view->find(view->ctx, key, &item)) ...
 *     view->emit(view->ctx, &(struct effect){.kind = EFFECT_DELETE, .key = key});
 *
 * An item is one stored record: a user's key, a system item, or a page of a collection. Each item
 * has a position in the shard's iteration order (struct key_position).
 *
 * The results of find() and next_key() are valid until the next call on the view. A collection and
 * its pages are valid until the next effect on that collection. */
#pragma once

#include "base/ids.h"
#include "crdt/rule.h"
#include "data/effect.h"
#include "data/error_code.h"

struct item {
    enum item_type type;
    int64_t expires_at_ms; /* Expiry time as Unix time in ms; 0 means no TTL. */
    /* Log index of the last change to the key. WATCH compares this index. */
    struct log_index changed_at_index;
    /* Replication metadata, such as the ids and timestamps of writes in MODE multi; see
     * effect.h. */
    struct bytes meta;
    /* The stored value. If a large value is not loaded, `value.at` is NULL and the view's
     * read_value() provides the bytes. */
    struct bytes value;
    /* The reference-counted block that contains a large value, or NULL. */
    struct block *block;
};

/* The position of a key in the shard's iteration order: the hash slot (14 bits), then 48 bits of
 * the key's hash. Scans, snapshots and SCAN cursors follow this order. Several keys can have the
 * same position. */
struct key_position {
    uint64_t v;
};
/* Returns the position of a user's key in the shard's iteration order. */
struct key_position key_position_of(struct bytes key);

/* A budget for passing deleted keys that takes a few milliseconds. */
enum { WALK_STEPS = 2048 };
#define WALK_UNLIMITED INT64_MAX

/* An iteration over the items in the order of their positions. Deleted items remain in the store
 * for a while, and any number of them can lie between two keys. A walk therefore has a budget for
 * passing them, and *pauses* at a later position when that budget is used up. */
struct key_walk {
    /* The position of the item found last, or the position at which a paused walk continues. */
    struct key_position at;
    /* The number of items at `at` to skip. Reset this after deleting the item found last. */
    uint32_t skip;
    /* The walk ends before this position. If 0, the walk ends with the position_kind of `at`. */
    struct key_position end;
    int64_t steps;            /* The remaining budget. A deleted item costs at least one step. */
    bool includes_tombstones; /* MODE multi tombstones are found, instead of counting as deleted. */
    bool is_paused;           /* The last call found no item, but more items may follow. */
};

/* Identifies a collection (collection.h) permanently within its shard. `entry` is the
 * index of the log entry that created the collection, and `nth` distinguishes the
 * collections that the same entry created. */
struct tree_id {
    uint64_t entry;
    uint32_t nth;
};

/* A SCAN cursor is a position in the shard's iteration order without its low
 * SCAN_CURSOR_DROPPED_BITS bits, plus 12 bits that identify the keyspace. That makes 53 bits, the
 * most that JavaScript clients can hold exactly in a double. */
enum { KEY_POSITION_BITS = 62, SCAN_CURSOR_DROPPED_BITS = 21 };

/* System items are records that hold a shard's internal state. Like keys, they are
 * logged, replicated, checkpointed and included in the checksums (digests) of a replica's
 * data, but they have no TTL. They come after all user keys in the shard's iteration
 * order, so commands do not see or count them and a flush keeps them. The first byte of a
 * system item's key is its kind. The items of one kind are between
 * system_kind_start(kind) and system_kind_start(kind + 1). */
enum system_kind {
    SYSTEM_NONE = 0,
    /* The record of an executed request, kept so that a retry of the request is not
     * executed again (src/shard/txn/dedup.c). */
    SYSTEM_DEDUP = 1,
    /* A key prefix that the shard refuses to serve, because the keys with that prefix are
     * moving to another keyspace (src/shard/replica/closed_prefix.c). */
    SYSTEM_CLOSED_PREFIX = 2,
    /* The shard's state in a cross-shard transaction (src/shard/txn/txn.h). */
    SYSTEM_TXN = 3,
    SYSTEM_LOCK = 4,          /* A held lock (src/shard/txn/lock.c). */
    SYSTEM_FENCING_TOKEN = 5, /* The last fencing token that the shard issued. */
    /* The Paxos acceptor state of one hash slot; see src/shard/paxos/acceptor.h. */
    SYSTEM_ACCEPTOR = 6,
    /* The deduplication record of an executed request in MODE paxos. Unlike for
     * SYSTEM_DEDUP, the record's key has the hash slot after the kind byte, and the
     * record carries replication metadata. */
    SYSTEM_PAXOS_DEDUP = 7,
    /* Marks a deleted collection whose storage pages are not all freed yet. */
    SYSTEM_DELETED_TREE = 8,
    SYSTEM_SIZE = 9,    /* The shard's data size (src/shard/evict/size.h). */
    SYSTEM_MIRROR = 10, /* The position of an import (src/shard/mirror/mirror.h). */
    /* Resharding state: the marker (seal) that closes a source shard, or what a destination shard
     * has received from one source (src/shard/reshard). */
    SYSTEM_RESHARD = 11,
    /* The Raft term history of a shard whose keys a resharding has moved to this shard
     * (src/shard/reshard/former_log.h). */
    SYSTEM_FORMER_LOG = 12,
    /* Names a MODE multi string whose value has changed by a partial expiry. The same log entry
     * creates and deletes the item (src/shard/multi/replication/site.c). */
    SYSTEM_REREAD = 13,
    /* A part of a record of `sennit mirror` (src/shard/mirror/mirror_record.h). */
    SYSTEM_MIRROR_RECORD = 14,
    /* The lock with which a key ends (src/shard/txn/attachment.h). Since feature level 6. */
    SYSTEM_ATTACHMENT = 15,
};
enum { SYSTEM_KEY_MAX = 256, SYSTEM_META_MAX = 32, SYSTEM_VALUE_MAX = 8 * 1024 };
/* Returns the position in the shard's iteration order of the system item (internal
 * record) with this key. `key` must not be empty. */
struct key_position system_item_position(struct bytes key);
/* Returns the position in the shard's iteration order at which the system items of this
 * kind begin. */
struct key_position system_kind_start(uint8_t kind);
/* Returns a walk over the system items of this kind, which never pauses. */
static inline struct key_walk system_kind_walk(uint8_t kind)
{
    return (struct key_walk){.at = system_kind_start(kind),
                             .end = system_kind_start((uint8_t)(kind + 1)),
                             .steps = WALK_UNLIMITED};
}
/* Returns the position in the shard's iteration order at which the deduplication records
 * (SYSTEM_PAXOS_DEDUP) of this hash slot begin. */
struct key_position system_paxos_dedup_start(uint32_t slot);

/* A collection is stored as a tree, and each node of that tree (a page) is a separate
 * stored item. Pages come after the user keys and the internal records (system items) in
 * the shard's iteration order. Key iteration and key counts exclude pages, and a flush
 * deletes them. The key of a page consists of the tree_id and the page number. */
enum { PAGE_KEY_BYTES = 8 + 4 + 8 };
/* Writes to `out` the key under which page `number` of collection `id` is stored. */
void page_key_encode(uint8_t out[PAGE_KEY_BYTES], struct tree_id id, uint64_t number);
enum { PAGE_NUMBER_BITS = 28 };
/* Returns whether `key` is the key of this page. */
bool page_key_matches(const uint8_t key[PAGE_KEY_BYTES], struct tree_id id, uint64_t number);
/* Returns the position in the shard's iteration order of the collection page with this
 * key. */
struct key_position page_position_of(struct bytes key);
/* Returns the position in the shard's iteration order of a collection's page `number`.
 * `first` is the position of the same collection's page 0. */
static inline uint64_t page_position_at(uint64_t first, uint64_t number)
{
    return first | (number & ((UINT64_C(1) << PAGE_NUMBER_BITS) - 1));
}
/* Returns whether the positions of two collection pages differ only in the page number. The pages
 * then belong to the same collection, except in a rare hash collision. */
static inline bool page_positions_share_tree(uint64_t a, uint64_t b)
{
    return a >> PAGE_NUMBER_BITS == b >> PAGE_NUMBER_BITS;
}

enum position_kind { POSITION_KEY = 0, POSITION_SYSTEM, POSITION_PAGE };
/* Returns whether a position in the shard's iteration order belongs to a user's key, a
 * system item or a collection page. */
static inline enum position_kind key_position_kind(struct key_position position)
{
    return (enum position_kind)(position.v >> KEY_POSITION_BITS);
}
/* Returns whether a position in the shard's iteration order belongs to a system item. */
static inline bool key_position_is_system(struct key_position position)
{
    return key_position_kind(position) == POSITION_SYSTEM;
}

enum { N_DATABASES = 16 }; /* Number of databases that SELECT can choose from. */

struct reply;
struct stream_id;
struct tree_search_cache;
struct command_call;

/* Maximum number of elements that one command in MODE multi may remove implicitly, as DEL
 * or LTRIM do, below feature level 4. Older servers apply all removals in one event loop
 * iteration. The text of ERROR_MANY_LARGE repeats this number. */
enum { MULTI_MASTER_REMOVED_MAX = 50000 };

/* The limits of one collection in MODE paxos, where a replica that has missed a write
 * receives the whole collection in one log entry. The size in bytes counts the name and
 * value of each element, and the key once per element. The text of ERROR_PAXOS_LARGE
 * repeats these numbers. */
enum { PAXOS_ELEMENTS_MAX = 10000, PAXOS_COLLECTION_BYTES_MAX = 8 << 20 };

struct json_value;

/* The additional view operations of a MODE multi shard (src/shard/multi/site.h). */
struct multi_master_view {
    /* Writes the reply to VGET: all concurrently written values (siblings) of the key,
     * and a context that identifies them in a later VSET or VDEL. `tree_key` is empty for a string,
     * and otherwise names a scalar in a JSON document. */
    void (*reply_siblings)(void *ctx, const struct command_call *call, struct bytes tree_key);
    /* Returns whether the effect `e` of a VSET or VDEL is valid and has anything to write. If the
     * result is false, the callback has already written the reply. */
    bool (*may_replace)(void *ctx, const struct effect *e, struct reply *reply);
    /* Writes this shard's part of the reply to the CONFLICTS command: the newest `count`
     * conflicts between concurrent writes that the shard has recorded. */
    void (*reply_conflicts)(void *ctx, uint64_t count, struct reply *reply);
    /* Called before each write command. Returns ERROR_NONE, or the reason for refusing
     * the command. */
    enum error_code (*admit_write)(void *ctx, const struct command_call *call);
    /* Chooses how the values that the current command writes are merged with concurrent
     * writes on other replicas. With MERGE_BITS, the command calls this function once for
     * each changed range of bits. For other rules, `bits` is NULL. */
    void (*set_merge_rule)(void *ctx, enum merge_rule rule, const struct bit_range *bits);
    /* Returns whether all servers can remove a whole collection with one effect
     * (crdt/bulk_write.h). MULTI_MASTER_REMOVED_MAX then does not apply. */
    bool (*has_bulk_writes)(void *ctx);
    /* Returns whether all servers support TTLs on hash fields in this mode. */
    bool (*has_field_ttls)(void *ctx);
    /* Emits an effect that changes nothing on this replica, and so causes no keyspace event. */
    void (*emit_without_event)(void *ctx, const struct effect *e);
    /* Returns whether all servers support streams in this mode. */
    bool (*has_streams)(void *ctx);
    /* Returns the writer (crdt/dot.h) under which this replica logs the current command. */
    uint64_t (*next_writer)(void *ctx);
    /* Raises *id to the ID of the last entry that XADD has logged for `key`. The stream that XADD
     * reads may lack the newest entries (shard/multi/site_append.c). */
    void (*raise_to_last_id)(void *ctx, struct bytes key, struct stream_id *id);
    /* Returns whether the keyspace has the option DOCUMENTS whole. */
    bool (*has_whole_documents)(void *ctx);
    /* Runs the merge script on the siblings of a whole document, and parses the result into `out`.
     * `text` holds the bytes. Returns false if commands must read the stored document instead. */
    bool (*merge_documents)(void *ctx, struct bytes key, struct buf *text, struct json_value *out);
};

struct view {
    void *ctx;
    const struct multi_master_view *multi_master; /* NULL unless the shard is in MODE multi. */
    /* Looks up a key and returns whether it is stored. Expired keys are found too. */
    bool (*find)(void *ctx, struct bytes key, struct item *out);
    /* Records an effect (a state change to be logged). Later reads through this struct
     * view see the change immediately. */
    void (*emit)(void *ctx, const struct effect *effect);
    /* Finds the next key of the walk. Returns false if the walk has ended or paused. */
    bool (*next_key)(void *ctx, struct key_walk *walk, struct bytes *key, struct item *out);
    /* Returns the number of keys, including expired keys that are still stored. */
    uint64_t (*count_keys)(void *ctx);
    /* Appends `len` bytes, starting at offset `from`, of a large value that the last
     * find() of this key did not load. */
    void (*read_value)(void *ctx, struct bytes key, uint64_t from, uint64_t len, struct buf *out);
    /* Returns node (page) `number` of the tree `id`, which stores a collection that
     * find() has returned. If `number` instead names a large element value that is stored
     * outside the tree (tree/tree.h), the bytes may be left unloaded; read_page() then
     * provides them. This callback is NULL if the shard does not support collections. */
    struct bytes (*get_page)(void *ctx, struct tree_id id, uint64_t number);
    /* Works like get_page(), for the tree of a long string that is stored in chunks. This is
     * a separate callback because get_page() is NULL until the server knows that all servers
     * support collections, and the server must be able to read such strings before
     * then. */
    struct bytes (*get_string_page)(void *ctx, struct tree_id id, uint64_t number);
    /* Appends to `out` the value of a collection element that was too large for get_page() to
     * load. */
    void (*read_page)(void *ctx, struct tree_id id, uint64_t number, struct buf *out);
    /* Optional callbacks that speed up searches in the trees of collections; both may be
     * NULL. search_cache() returns the cache of recent search positions that all trees share.
     * peek_page() returns a tree page only if the page is already in memory. See struct
     * tree_pages. */
    struct tree_search_cache *(*search_cache)(void *ctx);
    struct bytes (*peek_page)(void *ctx, struct tree_id id, uint64_t number);
    /* Returns a reference to a reference-counted buffer (block) for a large value that
     * find() did not load, so that a reply can use the value without a copy. The buffer
     * may be filled later, with the value as it is now. Returns NULL if the caller has to
     * use read_value() instead. Also returns NULL, and sets `*waits`, if the command must stop and
     * will be evaluated again. */
    struct block *(*share_value)(void *ctx, struct bytes key, const struct item *item, bool *waits);
    /* Returns the number of the shard's database. If this callback is NULL, the database
     * is 0. */
    uint8_t (*database)(void *ctx);
    /* Returns the name and mode of the shard's keyspace, for error texts. May be NULL. */
    struct error_keyspace (*keyspace)(void *ctx);
    /* Evaluates LOCK and FENCE. NULL if the shard does not support locks. */
    void (*lock)(void *ctx, const struct command_call *call);
    /* Evaluates the MIRROR commands. May be NULL. */
    void (*mirror)(void *ctx, const struct command_call *call);
    /* Called when a script or SORT accesses a key that is not among the request's
     * arguments. Returns ERROR_NONE, or the reason why the command must stop. */
    enum error_code (*check_undeclared_key)(void *ctx, struct bytes key, bool writes);
    /* Called when a command lacks memory. Also called, with `throttled` set, when a script is about
     * to add data. Returns true if the request will be undone and retried. May be NULL. */
    bool (*await_memory)(void *ctx, bool throttled);
    /* Called before a script lists the keys that match a glob pattern, or any keys if
     * `glob` is NULL. Returns ERROR_NONE, or the reason for refusing. Sets [*begin, *end)
     * to the range of the shard's iteration order that holds all matching keys. If this
     * callback is NULL, listing is always allowed. */
    enum error_code (*check_key_listing)(void *ctx, const struct bytes *glob,
                                         struct key_position *begin, struct key_position *end);
    /* Returns whether a resharding is moving the two keys to different shards. RENAME must
     * then copy a collection's elements. May be NULL. */
    bool (*reshard_separates)(void *ctx, struct bytes a, struct bytes b);
    /* Returns whether a stored key has moved to another keyspace and awaits its deletion.
     * Scans skip such a key. May be NULL. */
    bool (*is_moved_out)(void *ctx, struct bytes key);
    /* Returns the size in bytes of the effects emitted so far for the log entry that is
     * being built. May be NULL. */
    uint64_t (*entry_bytes)(void *ctx);
    /* Calls run(arg). Returns false if the call was cut short because it needed a corrupt
     * page or large value (base/unwind.h). NULL if the view has no stored data. */
    bool (*run_guarded)(void *ctx, void (*run)(const void *arg), const void *arg);
    /* Records an access to a key, for eviction. This callback and access_stats() are NULL unless
     * the keyspace has an lru or lfu policy. */
    void (*record_access)(void *ctx, struct bytes key, bool despite_no_touch);
    /* Reads a key's access frequency (if `frequency` is set) or its idle time in seconds. If `sets`
     * is true, overwrites that value instead. Returns false if the keyspace's eviction policy does
     * not record the value. */
    bool (*access_stats)(void *ctx, struct bytes key, bool frequency, bool sets, uint64_t *value);
    /* The shard is in MODE paxos, which limits the size of collections, and has no
     * streams. */
    bool in_paxos;
    bool is_in_steps;    /* The command runs in a coroutine (shard/steps.h). */
    bool orders_hashes;  /* New hashes store the order of their fields (hash_order.h). */
    bool allows_batches; /* Commands may emit batch effects (collection/batch.h). */
    bool limits_names;   /* Field names and members may have at most SHORT_NAME_MAX bytes. */
    /* The cluster's feature level if that is below this version's highest, otherwise 0. */
    uint32_t old_feature_level;
    uint64_t string_bytes_max; /* The setting proto-max-bulk-len. 0 stands for VALUE_MAX. */
    struct mem *scratch;       /* A temporary allocator. Required if `allows_batches` is set. */
    const char *mutant;        /* See base/mutation.h. */
};
