/* SPDX-License-Identifier: Apache-2.0 */
/* Matches many glob patterns at once. See glob_set.h, and glob_element.h for the terms.
 *
 * All patterns share one row. A pattern has a start bit, followed by a bit for each element. A bit
 * is set while the pattern up to that bit matches the text so far. Each text byte advances the
 * bits whose next element matches the byte. A bit before a star also stays set. No mask has a
 * start bit, so no bit advances into the next pattern. */
#include "base/glob/glob_set.h"

#include <string.h>

#include "base/glob/glob_element.h"

/* The rows after the masks. */
enum { ROW_STARTS = MASK_ROWS, ROW_STARS, ROW_MATCHED, ROWS };

struct glob_set {
    size_t width;
    uint32_t n;
    size_t *last_bits; /* The last bit of each pattern. */
    glob_word *rows;
};

static glob_word *row_at(const struct glob_set *set, size_t row)
{
    return set->rows + row * set->width;
}

/* Adds a pattern whose start bit is `bit`, and returns the pattern's last bit. */
static size_t add_pattern(struct glob_set *set, size_t bit, struct bytes pattern)
{
    glob_row_flip_bit(row_at(set, ROW_STARTS), set->width, bit);
    if (pattern.len == 0) return bit;
    for (struct cursor p = cursor_of(pattern); p.at < p.end;) {
        if (*p.at != '*') {
            glob_masks_add_element(set->rows, set->width, ++bit, &p);
            continue;
        }
        glob_row_flip_bit(row_at(set, ROW_STARS), set->width, bit);
        while (p.at < p.end && *p.at == '*')
            p.at++;
    }
    return bit;
}

struct glob_set *glob_set_new(struct mem *mem, const struct bytes *patterns, uint32_t n)
{
    struct glob_set *set = mem_alloc(mem, sizeof *set);
    size_t bits = n;

    for (uint32_t i = 0; i < n; i++)
        bits += patterns[i].len;
    set->width = bits / WORD_BITS + 1;
    set->n = n;
    set->last_bits = mem_alloc(mem, n * sizeof *set->last_bits);
    set->rows = mem_alloc_zeroed(mem, ROWS * set->width * sizeof *set->rows);
    for (uint32_t i = 0; i < n; i++)
        set->last_bits[i] = add_pattern(set, i > 0 ? set->last_bits[i - 1] + 1 : 0, patterns[i]);
    glob_masks_finish(set->rows, set->width);
    return set;
}

void glob_set_free(struct glob_set *set, struct mem *mem)
{
    if (set == NULL) return;
    mem_free(mem, set->last_bits, set->n * sizeof *set->last_bits);
    mem_free(mem, set->rows, ROWS * set->width * sizeof *set->rows);
    mem_free(mem, set, sizeof *set);
}

uint64_t glob_set_estimate_steps(const struct glob_set *set, size_t len)
{
    return (len + UINT64_C(1)) * set->width;
}

void glob_set_match(struct glob_set *set, struct bytes text)
{
    const size_t width = set->width;
    const glob_word *stars = row_at(set, ROW_STARS);
    glob_word *matched = row_at(set, ROW_MATCHED);

    memcpy(matched, row_at(set, ROW_STARTS), width * sizeof *matched);
    for (size_t at = 0; at < text.len; at++) {
        const glob_word *mask = row_at(set, text.at[at]);
        glob_word previous = glob_word_shift(matched[width - 1], 0);
        for (size_t i = 0; i < width; i++) {
            const glob_word word = matched[i];
            matched[i] = (previous & mask[i]) | (word & stars[i]);
            previous = word;
        }
    }
}

bool glob_set_has_matched(const struct glob_set *set, uint32_t pattern)
{
    const size_t last = set->last_bits[pattern], bit = last / set->width;

    return row_at(set, ROW_MATCHED)[last % set->width][bit / 64] >> bit % 64 & 1;
}
