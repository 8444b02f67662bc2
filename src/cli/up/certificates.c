/* SPDX-License-Identifier: Apache-2.0 */
/* Provides the certificates of `sennit up --tls`. The authority is created once, so that
 * clients can keep trusting it. A server's certificate is issued when it is missing, and
 * again when it expires soon. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "cli/cert/issue.h"
#include "cli/up/up.h"
#include "host/tls/certificate.h"
#include "host/tls/pem_file.h"

static bool issue_certificate(const struct cert_request *request)
{
    struct config_error why;

    return cert_issue(request, &why) || print_failure("up: %s", why.text);
}

static bool is_file_missing(const char *path)
{
    return access(path, F_OK) != 0 && errno == ENOENT;
}

/* Returns whether a server needs a new certificate. A file that is not a certificate is
 * kept, and the server reports the error. */
static bool needs_certificate(const struct local_cluster *up, const struct up_server *s)
{
    char path[PATH_MAX + 16];
    struct config_error why;

    snprintf(path, sizeof path, "%s/%s.crt", up->certs_dir, s->name);
    if (is_file_missing(path)) return true;
    STACK_OF(X509) *chain = pem_certificates_read(path, &why);
    const bool expires = chain != NULL &&
                         certificate_expiry(sk_X509_value(chain, 0)) <
                             time(NULL) + (int64_t)CERTIFICATE_WARNING_DAYS * DAY_S;
    pem_certificates_free(chain);
    return expires;
}

bool up_prepare_certificates(struct local_cluster *up)
{
    char dir[PATH_MAX];

    /* Use an absolute path, so that the printed commands also run in another directory. */
    if (realpath(up->dir, dir) == NULL)
        return print_failure("up: cannot find --dir %s: %s", up->dir, strerror(errno));
    snprintf(up->certs_dir, sizeof up->certs_dir, "%.4000s/certs", dir);
    snprintf(up->ca_file, sizeof up->ca_file, "%s/ca.crt", up->certs_dir);
    if (up->credential_options.cacert == NULL) up->credential_options.cacert = up->ca_file;

    const bool is_new = is_file_missing(up->ca_file);
    if (is_new &&
        !issue_certificate(&(struct cert_request){.kind = CERT_AUTHORITY, .dir = up->certs_dir}))
        return false;
    for (uint32_t i = 0; i < up->n_servers; i++) {
        const struct up_server *s = &up->servers[i];
        const struct cert_request request = {
            .kind = CERT_SERVER, .dir = up->certs_dir, .name = s->name, .overwrite = true};
        if ((is_new || needs_certificate(up, s)) && !issue_certificate(&request)) return false;
    }
    return true;
}
