/* SPDX-License-Identifier: Apache-2.0 */
/* Recognizes the effects on portable items. See portable_item.h. */
#include "data/feed/portable_item.h"

#include "base/hash.h"

static const uint8_t reset_key[] = {SYSTEM_LOCK};

bool effect_is_portable(const struct effect *e)
{
    const bool is_put = e->kind == EFFECT_PUT && e->type == ITEM_STRING;
    uint16_t first, last;

    if ((e->flags & ~EFFECT_CREATED) != EFFECT_SYSTEM || !(is_put || e->kind == EFFECT_DELETE))
        return false;
    switch (e->key.at[0]) {
    case SYSTEM_LOCK: return e->key.len > 1 || lock_reset_decode(e, &first, &last);
    case SYSTEM_FENCING_TOKEN: return e->key.len == 1 && is_put;
    case SYSTEM_ATTACHMENT:
    case SYSTEM_DEDUP: return e->key.len > 1;
    case SYSTEM_PAXOS_DEDUP: return e->key.len > 1 + sizeof(uint16_t);
    default: return false;
    }
}

bool portable_effect_key(const struct effect *e, struct bytes *out)
{
    *out = (struct bytes){e->key.at + 1, e->key.len - 1};
    return (e->key.at[0] == SYSTEM_LOCK || e->key.at[0] == SYSTEM_ATTACHMENT) && out->len > 0;
}

void lock_reset_encode(struct buf *out, uint16_t first_slot, uint16_t last_slot)
{
    uint8_t slots[sizeof(uint32_t)];

    store_u32le(slots, first_slot | (uint32_t)last_slot << 16);
    effect_encode(out, &(struct effect){.kind = EFFECT_PUT,
                                        .flags = EFFECT_SYSTEM,
                                        .type = ITEM_STRING,
                                        .key = {reset_key, sizeof reset_key},
                                        .value = {slots, sizeof slots}});
}

bool lock_reset_decode(const struct effect *e, uint16_t *first_slot, uint16_t *last_slot)
{
    struct cursor in = cursor_of(e->value);

    return e->kind == EFFECT_PUT && (e->flags & EFFECT_SYSTEM) != 0 &&
           bytes_equal(e->key, (struct bytes){reset_key, sizeof reset_key}) &&
           get_u16(&in, first_slot) && get_u16(&in, last_slot) && cursor_remaining(&in) == 0 &&
           *first_slot <= *last_slot && *last_slot < SLOTS;
}
