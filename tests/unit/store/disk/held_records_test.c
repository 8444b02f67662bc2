/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how long a reader's copies of records live (store/disk/held_records.h). */
#include "store/disk/held_records.h"

#include "unit.h"

#include "mem_test_alloc.h"
#include "store/disk/checksum.h"

static struct mem mem;
static struct held_records held;

static int set_up(void **state)
{
    (void)state;
    mem = mem_for_test();
    held = held_records_new(&mem, true);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    held_records_release(&held, NULL, 0);
    assert_int_equal(mem.used, 0);
    return 0;
}

static void held_record_is_copied_once_and_verified(void **state)
{
    (void)state;
    const struct bytes key = BYTES_OF("Dkey");
    uint8_t stored[CHECKSUM_HEADER_BYTES + 5];
    const struct bytes all = {stored, sizeof stored};

    checksum_encode(key, BYTES_OF("value"), stored);
    const struct held_record *r = held_records_add(&held, key, all);
    stored[sizeof stored - 1] ^= 1;
    assert_ptr_equal(held_records_add(&held, key, all), r);
    assert_int_equal(r->check, KV_VALID);
    assert_true(bytes_equal(r->value, BYTES_OF("value")));

    held_records_release(&held, NULL, 0);
    r = held_records_add(&held, key, all);
    assert_int_equal(r->check, KV_CORRUPT);
    assert_true(kv_is_corrupt(r->value));
}

static void release_keeps_only_referenced_records(void **state)
{
    (void)state;
    const struct held_record *by_key = held_records_add(&held, BYTES_OF("a"), BYTES_OF("1"));
    const struct held_record *empty = held_records_add(&held, BYTES_OF("b"), BYTES_OF(""));
    const struct held_record *inside = held_records_add(&held, BYTES_OF("c"), BYTES_OF("123"));
    const void *const keep[] = {by_key->key.at, NULL, empty->value.at, inside->value.at + 2};

    (void)held_records_add(&held, BYTES_OF("d"), BYTES_OF("4"));
    held_records_release(&held, keep, 4);
    assert_ptr_equal(held_records_find(&held, BYTES_OF("a")), by_key);
    assert_ptr_equal(held_records_find(&held, BYTES_OF("b")), empty);
    assert_ptr_equal(held_records_find(&held, BYTES_OF("c")), inside);
    assert_null(held_records_find(&held, BYTES_OF("d")));
    assert_false(kv_is_corrupt(empty->value));
    held_records_release(&held, keep, 1);
    assert_null(held_records_find(&held, BYTES_OF("c")));
    assert_true(bytes_equal(by_key->value, BYTES_OF("1")));
}

static void transient_record_replaces_previous_one(void **state)
{
    (void)state;
    (void)held_records_add_transient(&held, BYTES_OF("a"), BYTES_OF("1"));
    const uint64_t used = mem.used;
    const struct held_record *r = held_records_add_transient(&held, BYTES_OF("b"), BYTES_OF("2"));

    assert_int_equal(mem.used, used);
    assert_true(bytes_equal(r->value, BYTES_OF("2")));
    assert_null(held_records_find(&held, BYTES_OF("b")));
}

static void lookup_never_returns_lost_key_placeholder(void **state)
{
    (void)state;
    static const uint8_t longest[KV_KEY_MAX] = {'D'};
    const struct held_record *r = held_records_add_lost(&held, BYTES_OF("D"));

    assert_int_equal(r->check, KV_KEY_LOST);
    assert_true(kv_is_corrupt(r->value) && bytes_equal(r->key, BYTES_OF("D\0")));
    held_records_release(&held, &(const void *){r->key.at}, 1);
    assert_null(held_records_find(&held, r->key));
    r = held_records_add_lost(&held, (struct bytes){longest, sizeof longest});
    assert_int_equal(r->key.len, KV_KEY_MAX);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(held_record_is_copied_once_and_verified),
        TEST(release_keeps_only_referenced_records),
        TEST(transient_record_replaces_previous_one),
        TEST(lookup_never_returns_lost_key_placeholder),
    };

    return cmocka_run_group_tests_name("held_records", tests, NULL, NULL);
}
