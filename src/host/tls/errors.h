/* SPDX-License-Identifier: Apache-2.0 */
/* Explains why a TLS connection failed. OpenSSL's own texts, such as "wrong version
 * number", rarely name the cause. The command line has its own texts, which name its options
 * (libclient/transport.c). */
#pragma once

#include <openssl/types.h>

enum tls_cause {
    /* The other side's certificate is expired, untrusted or for another name or usage. */
    TLS_CAUSE_CERTIFICATE = 0,
    TLS_CAUSE_NO_CERTIFICATE, /* The other side sent no certificate. */
    TLS_CAUSE_REJECTED,       /* The other side rejected this side's certificate. */
    TLS_CAUSE_PROTOCOL,       /* No common version or cipher, or invalid data. */
    TLS_CAUSE_PLAIN_TEXT,     /* The other side does not use TLS. */
    TLS_CAUSE_UNFINISHED,     /* The handshake timed out or was abandoned. */
    TLS_CAUSE_OVERLOAD,       /* There were too many unfinished handshakes. */
    TLS_CAUSES,
};

/* What is wrong with the certificate, for TLS_CAUSE_CERTIFICATE and TLS_CAUSE_REJECTED. */
enum tls_flaw { TLS_FLAW_OTHER = 0, TLS_FLAW_AUTHORITY, TLS_FLAW_DATES };

enum { TLS_ERROR_MAX = 320 };

struct tls_error {
    enum tls_cause cause;
    enum tls_flaw flaw;
    char text[TLS_ERROR_MAX]; /* A sentence that calls the remote end "the other side". */
};

/* Explains the failure of the handshake, read or write that this thread has just tried on
 * `ssl`, and empties the thread's OpenSSL error queue. */
void tls_error_describe(SSL *ssl, struct tls_error *out);
/* Stores a failure that OpenSSL did not report. */
void tls_error_set(struct tls_error *out, enum tls_cause cause, const char *text);
