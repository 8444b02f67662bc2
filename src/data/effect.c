/* SPDX-License-Identifier: Apache-2.0 */
/* Validates, encodes and decodes effects, the logged state changes of commands. effect.h
 * describes the encoding. */
#include "data/effect.h"

#include "base/check.h"
#include "data/collection/collection.h"

static bool flags_fit(enum effect_kind kind, uint8_t flags)
{
    switch (kind) {
    case EFFECT_PUT:
        if ((flags & EFFECT_ENDED) != 0) return flags == EFFECT_ENDED;
        return (flags & ~(EFFECT_CREATED | EFFECT_SYSTEM)) == 0 ||
               flags == (EFFECT_CREATED | EFFECT_ORDERED);
    case EFFECT_IMPORT:
    case EFFECT_ADD: return (flags & ~EFFECT_CREATED) == 0;
    case EFFECT_CLEAR:
        if ((flags & ~EFFECT_ELEMENTS) == EFFECT_EVICTED) return true;
        if ((flags & EFFECT_EXPIRED) != 0 && (flags & EFFECT_ABSENT) != 0) return false;
        return (flags & ~(EFFECT_EXPIRED | EFFECT_SYSTEM | EFFECT_ABSENT | EFFECT_ELEMENTS)) == 0;
    case EFFECT_SWEEP: return flags == EFFECT_SYSTEM;
    case EFFECT_CUT:
    case EFFECT_RENAME:
    case EFFECT_REMOVE:
    case EFFECT_WIPE:
    case EFFECT_DEADLINE: return flags == 0;
    case EFFECT_KIND_END: break;
    }
    return false;
}

static bool system_sound(const struct effect *e)
{
    if ((e->flags & EFFECT_SYSTEM) == 0) return true;
    if (e->key.len == 0 || e->key.len > SYSTEM_KEY_MAX) return false;
    const size_t meta_max = e->key.at[0] == SYSTEM_AGREED ? SYSTEM_META_MAX : 0;
    return e->meta.len <= meta_max && e->field.len == 0 && e->value.len <= SYSTEM_VALUE_MAX &&
           e->deadline_ms == 0 && (e->flags & EFFECT_EXPIRED) == 0;
}

/* The value is not examined, because effect_encode_head() may not have its bytes. */
static bool import_is_sound(const struct effect *e)
{
    if (e->field.len > 0 || e->meta.len > 0 || e->value.len == 0) return false;
    if (item_has_fields(e->type)) return e->flags == EFFECT_CREATED;
    return (e->type == ITEM_PAGE || e->type == ITEM_APART) && e->flags == 0 &&
           e->key.len == PAGE_KEY_BYTES && e->deadline_ms == 0;
}

/* effect_encode() asserts that this function returns true, and effect_decode() rejects an
 * effect for which it returns false. */
bool effect_is_sound(const struct effect *e)
{
    const bool typed = e->kind == EFFECT_PUT || e->kind == EFFECT_ADD;

    if (!flags_fit(e->kind, e->flags)) return false;
    if (e->key.len > KEY_MAX || e->field.len > KEY_MAX) return false;
    if (e->value.len > VALUE_MAX || e->meta.len > ITEM_META_MAX) return false;
    if (e->deadline_ms < 0 || !system_sound(e)) return false;
    if (typed && (e->type <= ITEM_NONE || e->type >= ITEM_TYPE_END)) return false;
    if (typed && item_has_fields(e->type) != (e->field.len > 0)) return false;
    if (typed && (e->flags & EFFECT_ORDERED) != 0 && e->type != ITEM_HASH) return false;
    if (UNLIKELY(e->kind == EFFECT_IMPORT)) return import_is_sound(e);
    if (e->kind == EFFECT_CUT && e->field.len == 0) return false;
    if (e->field.len > 0 && !collection_takes(e)) return false;
    if (e->kind == EFFECT_RENAME && e->value.len > KEY_MAX) return false;
    return e->kind != EFFECT_WIPE || e->key.len == 0;
}

size_t effect_size_max(const struct effect *e)
{
    return e->key.len + e->field.len + e->meta.len + e->value.len + 64;
}

void effect_encode_head(struct buf *out, const struct effect *e)
{
    check(effect_is_sound(e));

    buf_put_u8(out, (uint8_t)e->kind);
    buf_put_u8(out, e->flags | (e->meta.len > 0 ? EFFECT_META : 0));
    buf_put_blob(out, e->key);
    if (UNLIKELY(e->meta.len > 0)) buf_put_blob(out, e->meta);

    switch (e->kind) {
    case EFFECT_PUT:
        buf_put_u8(out, (uint8_t)e->type);
        buf_put_u64(out, (uint64_t)e->deadline_ms);
        buf_put_blob(out, e->field);
        buf_put_varint(out, e->value.len);
        break;
    case EFFECT_ADD:
        buf_put_u8(out, (uint8_t)e->type);
        buf_put_u64(out, (uint64_t)e->deadline_ms);
        buf_put_blob(out, e->field);
        buf_put_u64(out, (uint64_t)e->delta);
        buf_put_varint(out, e->value.len);
        break;
    case EFFECT_IMPORT:
        buf_put_u8(out, (uint8_t)e->type);
        buf_put_u64(out, (uint64_t)e->deadline_ms);
        buf_put_varint(out, e->value.len);
        break;
    case EFFECT_REMOVE: buf_put_blob(out, e->field); break;
    case EFFECT_CUT:
        buf_put_blob(out, e->field);
        buf_put_blob(out, e->value);
        break;
    case EFFECT_RENAME: buf_put_blob(out, e->value); break;
    case EFFECT_DEADLINE: buf_put_u64(out, (uint64_t)e->deadline_ms); break;
    case EFFECT_SWEEP:
    case EFFECT_CLEAR:
    case EFFECT_WIPE:
    case EFFECT_KIND_END: break;
    }
}

void effect_encode(struct buf *out, const struct effect *e)
{
    buf_reserve(out, effect_size_max(e));
    effect_encode_head(out, e);
    if (e->kind == EFFECT_PUT || e->kind == EFFECT_ADD || e->kind == EFFECT_IMPORT)
        buf_put(out, e->value.at, e->value.len);
}

static bool get_i64(struct cursor *in, int64_t *out)
{
    uint64_t v;

    if (!get_u64(in, &v)) return false;
    *out = (int64_t)v;
    return true;
}

static bool get_typed(struct cursor *in, struct effect *e)
{
    uint8_t type;

    if (!get_u8(in, &type)) return false;
    e->type = (enum item_type)type;
    if (!get_i64(in, &e->deadline_ms)) return false;
    if (e->kind != EFFECT_IMPORT && !get_blob(in, &e->field)) return false;
    if (e->kind == EFFECT_ADD && !get_i64(in, &e->delta)) return false;
    return get_blob(in, &e->value);
}

static bool get_effect(struct cursor *in, struct effect *e)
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
    case EFFECT_ADD: return get_typed(in, e);
    case EFFECT_REMOVE: return get_blob(in, &e->field);
    case EFFECT_DEADLINE: return get_i64(in, &e->deadline_ms);
    case EFFECT_CUT: return get_blob(in, &e->field) && get_blob(in, &e->value);
    case EFFECT_RENAME: return get_blob(in, &e->value);
    case EFFECT_SWEEP:
    case EFFECT_CLEAR:
    case EFFECT_WIPE: return true;
    case EFFECT_KIND_END: break;
    }
    return false;
}

enum effect_result effect_decode(struct cursor *in, struct effect *out)
{
    struct cursor at = *in;
    struct effect e = {0};

    if (cursor_left(in) == 0) return EFFECT_END;
    if (!get_effect(&at, &e) || !effect_is_sound(&e)) return EFFECT_MALFORMED;
    *in = at;
    *out = e;
    return EFFECT_OK;
}

/* If a log entry starts with this byte instead of an effect kind, metadata for the whole
 * entry follows. */
enum { ENTRY_META = 0 };

void entry_put_meta(struct buf *out, struct bytes meta)
{
    check(meta.len > 0 && meta.len <= ITEM_META_MAX);

    buf_put_u8(out, ENTRY_META);
    buf_put_blob(out, meta);
}

struct cursor entry_effects(struct bytes payload, struct bytes *meta)
{
    const struct cursor in = cursor_of(payload);
    struct cursor behind = in;
    struct bytes found = {NULL, 0};
    uint8_t kind;
    const bool any = get_u8(&behind, &kind) && kind == ENTRY_META && get_blob(&behind, &found) &&
                     found.len > 0 && found.len <= ITEM_META_MAX;

    if (meta != NULL) *meta = any ? found : (struct bytes){NULL, 0};
    return any ? behind : in;
}
