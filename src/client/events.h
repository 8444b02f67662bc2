/* SPDX-License-Identifier: Apache-2.0 */
/* The host or the simulator calls these functions to report events on client connections.
 * server/server.h includes this header. */
#pragma once

#include "base/bytes.h"
#include "base/client_port.h"
#include "base/ids.h"

struct server;

/* Registers a new client connection. `address` is the remote address as text. A client
 * on the admin socket (`is_local_socket`) needs no password and ignores maxclients. */
void server_on_client_open(struct server *s, struct conn_id conn, struct bytes address,
                           bool is_local_socket);
/* Reports that an extra port accepted the connection. Call this before any of its input. */
void server_on_client_port(struct server *s, struct conn_id conn, enum client_port port);
/* Reports that the connection uses TLS. Call this directly after server_on_client_open(). If
 * `certificate_user` is not empty, a verified client certificate names that user. */
void server_on_client_tls(struct server *s, struct conn_id conn, struct bytes certificate_user);
/* Lowers maxclients to `clients_max`, because the process cannot open more files. */
void server_lower_maxclients(struct server *s, uint32_t clients_max);
/* Counts a connection that the host had to close without registering it. */
void server_on_client_refused(struct server *s);
/* Prefetches into the CPU cache the keys of commands that are about to be parsed. `inputs`
 * holds the n pieces of received input that the host will pass next. This is only a
 * performance hint. */
void server_prefetch_client_keys(const struct server *s, const struct bytes *inputs, uint32_t n);
/* Returns a buffer to receive into and stores its size, at least 1, in `capacity`. */
uint8_t *server_get_client_read_buffer(struct server *s, struct conn_id conn, size_t *capacity);
/* Processes `len` bytes that were received into the buffer of server_get_client_read_buffer(). */
void server_on_client_data(struct server *s, struct conn_id conn, size_t len);
/* Reports that a client whose socket accepts no more output has read some of it. */
void server_on_client_read_progress(struct server *s, struct conn_id conn);
/* Reports that the client or the host has closed the connection. */
void server_on_client_closed(struct server *s, struct conn_id conn);
