/* SPDX-License-Identifier: Apache-2.0 */
/* Defers the messages of PUBLISH and SPUBLISH until the client's earlier commands have finished.
 *
 * A subscriber that receives a message must find the writes that the publisher sent before it. If
 * the server stopped reading the connection until those writes are committed, a client that
 * alternates SET and PUBLISH could send only one pair for each round trip. So the server executes
 * PUBLISH immediately, keeps the message in client_ctx.deferred_publishes, and continues with the
 * next command. The reply to PUBLISH is never sent before its message. */
#pragma once

#include "route/pending_reply.h"

/* Returns true if `command`, the next command of a client with deferred pub/sub messages,
 * must wait until the client's earlier commands have finished. That is so if `command` is
 * a PUBLISH and the queue of deferred messages is full, or if `command` could overtake a
 * deferred message. */
bool publish_delays_command(struct server *s, struct client_ctx *c, const struct command *command);
/* Sends the pub/sub message that the client's current command has published, if any.
 * Defers the message instead while earlier commands of the client are unfinished. */
void publish_now_or_defer(struct server *s, struct client_ctx *c);
/* Sends each deferred pub/sub message of the client once the commands before its PUBLISH
 * have finished. */
void publish_flush_deferred(struct server *s, struct client_ctx *c);
