/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the merging of registers (crdt/reg.h) on all short histories of writes and on
 * random longer ones. history.h defines the terms. */
#include "unit.h"

#include "crdt/reg_play.h"

/* Checks invariant J1 for three states: merging them in any order and grouping gives the
 * state that has applied the writes of all three. */
static void check_laws(struct play *p, const struct site *a, const struct site *b,
                       const struct site *c)
{
    const struct site *const of[] = {a, b, c, a, b};
    struct site *s = p->spare;

    for (uint32_t i = 0; i < 3; i++) {
        site_join(p, &s[0], of[i], of[i + 1]);
        site_join(p, &s[1], of[i + 1], of[i]);
        assert_true(is_same_reg(&s[0].reg, &s[1].reg));
        site_join(p, &s[1], &s[0], of[i + 2]);
        assert_true(play_agrees(p, &s[1].reg, a->heard | b->heard | c->heard));
        site_join(p, &s[2], &s[1], of[i]);
        assert_true(is_same_reg(&s[1].reg, &s[2].reg));
    }
}

/* Checks that merging any two possible states of the history gives the state that has
 * applied the writes of both. Merging then obeys the same laws as set union. Returns the
 * number of states. */
static uint32_t look_at_pairs(struct play *p, const struct history *h)
{
    writes closed[STATES_MAX];
    const uint32_t n = history_closed(h, 0, closed);

    play_history(p, h);
    for (uint32_t i = 0; i < n; i++) {
        site_hear(p, &p->sites[i], closed[i]);
        assert_true(play_agrees(p, &p->sites[i].reg, closed[i]));
    }
    for (uint32_t i = 0; i < n; i++)
        for (uint32_t j = 0; j < n; j++) {
            const struct site *a = &p->sites[i], *b = &p->sites[j], *both = p->sites;
            struct reg *joined = &p->spare[0].reg;
            while (both->heard != (a->heard | b->heard))
                both++;
            reg_merge(joined, &a->reg, &a->seen, &b->reg, &b->seen);
            assert_true(is_same_reg(joined, &both->reg));
        }
    return n;
}

static void look_briefly(const struct history *h, void *ctx)
{
    look_at_pairs(ctx, h);
}

static void look_closely(const struct history *h, void *ctx)
{
    struct play *p = ctx;
    const uint32_t n = look_at_pairs(p, h);

    for (uint32_t i = 0; i < n; i++) {
        assert_true(comes_back(p, &p->sites[i].reg));
        for (uint32_t j = i + 1; j < n; j++)
            for (uint32_t k = j + 1; k < n; k++)
                check_laws(p, &p->sites[i], &p->sites[j], &p->sites[k]);
    }
    for (uint64_t seed = 1; seed <= unit_seeds(6); seed++) {
        play_hear(p, all_of(h), seed, &p->spare[0].reg);
        assert_true(play_agrees(p, &p->spare[0].reg, all_of(h)));
    }
}

/* Invariants J1 and J2 of crdt/reg.h. */
static void joins_of_small_histories_hold_what_both_have_heard(void **state)
{
    (void)state;
    static struct play p;

    for (int lww = 0; lww <= 1; lww++) {
        play_begin(&p, lww);
        history_each(&(struct history){0}, 3, lww ? EXPIRE + 1 : SET_EX + 1, lww ? 2 : 1,
                     look_closely, &p);
        if (!unit_is_quick()) {
            history_each(&(struct history){0}, 4, EXPIRE + 1, 1, look_briefly, &p);
            assert_true(p.histories > 80000);
        }
        play_end(&p);
    }
}

/* Returns a random set of writes that some site has applied, either at the end of the
 * history or just after a write. */
static writes any_state(const struct history *h, struct prng *r)
{
    const uint32_t i = (uint32_t)prng_below(r, h->n + h->sites);

    return i < h->n ? h->at[i].past | only(i) : h->heard[i - h->n];
}

static void joins_of_larger_histories_hold_what_all_have_heard(void **state)
{
    (void)state;
    static struct play p;
    struct prng r = prng_seed(14);

    for (int lww = 0; lww <= 1; lww++) {
        play_begin(&p, lww);
        for (uint32_t i = 0; i < 1000; i++) {
            const struct history h = history_random(&r, (uint32_t)prng_range(&r, 4, WRITES_MAX),
                                                    KINDS);
            play_history(&p, &h);
            for (uint32_t j = 0; j < 9; j++) {
                struct site *s = &p.sites[j % 3];
                site_hear(&p, s, any_state(&h, &r));
                play_hear(&p, s->heard, prng_next(&r), &p.spare[0].reg);
                assert_true(is_same_reg(&s->reg, &p.spare[0].reg));
                assert_true(play_agrees(&p, &s->reg, s->heard));
                assert_true(comes_back(&p, &s->reg));
                if (j >= 2) check_laws(&p, &p.sites[0], &p.sites[1], &p.sites[2]);
            }
        }
        play_end(&p);
    }
}

/* ---- removing causally stable tombstones ---- */

static void forget(struct reg *r, const struct version_vector *settled)
{
    const struct dot last = r->n > 0 ? r->at[0].dot : (struct dot){0};

    if (r->n > 0 && r->at[0].is_tombstone && version_vector_includes(settled, last))
        reg_remove_versions(r, &last, 1);
}

/* Merges two sites, of which only one has removed the tombstones that all sites have
 * received. */
static void look_behind(const struct history *h, void *ctx)
{
    struct play *p = ctx;
    const writes base = only(2) - 1;
    writes closed[STATES_MAX];
    const uint32_t n = history_closed(h, base, closed);
    struct site *s = p->spare;

    play_history(p, h);
    history_vector(h, base, &s[2].seen);
    for (uint32_t i = 0; i < n; i++)
        for (uint32_t j = 0; j < n; j++) {
            site_hear(p, &s[0], closed[i]);
            site_hear(p, &s[1], closed[j]);
            forget(&s[0].reg, &s[2].seen);
            reg_merge(&p->sites[0].reg, &s[0].reg, &s[0].seen, &s[1].reg, &s[1].seen);
            reg_merge(&p->sites[1].reg, &s[1].reg, &s[1].seen, &s[0].reg, &s[0].seen);
            assert_true(is_same_reg(&p->sites[0].reg, &p->sites[1].reg));

            site_hear(p, &s[0], closed[i] | closed[j]);
            forget(&s[0].reg, &s[2].seen);
            assert_true(is_same_reg(&s[0].reg, &p->sites[0].reg));
        }
}

static void look_from_there(const struct history *h, void *ctx)
{
    struct history next = *h;

    history_hear_all(&next);
    history_each(&next, 2, EXPIRE + 1, 1, look_behind, ctx);
}

/* Rules M11 and M12 (tests/model/README.md). */
static void a_delete_that_one_side_has_forgotten_stays_one(void **state)
{
    (void)state;
    static struct play p;

    play_begin(&p, true);
    history_each(&(struct history){0}, 2, DEL + 1, 2, look_from_there, &p);
    play_end(&p);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(joins_of_small_histories_hold_what_both_have_heard),
        cmocka_unit_test(joins_of_larger_histories_hold_what_all_have_heard),
        cmocka_unit_test(a_delete_that_one_side_has_forgotten_stays_one),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
