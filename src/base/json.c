/* SPDX-License-Identifier: Apache-2.0 */
/* Writes JSON, and validates flat objects. See json.h. */
#include "base/json.h"

#include <string.h>

#include "base/text.h"
#include "base/utf8.h"

/* ---- writing ---- */

void json_put_text(struct buf *out, struct bytes text)
{
    buf_put_u8(out, '"');
    for (size_t at = 0; at < text.len;) {
        uint32_t code;
        const size_t len = utf8_decode((struct bytes){text.at + at, text.len - at}, &code);
        if (len == 0)
            buf_putf(out, "\\\\x%02x", text.at[at]);
        else if (code == '"' || code == '\\')
            buf_putf(out, "\\%c", (char)code);
        else if (utf8_is_control(code) || code == '<' || code == '>' || code == '&')
            buf_putf(out, "\\u%04x", code);
        else
            memcpy(buf_extend(out, len), text.at + at, len);
        at += len > 0 ? len : 1;
    }
    buf_put_u8(out, '"');
}

void json_put_name(struct buf *out, const char *name)
{
    if (out->len > 0 && strchr("{[: \n", out->at[out->len - 1]) == NULL) buf_put_u8(out, ',');
    if (name == NULL) return;
    json_put_text(out, bytes_of_str(name));
    buf_put_u8(out, ':');
}

void json_open(struct buf *out, const char *name, char bracket)
{
    json_put_name(out, name);
    buf_put_u8(out, (uint8_t)bracket);
}

void json_close(struct buf *out, char bracket)
{
    buf_put_u8(out, (uint8_t)bracket);
}

void json_add_text(struct buf *out, const char *name, struct bytes text)
{
    json_put_name(out, name);
    json_put_text(out, text);
}

static void add_literal(struct buf *out, const char *name, const char *literal)
{
    json_put_name(out, name);
    buf_put(out, literal, strlen(literal));
}

void json_add_int(struct buf *out, const char *name, int64_t v)
{
    char text[I64_TEXT_MAX];

    json_put_name(out, name);
    buf_put(out, text, format_i64(text, v));
}

void json_add_uint(struct buf *out, const char *name, uint64_t v)
{
    if (v <= INT64_MAX) {
        json_add_int(out, name, (int64_t)v);
        return;
    }
    json_put_name(out, name);
    buf_putf(out, "%llu", (unsigned long long)v);
}

void json_add_bool(struct buf *out, const char *name, bool v)
{
    add_literal(out, name, v ? "true" : "false");
}

void json_add_null(struct buf *out, const char *name)
{
    add_literal(out, name, "null");
}

void json_add_str(struct buf *out, const char *name, const char *text)
{
    if (text == NULL)
        json_add_null(out, name);
    else
        json_add_text(out, name, bytes_of_str(text));
}

void json_add_text_or_null(struct buf *out, const char *name, struct bytes text)
{
    if (text.len == 0)
        json_add_null(out, name);
    else
        json_add_text(out, name, text);
}

void json_add_int_or_null(struct buf *out, const char *name, bool known, int64_t v)
{
    if (known)
        json_add_int(out, name, v);
    else
        json_add_null(out, name);
}

/* ---- validating ---- */

/* Skips the next byte if it is one of `allowed`, and returns whether it was. */
static bool skip_byte_in_set(struct cursor *in, const char *allowed)
{
    if (in->at == in->end || *in->at == 0 || strchr(allowed, *in->at) == NULL) return false;
    in->at++;
    return true;
}

static bool skip_word(struct cursor *in, const char *word)
{
    const size_t len = strlen(word);

    if (cursor_remaining(in) < len || memcmp(in->at, word, len) != 0) return false;
    in->at += len;
    return true;
}

static bool skip_digits(struct cursor *in)
{
    const uint8_t *start = in->at;

    while (skip_byte_in_set(in, "0123456789"))
        continue;
    return in->at > start;
}

static bool skip_escape(struct cursor *in)
{
    if (!skip_byte_in_set(in, "u")) return skip_byte_in_set(in, "\"\\/bfnrt");
    /* Reject surrogates, because strict parsers refuse an unpaired one. */
    struct cursor surrogate = *in;
    if (skip_byte_in_set(&surrogate, "dD") && !skip_byte_in_set(&surrogate, "01234567"))
        return false;
    for (int i = 0; i < 4; i++)
        if (!skip_byte_in_set(in, "0123456789abcdefABCDEF")) return false;
    return true;
}

static bool skip_string(struct cursor *in)
{
    if (!skip_byte_in_set(in, "\"")) return false;
    for (uint8_t c; get_u8(in, &c);) {
        if (c == '"') return true;
        if (c == '\\' && !skip_escape(in)) return false;
    }
    return false;
}

static bool skip_scalar(struct cursor *in)
{
    if (in->at < in->end && *in->at == '"') return skip_string(in);
    if (skip_word(in, "null") || skip_word(in, "true") || skip_word(in, "false")) return true;
    (void)skip_byte_in_set(in, "-");
    if (!skip_byte_in_set(in, "0") && !skip_digits(in)) return false;
    return !skip_byte_in_set(in, ".") || skip_digits(in);
}

bool json_is_flat_object(struct bytes text)
{
    if (text.len == 0 || !utf8_is_printable(text)) return false;
    struct cursor in = cursor_of(text);

    if (!skip_byte_in_set(&in, "{")) return false;
    if (skip_byte_in_set(&in, "}")) return cursor_remaining(&in) == 0;
    do {
        if (!skip_string(&in) || !skip_byte_in_set(&in, ":") || !skip_scalar(&in)) return false;
    } while (skip_byte_in_set(&in, ","));
    return skip_byte_in_set(&in, "}") && cursor_remaining(&in) == 0;
}
