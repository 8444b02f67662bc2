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

#include "host/disk/lmdb_readahead.h"
#include "store/disk/kv.h"

struct lmdb_cursor {
    MDB_cursor *cursor;
    /* The current record. `key` is the restored key or a substitute if the stored key has
     * changed. */
    struct bytes key, value;
    enum kv_check check;
    struct lmdb_readahead readahead;
    uint8_t room[KV_KEY_MAX];
};

/* Returns whether an LMDB read found its key. Any other error ends the process. Defined in
 * kv_lmdb.c. */
bool lmdb_found(int rc);

/* Looks up `key`. Afterwards the cursor's position is undefined unless the record is
 * valid. */
bool lmdb_cursor_get(struct lmdb_cursor *c, struct bytes key);
/* Moves to the first key >= `from`. Returns false if there is none. */
bool lmdb_cursor_seek(struct lmdb_cursor *c, struct bytes from);
/* Moves to the next record. Returns false if there is none. */
bool lmdb_cursor_next(struct lmdb_cursor *c);

/* Moves the cursor of a write transaction to the first key >= `from`, and sets *any to false
 * if there is none. Records whose changed keys mislead the search are first stored under
 * their original keys again, so that no write lands at a wrong position. With `exact`, only
 * the key `from` itself counts. Returns 0 or an LMDB error. */
int lmdb_cursor_seek_to_write(struct lmdb_cursor *c, struct bytes from, bool exact,
                              bool *any);
