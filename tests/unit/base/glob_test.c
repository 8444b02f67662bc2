/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the search for long glob patterns with plain backtracking, and checks the number of
 * steps that hostile patterns take (base/glob/glob.h). text_test.c covers the syntax. */
#include "unit.h"

#include <string.h>

#include "base/glob/glob.h"
#include "base/glob/glob_set.h"
#include "base/prng.h"
#include "mem_test_alloc.h"

enum { KEY_BYTES = 64 << 10, ELEMENTS_MAX = 4000 };

static struct mem mem;
static struct buf pattern, text;

static int setup_buffers(void **state)
{
    (void)state;
    mem = mem_for_test();
    pattern = text = buf_new(&mem);
    return 0;
}

static int teardown_buffers(void **state)
{
    (void)state;
    buf_free(&pattern);
    buf_free(&text);
    return mem.used != 0;
}

static void put_repeated(struct buf *out, const char *part, size_t n)
{
    for (size_t i = 0; i < n; i++)
        buf_put(out, part, strlen(part));
}

static bool matches_within(uint64_t steps_max)
{
    struct glob g = glob_compile(&mem, buf_bytes(&pattern));
    const bool matches = glob_matches_text(&g, buf_bytes(&text));

    assert_in_range(g.steps, 0, steps_max);
    glob_free(&g);
    return matches;
}

/* Matches with a pause after every `budget` steps, and checks the steps between two pauses. */
static bool matches_with_pauses(uint64_t budget, uint64_t steps_max)
{
    const struct glob g = {.pattern = buf_bytes(&pattern)};
    enum glob_result result = GLOB_UNDECIDED;
    struct glob_search search;

    glob_search_begin(&search, &g, buf_bytes(&text));
    while (result == GLOB_UNDECIDED) {
        uint64_t spent = 0;
        result = glob_search_continue(&search, &spent, budget);
        assert_in_range(spent, 0, steps_max);
    }
    return result == GLOB_MATCH;
}

/* Matches the pattern as the middle one of a set. */
static bool matches_in_a_set(void)
{
    const struct bytes patterns[] = {BYTES_OF("**"), buf_bytes(&pattern), BYTES_OF("*d")};
    struct glob_set *set = glob_set_new(&mem, patterns, 3);

    glob_set_match(set, buf_bytes(&text));
    assert_true(glob_set_has_matched(set, 0));
    assert_false(glob_set_has_matched(set, 2));
    const bool matches = glob_set_has_matched(set, 1);
    glob_set_free(set, &mem);
    return matches;
}

/* The elements of the random patterns, and the letters that they match. A star has none. */
static const struct element {
    const char *text, *letters;
} elements[] = {{"a", "a"},       {"\\a", "a"}, {"?", "abc"},   {"[^b]", "ac"}, {"[b-a]", "ab"},
                {"[\\ca]", "ac"}, {"b", "b"},   {"[^a]", "bc"}, {"*", NULL}};
enum { MATCHING_A = 6, ELEMENT_KINDS = sizeof elements / sizeof *elements };

static bool matches_by_backtracking(const struct element *const *all, size_t n)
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
        const size_t n = 2 + prng_below(&r, round % 20 == 3 ? ELEMENTS_MAX - 2
                                            : round % 2     ? 400
                                                            : 12);
        const size_t len = round % 100 == 1 ? 3 * KEY_BYTES
                                            : prng_below(&r, (n > 500 ? 3 : 10) * n);
        const uint64_t rarity = 2 + prng_below(&r, n);
        pattern.len = text.len = 0;
        for (size_t i = 0; i < n; i++) {
            const bool is_rare = prng_below(&r, n) < 3;
            all[i] = &elements[(i == 0 || i == n - 1) && prng_below(&r, 8) > 0 ? ELEMENT_KINDS - 1
                               : is_rare ? MATCHING_A + prng_below(&r, ELEMENT_KINDS - MATCHING_A)
                                         : prng_below(&r, MATCHING_A)];
            put_repeated(&pattern, all[i]->text, 1);
        }
        for (size_t i = 0; i < len; i++)
            put_repeated(&text,
                         prng_below(&r, rarity) > 0 ? "a"
                         : prng_below(&r, 2)        ? "b"
                                                    : "c",
                         1);
        const bool expected = matches_by_backtracking(all, n);
        if (matches_within(UINT64_MAX) != expected || matches_in_a_set() != expected ||
            matches_with_pauses(1 + round, UINT64_MAX) != expected)
            fail_msg("round %u", round);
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
        put_repeated(&pattern, "*", 1);
        put_repeated(&pattern, parts[i / 2], KEY_BYTES / 4);
        put_repeated(&pattern, i % 2 ? "b*" : "b", 1);
        put_repeated(&text, "a", KEY_BYTES);
        assert_false(matches_within(16 * KEY_BYTES));
        text.at[text.len - 1] = 'b';
        assert_true(matches_within(16 * KEY_BYTES));
    }
}

static void periodic_text_takes_linear_time(void **state)
{
    (void)state;
    put_repeated(&pattern, "*", 1);
    put_repeated(&pattern, "a?", KEY_BYTES / 4);
    put_repeated(&pattern, "*", 1);
    for (int i = 0; i < 32; i++) {
        put_repeated(&text, "a", KEY_BYTES / 2 - 2);
        put_repeated(&text, "bb", 1);
    }
    assert_false(matches_within(16 * text.len));
}

/* Each position fails at another pair of an element and a byte, so that only the filter with all
 * blocks helps. */
static void scattered_mismatches_take_a_1024th_of_quadratic_time(void **state)
{
    (void)state;
    enum { N = KEY_BYTES / 2 };
    struct prng r = prng_seed(7);

    put_repeated(&pattern, "*", 1);
    for (size_t i = 0; i < N; i++)
        put_repeated(&pattern, prng_below(&r, 48) > 0 ? "?" : "a", 1);
    put_repeated(&pattern, "*", 1);
    for (size_t i = 0; i < KEY_BYTES; i++)
        put_repeated(&text, prng_below(&r, 48) > 0 ? "a" : "b", 1);
    assert_false(matches_within(2 * (uint64_t)N * N / 1024));
    assert_false(matches_with_pauses(1000, 2 * KEY_BYTES));
    memset(text.at + N, 'a', N);
    assert_true(matches_within(2 * (uint64_t)N * N / 1024));
}

static void many_segments_take_linear_time(void **state)
{
    (void)state;
    for (int i = 0; i < 100; i++) {
        put_repeated(&pattern, "*", 1);
        put_repeated(&pattern, "a", 200);
        put_repeated(&pattern, "b", 1);
        put_repeated(&text, "a", 640);
        put_repeated(&text, "b", 1);
    }
    assert_true(matches_within(32 * text.len));
}

static void glob_set_matches_character_class_for_every_byte(void **state)
{
    (void)state;
    static const char *const classes[] = {"[\x01-\xff]", "[^?-\x80]", "[\xc0-@]",
                                          "[\xff]",      "[^\xff]",   "[]"};

    for (size_t i = 0; i < sizeof classes / sizeof *classes; i++) {
        const struct bytes class = bytes_of_str(classes[i]);
        struct glob_set *set = glob_set_new(&mem, &class, 1);
        for (uint32_t b = 0; b < 256; b++) {
            const struct bytes byte = {&(uint8_t){(uint8_t)b}, 1};
            glob_set_match(set, byte);
            assert_int_equal(glob_set_has_matched(set, 0),
                             glob_matches_text(&(struct glob){.pattern = class}, byte));
        }
        glob_set_free(set, &mem);
    }
}

static void long_classes_and_runs_of_stars_are_shortened(void **state)
{
    (void)state;
    put_repeated(&pattern, "x\\*", 1);
    put_repeated(&pattern, "*", 100000);
    put_repeated(&pattern, "[", 1);
    put_repeated(&pattern, "c-a\\]", 100000);
    put_repeated(&pattern, "]y[^", 1);
    put_repeated(&pattern, "z", 100000);
    put_repeated(&text, "x*--]y^", 1);
    assert_true(matches_within(5000));
    text.at[4] = 'b';
    assert_true(matches_within(5000));
    text.at[6] = 'z';
    assert_false(matches_within(5000));
    text.at[6] = '^';
    text.at[4] = 'd';
    assert_false(matches_within(5000));
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, setup_buffers, teardown_buffers)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(random_patterns_match_as_with_backtracking),
        TEST(repetitive_patterns_take_linear_time),
        TEST(periodic_text_takes_linear_time),
        TEST(scattered_mismatches_take_a_1024th_of_quadratic_time),
        TEST(many_segments_take_linear_time),
        TEST(glob_set_matches_character_class_for_every_byte),
        TEST(long_classes_and_runs_of_stars_are_shortened),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
