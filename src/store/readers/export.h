/* SPDX-License-Identifier: Apache-2.0 */
/* Exports the keys of a shard's last checkpoint as a backup stream
 * (data/backup_format.h), or as effects for the change feed.
 *
 *      struct store_export *x = store_export_open(mem, kv, group);
 *      while (store_export_read(x, bytes_max, &out)) ...
 *      store_export_close(x);
 *
 * An open export holds a reader, which keeps the storage engine from reclaiming space. The
 * caller must therefore limit how long an export stays open. An export may outlive the
 * shard's store, but not the storage engine. */
#pragma once

#include "store/store.h"

struct store_export;

/* Opens an export, which reads the group's last checkpoint as a backup stream. Returns
 * NULL if the shard has no checkpoint, or a checkpoint is partly written. */
struct store_export *store_export_open(struct mem *mem, struct kv kv, struct group_id group);
/* Transfers ownership of *cells, the CRDT decoder of a MODE multi shard, to the export,
 * and sets *cells to NULL. The export then contains the values that clients would read,
 * including concurrent values (siblings). */
void store_export_set_cell_decoder(struct store_export *x, struct cell_decoder **cells);
/* Looks up a system item in the exported checkpoint. The value is valid until the next call
 * on the export. */
bool store_export_find_system_item(struct store_export *x, struct bytes key, struct bytes *value);
/* Makes the export omit every key for which `prefix_of` finds `prefix`. */
void store_export_omit_prefix(struct store_export *x,
                              bool (*prefix_of)(struct bytes key, struct bytes *prefix),
                              struct bytes prefix);
/* Closes the export and ends its read transaction on the storage engine. */
void store_export_close(struct store_export *x);
/* Returns the log position of the exported checkpoint. */
struct store_base store_export_base(const struct store_export *x);
/* Returns the number of keys in the exported checkpoint, including omitted keys. */
uint64_t store_export_key_count(const struct store_export *x);
/* Lets the two read functions return early, even without data, instead of waiting for the disk
 * to read the next key. A later call continues at that key. */
void store_export_allow_deferral(struct store_export *x, struct kv_fetcher fetcher);
/* Appends the next complete records of the backup stream to `out`, at most `bytes_max`
 * bytes. `bytes_max` must be at least BACKUP_RECORD_MAX. Returns false at the end of
 * the stream. */
MUST_USE bool store_export_read(struct store_export *x, size_t bytes_max, struct buf *out);

/* Makes store_export_read_effects() produce the feed's full form, in which the portable items
 * (data/feed/portable_item.h) follow the keys. The slots are those of the shard. The request ids
 * that were stored up to the log index `inherited_upto` get an empty value. */
void store_export_use_full_form(struct store_export *x, uint16_t first_slot, uint16_t last_slot,
                                struct log_index inherited_upto);
/* Makes store_export_read_effects() read the types that have struct feed_edits as edits. */
void store_export_use_edits(struct store_export *x);

/* Makes store_export_read_effects() read only `key`, which must stay valid meanwhile. Returns the
 * log index of the key's last change, or that of the checkpoint if the key is absent or corrupt.
 * May be called again before or after a key is read. */
struct log_index store_export_select_key(struct store_export *x, struct bytes key);

enum export_effects_result {
    EXPORT_EFFECTS_MORE = 1, /* The budget is used up, and the chunk is incomplete. */
    EXPORT_EFFECTS_CHUNK,    /* The chunk is complete, and more chunks follow. */
    EXPORT_EFFECTS_END,      /* The last chunk is complete. It may be empty. */
    EXPORT_EFFECTS_CORRUPT,  /* See store_export_failed(). The chunk is unusable. */
};
/* Reads the checkpoint of a MODE raft or primary shard as effects instead of a backup
 * stream, for a snapshot of the change feed. Applied to an empty shard, the effects rebuild
 * all users' keys, including those that have expired but are still stored.
 * store_export_omit_prefix() applies only to the full form, because in the other forms the log
 * after the checkpoint still deletes the keys that have moved to another keyspace.
 *
 * Appends to `chunk`, and subtracts the bytes read from *budget. The chunk is complete when
 * it holds only whole effects and has at least `chunk_bytes`; a large value makes it longer.
 * The caller then empties the buffer. */
MUST_USE enum export_effects_result store_export_read_effects(struct store_export *x,
                                                              size_t chunk_bytes, size_t *budget,
                                                              struct buf *chunk);

/* Returns true if a read has failed because of a corrupt record. Sets *stored_key to that record's
 * key in the storage engine. */
bool store_export_failed(const struct store_export *x, struct bytes *stored_key);
