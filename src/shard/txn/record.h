/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the record that a shard stores for a cross-shard transaction (txn.h). A
 * record is divided into numbered system items. For use within src/shard/txn. */
#pragma once

#include "shard/txn/entry_time.h"
#include "shard/txn/hooks.h"
#include "shard/txn/txn.h"

/* Maximum size of the times in a PREPARED record, including their header. */
enum { TXN_TIMES_BYTES_MAX = 24 };
/* Maximum size of a PREPARED record without its groups, claims, events and effects. */
enum { TXN_FIXED_BYTES_MAX = 38 + TXN_TIMES_BYTES_MAX };

/* Reads a transaction's record, whose items are loaded only as far as needed. */
struct txn_record_reader {
    struct shard *shard;
    struct txn_record_key key;
    struct buf bytes; /* The concatenated values of the items that are loaded. */
    uint32_t n_loaded, n_parts;
    size_t at; /* The offset in `bytes` of the next field. */
    /* An item is corrupt, so the replica has halted. All further fields read as 0. */
    bool is_corrupt;
};

struct txn_record_head {
    struct txn_id id;
    enum txn_state state;
    /* Offsets and lengths within record.bytes. */
    size_t groups_at, groups_len, claims_at, claims_len;
};

/* Returns the key of the record that `o` describes. */
static inline struct txn_record_key txn_record_key_of(const struct open_txn *o)
{
    return (struct txn_record_key){o->record_number, o->txn.id};
}

/* Looks up one item of a transaction's record. If the item is corrupt, the store halts, and
 * the replica stops serving requests. */
bool txn_record_find_item(struct shard *s, struct txn_record_key key, uint32_t part,
                          struct item *item);
/* Loads the record's items until `bytes` has at least `len` bytes or the record ends. */
void txn_record_load(struct txn_record_reader *r, size_t len);
/* Opens a record, and reads it up to the end of the claims. `first_part` is the value of item 0, or
 * empty if the caller does not have it. The caller must check r->is_corrupt, and free r->bytes. */
struct txn_record_head txn_record_open(struct txn_record_reader *r, struct shard *s,
                                       struct txn_record_key key, struct bytes first_part);
/* Returns the times of a record that has just been opened. A DONE record has only commit_ms. */
struct entry_time txn_record_read_times(struct txn_record_reader *r, enum txn_state state);
/* Appends the header of a record. txn_record_emit() fills in the number of parts. */
void txn_record_encode_header(struct buf *out, const struct txn *txn, enum txn_state state,
                              bool is_numbered);
/* Emits the effects that delete the items from number `from` up to, but not including, `upto`. */
void txn_record_clear_parts(struct shard *s, struct txn_record_key key, uint32_t from,
                            uint32_t upto);
/* Stores `record`, which replaces a record of `old_parts` items. */
void txn_record_emit(struct shard *s, struct txn_record_key key, const struct buf *record,
                     uint32_t old_parts);
