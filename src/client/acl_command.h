/* SPDX-License-Identifier: Apache-2.0 */
/* The ACL command. */
#pragma once

#include "client/client.h"

/* Returns whether the command is a subcommand of ACL. */
static inline bool is_acl_command(const struct command *command)
{
    return command->id > COMMAND_ACL && command->id <= COMMAND_ACL_RESTORE;
}

/* Executes any subcommand of ACL except HELP. */
void acl_command(struct server *s, struct client *c, const struct command *command,
                 const struct bytes *args, uint32_t n_args);
