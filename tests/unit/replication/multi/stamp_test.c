/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the encoding of stamps, the headers of MODE multi log entries
 * (src/replication/multi/stamp.c). */
#include "unit.h"

#include "mem_test_alloc.h"
#include "replication/multi/causal.h"

static void stamp_round_trips(void **state)
{
    struct mem mem = mem_for_test();
    const struct dot deps[] = {{1, 300}, {UINT64_C(7) << 32, 1}, {UINT64_MAX, UINT64_MAX}};
    const struct stamp s = {{5, 2}, 300, -3, deps, 3};
    struct version_vector decoded_deps = version_vector_new(&mem);
    struct buf meta = buf_new(&mem);
    struct stamp decoded;

    (void)state;
    stamp_encode(&meta, &s);
    assert_true(stamp_decode(buf_bytes(&meta), &decoded_deps, &decoded));
    assert_int_equal(dot_compare(decoded.dot, s.dot), 0);
    assert_int_equal(decoded.n_changes, 300);
    assert_int_equal(stamp_last_dot(&decoded).n, 301);
    assert_int_equal(decoded.time, -3);
    assert_int_equal(decoded.n_deps, 3);
    assert_memory_equal(decoded.deps, deps, sizeof deps);

    assert_int_equal(meta.len, 2 + 8 + 1 + 8 + (8 + 2) + (8 + 1) + (8 + 10));
    for (size_t len = 0; len < meta.len; len++) {
        const bool ends_at_dep_boundary = len == 19 || len == 29 || len == 38;
        assert_int_equal(stamp_decode((struct bytes){meta.at, len}, &decoded_deps, &decoded),
                         ends_at_dep_boundary);
    }
    buf_free(&meta);
    version_vector_free(&decoded_deps);
    assert_int_equal(mem.used, 0);
}

static void stamp_with_invalid_dot_or_deps_is_rejected(void **state)
{
    struct mem mem = mem_for_test();
    const struct dot twice[] = {{9, 1}, {9, 2}}, none[] = {{9, 0}};
    const struct stamp invalid[] = {{{5, 0}, 1, 1, NULL, 0},
                                    {{5, 1}, 1, 1, twice, 2},
                                    {{5, 1}, 1, 1, none, 1},
                                    {{5, 1}, 0, 1, NULL, 0},
                                    {{5, UINT64_MAX}, 2, 1, NULL, 0}};
    struct version_vector decoded_deps = version_vector_new(&mem);
    struct buf meta = buf_new(&mem);
    struct stamp s;

    (void)state;
    for (uint32_t i = 0; i < sizeof invalid / sizeof *invalid; i++) {
        meta.len = 0;
        stamp_encode(&meta, &invalid[i]);
        assert_false(stamp_decode(buf_bytes(&meta), &decoded_deps, &s));
    }
    buf_free(&meta);
    version_vector_free(&decoded_deps);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(stamp_round_trips),
        cmocka_unit_test(stamp_with_invalid_dot_or_deps_is_rejected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
