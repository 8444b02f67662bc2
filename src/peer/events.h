/* SPDX-License-Identifier: Apache-2.0 */
/* The events through which the host or the simulator reports activity on peer
 * connections. See server/server.h. */
#pragma once

#include "base/bytes.h"
#include "base/ids.h"

struct server;

/* Why TLS has failed on a connection that this server opened. OTHER refers to the other server's
 * certificate, and OWN to this server's. The values are sent in TLS_FAILURES messages. */
enum peer_tls_failure {
    PEER_TLS_OK = 0,
    PEER_TLS_OTHER_UNTRUSTED, /* The certificate's authority is not trusted. */
    PEER_TLS_OWN_UNTRUSTED,
    PEER_TLS_OTHER_EXPIRED, /* The certificate has expired, or is not valid yet. */
    PEER_TLS_OWN_EXPIRED,
    PEER_TLS_OTHER_INVALID, /* The certificate has another fault, such as a wrong name. */
    PEER_TLS_OWN_INVALID,
    PEER_TLS_PLAIN_TEXT, /* The other server does not use TLS. */
    PEER_TLS_PROTOCOL,   /* There is no common version or cipher. */
};

/* Reports a new connection: either accepted from `address`, or the result of a
 * SERVER_CONNECT action. */
void server_peer_open(struct server *s, struct conn_id conn, struct bytes address, bool dialed);
/* Reports that the connection uses TLS. Call this directly after server_peer_open().
 * `channel_binding` has the 32 bytes of RFC 9266. */
void server_peer_tls(struct server *s, struct conn_id conn, struct bytes channel_binding);
/* Reports why TLS has failed on a dialed connection. server_peer_closed() follows. */
void server_peer_tls_failed(struct server *s, struct conn_id conn, enum peer_tls_failure failure);
/* Returns the buffer for the connection's next input, and sets `capacity` to its size. */
uint8_t *server_peer_read_buffer(struct server *s, struct conn_id conn, size_t *capacity);
/* Reports that `len` bytes were received into the buffer from server_peer_read_buffer(). */
void server_peer_received(struct server *s, struct conn_id conn, size_t len);
/* Reports that a connection has closed, or that a SERVER_CONNECT action has failed. */
void server_peer_closed(struct server *s, struct conn_id conn, const char *why);
/* Reports that the event loop has been busy for `ns` without reading input, and that the
 * host has sent busy notices meanwhile (busy.h). Call this after server_set_time(). */
void server_was_busy(struct server *s, uint64_t ns);
