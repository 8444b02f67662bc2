/* SPDX-License-Identifier: Apache-2.0 */
/* Runs OpenSSL on the caller's buffers. See session.h.
 *
 * OpenSSL does its I/O through an object called a BIO. Its memory BIO would copy all data
 * once more, and would keep its largest buffer for as long as the connection is open. The
 * BIO in this file reads from and appends to the arguments of the current call. */
#include "host/tls/session.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <pthread.h>
#include <stdlib.h>

#include "host/os/allocation.h"

enum {
    CHAIN_BYTES_MAX = 64 << 10, /* Maximum total size of the other side's certificate chain. */
    DEFERRED_BYTES_MAX = 4 << 10,
    DNS_NAME_MAX = 253,
};

struct tls_session {
    SSL *ssl;
    /* The arguments of the current call. `in` is NULL in a call that only writes. */
    struct bytes *in;
    struct tls_output *out;
    /* Replies to key updates, which a read has produced and the next write sends. */
    struct tls_output deferred;
    bool has_ended; /* The session has failed or sent close_notify. */
};

/* ---- the BIO ---- */

static int bio_read(BIO *bio, char *to, size_t capacity, size_t *len)
{
    struct bytes *in = ((struct tls_session *)BIO_get_data(bio))->in;

    BIO_clear_retry_flags(bio);
    *len = 0;
    if (in == NULL || in->len == 0) {
        BIO_set_retry_read(bio);
        return 0;
    }
    *len = in->len < capacity ? in->len : capacity;
    memcpy(to, in->at, *len);
    in->at += *len;
    in->len -= *len;
    return 1;
}

static void tls_output_append(struct tls_output *out, const void *from, size_t len)
{
    if (len > out->cap - out->len) {
        out->cap = out->len + len > 2 * out->cap ? out->len + len : 2 * out->cap;
        out->at = realloc_or_exit(out->at, out->cap);
    }
    if (len > 0) memcpy(out->at + out->len, from, len);
    out->len += len;
}

static int bio_write(BIO *bio, const char *from, size_t len, size_t *written)
{
    tls_output_append(((struct tls_session *)BIO_get_data(bio))->out, from, len);
    *written = len;
    return 1;
}

static long bio_control(BIO *bio, int command, long number, void *pointer)
{
    (void)bio;
    (void)number;
    (void)pointer;
    return command == BIO_CTRL_FLUSH;
}

static BIO_METHOD *bio_method; /* Constant once it is created. */

static void create_bio_method(void)
{
    bio_method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "session");
    exit_unless_allocated(bio_method);
    check(BIO_meth_set_read_ex(bio_method, bio_read) == 1);
    check(BIO_meth_set_write_ex(bio_method, bio_write) == 1);
    check(BIO_meth_set_ctrl(bio_method, bio_control) == 1);
}

/* ---- creating and freeing ---- */

static struct tls_session *session_new(SSL_CTX *context)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    struct tls_session *s = calloc_or_exit(1, sizeof *s);

    check(pthread_once(&once, create_bio_method) == 0);
    s->ssl = SSL_new(context);
    exit_unless_allocated(s->ssl);
    BIO *bio = BIO_new(bio_method);
    exit_unless_allocated(bio);
    BIO_set_data(bio, s);
    BIO_set_init(bio, 1);
    SSL_set_bio(s->ssl, bio, bio);
    SSL_set_mode(s->ssl, SSL_MODE_RELEASE_BUFFERS);
    /* Without read-ahead, no complete record waits unprocessed inside OpenSSL. */
    SSL_set_read_ahead(s->ssl, 0);
    SSL_set_options(s->ssl, SSL_OP_NO_RENEGOTIATION);
    SSL_set_max_cert_list(s->ssl, CHAIN_BYTES_MAX);
    return s;
}

struct tls_session *tls_session_accept(SSL_CTX *context)
{
    struct tls_session *s = session_new(context);

    SSL_set_accept_state(s->ssl);
    return s;
}

static bool set_expected_host(SSL *ssl, const char *host)
{
    X509_VERIFY_PARAM *expected = SSL_get0_param(ssl);
    char name[DNS_NAME_MAX + 1];
    /* Certificates list neither the zone of an IPv6 address nor the final dot of a DNS
     * name. */
    size_t len = strchr(host, ':') != NULL ? strcspn(host, "%") : strlen(host);

    if (len > 0 && host[len - 1] == '.') len--;
    /* To OpenSSL an empty name matches everything, and ".a" matches every subdomain. */
    if (len == 0 || len > DNS_NAME_MAX || host[0] == '.') return false;
    memcpy(name, host, len);
    name[len] = 0;
    if (X509_VERIFY_PARAM_set1_ip_asc(expected, name) == 1) return true;
    X509_VERIFY_PARAM_set_hostflags(expected, X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS |
                                                  X509_CHECK_FLAG_NEVER_CHECK_SUBJECT);
    return X509_VERIFY_PARAM_set1_host(expected, name, len) == 1 &&
           SSL_set_tlsext_host_name(ssl, name) == 1;
}

struct tls_session *tls_session_connect(SSL_CTX *context, const char *host)
{
    struct tls_session *s = session_new(context);

    SSL_set_connect_state(s->ssl);
    if (set_expected_host(s->ssl, host)) return s;
    tls_session_free(s);
    return NULL;
}

void tls_session_free(struct tls_session *s)
{
    if (s == NULL) return;
    SSL_free(s->ssl);
    free(s->deferred.at);
    free(s);
}

/* ---- transferring data ---- */

static void set_call_buffers(struct tls_session *s, struct bytes *in, struct tls_output *out)
{
    s->in = in;
    s->out = out;
    /* SSL_get_error() would mistake an unrelated error of this thread for a failure. */
    if (ERR_peek_error() != 0) ERR_clear_error();
}

/* Interprets the return value of a handshake or read that did not succeed. */
static enum tls_result translate_ssl_result(struct tls_session *s, int returned, struct tls_io *io)
{
    const int error = SSL_get_error(s->ssl, returned);

    if (error == SSL_ERROR_WANT_READ) return TLS_NEEDS_INPUT;
    if (error == SSL_ERROR_ZERO_RETURN && SSL_is_init_finished(s->ssl)) return TLS_CLOSED;
    s->has_ended = true;
    tls_error_describe(s->ssl, &io->error);
    return TLS_FAILED;
}

enum tls_result tls_session_handshake(struct tls_session *s, struct tls_io *io)
{
    enum tls_result result;

    set_call_buffers(s, &io->in, io->out);
    do {
        const int returned = SSL_do_handshake(s->ssl);
        result = returned == 1 ? TLS_OK : translate_ssl_result(s, returned, io);
    } while (result == TLS_NEEDS_INPUT && io->in.len > 0);
    return result;
}

static enum tls_result decrypt_records(struct tls_session *s, struct tls_io *io, uint8_t *at,
                                       size_t capacity, size_t *len)
{
    while (io->in.len > 0 || SSL_pending(s->ssl) > 0) {
        size_t n_read = 0;

        if (*len == capacity) return TLS_OK;
        if (SSL_read_ex(s->ssl, at + *len, capacity - *len, &n_read) != 1) {
            const enum tls_result result = translate_ssl_result(s, 0, io);
            /* OpenSSL may return early after a record that holds no data. */
            if (result != TLS_NEEDS_INPUT || io->in.len == 0) return result;
        }
        *len += n_read;
    }
    return TLS_NEEDS_INPUT;
}

static void flush_deferred_output(struct tls_session *s, struct tls_output *out)
{
    if (s->deferred.at == NULL) return;
    tls_output_append(out, s->deferred.at, s->deferred.len);
    free(s->deferred.at);
    s->deferred = (struct tls_output){0};
}

enum tls_result tls_session_read(struct tls_session *s, struct tls_io *io, uint8_t *at,
                                 size_t capacity, size_t *len)
{
    *len = 0;
    set_call_buffers(s, &io->in, &s->deferred);
    enum tls_result result = decrypt_records(s, io, at, capacity, len);

    if (result != TLS_FAILED && s->deferred.len > 0) {
        /* In TLS 1.2, OpenSSL writes during a read only to decline a renegotiation. The
         * other side would wait for that reply, so the reply cannot be deferred. */
        const bool is_renegotiation = SSL_version(s->ssl) < TLS1_3_VERSION;

        if (!is_renegotiation && s->deferred.len <= DEFERRED_BYTES_MAX) return result;
        tls_error_set(&io->error, TLS_CAUSE_PROTOCOL,
                      is_renegotiation
                          ? "the other side requested a renegotiation, which is not supported"
                          : "the other side requested too many key updates");
        s->has_ended = true;
        result = TLS_FAILED;
    }
    if (result == TLS_FAILED) flush_deferred_output(s, io->out);
    return result;
}

bool tls_session_write(struct tls_session *s, struct bytes plain, struct tls_output *out)
{
    size_t written = 0;

    set_call_buffers(s, NULL, out);
    flush_deferred_output(s, out);
    if (!s->has_ended && plain.len > 0)
        s->has_ended = SSL_write_ex(s->ssl, plain.at, plain.len, &written) != 1 ||
                       written != plain.len;
    return !s->has_ended;
}

void tls_session_close(struct tls_session *s, struct tls_output *out)
{
    set_call_buffers(s, NULL, out);
    flush_deferred_output(s, out);
    if (!s->has_ended && SSL_is_init_finished(s->ssl)) (void)SSL_shutdown(s->ssl);
    s->has_ended = true;
}

/* ---- identities ---- */

bool tls_session_channel_binding(const struct tls_session *s, uint8_t out[TLS_BINDING_BYTES])
{
    static const char label[] = "EXPORTER-Channel-Binding";

    if (SSL_version(s->ssl) < TLS1_3_VERSION && SSL_get_extms_support(s->ssl) != 1) return false;
    return SSL_export_keying_material(s->ssl, out, TLS_BINDING_BYTES, label, sizeof label - 1,
                                      (const uint8_t *)"", 0, 1) == 1;
}

static const X509 *verified_certificate(const struct tls_session *s)
{
    return SSL_get_verify_result(s->ssl) == X509_V_OK ? SSL_get0_peer_certificate(s->ssl) : NULL;
}

bool tls_session_is_missing_certificate(const struct tls_session *s)
{
    return (SSL_get_verify_mode(s->ssl) & SSL_VERIFY_PEER) != 0 && verified_certificate(s) == NULL;
}

static size_t copy_name_as_utf8(const ASN1_STRING *name, uint8_t *out, size_t cap)
{
    uint8_t *text = NULL;
    const int converted = ASN1_STRING_to_UTF8(&text, name);
    const size_t len = converted > 0 ? (size_t)converted : 0;
    const bool is_usable = len > 0 && len <= cap && memchr(text, 0, len) == NULL;

    if (is_usable) memcpy(out, text, len);
    OPENSSL_free(text);
    return is_usable ? len : 0;
}

size_t tls_session_common_name(const struct tls_session *s, uint8_t *out, size_t cap)
{
    const X509 *certificate = verified_certificate(s);

    if (certificate == NULL) return 0;
    const X509_NAME *subject = X509_get_subject_name(certificate);
    const int at = X509_NAME_get_index_by_NID(subject, NID_commonName, -1);
    if (at < 0 || X509_NAME_get_index_by_NID(subject, NID_commonName, at) >= 0) return 0;
    return copy_name_as_utf8(X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, at)), out, cap);
}

size_t tls_session_uri(const struct tls_session *s, uint8_t *out, size_t cap)
{
    const X509 *certificate = verified_certificate(s);
    const ASN1_STRING *uri = NULL;
    int n_uris = 0;

    if (certificate == NULL) return 0;
    GENERAL_NAMES *names = X509_get_ext_d2i(certificate, NID_subject_alt_name, NULL, NULL);
    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, i);
        if (name->type != GEN_URI) continue;
        uri = name->d.uniformResourceIdentifier;
        n_uris++;
    }
    const size_t len = n_uris == 1 ? copy_name_as_utf8(uri, out, cap) : 0;
    GENERAL_NAMES_free(names);
    return len;
}
