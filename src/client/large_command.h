/* SPDX-License-Identifier: Apache-2.0 */
/* Prepares a command with very many arguments in steps, so that the command then starts without
 * stalling the event loop. Each step encodes some arguments, finds the shard of some keys, and
 * checks the user's permission for some keys.
 *
 * The steps have no effects. Between them, the command stays in the client's input, and is parsed
 * again like any command that must wait. A change of the keyspaces or of the user repeats the
 * checks that depend on them. */
#pragma once

#include "acl/check.h"
#include "route/request/request_body.h"

struct client;

struct large_command_progress {
    struct large_command results;
    uint32_t n_encoded;
    uint64_t routed_version; /* The value of meta.version_keyspaces for results.last_routed_key. */
    struct acl_progress acl;
};

/* Does the next step for a command that has more than request_args_per_step() arguments. Returns
 * true if the command can start. `command` is NULL if it is unknown. */
MUST_USE bool large_command_prepare(struct server *s, struct client *c,
                                    const struct command *command, const struct bytes *args,
                                    uint32_t n_args);
/* Frees the results, after the command has started or the client has disconnected. */
void large_command_end(struct server *s, struct client *c);
/* Works like forward_put_command(), but uses the prepared encoding of a large command. */
void large_command_put(const struct server *s, struct buf *out, const struct bytes *args,
                       uint32_t n_args);
