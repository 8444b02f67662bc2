/* SPDX-License-Identifier: Apache-2.0 */
/* Loads and checks a server's credentials. See credentials.h. */
#include "host/tls/credentials.h"

#include <openssl/err.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>

#include "host/os/allocation.h"
#include "host/tls/identity.h"

struct credentials_load {
    const struct config *c;
    struct config_problems *problems;
    struct tls_identity identity;
    struct tls_authorities authorities;
};

static const char *key_file_path(const struct config *c)
{
    return c->tls_key_file[0] != 0 ? c->tls_key_file : c->tls_cert_file;
}

/* ---- settings ---- */

/* If `is_used` is set, reports the error that setting `id` requires `requirement`. */
static void report_unmet_requirement(struct credentials_load *l, bool is_used, enum setting_id id,
                                     const char *requirement)
{
    char location[CONFIG_LOCATION_MAX];

    if (!is_used) return;
    config_format_location(l->c, id, location);
    config_add_error(l->problems, "%s requires %s", location, requirement);
}

/* Refuses settings that would make the operator believe that TLS is on. */
static void check_without_certificate(struct credentials_load *l)
{
    const struct config *c = l->c;
    const char *needed = "a certificate; set tls-cert-file (`sennit cert` creates one)";

    report_unmet_requirement(l, c->tls_clients != TLS_OFF, SETTING_TLS_CLIENTS, needed);
    report_unmet_requirement(l, c->tls_peers != TLS_OFF, SETTING_TLS_PEERS, needed);
    report_unmet_requirement(l, c->tls_key_file[0] != 0, SETTING_TLS_KEY_FILE, needed);
    report_unmet_requirement(l, c->tls_ca_cert_file[0] != 0, SETTING_TLS_CA_CERT_FILE, needed);
    report_unmet_requirement(l, c->tls_auth_clients == TLS_AUTH_YES, SETTING_TLS_AUTH_CLIENTS,
                             needed);
    report_unmet_requirement(l, c->tls_user != TLS_USER_OFF, SETTING_TLS_AUTH_CLIENTS_USER, needed);
}

static void check_tls_settings(struct credentials_load *l)
{
    const struct config *c = l->c;
    const char *needed = "the authority that issues client certificates; set "
                         "tls-ca-cert-file";

    if (c->tls_ca_cert_file[0] == 0) {
        report_unmet_requirement(l, c->tls_peers != TLS_OFF, SETTING_TLS_CERT_FILE,
                                 "the authority that issues the servers' certificates; set "
                                 "tls-ca-cert-file, or set tls-peers to off");
        report_unmet_requirement(l, c->tls_auth_clients == TLS_AUTH_YES, SETTING_TLS_AUTH_CLIENTS,
                                 needed);
        report_unmet_requirement(l, c->tls_user != TLS_USER_OFF, SETTING_TLS_AUTH_CLIENTS_USER,
                                 needed);
    }
    report_unmet_requirement(l, c->tls_user != TLS_USER_OFF && c->tls_auth_clients == TLS_AUTH_NO,
                             SETTING_TLS_AUTH_CLIENTS_USER,
                             "client certificates; set tls-auth-clients to optional or yes");
    if (c->tls_auth_clients == TLS_AUTH_YES && c->tls_clients != TLS_REQUIRE)
        config_add_warning(l->problems,
                           "clients can avoid tls-auth-clients by connecting in plain text; set "
                           "tls-clients to require");
}

/* ---- the certificate ---- */

/* Verifies the certificate as another server would. Returns an X509_V_ code. */
static int verify_own_certificate(const struct credentials_load *l, int purpose)
{
    X509_STORE_CTX *ctx = X509_STORE_CTX_new();
    int error = X509_V_ERR_UNSPECIFIED;

    exit_unless_allocated(ctx);
    if (X509_STORE_CTX_init(ctx, l->authorities.store, l->identity.certificate,
                            l->identity.intermediates) == 1 &&
        X509_STORE_CTX_set_purpose(ctx, purpose) == 1)
        error = X509_verify_cert(ctx) == 1 ? X509_V_OK : X509_STORE_CTX_get_error(ctx);
    X509_STORE_CTX_free(ctx);
    ERR_clear_error();
    return error;
}

static bool has_key_usage(X509 *certificate, int purpose)
{
    return X509_check_purpose(certificate, purpose, 0) == 1;
}

/* Verifies this server's certificate chain for `purpose` (TLS client or server). Returns false
 * after reporting an error. If the certificate itself lacks the key usage for that purpose, a
 * separate check reports it. */
static bool check_certificate_chain(struct credentials_load *l, int purpose)
{
    X509 *certificate = l->identity.certificate;
    const int error = has_key_usage(certificate, purpose) ? verify_own_certificate(l, purpose)
                                                          : X509_V_OK;

    if (error == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY ||
        error == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT ||
        error == X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT ||
        error == X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN || error == X509_V_ERR_CERT_SIGNATURE_FAILURE)
        config_add_error(l->problems,
                         "%.250s was not issued by an authority in %.250s, so other servers "
                         "would refuse it; its issuer is %s; add that authority, or append "
                         "the intermediate certificates to the certificate",
                         l->c->tls_cert_file, l->c->tls_ca_cert_file,
                         certificate_issuer(certificate).at);
    else if (error != X509_V_OK)
        config_add_error(l->problems, "%.400s cannot be verified with %.400s: %s",
                         l->c->tls_cert_file, l->c->tls_ca_cert_file,
                         X509_verify_cert_error_string(error));
    return error == X509_V_OK;
}

static void check_certificate_for_peers(struct credentials_load *l)
{
    const struct config *c = l->c;
    X509 *certificate = l->identity.certificate;
    const char *host = c->advertise_peer.host;

    if (!has_key_usage(certificate, X509_PURPOSE_SSL_CLIENT))
        config_add_error(l->problems,
                         "%.400s lacks the usage clientAuth, which a server needs to connect "
                         "to other servers; use `sennit cert server`, or set tls-peers to off",
                         c->tls_cert_file);
    if (l->authorities.store != NULL && check_certificate_chain(l, X509_PURPOSE_SSL_SERVER))
        check_certificate_chain(l, X509_PURPOSE_SSL_CLIENT);
    if (host[0] != 0 && !certificate_matches_host(certificate, host))
        config_add_error(l->problems,
                         "%.300s does not cover %s, the peer address that this server "
                         "advertises; it covers %s; issue a certificate for that address, or "
                         "change advertise-peer",
                         c->tls_cert_file, host, certificate_alternative_names(certificate).at);
}

static void check_certificate(struct credentials_load *l)
{
    const struct config *c = l->c;
    X509 *certificate = l->identity.certificate;
    const char *host = c->advertise_client.host;

    if (!has_key_usage(certificate, X509_PURPOSE_SSL_SERVER))
        config_add_error(l->problems,
                         "%.400s is not a server's certificate: it lacks the usage "
                         "serverAuth; use `sennit cert server`",
                         c->tls_cert_file);
    if (c->tls_peers != TLS_OFF) check_certificate_for_peers(l);
    if (c->tls_clients != TLS_OFF && host[0] != 0 && !certificate_matches_host(certificate, host))
        config_add_warning(l->problems,
                           "%.300s does not cover %s, the client address that this server "
                           "advertises, so clients that use this address will refuse it; it "
                           "covers %s",
                           c->tls_cert_file, host, certificate_alternative_names(certificate).at);
}

/* ---- warnings ---- */

static void warn_about_expiry(struct credentials_load *l, const char *file, int64_t expiry_s)
{
    if (expiry_s - time(NULL) < (int64_t)CERTIFICATE_WARNING_DAYS * DAY_S)
        config_add_warning(l->problems, "%.400s has a certificate that expires on %s; renew it",
                           file, certificate_format_time(expiry_s).at);
}

static void warn_if_world_accessible(struct credentials_load *l, const char *file,
                                     const char *secret)
{
    struct stat st;

    if (stat(file, &st) == 0 && (st.st_mode & (S_IROTH | S_IWOTH)) != 0)
        config_add_warning(l->problems,
                           "every user has access to %s in %.400s (mode %04o); run `chmod o-rw` "
                           "on the file",
                           secret, file, (unsigned)(st.st_mode & 07777));
}

static void add_credential_warnings(struct credentials_load *l)
{
    const struct config *c = l->c;

    warn_about_expiry(l, c->tls_cert_file, l->identity.expiry_s);
    if (l->authorities.store != NULL)
        warn_about_expiry(l, c->tls_ca_cert_file, l->authorities.expiry_s);
    if (l->authorities.skipped.text[0] != 0)
        config_add_warning(l->problems, "authority ignored: %s", l->authorities.skipped.text);
    warn_if_world_accessible(l, key_file_path(c), "the private key");
    if (c->sources[SETTING_TLS_KEY_FILE_PASS].origin == CONFIG_FROM_FILE)
        warn_if_world_accessible(l, c->config_file, "tls-key-file-pass");
}

/* ---- contexts ---- */

/* Refuses a peer whose certificate lacks the key usage for TLS servers. The same CA usually issues
 * client certificates too, and OpenSSL checks only for clientAuth on an incoming connection. */
static int verify_peer_is_server(int is_valid, X509_STORE_CTX *ctx)
{
    if (!is_valid || has_key_usage(X509_STORE_CTX_get0_cert(ctx), X509_PURPOSE_SSL_SERVER))
        return is_valid;
    X509_STORE_CTX_set_error(ctx, X509_V_ERR_INVALID_PURPOSE);
    return 0;
}

static int verify_mode_for_role(const struct config *c, enum tls_role role)
{
    const int required = SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT;

    if (role == TLS_DIAL_PEER) return SSL_VERIFY_PEER;
    if (role == TLS_ACCEPT_PEER) return required;
    if (c->tls_auth_clients == TLS_AUTH_YES)
        return role == TLS_ACCEPT_HTTP ? SSL_VERIFY_PEER : required;
    if (c->tls_auth_clients == TLS_AUTH_NO || role == TLS_ACCEPT_HTTP) return SSL_VERIFY_NONE;
    return c->tls_ca_cert_file[0] != 0 ? SSL_VERIFY_PEER : SSL_VERIFY_NONE;
}

static SSL_CTX *role_context_new(const struct credentials_load *l, enum tls_role role,
                                 struct config_error *why)
{
    const struct config *c = l->c;
    SSL_CTX *ctx = tls_context_new(role == TLS_DIAL_PEER ? TLS_client_method()
                                                         : TLS_server_method(),
                                   &l->identity, &l->authorities, c->tls_cert_file, why);

    if (ctx == NULL) return NULL;
    const long oldest = c->tls_protocols == TLS_1_3_ONLY ? TLS1_3_VERSION : TLS1_2_VERSION;
    const long newest = c->tls_protocols == TLS_1_2_ONLY ? TLS1_2_VERSION : TLS1_3_VERSION;
    if (!tls_context_limit_versions(ctx, oldest, newest)) {
        SSL_CTX_free(ctx);
        config_error_set(why,
                         "tls-protocols allows only %s, which the system's OpenSSL "
                         "configuration rules out; "
                         "remove tls-protocols, or change MinProtocol, MaxProtocol or "
                         "CipherString in openssl.cnf",
                         newest == TLS1_2_VERSION ? "TLSv1.2" : "TLSv1.3");
        return NULL;
    }
    SSL_CTX_set_verify(ctx, verify_mode_for_role(c, role),
                       role == TLS_ACCEPT_PEER ? verify_peer_is_server : NULL);
    X509_VERIFY_PARAM_set_hostflags(SSL_CTX_get0_param(ctx), CERTIFICATE_HOST_FLAGS);
    return ctx;
}

/* Replaces `digest` with a hash of itself and a certificate. */
static void digest_add(uint8_t digest[SHA256_DIGEST_LENGTH], const X509 *certificate)
{
    uint8_t both[2 * SHA256_DIGEST_LENGTH];

    memcpy(both, digest, SHA256_DIGEST_LENGTH);
    check(X509_digest(certificate, EVP_sha256(), both + SHA256_DIGEST_LENGTH, NULL) == 1);
    SHA256(both, sizeof both, digest);
}

/* Fills in everything except the contexts. The digest omits the key, which the
 * certificate determines. */
static void fill_credential_info(const struct credentials_load *l, struct tls_credentials *out)
{
    const X509 *certificate = l->identity.certificate;

    out->subject = certificate_subject(certificate);
    out->issuer = certificate_issuer(certificate);
    out->serial = certificate_serial(certificate);
    out->expiry_s = l->identity.expiry_s;
    out->authority_expiry_s = l->authorities.expiry_s;
    out->digest[0] = (uint8_t)l->c->tls_auth_clients;
    out->digest[1] = (uint8_t)l->c->tls_protocols;
    for (int i = 0; i < sk_X509_num(l->identity.intermediates); i++)
        digest_add(out->digest, sk_X509_value(l->identity.intermediates, i));
    digest_add(out->digest, certificate);
    for (int i = 0; i < sk_X509_num(l->authorities.all); i++, out->n_authorities++)
        digest_add(out->digest, sk_X509_value(l->authorities.all, i));
}

static struct tls_credentials *credentials_new(struct credentials_load *l)
{
    struct tls_credentials *out = calloc(1, sizeof *out);
    struct config_error why;

    exit_unless_allocated(out);
    for (unsigned role = 0; role < TLS_ROLES; role++) {
        out->contexts[role] = role_context_new(l, (enum tls_role)role, &why);
        if (out->contexts[role] != NULL) continue;
        config_add_error(l->problems, "%s", why.text);
        tls_credentials_free(out);
        return NULL;
    }
    fill_credential_info(l, out);
    add_credential_warnings(l);
    return out;
}

/* ---- loading ---- */

/* Loads the certificate, key and CA files, and reports the errors in each. */
static void load_tls_files(struct credentials_load *l)
{
    const struct config *c = l->c;
    struct config_error why;

    if (c->tls_ca_cert_file[0] != 0 &&
        !tls_authorities_load(&l->authorities, c->tls_ca_cert_file, &why)) {
        config_add_error(l->problems, "%s", why.text);
        tls_authorities_free(&l->authorities);
        l->authorities = (struct tls_authorities){0};
    }
    if (tls_identity_load(&l->identity, c->tls_cert_file, key_file_path(c), c->tls_key_file_pass,
                          &why))
        check_certificate(l);
    else
        config_add_error(l->problems, "%s", why.text);
}

struct tls_credentials *tls_credentials_load(const struct config *c,
                                             struct config_problems *problems)
{
    struct credentials_load l = {.c = c, .problems = problems};
    const unsigned errors_before = problems->n_errors;

    if (c->tls_cert_file[0] == 0) {
        check_without_certificate(&l);
        return NULL;
    }
    check_tls_settings(&l);
    if (c->tls_clients == TLS_OFF && c->tls_peers == TLS_OFF) return NULL;
    load_tls_files(&l);
    struct tls_credentials *out = problems->n_errors == errors_before ? credentials_new(&l) : NULL;
    tls_identity_free(&l.identity);
    tls_authorities_free(&l.authorities);
    return out;
}

SSL_CTX *tls_credentials_context(struct tls_credentials *credentials, enum tls_role role)
{
    return credentials->contexts[role];
}

bool tls_credentials_get_info_field(const struct tls_credentials *credentials, const char *name,
                                    char *out, size_t out_bytes)
{
    int64_t number;

    if (credentials == NULL) return false;
    if (strcmp(name, "tls_certificate_serial") == 0)
        return snprintf(out, out_bytes, "%s", credentials->serial.at) > 0;
    if (strcmp(name, "tls_certificate_expiry") == 0)
        number = credentials->expiry_s;
    else if (strcmp(name, "tls_authorities") == 0)
        number = credentials->n_authorities;
    else if (strcmp(name, "tls_authority_expiry") == 0 && credentials->n_authorities > 0)
        number = credentials->authority_expiry_s;
    else
        return false;
    return snprintf(out, out_bytes, "%lld", (long long)number) > 0;
}

void tls_credentials_free(struct tls_credentials *credentials)
{
    if (credentials == NULL) return;
    for (unsigned role = 0; role < TLS_ROLES; role++)
        SSL_CTX_free(credentials->contexts[role]);
    free(credentials);
}
