/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a checkpoint's records and fails at a corrupt one. See checkpoint_reader.h. */
#include "store/disk/checkpoint_reader.h"

void pinned_records_add_path(struct pinned_records *pinned, const struct tree_iter *iter)
{
    for (uint32_t i = 0; i <= iter->depth && i < TREE_LEVELS_MAX; i++)
        pinned->at[pinned->n++] = iter->path[i].page.body;
}

void checkpoint_release_records(struct checkpoint_reader *from, const struct pinned_records *pinned)
{
    from->iter.kv.ops->release(from->iter.reader, pinned->at, pinned->n);
}

void checkpoint_fail_missing(struct checkpoint_reader *from)
{
    engine_key_for_prefix(&from->corrupt_key, 'D', from->iter.root.gen);
    unwind_throw(&from->unwind);
}

void checkpoint_fail_on_record(struct checkpoint_reader *from, struct bytes key)
{
    struct bytes value;

    engine_key_set(&from->corrupt_key, key);
    if (!checkpoint_iter_get(&from->iter, &from->corrupt_key, &value))
        checkpoint_fail_missing(from);
    unwind_throw(&from->unwind);
}

void checkpoint_read_item(struct checkpoint_reader *from, const struct data_key *at,
                          struct item_record *out)
{
    struct bytes value;
    struct engine_key key;

    engine_key_for_item(&key, from->iter.root.gen, at->position, at->suffix);
    if (!checkpoint_iter_get(&from->iter, &key, &value) || !record_decode(value, out))
        checkpoint_fail_on_record(from, engine_key_bytes(&key));
}

struct bytes checkpoint_read_page(struct checkpoint_reader *from, struct tree_id id,
                                  uint64_t number)
{
    uint8_t key[PAGE_KEY_BYTES];
    const struct data_key at = page_data_key(id, number, key);
    struct item_record r;

    checkpoint_read_item(from, &at, &r);
    return (struct bytes){r.value.at, r.length};
}

struct bytes checkpoint_read_piece(struct checkpoint_reader *from, const struct data_key *at,
                                   uint64_t length, uint32_t n)
{
    struct bytes piece;
    struct engine_key key;

    engine_key_for_piece(&key, from->iter.root.gen, at->position, at->suffix, n);
    if (!value_piece_read(from->iter.kv.ops, from->iter.reader, &key, value_piece_len(length, n),
                          &piece))
        checkpoint_fail_on_record(from, engine_key_bytes(&key));
    return piece;
}

void checkpoint_read_pieces(struct checkpoint_reader *from, const struct data_key *at,
                            uint64_t length, struct buf *out)
{
    for (uint32_t n = 0; n < value_piece_count(length); n++) {
        const struct bytes piece = checkpoint_read_piece(from, at, length, n);
        buf_put(out, piece.at, piece.len);
    }
}

struct bytes checkpoint_read_page_piece(struct checkpoint_reader *from, struct tree_id id,
                                        uint64_t number, uint64_t length, uint32_t n)
{
    uint8_t key[PAGE_KEY_BYTES];
    const struct data_key at = page_data_key(id, number, key);

    return checkpoint_read_piece(from, &at, length, n);
}
