/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the encoding of effects, which are the state changes stored in log entries
 * (data/effect.h). Also checks the sort order of keys and the table of error codes. */
#include "data/effect.h"

#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "data/error_code.h"
#include "data/item.h"
#include "mem_test_alloc.h"
#include "unit.h"

static const struct effect samples[] = {
    {.kind = EFFECT_PUT,
     .flags = EFFECT_CREATED,
     .type = ITEM_LIST,
     .key = {(const uint8_t *)"key", 3},
     .expires_at_ms = INT64_MAX,
     .field = {(const uint8_t *)"\3", 1},
     .value = {(const uint8_t *)"value", 5}},
    {.kind = EFFECT_ADD,
     .type = ITEM_STRING,
     .key = {(const uint8_t *)"n", 1},
     .delta = INT64_MIN,
     .value = {(const uint8_t *)"-9", 2}},
    {.kind = EFFECT_REMOVE, .key = {(const uint8_t *)"k", 1}, .field = {(const uint8_t *)"\3", 1}},
    {.kind = EFFECT_EXPIRY, .key = {(const uint8_t *)"k", 1}, .expires_at_ms = 17},
    {.kind = EFFECT_DELETE, .flags = EFFECT_EXPIRED, .key = {(const uint8_t *)"", 0}},
    {.kind = EFFECT_FLUSH},
    {.kind = EFFECT_PUT,
     .flags = EFFECT_SYSTEM | EFFECT_CREATED,
     .type = ITEM_STRING,
     .key = {(const uint8_t *)"\1id", 3},
     .value = {(const uint8_t *)"v", 1}},
    {.kind = EFFECT_DELETE, .flags = EFFECT_SYSTEM, .key = {(const uint8_t *)"\1id", 3}},
    {.kind = EFFECT_DELETE, .flags = EFFECT_WAS_TOMBSTONE, .key = {(const uint8_t *)"k", 1}},
    {.kind = EFFECT_PUT,
     .flags = EFFECT_TOMBSTONED,
     .type = ITEM_TOMBSTONE,
     .key = {(const uint8_t *)"k", 1},
     .meta = {(const uint8_t *)"dot", 3}},
    {.kind = EFFECT_PUT,
     .type = ITEM_STRING,
     .key = {(const uint8_t *)"k", 1},
     .meta = {(const uint8_t *)"dot", 3},
     .value = {(const uint8_t *)"v", 1}},
    {.kind = EFFECT_DELETE,
     .flags = EFFECT_WAS_TOMBSTONE,
     .key = {(const uint8_t *)"k", 1},
     .meta = {(const uint8_t *)"dot", 3}},
};
enum { N_SAMPLES = sizeof samples / sizeof *samples };

static void assert_effects_equal(const struct effect *a, const struct effect *b)
{
    assert_int_equal(a->kind, b->kind);
    assert_int_equal(a->flags, b->flags);
    assert_int_equal(a->type, b->type);
    assert_int_equal(a->expires_at_ms, b->expires_at_ms);
    assert_int_equal(a->delta, b->delta);
    assert_true(bytes_equal(a->key, b->key));
    assert_true(bytes_equal(a->field, b->field));
    assert_true(bytes_equal(a->meta, b->meta));
    assert_true(bytes_equal(a->value, b->value));
}

static void effects_round_trip(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem);
    struct effect e;

    for (int i = 0; i < N_SAMPLES; i++)
        effect_encode(&out, &samples[i]);
    struct cursor in = cursor_of(buf_bytes(&out));
    for (int i = 0; i < N_SAMPLES; i++) {
        assert_int_equal(effect_decode(&in, &e), EFFECT_OK);
        assert_effects_equal(&e, &samples[i]);
    }
    assert_int_equal(effect_decode(&in, &e), EFFECT_END);
    buf_free(&out);
}

static void effect_encoding_is_stable(void **state)
{
    (void)state;
    static const uint8_t expected[] = {1,    1,    3,    'k',  'e',  'y',  6,    0xff,
                                       0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f, 1,
                                       3,    5,    'v',  'a',  'l',  'u',  'e'};
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem);

    effect_encode(&out, &samples[0]);
    assert_int_equal(out.len, sizeof expected);
    assert_memory_equal(out.at, expected, sizeof expected);
    buf_free(&out);
}

static void delete_effect_decodes_with_and_without_tombstone_flag(void **state)
{
    (void)state;
    /* Two DELETE effects. The first has no flags, as version 0.1.0 wrote it. */
    struct cursor in = cursor_of(BYTES_OF("\5\0\1k\5\10\1k"));
    struct effect e;

    assert_int_equal(effect_decode(&in, &e), EFFECT_OK);
    assert_int_equal(e.flags, 0);
    assert_int_equal(effect_decode(&in, &e), EFFECT_OK);
    assert_int_equal(e.flags, EFFECT_WAS_TOMBSTONE);
    assert_int_equal(effect_decode(&in, &e), EFFECT_END);
}

static void truncated_effect_is_malformed(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();

    for (int i = 0; i < N_SAMPLES; i++) {
        struct buf out = buf_new(&mem);
        effect_encode(&out, &samples[i]);
        for (size_t len = 1; len < out.len; len++) {
            uint8_t *cut = malloc(len);
            memcpy(cut, out.at, len);
            struct cursor in = {cut, cut + len};
            struct effect e = {.expires_at_ms = 99};
            assert_int_equal(effect_decode(&in, &e), EFFECT_MALFORMED);
            assert_ptr_equal(in.at, cut);
            assert_int_equal(e.expires_at_ms, 99);
            free(cut);
        }
        buf_free(&out);
    }
}

static void assert_malformed(const void *at, size_t len)
{
    struct effect e;
    struct cursor in = cursor_of((struct bytes){at, len});
    assert_int_equal(effect_decode(&in, &e), EFFECT_MALFORMED);
}

static void invalid_effects_are_rejected(void **state)
{
    (void)state;
    assert_malformed("\0\0\0", 3);                          /* Kind 0. */
    assert_malformed("\77\0\0", 3);                         /* Unknown kind. */
    assert_malformed("\5\1\0", 3);                          /* DELETE with EFFECT_CREATED. */
    assert_malformed("\5\202\0", 3);                        /* Evicted and expired. */
    assert_malformed("\5\40\0", 3);                         /* DELETE with EFFECT_TOMBSTONED. */
    assert_malformed("\5\12\0", 3);                         /* Both WAS_TOMBSTONE and EXPIRED. */
    assert_malformed("\4\10\1k\0\0\0\0\0\0\0\0", 12);       /* EXPIRY with EFFECT_WAS_TOMBSTONE. */
    assert_malformed("\5\4\0", 3);                          /* System item with an empty key. */
    assert_malformed("\5\6\1k", 4);                         /* Expired system item. */
    assert_malformed("\4\4\1k\0\0\0\0\0\0\0\0", 12);        /* TTL on a system item. */
    assert_malformed("\1\2\0\1\0\0\0\0\0\0\0\0\0\0", 14);   /* PUT with EFFECT_EXPIRED. */
    assert_malformed("\1\0\0\0\0\0\0\0\0\0\0\0\0\0", 14);   /* Item type 0. */
    assert_malformed("\1\0\0\77\0\0\0\0\0\0\0\0\0\0", 14);  /* Unknown item type. */
    assert_malformed("\1\0\0\1\0\0\0\0\0\0\0\200\0\0", 14); /* Negative expiry time. */
    assert_malformed("\5\20\1k\0", 5);                      /* Empty metadata. */
    assert_malformed("\5\24\2\1k\1m", 7);                   /* Metadata on a system item. */
    assert_malformed("\6\0\1k", 4);                         /* FLUSH with a key. */
    assert_malformed("\5\0\200\0", 4);                      /* Overlong encoding of a length. */
    assert_malformed("\5\0\377\377\377\377\377\377\377\377\377\1", 12);
}

static void item_metadata_size_is_limited(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem);
    static const uint8_t dots[ITEM_META_MAX + 1];
    struct effect e = {.kind = EFFECT_FLUSH, .meta = {dots, ITEM_META_MAX}};

    effect_encode(&out, &e);
    struct cursor in = cursor_of(buf_bytes(&out));
    assert_int_equal(effect_decode(&in, &e), EFFECT_OK);
    assert_int_equal(e.meta.len, ITEM_META_MAX);
    out.len = 0;
    buf_put(&out, "\6\20\0", 3);
    buf_put_blob(&out, (struct bytes){dots, sizeof dots});
    assert_malformed(out.at, out.len);
    buf_free(&out);
}

static void an_entry_may_begin_with_meta(void **state)
{
    (void)state;
    static const char *const malformed[] = {"\0", "\0\0", "\0\2m", "\0\1m\0\1m"};
    static const size_t lens[] = {1, 2, 3, 6};
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem);
    struct bytes meta = BYTES_OF("old");
    struct effect e;

    effect_encode(&out, &samples[0]);
    struct cursor in = entry_effects_cursor(buf_bytes(&out), &meta);
    assert_ptr_equal(in.at, out.at);
    assert_int_equal(meta.len, 0);
    out.len = 0;
    entry_encode_meta(&out, BYTES_OF("dot"));
    effect_encode(&out, &samples[0]);
    in = entry_effects_cursor(buf_bytes(&out), &meta);
    assert_true(bytes_equal(meta, BYTES_OF("dot")));
    assert_int_equal(effect_decode(&in, &e), EFFECT_OK);
    assert_effects_equal(&e, &samples[0]);
    assert_int_equal(effect_decode(&in, &e), EFFECT_END);
    buf_free(&out);

    for (size_t i = 0; i < sizeof lens / sizeof *lens; i++) {
        in = entry_effects_cursor((struct bytes){(const uint8_t *)malformed[i], lens[i]}, NULL);
        assert_int_equal(effect_decode(&in, &e), EFFECT_MALFORMED);
    }
}

static void key_position_is_slot_then_hash(void **state)
{
    (void)state;
    const struct bytes key = BYTES_OF("{user}.name");
    const struct key_position position = key_position_of(key);

    assert_int_equal(position.v >> 48, key_slot(key));
    assert_int_equal(position.v & ((UINT64_C(1) << 48) - 1), hash64(key) >> 16);
    assert_int_equal(position.v >> 48, key_position_of(BYTES_OF("{user}")).v >> 48);
}

static void error_texts_start_with_their_code(void **state)
{
    (void)state;
    assert_string_equal(error_by_code(ERROR_SYNTAX)->text, "ERR syntax error");
    assert_string_equal(error_by_code(ERROR_WRONGTYPE)->code, "WRONGTYPE");
    assert_int_equal(error_by_code(ERROR_UNCERTAIN)->retry, ERROR_uncertain);
    for (int i = 1; i < ERROR_END; i++) {
        const struct error_info *row = error_by_code((enum error_code)i);
        assert_memory_equal(row->text, row->code, strlen(row->code));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(effects_round_trip),
        cmocka_unit_test(effect_encoding_is_stable),
        cmocka_unit_test(delete_effect_decodes_with_and_without_tombstone_flag),
        cmocka_unit_test(truncated_effect_is_malformed),
        cmocka_unit_test(invalid_effects_are_rejected),
        cmocka_unit_test(item_metadata_size_is_limited),
        cmocka_unit_test(an_entry_may_begin_with_meta),
        cmocka_unit_test(key_position_is_slot_then_hash),
        cmocka_unit_test(error_texts_start_with_their_code),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
