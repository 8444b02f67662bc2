/* SPDX-License-Identifier: Apache-2.0 */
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

/* ---- parts ---- */

static struct dot began(const struct counter_row *row)
{
    return (struct dot){row->all.writer, row->all.since};
}

/* The last ms in which clients see it; INT64_MIN: there is nothing to see. */
static int64_t version_until(const struct cell *c, const struct version *v)
{
    return v->gone ? INT64_MIN : reg_deadline_ms(&c->reg, v->dot);
}

static int64_t row_until(const struct cell *c, const struct counter_row *row)
{
    return counter_row_is_empty(row) ? INT64_MIN
                                     : deadlines_longest(&c->row_times, began(row));
}

static bool has_row(const struct cell *c, struct dot since)
{
    const struct counter_row *row = counter_row(&c->counter, since.writer);

    return row != NULL && row->all.since == since.n;
}

/* G3: of rows that are not there any more. */
static void tidy_row_times(struct cell *c)
{
    for (uint32_t i = 0; i < c->row_times.n;) {
        if (has_row(c, c->row_times.at[i].of))
            i++;
        else
            deadlines_drop(&c->row_times, c->row_times.at[i].of);
    }
}

/* ---- names: what a write has seen ---- */

enum name_kind { NAME_VERSION, NAME_ROW, NAME_ROW_PARTS, NAME_DEADLINE };
enum { NAME_ROWS = 1 << NAME_ROW | 1 << NAME_ROW_PARTS };

struct name {
    enum name_kind kind;
    struct dot dot;
    struct tally row; /* as it was seen, or has become by ADD */
};

static void put_dot(struct buf *out, const struct write *w, enum name_kind kind,
                    struct dot d)
{
    const bool other = d.writer != w->dot.writer;

    buf_put_varint(out,
                   (other ? d.n : w->dot.n - d.n) << 3 | (uint64_t)kind << 1 | other);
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
        return w->kind != WRITE_ADD && get_u64(in, &out->dot.writer) && out->dot.n > 0;
    if (out->dot.n >= w->dot.n) return false;
    out->dot.n = w->dot.n - out->dot.n;
    return true;
}

/* The next name; false: there is none, or it is malformed. */
static bool get_name(struct cursor *in, const struct write *w, struct name *out)
{
    uint64_t more;

    if (!get_dot(in, w, out)) return false;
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
        [WRITE_PUT] = 1 << NAME_VERSION | NAME_ROWS,
        [WRITE_REMOVE] = 1 << NAME_VERSION | NAME_ROWS,
        [WRITE_ADD] = NAME_ROWS,
        [WRITE_DEADLINE] = 1 << NAME_VERSION | 1 << NAME_ROW | 1 << NAME_DEADLINE,
    };
    const int may = kinds[w->kind] & (lww ? ~NAME_ROWS : ~0);
    struct cursor in = cursor_of(w->seen);
    struct name x;
    uint32_t n = 0;

    for (; cursor_left(&in) > 0; n++)
        if (!get_name(&in, w, &x) || !(may >> x.kind & 1)) return false;
    if (w->only_seen && w->kind != WRITE_REMOVE) return false;
    if (w->kind == WRITE_ADD) return n == 1;
    return n > 0 || w->kind != WRITE_DEADLINE;
}

/* ---- where a write is evaluated ---- */

static void see_all(struct buf *seen, const struct cell *c, const struct write *w,
                    const struct context *context)
{
    for (uint32_t i = 0; i < c->reg.n; i++) {
        const struct dot dot = c->reg.at[i].dot;

        if (context == NULL || dot_is_among(dot, context->dots, context->n))
            put_dot(seen, w, NAME_VERSION, dot);
    }
    for (uint32_t i = 0; i < c->counter.n && context == NULL; i++)
        if (!counter_row_is_empty(&c->counter.at[i]))
            put_row(seen, w, &c->counter.at[i].all);
}

static void see_row(struct buf *seen, const struct cell *c, struct write *w,
                    struct amount more, int64_t now_ms)
{
    const struct dot dot = w->dot;
    struct tally t = counter_next(&c->counter, dot, more);
    struct shown shown;

    if (now_ms > deadlines_longest(&c->row_times, (struct dot){t.writer, t.since}))
        t = (struct tally){dot.writer, dot.n, dot.n, more}; /* G2 */
    w->deadline_ms = 0;
    if (t.since == t.n && cell_shown(c, now_ms, &shown))
        w->deadline_ms = shown.deadline_ms;
    put_row(seen, w, &t);
}

static void see_part(struct buf *seen, const struct write *w, enum name_kind kind,
                     struct dot part, const struct deadlines *d)
{
    put_dot(seen, w, kind, part);
    for (uint32_t i = 0; i < d->n; i++)
        if (dot_equal(d->at[i].of, part)) put_dot(seen, w, NAME_DEADLINE, d->at[i].dot);
}

static void see_alive(struct buf *seen, const struct cell *c, const struct write *w,
                      int64_t now_ms)
{
    for (uint32_t i = 0; i < c->reg.n; i++) {
        const struct version *v = &c->reg.at[i];

        if (now_ms <= version_until(c, v))
            see_part(seen, w, NAME_VERSION, v->dot, &c->reg.deadlines);
    }
    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *row = &c->counter.at[i];

        if (now_ms <= row_until(c, row))
            see_part(seen, w, NAME_ROW, began(row), &c->row_times);
    }
}

void cell_see(struct buf *seen, const struct cell *c, struct write *w, struct amount more,
              const struct context *context, int64_t now_ms)
{
    switch (w->kind) {
    case WRITE_PUT:
    case WRITE_REMOVE: see_all(seen, c, w, context); break;
    case WRITE_ADD: see_row(seen, c, w, more, now_ms); break;
    case WRITE_DEADLINE: see_alive(seen, c, w, now_ms); break;
    }
}

/* ---- where it is applied ---- */

static bool names(const struct write *w, struct dot version)
{
    struct cursor in = cursor_of(w->seen);
    struct name x;

    while (get_name(&in, w, &x))
        if (x.kind == NAME_VERSION && dot_equal(x.dot, version)) return true;
    return false;
}

/* A value whose time was over when the other was written is no loss: its writer may have
 * forgotten it. */
static void find_clash(const struct cell *c, const struct write *w,
                       const struct version *v, struct clash *clash)
{
    for (uint32_t i = 0; i < c->reg.n; i++) {
        const struct version *old = &c->reg.at[i];
        const bool late = c->reg.lww && version_is_later(old, v);

        if (late ? v->gone : w->time / 1000 > version_until(c, old)) continue;
        if (dot_equal(old->dot, w->dot) || names(w, old->dot)) continue;
        clash->any = true;
        clash->lost = late ? *v : c->reg.lww ? *old : (struct version){0};
    }
}

/* An EXEC may begin its row, take it away, and begin it again under the same dot.  When that
 * is done again behind later additions, the row is not the one that it took. */
static void take(struct cell *c, const struct write *w, const struct tally *seen)
{
    const struct counter_row *row = counter_row(&c->counter, seen->writer);

    if (row == NULL || (seen->writer == w->dot.writer && row->all.n > w->dot.n)) return;
    counter_take(&c->counter, seen, 1);
}

static void replace(struct cell *c, const struct write *w, struct clash *clash)
{
    const bool lww = c->reg.lww, puts = w->kind == WRITE_PUT;
    struct cursor in = cursor_of(w->seen);
    struct name x = {0};

    while (!lww && get_name(&in, w, &x)) {
        if (x.kind == NAME_VERSION)
            reg_remove(&c->reg, &x.dot, 1);
        else
            take(c, w, &x.row);
    }
    if (!lww && !puts) return;
    if (w->only_seen) {
        struct version *old = c->reg.at;
        if (c->reg.n == 0 || !names(w, old->dot)) return;
        *old = (struct version){.dot = old->dot, .time = old->time, .gone = true};
        c->reg.deadlines.n = 0;
        return;
    }

    const struct version v = {w->dot, w->time, !puts,
                              puts ? w->value : (struct bytes){0}};
    if (clash != NULL) find_clash(c, w, &v, clash);
    reg_put(&c->reg, &v, NULL, 0);
    if (!puts || w->deadline_ms == 0) return;
    const struct deadline d = {w->dot, w->dot, w->time, w->deadline_ms};
    reg_deadline(&c->reg, &d, NULL, 0);
}

static void set_row_deadline(struct cell *c, const struct deadline *d,
                             const struct dot *replaced, uint32_t n_replaced)
{
    if (has_row(c, d->of)) deadlines_put(&c->row_times, d, replaced, n_replaced);
}

static void add(struct cell *c, const struct write *w)
{
    struct cursor in = cursor_of(w->seen);
    struct name x = {0};

    if (!get_name(&in, w, &x)) return;
    const bool begins = x.row.since == x.row.n;
    if (begins) deadlines_drop(&c->row_times, x.dot); /* an EXEC may begin it twice */
    counter_add(&c->counter, &x.row);
    tidy_row_times(c);
    if (!begins || w->deadline_ms == 0) return;
    const struct deadline d = {x.dot, w->dot, w->time, w->deadline_ms};
    set_row_deadline(c, &d, NULL, 0);
}

static void set_deadlines(struct cell *c, const struct write *w)
{
    const int64_t ms = w->deadline_ms != 0 ? w->deadline_ms : INT64_MAX;
    struct deadline d = {.dot = w->dot, .time = w->time, .ms = ms};
    struct cursor in = cursor_of(w->seen);
    struct name x;
    bool of_row = false;

    while (get_name(&in, w, &x)) {
        const bool gives_way = x.kind == NAME_DEADLINE;

        if (!gives_way) {
            d.of = x.dot;
            of_row = x.kind == NAME_ROW;
        }
        if (of_row)
            set_row_deadline(c, &d, &x.dot, gives_way);
        else
            reg_deadline(&c->reg, &d, &x.dot, gives_way);
    }
}

bool cell_write(struct cell *c, const struct write *w, struct clash *clash)
{
    if (!write_is_sound(w, c->reg.lww)) return false;

    if (clash != NULL) clash->any = false;
    switch (w->kind) {
    case WRITE_PUT:
    case WRITE_REMOVE: replace(c, w, clash); break;
    case WRITE_ADD: add(c, w); break;
    case WRITE_DEADLINE: set_deadlines(c, w); break;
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

bool cell_is_key(const struct cell *c)
{
    for (uint32_t i = 0; i < c->reg.n; i++)
        if (!c->reg.at[i].gone) return true;
    for (uint32_t i = 0; i < c->counter.n; i++)
        if (!counter_row_is_empty(&c->counter.at[i])) return true;
    return false;
}

/* ---- forgetting ---- */

/* The last ms in which somebody may need it.  A version whose own time is ahead of the clocks
 * still has to hide older ones. */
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
        const uint64_t words[] = {row->all.writer, row->all.since, row->all.n,
                                  row->gone_n};
        h = hash_amount(row->gone, hash_amount(row->all.sum, hash_words(words, 4, h)));
        h = hash_times(&c->row_times, began(row), h);
    }
    return h;
}

/* ---- encoding ---- */

static void put_rows(struct buf *out, const struct cell *c, struct writers *w)
{
    counter_encode(out, &c->counter, w);
    buf_put_varint(out, c->row_times.n);
    for (uint32_t i = 0; i < c->row_times.n; i++) {
        buf_put_varint(out, writers_place(w, c->row_times.at[i].of.writer));
        deadline_encode(out, &c->row_times.at[i], w);
    }
}

struct bytes cell_encode(struct buf *meta, struct buf *room, const struct cell *c,
                         struct writers *w)
{
    const size_t before = meta->len;

    room->len = 0;
    if (LIKELY(c->counter.n == 0 && c->reg.n <= 1))
        return reg_encode(meta, room, &c->reg, w);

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
        reg_encode(meta, room, &c->reg, w); /* behind it */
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
        if (row == NULL || !deadlines_decode(in, began(row), w, &out->row_times))
            return false;
    }
    return true;
}

static bool get_all(struct bytes value, const struct writers *w, struct cell *out)
{
    struct cursor in = cursor_of(value);
    struct bytes meta;

    if (!counter_decode(&in, w, &out->counter) || !get_row_times(&in, w, out))
        return false;
    if (!get_blob(&in, &meta)) return false;
    if (!reg_decode(meta, (struct bytes){in.at, cursor_left(&in)}, w, &out->reg))
        return false;
    return !out->reg.lww && (out->counter.n > 0 || out->reg.n > 1);
}

bool cell_decode(struct bytes meta, struct bytes value, const struct writers *w,
                 struct cell *out)
{
    out->counter.n = out->row_times.n = 0;
    if (LIKELY(meta.len > 0 || value.len == 0))
        return reg_decode(meta, value, w, &out->reg);

    if (get_all(value, w, out)) return true;
    out->reg.n = out->reg.deadlines.n = out->counter.n = out->row_times.n = 0;
    return false;
}
