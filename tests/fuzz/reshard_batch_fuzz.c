/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the decoder of a MESSAGE_RESHARD (shard/reshard/batch.h). An accepted reply must
 * encode to the same bytes. An accepted batch must contain only effects that a destination
 * can log. */
#include "base/check.h"
#include "mem_test_alloc.h"
#include "shard/reshard/batch.h"
#include "shard/reshard/reshard.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_batch(const struct reshard_batch *batch, struct buf *encoded)
{
    struct cursor in = cursor_of(batch->logged);
    struct reshard_batch again;
    struct effect e;

    check(reshard_entry_is_batch(batch->logged));
    check(effect_decode(&in, &e) == EFFECT_OK);
    while (effect_decode(&in, &e) == EFFECT_OK)
        check((e.flags & EFFECT_SYSTEM) == 0 && e.kind != EFFECT_WIPE);
    check(cursor_left(&in) == 0);
    for (in = cursor_of(batch->merged); effect_decode(&in, &e) == EFFECT_OK;)
        check((e.flags & EFFECT_SYSTEM) != 0 && batch_takes_system_effect(&e));
    check(cursor_left(&in) == 0);

    stream_record_put(encoded, &batch->record);
    check(encoded->len == BATCH_HEAD_BYTES);
    check(reshard_batch_decode(buf_bytes(encoded), &again));
    check(again.record.id == batch->record.id &&
          again.record.sequence == batch->record.sequence &&
          again.record.round == batch->record.round &&
          again.record.flags == batch->record.flags);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    struct buf encoded = buf_new(&mem);
    struct reshard_message message;

    if (!reshard_message_decode((struct bytes){data, size}, &message)) return 0;
    if (message.is_reply) {
        reshard_message_put_reply(&encoded, &message.reply);
        check(bytes_equal(buf_bytes(&encoded), (struct bytes){data, size}));
    } else {
        check_batch(&message.batch, &encoded);
    }
    buf_free(&encoded);
    check(mem.used == 0);
    return 0;
}
