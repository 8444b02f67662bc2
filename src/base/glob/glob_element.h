/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the elements of a glob pattern. An element is a literal byte, "?" or a class such as
 * "[a-z]", and matches exactly one byte. Only glob.c and glob_set.c include this file.
 *
 * Both files compare a text byte with many elements at once (the shift-and algorithm). A "row"
 * has one bit for each element, in `width` words. A table of "masks" has one row for each byte
 * value, with the bits of the elements that match that byte.
 *
 * Element i is bit (i / width) of word (i % width). So to advance every bit to the next element,
 * each word moves to the next word, and only the last word needs a shift. */
#pragma once

#include "base/buf.h"

/* ---- parsing ---- */

struct byte_range {
    uint8_t low, high;
};

/* Reads the next byte or range of a class, or returns false after the class. As in Redis, ']'
 * closes the class even as the first character, a range may be reversed, and the end of the
 * pattern also closes the class. */
static inline bool glob_class_next_range(struct cursor *p, struct byte_range *out)
{
    const uint8_t *at = p->at;

    if (at == p->end) return false;
    if (*at == ']') {
        p->at++;
        return false;
    }
    if (*at == '\\' && cursor_remaining(p) >= 2) {
        *out = (struct byte_range){at[1], at[1]};
        p->at += 2;
    } else if (cursor_remaining(p) >= 3 && at[1] == '-') {
        *out = at[0] < at[2] ? (struct byte_range){at[0], at[2]}
                             : (struct byte_range){at[2], at[0]};
        p->at += 3;
    } else {
        *out = (struct byte_range){*at, *at};
        p->at++;
    }
    return true;
}

/* Reads the "[" or "[^" of a class, and returns whether the class is negated. */
static inline bool glob_class_begin(struct cursor *p)
{
    const bool is_negated = cursor_remaining(p) >= 2 && p->at[1] == '^';

    p->at += 1 + is_negated;
    return is_negated;
}

struct byte_set {
    uint64_t words[4];
};

/* Reads a class, and returns the bytes that the class matches. */
static inline struct byte_set glob_class_read(struct cursor *p)
{
    const bool is_negated = glob_class_begin(p);
    struct byte_set set = {{0}};
    struct byte_range r;

    while (glob_class_next_range(p, &r)) {
        uint64_t from = UINT64_MAX << r.low % 64;
        for (int w = r.low / 64; w < r.high / 64; w++, from = UINT64_MAX)
            set.words[w] |= from;
        set.words[r.high / 64] |= from & UINT64_MAX >> (63 - r.high % 64);
    }
    for (int w = 0; is_negated && w < 4; w++)
        set.words[w] = ~set.words[w];
    return set;
}

static inline uint8_t glob_literal_read(struct cursor *p)
{
    if (*p->at == '\\' && cursor_remaining(p) >= 2) p->at++;
    return *p->at++;
}

/* ---- rows and masks ---- */

typedef uint64_t glob_word __attribute__((vector_size(16), aligned(8)));

enum {
    WORD_BITS = 128,
    /* One row for each byte value, plus a row that only marks the end of a range that includes byte
     * 255. */
    MASK_ROWS = 257,
};

/* Shifts `word` by one bit, and makes `lowest` the lowest bit. */
static inline glob_word glob_word_shift(glob_word word, uint64_t lowest)
{
    return word << 1 | (glob_word){lowest, word[0] >> 63};
}

static inline void glob_row_flip_bit(glob_word *row, size_t width, size_t element)
{
    const size_t bit = element / width;

    row[element % width][bit / 64] ^= UINT64_C(1) << bit % 64;
}

/* Reads one element into `masks`, as number `element`. Until glob_masks_finish(), each row holds
 * only its difference from the previous row, so that a range costs two bits. */
static inline void glob_masks_add_element(glob_word *masks, size_t width, size_t element,
                                          struct cursor *p)
{
    if (*p->at == '?') {
        glob_row_flip_bit(masks, width, element);
        p->at++;
    } else if (*p->at == '[') {
        const struct byte_set set = glob_class_read(p);
        for (size_t w = 0; w < 4; w++) {
            const uint64_t previous = set.words[w] << 1 | (w > 0 ? set.words[w - 1] >> 63 : 0);
            for (uint64_t edges = set.words[w] ^ previous; edges != 0; edges &= edges - 1)
                glob_row_flip_bit(masks + (w * 64 + (size_t)__builtin_ctzll(edges)) * width, width,
                                  element);
        }
    } else {
        const size_t byte = glob_literal_read(p);
        glob_row_flip_bit(masks + byte * width, width, element);
        glob_row_flip_bit(masks + (byte + 1) * width, width, element);
    }
}

static inline void glob_masks_finish(glob_word *masks, size_t width)
{
    for (size_t i = width; i < 256 * width; i++)
        masks[i] ^= masks[i - width];
}
