/* SPDX-License-Identifier: Apache-2.0 */
/* Translates OpenSSL's error codes into causes and sentences. See errors.h. */
#include "host/tls/errors.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <stdio.h>

static const char untrusted[] = "the other side's certificate is not signed by a trusted "
                                "certificate authority";
static const char no_version[] = "no common TLS version: the other side may be too old; "
                                 "sennit supports TLSv1.2 and TLSv1.3 (tls-protocols)";
static const char not_tls[] = "the other side sent data that is not TLS";

/* The texts for the results of verifying a certificate. */
static const struct {
    long result;
    const char *text;
} verify_texts[] = {
    {X509_V_ERR_CERT_HAS_EXPIRED, "the other side's certificate or its authority has expired"},
    {X509_V_ERR_CERT_NOT_YET_VALID, "the other side's certificate or its authority is "
                                    "not valid yet; check the clocks"},
    {X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT, untrusted},
    {X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY, untrusted},
    {X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE, untrusted},
    {X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT, untrusted},
    {X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN, untrusted},
    {X509_V_ERR_CERT_SIGNATURE_FAILURE, untrusted},
    {X509_V_ERR_INVALID_PURPOSE,
     "the other side's certificate has the wrong extended key usage: a client needs "
     "clientAuth, and a server needs serverAuth, clientAuth and a host name or address"},
};

/* The texts for the reason codes of libssl. An ALERT comes from the other side. */
static const struct {
    int reason;
    enum tls_cause cause;
    const char *text;
} reason_texts[] = {
    {SSL_R_PEER_DID_NOT_RETURN_A_CERTIFICATE, TLS_CAUSE_NO_CERTIFICATE,
     "the other side sent no certificate, but a certificate is required"},
    {SSL_R_TLSV13_ALERT_CERTIFICATE_REQUIRED, TLS_CAUSE_REJECTED,
     "the other side requires a certificate, but this side sent none"},
    {SSL_R_TLSV1_ALERT_UNKNOWN_CA, TLS_CAUSE_REJECTED,
     "the other side does not trust the authority that signed this side's certificate"},
    {SSL_R_SSLV3_ALERT_CERTIFICATE_EXPIRED, TLS_CAUSE_REJECTED,
     "the other side reports that this side's certificate has expired"},
    {SSL_R_SSLV3_ALERT_UNSUPPORTED_CERTIFICATE, TLS_CAUSE_REJECTED,
     "the other side rejected the type or the key usage of this side's certificate"},
    {SSL_R_SSLV3_ALERT_BAD_CERTIFICATE, TLS_CAUSE_REJECTED,
     "the other side rejected this side's certificate; check its names and dates"},
    {SSL_R_SSLV3_ALERT_CERTIFICATE_UNKNOWN, TLS_CAUSE_REJECTED,
     "the other side rejected this side's certificate; check its authority and names"},
    {SSL_R_TLSV1_ALERT_DECRYPT_ERROR, TLS_CAUSE_REJECTED,
     "the other side cannot verify the signature of this side's certificate or "
     "handshake; it may trust another authority with the same name"},
    {SSL_R_SSLV3_ALERT_HANDSHAKE_FAILURE, TLS_CAUSE_PROTOCOL,
     "the other side ended the handshake: it requires a certificate, or there is no "
     "common cipher"},
    {SSL_R_NO_SHARED_CIPHER, TLS_CAUSE_PROTOCOL,
     "no common cipher: the other side offers only ciphers that are not accepted"},
    {SSL_R_UNSUPPORTED_PROTOCOL, TLS_CAUSE_PROTOCOL, no_version},
    {SSL_R_VERSION_TOO_LOW, TLS_CAUSE_PROTOCOL, no_version},
    {SSL_R_TLSV1_ALERT_PROTOCOL_VERSION, TLS_CAUSE_PROTOCOL, no_version},
    {SSL_R_WRONG_VERSION_NUMBER, TLS_CAUSE_PLAIN_TEXT, not_tls},
    {SSL_R_PACKET_LENGTH_TOO_LONG, TLS_CAUSE_PLAIN_TEXT, not_tls},
    {SSL_R_HTTP_REQUEST, TLS_CAUSE_PLAIN_TEXT, not_tls},
    {SSL_R_UNEXPECTED_EOF_WHILE_READING, TLS_CAUSE_UNFINISHED,
     "the other side closed the connection; it may not use TLS on this port"},
};

void tls_error_set(struct tls_error *out, enum tls_cause cause, const char *text)
{
    out->cause = cause;
    out->flaw = TLS_FLAW_OTHER;
    snprintf(out->text, sizeof out->text, "%s", text);
}

static void describe_hostname_mismatch(SSL *ssl, struct tls_error *out)
{
    X509_VERIFY_PARAM *expected = SSL_get0_param(ssl);
    const char *host = X509_VERIFY_PARAM_get0_host(expected, 0);
    char *ip = host == NULL ? X509_VERIFY_PARAM_get1_ip_asc(expected) : NULL;

    if (host == NULL) host = ip != NULL ? ip : "its address";
    snprintf(out->text, sizeof out->text,
             "the other side's certificate is not valid for %s; add that name to the "
             "certificate's subject alternative names",
             host);
    OPENSSL_free(ip);
}

static void describe_verify_failure(SSL *ssl, struct tls_error *out)
{
    const long result = SSL_get_verify_result(ssl);

    out->cause = TLS_CAUSE_CERTIFICATE;
    snprintf(out->text, sizeof out->text, "the other side's certificate is invalid: %s",
             X509_verify_cert_error_string(result));
    if (result == X509_V_ERR_HOSTNAME_MISMATCH || result == X509_V_ERR_IP_ADDRESS_MISMATCH)
        describe_hostname_mismatch(ssl, out);
    for (size_t i = 0; i < sizeof verify_texts / sizeof verify_texts[0]; i++) {
        if (verify_texts[i].result != result) continue;
        tls_error_set(out, TLS_CAUSE_CERTIFICATE, verify_texts[i].text);
        if (verify_texts[i].text == untrusted) out->flaw = TLS_FLAW_AUTHORITY;
    }
    if (result == X509_V_ERR_CERT_HAS_EXPIRED || result == X509_V_ERR_CERT_NOT_YET_VALID)
        out->flaw = TLS_FLAW_DATES;
}

static enum tls_flaw flaw_of_alert(int reason)
{
    /* A signature fails if the trusted authority has the issuer's name but another key. */
    if (reason == SSL_R_TLSV1_ALERT_UNKNOWN_CA || reason == SSL_R_TLSV1_ALERT_DECRYPT_ERROR)
        return TLS_FLAW_AUTHORITY;
    return reason == SSL_R_SSLV3_ALERT_CERTIFICATE_EXPIRED ? TLS_FLAW_DATES : TLS_FLAW_OTHER;
}

/* Writes the explanation of an OpenSSL error code to *out. Returns false if there is no text for
 * the code. */
static bool describe_openssl_error(SSL *ssl, unsigned long code, struct tls_error *out)
{
    if (ERR_GET_LIB(code) != ERR_LIB_SSL) return false;
    if (ERR_GET_REASON(code) == SSL_R_CERTIFICATE_VERIFY_FAILED) {
        describe_verify_failure(ssl, out);
        return true;
    }
    for (size_t i = 0; i < sizeof reason_texts / sizeof reason_texts[0]; i++) {
        if (reason_texts[i].reason != ERR_GET_REASON(code)) continue;
        tls_error_set(out, reason_texts[i].cause, reason_texts[i].text);
        out->flaw = flaw_of_alert(reason_texts[i].reason);
        return true;
    }
    return false;
}

void tls_error_describe(SSL *ssl, struct tls_error *out)
{
    unsigned long code = ERR_get_error();
    const char *reason = ERR_reason_error_string(code);

    out->cause = TLS_CAUSE_PROTOCOL;
    out->flaw = TLS_FLAW_OTHER;
    snprintf(out->text, sizeof out->text, "the other side sent invalid TLS data (%s)",
             reason != NULL ? reason : "no details");
    if (code == 0) tls_error_set(out, TLS_CAUSE_UNFINISHED, "the other side closed the connection");
    /* The queue starts with the errors of lower layers, such as a signature check. */
    while (code != 0 && !describe_openssl_error(ssl, code, out))
        code = ERR_get_error();
    ERR_clear_error();
}
