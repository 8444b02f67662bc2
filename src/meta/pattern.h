/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which shards can contain a key that matches a glob pattern.
 *
 * Every match begins with the pattern's literal prefix, which is the text before the
 * first wildcard. That prefix may determine the keyspace (`cache:*`), the hash slot
 * (`{user7}*`), or both (any pattern without a wildcard).
 *
 *     struct key_pattern pattern;
 *     key_pattern_parse(&pattern, args[1]);
 *     if (key_pattern_may_match(&pattern, &meta, database, shard)) ... */
#pragma once

#include "meta/meta.h"

enum { KEY_PATTERN_PREFIX_MAX = 1024 };

struct key_pattern {
    /* The text before the first wildcard, without escape characters. A longer prefix is
     * truncated. */
    uint8_t prefix[KEY_PATTERN_PREFIX_MAX];
    size_t prefix_len;
    /* True if the pattern has no wildcard, so the only matching key is `prefix`
     * itself. */
    bool is_literal;
    bool has_slot; /* True if all matching keys are in the hash slot `slot`. */
    uint16_t slot;
};

/* Extracts the literal prefix and the hash slot from a pattern of KEYS or SCAN MATCH. */
void key_pattern_parse(struct key_pattern *out, struct bytes glob);
/* Returns whether `shard` can contain a key of `database` that matches the pattern. A
 * false result is certain. A true result may be wrong, because only the text before the
 * first wildcard is examined. */
bool key_pattern_may_match(const struct key_pattern *pattern, const struct meta *m,
                           uint8_t database, const struct meta_shard *shard);
