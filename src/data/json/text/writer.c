/* SPDX-License-Identifier: Apache-2.0 */
/* Formats scalars, and writes containers while walking them. See writer.h. */
#include "data/json/text/writer.h"

#include <inttypes.h>
#include <math.h>
#include <stdio.h>

#include "base/decimal.h"
#include "base/in_steps.h"
#include "base/text.h"
#include "data/json/walk.h"

static size_t format_double(char text[JSON_NUMBER_TEXT_MAX], double v)
{
    char digits[DECIMAL_DIGITS_MAX + 1] = "0";
    int point = 1;
    const int n = v == 0 ? 1 : decimal_shortest_digits(fabs(v), digits, &point);
    size_t len = 0;

    if (signbit(v)) text[len++] = '-';
    if (point > 16 || point <= -5)
        return len + (size_t)snprintf(text + len, JSON_NUMBER_TEXT_MAX - len, "%c%s%se%d",
                                      digits[0], n > 1 ? "." : "", digits + 1, point - 1);
    /* There is at least one digit on each side of the point. */
    for (int i = point > 0 ? 0 : point - 1; i < n || i <= point; i++) {
        if (i == point) text[len++] = '.';
        text[len++] = (char)(i >= 0 && i < n ? digits[i] : '0');
    }
    return len;
}

size_t json_format_number(char text[JSON_NUMBER_TEXT_MAX], const struct json_node *number)
{
    if (number->kind == JSON_INTEGER) return format_i64(text, number->integer);
    if (number->kind == JSON_DOUBLE) return format_double(text, number->real);
    return (size_t)snprintf(text, JSON_NUMBER_TEXT_MAX, "%" PRIu64, number->unsigned_integer);
}

static void put_escape(struct buf *out, uint8_t c)
{
    static const char characters[] = "\"\\\b\f\n\r\t", letters[] = "\"\\bfnrt";
    const char *found = memchr(characters, c, sizeof characters - 1);

    buf_put_u8(out, '\\');
    if (found != NULL) {
        buf_put_u8(out, (uint8_t)letters[found - characters]);
        return;
    }
    buf_put(out, c < 0x10 ? "u000" : "u001", 4);
    buf_put_u8(out, (uint8_t)"0123456789abcdef"[c & 0xf]);
}

static void put_escaped(struct buf *out, struct bytes text)
{
    size_t written = 0;

    for (size_t i = 0; i < text.len; i++) {
        if (LIKELY(text.at[i] >= ' ' && text.at[i] != '"' && text.at[i] != '\\')) continue;
        buf_put(out, text.at + written, i - written);
        put_escape(out, text.at[i]);
        written = i + 1;
    }
    buf_put(out, text.at + written, text.len - written);
}

void json_put_string(struct buf *out, struct bytes text)
{
    buf_put_u8(out, '"');
    for (size_t at = 0, n; at < text.len; at += n) {
        n = charge_next_bytes(out->mem, text.len - at);
        put_escaped(out, (struct bytes){text.at + at, n});
    }
    buf_put_u8(out, '"');
}

/* Returns whether about `bytes` more may be written, and otherwise stops the writer. */
static bool has_space(struct json_writer *writer, size_t bytes)
{
    const struct buf *out = writer->out;
    const size_t len = out->len + bytes;

    if (writer->max_bytes == 0) return true;
    /* A large buffer grows by a quarter. Short texts are exempt from the memory limit, so that a
     * server at its limit still serves reads. */
    if (len > writer->max_bytes || (len > 1 << 20 && len + JSON_NUMBER_TEXT_MAX > out->cap &&
                                    !mem_has_space(out->mem, bytes + len / 4)))
        writer->is_full = true;
    return !writer->is_full;
}

static void write_bytes(struct json_writer *writer, struct bytes text)
{
    if (text.len > 0 && has_space(writer, text.len)) buf_put(writer->out, text.at, text.len);
}

static void write_string(struct json_writer *writer, struct bytes text)
{
    if (has_space(writer, text.len + 2)) json_put_string(writer->out, text);
}

static void start_line(struct json_writer *writer)
{
    write_bytes(writer, writer->format.newline);
    for (uint32_t i = 0; writer->format.indent.len > 0 && i < writer->depth; i++)
        write_bytes(writer, writer->format.indent);
}

void json_write_open(struct json_writer *writer, enum json_kind kind)
{
    if (has_space(writer, 1)) buf_put_u8(writer->out, kind == JSON_OBJECT ? '{' : '[');
    writer->depth++;
    writer->has_child = false;
}

void json_write_element(struct json_writer *writer)
{
    if (writer->has_child && has_space(writer, 1)) buf_put_u8(writer->out, ',');
    writer->has_child = true;
    start_line(writer);
}

void json_write_member(struct json_writer *writer, struct bytes name)
{
    json_write_element(writer);
    write_string(writer, name);
    if (has_space(writer, 1)) buf_put_u8(writer->out, ':');
    write_bytes(writer, writer->format.space);
}

void json_write_close(struct json_writer *writer, enum json_kind kind)
{
    writer->depth--;
    if (writer->has_child) start_line(writer);
    if (has_space(writer, 1)) buf_put_u8(writer->out, kind == JSON_OBJECT ? '}' : ']');
    writer->has_child = true;
}

/* Writes a scalar, or the opening bracket of a container. */
static void write_start(struct json_writer *writer, const struct json_node *node)
{
    char text[JSON_NUMBER_TEXT_MAX];

    switch (node->kind) {
    case JSON_NULL: write_bytes(writer, BYTES_OF("null")); break;
    case JSON_FALSE: write_bytes(writer, BYTES_OF("false")); break;
    case JSON_TRUE: write_bytes(writer, BYTES_OF("true")); break;
    case JSON_INTEGER:
    case JSON_UNSIGNED:
    case JSON_DOUBLE:
        write_bytes(writer, (struct bytes){(const uint8_t *)text, json_format_number(text, node)});
        break;
    case JSON_STRING: write_string(writer, node->string); break;
    case JSON_ARRAY:
    case JSON_OBJECT: json_write_open(writer, node->kind); break;
    }
}

void json_write_node(struct json_writer *writer, struct json_source *source,
                     const struct json_node *node)
{
    const uint32_t depth = writer->depth;
    struct json_walk walk;
    struct json_visit visit;

    if (!json_is_container(node)) {
        write_start(writer, node);
        return;
    }
    json_walk_start(&walk, source, node, mem_temporary(writer->out->mem));
    while (!writer->is_full && json_walk_next(&walk, &visit)) {
        if (visit.is_end) {
            json_write_close(writer, visit.node.kind);
            continue;
        }
        if (visit.is_member)
            json_write_member(writer, visit.node.name);
        else if (visit.depth > 0)
            json_write_element(writer);
        write_start(writer, &visit.node);
    }
    json_walk_free(&walk);
    writer->depth = depth;
}

void json_put_node(struct buf *out, struct json_source *source, const struct json_node *node)
{
    struct json_writer writer = {.out = out};

    json_write_node(&writer, source, node);
}
