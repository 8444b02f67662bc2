/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the grammar of RFC 9485, and copies the pattern with these changes:
 *
 *    .           [^\n\r] if the text has a carriage return
 *    [:a:]       [\:a:], which PCRE2 does not mistake for a POSIX class; likewise for . and =
 *    a^b, a$b    a\^b, a\$b
 *    {1,99999}   {1,} if the text is too short to reach the count
 *
 * In the grammar, ^ and $ are always ordinary characters. They are anchors in the RFC's own mapping
 * to PCRE, in the JSONPath Compliance Test Suite and in RedisJSON. So ^ stays an anchor at the
 * start of a branch, and $ at the end of a branch. */
#include "data/json/path/iregexp.h"

#include "data/json/text/token.h"

enum { COUNT_MAX = UINT16_MAX, END = -1 };

static int peek(const struct cursor *in, size_t ahead)
{
    return cursor_remaining(in) > ahead ? in->at[ahead] : END;
}

static bool is_one_of(int c, const char *set)
{
    return c > 0 && c <= UINT8_MAX && strchr(set, c) != NULL;
}

static void copy_since(const uint8_t *start, const struct cursor *in, struct buf *out)
{
    buf_put(out, start, (size_t)(in->at - start));
}

/* Reads a character that is not in `special`, or an escaped character. Sets `*order` to a number
 * that sorts as the code point does. */
static bool read_char(struct cursor *in, const char *special, uint32_t *order)
{
    const bool is_escaped = json_skip_byte(in, '\\');
    const int c = peek(in, 0);

    if (is_escaped ? !is_one_of(c, "()*+-.?[\\]^nrt{|}") : c == END || is_one_of(c, special))
        return false;
    in->at++;
    *order = (uint32_t)(!is_escaped ? c : c == 'n' ? '\n' : c == 'r' ? '\r' : c == 't' ? '\t' : c);
    while (peek(in, 0) >= 0x80 && peek(in, 0) < 0xc0)
        *order = *order << 8 | *in->at++;
    return true;
}

/* Reads \p{..} or \P{..}. Reads nothing and returns false for any other input. */
static bool skip_category(struct cursor *in)
{
    /* A major category, followed by the second letters of its minor categories. */
    static const char categories[][9] = {"Llmotu", "Mcen",  "Ndlo", "Pcdefios",
                                         "Zlps",   "Sckmo", "Ccfno"};

    if (peek(in, 0) != '\\' || !is_one_of(peek(in, 1), "pP") || peek(in, 2) != '{') return false;
    for (size_t i = 0; i < sizeof categories / sizeof categories[0]; i++) {
        const size_t end = is_one_of(peek(in, 4), categories[i] + 1) ? 5 : 4;

        if (peek(in, 3) != categories[i][0] || peek(in, end) != '}') continue;
        in->at += end + 1;
        return true;
    }
    return false;
}

static bool skip_class_member(struct cursor *in)
{
    uint32_t low, high;

    if (skip_category(in)) return true;
    if (!read_char(in, "-[]", &low)) return false;
    if (peek(in, 0) != '-' || peek(in, 1) == ']') return true;
    in->at++;
    return read_char(in, "-[]", &high) && low <= high;
}

/* Translates a character class, whose "[" has been read. */
static bool translate_class(struct cursor *in, struct buf *out)
{
    const uint8_t *const start = in->at;

    buf_put_u8(out, '[');
    if (is_one_of(peek(in, 0), ":.=")) buf_put_u8(out, '\\');
    (void)json_skip_byte(in, '^');
    if (!json_skip_byte(in, '-') && !skip_class_member(in)) return false;
    while (!is_one_of(peek(in, 0), "-]"))
        if (!skip_class_member(in)) return false;
    (void)json_skip_byte(in, '-');
    if (!json_skip_byte(in, ']')) return false;
    copy_since(start, in, out);
    return true;
}

/* Reads a decimal number. Any number above COUNT_MAX gives COUNT_MAX + 1. */
static bool read_count(struct cursor *in, uint32_t *count)
{
    const uint8_t *const start = in->at;

    for (*count = 0; json_is_at_digit(in); in->at++) {
        *count = *count * 10 + (*in->at - (unsigned)'0');
        if (*count > COUNT_MAX) *count = COUNT_MAX + 1;
    }
    return in->at > start;
}

/* Translates the quantifier after an atom, if there is one. */
static bool translate_quantifier(struct cursor *in, bool is_text_long, struct buf *out)
{
    uint32_t min, max;

    if (is_one_of(peek(in, 0), "*+?")) {
        buf_put_u8(out, *in->at++);
        return true;
    }
    if (!json_skip_byte(in, '{')) return true;
    if (!read_count(in, &min)) return false;
    buf_putf(out, "{%u", min);
    if (json_skip_byte(in, ',')) {
        const bool has_max = read_count(in, &max);

        if (has_max && max < min) return false;
        buf_put_u8(out, ',');
        if (has_max && (max <= COUNT_MAX || is_text_long)) buf_putf(out, "%u", max);
    }
    buf_put_u8(out, '}');
    return json_skip_byte(in, '}');
}

/* Translates an atom other than a group. */
static bool translate_atom(struct cursor *in, bool starts_branch, bool has_return, struct buf *out)
{
    const uint8_t *const start = in->at;
    const int c = peek(in, 0), next = peek(in, 1);
    uint32_t order;

    if (json_skip_byte(in, '[')) return translate_class(in, out);
    if (has_return && json_skip_byte(in, '.')) {
        buf_putf(out, "[^\\n\\r]");
        return true;
    }
    const bool is_anchor = c == '^' ? starts_branch && !is_one_of(next, "*+?{")
                                    : next == END || is_one_of(next, "|)");
    if (is_one_of(c, "^$") && !is_anchor) buf_put_u8(out, '\\');
    if (!skip_category(in) && !read_char(in, "()*+?[]{|}", &order)) return false;
    copy_since(start, in, out);
    return true;
}

struct iregexp_text_traits iregexp_traits_of(struct bytes text)
{
    return (struct iregexp_text_traits){.has_return = memchr(text.at, '\r', text.len) != NULL,
                                        .is_long = text.len > COUNT_MAX};
}

bool iregexp_translate(struct bytes pattern, struct iregexp_text_traits traits, struct buf *out)
{
    struct cursor in = cursor_of(pattern);
    size_t n_open_groups = 0;

    for (bool starts_branch = true; cursor_remaining(&in) > 0;) {
        const int c = peek(&in, 0);

        if (c == ')' && n_open_groups-- == 0) return false;
        n_open_groups += c == '(';
        if (is_one_of(c, "(|)"))
            buf_put_u8(out, *in.at++);
        else if (!translate_atom(&in, starts_branch, traits.has_return, out))
            return false;
        starts_branch = is_one_of(c, "(|");
        if (!starts_branch && !translate_quantifier(&in, traits.is_long, out)) return false;
    }
    return n_open_groups == 0;
}
