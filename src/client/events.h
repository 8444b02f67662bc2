/* SPDX-License-Identifier: Apache-2.0 */
/* events - what a world tells a server of connections with clients: server/server.h. */
#pragma once

#include "base/bytes.h"
#include "base/ids.h"

struct server;

void server_client_open(struct server *s, struct conn_id conn, struct bytes address,
                        bool is_local_socket);
/* There is room for no more, whatever the limits say; or one could not be taken on, and was closed. */
void server_clients_most(struct server *s, uint32_t most);
void server_client_refused(struct server *s);
/* These bytes have come on some connections, and are given next: a hint that changes nothing. */
void server_clients_prefetch(const struct server *s, const struct bytes *runs,
                             uint32_t n);
/* Room to receive into: at least 1 byte; then server_client_data() with what came. */
uint8_t *server_client_space(struct server *s, struct conn_id conn, size_t *room);
void server_client_data(struct server *s, struct conn_id conn, size_t len);
void server_client_closed(struct server *s,
                          struct conn_id conn); /* by the other side or world */
