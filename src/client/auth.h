/* SPDX-License-Identifier: Apache-2.0 */
/* Logs connections in, and keeps each connection's user current when the users change.
 *
 * A new connection is logged in as the user that its client certificate names, or else as
 * `default` if that user needs no password. AUTH and HELLO change the user. A connection
 * on the admin socket always has full access, whatever the users are. */
#pragma once

#include "client/client.h"

/* Logs the client in as a new connection would be. */
void auth_set_initial_user(struct server *s, struct client *c);
/* These two functions execute AUTH and HELLO. */
void auth_command(struct server *s, struct client *c, const struct bytes *args, uint32_t n_args);
void auth_hello_command(struct server *s, struct client *c, const struct bytes *args,
                        uint32_t n_args);
/* Updates every connection after the users have changed, and closes the connections of
 * deleted users. */
void auth_update_clients(struct server *s);
/* Appends the fields of CLIENT LIST that describe how `c` has logged in, as the client
 * `viewer` may see them. `viewer` may be NULL. */
void auth_append_client_fields(const struct client *c, const struct client *viewer,
                               struct buf *out);

/* ---- user_commands.c ---- */
/* Executes ACL SETUSER, DELUSER, DUMP or RESTORE. */
void users_change_command(struct server *s, struct client *c, const struct command *command,
                          const struct bytes *args, uint32_t n_args);
/* Executes CONFIG SET and returns true if the command sets requirepass. */
bool users_set_requirepass(struct server *s, struct client *c, const struct bytes *args,
                           uint32_t n_args);
