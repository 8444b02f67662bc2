/* SPDX-License-Identifier: Apache-2.0 */
/* Restricts the connections of the Sentinel port to the commands of a Redis Sentinel, so that the
 * port serves no application data. */
#pragma once

#include "client/client.h"

/* Returns whether the command is executed as on other ports. `command` is NULL if it is unknown. */
bool sentinel_port_executes(const struct command *command);
/* Replies to a command for which sentinel_port_executes() is false. */
void sentinel_port_reply(struct server *s, struct client *c, const struct command *command);
