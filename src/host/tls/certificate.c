/* SPDX-License-Identifier: Apache-2.0 */
/* Inspects and describes certificates. See certificate.h. */
#include "host/tls/certificate.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "host/os/allocation.h"

static BIO *text_bio_new(void)
{
    BIO *out = BIO_new(BIO_s_mem());

    exit_unless_allocated(out);
    return out;
}

/* Frees `out`, and returns the text that was written to it. */
static struct certificate_text text_bio_finish(BIO *out)
{
    struct certificate_text text = {""};
    const int len = BIO_read(out, text.at, sizeof text.at - 1);

    for (int i = 0; i < len; i++)
        if (text.at[i] < ' ' || text.at[i] > '~') text.at[i] = '?';
    if (BIO_pending(out) > 0) memcpy(text.at + sizeof text.at - 4, "...", 4);
    BIO_free(out);
    return text;
}

static struct certificate_text format_x509_name(const X509_NAME *name)
{
    BIO *out = text_bio_new();

    X509_NAME_print_ex(out, name, 0, XN_FLAG_RFC2253);
    return text_bio_finish(out);
}

struct certificate_text certificate_subject(const X509 *c)
{
    return format_x509_name(X509_get_subject_name(c));
}

struct certificate_text certificate_issuer(const X509 *c)
{
    return format_x509_name(X509_get_issuer_name(c));
}

struct certificate_text certificate_serial(const X509 *c)
{
    BIO *out = text_bio_new();

    i2a_ASN1_INTEGER(out, X509_get0_serialNumber(c));
    return text_bio_finish(out);
}

static void append_alternative_name(BIO *out, const GENERAL_NAME *name)
{
    char address[INET6_ADDRSTRLEN];
    int type;
    const ASN1_STRING *value = GENERAL_NAME_get0_value(name, &type);

    if (type != GEN_DNS && type != GEN_URI && type != GEN_IPADD) return;
    const uint8_t *bytes = ASN1_STRING_get0_data(value);
    const int len = ASN1_STRING_length(value);
    if (BIO_pending(out) > 0) BIO_puts(out, ", ");
    if (type != GEN_IPADD)
        BIO_write(out, bytes, len);
    else if (len == 4 || len == 16)
        BIO_puts(out, inet_ntop(len == 4 ? AF_INET : AF_INET6, bytes, address, sizeof address));
}

struct certificate_text certificate_alternative_names(const X509 *c)
{
    GENERAL_NAMES *names = X509_get_ext_d2i(c, NID_subject_alt_name, NULL, NULL);
    BIO *out = text_bio_new();

    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++)
        append_alternative_name(out, sk_GENERAL_NAME_value(names, i));
    GENERAL_NAMES_free(names);
    if (BIO_pending(out) == 0) BIO_puts(out, "no names");
    return text_bio_finish(out);
}

struct certificate_text certificate_format_time(int64_t unix_s)
{
    struct certificate_text text = {""};
    const time_t time = (time_t)unix_s;
    struct tm parts;

    if (gmtime_r(&time, &parts) != NULL)
        strftime(text.at, sizeof text.at, "%Y-%m-%d %H:%M:%S UTC", &parts);
    return text;
}

/* Converts a time, and returns `otherwise` if the time is malformed. */
static int64_t asn1_to_unix_time(const ASN1_TIME *time, int64_t otherwise)
{
    struct tm parts;

    return ASN1_TIME_to_tm(time, &parts) == 1 ? (int64_t)timegm(&parts) : otherwise;
}

static int64_t certificate_valid_from(const X509 *c)
{
    return asn1_to_unix_time(X509_get0_notBefore(c), INT64_MAX);
}

int64_t certificate_expiry(const X509 *c)
{
    return asn1_to_unix_time(X509_get0_notAfter(c), 0);
}

void expiry_times_add(struct expiry_times *times, const X509 *c)
{
    const int64_t expiry_s = certificate_expiry(c), from_s = certificate_valid_from(c);
    const int64_t share_s = from_s < expiry_s ? (expiry_s - from_s) / CERTIFICATE_WARNING_DIVISOR
                                              : 0;
    const int64_t longest_s = (int64_t)CERTIFICATE_WARNING_DAYS * DAY_S;
    const int64_t renewal_s = expiry_s - (share_s < longest_s ? share_s : longest_s);
    const bool is_first = times->expiry_s == 0;

    if (is_first || expiry_s < times->expiry_s) times->expiry_s = expiry_s;
    if (is_first || renewal_s < times->renewal_s) times->renewal_s = renewal_s;
}

bool certificate_is_current(const X509 *c)
{
    const int64_t now = time(NULL);

    return certificate_valid_from(c) <= now && now < certificate_expiry(c);
}

bool certificate_check_dates(const X509 *c, const char *path, struct config_error *why)
{
    const int64_t now = time(NULL);

    if (certificate_expiry(c) <= now)
        return config_error_set(why, "%.400s: the certificate %s expired on %s; replace it", path,
                                certificate_subject(c).at,
                                certificate_format_time(certificate_expiry(c)).at);
    if (certificate_valid_from(c) > now)
        return config_error_set(why,
                                "%.400s: the certificate %s is not valid before %s; check "
                                "this machine's clock, which shows %s",
                                path, certificate_subject(c).at,
                                certificate_format_time(certificate_valid_from(c)).at,
                                certificate_format_time(now).at);
    return true;
}

bool certificate_matches_host(X509 *c, const char *host)
{
    char name[CONFIG_HOST_MAX + 1];

    /* The zone of an IPv6 address, as in fe80::1%eth0, is not part of a certificate. */
    snprintf(name, sizeof name, "%.*s", (int)strcspn(host, "%"), host);
    const int as_address = X509_check_ip_asc(c, name, 0);
    if (as_address >= 0) return as_address == 1;
    return X509_check_host(c, name, 0, CERTIFICATE_HOST_FLAGS, NULL) == 1;
}

bool certificate_names_a_host(const X509 *c)
{
    GENERAL_NAMES *names = X509_get_ext_d2i(c, NID_subject_alt_name, NULL, NULL);
    bool found = false;

    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        const int type = sk_GENERAL_NAME_value(names, i)->type;
        found = found || type == GEN_DNS || type == GEN_IPADD;
    }
    GENERAL_NAMES_free(names);
    return found;
}
