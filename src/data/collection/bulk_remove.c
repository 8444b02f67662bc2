/* SPDX-License-Identifier: Apache-2.0 */
/* Removes many elements of a collection at a cost per page of its tree. See bulk.h.
 *
 * A range of a list or stream is a sequence of pages, which CUT effects drop. The members
 * in a range of a sorted set are also scattered over the index by name. If the range is a
 * large part of the set, one scan of that index is faster than a search per member. */
#include "data/collection/batch.h"
#include "data/collection/bulk.h"

enum {
    STEP_ELEMENTS = 4096,  /* Number of elements that one effect covers. */
    STEP_BYTES = 32 << 10, /* Size of the tree keys that one effect names. */
    BATCHED_MIN = 16,      /* Fewer elements are removed one by one. */
    /* Removing one member of a sorted set by searching costs as much as scanning this
     * many members. */
    SCANNED_PER_SEARCH = 16,
};

bool marks_add(struct marks *m, uint64_t offset)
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

bool marks_next(const struct marks *m, uint64_t *offset)
{
    return tree_next_mark(buf_bytes(&m->bits), offset);
}

/* An effect for a long key covers more elements, so that the repeated key does not make
 * the log entry large. */
static uint64_t step_elements(const struct elements *e)
{
    return STEP_ELEMENTS + 16 * e->key.len;
}

static uint64_t step_bytes(const struct elements *e)
{
    return STEP_BYTES + 4 * e->key.len;
}

/* Emits one of several effects of a command. The next effect needs the changed tree. */
static void emit_step(struct elements *e, const struct effect *effect)
{
    const bool is_last = e->is_last;

    e->is_last = false;
    elements_emit(e, effect);
    e->is_last = is_last;
}

static void note_removed(const struct elements *e, uint64_t n)
{
    if (e->call->removed != NULL && n >= STEP_ELEMENTS) *e->call->removed += n;
}

/* ---- Scattered elements ---- */

static bool may_batch(const struct elements *e, uint64_t n)
{
    return e->call->view->batches && n >= BATCHED_MIN;
}

enum error_code bulk_removal_refusal(const struct elements *e, uint64_t n, uint64_t bytes)
{
    enum { LENGTH_BYTES = 3 }; /* The length of a tree key, as a varint. */
    struct bulk_size size = {.effects = n, .bytes = bytes, .frees = true};

    if (may_batch(e, n)) {
        size.bytes += n * LENGTH_BYTES;
        size.effects = e->c.tree.count / step_elements(e) + size.bytes / step_bytes(e) + 2;
        if (size.effects > n) size.effects = n;
    }
    return bulk_refusal(e->call, e->key, size);
}

/* Appends the tree keys of the marked elements for one effect, starting at the marked offset
 * *offset, and advances *offset. Earlier effects have removed `removed` elements. Returns the
 * number of keys. */
static uint64_t put_names(const struct elements *e, const struct marks *m, uint64_t *offset,
                          uint64_t removed, struct buf *out)
{
    enum { STEPS_PER_SEEK = 16 };
    const uint64_t end = *offset + step_elements(e);
    uint64_t at = *offset, n = 0;
    struct tree_walk w;
    struct element element;

    tree_seek_rank(&w, &e->c.tree, m->first + at - removed);
    for (; out->len < step_bytes(e) && marks_next(m, offset) && *offset < end; ++*offset, n++) {
        if (*offset - at > STEPS_PER_SEEK) {
            tree_walk_end(&w);
            at = *offset;
            tree_seek_rank(&w, &e->c.tree, m->first + at - removed);
        }
        do {
            check(tree_next(&w, &element));
        } while (at++ < *offset);
        buf_put_blob(out, element.key);
    }
    tree_walk_end(&w);
    return n;
}

static void emit_names(struct elements *e, const struct marks *m)
{
    static const uint8_t field[] = {PART_NAMED};
    struct buf names = scratch_new(e->call);

    for (uint64_t offset = 0, removed = 0; marks_next(m, &offset); names.len = 0) {
        /* A script has already paid for finding the elements. */
        e->c.tree.work = NULL;
        removed += put_names(e, m, &offset, removed, &names);
        emit_step(e, &(struct effect){.kind = EFFECT_CUT,
                                      .key = e->key,
                                      .field = {field, sizeof field},
                                      .value = buf_bytes(&names)});
    }
    buf_free(&names);
}

static void emit_marks(struct elements *e, const struct marks *m)
{
    uint8_t field[BATCH_MARKS_FIELD_BYTES] = {PART_MARKS};
    uint64_t removed = 0;

    for (uint64_t offset = 0; marks_next(m, &offset);) {
        const size_t at = (size_t)(offset / 8), most = (size_t)(step_elements(e) / 8);
        const uint64_t before = e->c.tree.count;
        struct bytes bits = {m->bits.at + at, m->bits.len - at};

        if (bits.len > most) bits.len = most;
        offset = 8 * (at + bits.len);
        while (bits.at[bits.len - 1] == 0)
            bits.len--;
        store_u64be(field + 1, m->first + 8 * at - removed);
        emit_step(e, &(struct effect){.kind = EFFECT_CUT,
                                      .key = e->key,
                                      .field = {field, sizeof field},
                                      .value = bits});
        removed += before - e->c.tree.count;
    }
}

void bulk_remove(struct elements *e, const struct marks *m)
{
    struct tree_walk w;
    struct element element;

    note_removed(e, m->n);
    if (may_batch(e, m->n)) {
        emit_names(e, m);
        return;
    }
    for (uint64_t offset = 0, removed = 0; marks_next(m, &offset); offset++, removed++) {
        tree_seek_rank(&w, &e->c.tree, m->first + offset - removed);
        check(tree_next(&w, &element));
        emit_step(e, &(struct effect){.kind = EFFECT_REMOVE, .key = e->key, .field = element.key});
        tree_walk_end(&w);
    }
}

/* ---- Members of a sorted set ---- */

bool bulk_scans_members(const struct elements *e, uint64_t n)
{
    return e->type == ITEM_ZSET && may_batch(e, n) && e->c.both && n < elements_count(e) &&
           n >= elements_count(e) / SCANNED_PER_SEARCH;
}

/* Marks the `n` members that `is_removed` selects in the index by name (FIELDS). The ranks
 * are those after the members have left the index by score. */
static struct marks mark_members(struct elements *e, uint64_t n, bulk_member_test *is_removed,
                                 const void *ctx)
{
    const uint64_t count = elements_count(e), end = n - e->call->view->bugs.member_kept;
    struct marks m = {.first = count - n, .bits = scratch_new(e->call)};
    struct tree_walk w;
    struct element element;

    /* A script pays for the removed members, however many members the scan visits. */
    e->c.tree.work = NULL;
    tree_seek_rank(&w, &e->c.tree, count);
    for (uint64_t offset = 0; m.n < end && tree_next(&w, &element); offset++)
        if (is_removed(ctx, part_member(element.key), element.value.at)) marks_add(&m, offset);
    tree_walk_end(&w);
    check(m.n == end);
    note_removed(e, n);
    return m;
}

void bulk_remove_members(struct elements *e, const struct marks *m, bulk_member_test *is_removed,
                         const void *ctx)
{
    struct marks by_name = mark_members(e, m->n, is_removed, ctx);

    emit_names(e, m);
    emit_marks(e, &by_name);
    buf_free(&by_name.bits);
}

/* ---- Ranges ---- */

/* Appends the tree key of the element at index `rank`. If `rank` is just past the last
 * element, appends a tree key that sorts after all elements. */
static void put_key_at(const struct elements *e, uint64_t rank, struct buf *out)
{
    struct tree_walk w;
    struct element element;

    tree_seek_rank(&w, &e->c.tree, rank);
    if (!tree_next(&w, &element)) {
        check(tree_before(&w, &element));
        buf_put_u8(out, element.key.at[0] + 1);
    } else if (e->type == ITEM_ZSET && element.key.at[0] != PART_SCORES) {
        buf_put_u8(out, PART_SCORES + 1);
    } else {
        buf_put(out, element.key.at, element.key.len);
    }
    tree_walk_end(&w);
}

struct range { /* A range of tree keys; `end` is exclusive. */
    struct buf first, end;
};

static void range_find(struct range *r, const struct elements *e, uint64_t from, uint64_t to)
{
    r->first.len = r->end.len = 0;
    put_key_at(e, from, &r->first);
    put_key_at(e, to, &r->end);
}

/* Returns whether a member of a sorted set sorts before `key`, a result of
 * put_key_at(). */
static bool is_before(struct bytes member, const uint8_t *score, const struct buf *key)
{
    if (key->at[0] != PART_SCORES) return true;
    const uint64_t own = load_u64be(score), other = load_u64be(key->at + 1);
    if (own != other) return own < other;
    return bytes_compare(member, part_member(buf_bytes(key))) < 0;
}

static bool is_in_range(const void *ctx, struct bytes member, const uint8_t *score)
{
    const struct range *r = ctx;

    return !is_before(member, score, &r->first) && is_before(member, score, &r->end);
}

static void cut_by_scan(struct elements *e, struct range *r, uint64_t from, uint64_t to)
{
    range_find(r, e, from, to);
    struct marks by_name = mark_members(e, to - from, is_in_range, r);
    struct buf field = scratch_new(e->call), end = scratch_new(e->call);

    /* The steps run from the end of the range, so each step ends where the last began. */
    buf_put(&end, r->end.at, r->end.len);
    while (from < to) {
        to -= to - from < step_elements(e) ? to - from : step_elements(e);
        field.len = 0;
        buf_put_u8(&field, PART_RANGE);
        put_key_at(e, to, &field);
        emit_step(e, &(struct effect){.kind = EFFECT_CUT,
                                      .key = e->key,
                                      .field = buf_bytes(&field),
                                      .value = buf_bytes(&end)});
        end.len = 0;
        buf_put(&end, field.at + 1, field.len - 1);
    }
    emit_marks(e, &by_name);
    buf_free(&by_name.bits);
    buf_free(&field);
    buf_free(&end);
}

/* MODE multi turns a range into one write per element, and so gains nothing from several
 * effects. */
static void cut_in_steps(struct elements *e, struct range *r, uint64_t from, uint64_t to)
{
    note_removed(e, to - from);
    while (from < to) {
        const bool is_last = e->call->many_write || to - from <= step_elements(e);
        const uint64_t n = is_last ? to - from : step_elements(e);

        range_find(r, e, from, from + n);
        (is_last ? elements_emit : emit_step)(e, &(struct effect){.kind = EFFECT_CUT,
                                                                  .key = e->key,
                                                                  .field = buf_bytes(&r->first),
                                                                  .value = buf_bytes(&r->end)});
        to -= n;
    }
}

void bulk_cut(struct elements *e, uint64_t from, uint64_t to)
{
    struct range r = {scratch_new(e->call), scratch_new(e->call)};

    if (bulk_scans_members(e, to - from))
        cut_by_scan(e, &r, from, to);
    else
        cut_in_steps(e, &r, from, to);
    buf_free(&r.first);
    buf_free(&r.end);
}
