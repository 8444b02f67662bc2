/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the invariants G1 to G4 of crdt/cell.h on all short histories of writes and on
 * random longer ones. history.h defines the terms. */
#include "unit.h"

#include "base/hash.h"
#include "crdt/cell_play.h"

enum { STATES_MAX = 16, SPARE = 4 };

struct site {
    writes heard;
    struct cell cell;
    struct version_vector seen;
};

static struct play now_played;
static struct site sites[STATES_MAX + SPARE], *const spare = sites + STATES_MAX;

static void begin(bool lww)
{
    struct play *p = &now_played;

    play_begin(p, lww);
    for (uint32_t i = 0; i < STATES_MAX + SPARE; i++)
        sites[i] = (struct site){0, cell_new(&p->mem, lww), version_vector_new(&p->mem)};
}

static void end(void)
{
    for (uint32_t i = 0; i < STATES_MAX + SPARE; i++) {
        cell_free(&sites[i].cell);
        version_vector_free(&sites[i].seen);
    }
    play_end(&now_played);
}

static void clear(struct cell *c)
{
    assert_true(cell_decode((struct bytes){0}, (struct bytes){0}, &now_played.writers, c));
}

static void hear(struct site *s, writes set, uint64_t seed)
{
    s->heard = set;
    clear(&s->cell);
    play_hear(&now_played, 0, set, seed, &s->cell);
    history_vector(now_played.h, set, &s->seen);
}

static void join(struct site *out, const struct site *a, const struct site *b)
{
    out->heard = a->heard | b->heard;
    cell_merge(&out->cell, &a->cell, &a->seen, &b->cell, &b->seen);
    history_vector(now_played.h, out->heard, &out->seen);
}

static bool same(const struct site *a, const struct site *b)
{
    return play_same(&now_played, &a->cell, &b->cell);
}

static bool is_as_model(const struct site *s)
{
    struct cell want = cell_new(&now_played.mem, now_played.lww);

    play_model(&now_played, s->heard, &want);
    const bool as_model = play_same(&now_played, &s->cell, &want);
    cell_free(&want);
    return as_model;
}

/* Checks G1 for three states: merging them in any order and grouping gives the state that
 * has applied the writes of all three. */
static void check_joins(const struct site *a, const struct site *b, const struct site *c)
{
    const struct site *const of[] = {a, b, c, a, b};

    for (uint32_t i = 0; i < 3; i++) {
        join(&spare[0], of[i], of[i + 1]);
        join(&spare[1], of[i + 1], of[i]);
        assert_true(same(&spare[0], &spare[1]));
        join(&spare[1], &spare[0], of[i + 2]);
        assert_true(is_as_model(&spare[1]));
        join(&spare[2], &spare[1], of[i]);
        assert_true(same(&spare[1], &spare[2]));
    }
}

/* Checks G4: replaying the writes of `set` from any position leaves the cell unchanged.
 * The cell is encoded and decoded after each write, as during log replay. */
static void check_replays(writes set, uint64_t seed)
{
    struct prng turns = prng_seed(seed);
    uint32_t order[WRITES_MAX], n = 0;
    struct site *s = &spare[0], *again = &spare[1];

    hear(s, 0, 0);
    for (writes heard = 0; heard != set; heard |= only(order[n++])) {
        order[n] = history_next(now_played.h, heard, set & ~heard, prng_next(&turns));
        play_write(&now_played, order[n], &s->cell);
    }
    hear(again, set, 0);
    for (uint32_t from = 0; from < n; from++) {
        for (uint32_t i = from; i < n; i++) {
            play_write(&now_played, order[i], &again->cell);
            play_store(&now_played, &again->cell);
        }
        assert_true(same(s, again));
    }
}

/* Checks that merging any two possible states of the history gives the state that has
 * applied the writes of both. Merging then obeys the same laws as set union. Returns the
 * number of states. */
static uint32_t look_at_pairs(const struct history *h)
{
    writes closed[STATES_MAX];
    const uint32_t n = history_closed(h, 0, closed);

    play_history(&now_played, h, 0, 0);
    for (uint32_t i = 0; i < n; i++) {
        hear(&sites[i], closed[i], 0);
        assert_true(is_as_model(&sites[i]));
    }
    for (uint32_t i = 0; i < n; i++)
        for (uint32_t j = i; j < n; j++) {
            const struct site *a = &sites[i], *b = &sites[j], *both = b;
            while (both->heard != (a->heard | b->heard))
                both++;
            cell_merge(&spare[0].cell, &a->cell, &a->seen, &b->cell, &b->seen);
            assert_true(same(&spare[0], both));
        }
    return n;
}

static void look_briefly(const struct history *h, void *ctx)
{
    (void)ctx;
    look_at_pairs(h);
}

static void look_closely(const struct history *h, void *ctx)
{
    (void)ctx;
    const uint32_t n = look_at_pairs(h);

    for (uint32_t i = 0; i < n; i++)
        for (uint32_t j = i + 1; j < n; j++)
            for (uint32_t k = j + 1; k < n; k++)
                check_joins(&sites[i], &sites[j], &sites[k]);
    for (uint64_t seed = 1; seed <= unit_seeds(3); seed++)
        check_replays(all_of(h), seed);
}

static void cells_of_small_histories_hold_what_their_sites_have_heard(void **state)
{
    (void)state;
    for (int lww = 0; lww <= 1; lww++) {
        begin(lww);
        history_each(&(struct history){0}, 3, DEL + 1, 1, look_closely, NULL);
        if (!unit_is_quick()) {
            history_each(&(struct history){0}, 4, EXPIRE + 1, 1, look_briefly, NULL);
            assert_true(now_played.histories > 80000);
        }
        end();
    }
}

/* Returns a random set of writes that some site has applied, either at the end of the
 * history or just after a write. */
static writes any_state(const struct history *h, struct prng *r)
{
    const uint32_t i = (uint32_t)prng_below(r, h->n + h->sites);

    return i < h->n ? h->at[i].past | only(i) : h->heard[i - h->n];
}

static void cells_of_larger_histories_hold_what_their_sites_have_heard(void **state)
{
    (void)state;
    struct prng r = prng_seed(14);

    for (int lww = 0; lww <= 1; lww++) {
        begin(lww);
        for (uint32_t i = 0; i < 1000; i++) {
            const struct history h = history_random(
                &r, (uint32_t)prng_range(&r, 4, i % 10 ? 16 : WRITES_MAX), KINDS);
            play_history(&now_played, &h, 0, 0);
            for (uint32_t j = 0; j < 5; j++) {
                hear(&sites[j % 3], any_state(&h, &r), prng_next(&r));
                assert_true(is_as_model(&sites[j % 3]));
                if (j >= 2) check_joins(&sites[0], &sites[1], &sites[2]);
            }
            if (i % 10) check_replays(all_of(&h), prng_next(&r));
        }
        end();
    }
}

/* ---- removing tombstones and expired parts ---- */

static uint64_t hash_value(void *ctx, struct bytes value)
{
    (void)ctx;
    return hash64(value);
}

static void assert_shows_same(const struct cell *a, const struct cell *b, int64_t now_ms)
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

/* Builds the state of a site that applies the writes `then`, removes the tombstones and
 * expired parts that are stable at `settled_ms`, and then applies the rest of `set`. */
static void hear_behind(struct site *s, writes then, int64_t settled_ms, writes set)
{
    hear(s, then, 0);
    cell_remove_garbage(&s->cell, settled_ms);
    const int64_t due = cell_next_cleanup_ms(&s->cell, 1);
    assert_true(due == 0 || due >= settled_ms);
    play_hear(&now_played, then, set, 0, &s->cell);
    s->heard = set;
    history_vector(now_played.h, set, &s->seen);
}

/* Applies the rest of `set`, and checks that the cell shows the same value as the model.
 * After tombstone removal, the two cells must be identical. */
static void check_end(struct site *s, writes set, int64_t last_ms)
{
    struct cell want = cell_new(&now_played.mem, now_played.lww);

    play_hear(&now_played, s->heard, set, 0, &s->cell);
    play_model(&now_played, set, &want);
    for (int64_t now = last_ms; now < last_ms + 8; now++) {
        assert_shows_same(&s->cell, &want, now);
        cell_remove_garbage(&s->cell, now);
        cell_remove_garbage(&want, now);
        assert_true(play_same(&now_played, &s->cell, &want));
    }
    cell_free(&want);
}

/* Rules M11 and M12 (tests/model/README.md): only some sites have removed their
 * tombstones, and all sites continue to write. */
static void what_some_sites_have_forgotten_stays_away(void **state)
{
    (void)state;
    struct prng r = prng_seed(15);

    for (uint32_t i = 0; i < 30000; i++) {
        if (i % 15000 == 0) begin(i > 0);
        struct history h = history_random(&r, (uint32_t)prng_range(&r, 1, 6), KINDS);
        const uint32_t base = h.n;
        const writes then = all_of(&h);
        int64_t time = (int64_t)h.n + 6, settled_ms;

        history_hear_all(&h);
        settled_ms = time += (int64_t)prng_below(&r, 8);
        while (h.n < base + 5) {
            const uint32_t site = (uint32_t)prng_below(&r, h.sites);
            if (prng_chance(&r, 300)) history_hear(&h, site, h.heard[prng_below(&r, h.sites)]);
            time += (int64_t)prng_below(&r, 3);
            history_write(&h, site, (uint32_t)prng_below(&r, KINDS), time);
        }
        play_history(&now_played, &h, base, settled_ms);

        const int64_t last_ms = h.at[h.n - 1].time + 5;
        hear_behind(&spare[0], then, settled_ms, any_state(&h, &r) | then);
        hear(&spare[1], any_state(&h, &r) | then, 0);
        join(&spare[2], &spare[0], &spare[1]);
        join(&spare[3], &spare[1], &spare[0]);
        assert_true(same(&spare[2], &spare[3]));
        for (uint32_t j = 0; j < 3; j++)
            check_end(&spare[j], all_of(&h), last_ms);
        if (i % 15000 == 14999) end();
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(cells_of_small_histories_hold_what_their_sites_have_heard),
        cmocka_unit_test(cells_of_larger_histories_hold_what_their_sites_have_heard),
        cmocka_unit_test(what_some_sites_have_forgotten_stays_away),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
