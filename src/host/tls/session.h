/* SPDX-License-Identifier: Apache-2.0 */
/* The TLS state of one connection.
 *
 * A session does no I/O. The caller passes in the ciphertext that it has received, and
 * sends the ciphertext that the session appends to a struct tls_output. So the caller can
 * read or write many sockets with one system call.
 *
 * TLS transmits data in records of at most TLS_RECORD_BYTES. Between two calls, a session
 * holds at most one incomplete record of input, and no output except replies to key
 * updates. An idle session holds no buffer.
 *
 * A session refers to no loop and no server. Any thread may use a session, but only one
 * thread at a time. */
#pragma once

#include "base/bytes.h"
#include "host/tls/errors.h"

enum {
    TLS_RECORD_BYTES = 16 << 10,
    TLS_BINDING_BYTES = 32,
};

/* Ciphertext to send. Sessions append to the buffer and grow it with realloc(). The
 * caller resets `len`, and frees `at`. */
struct tls_output {
    uint8_t *at;
    size_t len, cap;
};

enum tls_result {
    TLS_OK = 0,
    TLS_NEEDS_INPUT, /* All input is consumed. */
    TLS_CLOSED,      /* The other side has ended the stream (close_notify). */
    TLS_FAILED,      /* The output may hold an alert that reports the cause. */
};

/* The arguments that a handshake and a read have in common. */
struct tls_io {
    struct bytes in; /* Received ciphertext. The session removes what it consumes. */
    struct tls_output *out;
    struct tls_error error; /* Set with TLS_FAILED. */
};

struct tls_session;

/* Creates the session of an accepted connection. */
struct tls_session *tls_session_accept(SSL_CTX *context);
/* Creates the session of an outgoing connection. The other side's certificate must list
 * `host`, a DNS name or an IP address, as a subject alternative name. Returns NULL if
 * `host` is neither. */
struct tls_session *tls_session_connect(SSL_CTX *context, const char *host);
/* Frees a session, which may be NULL. */
void tls_session_free(struct tls_session *s);

/* Continues the handshake. Returns TLS_OK when the handshake is complete; any remaining
 * input is then for tls_session_read(). Never returns TLS_CLOSED. */
MUST_USE enum tls_result tls_session_handshake(struct tls_session *s, struct tls_io *io);
/* Decrypts at most `capacity` bytes into `at`, and stores their number in `*len`, whatever the
 * result is. After TLS_OK more plain text may be available, so call again before waiting for input.
 * Produces output only with TLS_FAILED. */
MUST_USE enum tls_result tls_session_read(struct tls_session *s, struct tls_io *io, uint8_t *at,
                                          size_t capacity, size_t *len);
/* Encrypts all of `plain`. The caller must send all of the output or close the
 * connection. Returns false if the session has failed or was closed. */
MUST_USE bool tls_session_write(struct tls_session *s, struct bytes plain, struct tls_output *out);
/* Appends the record that ends the stream (close_notify), unless the session has failed
 * or its handshake is unfinished. */
void tls_session_close(struct tls_session *s, struct tls_output *out);

/* Computes the value that identifies this connection at both ends (RFC 9266). Returns
 * false for TLS 1.2 without the extended master secret, where the value is not unique. */
MUST_USE bool tls_session_channel_binding(const struct tls_session *s,
                                          uint8_t out[TLS_BINDING_BYTES]);
/* Returns whether a certificate was requested from the other side, which presented none. */
bool tls_session_is_missing_certificate(const struct tls_session *s);
/* These functions copy the common name, or the URI among the subject alternative names,
 * of the other side's verified certificate, and return the name's length. They return 0
 * unless there is exactly one such name, which fits and has no zero byte. */
size_t tls_session_common_name(const struct tls_session *s, uint8_t *out, size_t cap);
size_t tls_session_uri(const struct tls_session *s, uint8_t *out, size_t cap);
