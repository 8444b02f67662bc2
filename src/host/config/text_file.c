/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes text files and splits them into lines and values. See text_file.h. */
#include "host/config/text_file.h"

static void skip_bytes(struct bytes *b, size_t n)
{
    b->at += n;
    b->len -= n;
}

/* ---- encodings ---- */

static size_t encode_utf8(uint8_t *out, uint32_t c)
{
    if (c < 0x80) {
        out[0] = (uint8_t)c;
        return 1;
    }
    const size_t n_continuation = c < 0x800 ? 1 : c < 0x10000 ? 2 : 3;
    static const uint8_t lead_bytes[] = {0, 0xc0, 0xe0, 0xf0};
    out[0] = (uint8_t)(lead_bytes[n_continuation] | c >> 6 * n_continuation);
    for (size_t i = 1; i <= n_continuation; i++)
        out[i] = (uint8_t)(0x80 | (c >> 6 * (n_continuation - i) & 0x3f));
    return n_continuation + 1;
}

static const char *decode_utf16(struct bytes in, bool is_big_endian, uint8_t *out, size_t *len)
{
    size_t n = 0;

    for (size_t i = 0; i + 1 < in.len; i += 2) {
        uint32_t c = load_u16le(in.at + i);
        if (is_big_endian) c = (c << 8 | c >> 8) & 0xffff;
        if (c >= 0xd800 && c < 0xdc00 && i + 3 < in.len) {
            uint32_t low = load_u16le(in.at + i + 2);
            if (is_big_endian) low = (low << 8 | low >> 8) & 0xffff;
            if (low < 0xdc00 || low > 0xdfff)
                return "the file is not valid UTF-16; save it as UTF-8";
            c = 0x10000 + ((c - 0xd800) << 10) + (low - 0xdc00);
            i += 2;
        } else if (c >= 0xd800 && c < 0xe000) {
            return "the file is not valid UTF-16; save it as UTF-8";
        }
        n += encode_utf8(out + n, c);
    }
    *len = n;
    return in.len % 2 == 0 ? NULL : "the file is not valid UTF-16; save it as UTF-8";
}

const char *text_file_decode(struct bytes in, uint8_t *out, size_t *len)
{
    const bool is_little_endian = bytes_start_with(in, "\xff\xfe"),
               is_big_endian = bytes_start_with(in, "\xfe\xff");

    if (is_little_endian || is_big_endian) {
        skip_bytes(&in, 2);
        const char *problem = decode_utf16(in, is_big_endian, out, len);
        if (problem != NULL) return problem;
    } else {
        if (bytes_start_with(in, "\xef\xbb\xbf")) skip_bytes(&in, 3);
        if (in.len > 0) memcpy(out, in.at, in.len);
        *len = in.len;
    }
    if (*len > 0 && memchr(out, 0, *len) != NULL)
        return "the file contains zero bytes and is not text; save it as UTF-8";
    return NULL;
}

static void append_utf16_unit(struct buf *out, uint32_t unit, bool is_big_endian)
{
    buf_put_u16(out, (uint16_t)(is_big_endian ? unit << 8 | unit >> 8 : unit));
}

void text_file_encode_like(struct bytes original, struct bytes text, struct buf *out)
{
    const bool is_big_endian = bytes_start_with(original, "\xfe\xff");

    if (!is_big_endian && !bytes_start_with(original, "\xff\xfe")) {
        if (bytes_start_with(original, "\xef\xbb\xbf")) buf_put(out, original.at, 3);
        buf_put(out, text.at, text.len);
        return;
    }
    buf_put(out, original.at, 2);
    while (text.len > 0) {
        uint32_t c = text.at[0];
        const size_t n_continuation = c < 0x80 ? 0 : c < 0xe0 ? 1 : c < 0xf0 ? 2 : 3;
        check(n_continuation < text.len);
        if (n_continuation > 0) c &= 0x3fu >> n_continuation;
        for (size_t i = 1; i <= n_continuation; i++)
            c = c << 6 | (text.at[i] & 0x3f);
        skip_bytes(&text, n_continuation + 1);
        if (c >= 0x10000) append_utf16_unit(out, 0xd800 + ((c - 0x10000) >> 10), is_big_endian);
        append_utf16_unit(out, c >= 0x10000 ? 0xdc00 + (c & 0x3ff) : c, is_big_endian);
    }
}

/* Returns whether `b` is well-formed UTF-8. Other encodings are rejected, because a path
 * that an editor saved in a legacy code page would name a different file than the user
 * meant. */
static bool is_valid_utf8(struct bytes b)
{
    while (b.len > 0) {
        const uint8_t c = b.at[0];
        const size_t n_continuation = c < 0x80 ? 0 : c < 0xe0 ? 1 : c < 0xf0 ? 2 : 3;
        if ((c >= 0x80 && c < 0xc2) || c > 0xf4 || b.len <= n_continuation) return false;
        for (size_t i = 1; i <= n_continuation; i++)
            if ((b.at[i] & 0xc0) != 0x80) return false;
        skip_bytes(&b, n_continuation + 1);
    }
    return true;
}

bool text_is_printable(struct bytes b)
{
    for (size_t i = 0; i < b.len; i++)
        if (b.at[i] < ' ' && b.at[i] != '\t' && b.at[i] != '\n' && b.at[i] != '\r') return false;
    return is_valid_utf8(b);
}

/* ---- lines ---- */

bool text_next_line(struct bytes *text, struct bytes *line)
{
    size_t len = 0;

    if (text->len == 0) return false;
    while (len < text->len && text->at[len] != '\n' && text->at[len] != '\r')
        len++;
    *line = (struct bytes){text->at, len};
    skip_bytes(text, len);
    skip_bytes(text, bytes_start_with(*text, "\r\n") ? 2 : text->len > 0);
    return true;
}

/* Characters that count as whitespace. No-break spaces come from text that was copied
 * from a web page, and byte order marks come from concatenated files. */
static const char *const whitespace_chars[] = {" ", "\t", "\xc2\xa0", "\xef\xbb\xbf"};
enum { N_WHITESPACE_CHARS = sizeof whitespace_chars / sizeof whitespace_chars[0] };

static size_t leading_whitespace_len(struct bytes b)
{
    for (size_t i = 0; i < N_WHITESPACE_CHARS; i++)
        if (bytes_start_with(b, whitespace_chars[i])) return strlen(whitespace_chars[i]);
    return 0;
}

static size_t trailing_whitespace_len(struct bytes b)
{
    for (size_t i = 0; i < N_WHITESPACE_CHARS; i++) {
        const size_t len = strlen(whitespace_chars[i]);
        if (b.len >= len && memcmp(b.at + b.len - len, whitespace_chars[i], len) == 0) return len;
    }
    return 0;
}

struct bytes text_trim(struct bytes b)
{
    size_t n;

    while ((n = leading_whitespace_len(b)) > 0)
        skip_bytes(&b, n);
    while ((n = trailing_whitespace_len(b)) > 0)
        b.len -= n;
    return b;
}

static size_t leading_separator_len(struct bytes b, const char *separators)
{
    return b.len > 0 && b.at[0] != 0 && strchr(separators, b.at[0]) != NULL
               ? 1
               : leading_whitespace_len(b);
}

bool text_next_word(struct bytes *text, const char *separators, struct bytes *word)
{
    size_t n;

    while ((n = leading_separator_len(*text, separators)) > 0)
        skip_bytes(text, n);
    *word = (struct bytes){text->at, 0};
    for (; text->len > 0 && leading_separator_len(*text, separators) == 0; word->len++)
        skip_bytes(text, 1);
    return word->len > 0;
}

struct bytes text_normalize_spaces(struct bytes b, uint8_t *out)
{
    size_t len = 0;

    while (b.len > 0) {
        const size_t n = leading_whitespace_len(b);
        out[len++] = n > 0 ? ' ' : b.at[0];
        skip_bytes(&b, n > 0 ? n : 1);
    }
    return (struct bytes){out, len};
}

/* ---- values ---- */

/* Parses a quoted value. `in` starts after the opening quote. Returns NULL, or an error
 * message. */
static const char *parse_quoted_value(struct bytes in, uint8_t quote, uint8_t *out, size_t *len)
{
    size_t n = 0;

    while (in.len > 0 && in.at[0] != quote) {
        if (quote == '"' && in.at[0] == '\\') {
            skip_bytes(&in, 1);
            if (in.len == 0 || (in.at[0] != '"' && in.at[0] != '\\'))
                return "within double quotes a backslash is written \\\\ and a quote "
                       "\\\"; within single quotes neither is escaped";
        }
        out[n++] = in.at[0];
        skip_bytes(&in, 1);
    }
    if (in.len == 0) return "the value begins with a quote, but has no closing quote";
    skip_bytes(&in, 1);
    in = text_trim(in);
    if (in.len > 0 && in.at[0] != '#') return "only a # comment may follow the closing quote";
    *len = n;
    return NULL;
}

static bool has_curly_quotes(struct bytes b)
{
    static const char *const all[] = {"\xe2\x80\x98", "\xe2\x80\x99", "\xe2\x80\x9a",
                                      "\xe2\x80\x9c", "\xe2\x80\x9d", "\xe2\x80\x9e",
                                      "\xc2\xab",     "\xc2\xbb"};

    for (size_t i = 0; i < sizeof all / sizeof all[0]; i++)
        if (bytes_start_with(b, all[i])) return true;
    return false;
}

/* Sets *len to the length of the unquoted config value at the start of `in`. The value
 * ends where a comment begins. Returns NULL on success, or an error message if the line
 * is ambiguous, such as `a# why`. */
static const char *parse_unquoted_value(struct bytes in, size_t *len)
{
    size_t end = 0;

    for (; end < in.len; end++) {
        const struct bytes rest = {in.at + end, in.len - end};
        const struct bytes next = {rest.at + 1, rest.len - 1};
        const bool follows_whitespace = end == 0 ||
                                        trailing_whitespace_len((struct bytes){in.at, end}) > 0;
        if (rest.at[0] == '"')
            return "the value contains a quote; put the whole value in single quotes";
        if (rest.at[0] == ';' && follows_whitespace)
            return "comments begin with #; if the ; is part of the value, put the value "
                   "in quotes";
        if (rest.at[0] != '#') continue;
        if (follows_whitespace) break;
        if (leading_whitespace_len(next) > 0)
            return "a comment needs a space before the #; if the # is part of the value, "
                   "put the value in quotes";
    }
    *len = text_trim((struct bytes){in.at, end}).len;
    return NULL;
}

static const char *extract_value(struct bytes in, uint8_t *out, size_t *len)
{
    if (has_curly_quotes(in)) return "quotes must be ' or \", not curly ones";
    if (in.len > 0 && (in.at[0] == '"' || in.at[0] == '\''))
        return parse_quoted_value((struct bytes){in.at + 1, in.len - 1}, in.at[0], out, len);
    const char *problem = parse_unquoted_value(in, len);
    if (problem == NULL && *len > 0) memcpy(out, in.at, *len);
    return problem;
}

const char *text_parse_value(struct bytes in, uint8_t *out, size_t *len)
{
    const char *problem = extract_value(text_trim(in), out, len);

    if (problem != NULL || is_valid_utf8((struct bytes){out, *len})) return problem;
    return "the value is not UTF-8; save the file as UTF-8";
}
