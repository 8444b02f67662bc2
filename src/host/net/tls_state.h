/* SPDX-License-Identifier: Apache-2.0 */
/* The state that a net (net.h) keeps for TLS, and the functions of net/tls_*.c. The state
 * of a single connection is its session (host/tls/session.h). */
#pragma once

#include <uv.h>

#include "base/dlist.h"
#include "host/config/config.h"
#include "host/net/socket_batch.h"
#include "host/tls/credentials.h"
#include "host/tls/session.h"

struct host_conn;
struct net;

enum {
    TLS_RECEIVE_BYTES = 256 << 10,
    TLS_USER_NAME_BYTES = 1024,
};

/* The unfinished handshakes of one role. */
struct tls_handshake_queues {
    struct dlist all;     /* The oldest connection comes first. */
    struct dlist started; /* The handshakes that have a TLS session, oldest first. */
    /* The two queues for CPU time. Those in `urgent` are served first. */
    struct dlist urgent, ordinary;
    uint32_t n, n_started;
};

/* A send whose first part is encrypted, and waits for the next batch. */
struct tls_send {
    struct host_conn *conn;
    struct bytes plain;
    size_t n_encrypted; /* Number of bytes of `plain` that are encrypted. */
    size_t out_end;     /* The offset in `out` at which the ciphertext ends. */
};

struct net_tls {
    struct tls_credentials *credentials; /* NULL if both modes are TLS_OFF. */
    enum tls_mode client_mode, peer_mode;
    enum tls_user_field user_field;

    /* All connections share these buffers for ciphertext. */
    uint8_t *in;
    struct tls_output out;
    struct tls_send sends[SOCKET_BATCH_MAX];
    uint32_t n_sends;

    struct tls_handshake_queues roles[TLS_ROLES];
    uint32_t client_handshakes_max, clients_started_max, peer_handshakes_max;
    /* The owner must call tls_handshakes_run() without sleeping first. */
    bool has_runnable_handshakes;
    uv_timer_t resume_timer;
    /* Until this time, handshakes run only if no open connection has had input. */
    uint64_t pause_until_ns;
    bool had_input;
};

/* ---- net/tls_handshakes.c ---- */
/* Initializes net->tls. The limits on the handshakes of clients are divided among the I/O
 * threads. */
void tls_handshakes_init(struct net *net, const struct config *config,
                         struct tls_credentials *credentials);
/* Takes over a new TCP connection, and opens it once its handshake is complete or it
 * turns out to be permitted plain text. Returns false if TLS is off for the
 * connection. */
MUST_USE bool tls_handshake_begin(struct host_conn *c);
/* Continues the queued handshakes for one time slice. */
void tls_handshakes_run(struct net *net);
/* Ends the oldest unfinished handshake of a role, if there is one. */
void tls_handshakes_abort_oldest(struct net *net, enum tls_role role);
/* Reports that the handshake's remaining output has been written. */
void tls_handshake_on_written(struct host_conn *c);
/* Handles the timeout of a connection in the state CONN_HANDSHAKE. */
void tls_handshake_on_timeout(struct host_conn *c);
/* Frees the connection's handshake, if there is one. */
void tls_handshake_free(struct host_conn *c);

/* ---- net/tls_conn.c ---- */
/* Returns the user that a client's certificate names, in `buffer`. May be empty. */
struct bytes tls_conn_certificate_user(const struct host_conn *c,
                                       uint8_t buffer[TLS_USER_NAME_BYTES]);
/* Decrypts all of `in`, and passes the plain text to the owner. Returns false if the
 * input has ended or the server has exited. */
bool tls_conn_receive(struct host_conn *c, struct bytes in);
/* Handles the end of the input of a connection. */
void tls_conn_on_eof(struct host_conn *c);
/* Adds a send to the current batch. tls_conns_flush() must follow. */
void tls_conn_send(struct host_conn *c, struct bytes plain);
/* Sends the current batch. */
void tls_conns_flush(struct net *net);
/* Returns the ciphertext that ends a connection: `plain`, then close_notify. The caller
 * must free the result. */
struct tls_output tls_conn_encrypt_final_output(struct host_conn *c, struct bytes plain);
