/* SPDX-License-Identifier: Apache-2.0 */
/* Applies the effects on portable items to a mirror. See mirror_portable.h. */
#include "shard/txn/mirror_portable.h"

#include "data/feed/portable_item.h"
#include "meta/meta.h"
#include "shard/txn/hooks.h"
#include "shard/txn/lock_move.h"
#include "shard/txn/record_codec.h"

bool mirror_keeps_portable_items(const struct shard *s)
{
    return s->evict.options.is_mirror && s->config.meta != NULL &&
           s->config.meta->cluster.feature_level >= META_FEATURE_FULL_FEED;
}

void mirror_store_portable(struct shard *s, const struct effect *e)
{
    struct effect fitted = *e;
    struct lock_record token;
    struct bytes name;
    struct item old;

    if (e->key.at[0] == SYSTEM_FENCING_TOKEN) {
        check(lock_decode(e->value, &token));
        lock_inherit_mirrored_token(s, token.token);
        return;
    }
    const bool exists = store_find_system_item(s->store, e->key, &old);
    if (e->kind == EFFECT_DELETE && !exists) return;
    fitted.flags = EFFECT_SYSTEM | (exists ? 0 : EFFECT_CREATED);
    s->ops->emit_effect(s, &fitted);
    if (e->key.at[0] == SYSTEM_LOCK && portable_effect_key(e, &name)) lock_update_lease(s, name);
}

static enum error_code emit_request_id(struct shard *s, struct effect e)
{
    struct buf value = buf_new(s->config.mem);
    struct dedup_value record = {.has_reply = false};

    if (e.kind == EFFECT_PUT) {
        if (e.value.len > 0 && !dedup_value_decode(e.value, &record)) return ERROR_EFFECTS_INVALID;
        record.is_mirrored = true;
        dedup_value_encode(&value, &record);
        e.value = buf_bytes(&value);
    }
    mirror_store_portable(s, &e);
    buf_free(&value);
    return ERROR_NONE;
}

enum error_code mirror_emit_portable(struct shard *s, const struct effect *e)
{
    uint16_t first_slot, last_slot;

    /* Such an id was used in MODE paxos, whose ids belong to a hash slot. */
    if (e->key.at[0] == SYSTEM_PAXOS_DEDUP) return ERROR_NONE;
    if (e->key.at[0] == SYSTEM_DEDUP) return emit_request_id(s, *e);
    lock_update_leases(s);
    if (lock_reset_decode(e, &first_slot, &last_slot)) {
        lock_remove_in_slots(s, first_slot, last_slot);
        return ERROR_NONE;
    }
    if (e->key.at[0] == SYSTEM_ATTACHMENT && !shard_has_feature(s, META_FEATURE_LOCK_ATTACH))
        return ERROR_NEWER_COMMAND;
    if (e->kind == EFFECT_PUT && !lock_item_is_valid(e)) return ERROR_EFFECTS_INVALID;
    mirror_store_portable(s, e);
    return ERROR_NONE;
}
