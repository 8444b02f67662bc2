/* SPDX-License-Identifier: Apache-2.0 */
/* Matches Redis glob patterns. See glob.h.
 *
 * An element is a literal byte, "?" or a class such as "[a-z]", and matches exactly one byte.
 * A segment is a run of elements between stars. The first and the last segment have fixed
 * positions in the text. Each other segment takes the first position at which it matches.
 *
 * Trying each position costs up to (segment length * text length) steps, which is seconds for
 * one long key. So once the failed attempts have become expensive, the search rules out many
 * positions with one pass:
 *
 *  1. A text byte that caused a mismatch is compared with every element.
 *  2. The block of 64 elements with the mismatch is compared with the text, in the bits of one
 *     word (the shift-and algorithm).
 *  3. If that is not enough, step 2 is applied to every block.
 *
 * Repetitive patterns and texts then take linear time, and no input takes more than a few times
 * (segment length * text length / 64) steps. */
#include "base/glob.h"

#include <string.h>

enum {
    BLOCK_ELEMENTS = 64,
    BLOCK_SETUP_STEPS = 4096,
    WINDOW_POSITIONS = 1 << 16, /* The number of positions that one pass covers. */
    /* A class of this size can list every byte with a backslash. */
    CLASS_BYTES_MAX = 2 + 2 * 256,
};

/* ---- elements ---- */

struct byte_range {
    uint8_t low, high;
};

/* Reads the next byte or range of a class, or returns false after the class. As in Redis, ']'
 * closes the class even as the first character, a range may be reversed, and the end of the
 * pattern also closes the class. */
static bool class_next(struct cursor *p, struct byte_range *out)
{
    const uint8_t *at = p->at;

    if (at == p->end) return false;
    if (*at == ']') {
        p->at++;
        return false;
    }
    if (*at == '\\' && cursor_left(p) >= 2) {
        *out = (struct byte_range){at[1], at[1]};
        p->at += 2;
    } else if (cursor_left(p) >= 3 && at[1] == '-') {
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
static bool class_begin(struct cursor *p)
{
    const bool is_negated = cursor_left(p) >= 2 && p->at[1] == '^';

    p->at += 1 + is_negated;
    return is_negated;
}

static bool class_matches(struct cursor *p, uint8_t byte)
{
    const bool is_negated = class_begin(p);
    struct byte_range range;
    bool is_listed = false;

    while (class_next(p, &range))
        is_listed |= byte >= range.low && byte <= range.high;
    return is_listed != is_negated;
}

/* Reads a class, and sets accepts[b] to whether the class matches the byte b. */
static void class_read(struct cursor *p, bool accepts[256])
{
    const bool is_negated = class_begin(p);
    uint16_t range_end[256] = {
        0}; /* The end of the longest range that starts at each byte. */
    struct byte_range range;

    while (class_next(p, &range))
        if (range_end[range.low] <= range.high)
            range_end[range.low] = (uint16_t)(range.high + 1);
    for (uint32_t b = 0, end = 0; b < 256; b++) {
        if (range_end[b] > end) end = range_end[b];
        accepts[b] = (b < end) != is_negated;
    }
}

static inline uint8_t literal_read(struct cursor *p)
{
    if (*p->at == '\\' && cursor_left(p) >= 2) p->at++;
    return *p->at++;
}

/* Reads one element, and returns whether the element matches `byte`. */
static inline bool element_matches(struct cursor *p, uint8_t byte)
{
    if (*p->at == '[') return class_matches(p, byte);
    if (*p->at != '?') return literal_read(p) == byte;
    p->at++;
    return true;
}

/* ---- segments ---- */

struct segment {
    struct cursor elements;
    size_t n;
};

/* Reads the elements up to the next star. Returns false if they are more than `n_max`. */
static bool segment_read(struct cursor *p, size_t n_max, struct segment *out)
{
    *out = (struct segment){*p, 0};
    for (; p->at < p->end && *p->at != '*' && out->n <= n_max; out->n++)
        (void)element_matches(p, 0);
    out->elements.end = p->at;
    return out->n <= n_max;
}

struct mismatch {
    size_t index;         /* The element that did not match. */
    const uint8_t *block; /* The first element of that element's block. */
};

/* Returns whether the segment matches at the start of `text`, and fills *why if not. */
static inline bool segment_matches(const struct segment *s, const uint8_t *text,
                                   struct mismatch *why, uint64_t *steps)
{
    struct cursor p = s->elements;

    for (why->index = 0; why->index < s->n; why->index++) {
        if (why->index % BLOCK_ELEMENTS == 0) why->block = p.at;
        if (!element_matches(&p, text[why->index])) break;
    }
    *steps += (uint64_t)(p.at - s->elements.at);
    return why->index == s->n;
}

/* ---- searching for a segment ---- */

/* A range of positions in the text at which a segment may start. */
struct window {
    const struct segment *segment;
    const uint8_t *text;
    size_t n;
    bool is_filtered; /* `ruled_out` is initialized. */
    uint8_t ruled_out[WINDOW_POSITIONS / 8];
};

static inline void rule_out(struct window *w, size_t position, bool is_mismatch)
{
    w->ruled_out[position / 8] |= (uint8_t)(is_mismatch << (position % 8));
}

/* Rules out the positions at which the segment does not match the byte w->text[at]. */
static void filter_by_byte(struct window *w, size_t at)
{
    struct cursor p = w->segment->elements;

    for (size_t i = 0; i < w->segment->n && i <= at; i++) {
        const bool matches = element_matches(&p, w->text[at]);
        if (at - i < w->n) rule_out(w, at - i, !matches);
    }
}

/* Rules out the positions at which one block does not match. The block starts at `elements`,
 * which is element number `first`. Returns the start of the next block. */
static const uint8_t *filter_by_block(struct window *w, const uint8_t *elements,
                                      size_t first)
{
    struct cursor p = {elements, w->segment->elements.end};
    /* Bit i of masks[b] | any is set if element i of the block matches the byte b. */
    uint64_t masks[256] = {0}, any = 0, matched = 0;
    bool accepts[256];
    size_t n = 0;

    for (; n < BLOCK_ELEMENTS && p.at < p.end; n++) {
        if (*p.at == '?') {
            any |= UINT64_C(1) << n;
            p.at++;
        } else if (*p.at == '[') {
            class_read(&p, accepts);
            for (uint32_t b = 0; b < 256; b++)
                masks[b] |= (uint64_t)accepts[b] << n;
        } else {
            masks[literal_read(&p)] |= UINT64_C(1) << n;
        }
    }
    check(n > 0);
    /* Bit i of `matched` is set if elements 0 to i match the bytes that end at `at`. */
    for (size_t at = 0; at < w->n + n - 1; at++) {
        matched = (matched << 1 | 1) & (masks[w->text[first + at]] | any);
        if (at >= n - 1) rule_out(w, at - (n - 1), (matched >> (n - 1) & 1) == 0);
    }
    return p.at;
}

static void filter_by_all_blocks(struct window *w)
{
    const uint8_t *block = w->segment->elements.at;

    for (size_t first = 0; first < w->segment->n; first += BLOCK_ELEMENTS)
        block = filter_by_block(w, block, first);
}

/* Returns the first position at which the segment matches, or w->n. Each filter runs only after
 * the search has spent as many steps as the filter costs. */
static size_t window_search(struct window *w, uint64_t *steps)
{
    const struct segment *s = w->segment;
    const uint64_t block_steps = w->n + BLOCK_SETUP_STEPS,
                   bytes = cursor_left(&s->elements);
    const uint64_t all_steps = bytes + (s->n / BLOCK_ELEMENTS + 1) * block_steps;
    const uint64_t filter_all_at = *steps + all_steps;
    uint64_t filter_at = *steps + block_steps;
    struct mismatch why = {0};

    for (size_t at = 0; at < w->n; at++) {
        if (w->is_filtered && (w->ruled_out[at / 8] >> (at % 8) & 1)) continue;
        if (segment_matches(s, w->text + at, &why, steps)) return at;
        if (*steps < filter_at) continue;
        if (!w->is_filtered) memset(w->ruled_out, 0, (w->n + 7) / 8);
        w->is_filtered = true;
        if (*steps >= filter_all_at) {
            filter_by_all_blocks(w);
            *steps += all_steps;
        } else {
            filter_by_byte(w, at + why.index);
            (void)filter_by_block(w, why.block, why.index - why.index % BLOCK_ELEMENTS);
            *steps += bytes + block_steps;
        }
        filter_at = *steps + block_steps;
    }
    return w->n;
}

/* Advances `text` to the first position at which the segment matches, or returns false. */
static bool segment_find(const struct segment *s, struct cursor *text, uint64_t *steps)
{
    struct window w;

    w.segment = s;
    while (cursor_left(text) >= s->n) {
        const size_t positions = cursor_left(text) - s->n + 1;
        w.text = text->at;
        w.n = positions < WINDOW_POSITIONS ? positions : WINDOW_POSITIONS;
        w.is_filtered = false;
        const size_t found = window_search(&w, steps);
        text->at += found;
        if (found < w.n) return true;
    }
    return false;
}

/* ---- whole patterns ---- */

static bool pattern_matches(struct cursor *p, struct cursor text, uint64_t *steps)
{
    struct mismatch unused;
    struct segment s;

    /* Most texts differ from the pattern in the first bytes. */
    while (p->at < p->end && *p->at != '*')
        if (text.at == text.end || !element_matches(p, *text.at++)) return false;
    if (p->at == p->end) return text.at == text.end;
    for (;;) {
        while (p->at < p->end && *p->at == '*')
            p->at++;
        if (p->at == p->end) return true;
        if (!segment_read(p, cursor_left(&text), &s)) return false;
        if (p->at == p->end) return segment_matches(&s, text.end - s.n, &unused, steps);
        if (!segment_find(&s, &text, steps)) return false;
        text.at += s.n;
    }
}

bool glob_test(struct glob *g, struct bytes text)
{
    if (g->pattern.len == 0) return text.len == 0;
    struct cursor p = cursor_of(g->pattern);
    const bool matches = pattern_matches(&p, cursor_of(text), &g->steps);

    g->steps += (uint64_t)(p.at - g->pattern.at);
    return matches;
}

/* Appends a class of at most CLASS_BYTES_MAX bytes that is equivalent to the class at `p`. */
static void put_short_class(struct buf *out, struct cursor p)
{
    bool accepts[256];

    class_read(&p, accepts);
    buf_put_u8(out, '[');
    for (uint32_t b = 0; b < 256; b++)
        if (accepts[b]) buf_put(out, (const uint8_t[]){'\\', (uint8_t)b}, 2);
    buf_put_u8(out, ']');
}

/* Only a run of stars or a class can be much longer than the text that it matches. */
struct glob glob_open(struct mem *mem, struct bytes pattern)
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

void glob_close(struct glob *g)
{
    buf_free(&g->shortened);
}
