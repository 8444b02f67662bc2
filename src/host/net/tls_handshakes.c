/* SPDX-License-Identifier: Apache-2.0 */
/* Takes new TCP connections through the TLS handshake. The core learns of a connection only
 * afterwards. The functions are declared in tls_state.h.
 *
 *   IDLE ──► QUEUED ◄──► WAITING          IDLE     no byte has arrived yet
 *    │          │                         QUEUED   input waits for CPU time
 *    ├──────────┼──► open                 WAITING  the other side must reply
 *    └──────────┴──► REFUSED ──► closed   REFUSED  the other side may read the reason
 *
 * The first byte distinguishes TLS from plain text (wire/tls_hello.h).
 *
 * Time. A handshake takes up to 10 ms of CPU time, so a thousand handshakes in a row would cause
 * elections. They therefore run in slices of SLICE_MS between event loop iterations. In a slice the
 * roles alternate, peers first, so a flood on one port does not delay the other ports. While there
 * is a backlog and open connections have input, each slice is followed by a pause of the same
 * length.
 *
 * Memory. A handshake is "started" once it has a session, which takes tens of kilobytes. Started
 * handshakes are served first. If too many are started, the others wait until one ends or has
 * stalled for STALLED_MS.
 *
 * Number. At the limit, a new connection replaces the oldest unfinished one. Refusing the new
 * connection would let idle connections lock everybody out.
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
    /* Timeout for the other side's first byte. The same timeout applies again once the handshake
     * has started. */
    HANDSHAKE_TIMEOUT_MS = 10000,
    STALLED_MS = 1000,
    SLICE_MS = 2,
    /* Limits on unfinished handshakes. */
    CLIENT_HANDSHAKES_MAX = 16384,
    PEER_HANDSHAKES_MIN = 128,
    /* All other servers connect to a restarted server at the same time. */
    PEER_HANDSHAKES_MAX = PEER_HANDSHAKES_MIN + META_SERVERS_MAX,
    HTTP_HANDSHAKES_MAX = 64,
    /* Lower and upper limit on the number of client handshakes in progress. Within that range, one
     * handshake is allowed per MEMORY_PER_STARTED_BYTES of --memory. */
    STARTED_MIN = 128,
    STARTED_MAX = 1024,
    STARTED_PER_THREAD_MIN = 8,
    MEMORY_PER_STARTED_BYTES = 2 << 20,
    /* A handshake that needs more steps loses its priority over new handshakes. */
    PRIORITY_STEPS_MAX = 8,
};

enum handshake_phase { HANDSHAKE_IDLE, HANDSHAKE_QUEUED, HANDSHAKE_WAITING, HANDSHAKE_REFUSED };

struct tls_handshake {
    struct host_conn *conn;
    enum tls_role role;
    enum handshake_phase phase;
    uint32_t n_steps;
    uint64_t started_ns; /* 0 unless the handshake is in the list `started`. */
    struct dlist *queue; /* Set in the phase HANDSHAKE_QUEUED. */
    struct dlist_link in_all, in_started, in_queue;
};

static struct tls_handshake_queues *queues_of_handshake(const struct tls_handshake *h)
{
    return &h->conn->net->tls.roles[h->role];
}

static enum tls_mode tls_mode_of_conn(const struct host_conn *c)
{
    return c->kind == CONN_PEER ? c->net->tls.peer_mode : c->net->tls.client_mode;
}

/* ---- changes of phase ---- */

static void set_handshake_phase(struct tls_handshake *h, enum handshake_phase phase)
{
    if (h->phase == HANDSHAKE_QUEUED) dlist_remove(h->queue, &h->in_queue);
    h->phase = phase;
    uv_read_stop((uv_stream_t *)&h->conn->tcp);
}

static void enqueue_handshake(struct tls_handshake *h)
{
    set_handshake_phase(h, HANDSHAKE_QUEUED);
    h->queue = h->started_ns != 0 && h->n_steps < PRIORITY_STEPS_MAX
                   ? &queues_of_handshake(h)->urgent
                   : &queues_of_handshake(h)->ordinary;
    dlist_append(h->queue, &h->in_queue);
    h->conn->net->tls.has_runnable_handshakes = true;
}

/* Returns the handshake that gets CPU time next, or NULL. */
static struct tls_handshake *first_queued_handshake(const struct tls_handshake_queues *queues)
{
    struct dlist_link *first = queues->urgent.first != NULL ? queues->urgent.first
                                                            : queues->ordinary.first;

    return first != NULL ? CONTAINER_OF(first, struct tls_handshake, in_queue) : NULL;
}

static void remove_from_started(struct tls_handshake *h)
{
    struct tls_handshake_queues *queues = queues_of_handshake(h);

    if (h->started_ns == 0) return;
    h->started_ns = 0;
    dlist_remove(&queues->started, &h->in_started);
    queues->n_started--;
    if (first_queued_handshake(queues) != NULL) h->conn->net->tls.has_runnable_handshakes = true;
}

static void free_tls_session(struct host_conn *c)
{
    tls_session_free(c->tls);
    c->tls = NULL;
}

void tls_handshake_free(struct host_conn *c)
{
    struct tls_handshake *h = c->handshake;

    if (h == NULL) return;
    set_handshake_phase(h, HANDSHAKE_REFUSED);
    remove_from_started(h);
    dlist_remove(&queues_of_handshake(h)->all, &h->in_all);
    queues_of_handshake(h)->n--;
    c->handshake = NULL;
    free(h);
}

static void on_handshake_readable(uv_stream_t *stream, ssize_t status, const uv_buf_t *buffer);

/* Returns no buffer, so that libuv only reports that the socket is readable. */
static void alloc_empty_buffer(uv_handle_t *handle, size_t suggested, uv_buf_t *buffer)
{
    (void)handle;
    (void)suggested;
    *buffer = uv_buf_init(NULL, 0);
}

/* Waits for input, but only after all output is written, so that no output piles up. */
static void wait_for_handshake_input(struct tls_handshake *h, enum handshake_phase phase)
{
    struct host_conn *c = h->conn;

    set_handshake_phase(h, phase);
    if (c->out != NULL) return;
    if (phase == HANDSHAKE_REFUSED) (void)shutdown(c->fd, SHUT_WR);
    const int error = uv_read_start((uv_stream_t *)&c->tcp, alloc_empty_buffer,
                                    on_handshake_readable);
    if (error != 0) conn_report_lost(c, uv_strerror(error));
}

void tls_handshake_on_written(struct host_conn *c)
{
    wait_for_handshake_input(c->handshake, c->handshake->phase);
}

/* ---- failures ---- */

static void abort_handshake(struct tls_handshake *h, enum tls_cause cause, const char *text)
{
    struct tls_error error;

    tls_error_set(&error, cause, text);
    if (h->phase != HANDSHAKE_REFUSED) h->conn->net->events->on_tls_failed(h->conn, &error);
    conn_report_lost(h->conn, text);
}

static void abort_handshake_on_close(struct tls_handshake *h)
{
    abort_handshake(h, TLS_CAUSE_UNFINISHED,
                    "the other side closed the connection during the handshake");
}

static void abort_handshake_on_overload(struct tls_handshake *h)
{
    abort_handshake(h, TLS_CAUSE_OVERLOAD,
                    "too many unfinished handshakes, so the oldest one was closed");
}

/* Sends `bytes`, or queues them in libuv. Returns false if the connection is broken. */
static bool send_handshake_bytes(struct host_conn *c, struct bytes bytes)
{
    if (bytes.len == 0) return true;
    const ssize_t n_bytes = send(c->fd, bytes.at, bytes.len, MSG_DONTWAIT | MSG_NOSIGNAL);
    const size_t n_sent = n_bytes > 0 ? (size_t)n_bytes : 0;

    if (n_bytes < 0 && errno != EAGAIN && errno != EINTR) return false;
    return n_sent == bytes.len ||
           conn_write_copy(c, (struct bytes){bytes.at + n_sent, bytes.len - n_sent}) == 0;
}

/* Sends the reason for a failure. An accepted connection then discards its input for a
 * moment, because closing would reset the connection before the reason is read. */
static void refuse_handshake(struct tls_handshake *h, const struct tls_error *error,
                             struct bytes reason)
{
    struct host_conn *c = h->conn;

    c->net->events->on_tls_failed(c, error);
    if (!send_handshake_bytes(c, reason) || h->role == TLS_DIAL_PEER) {
        conn_report_lost(c, error->text);
        return;
    }
    remove_from_started(h);
    free_tls_session(c);
    conn_set_deadline(c, LINGER_TIMEOUT_MS);
    wait_for_handshake_input(h, HANDSHAKE_REFUSED);
}

/* Appends "TLS is required" in the protocol of the port. */
static void append_tls_required_error(enum tls_role role, struct buf *out)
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

static void refuse_plain_text(struct tls_handshake *h)
{
    struct buf reason = buf_new(&h->conn->net->mem);
    struct tls_error error;

    tls_error_set(&error, TLS_CAUSE_PLAIN_TEXT,
                  h->role == TLS_ACCEPT_PEER
                      ? "the other side sent plain text, but tls-peers is require"
                      : "the other side sent plain text, but tls-clients is require");
    append_tls_required_error(h->role, &reason);
    refuse_handshake(h, &error, buf_bytes(&reason));
    buf_free(&reason);
}

/* ---- the first byte ---- */

enum first_byte { FIRST_NONE, FIRST_CLOSED, FIRST_TLS, FIRST_PLAIN_TEXT };

static enum first_byte peek_first_byte(const struct host_conn *c)
{
    uint8_t byte = 0;
    const ssize_t n_bytes = recv(c->fd, &byte, 1, MSG_PEEK | MSG_DONTWAIT);

    if (n_bytes > 0) return byte == TLS_FIRST_BYTE ? FIRST_TLS : FIRST_PLAIN_TEXT;
    return n_bytes < 0 && (errno == EAGAIN || errno == EINTR) ? FIRST_NONE : FIRST_CLOSED;
}

static void accept_as_plain_text(struct host_conn *c)
{
    tls_handshake_free(c);
    c->net->events->on_ready(c);
}

/* Acts on the first byte of a connection in the phase HANDSHAKE_IDLE. Returns false if there is
 * none yet. */
static bool handle_first_byte(struct tls_handshake *h)
{
    struct host_conn *c = h->conn;

    switch (peek_first_byte(c)) {
    case FIRST_NONE: return false;
    /* This is not a failure: load balancers test a port by connecting and closing. */
    case FIRST_CLOSED: conn_close(c); break;
    case FIRST_TLS:
        conn_clear_deadline(c);
        enqueue_handshake(h);
        break;
    case FIRST_PLAIN_TEXT:
        if (tls_mode_of_conn(c) == TLS_ALLOW)
            accept_as_plain_text(c);
        else
            refuse_plain_text(h);
        break;
    }
    return true;
}

/* A TLS client starts its handshake immediately, but a plain-text client may keep an unused
 * connection in a pool. So in mode allow, a connection that has sent nothing is not closed. */
static bool may_be_idle_plain_text(const struct tls_handshake *h)
{
    return h->phase == HANDSHAKE_IDLE && tls_mode_of_conn(h->conn) == TLS_ALLOW &&
           peek_first_byte(h->conn) != FIRST_TLS;
}

static void on_handshake_readable(uv_stream_t *stream, ssize_t status, const uv_buf_t *buffer)
{
    struct host_conn *c = stream->data;
    struct tls_handshake *h = c->handshake;

    (void)status;
    (void)buffer;
    if (h->phase == HANDSHAKE_IDLE) {
        (void)handle_first_byte(h);
    } else if (h->phase == HANDSHAKE_WAITING) {
        enqueue_handshake(h);
    } else {
        const ssize_t n_bytes = recv(c->fd, c->net->tls.in, TLS_RECORD_BYTES, MSG_DONTWAIT);
        if (n_bytes == 0 || (n_bytes < 0 && errno != EAGAIN)) conn_close(c);
    }
}

void tls_handshake_on_timeout(struct host_conn *c)
{
    static_assert(HANDSHAKE_TIMEOUT_MS == 10000, "update the error text");
    struct tls_handshake *h = c->handshake;

    /* Check for the first byte, which may have arrived during a long event loop iteration. */
    if (h->phase == HANDSHAKE_IDLE && handle_first_byte(h)) return;
    if (may_be_idle_plain_text(h))
        accept_as_plain_text(c);
    else
        abort_handshake(h, TLS_CAUSE_UNFINISHED,
                        "the other side did not finish the handshake within 10 seconds");
}

/* ---- the steps of a handshake ---- */

/* Creates the session. Returns false if the connection was closed instead. */
static bool start_tls_session(struct tls_handshake *h)
{
    struct host_conn *c = h->conn;
    SSL_CTX *context = c->net->tls.credentials->contexts[h->role];
    struct pollfd socket = {.fd = c->fd, .events = POLLRDHUP};
    struct endpoint to;

    /* Spend no time on a client that has given up while it was in the queue. */
    if (poll(&socket, 1, 0) == 1) {
        abort_handshake_on_close(h);
        return false;
    }
    if (h->role != TLS_DIAL_PEER)
        c->tls = tls_session_accept(context);
    else if (endpoint_parse(bytes_of_str(c->address), &to))
        c->tls = tls_session_connect(context, to.host);
    if (c->tls == NULL) {
        abort_handshake(h, TLS_CAUSE_CERTIFICATE, "no certificate can be valid for this address");
        return false;
    }
    h->started_ns = clock_monotonic_ns();
    dlist_append(&queues_of_handshake(h)->started, &h->in_started);
    queues_of_handshake(h)->n_started++;
    conn_set_deadline(c, HANDSHAKE_TIMEOUT_MS);
    return true;
}

/* Returns whether `in` shows that the dialed server does not use TLS. Every version of sennit
 * replies to a TLS hello on a plain-text port with a FRAME_REFUSED frame. */
static bool is_plain_text_peer(const struct tls_handshake *h, struct bytes in)
{
    struct frame frame;
    size_t used, want;

    return h->role == TLS_DIAL_PEER && h->n_steps == 1 &&
           frame_decode(in, &used, &want, &frame) == FRAME_OK && frame.kind == FRAME_REFUSED;
}

/* Handles a dialed server that does not use TLS, which is the only case that may fall back to plain
 * text. A fallback after an invalid certificate would hide that mistake until the TLS mode is
 * changed to `require`. */
static void on_plain_text_peer(struct tls_handshake *h)
{
    struct host_conn *c = h->conn;

    if (tls_mode_of_conn(c) != TLS_ALLOW) {
        abort_handshake(h, TLS_CAUSE_PLAIN_TEXT,
                        "the other side does not use TLS, but tls-peers is require");
        return;
    }
    c->net->events->on_tls_fallback(c);
    tls_handshake_free(c);
    free_tls_session(c);
    dial_again_without_tls(c);
}

/* Opens the connection. `rest` is input that arrived together with the handshake. */
static void complete_handshake(struct tls_handshake *h, struct bytes rest)
{
    struct host_conn *c = h->conn;
    uint8_t binding[TLS_BINDING_BYTES];

    if (c->kind == CONN_PEER && !tls_session_channel_binding(c->tls, binding)) {
        abort_handshake(h, TLS_CAUSE_PROTOCOL,
                        "the other side uses TLSv1.2 without the extended master secret");
        return;
    }
    tls_handshake_free(c);
    c->net->events->on_ready(c);
    if (c->state == CONN_OPEN && rest.len > 0) (void)tls_conn_receive(c, rest);
}

static void advance_handshake(struct tls_handshake *h)
{
    struct host_conn *c = h->conn;
    struct net_tls *t = &c->net->tls;

    if (c->tls == NULL && !start_tls_session(h)) return;
    const ssize_t n_bytes = recv(c->fd, t->in, TLS_RECORD_BYTES, MSG_DONTWAIT);
    if (n_bytes == 0 || (n_bytes < 0 && errno != EAGAIN && errno != EINTR)) {
        abort_handshake_on_close(h);
        return;
    }
    struct tls_io io = {.in = {t->in, n_bytes > 0 ? (size_t)n_bytes : 0}, .out = &t->out};
    if (is_plain_text_peer(h, io.in)) {
        on_plain_text_peer(h);
        return;
    }
    h->n_steps++;
    const enum tls_result result = tls_session_handshake(c->tls, &io);
    const struct bytes out = {t->out.at, t->out.len};

    t->out.len = 0;
    if (result == TLS_FAILED)
        refuse_handshake(h, &io.error, out);
    else if (!send_handshake_bytes(c, out))
        abort_handshake_on_close(h);
    else if (result == TLS_OK)
        complete_handshake(h, io.in);
    else
        wait_for_handshake_input(h, HANDSHAKE_WAITING);
}

/* ---- scheduling ---- */

static void on_resume_timer(uv_timer_t *timer)
{
    struct net *net = timer->data;

    net->tls.has_runnable_handshakes = true;
}

/* Sets the timer, unless it is already set to an earlier time. */
static void schedule_handshakes_after(struct net *net, uint64_t ns)
{
    uv_timer_t *timer = &net->tls.resume_timer;
    const uint64_t ms = (ns + NS_PER_MS - 1) / NS_PER_MS;

    uv_update_time(net->uv);
    if (!uv_is_active((uv_handle_t *)timer) || uv_timer_get_due_in(timer) > ms)
        uv_timer_start(timer, on_resume_timer, ms, 0);
}

/* Performs one step of the role's next handshake. Returns false if none can run now. */
static bool advance_next_handshake(struct net *net, enum tls_role role)
{
    struct tls_handshake_queues *queues = &net->tls.roles[role];
    struct tls_handshake *next = first_queued_handshake(queues);

    if (next == NULL) return false;
    if (role != TLS_ACCEPT_CLIENT || next->started_ns != 0 ||
        queues->n_started < net->tls.clients_started_max) {
        advance_handshake(next);
        return true;
    }
    struct tls_handshake *oldest = CONTAINER_OF(queues->started.first, struct tls_handshake,
                                                in_started);
    const uint64_t age_ns = clock_monotonic_ns() - oldest->started_ns;
    if (age_ns < STALLED_MS * NS_PER_MS) {
        schedule_handshakes_after(net, STALLED_MS * NS_PER_MS - age_ns);
        return false;
    }
    abort_handshake_on_overload(oldest);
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
        t->has_runnable_handshakes = false;
        schedule_handshakes_after(net, t->pause_until_ns - now_ns);
        return;
    }
    while (has_more && now_ns - start_ns < SLICE_MS * NS_PER_MS) {
        has_more = false;
        for (size_t i = 0; i < TLS_ROLES; i++)
            if (advance_next_handshake(net, order[i]) &&
                first_queued_handshake(&t->roles[order[i]]) != NULL)
                has_more = true;
        now_ns = clock_monotonic_ns();
    }
    t->has_runnable_handshakes = has_more;
    t->had_input = false;
    t->pause_until_ns = has_more ? now_ns + (now_ns - start_ns) : 0;
}

/* ---- new connections ---- */

static bool is_at_handshake_limit(struct net *net, enum tls_role role)
{
    const uint32_t n = net->tls.roles[role].n;

    switch (role) {
    case TLS_ACCEPT_PEER: return n >= net->tls.peer_handshakes_max;
    case TLS_ACCEPT_HTTP: return n >= HTTP_HANDSHAKES_MAX;
    case TLS_DIAL_PEER: return false;
    case TLS_ACCEPT_CLIENT: break;
    }
    return n >= net->tls.client_handshakes_max ||
           (n >= FDS_HANDSHAKES && net->events->is_short_of_descriptors != NULL &&
            net->events->is_short_of_descriptors(net));
}

void tls_handshakes_abort_oldest(struct net *net, enum tls_role role)
{
    struct dlist_link *first = net->tls.roles[role].all.first;

    if (first == NULL) return;
    struct tls_handshake *oldest = CONTAINER_OF(first, struct tls_handshake, in_all);
    if (may_be_idle_plain_text(oldest))
        accept_as_plain_text(oldest->conn);
    else
        abort_handshake_on_overload(oldest);
}

static enum tls_role tls_role_of_conn(const struct host_conn *c)
{
    if (c->kind == CONN_PEER) return conn_is_dialed(c) ? TLS_DIAL_PEER : TLS_ACCEPT_PEER;
    return c->kind == CONN_HTTP ? TLS_ACCEPT_HTTP : TLS_ACCEPT_CLIENT;
}

bool tls_handshake_begin(struct host_conn *c)
{
    if (c->kind == CONN_ADMIN || tls_mode_of_conn(c) == TLS_OFF || c->has_fallen_back) return false;
    struct tls_handshake *h = calloc_or_exit(1, sizeof *h);

    h->conn = c;
    h->role = tls_role_of_conn(c);
    while (is_at_handshake_limit(c->net, h->role))
        tls_handshakes_abort_oldest(c->net, h->role);
    dlist_append(&queues_of_handshake(h)->all, &h->in_all);
    queues_of_handshake(h)->n++;
    c->handshake = h;
    c->state = CONN_HANDSHAKE;
    conn_set_deadline(c, HANDSHAKE_TIMEOUT_MS);
    if (h->role == TLS_DIAL_PEER)
        enqueue_handshake(h);
    else if (!handle_first_byte(h))
        wait_for_handshake_input(h, HANDSHAKE_IDLE);
    return true;
}

static uint32_t started_handshakes_limit(uint64_t memory_bytes)
{
    const uint64_t n = memory_bytes / MEMORY_PER_STARTED_BYTES;

    if (memory_bytes == 0 || n > STARTED_MAX) return STARTED_MAX;
    return n < STARTED_MIN ? STARTED_MIN : (uint32_t)n;
}

/* Returns the limit on the unfinished handshakes of the peer port. They may use a third of
 * the descriptors that clients and files leave, because each peer also has two
 * connections. */
static uint32_t peer_handshakes_limit(const struct config *config)
{
    const uint64_t reserved = config->clients_max + FDS_RESERVED;
    struct rlimit limit;

    if (getrlimit(RLIMIT_NOFILE, &limit) != 0 || limit.rlim_cur <= reserved)
        return PEER_HANDSHAKES_MIN;
    const uint64_t n = PEER_HANDSHAKES_MIN + (limit.rlim_cur - reserved) / 3;
    return n < PEER_HANDSHAKES_MAX ? (uint32_t)n : PEER_HANDSHAKES_MAX;
}

void tls_handshakes_init(struct net *net, const struct config *config,
                         struct tls_credentials *credentials)
{
    const uint32_t n_shares = config->io_threads > 1 ? (uint32_t)config->io_threads - 1 : 1;
    struct net_tls *t = &net->tls;

    t->credentials = credentials;
    t->client_mode = config->tls_clients;
    t->peer_mode = config->tls_peers;
    t->user_field = config->tls_user;
    t->clients_started_max = started_handshakes_limit(config->memory_bytes) / n_shares;
    if (t->clients_started_max < STARTED_PER_THREAD_MIN)
        t->clients_started_max = STARTED_PER_THREAD_MIN;
    t->client_handshakes_max = CLIENT_HANDSHAKES_MAX / n_shares;
    t->peer_handshakes_max = peer_handshakes_limit(config);
    check(uv_timer_init(net->uv, &t->resume_timer) == 0);
    t->resume_timer.data = net;
    if (t->client_mode == TLS_OFF && t->peer_mode == TLS_OFF) return;
    check(t->credentials != NULL);
    t->in = malloc_or_exit(TLS_RECEIVE_BYTES);
}
