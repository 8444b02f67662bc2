/* SPDX-License-Identifier: Apache-2.0 */
/* Builds a server's credentials from its files. See credentials.h. */
#include "host/tls/credentials.h"

#include <stdio.h>
#include <stdlib.h>

#include "host/os/allocation.h"

/* ---- contexts ---- */

/* Refuses a peer whose certificate is not a server's. The same CA may issue client certificates
 * too, and OpenSSL checks only for clientAuth on an incoming connection. A certificate that lists
 * no usages has them all, so the certificate must also name a host, as every server's does. */
static int verify_peer_is_server(int is_valid, X509_STORE_CTX *ctx)
{
    X509 *certificate = X509_STORE_CTX_get0_cert(ctx);

    if (!is_valid || (X509_check_purpose(certificate, X509_PURPOSE_SSL_SERVER, 0) == 1 &&
                      certificate_names_a_host(certificate)))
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

static SSL_CTX *role_context_new(const struct config *c, const struct tls_server_files *files,
                                 enum tls_role role, struct config_error *why)
{
    const bool is_peer = role == TLS_DIAL_PEER || role == TLS_ACCEPT_PEER;
    const struct tls_file_set *main_set = &files->sets[TLS_SET_MAIN];
    const struct tls_file_set *own = is_peer ? files->peer_identity_set : main_set;
    const struct tls_file_set *trusted = is_peer ? files->peer_authority_set : main_set;
    SSL_CTX *ctx = tls_context_new(role == TLS_DIAL_PEER ? TLS_client_method()
                                                         : TLS_server_method(),
                                   &own->identity, &trusted->authorities, own->cert_file, why);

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

/* ---- descriptions ---- */

/* Replaces `digest` with a hash of itself and a certificate. NULL marks the end of a list. */
static void digest_add(uint8_t digest[SHA256_DIGEST_LENGTH], const X509 *certificate)
{
    uint8_t both[2 * SHA256_DIGEST_LENGTH] = {0};

    memcpy(both, digest, SHA256_DIGEST_LENGTH);
    if (certificate != NULL)
        check(X509_digest(certificate, EVP_sha256(), both + SHA256_DIGEST_LENGTH, NULL) == 1);
    SHA256(both, sizeof both, digest);
}

static void digest_add_list(uint8_t digest[SHA256_DIGEST_LENGTH], const STACK_OF(X509) * list)
{
    for (int i = 0; i < sk_X509_num(list); i++)
        digest_add(digest, sk_X509_value(list, i));
    digest_add(digest, NULL);
}

static struct tls_set_info describe_set(const struct tls_file_set *set)
{
    const X509 *certificate = set->identity.certificate;
    struct tls_set_info info = {.times = set->identity.times,
                                .authority_times = set->authorities.times};

    if (set->authorities.all != NULL) info.n_authorities = sk_X509_num(set->authorities.all);
    if (certificate == NULL) return info;
    info.subject = certificate_subject(certificate);
    info.issuer = certificate_issuer(certificate);
    info.serial = certificate_serial(certificate);
    return info;
}

/* Chooses the files with which a tool on this machine can connect to the client port. The main set
 * is preferred, but its certificate may be from a public authority and lack clientAuth. */
static void choose_tool_files(const struct tls_server_files *files, struct tls_credentials *out)
{
    static const char *const prefixes[TLS_SETS] = {"tls-", "tls-peer-"};
    const struct tls_file_set *main_set = &files->sets[TLS_SET_MAIN];

    for (int i = TLS_SETS - 1; i >= 0; i--) {
        if (tls_identity_verify(&main_set->identity, &files->sets[i].authorities,
                                X509_PURPOSE_SSL_SERVER) == X509_V_OK)
            out->tool_authority_prefix = prefixes[i];
        if (tls_identity_verify(&files->sets[i].identity, &main_set->authorities,
                                X509_PURPOSE_SSL_CLIENT) == X509_V_OK)
            out->tool_identity_prefix = prefixes[i];
    }
}

/* Fills in everything except the contexts. The digest omits the keys, which the
 * certificates determine. */
static void describe_credentials(const struct config *c, const struct tls_server_files *files,
                                 struct tls_credentials *out)
{
    out->digest[0] = (uint8_t)c->tls_auth_clients;
    out->digest[1] = (uint8_t)c->tls_protocols;
    for (unsigned i = 0; i < TLS_SETS; i++) {
        const struct tls_file_set *set = &files->sets[i];
        out->sets[i] = describe_set(set);
        digest_add(out->digest, set->identity.certificate);
        digest_add_list(out->digest, set->identity.intermediates);
        digest_add_list(out->digest, set->authorities.all);
    }
    choose_tool_files(files, out);
}

/* ---- loading ---- */

static struct tls_credentials *credentials_new(const struct config *c,
                                               const struct tls_server_files *files,
                                               struct config_problems *problems)
{
    struct tls_credentials *out = calloc_or_exit(1, sizeof *out);
    struct config_error why;

    for (unsigned role = 0; role < TLS_ROLES; role++) {
        out->contexts[role] = role_context_new(c, files, (enum tls_role)role, &why);
        if (out->contexts[role] != NULL) continue;
        config_add_error(problems, "%s", why.text);
        tls_credentials_free(out);
        return NULL;
    }
    describe_credentials(c, files, out);
    return out;
}

struct tls_credentials *tls_credentials_load(const struct config *c,
                                             struct config_problems *problems)
{
    struct tls_server_files files;
    struct tls_credentials *out = NULL;

    if (tls_server_files_load(&files, c, problems)) out = credentials_new(c, &files, problems);
    tls_server_files_free(&files);
    return out;
}

/* Writes the INFO value of a set whose name, without the set's prefix, is `name`. */
static bool get_set_info_field(const struct tls_set_info *set, const char *name, char *out,
                               size_t out_bytes)
{
    const struct {
        const char *name;
        int64_t value;
    } values[] = {
        {"certificate_expiry", set->times.expiry_s},
        {"certificate_renewal", set->times.renewal_s},
        {"authorities", set->n_authorities},
        {"authority_expiry", set->authority_times.expiry_s},
        {"authority_renewal", set->authority_times.renewal_s},
    };

    if (strcmp(name, "certificate_serial") == 0)
        return snprintf(out, out_bytes, "%s", set->serial.at) > 0;
    for (size_t i = 0; i < sizeof values / sizeof values[0]; i++)
        if (strcmp(name, values[i].name) == 0 && values[i].value != 0)
            return snprintf(out, out_bytes, "%lld", (long long)values[i].value) > 0;
    return false;
}

static bool get_tool_setting(const char *prefix, const char *name, char *out, size_t out_bytes)
{
    return prefix != NULL && snprintf(out, out_bytes, "%s%s", prefix, name) > 0;
}

bool tls_credentials_get_info_field(const struct tls_credentials *c, const char *name, char *out,
                                    size_t out_bytes)
{
    if (c == NULL || !bytes_start_with(bytes_of_str(name), "tls_")) return false;
    name += strlen("tls_");
    if (strcmp(name, "tool_cacert") == 0)
        return get_tool_setting(c->tool_authority_prefix, "ca-cert-file", out, out_bytes);
    if (strcmp(name, "tool_cert") == 0)
        return get_tool_setting(c->tool_identity_prefix, "cert-file", out, out_bytes);
    if (strcmp(name, "tool_key") == 0)
        return get_tool_setting(c->tool_identity_prefix, "key-file", out, out_bytes);
    if (bytes_start_with(bytes_of_str(name), "peer_"))
        return get_set_info_field(&c->sets[TLS_SET_PEER], name + strlen("peer_"), out, out_bytes);
    /* This field is present on every server with TLS, even if the number is 0. */
    if (strcmp(name, "authorities") == 0)
        return snprintf(out, out_bytes, "%d", c->sets[TLS_SET_MAIN].n_authorities) > 0;
    return get_set_info_field(&c->sets[TLS_SET_MAIN], name, out, out_bytes);
}

void tls_credentials_free(struct tls_credentials *credentials)
{
    if (credentials == NULL) return;
    for (unsigned role = 0; role < TLS_ROLES; role++)
        SSL_CTX_free(credentials->contexts[role]);
    free(credentials);
}
