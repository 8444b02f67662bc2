/* SPDX-License-Identifier: Apache-2.0 */
/* A transport is a client's socket, with or without TLS. Every connection that the command
 * line opens is a transport. The socket may be blocking or non-blocking.
 *
 * transport_send() and transport_receive() return what send() and recv() would, and never
 * raise SIGPIPE. If TLS itself fails, errno is EPROTO. transport_error_text() then names the
 * cause and the option that fixes it. */
#pragma once

#include <openssl/types.h>
#include <sys/types.h>

#include "base/bytes.h"

enum { TRANSPORT_ERROR_MAX = 400 };

struct transport {
    int fd;                  /* The socket, or -1 if the transport is closed. */
    SSL *tls;                /* NULL for plain text. */
    unsigned long tls_error; /* OpenSSL's code of the last TLS failure, or 0. */
    const char *server_name; /* The name that the server's certificate must have. */
};

enum handshake_result {
    HANDSHAKE_DONE = 1,
    /* Call transport_handshake() again when the socket is readable or writable. On a
     * blocking socket, these results mean that the socket's timeout has expired. */
    HANDSHAKE_WANTS_READ,
    HANDSHAKE_WANTS_WRITE,
    HANDSHAKE_FAILED, /* errno is set. */
};

/* Prepares TLS on the socket. If `context` verifies servers, `name` is the host name or IP address
 * that the server's certificate must have, and must outlive the transport. A host name is also sent
 * to the server (SNI). */
void transport_use_tls(struct transport *c, SSL_CTX *context, const char *name);
/* Also accepts the name in the common name of a certificate that has no host name or address among
 * its subject alternative names. Call this function before the handshake, and never for a sennit
 * server, whose authority puts the names of users into common names. */
void transport_accept_common_name(struct transport *c);
/* Starts or continues the TLS handshake. */
enum handshake_result transport_handshake(struct transport *c);
/* Sends as many of the bytes as the socket accepts. If not all were sent, the next call
 * must start with the remaining bytes. */
ssize_t transport_send(struct transport *c, struct bytes bytes);
/* Receives at most `size` bytes. */
ssize_t transport_receive(struct transport *c, void *into, size_t size);
/* Returns whether TLS has read ahead, in which case transport_receive() may return more
 * bytes although the socket is not readable. */
bool transport_has_buffered_input(const struct transport *c);
/* Describes the failure of the last call, which set errno to `error`. Returns `text`. */
const char *transport_error_text(const struct transport *c, int error,
                                 char text[TRANSPORT_ERROR_MAX]);
/* Closes the socket, if it is open. */
void transport_close(struct transport *c);
