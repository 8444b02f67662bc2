/* SPDX-License-Identifier: Apache-2.0 */
/* Searches LMDB's records and copes with corrupt keys. See lmdb_cursor.h. */
#include "host/engine/lmdb_cursor.h"

#include <string.h>

#include "base/check.h"
#include "store/disk/checksum.h"

/* A record as LMDB stores it. */
struct raw {
    struct bytes key, stored;
};

static bool move(struct lmdb_cursor *c, MDB_cursor_op op, struct raw *r)
{
    MDB_val k = lmdb_val(r->key), v;

    if (!lmdb_found(mdb_cursor_get(c->cursor, &k, &v, op))) return false;
    *r = (struct raw){{k.mv_data, k.mv_size}, {v.mv_data, v.mv_size}};
    return true;
}

static bool has_changed(struct raw r)
{
    return checksum_key_has_changed(r.key, r.stored);
}

/* Verifies the checksums of `r`, which reads the whole value, and sets c->value. */
static void verify(struct lmdb_cursor *c, struct raw r)
{
    c->check = checksum_decode(r.key, r.stored, &c->value);
}

/* Sets the cursor's result to `r`. If that is KV_KEY_LOST, the caller sets c->key. */
static void show(struct lmdb_cursor *c, struct raw r)
{
    uint8_t original[KV_KEY_MAX];

    verify(c, r);
    if (LIKELY(c->check == KV_VALID) || !has_changed(r)) {
        c->key = r.key;
    } else if (checksum_restore_key(r.key, r.stored, original)) {
        c->key = (struct bytes){memcpy(c->room, original, r.key.len), r.key.len};
        c->check = checksum_decode(c->key, r.stored, &c->value);
        if (c->check == KV_VALID) c->check = KV_RECOVERED;
    } else {
        c->check = KV_KEY_LOST;
        c->value = KV_CORRUPT_VALUE;
    }
}

/* Reports a record whose key is lost, under the substitute `key` plus `zeros` zero bytes. */
static void show_lost(struct lmdb_cursor *c, struct bytes key, size_t zeros)
{
    const size_t len = key.len < KV_KEY_MAX - zeros ? key.len : KV_KEY_MAX - zeros;

    memmove(c->room, key.at, len);
    memset(c->room + len, 0, zeros);
    c->key = (struct bytes){c->room, len + zeros};
    c->check = KV_KEY_LOST;
    c->value = KV_CORRUPT_VALUE;
}

enum search { EXACT, MISSED, MISLED };

/* Searches for `key`. Sets *any, and *at to the first record that LMDB considers >= `key`.
 * Unless the result is EXACT, the cursor is left on the record before that one, or on the
 * first record if *has_before is false. */
static enum search search(struct lmdb_cursor *c, struct bytes key, struct raw *at, bool *any,
                          bool *has_before)
{
    struct raw before = {0};

    at->key = key;
    *any = move(c, MDB_SET_RANGE, at);
    if (*any && bytes_equal(at->key, key)) return EXACT;
    *has_before = move(c, *any ? MDB_PREV : MDB_LAST, &before);
    return (*any && has_changed(*at)) || (*has_before && has_changed(before)) ? MISLED : MISSED;
}

/* Finds the first key >= `from` record by record, starting near the cursor. */
static NOT_INLINED bool seek_slowly(struct lmdb_cursor *c, struct bytes from)
{
    struct raw r = {0};
    uint32_t lost = 0; /* Records with a lost key directly before the cursor. */
    bool any = move(c, MDB_GET_CURRENT, &r);

    for (; any; any = move(c, MDB_PREV, &r)) {
        show(c, r);
        if (c->check != KV_KEY_LOST && bytes_compare(c->key, from) < 0) break;
    }
    for (any = move(c, any ? MDB_NEXT : MDB_FIRST, &r); any; any = move(c, MDB_NEXT, &r)) {
        show(c, r);
        if (c->check != KV_KEY_LOST && bytes_compare(c->key, from) >= 0) break;
        lost = c->check == KV_KEY_LOST ? lost + 1 : 0;
    }
    if (lost == 0 || (any && bytes_equal(c->key, from))) return any;
    /* One of the records with a lost key may be the one that the caller wants. */
    (void)move(c, any ? MDB_PREV : MDB_LAST, &r);
    show_lost(c, from, 0);
    return true;
}

bool lmdb_cursor_seek(struct lmdb_cursor *c, struct bytes from)
{
    struct raw at;
    bool any, has_before;

    const enum search result = search(c, from, &at, &any, &has_before);
    if (result == MISLED) return seek_slowly(c, from);
    if (result == MISSED && !(any && move(c, has_before ? MDB_NEXT : MDB_FIRST, &at))) return false;
    c->key = at.key;
    verify(c, at);
    return true;
}

bool lmdb_cursor_next(struct lmdb_cursor *c)
{
    struct raw r = {0};

    if (!move(c, MDB_NEXT, &r)) return false;
    show(c, r);
    if (UNLIKELY(c->check == KV_KEY_LOST)) show_lost(c, c->key, 1);
    return true;
}
