/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes, decodes and validates the batches of a resharding. See batch.h. */
#include "shard/reshard/batch.h"

#include "base/check.h"
#include "data/json/stored/edit_effect.h"
#include "data/type.h"
#include "shard/reshard/reshard.h"
#include "shard/txn/record_codec.h"

enum { FORMAT_PLAIN = 1, FORMAT_POSITION };
enum { POSITION_HAS_PARTIAL_TREE = 1, POSITION_HAS_GAPS = 2, POSITION_FLAGS_ALL = 3 };
enum { RECORD_BYTES = 1 + 7 * 8 + 1, POSITION_BYTES = 6 * 8 + 1 };
enum { KIND_BATCH = 1, KIND_REPLY };

/* ---- the stream position ---- */

static void encode_position(uint8_t out[POSITION_BYTES], const struct stream_position *p)
{
    const uint64_t numbers[] = {p->next_place, p->key_hash, p->index.v,
                                p->offset,     p->term.v,   p->n_trees};

    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++)
        store_u64le(out + i * sizeof *numbers, numbers[i]);
    out[POSITION_BYTES - 1] = (p->has_partial_tree ? POSITION_HAS_PARTIAL_TREE : 0) |
                              (p->has_gaps ? POSITION_HAS_GAPS : 0);
}

static bool decode_position(struct cursor *in, struct stream_position *out)
{
    uint8_t flags;

    if (!get_u64(in, &out->next_place) || !get_u64(in, &out->key_hash) ||
        !get_u64(in, &out->index.v) || !get_u64(in, &out->offset) || !get_u64(in, &out->term.v) ||
        !get_u64(in, &out->n_trees) || !get_u8(in, &flags))
        return false;
    out->has_partial_tree = (flags & POSITION_HAS_PARTIAL_TREE) != 0;
    out->has_gaps = (flags & POSITION_HAS_GAPS) != 0;
    return (flags & ~POSITION_FLAGS_ALL) == 0;
}

/* ---- the stream record ---- */

struct bytes stream_record_key(uint8_t out[STREAM_KEY_BYTES], struct group_id source)
{
    out[0] = SYSTEM_RESHARD;
    store_u32le(out + 1, source.v);
    return (struct bytes){out, STREAM_KEY_BYTES};
}

bool stream_record_decode(struct bytes key, struct bytes value, struct stream_record *out)
{
    struct cursor in = cursor_of(value);
    uint8_t format;

    if (key.len != STREAM_KEY_BYTES || key.at[0] != SYSTEM_RESHARD) return false;
    out->source.v = load_u32le(key.at + 1);
    if (!get_u8(&in, &format) || (format != FORMAT_PLAIN && format != FORMAT_POSITION))
        return false;
    out->has_position = format == FORMAT_POSITION;
    out->position = (struct stream_position){0};
    return get_u64(&in, &out->id) && get_u64(&in, &out->sequence) && get_u64(&in, &out->round) &&
           get_u64(&in, &out->index.v) && get_u64(&in, &out->term.v) &&
           get_u64(&in, &out->request_ids_max) && get_u64(&in, &out->last_token) &&
           get_u8(&in, &out->flags) && out->sequence > 0 && (out->flags & ~STREAM_FLAGS_ALL) == 0 &&
           (!out->has_position || decode_position(&in, &out->position)) &&
           cursor_remaining(&in) == 0;
}

static size_t record_value_bytes(const struct stream_record *record)
{
    return RECORD_BYTES + (record->has_position ? POSITION_BYTES : 0);
}

/* The effect has 14 bytes besides the key and the value. */
size_t batch_header_bytes(const struct stream_record *record)
{
    return 14 + STREAM_KEY_BYTES + record_value_bytes(record);
}

static uint8_t header_effect_flags(const struct stream_record *record)
{
    const bool is_new = record->sequence == 1 && (record->flags & STREAM_IS_TAKEOVER) == 0;

    return EFFECT_SYSTEM | (is_new ? EFFECT_CREATED : 0);
}

bool reshard_item_is_newer(struct bytes key, struct bytes theirs, struct bytes ours)
{
    struct stream_record a, b;

    if (key.at[0] != SYSTEM_RESHARD) return bytes_compare(theirs, ours) > 0;
    return stream_record_decode(key, theirs, &a) && stream_record_decode(key, ours, &b) &&
           a.sequence > b.sequence;
}

void stream_record_encode(struct buf *out, const struct stream_record *r)
{
    const uint64_t numbers[] = {r->id,     r->sequence,        r->round,     r->index.v,
                                r->term.v, r->request_ids_max, r->last_token};
    uint8_t key[STREAM_KEY_BYTES], value[RECORD_BYTES + POSITION_BYTES];

    value[0] = r->has_position ? FORMAT_POSITION : FORMAT_PLAIN;
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++)
        store_u64le(value + 1 + i * sizeof *numbers, numbers[i]);
    value[RECORD_BYTES - 1] = r->flags;
    encode_position(value + RECORD_BYTES, &r->position);
    effect_encode(out, &(struct effect){.kind = EFFECT_PUT,
                                        .flags = header_effect_flags(r),
                                        .type = ITEM_STRING,
                                        .key = stream_record_key(key, r->source),
                                        .value = {value, record_value_bytes(r)}});
}

void batch_set_header(struct buf *batch, const struct stream_record *record)
{
    struct buf head = buf_new(batch->mem);

    stream_record_encode(&head, record);
    check(head.len == batch_header_bytes(record) && batch->len >= head.len);
    memcpy(batch->at, head.at, head.len);
    buf_free(&head);
}

static bool decode_header(struct cursor *in, struct stream_record *out)
{
    struct effect e;

    return effect_decode(in, &e) == EFFECT_OK && e.kind == EFFECT_PUT && e.type == ITEM_STRING &&
           stream_record_decode(e.key, e.value, out) && e.flags == header_effect_flags(out);
}

bool reshard_entry_is_batch(struct bytes payload)
{
    struct cursor in = cursor_of(payload);
    struct stream_record record;

    return decode_header(&in, &record);
}

/* ---- batches ---- */

static bool is_valid_import(const struct effect *e)
{
    if (e->type == ITEM_EXTERNAL_VALUE) return true;
    if (e->type == ITEM_PAGE) return page_is_valid(e->value);
    return data_type_of(e->type)->tree.is_valid_record(e->value);
}

static bool is_valid_key_effect(const struct effect *e)
{
    if (e->meta.len > 0 || e->type == ITEM_TOMBSTONE || e->kind == EFFECT_FLUSH) return false;
    return e->kind != EFFECT_IMPORT || is_valid_import(e);
}

enum { ORIGIN_FIRST = 1, ORIGIN_FURTHER };

struct bytes sibling_origin_encode(uint8_t out[SIBLING_ORIGIN_BYTES], struct sibling_origin origin)
{
    out[0] = origin.is_first ? ORIGIN_FIRST : ORIGIN_FURTHER;
    store_u64le(out + 1, origin.id);
    return (struct bytes){out, SIBLING_ORIGIN_BYTES};
}

bool sibling_origin_decode(struct bytes meta, struct sibling_origin *out)
{
    if (meta.len != SIBLING_ORIGIN_BYTES) return false;
    *out = (struct sibling_origin){meta.at[0] == ORIGIN_FIRST, load_u64le(meta.at + 1)};
    return meta.at[0] == ORIGIN_FIRST || meta.at[0] == ORIGIN_FURTHER;
}

/* Returns whether `e` writes a valid node of a JSON document. */
static bool is_json_node_put(const struct effect *e)
{
    return e->kind == EFFECT_PUT && e->type == ITEM_JSON && e->field.len > 0 &&
           !effect_is_json_edit(e) && json_accepts_effect(NULL, e) && !json_key_is_header(e->field);
}

/* The destination also compares each effect with the stored key (data/mirror_effects.h). */
static bool is_valid_logical_key_effect(const struct effect *e)
{
    struct sibling_origin origin;

    if (e->type == ITEM_TOMBSTONE || e->type == ITEM_CHUNKED_STRING) return false;
    if (e->meta.len > 0 && is_json_node_put(e))
        return sibling_origin_decode(e->meta, &origin) && !origin.is_first;
    if (e->meta.len > 0)
        return e->kind == EFFECT_PUT && e->type == ITEM_STRING && e->field.len == 0 &&
               sibling_origin_decode(e->meta, &origin);
    return e->kind == EFFECT_PUT || e->kind == EFFECT_EXPIRY || e->kind == EFFECT_DELETE ||
           ((e->kind == EFFECT_REMOVE || e->kind == EFFECT_REMOVE_RANGE) && e->field.len > 0);
}

static bool is_valid_logical_system_effect(const struct effect *e)
{
    const size_t id_at = e->key.at[0] == SYSTEM_PAXOS_DEDUP ? 3 : 1;
    struct dedup_value record;

    if (e->kind != EFFECT_PUT || e->type != ITEM_STRING || e->meta.len > 0 || e->key.len <= id_at)
        return false;
    if (e->key.at[0] == SYSTEM_FORMER_LOG) return reshard_is_inherited_item(e->key);
    return (e->key.at[0] == SYSTEM_DEDUP || e->key.at[0] == SYSTEM_PAXOS_DEDUP) &&
           e->key.len - id_at <= SHARD_REQUEST_ID_MAX && dedup_value_decode(e->value, &record);
}

static bool is_lock_item(const struct effect *e)
{
    return e->key.at[0] == SYSTEM_LOCK || e->key.at[0] == SYSTEM_ATTACHMENT;
}

bool batch_allows_system_effect(const struct effect *e)
{
    const uint8_t kind = e->key.at[0];

    if (e->key.len < 2) return false;
    if (e->kind == EFFECT_DELETE)
        return (is_lock_item(e) || kind == SYSTEM_MIRROR_RECORD) && e->flags == EFFECT_SYSTEM;
    return e->kind == EFFECT_PUT && e->type == ITEM_STRING &&
           (kind == SYSTEM_DEDUP || is_lock_item(e) || kind == SYSTEM_MIRROR ||
            kind == SYSTEM_FORMER_LOG || kind == SYSTEM_MIRROR_RECORD);
}

/* Validates a system item in a batch. A malformed lock would crash every leader of the destination
 * shard. A malformed request id would only make that request's retry fail. */
static bool is_valid_system_effect(const struct effect *e)
{
    return batch_allows_system_effect(e) &&
           (e->kind != EFFECT_PUT || !is_lock_item(e) || lock_item_is_valid(e));
}

static bool is_valid_effect(const struct stream_record *record, const struct effect *e)
{
    const bool is_system = (e->flags & EFFECT_SYSTEM) != 0;

    if ((record->flags & STREAM_IS_LOGICAL) != 0)
        return is_system ? is_valid_logical_system_effect(e) : is_valid_logical_key_effect(e);
    return is_system ? is_valid_system_effect(e) : is_valid_key_effect(e);
}

bool reshard_batch_decode(struct bytes encoded, struct reshard_batch *out)
{
    struct cursor in = cursor_of(encoded);
    struct effect e;
    enum effect_result result;
    bool in_section_3 = false;

    if (!decode_header(&in, &out->record)) return false;
    const uint8_t *logged_end = in.at;
    while ((result = effect_decode(&in, &e)) == EFFECT_OK) {
        const bool is_system = (e.flags & EFFECT_SYSTEM) != 0;
        if ((in_section_3 && !is_system) || !is_valid_effect(&out->record, &e)) return false;
        in_section_3 = is_system;
        if (!is_system) logged_end = in.at;
    }
    out->logged = (struct bytes){encoded.at, (size_t)(logged_end - encoded.at)};
    out->merged = (struct bytes){logged_end, encoded.len - out->logged.len};
    return result == EFFECT_END;
}

/* ---- messages ---- */

void reshard_message_begin_batch(struct buf *out, uint32_t pass)
{
    buf_put_u8(out, KIND_BATCH);
    buf_put_u32(out, pass);
}

void reshard_message_encode_reply(struct buf *out, const struct batch_reply *reply)
{
    buf_put_u8(out, KIND_REPLY);
    buf_put_u32(out, reply->pass);
    buf_put_u32(out, reply->source.v);
    buf_put_u64(out, reply->id);
    buf_put_u8(out, (uint8_t)reply->status);
    buf_put_u64(out, reply->sequence);
    buf_put_u32(out, reply->leader.v);
    if (reply->has_position) encode_position(buf_extend(out, POSITION_BYTES), &reply->position);
    if (reply->status == BATCH_UNSUITABLE) buf_put(out, reply->key.at, reply->key.len);
}

static bool decode_reply(struct cursor *in, struct batch_reply *out)
{
    uint8_t status;

    if (!get_u32(in, &out->source.v) || !get_u64(in, &out->id) || !get_u8(in, &status))
        return false;
    if (status < BATCH_COMMITTED || status >= BATCH_STATUS_END) return false;
    out->status = (enum batch_status)status;
    if (!get_u64(in, &out->sequence) || !get_u32(in, &out->leader.v)) return false;
    if (out->status == BATCH_UNSUITABLE) {
        out->key = failed_key_of((struct bytes){in->at, cursor_remaining(in)});
        return out->key.len == cursor_remaining(in);
    }
    out->has_position = cursor_remaining(in) > 0;
    return (!out->has_position || decode_position(in, &out->position)) && cursor_remaining(in) == 0;
}

bool reshard_message_decode(struct bytes body, struct reshard_message *out)
{
    struct cursor in = cursor_of(body);
    uint8_t kind;

    *out = (struct reshard_message){0};
    if (!get_u8(&in, &kind) || !get_u32(&in, &out->reply.pass)) return false;
    out->is_reply = kind == KIND_REPLY;
    if (out->is_reply) return decode_reply(&in, &out->reply);
    return kind == KIND_BATCH &&
           reshard_batch_decode((struct bytes){in.at, cursor_remaining(&in)}, &out->batch);
}
