/* SPDX-License-Identifier: Apache-2.0 */
/* Runs PCRE2 with sennit's allocator, and measures its work.
 *
 * PCRE2's own match limit is not enough: it starts again at each position of the text, and does not
 * count the characters that a repetition scans. So each pattern is compiled with a callout before
 * every item, and the callout counts the items and the distance that the matcher has moved. */
#include "data/json/path/regex.h"

#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>

#include "base/minmax.h"
#include "data/json/path/iregexp.h"
#include "data/json/path/path.h"

enum {
    CACHED_PATTERNS = 8,
    PATTERN_BYTES_MAX = 4096,
    PARENTHESES_MAX = 64, /* PCRE2's compiler recurses for each level. */
    BACKTRACKING_KB_MAX = 16 << 10,
    /* Matching is measured in ticks. A tick is the test of one character. */
    TICKS_PER_WORK = 16,
    TICKS_PER_ITEM = 4,
    CLASS_BYTES_PER_TICK = 16, /* A long character class takes longer for each character. */
    CASELESS_RANGE_WORK = 100000,
    BLOCK_HEADER_BYTES = 16,
};

struct compiled_pattern {
    bool is_used;
    enum json_regex_kind kind;
    struct iregexp_text_traits traits;
    struct buf pattern;
    struct buf source; /* The pattern that PCRE2 has compiled. */
    bool is_standard;  /* `pattern` is valid by RFC 9485, and `source` is its translation. */
    pcre2_code *code;  /* NULL if the pattern is invalid, or exceeds a limit of PCRE2. */
};

struct json_regex_cache {
    struct mem *mem;
    pcre2_general_context *general;
    pcre2_compile_context *compiling;
    pcre2_match_context *matching;
    pcre2_match_data *result;
    struct compiled_pattern patterns[CACHED_PATTERNS];
    size_t next_replaced;

    /* The running match. */
    struct bytes pattern;
    uint64_t ticks, ticks_max;
    size_t position;
    uint64_t ticks_per_character; /* Of the previous item. */
};

/* PCRE2 does not pass the size when it frees a block, so each block starts with its size. */
static void *allocate_block(size_t size, void *mem)
{
    uint8_t *block = mem_alloc(mem, size + BLOCK_HEADER_BYTES);

    store_u64le(block, size + BLOCK_HEADER_BYTES);
    return block + BLOCK_HEADER_BYTES;
}

static void free_block(void *at, void *mem)
{
    if (at == NULL) return;
    uint8_t *block = (uint8_t *)at - BLOCK_HEADER_BYTES;
    mem_free(mem, block, load_u64le(block));
}

/* Returns n if an item ends with {n} or {n,m}, and otherwise 0. Such an item can test n characters
 * and then fail, which the next callout would not notice. */
static uint64_t minimum_repetitions(struct bytes item)
{
    size_t at = item.len;
    uint64_t n = 0;

    while (at > 0 && item.at[at - 1] != '{')
        at--;
    if (at == 0 || (at >= 3 && item.at[at - 3] == '\\' && item.at[at - 2] == 'x')) return 0;
    for (; at < item.len && item.at[at] >= '0' && item.at[at] <= '9' && n <= UINT16_MAX; at++)
        n = n * 10 + (item.at[at] - (unsigned)'0');
    return n;
}

static int count_item(pcre2_callout_block *block, void *context)
{
    struct json_regex_cache *cache = context;
    const size_t now = block->current_position;
    const struct bytes item = {
        cache->pattern.at + block->pattern_position,
        min_u64(block->next_item_length, cache->pattern.len - block->pattern_position)};

    if (now > cache->position) cache->ticks += (now - cache->position) * cache->ticks_per_character;
    cache->position = now;
    cache->ticks_per_character = 1 + item.len / CLASS_BYTES_PER_TICK;
    /* Backtracking copies the offsets of all groups, so items are slower in a long pattern. */
    cache->ticks += TICKS_PER_ITEM + cache->pattern.len / 64 +
                    cache->ticks_per_character *
                        min_u64(1 + minimum_repetitions(item), block->subject_length - now);
    return cache->ticks > cache->ticks_max ? PCRE2_ERROR_CALLOUT : 0;
}

struct json_regex_cache *json_regex_cache_new(struct mem *mem)
{
    struct json_regex_cache *cache = mem_alloc_zeroed(mem, sizeof *cache);

    cache->mem = mem;
    cache->general = pcre2_general_context_create(allocate_block, free_block, mem);
    cache->compiling = pcre2_compile_context_create(cache->general);
    cache->matching = pcre2_match_context_create(cache->general);
    cache->result = pcre2_match_data_create(1, cache->general);
    pcre2_set_parens_nest_limit(cache->compiling, PARENTHESES_MAX);
    pcre2_set_heap_limit(cache->matching, BACKTRACKING_KB_MAX);
    pcre2_set_callout(cache->matching, count_item, cache);
    for (size_t i = 0; i < CACHED_PATTERNS; i++)
        cache->patterns[i].pattern = cache->patterns[i].source = buf_new(mem);
    return cache;
}

void json_regex_cache_free(struct json_regex_cache *cache)
{
    for (size_t i = 0; i < CACHED_PATTERNS; i++) {
        pcre2_code_free(cache->patterns[i].code);
        buf_free(&cache->patterns[i].pattern);
        buf_free(&cache->patterns[i].source);
    }
    pcre2_match_data_free(cache->result);
    pcre2_match_context_free(cache->matching);
    pcre2_compile_context_free(cache->compiling);
    pcre2_general_context_free(cache->general);
    mem_free(cache->mem, cache, sizeof *cache);
}

/* Returns the cost of compiling a pattern. If case is ignored, PCRE2 looks at every character of a
 * range, and a range that ends with an escape or a high character may have a million. */
static uint64_t compilation_work(struct bytes pattern)
{
    uint64_t work = 20 + 2 * pattern.len;
    bool may_ignore_case = false;

    if (pattern.len > PATTERN_BYTES_MAX) return JSON_PATH_WORK_MAX + 1;
    for (size_t i = 1; i < pattern.len; i++) {
        const uint8_t before = pattern.at[i - 1], c = pattern.at[i];
        if (before == '(' && c == '?') may_ignore_case = true;
        if (may_ignore_case && before == '-' && (c == '\\' || c >= 0xe0))
            work += CASELESS_RANGE_WORK;
    }
    return work;
}

static struct bytes source_of(const struct compiled_pattern *p)
{
    return p->source.len > 0 ? buf_bytes(&p->source) : BYTES_OF("");
}

/* Returns NULL for an invalid pattern. Back references and lookbehind are invalid, as in RFC 9485
 * and RedisJSON, because the callout cannot measure their work. */
static pcre2_code *compile(struct json_regex_cache *cache, const struct compiled_pattern *p)
{
    const struct bytes pattern = source_of(p);
    uint32_t options = PCRE2_UTF | PCRE2_UCP | PCRE2_DOLLAR_ENDONLY | PCRE2_NEVER_BACKSLASH_C |
                       PCRE2_AUTO_CALLOUT;
    uint32_t back_references = 0, lookbehind = 0;
    PCRE2_SIZE error_offset;
    int error;

    /* PCRE2 10.42 treats two negated categories as disjoint, and then does not backtrack. */
    for (size_t i = 1; i < pattern.len; i++)
        if (pattern.at[i - 1] == '\\' && pattern.at[i] == 'P') options |= PCRE2_NO_AUTO_POSSESS;
    if (p->is_standard) options |= PCRE2_NO_AUTO_CAPTURE;
    if (p->kind == JSON_REGEX_MATCH) options |= PCRE2_ANCHORED | PCRE2_ENDANCHORED;
    pcre2_set_newline(cache->compiling, p->is_standard || p->kind == JSON_REGEX_REDIS
                                            ? PCRE2_NEWLINE_LF
                                            : PCRE2_NEWLINE_ANYCRLF);
    pcre2_code *code = pcre2_compile(pattern.at, pattern.len, options, &error, &error_offset,
                                     cache->compiling);
    if (code == NULL) return NULL;
    pcre2_pattern_info(code, PCRE2_INFO_BACKREFMAX, &back_references);
    pcre2_pattern_info(code, PCRE2_INFO_MAXLOOKBEHIND, &lookbehind);
    if (back_references == 0 && lookbehind <= 1) return code; /* \b looks behind by 1. */
    pcre2_code_free(code);
    return NULL;
}

/* Returns NULL at the work limit. */
static const struct compiled_pattern *find_or_compile(struct json_regex_cache *cache,
                                                      enum json_regex_kind kind,
                                                      struct bytes pattern,
                                                      struct iregexp_text_traits traits,
                                                      uint64_t *work)
{
    for (size_t i = 0; i < CACHED_PATTERNS; i++) {
        const struct compiled_pattern *p = &cache->patterns[i];
        if (p->is_used && p->kind == kind && p->traits.has_return == traits.has_return &&
            p->traits.is_long == traits.is_long && bytes_equal(buf_bytes(&p->pattern), pattern))
            return p;
    }
    *work += compilation_work(pattern);
    if (*work > JSON_PATH_WORK_MAX) return NULL;

    struct compiled_pattern *p = &cache->patterns[cache->next_replaced++ % CACHED_PATTERNS];
    size_t code_bytes = 64 << 10; /* An invalid pattern may have failed at PCRE2's size limit. */
    pcre2_code_free(p->code);
    p->is_used = true;
    p->kind = kind;
    p->traits = traits;
    p->source.len = 0;
    buf_set(&p->pattern, pattern);
    p->is_standard = kind != JSON_REGEX_REDIS && iregexp_translate(pattern, traits, &p->source);
    if (!p->is_standard) buf_set(&p->source, pattern);
    p->code = compile(cache, p);
    if (p->code != NULL) pcre2_pattern_info(p->code, PCRE2_INFO_SIZE, &code_bytes);
    *work += code_bytes / 64;
    /* A valid pattern must not silently match nothing. */
    if (p->is_standard && p->code == NULL) *work += JSON_PATH_WORK_MAX;
    return p;
}

bool json_regex_matches(struct json_regex_cache *cache, enum json_regex_kind kind,
                        struct bytes pattern, struct bytes text, uint64_t *work)
{
    if (pattern.len == 0) pattern = BYTES_OF("");
    if (text.len == 0) text = BYTES_OF("");
    const struct compiled_pattern *p = find_or_compile(cache, kind, pattern,
                                                       iregexp_traits_of(text), work);

    *work += 1 + (pattern.len + text.len) / 256;
    if (p == NULL || p->code == NULL || *work > JSON_PATH_WORK_MAX) return false;
    cache->pattern = source_of(p);
    cache->ticks = cache->position = 0;
    cache->ticks_per_character = 0;
    cache->ticks_max = (JSON_PATH_WORK_MAX - *work) * TICKS_PER_WORK;
    /* No callout interrupts a repetition, so even one scan of the text must be affordable. */
    const bool is_affordable = text.len * (1 + pattern.len / CLASS_BYTES_PER_TICK) <=
                               (uint64_t)JSON_PATH_WORK_MAX * TICKS_PER_WORK;
    const int result = is_affordable
                           ? pcre2_match(p->code, text.at, text.len, 0, PCRE2_NO_UTF_CHECK,
                                         cache->result, cache->matching)
                           : PCRE2_ERROR_MATCHLIMIT;
    const bool has_finished = result >= 0 || result == PCRE2_ERROR_NOMATCH;
    *work += has_finished ? cache->ticks / TICKS_PER_WORK : JSON_PATH_WORK_MAX;
    return result >= 0;
}
