/* SPDX-License-Identifier: Apache-2.0 */
/* Validates, encodes and decodes effects, the logged state changes of commands. effect.h
 * describes the encoding. */
#include "data/effect.h"

#include "base/check.h"
#include "data/collection/collection.h"

static bool are_flags_valid(enum effect_kind kind, uint8_t flags)
{
    switch (kind) {
    case EFFECT_PUT:
        if ((flags & EFFECT_TOMBSTONED) != 0) return flags == EFFECT_TOMBSTONED;
        return (flags & ~(EFFECT_CREATED | EFFECT_SYSTEM)) == 0 ||
               flags == (EFFECT_CREATED | EFFECT_ORDERED);
    case EFFECT_IMPORT:
    case EFFECT_ADD: return (flags & ~EFFECT_CREATED) == 0;
    case EFFECT_DELETE:
        if ((flags & ~EFFECT_WAS_COLLECTION) == EFFECT_EVICTED) return true;
        if (flags == (EFFECT_EVICTED | EFFECT_WAS_TOMBSTONE)) return true;
        if ((flags & EFFECT_EXPIRED) != 0 && (flags & EFFECT_WAS_TOMBSTONE) != 0) return false;
        return (flags & ~(EFFECT_EXPIRED | EFFECT_SYSTEM | EFFECT_WAS_TOMBSTONE |
                          EFFECT_WAS_COLLECTION)) == 0;
    case EFFECT_FREE_PAGES: return flags == EFFECT_SYSTEM;
    case EFFECT_REMOVE_RANGE:
    case EFFECT_RENAME:
    case EFFECT_REMOVE:
    case EFFECT_FLUSH:
    case EFFECT_EXPIRY: return flags == 0;
    case EFFECT_KIND_END: break;
    }
    return false;
}

static bool is_valid_system_effect(const struct effect *e)
{
    if ((e->flags & EFFECT_SYSTEM) == 0) return true;
    if (e->key.len == 0 || e->key.len > SYSTEM_KEY_MAX) return false;
    const size_t meta_max = e->key.at[0] == SYSTEM_PAXOS_DEDUP ? SYSTEM_META_MAX : 0;
    return e->meta.len <= meta_max && e->field.len == 0 && e->value.len <= SYSTEM_VALUE_MAX &&
           e->expires_at_ms == 0 && (e->flags & EFFECT_EXPIRED) == 0;
}

/* Validates an EFFECT_IMPORT. The bytes of the value are not read, because effect_encode_header()
 * may not have them. */
static bool is_valid_import(const struct effect *e)
{
    if (e->field.len > 0 || e->meta.len > 0 || e->value.len == 0) return false;
    if (item_is_tree_type(e->type)) return e->flags == EFFECT_CREATED;
    return (e->type == ITEM_PAGE || e->type == ITEM_EXTERNAL_VALUE) && e->flags == 0 &&
           e->key.len == PAGE_KEY_BYTES && e->expires_at_ms == 0;
}

/* effect_encode() asserts that this function returns true, and effect_decode() rejects an
 * effect for which it returns false. */
bool effect_is_valid(const struct effect *e)
{
    const bool typed = e->kind == EFFECT_PUT || e->kind == EFFECT_ADD;

    if (!are_flags_valid(e->kind, e->flags)) return false;
    if (e->key.len > KEY_MAX || e->field.len > VALUE_MAX) return false;
    if (e->value.len > VALUE_MAX || e->meta.len > ITEM_META_MAX) return false;
    if (e->expires_at_ms < 0 || !is_valid_system_effect(e)) return false;
    if (typed && (e->type <= ITEM_NONE || e->type >= ITEM_TYPE_END)) return false;
    if (typed && item_is_tree_type(e->type) != (e->field.len > 0)) return false;
    if (typed && (e->flags & EFFECT_ORDERED) != 0 && e->type != ITEM_HASH) return false;
    if (UNLIKELY(e->kind == EFFECT_IMPORT)) return is_valid_import(e);
    if (e->kind == EFFECT_REMOVE_RANGE && e->field.len == 0) return false;
    if (e->field.len > 0 && !collection_effect_is_valid(e)) return false;
    if (e->kind == EFFECT_RENAME && e->value.len > KEY_MAX) return false;
    return e->kind != EFFECT_FLUSH || e->key.len == 0;
}

size_t effect_size_max(const struct effect *e)
{
    return e->key.len + e->field.len + e->meta.len + e->value.len + 64;
}

void effect_encode_header(struct buf *out, const struct effect *e)
{
    check(effect_is_valid(e));

    buf_put_u8(out, (uint8_t)e->kind);
    buf_put_u8(out, e->flags | (e->meta.len > 0 ? EFFECT_META : 0));
    buf_put_blob(out, e->key);
    if (UNLIKELY(e->meta.len > 0)) buf_put_blob(out, e->meta);

    switch (e->kind) {
    case EFFECT_PUT:
        buf_put_u8(out, (uint8_t)e->type);
        buf_put_u64(out, (uint64_t)e->expires_at_ms);
        buf_put_blob(out, e->field);
        buf_put_varint(out, e->value.len);
        break;
    case EFFECT_ADD:
        buf_put_u8(out, (uint8_t)e->type);
        buf_put_u64(out, (uint64_t)e->expires_at_ms);
        buf_put_blob(out, e->field);
        buf_put_u64(out, (uint64_t)e->delta);
        buf_put_varint(out, e->value.len);
        break;
    case EFFECT_IMPORT:
        buf_put_u8(out, (uint8_t)e->type);
        buf_put_u64(out, (uint64_t)e->expires_at_ms);
        buf_put_varint(out, e->value.len);
        break;
    case EFFECT_REMOVE: buf_put_blob(out, e->field); break;
    case EFFECT_REMOVE_RANGE:
        buf_put_blob(out, e->field);
        buf_put_blob(out, e->value);
        break;
    case EFFECT_RENAME: buf_put_blob(out, e->value); break;
    case EFFECT_EXPIRY: buf_put_u64(out, (uint64_t)e->expires_at_ms); break;
    case EFFECT_FREE_PAGES:
    case EFFECT_DELETE:
    case EFFECT_FLUSH:
    case EFFECT_KIND_END: break;
    }
}

void effect_encode(struct buf *out, const struct effect *e)
{
    buf_reserve(out, effect_size_max(e));
    effect_encode_header(out, e);
    if (e->kind == EFFECT_PUT || e->kind == EFFECT_ADD || e->kind == EFFECT_IMPORT)
        buf_put(out, e->value.at, e->value.len);
}

static bool decode_typed_value(struct cursor *in, struct effect *e)
{
    uint8_t type;

    if (!get_u8(in, &type)) return false;
    e->type = (enum item_type)type;
    if (!get_i64(in, &e->expires_at_ms)) return false;
    if (e->kind != EFFECT_IMPORT && !get_blob(in, &e->field)) return false;
    if (e->kind == EFFECT_ADD && !get_i64(in, &e->delta)) return false;
    return get_blob(in, &e->value);
}

static bool decode_effect_fields(struct cursor *in, struct effect *e)
{
    uint8_t kind;

    if (!get_u8(in, &kind) || !get_u8(in, &e->flags)) return false;
    if (kind == 0 || kind >= EFFECT_KIND_END) return false;
    e->kind = (enum effect_kind)kind;
    if (!get_blob(in, &e->key)) return false;
    if (UNLIKELY((e->flags & EFFECT_META) != 0)) {
        if (!get_blob(in, &e->meta) || e->meta.len == 0) return false;
        e->flags &= (uint8_t)~EFFECT_META;
    }

    switch (e->kind) {
    case EFFECT_PUT:
    case EFFECT_IMPORT:
    case EFFECT_ADD: return decode_typed_value(in, e);
    case EFFECT_REMOVE: return get_blob(in, &e->field);
    case EFFECT_EXPIRY: return get_i64(in, &e->expires_at_ms);
    case EFFECT_REMOVE_RANGE: return get_blob(in, &e->field) && get_blob(in, &e->value);
    case EFFECT_RENAME: return get_blob(in, &e->value);
    case EFFECT_FREE_PAGES:
    case EFFECT_DELETE:
    case EFFECT_FLUSH: return true;
    case EFFECT_KIND_END: break;
    }
    return false;
}

enum effect_result effect_decode(struct cursor *in, struct effect *out)
{
    struct cursor at = *in;
    struct effect e = {0};

    if (cursor_remaining(in) == 0) return EFFECT_END;
    if (!decode_effect_fields(&at, &e) || !effect_is_valid(&e)) return EFFECT_MALFORMED;
    *in = at;
    *out = e;
    return EFFECT_OK;
}

/* If a log entry starts with this byte instead of an effect kind, metadata for the whole
 * entry follows. */
enum { ENTRY_META = 0 };

void entry_encode_meta(struct buf *out, struct bytes meta)
{
    check(meta.len > 0 && meta.len <= ITEM_META_MAX);

    buf_put_u8(out, ENTRY_META);
    buf_put_blob(out, meta);
}

struct cursor entry_effects_cursor(struct bytes payload, struct bytes *meta)
{
    const struct cursor in = cursor_of(payload);
    struct cursor after_meta = in;
    struct bytes found = {NULL, 0};
    uint8_t kind;
    const bool has_meta = get_u8(&after_meta, &kind) && kind == ENTRY_META &&
                          get_blob(&after_meta, &found) && found.len > 0 &&
                          found.len <= ITEM_META_MAX;

    if (meta != NULL) *meta = has_meta ? found : (struct bytes){NULL, 0};
    return has_meta ? after_meta : in;
}
