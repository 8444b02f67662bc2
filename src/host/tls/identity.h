/* SPDX-License-Identifier: Apache-2.0 */
/* Loads the two ingredients of a TLS context, and builds a context from them. The server
 * and the command line share this code.
 *
 * An *identity* is a certificate with its private key and its intermediate certificates.
 * The *authorities* are the certificates that are trusted to identify the other side.
 *
 * The load functions block. On failure, they return false and write an error that names
 * the file to `why`. Start with a zeroed struct, and free it even after a failure. */
#pragma once

#include <openssl/ssl.h>

#include "host/tls/certificate.h"

struct tls_identity {
    X509 *certificate;
    STACK_OF(X509) * intermediates;
    EVP_PKEY *key;
    /* The following fields are set by tls_identity_check_chain(). */
    struct expiry_times times; /* Of the certificate and the intermediates that it needs. */
    /* Why an intermediate certificate was removed. The text is empty if none was. */
    struct config_error skipped;
};

struct tls_authorities {
    X509_STORE *store;
    STACK_OF(X509) * all; /* The certificates in the store. */
    /* Of those certificates, except the ones that the file also has in a renewed version. */
    struct expiry_times times;
    /* Why a certificate in the CA file was skipped. The text is empty if none was. */
    struct config_error skipped;
};

/* Loads an identity, and checks that the key matches and that its certificate is valid now. The two
 * files may be the same. See pem_key_read() for `passphrase`. */
MUST_USE bool tls_identity_load(struct tls_identity *out, const char *cert_file,
                                const char *key_file, const char *passphrase,
                                struct config_error *why);
/* Checks that the intermediate certificates that the identity needs are valid now, and removes the
 * other ones that are not. `authorities` may be zeroed. See chain.c for which are needed. */
MUST_USE bool tls_identity_check_chain(struct tls_identity *identity,
                                       const struct tls_authorities *authorities,
                                       const char *cert_file, struct config_error *why);
/* Verifies the identity as the other side would, for X509_PURPOSE_SSL_SERVER or
 * X509_PURPOSE_SSL_CLIENT. Returns an X509_V_ code. */
int tls_identity_verify(const struct tls_identity *identity,
                        const struct tls_authorities *authorities, int purpose);
void tls_identity_free(struct tls_identity *identity);

/* Loads the authorities in a file. Expired authorities are left out, but at least one
 * authority must be valid now. An intermediate authority is trusted without its root. */
MUST_USE bool tls_authorities_load(struct tls_authorities *out, const char *file,
                                   struct config_error *why);
void tls_authorities_free(struct tls_authorities *authorities);

/* Returns a context with sennit's ciphers and options, which verifies nothing yet. The
 * context presents `identity` and trusts `authorities`, unless those structs are zeroed.
 * Returns NULL if OpenSSL refuses the identity, whose file is `cert_file`. */
SSL_CTX *tls_context_new(const SSL_METHOD *method, const struct tls_identity *identity,
                         const struct tls_authorities *authorities, const char *cert_file,
                         struct config_error *why);
/* Removes the versions outside a range, such as TLS1_2_VERSION to TLS1_3_VERSION, from those
 * that the context allows. Returns false if no version would be left. */
MUST_USE bool tls_context_limit_versions(SSL_CTX *ctx, long oldest, long newest);
