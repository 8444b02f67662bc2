/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes URLs, and finds values in XML, JSON and profile files. See text.h. */
#include "backup/objects/s3/text.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>

#include "data/json/text/value.h"
#include "host/config/text_file.h"

enum { PATTERN_MAX = 64 };

static struct bytes skip(struct bytes b, size_t n)
{
    return (struct bytes){b.at + n, b.len - n};
}

/* Advances *text past the next occurrence of `pattern`. Returns false if there is none. */
static bool skip_past(struct bytes *text, const char *pattern)
{
    const size_t len = strlen(pattern);
    const uint8_t *found = text->len > 0 ? memmem(text->at, text->len, pattern, len) : NULL;

    if (found != NULL) *text = skip(*text, (size_t)(found - text->at) + len);
    return found != NULL;
}

void s3_put_url_encoded(struct buf *out, struct bytes text, bool is_path)
{
    for (size_t i = 0; i < text.len; i++) {
        const uint8_t c = text.at[i];
        if (isalnum(c) || c == '-' || c == '.' || c == '_' || c == '~' || (c == '/' && is_path))
            buf_put_u8(out, c);
        else
            buf_putf(out, "%%%02X", c);
    }
}

/* ---- XML ---- */

bool s3_xml_next(struct bytes *xml, const char *tag, struct bytes *content)
{
    char start[PATTERN_MAX], end[PATTERN_MAX];

    snprintf(start, sizeof start, "<%s", tag);
    snprintf(end, sizeof end, "</%s>", tag);
    do {
        if (!skip_past(xml, start) || xml->len == 0) return false;
    } while (xml->at[0] != '>' && !isspace(xml->at[0]));
    if (!skip_past(xml, ">")) return false;
    content->at = xml->at;
    if (!skip_past(xml, end)) return false;
    content->len = (size_t)(xml->at - content->at) - strlen(end);
    return true;
}

/* Removes one character or entity from *text, and returns the character. Unknown entities, and
 * those of characters outside ASCII, stay as they are. */
static char take_xml_character(struct bytes *text)
{
    static const char *const entities[] = {"&amp;", "&lt;", "&gt;", "&quot;", "&apos;"};
    char start[12] = "", *end;

    memcpy(start, text->at, text->len < sizeof start ? text->len : sizeof start - 1);
    for (size_t i = 0; start[0] == '&' && i < sizeof entities / sizeof *entities; i++) {
        if (!bytes_start_with(*text, entities[i])) continue;
        *text = skip(*text, strlen(entities[i]));
        return "&<>\"'"[i];
    }
    if (start[0] == '&' && start[1] == '#') {
        const bool is_hex = start[2] == 'x';
        const unsigned long code = strtoul(start + 2 + is_hex, &end, is_hex ? 16 : 10);
        if (*end == ';' && code < 0x80) {
            *text = skip(*text, (size_t)(end + 1 - start));
            return (char)code;
        }
    }
    *text = skip(*text, 1);
    return start[0];
}

bool s3_xml_text(struct bytes xml, const char *tag, char *out, size_t size)
{
    struct bytes text;
    size_t len = 0;

    out[0] = 0;
    if (!s3_xml_next(&xml, tag, &text)) return false;
    while (text.len > 0 && len + 1 < size)
        out[len++] = take_xml_character(&text);
    out[text.len == 0 ? len : 0] = 0;
    return text.len == 0;
}

/* ---- JSON ---- */

bool s3_json_text(struct bytes json, const char *name, char *out, size_t size, struct mem *mem)
{
    struct json_value value;
    struct json_error error;
    struct json_node member;

    out[0] = 0;
    if (!json_parse(&value, json, mem, &error)) return false;
    bool ok = value.root.kind == JSON_OBJECT &&
              value.source.ops->member(&value.source, &value.root, bytes_of_str(name), &member) &&
              member.kind == JSON_STRING && member.string.len < size;
    for (size_t i = 0; ok && i < member.string.len; i++)
        ok = member.string.at[i] >= ' ' && member.string.at[i] < 0x7f;
    if (ok) snprintf(out, size, "%.*s", BYTES_ARGS(member.string));
    if (value.unescaped.len > 0) explicit_bzero(value.unescaped.at, value.unescaped.len);
    json_value_free(&value);
    return ok;
}

/* ---- profile files ---- */

/* Splits `line` at the first `separator`, and trims both parts. */
static bool split_line(struct bytes line, const char *separator, struct bytes *left,
                       struct bytes *right)
{
    struct bytes rest = line;

    if (!skip_past(&rest, separator)) return false;
    *left = text_trim((struct bytes){line.at, line.len - rest.len - 1});
    *right = text_trim(rest);
    return true;
}

struct bytes s3_profile_value(struct bytes file, const char *section, const char *name)
{
    struct bytes line, left, right, value = BYTES_OF(""), s3_value = value, service = value;
    size_t service_indent = 0;
    bool is_in_section = false;

    while (text_next_line(&file, &line)) {
        const struct bytes text = text_trim(line);
        if (text.len == 0 || text.at[0] == '#' || text.at[0] == ';') continue;
        const size_t indent = (size_t)(text.at - line.at);
        if (indent <= service_indent || text.at[0] == '[') service.len = 0;
        if (text.at[0] == '[') {
            is_in_section = split_line(skip(text, 1), "]", &left, &right) &&
                            bytes_equal_str(left, section);
        } else if (!is_in_section || !split_line(text, "=", &left, &right)) {
            continue;
        } else if (service.len > 0) {
            if (bytes_equal_nocase(service, "s3") && bytes_equal_nocase(left, name))
                s3_value = right;
        } else {
            if (bytes_equal_nocase(left, name)) value = right;
            if (right.len == 0 || right.at[0] == '#' || right.at[0] == ';') service = left;
            service_indent = indent;
        }
    }
    return s3_value.len > 0 ? s3_value : value;
}
