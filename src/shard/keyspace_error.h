/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the error texts that name a keyspace and its mode (see data/error_code.def) from
 * the cluster metadata. Command implementations use eval_reply_error() instead. */
#pragma once

#include "data/error_code.h"
#include "meta/meta.h"

/* Returns the keyspace of a shard. Returns NULL if `m` is NULL or has no such
 * keyspace. */
static inline const struct meta_keyspace *keyspace_of_group(const struct meta *m,
                                                            struct group_id group)
{
    const struct meta_shard *shard = m == NULL ? NULL : meta_shard(m, group);

    return shard == NULL ? NULL : meta_keyspace(m, shard->keyspace);
}

/* Returns the name and mode of `k` for error_format(). `k` may be NULL. */
static inline struct error_keyspace keyspace_error_names(const struct meta_keyspace *k)
{
    if (k == NULL) return (struct error_keyspace){NULL, NULL};
    return (struct error_keyspace){k->name.at, policy_mode_name(k->policy.mode)};
}

/* Works like error_format() for the keyspace `k`, which may be NULL. */
static inline const char *keyspace_error_format(enum error_code error, const char *command,
                                                const struct meta_keyspace *k,
                                                char out[ERROR_FORMAT_MAX])
{
    return error_format(error, command, keyspace_error_names(k), out);
}
