/* SPDX-License-Identifier: Apache-2.0 */
/* Tests which differences the two hashes ignore, the selection of runs, and the budget. */
#include "unit.h"

#include "data/collection/chunks.h"
#include "data/collection/collection.h"
#include "data/feed/hasher.h"
#include "mem_test_alloc.h"

static struct mem mem;
static struct buf effects, out;
static size_t n_steps;

static int set_up(void **state)
{
    (void)state;
    mem = mem_for_test();
    effects = out = buf_new(&mem);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    buf_free(&effects);
    buf_free(&out);
    return 0;
}

static void put(const char *key, enum item_type type, struct bytes field, struct bytes value)
{
    const bool creates = effects.len == 0;

    effect_encode(&effects, &(struct effect){.kind = EFFECT_PUT,
                                             .flags = creates ? EFFECT_CREATED : 0,
                                             .type = type,
                                             .key = bytes_of_str(key),
                                             .field = field,
                                             .value = value});
}

static void put_string(const char *key, const char *value)
{
    put(key, ITEM_STRING, BYTES_OF(""), bytes_of_str(value));
}

static void put_chunk(uint64_t offset, const char *value)
{
    uint8_t field[CHUNK_KEY_BYTES];

    put("k", ITEM_CHUNKED_STRING, chunks_encode_key(field, offset), bytes_of_str(value));
}

static void put_field(const char *name)
{
    struct buf field = buf_new(&mem);

    tree_key_append_field(&field, bytes_of_str(name));
    put("k", ITEM_HASH, buf_bytes(&field), BYTES_OF("v"));
    buf_free(&field);
}

static enum hasher_result run(struct feed_hasher h, size_t budget)
{
    enum hasher_result result;

    h.effects = cursor_of(buf_bytes(&effects));
    out.len = 0;
    for (n_steps = 1; (result = feed_hasher_step(&h, budget, &out)) == HASHER_MORE;)
        n_steps++;
    return result;
}

/* Returns the sum of the runs, which must not depend on the budget, and clears the effects. */
static uint64_t take_hash(bool is_exact)
{
    const struct feed_hasher h = {{3, 7, is_exact}, HASHER_RUNS, .selects_all = true};
    uint64_t sums[2] = {0};

    for (int i = 0; i < 2; i++) {
        struct hashed_run next = {0};
        assert_int_equal(run(h, i == 0 ? SIZE_MAX : 1), HASHER_DONE);
        for (struct cursor in = cursor_of(buf_bytes(&out)); hashed_run_next(&in, &next);)
            sums[i] += next.hash;
    }
    assert_int_equal(sums[0], sums[1]);
    effects.len = 0;
    return sums[0];
}

static void only_the_exact_hash_sees_chunks(void **state)
{
    (void)state;
    for (int is_exact = 0; is_exact < 2; is_exact++) {
        put_string("k", "abc");
        const uint64_t plain = take_hash(is_exact);
        put_chunk(0, "a");
        put_chunk(1, "bc");
        assert_int_equal(take_hash(is_exact) == plain, !is_exact);
        put_string("k", "acb");
        assert_int_not_equal(take_hash(is_exact), plain);
        put_string("k", "");
        assert_int_not_equal(take_hash(is_exact), 0);
    }
}

static void only_the_exact_hash_sees_the_order_of_fields(void **state)
{
    const char *const names[] = {"x", "y", "z"};
    uint64_t hashes[2];

    (void)state;
    for (int is_exact = 0; is_exact < 2; is_exact++) {
        for (int order = 0; order < 2; order++) {
            put_field(names[0]);
            put_field(names[1 + order]);
            put_field(names[2 - order]);
            hashes[order] = take_hash(is_exact);
        }
        assert_int_equal(hashes[0] == hashes[1], !is_exact);
    }
}

static void a_bitmap_selects_runs(void **state)
{
    struct feed_hasher h = {.output = HASHER_EFFECTS, .selection = BYTES_OF("\4")};
    struct hashed_key key;

    (void)state;
    effect_encode(&effects, &(struct effect){.kind = EFFECT_FLUSH});
    put_string("{a}1", "v");
    put_string("{a}2", "v");
    const size_t start = effects.len;
    put_string("b", "v");
    assert_int_equal(run(h, 1), HASHER_DONE);
    assert_true(
        bytes_equal(buf_bytes(&out), (struct bytes){effects.at + start, effects.len - start}));
    h.output = HASHER_KEYS;
    assert_int_equal(run(h, 1), HASHER_DONE);
    struct cursor in = cursor_of(buf_bytes(&out));
    assert_true(hashed_key_next(&in, &key) && bytes_equal(key.key, BYTES_OF("b")));
    assert_int_equal(cursor_remaining(&in), 0);
    effects.len--;
    assert_int_equal(run(h, 1), HASHER_MALFORMED);
}

static void a_large_value_takes_many_steps(void **state)
{
    static const uint8_t value[1 << 20];

    (void)state;
    put("k", ITEM_STRING, BYTES_OF(""), (struct bytes){value, sizeof value});
    assert_int_not_equal(take_hash(false), 0);
    assert_true(n_steps > 16);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(only_the_exact_hash_sees_chunks),
        TEST(only_the_exact_hash_sees_the_order_of_fields),
        TEST(a_bitmap_selects_runs),
        TEST(a_large_value_takes_many_steps),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
