/* SPDX-License-Identifier: Apache-2.0 */
/* Writes JSON. See json.h. */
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
