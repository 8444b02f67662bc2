/* SPDX-License-Identifier: Apache-2.0 */
/* Stores and applies the lists of lost ranges. See lost_ranges.h. */
#include "store/lost_ranges.h"

#include <errno.h>

#include "base/mutation.h"
#include "store/quarantine.h"

static bool overlaps_any_range(struct bytes list, uint64_t first, uint64_t last)
{
    struct lost_range r;

    for (struct cursor in = cursor_of(list); get_u64(&in, &r.first) && get_u64(&in, &r.last);)
        if (r.first <= r.last && r.first <= last && first <= r.last) return true;
    return false;
}

bool lost_ranges_affect(struct bytes list, enum position_kind kind)
{
    const uint64_t first = (uint64_t)kind << KEY_POSITION_BITS;

    return kv_is_corrupt(list) ||
           overlaps_any_range(list, first, first + (UINT64_C(1) << KEY_POSITION_BITS) - 1);
}

int lost_ranges_add(const struct kv_ops *ops, struct kv_txn *txn, uint32_t gen,
                    struct lost_range range)
{
    uint8_t list[LOST_RANGES_MAX * LOST_RANGE_BYTES];
    struct bytes old = BYTES_OF("");
    struct engine_key key;

    engine_key_for_prefix(&key, 'U', gen);
    if (ops->txn_get(txn, engine_key_bytes(&key), &old) &&
        (kv_is_corrupt(old) || old.len + LOST_RANGE_BYTES > sizeof list)) {
        range = LOST_RANGE_ALL;
        old = BYTES_OF("");
    }
    memcpy(list, old.at, old.len);
    store_u64le(list + old.len, range.first);
    store_u64le(list + old.len + sizeof range.first, range.last);
    return ops->put(txn, engine_key_bytes(&key), (struct bytes){list, old.len + LOST_RANGE_BYTES});
}

bool lost_ranges_exist(struct kv kv)
{
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct bytes key, value;
    const bool exist = kv.ops->seek_in(reader, BYTES_OF("U"), 1, &key, &value);

    kv.ops->reader_close(kv.engine, reader);
    return exist;
}

/* ---- a running store ---- */

void lost_ranges_load(struct store *s)
{
    struct bytes list;
    struct engine_key key;

    engine_key_for_prefix(&key, 'U', s->root.gen);
    if (s->root.gen == 0 || IS_MUTANT(s->config.mutant, lost_ranges_ignored) ||
        !s->config.kv.ops->get(s->reader, engine_key_bytes(&key), &list))
        return;
    quarantine_set_lost_ranges(s, list);
    if (lost_ranges_affect(list, POSITION_SYSTEM)) store_halt(s);
}

bool lost_ranges_fail_if_overlap(struct store *s, uint64_t first, uint64_t last)
{
    if (!overlaps_any_range(quarantine_lost_ranges(s), first, last)) return false;
    quarantine_count_failure(s);
    return true;
}

/* ---- accepting the loss ---- */

void lost_ranges_count_remaining(struct kv kv, struct root_record *root)
{
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct item_counts counts = {0};
    struct bytes key, value;
    struct data_key at;
    struct item_record r;
    struct engine_key from;

    engine_key_for_prefix(&from, 'D', root->gen);
    for (bool more = kv.ops->seek_in(reader, engine_key_bytes(&from), from.len, &key, &value); more;
         more = kv.ops->next(reader, &key, &value)) {
        if (data_key_decode(key, &at))
            item_counts_add_record(&counts, at.position,
                                   record_decode(value, &r) ? r.type : ITEM_STRING);
        kv.ops->release(reader, NULL, 0);
    }
    kv.ops->reader_close(kv.engine, reader);
    root->keys = counts.keys;
    root->system_items = counts.system_items;
}

static int run_accept_loss_job(struct kv_job *job, struct kv_txn *txn)
{
    struct accept_loss_job *j = (struct accept_loss_job *)(void *)job;
    const struct engine_batch b = {.txn = txn, .ops = job->ops};
    struct root_record root = {0};
    struct bytes value;
    struct engine_key key;

    engine_key_for_root(&key, j->group);
    if (!b.ops->txn_get(txn, engine_key_bytes(&key), &value)) return ENOENT;
    if (!root_record_decode(value, j->mem, &root)) return EILSEQ;
    engine_key_for_prefix(&key, 'U', root.gen);
    j->had_loss = b.ops->txn_get(txn, engine_key_bytes(&key), &value);
    int rc = 0;
    if (j->had_loss) {
        lost_ranges_count_remaining(j->kv, &root);
        rc = b.ops->remove(txn, engine_key_bytes(&key));
        if (rc == 0) rc = batch_put_root(&b, j->group, &root);
    }
    root_record_free(&root, j->mem);
    return rc;
}

struct accept_loss_job accept_loss_job_new(struct kv kv, struct mem *mem, struct group_id group)
{
    return (struct accept_loss_job){
        .job = {.run = run_accept_loss_job, .writes = true, .ops = kv.ops},
        .kv = kv,
        .mem = mem,
        .group = group};
}
