/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the zstd streams of peer connections (peer/compression.h). */
#include "unit.h"

#include <string.h>
#include <zstd.h>

#include "base/prng.h"
#include "mem_test_alloc.h"
#include "peer/compression.h"

static struct mem mem;
static struct compressor *sender;
static struct decompressor *receiver;
static struct buf plain, body, scratch;

static int setup(void **state)
{
    (void)state;
    mem = mem_for_test();
    sender = compressor_new(&mem);
    receiver = decompressor_new(&mem);
    plain = body = scratch = buf_new(&mem);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    compressor_free(sender);
    decompressor_free(receiver);
    buf_free(&plain);
    buf_free(&body);
    buf_free(&scratch);
    return mem.used != 0;
}

static void compress_plain(void)
{
    const size_t half = plain.len / 2;

    body.len = 0;
    compressor_compress(sender, FRAME_PIECE, (struct bytes){plain.at, half},
                        (struct bytes){plain.at + half, plain.len - half}, &body);
}

static void expect_plain(void)
{
    struct frame f = {.kind = FRAME_COMPRESSED, .body = buf_bytes(&body)};

    assert_null(decompressor_decompress(receiver, &f, &scratch));
    assert_int_equal(f.kind, FRAME_PIECE);
    assert_true(bytes_equal(f.body, buf_bytes(&plain)));
}

/* Checks that a new receiver rejects `body` with an error that contains `text`. */
static void expect_error(const char *text)
{
    struct frame f = {.kind = FRAME_COMPRESSED, .body = buf_bytes(&body)};

    decompressor_free(receiver);
    receiver = decompressor_new(&mem);
    const char *error = decompressor_decompress(receiver, &f, &scratch);
    assert_non_null(error);
    assert_non_null(strstr(error, text));
    assert_int_equal(f.kind, FRAME_COMPRESSED);
}

static void put_random(struct prng *p, size_t len, uint64_t alphabet)
{
    plain.len = 0;
    while (plain.len < len)
        buf_put_u8(&plain, (uint8_t)prng_below(p, alphabet));
}

/* Makes `body` a frame that announces `len` bytes and begins a stream of `zeros` zeros. */
static void put_stream(uint64_t len, size_t zeros, int window_log, ZSTD_EndDirective mode)
{
    ZSTD_CCtx *z = ZSTD_createCCtx();

    plain.len = body.len = 0;
    memset(buf_extend(&plain, zeros), 0, zeros);
    buf_put_u8(&body, FRAME_BATCH);
    buf_put_varint(&body, len);
    buf_reserve(&body, 1 << 16);
    ZSTD_inBuffer in = {plain.at, plain.len, 0};
    ZSTD_outBuffer out = {body.at + body.len, 1 << 16, 0};
    ZSTD_CCtx_setParameter(z, ZSTD_c_windowLog, window_log);
    assert_int_equal(ZSTD_compressStream2(z, &out, &in, mode), 0);
    buf_extend(&body, out.pos);
    ZSTD_freeCCtx(z);
}

static void frames_of_any_size_arrive_unchanged(void **state)
{
    struct prng p = prng_seed(1);

    (void)state;
    assert_in_range(mem.used, 1, 2 << 20);
    for (uint32_t i = 0; i < 80; i++) {
        const size_t len_max = (size_t)COMPRESSION_BODY_MAX >> (i % 20);
        put_random(&p, i < 20 ? len_max : 1 + prng_below(&p, len_max), i % 3 == 0 ? 256 : 1 + i);
        compress_plain();
        assert_in_range(body.len, 1, FRAME_BYTES_MAX - FRAME_HEADER_BYTES);
        expect_plain();
    }
}

static void a_frame_refers_to_earlier_frames(void **state)
{
    struct prng p = prng_seed(2);

    (void)state;
    put_random(&p, 300, 256);
    for (uint32_t i = 0; i < 2; i++) {
        compress_plain();
        expect_plain();
    }
    assert_in_range(body.len, 1, 30);
}

static void every_truncation_is_rejected(void **state)
{
    struct prng p = prng_seed(3);

    (void)state;
    put_random(&p, 200, 4);
    compress_plain();
    while (body.len > 0) {
        body.len--;
        expect_error("compressed");
    }
}

static void bad_streams_are_rejected(void **state)
{
    (void)state;
    put_stream(100, 100, COMPRESSION_WINDOW_LOG + 1, ZSTD_e_flush);
    expect_error("window is too large");
    put_stream(100, 100, COMPRESSION_WINDOW_LOG, ZSTD_e_end);
    expect_error("corrupt");
    put_stream(101, 100, COMPRESSION_WINDOW_LOG, ZSTD_e_flush);
    expect_error("announced size");
    put_stream(100, 100, COMPRESSION_WINDOW_LOG, ZSTD_e_flush);
    body.at[2] ^= 1;
    expect_error("corrupt");
    body.at[0] = FRAME_COMPRESSED;
    expect_error("malformed");
}

static void decompression_bomb_allocates_no_memory(void **state)
{
    (void)state;
    put_stream(100, 16 << 20, COMPRESSION_WINDOW_LOG, ZSTD_e_flush);
    expect_error("announced size");
    put_stream(16 << 20, 16 << 20, COMPRESSION_WINDOW_LOG, ZSTD_e_flush);
    expect_error("too large");
    assert_in_range(scratch.cap, 0, 4096);
}

static void the_memory_limit_covers_the_streams(void **state)
{
    (void)state;
    buf_put(&plain, "some text", 9);
    const size_t at_start = mem.used;
    compress_plain();
    const size_t with_sender = mem.used;
    expect_plain();
    assert_in_range(with_sender - at_start, compressor_bytes() / 2, compressor_bytes());
    assert_in_range(mem.used - with_sender, 1 << COMPRESSION_WINDOW_LOG, compressor_bytes());
}

static void an_obsolete_format_is_rejected(void **state)
{
    (void)state;
    /* A frame of zstd 0.7 with a window of 128 MB, and a raw block of one byte. */
    static const uint8_t frame[] = {FRAME_BATCH, 1,       0x27, 0xb5, 0x2f, 0xfd,
                                    0,           17 << 3, 0x40, 0,    1,    'x'};

    buf_put(&body, frame, sizeof frame);
    expect_error("corrupt");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(frames_of_any_size_arrive_unchanged, setup, teardown),
        cmocka_unit_test_setup_teardown(a_frame_refers_to_earlier_frames, setup, teardown),
        cmocka_unit_test_setup_teardown(every_truncation_is_rejected, setup, teardown),
        cmocka_unit_test_setup_teardown(bad_streams_are_rejected, setup, teardown),
        cmocka_unit_test_setup_teardown(decompression_bomb_allocates_no_memory, setup, teardown),
        cmocka_unit_test_setup_teardown(the_memory_limit_covers_the_streams, setup, teardown),
        cmocka_unit_test_setup_teardown(an_obsolete_format_is_rejected, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
