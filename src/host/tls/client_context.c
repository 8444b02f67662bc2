/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the TLS context of the command line. See client_context.h. */
#include "host/tls/client_context.h"

#include <stdio.h>

#include "host/tls/identity.h"

SSL_CTX *tls_client_context_new(const char *ca_file, const char *cert_file, const char *key_file,
                                char *why, size_t why_bytes)
{
    struct tls_authorities authorities = {0};
    struct tls_identity identity = {0};
    struct config_error error;
    SSL_CTX *ctx = NULL;

    if (key_file == NULL) key_file = cert_file;
    if (cert_file == NULL && key_file != NULL)
        config_error_set(&error, "the key %.400s needs its certificate; add --cert", key_file);
    else if ((ca_file == NULL || tls_authorities_load(&authorities, ca_file, &error)) &&
             (cert_file == NULL ||
              (tls_identity_load(&identity, cert_file, key_file, NULL, &error) &&
               tls_identity_check_chain(&identity, &authorities, cert_file, &error))))
        ctx = tls_context_new(TLS_client_method(), &identity, &authorities, cert_file, &error);
    tls_authorities_free(&authorities);
    tls_identity_free(&identity);
    if (ctx == NULL) {
        snprintf(why, why_bytes, "%s", error.text);
        return NULL;
    }
    if (ca_file == NULL) SSL_CTX_set_default_verify_paths(ctx);
    SSL_CTX_set_verify(ctx, SSL_VERIFY_PEER, NULL);
    return ctx;
}
