/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the effects (logged state changes) and limits of SORT, OBJECT and the commands
 * that work on parts of strings, including bitmaps and HyperLogLog.
 * tests/system/test_bits.py compares their replies with Redis. */
#include "unit.h"

#include <stdio.h>
#include <stdlib.h>

#include "data/naive_view.h"
#include "data/string/hll.h"

static void expect_refusal(struct naive *n, const char *line, enum error_code o)
{
    naive_run(n, line);
    assert_string_equal(n->reply + 1, error_by_code(o)->text);
    assert_null(strstr(n->effects, "put"));
}

static void run_repeated(struct naive *n, const char *head, const char *word, uint32_t times)
{
    struct buf line = buf_new(&n->mem);

    buf_putf(&line, "%s", head);
    for (uint32_t i = 0; i < times; i++)
        buf_putf(&line, "%s", word);
    buf_put_u8(&line, 0);
    naive_run(n, (const char *)line.at);
    buf_free(&line);
}

static void a_short_string_is_logged_whole_and_once(void **state)
{
    struct naive *n = *state;

    expect(n, "BITFIELD k SET u8 0 97 SET u8 8 98", "*2 :0 :0", "put k ab new");
    expect(n, "SETBIT k 6 1", ":0", "put k cb");
    expect(n, "SETBIT k 6 1", ":1", "");
    expect(n, "BITFIELD k OVERFLOW FAIL INCRBY u8 0 200", "*1 $-1", "");
    expect_refusal(n, "BITFIELD k SET u8 0 1 SET u8 4294967295 1", ERROR_STRING_LONG);
}

static void a_long_string_logs_what_changes(void **state)
{
    struct naive *n = *state;

    naive_run(n, "SET k 12 PXAT 2000000");
    expect(n, "SETRANGE k 99999 x", ":100000",
           "clear k; put k = 12 new; deadline k 2000000; put k = x");
    expect(n, "APPEND k yz", ":100002", "put k = yz");
    expect(n, "SETBIT k 6 1", ":0", "put k = 3");
    expect(n, "BITFIELD k SET u16 7352 24930 INCRBY u8 7360 1", "*2 :0 :99",
           "put k = ab; put k = c");
    expect(n, "GETRANGE k 919 920", "$2 ac", "");
    expect(n, "BITPOS k 1 921", ":799993", "");
    expect(n, "TYPE k", "+string", "");
    expect_refusal(n, "INCR k", ERROR_NOT_INT);
    expect(n, "SET k v KEEPTTL", "+OK", "clear k; put k v until 2000000 new");
}

static void it_stays_whole_where_there_are_no_trees(void **state)
{
    struct naive *n = *state;

    n->view.get_page = NULL;
    naive_run(n, "SETBIT k 800000 1");
    assert_int_equal(n->entries[0].type, ITEM_STRING);
    assert_int_equal(n->entries[0].value.len, 100001);
}

static void (*emit_on)(void *ctx, const struct effect *effect);
static size_t emitted_bytes;

static void emit_counted(void *ctx, const struct effect *effect)
{
    emitted_bytes += effect->value.len;
    emit_on(ctx, effect);
}

static void a_dense_sketch_logs_a_few_bytes(void **state)
{
    static const uint8_t empty[HLL_DENSE_BYTES] = "HYLL";
    struct naive *n = *state;

    naive_run_args(n, (struct bytes[]){BYTES_OF("SET"), BYTES_OF("k"), {empty, sizeof empty}}, 3);
    naive_run(n, "PFADD k a");
    emit_on = n->view.emit;
    n->view.emit = emit_counted;
    naive_run(n, "PFADD k b");
    assert_in_range(emitted_bytes, 1, 32);
    expect(n, "PFADD k a b", ":0", "");
    expect(n, "PFCOUNT k", ":2", "");
}

static void any_registers_are_encoded_and_counted(void **state)
{
    struct naive *n = *state;

    for (uint8_t rank = 1; rank < 64; rank++) {
        struct hll h = {0}, back = {0};
        struct buf value = buf_new(&n->mem);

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

static void work_is_bounded(void **state)
{
    struct naive *n = *state;

    naive_run(n, "SETBIT wide 4294967295 1");
    naive_run(n, "SETRANGE k 12000 x");
    expect_refusal(n, "BITOP OR k k wide", ERROR_BITOP_LONG);
    expect_refusal(n, "APPEND wide x", ERROR_STRING_LONG);
    expect_refusal(n, "LCS wide none", ERROR_LCS_LONG);
    expect_refusal(n, "LCS k k", ERROR_LCS_CELLS);
}

static void sort_asks_before_it_reads_another_key(void **state)
{
    struct naive *n = *state;

    naive_run(n, "RPUSH l 1 2");
    naive_run(n, "HSET w1 f 5");
    expect(n, "SORT l BY w*->f STORE t", ":2", "touch w1; touch w2; put t = 2 new; put t = 1");
    n->touched = ERROR_LUA_KEY_APART;
    expect_refusal(n, "SORT l GET w* STORE t", ERROR_SORT_APART);
    assert_false(n->stopped);
    n->touched = ERROR_CLAIMED;
    expect_refusal(n, "SORT l BY w*", ERROR_CLAIMED);
    assert_true(n->stopped);
    naive_run(n, "EVAL \"redis.pcall('sort', 'l', 'by', 'w*') redis.call('del', 'l')\" 1 l");
    assert_true(n->stopped);
    assert_string_equal(n->effects, "touch w1");
}

static void objects_tell_their_size(void **state)
{
    struct naive *n = *state;

    naive_run(n, "MSET i 12 s text");
    naive_run(n, "RPUSH l a");
    expect(n, "OBJECT ENCODING i", "$3 int", "");
    expect(n, "OBJECT ENCODING s", "$6 embstr", "");
    expect(n, "OBJECT ENCODING l", "$8 listpack", "");
    expect(n, "OBJECT REFCOUNT l", ":1", "");
    expect(n, "OBJECT IDLETIME none", "$-1", "");
    expect_refusal(n, "OBJECT IDLETIME l", ERROR_NO_IDLE);
    run_repeated(n, "RPUSH l", " 0123456789012345678901234567890123456789", 500);
    expect(n, "OBJECT ENCODING l", "$9 quicklist", "");
    naive_run(n, "MEMORY USAGE l");
    assert_in_range(strtol(n->reply + 1, NULL, 10), 500 * 40, 500 * 60);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, naive_setup, naive_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_short_string_is_logged_whole_and_once), TEST(a_long_string_logs_what_changes),
        TEST(it_stays_whole_where_there_are_no_trees), TEST(a_dense_sketch_logs_a_few_bytes),
        TEST(any_registers_are_encoded_and_counted),   TEST(work_is_bounded),
        TEST(sort_asks_before_it_reads_another_key),   TEST(objects_tell_their_size),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
