/* SPDX-License-Identifier: Apache-2.0 */
/* Implements TXDUMP, which cross-shard transactions use to read a value. TXDUMP works
 * like DUMP, but first rejects a value that exceeds the given limits. */
#include "data/collection/elements.h"

/* Estimates the size of the effects that would create the collection. Counting stops once
 * the size exceeds `most`. */
static uint64_t bytes_of_elements(const struct elements *e, uint64_t most)
{
    /* Overhead of an effect besides its key, field and value. */
    enum { EFFECT_BYTES = 8 };
    /* A sorted set stores each member twice, but needs only one effect per member. */
    uint64_t left = e->type == ITEM_ZSET ? elements_count(e) : e->c.tree.count;
    uint64_t bytes = 0;
    struct tree_walk w;
    struct element element;

    tree_seek_rank(&w, &e->c.tree, 0);
    for (; left > 0 && bytes <= most && tree_next(&w, &element); left--)
        bytes += EFFECT_BYTES + element.key.len + element.value.len;
    tree_walk_end(&w);
    return bytes;
}

void eval_txdump(const struct command_call *call)
{
    int64_t bytes_max, elements_max;
    struct elements e;
    struct item item;
    bool fits = true;

    if (!eval_arg_i64(call, 2, &bytes_max) || !eval_arg_i64(call, 3, &elements_max))
        return;
    if (bytes_max < 0 || elements_max < 0) {
        eval_refuse(call, ERROR_NOT_POSITIVE);
        return;
    }
    const bool found = eval_key_find(call, call->args[1], &item);
    if (item_is_string(item.type)) {
        fits = eval_value_len(call, &item) <= (uint64_t)bytes_max;
    } else if (found) {
        if (!elements_open(&e, call, call->args[1], item.type)) return;
        fits = elements_count(&e) <= (uint64_t)elements_max &&
               bytes_of_elements(&e, (uint64_t)bytes_max) <= (uint64_t)bytes_max;
        elements_close(&e);
    }
    if (fits)
        eval_dump(call);
    else
        eval_refuse(call, ERROR_TXN_LARGE);
}
