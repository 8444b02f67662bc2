/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the items of a store's last checkpoint in their stored form, with verified
 * checksums. The reader has its own read transaction, so later checkpoints do not affect it.
 *
 *      while (item_reader_next(r, &item) == ITEM_READ_OK)
 *          if (the item is a collection with pages)
 *              while (item_reader_next_page(r, id, &page) == ITEM_READ_OK) ...
 *
 * After ITEM_READ_CORRUPT the store has been notified, and the caller must close the reader.
 * An open reader keeps the storage engine from reclaiming space. The reader must be closed
 * before its store is freed. */
#pragma once

#include "store/disk/checkpoint_iter.h"

struct item_reader;

/* The bytes are valid until the next call on the reader. */
struct stored_item {
    struct key_position position;
    struct bytes key;
    enum item_type type;
    int64_t expires_at_ms;
    /* For a value above STORE_PIECE_BYTES, `at` is NULL. See item_reader_next_piece(). */
    struct bytes value;
};

/* Opens the last checkpoint. Returns NULL if there is none, or if it is partly written or
 * has data in quarantine. */
struct item_reader *item_reader_open(struct store *s);
/* Closes the reader. Accepts NULL. */
void item_reader_close(struct item_reader *r);
/* Returns the index of the last log entry that the checkpoint includes. */
struct log_index item_reader_log_index(const struct item_reader *r);
/* Returns the number of user keys in the checkpoint. */
uint64_t item_reader_key_count(const struct item_reader *r);

/* Reads the next user key. The system items follow the last user key. After
 * ITEM_READ_PAUSED, call this function again in a later event loop iteration. */
enum item_read item_reader_next(struct item_reader *r, struct stored_item *out);
/* Reads the next page of the collection `id`. The first call after item_reader_next()
 * reads the first page. */
enum item_read item_reader_next_page(struct item_reader *r, struct tree_id id,
                                     struct stored_item *out);
/* Reads the next 1 MB piece of the large value in the item or page that was read last. Returns
 * ITEM_READ_END after the last piece. */
enum item_read item_reader_next_piece(struct item_reader *r, struct bytes *out);
