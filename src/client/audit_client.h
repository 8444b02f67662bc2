/* SPDX-License-Identifier: Apache-2.0 */
/* Records the connections and commands of clients in the audit log (context/audit.h). The
 * server that a client is connected to writes the lines, whichever server executes the
 * command. Call these functions only if audit_is_on(). */
#pragma once

#include "client/client.h"
#include "context/audit.h"

/* Records that the client has connected or, if client_ctx.is_disconnected is set, disconnected. */
void audit_client_connection(struct server *s, const struct client *c);
/* Calls session_dispatch_command(), and records the command if audit-events selects it. A command
 * in a transaction is recorded at EXEC. */
void audit_client_dispatch_command(struct server *s, struct client *c,
                                   const struct command *command, const struct bytes *args,
                                   uint32_t n_args);
