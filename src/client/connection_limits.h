/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the number of connections, and what a client can occupy before it has authenticated.
 *
 * The server accepts CLIENTS_OVER_LIMIT_MAX extra connections beyond maxclients, so that an
 * operator can still connect. An extra connection may run administrative commands. Its first data
 * command (PING counts as one) gets the error "max number of clients reached", unless another
 * client has left meanwhile. An extra connection that sends nothing gets the same error. When all
 * extra places are taken, the connection that has been idle longest is closed.
 *
 * An unauthenticated connection has these limits:
 *
 *   Memory  One command has at most RESP_UNAUTH_ARGS_MAX arguments of RESP_UNAUTH_BULK_MAX
 *           bytes. Parsing stops at UNAUTHENTICATED_BUFFER_BYTES of unsent replies, and
 *           reading stops at as many bytes of further commands.
 *   Time    The connection is closed after auth-timeout.
 *   Places  At maxclients, a new connection replaces the one that has been unauthenticated
 *           longest. So connections that are opened again and again cannot keep clients
 *           out, whatever auth-timeout is. */
#pragma once

#include "client/client.h"

enum { UNAUTHENTICATED_BUFFER_BYTES = 16 << 10 };

/* Finds a place for a new connection, which may be an extra one. */
void connection_limits_on_open(struct server *s, struct client *c);
/* Closes the idle extra connections, and the connections whose auth-timeout has passed. */
void connection_limits_run_periodic_check(struct server *s);
/* Frees the client's place among the extra connections, if it has one. */
void over_maxclients_remove(struct server *s, struct client *c);
/* Queues a final error and returns true unless the extra connection may run the command. */
bool over_maxclients_refuse_command(struct server *s, struct client *c,
                                    const struct command *command);
