/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the decoder of effects (logged state changes). An effect that decodes must be
 * valid and must encode to the same bytes. A failed decode must not move the cursor. The
 * change feed must encode any payload, with the same result for any budget. Each line
 * that a rollback file has for the payload must be a JSON object. */
#include <stdint.h>

#include "base/json.h"
#include "controller/reconcile/rollback.h"
#include "data/feed/encoder.h"
#include "data/json/text/value.h"
#include "mem_test_alloc.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct cursor skip_meta(struct mem *mem, struct bytes payload)
{
    struct bytes meta;
    const struct cursor in = entry_effects_cursor(payload, &meta);
    const size_t len = payload.len - cursor_remaining(&in);

    check((len > 0) == (meta.len > 0));
    if (len == 0) return in;
    struct buf again = buf_new(mem);
    entry_encode_meta(&again, meta);
    check(bytes_equal(buf_bytes(&again), (struct bytes){payload.at, len}));
    buf_free(&again);
    return in;
}

static enum feed_result encode_changes(struct bytes payload, size_t step_budget, struct buf *out)
{
    struct feed_encoder enc;
    enum feed_result result = FEED_MORE;

    feed_encoder_begin(&enc, FEED_JSON, (struct feed_filter){0}, out);
    feed_encoder_add(&enc, payload);
    for (size_t budget = step_budget; result == FEED_MORE; budget = step_budget)
        result = feed_encoder_step(&enc, &budget, out);
    return result;
}

static void compare_budgets(struct mem *mem, struct bytes payload)
{
    struct buf in_one_step = buf_new(mem), in_steps = buf_new(mem);

    check(encode_changes(payload, SIZE_MAX, &in_one_step) == encode_changes(payload, 1, &in_steps));
    check(bytes_equal(buf_bytes(&in_one_step), buf_bytes(&in_steps)));
    buf_free(&in_one_step);
    buf_free(&in_steps);
}

static void check_rollback_lines(struct mem *mem, struct bytes payload)
{
    struct buf entry = buf_new(mem), lines = buf_new(mem);

    buf_put_u64(&entry, 1); /* The term and the index. */
    buf_put_u64(&entry, 1);
    buf_put_u8(&entry, payload.len % 2);
    buf_put_u32(&entry, (uint32_t)payload.len);
    buf_put(&entry, payload.at, payload.len);
    struct cursor in = cursor_of(buf_bytes(&entry));
    check(rollback_format_next_entry(&in, 1, &lines) && cursor_remaining(&in) == 0);
    for (size_t at = 0; at < lines.len;) {
        char *line = (char *)lines.at + at, *end = memchr(line, '\n', lines.len - at);
        check(end != NULL);
        check(json_is_printable_object((struct bytes){lines.at + at, (size_t)(end - line)}, mem));
        at += (size_t)(end - line) + 1;
    }
    buf_free(&entry);
    buf_free(&lines);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    struct cursor in = skip_meta(&mem, (struct bytes){data, size});

    while (true) {
        const uint8_t *before = in.at;
        struct effect e;
        const enum effect_result r = effect_decode(&in, &e);

        if (r != EFFECT_OK) {
            check(in.at == before);
            check((r == EFFECT_END) == (cursor_remaining(&in) == 0));
            break;
        }
        struct buf again = buf_new(&mem);
        effect_encode(&again, &e);
        check(bytes_equal(buf_bytes(&again), (struct bytes){before, (size_t)(in.at - before)}));
        buf_free(&again);
    }
    compare_budgets(&mem, (struct bytes){data, size});
    check_rollback_lines(&mem, (struct bytes){data, size});
    check(mem.used == 0);
    return 0;
}
