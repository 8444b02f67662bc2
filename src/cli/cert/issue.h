/* SPDX-License-Identifier: Apache-2.0 */
/* Creates a certificate authority, and issues certificates with it, for `sennit cert` and
 * `sennit up --tls`. All keys are ECDSA P-256. A directory holds the authority as ca.crt
 * and ca.key, and each other certificate as NAME.crt and NAME.key. */
#pragma once

#include "host/config/config.h"

enum {
    CERT_AUTHORITY_DAYS = 3650,
    CERT_DAYS = 365,
    CERT_DAYS_MAX = 36500,
    CERT_NAME_MAX = 64, /* The limit of X.509 for a common name. */
};

enum cert_kind {
    CERT_AUTHORITY,
    /* Has the usages serverAuth and clientAuth, and also covers the loopback addresses. */
    CERT_SERVER,
    CERT_CLIENT,
};

struct cert_request {
    enum cert_kind kind;
    /* The directory of the files. For a CA, the directory is created if its parent exists. */
    const char *dir;
    /* The certificate's common name, which is also the name of the files. NULL for a CA. */
    const char *name;
    /* If not NULL, the files are OUT_DIR/tls.crt and OUT_DIR/tls.key instead. */
    const char *out_dir;
    /* Host names and addresses for a server, or URIs for a client. */
    const char *const *hosts;
    size_t n_hosts;
    /* The lifetime, or 0 for the default. A certificate never expires later than its CA. */
    unsigned days;
    bool overwrite; /* Replace existing files instead of failing. */
};

/* Checks the name and the hosts of a request. On failure, returns false and writes an
 * error to `why`. */
MUST_USE bool cert_request_check(const struct cert_request *request, struct config_error *why);
/* Creates a key and its certificate, and saves both. On failure, returns false and writes
 * an error to `why`. */
MUST_USE bool cert_issue(const struct cert_request *request, struct config_error *why);
