/* SPDX-License-Identifier: Apache-2.0 */
/* The state of a store, and what is always true of it between calls.
 *
 * S1  a node is in the queue from its staging until its commit or drop; the overlay holds
 *     of each key the node that was staged last, none of a user's key that was staged
 *     before a staged wipe (`wipes` counts those), and nothing when the queue is empty
 * S2  committed <= staged; pieces of `staging` are numbered by `staged`, and dead once they are
 *     committed
 * S3  one job at a time: job.kind is not 0 while one is out, and then nothing of `job`,
 *     `taken`, or the frozen table's nodes and their order changes
 * S4  `reader` shows the engine at root or at a later commit that changed nothing of this
 *     shard but keys that the frozen table has; root.gen 0: nothing of this shard is in the engine
 * S5  count is of what is committed, count_newest of what find and walk show; of keys and
 *     of system items each
 * S7  `index` shows of each key the newest committed node, if there is one in memory, and no other; all others in
 *     `nodes` are dead
 * S6  every committed record with a deadline has a hint in its table or, when it is in
 *     the engine, a T entry at or after due_at; or it has been passed because something
 *     staged hides it
 * S8  while draft.whole it tells what the newest staged index changed: the queue and the counts
 *     before it, and the nodes that its own have hidden.  Their `next` is free then, so the list
 *     of them takes no room
 * S9  a committed node's change tells where it is: in the table if it is later than the base that was frozen
 *     last, else in the frozen one if it is later than the root, else in the engine alone
 * S10 while kept.whole each key that the engine has and a find may show has a node in `index`; pages of
 *     collections need not
 * S11 kept.spares are dead, and those that can be taken no table refers to
 */
#pragma once

#include "base/buf.h"
#include "store/disk/record.h"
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
};

/* A job may touch this, the frozen table, taken bytes and the engine. */
struct job {
    struct kv_job kv; /* first: what run() is given */
    enum job_kind kind;
    struct group_id group;
    uint32_t gen;        /* the shard's when the job was made */
    uint32_t gen_spared; /* INSTALL: goes there, or 0; SWEEP: one is arriving there */
    uint32_t gen_new;    /* CHECKPOINT, INSTALL: where the data lie when it is done */
    const struct memtable *frozen;
    uint64_t from, next; /* CHECKPOINT: places in it; next 0: the end was reached */
    uint32_t keys_max;   /* CHECKPOINT: 0: all */
    struct root before;  /* CHECKPOINT: while there is more to come */
    bool bug_part_is_whole;
    struct bytes taken;       /* INSTALL: records, checked already */
    bool last;                /* INSTALL: the switch too */
    struct kv_reader *reader; /* DIGEST */
    struct cells *cells;      /* likewise; NULL: the shard has one writer */
    uint64_t digest;
    bool timed;                   /* a part of it will be over */
    bool agreed;                  /* the shard is an acceptor's, ... */
    uint64_t ballots;             /* ... and has these */
    struct store_config place_of; /* TAKE_PLACE: and gen_old is its generation */
    uint32_t gen_old;
    struct root root; /* to be written; DIGEST: what it is of */
};

/* A snapshot that arrives.  `taken` is apart from `in`, so that an install can be given
 * up, and the next begun, while a job still writes what the first one took. */
struct install {
    bool active, headed, ended, broken;
    uint64_t number; /* of this install, from 1 */
    uint64_t offset; /* bytes taken */
    struct buf in;
    size_t checked; /* of `in`: whole records, checked */
    uint64_t chain; /* each record's checksum is seeded by the one before */
    struct counts counts;
    bool any;       /* a record has been taken */
    uint32_t gen;   /* 0: no batch was written yet */
    uint64_t place; /* of the last record ... */
    struct buf last;
    uint64_t length; /* ... and of its value, if that is in pieces, */
    uint32_t pieces, pieces_seen;
    struct root root; /* what the shard will be */
};

struct taken {
    struct buf records;
    uint64_t number; /* of the install that took them */
    bool last;
};

/* All that is needed to take back the newest staged index. */
struct draft {
    struct node *before; /* staged last before it, or NULL */
    struct node *hidden; /* by `next`, the latest first */
    struct counts count_newest;
    uint64_t staged;
    bool whole; /* false: it wiped, or something was committed since */
    bool aside; /* deadlines were set aside since */
};

/* The newest versions of some collections and pages that were found or staged lately, by their places: a command
 * looks for the same few again and again.  Forgotten whenever a node moves or goes. */
enum { AT_HAND_BITS = 8 };
struct hand {
    struct node *node[1 << AT_HAND_BITS];
    bool staged[1 << AT_HAND_BITS];
    struct tree_finger finger;
};
struct at_hand {
    struct hand *hand; /* NULL: no collection was used since the shard last rested */
    uint64_t known[(1 << AT_HAND_BITS) / 64]; /* a bit for each */
    struct tree_id id;                        /* of the last page that was named, ... */
    uint64_t first;  /* ... and the place of its number 0; 0: none was */
    uint64_t record; /* place of the last collection */
};

struct store {
    struct store_config config;
    struct kv_reader *reader;
    struct root root;

    struct overlay overlay;
    struct node *first_staged, *last_staged;
    uint32_t wipes;
    uint64_t staged, committed;
    struct counts count, count_newest;
    struct draft draft;
    struct tree_id born;      /* the next collection of the newest entry that began one */
    bool may_be_dead;         /* false: no collection that is gone has pages */
    struct key_place dead_at; /* of the last such one that was found; 0: none */
    enum { PAGES_UNKNOWN = 0, PAGES_NONE, PAGES_SOME } pages; /* of bundles */

    struct memtable *memtable;
    struct memtable *frozen;  /* NULL: none */
    struct runs_walk near[2]; /* where the last walk over each of them began */
    struct root frozen_root;
    uint64_t frozen_next; /* keys in places before this one are written; 0: none */
    struct arena staging;
    struct grave grave; /* of committed nodes: large chunks, which small ones must not
                               * replace */
    struct grave grave_small; /* of all else */
    uint64_t unused; /* bytes of it that nothing to come needs; counted in config.kept */

    struct index index;
    struct at_hand at_hand;
    struct last_found { /* as they were: they may be gone */
        uint64_t place;
        const void *entry, *node;
    } last_found;
    uint64_t expected[STORE_EXPECTED]; /* places of keys */
    uint32_t n_expected;
    struct kept {
        struct arena nodes;   /* committed */
        struct arena limbo;   /* was in `nodes`; the frozen table may refer to it */
        struct spares spares; /* in `nodes`, behind what was passed */
        uint64_t used;        /* bytes of the nodes in it, with their large values; */
        uint64_t dead;        /* of those that were replaced */
        uint64_t evict_first; /* of such nodes, ... */
        uint64_t gone;        /* ... and of the marks among them */
        uint64_t displaced,
            displaced_last; /* of dead ones: while the frozen table had them; the one before */
        bool resting;       /* nothing was written since store_rest() */
        size_t passed;    /* of the oldest chunk: bytes whose nodes have moved or gone */
        uint64_t bytes;   /* of what the engine has, too; counted in config.kept */
        uint64_t changed; /* the rest of `used`; likewise */
        bool whole;       /* nothing is in the engine alone but what is fleeting */
    } kept;

    struct buf long_key;
    struct fill *fills; /* large values that are being read: fill.c */

    enum due_state { DUE_UNREAD = 0, DUE_FOUND, DUE_NONE } due_state;
    struct buf due_at;  /* UNREAD: look from here; FOUND: this entry */
    struct buf due_key; /* what store_due() gave */
    bool next_known, next_any;
    int64_t next_ms;

    struct job job;
    struct install install;
    struct taken taken;
    bool installed;
    struct digest digest;
};

/* ---- between the files of this folder ---- */

static inline uint32_t hand_of(uint64_t place)
{
    return (uint32_t)(place * UINT64_C(0x9E3779B97F4A7C15) >> (64 - AT_HAND_BITS));
}

/* Perhaps of another key with this place. */
static inline struct node *hand_at(const struct at_hand *h, uint64_t place)
{
    const uint32_t at = hand_of(place);

    return (h->known[at / 64] >> at % 64 & 1) != 0 && h->hand->node[at]->place == place
               ? h->hand->node[at]
               : NULL;
}

static inline bool hand_is_staged(const struct at_hand *h, uint64_t place)
{
    return h->hand->staged[hand_of(place)];
}

static inline void hand_forget(struct at_hand *h)
{
    memset(h->known, 0, sizeof h->known);
}

struct hand *hand_open(struct store *s);
void hand_close(struct store *s);

static inline struct node *hand_find(const struct at_hand *h, uint64_t place,
                                     struct bytes key)
{
    struct node *n = hand_at(h, place);

    return n != NULL && bytes_equal(node_key(n), key) ? n : NULL;
}

/* The collection that was found last, if it is this one: then the key need not be hashed. */
static inline struct node *hand_record(const struct at_hand *h, struct bytes key)
{
    return hand_find(h, h->record, key);
}

/* The newest version in memory, or NULL; *hidden: the engine need not be asked. */
struct node *newest_find(struct store *s, uint64_t place, struct bytes key, bool *hidden);
bool find_at(struct store *s, uint64_t place, struct bytes key, struct item *out);
bool engine_find_item(struct store *s, uint64_t place, struct bytes key,
                      struct item *out);
void read_at(struct store *s, uint64_t place, struct bytes key, uint64_t from,
             uint64_t len, struct buf *out); /* as store_read() */
struct node *stage_node(struct store *s, const struct node_content *of);

/* ---- collections: pages.c ---- */
uint64_t place_of_page(struct store *s, struct tree_id id, uint64_t number);
struct tree_id elements_new_id(struct store *s, struct log_index index);
void elements_stage(struct store *s, struct log_index index, const struct effect *e,
                    bool is_final);
void elements_bury(struct store *s, struct log_index index, struct bytes key);
void elements_rename(struct store *s, struct log_index index, struct bytes from,
                     struct bytes to);
void elements_sweep(struct store *s, struct log_index index, struct bytes dead);

/* The record of a key in the engine as of the reader. */
bool engine_find(struct store *s, uint64_t place, struct bytes key, struct record *out);
/* The same key's version in the table or the frozen table; *hidden: there is none
 * below. */
struct node *committed_find(struct store *s, uint64_t place, struct bytes key,
                            bool *hidden);
struct node *staged_find(const struct store *s, uint64_t place, struct bytes key,
                         bool *hidden);

void grave_on_iteration(struct store *s); /* gives back a little of what is not used */

/* ---- the memory of committed nodes: read_cache.c ---- */
struct node *read_cache_put(struct store *s,
                            const struct node *n); /* a copy that stays */
/* The engine's record of a key that was looked for, if there is room. */
void read_cache_remember(struct store *s, uint64_t place, struct bytes key,
                         const struct record *r);
void read_cache_die(struct store *s, struct node *n); /* another has taken its place */
void read_cache_on_iteration(
    struct store *s, uint32_t nodes);     /* so many have come: some others are tidied */
void read_cache_written(struct store *s); /* the frozen table is gone */
/* All of it, with the index.  The nodes are there until read_cache_release(). */
void read_cache_forget(struct store *s);
void read_cache_release(struct store *s);
/* By what S9 says. */
bool read_cache_is_changed(const struct store *s,
                           const struct node *n); /* it is in the table */
bool read_cache_is_being_written(const struct store *s,
                                 const struct node *n); /* in the frozen one */

void fills_free(struct store *s);    /* those that somebody waits for are filled */
void due_reset(struct store *s);     /* begins anew: what is staged or all has changed */
void due_renew(struct store *s);     /* the reader shows another state of the engine */
void due_take_over(struct store *s); /* ... which has what the frozen table has */
void due_unpark(struct store *s);
void due_add(struct store *s, int64_t deadline_ms); /* a hint was added */

struct kv_job *job_begin(struct store *s, enum job_kind kind,
                         int (*run)(struct kv_job *job, struct kv_txn *txn));
void frozen_drop(struct store *s);
/* From here on the store is what the engine holds, and nothing above it. */
void state_replace(struct store *s, const struct root *root);

void install_done(struct store *s, int error);
void install_free(struct store *s);
void digest_done(struct store *s, int error);

/* ---- the stream of a snapshot ----
 *
 *   record  u32 length of the body, body, u64 checksum: of the body, seeded by the
 *           checksum before it (0 at first), so that the last one stands for the whole
 *   body    u8 kind, then by kind:
 *     HEAD    u8 format 1, u64 index, u64 term
 *     ITEM    u64 place, u16 length, suffix, the engine's record
 *     PIECE   u64 place, u16 length, suffix, u32 n, bytes: of the item before it
 *     END     u64 keys, u64 system items
 *   Items in the order of (place, suffix), pieces in their order.  Integers
 *   little-endian. */
enum stream_kind { STREAM_HEAD = 1, STREAM_ITEM, STREAM_PIECE, STREAM_END };
enum {
    STREAM_FORMAT = 1,
    STREAM_FRAME = 4 + 8,
    STREAM_BODY_MAX = 512 + RECORD_HEAD + 16 + KEY_MAX + ITEM_META_MAX +
                      STORE_PIECE_BYTES,
};

struct stream_spot {
    uint64_t place;
    struct bytes suffix;
    struct bytes rest; /* an item's record, or a piece's number and bytes */
};
MUST_USE bool stream_spot_decode(struct bytes body, struct stream_spot *out);

/* ---- inside jobs (batch.c) ---- */
struct batch {
    struct kv_txn *txn;
    const struct kv_ops *ops;
    uint32_t gen;
    bool fresh; /* nothing can be there yet */
};
int batch_gen_new(const struct batch *b, uint32_t *gen);
int batch_gen_mark(const struct batch *b, uint32_t gen, enum gen_state state,
                   struct group_id group);
int batch_put_root(const struct batch *b, struct group_id group, const struct root *root);
int batch_write_node(const struct batch *b, const struct node *n);
int batch_put_item(const struct batch *b, const struct stream_spot *item);
int batch_put_piece(const struct batch *b, const struct stream_spot *piece);
int batch_copy_system(const struct batch *b, uint32_t gen_from);
