/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the reader of RDB files with files that no server writes: corrupt, oversized and
 * of other versions. tests/system/test_rdb_versions.py reads the files of real servers. */
#include "unit.h"

#include <stdio.h>

#include "data/rdb/file_writer.h"
#include "data/rdb/key.h"
#include "mem_test_alloc.h"

#define NO_CHECKSUM "\xff\0\0\0\0\0\0\0\0"
#define HEADER "REDIS0012"
/* A stream without entries and groups, as in the kinds 19 and later. */
#define EMPTY_STREAM "\0\0\0\0\0\0\0\0\0\0"

struct read_result {
    struct mem mem;
    struct rdb_file f;
    struct rdb_record key; /* The last key. Its name is no longer valid. */
    uint64_t n_keys, n_parts, bytes, n_progress_calls, offset;
    size_t peak_bytes;
};

static void update_peak_memory(struct read_result *r)
{
    if (r->mem.used > r->peak_bytes) r->peak_bytes = r->mem.used;
}

static void on_progress(void *ctx, uint64_t offset)
{
    struct read_result *r = ctx;

    assert_true(offset <= r->offset + (1 << 20));
    r->offset = offset;
    r->n_progress_calls++;
    update_peak_memory(r);
}

static bool on_string_piece(void *ctx, struct bytes piece)
{
    struct read_result *r = ctx;

    r->n_parts++;
    r->bytes += piece.len;
    update_peak_memory(r);
    return true;
}

static bool on_collection_part(void *ctx, struct bytes payload, uint64_t before)
{
    const struct read_result *r = ctx;

    assert_true(dump_footer_is_valid(payload));
    assert_int_equal(before, r->n_parts * RDB_PART_ELEMENTS);
    return on_string_piece(ctx, payload);
}

/* Reads a file and all its values. Returns whether the file is valid. */
static bool read_file(struct bytes file, struct read_result *r)
{
    struct rdb_record record;
    bool is_valid;

    *r = (struct read_result){.mem = mem_for_test()};
    rdb_file_open(&r->f, file, &r->mem);
    r->f.progress = on_progress;
    r->f.ctx = r;
    while ((is_valid = rdb_file_next(&r->f, &record)) && record.kind != RDB_END) {
        if (record.kind != RDB_KEY) continue;
        r->n_keys++;
        r->key = record;
        r->n_parts = r->bytes = 0;
        assert_true(record.type == ITEM_STRING
                        ? rdb_key_read_string(&r->f, &record, on_string_piece, r)
                        : rdb_key_split_into_parts(&r->f, &record, on_collection_part, r));
    }
    update_peak_memory(r);
    rdb_file_close(&r->f);
    assert_int_equal(r->mem.used, 0);
    return is_valid;
}

static void expect_refusal(struct bytes file, uint64_t offset, const char *cause)
{
    struct read_result r;

    assert_false(read_file(file, &r));
    if (strstr(r.f.error.text, cause) == NULL)
        fail_msg("expected '%s' in '%s'", cause, r.f.error.text);
    assert_int_equal(r.f.error.offset, offset);
    assert_in_range(r.peak_bytes, 0, 20 * file.len + 4096);
}
#define EXPECT_REFUSAL(file, offset, cause) expect_refusal(BYTES_OF(file), offset, cause)

static void end_file(struct buf *file)
{
    rdb_put_end(file, crc64(0, buf_bytes(file)));
}

static void the_checksum_matches_its_definition(void **state)
{
    uint8_t bytes[4099];
    uint64_t crc = 0;

    (void)state;
    for (size_t i = 0; i < sizeof bytes; i++) {
        assert_int_equal(crc64(0, (struct bytes){bytes, i}), crc);
        assert_int_equal(
            crc64(crc64(0, (struct bytes){bytes, i / 3}), (struct bytes){bytes + i / 3, i - i / 3}),
            crc);
        bytes[i] = (uint8_t)(i * i / 7);
        crc ^= bytes[i];
        for (uint32_t bit = 0; bit < 8; bit++)
            crc = crc >> 1 ^ (crc & 1) * UINT64_C(0x95ac9329ac4bc9b5);
    }
}

static void opcodes_describe_only_the_next_key(void **state)
{
    struct read_result r;

    (void)state;
    assert_true(read_file(BYTES_OF(HEADER "\xfe\3\xfb\1\1\xf4\1\2\3\xfd\2\0\0\0\xf8\x09"
                                          "\xf9\xff\0\1k\1v" NO_CHECKSUM),
                          &r));
    assert_false(r.f.has_checksum);
    assert_int_equal(r.key.database, 3);
    assert_int_equal(r.key.expiry_ms, 2000);
    assert_int_equal(r.key.idle_s, 9);
    assert_int_equal(r.key.frequency, 255);
    /* The first key is an empty set, which is skipped. Version 4 has no checksum. */
    assert_true(read_file(BYTES_OF("REDIS0004\xfd\2\0\0\0\xf9\1\2\1s\0\0\1k\1v\xff"), &r));
    assert_int_equal(r.n_keys, 1);
    assert_true(r.key.expiry_ms == 0 && r.key.frequency == -1 && r.key.idle_s == -1);
    /* The expiry time 0 has passed. */
    assert_true(read_file(BYTES_OF(HEADER "\xfc\0\0\0\0\0\0\0\0\0\1k\1v" NO_CHECKSUM), &r));
    assert_int_equal(r.key.expiry_ms, 1);
}

static void rdb_version_determines_meaning_of_type_byte(void **state)
{
#define REDIS_22 "\x16\1k\1\5\1f\1v" NO_CHECKSUM
#define VALKEY_22 "\x16\1k\1\1f\1v\5\0\0\0\0\0\0\0" NO_CHECKSUM
    struct read_result r;

    (void)state;
    assert_true(read_file(BYTES_OF(HEADER REDIS_22), &r) && r.key.has_field_ttls);
    assert_true(read_file(BYTES_OF("VALKEY080" VALKEY_22), &r) && r.key.has_field_ttls);
    assert_false(read_file(BYTES_OF(HEADER VALKEY_22), &r));
    assert_false(read_file(BYTES_OF("VALKEY080" REDIS_22), &r));
    assert_true(read_file(
        BYTES_OF("REDIS0013\x1a\1k" EMPTY_STREAM "\x40\x64\x40\x64\0\0\0" NO_CHECKSUM), &r));
    assert_true(read_file(BYTES_OF("REDIS0015\0\1k\1v" NO_CHECKSUM), &r));
    assert_true(read_file(BYTES_OF("VALKEY081\0\1k\1v" NO_CHECKSUM), &r));
    EXPECT_REFUSAL("VALKEY080\x18\1k", 9, "unknown type 24 in RDB version 80 of Valkey");
    EXPECT_REFUSAL("REDIS0015\x1d\1k", 9, "type 29 in RDB version 15 of Redis; upgrade sennit");
    EXPECT_REFUSAL("REDIS0014\x1c\1k", 9, "the array type");
    EXPECT_REFUSAL("VALKEY080\xf3\1", 9, "slot migration");
    EXPECT_REFUSAL("REDIS0010\xf6\1", 9, "release candidates");
    EXPECT_REFUSAL("REDIS0099" NO_CHECKSUM, 0, "unknown RDB version 99 of Redis");
    EXPECT_REFUSAL("REDIS0080" NO_CHECKSUM, 0, "unknown RDB version 80 of Redis");
    EXPECT_REFUSAL("REDIS0000" NO_CHECKSUM, 0, "unknown RDB version 0");
    EXPECT_REFUSAL("VALKEY011" NO_CHECKSUM, 0, "unknown RDB version 11 of Valkey");
    EXPECT_REFUSAL("*2\r\n$6\r\nSELECT\r\n", 0, "not an RDB file");
}

#define MODULE_ID "\x81\x45\xe2\x52\x38\xdf\x91\x30\3"
/* Two integers, a float, a double, and a string in each of its three encodings. */
#define MODULE_FIELDS                                                                              \
    "\1\7\2\x40\xff\3"                                                                             \
    "1234\4"                                                                                       \
    "12345678\5\2hi\5\xc1\1\1\5\xc3\2\x80\xff\xff\xff\xff\0z\0"

static void the_data_of_modules_is_named_and_skipped(void **state)
{
    const struct bytes file = BYTES_OF("REDIS0013\xf7" MODULE_ID MODULE_FIELDS
                                       "\xfe\3\7\1j" MODULE_ID MODULE_FIELDS
                                       "\xf3\1name" MODULE_FIELDS "\0\1k\1v\0\1l\1v" NO_CHECKSUM);
    struct mem mem = mem_for_test();
    struct rdb_record r;
    struct rdb_file f;

    (void)state;
    rdb_file_open(&f, file, &mem);
    assert_true(rdb_file_next(&f, &r) && r.kind == RDB_MODULE_AUX);
    assert_string_equal(r.module_type, "ReJSON-RM");
    assert_true(rdb_file_next(&f, &r) && r.kind == RDB_MODULE_KEY && r.database == 3);
    assert_true(bytes_equal(r.key, BYTES_OF("j")));
    assert_true(rdb_file_next(&f, &r) && r.kind == RDB_KEY && r.has_module_metadata);
    assert_true(rdb_file_next(&f, &r) && r.kind == RDB_KEY && !r.has_module_metadata);
    assert_true(rdb_file_next(&f, &r) && r.kind == RDB_END);
    rdb_file_close(&f);
    for (size_t len = 0; len < file.len; len++)
        assert_false(read_file((struct bytes){file.at, len}, &(struct read_result){0}));
    EXPECT_REFUSAL(HEADER "\7\1j" MODULE_ID "\6", 21, "unknown field");
    EXPECT_REFUSAL(HEADER "\6\1j" MODULE_ID, 9, "type 'ReJSON-RM'");
}

static void zipmaps_are_decoded(void **state)
{
    struct read_result r;

    (void)state;
    assert_true(
        read_file(BYTES_OF("REDIS0003\x09\1k\x12\2\1f\1\2vxx\xfe\1\0\0\0g\1\0w\xff\xff"), &r));
    assert_true(r.key.type == ITEM_HASH && r.key.n_elements == 2 && r.key.decoded_bytes == 4);
    EXPECT_REFUSAL("REDIS0003\x09\1k\4\1\1f\xff\xff", 12, "no value");
    EXPECT_REFUSAL("REDIS0003\x09\1k\7\1\1f\1\2v\xff\xff", 12, "a zipmap is invalid");
    EXPECT_REFUSAL("REDIS0003\x09\1k\x0c\2\1f\1\0v\1f\1\0v\xff\xff", 12, "twice");
}

static void oversized_declared_lengths_allocate_nothing(void **state)
{
    (void)state;
    EXPECT_REFUSAL("", 0, "truncated");
    EXPECT_REFUSAL(HEADER "\0\1k\x80\x1f\0\0\0v", 12, "expected 520093696 more bytes");
    EXPECT_REFUSAL(HEADER "\0\x81\xff\xff\xff\xff\xff\xff\xff\xff", 10, "only 0 bytes remain");
    EXPECT_REFUSAL(HEADER "\2\1k\x80\xff\xff\xff\xff\1a", 12, "4294967295 more elements");
    EXPECT_REFUSAL(HEADER "\0\1k\xc3\2\x80\x1f\0\0\0\0a", 12, "does not expand");
    EXPECT_REFUSAL(HEADER "\1\1k\1\xc3\2\x80\x1f\0\0\0\0a", 13, "does not expand");
    EXPECT_REFUSAL(HEADER "\0\1k\xc3\2\x80\x21\0\0\0\0a", 12, "at most 536870912");
    EXPECT_REFUSAL(HEADER "\0\xc3\2\x80\0\1\0\1\0a", 10, "a key has 65537 bytes");
    EXPECT_REFUSAL(HEADER "\0\1k\xc4", 12, "invalid encoding");
}

static void values_that_restore_would_reject_are_rejected(void **state)
{
    struct mem mem = mem_for_test();
    struct buf file = buf_new(&mem);

    (void)state;
    EXPECT_REFUSAL(HEADER "\2\1k\3\0011\1a\xc0\1", 12, "the same name twice");
    EXPECT_REFUSAL(HEADER "\5\1k\1\1a\0\0\0\0\0\0\xf8\x7f", 15, "NaN");
    EXPECT_REFUSAL(HEADER "\x10\1k\x09\x09\0\0\0\1\0\7\1\xff", 12, "has no value");
    EXPECT_REFUSAL(HEADER "\x14\1k\x09\x09\0\0\0\1\0\7\2\xff", 12, "a listpack is invalid");
    EXPECT_REFUSAL("VALKEY080\x16\1k\1\1f\1v\0\0\0\0\0\x40\0\0", 17, "at most 70368744177663");
    EXPECT_REFUSAL(HEADER "\x13\1k\0\0\0\0\0\0\0\0\0\2\1g\0\0\0\0\0\1g\0\0\0\0\0", 12, "twice");

    rdb_put_header(&file, 10);
    for (uint32_t i = 0; i <= 128; i++)
        rdb_put_function(&file, BYTES_OF("f"));
    expect_refusal(buf_bytes(&file), file.len - 2, "at most 128");
    buf_free(&file);
}

static void every_truncation_and_bit_flip_is_rejected(void **state)
{
    struct mem mem = mem_for_test();
    struct buf file = buf_new(&mem);
    struct read_result r;

    (void)state;
    rdb_put_header(&file, 10);
    rdb_put_aux(&file, BYTES_OF("name"), BYTES_OF("value"));
    rdb_put_function(&file, BYTES_OF("code"));
    rdb_put_database(&file, 300);
    rdb_put_key_header(&file, KIND_SET, BYTES_OF("key"), 77);
    buf_putf(&file, "\2\1a\1b");
    end_file(&file);
    assert_true(read_file(buf_bytes(&file), &r) && r.f.has_checksum);
    assert_true(r.key.database == 300 && r.key.expiry_ms == 77 && r.key.n_elements == 2);
    for (size_t i = 0; i < file.len; i++) {
        assert_false(read_file((struct bytes){file.at, i}, &r));
        assert_non_null(strstr(r.f.error.text, "truncated"));
        for (uint32_t bit = 1; bit < 256; bit *= 2) {
            file.at[i] ^= (uint8_t)bit;
            assert_false(read_file(buf_bytes(&file), &r));
            file.at[i] ^= (uint8_t)bit;
        }
    }
    buf_free(&file);
}

static void a_large_collection_needs_little_memory(void **state)
{
    enum { ELEMENTS = 100 * RDB_PART_ELEMENTS + 1 };
    struct mem mem = mem_for_test();
    struct buf file = buf_new(&mem);
    struct read_result r;

    (void)state;
    rdb_put_header(&file, 10);
    rdb_put_key_header(&file, KIND_LIST, BYTES_OF("k"), 0);
    dump_put_length(&file, ELEMENTS);
    for (uint32_t i = 0; i < ELEMENTS; i++)
        dump_put_string(&file, BYTES_OF("an element of a list"));
    end_file(&file);
    assert_true(read_file(buf_bytes(&file), &r));
    assert_false(rdb_key_is_small(&r.key));
    assert_int_equal(r.key.n_elements, ELEMENTS);
    assert_int_equal(r.n_parts, 101);
    assert_in_range(r.n_progress_calls, 2 * (file.len >> 20) - 1, 2 * (file.len >> 20));
    assert_in_range(r.peak_bytes, 1, 2 * RDB_PART_BYTES);
    buf_free(&file);
}

static void a_large_compressed_string_needs_little_memory(void **state)
{
    enum { COPIES = 200000, LENGTH = 1 + 264 * COPIES };
    struct mem mem = mem_for_test();
    struct buf file = buf_new(&mem);
    struct read_result r;

    (void)state;
    buf_put(&file, HEADER "\0\1k\xc3", 13);
    dump_put_length(&file, 2 + 3 * COPIES);
    dump_put_length(&file, LENGTH);
    buf_put(&file, "\0x", 2);
    for (uint32_t i = 0; i < COPIES; i++)
        buf_put(&file, "\xe0\xff\0", 3);
    end_file(&file);
    assert_true(read_file(buf_bytes(&file), &r));
    assert_true(r.key.decoded_bytes == LENGTH && r.bytes == LENGTH);
    assert_in_range(r.peak_bytes, 1, 3 * RDB_PART_BYTES);
    buf_free(&file);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_checksum_matches_its_definition),
        cmocka_unit_test(opcodes_describe_only_the_next_key),
        cmocka_unit_test(rdb_version_determines_meaning_of_type_byte),
        cmocka_unit_test(the_data_of_modules_is_named_and_skipped),
        cmocka_unit_test(zipmaps_are_decoded),
        cmocka_unit_test(oversized_declared_lengths_allocate_nothing),
        cmocka_unit_test(values_that_restore_would_reject_are_rejected),
        cmocka_unit_test(every_truncation_and_bit_flip_is_rejected),
        cmocka_unit_test(a_large_collection_needs_little_memory),
        cmocka_unit_test(a_large_compressed_string_needs_little_memory),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
