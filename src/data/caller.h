/* SPDX-License-Identifier: Apache-2.0 */
/* The permissions of the user for whom a shard evaluates a command.
 *
 * The client's server checks each command and its key arguments before the command goes to a shard.
 * Some commands also use keys that are not among their arguments: scripts, SORT with BY or GET,
 * LOCK RELEASE, and commands that list keys. These commands check the caller's permissions during
 * their evaluation. src/route/request/authorize.c implements the callbacks. */
#pragma once

#include "data/command.h"

/* What a command reveals about a key. Any permission for a key allows a user to see the
 * key's name, but the value needs the permission to read. */
enum key_exposure { EXPOSES_NAME = 0, EXPOSES_VALUE };

struct caller_permissions {
    /* Returns whether a script may execute this command. If not and `why` is not NULL,
     * adds the denial to the ACL log and appends the reason to `why`. */
    bool (*may_run)(const struct caller_permissions *caller, const struct command *command,
                    const struct bytes *args, uint32_t n_args, struct buf *why);
    /* Returns whether the reply to `command` may reveal the name or the value of `key`. */
    bool (*may_see)(const struct caller_permissions *caller, const struct command *command,
                    struct bytes key, enum key_exposure exposure);
    /* Returns whether the call may read `key` in addition to the keys in its arguments. */
    bool (*may_also_read)(const struct caller_permissions *caller, const struct command_call *call,
                          struct bytes key);
    /* Returns the number of glob matching steps (base/glob/glob.h) that the permission checks have
     * taken so far. */
    uint64_t (*match_steps)(const struct caller_permissions *caller);
    /* Returns a copy for an evaluation that outlives the current call. free_copy() frees it. */
    const struct caller_permissions *(*copy)(const struct caller_permissions *caller);
    void (*free_copy)(const struct caller_permissions *copy);
};

/* Returns whether the evaluation of a command depends on the caller's permissions. */
static inline bool command_needs_caller_permissions(const struct command *c)
{
    return command_uses_undeclared_keys(c) || (c->flags & CF_FANOUT) != 0 ||
           c->id == COMMAND_LOCK_RELEASE;
}

/* Returns whether the reply to `command` may reveal the name or the value of `key`. `caller`
 * is NULL for an unrestricted user. */
static inline bool caller_may_see_key(const struct caller_permissions *caller,
                                      const struct command *command, struct bytes key,
                                      enum key_exposure exposure)
{
    return caller == NULL || caller->may_see(caller, command, key, exposure);
}
