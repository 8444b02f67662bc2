/* SPDX-License-Identifier: Apache-2.0 */
/* Implements cell_play.h: the reference model of a cell, and the real writes for a
 * history. */
#include "crdt/cell_play.h"

#include "base/check.h"
#include "mem_test_alloc.h"

static const uint8_t letters[WRITES_MAX + 1] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUV";

/* ---- the model ---- */

static bool is_addition(const struct play *p, uint32_t i)
{
    return !p->lww && p->h->at[i].kind == INCR;
}

static bool is_put(const struct play *p, uint32_t i)
{
    const uint32_t kind = p->h->at[i].kind;

    return kind == SET || kind == SET_EX || kind == RESOLVE || (kind == INCR && p->lww);
}

static bool is_removal(const struct play *p, uint32_t i)
{
    return p->h->at[i].kind == DEL || p->h->at[i].kind == DROP;
}

static bool is_later_event(const struct play *p, uint32_t i, uint32_t than)
{
    const struct event *a = &p->h->at[i], *b = &p->h->at[than];

    return a->time != b->time ? a->time > b->time : a->site < b->site;
}

static writes latest_of(const struct play *p, writes set)
{
    uint32_t latest = NONE;

    for (uint32_t i = 0; i < p->h->n; i++)
        if (has(set, i) && (latest == NONE || is_later_event(p, i, latest))) latest = i;
    return latest == NONE ? 0 : only(latest);
}

static writes versions_of(const struct play *p, writes set)
{
    writes left = 0, replaced = 0;

    for (uint32_t i = 0; i < p->h->n; i++) {
        if (!has(set, i)) continue;
        if (is_put(p, i) || (p->lww && is_removal(p, i))) left |= only(i);
        replaced |= p->replaces[i];
    }
    return p->lww ? latest_of(p, left) : left & ~replaced;
}

/* Returns the last increment of each site in `set`. Each of these increments stands for
 * the site's current counter row. */
static writes rows_of(const struct play *p, writes set)
{
    uint32_t last[SITES_MAX];
    writes rows = 0;

    for (uint32_t i = 0; i < SITES_MAX; i++)
        last[i] = NONE;
    for (uint32_t i = 0; i < p->h->n; i++)
        if (has(set, i) && is_addition(p, i)) last[p->h->at[i].site] = i;
    for (uint32_t i = 0; i < SITES_MAX; i++)
        if (last[i] != NONE) rows |= only(last[i]);
    return rows;
}

static bool is_taken(const struct play *p, writes set, uint32_t addition)
{
    for (uint32_t by = 0; by < p->h->n; by++)
        if (has(set, by) && has(p->takes[by], addition)) return true;
    return false;
}

/* Returns the writes in `set` whose expiry time for `part` has not been replaced. of[i]
 * is the set of parts whose expiry time write i sets. */
static writes deadlines_of(const struct play *p, writes set, const writes *of, uint32_t part)
{
    writes left = 0, replaced = 0;

    for (uint32_t i = 0; i < p->h->n; i++) {
        if (!has(set, i) || !has(of[i], part)) continue;
        left |= only(i);
        replaced |= p->h->at[i].past;
    }
    return p->lww ? latest_of(p, left) : left & ~replaced;
}

static int64_t until_of(const struct play *p, writes set, const writes *of, uint32_t part)
{
    const writes left = deadlines_of(p, set, of, part);
    int64_t until = 0;

    for (uint32_t i = 0; i < p->h->n; i++)
        if (has(left, i) && p->until[i] > until) until = p->until[i];
    return left != 0 ? until : INT64_MAX;
}

/* The parts of a cell that clients can see, and the time until which the key exists. A
 * counter row is identified by the row's first increment. */
struct alive {
    writes versions, rows;
    int64_t until;
};

static struct alive alive_at(const struct play *p, writes set, int64_t now_ms)
{
    const writes versions = versions_of(p, set), rows = rows_of(p, set);
    struct alive alive = {0};

    for (uint32_t i = 0; i < p->h->n; i++) {
        int64_t until = 0;
        if (has(versions, i) && !is_removal(p, i)) {
            until = until_of(p, set, p->ends, i);
            if (now_ms <= until) alive.versions |= only(i);
        } else if (has(rows, i) && !is_taken(p, set, i)) {
            until = until_of(p, set, p->ends_rows, p->row[i]);
            if (now_ms <= until) alive.rows |= only(p->row[i]);
        }
        if (until > alive.until) alive.until = until;
    }
    return alive;
}

/* ---- building a cell from the model ---- */

static struct amount amount_of(const struct play *p, uint32_t i)
{
    /* Each write adds a different digit, so a sum shows which writes were applied.
     * Fractions are halves, which are exact in floating point. */
    const bool part = p->h->at[i].dot.n % 3 == 0;

    return (struct amount){part ? 0 : (counter_int_t)1 << 2 * i, part ? i + 0.5 : 0};
}

static void model_row(const struct play *p, writes set, uint32_t last, struct cell *out)
{
    const struct dot dot = p->h->at[last].dot, first = p->h->at[p->row[last]].dot;
    struct increment_sum all = {.writer = dot.writer, .since = first.n, .n = dot.n}, gone = {0};

    for (uint32_t i = 0; i <= last; i++) {
        if (!has(set, i) || p->row[i] != p->row[last]) continue;
        all.sum = amount_add(all.sum, amount_of(p, i));
        if (is_taken(p, set, i))
            gone = (struct increment_sum){dot.writer, first.n, p->h->at[i].dot.n, all.sum};
    }
    counter_apply_increment(&out->counter, &all, NULL, 0);
    if (gone.n > 0) counter_apply_reset(&out->counter, &gone, 1);
}

static void model_deadlines(const struct play *p, writes set, const writes *of, uint32_t part,
                            struct expiry_set *out)
{
    const writes left = deadlines_of(p, set, of, part);

    for (uint32_t i = 0; i < p->h->n; i++) {
        const struct event *e = &p->h->at[i];
        const struct part_expiry d = {p->h->at[part].dot, e->dot, e->time * 1000, p->until[i]};
        if (has(left, i)) expiry_set_put(out, &d, NULL, 0);
    }
}

void play_model(const struct play *p, writes set, struct cell *out)
{
    const writes versions = versions_of(p, set), rows = rows_of(p, set);

    check(cell_decode((struct bytes){0}, (struct bytes){0}, &p->writers, out));
    for (uint32_t i = 0; i < p->h->n; i++) {
        if (has(versions, i)) {
            const struct event *e = &p->h->at[i];
            struct value_version v = {e->dot, e->time * 1000, is_removal(p, i), {0}, {0}};
            if (!v.is_tombstone) v.value = (struct bytes){&letters[i], 1};
            reg_apply_write(&out->reg, &v, NULL, 0);
            if (!v.is_tombstone) model_deadlines(p, set, p->ends, i, &out->reg.expiries);
        }
        if (!has(rows, i)) continue;
        model_row(p, set, i, out);
        model_deadlines(p, set, p->ends_rows, p->row[i], &out->row_expiries);
    }
}

/* ---- creating and applying writes ---- */

static uint32_t first_of(const struct play *p, writes versions)
{
    uint32_t first = NONE;

    for (uint32_t i = 0; i < p->h->n; i++)
        if (has(versions, i) &&
            (first == NONE || dot_compare(p->h->at[i].dot, p->h->at[first].dot) < 0))
            first = i;
    return first;
}

/* Computes the model of write `i` from the writes that the write's site had seen. */
static void model_write(struct play *p, uint32_t i)
{
    const struct event *e = &p->h->at[i];
    const writes past = e->past, versions = versions_of(p, past);
    const struct alive alive = alive_at(p, past, e->time);
    const int64_t lasts = alive.versions | alive.rows ? alive.until : INT64_MAX;

    p->replaces[i] = p->takes[i] = p->ends[i] = p->ends_rows[i] = 0;
    p->row[i] = NONE;
    p->until[i] = e->kind == PERSIST ? INT64_MAX : e->kind == INCR ? lasts : e->time + i * 7 % 5;
    if (e->kind == SET || e->kind == SET_EX || e->kind == DEL) {
        p->replaces[i] = p->takes[i] = past;
    } else if (e->kind == RESOLVE || e->kind == DROP) {
        const uint32_t first = first_of(p, versions);
        p->replaces[i] = first != NONE ? only(first) : 0;
    } else if (is_addition(p, i)) {
        p->row[i] = i;
        for (uint32_t j = 0; j < i; j++)
            if (has(past, j) && p->h->at[j].site == e->site && p->row[j] != NONE &&
                has(alive.rows, p->row[j]))
                p->row[i] = p->row[j];
        if (p->row[i] == i && lasts != INT64_MAX) p->ends_rows[i] = only(i);
    }
    if (e->kind == EXPIRE || e->kind == PERSIST) {
        p->ends[i] = alive.versions;
        p->ends_rows[i] = alive.rows;
    }
    if (e->kind == SET_EX || (p->lww && e->kind == INCR && lasts != INT64_MAX))
        p->ends[i] = only(i);
}

static void make_write(struct play *p, uint32_t i, const struct cell *c)
{
    const struct event *e = &p->h->at[i];
    const uint32_t first = first_of(p, versions_of(p, e->past));
    const struct version_context read = {&p->h->at[first != NONE ? first : 0].dot, first != NONE};
    struct cell_write *w = &p->sent[i];
    struct visible_state shown;

    *w = (struct cell_write){.kind = WRITE_PUT, .dot = e->dot, .time = e->time * 1000};
    if (e->kind == EXPIRE || e->kind == PERSIST) w->kind = WRITE_EXPIRY;
    if (is_addition(p, i)) w->kind = WRITE_ADD;
    if (is_removal(p, i)) w->kind = WRITE_REMOVE;
    if (is_put(p, i)) w->value = (struct bytes){&letters[i], 1};
    if (e->kind == SET_EX || e->kind == EXPIRE) w->expires_at_ms = p->until[i];
    if (e->kind == INCR && cell_visible_state(c, e->time, &shown))
        w->expires_at_ms = shown.expires_at_ms;

    p->seen[i].len = 0;
    cell_prepare_write(&p->seen[i], c, w, amount_of(p, i),
                       e->kind == RESOLVE || e->kind == DROP ? &read : NULL, e->time);
    w->seen = buf_bytes(&p->seen[i]);
    if (w->kind == WRITE_EXPIRY && w->seen.len == 0) w->kind = 0;
}

void play_history(struct play *p, const struct history *h, uint32_t base, int64_t settled_ms)
{
    struct cell c = cell_new(&p->mem, p->lww);
    const writes then = only(base) - 1;

    p->h = h;
    for (uint32_t i = 0; i < h->n; i++) {
        const bool forgets = settled_ms > 0 && i >= base && h->at[i].site % 2 == 0;
        model_write(p, i);
        c.reg.n = c.reg.expiries.n = c.counter.n = c.row_expiries.n = 0;
        play_hear(p, 0, forgets ? then : h->at[i].past, 0, &c);
        if (forgets) {
            cell_remove_garbage(&c, settled_ms);
            play_hear(p, then, h->at[i].past, 0, &c);
        }
        make_write(p, i, &c);
    }
    cell_free(&c);
    p->histories++;
}

void play_write(const struct play *p, uint32_t i, struct cell *c)
{
    if (p->sent[i].kind != 0) check(cell_apply_write(c, &p->sent[i], NULL));
}

void play_hear(const struct play *p, writes heard, writes set, uint64_t seed, struct cell *c)
{
    struct prng turns = prng_seed(seed);

    while (heard != set) {
        const uint64_t turn = seed == 0 ? 0 : prng_next(&turns);
        const uint32_t i = history_next(p->h, heard, set & ~heard, turn);
        play_write(p, i, c);
        heard |= only(i);
    }
}

/* ---- cells ---- */

bool play_same(struct play *p, const struct cell *a, const struct cell *b)
{
    p->meta[0].len = p->meta[1].len = 0;
    const struct bytes x = cell_encode(&p->meta[0], &p->room[0], a, &p->writers);
    const struct bytes y = cell_encode(&p->meta[1], &p->room[1], b, &p->writers);
    return bytes_equal(x, y) && bytes_equal(buf_bytes(&p->meta[0]), buf_bytes(&p->meta[1]));
}

void play_store(struct play *p, struct cell *c)
{
    p->meta[0].len = 0;
    const struct bytes value = cell_encode(&p->meta[0], &p->room[0], c, &p->writers);
    check(cell_decode(buf_bytes(&p->meta[0]), value, &p->writers, c));
    /* The decoded values point into p->room, which will be reused. Point them at the
     * static array `letters` instead. */
    for (uint32_t i = 0; i < c->reg.n; i++)
        if (!c->reg.at[i].is_tombstone)
            c->reg.at[i].value.at = memchr(letters, *c->reg.at[i].value.at, WRITES_MAX);
}

void play_begin(struct play *p, bool lww)
{
    *p = (struct play){.mem = mem_for_test(), .lww = lww};
    p->writers = writer_table_new(&p->mem);
    for (uint32_t i = 0; i < WRITES_MAX; i++)
        p->seen[i] = buf_new(&p->mem);
    for (uint32_t i = 0; i < 2; i++) {
        p->meta[i] = buf_new(&p->mem);
        p->room[i] = buf_new(&p->mem);
    }
}

void play_end(struct play *p)
{
    for (uint32_t i = 0; i < WRITES_MAX; i++)
        buf_free(&p->seen[i]);
    for (uint32_t i = 0; i < 2; i++) {
        buf_free(&p->meta[i]);
        buf_free(&p->room[i]);
    }
    writer_table_free(&p->writers);
    check(p->mem.used == 0);
}
