/* SPDX-License-Identifier: Apache-2.0 */
/* Searches LMDB's records and copes with corrupt keys. See lmdb_cursor.h. */
#include "host/engine/lmdb_cursor.h"

#include <string.h>

#include "base/check.h"
#include "store/disk/checksum.h"

/* A record as LMDB stores it. */
struct raw_record {
    struct bytes key, stored;
};

static bool move_cursor(struct lmdb_cursor *c, MDB_cursor_op op, struct raw_record *r)
{
    MDB_val k = lmdb_val(r->key), v;

    if (!lmdb_check_found(mdb_cursor_get(c->cursor, &k, &v, op))) return false;
    *r = (struct raw_record){{k.mv_data, k.mv_size}, {v.mv_data, v.mv_size}};
    return true;
}

static bool is_key_corrupt(struct raw_record r)
{
    return checksum_key_has_changed(r.key, r.stored);
}

/* Verifies the checksums of `r`, which reads the whole value, and sets c->value. */
static void verify_record(struct lmdb_cursor *c, struct raw_record r)
{
    c->check = checksum_decode(r.key, r.stored, &c->value);
}

/* Makes `r` the cursor's current record. If its key is corrupt beyond repair, sets c->check to
 * KV_KEY_LOST, and the caller must set c->key. */
static void set_current_record(struct lmdb_cursor *c, struct raw_record r)
{
    uint8_t original[KV_KEY_MAX];

    verify_record(c, r);
    if (LIKELY(c->check == KV_VALID) || !is_key_corrupt(r)) {
        c->key = r.key;
    } else if (checksum_restore_key(r.key, r.stored, original)) {
        c->key = (struct bytes){memcpy(c->key_buffer, original, r.key.len), r.key.len};
        c->check = checksum_decode(c->key, r.stored, &c->value);
        if (c->check == KV_VALID) c->check = KV_RECOVERED;
    } else {
        c->check = KV_KEY_LOST;
        c->value = KV_CORRUPT_VALUE;
    }
}

/* Sets the cursor to a record whose key is corrupt beyond repair. The record gets a substitute key:
 * `key` followed by `zeros` zero bytes. */
static void set_lost_record(struct lmdb_cursor *c, struct bytes key, size_t zeros)
{
    const size_t len = key.len < KV_KEY_MAX - zeros ? key.len : KV_KEY_MAX - zeros;

    memmove(c->key_buffer, key.at, len);
    memset(c->key_buffer + len, 0, zeros);
    c->key = (struct bytes){c->key_buffer, len + zeros};
    c->check = KV_KEY_LOST;
    c->value = KV_CORRUPT_VALUE;
}

enum search_result { SEARCH_EXACT, SEARCH_MISSED, SEARCH_MISLED };

/* Searches for `key`. Sets *found to the first record that LMDB considers >= `key`, and *has_record
 * to whether there is one. Unless the result is SEARCH_EXACT, the cursor is left on the record
 * before that one, or on the first record if *has_before is false. */
static enum search_result search_for_key(struct lmdb_cursor *c, struct bytes key,
                                         struct raw_record *found, bool *has_record,
                                         bool *has_before)
{
    struct raw_record before = {0};

    found->key = key;
    *has_record = move_cursor(c, MDB_SET_RANGE, found);
    if (*has_record && bytes_equal(found->key, key)) return SEARCH_EXACT;
    *has_before = move_cursor(c, *has_record ? MDB_PREV : MDB_LAST, &before);
    return (*has_record && is_key_corrupt(*found)) || (*has_before && is_key_corrupt(before))
               ? SEARCH_MISLED
               : SEARCH_MISSED;
}

/* Finds the first key >= `from` record by record, starting near the cursor. */
static NOT_INLINED bool seek_linearly(struct lmdb_cursor *c, struct bytes from)
{
    struct raw_record r = {0};
    /* Number of records with an unrecoverable key directly before the cursor. */
    uint32_t n_lost = 0;
    bool has_record = move_cursor(c, MDB_GET_CURRENT, &r);

    for (; has_record; has_record = move_cursor(c, MDB_PREV, &r)) {
        set_current_record(c, r);
        if (c->check != KV_KEY_LOST && bytes_compare(c->key, from) < 0) break;
    }
    for (has_record = move_cursor(c, has_record ? MDB_NEXT : MDB_FIRST, &r); has_record;
         has_record = move_cursor(c, MDB_NEXT, &r)) {
        set_current_record(c, r);
        if (c->check != KV_KEY_LOST && bytes_compare(c->key, from) >= 0) break;
        n_lost = c->check == KV_KEY_LOST ? n_lost + 1 : 0;
    }
    if (n_lost == 0 || (has_record && bytes_equal(c->key, from))) return has_record;
    /* One of the records with a lost key may be the one that the caller wants. */
    (void)move_cursor(c, has_record ? MDB_PREV : MDB_LAST, &r);
    set_lost_record(c, from, 0);
    return true;
}

bool lmdb_cursor_seek(struct lmdb_cursor *c, struct bytes from)
{
    struct raw_record found;
    bool has_record, has_before;

    const enum search_result result = search_for_key(c, from, &found, &has_record, &has_before);
    if (result == SEARCH_MISLED) return seek_linearly(c, from);
    if (result == SEARCH_MISSED &&
        !(has_record && move_cursor(c, has_before ? MDB_NEXT : MDB_FIRST, &found)))
        return false;
    c->key = found.key;
    verify_record(c, found);
    return true;
}

bool lmdb_cursor_next(struct lmdb_cursor *c)
{
    struct raw_record r = {0};

    if (!move_cursor(c, MDB_NEXT, &r)) return false;
    set_current_record(c, r);
    if (UNLIKELY(c->check == KV_KEY_LOST)) set_lost_record(c, c->key, 1);
    return true;
}
