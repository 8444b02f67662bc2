/* SPDX-License-Identifier: Apache-2.0 */
/* Inspects one X.509 certificate, and describes its fields for messages. The texts are
 * truncated to fit, and contain no control characters. */
#pragma once

#include <openssl/x509v3.h>

#include "host/config/config.h"

enum {
    CERTIFICATE_TEXT_MAX = 256,
    /* A renewal is overdue in the last fifth of a certificate's lifetime, but for at most 14 days.
     * Automatic renewal usually happens when a third or a half is left. */
    CERTIFICATE_WARNING_DIVISOR = 5,
    CERTIFICATE_WARNING_DAYS = 14,
    DAY_S = 24 * 3600,
};

/* Only subject alternative names identify a server. A common name may be a user's name. */
#define CERTIFICATE_HOST_FLAGS                                                                     \
    (X509_CHECK_FLAG_NEVER_CHECK_SUBJECT | X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS)

/* A struct, so that a result can be used as an argument: certificate_subject(c).at. */
struct certificate_text {
    char at[CERTIFICATE_TEXT_MAX];
};

/* The earliest Unix times at which one of several certificates expires, and at which a renewal
 * becomes overdue. The log, `sennit status`, the dashboard and the alert warn from `renewal_s` on.
 * Both times are 0 for no certificates. */
struct expiry_times {
    int64_t expiry_s, renewal_s;
};

/* Return a distinguished name, such as "CN=s1,O=Example". */
struct certificate_text certificate_subject(const X509 *c);
struct certificate_text certificate_issuer(const X509 *c);
/* Returns the serial number in hexadecimal, as `openssl x509 -serial` prints it. */
struct certificate_text certificate_serial(const X509 *c);
/* Returns the host names, addresses and URIs among the subject alternative names,
 * separated by commas. The text is "no names" if there are none. */
struct certificate_text certificate_alternative_names(const X509 *c);
/* Formats a Unix time as "2030-01-02 03:04:05 UTC". */
struct certificate_text certificate_format_time(int64_t unix_s);

/* Returns the Unix time at which the certificate expires. */
int64_t certificate_expiry(const X509 *c);
/* Lowers `times` to the times of certificate `c`. */
void expiry_times_add(struct expiry_times *times, const X509 *c);
/* Returns whether the certificate has become valid and has not expired. */
bool certificate_is_current(const X509 *c);
/* Returns whether the certificate is valid now. If not, writes an error that names `path`,
 * the certificate's file, to `why`. */
MUST_USE bool certificate_check_dates(const X509 *c, const char *path, struct config_error *why);
/* Returns whether a subject alternative name matches a host name or an address. */
bool certificate_matches_host(X509 *c, const char *host);
/* Returns whether any subject alternative name is a host name or an address. */
bool certificate_names_a_host(const X509 *c);
