/* SPDX-License-Identifier: Apache-2.0 */
/* site - a replica of a multi-master shard, which takes writes alone and tells the others.
 *
 * It is the only voter of a group of its own, so log, store and answers are those of every shard.  Its
 * log has its own writes, and the others' in the order in which they came.  Such an entry begins
 * with a stamp (replication/multi/causal.h), and its effects say what their writer saw (crdt/cell.h): each
 * site joins them with what it has.  So the log is what travels, and a start joins again:
 *
 *     client ──► site_emit() ──► entry ──┬──► log ──► causal ──► other sites
 *                                        ▼
 *     other sites ──► site_take() ──► cells ──► store
 *
 * What has no stamp stays here: marks that are forgotten, and what a shard knows of itself.
 *
 * W1  an effect in the log says by its flags how many keys there were more by it here: a start counts by
 *     that, for it may join with what is newer already (a checkpoint in parts)
 * W2  the writer of each entry has its place in the table of writers before anything of it is stored
 * W3  an entry of another site is applied whole or not at all
 */
#pragma once

#include "base/minute.h"
#include "crdt/cell.h"
#include "replication/multi/causal.h"
#include "script/merge.h"
#include "shard/shard_internal.h"
#include "store/multi/cells.h"
#include "store/multi/crdt_collections.h"

/* Entries of the log that are not in memory any more, read back for a site that lacks them. */
struct site_back {
    struct log_index from;
    struct raft_entry *entries;
    uint32_t n, cap;
    struct buf bytes;
};

/* The last conflicts that this site has seen. */
enum { SITE_CONFLICTS = 128 };
struct site_conflict {
    struct wall when;
    /* u8 policy, blob key, then the value that is kept and each that is not: u32 server, u8 (1: a
     * delete), blob value, which may be cut. */
    struct buf told;
    struct buf error; /* of CONFLICT merge */
};
struct site_conflicts {
    struct site_conflict *at; /* a ring of SITE_CONFLICTS; NULL: none yet */
    uint64_t n;
    struct minute lately;
};

/* Properties of the running command that its effects do not show. */
struct site_intent {
    enum merge_rule rule;
    bool overwrites; /* it replaces a whole key */
    bool pops;       /* its client receives the elements that it removes */
    bool pushes_left;
    struct buf ranges;  /* MERGE_BITS: of struct bit_range */
    struct buf encoded; /* the rule or exact result of the current write */
};

struct site {
    bool lww; /* for ever: the others keep other versions */
    enum policy_conflict conflict;
    bool strict;
    struct buf script;   /* CONFLICT merge: the text, else nothing */
    struct merge *merge; /* NULL until it is needed */
    struct causal *causal;
    uint64_t list; /* of sites: its version */
    struct server_id ids[CAUSAL_SITES_MAX];
    uint32_t n_ids;
    struct site_back back;
    bool loading, causal_loads; /* something of the log; and the core waits for some */
    struct site_sender *sender; /* of a state to another site */
    struct site_receiver *receiver; /* of one that this site lacks */
    bool switches;                  /* to that: nothing is written for a moment */
    /* Of this turn.  Those beside the core's lie in `said`, and are offsets into it until it ends. */
    struct causal_msg *letters;
    struct buf said;
    uint32_t n_letters, letters_cap;
    struct site_conflicts conflicts;
    struct site_delete *deletes; /* recent ones (site_losses.c); NULL: none yet */
    /* Keys that may have elements to restore (site_expiry.c); the second, once a state that is
     * being joined has replaced the store. */
    struct buf to_restore, to_restore_joined;
    struct buf extensions;      /* of TTLs, still to be applied (site_extend.c) */
    struct cells *digested;     /* a job reads by these */
    bool joined;                /* it has, and a checkpoint is to say so */
    bool ready;                 /* it has what the others had when it joined them */
    bool begun;                 /* the log was joined again, and others are heard */
    struct server_id malformed; /* see shard_out */
    bool has_room; /* for others' entries, by the last that the server said */
    /* Nobody can take back what a log of one voter has, so the store has it before it is durable: up to
     * here.  A checkpoint can't, so that one waits until the rest is, and the store with it. */
    struct log_index stored;
    bool store_waits;
    /* The key that was found last, until a write: it is to be written most likely. */
    struct buf found_key;
    struct item found;
    bool has_found, has_cell; /* and `cell` is of it */

    /* The search for elements that a DEL has left behind: site_tombstones.c. */
    struct site_search {
        struct dot of; /* that DEL */
        struct buf key;
        enum item_type type; /* of the cell at which it goes on, ... */
        struct buf field;    /* ... and its name */
    } search;

    /* The entry that is being made. */
    struct wall now;
    struct stamp stamp;
    bool stamped, stays_here;
    bool stands;      /* what the request at hand does is never taken back */
    uint32_t changes; /* own ones, so far */
    struct site_intent intent;

    /* Room that is used again. */
    struct cell cell;        /* of the key at hand */
    struct cell element;     /* of an element or head; never `lww` */
    struct vector grew;      /* of the entry at hand */
    struct buf whole;        /* a value that lay in pieces */
    struct buf meta, packed; /* the cell as an item */
    struct buf seen;         /* what a write saw */
    struct buf shown;        /* a value that find made */
};

/* ---- site_cell.c: what a write makes of a key ---- */

/* Into site->cell; of a bundle, its string.  True: it is a key, though perhaps past its deadline. */
bool site_load(struct shard *s, struct bytes key, struct item *item);
/* A value that was left out. */
void site_read(struct shard *s, struct bytes key, struct bytes *value);
struct site_write {
    struct write write;
    struct bytes key;
    struct block *block; /* that the value lies in, or NULL */
    const int8_t *more;  /* W1, at a start; NULL: to be told */
};
/* Behind site_load(): what the store is to be told.  False: malformed.  *more: keys that there are by
 * it.  out->kind 0: nothing changes. */
MUST_USE bool site_join(struct shard *s, const struct site_write *w, bool was_key,
                        struct effect *out, int8_t *more);
/* site->cell as an item. */
void site_store(struct shard *s, struct bytes key, bool was_key, struct effect *out);

int64_t site_due_ms(const struct site *site, bool alone); /* of that item */

/* ---- site_collection.c: the same for keys with elements ---- */

bool site_is_collection_key(const struct effect *e); /* whatever its key has */
/* Of the collection that clients see of a stored item; else ITEM_STRING. */
enum item_type site_shown_type(const struct shard *s, struct item item);
/* An effect of a command, on the key whose stored item this is.  False: it is of the string, and the key is no bundle
 * any more: the effect is still to be carried out. */
MUST_USE bool site_collection_emit(struct shard *s, const struct effect *e,
                                   const struct item *item);
/* Beside the type in the meta of such an effect: struct write's `only_seen`. */
enum { SITE_ONLY_SEEN = 0x80 };
/* Likewise, from level 4: this REMOVE stands for a DEADLINE of the element, since that effect has
 * no field.  The expiry time follows the type as i64. */
enum { SITE_EXPIRY = 0x40 };
/* Returns the cell that an effect writes, and completes `w` from the effect's meta. */
struct cell_name site_cell_name(const struct effect *e, struct write *w);
/* An effect of an entry with a stamp, and its write.  The outcome is staged.  With `records`,
 * conflicts are recorded. */
MUST_USE bool site_collection_takes(const struct effect *e, struct write w, bool lww);
void site_collection_join(struct shard *s, struct log_index index, const struct effect *e,
                          struct write w, bool records);
/* Records a conflict if the key has several types. */
void site_check_types(struct shard *s, struct store_crdt_collection *sb);
/* Into site->cell or site->element. */
struct cell *site_collection_load(struct site *site, struct crdt_collection *b,
                                  struct cell_name name);
/* Removals that no client has asked for: of an element, and of so many of a collection that is over. */
void site_collection_sweep(struct shard *s, struct store_crdt_collection *sb,
                           struct cell_name name);
void site_collection_sweep_type(struct shard *s, struct store_crdt_collection *sb,
                                enum item_type type, uint64_t most);

/* Restores (EFFECT_DEADLINE) or removes (EFFECT_REMOVE) the hidden parts of an element. */
void site_collection_write_hidden(struct shard *s, struct store_crdt_collection *sb,
                                  const struct crdt_collection_hidden *x,
                                  enum effect_kind kind);

/* ---- site_expiry.c: elements that are hidden because their collection expired ---- */

/* Restores at most `most` elements that a concurrent TTL covers, and returns their number. */
uint32_t site_restore(struct shard *s, struct store_crdt_collection *sb, uint32_t most);
/* Queues the key for site_restore_queued() if it has hidden elements of this type. */
void site_restore_later(struct shard *s, struct store_crdt_collection *sb,
                        enum item_type type);
/* Restores the elements of some queued keys, in entries of their own.  Returns true if more are
 * queued. */
bool site_restore_queued(struct shard *s);
/* Removes the hidden elements of a key that a client deletes or overwrites. */
void site_discard_hidden(struct shard *s, struct store_crdt_collection *sb);
/* Restores or removes hidden parts of a settled cell.  Returns false if the cell has none. */
bool site_resolve_hidden(struct shard *s, struct store_crdt_collection *sb,
                         struct cell_name name);

/* ---- site_intent.c: the options of writes at feature level 4 ---- */

bool site_may_merge(const struct shard *s);
void site_merge_by(void *ctx, enum merge_rule rule, const struct bit_range *bits);
/* Sets the options that cell_see() uses for a write of this type. */
void site_choose_options(struct shard *s, const struct cell *c, enum item_type type,
                         struct write *w);
/* Returns the value of an ADD: the result in `e`, or nothing if a sum of integers is exact. */
struct bytes site_exact_result(struct shard *s, const struct cell *c,
                               const struct write *w, const struct effect *e,
                               int64_t now_ms);

/* ---- site_losses.c: which concurrent writes are recorded for CONFLICTS ---- */

struct site_cell {
    struct bytes key;
    struct cell_name name;
    const struct cell *cell; /* after the write or the join */
};
struct site_side {
    const struct cell *cell;
    const struct vector *seen;
};
/* Records what was lost when the write was applied to the cell. */
void site_check_write(struct shard *s, const struct site_cell *at, const struct write *w,
                      const struct clash *clash);
/* Remembers the write if it is a delete.  `popped`: a client here receives the element. */
void site_note_delete(struct shard *s, const struct site_cell *at, const struct write *w,
                      bool popped);
/* Records what was lost in a join.  Returns whether either side had a write that the other lacked. */
bool site_check_join(struct shard *s, const struct site_cell *joined,
                     const struct site_side *ours, const struct site_side *theirs);
/* Notes which recent deletes some site still lacks.  Called when a state transfer begins. */
void site_note_lacked_deletes(struct shard *s);
void site_losses_free(struct shard *s);

/* ---- site_extend.c: TTL extensions that have missed a sketch or bitmap ---- */

/* Queues a received DEADLINE if it has missed a version of this site, and returns whether it did. */
bool site_extend_later(struct shard *s, const struct site_cell *at,
                       const struct write *w);
/* Applies some of the queued extensions, in entries of their own. */
void site_extend_queued(struct shard *s);
void site_extensions_free(struct shard *s);

/* ---- site_tombstones.c: what is due in such keys ---- */

/* Some of what is due in a bundle, into an entry that has nothing else.  False: nothing is. */
bool site_collection_forget(struct shard *s, struct bytes key, struct settled settled);
void site_collection_forget_again(struct shard *s, struct log_index index,
                                  const struct effect *e); /* at a start */

/* ---- site_admit.c: of struct view_many ---- */
enum error_code site_admit(void *ctx, const struct command_call *call);

/* ---- site_write.c ---- */
/* Returns the write that an effect stands for.  In a bundle, site_cell_name() completes it. */
struct write site_write_of(const struct effect *e, const struct stamp *stamp);
/* Makes an own effect one that travels, and returns its write.  The cell as it sees it is appended to
 * site->seen, which becomes its meta.  `only_ms` is that of struct write. */
struct write site_see(struct shard *s, const struct cell *c, struct effect *e,
                      int64_t only_ms);
bool site_may_log(const struct shard *s);
/* For the entry that is being made, if it has none yet. */
void site_put_stamp(struct shard *s);
/* An effect of the entry that is being made goes to the table at once.  False: it is to be staged. */
bool site_applies(struct shard *s, const struct effect *e);
/* The store has what is not durable. */
bool site_is_ahead(const struct shard *s);
/* False: not now, but some turns later. */
bool site_may_freeze(struct shard *s);
/* Of another site, and next in order: struct causal_config. */
bool site_take(void *ctx, const struct causal_entry *e);
/* Into a state that was joined with another: what that had seen is left out. */
void site_replay_joined(struct shard *s, const struct raft_entry *entry);

/* ---- site.c ---- */
/* NULL: what was saved is malformed. */
struct causal *site_core(struct shard *s, struct bytes saved, struct log_index base);
void site_send(struct shard *s, struct server_id to, struct bytes body);
/* An entry of the log, if it is in memory; else site_load_log() brings some. */
bool site_entry(struct shard *s, struct log_index index, struct raft_entry *out);
void site_load_log(struct shard *s, struct log_index from, struct shard_out *out);
/* Of what a checkpoint keeps beside the state: that which causal_save() gave. */
struct bytes site_saved(struct bytes extra);
void site_put_saved(const struct shard *s, struct causal *c, struct buf *out);
/* For what reads a checkpoint without this replica. */
struct cells *site_cells(struct shard *s, const struct store_base *base);

/* ---- site_state.c ---- */
bool site_is_state(struct bytes body);
bool site_state_receive(struct shard *s, struct server_id from, struct bytes body);
void site_state_want(struct shard *s, struct server_id from);
void site_state_on_iteration(struct shard *s, struct shard_out *out);
void site_state_job_done(struct shard *s, int error);
struct instant site_state_wake(const struct shard *s);
void site_state_free(struct shard *s);

/* ---- site_versions.c: what clients are told of several versions ---- */

/* Room for what clients may write at five sites that can't tell each other. */
enum { SITE_CONTEXT_MAX = 512, SITE_CONTEXT_BYTES = 1 + SITE_CONTEXT_MAX * 18 + 8 };
struct site_context {
    struct dot dots[SITE_CONTEXT_MAX];
    uint32_t n;
};
/* False: it is no context of this key. */
bool site_context(const struct shard *s, struct bytes key, struct bytes text,
                  struct site_context *out);
/* As the text that site_context() takes. */
void site_context_put(const struct shard *s, struct bytes key,
                      const struct site_context *c, struct buf *text);
bool site_names_versions(const struct shard_request *q); /* VSET, VDEL */
/* It names what is still to come here. */
bool site_lacks(const struct shard *s, const struct shard_request *q);
/* Adds a row to CONFLICTS.  `r` has the versions that stay; `lost` is the one that was overruled,
 * unless its dot.n is 0. */
void site_record_conflict(struct shard *s, struct bytes key, struct cell_name name,
                          const struct reg *r, const struct version *lost);
/* The application's program fails on this key. */
void site_merge_failed(struct shard *s, struct bytes key, struct bytes why);
void site_conflicts_free(struct shard *s);
extern const struct view_many site_many;
