/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the intermediate certificates of an identity. The functions are declared in identity.h.
 *
 * Chain files often hold more than a verifier needs: the previous version of an intermediate
 * certificate, or a root that an older root has cross-signed. The expiry of such a certificate must
 * not keep a server from starting.
 *
 * The *path* leads from the identity's certificate through its issuers in the file. If the path
 * reaches a trusted authority, exactly the path is needed. Otherwise the verifiers' roots are
 * unknown, as with a public authority. Only the direct issuer is then certain to be needed. */
#include <openssl/err.h>

#include "host/os/allocation.h"
#include "host/tls/identity.h"

enum { PATH_CERTIFICATES_MAX = 16 }; /* Also ends a cycle of cross-signed certificates. */

struct issuer_path {
    X509 *issuers[PATH_CERTIFICATES_MAX];
    unsigned n;
    bool reaches_authority;
};

/* Returns whether `a` is preferred to `b`, which may be NULL, as an issuer. */
static bool is_better_issuer(const X509 *a, const X509 *b)
{
    if (b == NULL) return true;
    if (certificate_is_current(a) != certificate_is_current(b)) return certificate_is_current(a);
    return certificate_expiry(a) > certificate_expiry(b);
}

/* Returns the best issuer of `c` among `candidates`, or NULL. `candidates` may be NULL. */
static X509 *find_issuer(X509 *c, const STACK_OF(X509) * candidates)
{
    X509 *best = NULL;

    for (int i = 0; i < sk_X509_num(candidates); i++) {
        X509 *candidate = sk_X509_value(candidates, i);
        if (X509_check_issued(candidate, c) == X509_V_OK && is_better_issuer(candidate, best))
            best = candidate;
    }
    return best;
}

static struct issuer_path find_path(const struct tls_identity *identity,
                                    const struct tls_authorities *authorities)
{
    struct issuer_path path = {.n = 0};
    X509 *c = identity->certificate;

    while (path.n < PATH_CERTIFICATES_MAX) {
        path.reaches_authority = find_issuer(c, authorities->all) != NULL;
        if (path.reaches_authority || X509_self_signed(c, 0) == 1) break;
        c = find_issuer(c, identity->intermediates);
        if (c == NULL) break;
        path.issuers[path.n++] = c;
    }
    ERR_clear_error();
    return path;
}

bool tls_identity_check_chain(struct tls_identity *identity,
                              const struct tls_authorities *authorities, const char *cert_file,
                              struct config_error *why)
{
    const struct issuer_path path = find_path(identity, authorities);

    expiry_times_add(&identity->times, identity->certificate);
    for (unsigned i = 0; i < path.n; i++) {
        if (certificate_check_dates(path.issuers[i], cert_file, why))
            expiry_times_add(&identity->times, path.issuers[i]);
        else if (i == 0 || path.reaches_authority)
            return false;
        else
            break;
    }
    /* Some clients refuse a chain that contains an expired certificate, so do not send any. */
    for (int i = sk_X509_num(identity->intermediates) - 1; i >= 0; i--)
        if (!certificate_check_dates(sk_X509_value(identity->intermediates, i), cert_file,
                                     &identity->skipped))
            X509_free(sk_X509_delete(identity->intermediates, i));
    return true;
}

int tls_identity_verify(const struct tls_identity *identity,
                        const struct tls_authorities *authorities, int purpose)
{
    X509_STORE_CTX *ctx = X509_STORE_CTX_new();
    int error = X509_V_ERR_UNSPECIFIED;

    exit_unless_allocated(ctx);
    if (identity->certificate != NULL && authorities->store != NULL &&
        X509_STORE_CTX_init(ctx, authorities->store, identity->certificate,
                            identity->intermediates) == 1 &&
        X509_STORE_CTX_set_purpose(ctx, purpose) == 1)
        error = X509_verify_cert(ctx) == 1 ? X509_V_OK : X509_STORE_CTX_get_error(ctx);
    X509_STORE_CTX_free(ctx);
    ERR_clear_error();
    return error;
}
