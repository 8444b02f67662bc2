/* SPDX-License-Identifier: Apache-2.0 */
/* A site is one server's replica of a MODE multi (active-active) shard. A site accepts
 * writes without asking other servers and replicates them afterwards.
 *
 *  writer           one incarnation of a site
 *  dot              the pair (writer, sequence number), which identifies an entry
 *  stamp            the header of a replicated entry: its dot, its time and what its
 *                   writer had seen (replication/multi/causal.h)
 *  cell             the CRDT state of one key or one collection element (crdt/cell.h)
 *  CRDT collection  the stored form of a key that has elements, with one cell each
 *                   (data/multi/crdt_collection.h)
 *  head             the cell that holds a collection's creation time and TTL
 *  causally stable  received by every site, so that no concurrent write can still arrive
 *
 * A site is the only voter of a local Raft group, and so uses the same log, store and
 * reply code as any shard. The site's log contains local writes and those of other sites,
 * in arrival order. Each effect lists the versions that the writer had seen, and every
 * site merges the effect into the local cell. Replication sends the log entries
 * themselves, and a restart merges them again:
 *
 *      client ──► site_emit() ──► entry ──┬──► log ──► causal ──► other sites
 *                                         ▼
 *      other sites ──► site_take() ──► cells ──► store
 *
 * Entries without a stamp are local. They remove tombstones or change the shard's own
 * system items.
 *
 *  W1  The flags of a logged effect record how it changed this site's key count. Replay
 *      uses the flags, because after a partial checkpoint it may merge into newer data.
 *  W2  An entry's writer is in the table of writers before the entry is stored.
 *  W3  Another site's entry is applied completely or not at all. */
#pragma once

#include "base/minute.h"
#include "crdt/cell.h"
#include "replication/multi/causal.h"
#include "script/merge.h"
#include "shard/shard_internal.h"
#include "store/multi/cells.h"
#include "store/multi/crdt_collections.h"

/* Log entries that were read back from the WAL because they are no longer in memory. */
struct site_back {
    struct log_index from;
    struct raft_entry *entries;
    uint32_t n, cap;
    struct buf bytes;
};

/* Number of recent conflicts that a site keeps for the CONFLICTS command. */
enum { SITE_CONFLICTS = 128 };
struct site_conflict {
    struct wall when;
    /* The encoded conflict: u8 policy, blob key, then the winning value and each losing
     * value. A value is u32 server, u8 (1 for a delete) and a possibly truncated blob. */
    struct buf told;
    struct buf error; /* Error text of the CONFLICT merge script, if it failed. */
};
struct site_conflicts {
    /* Ring of SITE_CONFLICTS records, allocated on first use. */
    struct site_conflict *at;
    uint64_t n;
    struct minute lately;
};

/* Properties of the running command that its effects do not show. */
struct site_intent {
    enum merge_rule rule;
    /* The command replaces a whole key. */
    bool overwrites;
    bool pops; /* The client receives the elements that the command removes. */
    bool pushes_left;
    struct buf ranges;  /* For MERGE_BITS, an array of struct bit_range. */
    struct buf encoded; /* The encoded rule or exact result of the current write. */
};

struct site {
    /* The keyspace uses last-writer-wins. This never changes, because the other policies
     * store different versions. */
    bool lww;
    enum policy_conflict conflict;
    bool strict;
    /* Source of the CONFLICT merge script; empty for other policies. */
    struct buf script;
    struct merge *merge; /* The compiled script; NULL until first use. */
    struct causal *causal;
    uint64_t list; /* Version of the site list in `ids`. */
    struct server_id ids[CAUSAL_SITES_MAX];
    uint32_t n_ids;
    struct site_back back;
    /* A WAL read is in progress; the replication core is waiting for a WAL read. */
    bool loading, causal_loads;
    struct site_sender *sender;     /* Outgoing state transfer, or NULL. */
    struct site_receiver *receiver; /* Incoming state transfer, or NULL. */
    /* Requests are paused while the site switches to a transferred state. */
    bool switches;
    /* Outgoing messages of this event loop iteration. The bodies from site_send() are
     * stored in `said`, and their pointers are offsets into it until the iteration
     * ends. */
    struct causal_msg *letters;
    struct buf said;
    uint32_t n_letters, letters_cap;
    struct site_conflicts conflicts;
    /* Table of recent deletes (site_losses.c), allocated on first use. */
    struct site_delete *deletes;
    /* Keys that may have elements to restore (site_expiry.c). The second queue is
     * processed after a state transfer has replaced the store. */
    struct buf to_restore, to_restore_joined;
    /* TTL extensions that are still to be applied (site_extend.c). */
    struct buf extensions;
    struct cells *digested; /* Cell decoder for the running digest job. */
    /* The new site has caught up. The site becomes ready after the next checkpoint. */
    bool joined;
    bool ready; /* The site has all data that the other sites had when it was added. */
    bool begun; /* Log replay is complete, and messages from other sites are accepted. */
    struct server_id malformed; /* The value for shard_out.malformed. */
    bool has_room; /* The server last reported free space for other sites' entries. */
    /* The memtable contains the entries up to this index, even if they are not yet
     * durable. That is safe because a sole voter never discards entries. A checkpoint
     * must contain only durable entries, so `store_waits` keeps new entries out of the
     * memtable until the log has caught up. */
    struct log_index stored;
    bool store_waits;
    /* Cache of the last key that site_find() found, because a write to that key usually
     * follows. Any write invalidates the cache. */
    struct buf found_key;
    struct item found;
    /* `found` is valid; `cell` holds the decoded cell of that key. */
    bool has_found, has_cell;

    /* Progress of the search for elements that a last-writer-wins DEL had not seen
     * (site_tombstones.c). */
    struct site_search {
        struct dot of; /* Dot of the DEL. */
        struct buf key;
        enum item_type type; /* With `field`, the cell at which the search continues. */
        struct buf field;
    } search;

    /* State of the entry that is being built. */
    struct wall now;
    struct stamp stamp;
    bool stamped, stays_here;
    /* The current request is never undone, so its effects may skip the overlay. */
    bool stands;
    uint32_t changes; /* Number of this site's writes in the entry so far. */
    struct site_intent intent;

    /* Reusable buffers. */
    struct cell cell;        /* Cell of the current string key. */
    struct cell element;     /* Cell of the current element or collection head. */
    struct vector grew;      /* Version vector changes from the last decoded stamp. */
    struct buf whole;        /* A large value, assembled from its pieces. */
    struct buf meta, packed; /* The encoded form of a cell. */
    struct buf seen;         /* The encoded versions that the current write has seen. */
    struct buf shown;        /* A merged value that a lookup computed. */
};

/* ---- site_cell.c: reading and writing the cell of a string key ---- */

/* Loads a key's item and decodes its string cell into site->cell. Returns whether the
 * item counts as a string key, even an expired one. */
bool site_load(struct shard *s, struct bytes key, struct item *item);
/* Reads a large value from the store if `value` has only its length. */
void site_read(struct shard *s, struct bytes key, struct bytes *value);
struct site_write {
    struct write write;
    struct bytes key;
    struct block *block; /* The block that contains the value, or NULL. */
    /* During replay, the logged change of the key count (W1); otherwise NULL. */
    const int8_t *more;
};
/* Merges a write into the cell that site_load() loaded. Sets `out` to the effect for the
 * store; out->kind is 0 if nothing changes. Sets `more` to the change of the key count.
 * Returns false if the write is malformed. */
MUST_USE bool site_join(struct shard *s, const struct site_write *w, bool was_key,
                        struct effect *out, int8_t *more);
/* Encodes site->cell as an effect for the store. */
void site_store(struct shard *s, struct bytes key, bool was_key, struct effect *out);

/* Returns the time at which the item for site->cell needs cleanup, or 0 for never.
 * `alone` means that the cell has a single version. */
int64_t site_due_ms(const struct site *site, bool alone);

/* ---- site_collection.c: keys with elements ---- */

/* Returns whether the effect writes a part of a collection. This depends only on the
 * effect, not on the stored key. */
bool site_is_collection_key(const struct effect *e);
/* Returns the type of the collection that clients see in a stored item, or ITEM_STRING if
 * they see none. */
enum item_type site_shown_type(const struct shard *s, struct item item);
/* Converts a command's effect into cell writes on the key that is stored as `item`.
 * Returns false if the effect writes a string and no collection cells remain; the caller
 * must then apply the effect as a plain string write. */
MUST_USE bool site_collection_emit(struct shard *s, const struct effect *e,
                                   const struct item *item);
/* Flag in the type byte of a collection effect's meta. The flag encodes `only_seen` of
 * struct write. */
enum { SITE_ONLY_SEEN = 0x80 };
/* Flag in the same byte, from feature level 4 on. The REMOVE effect then sets an
 * element's expiry time, which follows the type byte as i64. EFFECT_DEADLINE cannot be
 * used because it has no field. */
enum { SITE_EXPIRY = 0x40 };
/* Returns the cell that an effect writes, and completes `w` from the effect's meta. */
struct cell_name site_cell_name(const struct effect *e, struct write *w);
/* Returns whether a collection effect from another site is well formed. */
MUST_USE bool site_collection_takes(const struct effect *e, struct write w, bool lww);
/* Merges one effect of a stamped entry into its collection and stages the result. Records
 * conflicts if `records` is true. */
void site_collection_join(struct shard *s, struct log_index index, const struct effect *e,
                          struct write w, bool records);
/* Records a conflict if the key has several types. */
void site_check_types(struct shard *s, struct store_crdt_collection *sb);
/* Decodes the named cell into site->cell (for a string) or site->element, and returns
 * it. */
struct cell *site_collection_load(struct site *site, struct crdt_collection *b,
                                  struct cell_name name);
/* Removes one element as background cleanup, not for a client. */
void site_collection_sweep(struct shard *s, struct store_crdt_collection *sb,
                           struct cell_name name);
/* Removes at most `most` elements of an expired collection as background cleanup. */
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
/* Restores or removes the hidden parts of a causally stable cell. Returns false if the
 * cell has none. */
bool site_resolve_hidden(struct shard *s, struct store_crdt_collection *sb,
                         struct cell_name name);

/* ---- site_intent.c: the options of writes at feature level 4 ---- */

/* Returns whether the cluster's feature level allows merge rules. */
bool site_may_merge(const struct shard *s);
/* Sets the merge rule of the running command and, for bitmaps, adds a changed bit
 * range. */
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
    const struct cell *cell; /* The cell after the write or merge. */
};
/* The cell and the version vector of one side in a merge of two states. */
struct site_side {
    const struct cell *cell;
    const struct vector *seen;
};
/* Records what was lost when the write was applied to the cell. */
void site_check_write(struct shard *s, const struct site_cell *at, const struct write *w,
                      const struct clash *clash);
/* Remembers the write if it is a delete. `popped` means that a client of this site
 * receives the removed element. */
void site_note_delete(struct shard *s, const struct site_cell *at, const struct write *w,
                      bool popped);
/* Records what was lost in a merge of two states. Returns whether either side had a write
 * that the other lacked. */
bool site_check_join(struct shard *s, const struct site_cell *joined,
                     const struct site_side *ours, const struct site_side *theirs);
/* Notes which recent deletes some site still lacks.  Called when a state transfer begins. */
void site_note_lacked_deletes(struct shard *s);
/* Frees the table of recent deletes. */
void site_losses_free(struct shard *s);

/* ---- site_extend.c: TTL extensions that have missed a HyperLogLog or bitmap ---- */

/* Queues a received TTL extension that does not cover a version written by this site.
 * Returns whether the extension was queued. */
bool site_extend_later(struct shard *s, const struct site_cell *at,
                       const struct write *w);
/* Updates the queued extensions of `key` if the write `w` replaces a missed version by its merge
 * rule. The new version inherits the short TTL, so the extension must apply to that version. */
void site_extend_follow(struct shard *s, struct bytes key, const struct write *w);
/* Applies some of the queued extensions, in entries of their own. */
void site_extend_queued(struct shard *s);
/* Frees the queued extensions. */
void site_extensions_free(struct shard *s);

/* ---- site_tombstones.c: cleanup of collections ---- */

/* Does a limited amount of the cleanup that is due in one collection. The current entry
 * must be empty. Returns false if nothing is due. */
bool site_collection_forget(struct shard *s, struct bytes key, struct settled settled);
/* Replays a logged tombstone removal during startup. */
void site_collection_forget_again(struct shard *s, struct log_index index,
                                  const struct effect *e);

/* ---- site_admit.c ---- */
/* Returns the error for a write command that MODE multi does not accept, or
 * ERROR_NONE. */
enum error_code site_admit(void *ctx, const struct command_call *call);

/* ---- site_write.c ---- */
/* Returns the write that an effect represents. For a collection, site_cell_name()
 * completes the write. */
struct write site_write_of(const struct effect *e, const struct stamp *stamp);
/* Prepares a local effect for replication and returns its write. Appends the versions
 * that the write has seen in `c` to site->seen, which becomes the effect's meta.
 * `only_ms` is copied to struct write. */
struct write site_see(struct shard *s, const struct cell *c, struct effect *e,
                      int64_t only_ms);
/* Returns whether the site can append a log entry now. */
bool site_may_log(const struct shard *s);
/* Gives the current entry a stamp if it has none yet. */
void site_put_stamp(struct shard *s);
/* Applies an effect of the current entry directly to the memtable, if that is allowed.
 * Returns false if the caller must stage the effect instead. */
bool site_applies(struct shard *s, const struct effect *e);
/* Returns whether the memtable contains entries that are not yet durable. */
bool site_is_ahead(const struct shard *s);
/* Returns whether the memtable may be frozen for a checkpoint. If not, new entries are
 * staged until the log has caught up, so that a later call succeeds. */
bool site_may_freeze(struct shard *s);
/* Logs and merges another site's next entry. Returns false if the entry is malformed or
 * cannot be logged now. This implements causal_config.take. */
bool site_take(void *ctx, const struct causal_entry *e);
/* Replays a local log entry into the merged store of a state transfer, unless that store
 * has already seen the entry. */
void site_replay_joined(struct shard *s, const struct raft_entry *entry);

/* ---- site.c ---- */
/* Creates a replication core from the output of causal_save(). Returns NULL if `saved` is
 * malformed. */
struct causal *site_core(struct shard *s, struct bytes saved, struct log_index base);
/* Queues a copy of a message for another site. */
void site_send(struct shard *s, struct server_id to, struct bytes body);
/* Gets a log entry from memory. If this returns false, call site_load_log() to read the
 * entry from the WAL. */
bool site_entry(struct shard *s, struct log_index index, struct raft_entry *out);
/* Asks the server to read log entries from the WAL, starting at `from`. */
void site_load_log(struct shard *s, struct log_index from, struct shard_out *out);
/* Returns the output of causal_save() within a checkpoint's extra data. */
struct bytes site_saved(struct bytes extra);
/* Appends the site's flags and the state of the core `c` for a checkpoint. */
void site_put_saved(const struct shard *s, struct causal *c, struct buf *out);
/* Returns a decoder for the cells of a checkpoint. The decoder works without this
 * replica, for example in a background job. */
struct cells *site_cells(struct shard *s, const struct store_base *base);

/* ---- site_state.c ---- */
/* Returns whether a message belongs to a state transfer. */
bool site_is_state(struct bytes body);
/* Handles a state transfer message. Returns false if the message is malformed. */
bool site_state_receive(struct shard *s, struct server_id from, struct bytes body);
/* Starts to fetch the whole state of `from`, unless a transfer is already running. */
void site_state_want(struct shard *s, struct server_id from);
/* Advances the state transfers and handles their timeouts. */
void site_state_on_iteration(struct shard *s, struct shard_out *out);
/* Handles the end of a storage job of the incoming transfer. */
void site_state_job_done(struct shard *s, int error);
/* Returns when site_state_on_iteration() must run again, or 0. */
struct instant site_state_wake(const struct shard *s);
/* Ends all state transfers and frees their memory. */
void site_state_free(struct shard *s);

/* ---- site_versions.c: VGET, VSET, VDEL and CONFLICTS ---- */

/* A context holds the maximum number of siblings that clients can write at five
 * partitioned sites. */
enum { SITE_CONTEXT_MAX = 512, SITE_CONTEXT_BYTES = 1 + SITE_CONTEXT_MAX * 18 + 8 };
struct site_context {
    struct dot dots[SITE_CONTEXT_MAX];
    uint32_t n;
};
/* Parses a context from VGET. Returns false if the text is not a valid context for this
 * key. */
bool site_context(const struct shard *s, struct bytes key, struct bytes text,
                  struct site_context *out);
/* Appends a context in the text form that site_context() parses. */
void site_context_put(const struct shard *s, struct bytes key,
                      const struct site_context *c, struct buf *text);
/* Returns whether the request contains VSET or VDEL. */
bool site_names_versions(const struct shard_request *q);
/* Returns whether a context in the request names a version that this site has not yet
 * received. */
bool site_lacks(const struct shard *s, const struct shard_request *q);
/* Adds a row to CONFLICTS.  `r` has the versions that stay; `lost` is the one that was overruled,
 * unless its dot.n is 0. */
void site_record_conflict(struct shard *s, struct bytes key, struct cell_name name,
                          const struct reg *r, const struct version *lost);
/* Records that the keyspace's merge script failed on this key. */
void site_merge_failed(struct shard *s, struct bytes key, struct bytes why);
/* Frees the conflict records. */
void site_conflicts_free(struct shard *s);
/* The callbacks through which commands use MODE multi features. */
extern const struct view_many site_many;
