/* SPDX-License-Identifier: Apache-2.0 */
/* An LMDB cursor that verifies records and is not misled by a corrupt key.
 *
 * A changed byte in a key puts the record at the wrong position in LMDB's sort order. A
 * binary search that compares with that key may then miss the record, and also intact
 * records of the same page. But such a search always ends directly before or after the
 * changed key, because all other comparisons were right. After each miss, the cursor
 * therefore tests the checksums of the two neighbouring keys (store/disk/checksum.h). If one
 * is wrong, the cursor restores that key and repeats the search record by record. */
#pragma once

#include <lmdb.h>

#include "store/disk/kv.h"

struct lmdb_cursor {
    MDB_cursor *cursor;
    /* The current record. `key` is the restored key or a substitute if the stored key has
     * changed. */
    struct bytes key, value;
    enum kv_check_result check;
    uint8_t key_buffer[KV_KEY_MAX];
};

static inline MDB_val lmdb_val(struct bytes b)
{
    return (MDB_val){.mv_size = b.len, .mv_data = (void *)(uintptr_t)b.at};
}

/* Returns whether an LMDB read found its key. Any other error ends the process. Defined in
 * kv_lmdb.c. */
bool lmdb_check_found(int rc);

/* Moves to the first key >= `from`. Returns false if there is none. */
bool lmdb_cursor_seek(struct lmdb_cursor *c, struct bytes from);
/* Moves to the next record. Returns false if there is none. */
bool lmdb_cursor_next(struct lmdb_cursor *c);
