/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the size item (size.h). */
#include "shard/evict/size.h"

#include "base/mutation.h"
#include "shard/evict/evict.h"
#include "shard/evict/limit.h"
#include "shard/txn/hooks.h"
#include "store/corruption.h"

enum { COUNT_STEPS_MAX = 2048 }; /* The items that one iteration counts, in about 1 ms. */

static const uint8_t size_key[] = {SYSTEM_SIZE};

bool size_item_load(struct shard *s, struct data_size *out)
{
    const uint64_t failures = store_read_failure_count(s->store);
    struct item item;

    *out = (struct data_size){0};
    if (!store_find_system_item(s->store, (struct bytes){size_key, sizeof size_key}, &item))
        return store_read_failure_count(s->store) != failures;
    struct cursor in = cursor_of(item.value);
    if (get_u64(&in, &out->bytes) && !get_u64(&in, &out->counted_upto))
        out->counted_upto = DATA_SIZE_COMPLETE;
    return true;
}

struct shard_size shard_data_size(struct shard *s)
{
    struct data_size size = {0};

    if (s->evict.state != NULL)
        size = s->evict.state->size;
    else if (evict_is_configured(s))
        (void)size_item_load(s, &size);
    return (struct shard_size){size.bytes, size.counted_upto == DATA_SIZE_COMPLETE};
}

void size_item_continue_count(struct shard *s)
{
    const struct shard_work_budget *work = s->config.work;
    const bool is_limited = work != NULL && work->apply_max < COUNT_STEPS_MAX;
    struct data_size next = s->evict.state->size;

    data_size_continue_count(s->store, &next,
                             is_limited ? 1 + (uint32_t)work->apply_max : COUNT_STEPS_MAX);
    /* If this step of the count has met a corrupt record and a healthy replica may take over,
     * discard the step. The next leader repeats it. */
    if (!s->ops->delays_for_corruption(s)) s->evict.state->size = next;
}

void size_item_restart_count(struct shard *s)
{
    s->evict.state->size = (struct data_size){0};
}

/* Unlike shard_append_and_stage(), this function does not ask the followers to acknowledge
 * immediately, which would slow down every write. */
static void log_size_effect(struct shard *s, struct effect e)
{
    e.flags |= EFFECT_SYSTEM;
    e.key = (struct bytes){size_key, sizeof size_key};
    s->ops->append_effect(s, &e);
    store_stage(s->store, s->next_entry.index, &e);
}

void size_item_log(struct shard *s, bool is_new)
{
    const struct data_size *size = &s->evict.state->size;
    uint8_t value[2 * sizeof(uint64_t)];
    const size_t len = size->counted_upto == DATA_SIZE_COMPLETE ? sizeof(uint64_t) : sizeof value;

    store_u64le(value, size->bytes);
    store_u64le(value + sizeof(uint64_t), size->counted_upto);
    log_size_effect(s, (struct effect){.kind = EFFECT_PUT,
                                       .flags = is_new ? EFFECT_CREATED : 0,
                                       .type = ITEM_STRING,
                                       .value = {value, len}});
}

void size_item_log_removal(struct shard *s)
{
    log_size_effect(s, (struct effect){.kind = EFFECT_DELETE});
}

bool size_item_add_entry_changes(struct shard *s)
{
    struct data_size *size = &s->evict.state->size;
    const struct data_size before = *size;

    data_size_add_entry(s->store, s->next_entry.index, size,
                        IS_MUTANT(s->config.mutant, evict_pages_uncounted));
    return size->bytes != before.bytes || size->counted_upto != before.counted_upto;
}
