/* SPDX-License-Identifier: Apache-2.0 */
/* Searches LMDB's records and copes with corrupt keys. See lmdb_cursor.h. */
#include "host/disk/lmdb_cursor.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "store/disk/checksum.h"

/* A record as LMDB stores it. */
struct raw {
    struct bytes key, stored;
};

static MDB_val val_of(struct bytes b)
{
    return (MDB_val){.mv_size = b.len, .mv_data = (void *)(uintptr_t)b.at};
}

static bool move(struct lmdb_cursor *c, MDB_cursor_op op, struct raw *r)
{
    MDB_val k = val_of(r->key), v;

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
    if (UNLIKELY(r.stored.len >= READAHEAD_VALUE_BYTES)) lmdb_readahead_value(r.stored);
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
static enum search search(struct lmdb_cursor *c, struct bytes key, struct raw *at,
                          bool *any, bool *has_before)
{
    struct raw before = {0};

    at->key = key;
    *any = move(c, MDB_SET_RANGE, at);
    if (*any && bytes_equal(at->key, key)) return EXACT;
    *has_before = move(c, *any ? MDB_PREV : MDB_LAST, &before);
    return (*any && has_changed(*at)) || (*has_before && has_changed(before)) ? MISLED
                                                                              : MISSED;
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
    for (any = move(c, any ? MDB_NEXT : MDB_FIRST, &r); any;
         any = move(c, MDB_NEXT, &r)) {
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

bool lmdb_cursor_get(struct lmdb_cursor *c, struct bytes key)
{
    struct raw at;
    bool any, has_before;

    switch (search(c, key, &at, &any, &has_before)) {
    case EXACT: verify(c, at); return true;
    case MISSED: return false;
    case MISLED: break;
    }
    return seek_slowly(c, key) && bytes_equal(c->key, key);
}

bool lmdb_cursor_seek(struct lmdb_cursor *c, struct bytes from)
{
    struct raw at;
    bool any, has_before;

    const enum search result = search(c, from, &at, &any, &has_before);
    if (result == MISLED) return seek_slowly(c, from);
    if (result == MISSED && !(any && move(c, has_before ? MDB_NEXT : MDB_FIRST, &at)))
        return false;
    c->key = at.key;
    verify(c, at);
    return true;
}

bool lmdb_cursor_next(struct lmdb_cursor *c)
{
    struct raw r = {0};

    if (!move(c, MDB_NEXT, &r)) return false;
    lmdb_readahead_scan(&c->readahead, r.stored.at);
    show(c, r);
    if (UNLIKELY(c->check == KV_KEY_LOST)) show_lost(c, c->key, 1);
    return true;
}

/* ---- write transactions ---- */

/* A copy of a record that has been deleted in order to be inserted again. */
struct taken {
    struct taken *next;
    size_t key_len, stored_len;
    uint8_t bytes[]; /* The key, followed by the stored value. */
};

/* Deletes the record at the cursor, and adds it to *list under the key `key`. */
static int take(struct lmdb_cursor *c, struct bytes key, struct bytes stored,
                struct taken **list)
{
    struct taken *t = malloc(sizeof *t + key.len + stored.len);

    if (t == NULL) return ENOMEM;
    *t = (struct taken){*list, key.len, stored.len};
    memcpy(t->bytes, key.at, key.len);
    memcpy(t->bytes + key.len, stored.at, stored.len);
    *list = t;
    return mdb_cursor_del(c->cursor, 0);
}

/* Inserts the records of `list` unless `rc` is an error, and frees the list. */
static int put_back(struct lmdb_cursor *c, struct taken *list, int rc)
{
    for (struct taken *next; list != NULL; list = next) {
        MDB_val k = {list->key_len, list->bytes};
        MDB_val v = {list->stored_len, list->bytes + list->key_len};

        if (rc == 0)
            rc = mdb_put(mdb_cursor_txn(c->cursor), mdb_cursor_dbi(c->cursor), &k, &v, 0);
        next = list->next;
        free(list);
    }
    return rc;
}

static bool is_reachable(const struct lmdb_cursor *c, struct bytes key)
{
    MDB_val k = val_of(key), v;

    return lmdb_found(
        mdb_get(mdb_cursor_txn(c->cursor), mdb_cursor_dbi(c->cursor), &k, &v));
}

/* Stores the record at the cursor under its original key, if that key differs and can be
 * restored. Then sets *moved.
 *
 * A page split may have copied the changed key into a branch page, where it would go on
 * misleading searches. The following records are then deleted too, until LMDB rebalances
 * their page and thereby replaces that copy. */
static int restore(struct lmdb_cursor *c, struct raw r, bool *moved)
{
    enum { FOLLOWING_MAX = 512 };
    uint8_t original[KV_KEY_MAX], room[KV_KEY_MAX];
    struct taken *list = NULL;
    struct raw before = {0};

    if (!has_changed(r) || !checksum_restore_key(r.key, r.stored, original) ||
        memcmp(original, r.key.at, r.key.len) == 0)
        return 0;
    const bool has_before = move(c, MDB_PREV, &before) && before.key.len <= sizeof room;
    if (has_before) before.key.at = memcpy(room, before.key.at, before.key.len);
    if (!move(c, has_before ? MDB_NEXT : MDB_FIRST, &r)) return MDB_CORRUPTED;
    int rc = take(c, (struct bytes){original, r.key.len}, r.stored, &list);
    for (uint32_t n = 0; rc == 0 && n < FOLLOWING_MAX && move(c, MDB_NEXT, &r); n++) {
        if (is_reachable(c, r.key) && (!has_before || is_reachable(c, before.key))) break;
        show(c, r);
        if (c->check == KV_KEY_LOST) break;
        rc = take(c, c->key, r.stored, &list);
    }
    *moved = true;
    return put_back(c, list, rc);
}

/* Restores one of the two records between which a misled search has ended. */
static NOT_INLINED int restore_neighbour(struct lmdb_cursor *c, bool *moved)
{
    struct raw r = {0};
    int rc = move(c, MDB_GET_CURRENT, &r) ? restore(c, r, moved) : 0;

    if (rc == 0 && !*moved && move(c, MDB_NEXT, &r)) rc = restore(c, r, moved);
    return rc;
}

int lmdb_cursor_seek_to_write(struct lmdb_cursor *c, struct bytes from, bool exact,
                              bool *any)
{
    enum search result = MISLED;
    struct raw at;
    bool has_before;

    for (bool moved = true; result == MISLED && moved;) {
        result = search(c, from, &at, any, &has_before);
        /* LMDB first tries the cursor's page, so a search depends on where the cursor is.
         * The insertion that follows must make no comparison that was not checked. */
        if (result == MISSED && exact) result = search(c, from, &at, any, &has_before);
        moved = false;
        const int rc = result == MISLED ? restore_neighbour(c, &moved) : 0;
        if (rc != 0) return rc;
    }
    if (result != EXACT) {
        at.key = from;
        *any = !exact && move(c, MDB_SET_RANGE, &at);
    }
    if (!*any) return 0;
    c->key = at.key;
    verify(c, at);
    return 0;
}
