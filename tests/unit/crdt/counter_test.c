/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the counter CRDT (crdt/counter.h) against a model that keeps every write. In the model, an
 * increment counts unless a reset has seen that increment. history.h defines the terms. K1 to K3
 * are invariants in crdt/counter.h. Ids such as C9 are scenarios in tests/scenarios.md. */
#include "unit.h"

#include <float.h>

#include "crdt/counter.h"
#include "crdt/history.h"
#include "mem_test_alloc.h"

static struct amount counter_sum(const struct counter *c)
{
    struct amount sum = {0};

    for (uint32_t i = 0; i < c->n; i++)
        sum = amount_add(sum, counter_row_sum(&c->at[i]));
    return sum;
}

enum { ADD, RESET, ADD_FRACTION, KINDS };
enum { STATES_MAX = 64, SCRATCH_SITES = 3 };

/* A write in replicated form. */
struct change {
    struct increment_sum increment;
    struct increment_sum seen[SITES_MAX];
    uint32_t n_seen;
};

struct site {
    write_mask applied;
    struct counter counter;
    struct version_vector seen;
};

struct counter_model {
    struct mem mem;
    const struct history *h;
    struct change changes[WRITES_MAX];
    struct site sites[STATES_MAX], scratch_sites[SCRATCH_SITES];
    struct writer_table writers;
    /* The causally stable writes, which every site had before writing more. */
    write_mask stable;
};

static struct increment_sum next_sum(const struct counter *c, struct dot dot,
                                     struct amount increment)
{
    return counter_next_sum(counter_newest_row(c, dot.writer), dot, increment);
}

static void model_init(struct counter_model *p)
{
    p->mem = mem_for_test();
    p->writers = writer_table_new(&p->mem);
    for (uint32_t i = 0; i < STATES_MAX + SCRATCH_SITES; i++) {
        struct site *s = i < STATES_MAX ? &p->sites[i] : &p->scratch_sites[i - STATES_MAX];
        *s = (struct site){0, counter_new(&p->mem), version_vector_new(&p->mem)};
    }
}

static void model_free(struct counter_model *p)
{
    for (uint32_t i = 0; i < STATES_MAX + SCRATCH_SITES; i++) {
        struct site *s = i < STATES_MAX ? &p->sites[i] : &p->scratch_sites[i - STATES_MAX];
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
    const bool is_fraction = h->at[i].kind == ADD_FRACTION;

    return (struct amount){is_fraction ? 0 : (counter_int_t)1 << 2 * i, is_fraction ? i + 0.5 : 0};
}

static void apply_change(struct counter *c, const struct change *by)
{
    if (by->increment.n > 0)
        counter_apply_increment(c, &by->increment, NULL, 0);
    else
        counter_apply_reset(c, by->seen, by->n_seen);
}

/* Applies the writes of `set` that are not in `applied`. `seed` selects a random causal
 * order; 0 selects the order of creation. */
static void apply_remaining_writes(const struct counter_model *p, write_mask applied,
                                   write_mask set, uint64_t seed, struct counter *out)
{
    struct prng order_prng = prng_seed(seed);

    while (applied != set) {
        const uint64_t choice = seed == 0 ? 0 : prng_next(&order_prng);
        const uint32_t i = history_next_write(p->h, applied, set & ~applied, choice);
        apply_change(out, &p->changes[i]);
        applied |= mask_of(i);
    }
}

static void build_counter(const struct counter_model *p, write_mask set, uint64_t seed,
                          struct counter *out)
{
    out->n = 0;
    apply_remaining_writes(p, 0, set, seed, out);
}

/* Removes the rows that the causally stable writes have reset completely (K3). */
static void remove_stable_reset_rows(const struct counter_model *p, struct counter *c)
{
    struct counter stable = counter_new(c->mem);

    build_counter(p, p->stable, 0, &stable);
    for (uint32_t i = 0; i < stable.n; i++)
        if (stable.at[i].reset_seq == stable.at[i].total.n)
            counter_remove_reset_row(c,
                                     (struct dot){stable.at[i].total.writer, stable.at[i].total.n});
    counter_free(&stable);
}

static void model_load_history(struct counter_model *p, const struct history *h)
{
    struct counter seen = counter_new(&p->mem);

    p->h = h;
    for (uint32_t i = 0; i < h->n; i++) {
        struct change *c = &p->changes[i];

        *c = (struct change){0};
        build_counter(p, h->at[i].past, 0, &seen);
        /* For every second write, the site first removes its stable empty rows. */
        if (p->stable != 0 && i % 2 && !mask_has(p->stable, i)) remove_stable_reset_rows(p, &seen);
        if (h->at[i].kind != RESET) c->increment = next_sum(&seen, h->at[i].dot, amount_of(h, i));
        for (uint32_t j = 0; h->at[i].kind == RESET && j < seen.n; j++)
            c->seen[c->n_seen++] = seen.at[j].total;
    }
    counter_free(&seen);
}

static bool matches_model(const struct counter_model *p, const struct counter *c, write_mask set)
{
    struct amount want = {0};
    const struct amount sum = counter_sum(c);

    for (uint32_t i = 0; i < p->h->n; i++) {
        bool counts = mask_has(set, i) && p->h->at[i].kind != RESET;
        for (uint32_t by = 0; by < p->h->n; by++)
            if (mask_has(set, by) && p->h->at[by].kind == RESET && mask_has(p->h->at[by].past, i))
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

static bool counters_equal(const struct counter *a, const struct counter *b)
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

static void site_set_writes(const struct counter_model *p, struct site *s, write_mask set)
{
    s->applied = set;
    build_counter(p, set, 0, &s->counter);
    history_vector(p->h, set, &s->seen);
}

static void site_merge(const struct counter_model *p, struct site *out, const struct site *a,
                       const struct site *b)
{
    out->applied = a->applied | b->applied;
    counter_merge(&out->counter, &a->counter, &a->seen, &b->counter, &b->seen);
    history_vector(p->h, out->applied, &out->seen);
}

/* Checks K1 for three states: merging them in any order and grouping gives the state that
 * has applied the writes of all three. */
static void check_merge_laws(struct counter_model *p, const struct site *a, const struct site *b,
                             const struct site *c)
{
    const struct site *const of[] = {a, b, c, a, b};
    struct site *s = p->scratch_sites;

    for (uint32_t i = 0; i < 3; i++) {
        site_merge(p, &s[0], of[i], of[i + 1]);
        site_merge(p, &s[1], of[i + 1], of[i]);
        assert_true(counters_equal(&s[0].counter, &s[1].counter));
        site_merge(p, &s[1], &s[0], of[i + 2]);
        assert_true(matches_model(p, &s[1].counter, a->applied | b->applied | c->applied));
        site_merge(p, &s[2], &s[1], of[i]);
        assert_true(counters_equal(&s[1].counter, &s[2].counter));
    }
}

static void visit_all_laws(const struct history *h, void *ctx)
{
    struct counter_model *p = ctx;
    write_mask closed[STATES_MAX];
    const uint32_t n = history_closed_sets(h, 0, closed);

    model_load_history(p, h);
    for (uint32_t i = 0; i < n; i++) {
        site_set_writes(p, &p->sites[i], closed[i]);
        assert_true(matches_model(p, &p->sites[i].counter, closed[i]));
    }
    for (uint32_t i = 0; i < n; i++)
        for (uint32_t j = i; j < n; j++) {
            /* K2: the merged state is identical, in every field, to the state that has
             * applied both sets of writes. */
            site_merge(p, &p->scratch_sites[0], &p->sites[i], &p->sites[j]);
            site_set_writes(p, &p->scratch_sites[1], closed[i] | closed[j]);
            assert_true(counters_equal(&p->scratch_sites[0].counter, &p->scratch_sites[1].counter));
            for (uint32_t k = j + 1; h->n <= 3 && i < j && k < n; k++)
                check_merge_laws(p, &p->sites[i], &p->sites[j], &p->sites[k]);
        }
}

static void merge_loses_no_increment_on_all_short_histories(void **state)
{
    (void)state;
    static struct counter_model p;

    model_init(&p);
    history_enumerate(&(struct history){0}, 3, KINDS, 1, visit_all_laws, &p);
    history_enumerate(&(struct history){0}, 4, RESET + 1, 1, visit_all_laws, &p);
    model_free(&p);
}

static void merge_loses_no_increment_on_random_long_histories(void **state)
{
    (void)state;
    static struct counter_model p;
    struct prng r = prng_seed(14);

    model_init(&p);
    for (uint32_t i = 0; i < 2000; i++) {
        const struct history h = history_random(&r, (uint32_t)prng_range(&r, 4, WRITES_MAX), KINDS);
        model_load_history(&p, &h);
        for (uint32_t j = 0; j < 9; j++) {
            const uint32_t w = (uint32_t)prng_below(&r, h.n);
            struct site *s = &p.sites[j % 3];
            site_set_writes(
                &p, s, prng_chance(&r, 500) ? h.at[w].past | mask_of(w) : h.applied[w % h.n_sites]);
            build_counter(&p, s->applied, prng_next(&r), &p.scratch_sites[0].counter);
            assert_true(counters_equal(&s->counter, &p.scratch_sites[0].counter));
            assert_true(matches_model(&p, &s->counter, s->applied));
            if (j >= 2) check_merge_laws(&p, &p.sites[0], &p.sites[1], &p.sites[2]);
        }
    }
    model_free(&p);
}

/* Merges two sites, of which one removed its empty rows before applying more writes. The
 * merged counter must not contain those rows either. */
static void visit_merge_after_removal(const struct history *h, void *ctx)
{
    struct counter_model *p = ctx;
    write_mask closed[STATES_MAX];
    const uint32_t n = history_closed_sets(h, p->stable, closed);
    struct site *s = p->scratch_sites;

    model_load_history(p, h);
    for (uint32_t i = 0; i < n * n; i++) {
        site_set_writes(p, &s[0], closed[i / n]);
        site_set_writes(p, &s[1], closed[i % n]);
        build_counter(p, p->stable, 0, &s[0].counter);
        remove_stable_reset_rows(p, &s[0].counter);
        apply_remaining_writes(p, p->stable, s[0].applied, 0, &s[0].counter);
        assert_true(matches_model(p, &s[0].counter, s[0].applied));
        site_merge(p, &s[2], &s[0], &s[1]);
        site_merge(p, &p->sites[0], &s[1], &s[0]);
        assert_true(counters_equal(&s[2].counter, &p->sites[0].counter));
        assert_true(matches_model(p, &s[2].counter, s[2].applied));

        site_set_writes(p, &s[0], s[2].applied);
        remove_stable_reset_rows(p, &s[0].counter);
        assert_true(counters_equal(&s[2].counter, &s[0].counter));
    }
}

static void extend_stable_history(const struct history *h, void *ctx)
{
    struct history next = *h;

    history_deliver_all(&next);
    history_enumerate(&next, 2, RESET + 1, 1, visit_merge_after_removal, ctx);
}

/* Rule M11 (tests/model/README.md). */
static void merge_does_not_resurrect_removed_row(void **state)
{
    (void)state;
    static struct counter_model p = {.stable = 3};

    model_init(&p);
    history_enumerate(&(struct history){0}, 2, RESET + 1, 1, extend_stable_history, &p);
    model_free(&p);
}

/* ---- the scenarios ---- */

/* Three sites. A write reaches the other sites at the next call of deliver_all(). */
struct three_sites {
    struct mem mem;
    struct counter at[3];
    struct change sent[16];
    uint32_t from[16], n;
    uint64_t writes[3];
};

static void three_sites_init(struct three_sites *t)
{
    *t = (struct three_sites){.mem = mem_for_test()};
    for (int i = A; i <= C; i++)
        t->at[i] = counter_new(&t->mem);
}

static void apply_and_queue(struct three_sites *t, uint32_t site, const struct change *c)
{
    apply_change(&t->at[site], c);
    t->from[t->n] = site;
    t->sent[t->n++] = *c;
}

static void increment_on_site(struct three_sites *t, uint32_t site, int64_t integer,
                              double floating)
{
    const struct dot dot = {site + 1, ++t->writes[site]};
    const struct amount increment = {integer, floating};

    apply_and_queue(t, site, &(struct change){.increment = next_sum(&t->at[site], dot, increment)});
}

static void reset_on_site(struct three_sites *t, uint32_t site)
{
    struct change c = {0};

    t->writes[site]++;
    for (uint32_t i = 0; i < t->at[site].n; i++)
        c.seen[c.n_seen++] = t->at[site].at[i].total;
    apply_and_queue(t, site, &c);
}

static void deliver_all(struct three_sites *t)
{
    for (uint32_t i = 0; i < t->n; i++)
        for (uint32_t site = A; site <= C; site++)
            if (site != t->from[i]) apply_change(&t->at[site], &t->sent[i]);
    t->n = 0;
}

/* Delivers all writes, asserts that every site's counter has this sum, and frees the
 * counters. The sum does not include the value of the latest SET. */
static void assert_sum_and_free(struct three_sites *t, int64_t integer, double floating)
{
    deliver_all(t);
    for (int i = A; i <= C; i++) {
        const struct amount sum = counter_sum(&t->at[i]);
        assert_true(sum.integer == integer);
        assert_memory_equal(&sum.floating, &floating, sizeof floating);
        counter_free(&t->at[i]);
    }
    assert_int_equal(t->mem.used, 0);
}

static void concurrent_increments_are_summed(void **state)
{
    (void)state;
    struct three_sites t;

    three_sites_init(&t); /* Scenario C1. */
    increment_on_site(&t, A, 7, 0);
    increment_on_site(&t, B, 3, 0);
    assert_sum_and_free(&t, 10, 0);

    three_sites_init(&t); /* Scenario C2. */
    increment_on_site(&t, A, 10, 0);
    deliver_all(&t);
    increment_on_site(&t, A, -3, 0);
    increment_on_site(&t, B, 6, 0);
    assert_sum_and_free(&t, 13, 0);

    three_sites_init(&t); /* Scenario C10. */
    increment_on_site(&t, A, 0, 1.1);
    increment_on_site(&t, B, 0, 1.9);
    increment_on_site(&t, C, 2, 0);
    assert_sum_and_free(&t, 2, 1.1 + 1.9);
}

static void reset_removes_only_observed_increments(void **state)
{
    (void)state;
    struct three_sites t;

    /* Scenarios C3, C4, C4b and C7: the counter is 5, then one site deletes the key while
     * another increments it. */
    three_sites_init(&t);
    increment_on_site(&t, A, 5, 0);
    deliver_all(&t);
    reset_on_site(&t, A);
    increment_on_site(&t, B, 1, 0);
    assert_sum_and_free(&t, 1, 0);

    three_sites_init(&t); /* Scenario C6. */
    increment_on_site(&t, C, 5, 0);
    deliver_all(&t);
    reset_on_site(&t, A);
    increment_on_site(&t, A, 1, 0);
    reset_on_site(&t, B);
    increment_on_site(&t, B, 5, 0);
    assert_sum_and_free(&t, 6, 0);

    three_sites_init(&t); /* Scenario C8. */
    increment_on_site(&t, A, 5, 0);
    deliver_all(&t);
    reset_on_site(&t, A);
    increment_on_site(&t, B, 3, 0);
    reset_on_site(&t, B);
    assert_sum_and_free(&t, 0, 0);
}

static void sum_is_clamped_only_on_read(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct counter c = counter_new(&mem);
    bool is_clamped;

    for (uint64_t writer = 1; writer <= 2; writer++) { /* Scenario C9. */
        const struct amount increment = {(counter_int_t)1 << 62, 0};
        const struct increment_sum t = next_sum(&c, (struct dot){writer, 1}, increment);
        counter_apply_increment(&c, &t, NULL, 0);
    }
    assert_true(amount_clamp_i64(counter_sum(&c), &is_clamped) == INT64_MAX);
    assert_true(is_clamped);
    const struct amount less = {-((counter_int_t)1 << 62), 0};
    const struct increment_sum t = next_sum(&c, (struct dot){2, 2}, less);
    counter_apply_increment(&c, &t, NULL, 0);
    assert_true(amount_clamp_i64(counter_sum(&c), &is_clamped) == INT64_C(1) << 62);
    assert_false(is_clamped);
    assert_true(amount_clamp_i64((struct amount){-((counter_int_t)1 << 63) - 1, 0}, &is_clamped) ==
                INT64_MIN);
    assert_true(is_clamped);
    counter_free(&c);

    const struct amount largest = {0, DBL_MAX}, both = amount_add(largest, largest);
    assert_memory_equal(&both.floating, &largest.floating, sizeof both.floating);
}

/* Scenario C12. The last increment comes from a new writer, as after a restart from an
 * old disk (scenario C13). */
static void duplicate_or_stale_increment_is_ignored(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct counter c = counter_new(&mem);
    const struct amount one = {1, 0};
    const struct increment_sum first = next_sum(&c, (struct dot){1, 1}, one);

    counter_apply_increment(&c, &first, NULL, 0);
    counter_apply_increment(&c, &first, NULL, 0);
    assert_true(counter_sum(&c).integer == 1);
    const struct increment_sum second = next_sum(&c, (struct dot){1, 2}, one);
    counter_apply_increment(&c, &second, NULL, 0);
    counter_apply_increment(&c, &first, NULL, 0);
    assert_true(counter_sum(&c).integer == 2);
    const struct increment_sum other = next_sum(&c, (struct dot){2, 1}, (struct amount){5, 0});
    counter_apply_increment(&c, &other, NULL, 0);
    assert_true(counter_sum(&c).integer == 7);
    counter_free(&c);
}

/* All increments and resets in one EXEC have the same dot. */
static void increments_and_resets_with_same_dot_apply_in_order(void **state)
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
                const struct increment_sum t = next_sum(&c, dot,
                                                        (struct amount){(counter_int_t)(i + 1), 0});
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
static void only_fully_reset_row_is_removed(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct counter c = counter_new(&mem);
    const struct amount one = {1, 0};
    struct increment_sum t = next_sum(&c, (struct dot){1, 1}, one);

    counter_apply_increment(&c, &t, NULL, 0);
    counter_remove_reset_row(&c, (struct dot){1, 1});
    assert_non_null(counter_newest_row(&c, 1));
    counter_apply_reset(&c, &t, 1);
    counter_remove_reset_row(&c, (struct dot){1, 2});
    assert_non_null(counter_newest_row(&c, 1));
    counter_remove_reset_row(&c, (struct dot){1, 1});
    assert_null(counter_newest_row(&c, 1));
    t = next_sum(&c, (struct dot){1, 2}, one);
    assert_int_equal(t.since, 2);
    counter_free(&c);
    assert_int_equal(mem.used, 0);
}

/* ---- encoding ---- */

static void check_decode_is_canonical(struct counter_model *p, struct bytes of)
{
    struct cursor in = cursor_of(of);
    struct counter *c = &p->scratch_sites[1].counter;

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

static void counter_round_trips_and_truncation_is_rejected(void **state)
{
    (void)state;
    static struct counter_model p;
    struct prng r = prng_seed(5);

    model_init(&p);
    for (uint32_t i = 0; i < 500; i++) {
        const struct history h = history_random(&r, (uint32_t)prng_below(&r, 40), KINDS);
        struct buf out = buf_new(&p.mem);

        model_load_history(&p, &h);
        build_counter(&p, all_writes(&h), 0, &p.scratch_sites[0].counter);
        counter_encode(&out, &p.scratch_sites[0].counter, &p.writers);
        struct cursor in = cursor_of(buf_bytes(&out));
        assert_true(counter_decode(&in, &p.writers, &p.scratch_sites[1].counter));
        assert_int_equal(cursor_remaining(&in), 0);
        assert_true(counters_equal(&p.scratch_sites[0].counter, &p.scratch_sites[1].counter));

        for (size_t at = 0; at < out.len; at++) {
            in = cursor_of((struct bytes){out.at, at});
            assert_false(counter_decode(&in, &p.writers, &p.scratch_sites[1].counter));
            const uint8_t good = out.at[at];
            out.at[at] ^= (uint8_t)prng_range(&r, 1, 255);
            check_decode_is_canonical(&p, buf_bytes(&out));
            out.at[at] = good;
        }
        buf_free(&out);
    }
    model_free(&p);
}

static void extreme_sums_round_trip(void **state)
{
    (void)state;
    static struct counter_model p;
    const counter_int_t largest = (counter_int_t)(~(__extension__(unsigned __int128) 0) >> 1);
    const counter_int_t sums[] = {0,   1,         -1,        63,      64,          -64,
                                  -65, INT64_MAX, INT64_MIN, largest, -largest - 1};

    model_init(&p);
    for (size_t i = 0; i < sizeof sums / sizeof *sums; i++) {
        struct counter *c = &p.scratch_sites[0].counter;
        struct buf out = buf_new(&p.mem);
        c->n = 0;
        counter_apply_increment(c, &(struct increment_sum){1, 1, UINT64_MAX, {sums[i], -0.0}}, NULL,
                                0);
        counter_encode(&out, c, &p.writers);
        struct cursor in = cursor_of(buf_bytes(&out));
        assert_true(counter_decode(&in, &p.writers, &p.scratch_sites[1].counter));
        assert_true(counters_equal(c, &p.scratch_sites[1].counter));
        buf_free(&out);
    }
    model_free(&p);
}

static void non_canonical_row_is_rejected(void **state)
{
    (void)state;
    /* Each array encodes a counter with one row: the row count, the row header, since, n
     * - since, and the integer sum. If bit 0 of the header is set, a floating-point sum
     * follows. */
    static const uint8_t largest[] = {1,    0,    1,    0,    0xff, 0xff, 0xff, 0xff,
                                      0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
                                      0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 3};
    static const uint8_t longer[] = {1, 0, 1, 0, 0x80, 0};
    static const uint8_t zero_fraction[] = {1, 1, 1, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0};
    static const uint8_t not_finite[] = {1, 1, 1, 0, 2, 0, 0, 0, 0, 0, 0, 0xf0, 0x7f};
    static const uint8_t no_since[] = {1, 0, 0, 0, 2};
    static const uint8_t reset_past_total[] = {1, 2, 1, 3, 2, 4, 2};
    const struct bytes bad[] = {
        {longer, sizeof longer},
        {zero_fraction, sizeof zero_fraction},
        {not_finite, sizeof not_finite},
        {no_since, sizeof no_since},
        {reset_past_total, sizeof reset_past_total},
    };
    static struct counter_model p;
    struct counter *c = &p.scratch_sites[0].counter;

    model_init(&p);
    writer_table_intern(&p.writers, 1);
    struct cursor in = cursor_of((struct bytes){largest, sizeof largest});
    assert_true(counter_decode(&in, &p.writers, c));
    uint8_t overflowing[sizeof largest];
    memcpy(overflowing, largest, sizeof largest);
    overflowing[sizeof largest - 1] = 7;
    in = cursor_of((struct bytes){overflowing, sizeof overflowing});
    assert_false(counter_decode(&in, &p.writers, c));
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        in = cursor_of(bad[i]);
        assert_false(counter_decode(&in, &p.writers, c));
    }
    model_free(&p);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(merge_loses_no_increment_on_all_short_histories),
        cmocka_unit_test(merge_loses_no_increment_on_random_long_histories),
        cmocka_unit_test(merge_does_not_resurrect_removed_row),
        cmocka_unit_test(concurrent_increments_are_summed),
        cmocka_unit_test(reset_removes_only_observed_increments),
        cmocka_unit_test(sum_is_clamped_only_on_read),
        cmocka_unit_test(duplicate_or_stale_increment_is_ignored),
        cmocka_unit_test(increments_and_resets_with_same_dot_apply_in_order),
        cmocka_unit_test(only_fully_reset_row_is_removed),
        cmocka_unit_test(counter_round_trips_and_truncation_is_rejected),
        cmocka_unit_test(non_canonical_row_is_rejected),
        cmocka_unit_test(extreme_sums_round_trip),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
