/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the encoding of stamps, the headers of MODE multi log entries
 * (src/replication/multi/stamp.c). */
#include "unit.h"

#include "mem_test_alloc.h"
#include "replication/multi/causal.h"

static void a_stamp_that_was_encoded_decodes_to_the_same(void **state)
{
    struct mem mem = mem_for_test();
    const struct dot others[] = {{1, 300}, {UINT64_C(7) << 32, 1}, {UINT64_MAX, UINT64_MAX}};
    const struct stamp s = {{5, 2}, 300, -3, others, 3};
    struct version_vector grew = version_vector_new(&mem);
    struct buf meta = buf_new(&mem);
    struct stamp again;

    (void)state;
    stamp_encode(&meta, &s);
    assert_true(stamp_decode(buf_bytes(&meta), &grew, &again));
    assert_int_equal(dot_compare(again.dot, s.dot), 0);
    assert_int_equal(again.n_changes, 300);
    assert_int_equal(stamp_last_dot(&again).n, 301);
    assert_int_equal(again.time, -3);
    assert_int_equal(again.n_deps, 3);
    assert_memory_equal(again.deps, others, sizeof others);

    assert_int_equal(meta.len, 2 + 8 + 1 + 8 + (8 + 2) + (8 + 1) + (8 + 10));
    for (size_t len = 0; len < meta.len; len++) {
        const bool ends_between = len == 19 || len == 29 || len == 38;
        assert_int_equal(stamp_decode((struct bytes){meta.at, len}, &grew, &again), ends_between);
    }
    buf_free(&meta);
    version_vector_free(&grew);
    assert_int_equal(mem.used, 0);
}

static void a_stamp_without_a_dot_or_with_rows_out_of_order_is_refused(void **state)
{
    struct mem mem = mem_for_test();
    const struct dot twice[] = {{9, 1}, {9, 2}}, none[] = {{9, 0}};
    const struct stamp wrong[] = {{{5, 0}, 1, 1, NULL, 0},
                                  {{5, 1}, 1, 1, twice, 2},
                                  {{5, 1}, 1, 1, none, 1},
                                  {{5, 1}, 0, 1, NULL, 0},
                                  {{5, UINT64_MAX}, 2, 1, NULL, 0}};
    struct version_vector grew = version_vector_new(&mem);
    struct buf meta = buf_new(&mem);
    struct stamp s;

    (void)state;
    for (uint32_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        meta.len = 0;
        stamp_encode(&meta, &wrong[i]);
        assert_false(stamp_decode(buf_bytes(&meta), &grew, &s));
    }
    buf_free(&meta);
    version_vector_free(&grew);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_stamp_that_was_encoded_decodes_to_the_same),
        cmocka_unit_test(a_stamp_without_a_dot_or_with_rows_out_of_order_is_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
