/* SPDX-License-Identifier: Apache-2.0 */
/* Implements value_hash.h. The hash of a JSON text is the sum of the hashes of its nodes, each
 * together with its path. */
#include "libclient/compare/value_hash.h"

#include <stdlib.h>

#include "base/hash.h"
#include "base/hex.h"
#include "base/utf8.h"

static uint64_t hash_integer(uint64_t value, uint64_t seed)
{
    return hash64_seed((struct bytes){(const uint8_t *)&value, sizeof value}, seed);
}

/* ---- JSON ---- */

/* An open array or object. */
struct json_level {
    uint64_t path, n_items;
    uint64_t member_path; /* The path of the member whose name was read last. */
    bool is_object;
};

static bool is_one_of(uint8_t c, const char *set)
{
    return c != 0 && strchr(set, c) != NULL;
}

/* Reads what follows "\u", and appends that character in UTF-8. */
static void read_unicode_escape(struct cursor *in, struct buf *out)
{
    uint32_t c = 0, low = 0;
    uint8_t bytes[4];

    if (!hex_read(in, 4, &c)) return;
    if (c >> 10 == 0x36 && cursor_remaining(in) >= 6 && memcmp(in->at, "\\u", 2) == 0) {
        in->at += 2;
        if (hex_read(in, 4, &low)) c = 0x10000 + ((c & 0x3ff) << 10) + (low & 0x3ff);
    }
    buf_put(out, bytes, utf8_encode(bytes, c));
}

/* Reads what follows an opening quote. */
static void read_string(struct cursor *in, struct buf *out)
{
    static const char letters[] = "bfnrt", controls[] = "\b\f\n\r\t";

    for (uint8_t c; in->at < in->end && (c = *in->at++) != '"';) {
        if (c != '\\' || in->at == in->end)
            buf_put_u8(out, c);
        else if ((c = *in->at++) == 'u')
            read_unicode_escape(in, out);
        else if (is_one_of(c, letters))
            buf_put_u8(out, (uint8_t)controls[strchr(letters, c) - letters]);
        else
            buf_put_u8(out, c);
    }
}

/* Hashes the sign, the significant digits and the magnitude of a number. Overwrites `text`. */
static uint64_t hash_decimal(char *text, uint64_t seed)
{
    const bool is_negative = text[0] == '-';
    const char *at = text + is_negative;
    size_t n_digits = 0, n_significant = 0;
    uint64_t exponent = 0;

    for (bool is_fraction = false; *at != 0 && *at != 'e' && *at != 'E'; at++) {
        is_fraction |= *at == '.';
        if (*at == '.') continue;
        exponent -= is_fraction;
        if (*at != '0' || n_digits > 0) text[n_digits++] = *at;
        if (*at != '0') n_significant = n_digits;
    }
    if (n_significant == 0) return hash_integer(0, seed);
    exponent += n_digits + (*at != 0 ? strtoull(at + 1, NULL, 10) : 0);
    return hash64_seed((struct bytes){(const uint8_t *)text, n_significant},
                       hash_integer(exponent, seed + is_negative));
}

static void add_number(struct json_hashes *sum, struct buf *token, uint64_t path)
{
    buf_put_u8(token, 0);
    const double nearest = strtod((const char *)token->at, NULL) + 0.0; /* Turns -0 into 0. */

    sum->rounded += hash64_seed((struct bytes){(const uint8_t *)&nearest, sizeof nearest}, path);
    sum->exact += hash_decimal((char *)token->at, path);
}

/* Reads a token that starts with the byte `first`, which has been consumed. */
static void read_token(struct cursor *in, uint8_t first, struct buf *token)
{
    token->len = 0;
    buf_put_u8(token, first);
    if (first == '"') read_string(in, token);
    while (!is_one_of(first, "\"[{") && in->at < in->end && !is_one_of(*in->at, " \t\r\n,]}"))
        buf_put_u8(token, *in->at++);
}

struct json_hashes value_hash_json(struct bytes text, struct mem *mem)
{
    struct buf token = buf_new(mem), outer_levels = buf_new(mem);
    struct json_level level = {0};
    struct json_hashes sum = {0};

    for (struct cursor in = cursor_of(text); in.at < in.end;) {
        const uint8_t first = *in.at++;
        if (is_one_of(first, " \t\r\n,:")) continue;
        if (is_one_of(first, "]}") && outer_levels.len > 0) {
            outer_levels.len -= sizeof level;
            memcpy(&level, outer_levels.at + outer_levels.len, sizeof level);
            continue;
        }
        read_token(&in, first, &token);
        if (++level.n_items % 2 == 1 && level.is_object) {
            level.member_path = hash64_seed(buf_bytes(&token), level.path);
            continue;
        }
        const uint64_t path = level.is_object ? level.member_path
                                              : hash_integer(level.n_items, level.path);
        if (is_one_of(first, "-0123456789")) {
            add_number(&sum, &token, path);
            continue;
        }
        const uint64_t hash = hash64_seed(buf_bytes(&token), path);
        sum = (struct json_hashes){sum.exact + hash, sum.rounded + hash};
        if (!is_one_of(first, "[{")) continue;
        buf_put(&outer_levels, &level, sizeof level);
        level = (struct json_level){.path = path, .is_object = first == '{'};
    }
    buf_free(&token);
    buf_free(&outer_levels);
    return sum;
}

/* ---- HyperLogLogs ---- */

enum { N_REGISTERS = 16384, REGISTER_BITS = 6, HEADER_BYTES = 16, ENCODING_OFFSET = 4 };

static bool read_dense_registers(struct cursor in, uint8_t *registers)
{
    if (cursor_remaining(&in) != N_REGISTERS * REGISTER_BITS / 8) return false;
    for (size_t bit = 0; bit < (size_t)N_REGISTERS * REGISTER_BITS; bit++)
        registers[bit / REGISTER_BITS] |= (uint8_t)((in.at[bit / 8] >> bit % 8 & 1)
                                                    << bit % REGISTER_BITS);
    return true;
}

/* A run is 00nnnnnn or 01nnnnnn nnnnnnnn for n + 1 zeros, or 1vvvvvnn for n + 1 times v + 1. */
static bool read_sparse_registers(struct cursor in, uint8_t *registers)
{
    size_t n = 0;

    for (uint8_t code, low; get_u8(&in, &code);) {
        size_t run = code & (code >= 0x80 ? 3 : 0x3f);
        if (code >> 6 == 1) {
            if (!get_u8(&in, &low)) return false;
            run = run << 8 | low;
        }
        if (++run > N_REGISTERS - n) return false;
        if (code >= 0x80) memset(registers + n, (code >> 2 & 0x1f) + 1, run);
        n += run;
    }
    return n == N_REGISTERS;
}

bool value_hash_hyperloglog(struct bytes text, uint64_t *out)
{
    if (text.len < HEADER_BYTES || !bytes_start_with(text, "HYLL") || text.at[ENCODING_OFFSET] > 1)
        return false;
    const struct cursor body = {text.at + HEADER_BYTES, text.at + text.len};
    uint8_t registers[N_REGISTERS] = {0};

    if (!(text.at[ENCODING_OFFSET] == 0 ? read_dense_registers(body, registers)
                                        : read_sparse_registers(body, registers)))
        return false;
    *out = hash64((struct bytes){registers, sizeof registers});
    return true;
}
