/* SPDX-License-Identifier: Apache-2.0 */
/* The *credentials* of a server: its certificates, its keys and the authorities that it
 * trusts (server_files.h), as one OpenSSL context for each kind of connection.
 *
 * Loading checks everything that would make a handshake fail later, so that bad files
 * never replace good ones. A connection keeps a reference to the context that it was
 * created with, so a reload (credentials_reload.h) leaves open connections alone. */
#pragma once

#include <openssl/sha.h>
#include <openssl/ssl.h>

#include "host/config/config.h"
#include "host/tls/server_files.h"

enum tls_role {
    TLS_ACCEPT_CLIENT, /* Requests a certificate according to tls-auth-clients. */
    /* Requests a certificate only if one is required, because a browser would prompt. The handshake
     * succeeds without one, so that health checks work. The caller must then call
     * server_http_on_missing_certificate(). */
    TLS_ACCEPT_HTTP,
    TLS_ACCEPT_PEER, /* Requires the certificate of a server. */
    TLS_DIAL_PEER,   /* The caller sets the expected host on each connection. */
};
enum { TLS_ROLES = TLS_DIAL_PEER + 1 };

/* Describes one set of files. The fields of an unused certificate or authority file are zeroed. */
struct tls_set_info {
    struct certificate_text subject, issuer, serial;
    struct expiry_times times, authority_times;
    int n_authorities;
};

struct tls_credentials {
    /* Valid until the next reload. SSL_new() takes its own reference, and so does each I/O thread. */
    SSL_CTX *contexts[TLS_ROLES];
    /* A hash of the certificates and settings. Equal credentials have equal digests. */
    uint8_t digest[SHA256_DIGEST_LENGTH];
    struct tls_set_info sets[TLS_SETS];
    /* How the settings start whose authorities verify the client port, and whose certificate the
     * client port accepts from a client: "tls-", "tls-peer-", or NULL for neither. */
    const char *tool_authority_prefix, *tool_identity_prefix;
};

/* Checks the TLS settings, loads their files, and adds all errors and warnings to
 * `problems`. Returns NULL if TLS is off or there is an error. Blocks, and may run on any
 * thread. */
struct tls_credentials *tls_credentials_load(const struct config *c,
                                             struct config_problems *problems);
/* Writes the INFO value `name`, such as tls_certificate_serial. Returns false if there is
 * no such value, or if `c` is NULL. The values tls_tool_cacert, tls_tool_cert and tls_tool_key name
 * the settings whose files work as a tool's --cacert, --cert and --key. */
bool tls_credentials_get_info_field(const struct tls_credentials *c, const char *name, char *out,
                                    size_t out_bytes);
/* Frees credentials, which may be NULL. */
void tls_credentials_free(struct tls_credentials *credentials);
