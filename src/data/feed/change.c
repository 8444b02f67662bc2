/* SPDX-License-Identifier: Apache-2.0 */
/* Writes a change of the change feed as JSON. See change.h.
 *
 * The writers of base/json.h do not fit here: they cannot pause within a string, and they
 * write invalid UTF-8 in a form that a reader cannot decode unambiguously. */
#include "data/feed/change.h"

#include "base/hex.h"
#include "base/utf8.h"
#include "data/eval.h"
#include "data/type.h"

/* The fixed cost of starting a string, charged to the work budget as this many bytes. */
enum { STRING_WORK = 8 };

static void put_literal(struct buf *out, const char *text)
{
    buf_put(out, text, strlen(text));
}

void feed_put_integer(struct buf *out, const char *prefix, int64_t v)
{
    char text[I64_TEXT_MAX];

    put_literal(out, prefix);
    buf_put(out, text, format_i64(text, v));
}

/* ---- Strings ----
 *
 * The functions with a parameter `max_bytes` process the start of *in and remove it. They stop
 * after `max_bytes` bytes, or at the next character boundary. */

static void skip_bytes(struct bytes *in, size_t len)
{
    if (len > 0) *in = (struct bytes){in->at + len, in->len - len};
}

#define EACH_BYTE(byte) (UINT64_C(0x0101010101010101) * (byte))

/* Returns the number of bytes at the start of `at` that need no escaping in JSON. */
static size_t count_unescaped_bytes(const uint8_t *at, size_t len)
{
    size_t n = 0;

    for (; n + sizeof(uint64_t) <= len; n += sizeof(uint64_t)) {
        const uint64_t w = load_u64le(at + n);
        /* A high bit is set if any byte is above 0x7e, below ' ', or '"' or '\\'. */
        const uint64_t special = w | (w + EACH_BYTE(1)) | (w - EACH_BYTE(' ')) |
                                 ((w ^ EACH_BYTE('"')) - EACH_BYTE(1)) |
                                 ((w ^ EACH_BYTE('\\')) - EACH_BYTE(1));
        if ((special & EACH_BYTE(0x80)) != 0) break;
    }
    while (n < len && at[n] >= ' ' && at[n] < 0x7f && at[n] != '"' && at[n] != '\\')
        n++;
    return n;
}

/* Validates about `max_bytes` bytes of `in` as UTF-8. Returns false if they are invalid. */
static bool check_utf8(struct bytes *in, size_t max_bytes)
{
    const size_t end = max_bytes < in->len ? max_bytes : in->len;
    size_t at = 0;
    uint32_t code;

    while ((at += count_unescaped_bytes(in->at + at, end - at)) < end) {
        const size_t len = utf8_decode((struct bytes){in->at + at, in->len - at}, &code);
        if (len == 0) return false;
        at += len;
        if (at >= end) break;
    }
    skip_bytes(in, at);
    return true;
}

static void put_escaped_char(struct buf *out, uint32_t code)
{
    buf_put_u8(out, '\\');
    if (code == '"' || code == '\\' || code == '\n') {
        buf_put_u8(out, code == '\n' ? 'n' : (uint8_t)code);
        return;
    }
    buf_put_u8(out, 'u');
    hex_encode(out, (struct bytes){(const uint8_t[]){(uint8_t)(code >> 8), (uint8_t)code}, 2});
}

/* Appends valid UTF-8 as the content of a JSON string. All control characters are escaped, so
 * that the output is safe to print on a terminal. */
static void put_escaped_string(struct buf *out, struct bytes *in, size_t max_bytes)
{
    const size_t end = max_bytes < in->len ? max_bytes : in->len;
    size_t at = 0, copied = 0;
    uint32_t code = 0;

    while (at < end && (at += count_unescaped_bytes(in->at + at, end - at)) < end) {
        const size_t len = utf8_decode((struct bytes){in->at + at, in->len - at}, &code);
        if (len == 1 || utf8_is_control(code)) {
            buf_put(out, in->at + copied, at - copied);
            put_escaped_char(out, code);
            copied = at + len;
        }
        at += len;
    }
    buf_put(out, in->at + copied, at - copied);
    skip_bytes(in, at);
}

static void put_base64(struct buf *out, struct bytes *in, size_t max_bytes)
{
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    const size_t groups = ((max_bytes < in->len ? max_bytes : in->len) + 2) / 3;
    const size_t len = 3 * groups < in->len ? 3 * groups : in->len;
    uint8_t *to = buf_extend(out, 4 * groups);

    for (size_t i = 0; i < len; i += 3, to += 4) {
        const uint32_t v = (uint32_t)in->at[i] << 16 |
                           (i + 1 < len ? (uint32_t)in->at[i + 1] << 8 : 0) |
                           (i + 2 < len ? in->at[i + 2] : 0U);
        to[0] = (uint8_t)digits[v >> 18];
        to[1] = (uint8_t)digits[v >> 12 & 63];
        to[2] = (uint8_t)(i + 1 < len ? digits[v >> 6 & 63] : '=');
        to[3] = (uint8_t)(i + 2 < len ? digits[v & 63] : '=');
    }
    skip_bytes(in, len);
}

void feed_put_string_member(struct buf *out, const char *name, struct bytes text)
{
    struct bytes unchecked = text;
    const bool is_binary = text.len > 0 && !check_utf8(&unchecked, SIZE_MAX);

    put_literal(out, name);
    put_literal(out, is_binary ? "_base64\":\"" : "\":\"");
    if (text.len > 0) (is_binary ? put_base64 : put_escaped_string)(out, &text, SIZE_MAX);
    buf_put_u8(out, '"');
}

/* ---- The members before the value ---- */

/* Appends a tree key, or JSON null if the key sorts after all possible elements. */
static void put_tree_key(struct buf *out, enum item_type type, struct bytes key)
{
    const struct feed_type *feed = &data_type_of(type)->feed;

    if (feed->put_tree_key == NULL || !feed->put_tree_key(out, key)) put_literal(out, "null");
}

static void put_field_member(struct buf *out, const struct feed_change *c)
{
    if (c->field_kind == FEED_FIELD_NAME) {
        feed_put_string_member(out, ",\"field", c->field);
    } else if (c->field_kind == FEED_FIELD_PATH) {
        feed_put_string_member(out, ",\"path", c->field);
        if (c->op == FEED_REMOVE && c->count > 1)
            feed_put_integer(out, ",\"count\":", (int64_t)c->count);
    } else if (c->field_kind == FEED_FIELD_TREE_KEY) {
        put_literal(out, ",\"field\":");
        put_tree_key(out, item_type_of_part(c->field.at[0]), c->field);
    }
}

/* Appends the remaining members of a `put`, except the value. Returns the form of the value. */
static enum feed_value put_write_members(struct buf *out, const struct feed_change *c)
{
    const struct feed_type *feed = &data_type_of(c->type)->feed;

    if (c->expire_at_ms != 0) feed_put_integer(out, ",\"expire_at_ms\":", c->expire_at_ms);
    if (feed->put_members != NULL) return feed->put_members(out, c);
    return type_has_flag(c->type, TYPE_HAS_VALUES) ? FEED_VALUE_STRING : FEED_VALUE_NONE;
}

/* Appends all members except the value. Returns the form of the value. */
static enum feed_value put_members_before_value(struct buf *out, const struct feed_change *c)
{
    if (c->op != FEED_FLUSH && c->op != FEED_SNAPSHOT_END)
        feed_put_string_member(out, ",\"key", c->key);
    if (c->op == FEED_PUT || c->op == FEED_INSERT || c->op == FEED_REMOVE_RANGE) {
        put_literal(out, ",\"type\":\"");
        put_literal(out, data_type_of(c->type)->name);
        buf_put_u8(out, '"');
    }
    put_field_member(out, c);
    if (c->reread_at_ms != 0) feed_put_integer(out, ",\"reread_at_ms\":", c->reread_at_ms);
    if (c->expired) put_literal(out, ",\"expired\":true");
    if (c->evicted) put_literal(out, ",\"evicted\":true");
    switch (c->op) {
    case FEED_INSERT:
    case FEED_PUT: return put_write_members(out, c);
    case FEED_REMOVE_RANGE:
        put_literal(out, ",\"from\":");
        put_tree_key(out, c->type, c->from);
        put_literal(out, ",\"to\":");
        put_tree_key(out, c->type, c->to);
        break;
    case FEED_EXPIRE: feed_put_integer(out, ",\"expire_at_ms\":", c->expire_at_ms); break;
    case FEED_RENAME: feed_put_string_member(out, ",\"to", c->value); break;
    case FEED_FLUSH:
        feed_put_integer(out, ",\"first_slot\":", c->first_slot);
        feed_put_integer(out, ",\"last_slot\":", c->last_slot);
        break;
    case FEED_REMOVE:
    case FEED_DELETE:
    case FEED_SNAPSHOT_END: break;
    }
    return FEED_VALUE_NONE;
}

/* ---- The value ----
 *
 * The value is read twice, because the name of its member depends on whether all of its
 * strings are UTF-8. */

/* Moves to the next string of a stream entry. Returns false if there is none. */
static bool seek_next_value_string(struct feed_change_writer *w)
{
    if (!w->is_array) return false;
    w->has_next = !w->has_next;
    if (w->has_next) return stream_fields_next(&w->fields, &w->rest, &w->next);
    w->rest = w->next;
    return true;
}

/* Moves to the first string of the value. Returns false if there is none. */
static bool seek_first_value_string(struct feed_change_writer *w)
{
    w->rest = w->value;
    if (!w->is_array) return true;
    w->rest.len = 0;
    w->has_next = false;
    stream_fields_open(&w->fields, BYTES_OF(""), w->value);
    return seek_next_value_string(w);
}

static void begin_writing_value(struct feed_change_writer *w, struct buf *out)
{
    const bool has_strings = seek_first_value_string(w);

    put_literal(out, w->is_binary ? ",\"value_base64\":" : ",\"value\":");
    put_literal(out, !has_strings ? "[]}" : w->is_array ? "[\"" : "\"");
    w->phase = has_strings ? CHANGE_WRITING : CHANGE_WRITTEN;
}

/* Processes about `max_bytes` bytes of the current string, and returns the work done. */
static size_t process_value_chunk(struct feed_change_writer *w, struct buf *out, size_t max_bytes)
{
    const size_t before = w->rest.len;

    if (w->phase == CHANGE_CHECKING) {
        w->is_binary = before > 0 && !check_utf8(&w->rest, max_bytes);
        if (w->is_binary || (w->rest.len == 0 && !seek_next_value_string(w)))
            begin_writing_value(w, out);
    } else {
        if (before > 0) (w->is_binary ? put_base64 : put_escaped_string)(out, &w->rest, max_bytes);
        if (w->rest.len > 0) return max_bytes;
        if (!seek_next_value_string(w)) w->phase = CHANGE_WRITTEN;
        put_literal(out, w->phase == CHANGE_WRITING ? "\",\"" : w->is_array ? "\"]}" : "\"}");
    }
    return before + STRING_WORK;
}

void feed_change_begin(struct feed_change_writer *w, struct buf *out, const struct feed_change *c)
{
    static const char *const openings[] = {
        [FEED_PUT] = "{\"op\":\"put\"",
        [FEED_REMOVE] = "{\"op\":\"remove\"",
        [FEED_REMOVE_RANGE] = "{\"op\":\"remove_range\"",
        [FEED_EXPIRE] = "{\"op\":\"expire\"",
        [FEED_DELETE] = "{\"op\":\"delete\"",
        [FEED_RENAME] = "{\"op\":\"rename\"",
        [FEED_FLUSH] = "{\"op\":\"flush\"",
        [FEED_SNAPSHOT_END] = "{\"op\":\"snapshot_end\"",
    };
    /* A reader that does not know paths must not mistake these changes for a `put` or `remove`. */
    static const char *const path_openings[] = {
        [FEED_PUT] = "{\"op\":\"json_set\"",
        [FEED_INSERT] = "{\"op\":\"json_insert\"",
        [FEED_REMOVE] = "{\"op\":\"json_remove\"",
    };

    if (out->len > 0 && out->at[out->len - 1] != '[') buf_put_u8(out, ',');
    put_literal(out, (c->field_kind == FEED_FIELD_PATH ? path_openings : openings)[c->op]);
    const enum feed_value form = put_members_before_value(out, c);
    if (form == FEED_VALUE_NONE) {
        buf_put_u8(out, '}');
        w->phase = CHANGE_WRITTEN;
        return;
    }
    w->phase = CHANGE_CHECKING;
    w->value = c->value;
    w->is_array = form == FEED_VALUE_FIELDS;
    w->is_binary = false;
    if (!seek_first_value_string(w)) begin_writing_value(w, out);
}

bool feed_change_continue(struct feed_change_writer *w, struct buf *out, size_t *budget)
{
    while (w->phase != CHANGE_WRITTEN && *budget > 0) {
        const size_t work = process_value_chunk(w, out, *budget);
        *budget -= work < *budget ? work : *budget;
    }
    return w->phase == CHANGE_WRITTEN;
}

void feed_change_write(struct buf *out, const struct feed_change *c)
{
    struct feed_change_writer w;
    size_t budget = SIZE_MAX;

    feed_change_begin(&w, out, c);
    (void)feed_change_continue(&w, out, &budget);
}
