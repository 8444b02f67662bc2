/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that small hashes store the insertion order of their fields.
 * tests/system/test_small_order.py compares the order of replies with Redis. */
#include "unit.h"

#include <stdio.h>
#include <string.h>

#include "data/collection/hash_order.h"
#include "data/test_db.h"

static int setup(void **state)
{
    const int failed = test_db_setup(state);

    ((struct test_db *)*state)->view.orders_hashes = true;
    return failed;
}

static void run_on_field(struct test_db *db, const char *format, uint32_t field)
{
    char line[64];
    const char *at = strchr(format, '#');

    snprintf(line, sizeof line, "%.*s%u%s", (int)(at - format), format, field, at + 1);
    test_db_run(db, line);
}

static bool is_ordered(const struct test_db *db)
{
    struct collection hash;

    collection_open(&hash, db->entries[0].value, NULL, NULL);
    return hash_is_ordered(&hash);
}

static void expect_order(struct test_db *db, const uint32_t *fields, uint32_t count)
{
    char expected[TEST_DB_TEXT_MAX], name[16];
    int len = snprintf(expected, sizeof expected, "*%u", count);

    for (uint32_t i = 0; i < count; i++) {
        const int digits = snprintf(name, sizeof name, "%u", fields[i]);
        len += snprintf(expected + len, sizeof expected - (size_t)len, " $%d %s", digits, name);
    }
    expect(db, "HKEYS h", expected, "");
    assert_true(hash_order_is_valid(db->entries[0].value));
}

static void order_matches_a_list_at_every_size(void **state)
{
    struct test_db *db = *state;
    uint32_t fields[HASH_ORDER_FIELDS_MAX], count = 0;

    while (count < HASH_ORDER_FIELDS_MAX) {
        fields[count] = count * 7919 % 1000;
        run_on_field(db, "HSET h # v", fields[count++]);
        run_on_field(db, "HSET h # longer", fields[prng_below(&db->prng, count)]);
        expect_order(db, fields, count);
    }
    while (count > 1) {
        const uint64_t at = prng_below(&db->prng, count--);
        run_on_field(db, "HDEL h #", fields[at]);
        memmove(fields + at, fields + at + 1, (count - at) * sizeof *fields);
        expect_order(db, fields, count);
    }
}

static void hash_over_limit_loses_its_order_permanently(void **state)
{
    struct test_db *db = *state;
    char line[100];

    for (uint32_t i = 0; i <= HASH_ORDER_FIELDS_MAX; i++)
        run_on_field(db, "HSET h # v", i);
    test_db_run(db, "HDEL h 1 2");
    test_db_run(db, "HSET h 1 v");
    assert_false(is_ordered(db));
    for (int digits = HASH_ORDER_BYTES_MAX; digits <= HASH_ORDER_BYTES_MAX + 1; digits++) {
        for (int is_name = 0; is_name <= 1; is_name++) {
            test_db_run(db, "DEL h");
            snprintf(line, sizeof line, "HSET h 0 v %0*d %0*d", is_name ? digits : 1, 0,
                     is_name ? 1 : digits, 0);
            test_db_run(db, line);
            assert_int_equal(is_ordered(db), digits == HASH_ORDER_BYTES_MAX);
        }
    }
}

static void only_creating_effect_decides_if_hash_is_ordered(void **state)
{
    struct test_db *db = *state;

    db->view.orders_hashes = false;
    test_db_run(db, "HSET h 3 v");
    db->view.orders_hashes = true;
    test_db_run(db, "HSET h 1 v");
    assert_false(is_ordered(db));

    test_db_run(db, "DEL h");
    test_db_run(db, "HSET h 3 v");
    /* A new leader may not know yet that the cluster's feature level allows ordered
     * hashes. */
    db->view.orders_hashes = false;
    test_db_run(db, "HSET h 1 v 2 v");
    expect_order(db, (uint32_t[]){3, 1, 2}, 3);
}

static void a_field_that_is_set_after_it_expired_comes_last(void **state)
{
    struct test_db *db = *state;

    for (uint32_t i = 0; i < 400; i++) {
        run_on_field(db, "HSET h # v", i);
        run_on_field(db, "HPEXPIRE h 10 FIELDS 1 #", i);
    }
    test_db_run(db, "HSET h 900 v 800 v");
    /* Field 7 expires last, so background removal reaches it last. */
    test_db_run(db, "HPEXPIRE h 11 FIELDS 1 7");
    db->now.ms += 12;
    db->is_replica = true;
    expect_order(db, (uint32_t[]){900, 800}, 2);
    db->is_replica = false;
    test_db_run(db, "HSET h 7 v");
    expect_order(db, (uint32_t[]){900, 800, 7}, 3);
}

static void a_corrupt_order_is_detected(void **state)
{
    struct test_db *db = *state;
    struct collection hash;
    uint8_t copy[100];

    test_db_run(db, "HSET h a 1 b 2 c 3");
    const struct bytes record = db->entries[0].value;
    collection_open(&hash, record, NULL, NULL);
    const size_t at = (size_t)(hash.head.at - record.at);
    const struct {
        size_t at;
        uint8_t byte;
    } changes[] = {{at, 3}, {at, record.at[at + 1]}, {at + 3 /* the number of fields */, 2}};

    for (size_t i = 0; i < sizeof changes / sizeof *changes; i++) {
        memcpy(copy, record.at, record.len);
        copy[changes[i].at] = changes[i].byte;
        assert_false(hash_order_is_valid((struct bytes){copy, record.len}));
    }
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, test_db_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(order_matches_a_list_at_every_size),
        TEST(hash_over_limit_loses_its_order_permanently),
        TEST(only_creating_effect_decides_if_hash_is_ordered),
        TEST(a_field_that_is_set_after_it_expired_comes_last),
        TEST(a_corrupt_order_is_detected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
