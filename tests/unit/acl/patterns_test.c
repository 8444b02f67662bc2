/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the pattern index with a plain glob match of each pattern. */
#include "acl/patterns.h"

#include <stdio.h>

#include "base/glob/glob.h"
#include "base/prng.h"
#include "data/effect.h"
#include "mem_test_alloc.h"
#include "unit.h"

enum { TEXT_MAX = 48 };

/* Writes a random text that often begins like an earlier pattern. */
static struct bytes random_text(struct prng *prng, const struct pattern_set *set,
                                const char *alphabet, uint8_t out[TEXT_MAX])
{
    size_t len = 0;

    if (set->n > 0 && prng_chance(prng, 800)) {
        const struct acl_pattern *p = &set->patterns[prng_below(prng, set->n)];
        len = prng_chance(prng, 600) ? p->prefix_len : prng_below(prng, p->text.len + 1);
        if (len > 0) memcpy(out, p->text.at, len);
        if (len > 0 && prng_chance(prng, 300)) out[prng_below(prng, len)] = 'c';
    }
    for (uint64_t n = prng_below(prng, 7); n > 0 && len < TEXT_MAX; n--)
        out[len++] = (uint8_t)alphabet[prng_below(prng, strlen(alphabet))];
    return (struct bytes){out, len};
}

static bool plain_match(const struct pattern_set *set, struct bytes text, uint32_t access)
{
    for (uint32_t i = 0; i < set->n; i++)
        if ((set->patterns[i].access & access) == access && glob_match(set->patterns[i].text, text))
            return true;
    return false;
}

static void the_index_agrees_with_the_plain_match(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    uint64_t matches = 0, tries = 0;
    uint8_t scratch[TEXT_MAX];

    for (uint64_t seed = 0; seed < 500; seed++) {
        struct prng prng = prng_seed(seed);
        struct pattern_set set = {.n = 0};
        const char *alphabet = seed % 2 ? "aaabbb::\x01\xff*?[]^-\\" : "aaaabbb::\x01\xff*";
        for (uint64_t n = prng_below(&prng, 60); n > 0; n--) {
            const uint32_t access = (uint32_t)prng_range(&prng, 1, 3);
            pattern_set_add(&set, &mem, random_text(&prng, &set, alphabet, scratch), access);
        }
        pattern_set_build_index(&set, &mem);
        for (uint32_t i = 0; i < 300; i++, tries++) {
            const struct bytes text = random_text(&prng, &set, "aabb:\x01\xff*", scratch);
            const bool expected = plain_match(&set, text, i % 4);
            assert_int_equal(pattern_set_matches(&set, text, i % 4), expected);
            assert_true(expected || !pattern_set_matches_all(&set, i % 4));
            matches += expected;
        }
        pattern_set_clear(&set, &mem);
    }
    assert_in_range(matches, tries / 5, tries * 4 / 5);
    assert_int_equal(mem.used, 0);
}

static void only_a_final_wildcard_is_open_ended(void **state)
{
    (void)state;
    static const struct {
        const char *text;
        bool open;
    } cases[] = {{"*", true},      {"a:*", true},    {"[ab]:*", true}, {"a\\\\*", true},
                 {"", false},      {"*:", false},    {"a\\*", false},  {"a[:*", false},
                 {"[\\]*", false}, {"[a-]*", false}, {"a*?", false}};
    struct mem mem = mem_for_test();
    struct pattern_set set = {.n = 0};

    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        pattern_set_add(&set, &mem, bytes_of_str(cases[i].text), 0);
        assert_int_equal(set.patterns[i].access == PATTERN_OPEN_ENDED, cases[i].open);
    }
    pattern_set_clear(&set, &mem);
}

/* A matcher that backtracks to every "*" would not finish this test. */
static void pattern_with_many_wildcards_matches_quickly(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct pattern_set set = {.n = 0};
    uint8_t *text = memset(mem_alloc(&mem, KEY_MAX + 1), 'a', KEY_MAX + 1);

    pattern_set_add(&set, &mem, BYTES_OF("*a*a*a*a*a*a*a*a*a*a*a*a*a*a*a*a*a*a*a*a*b"), 0);
    pattern_set_build_index(&set, &mem);
    assert_false(pattern_set_matches(&set, (struct bytes){text, KEY_MAX}, 0));
    text[KEY_MAX] = 'b';
    assert_true(pattern_set_matches(&set, (struct bytes){text + 1, KEY_MAX}, 0));
    assert_false(pattern_set_matches(&set, (struct bytes){text, KEY_MAX + 1}, 0));
    pattern_set_clear(&set, &mem);
    mem_free(&mem, text, KEY_MAX + 1);
}

static void many_patterns_share_one_pass(void **state)
{
    (void)state;
    enum { PATTERNS = 1900, LEN = 4096 };
    struct mem mem = mem_for_test();
    struct pattern_set set = {.n = 0};
    uint8_t text[LEN];
    char pattern[32];

    for (uint32_t i = 0; i < PATTERNS; i++) {
        snprintf(pattern, sizeof pattern, "*aaaaaaaa?aaaaaaaaaaaa%04u*", i);
        pattern_set_add(&set, &mem, bytes_of_str(pattern), 1 + i % 2);
    }
    pattern_set_build_index(&set, &mem);
    memset(text, 'a', LEN);
    assert_false(pattern_set_matches(&set, (struct bytes){text, LEN}, 0));
    assert_in_range(set.globs->steps, LEN, LEN * PATTERNS / 3);
    const struct bytes number = BYTES_OF("1001");
    memcpy(text + LEN / 2, number.at, number.len);
    assert_true(pattern_set_matches(&set, (struct bytes){text, LEN}, 2));
    assert_false(pattern_set_matches(&set, (struct bytes){text, LEN}, 1));
    pattern_set_clear(&set, &mem);
    assert_int_equal(mem.used, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_index_agrees_with_the_plain_match),
        cmocka_unit_test(only_a_final_wildcard_is_open_ended),
        cmocka_unit_test(pattern_with_many_wildcards_matches_quickly),
        cmocka_unit_test(many_patterns_share_one_pass),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
