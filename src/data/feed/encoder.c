/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes effects as the content of a change feed entry, in steps. See encoder.h. */
#include "data/feed/encoder.h"

#include "base/hash.h"
#include "data/feed/portable_item.h"

/* The fixed cost of decoding an effect, charged to the work budget as this many bytes. */
enum { EFFECT_WORK = 32 };

static void charge_budget(size_t *budget, size_t work)
{
    *budget -= work < *budget ? work : *budget;
}

void feed_encoder_begin(struct feed_encoder *enc, enum feed_form form, struct feed_filter filter,
                        struct buf *out)
{
    *enc = (struct feed_encoder){.filter = filter, .last_slot = SLOTS - 1, .form = form};
    if (form == FEED_JSON) buf_put_u8(out, '[');
}

void feed_encoder_end(struct feed_encoder *enc, struct buf *out)
{
    if (enc->form == FEED_JSON) buf_put_u8(out, ']');
}

void feed_encoder_add(struct feed_encoder *enc, struct bytes payload)
{
    enc->effects = entry_effects_cursor(payload, NULL);
}

static void begin_change(struct feed_encoder *enc, struct feed_change *c, struct buf *out)
{
    c->first_slot = enc->first_slot;
    c->last_slot = enc->last_slot;
    feed_change_begin(&enc->writer, out, c);
    enc->n_changes++;
}

void feed_encoder_put_flush(struct feed_encoder *enc, struct buf *out)
{
    if (enc->form == FEED_JSON) {
        begin_change(enc, &(struct feed_change){.op = FEED_FLUSH}, out);
    } else {
        effect_encode(out, &(struct effect){.kind = EFFECT_FLUSH});
        enc->n_changes++;
    }
}

void feed_encoder_put_snapshot_end(struct feed_encoder *enc, struct buf *out)
{
    if (enc->form == FEED_JSON)
        begin_change(enc, &(struct feed_change){.op = FEED_SNAPSHOT_END}, out);
}

static bool is_key_included(const struct feed_encoder *enc, struct bytes key)
{
    return enc->filter.includes_key == NULL || enc->filter.includes_key(enc->filter.ctx, key);
}

static bool is_portable_included(const struct feed_encoder *enc, const struct effect *e)
{
    struct bytes name;

    if (portable_effect_key(e, &name)) return is_key_included(enc, name);
    return enc->filter.includes_key == NULL || e->key.at[0] == SYSTEM_LOCK ||
           e->key.at[0] == SYSTEM_FENCING_TOKEN;
}

/* Starts encoding `e`, whose encoded form is `raw`, unless the filter excludes it. Returns false if
 * the effect cannot be expressed, so that the reader would miss data. */
static bool begin_effect(struct feed_encoder *enc, struct effect *e, struct bytes raw,
                         struct buf *out)
{
    const bool is_portable = enc->form == FEED_FULL && effect_is_portable(e);

    if (!is_portable && !feed_effect_changes_user_data(e)) return true;
    const bool is_included = is_portable ? is_portable_included(enc, e)
                                         : e->kind == EFFECT_FLUSH || is_key_included(enc, e->key);

    if (e->kind == EFFECT_RENAME && is_key_included(enc, e->value) != is_included) {
        if (!is_included) {
            if (enc->filter.on_renamed_in == NULL) return false;
            enc->filter.on_renamed_in(enc->filter.ctx, e->value);
            return true;
        }
        *e = (struct effect){.kind = EFFECT_DELETE, .flags = EFFECT_WAS_COLLECTION, .key = e->key};
        raw.len = 0;
        if (enc->form != FEED_JSON) effect_encode(out, e);
    }
    if (!is_included) return true;
    if (enc->form == FEED_JSON) return feed_changes_open(&enc->changes, e);
    enc->raw = raw;
    enc->n_changes++;
    return true;
}

/* Continues the current effect. Returns false if the budget is used up before its end. */
static bool continue_effect(struct feed_encoder *enc, size_t *budget, struct buf *out)
{
    struct feed_change c;

    if (enc->raw.len > 0) {
        const size_t len = enc->raw.len < *budget ? enc->raw.len : *budget;
        buf_put(out, enc->raw.at, len);
        enc->raw = (struct bytes){enc->raw.at + len, enc->raw.len - len};
        *budget -= len;
        return enc->raw.len == 0;
    }
    while (feed_change_continue(&enc->writer, out, budget) && *budget > 0) {
        const size_t before = out->len;
        if (!feed_changes_next(&enc->changes, &c)) return true;
        begin_change(enc, &c, out);
        charge_budget(budget, out->len - before);
    }
    return false;
}

enum feed_result feed_encoder_step(struct feed_encoder *enc, size_t *budget, struct buf *out)
{
    struct effect e;

    while (continue_effect(enc, budget, out)) {
        const uint8_t *start = enc->effects.at;
        if (start == enc->effects.end) return FEED_DONE;
        if (effect_decode(&enc->effects, &e) != EFFECT_OK) return FEED_MALFORMED;
        /* Decoding validates each element of a batch effect. */
        const bool is_batch = e.field.len > 0 && effect_is_batch(&e);
        charge_budget(budget, EFFECT_WORK + e.key.len + e.field.len + (is_batch ? e.value.len : 0));
        if (!begin_effect(enc, &e, (struct bytes){start, (size_t)(enc->effects.at - start)}, out))
            return FEED_GAP;
    }
    return FEED_MORE;
}
