/* SPDX-License-Identifier: Apache-2.0 */
/* Tests TLS sessions (host/tls/session.h) by passing the output of one session to another
 * in pieces of various sizes. */
#include "host/tls/session.h"

#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdlib.h>

#include "mem_test_alloc.h"
#include "unit.h"
#include "wire/frame.h"
#include "wire/tls_hello.h"

enum { DATA_BYTES = 3 * TLS_RECORD_BYTES + 77 };

/* One end of a connection. */
struct conn_end {
    struct tls_session *session;
    SSL *ssl; /* For actions that a session never performs by itself. */
    struct tls_output out;
    size_t delivered; /* Number of bytes of `out` that the other end has consumed. */
    enum tls_result result;
    struct tls_error error;
};

struct session_pair {
    struct conn_end client, server;
};

struct pair_options {
    int version;           /* 0 for the newest. */
    const char *host;      /* The name that the client expects; NULL for "db.example". */
    const char *names;     /* Subject alternative names; NULL for the usual ones. */
    const char *second_cn; /* A second common name, or NULL. */
    bool is_expired;
};

static void add_common_name(X509 *certificate, const char *name)
{
    check(X509_NAME_add_entry_by_txt(X509_get_subject_name(certificate), "CN", MBSTRING_UTF8,
                                     (const uint8_t *)name, -1, -1, 0));
}

static X509 *make_self_signed_cert(EVP_PKEY *key, const struct pair_options *o)
{
    X509 *certificate = X509_new();
    X509_EXTENSION *names = X509V3_EXT_conf_nid(
        NULL, NULL, NID_subject_alt_name,
        o->names != NULL ? o->names : "DNS:db.example,IP:10.0.0.1,IP:fe80::1,URI:id://a");

    check(X509_set_version(certificate, X509_VERSION_3));
    add_common_name(certificate, "cn.example");
    if (o->second_cn != NULL) add_common_name(certificate, o->second_cn);
    check(X509_set_issuer_name(certificate, X509_get_subject_name(certificate)));
    X509_gmtime_adj(X509_getm_notBefore(certificate), -7200);
    X509_gmtime_adj(X509_getm_notAfter(certificate), o->is_expired ? -3600 : 3600);
    check(X509_set_pubkey(certificate, key) && X509_add_ext(certificate, names, -1));
    check(X509_sign(certificate, key, EVP_sha256()) > 0);
    X509_EXTENSION_free(names);
    return certificate;
}

static struct session_pair *current_pair;

static void remember_ssl(const SSL *ssl, int where, int returned)
{
    (void)where;
    (void)returned;
    (SSL_is_server(ssl) ? &current_pair->server : &current_pair->client)->ssl =
        (SSL *)(uintptr_t)ssl;
}

/* Both ends present and trust the same certificate. */
static void pair_open(struct session_pair *p, struct pair_options o)
{
    EVP_PKEY *key = EVP_EC_gen("P-256");
    X509 *certificate = make_self_signed_cert(key, &o);
    SSL_CTX *context = SSL_CTX_new(TLS_method());

    check(SSL_CTX_use_cert_and_key(context, certificate, key, NULL, 1));
    check(X509_STORE_add_cert(SSL_CTX_get_cert_store(context), certificate));
    check(SSL_CTX_set_max_proto_version(context, o.version));
    SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
    SSL_CTX_set_info_callback(context, remember_ssl);
    current_pair = p;
    *p = (struct session_pair){0};
    p->client.session = tls_session_connect(context, o.host ? o.host : "db.example");
    p->server.session = tls_session_accept(context);
    p->client.result = p->server.result = TLS_NEEDS_INPUT;
    SSL_CTX_free(context);
    X509_free(certificate);
    EVP_PKEY_free(key);
}

static void pair_close(struct session_pair *p)
{
    tls_session_free(p->client.session);
    tls_session_free(p->server.session);
    free(p->client.out.at);
    free(p->server.out.at);
}

static struct bytes next_piece(const struct conn_end *from, size_t len_max)
{
    const size_t left = from->out.len - from->delivered;

    if (left == 0) return (struct bytes){0};
    return (struct bytes){from->out.at + from->delivered, left < len_max ? left : len_max};
}

static void handshake_step(struct conn_end *e, struct conn_end *from, size_t piece)
{
    struct tls_io io = {.in = next_piece(from, piece), .out = &e->out};
    const size_t offered = io.in.len;

    if (e->result != TLS_NEEDS_INPUT) return;
    e->result = tls_session_handshake(e->session, &io);
    if (e->result == TLS_NEEDS_INPUT) assert_int_equal(io.in.len, 0);
    from->delivered += offered - io.in.len;
    e->error = io.error;
}

/* Returns whether both ends have completed the handshake. */
static bool run_handshake(struct session_pair *p, size_t piece)
{
    for (int i = 0; i < 10000; i++) {
        handshake_step(&p->client, &p->server, piece);
        handshake_step(&p->server, &p->client, piece);
    }
    return p->client.result == TLS_OK && p->server.result == TLS_OK;
}

/* Reads all output of `from`, in pieces of `piece` bytes and into buffers of `space` bytes. Returns
 * the number of bytes of plain text. */
static size_t receive_all(struct conn_end *e, struct conn_end *from, size_t piece, size_t space,
                          uint8_t *plain)
{
    size_t total = 0;

    e->result = TLS_NEEDS_INPUT;
    while (e->result == TLS_NEEDS_INPUT && from->delivered < from->out.len) {
        struct tls_io io = {.in = next_piece(from, piece), .out = &e->out};

        from->delivered += io.in.len;
        do {
            size_t len = SIZE_MAX;
            e->result = tls_session_read(e->session, &io, plain + total, space, &len);
            assert_true(len <= space);
            total += len;
        } while (e->result == TLS_OK);
        if (e->result == TLS_NEEDS_INPUT) assert_int_equal(io.in.len, 0);
        e->error = io.error;
    }
    return total;
}

static void send_bytes(struct conn_end *e, struct bytes plain)
{
    assert_true(tls_session_write(e->session, plain, &e->out));
}

static void check_transfer(struct conn_end *from, struct conn_end *to, size_t piece, size_t space)
{
    static uint8_t sent[DATA_BYTES], got[2 * DATA_BYTES];

    for (size_t i = 0; i < DATA_BYTES; i++)
        sent[i] = (uint8_t)(i * 31 + piece + space);
    send_bytes(from, (struct bytes){sent, 1});
    send_bytes(from, (struct bytes){sent + 1, 0});
    send_bytes(from, (struct bytes){sent + 1, DATA_BYTES - 1});
    assert_int_equal(receive_all(to, from, piece, space, got), DATA_BYTES);
    assert_int_equal(to->result, TLS_NEEDS_INPUT);
    assert_memory_equal(got, sent, DATA_BYTES);
}

static void data_arrives_in_pieces_of_any_size(void **state)
{
    static const size_t sizes[] = {1, 5, 1000, TLS_RECORD_BYTES, DATA_BYTES};
    static const int versions[] = {TLS1_2_VERSION, TLS1_3_VERSION};
    const size_t n = sizeof sizes / sizeof sizes[0];
    struct session_pair p;

    (void)state;
    for (size_t i = 0; i < 2 * n; i++) {
        pair_open(&p, (struct pair_options){.version = versions[i / n]});
        assert_true(run_handshake(&p, sizes[i % n]));
        for (size_t space_index = 0; space_index < n; space_index++) {
            check_transfer(&p.client, &p.server, sizes[i % n], sizes[space_index]);
            check_transfer(&p.server, &p.client, sizes[space_index], sizes[i % n]);
        }
        pair_close(&p);
    }
}

static void data_right_after_handshake_is_not_lost(void **state)
{
    struct session_pair p;
    uint8_t got[64];

    (void)state;
    pair_open(&p, (struct pair_options){0});
    handshake_step(&p.client, &p.server, SIZE_MAX);
    assert_true(tls_is_hello(next_piece(&p.client, SIZE_MAX)));
    handshake_step(&p.server, &p.client, SIZE_MAX);
    handshake_step(&p.client, &p.server, SIZE_MAX);
    send_bytes(&p.client, BYTES_OF("PING"));
    handshake_step(&p.server, &p.client, SIZE_MAX);
    assert_int_equal(p.server.result, TLS_OK);
    assert_int_equal(receive_all(&p.server, &p.client, SIZE_MAX, 32, got), 4);
    assert_memory_equal(got, "PING", 4);
    pair_close(&p);
}

static void close_notify_comes_after_the_data(void **state)
{
    struct session_pair p;
    uint8_t got[64];

    (void)state;
    pair_open(&p, (struct pair_options){0});
    assert_true(run_handshake(&p, SIZE_MAX));
    send_bytes(&p.client, BYTES_OF("QUIT"));
    tls_session_close(p.client.session, &p.client.out);
    assert_false(tls_session_write(p.client.session, BYTES_OF("x"), &p.client.out));
    assert_int_equal(receive_all(&p.server, &p.client, SIZE_MAX, 32, got), 4);
    assert_int_equal(p.server.result, TLS_CLOSED);
    pair_close(&p);
}

static void a_corrupt_record_ends_the_session(void **state)
{
    struct session_pair p;
    uint8_t got[64];

    (void)state;
    pair_open(&p, (struct pair_options){0});
    assert_true(run_handshake(&p, SIZE_MAX));
    send_bytes(&p.client, BYTES_OF("good"));
    send_bytes(&p.client, BYTES_OF("corrupt"));
    p.client.out.at[p.client.out.len - 20] ^= 1;
    assert_int_equal(receive_all(&p.server, &p.client, SIZE_MAX, 32, got), 4);
    assert_int_equal(p.server.result, TLS_FAILED);
    assert_int_equal(p.server.error.cause, TLS_CAUSE_PROTOCOL);
    assert_false(tls_session_write(p.server.session, BYTES_OF("x"), &p.server.out));
    pair_close(&p);
}

/* Some clients update their keys after a fixed amount of data. */
static void a_key_update_does_not_disturb_the_stream(void **state)
{
    struct session_pair p;

    (void)state;
    pair_open(&p, (struct pair_options){0});
    assert_true(run_handshake(&p, SIZE_MAX));
    for (int i = 0; i < 4; i++) {
        assert_int_equal(SSL_key_update(p.client.ssl, SSL_KEY_UPDATE_REQUESTED), 1);
        check_transfer(&p.client, &p.server, 7, 1000);
        if (i != 1) check_transfer(&p.server, &p.client, 1000, 7);
    }
    pair_close(&p);
}

static void replies_to_key_updates_do_not_pile_up(void **state)
{
    struct session_pair p;
    uint8_t got[64];

    (void)state;
    pair_open(&p, (struct pair_options){0});
    assert_true(run_handshake(&p, SIZE_MAX));
    for (int i = 0; i < 1000 && p.server.result != TLS_FAILED; i++) {
        assert_int_equal(SSL_key_update(p.client.ssl, SSL_KEY_UPDATE_REQUESTED), 1);
        send_bytes(&p.client, BYTES_OF("x"));
        (void)receive_all(&p.server, &p.client, SIZE_MAX, 32, got);
    }
    assert_int_equal(p.server.result, TLS_FAILED);
    assert_non_null(strstr(p.server.error.text, "too many key updates"));
    pair_close(&p);
}

static void a_renegotiation_ends_the_session(void **state)
{
    struct session_pair p;
    uint8_t got[64];

    (void)state;
    pair_open(&p, (struct pair_options){.version = TLS1_2_VERSION});
    assert_true(run_handshake(&p, SIZE_MAX));
    SSL_clear_options(p.client.ssl, SSL_OP_NO_RENEGOTIATION);
    assert_int_equal(SSL_renegotiate(p.client.ssl), 1);
    p.client.result = TLS_NEEDS_INPUT;
    handshake_step(&p.client, &p.server, SIZE_MAX);
    assert_int_equal(receive_all(&p.server, &p.client, SIZE_MAX, 32, got), 0);
    assert_int_equal(p.server.result, TLS_FAILED);
    assert_non_null(strstr(p.server.error.text, "renegotiation"));
    pair_close(&p);
}

static void the_certificate_must_list_the_host(void **state)
{
    static const struct {
        struct pair_options options;
        const char *error; /* NULL if the handshake succeeds. */
    } cases[] = {
        {{.host = "DB.example."}, NULL},
        {{.host = "10.0.0.1"}, NULL},
        {{.host = "fe80::1%eth0"}, NULL},
        {{.host = "a.example", .names = "DNS:*.a.example"}, "not valid for a.example;"},
        {{.host = "other.example"}, "not valid for other.example;"},
        {{.host = "10.0.0.2"}, "not valid for 10.0.0.2;"},
        {{.host = "10.0.0.2", .names = "DNS:10.0.0.2"}, "not valid for 10.0.0.2;"},
        {{.host = "cn.example", .names = "IP:10.0.0.1"}, "not valid for cn.example;"},
        {{.is_expired = true}, "has expired"},
    };
    static const char *const invalid_hosts[] = {"", ".", ".example"};
    struct session_pair p;

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        pair_open(&p, cases[i].options);
        assert_int_equal(run_handshake(&p, SIZE_MAX), cases[i].error == NULL);
        if (cases[i].error != NULL) {
            assert_int_equal(p.client.error.cause, TLS_CAUSE_CERTIFICATE);
            assert_non_null(strstr(p.client.error.text, cases[i].error));
            assert_int_equal(p.server.error.cause, TLS_CAUSE_REJECTED);
        }
        pair_close(&p);
    }
    for (size_t i = 0; i < sizeof invalid_hosts / sizeof invalid_hosts[0]; i++) {
        pair_open(&p, (struct pair_options){.host = invalid_hosts[i]});
        assert_null(p.client.session);
        pair_close(&p);
    }
}

static void only_the_two_ends_share_a_channel_binding(void **state)
{
    uint8_t client[TLS_BINDING_BYTES], server[TLS_BINDING_BYTES];
    uint8_t before[TLS_BINDING_BYTES] = {0};
    struct session_pair p;

    (void)state;
    for (int i = 0; i < 4; i++) {
        pair_open(&p, (struct pair_options){.version = i < 2 ? TLS1_2_VERSION : 0});
        assert_true(run_handshake(&p, SIZE_MAX));
        assert_true(tls_session_channel_binding(p.client.session, client));
        assert_true(tls_session_channel_binding(p.server.session, server));
        assert_memory_equal(client, server, sizeof client);
        assert_memory_not_equal(client, before, sizeof client);
        memcpy(before, client, sizeof before);
        pair_close(&p);
    }
}

static void only_an_unambiguous_name_identifies_a_user(void **state)
{
    struct session_pair p;
    uint8_t name[32];

    (void)state;
    pair_open(&p, (struct pair_options){0});
    assert_int_equal(tls_session_common_name(p.server.session, name, sizeof name), 0);
    assert_true(run_handshake(&p, SIZE_MAX));
    assert_int_equal(tls_session_common_name(p.server.session, name, sizeof name), 10);
    assert_memory_equal(name, "cn.example", 10);
    assert_int_equal(tls_session_common_name(p.server.session, name, 9), 0);
    assert_int_equal(tls_session_uri(p.server.session, name, sizeof name), 6);
    assert_memory_equal(name, "id://a", 6);
    pair_close(&p);

    pair_open(&p, (struct pair_options){.names = "DNS:db.example,URI:id://a,URI:id://b",
                                        .second_cn = "admin"});
    assert_true(run_handshake(&p, SIZE_MAX));
    assert_int_equal(tls_session_common_name(p.server.session, name, sizeof name), 0);
    assert_int_equal(tls_session_uri(p.server.session, name, sizeof name), 0);
    pair_close(&p);
}

static void no_plain_text_peer_starts_like_tls(void **state)
{
    static const uint8_t name[WIRE_NAME_MAX];
    struct mem mem = mem_for_test();

    (void)state;
    for (size_t len = 0; len <= 2 * sizeof name; len++) {
        struct buf out = buf_new(&mem);
        const size_t start = frame_begin(&out, &(struct frame){.kind = FRAME_HELLO});

        hello_encode(&out,
                     &(struct hello){.name = {name, len / 2}, .to_name = {name, len - len / 2}});
        frame_end(&out, start);
        assert_int_not_equal(out.at[0], TLS_FIRST_BYTE);
        buf_free(&out);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(data_arrives_in_pieces_of_any_size),
        cmocka_unit_test(data_right_after_handshake_is_not_lost),
        cmocka_unit_test(close_notify_comes_after_the_data),
        cmocka_unit_test(a_corrupt_record_ends_the_session),
        cmocka_unit_test(a_key_update_does_not_disturb_the_stream),
        cmocka_unit_test(replies_to_key_updates_do_not_pile_up),
        cmocka_unit_test(a_renegotiation_ends_the_session),
        cmocka_unit_test(the_certificate_must_list_the_host),
        cmocka_unit_test(only_the_two_ends_share_a_channel_binding),
        cmocka_unit_test(only_an_unambiguous_name_identifies_a_user),
        cmocka_unit_test(no_plain_text_peer_starts_like_tls),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
