/* SPDX-License-Identifier: Apache-2.0 */
/* Completes acl_check_command() with the one rule that needs the cluster metadata: a command on a
 * keyspace that is a numbered database needs access to all keys, because such a keyspace
 * holds keys of any name. */
#pragma once

#include "acl/selector.h"
#include "context/context.h"
#include "script/cache.h"

/* Returns false if all patterns of the user are literal text or have the form "prefix*". */
static inline bool user_may_have_globs(const struct acl_user *user)
{
    const struct acl_selector *root = &user->selectors[0];

    return user->n_selectors > 1 || root->keys.globs != NULL || root->channels.globs != NULL;
}

/* Works like acl_check_command(), and counts the matching toward the iteration's time limit. */
static inline bool users_check_globs(const struct server *s, const struct acl_user *user,
                                     const struct command *c, const struct bytes *args,
                                     uint32_t n_args, struct acl_denial *denial)
{
    const uint64_t steps = acl_glob_match_steps(user);
    const bool permits = acl_check_command(user, c, args, n_args, denial);

    scripts_charge_glob_time(s->scripts, acl_glob_match_steps(user) - steps);
    return permits;
}

/* Works like acl_check_command(), including the rule for numbered databases. */
static inline bool users_check_permission(const struct server *s, const struct acl_user *user,
                                          const struct command *c, const struct bytes *args,
                                          uint32_t n_args, struct acl_denial *denial)
{
    if (!(UNLIKELY(user_may_have_globs(user)) ? users_check_globs(s, user, c, args, n_args, denial)
                                              : acl_check_command(user, c, args, n_args, denial)))
        return false;
    if (LIKELY(c->flags & CF_SHARD)) return true;

    uint32_t access;
    const uint32_t at = acl_keyspace_arg_index(c, &access);
    const struct meta_keyspace *k = at != 0 ? meta_keyspace_by_name(&s->meta, args[at]) : NULL;
    if (k == NULL || !k->policy.is_numbered_db ||
        acl_check_with_key(user, c, args, n_args, NULL, access))
        return true;
    *denial = (struct acl_denial){ACL_DENIED_KEY, BYTES_OF("*"), ACL_ALL_KEYS};
    return false;
}
