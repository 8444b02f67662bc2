/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the framing of messages between servers: the layout, checksums and size limits
 * (src/wire/frame.h). */
#include "unit.h"

#include "mem_test_alloc.h"
#include "wire/frame.h"

static const struct frame batch_header = {
    .kind = FRAME_BATCH,
    .cluster = {UINT64_C(0x1122334455667788)},
    .from = {3},
    .to = {UINT32_MAX},
    .incarnation = {UINT64_C(0x99aabbccddeeff00)},
};

static void put_frame(struct buf *out, const struct frame *head, const char *body)
{
    const size_t start = frame_begin(out, head);
    buf_put(out, body, strlen(body));
    frame_end(out, start);
}

static void frame_round_trips(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    size_t used = 0, want = 0;
    struct frame f;

    put_frame(&b, &batch_header, "first");
    put_frame(&b, &(struct frame){.kind = FRAME_HELLO}, "");

    assert_int_equal(frame_decode(buf_bytes(&b), &used, &want, &f), FRAME_OK);
    assert_int_equal(used, FRAME_HEADER_BYTES + 5);
    assert_int_equal(f.kind, FRAME_BATCH);
    assert_int_equal(f.cluster.v, batch_header.cluster.v);
    assert_int_equal(f.from.v, 3);
    assert_int_equal(f.to.v, UINT32_MAX);
    assert_int_equal(f.incarnation.v, batch_header.incarnation.v);
    assert_true(bytes_equal(f.body, BYTES_OF("first")));

    const struct bytes rest = {b.at + used, b.len - used};
    assert_int_equal(frame_decode(rest, &used, &want, &f), FRAME_OK);
    assert_int_equal(used, FRAME_HEADER_BYTES);
    assert_int_equal(f.kind, FRAME_HELLO);
    assert_int_equal(f.body.len, 0);
    buf_free(&b);
    assert_int_equal(mem.used, 0);
}

static void frame_has_documented_byte_layout(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);

    put_frame(&b, &batch_header, "xy");
    assert_int_equal(load_u32le(b.at), FRAME_HEADER_BYTES + 2);
    assert_int_equal(load_u16le(b.at + 4), 0x5353);
    assert_int_equal(b.at[6], 1);
    assert_int_equal(b.at[7], FRAME_BATCH);
    assert_int_equal(load_u64le(b.at + 16), batch_header.cluster.v);
    assert_int_equal(load_u32le(b.at + 24), 3);
    assert_int_equal(load_u32le(b.at + 28), UINT32_MAX);
    assert_int_equal(load_u64le(b.at + 32), batch_header.incarnation.v);
    assert_memory_equal(b.at + 40, "xy", 2);
    buf_free(&b);
}

static void incomplete_frame_reports_needed_length(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    struct frame f = {.kind = FRAME_JOIN};

    put_frame(&b, &batch_header, "0123456789");
    for (size_t len = 0; len < b.len; len++) {
        size_t used = 77, want = 0;
        const struct bytes truncated = {b.at, len};
        assert_int_equal(frame_decode(truncated, &used, &want, &f), FRAME_INCOMPLETE);
        assert_int_equal(want, len < 8 ? FRAME_HEADER_BYTES : b.len);
        assert_int_equal(used, 77);
        assert_int_equal(f.kind, FRAME_JOIN);
    }
    buf_free(&b);
}

static void flipped_bit_is_rejected_and_output_is_unchanged(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);

    put_frame(&b, &batch_header, "0123456789");
    for (size_t bit = 0; bit < b.len * 8; bit++) {
        struct frame f = {.kind = FRAME_JOIN};
        size_t used = 77, want = 88;

        b.at[bit / 8] ^= (uint8_t)(1u << bit % 8);
        const enum frame_result r = frame_decode(buf_bytes(&b), &used, &want, &f);
        b.at[bit / 8] ^= (uint8_t)(1u << bit % 8);

        assert_int_not_equal(r, FRAME_OK);
        assert_int_equal(used, 77);
        assert_int_equal(f.kind, FRAME_JOIN);
        if (r != FRAME_INCOMPLETE) assert_int_equal(want, 88);
    }
    buf_free(&b);
}

static void each_frame_defect_has_own_error_code(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    size_t used, want;
    struct frame f;

    put_frame(&b, &batch_header, "0123456789");
    assert_int_equal(frame_decode(BYTES_OF("PING\r\n\r\n"), &used, &want, &f), FRAME_BAD_MAGIC);
    b.at[6] = 2;
    assert_int_equal(frame_decode(buf_bytes(&b), &used, &want, &f), FRAME_BAD_VERSION);
    b.at[6] = 1;
    b.at[7] = FRAME_KIND_END;
    assert_int_equal(frame_decode(buf_bytes(&b), &used, &want, &f), FRAME_BAD_KIND);
    b.at[7] = 0;
    assert_int_equal(frame_decode(buf_bytes(&b), &used, &want, &f), FRAME_BAD_KIND);
    b.at[7] = FRAME_PIECE;
    assert_int_equal(frame_decode(buf_bytes(&b), &used, &want, &f), FRAME_BAD_CHECKSUM);
    b.at[7] = FRAME_BATCH;
    store_u32le(b.at, FRAME_HEADER_BYTES - 1);
    assert_int_equal(frame_decode(buf_bytes(&b), &used, &want, &f), FRAME_BAD_LENGTH);
    store_u32le(b.at, FRAME_BYTES_MAX + 1);
    assert_int_equal(frame_decode(buf_bytes(&b), &used, &want, &f), FRAME_BAD_LENGTH);
    store_u32le(b.at, FRAME_BYTES_MAX);
    assert_int_equal(frame_decode(buf_bytes(&b), &used, &want, &f), FRAME_INCOMPLETE);
    assert_int_equal(want, FRAME_BYTES_MAX);

    for (enum frame_result r = FRAME_OK; r <= FRAME_BAD_CHECKSUM; r++)
        assert_true(strlen(frame_result_text(r)) > 0);
    buf_free(&b);
}

static void frame_of_max_size_decodes(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    size_t used, want;
    struct frame f;

    const size_t start = frame_begin(&b, &batch_header);
    memset(buf_extend(&b, FRAME_BYTES_MAX - FRAME_HEADER_BYTES), 'x',
           FRAME_BYTES_MAX - FRAME_HEADER_BYTES);
    frame_end(&b, start);
    assert_int_equal(frame_decode(buf_bytes(&b), &used, &want, &f), FRAME_OK);
    assert_int_equal(used, FRAME_BYTES_MAX);
    buf_free(&b);
}

static void batched_messages_decode_in_order(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    struct message m;

    size_t start = message_begin(&b, (struct group_id){0}, MESSAGE_RAFT);
    buf_put(&b, "abc", 3);
    message_end(&b, start);
    start = message_begin(&b, (struct group_id){9}, MESSAGE_STATUS);
    message_end(&b, start);

    struct cursor c = cursor_of(buf_bytes(&b));
    assert_int_equal(message_decode(&c, &m), MESSAGE_OK);
    assert_int_equal(m.group.v, 0);
    assert_int_equal(m.kind, MESSAGE_RAFT);
    assert_true(bytes_equal(m.body, BYTES_OF("abc")));
    assert_int_equal(message_decode(&c, &m), MESSAGE_OK);
    assert_int_equal(m.group.v, 9);
    assert_int_equal(m.kind, MESSAGE_STATUS);
    assert_int_equal(m.body.len, 0);
    assert_int_equal(message_decode(&c, &m), MESSAGE_END);
    buf_free(&b);
}

static void malformed_message_leaves_cursor_and_output_unchanged(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);

    const size_t start = message_begin(&b, (struct group_id){9}, MESSAGE_RAFT);
    buf_put(&b, "abc", 3);
    message_end(&b, start);

    struct message m = {.group = {5}};
    for (size_t len = 1; len < b.len; len++) {
        struct cursor c = cursor_of((struct bytes){b.at, len});
        assert_int_equal(message_decode(&c, &m), MESSAGE_MALFORMED);
        assert_ptr_equal(c.at, b.at);
        assert_int_equal(m.group.v, 5);
    }
    const uint8_t wrong_kinds[] = {0, MESSAGE_KIND_END, 255};
    for (size_t i = 0; i < sizeof wrong_kinds; i++) {
        b.at[8] = wrong_kinds[i];
        struct cursor c = cursor_of(buf_bytes(&b));
        assert_int_equal(message_decode(&c, &m), MESSAGE_MALFORMED);
        assert_int_equal(m.group.v, 5);
    }
    b.at[8] = MESSAGE_RAFT;
    store_u32le(b.at, UINT32_MAX);
    struct cursor c = cursor_of(buf_bytes(&b));
    assert_int_equal(message_decode(&c, &m), MESSAGE_MALFORMED);
    buf_free(&b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(frame_round_trips),
        cmocka_unit_test(frame_has_documented_byte_layout),
        cmocka_unit_test(incomplete_frame_reports_needed_length),
        cmocka_unit_test(flipped_bit_is_rejected_and_output_is_unchanged),
        cmocka_unit_test(each_frame_defect_has_own_error_code),
        cmocka_unit_test(frame_of_max_size_decodes),
        cmocka_unit_test(batched_messages_decode_in_order),
        cmocka_unit_test(malformed_message_leaves_cursor_and_output_unchanged),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
