/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the writer and the reader of a shard's backup stream. backup_format.h
 * describes the format. */
#include "data/backup_format.h"

#include "base/check.h"
#include "base/hash.h"
#include "data/rdb/dump.h"

bool backup_is_timed(uint8_t kind)
{
    return kind == KIND_HASH_TIMED;
}

enum { FRAME_HEAD = 4, FRAME_TAIL = 8, MAGIC_BYTES = 8 };

static const uint8_t magic[MAGIC_BYTES] = "SNTCOPY";

/* Sets *sum to a checksum of the collection in a DUMP payload. Only the checksum of a list
 * depends on the order of the elements. Returns false if the payload is invalid. */
static bool sum_elements(struct bytes payload, struct wall now, struct mem *mem, uint64_t *sum)
{
    struct undumped u = {.now = now, .value = buf_new(mem)};
    struct bytes field, value;
    const bool is_valid = undump_is_whole(payload) && undump(payload, &u) == ERROR_NONE &&
                          u.type != ITEM_STRING;
    struct cursor in = cursor_of(buf_bytes(&u.value));

    *sum = u.type;
    while (is_valid && get_blob(&in, &field) && get_blob(&in, &value))
        *sum += hash64_pair(field, value, u.type == ITEM_LIST ? *sum : field.len);
    buf_free(&u.value);
    return is_valid;
}

bool backup_is_same_value(struct bytes a, struct bytes b, struct wall now, struct mem *mem)
{
    uint64_t sum_a, sum_b;

    return bytes_equal(a, b) || (sum_elements(a, now, mem, &sum_a) &&
                                 sum_elements(b, now, mem, &sum_b) && sum_a == sum_b);
}

/* ---- Writing ---- */

static size_t record_begin(struct buf *out, enum backup_kind kind)
{
    const size_t at = out->len;

    buf_put_u32(out, 0);
    buf_put_u8(out, (uint8_t)kind);
    return at;
}

static void record_end(struct backup_writer *w, struct buf *out, size_t at)
{
    const struct bytes body = {out->at + at + FRAME_HEAD, out->len - at - FRAME_HEAD};

    check(body.len <= BACKUP_BODY_MAX);
    store_u32le(out->at + at, (uint32_t)body.len);
    w->chain = hash64_seed(body, w->chain);
    buf_put_u64(out, w->chain);
}

void backup_put_head(struct backup_writer *w, struct buf *out, struct group_id group,
                     struct term term, struct log_index index)
{
    const size_t at = record_begin(out, BACKUP_HEAD);

    buf_put(out, magic, sizeof magic);
    buf_put_u8(out, BACKUP_FORMAT);
    buf_put_u32(out, group.v);
    buf_put_u64(out, term.v);
    buf_put_u64(out, index.v);
    record_end(w, out, at);
}

void backup_put_beside(struct backup_writer *w, struct buf *out, uint64_t values)
{
    check(values > 1 && w->beside == 0);

    const size_t at = record_begin(out, BACKUP_BESIDE);
    buf_put_varint(out, values);
    record_end(w, out, at);
    w->beside = values;
}

void backup_put_part(struct backup_writer *w, struct buf *out, struct backup_key_part part)
{
    const size_t at = record_begin(out, BACKUP_PART);

    buf_put_varint(out, part.before);
    buf_put_varint(out, part.all);
    record_end(w, out, at);
    w->more = part.before > 0;
}

void backup_put_key(struct backup_writer *w, struct buf *out, enum item_type type,
                    int64_t deadline_ms, struct bytes key, uint64_t length, struct bytes value)
{
    check(key.len <= KEY_MAX && length <= VALUE_MAX);
    check(value.len == (length <= BACKUP_PIECE_BYTES ? length : 0));

    const size_t at = record_begin(out, BACKUP_KEY);
    buf_put_u8(out, (uint8_t)type);
    buf_put_u64(out, (uint64_t)deadline_ms);
    buf_put_blob(out, key);
    buf_put_varint(out, length);
    buf_put(out, value.at, value.len);
    record_end(w, out, at);
    if (w->beside > 0) w->beside--;
    w->keys += w->beside == 0 && !w->more;
    w->more = false;
    w->bytes += length;
}

void backup_put_piece(struct backup_writer *w, struct buf *out, struct bytes piece)
{
    check(piece.len > 0 && piece.len <= BACKUP_PIECE_BYTES);

    const size_t at = record_begin(out, BACKUP_PIECE);
    buf_put(out, piece.at, piece.len);
    record_end(w, out, at);
}

void backup_put_end(struct backup_writer *w, struct buf *out)
{
    const size_t at = record_begin(out, BACKUP_TRAILER);

    buf_put_u64(out, w->keys);
    buf_put_u64(out, w->bytes);
    record_end(w, out, at);
}

/* ---- Reading ---- */

static enum backup_result head_read(struct backup_reader *r, struct cursor c,
                                    struct backup_record *out)
{
    struct bytes mark;
    uint8_t format;

    if (!get_bytes(&c, sizeof magic, &mark) || memcmp(mark.at, magic, sizeof magic) != 0)
        return BACKUP_FOREIGN;
    if (!get_u8(&c, &format) || format == 0) return BACKUP_BROKEN;
    if (format > BACKUP_FORMAT) return BACKUP_NEWER;
    if (!get_u32(&c, &out->of.group.v) || !get_u64(&c, &out->of.term.v)) return BACKUP_BROKEN;
    if (!get_u64(&c, &out->of.index.v) || cursor_left(&c) != 0) return BACKUP_BROKEN;
    r->headed = true;
    return BACKUP_READ;
}

static enum backup_result beside_read(struct backup_reader *r, struct cursor c,
                                      struct backup_record *out)
{
    if (r->left != 0 || r->beside != 0) return BACKUP_BROKEN;
    if (!get_varint(&c, &out->values) || out->values < 2) return BACKUP_BROKEN;
    if (cursor_left(&c) != 0) return BACKUP_BROKEN;
    r->beside = out->values;
    return BACKUP_READ;
}

static enum backup_result part_read(struct backup_reader *r, struct cursor c,
                                    struct backup_record *out)
{
    if (r->left != 0 || r->beside != 0) return BACKUP_BROKEN;
    if (!get_varint(&c, &out->part.before) || !get_varint(&c, &out->part.all) ||
        cursor_left(&c) != 0)
        return BACKUP_BROKEN;
    r->part = true;
    r->more = out->part.before > 0;
    if (out->part.before >= out->part.all || (r->more && r->keys == 0)) return BACKUP_BROKEN;
    return BACKUP_READ;
}

static enum backup_result key_read(struct backup_reader *r, struct cursor c,
                                   struct backup_record *out)
{
    uint8_t type;
    uint64_t deadline;

    if (r->left != 0 || !get_u8(&c, &type) || !get_u64(&c, &deadline)) return BACKUP_BROKEN;
    if (type == ITEM_NONE || type == ITEM_CHUNKS || type >= ITEM_TYPE_END) return BACKUP_BROKEN;
    if (!get_blob(&c, &out->key) || out->key.len > KEY_MAX) return BACKUP_BROKEN;
    if (!get_varint(&c, &out->length) || out->length > VALUE_MAX) return BACKUP_BROKEN;
    out->value = (struct bytes){c.at, cursor_left(&c)};
    out->type = (enum item_type)type;
    out->deadline_ms = (int64_t)deadline;
    if (out->value.len != (out->length <= BACKUP_PIECE_BYTES ? out->length : 0))
        return BACKUP_BROKEN;
    if (r->part && !item_has_fields(out->type)) return BACKUP_BROKEN;
    r->left = out->length - out->value.len;
    if (r->beside > 0) r->beside--;
    r->keys += r->beside == 0 && !r->more;
    r->part = r->more = false;
    r->bytes += out->length;
    return BACKUP_READ;
}

static enum backup_result piece_read(struct backup_reader *r, struct cursor c,
                                     struct backup_record *out)
{
    const uint64_t due = r->left < BACKUP_PIECE_BYTES ? r->left : BACKUP_PIECE_BYTES;

    if (due == 0 || cursor_left(&c) != due) return BACKUP_BROKEN;
    out->value = (struct bytes){c.at, due};
    r->left -= due;
    return BACKUP_READ;
}

static enum backup_result end_read(struct backup_reader *r, struct cursor c,
                                   struct backup_record *out)
{
    if (r->left != 0 || r->beside != 0) return BACKUP_BROKEN;
    if (!get_u64(&c, &out->keys) || !get_u64(&c, &out->bytes)) return BACKUP_BROKEN;
    if (cursor_left(&c) != 0) return BACKUP_BROKEN;
    if (out->keys != r->keys || out->bytes != r->bytes) return BACKUP_BROKEN;
    r->ended = true;
    return BACKUP_READ;
}

static enum backup_result body_read(struct backup_reader *r, struct bytes body,
                                    struct backup_record *out)
{
    struct cursor c = cursor_of(body);
    uint8_t kind;

    if (!get_u8(&c, &kind)) return BACKUP_BROKEN;
    *out = (struct backup_record){.kind = (enum backup_kind)kind};
    if (r->headed == (kind == BACKUP_HEAD)) return BACKUP_BROKEN;
    if (r->part && kind != BACKUP_KEY) return BACKUP_BROKEN;
    switch (kind) {
    case BACKUP_HEAD: return head_read(r, c, out);
    case BACKUP_KEY: return key_read(r, c, out);
    case BACKUP_PIECE: return piece_read(r, c, out);
    case BACKUP_TRAILER: return end_read(r, c, out);
    case BACKUP_BESIDE: return beside_read(r, c, out);
    case BACKUP_PART: return part_read(r, c, out);
    default: return BACKUP_BROKEN;
    }
}

/* Returns true if the first bytes of the input cannot start a backup stream of any format
 * version. */
static bool is_foreign(struct bytes in)
{
    const size_t before = FRAME_HEAD + 1;

    if (in.len > FRAME_HEAD && in.at[FRAME_HEAD] != BACKUP_HEAD) return true;
    if (in.len <= before) return false;
    const size_t seen = in.len - before < sizeof magic ? in.len - before : sizeof magic;
    return memcmp(in.at + before, magic, seen) != 0;
}

enum backup_result backup_read(struct backup_reader *r, struct bytes in, struct backup_record *out,
                               size_t *used)
{
    if (r->ended) return BACKUP_DONE;
    if (!r->headed && is_foreign(in)) return BACKUP_FOREIGN;
    if (in.len < FRAME_HEAD) return BACKUP_MORE;

    const uint32_t len = load_u32le(in.at);
    if (len == 0 || len > BACKUP_BODY_MAX) return BACKUP_BROKEN;
    if (in.len < FRAME_HEAD + (size_t)len + FRAME_TAIL) return BACKUP_MORE;
    const struct bytes body = {in.at + FRAME_HEAD, len};
    const uint64_t chain = hash64_seed(body, r->chain);
    if (load_u64le(body.at + len) != chain) return BACKUP_BROKEN;

    struct backup_reader next = *r;
    struct backup_record record;
    const enum backup_result result = body_read(&next, body, &record);
    if (result != BACKUP_READ) return result;
    next.chain = chain;
    *r = next;
    *out = record;
    *used = FRAME_HEAD + (size_t)len + FRAME_TAIL;
    return BACKUP_READ;
}
