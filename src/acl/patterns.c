/* SPDX-License-Identifier: Apache-2.0 */
/* Stores glob patterns and builds their index. See patterns.h. */
#include "acl/patterns.h"

#include <stdlib.h>

#include "base/glob/glob.h"
#include "base/glob/glob_set.h"
#include "base/sort.h"
#include "data/effect.h"

struct acl_pattern *pattern_set_find(const struct pattern_set *set, struct bytes text)
{
    for (uint32_t i = 0; i < set->n; i++)
        if (bytes_equal(set->patterns[i].text, text)) return &set->patterns[i];
    return NULL;
}

static bool is_glob_metachar(uint8_t c)
{
    return c == '*' || c == '?' || c == '[' || c == '\\';
}

/* Returns whether the pattern certainly ends in a "*" wildcard. A "*" after a backslash
 * or inside an unclosed "[" is literal text. */
static bool is_open_ended(struct bytes text)
{
    bool in_class = false, wildcard = false;

    for (size_t i = 0; i < text.len; i++) {
        const uint8_t c = text.at[i];
        wildcard = c == '*' && !in_class;
        if (c == '\\')
            i++;
        else if (in_class && c != ']' && i + 2 < text.len && text.at[i + 1] == '-')
            i += 2;
        else if (c == '[' || c == ']')
            in_class = c == '[';
    }
    return wildcard;
}

void pattern_set_add(struct pattern_set *set, struct mem *mem, struct bytes text, uint32_t access)
{
    uint8_t *copy = mem_alloc(mem, text.len);
    size_t prefix = 0;

    if (text.len > 0) memcpy(copy, text.at, text.len);
    while (prefix < text.len && !is_glob_metachar(text.at[prefix]))
        prefix++;
    size_t stars_end = prefix;
    while (stars_end < text.len && text.at[stars_end] == '*')
        stars_end++;

    MEM_RESERVE_ELEMENT(mem, set->patterns, set->n, set->cap, 1);
    set->patterns[set->n++] = (struct acl_pattern){
        .text = {copy, text.len},
        .prefix_len = (uint32_t)prefix,
        .access = (uint8_t)(access | (is_open_ended(text) ? PATTERN_OPEN_ENDED : 0)),
        .rest = prefix == text.len      ? REST_NOTHING
                : stars_end == text.len ? REST_ANYTHING
                                        : REST_GLOB,
    };
}

static void free_pattern_index(struct pattern_set *set, struct mem *mem)
{
    for (uint32_t i = 0; i < set->n_nodes; i++)
        mem_free(mem, set->nodes[i].children, set->nodes[i].span * sizeof(uint16_t));
    mem_free(mem, set->nodes, set->nodes_cap * sizeof *set->nodes);
    set->nodes = NULL;
    set->n_nodes = set->nodes_cap = 0;
    if (set->globs == NULL) return;
    glob_set_free(set->globs->all, mem);
    mem_free(mem, set->globs, sizeof *set->globs);
    set->globs = NULL;
}

void pattern_set_clear(struct pattern_set *set, struct mem *mem)
{
    free_pattern_index(set, mem);
    for (uint32_t i = 0; i < set->n; i++)
        mem_free(mem, (void *)(uintptr_t)set->patterns[i].text.at, set->patterns[i].text.len);
    mem_free(mem, set->patterns, set->cap * sizeof *set->patterns);
    *set = (struct pattern_set){.n = 0};
}

/* ---- Building the index ---- */

/* The patterns below one node: a range of the array that is sorted by prefix. */
struct subtree {
    struct acl_pattern **first, **end;
};

static struct bytes literal_prefix(const struct acl_pattern *p)
{
    return (struct bytes){p->text.at, p->prefix_len};
}

static int compare_prefixes(const void *a, const void *b)
{
    return bytes_compare(literal_prefix(*(struct acl_pattern *const *)a),
                         literal_prefix(*(struct acl_pattern *const *)b));
}

/* Fills node `at` and appends its children, which inherit the node's candidates. */
static void build_trie_node(struct pattern_set *set, struct mem *mem, struct subtree *subtrees,
                            uint32_t at)
{
    struct pattern_node *node = &set->nodes[at];
    struct acl_pattern **p = subtrees[at].first, **const end = subtrees[at].end;
    const uint32_t position = (uint32_t)bytes_common_prefix_len(literal_prefix(*p),
                                                                literal_prefix(end[-1]));

    for (; p < end && (*p)->prefix_len == position; p++) {
        (*p)->next_candidate = node->longest;
        node->longest = *p;
    }
    if (p == end) return;

    node->position = position;
    node->low = (*p)->text.at[position];
    node->span = (uint16_t)(end[-1]->text.at[position] - node->low + 1);
    node->children = mem_alloc_zeroed(mem, node->span * sizeof(uint16_t));
    while (p < end) {
        const uint8_t byte = (*p)->text.at[position];
        const uint32_t child = set->n_nodes++;
        check(child < set->nodes_cap);
        subtrees[child].first = p;
        while (p < end && (*p)->text.at[position] == byte)
            p++;
        subtrees[child].end = p;
        set->nodes[child] = (struct pattern_node){.position = UINT32_MAX, .longest = node->longest};
        node->children[byte - node->low] = (uint16_t)child;
    }
}

static void build_glob_set(struct pattern_set *set, struct mem *mem)
{
    struct bytes *texts = mem_alloc(mem, set->n * sizeof *texts);
    uint16_t n = 0;

    for (struct acl_pattern *p = set->patterns; p < set->patterns + set->n; p++) {
        if (p->rest != REST_GLOB) continue;
        p->glob_number = n;
        texts[n++] = p->text;
    }
    if (n > 0) set->globs = mem_alloc_zeroed(mem, sizeof *set->globs);
    if (n > 1) set->globs->all = glob_set_new(mem, texts, n);
    mem_free(mem, texts, set->n * sizeof *texts);
}

void pattern_set_build_index(struct pattern_set *set, struct mem *mem)
{
    check(set->n <= UINT16_MAX / 2);
    free_pattern_index(set, mem);
    /* Each node holds a pattern or has at least two children. */
    set->nodes_cap = set->n > 0 ? 2 * set->n - 1 : 1;
    set->nodes = mem_alloc(mem, set->nodes_cap * sizeof *set->nodes);
    set->nodes[set->n_nodes++] = (struct pattern_node){.position = UINT32_MAX};
    if (set->n == 0) return;
    build_glob_set(set, mem);

    const size_t sorted_bytes = set->n * sizeof(struct acl_pattern *);
    struct acl_pattern **sorted = mem_alloc(mem, sorted_bytes);
    struct subtree *subtrees = mem_alloc(mem, set->nodes_cap * sizeof *subtrees);
    for (uint32_t i = 0; i < set->n; i++)
        sorted[i] = &set->patterns[i];
    qsort(sorted, set->n, sizeof(struct acl_pattern *), compare_prefixes);
    subtrees[0] = (struct subtree){sorted, sorted + set->n};
    for (uint32_t at = 0; at < set->n_nodes; at++)
        build_trie_node(set, mem, subtrees, at);
    mem_free(mem, subtrees, set->nodes_cap * sizeof *subtrees);
    mem_free(mem, sorted, sorted_bytes);
}

/* ---- Matching ---- */

/* The progress of one call of pattern_set_matches(). */
struct match_progress {
    uint64_t steps;
    bool has_all_results; /* pattern_globs.all has been matched against the text. */
};

/* Returns whether `text`, which begins with the pattern's prefix, matches a pattern with
 * REST_GLOB. A glob never matches a text that is longer than any key, which limits the time. */
static bool glob_matches(struct pattern_globs *globs, const struct acl_pattern *p,
                         struct bytes text, struct match_progress *a)
{
    const size_t n = p->prefix_len;

    if (text.len == n || text.len > KEY_MAX) return false;
    if (!a->has_all_results && globs->all != NULL &&
        a->steps > glob_set_estimate_steps(globs->all, text.len) / 8) {
        glob_set_match(globs->all, text);
        globs->steps += glob_set_estimate_steps(globs->all, text.len);
        a->has_all_results = true;
    }
    if (a->has_all_results) {
        globs->steps++;
        return glob_set_has_matched(globs->all, p->glob_number);
    }
    struct glob rest = {.pattern = {p->text.at + n, p->text.len - n}};
    const bool matches = glob_matches_text(&rest, (struct bytes){text.at + n, text.len - n});
    a->steps += rest.steps;
    globs->steps += rest.steps;
    return matches;
}

bool pattern_set_matches(const struct pattern_set *set, struct bytes text, uint32_t access)
{
    const struct acl_pattern *p = pattern_set_first_candidate(set, text);
    struct match_progress a = {0};

    for (; p != NULL; p = p->next_candidate) {
        if ((access & ~(uint32_t)p->access) != 0 || !pattern_prefix_matches(p, text)) continue;
        if (p->rest == REST_GLOB ? glob_matches(set->globs, p, text, &a)
                                 : p->rest == REST_ANYTHING || text.len == p->prefix_len)
            return true;
    }
    return false;
}

bool pattern_set_matches_all(const struct pattern_set *set, uint32_t access)
{
    /* The patterns without a prefix are all candidates of the root. */
    for (const struct acl_pattern *p = set->nodes->longest; p != NULL; p = p->next_candidate)
        if ((access & ~(uint32_t)p->access) == 0 && p->prefix_len == 0 && p->rest == REST_ANYTHING)
            return true;
    return false;
}
