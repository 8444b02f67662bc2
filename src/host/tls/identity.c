/* SPDX-License-Identifier: Apache-2.0 */
/* Loads identities and authorities, and builds contexts. See identity.h. */
#include "host/tls/identity.h"

#include <openssl/err.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "host/os/allocation.h"
#include "host/tls/pem_file.h"

/* OpenSSL's level 2 demands 112 bits of security: no SHA-1, and RSA keys of 2048 bits. */
enum { SECURITY_LEVEL = 2 };
enum { CIPHER_LIST_MAX = 512 };

/* ---- identities ---- */

/* Removes and returns the certificate that belongs to `key`, or returns NULL. That
 * certificate should come first, but chains are often concatenated in the wrong order. */
static X509 *extract_certificate_for_key(STACK_OF(X509) * all, const EVP_PKEY *key)
{
    for (int i = 0; i < sk_X509_num(all); i++) {
        const bool matches = X509_check_private_key(sk_X509_value(all, i), key) == 1;
        ERR_clear_error();
        if (matches) return sk_X509_delete(all, i);
    }
    return NULL;
}

bool tls_identity_load(struct tls_identity *out, const char *cert_file, const char *key_file,
                       const char *passphrase, struct config_error *why)
{
    out->intermediates = pem_certificates_read(cert_file, why);
    if (out->intermediates == NULL) return false;
    out->key = pem_key_read(key_file, passphrase, why);
    if (out->key == NULL) return false;
    out->certificate = extract_certificate_for_key(out->intermediates, out->key);
    if (out->certificate == NULL)
        return config_error_set(
            why,
            "the key in %.300s does not match the certificate %s in "
            "%.300s; replace the certificate and its key together",
            key_file, certificate_subject(sk_X509_value(out->intermediates, 0)).at, cert_file);
    return certificate_check_dates(out->certificate, cert_file, why);
}

void tls_identity_free(struct tls_identity *identity)
{
    X509_free(identity->certificate);
    pem_certificates_free(identity->intermediates);
    EVP_PKEY_free(identity->key);
}

/* ---- authorities ---- */

/* Adds a certificate to the store. A self-signed certificate is its own authority. */
static bool add_trusted_authority(struct tls_authorities *out, X509 *c, const char *file,
                                  struct config_error *why)
{
    if (X509_check_ca(c) == 0 && X509_self_signed(c, 0) != 1)
        return config_error_set(why,
                                "%.400s: the certificate %s is not an authority; use the "
                                "certificate of its issuer, %s",
                                file, certificate_subject(c).at, certificate_issuer(c).at);
    if (X509_STORE_add_cert(out->store, c) != 1) exit_unless_allocated(NULL);
    return true;
}

/* Returns whether `all` has a certificate with the name and key of `c` that expires later. */
static bool is_renewed(const X509 *c, const STACK_OF(X509) * all)
{
    for (int i = 0; i < sk_X509_num(all); i++) {
        const X509 *other = sk_X509_value(all, i);
        if (X509_subject_name_cmp(c, other) == 0 &&
            certificate_expiry(other) > certificate_expiry(c) && certificate_is_current(other) &&
            ASN1_STRING_cmp(X509_get0_pubkey_bitstr(c), X509_get0_pubkey_bitstr(other)) == 0)
            return true;
    }
    return false;
}

bool tls_authorities_load(struct tls_authorities *out, const char *file, struct config_error *why)
{
    bool any_is_current = false;

    out->all = pem_certificates_read(file, why);
    if (out->all == NULL) return false;
    out->store = X509_STORE_new();
    exit_unless_allocated(out->store);
    X509_STORE_set_flags(out->store, X509_V_FLAG_PARTIAL_CHAIN);
    X509_VERIFY_PARAM_set_auth_level(X509_STORE_get0_param(out->store), SECURITY_LEVEL);
    for (int i = sk_X509_num(out->all) - 1; i >= 0; i--) {
        X509 *c = sk_X509_value(out->all, i);
        if (certificate_check_dates(c, file, why)) any_is_current = true;
        /* Skip only expired CA certificates. One that is not valid yet is kept, so that it takes
         * effect without a reload. */
        if (certificate_expiry(c) <= time(NULL)) {
            out->skipped = *why;
            X509_free(sk_X509_delete(out->all, i));
        } else if (!add_trusted_authority(out, c, file, why)) {
            return false;
        }
    }
    for (int i = 0; i < sk_X509_num(out->all); i++) {
        const X509 *c = sk_X509_value(out->all, i);
        if (!is_renewed(c, out->all)) expiry_times_add(&out->times, c);
    }
    return any_is_current;
}

void tls_authorities_free(struct tls_authorities *authorities)
{
    X509_STORE_free(authorities->store);
    pem_certificates_free(authorities->all);
}

/* ---- contexts ---- */

bool tls_context_limit_versions(SSL_CTX *ctx, long oldest, long newest)
{
    const long min = SSL_CTX_get_min_proto_version(ctx), max = SSL_CTX_get_max_proto_version(ctx);

    if (min > oldest) oldest = min;
    if (max != 0 && max < newest) newest = max;
    return oldest <= newest && SSL_CTX_set_min_proto_version(ctx, oldest) == 1 &&
           SSL_CTX_set_max_proto_version(ctx, newest) == 1;
}

/* Keeps those of the system's ciphers for TLS 1.2 that have forward secrecy and
 * authenticated encryption. Returns false if no such cipher is left. */
static bool limit_ciphers(SSL_CTX *ctx)
{
    const STACK_OF(SSL_CIPHER) *all = SSL_CTX_get_ciphers(ctx);
    char list[CIPHER_LIST_MAX] = "";
    size_t len = 0;

    for (int i = 0; i < sk_SSL_CIPHER_num(all); i++) {
        const SSL_CIPHER *cipher = sk_SSL_CIPHER_value(all, i);
        const char *name = SSL_CIPHER_get_name(cipher);
        const int encryption = SSL_CIPHER_get_cipher_nid(cipher);
        if (SSL_CIPHER_get_kx_nid(cipher) == NID_kx_ecdhe &&
            (encryption == NID_aes_128_gcm || encryption == NID_aes_256_gcm ||
             encryption == NID_chacha20_poly1305) &&
            len + strlen(name) + 1 < sizeof list)
            len += (size_t)snprintf(list + len, sizeof list - len, "%s:", name);
    }
    return len > 0 && SSL_CTX_set_cipher_list(ctx, list) == 1;
}

/* A new context has the limits of the system's OpenSSL configuration. The options here only
 * make those limits stricter.
 *
 * Sessions are never resumed. A resumed session skips the verification of certificates,
 * so a certificate could outlive its expiry time or the removal of its authority. */
static bool set_context_options(SSL_CTX *ctx)
{
    SSL_CTX_set_options(ctx, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_TICKET | SSL_OP_NO_COMPRESSION);
    SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_mode(ctx, SSL_MODE_NO_AUTO_CHAIN);
    if (SSL_CTX_get_security_level(ctx) < SECURITY_LEVEL)
        SSL_CTX_set_security_level(ctx, SECURITY_LEVEL);
    return SSL_CTX_set_num_tickets(ctx, 0) == 1 &&
           tls_context_limit_versions(ctx, limit_ciphers(ctx) ? TLS1_2_VERSION : TLS1_3_VERSION,
                                      TLS1_3_VERSION);
}

static bool use_identity_in_context(SSL_CTX *ctx, const struct tls_identity *identity)
{
    if (SSL_CTX_use_cert_and_key(ctx, identity->certificate, identity->key, identity->intermediates,
                                 1) != 1)
        return false;
    /* Intermediate certificates may also be in the file of authorities. Look for them
     * once here. Without SSL_MODE_NO_AUTO_CHAIN, every handshake would do that. */
    if (sk_X509_num(identity->intermediates) == 0)
        SSL_CTX_build_cert_chain(ctx,
                                 SSL_BUILD_CHAIN_FLAG_NO_ROOT | SSL_BUILD_CHAIN_FLAG_IGNORE_ERROR);
    return true;
}

SSL_CTX *tls_context_new(const SSL_METHOD *method, const struct tls_identity *identity,
                         const struct tls_authorities *authorities, const char *cert_file,
                         struct config_error *why)
{
    ERR_clear_error();
    SSL_CTX *ctx = SSL_CTX_new(method);
    const bool has_options = ctx != NULL && set_context_options(ctx);

    if (has_options && authorities->store != NULL) SSL_CTX_set1_cert_store(ctx, authorities->store);
    const bool ok = has_options &&
                    (identity->key == NULL || use_identity_in_context(ctx, identity));
    const char *reason = ERR_reason_error_string(ERR_get_error());
    ERR_clear_error();
    if (ok) return ctx;
    SSL_CTX_free(ctx);
    if (reason == NULL)
        reason = has_options ? "unknown error" : "no allowed version and cipher is secure enough";
    if (has_options)
        config_error_set(why,
                         "%.400s cannot be used: %s; use an ECDSA key or an RSA key of at "
                         "least 2048 bits, signed with SHA-256 or stronger",
                         cert_file, reason);
    else
        config_error_set(why, "cannot set up TLS: %s; check OpenSSL's configuration", reason);
    return NULL;
}
