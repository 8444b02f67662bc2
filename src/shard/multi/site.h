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
 *      client ──► site_emit_effect() ──► entry ──┬──► log ──► causal ──► other sites
 *                                         ▼
 *      other sites ──► site_accept_remote_entry() ──► cells ──► store
 *
 * Entries without a stamp are local. They remove tombstones or change the shard's own
 * system items.
 *
 *  W1  The flags of a logged effect record how it changed this site's key count. Replay
 *      uses the flags, because after a partial checkpoint it may merge into newer data.
 *  W2  An entry's writer is in the table of writers before the entry is stored.
 *  W3  Another site's entry is applied completely or not at all. */
#pragma once

#include "base/stats/minute_counter.h"
#include "crdt/cell.h"
#include "data/multi/stream_batch.h"
#include "replication/multi/causal.h"
#include "script/merge.h"
#include "shard/replica/replica_budget.h"
#include "shard/replica/shard_internal.h"
#include "store/crdt_collections.h"
#include "store/disk/cell_decoder.h"

/* Log entries that were read back from the WAL because they are no longer in memory. */
struct site_wal_cache {
    struct log_index first_index;
    struct raft_entry *entries;
    uint32_t n, cap;
    struct buf bytes;
    struct instant last_used_at; /* When an entry was last read from here. */
};

/* The reads from the WAL that readers of the change feed wait for (site_feed.c). */
struct site_feed_load {
    /* The first entry of the read that is to be started, and of the running read; or 0. */
    struct log_index wanted, running;
    struct log_index last_unreadable; /* The last entry that could not be read. */
    bool has_ended;                   /* The waiting readers can continue. */
};

/* The progress of applying other replicas' entries (site_remote.c). */
struct site_remote {
    bool has_declined_entry; /* A received entry was postponed, and is still buffered. */
    /* The entry that is being applied, and its effects that are not merged yet. `unmerged.at` is
     * NULL between entries. */
    struct bytes payload;
    struct cursor unmerged;
    bool writes_to_memtable;
    /* An entry that took several steps to apply was completed in this event loop iteration. */
    bool has_finished_split_entry;
    /* The large entry that is being validated: its buffer or NULL, its first byte, and
     * its first effect that is not validated yet. */
    struct block *validating_block;
    const uint8_t *validating_payload, *validated_until;
    bool was_redelivered; /* The replication core has offered the entry being validated again. */
    bool has_malformed;
    struct buf bulk_writes;  /* The bulk writes that the validation has found, as effects. */
    uint64_t buffered_bytes; /* This replica's part of replica_budget.buffered_bytes. */
};

/* Number of recent conflicts that a replica keeps for the CONFLICTS command. */
enum { SITE_CONFLICTS_MAX = 128 };
struct site_conflict {
    struct wall_time time;
    /* The encoded conflict: u8 policy, blob key, then the winning value and each losing
     * value. A value is u32 server, u8 (1 for a delete) and a possibly truncated blob. In a
     * JSON document, the path follows in the same form, with the u8 CONFLICT_ENTRY_PATH. */
    struct buf encoded;
    /* Error text of the keyspace's merge script (option `CONFLICT merge`), if the script
     * failed on this key. */
    struct buf script_error;
};
struct site_conflicts {
    /* Ring of the last SITE_CONFLICTS_MAX conflicts, allocated on first use. */
    struct site_conflict *ring;
    uint64_t n;
    struct minute_counter last_minute;
};

/* What the list positions in a command's effects mean (data/multi/list_position.h). */
enum site_positions {
    POSITIONS_NUMBERED = 0, /* A position that is only a number is new, as with RPUSH. */
    POSITIONS_INSERTED,     /* Every position is new. */
    POSITIONS_COMPLETE,     /* Every position is stored as it is. */
};

/* Properties of the running command that MODE multi needs for merging, but that cannot be
 * derived from the logged changes. */
struct site_intent {
    enum merge_rule rule;
    /* The command replaces a whole key. */
    bool overwrites;
    bool keeps_ttl;       /* The command does not change the TTL of its string or hash field. */
    bool returns_removed; /* The client receives the elements that the command removes. */
    bool updates_value;   /* The new value is computed from the old one, and replaces it. */
    bool moves_element;   /* The current removal is that of a JSON element that gets a new place. */
    bool pushes_left, restores;
    bool saves_document; /* The command would also create the JSON document if it were absent. */
    enum site_positions positions;
    bool removes_lost_edit; /* The current write gets the flag SITE_META_LOST_EDIT. */
    bool advances_group;    /* The command delivers or claims the entries of a consumer group. */
    /* For the merge rule MERGE_BITS, the bits that the command has changed, as an array
     * of struct bit_range. */
    struct buf bit_ranges;
    bool has_extents;        /* The current write's value is an extent list. */
    struct bytes chunk_rule; /* The merge rule of the chunk that is being written. */
    struct bytes origin;     /* For a resharding's copy of a sibling: its rule (crdt/rule.h). */
    struct bytes renewal;    /* If the current write is a renewal: its rule (crdt/renewal.h). */
    /* If not NULL, the current write replaces only these versions. */
    const struct version_context *replaced;
    int64_t extended_ms; /* When the TTL extension being applied was written. */
    /* Buffer for extra data that is replicated with the current write: its encoded rule
     * for merging with concurrent writes, or the exact result of an increment. */
    struct buf encoded;
};

struct site_unsent {
    enum site_unsent_state state;
    uint8_t causes; /* The causes of unsent writes that are being handled, or have been. */
    bool is_reading_wal, has_read_failed;
    /* The current pass over the entries. `next` is 0 if no pass has begun. */
    struct log_index next;
    uint32_t next_orphan;
    bool has_skipped; /* The pass has met an entry that no peer could apply. */
    /* The peers that have been reachable, with a known version vector, during the whole pass. */
    uint32_t n_reports;
    bool has_all_reports;
    struct dot awaited; /* The last write of the unacknowledged message; `n` is 0 if none. */
    struct instant resend_at;
};

struct site {
    /* The keyspace uses last-writer-wins. This never changes, because the other conflict
     * policies store data in a different form. */
    bool is_lww;
    enum policy_conflict conflict_policy;
    bool has_whole_documents;
    /* Lua source of the script that merges concurrent values (option `CONFLICT merge`);
     * empty for other conflict policies. */
    struct buf merge_source;
    struct merge_function *merge_script; /* The compiled merge script; NULL until first use. */
    struct causal *causal;
    uint64_t ids_version; /* Version of the list of replicas in `ids`. */
    struct server_id ids[CAUSAL_SITES_MAX];
    uint32_t n_ids;
    struct site_wal_cache wal_cache;
    struct site_feed_load feed_load;
    /* `is_reading_wal` is set while old log entries are being read from the WAL. `core_awaits_wal`
     * is set if the replication core (`causal`) is waiting for those entries. */
    bool is_reading_wal, core_awaits_wal;
    /* The transfer of this replica's full state to another replica, or NULL. */
    struct site_sender *sender;
    /* The transfer of another replica's full state to this replica, or NULL. */
    struct site_receiver *receiver;
    /* Requests are paused while this replica switches to the store that a full state
     * transfer has built. */
    bool is_switching_store;
    /* Outgoing messages of this event loop iteration. site_send() copies message bodies
     * into `message_bodies`. That buffer may move, so until the iteration ends the body pointers
     * hold offsets into it. */
    struct causal_msg *messages;
    struct buf message_bodies;
    uint32_t n_messages, messages_cap;
    struct site_conflicts conflicts;
    /* Table of recent deletes (site_conflict_detect.c), allocated on first use. */
    struct site_recent_deletes *recent_deletes;
    /* Keys whose expired elements may have to be restored because another replica
     * extended the TTL (site_expiry.c). `to_restore_after_transfer` is processed after a state
     * transfer has replaced the store. */
    struct buf to_restore, to_restore_after_transfer;
    /* The keys that have values of several types, oldest first: u64 time in ms, blob key. */
    struct buf hidden_types;
    /* The private extents that may have become unused (string/site_private_extents.c). */
    struct buf extents_to_release;
    /* Queue of TTL extensions from other replicas that must still be applied to a
     * HyperLogLog or bitmap that this replica changed concurrently (site_ttl_extension.c). */
    struct buf ttl_extensions;
    uint32_t n_follow_ups;       /* Changes with each follow-up write (site_seal.c). */
    struct dot last_cleanup_dot; /* The last entry of the cleanup after an ADOPT (site_seal.c). */
    /* Decodes stored CRDT values for the running job that hashes the checkpoint
     * (site_create_digest_job()); NULL if no such job runs. */
    struct cell_decoder *digest_decoder;
    /* This newly added replica has caught up with the other replicas. The flag `ready` is
     * set after the next checkpoint. */
    bool has_caught_up;
    /* This replica has all data that the other replicas had when this replica was added
     * to the shard. */
    bool ready;
    /* Log replay is complete, and messages from other replicas are accepted. */
    bool has_started;
    /* The cluster metadata is as new as before the last restart (I5 in site_mirror.h). */
    bool has_current_metadata;
    /* A replica that sent malformed data, to be reported in shard_out.malformed_peer. */
    struct server_id malformed_sender;
    struct site_recovery *recovery; /* NULL unless the replica's log has lost entries. */
    /* NULL once the log has been checked for lost writes (recovery/site_loss.h). */
    struct site_loss *loss;
    /* For each writer, the first write that this site has lost while it had no peers. */
    struct version_vector first_lost;
    struct site_unsent unsent;
    struct site_rejoin *rejoin; /* See site_rejoin.h. Usually NULL. */
    /* The writes that another replica is known to have (site_replicated.h). */
    struct site_replicated {
        struct version_vector vector;
        bool may_have_changed;
        struct instant save_at;
        uint64_t saved_hash; /* The hash of the last saved record, or 0. */
    } replicated;
    struct site_holdings *holdings; /* NULL unless this replica is being removed. */
    struct site_remote remote;
    /* The memtable contains the log entries up to this index, even if they are not yet
     * durable. That is safe because this replica is the only writer of its local log and
     * never discards entries. But a checkpoint must contain only durable entries. So
     * before a checkpoint, `memtable_is_paused` keeps new entries out of the memtable until the
     * log is durable up to `memtable_index`. */
    struct log_index memtable_index;
    bool memtable_is_paused;
    /* Cache of the last key that site_find_key() found, because a write to that key usually
     * follows. Any write invalidates the cache. */
    struct buf found_key;
    struct item found;
    /* `has_found`: `found` is valid. `has_cell`: `cell` holds the decoded CRDT state of
     * that key. */
    bool has_found, has_cell;
    /* The stream entries that are in the current log entry but not yet in the store. */
    struct site_appends {
        bool is_open; /* The last write was a plain XADD to `key`, so the next may be deferred. */
        struct buf key;
        struct stream_batch batch;
    } appends;

    /* Progress of the search for collection elements that a last-writer-wins DEL must
     * still remove. Those elements are older than the DEL, but the replica that executed
     * the DEL had not received them (site_tombstones.c). */
    struct site_del_search {
        struct dot del_dot;
        struct buf key;
        /* The collection type and element name (`field`) at which the search
         * continues. */
        enum item_type type;
        struct buf field;
    } del_search;

    /* The remote entry that currently has the right to scan a collection for concurrently written
     * elements (site_bulk.c), and how often other entries were refused since its last scan step. */
    struct dot scanning_entry;
    uint32_t n_scans_refused;

    /* ---- the log entry that is being built ---- */
    struct wall_time now;
    struct stamp stamp;
    bool is_stamped, is_local_entry;
    uint32_t n_changes; /* Number of this replica's writes in the entry so far. */
    /* Number of elements that the entry has removed one by one to clear collections. */
    uint64_t n_removed;
    struct site_intent intent;

    /* ---- reusable buffers ---- */
    struct cell cell; /* CRDT state of the current string key. */
    /* CRDT state of the current collection element, or of the record with the
     * collection's creation time and TTL (head). */
    struct cell element;
    /* The version vector entries in the replication header that was decoded last. A
     * header lists only the entries that have grown. */
    struct version_vector stamp_deltas;
    /* A large value that the store keeps in pieces, read into one buffer. */
    struct buf value_buf;
    /* Buffers for encoded CRDT state: the metadata and the value of a stored item. */
    struct buf meta, value_encoded;
    /* The encoded list of the versions that the current write has seen and supersedes. */
    struct buf seen;
    /* The value that the last lookup computed by merging a key's concurrent versions. */
    struct buf merged_value;
    struct buf expanded; /* The bytes of the versions in `cell` that had extent lists. */
    struct crdt_buffers crdt_buffers;
};

/* ---- site_cell.c: reading and writing the cell of a string key ---- */

/* Loads a key's item and decodes the CRDT state of its string value into site->cell.
 * Returns whether the item counts as a string key, even an expired one. */
bool site_load_cell(struct shard *s, struct bytes key, struct item *item);
/* Works like site_load_cell(), but leaves extent lists (data/multi/extents.h) as they are. */
bool site_load_stored_cell(struct shard *s, struct bytes key, struct item *item);
/* Reads a large value of `key` from the store if `value` has only a length and no bytes.
 * Otherwise does nothing. */
void site_read_large_value(struct shard *s, struct bytes key, struct bytes *value);
struct site_string_write {
    struct cell_write write;
    struct bytes key;
    /* The reference-counted buffer that contains the written value, or NULL. */
    struct block *block;
    /* During log replay, points to the amount by which this write changed the number of
     * keys. Replay takes that amount from the log entry instead of recomputing it (W1 at
     * the top of this file). Otherwise NULL. */
    const int8_t *logged_key_delta;
};
/* Merges a write into the CRDT state that site_load_cell() loaded. `was_key` is the result of
 * site_load_cell(). Sets `out` to the resulting change for the store; out->kind is 0 if nothing
 * changes. Sets `key_delta` to the change of the key count. Returns false if the write is
 * malformed. */
MUST_USE bool site_merge_string_write(struct shard *s, const struct site_string_write *w,
                                      bool was_key, struct effect *out, int8_t *key_delta);
/* Sets `out` to the change that stores the CRDT state in site->cell under `key`.
 * `was_key` is the result of site_load_cell(). */
void site_cell_to_effect(struct shard *s, struct bytes key, bool was_key, struct effect *out);

/* Returns the time at which the key whose CRDT state is in site->cell has expired data or
 * tombstones to remove, or 0 for never. */
int64_t site_cleanup_at_ms(const struct site *site, bool has_one_version);

/* Sets site->merge_script, or appends the reason for a failure to `why`. */
void site_compile_merge_script(struct shard *s, struct buf *why);

/* ---- string/site_extents.c: long strings in chunks ---- */

struct extent_string;
/* Replaces the extent lists in site->cell, the cell of `key`, by their bytes. */
void site_expand_cell(struct shard *s, struct bytes key);
/* Calls extents_find_visible() for site->cell. */
bool site_find_extent_string(const struct shard *s, struct extent_string *out);
/* Logs and applies the patches in `e`, an effect of string_edit_end(). */
void site_write_patches(struct shard *s, const struct effect *e);

/* ---- site_collection.c: keys with elements ---- */

/* Returns whether the effect writes a part of a collection (hash, set, sorted set or
 * list), such as an element or the collection's TTL. This depends only on the effect, not
 * on the stored key. */
bool site_is_collection_effect(const struct effect *e);
/* Returns the type of the collection that clients see in a stored item, or ITEM_STRING if
 * they see none. */
enum item_type site_visible_type(const struct shard *s, struct item item);
/* Returns the time at which the running request sees the TTLs of keys. For an import, no
 * key has expired (site_mirror.h). */
static inline int64_t site_collection_now_ms(const struct shard *s)
{
    return s->eval.request != NULL && s->eval.request->is_import ? 0 : s->site->now.ms;
}
/* Converts a command's change `e` into CRDT writes of single elements of the key that is
 * stored as `item`. Returns false if `e` writes a string and the key has no collection
 * data left; the caller must then apply `e` as a plain string write. */
MUST_USE bool site_collection_emit(struct shard *s, const struct effect *e,
                                   const struct item *item);
/* Flag in the first (type) byte of a collection effect's `meta`. The flag marks a removal
 * as background cleanup, such as that of expired data. Such a removal affects only the
 * versions that its writer had seen (`removes_only_seen` in struct cell_write). */
enum { SITE_META_ONLY_SEEN = 0x80 };
/* Flag in the first (type) byte of a collection effect's `meta`, used once all servers
 * support feature level 4. With this flag, a REMOVE effect sets an element's expiry time
 * instead of removing the element. The time follows the type byte as i64. EFFECT_EXPIRY
 * cannot serve this purpose, because it cannot name an element. */
enum { SITE_META_EXPIRY = 0x40 };
/* Flag in the same byte that marks the effects of site_bulk.c (feature level 4). */
enum { SITE_META_BULK = 0x20 };
/* Flag in the same byte that marks the removal of a JSON orphan, which each replica reports as a
 * conflict (json/site_json_orphans.c). */
enum { SITE_META_LOST_EDIT = 0x10, SITE_META_TYPE_MASK = 0x0f };
/* Returns whether the effect writes a chunk or marker of a long string (data/multi/extents.h).
 * Such an effect changes the string only if its entry also writes the string cell. */
static inline bool site_is_chunk_effect(const struct effect *e)
{
    return e->field.len > 0 && e->meta.len > 0 &&
           (e->meta.at[0] & SITE_META_TYPE_MASK) == ITEM_CHUNKED_STRING;
}
/* Returns which part of a key the effect `e` writes: an element, the record with the
 * collection's TTL (head), or the string value. Fills in the fields of `w` that are
 * encoded in e->meta. */
struct cell_name site_effect_cell_name(const struct effect *e, struct cell_write *w);
/* Returns whether a collection effect from another replica is well formed. */
MUST_USE bool site_collection_effect_is_valid(const struct effect *e, struct cell_write w,
                                              bool lww);
/* Merges one effect of a replicated log entry into its open collection. Records conflicts for the
 * CONFLICTS command if `records_conflicts` is true. */
void site_collection_merge_effect(struct shard *s, struct store_crdt_collection *sb,
                                  const struct effect *e, struct cell_write w,
                                  bool records_conflicts);
/* Records a conflict if concurrent writes have given the key several data types. */
void site_check_type_conflict(struct shard *s, struct store_crdt_collection *sb);
/* Opens `key` as a CRDT collection, to be changed by log entry `index`. */
void site_collection_open(struct shard *s, struct store_crdt_collection *sb, struct bytes key,
                          struct log_index index);
/* Closes the collection, and stages it if the current log entry has changed it. */
void site_collection_close(struct store_crdt_collection *sb, bool has_changed);
/* Decodes and returns the CRDT state of one part of a key, such as an element. `name`
 * selects the part. The state is stored in site->cell for a string value, and otherwise
 * in site->element. */
struct cell *site_collection_load_cell(struct site *site, struct crdt_collection *b,
                                       struct cell_name name);
/* Logs and applies a local write to one part (`name`) of a collection, such as an element. */
void site_collection_write_cell(struct shard *s, struct store_crdt_collection *sb,
                                struct cell_name name, struct effect e);
/* Removes one element as background cleanup, not for a client. */
void site_collection_clean_element(struct shard *s, struct store_crdt_collection *sb,
                                   struct cell_name name);
/* Removes an expired collection as background cleanup: a large one completely, and of any
 * other at most `elements_max` elements. */
void site_collection_remove_expired(struct shard *s, struct store_crdt_collection *sb,
                                    enum item_type type, uint64_t elements_max);

/* Restores (EFFECT_EXPIRY) or finally removes (EFFECT_REMOVE) a hidden element. A
 * hidden element belongs to an expired collection; it is invisible, but kept in case
 * another replica has extended the TTL (site_expiry.c). */
void site_collection_write_hidden(struct shard *s, struct store_crdt_collection *sb,
                                  const struct crdt_hidden_element *x, enum effect_kind kind);

/* ---- site_field_ttl.c: the TTLs of hash fields ---- */

/* Applies a command's PUT, ADD or REMOVE of a hash field or of its TTL. */
void site_write_hash_field(struct shard *s, struct store_crdt_collection *sb,
                           const struct effect *e);
/* Returns whether `name` is a hash field whose TTL ended before `before_ms`. */
bool site_is_expired_field(const struct crdt_collection *b, struct cell_name name,
                           int64_t before_ms);
/* Records the keyspace events for the removal of expired fields from the open key. */
void site_record_field_expiry_event(struct shard *s, const struct store_crdt_collection *sb);

/* ---- site_append.c: consecutive XADDs ---- */

/* Lets later XADDs be deferred if the running request is a plain XADD that has just written
 * `sb`. */
void site_open_appends(struct shard *s, const struct store_crdt_collection *sb);
/* Logs the local write `e` and returns true if it is an XADD that can be stored later. Otherwise
 * stores the deferred entries and returns false. */
MUST_USE bool site_defer_append(struct shard *s, const struct effect *e);
/* Stores the deferred entries, and defers no more until site_open_appends() is called again. */
void site_close_appends(struct shard *s);
/* Stores the deferred entries if the running request could miss them when it reads `key`. */
void site_close_appends_for_read(struct shard *s, struct bytes key);
/* Implements the operation raise_to_last_id of a command's view. */
void site_raise_to_last_id(void *ctx, struct bytes key, struct stream_id *id);

/* ---- site_stream.c: streams and consumer groups ---- */

/* Removes the cell `name` and returns true if it is a consumer without a group (A3 in
 * data/multi/stream_amendment.h). */
bool site_stream_remove_orphan(struct shard *s, struct store_crdt_collection *sb,
                               struct cell_name name);
/* These functions implement `has_streams` and `next_writer` of struct multi_master_view. */
bool site_supports_streams(void *ctx);
uint64_t site_next_writer(void *ctx);
/* Writes the other cells that the effect `e` on a stream's elements changes. Returns whether the
 * caller must still write the cells that `e` names. */
MUST_USE bool site_stream_prepare_effect(struct shard *s, struct store_crdt_collection *sb,
                                         const struct effect *e);

/* ---- site_bulk.c: removing or hiding all elements with one effect ---- */

/* Returns whether `e` removes or hides a whole large collection (a bulk write, crdt/bulk_write.h),
 * or is a local step of applying such a write. */
bool site_is_bulk_effect(const struct effect *e);
/* Decodes the bulk write `e` into the initialized `out`. Returns false if `e` is malformed. */
MUST_USE bool site_bulk_decode(const struct effect *e, struct bulk_write *out);
/* Returns whether the bulk write `e` from another replica is well formed. */
MUST_USE bool site_bulk_is_valid(struct shard *s, const struct effect *e,
                                 const struct stamp *stamp);
/* Returns whether a background step that has handled `n` of at most `n_max` elements may log
 * another one. Long names end a step early. */
bool site_may_log_element(const struct shard *s, uint64_t n, uint64_t n_max);
/* Returns whether `count` elements of `b` are too many to remove one by one. */
bool site_needs_bulk_write(struct shard *s, const struct crdt_collection *b, uint64_t count);
struct site_bulk_options {
    int64_t until_ms;     /* Hide the elements with this expiry time; 0 removes them. */
    bool includes_hidden; /* Also remove the elements that are already hidden. */
};
/* Logs and applies a bulk write for all visible elements of one type. Returns false, with nothing
 * changed, if a bulk write cannot describe those elements. */
MUST_USE bool site_bulk_write(struct shard *s, struct store_crdt_collection *sb,
                              enum item_type type, struct site_bulk_options options);
/* Returns whether another replica's entry can be applied quickly. `writes` has the entry's bulk
 * writes (removals of large collections). If the result is false, this call has done one step of
 * the scan that they need, and charged it to the budget. */
bool site_bulk_prepare(struct shard *s, struct dot entry, struct cursor writes);
/* Like site_bulk_prepare(), but for the bulk write `e` in the new store that a state transfer is
 * building. Returns the units of work spent, or 0 if `e` can be applied. */
uint64_t site_bulk_prepare_for_transfer(struct shard *s, struct log_index index,
                                        const struct effect *e);
/* Applies the bulk write `e` of a replicated entry to the open collection. */
void site_bulk_apply(struct shard *s, struct store_crdt_collection *sb, const struct effect *e);
/* Replays one logged step of applying a bulk write, during startup. */
void site_bulk_replay_step(struct shard *s, struct log_index index, const struct effect *e);
/* Makes one step of the background work that bulk writes leave. Returns false if there is none. */
bool site_bulk_run_background_step(struct shard *s, struct stable_point settled);

/* ---- site_expiry.c: elements that are hidden because their collection expired ---- */

/* Makes at most `elements_max` elements of an expired collection visible again, if another
 * replica concurrently extended the collection's TTL. Returns the number of restored
 * elements, or `elements_max` if long names have ended the step early. */
uint32_t site_restore_hidden(struct shard *s, struct store_crdt_collection *sb,
                             uint32_t elements_max);
/* Queues the key for site_run_queued_restores() if it has hidden elements of this type. Those
 * are elements of an expired collection that are kept in case another replica has
 * extended the TTL. */
void site_queue_restore(struct shard *s, struct store_crdt_collection *sb, enum item_type type);
/* Queues the key for site_clean_hidden_types() if it has values of several types. */
void site_queue_hidden_types(struct shard *s, const struct store_crdt_collection *sb);
/* Calls site_remove_hidden_types() for some of the queued keys whose writes are causally stable.
 * Before that, a concurrent removal could still make a hidden value the only one. */
void site_clean_hidden_types(struct shard *s, struct stable_point settled);
/* Removes the values of other types if the visible collection or one of its fields has a TTL,
 * because the expiry would show those values. Returns whether it wrote anything. */
bool site_remove_hidden_types(struct shard *s, struct store_crdt_collection *sb,
                              enum item_type visible_type);
/* Queues the key for site_run_queued_restores(), which also restores JSON documents. */
void site_queue_key_for_restore(struct shard *s, struct bytes key);
/* For some of the keys that site_queue_restore() has queued, makes expired elements
 * visible again if another replica has extended their TTL. Each key gets its own log
 * entry. Returns true if more keys are queued. */
bool site_run_queued_restores(struct shard *s);
/* Returns the creation time for a new version of the collection's head. While elements
 * remain to be restored, that is the creation time of their collection, so that the new
 * TTL covers them too. */
int64_t site_collection_creation_time(struct shard *s, struct crdt_collection *b,
                                      enum item_type type);
/* Removes the key's hidden elements: those of an expired collection that were kept in
 * case another replica has extended the TTL. Called when a client deletes or overwrites
 * the key. */
void site_discard_hidden(struct shard *s, struct store_crdt_collection *sb);
/* Makes the final decision on a hidden element: an element of an expired collection that
 * was kept in case another replica has extended the TTL. Call this once every replica has
 * received the write that hid the element. Restores the element if the TTL was extended
 * concurrently, and otherwise removes it. Returns false if the element is not hidden. */
bool site_resolve_hidden(struct shard *s, struct store_crdt_collection *sb, struct cell_name name);

/* ---- site_intent.c: the options of writes at feature level 4 ---- */

/* Returns whether all servers support merge rules, which combine concurrent writes such
 * as two PFADDs instead of choosing one (enum merge_rule). */
bool site_supports_merge_rules(const struct shard *s);
/* Sets the rule by which the running command's write merges with concurrent writes. For
 * bitmaps, also records a changed range of `bits`. */
void site_set_merge_rule(void *ctx, enum merge_rule rule, const struct bit_range *bits);
/* Sets what the write `w` of the effect `e` says about the TTL of the cell `c`. */
void site_set_write_ttl(struct shard *s, const struct cell *c, const struct effect *e,
                        struct cell_write *w);
/* Sets two options of the write `w`. The first is the rule by which `w` merges with
 * concurrent writes. The second is `retain_expired_from_ms`: `w` keeps data that expired at or
 * after this time, because another replica may have extended its TTL. `c` is the CRDT
 * state that `w` changes, and `type` is its data type. */
void site_set_write_options(struct shard *s, const struct cell *c, enum item_type type,
                            struct cell_write *w);
/* Returns the value to replicate with the increment `e`. That is the exact result that
 * the client saw, because floating-point sums depend on the order of additions. Returns
 * an empty value if the sum is the same in any order, or if some servers are too old to
 * support such a result. */
struct bytes site_exact_increment_result(struct shard *s, const struct cell *c,
                                         const struct cell_write *w, const struct effect *e,
                                         int64_t now_ms);

/* ---- site_conflict_detect.c: which concurrent writes are recorded for CONFLICTS ---- */

struct site_named_cell {
    struct bytes key;
    struct cell_name name;
    const struct cell *cell;            /* The CRDT state after the write or merge. */
    struct crdt_collection *collection; /* Set for the elements of a JSON document. */
};
/* One replica's CRDT state of a key or element, and its version vector, when the states
 * of two replicas are merged. */
struct site_merge_side {
    const struct cell *cell;
    const struct version_vector *seen;
    bool
        has_stored_array; /* A JSON.SET that the other replica lacks has stored the node's array. */
};
/* Records a conflict for the CONFLICTS command if applying the write `w` to the key or
 * element `at` lost data. `clash` is the result of cell_apply_write(). */
void site_check_write_conflict(struct shard *s, const struct site_named_cell *at,
                               const struct cell_write *w, const struct write_conflict *clash);
/* If `w` is a delete, remembers it, so that a concurrent write that arrives later can be
 * recorded as a conflict. `popped` means that a client of this replica receives the
 * removed element. */
void site_remember_delete(struct shard *s, const struct site_named_cell *at,
                          const struct cell_write *w, bool popped);
/* Remembers a local write of a command with site_intent.updates_value. A concurrent write of an
 * equal value is then a conflict, because two such commands should have had another result. */
void site_remember_update(struct shard *s, const struct site_named_cell *at,
                          const struct cell_write *w);
/* Returns whether such a write is one of the cell's versions, or is the version `lost`. */
bool site_has_recent_update(const struct shard *s, const struct site_named_cell *at,
                            struct dot lost);
/* Records a conflict if merging two replicas' states of one key or element lost data.
 * Returns whether either replica had a write that the other lacked. */
bool site_check_merge_conflict(struct shard *s, const struct site_named_cell *merged,
                               const struct site_merge_side *ours,
                               const struct site_merge_side *theirs);
/* Records the current time in each recent delete that some replica has not received yet. Writes up
 * to that time can then be recognized as concurrent with the delete. Called when a full state
 * transfer begins. */
void site_mark_unreplicated_deletes(struct shard *s);
void site_recent_deletes_free(struct shard *s);

/* ---- site_ttl_extension.c: TTL extensions concurrent with PFADD or SETBIT ---- */

/* Handles a TTL extension `w` from another replica, or a write that repeats an extension.
 * If that replica had not seen a HyperLogLog or bitmap version that this replica wrote,
 * the extension does not cover that version. This function then queues the extension for
 * site_apply_ttl_extensions() and returns true. */
bool site_queue_ttl_extension(struct shard *s, const struct site_named_cell *at,
                              const struct cell_write *w);
/* Keeps the queued TTL extensions of `key` up to date. Each extension waits to be applied
 * to a version that still has the old, shorter TTL. If the write `w`, such as a PFADD,
 * merges that version into a new one, the new version inherits the old TTL. The extension
 * is then redirected to the new version. */
void site_retarget_ttl_extensions(struct shard *s, struct bytes key, const struct cell_write *w);
/* Rebuilds the queue of TTL extensions from the replayed write `w`. After a crash, the log can
 * contain an extension without the entry that applied it. */
void site_replay_ttl_extensions(struct shard *s, const struct site_named_cell *at,
                                const struct cell_write *w);
/* Applies some of the TTL extensions that site_queue_ttl_extension() has queued, by writing each
 * key's value again with the longer TTL. Each key gets its own log entry. Returns true if another
 * call could apply more. */
bool site_apply_ttl_extensions(struct shard *s);
void site_ttl_extensions_free(struct shard *s);

/* ---- site_tombstones.c: cleanup of collections ---- */

/* Removes some of the tombstones and expired elements of the collection at `key`.
 * `settled` says which writes every replica has received. The current log entry must be
 * empty. Returns false if nothing is due. */
bool site_collection_clean_up(struct shard *s, struct bytes key, struct stable_point settled);
/* Replays a logged tombstone removal during startup. */
void site_collection_replay_cleanup(struct shard *s, struct log_index index,
                                    const struct effect *e);

/* ---- site_admit.c ---- */
/* Returns the error for a write command that MODE multi does not accept, or
 * ERROR_NONE. */
enum error_code site_admit_command(void *ctx, const struct command_call *call);
/* Returns whether all servers support LINSERT and field TTLs. `ctx` is the shard. */
bool site_supports_inserts_and_field_ttls(void *ctx);
/* Returns whether the command is a blocking pop, such as BLPOP, in a keyspace with STRICT yes. */
bool site_refuses_blocking_pop(const struct shard *s, const struct command *command);
/* Returns whether MODE multi accepts the write command. */
bool site_can_merge_command(const struct command *c);
/* Returns whether the command returns the elements or the value that it removes. */
bool site_is_pop_command(enum command_id id);

/* ---- site_write.c ---- */
/* Reports a change of the collection at e->key to client-side caches and to blocked commands. */
void site_report_collection_change(struct shard *s, const struct effect *e);
/* Returns the CRDT write that the effect `e` represents. `stamp` is the header of the
 * effect's log entry. For a collection, the caller must complete the write with
 * site_effect_cell_name(). */
struct cell_write site_effect_to_write(const struct effect *e, const struct stamp *stamp);
/* Prepares a local effect `e` for replication and returns it as a CRDT write. Other
 * replicas must know which versions the write supersedes. So the versions in the current
 * state `c` are appended to site->seen, which becomes e->meta. If `only_ms` is not 0, the
 * write affects only the versions with exactly that expiry time. */
struct cell_write site_prepare_local_write(struct shard *s, const struct cell *c, struct effect *e,
                                           int64_t only_ms);
/* Returns whether the replica can append a log entry now. */
bool site_can_append(const struct shard *s);
/* Gives the current log entry its replication header (struct stamp) if it has none
 * yet. */
void site_stamp_entry(struct shard *s);
/* Applies an effect of the current log entry directly to the memtable. Returns false,
 * without applying the effect, if the request may still be undone, a checkpoint is
 * waiting, or the store has uncommitted changes. The caller must then put the effect into
 * the store's overlay of uncommitted changes. */
bool site_try_apply_to_memtable(struct shard *s, const struct effect *e);
/* Returns whether new entries must stay in the overlay until they are applied, because a checkpoint
 * waits for the log or because the overlay holds a large entry. */
bool site_keeps_entries_staged(const struct shard *s);
/* Returns whether the memtable contains entries that are not yet durable. */
bool site_memtable_is_ahead_of_wal(const struct shard *s);
/* Returns whether the memtable may be frozen for a checkpoint, which requires that all
 * its entries are durable in the log. If not, new entries are kept out of the memtable
 * until the log has caught up, so that a later call succeeds. */
bool site_can_freeze_memtable(struct shard *s);
/* Lets new entries into the memtable again, because no checkpoint is needed any more. */
void site_cancel_freeze(struct shard *s);
/* Merges effects from `rest`, a part of another replica's entry that will get the log
 * index s->next_entry.index. Stops after about `units` of work (replica_budget.h), and returns the
 * units spent. If `direct` is true, the changes go to the memtable. */
uint64_t site_merge_remote_effects(struct shard *s, const struct stamp *stamp, struct cursor *rest,
                                   bool direct, uint64_t units);
/* Replays an entry of this replica's log into the new store that a state transfer is
 * building, unless that store already contains the entry's writes. Stops after about
 * `units` of work, and returns the units spent. `*done` is the offset in the entry at
 * which to continue, and is 0 before the first call and after the last. */
uint64_t site_replay_for_transfer(struct shard *s, const struct raft_entry *entry, size_t *done,
                                  uint64_t units);

/* ---- site_remote.c: applying other replicas' entries ---- */

/* Starts to apply the next entry from another replica. Returns false if the entry is malformed or
 * must wait. This implements causal_config.deliver. */
bool site_accept_remote_entry(void *ctx, const struct causal_entry *e);
/* Returns whether another replica's entry is partly applied. */
bool site_is_applying_entry(const struct shard *s);
/* Does the work that received entries have queued. Call this after the replication core
 * has delivered entries. */
void site_remote_after_delivery(struct shard *s);
/* Returns whether site_remote_apply_entries() could make progress if it had enough budget. */
bool site_remote_can_work(const struct shard *s);
/* Applies the partly applied entry and the buffered entries, as far as the budget
 * allows. */
void site_remote_apply_entries(struct shard *s);
/* Reports in `out` that waiting requests can run, once a partly applied entry is complete. */
void site_remote_on_iteration(struct shard *s, struct shard_out *out);
/* Releases the entry that is being validated or applied. */
void site_remote_free(struct shard *s);

/* ---- site.c ---- */
/* Creates the replication state machine (struct causal) from the output of causal_save().
 * Returns NULL if `saved` is malformed. */
struct causal *site_core_new(struct shard *s, struct bytes saved, struct log_index base);
/* Gets the replication status of the replica on server `id`. Returns false if that is no peer. */
bool site_find_peer_status(const struct shard *s, struct server_id id,
                           struct causal_peer_status *out);
/* Queues a copy of a message for another replica. */
void site_send(struct shard *s, struct server_id to, struct bytes body);
/* Gets a log entry from memory. If this returns false, call site_request_wal_read() to read the
 * entry from the WAL. */
bool site_get_log_entry(struct shard *s, struct log_index index, struct raft_entry *out);
/* Decodes the stamp of a log entry. Returns false if the entry is not replicated. The stamp's
 * dependencies are valid until the next call. */
bool site_decode_stamp(const struct shard *s, const struct raft_entry *entry, struct stamp *out);
/* Asks the server to read log entries from the WAL, starting at `from`. */
void site_request_wal_read(struct shard *s, struct log_index from, struct shard_out *out);
/* Returns the saved replication state (the output of causal_save()). `extra` is the data
 * that a checkpoint stores beside the keys. */
struct bytes site_saved_core_state(struct bytes extra);
/* Appends this replica's flags and the replication state `c`, for a checkpoint. */
void site_encode_saved_state(const struct shard *s, struct causal *c, struct buf *out);
/* Returns a decoder for the CRDT values in a checkpoint. The decoder does not refer to
 * `s`, so it can be used in a background job. */
struct cell_decoder *site_cell_decoder_new(struct shard *s, const struct store_base *base);

/* ---- site_feed.c (see also site_feed.h) ---- */
/* Starts the read from the WAL that a reader of the change feed needs, and reports in `out`
 * when such a read has ended. */
void site_feed_on_iteration(struct shard *s, struct shard_out *out);
/* Handles the end of a WAL read for the change feed. The result is in site->wal_cache. */
void site_feed_on_wal_read(struct shard *s);

/* ---- site_transfer.c ---- */
/* Returns whether a message belongs to a full state transfer, as opposed to ordinary
 * replication. */
bool site_is_transfer_message(struct bytes body);
/* Handles a state transfer message. Returns false if the message is malformed. */
bool site_transfer_receive(struct shard *s, struct server_id from, struct bytes body,
                           struct block *block);
/* Returns whether an incoming or outgoing transfer has work for site_transfer_step(). */
bool site_transfer_can_work(const struct shard *s);
/* Does one step of a transfer's work, and charges it to the budget. */
void site_transfer_step(struct shard *s);
/* Starts to fetch the full state of `from`, unless a transfer is already running. */
void site_transfer_start(struct shard *s, struct server_id from);
/* Starts the storage jobs of a full state transfer, and handles the timeouts of the incoming and
 * outgoing transfers. */
void site_transfer_on_iteration(struct shard *s, struct shard_out *out);
/* Handles the end of a storage job of the incoming state transfer. */
void site_transfer_on_job_done(struct shard *s, int error);
/* Returns when site_transfer_on_iteration() must run again, or 0 if it needs no timer. */
struct instant site_transfer_wake_at(const struct shard *s);
/* Reports a new connection to `peer`, which may have restarted during a transfer. */
void site_transfer_on_reconnect(struct shard *s, struct server_id peer);
/* Ends the incoming and outgoing state transfers, and frees their memory. */
void site_transfer_free(struct shard *s);

/* ---- site_versions.c: VGET, VSET, VDEL and CONFLICTS ---- */

/* A context is the list of a key's versions that VGET returns and that VSET or VDEL
 * replaces. SITE_CONTEXT_MAX limits the versions in a context. The limit is large enough
 * for five partitioned replicas at each of which clients write the maximum of 100
 * concurrent values. */
enum { SITE_CONTEXT_MAX = 512, SITE_CONTEXT_BYTES = 1 + SITE_CONTEXT_MAX * 18 + 8 };
struct site_context {
    struct dot dots[SITE_CONTEXT_MAX];
    uint32_t n;
};
/* Returns the number that identifies a version of the shard `group` across reshardings. */
uint64_t site_version_origin(struct group_id group, const struct value_version *v);
/* Replaces each origin in a parsed context with the dot of the version in `r` that has it. */
void site_context_resolve(struct site_context *c, const struct reg *r);
/* Parses a context, the list of versions that VGET returned to a client. Returns false if
 * `text` is not a valid context for this key. */
bool site_context_parse(const struct shard *s, struct bytes key, struct bytes text,
                        struct site_context *out);
/* Appends a context in the text form that site_context_parse() parses. */
void site_context_format(const struct shard *s, struct bytes key, const struct site_context *c,
                         struct buf *text);
/* Returns whether the request contains VSET or VDEL. */
bool site_request_has_vset_or_vdel(const struct shard_request *q);
/* Returns whether a VSET or VDEL in the request refers to a version that this replica has
 * not yet received. */
bool site_is_missing_context_version(const struct shard *s, const struct shard_request *q);
/* Records a conflict for the CONFLICTS command. `r` has the versions that remain. `lost`
 * is the version that was discarded; lost->dot.n is 0 if there is none. */
void site_record_conflict(struct shard *s, struct bytes key, struct cell_name name,
                          const struct reg *r, const struct value_version *lost);
/* Starts a conflict record, and returns the buffer for the next two functions. */
struct buf *site_conflict_begin(struct shard *s, struct bytes key);
/* Adds the visible value to a record, or afterwards another value. `text` is the value of `v`. */
void site_conflict_add_value(struct buf *record, const struct value_version *v, struct bytes text);
/* Replaces the text of the same JSON container, from `server`, in a stored record. */
void site_conflict_update_value(struct shard *s, uint64_t number, uint32_t server,
                                struct bytes text, bool may_shorten);
/* Ends a record with the path of the conflict in a JSON document. */
void site_conflict_add_path(struct buf *record, struct bytes path);
/* Replaces the path in a stored record. */
void site_conflict_update_path(struct shard *s, uint64_t number, struct bytes path);
/* Returns whether CONFLICTS lists a conflict of this key. */
bool site_has_conflict(struct shard *s, struct bytes key);
/* Records that the keyspace's merge script failed on this key. */
void site_record_merge_error(struct shard *s, struct bytes key, struct bytes why);
void site_conflicts_free(struct shard *s);
/* The callbacks through which commands use MODE multi features. */
extern const struct multi_master_view site_view_callbacks;

/* ---- the mode's tables (replication/site_mode.c) ----
 *
 * These functions require s->site, the state of a MODE multi replica, except those that
 * create that state. */
/* Restores a MODE multi replica from the data of site_save(). Returns false if the format
 * is unknown. */
MUST_USE bool site_load_checkpoint(struct shard *s, struct cursor saved, struct log_index base);
void site_free(struct shard *s);
/* Implements shard_set_policy(), and creates s->site if necessary. */
void site_set_policy(struct shard *s, const struct policy *p);
/* Appends the MODE multi replication state for a checkpoint. */
void site_save(struct shard *s, struct buf *out);
/* Prepares a MODE multi replica to build a new log entry at time `now`. Clears the flags
 * of the previous entry, such as whether that entry was local. */
void site_begin_entry(struct shard *s, struct wall_time now);
/* Returns whether another replica's entry is only partly applied (multi/site_remote.c), or a
 * request is only partly evaluated (steps.h). Requests must wait meanwhile. */
bool site_has_partial_entry(const struct shard *s);
/* Completes a partly applied entry immediately, regardless of the budget. */
void site_finish_entry(struct shard *s);
/* Marks the current log entry as local, so that it is not sent to the other MODE multi
 * replicas. */
void site_mark_entry_local(struct shard *s);
/* Creates the `expired` keyspace event for a key that a MODE multi replica is removing
 * now. */
void site_record_expired_event(struct shard *s, struct bytes key);
/* Implements shard_receive_leaderless() for MODE multi. */
bool site_receive(struct shard *s, struct server_id from, struct bytes body, struct block *block,
                  bool has_space, struct wall_time wall);
/* Converts a command's effect into CRDT writes and adds them to the current entry. */
void site_emit_effect(struct shard *s, const struct effect *e);
/* Writes the number of changes that a finished log entry (`payload`) contains into that
 * entry's replication header. */
void site_set_entry_effect_count(struct shard *s, struct bytes payload);
/* Reports a newly logged entry to the replication core and moves its effects to the
 * memtable. */
void site_on_entry_logged(struct shard *s, struct log_index at, struct bytes payload);
/* Adds the replica incarnation that wrote `entry` to the table of known writers, which is
 * needed to decode stored values (W2 in multi/site.h). */
void site_register_writer(struct shard *s, const struct raft_entry *entry);
/* Applies an entry during log replay. */
void site_replay_entry(struct shard *s, const struct raft_entry *entry);
/* Reports to MODE multi replication that the log will be discarded, so that the applied
 * entries can no longer be sent to other replicas. shard_replay_entire_log() calls this after
 * applying the whole log. */
void site_on_log_discarded(struct shard *s);
/* Keeps in memory the log entries that site_request_wal_read() requested and the server has read
 * from the WAL, so that site_get_log_entry() can return them. */
void site_on_entries_loaded(struct shard *s, const struct wal_read_result *done);
/* Implements shard_remove_expired() for MODE multi, including tombstone removal. */
bool site_remove_expired(struct shard *s, struct wall_time now);
/* Returns the index up to which the log may be truncated. That is the checkpoint's index
 * `base`, or a lower index while this replica fetches another replica's whole state and
 * must replay older entries afterwards. */
struct log_index site_log_truncation_limit(const struct shard *s, struct log_index base);
/* Returns the position of this MODE multi replica's own last durable write, whatever
 * `reply_index` is. */
struct shard_position site_durable_position(const struct shard *s, struct log_index reply_index);
/* Implements shard_check_position() for MODE multi. */
enum shard_position_state site_check_position(const struct shard *s,
                                              const struct shard_position *p);
/* Returns a storage job that hashes the data in this MODE multi replica's last
 * checkpoint, so that replicas can be compared. Returns NULL if the store already has a
 * job, or the checkpoint is only partly written. */
struct kv_job *site_create_digest_job(struct shard *s);
/* Frees the decoder for CRDT values that site_create_digest_job() created for its hashing job. */
void site_on_digest_done(struct shard *s);
/* Implements shard_count_acked_replicas() for MODE multi. */
uint32_t site_count_acked_replicas(const struct shard *s, const struct shard_position *p);
/* Reports to MODE multi replication that the connection to a peer was lost (`lost`),
 * established (`up`), or lost and established again. */
void site_on_peer_change(struct shard *s, struct server_id peer, bool lost, bool up);
/* Advances replication and state transfer, and adds their messages and wake-up time to
 * `out`. */
void site_on_iteration(struct shard *s, struct wal *wal, struct shard_out *out);

/* Looks up a key and returns the value that commands see. Returns false if the key is
 * absent or only a tombstone. */
bool site_find_key(struct shard *s, struct bytes key, struct item *item);
/* Works like site_find_key(), but may return only the length of a string that is stored in chunks.
 * So may site_resolve_value(). */
bool site_find_key_lazily(struct shard *s, struct bytes key, struct item *item);
/* Appends a range of such a string to `out`. Returns false if the key is a plain string. */
bool site_read_extents(struct shard *s, struct bytes key, uint64_t from, uint64_t len,
                       struct buf *out);
/* Converts a stored MODE multi item, which may hold several concurrent versions, to the
 * single value that commands see. */
void site_resolve_value(struct shard *s, struct bytes key, struct item *item);
/* These two functions implement shard_mode_hooks.relog. */
enum relog_result site_relog(struct shard *s, struct bytes payload);
extern const struct seal_mode site_seal_mode;
extern const struct shard_mode shard_multi_mode;
