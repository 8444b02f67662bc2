/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the invariants G1 to G4 of crdt/cell.h on all short histories of writes and on
 * random longer ones. history.h defines the terms. */
#include "unit.h"

#include "base/hash.h"
#include "crdt/cell_model.h"

enum { STATES_MAX = 16, SCRATCH_SITES = 4 };

struct site {
    write_mask applied;
    struct cell cell;
    struct version_vector seen;
};

static struct cell_model model;
static struct site sites[STATES_MAX + SCRATCH_SITES], *const scratch_sites = sites + STATES_MAX;

static void init_sites(bool lww)
{
    struct cell_model *p = &model;

    model_init(p, lww);
    for (uint32_t i = 0; i < STATES_MAX + SCRATCH_SITES; i++)
        sites[i] = (struct site){0, cell_new(&p->mem, lww), version_vector_new(&p->mem)};
}

static void free_sites(void)
{
    for (uint32_t i = 0; i < STATES_MAX + SCRATCH_SITES; i++) {
        cell_free(&sites[i].cell);
        version_vector_free(&sites[i].seen);
    }
    model_free(&model);
}

static void clear_cell(struct cell *c)
{
    assert_true(cell_decode((struct bytes){0}, (struct bytes){0}, &model.writers, c));
}

static void site_set_writes(struct site *s, write_mask set, uint64_t seed)
{
    s->applied = set;
    clear_cell(&s->cell);
    model_apply_writes(&model, 0, set, seed, &s->cell);
    history_vector(model.h, set, &s->seen);
}

static void site_merge(struct site *out, const struct site *a, const struct site *b)
{
    out->applied = a->applied | b->applied;
    cell_merge(&out->cell, &a->cell, &a->seen, &b->cell, &b->seen);
    history_vector(model.h, out->applied, &out->seen);
}

static bool has_same_cell(const struct site *a, const struct site *b)
{
    return model_cells_equal(&model, &a->cell, &b->cell);
}

static bool matches_model(const struct site *s)
{
    struct cell want = cell_new(&model.mem, model.lww);

    model_expected_cell(&model, s->applied, &want);
    const bool matches = model_cells_equal(&model, &s->cell, &want);
    cell_free(&want);
    return matches;
}

/* Checks G1 for three states: merging them in any order and grouping gives the state that
 * has applied the writes of all three. */
static void check_merge_laws(const struct site *a, const struct site *b, const struct site *c)
{
    const struct site *const of[] = {a, b, c, a, b};

    for (uint32_t i = 0; i < 3; i++) {
        site_merge(&scratch_sites[0], of[i], of[i + 1]);
        site_merge(&scratch_sites[1], of[i + 1], of[i]);
        assert_true(has_same_cell(&scratch_sites[0], &scratch_sites[1]));
        site_merge(&scratch_sites[1], &scratch_sites[0], of[i + 2]);
        assert_true(matches_model(&scratch_sites[1]));
        site_merge(&scratch_sites[2], &scratch_sites[1], of[i]);
        assert_true(has_same_cell(&scratch_sites[1], &scratch_sites[2]));
    }
}

/* Checks G4: replaying the writes of `set` from any position leaves the cell unchanged.
 * The cell is encoded and decoded after each write, as during log replay. */
static void check_replays(write_mask set, uint64_t seed)
{
    struct prng order_prng = prng_seed(seed);
    uint32_t order[WRITES_MAX], n = 0;
    struct site *s = &scratch_sites[0], *again = &scratch_sites[1];

    site_set_writes(s, 0, 0);
    for (write_mask applied = 0; applied != set; applied |= mask_of(order[n++])) {
        order[n] = history_next_write(model.h, applied, set & ~applied, prng_next(&order_prng));
        model_apply_write(&model, order[n], &s->cell);
    }
    site_set_writes(again, set, 0);
    for (uint32_t from = 0; from < n; from++) {
        for (uint32_t i = from; i < n; i++) {
            model_apply_write(&model, order[i], &again->cell);
            model_round_trip_cell(&model, &again->cell);
        }
        assert_true(has_same_cell(s, again));
    }
}

/* Checks that merging any two possible states of the history gives the state that has
 * applied the writes of both. Merging then obeys the same laws as set union. Returns the
 * number of states. */
static uint32_t check_pair_merges(const struct history *h)
{
    write_mask closed[STATES_MAX];
    const uint32_t n = history_closed_sets(h, 0, closed);

    model_load_history(&model, h, 0, 0);
    for (uint32_t i = 0; i < n; i++) {
        site_set_writes(&sites[i], closed[i], 0);
        assert_true(matches_model(&sites[i]));
    }
    for (uint32_t i = 0; i < n; i++)
        for (uint32_t j = i; j < n; j++) {
            const struct site *a = &sites[i], *b = &sites[j], *both = b;
            while (both->applied != (a->applied | b->applied))
                both++;
            cell_merge(&scratch_sites[0].cell, &a->cell, &a->seen, &b->cell, &b->seen);
            assert_true(has_same_cell(&scratch_sites[0], both));
        }
    return n;
}

static void visit_pairs_only(const struct history *h, void *ctx)
{
    (void)ctx;
    check_pair_merges(h);
}

static void visit_all_laws(const struct history *h, void *ctx)
{
    (void)ctx;
    const uint32_t n = check_pair_merges(h);

    for (uint32_t i = 0; i < n; i++)
        for (uint32_t j = i + 1; j < n; j++)
            for (uint32_t k = j + 1; k < n; k++)
                check_merge_laws(&sites[i], &sites[j], &sites[k]);
    for (uint64_t seed = 1; seed <= unit_seeds(3); seed++)
        check_replays(all_writes(h), seed);
}

static void merge_matches_model_on_all_short_histories(void **state)
{
    (void)state;
    for (int lww = 0; lww <= 1; lww++) {
        init_sites(lww);
        history_enumerate(&(struct history){0}, 3, DEL + 1, 1, visit_all_laws, NULL);
        if (!unit_is_quick()) {
            history_enumerate(&(struct history){0}, 4, EXPIRE + 1, 1, visit_pairs_only, NULL);
            assert_true(model.n_histories > 80000);
        }
        free_sites();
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
    struct prng r = prng_seed(14);

    for (int lww = 0; lww <= 1; lww++) {
        init_sites(lww);
        for (uint32_t i = 0; i < 1000; i++) {
            const struct history h = history_random(
                &r, (uint32_t)prng_range(&r, 4, i % 10 ? 16 : WRITES_MAX), KINDS);
            model_load_history(&model, &h, 0, 0);
            for (uint32_t j = 0; j < 5; j++) {
                site_set_writes(&sites[j % 3], random_site_state(&h, &r), prng_next(&r));
                assert_true(matches_model(&sites[j % 3]));
                if (j >= 2) check_merge_laws(&sites[0], &sites[1], &sites[2]);
            }
            if (i % 10) check_replays(all_writes(&h), prng_next(&r));
        }
        free_sites();
    }
}

/* ---- removing tombstones and expired parts ---- */

static uint64_t hash_value(void *ctx, struct bytes value)
{
    (void)ctx;
    return hash64(value);
}

static void assert_same_visible_state(const struct cell *a, const struct cell *b, int64_t now_ms)
{
    struct cell_digest_params of_a = {now_ms, hash_value, NULL, false}, of_b = of_a;
    struct visible_state x, y;

    assert_true(cell_digest(a, &of_a) == cell_digest(b, &of_b));
    assert_int_equal(of_a.has_ttl, of_b.has_ttl);

    assert_int_equal(cell_visible_state(a, now_ms, &x), cell_visible_state(b, now_ms, &y));
    assert_int_equal(x.value != NULL, y.value != NULL);
    if (x.value != NULL) assert_true(dot_equal(x.value->dot, y.value->dot));
    assert_true(x.has_increments == y.has_increments && x.sum.integer == y.sum.integer);
    assert_memory_equal(&x.sum.floating, &y.sum.floating, sizeof x.sum.floating);
    assert_int_equal(x.expires_at_ms, y.expires_at_ms);
}

/* Builds the state of a site that applies the writes `stable`, removes the tombstones and expired
 * parts that are stable at `stable_ms`, and then applies the rest of `set`. */
static void apply_with_garbage_removal(struct site *s, write_mask stable, int64_t stable_ms,
                                       write_mask set)
{
    site_set_writes(s, stable, 0);
    cell_remove_garbage(&s->cell, stable_ms);
    const int64_t cleanup_ms = cell_next_cleanup_ms(&s->cell, 1);
    assert_true(cleanup_ms == 0 || cleanup_ms >= stable_ms);
    model_apply_writes(&model, stable, set, 0, &s->cell);
    s->applied = set;
    history_vector(model.h, set, &s->seen);
}

/* Applies the rest of `set`, and checks that the cell shows the same value as the model.
 * After tombstone removal, the two cells must be identical. */
static void check_final_state(struct site *s, write_mask set, int64_t last_ms)
{
    struct cell want = cell_new(&model.mem, model.lww);

    model_apply_writes(&model, s->applied, set, 0, &s->cell);
    model_expected_cell(&model, set, &want);
    for (int64_t now = last_ms; now < last_ms + 8; now++) {
        assert_same_visible_state(&s->cell, &want, now);
        cell_remove_garbage(&s->cell, now);
        cell_remove_garbage(&want, now);
        assert_true(model_cells_equal(&model, &s->cell, &want));
    }
    cell_free(&want);
}

/* Rules M11 and M12 (tests/model/README.md): only some sites have removed their
 * tombstones, and all sites continue to write. */
static void removed_tombstones_do_not_resurrect_values(void **state)
{
    (void)state;
    struct prng r = prng_seed(15);

    for (uint32_t i = 0; i < 30000; i++) {
        if (i % 15000 == 0) init_sites(i > 0);
        struct history h = history_random(&r, (uint32_t)prng_range(&r, 1, 6), KINDS);
        const uint32_t base = h.n;
        const write_mask stable = all_writes(&h);
        int64_t time = (int64_t)h.n + 6, stable_ms;

        history_deliver_all(&h);
        stable_ms = time += (int64_t)prng_below(&r, 8);
        while (h.n < base + 5) {
            const uint32_t site = (uint32_t)prng_below(&r, h.n_sites);
            if (prng_chance(&r, 300))
                history_deliver(&h, site, h.applied[prng_below(&r, h.n_sites)]);
            time += (int64_t)prng_below(&r, 3);
            history_add_write(&h, site, (uint32_t)prng_below(&r, KINDS), time);
        }
        model_load_history(&model, &h, base, stable_ms);

        const int64_t last_ms = h.at[h.n - 1].time + 5;
        apply_with_garbage_removal(&scratch_sites[0], stable, stable_ms,
                                   random_site_state(&h, &r) | stable);
        site_set_writes(&scratch_sites[1], random_site_state(&h, &r) | stable, 0);
        site_merge(&scratch_sites[2], &scratch_sites[0], &scratch_sites[1]);
        site_merge(&scratch_sites[3], &scratch_sites[1], &scratch_sites[0]);
        assert_true(has_same_cell(&scratch_sites[2], &scratch_sites[3]));
        for (uint32_t j = 0; j < 3; j++)
            check_final_state(&scratch_sites[j], all_writes(&h), last_ms);
        if (i % 15000 == 14999) free_sites();
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(merge_matches_model_on_all_short_histories),
        cmocka_unit_test(merge_matches_model_on_random_long_histories),
        cmocka_unit_test(removed_tombstones_do_not_resurrect_values),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
