/* SPDX-License-Identifier: Apache-2.0 */
/* Copies the items about a shard's sources to a MODE paxos replica that has missed them. Sessions
 * need these stream records and histories (reshard/former_log.h) after a resharding.
 *
 * The items are written to the shard's first hash slot, but have no ballot. From feature level 6,
 * each copy of that slot therefore begins with all of them. The receiver deletes none and keeps the
 * newer value, because a sender may have missed items at an earlier level.
 *
 *    item  u8 SOURCE_ITEM_TAG, blob key, blob value */
#include "meta/meta.h"
#include "shard/paxos/acceptor.h"
#include "shard/reshard/batch.h"
#include "store/corruption.h"

enum { SOURCE_ITEM_TAG = 4 }; /* The flags of the other items of a copy are less than this. */

void acceptor_encode_source_items(struct shard *s, uint32_t slot, struct buf *out)
{
    const struct meta *m = s->config.meta;
    const struct meta_shard *record = m != NULL ? meta_shard(m, s->config.group) : NULL;
    struct key_walk w = system_kind_walk(SYSTEM_RESHARD);
    struct bytes key;
    struct item item;

    if (record == NULL || slot != record->slot_first ||
        m->cluster.feature_level < META_FEATURE_SOURCE_ITEMS)
        return;
    w.end = system_kind_start(SYSTEM_FORMER_LOG + 1);
    while (store_walk(s->store, &w, &key, &item)) {
        /* The mark of an ADOPT (reshard/seal.c) describes only this replica. */
        if (!reshard_is_inherited_item(key) || load_u32le(key.at + 1) == s->config.group.v)
            continue;
        buf_put_u8(out, SOURCE_ITEM_TAG);
        buf_put_blob(out, key);
        buf_put_blob(out, item.value);
    }
}

static bool decode_source_item(struct cursor *in, struct effect *e)
{
    struct stream_record record;
    uint8_t tag;

    *e = (struct effect){.kind = EFFECT_PUT, .flags = EFFECT_SYSTEM, .type = ITEM_STRING};
    return get_u8(in, &tag) && get_blob(in, &e->key) && get_blob(in, &e->value) &&
           reshard_is_inherited_item(e->key) && effect_is_valid(e) &&
           (e->key.at[0] != SYSTEM_RESHARD || stream_record_decode(e->key, e->value, &record));
}

bool acceptor_split_source_items(struct bytes *state, struct bytes *items)
{
    struct cursor in = cursor_of(*state);
    struct effect e;

    while (cursor_remaining(&in) > 0 && in.at[0] == SOURCE_ITEM_TAG)
        if (!decode_source_item(&in, &e)) return false;
    *items = (struct bytes){state->at, state->len - cursor_remaining(&in)};
    *state = (struct bytes){in.at, cursor_remaining(&in)};
    return true;
}

void acceptor_install_source_items(struct shard *s, struct bytes items)
{
    const uint64_t failures = store_read_failure_count(s->store);
    struct effect e;
    struct item old;

    for (struct cursor in = cursor_of(items); decode_source_item(&in, &e);) {
        if (!store_find_system_item(s->store, e.key, &old))
            e.flags |= EFFECT_CREATED;
        else if (!reshard_item_is_newer(e.key, e.value, old.value))
            continue;
        shard_append_and_stage(s, &e, &e);
    }
    (void)store_clear_failures_since(s->store, failures);
}

bool acceptor_has_fetched_source_items(struct shard *s)
{
    struct instant *since = &s->acceptor->source_items_wanted_at;

    if (since->ns == 0) since->ns = s->now.ns + 1;
    return shard_has_caught_up(s, *since);
}
