/* SPDX-License-Identifier: Apache-2.0 */
/* Validates and decodes strings and numbers. See token.h. */
#include "data/json/text/token.h"

#include <math.h>
#include <stdckdint.h>
#include <stdlib.h>

#include "base/hex.h"
#include "base/in_steps.h"
#include "base/utf8.h"

/* ---- strings ---- */

/* Decodes the escape whose backslash has just been read. */
static const char *read_escape(struct cursor *in, char quote, struct buf *out)
{
    static const char letters[] = "\\/bfnrt", meanings[] = "\\/\b\f\n\r\t";
    uint32_t code, low;
    uint8_t encoded[4];

    if (in->at == in->end) return "EOF while parsing a string";
    const char *letter = memchr(letters, *in->at, sizeof letters - 1);
    if (letter != NULL || *in->at == (uint8_t)quote) {
        buf_put_u8(out, (uint8_t)(letter != NULL ? meanings[letter - letters] : quote));
        in->at++;
        return NULL;
    }
    if (!json_skip_byte(in, 'u') || !hex_read(in, 4, &code)) return "invalid escape";
    if (code >= 0xd800 && code < 0xe000) {
        if (code >= 0xdc00 || !json_skip_byte(in, '\\') || !json_skip_byte(in, 'u') ||
            !hex_read(in, 4, &low) || low < 0xdc00 || low >= 0xe000)
            return "unpaired surrogate in hex escape";
        code = 0x10000 + ((code - 0xd800) << 10) + (low - 0xdc00);
    }
    buf_put(out, encoded, utf8_encode(encoded, code));
    return NULL;
}

#define EACH_BYTE(byte) (UINT64_C(0x0101010101010101) * (byte))

/* Returns whether eight bytes are all ASCII, and none is a control, a quote or a backslash. */
static bool is_plain_word(uint64_t word, uint8_t quote)
{
    const uint64_t special = word | (word - EACH_BYTE(' ')) |
                             ((word ^ EACH_BYTE(quote)) - EACH_BYTE(1)) |
                             ((word ^ EACH_BYTE('\\')) - EACH_BYTE(1));

    return (special & EACH_BYTE(0x80)) == 0;
}

/* Advances to the next quote or backslash. */
static const char *skip_plain_text(struct cursor *in, char quote, bool allows_controls,
                                   struct mem *mem)
{
    const uint8_t *at = in->at;
    const char *problem = NULL;
    uint32_t code;

    while (problem == NULL && at < in->end && *at != (uint8_t)quote && *at != '\\') {
        if (in->end - at >= 8 && is_plain_word(load_u64le(at), (uint8_t)quote)) {
            coroutine_charge(mem, 1);
            at += 8;
            continue;
        }
        coroutine_charge(mem, (uintptr_t)at % 8 == 0);
        if (LIKELY(*at >= ' ' && *at < 0x80)) {
            at++;
        } else if (*at < ' ' && !allows_controls) {
            problem = "unescaped control character in a string";
        } else {
            const size_t len = utf8_decode((struct bytes){at, (size_t)(in->end - at)}, &code);
            if (len == 0) problem = "invalid UTF-8 in a string";
            at += len;
        }
    }
    in->at = at;
    return at == in->end ? "EOF while parsing a string" : problem;
}

const char *json_read_string(struct cursor *in, bool allows_controls, struct buf *unescaped,
                             struct bytes *out)
{
    const char quote = (char)*in->at++;
    const uint8_t *run = in->at;
    const char *problem = skip_plain_text(in, quote, allows_controls, unescaped->mem);

    if (problem != NULL) return problem;
    *out = (struct bytes){run, (size_t)(in->at - run)};
    if (json_skip_byte(in, quote)) return NULL;

    if (unescaped->cap == 0) buf_reserve(unescaped, (size_t)(in->end - run));
    const size_t start = unescaped->len;
    for (;;) {
        coroutine_charge(unescaped->mem, 1);
        buf_put_in_steps(unescaped, (struct bytes){run, (size_t)(in->at - run)});
        if (*in->at++ == (uint8_t)quote) break;
        if ((problem = read_escape(in, quote, unescaped)) != NULL) return problem;
        run = in->at;
        if ((problem = skip_plain_text(in, quote, allows_controls, unescaped->mem)) != NULL)
            return problem;
    }
    *out = (struct bytes){unescaped->at + start, unescaped->len - start};
    return NULL;
}

/* ---- numbers ---- */

struct digits {
    uint64_t value;
    bool has_overflowed;
};

/* Appends the next decimal digits to `*digits`, and returns their count. */
static size_t read_digits(struct cursor *in, struct digits *digits)
{
    const uint8_t *start = in->at;

    for (; json_is_at_digit(in); in->at++)
        if (ckd_mul(&digits->value, digits->value, 10u) ||
            ckd_add(&digits->value, digits->value, *in->at - (unsigned)'0'))
            digits->has_overflowed = true;
    return (size_t)(in->at - start);
}

/* Returns false if the integer needs a double. That includes -0, which must keep its sign. */
static bool set_integer(struct json_node *out, bool is_negative, uint64_t magnitude)
{
    if (is_negative && (magnitude == 0 || magnitude - 1 > INT64_MAX)) return false;
    out->kind = is_negative || magnitude <= INT64_MAX ? JSON_INTEGER : JSON_UNSIGNED;
    out->unsigned_integer = is_negative ? 0 - magnitude : magnitude;
    return true;
}

static double convert_with_strtod(struct bytes number, struct mem *mem)
{
    char short_text[64];
    char *text = number.len < sizeof short_text ? short_text : mem_alloc(mem, number.len + 1);

    memcpy(text, number.at, number.len);
    text[number.len] = 0;
    const double v = strtod(text, NULL);
    if (text != short_text) mem_free(mem, text, number.len + 1);
    return v;
}

const char *json_read_number(struct cursor *in, struct mem *mem, struct json_node *out)
{
    const uint8_t *start = in->at;
    const bool is_negative = json_skip_byte(in, '-');
    struct digits digits = {0}, exponent = {0};
    size_t places = 0;

    if (json_skip_byte(in, '0') ? json_is_at_digit(in) : read_digits(in, &digits) == 0)
        return "invalid number";
    if (json_skip_byte(in, '.') && (places = read_digits(in, &digits)) == 0)
        return "invalid number";
    const bool has_exponent = json_skip_byte(in, 'e') || json_skip_byte(in, 'E');
    if (has_exponent) {
        if (!json_skip_byte(in, '+')) json_skip_byte(in, '-');
        if (read_digits(in, &exponent) == 0) return "invalid number";
    }
    const bool is_short = !has_exponent && !digits.has_overflowed;
    if (is_short && places == 0 && set_integer(out, is_negative, digits.value)) return NULL;

    out->kind = JSON_DOUBLE;
    if (is_short && digits.value < (uint64_t)1 << 53 && places <= 22) {
        /* Both operands are exact, so the division rounds correctly. */
        double scale = is_negative ? -1 : 1;
        while (places-- > 0)
            scale *= 10;
        out->real = (double)digits.value / scale;
        return NULL;
    }
    out->real = convert_with_strtod((struct bytes){start, (size_t)(in->at - start)}, mem);
    if (!isinf(out->real)) return NULL;
    in->at--;
    return "number out of range";
}
