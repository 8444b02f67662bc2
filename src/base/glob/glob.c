/* SPDX-License-Identifier: Apache-2.0 */
/* Matches Redis glob patterns. See glob.h, and glob_element.h for the terms.
 *
 * A segment is a run of elements between stars. The first and the last segment have fixed
 * positions in the text. Each other segment takes the first position at which it matches.
 *
 * Trying each position costs up to (segment length * text length) steps, which is seconds for
 * one long key. So once the failed attempts have become expensive, the search rules out a whole
 * window of positions with one pass:
 *
 *  1. A text byte that caused a mismatch is compared with every element.
 *  2. The block of 1024 elements with the mismatch is compared with the text, in one row of bits.
 *  3. If that is not enough, step 2 is applied to every block.
 *
 * Repetitive patterns and texts then take linear time, and no input takes more than a few times
 * (segment length * text length / 1024) steps. Windows start small and double, so that a pass
 * costs little if the segment matches early. */
#include "base/glob/glob.h"

#include <string.h>

#include "base/glob/glob_element.h"

#define ALWAYS_INLINE inline __attribute__((always_inline))

enum {
    BLOCK_WORDS = 8,
    BLOCK_ELEMENTS = BLOCK_WORDS * WORD_BITS,
    WORD_SETUP_STEPS = 384, /* The cost, in steps, of setting up one word of every mask row. */
    SEGMENT_SETUP_STEPS = 4,
    WINDOW_POSITIONS_MIN = 256,
    /* Enough for a character class that lists all 256 bytes, each escaped with a backslash. */
    CLASS_BYTES_MAX = 2 + 2 * 256,
};

/* ---- elements ---- */

static bool class_matches(struct cursor *p, uint8_t byte)
{
    const bool is_negated = glob_class_begin(p);
    struct byte_range range;
    bool is_listed = false;

    while (glob_class_next_range(p, &range))
        is_listed |= byte >= range.low && byte <= range.high;
    return is_listed != is_negated;
}

/* Reads one element, and returns whether the element matches `byte`. */
static inline bool element_matches(struct cursor *p, uint8_t byte)
{
    if (*p->at == '[') return class_matches(p, byte);
    if (*p->at != '?') return glob_literal_read(p) == byte;
    p->at++;
    return true;
}

/* ---- segments ---- */

/* Reads the elements up to the next star. Returns false if they are more than `n_max`. */
static bool read_segment(struct cursor *p, size_t n_max, struct glob_segment *out)
{
    *out = (struct glob_segment){*p, 0};
    for (; p->at < p->end && *p->at != '*' && out->n <= n_max; out->n++)
        (void)element_matches(p, 0);
    out->elements.end = p->at;
    return out->n <= n_max;
}

struct mismatch {
    size_t index;         /* The element that did not match. */
    const uint8_t *block; /* The start of the block that contains the mismatching element. */
};

/* Returns whether the segment matches at the start of `text`, and fills *mismatch if not. */
static inline bool segment_matches(const struct glob_segment *s, const uint8_t *text,
                                   struct mismatch *mismatch, uint64_t *steps)
{
    struct cursor p = s->elements;

    for (mismatch->index = 0; mismatch->index < s->n; mismatch->index++) {
        if (mismatch->index % BLOCK_ELEMENTS == 0) mismatch->block = p.at;
        if (!element_matches(&p, text[mismatch->index])) break;
    }
    *steps += (uint64_t)(p.at - s->elements.at);
    return mismatch->index == s->n;
}

/* ---- searching for a segment ---- */

/* Rules out the positions at which the segment does not match the byte at offset `at`. */
static void filter_by_byte(struct glob_search *s, size_t at)
{
    struct cursor p = s->segment.elements;

    for (size_t i = 0; i < s->segment.n && i <= at; i++) {
        const uint64_t differs = !element_matches(&p, s->text.at[at]);
        if (at - i < s->positions) s->candidates[(at - i) / 64] &= ~(differs << (at - i) % 64);
    }
    s->steps += (uint64_t)(p.at - s->segment.elements.at);
}

/* Advances the row `matched` by one byte. A new attempt begins at every byte. */
static ALWAYS_INLINE void advance_match_row(glob_word *matched, const glob_word *mask, size_t width)
{
    const glob_word last = matched[width - 1];

#pragma GCC unroll 8
    for (size_t i = width - 1; i > 0; i--)
        matched[i] = matched[i - 1] & mask[i];
    matched[0] = glob_word_shift(last, 1) & mask[0];
}

/* Rules out the positions at which the next `n` elements of `p` do not match `text`. The caller
 * passes a constant `width`, so that the row stays in registers. */
static ALWAYS_INLINE void filter_by_row(struct glob_search *s, struct cursor *p, size_t n,
                                        const uint8_t *text, size_t width)
{
    glob_word masks[MASK_ROWS * BLOCK_WORDS], matched[BLOCK_WORDS];
    /* The elements take the highest bits. The lower bits match everything. */
    const size_t padding = width * WORD_BITS - n;

    memset(masks, 0, MASK_ROWS * width * sizeof *masks);
    for (size_t i = 0; i < padding; i++)
        glob_row_flip_bit(masks, width, i);
#pragma GCC unroll 8
    for (size_t i = 0; i < width; i++)
        matched[i] = masks[i];
    for (size_t i = 0; i < n; i++)
        glob_masks_add_element(masks, width, padding + i, p);
    glob_masks_finish(masks, width);

    for (size_t i = 1; i < n; i++)
        advance_match_row(matched, masks + *text++ * width, width);
    for (size_t first = 0; first < s->positions; first += 64) {
        const size_t count = s->positions - first < 64 ? s->positions - first : 64;
        uint64_t found = 0;
        for (size_t i = 0; i < count; i++) {
            advance_match_row(matched, masks + *text++ * width, width);
            found = found >> 1 | (matched[width - 1][1] & UINT64_C(1) << 63);
        }
        s->candidates[first / 64] &= found >> (64 - count);
    }
}

/* Returns the cost of filter_by_block() for a block of `n` elements, apart from reading them. */
static uint64_t block_filter_cost(const struct glob_search *s, size_t n)
{
    return s->positions + (n <= WORD_BITS ? 1 : BLOCK_WORDS) * (uint64_t)WORD_SETUP_STEPS;
}

/* Rules out the positions at which one block does not match. The block starts at `elements`,
 * which is element number `first`. Returns the start of the next block. */
static NOT_INLINED const uint8_t *filter_by_block(struct glob_search *s, const uint8_t *elements,
                                                  size_t first)
{
    struct cursor p = {elements, s->segment.elements.end};
    const size_t left = s->segment.n - first, n = left < BLOCK_ELEMENTS ? left : BLOCK_ELEMENTS;

    if (n <= WORD_BITS)
        filter_by_row(s, &p, n, s->text.at + first, 1);
    else
        filter_by_row(s, &p, n, s->text.at + first, BLOCK_WORDS);
    s->steps += block_filter_cost(s, n) + (uint64_t)(p.at - elements);
    return p.at;
}

/* Moves to the next window, or returns false if the segment no longer fits into the text. Each
 * filter runs only after the search has spent about as many steps as the filter costs. */
static bool open_next_window(struct glob_search *s)
{
    const size_t n = s->segment.n;
    size_t wanted = 2 * (s->positions > n ? s->positions : n);

    s->text.at += s->positions;
    if (cursor_remaining(&s->text) < n) return false;
    if (wanted < WINDOW_POSITIONS_MIN) wanted = WINDOW_POSITIONS_MIN;
    if (wanted > GLOB_WINDOW_POSITIONS) wanted = GLOB_WINDOW_POSITIONS;
    s->positions = cursor_remaining(&s->text) - n + 1;
    if (s->positions > wanted) s->positions = wanted;
    s->position = 0;
    s->is_filtered = false;
    s->next_element = n;
    s->filter_at = s->steps + block_filter_cost(s, n);
    s->filter_all_at = s->steps + (n / BLOCK_ELEMENTS + 1) * block_filter_cost(s, n) / 2;
    return true;
}

/* Applies steps 1 and 2, or begins step 3. */
static void filter_window(struct glob_search *s, const struct mismatch *mismatch)
{
    if (!s->is_filtered)
        memset(s->candidates, 0xff, (s->positions + 63) / 64 * sizeof *s->candidates);
    s->is_filtered = true;
    if (s->steps >= s->filter_all_at) {
        s->next_block = s->segment.elements.at;
        s->next_element = 0;
        s->filter_at = UINT64_MAX;
        return;
    }
    filter_by_byte(s, s->position + mismatch->index);
    (void)filter_by_block(s, mismatch->block, mismatch->index - mismatch->index % BLOCK_ELEMENTS);
    s->filter_at = s->steps + block_filter_cost(s, s->segment.n);
}

/* Advances s->position and returns true at a match. Returns false at the end of the window, after
 * a filter, or when s->steps reaches `steps_max`. */
static bool search_window(struct glob_search *s, uint64_t steps_max)
{
    struct mismatch mismatch = {0};
    const uint64_t stop_at = steps_max < s->filter_at ? steps_max : s->filter_at;
    uint64_t steps = s->steps;
    size_t at = s->position;

    if (s->next_element < s->segment.n) {
        s->next_block = filter_by_block(s, s->next_block, s->next_element);
        s->next_element += BLOCK_ELEMENTS;
        return false;
    }
    for (; at < s->positions; at++) {
        if (s->is_filtered && (s->candidates[at / 64] >> at % 64 & 1) == 0) continue;
        if (segment_matches(&s->segment, s->text.at + at, &mismatch, &steps) || steps >= stop_at)
            break;
    }
    s->steps = steps;
    s->position = at;
    if (at == s->positions) return false;
    if (mismatch.index == s->segment.n) return true;
    if (steps >= s->filter_at) filter_window(s, &mismatch);
    s->position++;
    return false;
}

/* ---- whole patterns ---- */

/* Reads the next segment. Returns GLOB_UNDECIDED if that segment must be searched for. */
static enum glob_result read_next_segment(struct glob_search *s)
{
    struct cursor *p = &s->pattern;
    struct mismatch unused;

    /* Only the first segment has no star before it. Most texts differ from that segment in their
     * first bytes. */
    while (p->at != p->end && *p->at != '*')
        if (s->text.at == s->text.end || !element_matches(p, *s->text.at++)) return GLOB_MISMATCH;
    if (p->at == p->end) return s->text.at == s->text.end ? GLOB_MATCH : GLOB_MISMATCH;
    while (p->at < p->end && *p->at == '*')
        p->at++;
    if (p->at == p->end) return GLOB_MATCH;
    if (!read_segment(p, cursor_remaining(&s->text), &s->segment)) return GLOB_MISMATCH;
    if (p->at == p->end)
        return segment_matches(&s->segment, s->text.end - s->segment.n, &unused, &s->steps)
                   ? GLOB_MATCH
                   : GLOB_MISMATCH;
    s->positions = s->position = 0;
    return GLOB_UNDECIDED;
}

void glob_search_begin(struct glob_search *s, const struct glob *g, struct bytes text)
{
    s->pattern = cursor_of(g->pattern);
    s->text = cursor_of(text);
    s->segment.n = 0;
    s->steps = 0;
}

/* Makes some progress, and returns the result if the result is known. */
static enum glob_result advance_search(struct glob_search *s, uint64_t steps_max)
{
    if (s->segment.n == 0) {
        const uint8_t *from = s->pattern.at;
        const enum glob_result result = read_next_segment(s);
        s->steps += SEGMENT_SETUP_STEPS + (uint64_t)(s->pattern.at - from);
        return result;
    }
    if (s->position == s->positions && !open_next_window(s)) return GLOB_MISMATCH;
    if (search_window(s, steps_max)) {
        s->text.at += s->position + s->segment.n;
        s->segment.n = 0;
    }
    return GLOB_UNDECIDED;
}

enum glob_result glob_search_continue(struct glob_search *s, uint64_t *spent, uint64_t budget)
{
    const uint64_t before = s->steps;
    const uint64_t steps_max = *spent < budget ? before + (budget - *spent) : 0;
    enum glob_result result = GLOB_UNDECIDED;

    while (result == GLOB_UNDECIDED && s->steps < steps_max)
        result = advance_search(s, steps_max);
    *spent += s->steps - before;
    return result;
}

bool glob_matches_text(struct glob *g, struct bytes text)
{
    struct glob_search s;

    glob_search_begin(&s, g, text);
    return glob_search_continue(&s, &g->steps, UINT64_MAX) == GLOB_MATCH;
}

bool glob_match(struct bytes pattern, struct bytes text)
{
    return glob_matches_text(&(struct glob){.pattern = pattern}, text);
}

uint64_t glob_estimate_steps(uint64_t n_patterns, uint64_t pattern_bytes, size_t text_len)
{
    return 4 *
           (n_patterns + pattern_bytes + text_len * (n_patterns + pattern_bytes / BLOCK_ELEMENTS));
}

/* Appends a class of at most CLASS_BYTES_MAX bytes that is equivalent to the class at `p`. */
static void put_short_class(struct buf *out, struct cursor p)
{
    const struct byte_set set = glob_class_read(&p);

    buf_put_u8(out, '[');
    for (uint32_t b = 0; b < 256; b++)
        if (set.words[b / 64] >> b % 64 & 1) buf_put(out, (const uint8_t[]){'\\', (uint8_t)b}, 2);
    buf_put_u8(out, ']');
}

/* Shortens runs of stars and long character classes, the only parts of a pattern that can be much
 * longer than the text that they match. */
struct glob glob_compile(struct mem *mem, struct bytes pattern)
{
    struct glob g = {pattern, buf_new(mem), 0};

    if (pattern.len <= CLASS_BYTES_MAX) return g;
    struct cursor p = cursor_of(pattern);
    const uint8_t *copied = p.at;
    while (p.at < p.end) {
        const struct cursor from = p;
        (void)element_matches(&p, 0);
        while (*from.at == '*' && p.at < p.end && *p.at == '*')
            p.at++;
        if (p.at - from.at <= CLASS_BYTES_MAX) continue;
        buf_put(&g.shortened, copied, (size_t)(from.at - copied));
        if (*from.at == '*')
            buf_put_u8(&g.shortened, '*');
        else
            put_short_class(&g.shortened, from);
        copied = p.at;
    }
    if (copied == pattern.at) return g;
    buf_put(&g.shortened, copied, (size_t)(p.end - copied));
    g.pattern = buf_bytes(&g.shortened);
    return g;
}

void glob_free(struct glob *g)
{
    buf_free(&g->shortened);
}
