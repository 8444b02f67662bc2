/* SPDX-License-Identifier: Apache-2.0 */
/* The ACL command. */
#pragma once

#include "client/client.h"

/* Executes a command whose row is an ACL_COMMAND (command.def). */
void acl_command(struct server *s, struct client *c, const struct command *command,
                 const struct bytes *args, uint32_t n_args);
