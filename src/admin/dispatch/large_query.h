/* SPDX-License-Identifier: Apache-2.0 */
/* Executes CONFIG GET, COMMAND GETKEYS and COMMAND GETKEYSANDFLAGS with very many arguments in
 * steps (route/request/task_compute.h). */
#pragma once

#include "admin/admin.h"

/* Returns whether the command is one of the above. */
static inline bool large_query_supports(const struct command *command)
{
    return command->id == COMMAND_CONFIG_GET || command->id == COMMAND_COMMAND_GETKEYS ||
           command->id == COMMAND_COMMAND_GETKEYSANDFLAGS;
}

/* Starts the command as a task. Returns false if admin_execute_command() should execute it. */
bool large_query_start(struct server *s, struct client_ctx *c, const struct command *command,
                       const struct bytes *args, uint32_t n_args);
