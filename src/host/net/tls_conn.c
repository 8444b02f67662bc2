/* SPDX-License-Identifier: Apache-2.0 */
/* Decrypts and encrypts the data of open TLS connections. The functions are declared in
 * tls_state.h.
 *
 * Input. All complete records of a read are decrypted into the owner's buffer at once. So
 * no plain text waits in the host while reading is paused, and a socket that is not
 * readable has nothing to deliver.
 *
 * Output. Encrypted bytes cannot be returned to the core, so the connection must keep the
 * ciphertext that its socket does not accept. A send is therefore encrypted in chunks,
 * each only after the socket has accepted the previous one. The first chunks of all
 * connections are sent as one batch. */
#include <errno.h>

#include "host/net/net.h"

enum {
    /* A batch is sent at this size, so that its ciphertext is still in the CPU cache. */
    BATCH_BYTES = 256 << 10,
    /* Maximum output of one connection in one event loop iteration. Without this limit, a
     * client that reads as fast as the server encrypts would hold the loop. */
    ITERATION_SEND_BYTES = 1 << 20,
};

struct bytes tls_conn_certificate_user(const struct host_conn *c,
                                       uint8_t buffer[TLS_USER_NAME_BYTES])
{
    size_t len = 0;

    if (c->net->tls.user_field == TLS_USER_CN)
        len = tls_session_common_name(c->tls, buffer, TLS_USER_NAME_BYTES);
    else if (c->net->tls.user_field == TLS_USER_URI)
        len = tls_session_uri(c->tls, buffer, TLS_USER_NAME_BYTES);
    return (struct bytes){buffer, len};
}

/* ---- input ---- */

/* Closes the connection. Sends the alert in the shared output buffer, or else
 * close_notify, if the socket has space. */
static void close_tls_connection(struct host_conn *c, const char *why)
{
    struct tls_output *out = &c->net->tls.out;

    if (c->kind == CONN_PEER) busy_thread_remove_conn(c->net->busy, c);
    tls_session_close(c->tls, out);
    if (c->out == NULL && out->len > 0)
        (void)send(c->fd, out->at, out->len, MSG_DONTWAIT | MSG_NOSIGNAL);
    out->len = 0;
    conn_report_lost(c, why);
}

void tls_conn_on_eof(struct host_conn *c)
{
    if (!c->net->events->on_input_ended(c)) close_tls_connection(c, "closed by the other side");
}

bool tls_conn_receive(struct host_conn *c, struct bytes in)
{
    struct tls_io io; /* Left uninitialized, because clearing the error text is slow. */
    enum tls_result result;
    bool has_delivered = false;

    io.in = in;
    io.out = &c->net->tls.out;
    do {
        size_t capacity, len;
        uint8_t *at = c->net->events->get_read_buffer(c, &capacity);

        if (c->kind == CONN_PEER) busy_thread_lock(c->net->busy);
        result = tls_session_read(c->tls, &io, at, capacity, &len);
        if (c->kind == CONN_PEER) busy_thread_unlock(c->net->busy);
        if (len > 0 && !c->net->events->on_data(c, len)) {
            io.out->len = 0;
            return false;
        }
        has_delivered = has_delivered || len > 0;
    } while (result == TLS_OK);

    if (result == TLS_FAILED) {
        c->net->events->on_tls_failed(c, &io.error);
        close_tls_connection(c, io.error.text);
    } else if (result == TLS_CLOSED && (!has_delivered || shutdown(c->fd, SHUT_RD) != 0)) {
        /* If this read delivered data, shutdown() above defers the end of input to the next
         * iteration. The core can then process the last commands first, as it does without TLS. */
        tls_conn_on_eof(c);
    }
    return result == TLS_NEEDS_INPUT;
}

/* ---- output ---- */

static void encrypt_chunk(struct tls_send *send, struct tls_output *out)
{
    struct host_conn *c = send->conn;
    const size_t chunk_max = c->kind == CONN_PEER ? SEND_COPY_MAX : TLS_RECORD_BYTES;
    const size_t left = send->plain.len - send->n_encrypted;
    const struct bytes chunk = {send->plain.at + send->n_encrypted,
                                left < chunk_max ? left : chunk_max};

    if (!tls_session_write(c->tls, chunk, out)) conn_fail_later(c, UV_EPROTO);
    send->n_encrypted += chunk.len;
    send->out_end = out->len;
}

/* Keeps the ciphertext that the socket did not accept, or records the socket's error. */
static void queue_unsent_ciphertext(struct host_conn *c, const struct socket_transfer *transfer)
{
    const size_t n_sent = transfer->result > 0 ? (size_t)transfer->result : 0;

    if (transfer->result < 0 && transfer->result != -EAGAIN)
        conn_fail_later(c, (int)transfer->result);
    else if (c->out != NULL) /* An earlier send of this batch is incomplete. */
        conn_fail_later(c, UV_ENOBUFS);
    else if (n_sent < transfer->len)
        conn_queue_unsent_output(c, (struct bytes){transfer->at + n_sent, transfer->len - n_sent});
}

/* Sends the chunks after the first, for as long as the socket accepts them. */
static void send_remaining_chunks(struct net *net, struct tls_send *send)
{
    struct tls_output *out = &net->tls.out;
    struct host_conn *c = send->conn;

    while (send->n_encrypted < send->plain.len && c->out == NULL && !c->has_failed) {
        encrypt_chunk(send, out);
        struct socket_transfer transfer = {.fd = c->fd, .at = out->at, .len = out->len};
        /* At the limit, act as if the socket were full. libuv then writes the chunk, and
         * the core continues in a later iteration. */
        if (send->n_encrypted < ITERATION_SEND_BYTES) socket_batch_send(net->batch, &transfer, 1);
        queue_unsent_ciphertext(c, &transfer);
        out->len = 0;
    }
}

void tls_conns_flush(struct net *net)
{
    struct net_tls *t = &net->tls;
    struct socket_transfer transfers[SOCKET_BATCH_MAX];

    if (t->n_sends == 0) return;
    for (uint32_t i = 0; i < t->n_sends; i++) {
        const size_t start = i > 0 ? t->sends[i - 1].out_end : 0;
        transfers[i] = (struct socket_transfer){.fd = t->sends[i].conn->fd,
                                                .at = t->out.at + start,
                                                .len = t->sends[i].out_end - start};
    }
    socket_batch_send(net->batch, transfers, t->n_sends);
    for (uint32_t i = 0; i < t->n_sends; i++)
        queue_unsent_ciphertext(t->sends[i].conn, &transfers[i]);
    t->out.len = 0;
    for (uint32_t i = 0; i < t->n_sends; i++) {
        struct tls_send *send = &t->sends[i];
        send_remaining_chunks(net, send);
        conn_record_send_result(send->conn, send->plain, send->n_encrypted);
    }
    t->n_sends = 0;
}

void tls_conn_send(struct host_conn *c, struct bytes plain)
{
    struct net_tls *t = &c->net->tls;
    struct tls_send *send = &t->sends[t->n_sends++];

    *send = (struct tls_send){.conn = c, .plain = plain};
    encrypt_chunk(send, &t->out);
    if (t->n_sends == SOCKET_BATCH_MAX || t->out.len >= BATCH_BYTES) tls_conns_flush(c->net);
}

struct tls_output tls_conn_encrypt_final_output(struct host_conn *c, struct bytes plain)
{
    struct tls_output out = {0};

    if (c->kind == CONN_PEER) busy_thread_remove_conn(c->net->busy, c);
    if (tls_session_write(c->tls, plain, &out)) tls_session_close(c->tls, &out);
    return out;
}
