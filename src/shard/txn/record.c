/* SPDX-License-Identifier: Apache-2.0 */
/* Stores a transaction's record in system items. See record.h. */
#include "shard/txn/record.h"

#include "shard/corruption.h"
#include "shard/txn/claims.h"

enum { FORMAT_NARROW = 1, FORMAT_WIDE = 2 };
enum { ID_BYTES = 4 + 8 + 8, KEY_BYTES = 1 + ID_BYTES + 4 };

static struct bytes txn_item_key(uint8_t scratch[KEY_BYTES], const struct txn_id *id, uint32_t part)
{
    scratch[0] = SYSTEM_TXN;
    store_u32le(scratch + 1, id->server.v);
    store_u64le(scratch + 5, id->incarnation.v);
    store_u64le(scratch + 13, id->number);
    store_u32le(scratch + 21, part);
    return (struct bytes){scratch, KEY_BYTES};
}

bool txn_parse_item_key(struct bytes key, struct txn_id *id, uint32_t *part)
{
    if (key.len != KEY_BYTES || key.at[0] != SYSTEM_TXN) return false;
    id->server.v = load_u32le(key.at + 1);
    id->incarnation.v = load_u64le(key.at + 5);
    id->number = load_u64le(key.at + 13);
    *part = load_u32le(key.at + 21);
    return true;
}

bool txn_parse_done_record(struct bytes record, struct bytes *groups)
{
    struct cursor in = cursor_of(record);
    uint8_t format, state, narrow = 0;
    uint32_t parts, wide = 0;

    if (!get_u8(&in, &format) || !get_u8(&in, &state) || state != TXN_DONE ||
        !get_u32(&in, &parts) ||
        !(format == FORMAT_WIDE ? get_u32(&in, &wide) : get_u8(&in, &narrow)))
        return false;
    *groups = (struct bytes){in.at, ((size_t)wide + narrow) * sizeof(uint32_t)};
    return groups->len <= cursor_remaining(&in);
}

struct bytes txn_bug_prepared_effects(struct bytes payload)
{
    struct cursor all = entry_effects_cursor(payload, NULL);
    struct bytes skipped;
    struct effect e;
    struct txn_id id;
    uint32_t part, parts, n;
    uint8_t format, state, n_groups;

    while (effect_decode(&all, &e) == EFFECT_OK) {
        struct cursor in = cursor_of(e.value);
        if ((e.flags & EFFECT_SYSTEM) != 0 && txn_parse_item_key(e.key, &id, &part) && part == 0 &&
            get_u8(&in, &format) && format == FORMAT_NARROW && get_u8(&in, &state) &&
            state == TXN_PREPARED && get_u32(&in, &parts) && parts == 1 && get_u8(&in, &n_groups) &&
            get_bytes(&in, n_groups * sizeof(uint32_t), &skipped) && get_u32(&in, &n) &&
            get_bytes(&in, n * sizeof(uint64_t), &skipped) && get_u32(&in, &n) &&
            get_bytes(&in, n, &skipped))
            return (struct bytes){in.at, cursor_remaining(&in)};
    }
    return payload;
}

uint64_t txn_id_hash(const struct txn_id *id)
{
    uint8_t scratch[KEY_BYTES];

    return hash64(txn_item_key(scratch, id, 0));
}

bool txn_record_find_item(struct shard *s, const struct txn_id *id, uint32_t part,
                          struct item *item)
{
    uint8_t scratch[KEY_BYTES];
    const bool found = store_find_system_item(s->store, txn_item_key(scratch, id, part), item);

    if (shard_is_halted(s)) s->is_ready = false;
    return found;
}

void txn_record_load(struct txn_record_reader *r, size_t len)
{
    struct item item;

    for (; r->bytes.len < len && r->n_loaded < r->n_parts; r->n_loaded++) {
        if (!txn_record_find_item(r->shard, r->id, r->n_loaded, &item)) {
            check(shard_is_halted(r->shard));
            r->is_corrupt = true;
            return;
        }
        buf_put(&r->bytes, item.value.at, item.value.len);
    }
}

size_t txn_record_skip(struct txn_record_reader *r, size_t len)
{
    txn_record_load(r, r->at + len);
    if (r->is_corrupt) return 0;
    r->at += len;
    check(r->at <= r->bytes.len);
    return r->at - len;
}

uint32_t txn_record_read_number(struct txn_record_reader *r, size_t len)
{
    const size_t at = txn_record_skip(r, len);

    if (r->is_corrupt) return 0;
    return len == 1 ? r->bytes.at[at] : load_u32le(r->bytes.at + at);
}

struct txn_record_head txn_record_open(struct txn_record_reader *r, struct shard *s,
                                       const struct txn_id *id)
{
    struct txn_record_head h = {0};

    *r = (struct txn_record_reader){s, id, buf_new(s->config.mem), .n_parts = 1};
    const uint32_t format = txn_record_read_number(r, 1), state = txn_record_read_number(r, 1);
    if (r->is_corrupt) return h;
    check(format == FORMAT_NARROW || format == FORMAT_WIDE);
    check(state > TXN_NO_RECORD && state < TXN_STATE_END);
    h.state = (enum txn_state)state;
    r->n_parts = txn_record_read_number(r, 4);
    h.groups_len = txn_record_read_number(r, format == FORMAT_WIDE ? 4 : 1) * sizeof(uint32_t);
    h.groups_at = txn_record_skip(r, h.groups_len);
    if (h.state == TXN_PREPARED) h.claims_len = txn_record_read_number(r, 4) * sizeof(uint64_t);
    h.claims_at = txn_record_skip(r, h.claims_len);
    return h;
}

struct entry_time txn_record_read_times(struct txn_record_reader *r, enum txn_state state)
{
    if (state == TXN_PREPARED) (void)txn_record_skip(r, txn_record_read_number(r, 4));
    txn_record_load(r, r->at + TXN_TIMES_BYTES_MAX);
    if (r->is_corrupt) return (struct entry_time){0};

    const struct bytes rest = {r->bytes.at + r->at, r->bytes.len - r->at};
    if (state == TXN_PREPARED) return entry_time_decode(rest);
    if (rest.len < sizeof(uint64_t)) return (struct entry_time){0};
    return (struct entry_time){.commit_ms = (int64_t)load_u64le(rest.at), .is_level_5 = true};
}

void txn_record_encode_header(struct buf *out, const struct txn *txn, enum txn_state state)
{
    const uint32_t n = txn_n_groups(txn);

    buf_put_u8(out, n > TXN_LEVEL_3_GROUPS ? FORMAT_WIDE : FORMAT_NARROW);
    buf_put_u8(out, (uint8_t)state);
    buf_put_u32(out, 0);
    if (n > TXN_LEVEL_3_GROUPS)
        buf_put_u32(out, n);
    else
        buf_put_u8(out, (uint8_t)n);
    buf_put(out, txn->groups.at, txn->groups.len);
}

static void emit_record_part(struct shard *s, const struct txn_id *id, uint32_t part,
                             struct bytes value, uint8_t flags)
{
    uint8_t scratch[KEY_BYTES];
    const struct effect e = {
        .kind = value.len > 0 ? EFFECT_PUT : EFFECT_DELETE,
        .flags = EFFECT_SYSTEM | flags,
        .type = value.len > 0 ? ITEM_STRING : ITEM_NONE,
        .key = txn_item_key(scratch, id, part),
        .value = value,
    };

    shard_emit_effect(s, &e);
}

void txn_record_clear_parts(struct shard *s, const struct txn_id *id, uint32_t from, uint32_t upto)
{
    for (uint32_t i = upto; i-- > from;)
        emit_record_part(s, id, i, (struct bytes){NULL, 0}, 0);
}

void txn_record_emit(struct shard *s, const struct txn_id *id, const struct buf *record,
                     uint32_t old_parts)
{
    const uint32_t parts = (uint32_t)((record->len - 1) / SYSTEM_VALUE_MAX + 1);

    store_u32le(record->at + 2, parts);
    txn_record_clear_parts(s, id, parts, old_parts);
    for (uint32_t i = parts; i-- > 0;) {
        const size_t from = (size_t)i * SYSTEM_VALUE_MAX;
        const size_t left = record->len - from;
        const struct bytes part = {record->at + from,
                                   left < SYSTEM_VALUE_MAX ? left : SYSTEM_VALUE_MAX};
        emit_record_part(s, id, i, part, i >= old_parts ? EFFECT_CREATED : 0);
    }
}
