/* SPDX-License-Identifier: Apache-2.0 */
/* Takes new TCP connections through the TLS handshake. The core learns of a connection
 * only afterwards. The functions are declared in tls_state.h.
 *
 *    SILENT ──► QUEUED ◄──► WAITING        SILENT   no byte has arrived yet
 *      │          │                        QUEUED   input waits for CPU time
 *      ├──────────┼──► open                WAITING  the other side must reply
 *      └──────────┴──► REFUSED ──► closed  REFUSED  the other side may read the reason
 *
 * The first byte distinguishes TLS from plain text (wire/tls_hello.h).
 *
 * Time. A handshake takes up to 10 ms of CPU time, so a thousand handshakes in a row
 * would cause elections. They therefore run in slices of SLICE_MS between event loop
 * iterations. In a slice the roles take turns, peers first, so a flood on one port does
 * not delay the other ports. While there is a backlog and open connections have input,
 * each slice is followed by a pause of the same length.
 *
 * Memory. A handshake is "started" once it has a session, which takes tens of kilobytes.
 * Started handshakes are served first. If too many are started, the others wait until
 * one ends or has stalled for STALLED_MS.
 *
 * Number. At the limit, a new connection replaces the oldest unfinished one. Refusing the
 * new connection would let idle connections lock everybody out.
 *
 * Each I/O thread does all of this for its own clients, with a share of the limits. */
#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/resource.h>

#include "host/net/net.h"
#include "host/os/allocation.h"
#include "host/os/clock.h"
#include "meta/meta.h"
#include "wire/frame.h"
#include "wire/tls_hello.h"

enum {
    /* The time for sending the first byte, and then again for a started handshake. */
    HANDSHAKE_TIMEOUT_MS = 10000,
    STALLED_MS = 1000,
    SLICE_MS = 2,
    /* Limits on unfinished handshakes. */
    CLIENT_HANDSHAKES_MAX = 16384,
    PEER_HANDSHAKES_MIN = 128,
    /* All other servers connect to a restarted server at the same time. */
    PEER_HANDSHAKES_MAX = PEER_HANDSHAKES_MIN + META_SERVERS_MAX,
    HTTP_HANDSHAKES_MAX = 64,
    /* Limits on the started handshakes of clients. Between the two, the limit is one
     * handshake for every MEMORY_PER_STARTED_BYTES of --memory. */
    STARTED_MIN = 128,
    STARTED_MAX = 1024,
    STARTED_PER_THREAD_MIN = 8,
    MEMORY_PER_STARTED_BYTES = 2 << 20,
    /* A handshake that needs more steps loses its priority over new handshakes. */
    PRIORITY_STEPS_MAX = 8,
};

enum phase { SILENT, QUEUED, WAITING, REFUSED };

struct handshake {
    struct host_conn *conn;
    enum tls_role role;
    enum phase phase;
    uint32_t n_steps;
    uint64_t started_ns; /* 0 unless the handshake is in the list `started`. */
    struct dlist *queue; /* Set in the phase QUEUED. */
    struct dlist_link in_all, in_started, in_queue;
};

static struct handshakes *group_of(const struct handshake *h)
{
    return &h->conn->net->tls.roles[h->role];
}

static enum tls_mode mode_of(const struct host_conn *c)
{
    return c->kind == CONN_PEER ? c->net->tls.peers : c->net->tls.clients;
}

/* ---- changes of phase ---- */

static void set_phase(struct handshake *h, enum phase phase)
{
    if (h->phase == QUEUED) dlist_remove(h->queue, &h->in_queue);
    h->phase = phase;
    uv_read_stop((uv_stream_t *)&h->conn->tcp);
}

static void enqueue(struct handshake *h)
{
    set_phase(h, QUEUED);
    h->queue = h->started_ns != 0 && h->n_steps < PRIORITY_STEPS_MAX ? &group_of(h)->urgent
                                                                     : &group_of(h)->ordinary;
    dlist_append(h->queue, &h->in_queue);
    h->conn->net->tls.is_due = true;
}

/* Returns the handshake that gets CPU time next, or NULL. */
static struct handshake *first_queued(const struct handshakes *group)
{
    struct dlist_link *first = group->urgent.first != NULL ? group->urgent.first
                                                           : group->ordinary.first;

    return first != NULL ? CONTAINER_OF(first, struct handshake, in_queue) : NULL;
}

static void leave_started(struct handshake *h)
{
    struct handshakes *group = group_of(h);

    if (h->started_ns == 0) return;
    h->started_ns = 0;
    dlist_remove(&group->started, &h->in_started);
    group->n_started--;
    if (first_queued(group) != NULL) h->conn->net->tls.is_due = true;
}

static void drop_session(struct host_conn *c)
{
    tls_session_free(c->tls);
    c->tls = NULL;
}

void tls_handshake_end(struct host_conn *c)
{
    struct handshake *h = c->handshake;

    if (h == NULL) return;
    set_phase(h, REFUSED);
    leave_started(h);
    dlist_remove(&group_of(h)->all, &h->in_all);
    group_of(h)->n--;
    c->handshake = NULL;
    free(h);
}

static void on_readable(uv_stream_t *stream, ssize_t status, const uv_buf_t *buffer);

/* Without a buffer, libuv only reports that the socket is readable. */
static void no_buffer(uv_handle_t *handle, size_t suggested, uv_buf_t *buffer)
{
    (void)handle;
    (void)suggested;
    *buffer = uv_buf_init(NULL, 0);
}

/* Waits for input, but only after all output is written, so that no output piles up. */
static void await_input(struct handshake *h, enum phase phase)
{
    struct host_conn *c = h->conn;

    set_phase(h, phase);
    if (c->out != NULL) return;
    if (phase == REFUSED) (void)shutdown(c->fd, SHUT_WR);
    const int error = uv_read_start((uv_stream_t *)&c->tcp, no_buffer, on_readable);
    if (error != 0) conn_lost(c, uv_strerror(error));
}

void tls_handshake_written(struct host_conn *c)
{
    await_input(c->handshake, c->handshake->phase);
}

/* ---- failures ---- */

static void give_up(struct handshake *h, enum tls_cause cause, const char *text)
{
    struct tls_error error;

    tls_error_set(&error, cause, text);
    if (h->phase != REFUSED) h->conn->net->events->tls_failed(h->conn, &error);
    conn_lost(h->conn, text);
}

static void give_up_closed(struct handshake *h)
{
    give_up(h, TLS_CAUSE_UNFINISHED, "the other side closed the connection during the handshake");
}

static void give_up_overloaded(struct handshake *h)
{
    give_up(h, TLS_CAUSE_OVERLOAD, "too many unfinished handshakes, so the oldest one was closed");
}

/* Sends `bytes`, or queues them in libuv. Returns false if the connection is broken. */
static bool transmit(struct host_conn *c, struct bytes bytes)
{
    if (bytes.len == 0) return true;
    const ssize_t done = send(c->fd, bytes.at, bytes.len, MSG_DONTWAIT | MSG_NOSIGNAL);
    const size_t taken = done > 0 ? (size_t)done : 0;

    if (done < 0 && errno != EAGAIN && errno != EINTR) return false;
    return taken == bytes.len ||
           conn_write_copy(c, (struct bytes){bytes.at + taken, bytes.len - taken}) == 0;
}

/* Sends the reason for a failure. An accepted connection then discards its input for a
 * moment, because closing would reset the connection before the reason is read. */
static void refuse(struct handshake *h, const struct tls_error *error, struct bytes reason)
{
    struct host_conn *c = h->conn;

    c->net->events->tls_failed(c, error);
    if (!transmit(c, reason) || h->role == TLS_DIAL_PEER) {
        conn_lost(c, error->text);
        return;
    }
    leave_started(h);
    drop_session(c);
    conn_set_deadline(c, LINGER_TIMEOUT_MS);
    await_input(h, REFUSED);
}

/* Appends "TLS is required" in the protocol of the port. */
static void put_requirement(enum tls_role role, struct buf *out)
{
    static const char resp[] = "-ERR this server requires TLS; enable TLS in the client, "
                               "for example with redis-cli --tls\r\n";
    static const char http[] = "HTTP/1.1 400 Bad Request\r\n"
                               "Content-Type: text/plain; charset=utf-8\r\n"
                               "Content-Length: 44\r\nConnection: close\r\n\r\n"
                               "this port requires TLS: use an https:// URL\n";
    static const char peer[] = "the refusing server requires TLS (tls-peers require); "
                               "start all servers with certificates";

    if (role == TLS_ACCEPT_CLIENT) {
        buf_put(out, resp, sizeof resp - 1);
    } else if (role == TLS_ACCEPT_HTTP) {
        buf_put(out, http, sizeof http - 1);
    } else {
        const size_t start = frame_begin(out, &(struct frame){.kind = FRAME_REFUSED});
        buf_put_u8(out, REFUSED_OTHER);
        buf_put(out, peer, sizeof peer - 1);
        frame_end(out, start);
    }
}

static void refuse_plain_text(struct handshake *h)
{
    struct buf reason = buf_new(&h->conn->net->mem);
    struct tls_error error;

    tls_error_set(&error, TLS_CAUSE_PLAIN_TEXT,
                  h->role == TLS_ACCEPT_PEER
                      ? "the other side sent plain text, but tls-peers is require"
                      : "the other side sent plain text, but tls-clients is require");
    put_requirement(h->role, &reason);
    refuse(h, &error, buf_bytes(&reason));
    buf_free(&reason);
}

/* ---- the first byte ---- */

enum first_byte { FIRST_NONE, FIRST_CLOSED, FIRST_TLS, FIRST_PLAIN_TEXT };

static enum first_byte peek(const struct host_conn *c)
{
    uint8_t byte = 0;
    const ssize_t done = recv(c->fd, &byte, 1, MSG_PEEK | MSG_DONTWAIT);

    if (done > 0) return byte == TLS_FIRST_BYTE ? FIRST_TLS : FIRST_PLAIN_TEXT;
    return done < 0 && (errno == EAGAIN || errno == EINTR) ? FIRST_NONE : FIRST_CLOSED;
}

static void admit_plain_text(struct host_conn *c)
{
    tls_handshake_end(c);
    c->net->events->ready(c);
}

/* Acts on the first byte of a SILENT connection. Returns false if there is none yet. */
static bool take_first_byte(struct handshake *h)
{
    struct host_conn *c = h->conn;

    switch (peek(c)) {
    case FIRST_NONE: return false;
    /* This is no failure: load balancers test a port by connecting and closing. */
    case FIRST_CLOSED: conn_close(c); break;
    case FIRST_TLS:
        conn_clear_deadline(c);
        enqueue(h);
        break;
    case FIRST_PLAIN_TEXT:
        if (mode_of(c) == TLS_ALLOW)
            admit_plain_text(c);
        else
            refuse_plain_text(h);
        break;
    }
    return true;
}

/* A TLS client starts its handshake immediately, but a plain-text client may keep an
 * unused connection in a pool. So in mode allow, a SILENT connection is not closed. */
static bool may_be_idle_plain_text(const struct handshake *h)
{
    return h->phase == SILENT && mode_of(h->conn) == TLS_ALLOW && peek(h->conn) != FIRST_TLS;
}

static void on_readable(uv_stream_t *stream, ssize_t status, const uv_buf_t *buffer)
{
    struct host_conn *c = stream->data;
    struct handshake *h = c->handshake;

    (void)status;
    (void)buffer;
    if (h->phase == SILENT) {
        (void)take_first_byte(h);
    } else if (h->phase == WAITING) {
        enqueue(h);
    } else {
        const ssize_t done = recv(c->fd, c->net->tls.in, TLS_RECORD_BYTES, MSG_DONTWAIT);
        if (done == 0 || (done < 0 && errno != EAGAIN)) conn_close(c);
    }
}

void tls_handshake_timeout(struct host_conn *c)
{
    static_assert(HANDSHAKE_TIMEOUT_MS == 10000, "update the error text");
    struct handshake *h = c->handshake;

    /* The byte may have arrived during a long event loop iteration. */
    if (h->phase == SILENT && take_first_byte(h)) return;
    if (may_be_idle_plain_text(h))
        admit_plain_text(c);
    else
        give_up(h, TLS_CAUSE_UNFINISHED,
                "the other side did not finish the handshake within 10 seconds");
}

/* ---- the steps of a handshake ---- */

/* Creates the session. Returns false if the connection was closed instead. */
static bool start(struct handshake *h)
{
    struct host_conn *c = h->conn;
    SSL_CTX *context = tls_credentials_context(c->net->tls.credentials, h->role);
    struct pollfd socket = {.fd = c->fd, .events = POLLRDHUP};
    struct endpoint to;

    /* Spend no time on a client that has given up while it was in the queue. */
    if (poll(&socket, 1, 0) == 1) {
        give_up_closed(h);
        return false;
    }
    if (h->role != TLS_DIAL_PEER)
        c->tls = tls_session_accept(context);
    else if (endpoint_parse(bytes_of_str(c->address), &to))
        c->tls = tls_session_connect(context, to.host);
    if (c->tls == NULL) {
        give_up(h, TLS_CAUSE_CERTIFICATE, "no certificate can be valid for this address");
        return false;
    }
    h->started_ns = clock_monotonic_ns();
    dlist_append(&group_of(h)->started, &h->in_started);
    group_of(h)->n_started++;
    conn_set_deadline(c, HANDSHAKE_TIMEOUT_MS);
    return true;
}

/* Returns whether `in` is the reply of a server without TLS to our first message. Every
 * version of sennit refuses input that is not a frame. */
static bool is_plain_text_peer(const struct handshake *h, struct bytes in)
{
    struct frame frame;
    size_t used, want;

    return h->role == TLS_DIAL_PEER && h->n_steps == 1 &&
           frame_decode(in, &used, &want, &frame) == FRAME_OK && frame.kind == FRAME_REFUSED;
}

/* This is the only case that falls back to plain text. A fallback after an invalid
 * certificate would hide the mistake until the mode is changed to require. */
static void on_plain_text_peer(struct handshake *h)
{
    struct host_conn *c = h->conn;

    if (mode_of(c) != TLS_ALLOW) {
        give_up(h, TLS_CAUSE_PLAIN_TEXT,
                "the other side does not use TLS, but tls-peers is require");
        return;
    }
    tls_report_fallback(c);
    tls_handshake_end(c);
    drop_session(c);
    dial_plain_text(c);
}

/* Opens the connection. `rest` is input that arrived together with the handshake. */
static void complete(struct handshake *h, struct bytes rest)
{
    struct host_conn *c = h->conn;
    uint8_t binding[TLS_BINDING_BYTES];

    if (c->kind == CONN_PEER && !tls_session_channel_binding(c->tls, binding)) {
        give_up(h, TLS_CAUSE_PROTOCOL,
                "the other side uses TLSv1.2 without the extended master secret");
        return;
    }
    tls_handshake_end(c);
    c->net->events->ready(c);
    if (c->state == CONN_OPEN && rest.len > 0) (void)tls_conn_receive(c, rest);
}

static void step(struct handshake *h)
{
    struct host_conn *c = h->conn;
    struct net_tls *t = &c->net->tls;

    if (c->tls == NULL && !start(h)) return;
    const ssize_t done = recv(c->fd, t->in, TLS_RECORD_BYTES, MSG_DONTWAIT);
    if (done == 0 || (done < 0 && errno != EAGAIN && errno != EINTR)) {
        give_up_closed(h);
        return;
    }
    struct tls_io io = {.in = {t->in, done > 0 ? (size_t)done : 0}, .out = &t->out};
    if (is_plain_text_peer(h, io.in)) {
        on_plain_text_peer(h);
        return;
    }
    h->n_steps++;
    const enum tls_result result = tls_session_handshake(c->tls, &io);
    const struct bytes out = {t->out.at, t->out.len};

    t->out.len = 0;
    if (result == TLS_FAILED)
        refuse(h, &io.error, out);
    else if (!transmit(c, out))
        give_up_closed(h);
    else if (result == TLS_OK)
        complete(h, io.in);
    else
        await_input(h, WAITING);
}

/* ---- scheduling ---- */

static void on_due(uv_timer_t *timer)
{
    struct net *net = timer->data;

    net->tls.is_due = true;
}

/* Sets the timer, unless it is already set to an earlier time. */
static void run_after(struct net *net, uint64_t ns)
{
    uv_timer_t *timer = &net->tls.due_timer;
    const uint64_t ms = (ns + NS_PER_MS - 1) / NS_PER_MS;

    uv_update_time(net->uv);
    if (!uv_is_active((uv_handle_t *)timer) || uv_timer_get_due_in(timer) > ms)
        uv_timer_start(timer, on_due, ms, 0);
}

/* Performs one step of the role's next handshake. Returns false if none can run now. */
static bool step_next(struct net *net, enum tls_role role)
{
    struct handshakes *group = &net->tls.roles[role];
    struct handshake *next = first_queued(group);

    if (next == NULL) return false;
    if (role != TLS_ACCEPT_CLIENT || next->started_ns != 0 ||
        group->n_started < net->tls.clients_started_max) {
        step(next);
        return true;
    }
    struct handshake *oldest = CONTAINER_OF(group->started.first, struct handshake, in_started);
    const uint64_t age_ns = clock_monotonic_ns() - oldest->started_ns;
    if (age_ns < STALLED_MS * NS_PER_MS) {
        run_after(net, STALLED_MS * NS_PER_MS - age_ns);
        return false;
    }
    give_up_overloaded(oldest);
    return true;
}

void tls_handshakes_run(struct net *net)
{
    static const enum tls_role order[TLS_ROLES] = {TLS_DIAL_PEER, TLS_ACCEPT_PEER, TLS_ACCEPT_HTTP,
                                                   TLS_ACCEPT_CLIENT};
    struct net_tls *t = &net->tls;
    const uint64_t start_ns = clock_monotonic_ns();
    uint64_t now_ns = start_ns;
    bool has_more = true;

    if (t->had_input && now_ns < t->pause_until_ns) {
        t->is_due = false;
        run_after(net, t->pause_until_ns - now_ns);
        return;
    }
    while (has_more && now_ns - start_ns < SLICE_MS * NS_PER_MS) {
        has_more = false;
        for (size_t i = 0; i < TLS_ROLES; i++)
            if (step_next(net, order[i]) && first_queued(&t->roles[order[i]]) != NULL)
                has_more = true;
        now_ns = clock_monotonic_ns();
    }
    t->is_due = has_more;
    t->had_input = false;
    t->pause_until_ns = has_more ? now_ns + (now_ns - start_ns) : 0;
}

/* ---- new connections ---- */

static bool is_full(struct net *net, enum tls_role role)
{
    const uint32_t n = net->tls.roles[role].n;

    switch (role) {
    case TLS_ACCEPT_PEER: return n >= net->tls.peer_handshakes_max;
    case TLS_ACCEPT_HTTP: return n >= HTTP_HANDSHAKES_MAX;
    case TLS_DIAL_PEER: return false;
    case TLS_ACCEPT_CLIENT: break;
    }
    return n >= net->tls.client_handshakes_max ||
           (n >= FDS_HANDSHAKES && net->events->lacks_descriptors != NULL &&
            net->events->lacks_descriptors(net));
}

void tls_handshakes_end_oldest(struct net *net, enum tls_role role)
{
    struct dlist_link *first = net->tls.roles[role].all.first;

    if (first == NULL) return;
    struct handshake *oldest = CONTAINER_OF(first, struct handshake, in_all);
    if (may_be_idle_plain_text(oldest))
        admit_plain_text(oldest->conn);
    else
        give_up_overloaded(oldest);
}

static enum tls_role role_of(const struct host_conn *c)
{
    if (c->kind == CONN_PEER) return conn_is_dialed(c) ? TLS_DIAL_PEER : TLS_ACCEPT_PEER;
    return c->kind == CONN_HTTP ? TLS_ACCEPT_HTTP : TLS_ACCEPT_CLIENT;
}

bool tls_handshake_begin(struct host_conn *c)
{
    if (c->kind == CONN_ADMIN || mode_of(c) == TLS_OFF || c->has_fallen_back) return false;
    struct handshake *h = calloc(1, sizeof *h);

    exit_unless_allocated(h);
    h->conn = c;
    h->role = role_of(c);
    while (is_full(c->net, h->role))
        tls_handshakes_end_oldest(c->net, h->role);
    dlist_append(&group_of(h)->all, &h->in_all);
    group_of(h)->n++;
    c->handshake = h;
    c->state = CONN_HANDSHAKE;
    conn_set_deadline(c, HANDSHAKE_TIMEOUT_MS);
    if (h->role == TLS_DIAL_PEER)
        enqueue(h);
    else if (!take_first_byte(h))
        await_input(h, SILENT);
    return true;
}

static uint32_t clients_started_max(uint64_t memory_bytes)
{
    const uint64_t n = memory_bytes / MEMORY_PER_STARTED_BYTES;

    if (memory_bytes == 0 || n > STARTED_MAX) return STARTED_MAX;
    return n < STARTED_MIN ? STARTED_MIN : (uint32_t)n;
}

/* Returns the limit on the unfinished handshakes of the peer port. They may use a third of
 * the descriptors that clients and files leave, because each peer also has two
 * connections. */
static uint32_t peer_handshakes_max(const struct config *config)
{
    const uint64_t taken = config->clients_max + FDS_RESERVED;
    struct rlimit limit;

    if (getrlimit(RLIMIT_NOFILE, &limit) != 0 || limit.rlim_cur <= taken)
        return PEER_HANDSHAKES_MIN;
    const uint64_t n = PEER_HANDSHAKES_MIN + (limit.rlim_cur - taken) / 3;
    return n < PEER_HANDSHAKES_MAX ? (uint32_t)n : PEER_HANDSHAKES_MAX;
}

void tls_handshakes_init(struct net *net, const struct config *config,
                         struct tls_credentials *credentials)
{
    const uint32_t n_shares = config->io_threads > 1 ? (uint32_t)config->io_threads - 1 : 1;
    struct net_tls *t = &net->tls;

    t->credentials = credentials;
    t->clients = config->tls_clients;
    t->peers = config->tls_peers;
    t->user_field = config->tls_user;
    t->clients_started_max = clients_started_max(config->memory_bytes) / n_shares;
    if (t->clients_started_max < STARTED_PER_THREAD_MIN)
        t->clients_started_max = STARTED_PER_THREAD_MIN;
    t->client_handshakes_max = CLIENT_HANDSHAKES_MAX / n_shares;
    t->peer_handshakes_max = peer_handshakes_max(config);
    check(uv_timer_init(net->uv, &t->due_timer) == 0);
    t->due_timer.data = net;
    if (t->clients == TLS_OFF && t->peers == TLS_OFF) return;
    check(t->credentials != NULL);
    t->in = malloc(TLS_RECEIVE_BYTES);
    exit_unless_allocated(t->in);
}
