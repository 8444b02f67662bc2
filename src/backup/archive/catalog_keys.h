/* SPDX-License-Identifier: Apache-2.0 */
/* Interprets the keys of the catalog stream, which docs/internals/recovery.md lists. */
#pragma once

#include "base/bytes.h"

enum catalog_key {
    CATALOG_KEY_OTHER = 1,
    CATALOG_KEY_KEYSPACE,
    CATALOG_KEY_FUNCTION,
    CATALOG_KEY_USERS,
};

/* Returns the kind of a key, and sets *name to the text after the key's '/'. */
static inline enum catalog_key catalog_key_parse(struct bytes key, struct bytes *name)
{
    enum { PREFIX_BYTES = sizeof "keyspace/" - 1 };
    static_assert(sizeof "function/" == sizeof "keyspace/", "the prefixes have one length");
    const bool is_keyspace = bytes_start_with(key, "keyspace/");

    *name = key;
    if (!is_keyspace && !bytes_start_with(key, "function/"))
        return bytes_equal_str(key, "users") ? CATALOG_KEY_USERS : CATALOG_KEY_OTHER;
    *name = (struct bytes){key.at + PREFIX_BYTES, key.len - PREFIX_BYTES};
    return is_keyspace ? CATALOG_KEY_KEYSPACE : CATALOG_KEY_FUNCTION;
}

/* Returns whether the options of a keyspace include MODE multi or MODE paxos. */
static inline bool catalog_policy_is_leaderless(struct bytes policy)
{
    enum { OPTION_BYTES = sizeof "MODE multi" - 1 };

    return policy.at != NULL &&
           (memmem(policy.at, policy.len, "MODE multi", OPTION_BYTES) != NULL ||
            memmem(policy.at, policy.len, "MODE paxos", OPTION_BYTES) != NULL);
}
