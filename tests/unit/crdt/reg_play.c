/* SPDX-License-Identifier: Apache-2.0 */
/* Implements reg_play.h: the reference model of a register, and the real writes for a
 * history. */
#include "crdt/reg_play.h"

#include "base/check.h"
#include "mem_test_alloc.h"

static const uint8_t letters[WRITES_MAX + 1] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUV";

/* ---- the model ---- */

static bool is_put(uint32_t kind)
{
    return kind == SET || kind == ADD || kind == SET_EX || kind == RESOLVE;
}

static bool is_later_write(const struct play *p, uint32_t i, uint32_t than)
{
    const struct event *a = &p->h->at[i], *b = &p->h->at[than];

    return a->time != b->time ? a->time > b->time : a->site < b->site;
}

static bool replaces(const struct play *p, uint32_t by, uint32_t i)
{
    const struct event *w = &p->h->at[by];

    if (w->kind == RESOLVE) return p->first[by] == i;
    return (w->kind == SET || w->kind == DEL || w->kind == SET_EX) && has(w->past, i);
}

static writes left_of(const struct play *p, writes set)
{
    writes left = 0;
    uint32_t latest = NONE;

    for (uint32_t i = 0; i < p->h->n; i++) {
        if (!has(set, i) || !(is_put(p->h->at[i].kind) || (p->lww && p->h->at[i].kind == DEL)))
            continue;
        if (latest == NONE || is_later_write(p, i, latest)) latest = i;
        left |= only(i);
        for (uint32_t by = 0; by < p->h->n; by++)
            if (has(set, by) && replaces(p, by, i)) left &= ~only(i);
    }
    if (!p->lww) return left;
    return latest == NONE ? 0 : only(latest);
}

static writes deadlines_of(const struct play *p, writes set, uint32_t version)
{
    writes left = 0;
    uint32_t latest = NONE;

    for (uint32_t i = 0; i < p->h->n; i++) {
        if (!has(set, i) || !has(p->of[i], version)) continue;
        if (latest == NONE || is_later_write(p, i, latest)) latest = i;
        left |= only(i);
        for (uint32_t by = 0; by < p->h->n; by++)
            if (has(set, by) && has(p->of[by], version) && has(p->h->at[by].past, i))
                left &= ~only(i);
    }
    return p->lww && latest != NONE ? only(latest) : left;
}

static uint32_t shown_of(const struct play *p, writes set)
{
    const writes left = left_of(p, set);
    uint32_t shown = NONE;

    for (uint32_t i = 0; i < p->h->n; i++)
        if (has(left, i) && (shown == NONE || is_later_write(p, i, shown))) shown = i;
    return shown != NONE && p->h->at[shown].kind == DEL ? NONE : shown;
}

/* Returns the write in `set` with the lowest dot above `from`, or NONE if there is no
 * such write. `from` may be NULL. */
static uint32_t next_dot(const struct play *p, writes set, const struct dot *from)
{
    uint32_t next = NONE;

    for (uint32_t i = 0; i < p->h->n; i++) {
        const struct dot dot = p->h->at[i].dot;
        if (!has(set, i) || (from != NULL && dot_compare(dot, *from) <= 0)) continue;
        if (next == NONE || dot_compare(dot, p->h->at[next].dot) < 0) next = i;
    }
    return next;
}

static bool is_version(const struct play *p, const struct value_version *v, uint32_t i)
{
    const struct event *w = &p->h->at[i];

    if (dot_compare(v->dot, w->dot) != 0 || v->time != w->time) return false;
    if (w->kind == DEL) return v->is_tombstone && v->value.len == 0;
    return !v->is_tombstone && v->value.len == 1 && *v->value.at == letters[i];
}

bool play_agrees(const struct play *p, const struct reg *r, writes set)
{
    const writes left = left_of(p, set);
    const struct dot *at = NULL;
    uint32_t n = 0, n_deadlines = 0, i;

    for (; (i = next_dot(p, left, at)) != NONE; at = &p->h->at[i].dot) {
        if (n == r->n || !is_version(p, &r->at[n++], i)) return false;

        const writes ends = deadlines_of(p, set, i);
        const struct dot *from = NULL;
        uint32_t j;
        for (; (j = next_dot(p, ends, from)) != NONE; from = &p->h->at[j].dot) {
            if (n_deadlines == r->expiries.n) return false;
            const struct part_expiry *d = &r->expiries.at[n_deadlines++];
            if (dot_compare(d->part, p->h->at[i].dot) || dot_compare(d->dot, p->h->at[j].dot) ||
                d->time != p->h->at[j].time ||
                d->expires_at_ms != p->changes[j].deadline.expires_at_ms)
                return false;
        }
    }
    return n == r->n && n_deadlines == r->expiries.n;
}

/* ---- creating and applying writes ---- */

static void apply(struct reg *r, const struct change *c)
{
    if (c->puts) reg_apply_write(r, &c->version, c->replaced, c->n_replaced);
    for (uint32_t i = 0; i < c->n_of; i++) {
        struct part_expiry d = c->deadline;
        d.part = c->of[i];
        reg_set_expiry(r, &d, c->ended, c->n_ended);
    }
}

void play_hear(const struct play *p, writes set, uint64_t seed, struct reg *out)
{
    struct prng turns = prng_seed(seed);

    out->n = out->expiries.n = 0;
    for (writes heard = 0; heard != set;) {
        const uint64_t turn = seed == 0 ? 0 : prng_next(&turns);
        const uint32_t i = history_next(p->h, heard, set & ~heard, turn);
        apply(out, &p->changes[i]);
        heard |= only(i);
    }
}

static void add_dot(struct dot *dots, uint32_t *n, struct dot dot)
{
    for (uint32_t i = 0; i < *n; i++)
        if (dot_compare(dots[i], dot) == 0) return;
    dots[(*n)++] = dot;
}

static void make_change(struct play *p, uint32_t i, const struct reg *seen)
{
    const struct event *w = &p->h->at[i];
    const struct value_version *shown = reg_visible_version(seen, 0);
    struct change *c = &p->changes[i];

    c->n_replaced = c->n_of = c->n_ended = 0;
    c->puts = w->kind != EXPIRE && w->kind != PERSIST;
    c->version = (struct value_version){w->dot, w->time, w->kind == DEL, {0}, {0}};
    if (w->kind != DEL) c->version.value = (struct bytes){&letters[i], 1};
    for (uint32_t j = 0; j < seen->n && !p->lww && w->kind != ADD; j++)
        if (j == 0 || w->kind != RESOLVE) c->replaced[c->n_replaced++] = seen->at[j].dot;

    c->deadline = (struct part_expiry){{0}, w->dot, w->time, (i * 7 % 5 + 1) * 100};
    if (w->kind == PERSIST) c->deadline.expires_at_ms = INT64_MAX;
    if (w->kind == SET_EX) c->of[c->n_of++] = w->dot;
    if (w->kind == PERSIST && shown != NULL) c->of[c->n_of++] = shown->dot;
    for (uint32_t j = 0; j < seen->n && w->kind == EXPIRE; j++)
        c->of[c->n_of++] = seen->at[j].dot;
    for (uint32_t j = 0; j < seen->expiries.n && !p->lww; j++)
        add_dot(c->ended, &c->n_ended, seen->expiries.at[j].dot);
}

void play_history(struct play *p, const struct history *h)
{
    struct reg seen = reg_new(&p->mem, p->lww);

    p->h = h;
    for (uint32_t i = 0; i < h->n; i++) {
        const struct event *w = &h->at[i];
        play_hear(p, w->past, 0, &seen);
        make_change(p, i, &seen);
        p->first[i] = w->kind == RESOLVE ? next_dot(p, left_of(p, w->past), NULL) : NONE;
        const uint32_t shown = shown_of(p, w->past);
        p->of[i] = w->kind == SET_EX ? only(i) : 0;
        if (w->kind == PERSIST && shown != NONE) p->of[i] = only(shown);
        if (w->kind == EXPIRE && shown != NONE) p->of[i] = left_of(p, w->past);
    }
    reg_free(&seen);
    p->histories++;
}

static struct site site_new(struct play *p)
{
    return (struct site){0, reg_new(&p->mem, p->lww), version_vector_new(&p->mem)};
}

static void site_free(struct site *s)
{
    reg_free(&s->reg);
    version_vector_free(&s->seen);
}

void play_begin(struct play *p, bool lww)
{
    p->lww = lww;
    p->mem = mem_for_test();
    p->writers = writer_table_new(&p->mem);
    p->meta = buf_new(&p->mem);
    p->room = buf_new(&p->mem);
    p->histories = 0;
    for (uint32_t i = 0; i < STATES_MAX; i++)
        p->sites[i] = site_new(p);
    for (uint32_t i = 0; i < SPARE; i++)
        p->spare[i] = site_new(p);
}

void play_end(struct play *p)
{
    for (uint32_t i = 0; i < STATES_MAX; i++)
        site_free(&p->sites[i]);
    for (uint32_t i = 0; i < SPARE; i++)
        site_free(&p->spare[i]);
    buf_free(&p->meta);
    buf_free(&p->room);
    writer_table_free(&p->writers);
    check(p->mem.used == 0);
}

/* ---- sites ---- */

void site_hear(const struct play *p, struct site *s, writes set)
{
    s->heard = set;
    play_hear(p, set, 0, &s->reg);
    history_vector(p->h, set, &s->seen);
}

void site_join(struct play *p, struct site *out, const struct site *a, const struct site *b)
{
    out->heard = a->heard | b->heard;
    reg_merge(&out->reg, &a->reg, &a->seen, &b->reg, &b->seen);
    history_vector(p->h, out->heard, &out->seen);
}

bool is_same_reg(const struct reg *a, const struct reg *b)
{
    bool same = a->n == b->n && a->expiries.n == b->expiries.n;

    for (uint32_t i = 0; same && i < a->n; i++) {
        const struct value_version *x = &a->at[i], *y = &b->at[i];
        same = dot_compare(x->dot, y->dot) == 0 && x->time == y->time &&
               x->is_tombstone == y->is_tombstone && bytes_equal(x->value, y->value);
    }
    for (uint32_t i = 0; same && i < a->expiries.n; i++) {
        const struct part_expiry *x = &a->expiries.at[i], *y = &b->expiries.at[i];
        same = dot_compare(x->part, y->part) == 0 && dot_compare(x->dot, y->dot) == 0 &&
               x->time == y->time && x->expires_at_ms == y->expires_at_ms;
    }
    return same;
}

bool comes_back(struct play *p, const struct reg *r)
{
    struct reg back = reg_new(&p->mem, p->lww);

    p->meta.len = p->room.len = 0;
    const struct bytes value = reg_encode(&p->meta, &p->room, r, &p->writers);
    const bool same = reg_decode(buf_bytes(&p->meta), value, &p->writers, &back) &&
                      is_same_reg(&back, r);
    reg_free(&back);
    return same;
}
