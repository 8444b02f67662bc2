/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the effects (logged state changes) and limits of SORT, OBJECT and the commands
 * that work on parts of strings, including bitmaps and HyperLogLog.
 * tests/system/test_bits.py compares their replies with Redis. */
#include "unit.h"

#include <stdio.h>
#include <stdlib.h>

#include "data/string/hll.h"
#include "data/test_db.h"

static void expect_refusal(struct test_db *db, const char *line, enum error_code o)
{
    test_db_run(db, line);
    assert_string_equal(db->reply + 1, error_by_code(o)->text);
    assert_null(strstr(db->effects, "put"));
}

static void run_repeated(struct test_db *db, const char *head, const char *word, uint32_t times)
{
    struct buf line = buf_new(&db->mem);

    buf_putf(&line, "%s", head);
    for (uint32_t i = 0; i < times; i++)
        buf_putf(&line, "%s", word);
    buf_put_u8(&line, 0);
    test_db_run(db, (const char *)line.at);
    buf_free(&line);
}

static void short_string_is_logged_once_in_full(void **state)
{
    struct test_db *db = *state;

    expect(db, "BITFIELD k SET u8 0 97 SET u8 8 98", "*2 :0 :0", "put k ab new");
    expect(db, "SETBIT k 6 1", ":0", "put k cb");
    expect(db, "SETBIT k 6 1", ":1", "");
    expect(db, "BITFIELD k OVERFLOW FAIL INCRBY u8 0 200", "*1 $-1", "");
    expect_refusal(db, "BITFIELD k SET u8 0 1 SET u8 4294967295 1", ERROR_STRING_LONG);
}

static void long_string_logs_only_changed_parts(void **state)
{
    struct test_db *db = *state;

    test_db_run(db, "SET k 12 PXAT 2000000");
    expect(db, "SETRANGE k 99999 x", ":100000",
           "clear k; put k = 12 new; deadline k 2000000; put k = x");
    expect(db, "APPEND k yz", ":100002", "put k = yz");
    expect(db, "SETBIT k 6 1", ":0", "put k = 3");
    expect(db, "BITFIELD k SET u16 7352 24930 INCRBY u8 7360 1", "*2 :0 :99",
           "put k = ab; put k = c");
    expect(db, "GETRANGE k 919 920", "$2 ac", "");
    expect(db, "BITPOS k 1 921", ":799993", "");
    expect(db, "TYPE k", "+string", "");
    expect_refusal(db, "INCR k", ERROR_NOT_INT);
    expect(db, "SET k v KEEPTTL", "+OK", "clear k; put k v until 2000000 new");
}

static void long_string_is_not_chunked_without_page_support(void **state)
{
    struct test_db *db = *state;

    db->view.get_page = NULL;
    test_db_run(db, "SETBIT k 800000 1");
    assert_int_equal(db->entries[0].type, ITEM_STRING);
    assert_int_equal(db->entries[0].value.len, 100001);
}

static void (*original_emit)(void *ctx, const struct effect *effect);
static size_t emitted_bytes;

static void emit_counted(void *ctx, const struct effect *effect)
{
    emitted_bytes += effect->value.len;
    original_emit(ctx, effect);
}

static void dense_hll_update_logs_few_bytes(void **state)
{
    static const uint8_t empty[HLL_DENSE_BYTES] = "HYLL";
    struct test_db *db = *state;

    test_db_run_args(db, (struct bytes[]){BYTES_OF("SET"), BYTES_OF("k"), {empty, sizeof empty}},
                     3);
    test_db_run(db, "PFADD k a");
    original_emit = db->view.emit;
    db->view.emit = emit_counted;
    test_db_run(db, "PFADD k b");
    assert_in_range(emitted_bytes, 1, 32);
    expect(db, "PFADD k a b", ":0", "");
    expect(db, "PFCOUNT k", ":2", "");
}

static void hll_registers_of_every_rank_round_trip(void **state)
{
    struct test_db *db = *state;

    for (uint8_t rank = 1; rank < 64; rank++) {
        struct hll h = {0}, back = {0};
        struct buf value = buf_new(&db->mem);

        memset(h.registers + (size_t)rank * 3, rank, rank);
        h.registers[HLL_REGISTERS - 1] = rank;
        hll_encode(&h, &value);
        assert_true(hll_has_valid_header(buf_bytes(&value)) && hll_merge(&back, buf_bytes(&value)));
        assert_memory_equal(h.registers, back.registers, HLL_REGISTERS);
        assert_int_equal(back.dense, rank > 32);
        memset(h.registers, rank, HLL_REGISTERS);
        assert_true(hll_count(&h) > HLL_REGISTERS);
        buf_free(&value);
    }
}

static void bitop_append_and_lcs_enforce_size_limits(void **state)
{
    struct test_db *db = *state;

    test_db_run(db, "SETBIT wide 4294967295 1");
    test_db_run(db, "SETRANGE k 12000 x");
    expect_refusal(db, "BITOP OR k k wide", ERROR_BITOP_LONG);
    expect_refusal(db, "APPEND wide x", ERROR_STRING_LONG);
    expect_refusal(db, "LCS wide none", ERROR_LCS_LONG);
    expect_refusal(db, "LCS k k", ERROR_LCS_CELLS);
}

static void sort_checks_access_to_undeclared_keys(void **state)
{
    struct test_db *db = *state;

    test_db_run(db, "RPUSH l 1 2");
    test_db_run(db, "HSET w1 f 5");
    expect(db, "SORT l BY w*->f STORE t", ":2", "touch w1; touch w2; put t = 2 new; put t = 1");
    db->undeclared_key_error = ERROR_LUA_KEY_APART;
    expect_refusal(db, "SORT l GET w* STORE t", ERROR_SORT_APART);
    assert_false(db->aborted);
    db->undeclared_key_error = ERROR_CLAIMED;
    expect_refusal(db, "SORT l BY w*", ERROR_CLAIMED);
    assert_true(db->aborted);
    test_db_run(db, "EVAL \"redis.pcall('sort', 'l', 'by', 'w*') redis.call('del', 'l')\" 1 l");
    assert_true(db->aborted);
    assert_string_equal(db->effects, "touch w1");
}

static void object_and_memory_report_encoding_and_size(void **state)
{
    struct test_db *db = *state;

    test_db_run(db, "MSET i 12 s text");
    test_db_run(db, "RPUSH l a");
    expect(db, "OBJECT ENCODING i", "$3 int", "");
    expect(db, "OBJECT ENCODING s", "$6 embstr", "");
    expect(db, "OBJECT ENCODING l", "$8 listpack", "");
    expect(db, "OBJECT REFCOUNT l", ":1", "");
    expect(db, "OBJECT IDLETIME none", "$-1", "");
    expect_refusal(db, "OBJECT IDLETIME l", ERROR_NO_IDLE);
    run_repeated(db, "RPUSH l", " 0123456789012345678901234567890123456789", 500);
    expect(db, "OBJECT ENCODING l", "$9 quicklist", "");
    test_db_run(db, "MEMORY USAGE l");
    assert_in_range(strtol(db->reply + 1, NULL, 10), 500 * 40, 500 * 60);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, test_db_setup, test_db_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(short_string_is_logged_once_in_full),
        TEST(long_string_logs_only_changed_parts),
        TEST(long_string_is_not_chunked_without_page_support),
        TEST(dense_hll_update_logs_few_bytes),
        TEST(hll_registers_of_every_rank_round_trip),
        TEST(bitop_append_and_lcs_enforce_size_limits),
        TEST(sort_checks_access_to_undeclared_keys),
        TEST(object_and_memory_report_encoding_and_size),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
