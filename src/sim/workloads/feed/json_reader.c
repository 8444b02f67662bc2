/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the JSON reader of json_reader.h. */
#include "sim/workloads/feed/json_reader.h"

#include "base/text.h"

/* Returns the slice without its first and last byte, which are quotes or brackets. */
static struct bytes strip_delimiters(struct bytes value, uint8_t first, uint8_t last)
{
    check(value.len >= 2 && value.at[0] == first && value.at[value.len - 1] == last);
    return (struct bytes){value.at + 1, value.len - 2};
}

struct cursor json_children(struct bytes container)
{
    const bool is_array = container.len > 0 && container.at[0] == '[';

    return cursor_of(is_array ? strip_delimiters(container, '[', ']')
                              : strip_delimiters(container, '{', '}'));
}

/* Returns the closing quote of the string whose opening quote is at `open`. */
static const uint8_t *find_string_end(const uint8_t *open, const uint8_t *end)
{
    for (const uint8_t *quote = open;;) {
        size_t slashes = 0;
        quote = memchr(quote + 1, '"', (size_t)(end - quote - 1));
        check(quote != NULL);
        while (*(quote - 1 - slashes) == '\\')
            slashes++;
        if (slashes % 2 == 0) return quote;
    }
}

/* Reads one value, and the separator after the value unless the input ends there. */
static struct bytes read_value(struct cursor *in, uint8_t separator)
{
    const uint8_t *begin = in->at, *at = begin;
    int32_t depth = 0;

    for (; at < in->end && (depth > 0 || *at != separator); at++) {
        if (*at == '"') at = find_string_end(at, in->end);
        depth += (*at == '[' || *at == '{') - (*at == ']' || *at == '}');
    }
    check(depth == 0 && at > begin && at + 1 != in->end);
    in->at = at + (at < in->end);
    return (struct bytes){begin, (size_t)(at - begin)};
}

bool json_next(struct cursor *in, struct bytes *name, struct bytes *value)
{
    if (cursor_remaining(in) == 0) return false;
    if (name != NULL) *name = strip_delimiters(read_value(in, ':'), '"', '"');
    *value = read_value(in, ',');
    return true;
}

static uint32_t index_in_alphabet(const char *alphabet, uint8_t c)
{
    const char *at = strchr(alphabet, c);

    check(at != NULL && c != 0);
    return (uint32_t)(at - alphabet);
}

/* Decodes the four digits of a \u escape. Servers never escape characters above U+FFFF. */
static void put_code_point(struct cursor *in, struct buf *out)
{
    struct bytes digits;
    uint32_t code = 0;

    check(get_bytes(in, 4, &digits));
    for (size_t i = 0; i < digits.len; i++)
        code = code << 4 | index_in_alphabet("0123456789abcdef", digits.at[i] | 0x20);
    check(code < 0xd800 || code > 0xdfff);
    if (code >= 0x800) {
        buf_put_u8(out, (uint8_t)(0xe0 | code >> 12));
        buf_put_u8(out, (uint8_t)(0x80 | (code >> 6 & 0x3f)));
    } else if (code >= 0x80) {
        buf_put_u8(out, (uint8_t)(0xc0 | code >> 6));
    }
    buf_put_u8(out, (uint8_t)(code < 0x80 ? code : 0x80 | (code & 0x3f)));
}

void json_unescape(struct bytes string, struct buf *out)
{
    static const uint8_t unescaped[] = "\"\\/\b\f\n\r\t";
    struct cursor in = cursor_of(strip_delimiters(string, '"', '"'));
    const uint8_t *slash;
    uint8_t c;

    out->len = 0;
    while ((slash = memchr(in.at, '\\', cursor_remaining(&in))) != NULL) {
        buf_put(out, in.at, (size_t)(slash - in.at));
        in.at = slash + 1;
        check(get_u8(&in, &c));
        if (c == 'u')
            put_code_point(&in, out);
        else
            buf_put_u8(out, unescaped[index_in_alphabet("\"\\/bfnrt", c)]);
    }
    buf_put(out, in.at, cursor_remaining(&in));
}

static uint32_t base64_digit(uint8_t c)
{
    if (c >= 'A' && c <= 'Z') return c - (uint32_t)'A';
    if (c >= 'a' && c <= 'z') return c - (uint32_t)'a' + 26;
    return index_in_alphabet("0123456789+/", c) + 52;
}

void json_decode_base64(struct bytes string, struct buf *out)
{
    const struct bytes text = strip_delimiters(string, '"', '"');
    uint32_t bits = 0, n_bits = 0;

    out->len = 0;
    check(text.len % 4 == 0);
    for (size_t i = 0; i < text.len && text.at[i] != '='; i++) {
        bits = (bits & 0xff) << 6 | base64_digit(text.at[i]);
        n_bits += 6;
        if (n_bits < 8) continue;
        n_bits -= 8;
        buf_put_u8(out, (uint8_t)(bits >> n_bits));
    }
}

/* Returns the value of the member whose name is `name` followed by `suffix`. */
static struct bytes find_member(struct bytes object, struct bytes name, struct bytes suffix)
{
    struct cursor in = json_children(object);
    struct bytes found, value;

    while (json_next(&in, &found, &value))
        if (found.len == name.len + suffix.len && memcmp(found.at, name.at, name.len) == 0 &&
            memcmp(found.at + name.len, suffix.at, suffix.len) == 0)
            return value;
    return (struct bytes){0};
}

struct bytes json_get(struct bytes object, const char *name)
{
    return find_member(object, bytes_of_str(name), BYTES_OF(""));
}

bool json_member_equals(struct bytes object, const char *name, const char *text)
{
    const struct bytes value = json_get(object, name);

    return value.len > 0 && bytes_equal(strip_delimiters(value, '"', '"'), bytes_of_str(text));
}

int64_t json_get_int(struct bytes object, const char *name, int64_t absent)
{
    const struct bytes value = json_get(object, name);
    int64_t n = absent;

    check(value.len == 0 || parse_i64(value, &n));
    return n;
}

bool json_get_bytes(struct bytes object, const char *name, struct buf *out)
{
    struct bytes value = json_get(object, name);

    out->len = 0;
    if (value.len > 0) {
        json_unescape(value, out);
        return true;
    }
    value = find_member(object, bytes_of_str(name), BYTES_OF("_base64"));
    if (value.len > 0) json_decode_base64(value, out);
    return value.len > 0;
}
