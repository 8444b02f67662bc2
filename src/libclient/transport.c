/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the client sockets of transport.h with OpenSSL, and explains TLS failures. */
#include "libclient/transport.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "host/tls/certificate.h"

/* ---- writing without SIGPIPE ---- */

/* OpenSSL's socket BIO calls write(), which raises SIGPIPE if the server is gone. The
 * command line must not ignore that signal, which ends `sennit status --watch | head`. So
 * TLS writes through a BIO of our own, which takes the socket from the read BIO. */
static BIO_METHOD *send_bio_method;

static int send_bio_write(BIO *writer, const char *data, int len)
{
    const int fd = (int)BIO_get_fd(BIO_get_data(writer), NULL);
    const ssize_t n = send(fd, data, (size_t)len, MSG_NOSIGNAL);

    BIO_clear_retry_flags(writer);
    if (n < 0 && (errno == EAGAIN || errno == EINTR)) BIO_set_retry_write(writer);
    return (int)n;
}

static long send_bio_control(BIO *writer, int command, long number, void *pointer)
{
    (void)writer, (void)number, (void)pointer;
    return command == BIO_CTRL_FLUSH;
}

static void create_send_bio_method(void)
{
    send_bio_method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "send");
    check(send_bio_method != NULL);
    BIO_meth_set_write(send_bio_method, send_bio_write);
    BIO_meth_set_ctrl(send_bio_method, send_bio_control);
}

/* ---- the handshake ---- */

void transport_use_tls(struct transport *c, SSL_CTX *context, const char *name)
{
    static CRYPTO_ONCE once = CRYPTO_ONCE_STATIC_INIT;

    CRYPTO_THREAD_run_once(&once, create_send_bio_method);
    BIO *reader = BIO_new_socket(c->fd, BIO_NOCLOSE), *writer = BIO_new(send_bio_method);
    c->tls = SSL_new(context);
    c->server_name = name;
    check(c->tls != NULL && reader != NULL && writer != NULL);
    BIO_set_data(writer, reader);
    BIO_set_init(writer, 1);
    SSL_set_bio(c->tls, reader, writer);
    SSL_set_connect_state(c->tls);
    SSL_set_mode(c->tls, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    /* RESP marks the end of each reply, so a truncated stream is detected anyway. */
    SSL_set_options(c->tls, SSL_OP_IGNORE_UNEXPECTED_EOF);
    SSL_set_read_ahead(c->tls, 1);

    X509_VERIFY_PARAM *verify = SSL_get0_param(c->tls);
    if (X509_VERIFY_PARAM_set1_ip_asc(verify, name) == 1) return;
    X509_VERIFY_PARAM_set_hostflags(verify, CERTIFICATE_HOST_FLAGS);
    /* An empty name would disable the verification. */
    const bool is_set = name[0] != 0 && X509_VERIFY_PARAM_set1_host(verify, name, 0) == 1;
    check(is_set);
    SSL_set_tlsext_host_name(c->tls, (char *)(uintptr_t)name);
}

/* Overrides a name mismatch if the common name matches. Every other error remains an error. */
static int verify_common_name(int is_valid, X509_STORE_CTX *store)
{
    const int error = X509_STORE_CTX_get_error(store);

    if (is_valid ||
        (error != X509_V_ERR_HOSTNAME_MISMATCH && error != X509_V_ERR_IP_ADDRESS_MISMATCH))
        return is_valid;
    const SSL *tls = X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx());
    X509 *leaf = X509_STORE_CTX_get0_cert(store);
    const unsigned flags = error == X509_V_ERR_HOSTNAME_MISMATCH
                               ? X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS
                               : X509_CHECK_FLAG_NO_WILDCARDS;
    if (certificate_names_a_host(leaf) ||
        X509_check_host(leaf, SSL_get_app_data(tls), 0, flags, NULL) != 1)
        return 0;
    X509_STORE_CTX_set_error(store, X509_V_OK);
    return 1;
}

void transport_accept_common_name(struct transport *c)
{
    SSL_set_app_data(c->tls, (char *)(uintptr_t)c->server_name);
    SSL_set_verify(c->tls, SSL_get_verify_mode(c->tls), verify_common_name);
}

/* Converts the result of a failed OpenSSL call to the result and errno of a socket call. */
static ssize_t convert_ssl_failure(struct transport *c, int result)
{
    const int socket_error = errno, kind = SSL_get_error(c->tls, result);

    c->tls_error = kind == SSL_ERROR_SSL ? ERR_peek_error() : 0;
    ERR_clear_error();
    errno = kind == SSL_ERROR_SSL ? EPROTO : socket_error;
    if (kind == SSL_ERROR_WANT_READ || kind == SSL_ERROR_WANT_WRITE)
        errno = socket_error == EINTR ? EINTR : EAGAIN;
    return kind == SSL_ERROR_ZERO_RETURN || errno == 0 ? 0 : -1;
}

enum handshake_result transport_handshake(struct transport *c)
{
    do {
        ERR_clear_error();
        errno = 0;
        const int result = SSL_do_handshake(c->tls);
        if (result == 1) return HANDSHAKE_DONE;
        if (convert_ssl_failure(c, result) == 0) errno = ECONNRESET;
    } while (errno == EINTR);
    if (errno != EAGAIN) return HANDSHAKE_FAILED;
    return SSL_want_write(c->tls) ? HANDSHAKE_WANTS_WRITE : HANDSHAKE_WANTS_READ;
}

/* ---- data ---- */

ssize_t transport_send(struct transport *c, struct bytes bytes)
{
    size_t sent = 0, n;

    if (c->tls == NULL) return send(c->fd, bytes.at, bytes.len, MSG_NOSIGNAL);
    for (; sent < bytes.len; sent += n) {
        errno = 0;
        if (SSL_write_ex(c->tls, bytes.at + sent, bytes.len - sent, &n) == 1) continue;
        if (convert_ssl_failure(c, 0) == 0) errno = EPIPE;
        if (sent == 0 || (errno != EAGAIN && errno != EINTR)) return -1;
        break;
    }
    return (ssize_t)sent;
}

ssize_t transport_receive(struct transport *c, void *into, size_t size)
{
    size_t n;

    if (c->tls == NULL) return recv(c->fd, into, size, 0);
    errno = 0;
    return SSL_read_ex(c->tls, into, size, &n) == 1 ? (ssize_t)n : convert_ssl_failure(c, 0);
}

bool transport_has_buffered_input(const struct transport *c)
{
    return c->tls != NULL && SSL_has_pending(c->tls) == 1;
}

void transport_close(struct transport *c)
{
    if (c->tls != NULL) {
        /* Send close_notify if the socket has space. Without that message, a server may
         * log the end of the connection as an error. */
        const struct timeval no_wait = {.tv_usec = 1};
        setsockopt(c->fd, SOL_SOCKET, SO_SNDTIMEO, &no_wait, sizeof no_wait);
        if (SSL_is_init_finished(c->tls) && c->tls_error == 0) SSL_shutdown(c->tls);
        SSL_free(c->tls);
        ERR_clear_error();
    }
    if (c->fd >= 0) close(c->fd);
    *c = (struct transport){.fd = -1};
}

/* ---- errors ---- */

static void explain_verify_failure(const struct transport *c, char text[TRANSPORT_ERROR_MAX])
{
    const long result = SSL_get_verify_result(c->tls);
    const X509 *leaf = sk_X509_value(SSL_get_peer_cert_chain(c->tls), 0);

    switch (result) {
    case X509_V_ERR_HOSTNAME_MISMATCH:
    case X509_V_ERR_IP_ADDRESS_MISMATCH:
        snprintf(text, TRANSPORT_ERROR_MAX,
                 "the server's certificate is not valid for %.100s, but for %.160s; "
                 "connect to a listed name, or give that name with --sni NAME",
                 c->server_name,
                 leaf == NULL ? "other names"
                 : SSL_get_verify_callback(c->tls) == verify_common_name &&
                         !certificate_names_a_host(leaf)
                     ? certificate_subject(leaf).at
                     : certificate_alternative_names(leaf).at);
        return;
    case X509_V_ERR_CERT_HAS_EXPIRED:
    case X509_V_ERR_CERT_NOT_YET_VALID:
        snprintf(text, TRANSPORT_ERROR_MAX,
                 "the certificate of the server or of its authority %s; check this "
                 "machine's clock, or replace the server's tls-cert-file or the file of "
                 "--cacert",
                 result == X509_V_ERR_CERT_HAS_EXPIRED ? "has expired" : "is not valid yet");
        return;
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT:
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY:
    case X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE:
    case X509_V_ERR_CERT_SIGNATURE_FAILURE: /* A different CA has the issuer's name. */
    case X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT:
    case X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN:
        snprintf(text, TRANSPORT_ERROR_MAX,
                 "the server's certificate is from an unknown authority; give that "
                 "authority's certificate with --cacert FILE");
        return;
    default:
        snprintf(text, TRANSPORT_ERROR_MAX,
                 "the server's certificate is invalid: %s; check --cacert and the "
                 "server's tls-cert-file",
                 X509_verify_cert_error_string(result));
    }
}

/* Returns the explanation for an OpenSSL reason code, or NULL if there is none. */
static const char *explain_ssl_reason(const struct transport *c, int reason)
{
    static const char needs_certificate[] =
        "the server requires a client certificate; give one with --cert FILE --key FILE";

    switch (reason) {
    case SSL_R_WRONG_VERSION_NUMBER:
    case SSL_R_PACKET_LENGTH_TOO_LONG:
        return "the server does not use TLS on this port; omit --tls, --cacert and "
               "--cert, and unset their variables";
    case SSL_R_TLSV13_ALERT_CERTIFICATE_REQUIRED: return needs_certificate;
    case SSL_R_SSLV3_ALERT_HANDSHAKE_FAILURE:
        /* TLS 1.2 has no alert for a missing client certificate. If the server's certificate has
         * arrived, all other parameters were agreed on, so a missing client certificate is the
         * likely cause. */
        return SSL_get_certificate(c->tls) == NULL && SSL_get0_peer_certificate(c->tls) != NULL
                   ? needs_certificate
                   : NULL;
    case SSL_R_TLSV1_ALERT_UNKNOWN_CA:
    case SSL_R_TLSV1_ALERT_DECRYPT_ERROR: /* A different CA has the issuer's name. */
        return "the server does not trust the authority of the client certificate; give "
               "--cert a certificate from an authority in the server's tls-ca-cert-file";
    case SSL_R_SSLV3_ALERT_CERTIFICATE_EXPIRED:
        return "the client certificate has expired; give --cert a new certificate";
    case SSL_R_SSLV3_ALERT_BAD_CERTIFICATE:
    case SSL_R_SSLV3_ALERT_UNSUPPORTED_CERTIFICATE:
    case SSL_R_SSLV3_ALERT_CERTIFICATE_UNKNOWN:
        return "the server refused the client certificate; give --cert a certificate "
               "that is valid now and allows client authentication";
    default: return NULL;
    }
}

const char *transport_error_text(const struct transport *c, int error,
                                 char text[TRANSPORT_ERROR_MAX])
{
    const int reason = ERR_GET_REASON(c->tls_error);

    if (error != EPROTO || c->tls == NULL) {
        snprintf(text, TRANSPORT_ERROR_MAX, "%s", error == EAGAIN ? "timed out" : strerror(error));
    } else if (reason == SSL_R_CERTIFICATE_VERIFY_FAILED) {
        explain_verify_failure(c, text);
    } else if (explain_ssl_reason(c, reason) != NULL) {
        snprintf(text, TRANSPORT_ERROR_MAX, "%s", explain_ssl_reason(c, reason));
    } else {
        const char *openssl_text = ERR_reason_error_string(c->tls_error);
        snprintf(text, TRANSPORT_ERROR_MAX, "TLS error: %s",
                 openssl_text != NULL ? openssl_text : "unknown");
    }
    return text;
}
