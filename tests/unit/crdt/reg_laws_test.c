/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the merging of registers (crdt/reg.h) on all short histories of writes and on
 * random longer ones. history.h defines the terms. */
#include "unit.h"

#include "crdt/reg_model.h"

/* Checks invariant J1 for three states: merging them in any order and grouping gives the
 * state that has applied the writes of all three. */
static void check_merge_laws(struct reg_model *p, const struct site *a, const struct site *b,
                             const struct site *c)
{
    const struct site *const of[] = {a, b, c, a, b};
    struct site *s = p->scratch_sites;

    for (uint32_t i = 0; i < 3; i++) {
        site_join(p, &s[0], of[i], of[i + 1]);
        site_join(p, &s[1], of[i + 1], of[i]);
        assert_true(is_same_reg(&s[0].reg, &s[1].reg));
        site_join(p, &s[1], &s[0], of[i + 2]);
        assert_true(model_matches_reg(p, &s[1].reg, a->applied | b->applied | c->applied));
        site_join(p, &s[2], &s[1], of[i]);
        assert_true(is_same_reg(&s[1].reg, &s[2].reg));
    }
}

/* Checks that merging any two possible states of the history gives the state that has
 * applied the writes of both. Merging then obeys the same laws as set union. Returns the
 * number of states. */
static uint32_t check_pair_merges(struct reg_model *p, const struct history *h)
{
    write_mask closed[STATES_MAX];
    const uint32_t n = history_closed_sets(h, 0, closed);

    model_load_history(p, h);
    for (uint32_t i = 0; i < n; i++) {
        site_set_writes(p, &p->sites[i], closed[i]);
        assert_true(model_matches_reg(p, &p->sites[i].reg, closed[i]));
    }
    for (uint32_t i = 0; i < n; i++)
        for (uint32_t j = 0; j < n; j++) {
            const struct site *a = &p->sites[i], *b = &p->sites[j], *both = p->sites;
            struct reg *merged = &p->scratch_sites[0].reg;
            while (both->applied != (a->applied | b->applied))
                both++;
            reg_merge(merged, &a->reg, &a->seen, &b->reg, &b->seen);
            assert_true(is_same_reg(merged, &both->reg));
        }
    return n;
}

static void visit_pairs_only(const struct history *h, void *ctx)
{
    check_pair_merges(ctx, h);
}

static void visit_all_laws(const struct history *h, void *ctx)
{
    struct reg_model *p = ctx;
    const uint32_t n = check_pair_merges(p, h);

    for (uint32_t i = 0; i < n; i++) {
        assert_true(model_reg_round_trips(p, &p->sites[i].reg));
        for (uint32_t j = i + 1; j < n; j++)
            for (uint32_t k = j + 1; k < n; k++)
                check_merge_laws(p, &p->sites[i], &p->sites[j], &p->sites[k]);
    }
    for (uint64_t seed = 1; seed <= unit_seeds(6); seed++) {
        model_apply_writes(p, all_writes(h), seed, &p->scratch_sites[0].reg);
        assert_true(model_matches_reg(p, &p->scratch_sites[0].reg, all_writes(h)));
    }
}

/* Invariants J1 and J2 of crdt/reg.h. */
static void merge_matches_model_on_all_short_histories(void **state)
{
    (void)state;
    static struct reg_model p;

    for (int lww = 0; lww <= 1; lww++) {
        model_init(&p, lww);
        history_enumerate(&(struct history){0}, 3, lww ? EXPIRE + 1 : SET_EX + 1, lww ? 2 : 1,
                          visit_all_laws, &p);
        if (!unit_is_quick()) {
            history_enumerate(&(struct history){0}, 4, EXPIRE + 1, 1, visit_pairs_only, &p);
            assert_true(p.n_histories > 80000);
        }
        model_free(&p);
    }
}

/* Returns a random set of writes that some site has applied, either at the end of the
 * history or just after a write. */
static write_mask random_site_state(const struct history *h, struct prng *r)
{
    const uint32_t i = (uint32_t)prng_below(r, h->n + h->n_sites);

    return i < h->n ? h->at[i].past | mask_of(i) : h->applied[i - h->n];
}

static void merge_matches_model_on_random_long_histories(void **state)
{
    (void)state;
    static struct reg_model p;
    struct prng r = prng_seed(14);

    for (int lww = 0; lww <= 1; lww++) {
        model_init(&p, lww);
        for (uint32_t i = 0; i < 1000; i++) {
            const struct history h = history_random(&r, (uint32_t)prng_range(&r, 4, WRITES_MAX),
                                                    KINDS);
            model_load_history(&p, &h);
            for (uint32_t j = 0; j < 9; j++) {
                struct site *s = &p.sites[j % 3];
                site_set_writes(&p, s, random_site_state(&h, &r));
                model_apply_writes(&p, s->applied, prng_next(&r), &p.scratch_sites[0].reg);
                assert_true(is_same_reg(&s->reg, &p.scratch_sites[0].reg));
                assert_true(model_matches_reg(&p, &s->reg, s->applied));
                assert_true(model_reg_round_trips(&p, &s->reg));
                if (j >= 2) check_merge_laws(&p, &p.sites[0], &p.sites[1], &p.sites[2]);
            }
        }
        model_free(&p);
    }
}

/* ---- removing causally stable tombstones ---- */

static void remove_stable_tombstone(struct reg *r, const struct version_vector *stable)
{
    const struct dot last = r->n > 0 ? r->at[0].dot : (struct dot){0};

    if (r->n > 0 && r->at[0].is_tombstone && version_vector_includes(stable, last))
        reg_remove_versions(r, &last, 1);
}

/* Merges two sites, of which only one has removed the tombstones that all sites have
 * received. */
static void visit_merge_after_removal(const struct history *h, void *ctx)
{
    struct reg_model *p = ctx;
    const write_mask base = mask_of(2) - 1;
    write_mask closed[STATES_MAX];
    const uint32_t n = history_closed_sets(h, base, closed);
    struct site *s = p->scratch_sites;

    model_load_history(p, h);
    history_vector(h, base, &s[2].seen);
    for (uint32_t i = 0; i < n; i++)
        for (uint32_t j = 0; j < n; j++) {
            site_set_writes(p, &s[0], closed[i]);
            site_set_writes(p, &s[1], closed[j]);
            remove_stable_tombstone(&s[0].reg, &s[2].seen);
            reg_merge(&p->sites[0].reg, &s[0].reg, &s[0].seen, &s[1].reg, &s[1].seen);
            reg_merge(&p->sites[1].reg, &s[1].reg, &s[1].seen, &s[0].reg, &s[0].seen);
            assert_true(is_same_reg(&p->sites[0].reg, &p->sites[1].reg));

            site_set_writes(p, &s[0], closed[i] | closed[j]);
            remove_stable_tombstone(&s[0].reg, &s[2].seen);
            assert_true(is_same_reg(&s[0].reg, &p->sites[0].reg));
        }
}

static void extend_stable_history(const struct history *h, void *ctx)
{
    struct history next = *h;

    history_deliver_all(&next);
    history_enumerate(&next, 2, EXPIRE + 1, 1, visit_merge_after_removal, ctx);
}

/* Rules M11 and M12 (tests/model/README.md). */
static void removed_tombstone_does_not_resurrect_value(void **state)
{
    (void)state;
    static struct reg_model p;

    model_init(&p, true);
    history_enumerate(&(struct history){0}, 2, DEL + 1, 2, extend_stable_history, &p);
    model_free(&p);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(merge_matches_model_on_all_short_histories),
        cmocka_unit_test(merge_matches_model_on_random_long_histories),
        cmocka_unit_test(removed_tombstone_does_not_resurrect_value),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
