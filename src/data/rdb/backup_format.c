/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the writer and the reader of a shard's backup stream. backup_format.h
 * describes the format. */
#include "data/backup_format.h"

#include "base/check.h"
#include "base/hash.h"
#include "data/rdb/dump.h"

bool backup_has_field_ttls(uint8_t kind)
{
    return kind == KIND_HASH_TTL;
}

enum { LENGTH_BYTES = 4, CHECKSUM_BYTES = 8, MAGIC_BYTES = 8 };

static const uint8_t magic[MAGIC_BYTES] = "SNTCOPY";

/* Sets *sum to a checksum of the collection in a DUMP payload. Only the checksum of a list
 * depends on the order of the elements. Returns false if the payload is invalid. */
static bool checksum_elements(struct bytes payload, struct wall_time now, struct mem *mem,
                              uint64_t *sum)
{
    struct decoded_payload u = {.now = now, .value = buf_new(mem)};
    struct bytes field, value;
    const bool is_valid = dump_footer_is_valid(payload) &&
                          dump_decode_payload(payload, &u) == ERROR_NONE && u.type != ITEM_STRING;
    struct cursor in = cursor_of(buf_bytes(&u.value));

    *sum = u.type;
    while (is_valid && get_blob(&in, &field) && get_blob(&in, &value))
        *sum += hash64_pair(field, value, u.type == ITEM_LIST ? *sum : field.len);
    buf_free(&u.value);
    return is_valid;
}

bool backup_is_same_value(struct bytes a, struct bytes b, struct wall_time now, struct mem *mem)
{
    uint64_t sum_a, sum_b;

    return bytes_equal(a, b) || (checksum_elements(a, now, mem, &sum_a) &&
                                 checksum_elements(b, now, mem, &sum_b) && sum_a == sum_b);
}

/* ---- Writing ---- */

static size_t begin_record(struct buf *out, enum backup_kind kind)
{
    const size_t at = out->len;

    buf_put_u32(out, 0);
    buf_put_u8(out, (uint8_t)kind);
    return at;
}

static void end_record(struct backup_writer *w, struct buf *out, size_t at)
{
    const struct bytes body = {out->at + at + LENGTH_BYTES, out->len - at - LENGTH_BYTES};

    check(body.len <= BACKUP_BODY_MAX);
    store_u32le(out->at + at, (uint32_t)body.len);
    w->prev_checksum = hash64_seed(body, w->prev_checksum);
    buf_put_u64(out, w->prev_checksum);
}

void backup_put_head(struct backup_writer *w, struct buf *out, struct group_id group,
                     struct term term, struct log_index index)
{
    const size_t at = begin_record(out, BACKUP_HEAD);

    buf_put(out, magic, sizeof magic);
    buf_put_u8(out, BACKUP_FORMAT);
    buf_put_u32(out, group.v);
    buf_put_u64(out, term.v);
    buf_put_u64(out, index.v);
    end_record(w, out, at);
}

void backup_put_siblings(struct backup_writer *w, struct buf *out, uint64_t n_siblings)
{
    check(n_siblings > 1 && w->siblings_left == 0);

    const size_t at = begin_record(out, BACKUP_SIBLINGS);
    buf_put_varint(out, n_siblings);
    end_record(w, out, at);
    w->siblings_left = n_siblings;
}

void backup_put_part(struct backup_writer *w, struct buf *out, struct backup_key_part part)
{
    const size_t at = begin_record(out, BACKUP_PART);

    buf_put_varint(out, part.n_before);
    buf_put_varint(out, part.n_total);
    end_record(w, out, at);
    w->continues_key = part.n_before > 0;
}

void backup_put_key(struct backup_writer *w, struct buf *out, enum item_type type,
                    int64_t expires_at_ms, struct bytes key, uint64_t length, struct bytes value)
{
    check(key.len <= KEY_MAX && length <= VALUE_MAX);
    check(value.len == (length <= BACKUP_PIECE_BYTES ? length : 0));

    const size_t at = begin_record(out, BACKUP_KEY);
    buf_put_u8(out, (uint8_t)type);
    buf_put_u64(out, (uint64_t)expires_at_ms);
    buf_put_blob(out, key);
    buf_put_varint(out, length);
    buf_put(out, value.at, value.len);
    end_record(w, out, at);
    if (w->siblings_left > 0) w->siblings_left--;
    w->n_keys += w->siblings_left == 0 && !w->continues_key;
    w->continues_key = false;
    w->bytes += length;
}

void backup_put_piece(struct backup_writer *w, struct buf *out, struct bytes piece)
{
    check(piece.len > 0 && piece.len <= BACKUP_PIECE_BYTES);

    const size_t at = begin_record(out, BACKUP_PIECE);
    buf_put(out, piece.at, piece.len);
    end_record(w, out, at);
}

void backup_put_trailer(struct backup_writer *w, struct buf *out)
{
    const size_t at = begin_record(out, BACKUP_TRAILER);

    buf_put_u64(out, w->n_keys);
    buf_put_u64(out, w->bytes);
    end_record(w, out, at);
}

/* ---- Reading ---- */

static enum backup_result read_head_record(struct backup_reader *r, struct cursor c,
                                           struct backup_record *out)
{
    struct bytes mark;
    uint8_t format;

    if (!get_bytes(&c, sizeof magic, &mark) || memcmp(mark.at, magic, sizeof magic) != 0)
        return BACKUP_NOT_A_BACKUP;
    if (!get_u8(&c, &format) || format == 0) return BACKUP_CORRUPT;
    if (format > BACKUP_FORMAT) return BACKUP_NEWER_FORMAT;
    if (!get_u32(&c, &out->origin.group.v) || !get_u64(&c, &out->origin.term.v))
        return BACKUP_CORRUPT;
    if (!get_u64(&c, &out->origin.index.v) || cursor_remaining(&c) != 0) return BACKUP_CORRUPT;
    r->has_head = true;
    return BACKUP_OK;
}

static enum backup_result read_siblings_record(struct backup_reader *r, struct cursor c,
                                               struct backup_record *out)
{
    if (r->value_bytes_left != 0 || r->siblings_left != 0) return BACKUP_CORRUPT;
    if (!get_varint(&c, &out->n_siblings) || out->n_siblings < 2) return BACKUP_CORRUPT;
    if (cursor_remaining(&c) != 0) return BACKUP_CORRUPT;
    r->siblings_left = out->n_siblings;
    return BACKUP_OK;
}

static enum backup_result read_part_record(struct backup_reader *r, struct cursor c,
                                           struct backup_record *out)
{
    if (r->value_bytes_left != 0 || r->siblings_left != 0) return BACKUP_CORRUPT;
    if (!get_varint(&c, &out->part.n_before) || !get_varint(&c, &out->part.n_total) ||
        cursor_remaining(&c) != 0)
        return BACKUP_CORRUPT;
    r->part = true;
    r->continues_key = out->part.n_before > 0;
    if (out->part.n_before >= out->part.n_total || (r->continues_key && r->n_keys == 0))
        return BACKUP_CORRUPT;
    return BACKUP_OK;
}

static enum backup_result read_key_record(struct backup_reader *r, struct cursor c,
                                          struct backup_record *out)
{
    uint8_t type;

    if (r->value_bytes_left != 0 || !get_u8(&c, &type) || !get_i64(&c, &out->expires_at_ms))
        return BACKUP_CORRUPT;
    if (type == ITEM_NONE || type == ITEM_CHUNKED_STRING || type >= ITEM_TYPE_END)
        return BACKUP_CORRUPT;
    if (!get_blob(&c, &out->key) || out->key.len > KEY_MAX) return BACKUP_CORRUPT;
    if (!get_varint(&c, &out->length) || out->length > VALUE_MAX) return BACKUP_CORRUPT;
    out->value = (struct bytes){c.at, cursor_remaining(&c)};
    out->type = (enum item_type)type;
    if (out->value.len != (out->length <= BACKUP_PIECE_BYTES ? out->length : 0))
        return BACKUP_CORRUPT;
    if (r->part && !item_is_tree_type(out->type)) return BACKUP_CORRUPT;
    r->value_bytes_left = out->length - out->value.len;
    if (r->siblings_left > 0) r->siblings_left--;
    r->n_keys += r->siblings_left == 0 && !r->continues_key;
    r->part = r->continues_key = false;
    r->bytes += out->length;
    return BACKUP_OK;
}

static enum backup_result read_piece_record(struct backup_reader *r, struct cursor c,
                                            struct backup_record *out)
{
    const uint64_t expected_len = r->value_bytes_left < BACKUP_PIECE_BYTES ? r->value_bytes_left
                                                                           : BACKUP_PIECE_BYTES;

    if (expected_len == 0 || cursor_remaining(&c) != expected_len) return BACKUP_CORRUPT;
    out->value = (struct bytes){c.at, expected_len};
    r->value_bytes_left -= expected_len;
    return BACKUP_OK;
}

static enum backup_result read_trailer_record(struct backup_reader *r, struct cursor c,
                                              struct backup_record *out)
{
    if (r->value_bytes_left != 0 || r->siblings_left != 0) return BACKUP_CORRUPT;
    if (!get_u64(&c, &out->n_keys) || !get_u64(&c, &out->bytes)) return BACKUP_CORRUPT;
    if (cursor_remaining(&c) != 0) return BACKUP_CORRUPT;
    if (out->n_keys != r->n_keys || out->bytes != r->bytes) return BACKUP_CORRUPT;
    r->has_trailer = true;
    return BACKUP_OK;
}

static enum backup_result read_record_body(struct backup_reader *r, struct bytes body,
                                           struct backup_record *out)
{
    struct cursor c = cursor_of(body);
    uint8_t kind;

    if (!get_u8(&c, &kind)) return BACKUP_CORRUPT;
    *out = (struct backup_record){.kind = (enum backup_kind)kind};
    if (r->has_head == (kind == BACKUP_HEAD)) return BACKUP_CORRUPT;
    if (r->part && kind != BACKUP_KEY) return BACKUP_CORRUPT;
    switch (kind) {
    case BACKUP_HEAD: return read_head_record(r, c, out);
    case BACKUP_KEY: return read_key_record(r, c, out);
    case BACKUP_PIECE: return read_piece_record(r, c, out);
    case BACKUP_TRAILER: return read_trailer_record(r, c, out);
    case BACKUP_SIBLINGS: return read_siblings_record(r, c, out);
    case BACKUP_PART: return read_part_record(r, c, out);
    default: return BACKUP_CORRUPT;
    }
}

/* Returns true if the first bytes of the input cannot start a backup stream of any format
 * version. */
static bool has_wrong_magic(struct bytes in)
{
    const size_t before = LENGTH_BYTES + 1;

    if (in.len > LENGTH_BYTES && in.at[LENGTH_BYTES] != BACKUP_HEAD) return true;
    if (in.len <= before) return false;
    const size_t seen = in.len - before < sizeof magic ? in.len - before : sizeof magic;
    return memcmp(in.at + before, magic, seen) != 0;
}

enum backup_result backup_read_record(struct backup_reader *r, struct bytes in,
                                      struct backup_record *out, size_t *used)
{
    if (r->has_trailer) return BACKUP_DONE;
    if (!r->has_head && has_wrong_magic(in)) return BACKUP_NOT_A_BACKUP;
    if (in.len < LENGTH_BYTES) return BACKUP_INCOMPLETE;

    const uint32_t len = load_u32le(in.at);
    if (len == 0 || len > BACKUP_BODY_MAX) return BACKUP_CORRUPT;
    if (in.len < LENGTH_BYTES + (size_t)len + CHECKSUM_BYTES) return BACKUP_INCOMPLETE;
    const struct bytes body = {in.at + LENGTH_BYTES, len};
    const uint64_t checksum = hash64_seed(body, r->prev_checksum);
    if (load_u64le(body.at + len) != checksum) return BACKUP_CORRUPT;

    struct backup_reader next = *r;
    struct backup_record record;
    const enum backup_result result = read_record_body(&next, body, &record);
    if (result != BACKUP_OK) return result;
    next.prev_checksum = checksum;
    *r = next;
    *out = record;
    *used = LENGTH_BYTES + (size_t)len + CHECKSUM_BYTES;
    return BACKUP_OK;
}
