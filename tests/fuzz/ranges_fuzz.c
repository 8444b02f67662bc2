/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the decoders of a catch-up (shard/catch_up). The input is used as range summaries,
 * as edits, and as a sequence of channel messages, each in a blob. The edits that result
 * from accepted summaries are decoded too. */
#include "base/check.h"
#include "mem_test_alloc.h"
#include "shard/catch_up/duplex.h"
#include "shard/catch_up/ranges.h"

enum { N_RECORDS = 32, RANGE_BYTES = 16 };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static bool next_record(void *ctx, uint64_t *position, struct bytes *record)
{
    uint32_t *n = ctx;

    if (*n == N_RECORDS) return false;
    *position = (uint64_t)(*n / 2) << 8;
    *record = (struct bytes){(const uint8_t *)"0123456789abcdef", 1 + *n % 16};
    ++*n;
    return true;
}

/* Applies the edits to the old data, and returns the number of verified records. */
static uint32_t decode_edits(struct mem *mem, struct bytes edits)
{
    uint32_t at = 0, n = 0;
    struct range_decoder d = range_decoder_new(mem, (struct record_source){next_record, &at},
                                               RANGE_BYTES, 0, 16);
    struct cursor in = cursor_of(edits);
    struct bytes record;

    while (range_can_apply_edits(&d, (struct bytes){in.at, cursor_remaining(&in)}, 1 << 20))
        for ((void)range_apply_edits(&d, &in, 4, 1 << 20); range_take_record(&d, &record); n++)
            check(record.len > 0 && record.len <= 16);
    range_decoder_free(&d);
    return n;
}

static void fuzz_summaries(struct mem *mem, struct bytes summaries)
{
    struct cursor in = cursor_of(summaries);
    uint32_t at = 0;

    if (!range_check_summaries(&in, true, &(struct range_position){0})) return;
    struct range_encoder e = range_encoder_new(mem, (struct record_source){next_record, &at}, 0);
    struct buf edits = buf_new(mem);
    for (in = cursor_of(summaries); !e.is_done;)
        (void)range_encode_edits(&e, &in, true, 4, &edits);
    check(decode_edits(mem, buf_bytes(&edits)) <= N_RECORDS);
    range_encoder_free(&e);
    buf_free(&edits);
}

static void fuzz_duplex(struct mem *mem, struct bytes messages)
{
    struct duplex c = duplex_new(mem, false);
    struct buf reply = buf_new(mem);
    struct cursor in = cursor_of(messages);
    struct bytes message;

    buf_put(&c.out.buf, "outgoing", 8);
    while (get_blob(&in, &message) && duplex_receive(&c, message)) {
        check(c.received <= c.receive_limit && c.window.acked <= c.window.sent &&
              c.window.sent <= 8);
        duplex_consume(&c, byte_queue_len(&c.in) / 2, DUPLEX_WINDOW_MIN);
        reply.len = 0;
        duplex_encode_message(&c, (size_t)duplex_sendable_bytes(&c), &reply);
    }
    buf_free(&reply);
    duplex_free(&c);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    const struct bytes input = {data, size};

    fuzz_summaries(&mem, input);
    (void)decode_edits(&mem, input);
    fuzz_duplex(&mem, input);
    check(mem.used == 0);
    return 0;
}
