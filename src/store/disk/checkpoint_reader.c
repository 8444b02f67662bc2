/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a checkpoint's records and fails at a corrupt one. See checkpoint_reader.h. */
#include "store/disk/checkpoint_reader.h"

void pinned_records_add_path(struct pinned_records *pinned, const struct tree_walk *walk)
{
    for (uint32_t i = 0; i <= walk->depth && i < TREE_LEVELS_MAX; i++)
        pinned->at[pinned->n++] = walk->step[i].page.body;
}

void checkpoint_fail_missing(struct checkpoint_reader *from)
{
    ekey_kind(&from->corrupt, 'D', from->gen);
    unwind_now(&from->unwind);
}

static _Noreturn void fail(struct checkpoint_reader *from, struct bytes key)
{
    struct bytes value;

    ekey_set(&from->corrupt, key);
    if (!from->ops->get(from->reader, ekey_bytes(&from->corrupt), &value))
        checkpoint_fail_missing(from);
    unwind_now(&from->unwind);
}

void checkpoint_decode(struct checkpoint_reader *from, struct bytes key, struct bytes value,
                       struct data_key *at, struct record *out)
{
    if (!data_key_decode(key, at) || !record_decode(value, out)) fail(from, key);
}

void checkpoint_item(struct checkpoint_reader *from, const struct data_key *at, struct record *out)
{
    struct bytes value;
    struct ekey key;

    ekey_data(&key, from->gen, at->place, at->suffix);
    if (!from->ops->get(from->reader, ekey_bytes(&key), &value) || !record_decode(value, out))
        fail(from, ekey_bytes(&key));
}

static struct data_key page_at(struct tree_id id, uint64_t number, uint8_t key[PAGE_KEY_BYTES])
{
    const struct bytes name = {key, PAGE_KEY_BYTES};

    page_key(key, id, number);
    return (struct data_key){page_place_of(name).v, name};
}

struct bytes checkpoint_page(struct checkpoint_reader *from, struct tree_id id, uint64_t number)
{
    uint8_t key[PAGE_KEY_BYTES];
    const struct data_key at = page_at(id, number, key);
    struct record r;

    checkpoint_item(from, &at, &r);
    return (struct bytes){r.value.at, r.length};
}

struct bytes checkpoint_piece(struct checkpoint_reader *from, const struct data_key *at,
                              uint64_t length, uint32_t n)
{
    struct bytes piece;
    struct ekey key;

    ekey_piece(&key, from->gen, at->place, at->suffix, n);
    if (!piece_read(from->ops, from->reader, &key, piece_len(length, n), &piece))
        fail(from, ekey_bytes(&key));
    return piece;
}

struct bytes checkpoint_page_piece(struct checkpoint_reader *from, struct tree_id id,
                                   uint64_t number, uint64_t length, uint32_t n)
{
    uint8_t key[PAGE_KEY_BYTES];
    const struct data_key at = page_at(id, number, key);

    return checkpoint_piece(from, &at, length, n);
}
