/* SPDX-License-Identifier: Apache-2.0 */
/* Completes acl_check_command() with the rules that need the cluster metadata. A command on a
 * keyspace that is a numbered database needs access to all keys, because such a keyspace
 * holds keys of any name. A read of the change feed needs access to the keyspace's database. */
#pragma once

#include "acl/selector.h"
#include "context/context.h"
#include "meta/feed/feed_name.h"
#include "meta/former_shard.h"
#include "script/cache.h"

/* Returns false if all patterns of the user are literal text or have the form "prefix*". */
static inline bool user_may_have_globs(const struct acl_user *user)
{
    const struct acl_selector *root = &user->selectors[0];

    return user->n_selectors > 1 || root->keys.globs != NULL || root->channels.globs != NULL;
}

/* Works like acl_check_command(), and counts the matching toward the iteration's time limit. */
static inline bool users_check_globs(const struct server *s, const struct acl_user *user,
                                     struct acl_databases databases, const struct command *c,
                                     const struct bytes *args, uint32_t n_args,
                                     struct acl_denial *denial)
{
    const uint64_t steps = acl_glob_match_steps(user);
    const bool permits = acl_check_command(user, databases, c, args, n_args, denial);

    scripts_charge_glob_time(s->scripts, acl_glob_match_steps(user) - steps);
    return permits;
}

/* Works like acl_check_command(), including the rule for numbered databases. */
static inline bool users_check_permission(const struct server *s, const struct acl_user *user,
                                          struct acl_databases databases, const struct command *c,
                                          const struct bytes *args, uint32_t n_args,
                                          struct acl_denial *denial)
{
    if (!(UNLIKELY(user_may_have_globs(user))
              ? users_check_globs(s, user, databases, c, args, n_args, denial)
              : acl_check_command(user, databases, c, args, n_args, denial)))
        return false;
    if (LIKELY(c->flags & CF_SHARD)) return true;

    uint32_t access;
    const uint32_t at = acl_keyspace_arg_index(c, &access);
    const struct meta_keyspace *k = at != 0 ? meta_keyspace_by_name(&s->meta, args[at]) : NULL;
    if (k == NULL || !k->policy.is_numbered_db ||
        acl_check_with_key(user, databases, c, args, n_args, NULL, access))
        return true;
    *denial = (struct acl_denial){ACL_DENIED_KEY, BYTES_OF("*"), ACL_ALL_KEYS};
    return false;
}

/* Returns the databases whose keys the feed stream `text` reveals. The database of a dropped
 * keyspace is unknown. */
static inline struct acl_databases users_feed_databases(const struct server *s, struct bytes text)
{
    struct feed_name name;

    if (!feed_name_parse_text(text, &name) || feed_name_is_catalog(&name)) return ACL_ANY_DATABASE;
    const struct meta_shard *shard = feed_name_find_shard(&s->meta, &name);
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, name.keyspace);

    if (meta_shard_is_dropped(shard)) return ACL_ALL_DATABASES;
    return k != NULL ? acl_database(meta_keyspace_database(&s->meta, k)) : ACL_ANY_DATABASE;
}

/* Calls acl_check_feed() with the databases of the command's streams. */
static inline bool users_check_feed(const struct server *s, const struct acl_user *user,
                                    const struct command *c, const struct bytes *args,
                                    uint32_t n_args, struct acl_denial *denial)
{
    struct acl_databases databases = {0};

    for (uint32_t at = 0; (at = command_next_key(c, at, args, n_args)) != 0;)
        databases.bits |= users_feed_databases(s, args[at]).bits;
    return acl_check_feed(user, databases, c, args, n_args, denial);
}
