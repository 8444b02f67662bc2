/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the counter CRDT (crdt/counter.h) against a model that keeps every write. In the
 * model, an increment counts unless a reset (TAKE) has seen that increment. history.h
 * defines the terms. K1 to K3 are invariants in crdt/counter.h. Ids such as C9 are
 * scenarios in docs/internals/scenarios.md. */
#include "unit.h"

#include <float.h>

#include "crdt/counter.h"
#include "crdt/history.h"
#include "mem_test_alloc.h"

enum { ADD, TAKE, ADD_PART, KINDS };
enum { STATES_MAX = 64, SPARE = 3 };

/* A write in replicated form. */
struct change {
    struct increment_sum more;
    struct increment_sum seen[SITES_MAX];
    uint32_t n_seen;
};

struct site {
    writes heard;
    struct counter counter;
    struct version_vector seen;
};

struct play {
    struct mem mem;
    const struct history *h;
    struct change changes[WRITES_MAX];
    struct site sites[STATES_MAX], spare[SPARE];
    struct writer_table writers;
    /* The causally stable writes, which every site had before writing more. */
    writes base;
};

static struct increment_sum next_tally(const struct counter *c, struct dot dot, struct amount more)
{
    return counter_next_sum(counter_newest_row(c, dot.writer), dot, more);
}

static void begin(struct play *p)
{
    p->mem = mem_for_test();
    p->writers = writer_table_new(&p->mem);
    for (uint32_t i = 0; i < STATES_MAX + SPARE; i++) {
        struct site *s = i < STATES_MAX ? &p->sites[i] : &p->spare[i - STATES_MAX];
        *s = (struct site){0, counter_new(&p->mem), version_vector_new(&p->mem)};
    }
}

static void end(struct play *p)
{
    for (uint32_t i = 0; i < STATES_MAX + SPARE; i++) {
        struct site *s = i < STATES_MAX ? &p->sites[i] : &p->spare[i - STATES_MAX];
        counter_free(&s->counter);
        version_vector_free(&s->seen);
    }
    writer_table_free(&p->writers);
    assert_int_equal(p->mem.used, 0);
}

/* ---- creating and applying writes ---- */

/* Returns the increment of write `i`. Each write adds a different digit, so a sum shows
 * which writes were applied. Fractions are halves, which are exact in floating point. */
static struct amount amount_of(const struct history *h, uint32_t i)
{
    const bool part = h->at[i].kind == ADD_PART;

    return (struct amount){part ? 0 : (counter_int_t)1 << 2 * i, part ? i + 0.5 : 0};
}

static void apply(struct counter *c, const struct change *by)
{
    if (by->more.n > 0)
        counter_apply_increment(c, &by->more, NULL, 0);
    else
        counter_apply_reset(c, by->seen, by->n_seen);
}

/* Applies the writes of `set` that are not in `heard`. `seed` selects a random causal
 * order; 0 selects the order of creation. */
static void hear_on(const struct play *p, writes heard, writes set, uint64_t seed,
                    struct counter *out)
{
    struct prng turns = prng_seed(seed);

    while (heard != set) {
        const uint64_t turn = seed == 0 ? 0 : prng_next(&turns);
        const uint32_t i = history_next(p->h, heard, set & ~heard, turn);
        apply(out, &p->changes[i]);
        heard |= only(i);
    }
}

static void hear(const struct play *p, writes set, uint64_t seed, struct counter *out)
{
    out->n = 0;
    hear_on(p, 0, set, seed, out);
}

/* Removes the rows that the causally stable writes have reset completely (K3). */
static void forget(const struct play *p, struct counter *c)
{
    struct counter then = counter_new(c->mem);

    hear(p, p->base, 0, &then);
    for (uint32_t i = 0; i < then.n; i++)
        if (then.at[i].reset_seq == then.at[i].total.n)
            counter_remove_reset_row(c, (struct dot){then.at[i].total.writer, then.at[i].total.n});
    counter_free(&then);
}

static void play(struct play *p, const struct history *h)
{
    struct counter seen = counter_new(&p->mem);

    p->h = h;
    for (uint32_t i = 0; i < h->n; i++) {
        struct change *c = &p->changes[i];

        *c = (struct change){0};
        hear(p, h->at[i].past, 0, &seen);
        /* For every second write, the site first removes its stable empty rows. */
        if (p->base != 0 && i % 2 && !has(p->base, i)) forget(p, &seen);
        if (h->at[i].kind != TAKE) c->more = next_tally(&seen, h->at[i].dot, amount_of(h, i));
        for (uint32_t j = 0; h->at[i].kind == TAKE && j < seen.n; j++)
            c->seen[c->n_seen++] = seen.at[j].total;
    }
    counter_free(&seen);
}

static bool is_as_model(const struct play *p, const struct counter *c, writes set)
{
    struct amount want = {0};
    const struct amount sum = counter_sum(c);

    for (uint32_t i = 0; i < p->h->n; i++) {
        bool counts = has(set, i) && p->h->at[i].kind != TAKE;
        for (uint32_t by = 0; by < p->h->n; by++)
            if (has(set, by) && p->h->at[by].kind == TAKE && has(p->h->at[by].past, i))
                counts = false;
        if (counts) want = amount_add(want, amount_of(p->h, i));
    }
    return sum.integer == want.integer && sum.floating >= want.floating &&
           sum.floating <= want.floating;
}

static bool is_same_amount(struct amount a, struct amount b)
{
    return a.integer == b.integer && memcmp(&a.floating, &b.floating, sizeof a.floating) == 0;
}

static bool is_equal(const struct counter *a, const struct counter *b)
{
    if (a->n != b->n) return false;
    for (uint32_t i = 0; i < a->n; i++) {
        const struct counter_row *x = &a->at[i], *y = &b->at[i];
        if (x->total.writer != y->total.writer || x->total.since != y->total.since) return false;
        if (x->total.n != y->total.n || x->reset_seq != y->reset_seq) return false;
        if (!is_same_amount(x->total.sum, y->total.sum) ||
            !is_same_amount(x->reset_sum, y->reset_sum))
            return false;
    }
    return true;
}

/* ---- merge laws ---- */

static void site_hear(const struct play *p, struct site *s, writes set)
{
    s->heard = set;
    hear(p, set, 0, &s->counter);
    history_vector(p->h, set, &s->seen);
}

static void site_join(const struct play *p, struct site *out, const struct site *a,
                      const struct site *b)
{
    out->heard = a->heard | b->heard;
    counter_merge(&out->counter, &a->counter, &a->seen, &b->counter, &b->seen);
    history_vector(p->h, out->heard, &out->seen);
}

/* Checks K1 for three states: merging them in any order and grouping gives the state that
 * has applied the writes of all three. */
static void check_laws(struct play *p, const struct site *a, const struct site *b,
                       const struct site *c)
{
    const struct site *const of[] = {a, b, c, a, b};
    struct site *s = p->spare;

    for (uint32_t i = 0; i < 3; i++) {
        site_join(p, &s[0], of[i], of[i + 1]);
        site_join(p, &s[1], of[i + 1], of[i]);
        assert_true(is_equal(&s[0].counter, &s[1].counter));
        site_join(p, &s[1], &s[0], of[i + 2]);
        assert_true(is_as_model(p, &s[1].counter, a->heard | b->heard | c->heard));
        site_join(p, &s[2], &s[1], of[i]);
        assert_true(is_equal(&s[1].counter, &s[2].counter));
    }
}

static void look(const struct history *h, void *ctx)
{
    struct play *p = ctx;
    writes closed[STATES_MAX];
    const uint32_t n = history_closed(h, 0, closed);

    play(p, h);
    for (uint32_t i = 0; i < n; i++) {
        site_hear(p, &p->sites[i], closed[i]);
        assert_true(is_as_model(p, &p->sites[i].counter, closed[i]));
    }
    for (uint32_t i = 0; i < n; i++)
        for (uint32_t j = i; j < n; j++) {
            /* K2: the merged state is identical, in every field, to the state that has
             * applied both sets of writes. */
            site_join(p, &p->spare[0], &p->sites[i], &p->sites[j]);
            site_hear(p, &p->spare[1], closed[i] | closed[j]);
            assert_true(is_equal(&p->spare[0].counter, &p->spare[1].counter));
            for (uint32_t k = j + 1; h->n <= 3 && i < j && k < n; k++)
                check_laws(p, &p->sites[i], &p->sites[j], &p->sites[k]);
        }
}

static void joins_of_small_histories_lose_no_addition(void **state)
{
    (void)state;
    static struct play p;

    begin(&p);
    history_each(&(struct history){0}, 3, KINDS, 1, look, &p);
    history_each(&(struct history){0}, 4, TAKE + 1, 1, look, &p);
    end(&p);
}

static void joins_of_larger_histories_lose_no_addition(void **state)
{
    (void)state;
    static struct play p;
    struct prng r = prng_seed(14);

    begin(&p);
    for (uint32_t i = 0; i < 2000; i++) {
        const struct history h = history_random(&r, (uint32_t)prng_range(&r, 4, WRITES_MAX), KINDS);
        play(&p, &h);
        for (uint32_t j = 0; j < 9; j++) {
            const uint32_t w = (uint32_t)prng_below(&r, h.n);
            struct site *s = &p.sites[j % 3];
            site_hear(&p, s, prng_chance(&r, 500) ? h.at[w].past | only(w) : h.heard[w % h.sites]);
            hear(&p, s->heard, prng_next(&r), &p.spare[0].counter);
            assert_true(is_equal(&s->counter, &p.spare[0].counter));
            assert_true(is_as_model(&p, &s->counter, s->heard));
            if (j >= 2) check_laws(&p, &p.sites[0], &p.sites[1], &p.sites[2]);
        }
    }
    end(&p);
}

/* Merges two sites, of which one removed its empty rows before applying more writes. The
 * merged counter must not contain those rows either. */
static void look_behind(const struct history *h, void *ctx)
{
    struct play *p = ctx;
    writes closed[STATES_MAX];
    const uint32_t n = history_closed(h, p->base, closed);
    struct site *s = p->spare;

    play(p, h);
    for (uint32_t i = 0; i < n * n; i++) {
        site_hear(p, &s[0], closed[i / n]);
        site_hear(p, &s[1], closed[i % n]);
        hear(p, p->base, 0, &s[0].counter);
        forget(p, &s[0].counter);
        hear_on(p, p->base, s[0].heard, 0, &s[0].counter);
        assert_true(is_as_model(p, &s[0].counter, s[0].heard));
        site_join(p, &s[2], &s[0], &s[1]);
        site_join(p, &p->sites[0], &s[1], &s[0]);
        assert_true(is_equal(&s[2].counter, &p->sites[0].counter));
        assert_true(is_as_model(p, &s[2].counter, s[2].heard));

        site_hear(p, &s[0], s[2].heard);
        forget(p, &s[0].counter);
        assert_true(is_equal(&s[2].counter, &s[0].counter));
    }
}

static void look_from_there(const struct history *h, void *ctx)
{
    struct history next = *h;

    history_hear_all(&next);
    history_each(&next, 2, TAKE + 1, 1, look_behind, ctx);
}

/* Rule M11 (tests/model/README.md). */
static void an_empty_row_that_one_side_has_forgotten_stays_empty(void **state)
{
    (void)state;
    static struct play p = {.base = 3};

    begin(&p);
    history_each(&(struct history){0}, 2, TAKE + 1, 1, look_from_there, &p);
    end(&p);
}

/* ---- the scenarios ---- */

/* Three sites. A write reaches the other sites at the next call of sync(). */
struct three {
    struct mem mem;
    struct counter at[3];
    struct change sent[16];
    uint32_t from[16], n;
    uint64_t writes[3];
};

static void begin_three(struct three *t)
{
    *t = (struct three){.mem = mem_for_test()};
    for (int i = A; i <= C; i++)
        t->at[i] = counter_new(&t->mem);
}

static void send(struct three *t, uint32_t site, const struct change *c)
{
    apply(&t->at[site], c);
    t->from[t->n] = site;
    t->sent[t->n++] = *c;
}

static void add(struct three *t, uint32_t site, int64_t whole, double part)
{
    const struct dot dot = {site + 1, ++t->writes[site]};
    const struct amount more = {whole, part};

    send(t, site, &(struct change){.more = next_tally(&t->at[site], dot, more)});
}

static void take(struct three *t, uint32_t site)
{
    struct change c = {0};

    t->writes[site]++;
    for (uint32_t i = 0; i < t->at[site].n; i++)
        c.seen[c.n_seen++] = t->at[site].at[i].total;
    send(t, site, &c);
}

static void sync(struct three *t)
{
    for (uint32_t i = 0; i < t->n; i++)
        for (uint32_t site = A; site <= C; site++)
            if (site != t->from[i]) apply(&t->at[site], &t->sent[i]);
    t->n = 0;
}

/* Delivers all writes, asserts that every site's counter has this sum, and frees the
 * counters. The sum does not include the value of the latest SET. */
static void assert_rest(struct three *t, int64_t whole, double part)
{
    sync(t);
    for (int i = A; i <= C; i++) {
        const struct amount sum = counter_sum(&t->at[i]);
        assert_true(sum.integer == whole);
        assert_memory_equal(&sum.floating, &part, sizeof part);
        counter_free(&t->at[i]);
    }
    assert_int_equal(t->mem.used, 0);
}

static void additions_of_all_sites_count(void **state)
{
    (void)state;
    struct three t;

    begin_three(&t); /* Scenario C1. */
    add(&t, A, 7, 0);
    add(&t, B, 3, 0);
    assert_rest(&t, 10, 0);

    begin_three(&t); /* Scenario C2. */
    add(&t, A, 10, 0);
    sync(&t);
    add(&t, A, -3, 0);
    add(&t, B, 6, 0);
    assert_rest(&t, 13, 0);

    begin_three(&t); /* Scenario C10. */
    add(&t, A, 0, 1.1);
    add(&t, B, 0, 1.9);
    add(&t, C, 2, 0);
    assert_rest(&t, 2, 1.1 + 1.9);
}

static void a_set_or_delete_takes_what_it_saw(void **state)
{
    (void)state;
    struct three t;

    /* Scenarios C3, C4, C4b and C7: the counter is 5, then one site deletes the key while
     * another increments it. */
    begin_three(&t);
    add(&t, A, 5, 0);
    sync(&t);
    take(&t, A);
    add(&t, B, 1, 0);
    assert_rest(&t, 1, 0);

    begin_three(&t); /* Scenario C6. */
    add(&t, C, 5, 0);
    sync(&t);
    take(&t, A);
    add(&t, A, 1, 0);
    take(&t, B);
    add(&t, B, 5, 0);
    assert_rest(&t, 6, 0);

    begin_three(&t); /* Scenario C8. */
    add(&t, A, 5, 0);
    sync(&t);
    take(&t, A);
    add(&t, B, 3, 0);
    take(&t, B);
    assert_rest(&t, 0, 0);
}

static void a_sum_is_bounded_only_as_it_is_read(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct counter c = counter_new(&mem);
    bool bounded;

    for (uint64_t writer = 1; writer <= 2; writer++) { /* Scenario C9. */
        const struct amount more = {(counter_int_t)1 << 62, 0};
        const struct increment_sum t = next_tally(&c, (struct dot){writer, 1}, more);
        counter_apply_increment(&c, &t, NULL, 0);
    }
    assert_true(amount_clamp_i64(counter_sum(&c), &bounded) == INT64_MAX);
    assert_true(bounded);
    const struct amount less = {-((counter_int_t)1 << 62), 0};
    const struct increment_sum t = next_tally(&c, (struct dot){2, 2}, less);
    counter_apply_increment(&c, &t, NULL, 0);
    assert_true(amount_clamp_i64(counter_sum(&c), &bounded) == INT64_C(1) << 62);
    assert_false(bounded);
    assert_true(amount_clamp_i64((struct amount){-((counter_int_t)1 << 63) - 1, 0}, &bounded) ==
                INT64_MIN);
    assert_true(bounded);
    counter_free(&c);

    const struct amount most = {0, DBL_MAX}, both = amount_add(most, most);
    assert_memory_equal(&both.floating, &most.floating, sizeof both.floating);
}

/* Scenario C12. The last increment comes from a new writer, as after a restart from an
 * old disk (scenario C13). */
static void an_older_addition_changes_nothing(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct counter c = counter_new(&mem);
    const struct amount one = {1, 0};
    const struct increment_sum first = next_tally(&c, (struct dot){1, 1}, one);

    counter_apply_increment(&c, &first, NULL, 0);
    counter_apply_increment(&c, &first, NULL, 0);
    assert_true(counter_sum(&c).integer == 1);
    const struct increment_sum second = next_tally(&c, (struct dot){1, 2}, one);
    counter_apply_increment(&c, &second, NULL, 0);
    counter_apply_increment(&c, &first, NULL, 0);
    assert_true(counter_sum(&c).integer == 2);
    const struct increment_sum other = next_tally(&c, (struct dot){2, 1}, (struct amount){5, 0});
    counter_apply_increment(&c, &other, NULL, 0);
    assert_true(counter_sum(&c).integer == 7);
    counter_free(&c);
}

/* All increments and resets in one EXEC have the same dot. */
static void a_write_may_add_and_take_several_times(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct prng p = prng_seed(2);

    for (uint32_t round = 0; round < 3000; round++) {
        struct counter c = counter_new(&mem);
        int64_t want = 0;

        for (uint64_t i = 0; i < 12; i++) {
            const struct dot dot = {1, 1 + i / 4};
            if (prng_chance(&p, 600)) {
                const struct increment_sum t = next_tally(
                    &c, dot, (struct amount){(counter_int_t)(i + 1), 0});
                counter_apply_increment(&c, &t, NULL, 0);
                want += (int64_t)i + 1;
            } else if (c.n > 0) {
                const struct increment_sum seen = c.at[0].total;
                counter_apply_reset(&c, &seen, 1);
                want = 0;
            }
            assert_true(counter_sum(&c).integer == want);
        }
        counter_free(&c);
    }
    assert_int_equal(mem.used, 0);
}

/* Invariant K3 of crdt/counter.h. */
static void only_a_row_without_rest_is_forgotten(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct counter c = counter_new(&mem);
    const struct amount one = {1, 0};
    struct increment_sum t = next_tally(&c, (struct dot){1, 1}, one);

    counter_apply_increment(&c, &t, NULL, 0);
    counter_remove_reset_row(&c, (struct dot){1, 1});
    assert_non_null(counter_newest_row(&c, 1));
    counter_apply_reset(&c, &t, 1);
    counter_remove_reset_row(&c, (struct dot){1, 2});
    assert_non_null(counter_newest_row(&c, 1));
    counter_remove_reset_row(&c, (struct dot){1, 1});
    assert_null(counter_newest_row(&c, 1));
    t = next_tally(&c, (struct dot){1, 2}, one);
    assert_int_equal(t.since, 2);
    counter_free(&c);
    assert_int_equal(mem.used, 0);
}

/* ---- encoding ---- */

static void check_bytes(struct play *p, struct bytes of)
{
    struct cursor in = cursor_of(of);
    struct counter *c = &p->spare[1].counter;

    if (!counter_decode(&in, &p->writers, c)) {
        assert_ptr_equal(in.at, of.at);
        assert_int_equal(c->n, 0);
        return;
    }
    struct buf again = buf_new(&p->mem);
    counter_encode(&again, c, &p->writers);
    assert_true(bytes_equal(buf_bytes(&again), (struct bytes){of.at, (size_t)(in.at - of.at)}));
    buf_free(&again);
}

static void bytes_are_read_as_written_and_bad_ones_refused(void **state)
{
    (void)state;
    static struct play p;
    struct prng r = prng_seed(5);

    begin(&p);
    for (uint32_t i = 0; i < 500; i++) {
        const struct history h = history_random(&r, (uint32_t)prng_below(&r, 40), KINDS);
        struct buf out = buf_new(&p.mem);

        play(&p, &h);
        hear(&p, all_of(&h), 0, &p.spare[0].counter);
        counter_encode(&out, &p.spare[0].counter, &p.writers);
        struct cursor in = cursor_of(buf_bytes(&out));
        assert_true(counter_decode(&in, &p.writers, &p.spare[1].counter));
        assert_int_equal(cursor_remaining(&in), 0);
        assert_true(is_equal(&p.spare[0].counter, &p.spare[1].counter));

        for (size_t at = 0; at < out.len; at++) {
            in = cursor_of((struct bytes){out.at, at});
            assert_false(counter_decode(&in, &p.writers, &p.spare[1].counter));
            const uint8_t good = out.at[at];
            out.at[at] ^= (uint8_t)prng_range(&r, 1, 255);
            check_bytes(&p, buf_bytes(&out));
            out.at[at] = good;
        }
        buf_free(&out);
    }
    end(&p);
}

static void the_largest_and_smallest_sums_come_back(void **state)
{
    (void)state;
    static struct play p;
    const counter_int_t most = (counter_int_t)(~(__extension__(unsigned __int128) 0) >> 1);
    const counter_int_t sums[] = {0,   1,         -1,        63,   64,       -64,
                                  -65, INT64_MAX, INT64_MIN, most, -most - 1};

    begin(&p);
    for (size_t i = 0; i < sizeof sums / sizeof *sums; i++) {
        struct counter *c = &p.spare[0].counter;
        struct buf out = buf_new(&p.mem);
        c->n = 0;
        counter_apply_increment(c, &(struct increment_sum){1, 1, UINT64_MAX, {sums[i], -0.0}}, NULL,
                                0);
        counter_encode(&out, c, &p.writers);
        struct cursor in = cursor_of(buf_bytes(&out));
        assert_true(counter_decode(&in, &p.writers, &p.spare[1].counter));
        assert_true(is_equal(c, &p.spare[1].counter));
        buf_free(&out);
    }
    end(&p);
}

static void a_row_has_one_form(void **state)
{
    (void)state;
    /* Each array encodes a counter with one row: the row count, the row header, since, n
     * - since, and the integer sum. If bit 0 of the header is set, a floating-point sum
     * follows. */
    static const uint8_t most[] = {1,    0,    1,    0,    0xff, 0xff, 0xff, 0xff,
                                   0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
                                   0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 3};
    static const uint8_t longer[] = {1, 0, 1, 0, 0x80, 0};
    static const uint8_t no_part[] = {1, 1, 1, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0};
    static const uint8_t not_finite[] = {1, 1, 1, 0, 2, 0, 0, 0, 0, 0, 0, 0xf0, 0x7f};
    static const uint8_t no_since[] = {1, 0, 0, 0, 2};
    static const uint8_t gone_too_far[] = {1, 2, 1, 3, 2, 4, 2};
    const struct bytes bad[] = {
        {longer, sizeof longer},
        {no_part, sizeof no_part},
        {not_finite, sizeof not_finite},
        {no_since, sizeof no_since},
        {gone_too_far, sizeof gone_too_far},
    };
    static struct play p;
    struct counter *c = &p.spare[0].counter;

    begin(&p);
    writer_table_intern(&p.writers, 1);
    struct cursor in = cursor_of((struct bytes){most, sizeof most});
    assert_true(counter_decode(&in, &p.writers, c));
    uint8_t more[sizeof most];
    memcpy(more, most, sizeof most);
    more[sizeof most - 1] = 7;
    in = cursor_of((struct bytes){more, sizeof more});
    assert_false(counter_decode(&in, &p.writers, c));
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        in = cursor_of(bad[i]);
        assert_false(counter_decode(&in, &p.writers, c));
    }
    end(&p);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(joins_of_small_histories_lose_no_addition),
        cmocka_unit_test(joins_of_larger_histories_lose_no_addition),
        cmocka_unit_test(an_empty_row_that_one_side_has_forgotten_stays_empty),
        cmocka_unit_test(additions_of_all_sites_count),
        cmocka_unit_test(a_set_or_delete_takes_what_it_saw),
        cmocka_unit_test(a_sum_is_bounded_only_as_it_is_read),
        cmocka_unit_test(an_older_addition_changes_nothing),
        cmocka_unit_test(a_write_may_add_and_take_several_times),
        cmocka_unit_test(only_a_row_without_rest_is_forgotten),
        cmocka_unit_test(bytes_are_read_as_written_and_bad_ones_refused),
        cmocka_unit_test(a_row_has_one_form),
        cmocka_unit_test(the_largest_and_smallest_sums_come_back),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
