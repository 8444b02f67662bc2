/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes plans, and divides large entries into pieces. See plan.h. */
#include "mirror/target/plan.h"

#include "base/hash.h"
#include "base/minmax.h"
#include "data/collection/batch.h"
#include "data/collection/chunks.h"

enum { UNCHUNKED_STRING_BYTES_MAX = 2 << 20 };

/* Appends an operation without its payload, and returns the offset of the payload. */
static size_t begin_operation(struct buf *plan, const struct operation *op,
                              enum operation_kind kind)
{
    buf_put_u8(plan, (uint8_t)kind);
    buf_put_u8(plan, op->flags);
    buf_put_blob(plan, op->keyspace);
    buf_put_u16(plan, (uint16_t)op->first_slot);
    buf_put_u16(plan, (uint16_t)op->last_slot);
    buf_put_u32(plan, 0);
    return plan->len;
}

static void end_operation(struct buf *plan, size_t payload_at)
{
    store_u32le(plan->at + payload_at - sizeof(uint32_t), (uint32_t)(plan->len - payload_at));
}

static void add_with_payload(struct buf *plan, const struct operation *op, enum operation_kind kind,
                             struct bytes payload)
{
    const size_t at = begin_operation(plan, op, kind);

    buf_put(plan, payload.at, payload.len);
    end_operation(plan, at);
}

void plan_add(struct buf *plan, const struct operation *op)
{
    add_with_payload(plan, op, op->kind, op->payload);
}

void plan_add_command(struct buf *plan, const struct bytes *args, uint32_t n_args)
{
    const size_t at = begin_operation(plan, &(struct operation){0}, OP_COMMAND);

    for (uint32_t i = 0; i < n_args; i++)
        buf_put_blob(plan, args[i]);
    end_operation(plan, at);
}

bool plan_next(struct cursor *in, struct operation *out)
{
    struct cursor at = *in;
    uint16_t first, last;
    uint32_t len;
    uint8_t kind;

    if (!get_u8(&at, &kind) || kind == 0 || kind >= OP_KIND_END || !get_u8(&at, &out->flags) ||
        !get_blob(&at, &out->keyspace) || !get_u16(&at, &first) || !get_u16(&at, &last) ||
        first > last || last >= SLOTS || !get_u32(&at, &len) || !get_bytes(&at, len, &out->payload))
        return false;
    out->kind = (enum operation_kind)kind;
    out->first_slot = first;
    out->last_slot = last;
    *in = at;
    return true;
}

/* ---- reordering ---- */

/* Returns whether earlier changes of the keyspace's keys must precede `commands`. A new keyspace
 * takes its prefix from `default`. */
static bool commands_depend_on(struct bytes commands, struct bytes keyspace)
{
    struct operation op;

    for (struct cursor in = cursor_of(commands); plan_next(&in, &op);)
        if (bytes_equal(op.keyspace, keyspace) ||
            (op.kind == OP_CREATE && bytes_equal_str(keyspace, "default")))
            return true;
    return false;
}

void plan_move_dependencies(struct buf *plan, struct buf *changes, struct bytes commands)
{
    struct buf retained = buf_new(changes->mem);
    struct operation op;

    for (struct cursor in = cursor_of(buf_bytes(changes)); plan_next(&in, &op);)
        plan_add(commands_depend_on(commands, op.keyspace) ? plan : &retained, &op);
    buf_free(changes);
    *changes = retained;
}

/* ---- dividing an entry ---- */

static void add_effect(struct buf *plan, const struct operation *entry, const struct effect *e)
{
    const size_t at = begin_operation(plan, entry, OP_EFFECTS);

    effect_encode(plan, e);
    end_operation(plan, at);
}

static bool is_large_string(const struct operation *entry, const struct effect *e)
{
    return e->kind == EFFECT_PUT && e->field.len == 0 &&
           e->value.len > UNCHUNKED_STRING_BYTES_MAX && (entry->flags & OP_IS_LEADERLESS) == 0;
}

/* Writes a large string in chunks, as APPEND does. Every later effect on a plain string also
 * applies to a chunked string. */
static void add_large_string(struct buf *plan, const struct operation *entry,
                             const struct effect *e)
{
    uint8_t field[CHUNK_KEY_BYTES];

    add_effect(plan, entry, &(struct effect){.kind = EFFECT_DELETE, .key = e->key});
    for (size_t at = 0; at < e->value.len; at += PLAN_PIECE_BYTES)
        add_effect(plan, entry,
                   &(struct effect){
                       .kind = EFFECT_PUT,
                       .flags = at == 0 ? EFFECT_CREATED : 0,
                       .type = ITEM_CHUNKED_STRING,
                       .key = e->key,
                       .field = chunks_encode_key(field, at),
                       .value = {e->value.at + at, min_u64(e->value.len - at, PLAN_PIECE_BYTES)}});
    if (e->expires_at_ms == 0) return;
    add_effect(
        plan, entry,
        &(struct effect){.kind = EFFECT_EXPIRY, .key = e->key, .expires_at_ms = e->expires_at_ms});
}

/* Returns whether the target accepts a piece that ends between two effects. A collection must then
 * have an element, and the two indexes of a sorted set must agree (data/run/mirror_effects.c). */
static bool may_divide(const struct operation *entry, const struct effect *previous,
                       const struct effect *next)
{
    if (!bytes_equal(previous->key, next->key)) return true;
    return (entry->flags & OP_IS_LEADERLESS) == 0 && previous->kind == EFFECT_PUT &&
           (previous->field.len == 0 || !effect_is_batch(previous) || previous->type != ITEM_ZSET);
}

static void add_piece(struct buf *plan, const struct operation *entry, enum operation_kind kind,
                      const uint8_t *from, const uint8_t *to)
{
    if (from < to) add_with_payload(plan, entry, kind, (struct bytes){from, (size_t)(to - from)});
}

bool plan_add_entry(struct buf *plan, const struct operation *entry, bool skips_flush)
{
    struct cursor in = cursor_of(entry->payload);
    const uint8_t *piece = in.at, *at = in.at;
    struct effect e, previous = {0};
    enum effect_result result;

    for (; (result = effect_decode(&in, &e)) == EFFECT_OK; previous = e, at = in.at) {
        const bool stands_alone = e.kind == EFFECT_FLUSH || e.kind == EFFECT_RENAME ||
                                  is_large_string(entry, &e);
        if (stands_alone || (at - piece >= PLAN_PIECE_BYTES && may_divide(entry, &previous, &e))) {
            add_piece(plan, entry, OP_EFFECTS, piece, at);
            piece = stands_alone ? in.at : at;
        }
        if (e.kind == EFFECT_RENAME) add_piece(plan, entry, OP_RENAME, at, in.at);
        if (e.kind == EFFECT_FLUSH && !(skips_flush && at == entry->payload.at))
            add_with_payload(plan, entry, OP_FLUSH, BYTES_OF(""));
        if (is_large_string(entry, &e)) add_large_string(plan, entry, &e);
    }
    add_piece(plan, entry, OP_EFFECTS, piece, at);
    return result == EFFECT_END;
}
