/* SPDX-License-Identifier: Apache-2.0 */
/* Loads and checks a server's TLS files. See server_files.h. */
#include "host/tls/server_files.h"

#include <sys/stat.h>
#include <time.h>

struct files_load {
    const struct config *c;
    struct config_problems *problems;
    struct tls_server_files *files;
};

/* ---- settings ---- */

/* If `is_used` is set, reports the error that setting `id` requires `requirement`. */
static void report_unmet_requirement(struct files_load *l, bool is_used, enum setting_id id,
                                     const char *requirement)
{
    if (is_used)
        config_add_error(l->problems, "%s requires %s", config_location(l->c, id).at, requirement);
}

/* Refuses settings that would make the operator believe that TLS is on. */
static void check_missing_certificates(struct files_load *l)
{
    const struct config *c = l->c;
    const char *needed = "a certificate; set tls-cert-file (`sennit cert` creates one)";
    const bool has_peer_certificate = c->tls_peer_cert_file[0] != 0;

    report_unmet_requirement(l, c->tls_peer_key_file[0] != 0 && !has_peer_certificate,
                             SETTING_TLS_PEER_KEY_FILE, "its certificate; set tls-peer-cert-file");
    if (c->tls_cert_file[0] != 0) return;
    report_unmet_requirement(l, c->tls_clients != TLS_OFF, SETTING_TLS_CLIENTS, needed);
    report_unmet_requirement(l, c->tls_key_file[0] != 0, SETTING_TLS_KEY_FILE, needed);
    report_unmet_requirement(l, c->tls_auth_clients == TLS_AUTH_YES, SETTING_TLS_AUTH_CLIENTS,
                             needed);
    report_unmet_requirement(l, c->tls_user != TLS_USER_OFF, SETTING_TLS_AUTH_CLIENTS_USER, needed);
    if (has_peer_certificate) return;
    report_unmet_requirement(l, c->tls_peers != TLS_OFF, SETTING_TLS_PEERS, needed);
    report_unmet_requirement(l, c->tls_ca_cert_file[0] != 0, SETTING_TLS_CA_CERT_FILE, needed);
    report_unmet_requirement(l, c->tls_peer_ca_cert_file[0] != 0, SETTING_TLS_PEER_CA_CERT_FILE,
                             "a certificate; set tls-peer-cert-file or tls-cert-file");
}

static void check_peer_settings(struct files_load *l)
{
    const struct config *c = l->c;

    if (c->tls_peers == TLS_OFF || l->files->peer_authority_set->ca_file[0] != 0) return;
    report_unmet_requirement(l, c->tls_peer_cert_file[0] != 0, SETTING_TLS_PEER_CERT_FILE,
                             "the authority that issues the servers' certificates; set "
                             "tls-peer-ca-cert-file");
    report_unmet_requirement(l, c->tls_peer_cert_file[0] == 0 && c->tls_cert_file[0] != 0,
                             SETTING_TLS_CERT_FILE,
                             "the authority that issues the servers' certificates; set "
                             "tls-ca-cert-file, or give the peer port its own files with "
                             "tls-peer-cert-file and tls-peer-ca-cert-file");
}

static void check_client_settings(struct files_load *l)
{
    const struct config *c = l->c;
    const char *needed = "the authority that issues client certificates; set "
                         "tls-ca-cert-file";

    if (c->tls_cert_file[0] == 0) return;
    /* At the start, a certificate turns TLS on. Only CONFIG SET can produce this combination. */
    report_unmet_requirement(l,
                             c->tls_clients == TLS_OFF &&
                                 c->sources[SETTING_TLS_CLIENTS].origin == CONFIG_FROM_DEFAULT,
                             SETTING_TLS_CERT_FILE, "a restart, which turns TLS on for clients");
    if (c->tls_ca_cert_file[0] == 0) {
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

/* ---- certificates ---- */

static bool has_key_usage(X509 *certificate, int purpose)
{
    return X509_check_purpose(certificate, purpose, 0) == 1;
}

/* Verifies the peer port's certificate for `purpose` (TLS client or server), as another server
 * would. Returns false after reporting an error. If the certificate itself lacks the key usage for
 * that purpose, a separate check reports it. */
static bool verify_as_peer(struct files_load *l, int purpose)
{
    const struct tls_file_set *own = l->files->peer_identity_set;
    const struct tls_file_set *trusted = l->files->peer_authority_set;
    X509 *certificate = own->identity.certificate;

    if (!has_key_usage(certificate, purpose)) return true;
    const int error = tls_identity_verify(&own->identity, &trusted->authorities, purpose);
    if (error == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY ||
        error == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT ||
        error == X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT ||
        error == X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN || error == X509_V_ERR_CERT_SIGNATURE_FAILURE)
        config_add_error(l->problems,
                         "%.250s was not issued by an authority in %.250s, so other servers "
                         "would refuse it; its issuer is %s; add that authority, or append "
                         "the intermediate certificates to the certificate",
                         own->cert_file, trusted->ca_file, certificate_issuer(certificate).at);
    else if (error != X509_V_OK)
        config_add_error(l->problems, "%.400s cannot be verified with %.400s: %s", own->cert_file,
                         trusted->ca_file, X509_verify_cert_error_string(error));
    return error == X509_V_OK;
}

static void check_certificate_for_peers(struct files_load *l, const struct tls_file_set *set)
{
    X509 *certificate = set->identity.certificate;
    const char *host = l->c->advertise_peer.host;

    if (!has_key_usage(certificate, X509_PURPOSE_SSL_CLIENT))
        config_add_error(l->problems,
                         "%.400s lacks the usage clientAuth, which a server needs to connect "
                         "to other servers; create a certificate with `sennit cert server`, and "
                         "set tls-peer-cert-file, tls-peer-key-file and tls-peer-ca-cert-file",
                         set->cert_file);
    if (l->files->peer_authority_set->authorities.store != NULL &&
        verify_as_peer(l, X509_PURPOSE_SSL_SERVER))
        verify_as_peer(l, X509_PURPOSE_SSL_CLIENT);
    if (host[0] != 0 && !certificate_matches_host(certificate, host))
        config_add_error(l->problems,
                         "%.300s does not cover %s, the peer address that this server "
                         "advertises; it covers %s; issue a certificate for that address, or "
                         "change advertise-peer",
                         set->cert_file, host, certificate_alternative_names(certificate).at);
}

static void check_client_host(struct files_load *l, const struct tls_file_set *set,
                              const char *host)
{
    X509 *certificate = set->identity.certificate;

    if (host[0] != 0 && !certificate_matches_host(certificate, host))
        config_add_warning(l->problems,
                           "%.300s does not cover %s, the client address that this server "
                           "advertises, so clients that use this address will refuse it; it "
                           "covers %s",
                           set->cert_file, host, certificate_alternative_names(certificate).at);
}

static void check_certificate_for_clients(struct files_load *l, const struct tls_file_set *set)
{
    const char *main_host = l->c->advertise_client.host;

    check_client_host(l, set, main_host);
    for (enum client_port port = PORT_FIRST_EXTRA; port < N_CLIENT_PORTS; port++) {
        const char *host = l->c->advertise_extra_client[port].host;
        if (strcmp(host, main_host) != 0) check_client_host(l, set, host);
    }
}

/* ---- warnings ---- */

static void warn_about_expiry(struct files_load *l, const char *file, struct expiry_times times)
{
    if (times.expiry_s != 0 && time(NULL) >= times.renewal_s)
        config_add_warning(l->problems, "%.400s has a certificate that expires on %s; renew it",
                           file, certificate_format_time(times.expiry_s).at);
}

static void warn_if_world_accessible(struct files_load *l, const char *file, const char *secret)
{
    struct stat st;

    if (stat(file, &st) == 0 && (st.st_mode & (S_IROTH | S_IWOTH)) != 0)
        config_add_warning(l->problems,
                           "every user has access to %s in %.400s (mode %04o); run `chmod o-rw` "
                           "on the file",
                           secret, file, (unsigned)(st.st_mode & 07777));
}

static void add_warnings(struct files_load *l, const struct tls_file_set *set,
                         enum setting_id passphrase)
{
    warn_about_expiry(l, set->cert_file, set->identity.times);
    warn_about_expiry(l, set->ca_file, set->authorities.times);
    if (set->authorities.skipped.text[0] != 0)
        config_add_warning(l->problems, "authority ignored: %s", set->authorities.skipped.text);
    if (set->identity.skipped.text[0] != 0)
        config_add_warning(l->problems, "intermediate certificate ignored: %s",
                           set->identity.skipped.text);
    if (set->identity.key != NULL) warn_if_world_accessible(l, set->key_file, "the private key");
    if (l->c->sources[passphrase].origin == CONFIG_FROM_FILE)
        warn_if_world_accessible(l, l->c->config_file, settings[passphrase].name);
}

/* ---- loading ---- */

static bool serves_clients(const struct files_load *l, const struct tls_file_set *set)
{
    return l->c->tls_clients != TLS_OFF && set == &l->files->sets[TLS_SET_MAIN];
}

static void load_authorities(struct files_load *l, struct tls_file_set *set)
{
    const bool serves_peers = l->c->tls_peers != TLS_OFF && set == l->files->peer_authority_set;
    struct config_error why;

    if (set->ca_file[0] == 0 || !(serves_peers || serves_clients(l, set))) return;
    if (tls_authorities_load(&set->authorities, set->ca_file, &why)) return;
    config_add_error(l->problems, "%s", why.text);
    tls_authorities_free(&set->authorities);
    set->authorities = (struct tls_authorities){0};
}

static void load_identity(struct files_load *l, struct tls_file_set *set)
{
    const bool serves_peers = l->c->tls_peers != TLS_OFF && set == l->files->peer_identity_set;
    const struct tls_file_set *trusted = serves_peers ? l->files->peer_authority_set : set;
    struct config_error why;

    if (set->cert_file[0] == 0 || !(serves_peers || serves_clients(l, set))) return;
    if (!tls_identity_load(&set->identity, set->cert_file, set->key_file, set->passphrase, &why) ||
        !tls_identity_check_chain(&set->identity, &trusted->authorities, set->cert_file, &why)) {
        config_add_error(l->problems, "%s", why.text);
        return;
    }
    if (!has_key_usage(set->identity.certificate, X509_PURPOSE_SSL_SERVER))
        config_add_error(l->problems,
                         "%.400s is not a server's certificate: it lacks the usage "
                         "serverAuth; use `sennit cert server`",
                         set->cert_file);
    if (serves_peers) check_certificate_for_peers(l, set);
    if (serves_clients(l, set)) check_certificate_for_clients(l, set);
}

static void read_paths(struct tls_server_files *out, const struct config *c)
{
    struct tls_file_set *main_set = &out->sets[TLS_SET_MAIN], *peer_set = &out->sets[TLS_SET_PEER];

    *main_set = (struct tls_file_set){.cert_file = c->tls_cert_file,
                                      .key_file = c->tls_key_file,
                                      .passphrase = c->tls_key_file_pass,
                                      .ca_file = c->tls_ca_cert_file};
    *peer_set = (struct tls_file_set){.cert_file = c->tls_peer_cert_file,
                                      .key_file = c->tls_peer_key_file,
                                      .passphrase = c->tls_peer_key_file_pass,
                                      .ca_file = c->tls_peer_ca_cert_file};
    for (unsigned i = 0; i < TLS_SETS; i++)
        if (out->sets[i].key_file[0] == 0) out->sets[i].key_file = out->sets[i].cert_file;
    out->peer_identity_set = peer_set->cert_file[0] != 0 ? peer_set : main_set;
    out->peer_authority_set = peer_set->ca_file[0] != 0 ? peer_set : main_set;
}

bool tls_server_files_load(struct tls_server_files *out, const struct config *c,
                           struct config_problems *problems)
{
    struct files_load l = {.c = c, .problems = problems, .files = out};
    const unsigned errors_before = problems->n_errors;

    read_paths(out, c);
    check_missing_certificates(&l);
    check_peer_settings(&l);
    check_client_settings(&l);
    if (out->peer_identity_set->cert_file[0] == 0) return false;
    if (c->tls_clients == TLS_OFF && c->tls_peers == TLS_OFF) return false;
    for (unsigned i = 0; i < TLS_SETS; i++)
        load_authorities(&l, &out->sets[i]);
    for (unsigned i = 0; i < TLS_SETS; i++)
        load_identity(&l, &out->sets[i]);
    if (problems->n_errors > errors_before) return false;
    add_warnings(&l, &out->sets[TLS_SET_MAIN], SETTING_TLS_KEY_FILE_PASS);
    add_warnings(&l, &out->sets[TLS_SET_PEER], SETTING_TLS_PEER_KEY_FILE_PASS);
    return true;
}

void tls_server_files_free(struct tls_server_files *files)
{
    for (unsigned i = 0; i < TLS_SETS; i++) {
        tls_identity_free(&files->sets[i].identity);
        tls_authorities_free(&files->sets[i].authorities);
    }
}
