/* SPDX-License-Identifier: Apache-2.0 */
/* Stores a transaction's record in system items. See record.h. */
#include "shard/txn/record.h"

#include "base/minmax.h"
#include "shard/txn/claims.h"

enum { FORMAT_NARROW = 1, FORMAT_WIDE = 2, FORMAT_NUMBERED = 3 };
enum { ID_BYTES = 4 + 8 + 8, KEY_BYTES = 1 + ID_BYTES + 4, NUMBERED_KEY_BYTES = 1 + 4 + 4 };

static void store_id(uint8_t *at, const struct txn_id *id)
{
    store_u32le(at, id->server.v);
    store_u64le(at + 4, id->incarnation.v);
    store_u64le(at + 12, id->number);
}

static struct txn_id load_id(const uint8_t *at)
{
    return (struct txn_id){{load_u32le(at)}, {load_u64le(at + 4)}, load_u64le(at + 12)};
}

static struct bytes txn_item_key(uint8_t scratch[KEY_BYTES], struct txn_record_key key,
                                 uint32_t part)
{
    const size_t len = key.number != 0 ? NUMBERED_KEY_BYTES : KEY_BYTES;

    scratch[0] = SYSTEM_TXN;
    if (key.number != 0)
        store_u32le(scratch + 1, key.number);
    else
        store_id(scratch + 1, &key.id);
    store_u32le(scratch + len - sizeof part, part);
    return (struct bytes){scratch, len};
}

bool txn_parse_item_key(struct bytes key, struct txn_record_key *out, uint32_t *part)
{
    if ((key.len != KEY_BYTES && key.len != NUMBERED_KEY_BYTES) || key.at[0] != SYSTEM_TXN)
        return false;
    *part = load_u32le(key.at + key.len - sizeof *part);
    if (key.len == KEY_BYTES) {
        *out = (struct txn_record_key){.id = load_id(key.at + 1)};
        return true;
    }
    *out = (struct txn_record_key){.number = load_u32le(key.at + 1)};
    return out->number != 0 && out->number <= TXN_OPEN_MAX;
}

bool txn_parse_record(const struct txn_record_key *key, struct bytes record, struct txn_record *out)
{
    struct cursor in = cursor_of(record);
    struct bytes id = {NULL, 0};
    uint8_t format, state, narrow = 0;
    uint32_t parts, wide = 0;

    if (!get_u8(&in, &format) || !get_u8(&in, &state) || !get_u32(&in, &parts) ||
        (state != TXN_PREPARED && state != TXN_DONE) ||
        (format == FORMAT_NUMBERED && !get_bytes(&in, ID_BYTES, &id)) ||
        !(format == FORMAT_NARROW ? get_u8(&in, &narrow) : get_u32(&in, &wide)) ||
        !get_bytes(&in, ((size_t)wide + narrow) * sizeof(uint32_t), &out->txn.groups))
        return false;
    out->txn.id = id.len > 0 ? load_id(id.at) : key->id;
    out->state = (enum txn_state)state;
    out->rest = (struct bytes){in.at, cursor_remaining(&in)};
    return true;
}

struct bytes txn_bug_prepared_effects(struct bytes payload)
{
    struct cursor all = entry_effects_cursor(payload, NULL);
    struct bytes skipped;
    struct effect e;
    struct txn_record_key key;
    struct txn_record record;
    uint32_t part, n;

    while (effect_decode(&all, &e) == EFFECT_OK) {
        if ((e.flags & EFFECT_SYSTEM) == 0 || !txn_parse_item_key(e.key, &key, &part) ||
            part != 0 || e.value.len == SYSTEM_VALUE_MAX ||
            !txn_parse_record(&key, e.value, &record) || record.state != TXN_PREPARED)
            continue;
        struct cursor in = cursor_of(record.rest);
        if (get_u32(&in, &n) && get_bytes(&in, n * sizeof(uint64_t), &skipped) &&
            get_u32(&in, &n) && get_bytes(&in, n, &skipped))
            return (struct bytes){in.at, cursor_remaining(&in)};
    }
    return payload;
}

static uint64_t mix_bits(uint64_t x)
{
    x = (x ^ x >> 32) * UINT64_C(0x9e3779b97f4a7c15);
    return (x ^ x >> 32) * UINT64_C(0x9e3779b97f4a7c15);
}

/* The ids of one incarnation never collide. struct hmap mixes the bits of the result again. */
uint64_t txn_id_hash(const struct txn_id *id)
{
    return mix_bits(mix_bits(id->incarnation.v) + id->server.v) + id->number;
}

bool txn_record_find_item(struct shard *s, struct txn_record_key key, uint32_t part,
                          struct item *item)
{
    uint8_t scratch[KEY_BYTES];
    const bool found = store_find_system_item(s->store, txn_item_key(scratch, key, part), item);

    if (shard_is_halted(s)) s->is_ready = false;
    return found;
}

void txn_record_load(struct txn_record_reader *r, size_t len)
{
    struct item item;

    for (; r->bytes.len < len && r->n_loaded < r->n_parts; r->n_loaded++) {
        if (!txn_record_find_item(r->shard, r->key, r->n_loaded, &item)) {
            check(shard_is_halted(r->shard));
            r->is_corrupt = true;
            return;
        }
        buf_put(&r->bytes, item.value.at, item.value.len);
    }
}

/* Advances past the next `len` bytes and returns their offset. The WAL and the storage
 * engine have checksums, so a malformed record is a bug and aborts. */
static size_t txn_record_skip(struct txn_record_reader *r, size_t len)
{
    txn_record_load(r, r->at + len);
    if (r->is_corrupt) return 0;
    r->at += len;
    check(r->at <= r->bytes.len);
    return r->at - len;
}

/* Reads a u8 or a u32, as selected by `len` in bytes. */
static uint32_t txn_record_read_number(struct txn_record_reader *r, size_t len)
{
    const size_t at = txn_record_skip(r, len);

    if (r->is_corrupt) return 0;
    return len == 1 ? r->bytes.at[at] : load_u32le(r->bytes.at + at);
}

struct txn_record_head txn_record_open(struct txn_record_reader *r, struct shard *s,
                                       struct txn_record_key key, struct bytes first_part)
{
    struct txn_record_head h = {.id = key.id};

    *r = (struct txn_record_reader){s, key, buf_new(mem_temporary(s->config.mem)), .n_parts = 1,
                                    .n_loaded = first_part.len > 0};
    buf_put(&r->bytes, first_part.at, first_part.len);
    const uint32_t format = txn_record_read_number(r, 1), state = txn_record_read_number(r, 1);
    if (r->is_corrupt) return h;
    check(key.number != 0 ? format == FORMAT_NUMBERED
                          : format == FORMAT_NARROW || format == FORMAT_WIDE);
    check(state > TXN_NO_RECORD && state < TXN_STATE_END);
    h.state = (enum txn_state)state;
    r->n_parts = txn_record_read_number(r, 4);
    /* The id is in item 0, which is loaded. */
    if (format == FORMAT_NUMBERED) {
        const size_t id_at = txn_record_skip(r, ID_BYTES);
        h.id = load_id(r->bytes.at + id_at);
    }
    h.groups_len = txn_record_read_number(r, format == FORMAT_NARROW ? 1 : 4) * sizeof(uint32_t);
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

void txn_record_encode_header(struct buf *out, const struct txn *txn, enum txn_state state,
                              bool is_numbered)
{
    const uint32_t n = txn_n_groups(txn);
    const uint8_t format = is_numbered              ? FORMAT_NUMBERED
                           : n > TXN_LEVEL_3_GROUPS ? FORMAT_WIDE
                                                    : FORMAT_NARROW;

    buf_put_u8(out, format);
    buf_put_u8(out, (uint8_t)state);
    buf_put_u32(out, 0);
    if (is_numbered) store_id(buf_extend(out, ID_BYTES), &txn->id);
    if (format != FORMAT_NARROW)
        buf_put_u32(out, n);
    else
        buf_put_u8(out, (uint8_t)n);
    buf_put(out, txn->groups.at, txn->groups.len);
}

void txn_record_clear_parts(struct shard *s, struct txn_record_key key, uint32_t from,
                            uint32_t upto)
{
    uint8_t scratch[KEY_BYTES];

    for (uint32_t i = upto; i-- > from;)
        s->ops->emit_effect(s, &(struct effect){.kind = EFFECT_DELETE,
                                                .flags = EFFECT_SYSTEM,
                                                .key = txn_item_key(scratch, key, i)});
}

void txn_record_emit(struct shard *s, struct txn_record_key key, const struct buf *record,
                     uint32_t old_parts)
{
    const uint32_t parts = (uint32_t)((record->len - 1) / SYSTEM_VALUE_MAX + 1);

    uint8_t scratch[KEY_BYTES];
    store_u32le(record->at + 2, parts);
    txn_record_clear_parts(s, key, parts, old_parts);
    for (uint32_t i = parts; i-- > 0;) {
        const size_t from = (size_t)i * SYSTEM_VALUE_MAX;
        const struct bytes part = {record->at + from,
                                   min_u64(record->len - from, SYSTEM_VALUE_MAX)};
        /* Item 0 changes the shard's transaction state, which a cancellation would not undo. */
        if (s->view.is_in_steps && i == 0) s->ops->await_retry(s);
        if (s->view.is_in_steps) coroutine_charge(s->config.mem, part.len / 8);
        shard_emit_system_item(s, txn_item_key(scratch, key, i), part, i >= old_parts);
    }
}
