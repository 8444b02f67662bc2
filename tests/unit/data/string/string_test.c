/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the replies and effects (logged state changes) of the string commands, including
 * expiry and the limits on memory, key size and reply size. */
#include <stdlib.h>

#include "data/command.h"

#include "data/test_db.h"
#include "unit.h"

/* An item type for which string commands return WRONGTYPE. */
static const enum item_type other_type = (enum item_type)(ITEM_STRING + 1);

#define WRONGTYPE "-WRONGTYPE Operation against a key holding the wrong kind of value"

static void get_returns_value_of_set(void **state)
{
    struct test_db *db = *state;
    expect(db, "GET k", "$-1", "");
    expect(db, "SET k v", "+OK", "put k v new");
    expect(db, "GET k", "$1 v", "");
    expect(db, "set k \"\"", "+OK", "put k ");
    expect(db, "GET k", "$0 ", "");
    db->resp_version = 3;
    expect(db, "GET none", "_", "");
}

static void set_honours_nx_and_xx(void **state)
{
    struct test_db *db = *state;
    expect(db, "SET k 1 XX", "$-1", "");
    expect(db, "SET k 1 NX", "+OK", "put k 1 new");
    expect(db, "SET k 2 NX", "$-1", "");
    expect(db, "SET k 2 xx", "+OK", "put k 2");
    expect(db, "SET k 3 XX NX", "-ERR syntax error", "");
    expect(db, "SET k 3 NX NX", "$-1", "");
    expect(db, "SET k 3 what", "-ERR syntax error", "");
}

static void set_get_returns_previous_value(void **state)
{
    struct test_db *db = *state;
    expect(db, "SET k 1 GET", "$-1", "put k 1 new");
    expect(db, "SET k 2 GET", "$1 1", "put k 2");
    expect(db, "SET k 3 NX GET", "$1 2", "");
    expect(db, "SET k 3 GET XX", "$1 2", "put k 3");
    expect(db, "SET none 3 GET XX", "$-1", "");
    expect(db, "SET new 3 GET NX", "$-1", "put new 3 new");
    test_db_set(db, "o", other_type, "", 0);
    expect(db, "SET o 1 GET", WRONGTYPE, "");
    expect(db, "SET o 1 XX", "+OK", "clear o; put o 1 new");
}

static void set_ifeq_compares_first(void **state)
{
    struct test_db *db = *state;
    expect(db, "SET k 1 IFEQ x", "$-1", "");
    expect(db, "SET k 1", "+OK", "put k 1 new");
    expect(db, "SET k 2 IFEQ x", "$-1", "");
    expect(db, "SET k 2 IFEQ 1", "+OK", "put k 2");
    expect(db, "SET k 3 IFEQ 1 GET", "$1 2", "");
    expect(db, "SET k 3 GET IFEQ 2 EX 1", "$1 2", "put k 3 until 1001000");
    expect(db, "SET k 3 IFEQ", "-ERR syntax error", "");
    expect(db, "SET k 3 IFEQ 3 NX", "-ERR syntax error", "");
    expect(db, "SET k 3 XX IFEQ 3", "-ERR syntax error", "");
    test_db_set(db, "o", other_type, "", 0);
    expect(db, "SET o 1 IFEQ 1", WRONGTYPE, "");
}

static void set_accepts_every_expiry_option(void **state)
{
    struct test_db *db = *state;
    expect(db, "SET k v EX 10", "+OK", "put k v until 1010000 new");
    expect(db, "SET k v PX 10", "+OK", "put k v until 1000010");
    expect(db, "SET k v EXAT 2000", "+OK", "put k v until 2000000");
    expect(db, "SET k v PXAT 2000", "+OK", "put k v until 2000");
    expect(db, "SET k v PXAT 2000000", "+OK", "expired k; put k v until 2000000 new");
    expect(db, "SET k w KEEPTTL", "+OK", "put k w until 2000000");
    expect(db, "SET k w", "+OK", "put k w");
    expect(db, "SET k w EX 1 EX 2", "+OK", "put k w until 1002000");
    expect(db, "SET k w EX 1 PX 2", "-ERR syntax error", "");
    expect(db, "SET k w KEEPTTL EX 2", "-ERR syntax error", "");
    expect(db, "SET k w PERSIST", "-ERR syntax error", "");
    expect(db, "SET k w EX", "-ERR syntax error", "");
    expect(db, "SET k w EX x", "-ERR value is not an integer or out of range", "");
    expect(db, "SET k w EX 0", "-ERR invalid expire time in 'set' command", "");
    expect(db, "SET k w PX -1", "-ERR invalid expire time in 'set' command", "");
    expect(db, "SET k w EX 9223372036854775807", "-ERR invalid expire time in 'set' command", "");
    expect(db, "SET k w PX 9223372036854775807", "-ERR invalid expire time in 'set' command", "");
    expect(db, "SETEX k 0 v", "-ERR invalid expire time in 'setex' command", "");
    expect(db, "SETEX k 7 v", "+OK", "put k v until 1007000");
    expect(db, "PSETEX k 7 v", "+OK", "put k v until 1000007");
    expect(db, "PSETEX k -7 v", "-ERR invalid expire time in 'psetex' command", "");
}

static void setnx_getset_getdel_reply_and_log_correctly(void **state)
{
    struct test_db *db = *state;
    expect(db, "SETNX k 1", ":1", "put k 1 new");
    expect(db, "SETNX k 2", ":0", "");
    expect(db, "GETSET k 3", "$1 1", "put k 3");
    expect(db, "GETSET new 3", "$-1", "put new 3 new");
    expect(db, "GETDEL k", "$1 3", "clear k");
    expect(db, "GETDEL k", "$-1", "");
    test_db_set(db, "o", other_type, "", 0);
    expect(db, "GETSET o 1", WRONGTYPE, "");
    expect(db, "GETDEL o", WRONGTYPE, "");
    expect(db, "SETNX o 1", ":0", "");
}

static void getex_changes_ttl(void **state)
{
    struct test_db *db = *state;
    expect(db, "GETEX k EX 10", "$-1", "");
    expect(db, "GETEX k EX x", "$-1", "");
    expect(db, "SET k v", "+OK", "put k v new");
    expect(db, "GETEX k", "$1 v", "");
    expect(db, "GETEX k PERSIST", "$1 v", "");
    expect(db, "GETEX k EX 10", "$1 v", "deadline k 1010000");
    expect(db, "GETEX k PERSIST", "$1 v", "deadline k 0");
    expect(db, "GETEX k PXAT 1000001", "$1 v", "deadline k 1000001");
    expect(db, "GETEX k PX 0", "-ERR invalid expire time in 'getex' command", "");
    expect(db, "GETEX k EX 10 PERSIST", "-ERR syntax error", "");
    expect(db, "GETEX k KEEPTTL", "-ERR syntax error", "");
    expect(db, "GETEX k NX", "-ERR syntax error", "");
    expect(db, "GETEX k EXAT 1000", "$1 v", "clear k");
    test_db_set(db, "o", other_type, "", 0);
    expect(db, "GETEX o", WRONGTYPE, "");
}

static void mset_and_mget_handle_several_keys(void **state)
{
    struct test_db *db = *state;
    expect(db, "MSET a 1 b 2 a 3", "+OK", "put a 1 new; put b 2 new; put a 3");
    expect(db, "MGET a x b", "*3 $1 3 $-1 $1 2", "");
    expect(db, "MSET a 1 b", "-ERR wrong number of arguments for 'mset' command", "");
    expect(db, "MSETNX a 1 b", "-ERR wrong number of arguments for 'msetnx' command", "");
    expect(db, "MSETNX c 1 b 2", ":0", "");
    expect(db, "MSETNX c 1 d 2 c 3", ":1", "put c 1 new; put d 2 new; put c 3");
    test_db_set(db, "o", other_type, "", 0);
    expect(db, "MGET o a", "*2 $-1 $1 3", "");
}

static void append_getrange_setrange_access_substrings(void **state)
{
    struct test_db *db = *state;
    expect(db, "APPEND k ab", ":2", "put k ab new");
    expect(db, "PEXPIRE k 5", ":1", "deadline k 1000005");
    expect(db, "APPEND k cd", ":4", "put k abcd until 1000005");
    expect(db, "STRLEN k", ":4", "");
    expect(db, "STRLEN none", ":0", "");
    expect(db, "GETRANGE k 1 2", "$2 bc", "");
    expect(db, "GETRANGE k -3 -2", "$2 bc", "");
    expect(db, "GETRANGE k -100 100", "$4 abcd", "");
    expect(db, "GETRANGE k 3 1", "$0 ", "");
    expect(db, "GETRANGE k -1 -3", "$0 ", "");
    expect(db, "GETRANGE k -100 -50", "$1 a", "");
    expect(db, "GETRANGE k 4 9", "$0 ", "");
    expect(db, "GETRANGE none 0 -1", "$0 ", "");
    expect(db, "GETRANGE k -9223372036854775808 9223372036854775807", "$4 abcd", "");
    expect(db, "SUBSTR k 0 -1", "$4 abcd", "");
    expect(db, "GETRANGE k x 1", "-ERR value is not an integer or out of range", "");
    expect(db, "SETRANGE k 1 XY", ":4", "put k aXYd until 1000005");
    expect(db, "SETRANGE k 3 ZZ", ":5", "put k aXYZZ until 1000005");
    expect(db, "SETRANGE k 3 \"\"", ":5", "");
    expect(db, "SETRANGE none 3 \"\"", ":0", "");
    expect(db, "SETRANGE k -1 x", "-ERR offset is out of range", "");
    expect(db, "SETRANGE k x x", "-ERR value is not an integer or out of range", "");
    expect(db, "SETRANGE k 536870912 x",
           "-ERR string exceeds maximum allowed size (proto-max-bulk-len)", "");
    expect(db, "SETRANGE k 9223372036854775807 x",
           "-ERR string exceeds maximum allowed size (proto-max-bulk-len)", "");
    test_db_run(db, "SETRANGE pad 3 x");
    assert_string_equal(db->reply, ":4");
    expect(db, "GETRANGE pad 3 3", "$1 x", "");
    expect(db, "GETRANGE pad 0 0", "$1 ", "");
    test_db_set(db, "o", other_type, "", 0);
    expect(db, "APPEND o 1", WRONGTYPE, "");
    expect(db, "STRLEN o", WRONGTYPE, "");
    expect(db, "GETRANGE o 0 0", WRONGTYPE, "");
    expect(db, "SETRANGE o 0 x", WRONGTYPE, "");
}

static void integer_increments_are_logged_as_deltas(void **state)
{
    struct test_db *db = *state;
    expect(db, "INCR k", ":1", "add k 1 1 new");
    expect(db, "INCRBY k 10", ":11", "add k 10 11");
    expect(db, "PEXPIRE k 5", ":1", "deadline k 1000005");
    expect(db, "DECR k", ":10", "add k -1 10 until 1000005");
    expect(db, "DECRBY k 20", ":-10", "add k -20 -10 until 1000005");
    expect(db, "GET k", "$3 -10", "");
    expect(db, "INCRBY k x", "-ERR value is not an integer or out of range", "");
    expect(db, "DECRBY k -9223372036854775808", "-ERR decrement would overflow", "");
    expect(db, "SET k 9223372036854775807", "+OK", "put k 9223372036854775807");
    expect(db, "INCR k", "-ERR increment or decrement would overflow", "");
    expect(db, "SET k -9223372036854775808", "+OK", "put k -9223372036854775808");
    expect(db, "DECR k", "-ERR increment or decrement would overflow", "");
    expect(db, "INCRBY k 1", ":-9223372036854775807", "add k 1 -9223372036854775807");
    expect(db, "SET k 01", "+OK", "put k 01");
    expect(db, "INCR k", "-ERR value is not an integer or out of range", "");
    expect(db, "SET k \" 1\"", "+OK", "put k  1");
    expect(db, "INCR k", "-ERR value is not an integer or out of range", "");
    test_db_set(db, "o", other_type, "", 0);
    expect(db, "INCR o", WRONGTYPE, "");
}

static void incrbyfloat_formats_like_redis(void **state)
{
    struct test_db *db = *state;
    expect(db, "INCRBYFLOAT k 10.50", "$4 10.5", "put k 10.5 new");
    expect(db, "INCRBYFLOAT k 0.1", "$4 10.6", "put k 10.6");
    expect(db, "INCRBYFLOAT k -5", "$3 5.6", "put k 5.6");
    expect(db, "PEXPIRE k 5", ":1", "deadline k 1000005");
    expect(db, "SET k 5.0e3 KEEPTTL", "+OK", "put k 5.0e3 until 1000005");
    expect(db, "INCRBYFLOAT k 2.0e2", "$4 5200", "put k 5200 until 1000005");
    expect(db, "INCRBYFLOAT k abc", "-ERR value is not a valid float", "");
    expect(db, "INCRBYFLOAT k \" 1\"", "-ERR value is not a valid float", "");
    expect(db, "INCRBYFLOAT k \"1 \"", "-ERR value is not a valid float", "");
    expect(db, "INCRBYFLOAT k \"1\\x00\"", "-ERR value is not a valid float", "");
    expect(db, "INCRBYFLOAT k \"\"", "-ERR value is not a valid float", "");
    expect(db, "INCRBYFLOAT k nan", "-ERR value is not a valid float", "");
    expect(db, "INCRBYFLOAT k 1e5000", "-ERR value is not a valid float", "");
    expect(db, "INCRBYFLOAT k 1e-5000", "-ERR value is not a valid float", "");
    expect(db, "INCRBYFLOAT k 0e-5000", "$4 5200", "put k 5200 until 1000005");
    expect(db, "INCRBYFLOAT k 0x10", "$4 5216", "put k 5216 until 1000005");
    expect(db, "INCRBYFLOAT k inf", "-ERR increment would produce NaN or Infinity", "");
    expect(db, "INCRBYFLOAT k -Infinity", "-ERR increment would produce NaN or Infinity", "");
    expect(db, "SET k 3", "+OK", "put k 3");
    expect(db, "INCRBYFLOAT k 1.1", "$3 4.1", "put k 4.1");
    expect(db, "SET k 0", "+OK", "put k 0");
    expect(db, "INCRBYFLOAT k -0.0", "$1 0", "put k 0");
    expect(db, "INCRBYFLOAT k 1e17", "$18 100000000000000000", "put k 100000000000000000");
    test_db_set(db, "o", other_type, "", 0);
    expect(db, "INCRBYFLOAT o 1", WRONGTYPE, "");
}

static void expired_key_is_absent(void **state)
{
    struct test_db *db = *state;
    test_db_set(db, "k", ITEM_STRING, "1", 1000000);
    /* A key still exists during the millisecond of its expiry time. */
    expect(db, "GET k", "$1 1", "");
    db->now.ms++;
    db->is_replica = true;
    expect(db, "GET k", "$-1", "");
    expect(db, "GET k", "$-1", "");
    db->is_replica = false;
    expect(db, "GET k", "$-1", "expired k");
    expect(db, "GET k", "$-1", "");
    test_db_set(db, "k", ITEM_STRING, "1", 1000000);
    expect(db, "INCR k", ":1", "expired k; add k 1 1 new");
    test_db_set(db, "k", ITEM_STRING, "1", 1000000);
    expect(db, "SET k 2 XX", "$-1", "expired k");
    test_db_set(db, "k", ITEM_STRING, "1", 1000000);
    expect(db, "APPEND k 2", ":1", "expired k; put k 2 new");
    test_db_set(db, "k", ITEM_STRING, "1", 1000000);
    expect(db, "SET k 2 KEEPTTL", "+OK", "expired k; put k 2 new");
}

static void write_over_memory_limit_is_refused(void **state)
{
    struct test_db *db = *state;
    const char full[] =
        "-FULL the command needs more memory than is free within this server's memory limit; "
        "nothing was applied; use smaller values, raise --memory, or try again later";

    db->mem.limit = 1 << 20;
    /* Disable chunked strings, in which the zero padding would need no memory. */
    db->view.get_page = NULL;
    expect(db, "SETRANGE k 2000000 x", full, "");
    expect(db, "SET k v", "+OK", "put k v new");
    db->mem.limit = 1;
    expect(db, "APPEND k v", full, "");
    expect(db, "COPY k l", full, "");
    expect(db, "RENAME k l", "+OK", "clear k; put l v new");
}

static void too_large_reply_is_refused_without_effects(void **state)
{
    struct test_db *db = *state;
    const char refused[] = "-ERR reply too large: at most 544 MB; request fewer values";

    test_db_run(db, "MSET k 0123456789 l 0123456789");
    /* Only 64 bytes remain before the reply size limit. */
    db->reply_start = 64 - REPLY_BYTES_MAX;
    expect(db, "MGET k l none", "*3 $10 0123456789 $10 0123456789 $-1", "");
    expect(db, "MGET k l k l k l k l", refused, "");
    db->reply_start = 9 - REPLY_BYTES_MAX;
    expect(db, "GET k", refused, "");
    expect(db, "GETRANGE k 0 -1", refused, "");
    expect(db, "GETDEL k", refused, "");
    expect(db, "GETSET k v", refused, "");
    expect(db, "SET k v GET", refused, "");
    expect(db, "GETEX k EX 10", refused, "");
    expect(db, "GETRANGE k 1 -1", "$9 123456789", "");
}

/* At the memory limit, only long replies are refused. Short replies are still sent,
 * because otherwise no data could be read at all. */
static void only_long_replies_are_refused_at_memory_limit(void **state)
{
    struct test_db *db = *state;
    const char refused[] = "-FULL the reply does not fit within this server's memory "
                           "limit; request fewer values, or try again later";

    test_db_run(db, "SET k 0123456789");
    db->mem.limit = 1;
    expect(db, "MGET k", "*1 $10 0123456789", "");
    db->reply_start = 9 - REPLY_UNCHECKED_BYTES;
    expect(db, "MGET k", refused, "");
    expect(db, "GETDEL k", refused, "");
    expect(db, "GETRANGE k 0 -1", refused, "");
    db->mem.limit = 1 << 20;
    expect(db, "MGET k", "*1 $10 0123456789", "");
}

static void too_long_key_is_refused_without_effects(void **state)
{
    struct test_db *db = *state;
    char *text = malloc(KEY_MAX + 1);
    struct bytes args[] = {BYTES_OF("MSET"),
                           BYTES_OF("a"),
                           BYTES_OF("1"),
                           {(const uint8_t *)text, KEY_MAX + 1},
                           BYTES_OF("2")};

    assert_non_null(text);
    for (size_t i = 0; i < KEY_MAX + 1; i++)
        text[i] = 'x';
    test_db_run_args(db, args, 5);
    assert_string_equal(db->reply, "-ERR key too long: at most 65536 bytes; use a shorter key");
    assert_string_equal(db->effects, "");
    args[3].len--;
    test_db_run_args(db, args, 5);
    assert_string_equal(db->reply, "+OK");
    free(text);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, test_db_setup, test_db_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(get_returns_value_of_set),
        TEST(set_honours_nx_and_xx),
        TEST(set_get_returns_previous_value),
        TEST(set_ifeq_compares_first),
        TEST(set_accepts_every_expiry_option),
        TEST(setnx_getset_getdel_reply_and_log_correctly),
        TEST(getex_changes_ttl),
        TEST(mset_and_mget_handle_several_keys),
        TEST(append_getrange_setrange_access_substrings),
        TEST(integer_increments_are_logged_as_deltas),
        TEST(incrbyfloat_formats_like_redis),
        TEST(expired_key_is_absent),
        TEST(write_over_memory_limit_is_refused),
        TEST(too_large_reply_is_refused_without_effects),
        TEST(only_long_replies_are_refused_at_memory_limit),
        TEST(too_long_key_is_refused_without_effects),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
