/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the replies and effects (logged state changes) of commands that work on keys of
 * any type, such as DEL, EXPIRE, RENAME, COPY and FLUSHALL. */
#include <stdlib.h>
#include <string.h>

#include "data/command.h"

#include "data/test_db.h"
#include "unit.h"

static const enum item_type other_type = (enum item_type)(ITEM_STRING + 1);

static void del_and_exists_count_live_keys(void **state)
{
    struct test_db *db = *state;
    test_db_run(db, "MSET a 1 b 2 c 3");
    test_db_set(db, "old", ITEM_STRING, "1", 5);
    expect(db, "EXISTS a a b x", ":3", "");
    expect(db, "TOUCH a x", ":1", "");
    expect(db, "EXISTS old", ":0", "expired old");
    expect(db, "DEL a x a", ":1", "clear a");
    expect(db, "UNLINK b c", ":2", "clear b; clear c");
    test_db_set(db, "old", ITEM_STRING, "1", 5);
    expect(db, "DEL old", ":0", "expired old");
}

static void type_replies_with_key_type(void **state)
{
    struct test_db *db = *state;
    expect(db, "TYPE k", "+none", "");
    test_db_run(db, "SET k v");
    expect(db, "TYPE k", "+string", "");
}

static void expire_sets_expiry_time(void **state)
{
    struct test_db *db = *state;
    test_db_run(db, "SET k v");
    expect(db, "EXPIRE none 10", ":0", "");
    expect(db, "EXPIRE k 10", ":1", "deadline k 1010000");
    expect(db, "PEXPIRE k 10", ":1", "deadline k 1000010");
    expect(db, "EXPIREAT k 2000", ":1", "deadline k 2000000");
    expect(db, "PEXPIREAT k 2000001", ":1", "deadline k 2000001");
    expect(db, "EXPIRE k x", "-ERR value is not an integer or out of range", "");
    expect(db, "EXPIRE k 9223372036854775807", "-ERR invalid expire time in 'expire' command", "");
    expect(db, "EXPIRE k -9223372036854775808", "-ERR invalid expire time in 'expire' command", "");
    expect(db, "PEXPIRE k 9223372036854775807", "-ERR invalid expire time in 'pexpire' command",
           "");
    expect(db, "PEXPIREAT k 9223372036854775807", ":1", "deadline k 9223372036854775807");
    expect(db, "GET k", "$1 v", "");
}

static void expire_in_the_past_deletes(void **state)
{
    struct test_db *db = *state;
    const char *const past[] = {"EXPIRE k 0", "EXPIRE k -1", "PEXPIRE k -9223372036854775808",
                                "EXPIREAT k 1000", "PEXPIREAT k 0"};
    for (size_t i = 0; i < sizeof past / sizeof *past; i++) {
        test_db_run(db, "SET k v");
        expect(db, past[i], ":1", "clear k");
    }
}

static void expire_honours_nx_xx_gt_lt(void **state)
{
    struct test_db *db = *state;
    test_db_run(db, "SET k v");
    expect(db, "EXPIRE k 10 XX", ":0", "");
    expect(db, "EXPIRE k 10 GT", ":0", "");
    expect(db, "EXPIRE k 10 LT", ":1", "deadline k 1010000");
    expect(db, "EXPIRE k 20 NX", ":0", "");
    expect(db, "EXPIRE k 10 GT", ":0", "");
    expect(db, "EXPIRE k 10 LT", ":0", "");
    expect(db, "EXPIRE k 11 GT", ":1", "deadline k 1011000");
    expect(db, "EXPIRE k 9 lt xx", ":1", "deadline k 1009000");
    expect(db, "EXPIRE k 9 NX XX",
           "-ERR NX and XX, GT or LT options at the same time are not compatible", "");
    expect(db, "EXPIRE k 9 GT NX",
           "-ERR NX and XX, GT or LT options at the same time are not compatible", "");
    expect(db, "EXPIRE k 9 GT LT", "-ERR GT and LT options at the same time are not compatible",
           "");
    expect(db, "EXPIRE k 9 AB", "-ERR Unsupported option AB", "");
    expect(db, "EXPIRE k -1 GT", ":0", "");
    expect(db, "EXPIRE k -1 LT", ":1", "clear k");
}

static void ttl_is_reported_in_four_forms(void **state)
{
    struct test_db *db = *state;
    expect(db, "TTL k", ":-2", "");
    expect(db, "PEXPIRETIME k", ":-2", "");
    test_db_run(db, "SET k v");
    expect(db, "TTL k", ":-1", "");
    expect(db, "EXPIRETIME k", ":-1", "");
    test_db_run(db, "PEXPIRE k 1499");
    expect(db, "TTL k", ":1", "");
    expect(db, "PTTL k", ":1499", "");
    expect(db, "EXPIRETIME k", ":1001", "");
    expect(db, "PEXPIRETIME k", ":1001499", "");
    test_db_run(db, "PEXPIRE k 1500");
    expect(db, "TTL k", ":2", "");
    expect(db, "PERSIST k", ":1", "deadline k 0");
    expect(db, "PERSIST k", ":0", "");
    expect(db, "PERSIST none", ":0", "");
}

static void rename_moves_value_and_ttl(void **state)
{
    struct test_db *db = *state;
    expect(db, "RENAME a b", "-ERR no such key", "");
    expect(db, "RENAME a a", "-ERR no such key", "");
    test_db_run(db, "SET a 1 PX 5");
    expect(db, "RENAME a a", "+OK", "");
    expect(db, "RENAMENX a a", ":0", "");
    expect(db, "RENAME a b", "+OK", "clear a; put b 1 until 1000005 new");
    test_db_run(db, "SET c 2");
    expect(db, "RENAMENX c b", ":0", "");
    expect(db, "RENAME c b", "+OK", "clear c; put b 2");
    expect(db, "RENAMENX b d", ":1", "clear b; put d 2 new");
    expect(db, "RENAMENX b d", "-ERR no such key", "");
    test_db_set(db, "old", ITEM_STRING, "1", 5);
    expect(db, "RENAMENX d old", ":1", "expired old; clear d; put old 2 new");
    test_db_set(db, "o", other_type, "1", 0);
    expect(db, "RENAME old o", "+OK", "clear old; clear o; put o 2 new");
}

static void copy_copies_value_and_ttl(void **state)
{
    struct test_db *db = *state;
    expect(db, "COPY a b", ":0", "");
    test_db_run(db, "SET a 1 PX 5");
    expect(db, "COPY a b", ":1", "put b 1 until 1000005 new");
    expect(db, "COPY a b", ":0", "");
    expect(db, "COPY a b REPLACE", ":1", "put b 1 until 1000005");
    expect(db, "COPY a c DB 0", ":1", "put c 1 until 1000005 new");
    expect(db, "COPY a c db 0 replace", ":1", "put c 1 until 1000005");
    expect(db, "COPY a c DB 16", "-ERR DB index is out of range", "");
    expect(db, "COPY a c DB 2147483648",
           "-ERR value is out of range, value must between -2147483648 and 2147483647", "");
    expect(db, "COPY a c DB x", "-ERR value is not an integer or out of range", "");
    expect(db, "COPY a c DB", "-ERR syntax error", "");
    expect(db, "COPY a c what", "-ERR syntax error", "");
    expect(db, "COPY a a", "-ERR source and destination objects are the same", "");
}

static void flush_has_effect_only_if_keys_exist(void **state)
{
    struct test_db *db = *state;
    expect(db, "FLUSHALL", "+OK", "");
    test_db_run(db, "MSET a 1 b 2");
    expect(db, "DBSIZE", ":2", "");
    expect(db, "FLUSHALL x", "-ERR syntax error", "");
    expect(db, "FLUSHALL ASYNC SYNC", "-ERR syntax error", "");
    expect(db, "FLUSHALL ASYNC", "+OK", "wipe");
    expect(db, "DBSIZE", ":0", "");
    test_db_run(db, "MSET a 1 b 2");
    expect(db, "FLUSHDB sync", "+OK", "wipe");
}

static void multi_master_logs_persist_even_without_ttl(void **state)
{
    struct test_db *db = *state;
    for (int i = 0; i < 2; i++) {
        db->is_multi_master = i == 1;
        expect(db, "DEL k", ":0", "");
        expect(db, "GETDEL k", "$-1", "");
        expect(db, "PERSIST k", ":0", "");
        expect(db, "EXPIRE k 9", ":0", "");
        expect(db, "FLUSHALL", "+OK", "");
        expect(db, "SET k v", "+OK", "put k v new");
        expect(db, "SET k v", "+OK", "put k v");
        expect(db, "SET k v NX", "$-1", "");
        expect(db, "PERSIST k", ":0", i ? "deadline k 0" : "");
        expect(db, "GETEX k PERSIST", "$1 v", i ? "deadline k 0" : "");
        expect(db, "GETEX k", "$1 v", "");
        expect(db, "DEL k", ":1", "clear k");
        expect(db, "INCRBYFLOAT k 1.5", "$3 1.5", i ? "add k 0 1.5 new" : "put k 1.5 new");
        expect(db, "DEL k", ":1", "clear k");
    }
}

static void delete_if_expired_removes_only_expired_key(void **state)
{
    struct test_db *db = *state;
    test_db_set(db, "k", ITEM_STRING, "1", 1000000);
    db->effects[0] = 0;
    assert_false(command_delete_if_expired(&db->view, BYTES_OF("k"), db->now));
    assert_false(command_delete_if_expired(&db->view, BYTES_OF("x"), db->now));
    db->now.ms++;
    assert_true(command_delete_if_expired(&db->view, BYTES_OF("k"), db->now));
    assert_string_equal(db->effects, "expired k");
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, test_db_setup, test_db_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(del_and_exists_count_live_keys),
        TEST(type_replies_with_key_type),
        TEST(expire_sets_expiry_time),
        TEST(expire_in_the_past_deletes),
        TEST(expire_honours_nx_xx_gt_lt),
        TEST(ttl_is_reported_in_four_forms),
        TEST(rename_moves_value_and_ttl),
        TEST(copy_copies_value_and_ttl),
        TEST(flush_has_effect_only_if_keys_exist),
        TEST(delete_if_expired_removes_only_expired_key),
        TEST(multi_master_logs_persist_even_without_ttl),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
