/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the encoding of the handshake, join and piece messages between servers
 * (src/wire). */
#include "unit.h"

#include "mem_test_alloc.h"
#include "wire/frame.h"

/* Asserts that `decode` refuses every truncation of the body `b`, and the body with an
 * extra byte, without changing the output. */
#define ASSERT_REJECTS_WRONG_LENGTH(b, decode, type)                                               \
    do {                                                                                           \
        type out_, before_;                                                                        \
        memset(&out_, 0x5a, sizeof out_);                                                          \
        memcpy(&before_, &out_, sizeof out_);                                                      \
        buf_put_u8((b), 0);                                                                        \
        for (size_t len_ = 0; len_ <= (b)->len; len_++) {                                          \
            if (len_ == (b)->len - 1) continue;                                                    \
            assert_false(decode((struct bytes){(b)->at, len_}, &out_));                            \
            assert_memory_equal(&out_, &before_, sizeof out_);                                     \
        }                                                                                          \
        (b)->len--;                                                                                \
    } while (0)

static void hello_round_trips_and_rejects_malformed_input(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    struct hello got, sent = {.name = BYTES_OF("a-server"),
                              .to_name = BYTES_OF("b"),
                              .has_secret = true,
                              .feature_level = 7};

    for (size_t i = 0; i < sizeof sent.nonce; i++)
        sent.nonce[i] = (uint8_t)(i * 17);
    hello_encode(&b, &sent);
    assert_true(hello_decode(buf_bytes(&b), &got));
    assert_true(bytes_equal(got.name, sent.name));
    assert_true(bytes_equal(got.to_name, sent.to_name));
    assert_memory_equal(got.nonce, sent.nonce, sizeof sent.nonce);
    assert_true(got.has_secret);
    assert_int_equal(got.feature_level, 7);
    ASSERT_REJECTS_WRONG_LENGTH(&b, hello_decode, struct hello);

    /* Set the boolean `has_secret` to an invalid value. */
    b.at[2 + sent.name.len + sent.to_name.len + sizeof sent.nonce] = 2;
    assert_false(hello_decode(buf_bytes(&b), &got));
    buf_free(&b);
}

static void hello_rejects_name_longer_than_64_bytes(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    char name[65];
    struct hello got;

    memset(name, 'n', sizeof name);
    hello_encode(&b, &(struct hello){.name = {(const uint8_t *)name, 64}});
    assert_true(hello_decode(buf_bytes(&b), &got));
    assert_int_equal(got.name.len, 64);

    b.len = 0;
    buf_put_blob(&b, (struct bytes){(const uint8_t *)name, 65});
    memset(buf_extend(&b, 1 + 16 + 1 + 4), 0, 1 + 16 + 1 + 4);
    assert_false(hello_decode(buf_bytes(&b), &got));
    buf_free(&b);
}

static void join_request_round_trips_and_rejects_malformed_input(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    struct join_request got;
    const struct join_request sent = {
        BYTES_OF("n2"), BYTES_OF("10.0.0.2:6379"), BYTES_OF("10.0.0.2:16379"), BYTES_OF(""), false,
        BYTES_OF("")};

    join_request_encode(&b, &sent);
    assert_true(join_request_decode(buf_bytes(&b), &got));
    assert_true(bytes_equal(got.name, sent.name));
    assert_true(bytes_equal(got.client, sent.client));
    assert_true(bytes_equal(got.peer, sent.peer));
    assert_true(bytes_equal(got.zone, sent.zone));
    assert_false(got.replace_lost);
    ASSERT_REJECTS_WRONG_LENGTH(&b, join_request_decode, struct join_request);

    b.len = 0;
    join_request_encode(&b, &(struct join_request){.replace_lost = true});
    assert_true(join_request_decode(buf_bytes(&b), &got) && got.replace_lost);

    b.len = 0;
    join_request_encode(&b, &(struct join_request){.region = BYTES_OF("eu")});
    assert_true(join_request_decode(buf_bytes(&b), &got) && !got.replace_lost);
    assert_true(bytes_equal(got.region, BYTES_OF("eu")));
    assert_false(join_request_decode((struct bytes){b.at, b.len - 1}, &got));
    buf_free(&b);
}

static void join_reply_round_trips_and_rejects_malformed_input(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    struct join_reply got;

    join_reply_encode(&b, &(struct join_reply){.ok = true, .cluster = {8}, .server = {9}});
    assert_true(join_reply_decode(buf_bytes(&b), &got));
    assert_true(got.ok);
    assert_int_equal(got.cluster.v, 8);
    assert_int_equal(got.server.v, 9);
    ASSERT_REJECTS_WRONG_LENGTH(&b, join_reply_decode, struct join_reply);

    memset(b.at + 2, 0, 8); /* A cluster id of 0 is invalid. */
    assert_false(join_reply_decode(buf_bytes(&b), &got));

    b.len = 0;
    join_reply_encode(&b, &(struct join_reply){.ok = false, .text = BYTES_OF("no room")});
    assert_true(join_reply_decode(buf_bytes(&b), &got));
    assert_false(got.ok);
    assert_true(bytes_equal(got.text, BYTES_OF("no room")));
    buf_free(&b);
}

static void piece_outside_its_stream_is_rejected(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    struct piece got = {.stream = 99};

    piece_encode_header(buf_extend(&b, PIECE_HEADER_BYTES),
                        &(struct piece){1, 10, 14, BYTES_OF("tail")});
    buf_put(&b, "tail", 4);
    assert_true(piece_decode(buf_bytes(&b), &got));
    assert_int_equal(got.stream, 1);
    assert_int_equal(got.offset, 10);
    assert_int_equal(got.total, 14);
    assert_true(bytes_equal(got.bytes, BYTES_OF("tail")));

    const uint64_t wrong_offsets[] = {11, 14, UINT64_MAX, UINT64_MAX - 3};
    for (size_t i = 0; i < sizeof wrong_offsets / sizeof *wrong_offsets; i++) {
        store_u64le(b.at + 8, wrong_offsets[i]);
        assert_false(piece_decode(buf_bytes(&b), &got));
    }
    store_u64le(b.at + 8, 0);
    store_u64le(b.at + 16, 3);
    assert_false(piece_decode(buf_bytes(&b), &got));
    for (size_t len = 0; len <= PIECE_HEADER_BYTES; len++)
        assert_false(piece_decode((struct bytes){b.at, len}, &got));
    buf_free(&b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(hello_round_trips_and_rejects_malformed_input),
        cmocka_unit_test(hello_rejects_name_longer_than_64_bytes),
        cmocka_unit_test(join_request_round_trips_and_rejects_malformed_input),
        cmocka_unit_test(join_reply_round_trips_and_rejects_malformed_input),
        cmocka_unit_test(piece_outside_its_stream_is_rejected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
