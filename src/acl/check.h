/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether a user may run a command, access a key or use a channel. The functions
 * allocate no memory, and ignore whether the user is on or off.
 *
 * The parameter `databases` says where the keys are. For a command, that is the client's database.
 * Only the selectors that allow all those databases grant access to keys. */
#pragma once

#include "acl/user.h"
#include "data/command.h"

/* The kinds of access to a key. A single pattern must grant all the kinds that a command
 * needs. 0 means that any pattern that matches is enough, as for EXISTS. */
enum { ACL_READ = 1, ACL_WRITE = 2 };

/* A set of numbered databases. */
struct acl_databases {
    uint16_t bits;
};
static_assert(N_DATABASES == 16, "each database has one bit");

/* For keys whose database is unknown. */
#define ACL_ALL_DATABASES ((struct acl_databases){UINT16_MAX})
/* The empty set, for a check that ignores the database rules. */
#define ACL_ANY_DATABASE ((struct acl_databases){0})

/* Returns the set that has only this database. */
static inline struct acl_databases acl_database(uint8_t number)
{
    return (struct acl_databases){(uint16_t)(1u << number)};
}

enum acl_reason { ACL_DENIED_COMMAND = 1, ACL_DENIED_KEY, ACL_DENIED_CHANNEL, ACL_DENIED_DATABASE };
/* The data that a denied command would have used. */
enum acl_scope { ACL_ONE_KEY = 0, ACL_KEYSPACE, ACL_ALL_KEYS, ACL_FEED };

struct acl_denial {
    enum acl_reason reason;
    /* The name of the command, key, keyspace or channel, or "*" for ACL_ALL_KEYS. For a database,
     * the number if it is an argument, and else the command's name. It points into the arguments or to constant text. */
    struct bytes object;
    enum acl_scope scope;
};

/* Returns whether one of the user's selectors permits the command together with all its
 * databases, keys, keyspaces and channels. Otherwise fills `denial`. The caller must have checked
 * the arity. Commands such as AUTH, which need no login, are always permitted. */
bool acl_check_command(const struct acl_user *user, struct acl_databases databases,
                       const struct command *c, const struct bytes *args, uint32_t n_args,
                       struct acl_denial *denial);

struct acl_progress {
    uint32_t selector, key; /* This selector permits the keys up to this argument. */
    bool is_permitted;
};
/* Works like acl_check_command(), but matches at most `n_max` keys in one call. Returns true once
 * p->is_permitted is the result. `p` must start zeroed. */
bool acl_continue_check(const struct acl_user *user, struct acl_databases databases,
                        const struct command *c, const struct bytes *args, uint32_t n_args,
                        struct acl_progress *p, uint32_t n_max);

/* Returns whether one selector permits the command, which acl_check_command() has accepted, and
 * also grants `access` to `key`, or to all keys if `key` is NULL. */
bool acl_check_with_key(const struct acl_user *user, struct acl_databases databases,
                        const struct command *c, const struct bytes *args, uint32_t n_args,
                        const struct bytes *key, uint32_t access);
/* Works like acl_check_command() for an XREAD or XINFO STREAM of the change feed. One selector must
 * permit both the command and KEYSPACE FEED. The names of the streams need no permission. */
bool acl_check_feed(const struct acl_user *user, struct acl_databases databases,
                    const struct command *c, const struct bytes *args, uint32_t n_args,
                    struct acl_denial *denial);

/* Returns whether a selector permits the command with some arguments. */
bool acl_user_may_run(const struct acl_user *user, const struct command *c);
/* Returns whether a selector grants `access` to a key that is not an argument, such as a
 * result of SCAN. Unless `c` is NULL, the same selector must permit the command `c`. */
bool acl_key_allowed(const struct acl_user *user, struct acl_databases databases,
                     const struct command *c, struct bytes key, uint32_t access);
/* Returns the number of steps (base/glob/glob.h) that all checks for this user have spent on
 * matching glob patterns. */
uint64_t acl_glob_match_steps(const struct acl_user *user);
/* Works like acl_key_allowed(), but checks access to every possible key of every database. */
bool acl_all_keys_allowed(const struct acl_user *user, const struct command *c, uint32_t access);
/* Returns whether one selector permits `c` and KEYSPACE FEED in the databases. */
bool acl_feed_allowed(const struct acl_user *user, struct acl_databases databases,
                      const struct command *c);
/* Returns whether one selector permits `c` and KEYSPACE FEED, and may read every key that
 * begins with "prefix:" or "{prefix:". An empty `prefix` stands for all keys. */
bool acl_feed_is_unfiltered(const struct acl_user *user, struct acl_databases databases,
                            const struct command *c, struct bytes prefix);
/* Works like acl_user_encode(), but keeps only the key patterns of the selectors that permit
 * `c` and, unless it is NULL, `also`. The encoded user may run every command on those keys. */
void acl_user_encode_keys(const struct acl_user *user, struct acl_databases databases,
                          const struct command *c, const struct command *also, struct buf *out);
/* Returns whether a selector grants the channel. As in Redis, a pattern of PSUBSCRIBE must
 * be equal to one of the selector's patterns. */
bool acl_channel_allowed(const struct acl_user *user, struct bytes channel, bool is_pattern);

/* If the command needs access to the keys of the keyspace that it names, returns the index
 * of that argument and sets *access. Otherwise returns 0.
 *
 * acl_check_command() assumes that a keyspace other than `default` holds the keys with its prefix.
 * A numbered database holds keys of any name, and this module cannot look keyspaces up.
 * users_check_permission() (context/users_check.h) adds the check for numbered databases. */
uint32_t acl_keyspace_arg_index(const struct command *c, uint32_t *access);

/* Appends Redis' text for a denial, without the error code NOPERM. Only a `verbose` text,
 * which ACL DRYRUN uses, names the key or channel. */
void acl_format_denial(const struct acl_user *user, const struct command *c,
                       const struct acl_denial *denial, bool verbose, struct buf *out);
