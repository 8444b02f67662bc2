/* SPDX-License-Identifier: Apache-2.0 */
/* Tests writing and reading the backup stream of one shard (data/backup_format.h),
 * including truncated, corrupt and invalid streams. */
#include "data/backup_format.h"

#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "mem_test_alloc.h"
#include "unit.h"

static uint8_t value_scratch[3 * BACKUP_PIECE_BYTES];

static struct bytes make_value(size_t len)
{
    for (size_t i = 0; i < len; i++)
        value_scratch[i] = (uint8_t)(i * 7 + i / 251);
    return (struct bytes){value_scratch, len};
}

static void put_key_and_value(struct backup_writer *w, struct buf *out, struct bytes key,
                              size_t len, int64_t expires_at_ms)
{
    const struct bytes value = make_value(len), none = {NULL, 0};

    backup_put_key(w, out, ITEM_STRING, expires_at_ms, key, len,
                   len <= BACKUP_PIECE_BYTES ? value : none);
    for (size_t at = 0; len > BACKUP_PIECE_BYTES && at < len;) {
        const size_t part = len - at < BACKUP_PIECE_BYTES ? len - at : BACKUP_PIECE_BYTES;
        backup_put_piece(w, out, (struct bytes){value.at + at, part});
        at += part;
    }
}

/* Writes a backup stream with edge cases: empty and binary keys, values around the piece
 * size, and a key with two siblings. */
static void put_sample(struct buf *out)
{
    struct backup_writer w = {0};

    backup_put_head(&w, out, (struct group_id){7}, (struct term){3}, (struct log_index){42});
    put_key_and_value(&w, out, BYTES_OF(""), 0, 0);
    put_key_and_value(&w, out, BYTES_OF("k\0\xff"), 5, INT64_MAX);
    put_key_and_value(&w, out, BYTES_OF("exact"), BACKUP_PIECE_BYTES, 0);
    put_key_and_value(&w, out, BYTES_OF("more"), 2 * BACKUP_PIECE_BYTES + 1, 17);
    put_key_and_value(&w, out, BYTES_OF("two"), 2 * BACKUP_PIECE_BYTES, 0);
    backup_put_siblings(&w, out, 2);
    put_key_and_value(&w, out, BYTES_OF("both"), 1, 0);
    put_key_and_value(&w, out, BYTES_OF("both"), BACKUP_PIECE_BYTES + 1, 0);
    backup_put_trailer(&w, out);
}

/* Reads records from `in` until no more can be read, and returns the reader's last
 * result. */
static enum backup_result read_all(struct bytes in, struct backup_reader *r)
{
    struct backup_record record;
    enum backup_result result;
    size_t used = 0;

    *r = (struct backup_reader){0};
    while ((result = backup_read_record(r, in, &record, &used)) == BACKUP_OK)
        in = (struct bytes){in.at + used, in.len - used};
    return result;
}

static void backup_stream_round_trips(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem);
    struct backup_reader r = {0};
    struct backup_record record;
    size_t used = 0;

    put_sample(&out);
    struct bytes in = buf_bytes(&out);
    assert_int_equal(backup_read_record(&r, in, &record, &used), BACKUP_OK);
    assert_int_equal(record.kind, BACKUP_HEAD);
    assert_int_equal(record.origin.group.v, 7);
    assert_int_equal(record.origin.term.v, 3);
    assert_int_equal(record.origin.index.v, 42);
    static const struct {
        const char *key;
        size_t key_len, len;
        int64_t expires_at_ms;
    } expected[] = {{"", 0, 0, 0},
                    {"k\0\xff", 3, 5, INT64_MAX},
                    {"exact", 5, BACKUP_PIECE_BYTES, 0},
                    {"more", 4, 2 * BACKUP_PIECE_BYTES + 1, 17},
                    {"two", 3, 2 * BACKUP_PIECE_BYTES, 0}};
    for (size_t i = 0; i < sizeof expected / sizeof expected[0]; i++) {
        in = (struct bytes){in.at + used, in.len - used};
        assert_int_equal(backup_read_record(&r, in, &record, &used), BACKUP_OK);
        assert_int_equal(record.kind, BACKUP_KEY);
        assert_true(bytes_equal(
            record.key, (struct bytes){(const uint8_t *)expected[i].key, expected[i].key_len}));
        assert_int_equal(record.expires_at_ms, expected[i].expires_at_ms);
        assert_int_equal(record.length, expected[i].len);
        size_t at = record.value.len;
        assert_true(at == (expected[i].len <= BACKUP_PIECE_BYTES ? expected[i].len : 0));
        while (at < expected[i].len) {
            in = (struct bytes){in.at + used, in.len - used};
            assert_int_equal(backup_read_record(&r, in, &record, &used), BACKUP_OK);
            assert_int_equal(record.kind, BACKUP_PIECE);
            assert_memory_equal(record.value.at, make_value(expected[i].len).at + at,
                                record.value.len);
            at += record.value.len;
        }
    }
    static const enum backup_kind next_kinds[] = {BACKUP_SIBLINGS, BACKUP_KEY,   BACKUP_KEY,
                                                  BACKUP_PIECE,    BACKUP_PIECE, BACKUP_TRAILER};
    for (size_t i = 0; i < sizeof next_kinds / sizeof next_kinds[0]; i++) {
        in = (struct bytes){in.at + used, in.len - used};
        assert_int_equal(backup_read_record(&r, in, &record, &used), BACKUP_OK);
        assert_int_equal(record.kind, next_kinds[i]);
        if (i == 0) assert_int_equal(record.n_siblings, 2);
    }
    assert_int_equal(record.n_keys, 6);
    assert_int_equal(record.bytes, 5 + 5 * BACKUP_PIECE_BYTES + 1 + BACKUP_PIECE_BYTES + 2);
    assert_int_equal(used, in.len);
    assert_int_equal(backup_read_record(&r, in, &record, &used), BACKUP_DONE);
    buf_free(&out);
    assert_int_equal(mem.used, 0);
}

static void truncated_stream_is_incomplete(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem);
    struct backup_reader r;

    put_sample(&out);
    for (size_t len = 0; len < out.len; len += len < 200 || len + 200 > out.len ? 1 : 4099) {
        assert_int_equal(read_all((struct bytes){out.at, len}, &r), BACKUP_INCOMPLETE);
        assert_false(r.has_trailer);
    }
    assert_int_equal(read_all(buf_bytes(&out), &r), BACKUP_DONE);
    buf_free(&out);
}

/* After one bit is flipped, the reader must never report a complete stream. */
static void stream_with_flipped_bit_never_completes(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem);
    struct backup_reader r;

    put_sample(&out);
    for (size_t at = 0; at < out.len; at += at < 300 || at + 300 > out.len ? 1 : 5003) {
        out.at[at] ^= (uint8_t)(1 << at % 8);
        assert_true(read_all(buf_bytes(&out), &r) != BACKUP_DONE);
        assert_false(r.has_trailer);
        out.at[at] ^= (uint8_t)(1 << at % 8);
    }
    buf_free(&out);
}

/* Appends a record with an arbitrary `body` and a valid checksum. `chain` holds the
 * previous record's checksum and receives the new one. */
static void put_raw_record(struct buf *out, uint64_t *chain, struct bytes body)
{
    buf_put_u32(out, (uint32_t)body.len);
    buf_put(out, body.at, body.len);
    *chain = hash64_seed(body, *chain);
    buf_put_u64(out, *chain);
}

static enum backup_result read_after_head(struct bytes body, struct bytes next_body)
{
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem);
    struct backup_writer w = {0};
    struct backup_reader r;

    backup_put_head(&w, &out, (struct group_id){1}, (struct term){1}, (struct log_index){1});
    put_raw_record(&out, &w.prev_checksum, body);
    if (next_body.len > 0) put_raw_record(&out, &w.prev_checksum, next_body);
    const enum backup_result result = read_all(buf_bytes(&out), &r);
    buf_free(&out);
    return result;
}

static void invalid_record_with_valid_checksum_is_rejected(void **state)
{
    (void)state;
    const struct bytes none = {NULL, 0};
    const struct bytes key = BYTES_OF("\x02\x01\0\0\0\0\0\0\0\0\x01k\x01v");

    assert_int_equal(read_after_head(key, none), BACKUP_INCOMPLETE);
    /* An unknown record kind. */
    assert_int_equal(read_after_head(BYTES_OF("\x06"), none), BACKUP_CORRUPT);
    /* A PIECE record that does not follow the KEY record of a large value. */
    assert_int_equal(read_after_head(BYTES_OF("\x03x"), none), BACKUP_CORRUPT);
    assert_int_equal(read_after_head(key, BYTES_OF("\x03x")), BACKUP_CORRUPT);
    /* An invalid item type. */
    assert_int_equal(read_after_head(BYTES_OF("\x02\x00\0\0\0\0\0\0\0\0\x01k\x01v"), none),
                     BACKUP_CORRUPT);
    /* A value that is shorter than its declared length. */
    assert_int_equal(read_after_head(BYTES_OF("\x02\x01\0\0\0\0\0\0\0\0\x01k\x02v"), none),
                     BACKUP_CORRUPT);
    /* A declared length of 8 GB. */
    assert_int_equal(
        read_after_head(BYTES_OF("\x02\x01\0\0\0\0\0\0\0\0\x01k\x80\x80\x80\x80\x20"), none),
        BACKUP_CORRUPT);
    const struct bytes large = BYTES_OF("\x02\x01\0\0\0\0\0\0\0\0\x01k\x81\x80\x10");
    assert_int_equal(read_after_head(large, none), BACKUP_INCOMPLETE);
    /* The PIECE records of the large value are missing. */
    assert_int_equal(read_after_head(large, key), BACKUP_CORRUPT);
    /* A PIECE record that is too short. */
    assert_int_equal(read_after_head(large, BYTES_OF("\x03x")), BACKUP_CORRUPT);
    const struct bytes end = BYTES_OF("\x04\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0");
    assert_int_equal(read_after_head(end, none), BACKUP_DONE);
    /* The trailer counts no keys, but the stream has one. */
    assert_int_equal(read_after_head(key, end), BACKUP_CORRUPT);
    assert_int_equal(read_after_head(large, end), BACKUP_CORRUPT);

    const struct bytes two = BYTES_OF("\x05\x02");
    assert_int_equal(read_after_head(two, none), BACKUP_INCOMPLETE);
    assert_int_equal(read_after_head(two, key), BACKUP_INCOMPLETE);
    /* A BACKUP_SIBLINGS record must announce at least two siblings. */
    assert_int_equal(read_after_head(BYTES_OF("\x05\x01"), none), BACKUP_CORRUPT);
    assert_int_equal(read_after_head(BYTES_OF("\x05\x02x"), none), BACKUP_CORRUPT);
    assert_int_equal(read_after_head(two, two), BACKUP_CORRUPT);
    /* The announced siblings are missing. */
    assert_int_equal(read_after_head(two, end), BACKUP_CORRUPT);
    assert_int_equal(read_after_head(large, two), BACKUP_CORRUPT);
}

static void other_formats_are_distinguished_from_corruption(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem);
    struct backup_reader r;
    uint64_t chain = 0;

    put_raw_record(&out, &chain, BYTES_OF("\x01SNTCOPY\0\x02whatever comes then"));
    assert_int_equal(read_all(buf_bytes(&out), &r), BACKUP_NEWER_FORMAT);
    out.len = 0;
    assert_int_equal(read_all(BYTES_OF("a text of somebody else"), &r), BACKUP_NOT_A_BACKUP);
    assert_int_equal(read_all(BYTES_OF("\x10\0\0\0\x01SNTC0"), &r), BACKUP_NOT_A_BACKUP);
    assert_int_equal(read_all(BYTES_OF("\x10\0\0\0\x01SNTC"), &r), BACKUP_INCOMPLETE);
    assert_int_equal(read_all(BYTES_OF("\x10\0\0\0\x02"), &r), BACKUP_NOT_A_BACKUP);
    buf_free(&out);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(backup_stream_round_trips),
        cmocka_unit_test(truncated_stream_is_incomplete),
        cmocka_unit_test(stream_with_flipped_bit_never_completes),
        cmocka_unit_test(invalid_record_with_valid_checksum_is_rejected),
        cmocka_unit_test(other_formats_are_distinguished_from_corruption),
    };
    return cmocka_run_group_tests_name("backup_format", tests, NULL, NULL);
}
