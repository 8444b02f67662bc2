/* SPDX-License-Identifier: Apache-2.0 */
/* Interprets the keys of the catalog stream, which docs/internals/recovery.md lists. */
#pragma once

#include "base/bytes.h"
#include "libclient/reply_text.h"

enum catalog_key {
    CATALOG_KEY_OTHER = 1,
    CATALOG_KEY_KEYSPACE,
    CATALOG_KEY_FUNCTION,
    CATALOG_KEY_USERS,
};

/* Returns the kind of a key, and sets *name to the text after the key's '/'. */
static inline enum catalog_key catalog_key_parse(struct bytes key, struct bytes *name)
{
    *name = key;
    if (bytes_skip_prefix(name, "keyspace/")) return CATALOG_KEY_KEYSPACE;
    if (bytes_skip_prefix(name, "function/")) return CATALOG_KEY_FUNCTION;
    return bytes_equal_str(key, "users") ? CATALOG_KEY_USERS : CATALOG_KEY_OTHER;
}

/* Returns whether the options of a keyspace include MODE multi or MODE paxos. */
static inline bool catalog_policy_is_leaderless(struct bytes policy)
{
    return text_contains(policy, "MODE multi") || text_contains(policy, "MODE paxos");
}
