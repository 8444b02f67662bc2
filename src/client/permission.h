/* SPDX-License-Identifier: Apache-2.0 */
/* Applies a user's permissions to a connection. session_dispatch_command() checks every command
 * with permission_is_denied() before the command has any effect, and exec_steps.c checks queued
 * commands again. route/request/authorize.h describes how the permissions reach scripts and other
 * servers. */
#pragma once

#include "client/client.h"
#include "context/users_check.h"
#include "route/request/authorize.h"

/* Returns whether the client's user may not run the command. For an unrestricted user this
 * costs one test of a flag. A command that is unknown (NULL) or has the wrong arity gets
 * another error, so the result is false. An import needs no permission for MULTI and EXEC,
 * because the rules for the user of `sennit mirror` 0.3.0 lack them. */
static inline bool permission_is_denied(const struct server *s, const struct client *c,
                                        const struct command *command, const struct bytes *args,
                                        uint32_t n_args)
{
    struct acl_denial denial;

    return UNLIKELY(c->client_ctx.is_restricted) && command != NULL &&
           command_arity_ok(command, n_args) && !(c->large != NULL && c->large->acl.is_permitted) &&
           !(c->client_ctx.is_importing &&
             (command->id == COMMAND_MULTI || command->id == COMMAND_EXEC)) &&
           !users_check_permission(s, c->client_ctx.user, acl_database(client_database(c)), command,
                                   args, n_args, &denial);
}

/* Logs the denial of a command for which permission_is_denied() is true, and replies. A client
 * that has not logged in gets NOAUTH instead. */
void permission_reply_denied(struct server *s, struct client *c, const struct command *command,
                             const struct bytes *args, uint32_t n_args);
/* Applies the new rules of the client's user to everything that the client has queued, is
 * waiting for or has subscribed to. Call this after each change of client_ctx.user. */
void permission_on_user_change(struct server *s, struct client *c);
/* Sets the request id of CLIENT REQUEST. Each user has separate ids, so no user can get
 * another user's stored reply or occupy another user's id. */
void permission_set_request_id(struct server *s, struct client_ctx *c, struct bytes id);
/* Executes ACL LOG. */
void acl_log_command(struct server *s, struct client *c, const struct bytes *args, uint32_t n_args);
