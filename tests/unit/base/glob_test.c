/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the search for long glob patterns with plain backtracking, and checks the number of
 * steps that hostile patterns take (base/glob.h). text_test.c covers the syntax. */
#include "unit.h"

#include <string.h>

#include "base/glob.h"
#include "base/prng.h"
#include "mem_test_alloc.h"

enum { KEY_BYTES = 64 << 10, ELEMENTS_MAX = 2000 };

static struct mem mem;
static struct buf pattern, text;

static int begin(void **state)
{
    (void)state;
    mem = mem_for_test();
    pattern = text = buf_new(&mem);
    return 0;
}

static int end(void **state)
{
    (void)state;
    buf_free(&pattern);
    buf_free(&text);
    return mem.used != 0;
}

static void repeat(struct buf *out, const char *part, size_t n)
{
    for (size_t i = 0; i < n; i++)
        buf_put(out, part, strlen(part));
}

static bool matches_within(uint64_t steps_max)
{
    struct glob g = glob_open(&mem, buf_bytes(&pattern));
    const bool matches = glob_test(&g, buf_bytes(&text));

    assert_in_range(g.steps, 0, steps_max);
    glob_close(&g);
    return matches;
}

/* The elements of the random patterns, and the letters that they match. A star has none. */
static const struct element {
    const char *text, *letters;
} elements[] = {{"a", "a"},     {"\\a", "a"},    {"?", "abc"},
                {"[^b]", "ac"}, {"[b-a]", "ab"}, {"[\\ca]", "ac"},
                {"b", "b"},     {"[^a]", "bc"},  {"*", NULL}};
enum { MATCHING_A = 6, ELEMENT_KINDS = sizeof elements / sizeof *elements };

static bool backtrack(const struct element *const *all, size_t n)
{
    size_t p = 0, t = 0, star_p = 0, star_t = 0;

    while (t < text.len) {
        if (p < n && all[p]->letters == NULL) {
            star_p = ++p;
            star_t = t;
        } else if (p < n && strchr(all[p]->letters, text.at[t]) != NULL) {
            p++;
            t++;
        } else if (star_p > 0) {
            p = star_p;
            t = ++star_t;
        } else {
            return false;
        }
    }
    while (p < n && all[p]->letters == NULL)
        p++;
    return p == n;
}

/* The texts consist mostly of "a", so that most attempts fail late and the filters run. */
static void random_patterns_match_as_with_backtracking(void **state)
{
    (void)state;
    enum { ROUNDS = 1500 };
    const struct element *all[ELEMENTS_MAX];
    struct prng r = prng_seed(54);
    uint32_t n_matches = 0;

    for (uint32_t round = 0; round < ROUNDS; round++) {
        const size_t n = 2 + prng_below(&r, round % 2 ? 400 : 12);
        const size_t len = round % 100 == 1 ? 3 * KEY_BYTES : prng_below(&r, 10 * n);
        const uint64_t rarity = 2 + prng_below(&r, n);
        pattern.len = text.len = 0;
        for (size_t i = 0; i < n; i++) {
            const bool is_rare = prng_below(&r, n) < 3;
            all[i] = &elements[(i == 0 || i == n - 1) && prng_below(&r, 8) > 0
                                   ? ELEMENT_KINDS - 1
                               : is_rare ? MATCHING_A +
                                               prng_below(&r, ELEMENT_KINDS - MATCHING_A)
                                         : prng_below(&r, MATCHING_A)];
            repeat(&pattern, all[i]->text, 1);
        }
        for (size_t i = 0; i < len; i++)
            repeat(&text,
                   prng_below(&r, rarity) > 0 ? "a"
                   : prng_below(&r, 2)        ? "b"
                                              : "c",
                   1);
        const bool expected = backtrack(all, n);
        if (matches_within(UINT64_MAX) != expected) fail_msg("round %u", round);
        n_matches += expected;
    }
    assert_in_range(n_matches, ROUNDS / 10, ROUNDS - ROUNDS / 10);
}

static void repetitive_patterns_take_linear_time(void **state)
{
    (void)state;
    static const char *const parts[] = {"aa", "a?", "??", "[a][^b]", "\\a\\a", "a*a"};

    for (size_t i = 0; i < 2 * sizeof parts / sizeof *parts; i++) {
        pattern.len = text.len = 0;
        repeat(&pattern, "*", 1);
        repeat(&pattern, parts[i / 2], KEY_BYTES / 4);
        repeat(&pattern, i % 2 ? "b*" : "b", 1);
        repeat(&text, "a", KEY_BYTES);
        assert_false(matches_within(16 * KEY_BYTES));
        text.at[text.len - 1] = 'b';
        assert_true(matches_within(16 * KEY_BYTES));
    }
}

static void a_periodic_text_takes_linear_time(void **state)
{
    (void)state;
    repeat(&pattern, "*", 1);
    repeat(&pattern, "a?", KEY_BYTES / 4);
    repeat(&pattern, "*", 1);
    for (int i = 0; i < 32; i++) {
        repeat(&text, "a", KEY_BYTES / 2 - 2);
        repeat(&text, "bb", 1);
    }
    assert_false(matches_within(16 * text.len));
}

/* Each position fails at another pair of an element and a byte, so that only the filter with all
 * blocks helps. */
static void scattered_mismatches_take_a_64th_of_quadratic_time(void **state)
{
    (void)state;
    enum { N = KEY_BYTES / 2 };
    struct prng r = prng_seed(7);

    repeat(&pattern, "*", 1);
    for (size_t i = 0; i < N; i++)
        repeat(&pattern, prng_below(&r, 48) > 0 ? "?" : "a", 1);
    repeat(&pattern, "*", 1);
    for (size_t i = 0; i < KEY_BYTES; i++)
        repeat(&text, prng_below(&r, 48) > 0 ? "a" : "b", 1);
    assert_false(matches_within(3 * (uint64_t)N * N / 64));
    memset(text.at + N, 'a', N);
    assert_true(matches_within(3 * (uint64_t)N * N / 64));
}

static void long_classes_and_runs_of_stars_are_shortened(void **state)
{
    (void)state;
    repeat(&pattern, "x\\*", 1);
    repeat(&pattern, "*", 100000);
    repeat(&pattern, "[", 1);
    repeat(&pattern, "c-a\\]", 100000);
    repeat(&pattern, "]y[^", 1);
    repeat(&pattern, "z", 100000);
    repeat(&text, "x*--]y^", 1);
    assert_true(matches_within(5000));
    text.at[4] = 'b';
    assert_true(matches_within(5000));
    text.at[6] = 'z';
    assert_false(matches_within(5000));
    text.at[6] = '^';
    text.at[4] = 'd';
    assert_false(matches_within(5000));
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, begin, end)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(random_patterns_match_as_with_backtracking),
        TEST(repetitive_patterns_take_linear_time),
        TEST(a_periodic_text_takes_linear_time),
        TEST(scattered_mismatches_take_a_64th_of_quadratic_time),
        TEST(long_classes_and_runs_of_stars_are_shortened),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
