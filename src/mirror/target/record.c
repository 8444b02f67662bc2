/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the records of `sennit mirror`. See record.h. */
#include "mirror/target/record.h"

#include "base/hash.h"
#include "mirror/feed/parse.h"

enum { RECORD_FORMAT = 1, RECORD_FORMAT_COMPLETENESS = 2 };

void mirror_record_encode(struct buf *out, const struct mirror_record *r)
{
    struct keyspace_state k;
    const bool has_completeness = keyspace_state_decode(r->body, &k) &&
                                  (k.flags & KEYSPACE_HAS_COMPLETENESS) != 0;

    buf_put_u8(out, (uint8_t)r->state);
    buf_put_u64(out, r->stamp);
    buf_put_u8(out, has_completeness ? RECORD_FORMAT_COMPLETENESS : RECORD_FORMAT);
    buf_put_u32(out, r->first_shard);
    buf_put_u64(out, r->cursor_sum);
    buf_put_blob(out, r->journal);
    buf_put(out, r->body.at, r->body.len);
}

bool mirror_record_decode(struct bytes value, struct mirror_record *out)
{
    struct cursor in = cursor_of(value);
    uint8_t state, format;

    *out = (struct mirror_record){.state = RECORD_NONE};
    if (!get_u8(&in, &state)) return true;
    out->state = (enum mirror_record_state)state;
    /* MIRROR FENCE writes only the state if there is no record. */
    if (state == RECORD_PROMOTED && value.len == 1) return true;
    return (state == RECORD_LOADING || state == RECORD_AT_CUT || state == RECORD_IN_JOURNAL ||
            state == RECORD_PROMOTED) &&
           get_u64(&in, &out->stamp) && get_u8(&in, &format) &&
           (format == RECORD_FORMAT || format == RECORD_FORMAT_COMPLETENESS) &&
           get_u32(&in, &out->first_shard) && get_u64(&in, &out->cursor_sum) &&
           get_blob(&in, &out->journal) && out->journal.len < MIRROR_RECORD_NAME_MAX &&
           get_bytes(&in, cursor_remaining(&in), &out->body);
}

void keyspace_state_encode(struct buf *out, const struct keyspace_state *k)
{
    char text[COMPLETENESS_TEXT_SIZE];

    buf_put_blob(out, k->catalog_name);
    buf_put_blob(out, k->catalog_id);
    buf_put_u64(out, (uint64_t)k->cut_ms);
    buf_put_u8(out, k->flags);
    buf_put_u32(out, k->wanted_shards);
    buf_put_blob(out, k->policy);
    buf_put_blob(out, k->carried);
    if ((k->flags & KEYSPACE_HAS_COMPLETENESS) == 0) return;
    buf_put_u32(out, k->planner);
    buf_put_blob(out, completeness_format(&k->completeness, text));
}

bool keyspace_state_decode(struct bytes body, struct keyspace_state *out)
{
    struct cursor in = cursor_of(body);
    struct saved_stream s;
    struct bytes text;

    *out = (struct keyspace_state){0};
    if (!get_blob(&in, &out->catalog_name) || !get_blob(&in, &out->catalog_id) ||
        !feed_id_is_valid(out->catalog_id) || !get_timestamp(&in, &out->cut_ms) ||
        !get_u8(&in, &out->flags) || !get_u32(&in, &out->wanted_shards) ||
        !get_blob(&in, &out->policy) || !get_blob(&in, &out->carried))
        return false;
    if ((out->flags & KEYSPACE_HAS_COMPLETENESS) != 0 &&
        (!get_u32(&in, &out->planner) || !get_blob(&in, &text) ||
         !completeness_parse(text, &out->completeness)))
        return false;
    out->streams = in;
    while (cursor_remaining(&in) > 0)
        if (!saved_stream_next(&in, &s)) return false;
    return true;
}

void saved_stream_encode(struct buf *out, const struct saved_stream *s)
{
    buf_put_blob(out, s->name);
    buf_put_u16(out, (uint16_t)s->first_slot);
    buf_put_u16(out, (uint16_t)s->last_slot);
    buf_put_u32(out, s->epoch);
    buf_put_blob(out, s->position.id);
    buf_put_blob(out, s->position.ahead_id);
    buf_put_u64(out, (uint64_t)s->position.before_ms);
    buf_put_u64(out, (uint64_t)s->position.floor_ms);
}

bool saved_stream_next(struct cursor *in, struct saved_stream *out)
{
    struct cut_position *p = &out->position;
    uint16_t first, last;

    if (!get_blob(in, &out->name) || !get_u16(in, &first) || !get_u16(in, &last)) return false;
    out->first_slot = first;
    out->last_slot = last;
    return first <= last && last < SLOTS && get_u32(in, &out->epoch) && get_blob(in, &p->id) &&
           feed_id_is_valid(p->id) && get_blob(in, &p->ahead_id) &&
           (p->ahead_id.len == 0 || feed_id_is_valid(p->ahead_id)) &&
           get_timestamp(in, &p->before_ms) && get_timestamp(in, &p->floor_ms);
}

struct bytes keyspace_state_prefixes(const struct keyspace_state *k)
{
    struct cursor in = k->streams;
    struct stream_name_parts name;
    struct saved_stream first;

    return saved_stream_next(&in, &first) && parse_feed_stream_name(first.name, &name)
               ? name.prefixes
               : BYTES_OF("");
}

/* ---- the list of carried objects ---- */

/* Finds an element, and sets `range` to its encoding. */
static bool find_carried(struct bytes carried, const char *kind, struct bytes name,
                         struct cursor *range)
{
    struct cursor in = cursor_of(carried);
    struct bytes item;

    for (range->at = in.at; get_blob(&in, &item); range->at = in.at) {
        range->end = in.at;
        if (bytes_skip_prefix(&item, kind) && bytes_equal(item, name)) return true;
    }
    return false;
}

bool carried_contains(struct bytes carried, const char *kind, struct bytes name)
{
    struct cursor range;

    return find_carried(carried, kind, name, &range);
}

void carried_set(struct buf *carried, const char *kind, struct bytes name, bool is_present)
{
    struct cursor range;

    if (find_carried(buf_bytes(carried), kind, name, &range) == is_present) return;
    if (is_present) {
        buf_put_varint(carried, strlen(kind) + name.len);
        buf_put(carried, kind, strlen(kind));
        buf_put(carried, name.at, name.len);
        return;
    }
    const size_t from = (size_t)(range.at - carried->at), to = (size_t)(range.end - carried->at);
    memmove(carried->at + from, carried->at + to, carried->len - to);
    carried->len -= to - from;
}
