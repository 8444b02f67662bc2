/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the table of migrate/scan/digest_table.h against a plain array. */
#include "unit.h"

#include <errno.h>

#include "base/prng.h"
#include "migrate/scan/digest_table.h"

enum { KEYS = 3000, STEPS = 30000 };

/* Many ids share their first entry, and those entries are at the end of the table. */
static struct hash128 colliding_id(uint64_t i)
{
    return (struct hash128){.lo = UINT64_MAX - i / 3, .hi = i};
}

static void random_changes_match_array_model(void **state)
{
    struct digest_table table = {.directory = "/tmp"};
    struct prng p = prng_seed(1);
    uint64_t digests[KEYS] = {0}, count = 0;

    (void)state;
    for (uint64_t step = 1; step <= STEPS; step++) {
        const uint64_t i = prng_next(&p) % KEYS;
        const struct digest_entry *found = digest_table_find(&table, colliding_id(i));
        assert_int_equal(found != NULL ? found->digest : 0, digests[i]);
        count -= digests[i] != 0;
        digests[i] = prng_next(&p) % 3 == 0 ? 0 : step;
        count += digests[i] != 0;
        if (digests[i] == 0)
            digest_table_remove(&table, colliding_id(i));
        else
            assert_true(
                digest_table_put(&table, &(struct digest_entry){colliding_id(i), step, 0, 1}));
        assert_int_equal(table.count, count);
    }
    digest_table_clear(&table);
}

static void id_depends_on_database_and_whole_name(void **state)
{
    const struct hash128 id = digest_table_id(0, "cache:", BYTES_OF("a"));

    (void)state;
    assert_int_equal(digest_table_id(0, "", BYTES_OF("cache:a")).lo, id.lo);
    assert_int_equal(digest_table_id(0, "", BYTES_OF("cache:a")).hi, id.hi);
    assert_int_not_equal(digest_table_id(1, "cache:", BYTES_OF("a")).lo, id.lo);
}

static void missing_directory_is_an_error(void **state)
{
    struct digest_table table = {.directory = "/nonexistent"};

    (void)state;
    assert_false(digest_table_put(&table, &(struct digest_entry){.pass = 1}));
    assert_int_equal(errno, ENOENT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(random_changes_match_array_model),
        cmocka_unit_test(id_depends_on_database_and_whole_name),
        cmocka_unit_test(missing_directory_is_an_error),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
