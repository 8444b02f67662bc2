/* SPDX-License-Identifier: Apache-2.0 */
/* Implements cells, the per-key CRDT state of MODE multi. cell.h defines the terms. A
 * "part" of a cell is either one written value (a version) or one writer's sum of
 * increments (a counter row). Each write carries an encoded list of the parts that it
 * observed, and struct name is one element of that list. */
#include "crdt/cell.h"

#include "base/hash.h"

struct cell cell_new(struct mem *mem, bool lww)
{
    return (struct cell){reg_new(mem, lww), counter_new(mem), deadlines_new(mem)};
}

void cell_free(struct cell *c)
{
    reg_free(&c->reg);
    counter_free(&c->counter);
    deadlines_free(&c->row_times);
}

/* ---- expiry times of parts ---- */

/* Returns the last millisecond (Unix time) before the value version `v` expires. Returns
 * INT64_MAX if the version has no TTL, and INT64_MIN if the version is a tombstone. */
static int64_t version_until(const struct cell *c, const struct version *v)
{
    return v->gone ? INT64_MIN : reg_deadline_ms(&c->reg, v->dot);
}

static int64_t row_own_until(const struct cell *c, const struct counter_row *row)
{
    return counter_row_is_empty(row) ? INT64_MIN
                                     : deadlines_longest(&c->row_times, counter_row_dot(row));
}

/* Returns the expiry time of the value version or counter row (one writer's sum of
 * increments) with the id `part`. A row can inherit a TTL from the value or row that the
 * key had when the row began. Unlike cell_until(), this function ignores that source and
 * uses only the expiry times stored for the row itself. */
static int64_t own_until(const struct cell *c, struct dot part)
{
    const struct version *v = reg_version(&c->reg, part);
    const struct counter_row *row = counter_row_at(&c->counter, part);
    const int64_t of_version = v != NULL ? version_until(c, v) : INT64_MIN;
    const int64_t of_row = row != NULL ? row_own_until(c, row) : INT64_MIN;

    return of_version > of_row ? of_version : of_row;
}

static int64_t row_until(const struct cell *c, const struct counter_row *row)
{
    const int64_t own = row_own_until(c, row);

    if (LIKELY(row->follows.n == 0) || own == INT64_MIN) return own;
    const int64_t followed = own_until(c, row->follows);
    /* This counter row (one writer's sum of increments) inherited its TTL from the value
     * or row `follows`, whose TTL may have been extended since. The later of the two
     * expiry times applies (G2 in cell.h). */
    return followed > own ? followed : own;
}

static bool has_row(const struct cell *c, struct dot since)
{
    return counter_row_at(&c->counter, since) != NULL;
}

/* Removes the expiry times that belong to counter rows (per-writer sums) which no longer
 * exist (G3 in cell.h). */
static void tidy_row_times(struct cell *c)
{
    for (uint32_t i = 0; i < c->row_times.n;) {
        if (has_row(c, c->row_times.at[i].of))
            i++;
        else
            deadlines_drop(&c->row_times, c->row_times.at[i].of);
    }
}

/* ---- encoding of the parts that a write observed ---- */

enum name_kind { NAME_VERSION, NAME_ROW, NAME_ROW_PARTS, NAME_DEADLINE };
enum { NAME_ROWS = 1 << NAME_ROW | 1 << NAME_ROW_PARTS };

/* One decoded element of write.seen, the list of values, counter sums and expiry times
 * that the writing replica had seen. cell_see() in cell.h describes the encoding. */
struct name {
    enum name_kind kind;
    struct dot dot;
    /* For a counter row (one writer's sum of increments): the state of the row that the
     * write observed, or for WRITE_ADD the state after the increment. */
    struct tally row;
    /* The encoded rule for combining the written value with concurrent values (rule.h).
     * In write.seen, a WRITE_PUT tags its rule as NAME_DEADLINE, a kind that WRITE_PUT
     * has no other use for. */
    struct bytes rule;
    int64_t extended_ms; /* write.extended_ms, which is tagged like a rule. */
};

static void put_dot(struct buf *out, const struct write *w, enum name_kind kind, struct dot d)
{
    const bool other = d.writer != w->dot.writer;

    buf_put_varint(out, (other ? d.n : w->dot.n - d.n) << 3 | (uint64_t)kind << 1 | other);
    if (other) buf_put_u64(out, d.writer);
}

static void put_row(struct buf *out, const struct write *w, const struct tally *t)
{
    const bool parts = t->sum.part != 0;

    put_dot(out, w, parts ? NAME_ROW_PARTS : NAME_ROW, (struct dot){t->writer, t->since});
    if (w->kind != WRITE_ADD) buf_put_varint(out, t->n - t->since);
    amount_encode(out, t->sum, parts);
}

static bool get_dot(struct cursor *in, const struct write *w, struct name *out)
{
    uint64_t head;

    if (!get_varint(in, &head)) return false;
    out->kind = head >> 1 & 3;
    out->dot = (struct dot){w->dot.writer, head >> 3};
    if (head & 1)
        return (w->kind != WRITE_ADD || out->kind == NAME_DEADLINE) &&
               get_u64(in, &out->dot.writer) && out->dot.n > 0;
    if (out->dot.n >= w->dot.n) return false;
    out->dot.n = w->dot.n - out->dot.n;
    return true;
}

/* Decodes the blob of a WRITE_PUT, which holds a merge rule or write.extended_ms. */
static bool get_option(struct cursor *in, struct name *out)
{
    uint64_t ms;

    out->extended_ms = 0;
    if (!get_blob(in, &out->rule)) return false;
    if (out->rule.len != 1 + sizeof ms || rule_kind(out->rule) != MERGE_NONE)
        return rule_is_sound(out->rule);
    struct cursor time = cursor_of((struct bytes){out->rule.at + 1, sizeof ms});
    if (!get_u64(&time, &ms)) return false;
    out->extended_ms = (int64_t)ms;
    return out->extended_ms > 0;
}

/* Decodes the next element of w->seen, the list of values, counter sums and expiry times
 * that the writing replica had seen. Returns false at the end of the input or if the
 * element is malformed. */
static bool get_name(struct cursor *in, const struct write *w, struct name *out)
{
    uint64_t more;

    if (!get_dot(in, w, out)) return false;
    if (w->kind == WRITE_PUT && out->kind == NAME_DEADLINE) return get_option(in, out);
    if (!(1 << out->kind & NAME_ROWS) || w->kind == WRITE_DEADLINE) return true;
    if (w->kind == WRITE_ADD)
        more = w->dot.n - out->dot.n;
    else if (!get_varint(in, &more) || more > UINT64_MAX - out->dot.n)
        return false;
    out->row = (struct tally){
        .writer = out->dot.writer, .since = out->dot.n, .n = out->dot.n + more};
    return amount_decode(in, out->kind == NAME_ROW_PARTS, &out->row.sum);
}

bool write_is_sound(const struct write *w, bool lww)
{
    static const uint8_t kinds[] = {
        [WRITE_PUT] = 1 << NAME_VERSION | NAME_ROWS | 1 << NAME_DEADLINE,
        [WRITE_REMOVE] = 1 << NAME_VERSION | NAME_ROWS,
        [WRITE_ADD] = NAME_ROWS | 1 << NAME_VERSION | 1 << NAME_DEADLINE,
        [WRITE_DEADLINE] = 1 << NAME_VERSION | 1 << NAME_ROW | 1 << NAME_DEADLINE,
    };
    const int may = kinds[w->kind] & (lww ? ~NAME_ROWS : ~0);
    struct cursor in = cursor_of(w->seen);
    struct name x;
    uint32_t n = 0;

    for (; cursor_left(&in) > 0; n++) {
        if (!get_name(&in, w, &x) || !(may >> x.kind & 1)) return false;
        if (w->kind == WRITE_PUT && x.kind == NAME_DEADLINE && n != (x.extended_ms != 0 ? 1 : 0))
            return false;
        if (w->kind == WRITE_ADD && (NAME_ROWS >> x.kind & 1) != (n == 0)) return false;
    }
    if (w->only_seen && w->kind != WRITE_REMOVE) return false;
    if (w->kind == WRITE_ADD) return n >= 1 && n <= CELL_KEPT_MAX + 2;
    return n > 0 || w->kind != WRITE_DEADLINE;
}

/* ---- preparing a write on its originating replica ---- */

/* Returns true if a value or a writer's counter sum with the expiry time `until` has
 * expired so recently that the write `w` must not replace it. Another replica may have
 * extended the TTL concurrently, and the data then becomes visible again when that
 * extension arrives. See write.keeps_from_ms. */
static bool keeps(const struct write *w, int64_t until, int64_t now_ms)
{
    return w->keeps_from_ms != 0 && w->keeps_from_ms <= until && until < now_ms;
}

static bool selects(const struct write *w, int64_t until)
{
    return w->only_ms == 0 || w->only_ms == until;
}

static void see_all(struct buf *seen, const struct cell *c, const struct write *w,
                    const struct context *context, int64_t now_ms)
{
    uint32_t may_keep = w->rule.len > 0 ? CELL_KEPT_MAX : 0;

    if (w->rule.len > 0) {
        put_dot(seen, w, NAME_DEADLINE, w->dot);
        buf_put_blob(seen, w->rule);
    }
    if (w->rule.len > 0 && w->extended_ms > 0) {
        put_dot(seen, w, NAME_DEADLINE, w->dot);
        buf_put_varint(seen, 1 + sizeof w->extended_ms);
        buf_put_u8(seen, MERGE_NONE);
        buf_put_u64(seen, (uint64_t)w->extended_ms);
    }
    for (uint32_t i = 0; i < c->reg.n; i++) {
        const struct version *v = &c->reg.at[i];
        const int64_t until = version_until(c, v);

        if (may_keep > 0 && keeps(w, until, now_ms))
            may_keep--;
        else if (selects(w, until) &&
                 (context == NULL || dot_is_among(v->dot, context->dots, context->n)))
            put_dot(seen, w, NAME_VERSION, v->dot);
    }
    for (uint32_t i = 0; i < c->counter.n && context == NULL; i++) {
        const struct counter_row *row = &c->counter.at[i];

        if (!counter_row_is_empty(row) && selects(w, row_until(c, row)))
            put_row(seen, w, &row->all);
    }
}

/* An increment of a key with a TTL can begin a new counter row (one writer's sum of
 * increments), here with the id `row`. The new row inherits its TTL from one of the key's
 * existing values or rows. Returns the id of that source, with n = 0 if there is none.
 *
 * The source must itself expire at `until`, the key's expiry time. A source that did not
 * inherit its own TTL is preferred, because such a source is older, so more replicas know
 * it. */
static struct dot part_to_follow(const struct cell *c, struct dot row, int64_t until)
{
    struct dot found = {0, 0};

    for (uint32_t i = 0; i < c->reg.n; i++)
        if (version_until(c, &c->reg.at[i]) == until) return c->reg.at[i].dot;
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *other = &c->counter.at[i];

        if (dot_equal(counter_row_dot(other), row)) {
            if (other->follows.n > 0) return other->follows;
        } else if (row_own_until(c, other) == until && (found.n == 0 || other->follows.n == 0)) {
            found = counter_row_dot(other);
        }
    }
    return found;
}

/* Appends to `seen` the extra data for an increment `w` that begins a new counter row
 * (one writer's sum of increments). First come the ids of this writer's recently expired
 * rows, which the new row must not replace because another replica may have extended
 * their TTL (K4 in counter.h). Then comes the id of the value or row from which the new
 * row inherits its TTL. */
static void see_new_row(struct buf *seen, const struct cell *c, const struct write *w,
                        int64_t now_ms)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < c->counter.n && n < CELL_KEPT_MAX; i++) {
        const struct counter_row *row = &c->counter.at[i];

        if (row->all.writer != w->dot.writer || !keeps(w, row_until(c, row), now_ms)) continue;
        put_dot(seen, w, NAME_VERSION, counter_row_dot(row));
        n++;
    }
    if (w->deadline_ms == 0) return;
    const struct dot follows = part_to_follow(c, w->dot, w->deadline_ms);
    if (follows.n > 0) put_dot(seen, w, NAME_DEADLINE, follows);
}

static void see_row(struct buf *seen, const struct cell *c, struct write *w, struct amount more,
                    int64_t now_ms)
{
    const struct dot dot = w->dot;
    struct tally t = {dot.writer, dot.n, dot.n, more};
    struct shown shown;

    /* Add the increment to this writer's existing sum of increments (counter row), unless
     * that row has expired or a SET or DEL has reset all of it. In those cases the
     * increment begins a new row (G2 in cell.h, K3 in counter.h). */
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *row = &c->counter.at[i];

        if (row->all.writer == dot.writer && now_ms <= row_until(c, row))
            t = counter_next(row, dot, more);
    }
    w->deadline_ms = 0;
    if (t.since == t.n && cell_shown(c, now_ms, &shown)) w->deadline_ms = shown.deadline_ms;
    put_row(seen, w, &t);
    if (t.since == t.n && w->keeps_from_ms != 0) see_new_row(seen, c, w, now_ms);
}

static void see_part(struct buf *seen, const struct write *w, enum name_kind kind, struct dot part,
                     const struct deadlines *d)
{
    put_dot(seen, w, kind, part);
    for (uint32_t i = 0; i < d->n; i++)
        if (dot_equal(d->at[i].of, part)) put_dot(seen, w, NAME_DEADLINE, d->at[i].dot);
}

static void see_alive(struct buf *seen, const struct cell *c, const struct write *w, int64_t now_ms)
{
    for (uint32_t i = 0; i < c->reg.n; i++) {
        const struct version *v = &c->reg.at[i];

        if (now_ms <= version_until(c, v) && selects(w, version_until(c, v)))
            see_part(seen, w, NAME_VERSION, v->dot, &c->reg.deadlines);
    }
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *row = &c->counter.at[i];

        if (now_ms <= row_until(c, row) && selects(w, row_until(c, row)))
            see_part(seen, w, NAME_ROW, counter_row_dot(row), &c->row_times);
    }
}

void cell_see(struct buf *seen, const struct cell *c, struct write *w, struct amount more,
              const struct context *context, int64_t now_ms)
{
    switch (w->kind) {
    case WRITE_PUT:
    case WRITE_REMOVE: see_all(seen, c, w, context, now_ms); break;
    case WRITE_ADD: see_row(seen, c, w, more, now_ms); break;
    case WRITE_DEADLINE: see_alive(seen, c, w, now_ms); break;
    }
}

static bool is_partly_reset(const struct counter_row *row)
{
    return row->gone_n > 0 && !counter_row_is_empty(row);
}

uint32_t cell_count_resets(const struct cell *c)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < c->counter.n; i++)
        n += is_partly_reset(&c->counter.at[i]);
    return n;
}

void cell_see_resets(struct buf *seen, const struct cell *c, const struct write *w)
{
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *row = &c->counter.at[i];
        const struct tally gone = {row->all.writer, row->all.since, row->gone_n, row->gone};

        if (is_partly_reset(row)) put_row(seen, w, &gone);
    }
}

/* ---- applying a write on every replica ---- */

uint64_t write_reset_upto(const struct write *w, struct dot row)
{
    struct cursor in = cursor_of(w->seen);
    struct name x = {0};

    while (get_name(&in, w, &x))
        if ((1 << x.kind & NAME_ROWS) != 0 && dot_equal(x.dot, row)) return x.row.n;
    return 0;
}

bool write_names(const struct write *w, struct dot part)
{
    struct cursor in = cursor_of(w->seen);
    struct name x;

    while (get_name(&in, w, &x))
        if (x.kind != NAME_DEADLINE && dot_equal(x.dot, part)) return true;
    return false;
}

struct dot write_first_name(const struct write *w)
{
    struct cursor in = cursor_of(w->seen);
    struct name x;

    while (get_name(&in, w, &x))
        if (x.kind == NAME_VERSION) return x.dot;
    return (struct dot){0, 0};
}

struct bytes write_rule(const struct write *w)
{
    struct cursor in = cursor_of(w->seen);
    struct name x = {0};

    /* If the write has a rule for combining concurrent values, the rule is the first
     * element of w->seen, tagged with the kind NAME_DEADLINE in the first byte. Checking
     * that byte saves parsing the list for a plain SET, which has no rule. */
    if (w->kind != WRITE_PUT || w->seen.len == 0 || (w->seen.at[0] >> 1 & 3) != NAME_DEADLINE)
        return (struct bytes){NULL, 0};
    return get_name(&in, w, &x) ? x.rule : (struct bytes){NULL, 0};
}

int64_t write_extended_ms(const struct write *w)
{
    struct cursor in = cursor_of(w->seen);
    struct name rule, next = {0};

    if (write_rule(w).len == 0 || !get_name(&in, w, &rule)) return 0;
    return get_name(&in, w, &next) ? next.extended_ms : 0;
}

uint32_t write_kept_rows(const struct write *w, struct dot kept[CELL_KEPT_MAX], struct dot *follows)
{
    struct cursor in = cursor_of(w->seen);
    struct name x;
    uint32_t n = 0;

    *follows = (struct dot){0, 0};
    while (get_name(&in, w, &x)) {
        if (x.kind == NAME_VERSION && n < CELL_KEPT_MAX) kept[n++] = x.dot;
        if (x.kind == NAME_DEADLINE) *follows = x.dot;
    }
    return n;
}

/* Records in `clash` whether `v`, the value or tombstone that the write `w` creates,
 * conflicts with an existing value that the writing replica had not seen. A value that
 * had expired by the time of the write is not a conflict, because the writing replica may
 * have seen and already removed that value. */
static void find_clash(const struct cell *c, const struct write *w, const struct version *v,
                       struct clash *clash)
{
    for (uint32_t i = 0; i < c->reg.n; i++) {
        const struct version *old = &c->reg.at[i];
        const bool late = c->reg.lww && version_is_later(old, v);
        const bool both_stay = !c->reg.lww || (v->rule.len > 0 && old->rule.len > 0);

        if (late ? v->gone && old->gone : w->time / 1000 > version_until(c, old)) continue;
        if (dot_equal(old->dot, w->dot) || write_names(w, old->dot)) continue;
        clash->any = true;
        if (late ? !both_stay : !both_stay && clash->lost.dot.n == 0)
            clash->lost = late ? *v : *old;
        if (v->gone && !c->reg.lww) clash->lost = *v;
    }
}

/* Resets the counter increments that the write `w` (a SET or DEL) observed. `seen` is the
 * observed state of one writer's sum of increments (counter row).
 *
 * A row is identified by the id of the log entry that began the row. A transaction that
 * increments, deletes and increments again therefore begins two rows with the same id. If
 * that transaction is replayed after later increments by the same writer, the cell holds
 * the second row, to which the delete must not apply. The reset is skipped in that
 * case. */
static void take(struct cell *c, const struct write *w, const struct tally *seen)
{
    const struct counter_row *row = counter_row_at(&c->counter,
                                                   (struct dot){seen->writer, seen->since});

    if (row == NULL || (seen->writer == w->dot.writer && row->all.n > w->dot.n)) return;
    counter_take(&c->counter, seen, 1);
}

/* Removes the values, and resets the counter increments, that the replica which made the
 * write `w` had seen.
 *
 * A last-writer-wins register normally skips this step, because timestamps decide which
 * value survives. There are two exceptions. A delete that no client requested
 * (w->only_seen) turns the seen values into tombstones. A write with a rule for combining
 * concurrent values (`has_rule`) removes the seen values that also have a rule. */
static void remove_seen(struct cell *c, const struct write *w, bool has_rule)
{
    struct cursor in = cursor_of(w->seen);
    struct name x = {0};

    if (c->reg.lww && !w->only_seen && !has_rule) return;
    while (get_name(&in, w, &x)) {
        if (1 << x.kind & NAME_ROWS) take(c, w, &x.row);
        if (x.kind != NAME_VERSION) continue;
        const struct version *old = c->reg.lww ? reg_version(&c->reg, x.dot) : NULL;
        if (old != NULL && w->only_seen)
            reg_bury(&c->reg, x.dot);
        else if (old == NULL || old->rule.len > 0)
            reg_remove(&c->reg, &x.dot, 1);
    }
}

static void replace(struct cell *c, const struct write *w, struct clash *clash)
{
    const bool puts = w->kind == WRITE_PUT;
    struct version v = {.dot = w->dot, .time = w->time, .gone = !puts};

    if (puts) v.value = w->value;
    v.rule = write_rule(w);
    remove_seen(c, w, v.rule.len > 0);
    if (w->only_seen) return;
    if (clash != NULL) find_clash(c, w, &v, clash);
    if (puts || c->reg.lww) reg_put(&c->reg, &v, NULL, 0);
    if (!puts || w->deadline_ms == 0) return;
    const struct deadline d = {w->dot, w->dot, w->time, w->deadline_ms};
    reg_deadline(&c->reg, &d, NULL, 0);
}

static void set_row_deadline(struct cell *c, const struct deadline *d, const struct dot *replaced,
                             uint32_t n_replaced)
{
    if (has_row(c, d->of)) deadlines_put(&c->row_times, d, replaced, n_replaced);
}

static void add(struct cell *c, const struct write *w)
{
    struct cursor in = cursor_of(w->seen);
    struct dot kept[CELL_KEPT_MAX], follows = {0, 0};
    struct name x = {0};

    if (!get_name(&in, w, &x)) return;
    const uint32_t n_kept = cursor_left(&in) > 0 ? write_kept_rows(w, kept, &follows) : 0;
    const bool begins = x.row.since == x.row.n;
    /* A counter row (one writer's sum of increments) has the id of the log entry that
     * began the row. A transaction that increments, deletes and increments again
     * therefore begins two rows with the same id. Drop any expiry times of the first row,
     * so that they do not apply to the second. */
    if (begins) deadlines_drop(&c->row_times, x.dot);
    struct counter_row *row = counter_add(&c->counter, &x.row, kept, n_kept);
    if (row != NULL) row->result = w->value;
    if (row != NULL && begins) row->follows = follows;
    tidy_row_times(c);
    if (!begins || w->deadline_ms == 0) return;
    const struct deadline d = {x.dot, w->dot, w->time, w->deadline_ms};
    set_row_deadline(c, &d, NULL, 0);
}

static void set_deadlines(struct cell *c, const struct write *w, struct clash *clash)
{
    const int64_t ms = w->deadline_ms != 0 ? w->deadline_ms : INT64_MAX;
    struct deadline d = {.dot = w->dot, .time = w->time, .ms = ms};
    struct cursor in = cursor_of(w->seen);
    struct name x;
    bool of_row = false, found = false;

    while (get_name(&in, w, &x)) {
        const bool gives_way = x.kind == NAME_DEADLINE;

        if (!gives_way) {
            d.of = x.dot;
            of_row = x.kind == NAME_ROW;
            found = found || own_until(c, x.dot) > INT64_MIN;
        }
        if (of_row)
            set_row_deadline(c, &d, &x.dot, gives_way);
        else
            reg_deadline(&c->reg, &d, &x.dot, gives_way);
    }
    if (clash != NULL) clash->any = !found && cell_is_key(c);
}

bool cell_write(struct cell *c, const struct write *w, struct clash *clash)
{
    if (!write_is_sound(w, c->reg.lww)) return false;

    if (clash != NULL) *clash = (struct clash){0};
    switch (w->kind) {
    case WRITE_PUT:
    case WRITE_REMOVE: replace(c, w, clash); break;
    case WRITE_ADD: add(c, w); break;
    case WRITE_DEADLINE: set_deadlines(c, w, clash); break;
    }
    return true;
}

void cell_join(struct cell *out, const struct cell *a, const struct vector *seen_a,
               const struct cell *b, const struct vector *seen_b)
{
    reg_join(&out->reg, &a->reg, seen_a, &b->reg, seen_b);
    counter_join(&out->counter, &a->counter, seen_a, &b->counter, seen_b);
    deadlines_join(&out->row_times, &a->row_times, seen_a, &b->row_times, seen_b);
    tidy_row_times(out);
}

/* ---- reading ---- */

bool cell_shown(const struct cell *c, int64_t now_ms, struct shown *out)
{
    int64_t last = INT64_MIN;

    *out = (struct shown){.value = reg_shown(&c->reg, now_ms)};
    for (uint32_t i = 0; i < c->reg.n; i++) {
        const int64_t until = version_until(c, &c->reg.at[i]);
        if (until > last) last = until;
    }
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const int64_t until = row_until(c, &c->counter.at[i]);
        if (until > last) last = until;
        if (now_ms > until) continue;
        out->sum = amount_plus(out->sum, counter_row_sum(&c->counter.at[i]));
        out->counts = true;
    }
    if (now_ms > last) return false;
    out->deadline_ms = last < INT64_MAX ? last : 0;
    return true;
}

int64_t cell_until(const struct cell *c, struct dot part)
{
    const struct counter_row *row = counter_row_at(&c->counter, part);

    return row != NULL && !counter_row_is_empty(row) ? row_until(c, row) : own_until(c, part);
}

bool cell_is_key(const struct cell *c)
{
    for (uint32_t i = 0; i < c->reg.n; i++)
        if (!c->reg.at[i].gone) return true;
    for (uint32_t i = 0; i < c->counter.n; i++)
        if (!counter_row_is_empty(&c->counter.at[i])) return true;
    return false;
}

/* ---- removing tombstones and expired parts ---- */

/* Returns the last millisecond in which the value version `v` must be kept: its expiry
 * time or the timestamp of its write, whichever is later. Even an expired version or a
 * tombstone is needed while writes with older timestamps can still arrive, because the
 * version must override them. */
static int64_t version_needed(const struct cell *c, const struct version *v)
{
    const int64_t until = version_until(c, v), written = v->time / 1000;

    return until > written ? until : written;
}

int64_t cell_due_ms(const struct cell *c, int64_t now_ms)
{
    int64_t due = INT64_MAX;

    for (uint32_t i = 0; i < c->reg.n; i++) {
        const int64_t needed = version_needed(c, &c->reg.at[i]);
        if (needed < due) due = needed;
    }
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const int64_t until = row_until(c, &c->counter.at[i]);
        if (until < due) due = until;
    }
    if (due == INT64_MAX) return 0;
    return due > now_ms ? due : now_ms;
}

void cell_forget(struct cell *c, int64_t settled_ms)
{
    for (uint32_t i = c->reg.n; i-- > 0;) {
        const struct dot dot = c->reg.at[i].dot;

        if (version_needed(c, &c->reg.at[i]) < settled_ms) reg_remove(&c->reg, &dot, 1);
    }
    for (uint32_t i = c->counter.n; i-- > 0;) {
        const struct tally all = c->counter.at[i].all;

        if (row_until(c, &c->counter.at[i]) >= settled_ms) continue;
        counter_take(&c->counter, &all, 1);
        counter_forget(&c->counter, (struct dot){all.writer, all.n});
    }
    tidy_row_times(c);
}

bool cell_is_empty(const struct cell *c)
{
    return c->reg.n == 0 && c->counter.n == 0;
}

/* ---- digest ---- */

static uint64_t hash_words(const uint64_t *words, size_t n, uint64_t seed)
{
    return hash64_seed((struct bytes){(const uint8_t *)words, n * sizeof *words}, seed);
}

static uint64_t hash_times(const struct deadlines *d, struct dot of, uint64_t seed)
{
    for (uint32_t i = 0; i < d->n; i++) {
        const struct deadline *one = &d->at[i];
        if (!dot_equal(one->of, of)) continue;
        const uint64_t words[] = {one->dot.writer, one->dot.n, (uint64_t)one->time,
                                  (uint64_t)one->ms};
        seed = hash_words(words, 4, seed);
    }
    return seed;
}

static uint64_t hash_amount(struct amount a, uint64_t seed)
{
    uint64_t words[3] = {(uint64_t)a.whole, (uint64_t)(a.whole >> 64)};

    memcpy(&words[2], &a.part, sizeof a.part);
    return hash_words(words, 3, seed);
}

static bool stays(struct cell_digest *d, int64_t until)
{
    if (until < d->from_ms) return false;
    d->timed = d->timed || until < INT64_MAX;
    return true;
}

uint64_t cell_digest(const struct cell *c, struct cell_digest *d)
{
    uint64_t h = 0;

    for (uint32_t i = 0; i < c->reg.n; i++) {
        const struct version *v = &c->reg.at[i];
        if (!stays(d, version_until(c, v))) continue;
        const uint64_t words[] = {v->dot.writer, v->dot.n, (uint64_t)v->time,
                                  d->value(d->ctx, v->value)};
        h = hash_times(&c->reg.deadlines, v->dot, hash_words(words, 4, h));
    }
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *row = &c->counter.at[i];
        if (!stays(d, row_until(c, row))) continue;
        const uint64_t words[] = {row->all.writer, row->all.since, row->all.n, row->gone_n};
        h = hash_amount(row->gone, hash_amount(row->all.sum, hash_words(words, 4, h)));
        h = hash_times(&c->row_times, counter_row_dot(row), h);
    }
    return h;
}

/* ---- exact results of floating-point increments ---- */

/* Returns a hash that identifies the counter's value at `now_ms`. That value is the
 * latest unexpired SET plus each writer's unexpired sum of increments, so the hash covers
 * the write ids of all of these. */
static uint64_t hash_sum(const struct cell *c, int64_t now_ms)
{
    const struct version *base = reg_shown(&c->reg, now_ms);
    uint64_t h = base != NULL ? base->dot.writer ^ base->dot.n : 0;

    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *row = &c->counter.at[i];
        const uint64_t words[] = {row->all.writer, row->all.n, row->gone_n};

        if (now_ms <= row_until(c, row)) h = hash_words(words, 3, h);
    }
    return h;
}

void cell_put_result(struct buf *out, const struct cell *c, int64_t now_ms, struct bytes result)
{
    buf_put_u64(out, hash_sum(c, now_ms));
    buf_put(out, result.at, result.len);
}

struct bytes cell_result(const struct cell *c, int64_t now_ms)
{
    for (uint32_t i = 0; i < c->counter.n; i++) {
        struct cursor in = cursor_of(c->counter.at[i].result);
        uint64_t hash;

        if (get_u64(&in, &hash) && hash == hash_sum(c, now_ms))
            return (struct bytes){in.at, cursor_left(&in)};
    }
    return (struct bytes){NULL, 0};
}

/* ---- encoding ---- */

static bool has_several_rows(const struct cell *c, uint64_t writer)
{
    const struct counter_row *newest = counter_row(&c->counter, writer);

    return newest > c->counter.at && newest[-1].all.writer == writer;
}

static void put_rows(struct buf *out, const struct cell *c, struct writers *w)
{
    counter_encode(out, &c->counter, w);
    buf_put_varint(out, c->row_times.n);
    for (uint32_t i = 0; i < c->row_times.n; i++) {
        const struct dot of = c->row_times.at[i].of;

        buf_put_varint(out, writers_place(w, of.writer));
        if (has_several_rows(c, of.writer)) buf_put_varint(out, of.n);
        deadline_encode(out, &c->row_times.at[i], w);
    }
}

struct bytes cell_encode(struct buf *meta, struct buf *room, const struct cell *c,
                         struct writers *w)
{
    const size_t before = meta->len;

    room->len = 0;
    if (LIKELY(c->counter.n == 0 && c->reg.n <= 1)) return reg_encode(meta, room, &c->reg, w);

    for (uint32_t i = 0; i < c->reg.n; i++)
        check(c->reg.at[i].value.at != NULL || c->reg.at[i].value.len == 0);
    put_rows(room, c, w);
    if (c->reg.n == 1) {
        const struct bytes value = reg_encode(meta, room, &c->reg, w);
        buf_put_blob(room, (struct bytes){meta->at + before, meta->len - before});
        buf_put(room, value.at, value.len);
        meta->len = before;
    } else {
        buf_put_blob(room, (struct bytes){0});
        /* The register has no version or several, so reg_encode() appends any values to
         * `room` and leaves `meta` unchanged. */
        reg_encode(meta, room, &c->reg, w);
    }
    return buf_bytes(room);
}

static bool get_row_times(struct cursor *in, const struct writers *w, struct cell *out)
{
    uint64_t count, place, writer;

    if (!get_varint(in, &count)) return false;
    for (; count > 0; count--) {
        if (!get_varint(in, &place) || !writers_at(w, place, &writer)) return false;
        const struct counter_row *row = counter_row(&out->counter, writer);
        if (row == NULL) return false;
        struct dot of = counter_row_dot(row);
        if (has_several_rows(out, writer) && (!get_varint(in, &of.n) || !has_row(out, of)))
            return false;
        if (!deadlines_decode(in, of, w, &out->row_times)) return false;
    }
    return true;
}

static bool get_all(struct bytes value, const struct writers *w, struct cell *out)
{
    struct cursor in = cursor_of(value);
    struct bytes meta;

    if (!counter_decode(&in, w, &out->counter) || !get_row_times(&in, w, out)) return false;
    if (!get_blob(&in, &meta)) return false;
    if (!reg_decode(meta, (struct bytes){in.at, cursor_left(&in)}, w, &out->reg)) return false;
    return out->counter.n > 0 ? !out->reg.lww : out->reg.n > 1;
}

bool cell_decode(struct bytes meta, struct bytes value, const struct writers *w, struct cell *out)
{
    out->counter.n = out->row_times.n = 0;
    if (LIKELY(meta.len > 0 || value.len == 0)) return reg_decode(meta, value, w, &out->reg);

    if (get_all(value, w, out)) return true;
    out->reg.n = out->reg.deadlines.n = out->counter.n = out->row_times.n = 0;
    return false;
}
