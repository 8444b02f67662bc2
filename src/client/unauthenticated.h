/* SPDX-License-Identifier: Apache-2.0 */
/* Limits what a client can occupy before it has authenticated.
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

/* Closes the connections whose auth-timeout has passed. Call this periodically. */
void unauthenticated_close_expired(struct server *s);
/* Closes one connection that has had enough time to authenticate, to free a place below
 * maxclients. Returns false if there is no such connection. */
bool unauthenticated_evict_one(struct server *s);
