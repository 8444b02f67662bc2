/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which shards can contain a match of a KEYS or SCAN pattern. This file applies
 * the key routing rules of meta_shard_for_key() to the text before the pattern's first
 * wildcard. */
#include "meta/pattern.h"

#include <string.h>

#include "base/hash.h"

static struct bytes literal_prefix(const struct key_pattern *pattern)
{
    return (struct bytes){pattern->prefix, pattern->prefix_len};
}

/* Returns whether `prefix` contains a complete hash tag, by the rules of key_slot(). */
static bool has_hash_tag(struct bytes prefix)
{
    const uint8_t *open = memchr(prefix.at, '{', prefix.len);

    if (open == NULL) return false;
    const uint8_t *close = memchr(open, '}', prefix.len - (size_t)(open - prefix.at));
    return close != NULL && close > open + 1;
}

void key_pattern_parse(struct key_pattern *out, struct bytes glob)
{
    size_t i = 0;

    out->prefix_len = 0;
    while (i < glob.len && out->prefix_len < KEY_PATTERN_PREFIX_MAX) {
        if (glob.at[i] == '*' || glob.at[i] == '?' || glob.at[i] == '[') break;
        if (glob.at[i] == '\\' && i + 1 < glob.len) i++;
        out->prefix[out->prefix_len++] = glob.at[i++];
    }
    out->is_literal = i == glob.len;
    out->has_slot = out->is_literal || has_hash_tag(literal_prefix(out));
    out->slot = out->has_slot ? key_slot(literal_prefix(out)) : 0;
}

/* Returns whether `prefix`, without a leading '{', is the beginning of the keyspace name
 * `name`. A key that starts with `prefix` could then belong to that keyspace. */
static bool is_prefix_of_keyspace_name(struct bytes prefix, const struct meta_text *name)
{
    const size_t brace = prefix.len > 0 && prefix.at[0] == '{';
    const size_t len = prefix.len - brace;

    return len <= name->len && memcmp(prefix.at + brace, name->at, len) == 0;
}

bool key_pattern_may_match(const struct key_pattern *pattern, const struct meta *m,
                           uint8_t database, const struct meta_shard *shard)
{
    const struct meta_keyspace *k = meta_keyspace(m, shard->keyspace);

    if (k == NULL || meta_keyspace_database(m, k) != database) return false;
    if (pattern->has_slot &&
        (pattern->slot < shard->slot_first || pattern->slot > shard->slot_last))
        return false;
    if (meta_keyspace_for_key(m, database, literal_prefix(pattern)) == k) return true;
    return !pattern->is_literal && is_prefix_of_keyspace_name(literal_prefix(pattern), &k->name);
}
