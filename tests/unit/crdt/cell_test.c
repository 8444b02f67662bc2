/* SPDX-License-Identifier: Apache-2.0 */
/* Tests cells (crdt/cell.h): single writes, conflict reports, tombstone removal and the
 * encoding. Two sites (replicas), A and B, each have one cell. G1 to G4 are invariants in
 * crdt/cell.h. Ids such as C1 are scenarios in docs/internals/scenarios.md. */
#include "unit.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "crdt/cell_play.h"
#include "mem_test_alloc.h"

enum { SENT_MAX = 32 };

struct two {
    struct mem mem;
    struct cell at[2];
    /* For each site, the conflict that the last applied write reported. */
    struct write_conflict clash[2];
    uint64_t n[2];
    int64_t now_ms;
    /* Storage for the `seen` bytes of the most recent writes. */
    struct buf seen[SENT_MAX];
    uint32_t sent;
};

static void two_begin(struct two *t, bool lww)
{
    *t = (struct two){.mem = mem_for_test(), .now_ms = 1000};
    for (int i = 0; i < 2; i++)
        t->at[i] = cell_new(&t->mem, lww);
    for (int i = 0; i < SENT_MAX; i++)
        t->seen[i] = buf_new(&t->mem);
}

static void two_end(struct two *t)
{
    for (int i = 0; i < 2; i++)
        cell_free(&t->at[i]);
    for (int i = 0; i < SENT_MAX; i++)
        buf_free(&t->seen[i]);
    assert_int_equal(t->mem.used, 0);
}

static void hear(struct two *t, uint32_t site, const struct cell_write *w)
{
    assert_true(cell_apply_write(&t->at[site], w, &t->clash[site]));
}

static void see(struct two *t, uint32_t site, struct cell_write *w, int64_t more,
                const struct version_context *context)
{
    struct buf *seen = &t->seen[t->sent++ % SENT_MAX];

    seen->len = 0;
    cell_prepare_write(seen, &t->at[site], w, (struct amount){more, 0}, context, t->now_ms);
    w->seen = buf_bytes(seen);
}

/* Applies a new write on `site` only, and returns the write. `what` is the value, or the
 * increment as text. */
static struct cell_write write_at(struct two *t, uint32_t site, enum write_kind kind,
                                  const char *what, int64_t deadline_ms)
{
    struct cell_write w = {.kind = kind, .dot = {site + 1, ++t->n[site]}};

    w.time = ++t->now_ms * 1000;
    w.expires_at_ms = deadline_ms;
    if (kind == WRITE_PUT) w.value = bytes_of_str(what);
    see(t, site, &w, kind == WRITE_ADD ? atoi(what) : 0, NULL);
    hear(t, site, &w);
    return w;
}

static void both(struct two *t, uint32_t site, enum write_kind kind, const char *what,
                 int64_t deadline_ms)
{
    const struct cell_write w = write_at(t, site, kind, what, deadline_ms);

    hear(t, !site, &w);
}

/* Makes concurrent writes on A and B and then applies each on the other site. A's write
 * has the earlier timestamp. */
static void apart(struct two *t, enum write_kind kind_a, const char *a, enum write_kind kind_b,
                  const char *b)
{
    const struct cell_write of_a = write_at(t, A, kind_a, a, 0);
    const struct cell_write of_b = write_at(t, B, kind_b, b, 0);

    hear(t, A, &of_b);
    hear(t, B, &of_a);
}

/* Asserts that both sites show `want`. For example, "b+2" means the value "b" and a
 * counter sum of 2, and "-" means that the key does not exist. */
static void assert_shown(const struct two *t, int64_t now_ms, const char *want)
{
    for (int i = 0; i < 2; i++) {
        struct visible_state shown;
        char text[32] = "-";

        if (cell_visible_state(&t->at[i], now_ms, &shown)) text[0] = 0;
        if (shown.value != NULL) strcat(text, (const char *)shown.value->value.at);
        if (shown.has_increments) snprintf(text + strlen(text), 12, "+%d", (int)shown.sum.integer);
        assert_string_equal(text, want);
    }
}

/* ---- what clients see ---- */

static void a_set_takes_what_it_saw_of_a_counter(void **state)
{
    (void)state;
    struct two t;
    two_begin(&t, false);

    both(&t, A, WRITE_ADD, "5", 0); /* Scenarios C3, C4 and C7. */
    apart(&t, WRITE_REMOVE, NULL, WRITE_ADD, "1");
    assert_shown(&t, t.now_ms, "+1");
    both(&t, A, WRITE_PUT, "5", 0);
    apart(&t, WRITE_PUT, "100", WRITE_ADD, "2"); /* Scenario C4b. */
    assert_shown(&t, t.now_ms, "100+2");
    both(&t, B, WRITE_REMOVE, NULL, 0);
    assert_shown(&t, t.now_ms, "-");
    two_end(&t);
}

/* Invariants G2 and G3 of crdt/cell.h. */
static void each_part_is_over_for_itself(void **state)
{
    (void)state;
    struct two t;
    two_begin(&t, false);

    both(&t, A, WRITE_PUT, "5", 2000);
    both(&t, B, WRITE_ADD, "1", 0); /* The new row inherits the key's expiry time. */
    assert_shown(&t, 2000, "5+1");
    assert_shown(&t, 2001, "-");
    both(&t, A, WRITE_EXPIRY, NULL, 3000);
    both(&t, B, WRITE_ADD, "1", 0);
    assert_shown(&t, 3000, "5+2");
    assert_shown(&t, 3001, "-");

    t.now_ms = 3000;
    both(&t, B, WRITE_ADD, "7", 0); /* The old row has expired, so a new row begins. */
    assert_shown(&t, 3001, "+7");
    assert_int_equal(t.at[A].row_expiries.n, 0);
    apart(&t, WRITE_PUT, "a", WRITE_PUT, "b");
    const struct cell_write ends = write_at(&t, B, WRITE_EXPIRY, NULL, 4000);
    hear(&t, A, &ends);
    both(&t, A, WRITE_ADD, "1", 0); /* This increment expires together with the key. */
    assert_shown(&t, 4000, "b+1");
    assert_shown(&t, 4001, "-");
    both(&t, A, WRITE_EXPIRY, NULL, 0); /* An expiry time of 0 acts as PERSIST. */
    assert_shown(&t, 4001, "b+1");
    two_end(&t);
}

static void a_context_replaces_what_its_client_saw(void **state)
{
    (void)state;
    struct two t;
    two_begin(&t, false);

    apart(&t, WRITE_PUT, "a", WRITE_PUT, "b");
    both(&t, B, WRITE_ADD, "3", 0);
    const struct dot read[] = {{1, 1}, {9, 9}};
    struct cell_write w = {.kind = WRITE_REMOVE, .dot = {1, 2}, .time = 9};
    see(&t, A, &w, 0, &(struct version_context){read, 2});
    assert_int_equal(w.seen.len, 1);
    hear(&t, A, &w);
    hear(&t, B, &w);
    assert_shown(&t, t.now_ms, "b+3");
    two_end(&t);
}

static void a_key_counts_without_a_clock(void **state)
{
    (void)state;
    for (int lww = 0; lww <= 1; lww++) {
        struct two t;
        two_begin(&t, lww);

        assert_true(cell_is_empty(&t.at[A]));
        both(&t, A, WRITE_PUT, "a", 1);
        assert_shown(&t, t.now_ms, "-");
        assert_true(cell_counts_as_key(&t.at[A]));
        both(&t, A, WRITE_REMOVE, NULL, 0);
        assert_false(cell_counts_as_key(&t.at[A]));
        assert_int_equal(cell_is_empty(&t.at[A]), !lww);
        if (!lww) {
            both(&t, A, WRITE_ADD, "1", 0);
            assert_true(cell_counts_as_key(&t.at[A]));
            both(&t, B, WRITE_REMOVE, NULL, 0);
            assert_false(cell_counts_as_key(&t.at[A]));
            assert_false(cell_is_empty(&t.at[A]));
        }
        two_end(&t);
    }
}

static void assert_same(struct two *t)
{
    struct buf meta[2] = {buf_new(&t->mem), buf_new(&t->mem)};
    struct buf room[2] = {buf_new(&t->mem), buf_new(&t->mem)};
    struct writer_table w = writer_table_new(&t->mem);

    assert_true(bytes_equal(cell_encode(&meta[0], &room[0], &t->at[0], &w),
                            cell_encode(&meta[1], &room[1], &t->at[1], &w)));
    assert_true(bytes_equal(buf_bytes(&meta[0]), buf_bytes(&meta[1])));
    for (int i = 0; i < 2; i++) {
        buf_free(&meta[i]);
        buf_free(&room[i]);
    }
    writer_table_free(&w);
}

/* An EXEC is a single log entry, so all of its writes to the key have the same dot. */
enum { EACH = 4, ENTRIES = SENT_MAX / EACH };

struct entry {
    struct cell_write at[EACH];
    uint32_t site;
};

static void write_entry(struct two *t, uint32_t site, struct prng *r, struct entry *e)
{
    struct visible_state shown;

    e->site = site;
    for (uint32_t i = 0; i < EACH;) {
        enum write_kind kind = (enum write_kind)prng_range(r, WRITE_PUT, WRITE_EXPIRY);
        const int64_t until = prng_chance(r, 500) ? t->now_ms + 100 : 0;
        if (kind == WRITE_ADD && t->at[site].reg.lww) kind = WRITE_PUT;
        if (kind == WRITE_EXPIRY && !cell_visible_state(&t->at[site], t->now_ms + 1, &shown))
            continue;
        e->at[i++] = write_at(t, site, kind, "1", until);
        t->n[site] -= i < EACH;
    }
}

static void hear_entry(struct two *t, uint32_t site, const struct entry *e)
{
    for (uint32_t i = 0; i < EACH; i++)
        hear(t, site, &e->at[i]);
}

static void an_entry_may_do_all_to_its_key(void **state)
{
    (void)state;
    struct prng r = prng_seed(3);
    struct entry e;

    for (uint32_t round = 0; round < 4000; round++) {
        struct two t;
        int64_t sum = 0;
        bool there = false;

        two_begin(&t, round % 2);
        for (uint32_t i = 0; i < ENTRIES; i++) {
            write_entry(&t, A, &r, &e);
            for (uint32_t j = 0; j < EACH; j++) {
                const enum write_kind kind = e.at[j].kind;
                if (kind == WRITE_PUT || kind == WRITE_REMOVE) sum = 0;
                if (kind == WRITE_PUT || kind == WRITE_REMOVE) there = kind == WRITE_PUT;
                if (kind == WRITE_ADD) sum++;
            }
            hear_entry(&t, B, &e);
            char want[32] = "-";
            if (there || sum > 0) strcpy(want, there ? "1" : "");
            if (sum > 0) snprintf(want + strlen(want), 8, "+%d", (int)sum);
            assert_shown(&t, t.now_ms, want);
        }
        two_end(&t);
    }
}

static void a_row_that_an_entry_begins_twice_has_the_later_deadline(void **state)
{
    (void)state;
    struct two t;

    two_begin(&t, false);
    for (int i = 0; i < 4; i++) {
        t.n[A] = 0;
        both(&t, A, i % 2 ? WRITE_ADD : WRITE_PUT, "1", i == 0 ? 2000 : 0);
    }
    assert_shown(&t, 2001, "1+1");
    two_end(&t);
}

/* Invariant G4 of crdt/cell.h. */
static void entries_can_be_done_again(void **state)
{
    (void)state;
    struct prng r = prng_seed(4);

    for (uint32_t round = 0; round < 8000; round++) {
        /* Each site's entries, in the order applied. */
        const struct entry *log[2][ENTRIES];
        struct entry sent[ENTRIES];
        uint32_t heard[2] = {0}, n[2] = {0};
        struct two t;

        two_begin(&t, round % 2);
        for (uint32_t i = 0; i <= ENTRIES; i++) {
            for (uint32_t site = A; site <= B; site++) {
                if (i < ENTRIES && prng_chance(&r, 500)) continue;
                for (; heard[site] < i; heard[site]++) {
                    const struct entry *e = &sent[heard[site]];
                    if (e->site == site) continue;
                    hear_entry(&t, site, e);
                    log[site][n[site]++] = e;
                }
            }
            if (i == ENTRIES) break;
            const uint32_t site = (uint32_t)prng_below(&r, 2);
            write_entry(&t, site, &r, &sent[i]);
            log[site][n[site]++] = &sent[i];
        }
        assert_same(&t);
        for (uint32_t i = 0; i < 2 * ENTRIES; i++) {
            for (uint32_t j = i / 2; j < ENTRIES; j++)
                hear_entry(&t, i % 2, log[i % 2][j]);
            assert_same(&t);
        }
        two_end(&t);
    }
}

/* ---- conflicts ---- */

static void assert_clash(const struct two *t, uint32_t site, const char *lost)
{
    const struct write_conflict *c = &t->clash[site];

    assert_int_equal(c->has_conflict, lost != NULL);
    if (lost == NULL) return;
    assert_int_equal(c->loser.dot.n > 0, *lost != 0);
    if (*lost) assert_string_equal(c->loser.value.at, lost);
}

static void under_lww_a_conflict_is_a_value_that_gave_way_unseen(void **state)
{
    (void)state;
    struct two t;
    two_begin(&t, true);

    both(&t, A, WRITE_PUT, "x", 0);
    assert_clash(&t, B, NULL);
    both(&t, B, WRITE_PUT, "y", 0);
    assert_clash(&t, A, NULL);
    apart(&t, WRITE_PUT, "a", WRITE_PUT, "b");
    assert_clash(&t, A, "a"); /* B's write replaced "a". */
    assert_clash(&t, B, "a"); /* "a" arrived after the newer "b". */
    apart(&t, WRITE_REMOVE, NULL, WRITE_PUT, "b");
    assert_clash(&t, A, NULL);
    /* The delete lost the conflict. */
    assert_true(t.clash[B].has_conflict && t.clash[B].loser.is_tombstone);
    apart(&t, WRITE_PUT, "a", WRITE_REMOVE, NULL);
    assert_clash(&t, A, "a");
    assert_clash(&t, B, "a");
    two_end(&t);
}

static void else_a_conflict_is_a_value_beside_the_new_one(void **state)
{
    (void)state;
    struct two t;
    two_begin(&t, false);

    both(&t, A, WRITE_PUT, "x", 0);
    both(&t, B, WRITE_PUT, "y", 0);
    assert_clash(&t, A, NULL);
    apart(&t, WRITE_PUT, "a", WRITE_PUT, "b");
    assert_clash(&t, A, "");
    assert_clash(&t, B, "");
    apart(&t, WRITE_PUT, "a", WRITE_ADD, "1");
    assert_clash(&t, A, NULL);
    assert_clash(&t, B, NULL);
    apart(&t, WRITE_REMOVE, NULL, WRITE_PUT, "b");
    assert_clash(&t, A, NULL);
    /* The delete lost the conflict. */
    assert_true(t.clash[B].has_conflict && t.clash[B].loser.is_tombstone);

    /* Imitate an EXEC that writes the key twice without reading it, so that the second
     * write has observed nothing. */
    struct cell_write w = write_at(&t, A, WRITE_PUT, "c", 0);
    w.seen = (struct bytes){0};
    hear(&t, A, &w);
    assert_clash(&t, A, NULL);
    two_end(&t);
}

/* B has already removed the expired value, and A has not. */
static void a_value_that_was_over_is_no_conflict(void **state)
{
    (void)state;
    for (int lww = 0; lww <= 1; lww++) {
        struct two t;
        two_begin(&t, lww);

        both(&t, A, WRITE_PUT, "a", 1500);
        t.now_ms = 2000;
        cell_remove_garbage(&t.at[B], 1900);
        assert_true(cell_is_empty(&t.at[B]));
        both(&t, B, WRITE_PUT, "b", 0);
        assert_clash(&t, A, NULL);
        assert_shown(&t, t.now_ms, "b");
        two_end(&t);
    }
}

/* ---- removing tombstones and expired parts ---- */

/* Rule M11 (tests/model/README.md). */
static void each_part_is_forgotten_in_its_time(void **state)
{
    (void)state;
    struct two t;
    two_begin(&t, true);
    struct cell *c = &t.at[A];

    both(&t, A, WRITE_PUT, "a", 0);
    assert_int_equal(cell_next_cleanup_ms(c, 5000), 0);
    both(&t, A, WRITE_EXPIRY, NULL, 7000);
    assert_int_equal(cell_next_cleanup_ms(c, 5000), 7000);
    assert_int_equal(cell_next_cleanup_ms(c, 8000), 8000);
    cell_remove_garbage(c, 7000);
    assert_false(cell_is_empty(c));
    /* The writer's clock is ahead. The value has already expired, but must hide older
     * values until its own timestamp is stable. */
    t.now_ms = 8000;
    both(&t, A, WRITE_PUT, "b", 7000);
    assert_int_equal(cell_next_cleanup_ms(c, 5000), 8001);
    both(&t, A, WRITE_REMOVE, NULL, 0);
    assert_int_equal(cell_next_cleanup_ms(c, 5000), 8002);
    cell_remove_garbage(c, 8002);
    assert_false(cell_is_empty(c));
    cell_remove_garbage(c, 8003);
    assert_true(cell_is_empty(c));
    two_end(&t);

    two_begin(&t, false);
    both(&t, A, WRITE_ADD, "1", 0);
    assert_int_equal(cell_next_cleanup_ms(c, 5000), 0);
    both(&t, B, WRITE_PUT, "5", 0);
    assert_int_equal(cell_next_cleanup_ms(c, 5000), 5000);
    cell_remove_garbage(c, 5001);
    assert_true(c->counter.n == 0 && c->reg.n == 1);
    assert_int_equal(cell_next_cleanup_ms(c, 5000), 0);
    two_end(&t);
}

/* ---- encoding ---- */

static void a_write_names_what_it_saw_in_few_bytes(void **state)
{
    (void)state;
    struct two t;
    two_begin(&t, false);

    assert_int_equal(write_at(&t, A, WRITE_PUT, "a", 0).seen.len, 0);
    assert_int_equal(write_at(&t, A, WRITE_PUT, "a", 0).seen.len, 1);
    t.n[A] += 2000;
    assert_int_equal(write_at(&t, A, WRITE_EXPIRY, NULL, 9000).seen.len, 2);
    t.n[A] += 1 << 20;
    const struct cell_write w = write_at(&t, A, WRITE_PUT, "b", 0);
    assert_int_equal(w.seen.len, 4);
    hear(&t, B, &w);
    assert_int_equal(write_at(&t, B, WRITE_PUT, "a", 0).seen.len, 12);

    t.at[A].reg.n = 0;
    write_at(&t, A, WRITE_ADD, "1", 0);
    for (int i = 0; i < 1000; i++)
        assert_in_range(write_at(&t, A, WRITE_ADD, "10", 0).seen.len, 2, 5);
    assert_in_range(write_at(&t, A, WRITE_REMOVE, NULL, 0).seen.len, 4, 7);
    assert_int_equal(write_at(&t, A, WRITE_PUT, "a", 0).seen.len, 0);
    two_end(&t);
}

static void a_cell_that_is_used_again_takes_no_memory(void **state)
{
    (void)state;
    struct two t;
    two_begin(&t, false);
    struct writer_table w = writer_table_new(&t.mem);
    struct buf meta = buf_new(&t.mem), room = buf_new(&t.mem);
    size_t used = 0;

    for (int i = 0; i < 2 * SENT_MAX; i++) {
        both(&t, A, i % 4 ? WRITE_ADD : WRITE_PUT, "5", 0);
        both(&t, B, i % 8 ? WRITE_EXPIRY : WRITE_PUT, "5", 9000);
        meta.len = 0;
        const struct bytes value = cell_encode(&meta, &room, &t.at[A], &w);
        assert_true(cell_decode(buf_bytes(&meta), value, &w, &t.at[B]));
        assert_same(&t);
        for (uint32_t j = 0; j < t.at[B].reg.n; j++)
            t.at[B].reg.at[j].value = BYTES_OF("5");
        if (i == SENT_MAX) used = t.mem.used;
        if (i > SENT_MAX) assert_int_equal(t.mem.used, used);
    }
    buf_free(&meta);
    buf_free(&room);
    writer_table_free(&w);
    two_end(&t);
}

/* The storage engine keeps a large value in separate pieces, so the cell has only the
 * value's length. */
static void a_value_that_is_elsewhere_is_not_read(void **state)
{
    (void)state;
    for (int lww = 0; lww <= 1; lww++) {
        struct two t;
        two_begin(&t, lww);
        struct writer_table w = writer_table_new(&t.mem);
        struct buf meta = buf_new(&t.mem), room = buf_new(&t.mem);
        struct visible_state shown;

        both(&t, A, WRITE_PUT, "large", 0);
        cell_encode(&meta, &room, &t.at[A], &w);
        const struct bytes large = {NULL, 1 << 30};
        assert_true(cell_decode(buf_bytes(&meta), large, &w, &t.at[A]));
        write_at(&t, A, WRITE_EXPIRY, NULL, 9000);
        assert_true(cell_visible_state(&t.at[A], t.now_ms, &shown));
        assert_int_equal(shown.value->value.len, large.len);
        meta.len = 0;
        const struct bytes value = cell_encode(&meta, &room, &t.at[A], &w);
        assert_true(value.at == NULL && value.len == large.len);
        both(&t, A, WRITE_PUT, "b", 0);
        assert_clash(&t, A, NULL);

        buf_free(&meta);
        buf_free(&room);
        writer_table_free(&w);
        two_end(&t);
    }
}

/* Checks that bytes that decode as a cell encode to the same bytes, and that a failed
 * decode leaves the cell empty. */
static void check_bytes(struct play *p, struct cell *c, struct bytes meta, struct bytes value)
{
    if (!cell_decode(meta, value, &p->writers, c)) {
        assert_true(cell_is_empty(c) && c->row_expiries.n + c->reg.expiries.n == 0);
        return;
    }
    p->meta[1].len = 0;
    assert_true(bytes_equal(cell_encode(&p->meta[1], &p->room[1], c, &p->writers), value));
    assert_true(bytes_equal(buf_bytes(&p->meta[1]), meta));
}

/* Checks that a write from another site either is refused without any change, or leaves a
 * cell that can be encoded and decoded. */
static void check_seen(struct play *p, const struct cell *before, struct cell_write w,
                       struct cell *c)
{
    struct cell was = cell_new(&p->mem, p->lww);
    const struct version_vector nothing = version_vector_new(&p->mem);

    cell_merge(&was, before, &nothing, before, &nothing);
    cell_merge(c, before, &nothing, before, &nothing);
    if (cell_apply_write(c, &w, NULL))
        play_store(p, c);
    else
        assert_true(play_same(p, c, &was));
    cell_free(&was);
}

static void bytes_that_are_cut_or_changed_are_refused_or_mean_something(void **state)
{
    (void)state;
    static struct play p;
    struct prng r = prng_seed(5);

    for (uint32_t i = 0; i < 1000; i++) {
        play_begin(&p, i % 2);
        struct cell c = cell_new(&p.mem, p.lww), bad = cell_new(&p.mem, p.lww);
        const struct history h = history_random(&r, 12, KINDS);
        play_history(&p, &h, 0, 0);
        play_hear(&p, 0, all_of(&h), 0, &c);

        const struct bytes value = cell_encode(&p.meta[0], &p.room[0], &c, &p.writers);
        const struct bytes meta = buf_bytes(&p.meta[0]);
        check_bytes(&p, &bad, meta, value);
        uint8_t *const at = meta.len > 0 ? p.meta[0].at : p.room[0].at;
        const size_t len = meta.len > 0 ? meta.len : value.len;
        for (size_t j = 0; j < len; j++) {
            const uint8_t good = at[j];
            const struct bytes cut = {at, j};
            check_bytes(&p, &bad, meta.len > 0 ? cut : meta, meta.len > 0 ? value : cut);
            at[j] ^= (uint8_t)prng_range(&r, 1, 255);
            check_bytes(&p, &bad, meta, value);
            at[j] = good;
        }

        for (uint32_t j = 0; j < h.n; j++) {
            struct cell_write w = p.sent[j];
            for (size_t k = 0; w.kind != 0 && k < w.seen.len; k++) {
                const uint8_t good = p.seen[j].at[k];
                check_seen(&p, &c, w, &bad);
                p.seen[j].at[k] ^= (uint8_t)prng_range(&r, 1, 255);
                check_seen(&p, &c, w, &bad);
                p.seen[j].at[k] = good;
                w.seen.len = k;
                check_seen(&p, &c, w, &bad);
                w.seen.len = p.seen[j].len;
            }
        }
        cell_free(&c);
        cell_free(&bad);
        play_end(&p);
    }
}

static void a_write_that_names_nothing_right_is_refused(void **state)
{
    (void)state;
    struct two t, latest;
    const struct dot dot = {1, 5};
    static const uint8_t row[] = {2, 4}, part[] = {0};
    const struct {
        enum write_kind kind;
        struct bytes seen;
    } bad[] = {
        {WRITE_ADD, {0}},
        {WRITE_EXPIRY, {0}},
        {WRITE_ADD, {part, 1}},
        {WRITE_ADD, BYTES_OF("\2\4\2\4")},              /* Two rows. */
        {WRITE_ADD, BYTES_OF("\53\1\0\0\0\0\0\0\0\4")}, /* Another writer's row. */
        {WRITE_PUT, BYTES_OF("\50")},                   /* A sequence number below 1. */
        {WRITE_PUT, BYTES_OF("\6")},                    /* A PUT that lists an expiry time. */
        /* An expiry write with a row that has a floating-point sum. */
        {WRITE_EXPIRY, BYTES_OF("\4")},
    };

    two_begin(&t, false);
    two_begin(&latest, true);
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        const struct cell_write w = {.kind = bad[i].kind, .dot = dot, .seen = bad[i].seen};
        assert_false(cell_apply_write(&t.at[A], &w, NULL));
    }
    const struct cell_write add = {.kind = WRITE_ADD, .dot = dot, .seen = {row, 2}};
    assert_false(cell_apply_write(&latest.at[A], &add, NULL));
    assert_true(cell_apply_write(&t.at[A], &add, NULL));
    two_end(&t);
    two_end(&latest);
}

static uint64_t hash_value(void *ctx, struct bytes value)
{
    (void)ctx;
    return hash64(value);
}

static void each_write_changes_the_digest_at_all_sites_alike(void **state)
{
    (void)state;
    const enum write_kind kinds[] = {WRITE_PUT,    WRITE_ADD, WRITE_ADD,
                                     WRITE_EXPIRY, WRITE_PUT, WRITE_REMOVE};
    struct cell_digest_params d = {1, hash_value, NULL, false};
    uint64_t last = 0;
    struct two t;

    two_begin(&t, false);
    assert_int_equal(cell_digest(&t.at[A], &d), 0);
    for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++) {
        both(&t, i % 2, kinds[i], "7", kinds[i] == WRITE_EXPIRY ? 5000 : 0);
        const uint64_t digest = cell_digest(&t.at[A], &d);
        assert_true(digest != last && digest == cell_digest(&t.at[B], &d));
        assert_int_equal(d.has_ttl, i >= 3);
        last = digest;
    }
    assert_int_equal(last, 0);
    two_end(&t);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_set_takes_what_it_saw_of_a_counter),
        cmocka_unit_test(each_part_is_over_for_itself),
        cmocka_unit_test(a_context_replaces_what_its_client_saw),
        cmocka_unit_test(a_key_counts_without_a_clock),
        cmocka_unit_test(an_entry_may_do_all_to_its_key),
        cmocka_unit_test(a_row_that_an_entry_begins_twice_has_the_later_deadline),
        cmocka_unit_test(entries_can_be_done_again),
        cmocka_unit_test(under_lww_a_conflict_is_a_value_that_gave_way_unseen),
        cmocka_unit_test(else_a_conflict_is_a_value_beside_the_new_one),
        cmocka_unit_test(a_value_that_was_over_is_no_conflict),
        cmocka_unit_test(each_part_is_forgotten_in_its_time),
        cmocka_unit_test(each_write_changes_the_digest_at_all_sites_alike),
        cmocka_unit_test(a_write_names_what_it_saw_in_few_bytes),
        cmocka_unit_test(a_cell_that_is_used_again_takes_no_memory),
        cmocka_unit_test(a_value_that_is_elsewhere_is_not_read),
        cmocka_unit_test(bytes_that_are_cut_or_changed_are_refused_or_mean_something),
        cmocka_unit_test(a_write_that_names_nothing_right_is_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
