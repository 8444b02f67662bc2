/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the TLS context of a subcommand that connects to a server. */
#pragma once

#include <openssl/ssl.h>

/* Returns a context that verifies the server's certificate. The caller sets the expected
 * host on each connection. Each file may be NULL: without `ca_file`, the system's
 * authorities are trusted, and without `key_file`, the key is read from `cert_file`. On
 * failure, returns NULL and writes an error that names the file to `why`. */
SSL_CTX *tls_client_context_new(const char *ca_file, const char *cert_file, const char *key_file,
                                char *why, size_t why_bytes);
