/* SPDX-License-Identifier: Apache-2.0 */
/* Tests which shards can contain a match of a glob pattern. */
#include "unit.h"

#include "base/glob/glob.h"
#include "base/prng.h"
#include "meta/pattern.h"
#include "meta_world.h"

/* Database 0 has 1 + 4 + 2 shards, and database 1 has 8. */
static void create_keyspaces(struct meta_world *w)
{
    meta_world_init(w, "");
    meta_world_set_feature_level(w, META_FEATURE_DATABASES);
    assert_int_equal(meta_world_command(w, "KEYSPACE CREATE m MODE raft SHARDS 4")[0], ':');
    assert_int_equal(meta_world_command(w, "KEYSPACE CREATE mm MODE raft SHARDS 2")[0], ':');
    assert_int_equal(meta_world_command(w, "KEYSPACE CREATE n MODE raft SHARDS 8 DATABASE 1")[0],
                     ':');
}

static uint32_t count_candidate_shards(const struct meta *m, uint8_t database, const char *glob)
{
    struct key_pattern pattern;
    uint32_t n = 0;

    key_pattern_parse(&pattern, (struct bytes){(const uint8_t *)glob, strlen(glob)});
    for (uint32_t i = 0; i < m->n_shards; i++)
        n += key_pattern_may_match(&pattern, m, database, m->shards[i]);
    return n;
}

static void literal_pattern_prefix_excludes_shards(void **state)
{
    (void)state;
    static const struct {
        const char *glob;
        uint32_t in_database_0, in_database_1;
    } cases[] = {
        {"*", 7, 8},      {"m*", 7, 8},       {"mm*", 3, 8},   {"x*", 1, 8},     {"n:*", 1, 8},
        {"m:*", 4, 8},    {"{m:*", 4, 8},     {"m\\:*", 4, 8}, {"m:{t}*", 1, 1}, {"{m:t}*", 1, 1},
        {"m:{t*}", 4, 8}, {"m:{}{t}*", 4, 8}, {"m:k", 1, 1},   {"m:k\\*", 1, 1}, {"m:*{t}", 4, 8},
        {"m", 1, 1},      {"", 1, 1},         {"[m]:*", 7, 8},
    };
    struct meta_world w;

    create_keyspaces(&w);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        assert_int_equal(count_candidate_shards(&w.meta, 0, cases[i].glob), cases[i].in_database_0);
        assert_int_equal(count_candidate_shards(&w.meta, 1, cases[i].glob), cases[i].in_database_1);
    }
    meta_world_free(&w);
}

/* Makes a random key, and a pattern that differs from it by wildcards and escapes. */
static size_t random_key_and_glob(struct prng *prng, uint8_t key[8], uint8_t glob[16])
{
    size_t len = 0;

    for (size_t i = 0; i < 8; i++) {
        const uint64_t change = prng_below(prng, 16);
        key[i] = (uint8_t)"mmm::{{}}n*\\"[prng_below(prng, 12)];
        if (change == 0) glob[len++] = '\\';
        glob[len++] = change == 1 ? '*' : change == 2 ? '?' : key[i];
    }
    return len;
}

static void shard_of_matching_key_is_never_excluded(void **state)
{
    (void)state;
    struct prng prng = prng_seed(1);
    struct meta_world w;
    uint32_t matches = 0;

    create_keyspaces(&w);
    for (uint32_t i = 0; i < 100000; i++) {
        uint8_t key_text[8], glob_text[16];
        const struct bytes key = {key_text, sizeof key_text};
        const struct bytes glob = {glob_text, random_key_and_glob(&prng, key_text, glob_text)};
        const uint8_t database = i % 2;
        struct key_pattern pattern;
        if (!glob_match(glob, key)) continue;
        key_pattern_parse(&pattern, glob);
        assert_true(key_pattern_may_match(&pattern, &w.meta, database,
                                          meta_shard_for_key(&w.meta, database, key)));
        matches++;
    }
    assert_true(matches > 10000);
    meta_world_free(&w);
}

static void truncated_prefix_does_not_determine_the_slot(void **state)
{
    (void)state;
    char glob[KEY_PATTERN_PREFIX_MAX + 2] = "m:";
    struct meta_world w;

    create_keyspaces(&w);
    memset(glob + 2, 'k', sizeof glob - 3);
    assert_int_equal(count_candidate_shards(&w.meta, 0, glob), 4);
    meta_world_free(&w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(literal_pattern_prefix_excludes_shards),
        cmocka_unit_test(shard_of_matching_key_is_never_excluded),
        cmocka_unit_test(truncated_prefix_does_not_determine_the_slot),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
