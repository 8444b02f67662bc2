/* SPDX-License-Identifier: Apache-2.0 */
/* Serves metrics, health checks and the dashboard over HTTP/1.1, without doing any I/O.
 *
 * The host reports connection events with the server_http_*() functions. Those only store
 * the received bytes. http_end_iteration() parses the requests and replies through the
 * actions SERVER_SEND, SERVER_PAUSE, SERVER_RESUME and SERVER_CLOSE. */
#pragma once

#include "base/bytes.h"
#include "base/ids.h"

struct server;

enum {
    /* At this limit, a new connection replaces the one that has made no progress for the longest
     * time. */
    HTTP_CONNECTIONS_MAX = 128,
    /* Maximum size of a request line and its header fields together. */
    HTTP_HEAD_BYTES_MAX = 16 << 10,
    /* Time to send a whole request, from the request's first byte. For the first request
     * of a connection, the time starts when the connection opens. */
    HTTP_REQUEST_MS = 10000,
    HTTP_RESPONSE_MS = 30000, /* Time to read a whole response. */
    /* Time between two requests. Prometheus scrapes once a minute by default. */
    HTTP_IDLE_MS = 120000,
    /* Above this total size of unsent responses, the slowest readers are disconnected. */
    HTTP_UNSENT_BYTES_MAX = 8 << 20,
};

/* ---- events from the host ---- */

/* Registers a new connection. `address` is the remote address as text. `is_trusted` is
 * true if the client may see the dashboard of a server that has no password. */
void server_http_on_open(struct server *s, struct conn_id conn, struct bytes address,
                         bool is_trusted);
/* Restricts a new connection to the health checks, because its client did not present the
 * certificate that tls-auth-clients requires. Probes cannot present a certificate. */
void server_http_on_missing_certificate(struct server *s, struct conn_id conn);
/* Returns a buffer to receive into, and stores its size, at least 1, in `capacity`. */
uint8_t *server_http_receive_buffer(struct server *s, struct conn_id conn, size_t *capacity);
/* Reports that `len` bytes were received into the buffer of server_http_receive_buffer(). */
void server_http_on_data(struct server *s, struct conn_id conn, size_t len);
/* Reports that the client or the host has closed the connection. */
void server_http_on_closed(struct server *s, struct conn_id conn);
/* Reports that the host no longer listens for HTTP, so the address is not advertised. */
void server_http_on_listener_stopped(struct server *s);

/* ---- calls from src/server ---- */

/* Allocates the state of this module. */
void http_init(struct server *s);
/* Frees all connections and the state of this module. */
void http_free(struct server *s);
/* Records that the host has sent `sent_bytes` bytes. Returns false if `conn` is not an HTTP
 * connection. Otherwise the caller must end another iteration soon. */
bool http_on_sent(struct server *s, struct conn_id conn, size_t sent_bytes);
/* Records that the socket accepts more bytes. Returns false if `conn` is not an HTTP
 * connection. */
bool http_on_writable(struct server *s, struct conn_id conn);
/* Parses requests, sends responses and enforces the limits. */
void http_end_iteration(struct server *s);
/* Returns the time at which a postponed request can be served, or 0 if there is none.
 * Timeouts need no such time, because the server ends an iteration every 100 ms. */
struct instant http_next_wakeup(const struct server *s);
