/* SPDX-License-Identifier: Apache-2.0 */
/* A set of glob patterns for keys or channels, with an index that makes matching fast.
 *
 * Trying each pattern in turn would make a GET several times slower for a user with 100
 * patterns. But nearly every pattern begins with literal text, its prefix, as "orders:*"
 * does. The index is a trie of the prefixes that has nodes only where prefixes differ or
 * end. A match has two steps:
 *
 * 1. Descend from the root. Each node looks at one byte of the text to choose a child.
 *    The bytes between those positions are not compared yet.
 * 2. The last node names the longest pattern on its path, and each pattern names the next
 *    shorter one. Only these candidates can match. Compare each candidate's prefix with
 *    the text, and then match the rest of the pattern.
 *
 * Patterns such as "*:orders" have no prefix, so all of them are candidates. If step 2 becomes
 * expensive, all such patterns are matched in one pass (base/glob/glob_set.h). */
#pragma once

#include "base/buf.h"

/* The pattern ends in a "*" wildcard, so a matching text still matches if bytes are appended.
 * pattern_set_add() sets this bit in addition to ACL_READ and ACL_WRITE. */
enum { PATTERN_OPEN_ENDED = 4 };

/* What follows the prefix of a pattern. */
enum pattern_rest { REST_NOTHING, REST_ANYTHING, REST_GLOB };

struct acl_pattern {
    struct bytes text; /* Owned by the set. */
    uint32_t prefix_len;
    uint8_t access;
    uint8_t rest;         /* An enum pattern_rest. */
    uint16_t glob_number; /* For REST_GLOB, the pattern's number in pattern_globs.all. */
    /* The candidate with the next shorter prefix, or NULL. */
    const struct acl_pattern *next_candidate;
};

struct pattern_node {
    /* The position of the byte that selects the child. UINT32_MAX in a leaf. */
    uint32_t position;
    /* The child for byte b is nodes[children[b - low]], if b - low < span. Index 0, which
     * is the root, means that there is no child. */
    uint16_t low, span;
    uint16_t *children;
    const struct acl_pattern *longest; /* The first candidate, or NULL. */
};

/* The part of the index that is modified during matching. */
struct pattern_globs {
    struct glob_set *all; /* The patterns with REST_GLOB, or NULL if there is only one. */
    uint64_t steps;       /* Total steps (base/glob/glob.h) of all matches so far. */
};

struct pattern_set {
    struct acl_pattern *patterns; /* In the order in which they were added. */
    uint32_t n, cap;
    /* The rule "~*" or "&*" was given. The set then holds only the pattern "*". */
    bool matches_all;
    /* The index, with the root first. NULL until pattern_set_build_index() is called. */
    struct pattern_node *nodes;
    uint32_t n_nodes, nodes_cap;
    struct pattern_globs *globs; /* NULL if no pattern has REST_GLOB. */
};

/* Returns the pattern with exactly this text, or NULL. */
struct acl_pattern *pattern_set_find(const struct pattern_set *set, struct bytes text);
/* Adds a copy of a pattern. Call pattern_set_build_index() before the next match. */
void pattern_set_add(struct pattern_set *set, struct mem *mem, struct bytes text, uint32_t access);
/* Removes all patterns and frees the set's memory. */
void pattern_set_clear(struct pattern_set *set, struct mem *mem);
/* Builds the index. The set must have fewer than 32768 patterns. */
void pattern_set_build_index(struct pattern_set *set, struct mem *mem);
/* Returns whether a pattern with all bits of `access` matches every text. */
bool pattern_set_matches_all(const struct pattern_set *set, uint32_t access);

/* Returns the first of the patterns that may match `text`, or NULL. */
static inline const struct acl_pattern *pattern_set_first_candidate(const struct pattern_set *set,
                                                                    struct bytes text)
{
    const struct pattern_node *node = set->nodes;

    while (node->position < text.len) {
        const uint32_t i = (uint32_t)text.at[node->position] - node->low;
        if (i >= node->span || node->children[i] == 0) break;
        node = &set->nodes[node->children[i]];
    }
    return node->longest;
}

/* Returns whether `text` begins with the pattern's prefix. Short prefixes are compared as
 * two overlapping words, which is faster than a call of memcmp(). */
static inline bool pattern_prefix_matches(const struct acl_pattern *p, struct bytes text)
{
    const uint8_t *a = p->text.at, *b = text.at;
    size_t n = p->prefix_len;

    if (n > text.len) return false;
    if (n >= 8) {
        for (; n > 8; n -= 8)
            if (load_u64le(a + n - 8) != load_u64le(b + n - 8)) return false;
        return load_u64le(a) == load_u64le(b);
    }
    if (n >= 4)
        return load_u32le(a) == load_u32le(b) && load_u32le(a + n - 4) == load_u32le(b + n - 4);
    return n == 0 || (a[0] == b[0] && a[n / 2] == b[n / 2] && a[n - 1] == b[n - 1]);
}

/* Returns whether a pattern with all bits of `access` matches `text`. */
bool pattern_set_matches(const struct pattern_set *set, struct bytes text, uint32_t access);
