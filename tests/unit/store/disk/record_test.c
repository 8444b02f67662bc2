/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the encoding of the storage engine's keys and values
 * (src/store/disk/record.c). */
#include "unit.h"

#include <stdlib.h>
#include <string.h>

#include "base/prng.h"
#include "mem_test_alloc.h"
#include "store/memory/memtable.h"

static uint8_t key_scratch[KEY_MAX];

static struct bytes key_of(size_t len)
{
    for (size_t i = 0; i < len; i++)
        key_scratch[i] = (uint8_t)(i * 7);
    return (struct bytes){key_scratch, len};
}

static void memtable_node_holds_record_in_engine_format(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct chunk_pool pool = {.mem = &mem};
    struct arena arena = {.pool = &pool};
    static const size_t key_lens[] = {0, 1, 399, 400, 401, 16383, 16384, KEY_MAX};
    static const size_t value_lens[] = {0, 1, 100, 1 << 20, (1 << 20) + 1, 3 << 20};
    static const size_t meta_lens[] = {0, 0, 1, 127, 128, ITEM_META_MAX};
    static uint8_t value[3 << 20];

    for (size_t i = 0; i < sizeof key_lens / sizeof key_lens[0]; i++)
        for (size_t j = 0; j < sizeof value_lens / sizeof value_lens[0]; j++) {
            const size_t meta_len = meta_lens[(i + j) % 6];
            const struct node_content content = {.kind = NODE_RECORD,
                                                 .key_delta = 1,
                                                 .position = 9,
                                                 .key = key_of(key_lens[i]),
                                                 .meta = {key_scratch + 9, meta_len},
                                                 .value = {value, value_lens[j]},
                                                 .type = ITEM_STRING,
                                                 .expires_at_ms = -5,
                                                 .changed_at_index = {UINT64_MAX}};
            const struct node *n = node_new(&arena, 1, &content);
            struct item_record r;

            assert_true(bytes_equal(node_key(n), content.key));
            assert_true(bytes_equal(node_meta(n), content.meta));
            assert_true(bytes_equal(node_value(n), content.value));
            assert_true(record_decode(node_record(n), &r));
            assert_int_equal(r.type, ITEM_STRING);
            assert_int_equal(r.expires_at_ms, -5);
            assert_int_equal(r.changed_at_index.v, UINT64_MAX);
            assert_int_equal(r.length, content.value.len);
            assert_true(bytes_equal(r.meta, content.meta));
            assert_int_equal((r.flags & RECORD_META) != 0, meta_len > 0);
            assert_int_equal((r.flags & RECORD_LONG_KEY) != 0, content.key.len > 400);
            assert_int_equal((r.flags & RECORD_PIECES) != 0, content.value.len > 1 << 20);
            if ((r.flags & RECORD_LONG_KEY) != 0) assert_true(bytes_equal(r.key, content.key));
            if ((r.flags & RECORD_PIECES) == 0) assert_true(bytes_equal(r.value, content.value));
        }
    arena_release_all(&arena);
    chunk_pool_shrink(&pool, UINT32_MAX);
}

/* The format must not change: existing disks use it, and version 0.1.0 must be able to
 * read it. */
static void encoding_of_record_without_meta_is_unchanged(void **state)
{
    (void)state;
    static const uint8_t want[] = "\1\0\7\0\0\0\0\0\0\0\11\0\0\0\0\0\0\0value";
    struct mem mem = mem_for_test();
    struct chunk_pool pool = {.mem = &mem};
    struct arena arena = {.pool = &pool};
    const struct node_content content = {.kind = NODE_RECORD,
                                         .key = BYTES_OF("key"),
                                         .value = BYTES_OF("value"),
                                         .type = ITEM_STRING,
                                         .expires_at_ms = 7,
                                         .changed_at_index = {9}};

    const struct bytes record = node_record(node_new(&arena, 1, &content));
    assert_true(bytes_equal(record, (struct bytes){want, sizeof want - 1}));
    arena_release_all(&arena);
    chunk_pool_shrink(&pool, UINT32_MAX);
}

/* Each input has its own heap allocation, so that the sanitizer detects a read past the
 * end. */
static void record_decoders_never_read_past_random_input(void **state)
{
    (void)state;
    struct prng rng = prng_seed(4);
    struct mem mem = mem_for_test();

    for (int i = 0; i < 200000; i++) {
        const size_t len = prng_below(&rng, 60);
        uint8_t *at = malloc(len > 0 ? len : 1);
        for (size_t j = 0; j < len; j++)
            at[j] = (uint8_t)(prng_chance(&rng, 500) ? prng_below(&rng, 4) : prng_next(&rng));
        const struct bytes in = {at, len};
        struct item_record r = {.length = 77};
        struct root_record root = {.keys = 77};

        if (record_decode(in, &r))
            assert_true(r.value.len + r.meta.len <= len);
        else
            assert_int_equal(r.length, 77);
        if (!root_record_decode(in, &mem, &root)) assert_int_equal(root.keys, 77);
        root_record_free(&root, &mem);
        free(at);
    }
}

static void root_record_round_trips(void **state)
{
    (void)state;
    static const size_t lens[] = {0, 1, 127, 128, 16383, 16384, ROOT_EXTRA_BYTES_MAX};
    struct mem mem = mem_for_test();

    for (size_t i = 0; i < sizeof lens / sizeof lens[0]; i++) {
        struct root_record root = {.gen = 3, .keys = 4, .system_items = 5}, decoded = {0};
        const struct store_base base = {{1}, {2}, key_of(lens[i])};
        uint8_t at[ROOT_RECORD_BYTES_MAX];

        root_record_set_base(&root, &mem, &base);
        const size_t len = root_record_encode(&root, at);
        assert_true(root_record_decode((struct bytes){at, len}, &mem, &decoded));
        assert_int_equal(decoded.gen, 3);
        assert_int_equal(decoded.keys, 4);
        assert_int_equal(decoded.system_items, 5);
        assert_int_equal(root_record_base(&decoded).index.v, 1);
        assert_int_equal(root_record_base(&decoded).term.v, 2);
        assert_true(bytes_equal(root_record_base(&decoded).extra, base.extra));
        assert_false(root_record_decode((struct bytes){at, len - 1}, &mem, &decoded));
        root_record_free(&root, &mem);
        root_record_free(&decoded, &mem);
        assert_int_equal(mem.used, 0);
    }
}

static void engine_keys_sort_by_their_components(void **state)
{
    (void)state;
    uint8_t scratch[KEY_SUFFIX_MAX];
    struct engine_key a, b;

    engine_key_for_item(&a, 1, 5, BYTES_OF("zz"));
    engine_key_for_item(&b, 1, 6, BYTES_OF("a"));
    assert_true(bytes_compare(engine_key_bytes(&a), engine_key_bytes(&b)) < 0);
    engine_key_for_item(&a, 255, 5, BYTES_OF("z"));
    engine_key_for_item(&b, 256, 4, BYTES_OF("a"));
    assert_true(bytes_compare(engine_key_bytes(&a), engine_key_bytes(&b)) < 0);
    engine_key_for_expiry(&a, 1, 255, 9, BYTES_OF("z"));
    engine_key_for_expiry(&b, 1, 256, 1, BYTES_OF("a"));
    assert_true(bytes_compare(engine_key_bytes(&a), engine_key_bytes(&b)) < 0);
    engine_key_for_piece(&a, 1, 1, engine_key_suffix(key_of(KEY_MAX), scratch), 255);
    engine_key_for_piece(&b, 1, 1, engine_key_suffix(key_of(KEY_MAX), scratch), 256);
    assert_true(bytes_compare(engine_key_bytes(&a), engine_key_bytes(&b)) < 0);
    assert_true(a.len <= KV_KEY_MAX);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(memtable_node_holds_record_in_engine_format),
        cmocka_unit_test(encoding_of_record_without_meta_is_unchanged),
        cmocka_unit_test(record_decoders_never_read_past_random_input),
        cmocka_unit_test(root_record_round_trips),
        cmocka_unit_test(engine_keys_sort_by_their_components),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
