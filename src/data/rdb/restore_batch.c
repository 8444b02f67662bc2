/* SPDX-License-Identifier: Apache-2.0 */
/* Implements restore_batch.h. The decoded elements already have the format of a batch effect's
 * value, so each effect is a slice of them. */
#include "data/rdb/restore_batch.h"

#include "data/collection/bulk.h"
#include "data/collection/hash_order.h"

enum {
    /* A follower can pause only between effects. */
    BATCH_BYTES = 32 << 10,
    /* bulk_store() sorts a larger set or list, and builds its pages whole. */
    SMALL_BYTES_MAX = 2 * TREE_PAGE_MAX,
    SMALL_HASH_FIELDS_MAX = 2 * HASH_ORDER_FIELDS_MAX,
};

bool restore_can_batch(const struct command_call *call, const struct decoded_payload *u)
{
    /* A batch effect changes only one part of the tree, and could not replace a member's score. */
    return call->view->allows_batches && !u->has_field_ttls &&
           (u->type == ITEM_HASH || u->type == ITEM_SET || u->type == ITEM_LIST);
}

bool restore_is_small_batch(const struct command_call *call, const struct decoded_payload *u)
{
    return restore_can_batch(call, u) &&
           (u->type == ITEM_HASH ? u->n_elements <= SMALL_HASH_FIELDS_MAX
                                 : u->value.len < SMALL_BYTES_MAX);
}

/* Moves the elements of the next effect from `in` to `put`. */
static void take_next_effect(struct cursor *in, struct effect *put)
{
    static const uint8_t batch_field[] = {PART_BATCH};
    /* Each effect repeats the key, so a long key gets larger batches. */
    const size_t max_bytes = BATCH_BYTES + 4 * put->key.len;
    const uint8_t *start = in->at;
    struct bytes field, value;

    check(get_blob(in, &put->field) && get_blob(in, &put->value));
    /* A batch effect cannot start an ordered hash. The store shares a large value with the log
     * entry only if the value has its own effect. */
    if ((put->flags & EFFECT_ORDERED) != 0 || put->value.len >= BLOCK_BYTES_MIN) return;
    for (struct cursor next = *in; (size_t)(in->at - start) < max_bytes; *in = next) {
        if (!get_blob(&next, &field) || !get_blob(&next, &value) || value.len >= BLOCK_BYTES_MIN)
            break;
        put->field = (struct bytes){batch_field, sizeof batch_field};
        put->value = (struct bytes){start, (size_t)(next.at - start)};
    }
}

static void emit_elements(const struct command_call *call, const struct decoded_payload *u,
                          uint8_t first_flags)
{
    struct effect put = {
        .kind = EFFECT_PUT, .flags = first_flags, .type = u->type, .key = call->args[1]};

    for (struct cursor in = cursor_of(buf_bytes(&u->value)); cursor_remaining(&in) > 0;) {
        take_next_effect(&in, &put);
        elements_emit_unopened(call, &put);
        put.flags = 0;
    }
}

static bool keeps_insertion_order(const struct decoded_payload *u)
{
    return u->type == ITEM_HASH && u->n_elements <= HASH_ORDER_FIELDS_MAX &&
           dump_elements_fit(u, HASH_ORDER_BYTES_MAX, HASH_ORDER_BYTES_MAX);
}

enum error_code restore_small_batch(const struct command_call *call,
                                    const struct decoded_payload *u, enum item_type old_type)
{
    const struct bytes key = call->args[1];
    const enum error_code error = bulk_check_limits(
        call, key, (struct bulk_size){u->n_elements, u->value.len, false});

    if (error != ERROR_NONE) return error;
    if (old_type != ITEM_NONE) eval_delete_key(call, key, old_type);
    emit_elements(call, u,
                  keeps_insertion_order(u) ? elements_creation_flags(call, u->type)
                                           : EFFECT_CREATED);
    return ERROR_NONE;
}

/* Gives the elements of `part` the positions that follow the last element of the list. */
static void renumber_after_list(const struct elements *list, struct decoded_payload *part)
{
    struct cursor in = cursor_of(buf_bytes(&part->value));
    struct bytes key, value;
    struct tree_iter w;
    uint64_t position = load_u64be(elements_at_rank(list, elements_count(list) - 1, &w).key.at + 1);

    tree_iter_close(&w);
    while (get_blob(&in, &key) && get_blob(&in, &value))
        store_u64be(part->value.at + (key.at + 1 - part->value.at), ++position);
}

void restore_part_in_batches(const struct elements *e, struct decoded_payload *part)
{
    if (e->type == ITEM_LIST) renumber_after_list(e, part);
    emit_elements(e->call, part, 0);
}
