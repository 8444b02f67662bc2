/* SPDX-License-Identifier: Apache-2.0 */
/* Removes many elements of a collection at a cost per page of its tree. See bulk.h.
 *
 * A range of a list or stream is a sequence of pages, which REMOVE_RANGE effects drop. The members
 * in a range of a sorted set are also scattered over the index by name. If the range is a
 * large part of the set, one scan of that index is faster than a search per member. */
#include "base/mutation.h"
#include "data/collection/batch.h"
#include "data/collection/bulk.h"

enum {
    EFFECT_ELEMENTS_BASE = 4096,      /* Number of elements that one effect covers. */
    EFFECT_KEY_BYTES_BASE = 32 << 10, /* Size of the tree keys that one effect names. */
    BATCH_ELEMENTS_MIN = 16, /* Below this many elements, a command removes them one by one. */
    /* Removing one member of a sorted set by searching costs as much as scanning this
     * many members. */
    SCANNED_PER_SEARCH = 16,
};

bool rank_bitmap_add(struct rank_bitmap *m, uint64_t offset)
{
    const size_t at = (size_t)(offset / 8);
    const uint8_t bit = (uint8_t)(1U << offset % 8);

    if (at >= m->bits.len) {
        const size_t more = at + 1 - m->bits.len;
        memset(buf_extend(&m->bits, more), 0, more);
    }
    if ((m->bits.at[at] & bit) != 0) return false;
    m->bits.at[at] |= bit;
    m->n++;
    return true;
}

bool rank_bitmap_next(const struct rank_bitmap *m, uint64_t *offset)
{
    return bitmap_next_set_bit(buf_bytes(&m->bits), offset);
}

/* Returns how many elements one effect covers. Each effect repeats the key, so a long key gets more
 * elements per effect, which keeps the log entry small. */
static uint64_t elements_per_effect(const struct elements *e)
{
    return EFFECT_ELEMENTS_BASE + 16 * e->key.len;
}

static uint64_t bytes_per_effect(const struct elements *e)
{
    return EFFECT_KEY_BYTES_BASE + 4 * e->key.len;
}

/* Emits an effect and reloads the collection, because the command's next effect needs the changed
 * tree. */
static void emit_and_reload(struct elements *e, const struct effect *effect)
{
    const bool is_last = e->is_last_change;

    e->is_last_change = false;
    elements_emit(e, effect);
    e->is_last_change = is_last;
}

static void count_bulk_removal(const struct elements *e, uint64_t n)
{
    if (e->call->n_removed != NULL && n >= EFFECT_ELEMENTS_BASE) *e->call->n_removed += n;
}

/* ---- Scattered elements ---- */

static bool can_batch_removal(const struct elements *e, uint64_t n)
{
    return e->call->view->allows_batches && n >= BATCH_ELEMENTS_MIN;
}

enum error_code bulk_check_removal(const struct elements *e, uint64_t n, uint64_t bytes)
{
    enum { LENGTH_BYTES = 3 }; /* The length of a tree key, as a varint. */
    struct bulk_size size = {.n_effects = n, .bytes = bytes, .only_removes = true};

    if (can_batch_removal(e, n)) {
        size.bytes += n * LENGTH_BYTES;
        size.n_effects = e->c.tree.count / elements_per_effect(e) +
                         size.bytes / bytes_per_effect(e) + 2;
        if (size.n_effects > n) size.n_effects = n;
    }
    return bulk_check_limits(e->call, e->key, size);
}

/* Appends the tree keys of the marked elements for one effect, starting at the marked offset
 * *offset, and advances *offset. Earlier effects have removed `removed` elements. Returns the
 * number of keys. */
static uint64_t append_marked_keys(const struct elements *e, const struct rank_bitmap *m,
                                   uint64_t *offset, uint64_t removed, struct buf *out)
{
    const uint64_t end = *offset + elements_per_effect(e), base = m->first_rank - removed;
    uint64_t next_rank = base + *offset, n = 0;
    struct tree_iter w;

    tree_seek_rank(&w, &e->c.tree, next_rank);
    for (; out->len < bytes_per_effect(e) && rank_bitmap_next(m, offset) && *offset < end;
         ++*offset, n++)
        buf_put_blob(out, elements_advance_to_rank(e, &w, &next_rank, base + *offset).key);
    tree_iter_close(&w);
    return n;
}

static void emit_cut_by_keys(struct elements *e, const struct rank_bitmap *m)
{
    static const uint8_t field[] = {PART_KEY_LIST};
    struct buf names = eval_scratch_buf(e->call);

    for (uint64_t offset = 0, removed = 0; rank_bitmap_next(m, &offset); names.len = 0) {
        /* Do not charge this work to a script's limit. The script was already charged for finding
         * the elements. */
        e->c.tree.work = NULL;
        removed += append_marked_keys(e, m, &offset, removed, &names);
        emit_and_reload(e, &(struct effect){.kind = EFFECT_REMOVE_RANGE,
                                            .key = e->key,
                                            .field = {field, sizeof field},
                                            .value = buf_bytes(&names)});
    }
    buf_free(&names);
}

static void emit_cut_by_bitmap(struct elements *e, const struct rank_bitmap *m)
{
    uint8_t field[BATCH_MARKS_FIELD_BYTES] = {PART_BITMAP};
    uint64_t removed = 0;

    for (uint64_t offset = 0; rank_bitmap_next(m, &offset);) {
        const size_t at = (size_t)(offset / 8), max_bytes = (size_t)(elements_per_effect(e) / 8);
        const uint64_t before = e->c.tree.count;
        struct bytes bits = {m->bits.at + at, m->bits.len - at};

        if (bits.len > max_bytes) bits.len = max_bytes;
        offset = 8 * (at + bits.len);
        while (bits.at[bits.len - 1] == 0)
            bits.len--;
        store_u64be(field + 1, m->first_rank + 8 * at - removed);
        emit_and_reload(e, &(struct effect){.kind = EFFECT_REMOVE_RANGE,
                                            .key = e->key,
                                            .field = {field, sizeof field},
                                            .value = bits});
        removed += before - e->c.tree.count;
    }
}

void bulk_remove_marked(struct elements *e, const struct rank_bitmap *m)
{
    struct tree_iter w;

    count_bulk_removal(e, m->n);
    if (can_batch_removal(e, m->n)) {
        emit_cut_by_keys(e, m);
        return;
    }
    for (uint64_t offset = 0, removed = 0; rank_bitmap_next(m, &offset); offset++, removed++) {
        const struct bytes key = elements_at_rank(e, m->first_rank + offset - removed, &w).key;

        emit_and_reload(e, &(struct effect){.kind = EFFECT_REMOVE, .key = e->key, .field = key});
        tree_iter_close(&w);
    }
}

/* ---- Members of a sorted set ---- */

bool bulk_should_scan_members(const struct elements *e, uint64_t n)
{
    return e->type == ITEM_ZSET && can_batch_removal(e, n) && e->c.has_name_index &&
           n < elements_count(e) && n >= elements_count(e) / SCANNED_PER_SEARCH;
}

/* Returns a bitmap of the ranks, in the index by name (FIELDS), of the `n` members that
 * `is_removed` selects. The ranks apply once those members have been removed from the index by
 * score. */
static struct rank_bitmap mark_members_by_name(struct elements *e, uint64_t n,
                                               bulk_member_test *is_removed, const void *ctx)
{
    const uint64_t count = elements_count(e),
                   end = n - IS_MUTANT(e->call->view->mutant, member_kept);
    struct rank_bitmap m = {.first_rank = count - n, .bits = eval_scratch_buf(e->call)};
    struct tree_iter w;
    struct tree_element element;

    /* Do not charge the scan to a script's limit. A script is charged only for the removed
     * members. */
    e->c.tree.work = NULL;
    tree_seek_rank(&w, &e->c.tree, count);
    for (uint64_t offset = 0; m.n < end && tree_next(&w, &element); offset++)
        if (is_removed(ctx, tree_key_member(element.key), element.value.at))
            rank_bitmap_add(&m, offset);
    tree_iter_close(&w);
    check(m.n == end);
    count_bulk_removal(e, n);
    return m;
}

void bulk_remove_members(struct elements *e, const struct rank_bitmap *m,
                         bulk_member_test *is_removed, const void *ctx)
{
    struct rank_bitmap by_name = mark_members_by_name(e, m->n, is_removed, ctx);

    emit_cut_by_keys(e, m);
    emit_cut_by_bitmap(e, &by_name);
    buf_free(&by_name.bits);
}

/* ---- Ranges ---- */

/* Shortens the key in SCORES that ends `out` and starts at `at`, but keeps it after the previous
 * element. The key has this rank. The log then rarely holds much of a long member. */
static void shorten_range_bound(const struct tree *t, uint64_t rank, struct buf *out, size_t at)
{
    const struct bytes key = {out->at + at, out->len - at};
    struct tree_element previous;
    struct tree_iter w;
    size_t len = 0;

    tree_seek_rank(&w, t, rank);
    if (tree_prev(&w, &previous)) len = bytes_common_prefix_len(previous.key, key) + 1;
    tree_iter_close(&w);
    out->len = at + (len > SCORE_BYTES ? len : 1 + SCORE_BYTES);
}

/* Appends a tree key that sorts after the elements before index `rank`, and not after the element
 * at that index. `rank` may be just past the last element. */
static void append_key_at_rank(const struct elements *e, uint64_t rank, struct buf *out)
{
    struct tree_iter w;
    struct tree_element element;

    tree_seek_rank(&w, &e->c.tree, rank);
    if (!tree_next(&w, &element)) {
        check(tree_prev(&w, &element));
        buf_put_u8(out, element.key.at[0] + 1);
    } else if (e->type == ITEM_ZSET && element.key.at[0] != PART_SCORES) {
        buf_put_u8(out, PART_SCORES + 1);
    } else {
        buf_put(out, element.key.at, element.key.len);
        if (element.key.len > KEY_MAX && element.key.at[0] == PART_SCORES)
            shorten_range_bound(&e->c.tree, rank, out, out->len - element.key.len);
    }
    tree_iter_close(&w);
}

struct tree_key_range { /* A range of tree keys; `end` is exclusive. */
    struct buf first, end;
};

static void find_key_range(struct tree_key_range *r, const struct elements *e, uint64_t from,
                           uint64_t to)
{
    r->first.len = r->end.len = 0;
    append_key_at_rank(e, from, &r->first);
    append_key_at_rank(e, to, &r->end);
}

/* Returns whether a member of a sorted set sorts before `key`, a result of
 * append_key_at_rank(). */
static bool is_member_before_key(struct bytes member, const uint8_t *score, const struct buf *key)
{
    if (key->at[0] != PART_SCORES) return true;
    const uint64_t own = load_u64be(score), other = load_u64be(key->at + 1);
    if (own != other) return own < other;
    return bytes_compare(member, tree_key_member(buf_bytes(key))) < 0;
}

static bool is_in_range(const void *ctx, struct bytes member, const uint8_t *score)
{
    const struct tree_key_range *r = ctx;

    return !is_member_before_key(member, score, &r->first) &&
           is_member_before_key(member, score, &r->end);
}

static void remove_range_by_scan(struct elements *e, struct tree_key_range *r, uint64_t from,
                                 uint64_t to)
{
    find_key_range(r, e, from, to);
    struct rank_bitmap by_name = mark_members_by_name(e, to - from, is_in_range, r);
    struct buf field = eval_scratch_buf(e->call), end = eval_scratch_buf(e->call);

    /* The range is removed from back to front, so each effect ends where the previous one began. */
    buf_put(&end, r->end.at, r->end.len);
    while (from < to) {
        to -= to - from < elements_per_effect(e) ? to - from : elements_per_effect(e);
        field.len = 0;
        buf_put_u8(&field, PART_RANGE);
        append_key_at_rank(e, to, &field);
        emit_and_reload(e, &(struct effect){.kind = EFFECT_REMOVE_RANGE,
                                            .key = e->key,
                                            .field = buf_bytes(&field),
                                            .value = buf_bytes(&end)});
        end.len = 0;
        buf_put(&end, field.at + 1, field.len - 1);
    }
    emit_cut_by_bitmap(e, &by_name);
    buf_free(&by_name.bits);
    buf_free(&field);
    buf_free(&end);
}

/* MODE multi turns a range into one write per element, and so gains nothing from several
 * effects. */
static void remove_range_in_steps(struct elements *e, struct tree_key_range *r, uint64_t from,
                                  uint64_t to)
{
    count_bulk_removal(e, to - from);
    while (from < to) {
        const bool is_last = e->call->is_multi_master || to - from <= elements_per_effect(e);
        const uint64_t n = is_last ? to - from : elements_per_effect(e);

        find_key_range(r, e, from, from + n);
        (is_last ? elements_emit : emit_and_reload)(e,
                                                    &(struct effect){.kind = EFFECT_REMOVE_RANGE,
                                                                     .key = e->key,
                                                                     .field = buf_bytes(&r->first),
                                                                     .value = buf_bytes(&r->end)});
        to -= n;
    }
}

void bulk_remove_range(struct elements *e, uint64_t from, uint64_t to)
{
    struct tree_key_range r = {eval_scratch_buf(e->call), eval_scratch_buf(e->call)};

    if (bulk_should_scan_members(e, to - from))
        remove_range_by_scan(e, &r, from, to);
    else
        remove_range_in_steps(e, &r, from, to);
    buf_free(&r.first);
    buf_free(&r.end);
}
