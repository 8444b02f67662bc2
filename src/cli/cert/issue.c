/* SPDX-License-Identifier: Apache-2.0 */
/* Builds and signs certificates. See issue.h. */
#include "cli/cert/issue.h"

#include <errno.h>
#include <limits.h>
#include <openssl/err.h>
#include <openssl/rand.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "cli/cert/save.h"
#include "host/tls/certificate.h"
#include "host/tls/identity.h"

/* A certificate's validity starts this many seconds in the past, so that machines with slow clocks
 * accept the certificate. */
enum { BACKDATE_S = 3600, SERIAL_BITS = 127 };

#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"

/* ---- names ---- */

static bool consists_of(const char *text, const char *allowed, size_t len_max)
{
    const size_t len = strlen(text);

    return len > 0 && len <= len_max && strspn(text, allowed) == len;
}

static bool is_ip_address(const char *host)
{
    ASN1_OCTET_STRING *address = a2i_IPADDRESS(host);
    const bool valid = address != NULL;

    ASN1_OCTET_STRING_free(address);
    return valid;
}

static bool is_valid_host(const char *host)
{
    if (is_ip_address(host)) return strspn(host, "0.:") < strlen(host);
    if (strncmp(host, "*.", 2) == 0) host += 2;
    return consists_of(host, ALPHANUMERIC "._-", CONFIG_HOST_MAX) &&
           !consists_of(host, "0123456789.", CONFIG_HOST_MAX) && host[0] != '.' &&
           strstr(host, "..") == NULL;
}

static bool is_uri(const char *uri)
{
    return consists_of(uri, ALPHANUMERIC "-._~:/?#[]@!$&'()*+,;=%", 2048) &&
           strchr(uri + 1, ':') != NULL;
}

bool cert_request_check(const struct cert_request *r, struct config_error *why)
{
    if (r->kind == CERT_AUTHORITY) return true;
    if (!consists_of(r->name, ALPHANUMERIC "._-@:+", CERT_NAME_MAX) || r->name[0] == '.')
        return config_error_set(why,
                                "the name must be 1 to %d letters, digits or the characters "
                                "._-@:+, and not begin with a dot; '%.100s' is not",
                                CERT_NAME_MAX, r->name);
    if (strcasecmp(r->name, "ca") == 0)
        return config_error_set(why, "the name ca belongs to the authority; choose another");
    for (size_t i = 0; i < r->n_hosts; i++) {
        if (r->kind == CERT_SERVER && !is_valid_host(r->hosts[i]))
            return config_error_set(why,
                                    "'%.300s' is not a host name or the address of one "
                                    "machine; examples without a port: db1.example.com, "
                                    "10.0.0.1, '*.example.com'",
                                    r->hosts[i]);
        if (r->kind == CERT_CLIENT && !is_uri(r->hosts[i]))
            return config_error_set(why, "'%.300s' is not a URI such as spiffe://example.com/app",
                                    r->hosts[i]);
    }
    return true;
}

/* Adds a subject alternative name, unless the list already has it. */
static bool add_alternative_name(GENERAL_NAMES *names, enum cert_kind kind, const char *text)
{
    const int type = kind == CERT_CLIENT ? GEN_URI : is_ip_address(text) ? GEN_IPADD : GEN_DNS;
    GENERAL_NAME *name = a2i_GENERAL_NAME(NULL, NULL, NULL, type, text, 0);

    for (int i = 0; name != NULL && i < sk_GENERAL_NAME_num(names); i++) {
        if (GENERAL_NAME_cmp(name, sk_GENERAL_NAME_value(names, i)) != 0) continue;
        GENERAL_NAME_free(name);
        return true;
    }
    return name != NULL && sk_GENERAL_NAME_push(names, name) > 0;
}

static bool add_alternative_names(X509 *c, const struct cert_request *r)
{
    static const char *const loopback[] = {"localhost", "127.0.0.1", "::1"};
    GENERAL_NAMES *names = GENERAL_NAMES_new();
    bool ok = names != NULL;

    for (size_t i = 0; ok && i < r->n_hosts; i++)
        ok = add_alternative_name(names, r->kind, r->hosts[i]);
    for (size_t i = 0; r->kind == CERT_SERVER && i < sizeof loopback / sizeof *loopback; i++)
        ok = ok && add_alternative_name(names, r->kind, loopback[i]);
    if (ok && sk_GENERAL_NAME_num(names) > 0)
        ok = X509_add1_ext_i2d(c, NID_subject_alt_name, names, 0, X509V3_ADD_DEFAULT) == 1;
    GENERAL_NAMES_free(names);
    return ok;
}

/* Sets the subject. A CA certificate gets a random suffix, so that operators and TLS libraries can
 * distinguish the new CA from the CA that it replaces. */
static bool set_subject(X509 *c, const struct cert_request *r)
{
    char name[CERT_NAME_MAX + 1];
    uint32_t suffix;

    if (RAND_bytes((uint8_t *)&suffix, sizeof suffix) != 1) return false;
    if (r->kind == CERT_AUTHORITY)
        snprintf(name, sizeof name, "sennit authority %08x", suffix);
    else
        snprintf(name, sizeof name, "%s", r->name);
    return X509_NAME_add_entry_by_NID(X509_get_subject_name(c), NID_commonName, MBSTRING_UTF8,
                                      (const uint8_t *)name, -1, -1, 0) == 1;
}

/* ---- the other fields ---- */

static bool set_serial(X509 *c)
{
    BIGNUM *n = BN_new();
    const bool ok = n != NULL &&
                    BN_rand(n, SERIAL_BITS, BN_RAND_TOP_ONE, BN_RAND_BOTTOM_ANY) == 1 &&
                    BN_to_ASN1_INTEGER(n, X509_get_serialNumber(c)) != NULL;

    BN_free(n);
    return ok;
}

static bool set_lifetime(X509 *c, const struct cert_request *r, const X509 *issuer)
{
    const int64_t default_days = r->kind == CERT_AUTHORITY ? CERT_AUTHORITY_DAYS : CERT_DAYS;
    const int64_t now = time(NULL);
    int64_t expiry = now + (r->days > 0 ? r->days : default_days) * DAY_S;

    if (issuer != c && certificate_expiry(issuer) < expiry) expiry = certificate_expiry(issuer);
    return ASN1_TIME_set(X509_getm_notBefore(c), (time_t)(now - BACKDATE_S)) != NULL &&
           ASN1_TIME_set(X509_getm_notAfter(c), (time_t)expiry) != NULL;
}

static bool add_extension(X509 *c, X509 *issuer, int nid, const char *value)
{
    X509V3_CTX ctx = {0};

    X509V3_set_ctx(&ctx, issuer, c, NULL, NULL, 0);
    X509_EXTENSION *extension = X509V3_EXT_conf_nid(NULL, &ctx, nid, value);
    const bool ok = extension != NULL && X509_add_ext(c, extension, -1) == 1;
    X509_EXTENSION_free(extension);
    return ok;
}

static bool add_extensions(X509 *c, X509 *issuer, enum cert_kind kind)
{
    if (!add_extension(c, issuer, NID_subject_key_identifier, "hash")) return false;
    if (kind == CERT_AUTHORITY)
        return add_extension(c, c, NID_basic_constraints, "critical,CA:TRUE,pathlen:0") &&
               add_extension(c, c, NID_key_usage, "critical,keyCertSign,cRLSign");
    return add_extension(c, issuer, NID_authority_key_identifier, "keyid,issuer") &&
           add_extension(c, issuer, NID_basic_constraints, "critical,CA:FALSE") &&
           add_extension(c, issuer, NID_key_usage, "critical,digitalSignature") &&
           add_extension(c, issuer, NID_ext_key_usage,
                         kind == CERT_SERVER ? "serverAuth,clientAuth" : "clientAuth");
}

/* Fills in and signs the certificate of `identity`. A CA certificate is self-signed: it is its own
 * `signer`. */
static bool build_and_sign_certificate(const struct cert_request *r,
                                       const struct tls_identity *identity,
                                       const struct tls_identity *signer)
{
    X509 *c = identity->certificate, *issuer = signer->certificate;

    /* Without a digest, OpenSSL chooses the usual one for the type of the key. */
    return c != NULL && identity->key != NULL && X509_set_version(c, X509_VERSION_3) == 1 &&
           X509_set_pubkey(c, identity->key) == 1 && set_serial(c) && set_subject(c, r) &&
           X509_set_issuer_name(c, X509_get_subject_name(issuer)) == 1 &&
           set_lifetime(c, r, issuer) && add_extensions(c, issuer, r->kind) &&
           add_alternative_names(c, r) && X509_sign(c, signer->key, NULL) > 0;
}

/* ---- issuing ---- */

static bool load_authority(const char *dir, struct tls_identity *out, struct config_error *why)
{
    char cert_file[PATH_MAX], key_file[PATH_MAX];

    snprintf(cert_file, sizeof cert_file, "%s/ca.crt", dir);
    snprintf(key_file, sizeof key_file, "%s/ca.key", dir);
    if (access(cert_file, F_OK) != 0 && errno == ENOENT)
        return config_error_set(why,
                                "%.400s has no authority; create one with `sennit cert ca "
                                "--dir %.400s`",
                                dir, dir);
    if (!tls_identity_load(out, cert_file, key_file, NULL, why)) return false;
    return X509_check_ca(out->certificate) != 0 ||
           config_error_set(why, "%.400s is not the certificate of an authority", cert_file);
}

static bool create_and_save_certificate(const struct cert_request *r,
                                        const struct tls_identity *authority,
                                        struct config_error *why)
{
    struct tls_identity identity = {.certificate = X509_new(), .key = EVP_EC_gen("P-256")};
    bool ok = build_and_sign_certificate(r, &identity, authority != NULL ? authority : &identity);
    const char *reason = ERR_reason_error_string(ERR_get_error());

    if (ok && r->out_dir != NULL)
        ok = cert_save(r->out_dir, "tls", &identity, r->overwrite, why);
    else if (ok)
        ok = cert_save(r->dir, authority != NULL ? r->name : "ca", &identity, r->overwrite, why);
    else
        config_error_set(why, "cannot create the certificate: %s",
                         reason != NULL ? reason : "unknown error");
    tls_identity_free(&identity);
    return ok;
}

bool cert_issue(const struct cert_request *r, struct config_error *why)
{
    struct tls_identity authority = {0};

    if (!cert_request_check(r, why)) return false;
    if (strlen(r->dir) > CONFIG_PATH_MAX)
        return config_error_set(why, "the directory's path is too long: at most %d bytes",
                                CONFIG_PATH_MAX);
    if (r->kind == CERT_AUTHORITY) {
        if (mkdir(r->dir, 0755) != 0 && errno != EEXIST)
            return config_error_set(why, "cannot create %.400s: %s", r->dir, strerror(errno));
        return create_and_save_certificate(r, NULL, why);
    }
    const bool ok = load_authority(r->dir, &authority, why) &&
                    create_and_save_certificate(r, &authority, why);
    tls_identity_free(&authority);
    return ok;
}
