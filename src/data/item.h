/* SPDX-License-Identifier: Apache-2.0 */
/* item - the state of a shard as a command sees it: the newest there is, what is not yet
 * committed included.
 *
 * A view is filled by whoever holds the state (src/shard over src/store; a plain map in
 * tests).  Commands read through it and emit effects into it; an emitted effect is visible
 * to the next find at once.
 *
 *     if (view->find(view->ctx, key, &item)) ...
 *     view->emit(view->ctx, &(struct effect){.kind = EFFECT_CLEAR, .key = key});
 *
 * Owner    what find and walk give is borrowed until the next call on the view; of a collection and its pages
 *          until the next effect on it
 */
#pragma once

#include "base/ids.h"
#include "crdt/rule.h"
#include "data/effect.h"
#include "data/error_code.h"

struct item {
    enum item_type type;
    int64_t deadline_ms;     /* 0: none */
    struct log_index change; /* of the entry that changed it last; WATCH compares it */
    struct bytes meta;       /* effect.h */
    struct bytes value;  /* of a string; a large one may be left out: `at` is NULL then,
                          * and the view reads it */
    struct block *block; /* that a large value lies in, and may be kept by; or NULL */
};

/* A place in the order of a shard's keys: slot (14 bits), then 48 bits of the key's hash.
 * 62 bits in all; scans, snapshots and SCAN cursors walk in it. */
struct key_place {
    uint64_t v;
};
struct key_place key_place_of(struct bytes key);

/* A collection (collection.h), in its shard for ever: by the index of the entry that began it, and which of that
 * entry's it is. */
struct tree_id {
    uint64_t entry;
    uint32_t nth;
};

/* Low bits of a place that a client's SCAN cursor leaves out.  With 12 bits for the keyspace
 * it has 53: more a client can't hold whose numbers are doubles, as JavaScript's are. */
enum { KEY_PLACE_BITS = 62, KEY_PLACE_CURSOR_CUT = 21 };

/* System items: what a shard must know of itself, logged, replicated, checkpointed and hashed
 * as keys are, but no user's.  They lie behind all keys, in places of their own, so that no
 * command sees or counts them and a wipe leaves them; they have no deadline.  The first byte
 * of an item's key is its kind; a walk over one kind goes from its first place to the next
 * kind's. */
enum system_kind {
    SYSTEM_NONE = 0,
    SYSTEM_REQUEST = 1, /* a request that was carried out (src/shard/txn/dedup.c) */
    SYSTEM_CLOSED = 2,  /* a name that the shard is closed to (src/shard/close.c) */
    SYSTEM_TXN =
        3, /* its part in a transaction over several shards (src/shard/txn/txn.h) */
    SYSTEM_LOCK = 4,  /* a lock that is held (src/shard/txn/lock.c) */
    SYSTEM_TOKEN = 5, /* the last token that the shard gave */
    SYSTEM_BUCKET =
        6, /* what an acceptor knows of a bucket (src/shard/paxos/acceptor.h) */
    SYSTEM_AGREED = 7, /* as REQUEST, of a bucket, whose number follows; with meta */
    SYSTEM_DEAD = 8,   /* a collection that is gone, but not all its pages */
    SYSTEM_KIND_END,
};
enum { SYSTEM_KEY_MAX = 256, SYSTEM_META_MAX = 32, SYSTEM_VALUE_MAX = 8 * 1024 };
struct key_place system_place_of(struct bytes key);    /* key.len > 0 */
struct key_place system_kind_place(uint8_t kind);      /* the first of that kind, */
struct key_place system_agreed_place(uint32_t bucket); /* and of AGREED in a bucket */

/* Behind these lie the pages of collections.  No walk and no count shows them, and a wipe takes them along. */
enum { PAGE_KEY_BYTES = 8 + 4 + 8 };
void page_key(uint8_t out[PAGE_KEY_BYTES], struct tree_id id, uint64_t number);
enum { PAGE_NUMBER_BITS = 28 };
bool page_key_is(const uint8_t key[PAGE_KEY_BYTES], struct tree_id id, uint64_t number);
struct key_place page_place_of(struct bytes key);
static inline uint64_t page_place_at(uint64_t first,
                                     uint64_t number) /* by that of number 0 */
{
    return first | (number & ((UINT64_C(1) << PAGE_NUMBER_BITS) - 1));
}
/* Two places that differ in the number alone are of one collection, or hardly ever of two. */
static inline bool page_place_is_same(uint64_t a, uint64_t b)
{
    return a >> PAGE_NUMBER_BITS == b >> PAGE_NUMBER_BITS;
}

enum place_kind { PLACE_KEY = 0, PLACE_SYSTEM, PLACE_PAGE };
static inline enum place_kind key_place_kind(struct key_place place)
{
    return (enum place_kind)(place.v >> KEY_PLACE_BITS);
}
static inline bool key_place_is_system(struct key_place place)
{
    return key_place_kind(place) == PLACE_SYSTEM;
}

enum { DATABASES = 16 }; /* that SELECT chooses from */

struct reply;
struct tree_finger;
struct command_call;

/* Elements that a command removes where many write, without naming or counting them: each is a write of its own,
 * and all are one entry.  ERROR_MANY_LARGE names the number. */
enum { MANY_REMOVED_MAX = 50000 };

/* Of a shard that many write to (src/shard/multi/site.h). */
struct view_many {
    /* The answer to VGET: a context, and all values that were written side by side. */
    void (*versions)(void *ctx, struct bytes key, struct reply *reply);
    /* Whether there is something to write in place of what this context names; else it is
     * answered. */
    bool (*may_replace)(void *ctx, struct bytes key, struct bytes context, bool adds,
                        struct reply *reply);
    /* The newest conflicts, as the part of CONFLICTS that one shard answers. */
    void (*conflicts)(void *ctx, uint64_t count, struct reply *reply);
    /* Before a command that writes: NONE, or why it is refused. */
    enum error_code (*admit)(void *ctx, const struct command_call *call);
    /* Sets the merge rule for the values that the current command writes.  With MERGE_BITS
     * the command calls it once for each range that it changes; otherwise `bits` is NULL. */
    void (*merge_by)(void *ctx, enum merge_rule rule, const struct bit_range *bits);
};

/* Mutants of the simulator (context/mutant.def); false in the product. */
struct data_bugs {
    bool stream_revives, stream_sleeps, chunks_half_cut, copy_unordered;
    bool script_stays, script_undone, script_halves;
};

struct view {
    void *ctx;
    const struct view_many *many; /* NULL: there is one writer */
    /* False: there is no such key.  A key past its deadline is still found here. */
    bool (*find)(void *ctx, struct bytes key, struct item *out);
    void (*emit)(void *ctx, const struct effect *effect);
    /* The keys in order of place: of those with place >= from, the one that comes after
     * `skip` others that share the first one's place.  So a walk calls with skip counted up
     * until *place changes, then goes on from there.  False at the end. */
    bool (*walk)(void *ctx, struct key_place from, uint32_t skip, struct key_place *place,
                 struct bytes *key, struct item *out);
    uint64_t (*count)(void *ctx); /* keys, those past their deadline included */
    /* Appends `len` bytes from `from` on of a value that the last find of this key left
     * out. */
    void (*read)(void *ctx, struct bytes key, uint64_t from, uint64_t len,
                 struct buf *out);
    /* A page of a collection that the last find showed; a large value that lies apart (tree/tree.h) may be left
     * out, as in find. */
    struct bytes (*page)(void *ctx, struct tree_id id, uint64_t number);
    /* The same of a string in chunks, which a server reads also before it has heard of the feature level. */
    struct bytes (*chunk)(void *ctx, struct tree_id id, uint64_t number);
    void (*read_page)(void *ctx, struct tree_id id, uint64_t number, struct buf *out);
    /* Of struct tree_pages, for all trees; both may be NULL. */
    struct tree_finger *(*finger)(void *ctx);
    struct bytes (*peek_page)(void *ctx, struct tree_id id, uint64_t number);
    /* A reference to a block that will hold all of such a value, as it is now; NULL: it has
     * to be read. */
    struct block *(*share)(void *ctx, struct bytes key, const struct item *item);
    uint8_t (*database)(void *ctx); /* that its keys are of.  NULL: 0 */
    /* LOCK and FENCE.  NULL: there are no locks. */
    void (*lock)(void *ctx, const struct command_call *call);
    /* A script or SORT comes upon a key that its request does not name.  NONE, or why it is to be stopped. */
    enum error_code (*touch)(void *ctx, struct bytes key, bool writes);
    /* A script wants to list the keys that match a glob pattern; with NULL, any keys of this shard.
     * Returns NONE, or why it may not.  All matches are in [*begin, *end).  NULL: it always may. */
    enum error_code (*may_list)(void *ctx, const struct bytes *glob,
                                struct key_place *begin, struct key_place *end);
    uint64_t (*entry_bytes)(void *ctx); /* of the effects emitted so far; may be NULL */
    bool orders_hashes; /* New hashes store the order of their fields (hash_order.h). */
    struct data_bugs bugs;
};
