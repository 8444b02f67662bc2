/* SPDX-License-Identifier: Apache-2.0 */
/* Tests version vectors (crdt/dot.h) against plain arrays that are indexed by writer. */
#include "unit.h"

#include "base/prng.h"
#include "crdt/dot.h"
#include "mem_test_alloc.h"

enum { SMALL_VECTORS = 27, WRITERS = 40 };

/* Returns the i-th of the 27 vectors that have three writers with 0 to 2 writes each. */
static struct version_vector small_vector(struct mem *mem, uint64_t i)
{
    struct version_vector v = version_vector_new(mem);

    version_vector_advance(&v, (struct dot){UINT64_MAX, i / 9});
    version_vector_advance(&v, (struct dot){1, i % 3});
    version_vector_advance(&v, (struct dot){7, i / 3 % 3});
    return v;
}

static bool vectors_equal(const struct version_vector *a, const struct version_vector *b)
{
    if (a->n != b->n) return false;
    for (uint32_t i = 0; i < a->n; i++)
        if (dot_compare(a->at[i], b->at[i]) != 0) return false;
    return true;
}

static struct version_vector merged_copy(const struct version_vector *a,
                                         const struct version_vector *b)
{
    struct version_vector v = version_vector_copy(a->mem, a);

    version_vector_merge(&v, b);
    return v;
}

static void merge_is_commutative_associative_and_idempotent(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct version_vector all[SMALL_VECTORS];

    for (uint64_t i = 0; i < SMALL_VECTORS; i++)
        all[i] = small_vector(&mem, i);
    for (uint32_t i = 0; i < SMALL_VECTORS * SMALL_VECTORS * SMALL_VECTORS; i++) {
        const struct version_vector *a = &all[i % SMALL_VECTORS],
                                    *b = &all[i / SMALL_VECTORS % SMALL_VECTORS],
                                    *c = &all[i / SMALL_VECTORS / SMALL_VECTORS];
        struct version_vector ab = merged_copy(a, b), ba = merged_copy(b, a),
                              bc = merged_copy(b, c);
        struct version_vector ab_c = merged_copy(&ab, c), a_bc = merged_copy(a, &bc),
                              again = merged_copy(&ab, a);

        assert_true(vectors_equal(&ab, &ba));
        assert_true(vectors_equal(&ab_c, &a_bc));
        assert_true(vectors_equal(&ab, &again));
        assert_true(version_vector_covers(&ab, a) && version_vector_covers(&ab, b));
        assert_int_equal(version_vector_covers(a, b), vectors_equal(a, &ab));
        struct version_vector *const made[] = {&ab, &ba, &bc, &ab_c, &a_bc, &again};
        for (int j = 0; j < 6; j++)
            version_vector_free(made[j]);
    }
    for (uint64_t i = 0; i < SMALL_VECTORS; i++)
        version_vector_free(&all[i]);
    assert_int_equal(mem.used, 0);
}

/* Invariants V1 and V2 of crdt/dot.h. */
static void random_advances_match_array_model(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct prng p = prng_seed(1);

    for (int round = 0; round < 50; round++) {
        struct version_vector v = version_vector_new(&mem);
        uint64_t model[WRITERS] = {0};

        for (int i = 0; i < 300; i++) {
            const uint64_t writer = prng_below(&p, WRITERS);
            const struct dot d = {writer << 32, prng_below(&p, 50)};
            assert_int_equal(version_vector_is_next(&v, d), model[writer] + 1 == d.n);
            assert_int_equal(version_vector_includes(&v, d), model[writer] >= d.n);
            version_vector_advance(&v, d);
            if (model[writer] < d.n) model[writer] = d.n;
            assert_int_equal(version_vector_get(&v, d.writer), model[writer]);
        }
        for (uint32_t i = 0; i < v.n; i++) {
            assert_true(v.at[i].n > 0);
            assert_true(i == 0 || v.at[i - 1].writer < v.at[i].writer);
        }
        version_vector_free(&v);
    }
    assert_int_equal(mem.used, 0);
}

static void version_vector_round_trips(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct version_vector decoded = version_vector_new(&mem);

    for (uint64_t i = 0; i < SMALL_VECTORS; i++) {
        struct version_vector v = small_vector(&mem, i);
        struct buf out = buf_new(&mem);
        version_vector_encode(&out, &v);
        for (size_t len = 0; len <= out.len; len++) {
            struct cursor in = cursor_of((struct bytes){out.at, len});
            assert_int_equal(version_vector_decode(&in, &decoded), len == out.len);
            assert_int_equal(cursor_remaining(&in), len == out.len ? 0 : len);
            assert_int_equal(decoded.n, len == out.len ? v.n : 0);
        }
        assert_true(vectors_equal(&v, &decoded));
        buf_free(&out);
        version_vector_free(&v);
    }
    version_vector_free(&decoded);
    assert_int_equal(mem.used, 0);
}

static void put_rows(struct buf *out, uint64_t count, struct dot a, struct dot b)
{
    out->len = 0;
    buf_put_varint(out, count);
    buf_put_u64(out, a.writer);
    buf_put_varint(out, a.n);
    buf_put_u64(out, b.writer);
    buf_put_varint(out, b.n);
}

/* Invariant V2 of crdt/dot.h. */
static void non_canonical_vector_is_rejected(void **state)
{
    (void)state;
    static const struct {
        uint64_t count;
        struct dot a, b;
        bool good;
    } cases[] = {
        {2, {1, 1}, {2, 1}, true},  {2, {2, 1}, {1, 1}, false},          {2, {1, 1}, {1, 2}, false},
        {2, {1, 0}, {2, 1}, false}, {UINT64_MAX, {1, 1}, {2, 1}, false},
    };
    struct mem mem = mem_for_test();
    struct version_vector v = version_vector_new(&mem);
    struct buf out = buf_new(&mem);

    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        put_rows(&out, cases[i].count, cases[i].a, cases[i].b);
        struct cursor in = cursor_of(buf_bytes(&out));
        assert_int_equal(version_vector_decode(&in, &v), cases[i].good);
    }
    buf_free(&out);
    version_vector_free(&v);
    assert_int_equal(mem.used, 0);
}

static void writer_table_indexes_are_stable(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct writer_table w = writer_table_new(&mem), loaded = writer_table_new(&mem);
    uint64_t writer;

    for (uint64_t i = 0; i < 1000; i++)
        assert_int_equal(writer_table_intern(&w, i * i << 20), i);
    for (uint32_t i = 0; i < w.n; i++)
        assert_int_equal(writer_table_intern(&loaded, w.at[i]), i);
    for (uint64_t i = 0; i < 1000; i++) {
        assert_int_equal(writer_table_intern(&w, i * i << 20), i);
        assert_true(writer_table_get(&loaded, i, &writer));
        assert_true(writer == i * i << 20);
    }
    assert_false(writer_table_get(&w, 1000, &writer));
    assert_false(writer_table_get(&w, UINT64_MAX, &writer));
    writer_table_free(&w);
    writer_table_free(&loaded);
    assert_int_equal(mem.used, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(merge_is_commutative_associative_and_idempotent),
        cmocka_unit_test(random_advances_match_array_model),
        cmocka_unit_test(version_vector_round_trips),
        cmocka_unit_test(non_canonical_vector_is_rejected),
        cmocka_unit_test(writer_table_indexes_are_stable),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
