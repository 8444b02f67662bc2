/* SPDX-License-Identifier: Apache-2.0 */
/* Iterates over the records of one checkpoint. See checkpoint_iter.h. */
#include "store/disk/checkpoint_iter.h"

#include "base/check.h"

struct checkpoint_iter checkpoint_iter_new(struct kv kv, uint32_t gen)
{
    return (struct checkpoint_iter){
        .kv = kv, .reader = kv.ops->reader_open(kv.engine), .root.gen = gen, .steps = WALK_STEPS};
}

bool checkpoint_iter_open(struct checkpoint_iter *it, struct kv kv, struct mem *mem,
                          struct group_id group)
{
    struct engine_key key;
    struct bytes value;

    *it = checkpoint_iter_new(kv, 0);
    engine_key_for_root(&key, group);
    return checkpoint_iter_get(it, &key, &value) && root_record_decode(value, mem, &it->root) &&
           it->root.partial_index.v == 0;
}

void checkpoint_iter_close(struct checkpoint_iter *it, struct mem *mem)
{
    it->kv.ops->reader_close(it->kv.engine, it->reader);
    root_record_free(&it->root, mem);
}

/* Decodes the record that the engine's cursor has returned, and makes it the current record. */
static enum item_read enter_record(struct checkpoint_iter *it, struct checkpoint_record *out)
{
    if (!engine_key_has_prefix(out->key, 'D', it->root.gen)) return ITEM_READ_END;
    engine_key_set(&it->key, out->key);
    out->has_position = data_key_decode(out->key, &out->at);
    if (!out->has_position || !record_decode(out->value, &out->r)) return ITEM_READ_CORRUPT;
    it->length = out->r.length;
    it->next_piece = 0;
    return ITEM_READ_OK;
}

enum item_read checkpoint_iter_seek(struct checkpoint_iter *it, const struct engine_key *from,
                                    struct checkpoint_record *out)
{
    it->must_seek = it->has_gaps = false;
    it->kv.ops->release(it->reader, NULL, 0);
    if (!it->kv.ops->seek_in(it->reader, engine_key_bytes(from), 0, &out->key, &out->value))
        return ITEM_READ_END;
    return enter_record(it, out);
}

enum item_read checkpoint_iter_next(struct checkpoint_iter *it, struct checkpoint_record *out)
{
    if (it->root.gen == 0) return ITEM_READ_END;
    if (it->key.len == 0) {
        engine_key_for_prefix(&it->key, 'D', it->root.gen);
        return checkpoint_iter_seek(it, &it->key, out);
    }
    if (it->must_seek) return checkpoint_iter_seek(it, &it->key, out);
    it->kv.ops->release(it->reader, NULL, 0);
    if (!it->kv.ops->next(it->reader, &out->key, &out->value)) return ITEM_READ_END;
    return enter_record(it, out);
}

static bool move_with_gaps(struct checkpoint_iter *it, struct checkpoint_record *out)
{
    struct engine_key from = it->key;

    if (it->has_gaps && !it->must_seek) return it->kv.ops->next(it->reader, &out->key, &out->value);
    if (from.len == 0)
        engine_key_for_prefix(&from, 'D', it->root.gen);
    else if (!it->must_seek && from.len < KV_KEY_MAX)
        from.at[from.len++] = 0;
    it->has_gaps = true;
    return it->kv.ops->seek_with_gaps(it->reader, engine_key_bytes(&from), 0, &it->steps, &out->key,
                                      &out->value);
}

static enum item_read pass_deleted_records(struct checkpoint_iter *it,
                                           struct checkpoint_record *out)
{
    const struct kv_ops *ops = it->kv.ops;

    if (it->root.gen == 0 || ops->seek_with_gaps == NULL) return checkpoint_iter_next(it, out);
    ops->release(it->reader, NULL, 0);
    bool more = move_with_gaps(it, out);
    it->must_seek = false;
    while (more && kv_is_at_gap(ops, it->reader) && it->steps > 0)
        more = ops->next(it->reader, &out->key, &out->value);
    if (!more || !engine_key_has_prefix(out->key, 'D', it->root.gen)) return ITEM_READ_END;
    it->must_seek = it->steps <= 0 && ops->last_check(it->reader) != KV_KEY_LOST;
    if (!it->must_seek) return enter_record(it, out);
    engine_key_set(&it->key, out->key);
    it->steps = WALK_STEPS;
    return ITEM_READ_PAUSED;
}

enum item_read checkpoint_iter_next_or_pause(struct checkpoint_iter *it, bool may_defer,
                                             struct checkpoint_record *out)
{
    struct kv_deferral deferral = {may_defer, false,
                                   it->fetcher.shared != NULL ? &it->fetcher : NULL};

    it->kv.ops->set_deferral(it->reader, &deferral);
    const enum item_read result = pass_deleted_records(it, out);
    it->kv.ops->set_deferral(it->reader, NULL);
    it->is_deferred = deferral.has_deferred;
    if (!it->is_deferred) return result;
    /* The current key is a placeholder: the first unread key, followed by one byte. */
    it->key.len--;
    it->must_seek = true;
    return ITEM_READ_PAUSED;
}

struct data_key checkpoint_iter_data_key(const struct checkpoint_iter *it)
{
    struct data_key at;

    check(data_key_decode(engine_key_bytes(&it->key), &at));
    return at;
}

bool checkpoint_iter_next_piece(struct checkpoint_iter *it, struct engine_key *key,
                                struct bytes *out)
{
    const struct data_key at = checkpoint_iter_data_key(it);
    const uint32_t n = it->next_piece++;

    engine_key_for_piece(key, it->root.gen, at.position, at.suffix, n);
    return value_piece_read(it->kv.ops, it->reader, key, value_piece_len(it->length, n), out);
}
