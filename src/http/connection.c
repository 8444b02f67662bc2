/* SPDX-License-Identifier: Apache-2.0 */
/* Manages HTTP connections and their limits. A connection serves one request at a time:
 *
 *   READING ──► QUEUED ──► SENDING ──► READING, or closed
 *
 * The socket is read only in READING, so pipelined requests wait in the kernel.
 *
 * Connections are ordered by their last change of state. That one order decides which queued
 * request is served next, and which connection is closed to make space for a new one. Refusing the
 * new connection instead would let idle clients block health checks.
 *
 * Each class of requests (routes.h) may use a tenth of the event loop's time. Serving a request
 * advances the class's `budget_used_until` by ten times the cost of the request. Further requests
 * stay queued while that time is more than BURST_NS in the future. */
#include <stdio.h>

#include "http/http.h"
#include "http/routes.h"
#include "wire/tls_hello.h"

enum {
    /* The host reads a limited number of times in one iteration. So a small size for each
     * read limits the input that a connection buffers. */
    READ_BYTES = 1024,
    COST_FACTOR = 10,
    BURST_NS = 10 * 1000 * 1000,
    /* Maximum delay that one request can impose on the next. The limit is needed because a
     * request's measured duration includes any time for which the process was not running. */
    CHARGE_NS_MAX = 1000 * 1000 * 1000,
    /* Estimates of the host's work for a response, which the core cannot measure. */
    SEND_NS = 20 * 1000,
    SEND_NS_PER_BYTE = 1,
};

enum connection_state { READING, QUEUED, SENDING };

struct http_connection {
    struct conn_id id;
    struct http_client client;
    enum connection_state state;
    struct instant deadline; /* Not used in QUEUED. */
    bool is_idle;            /* No byte has arrived since the last response. */
    bool is_paused;          /* The host does not read from the socket. */
    bool is_blocked;         /* The socket did not accept the last send. */
    bool keep_alive;
    struct buf in; /* Starts with the current request. */
    struct http_reader reader;
    enum http_class class;
    struct http_exchange exchange;
    struct buf out;
    size_t sent; /* Number of bytes of `out` that the host has taken. */
};

struct connection_list {
    struct http_connection *at[HTTP_CONNECTIONS_MAX];
    uint32_t n;
};

struct http {
    struct connection_list connections; /* The oldest change of state comes first. */
    struct instant budget_used_until[HTTP_CLASSES];
    struct instant wake_at;
    uint8_t discarded[READ_BYTES]; /* Receives the input of closed connections. */
};

/* ---- opening and closing ---- */

static struct http_connection *find_connection(const struct server *s, struct conn_id id)
{
    const struct connection_list *all = &s->http->connections;

    for (uint32_t i = 0; i < all->n; i++)
        if (all->at[i]->id.v == id.v) return all->at[i];
    return NULL;
}

static void list_remove(struct connection_list *list, const struct http_connection *c)
{
    uint32_t i = 0;

    while (list->at[i] != c)
        i++;
    for (list->n--; i < list->n; i++)
        list->at[i] = list->at[i + 1];
}

static void set_connection_timeout(const struct server *s, struct http_connection *c, uint64_t ms)
{
    c->deadline.ns = s->now.ns + ms * NS_PER_MS;
}

static void set_connection_state(struct server *s, struct http_connection *c,
                                 enum connection_state state)
{
    struct connection_list *all = &s->http->connections;

    c->state = state;
    list_remove(all, c);
    all->at[all->n++] = c;
}

static void connection_free(struct server *s, struct http_connection *c)
{
    list_remove(&s->http->connections, c);
    http_exchange_reset(s, &c->exchange);
    buf_free(&c->in);
    buf_free(&c->out);
    mem_free(s->mem, c, sizeof *c);
}

/* Closes and frees a connection. No send of this iteration may refer to its buffer. */
static void connection_close(struct server *s, struct http_connection *c, const char *why)
{
    struct server_action *a = server_add_action(s, SERVER_CLOSE);

    a->conn = c->id;
    a->text = why;
    connection_free(s, c);
}

void http_init(struct server *s)
{
    s->http = mem_alloc_zeroed(s->mem, sizeof *s->http);
}

void http_free(struct server *s)
{
    while (s->http->connections.n > 0)
        connection_free(s, s->http->connections.at[0]);
    mem_free(s->mem, s->http, sizeof *s->http);
}

/* ---- events ---- */

void server_http_on_open(struct server *s, struct conn_id conn, struct bytes address,
                         bool is_trusted)
{
    struct connection_list *all = &s->http->connections;
    struct http_connection *c = mem_alloc_zeroed(s->mem, sizeof *c);

    if (all->n == HTTP_CONNECTIONS_MAX)
        connection_close(s, all->at[0], "too many HTTP connections");
    all->at[all->n++] = c;
    c->id = conn;
    snprintf(c->client.address, sizeof c->client.address, "%.*s", BYTES_ARGS(address));
    c->client.is_trusted = is_trusted;
    c->exchange.client = &c->client;
    c->in = c->out = c->exchange.response.body = buf_new(s->mem);
    http_reader_init(&c->reader);
    set_connection_timeout(s, c, HTTP_REQUEST_MS);
}

void server_http_on_missing_certificate(struct server *s, struct conn_id conn)
{
    struct http_connection *c = find_connection(s, conn);

    if (c != NULL) c->client.is_certificate_missing = true;
}

uint8_t *server_http_receive_buffer(struct server *s, struct conn_id conn, size_t *capacity)
{
    struct http_connection *c = find_connection(s, conn);

    /* The host may read from a connection until it has performed SERVER_CLOSE. */
    *capacity = READ_BYTES;
    if (c == NULL) return s->http->discarded;
    buf_reserve(&c->in, READ_BYTES);
    return c->in.at + c->in.len;
}

void server_http_on_data(struct server *s, struct conn_id conn, size_t len)
{
    struct http_connection *c = find_connection(s, conn);

    if (c == NULL) return;
    c->in.len += len;
    if (c->is_idle) set_connection_timeout(s, c, HTTP_REQUEST_MS);
    c->is_idle = false;
}

void server_http_on_closed(struct server *s, struct conn_id conn)
{
    struct http_connection *c = find_connection(s, conn);

    if (c != NULL) connection_free(s, c);
}

void server_http_on_listener_stopped(struct server *s)
{
    s->config.advertise_http.len = 0;
}

bool http_on_sent(struct server *s, struct conn_id conn, size_t sent_bytes)
{
    struct http_connection *c = find_connection(s, conn);

    if (c == NULL) return false;
    check(sent_bytes <= c->out.len - c->sent);
    c->sent += sent_bytes;
    c->is_blocked = c->sent < c->out.len;
    return true;
}

bool http_on_writable(struct server *s, struct conn_id conn)
{
    struct http_connection *c = find_connection(s, conn);

    if (c != NULL) c->is_blocked = false;
    return c != NULL;
}

/* ---- requests and responses ---- */

static void begin_response(struct server *s, struct http_connection *c)
{
    http_response_write(&c->exchange.response, &c->exchange.request, &c->out);
    c->keep_alive = c->exchange.request.keep_alive;
    http_exchange_reset(s, &c->exchange);
    set_connection_state(s, c, SENDING);
    set_connection_timeout(s, c, HTTP_RESPONSE_MS);
}

/* Replies with an error, after which the connection closes. */
static void reject_request(struct server *s, struct http_connection *c, enum http_status status,
                           const char *text)
{
    c->exchange.request = (struct http_request){.method = HTTP_GET};
    http_response_set_text(&c->exchange.response, status, text);
    begin_response(s, c);
}

static void end_response(struct server *s, struct http_connection *c)
{
    buf_free(&c->out);
    c->sent = 0;
    buf_remove_prefix(&c->in, c->reader.parsed);
    c->is_idle = c->in.len == 0;
    if (c->is_idle) buf_free(&c->in);
    http_reader_init(&c->reader);
    set_connection_state(s, c, READING);
    set_connection_timeout(s, c, c->is_idle ? HTTP_IDLE_MS : HTTP_REQUEST_MS);
}

static void read_request(struct server *s, struct http_connection *c)
{
    if (!http_reader_parse(&c->reader, buf_bytes(&c->in))) return;

    const struct http_request r = http_reader_get_request(&c->reader, buf_bytes(&c->in));
    if (r.error != NULL && tls_is_hello(buf_bytes(&c->in))) {
        notice_log_event(s, NOTICE_CLIENT_CLOSED,
                         notice_subject_of_address(c->client.address, "https"), LOG_WARNING,
                         "refused the HTTP connection from %s: the client sent a TLS "
                         "handshake, but tls-clients is off",
                         c->client.address);
        reject_request(s, c, r.error_status, "this port does not use TLS: use an http:// URL");
    } else if (r.error != NULL) {
        reject_request(s, c, r.error_status, r.error);
    } else {
        c->class = http_route_class(&r);
        set_connection_state(s, c, QUEUED);
    }
}

/* Finishes a response that has been sent, parses new input, and checks the timeout. */
static void advance_connection(struct server *s, struct http_connection *c)
{
    static_assert(HTTP_REQUEST_MS == 10000, "update the error text");

    if (c->state == SENDING && c->sent == c->out.len) {
        if (!c->keep_alive) {
            connection_close(s, c, "the last HTTP response was sent");
            return;
        }
        end_response(s, c);
    }
    if (c->state == READING) read_request(s, c);
    if (c->state == QUEUED || s->now.ns < c->deadline.ns) return;
    if (c->state == READING && c->reader.target.len > 0)
        reject_request(s, c, HTTP_STATUS_REQUEST_TIMEOUT,
                       "request timed out: send the whole request within 10 seconds");
    else
        connection_close(s, c, "HTTP timeout");
}

static uint64_t clock_ns(const struct server *s)
{
    return s->config.clock != NULL ? s->config.clock(s->config.host_ctx).ns : s->now.ns;
}

/* Serves a queued request and charges the cost to its class. If the class has used up
 * its share of time, schedules a wake-up instead. */
static void serve_queued_request(struct server *s, struct http_connection *c)
{
    struct instant *used_until = &s->http->budget_used_until[c->class];
    struct instant *wake = &s->http->wake_at;

    if (used_until->ns > s->now.ns + BURST_NS) {
        if (wake->ns == 0 || used_until->ns - BURST_NS < wake->ns)
            wake->ns = used_until->ns - BURST_NS;
        return;
    }
    const uint64_t start_ns = clock_ns(s);
    const bool was_waiting = c->exchange.status != NULL;
    uint64_t cost_ns = 0;

    /* The request points into `in`, which may have moved since the request was parsed. */
    c->exchange.request = http_reader_get_request(&c->reader, buf_bytes(&c->in));
    if (http_serve_request(s, &c->exchange)) {
        begin_response(s, c);
        cost_ns = SEND_NS + c->out.len * SEND_NS_PER_BYTE;
    } else if (!was_waiting) {
        /* The next iteration sends the query to the other servers, or continues a scrape. */
        *wake = s->now;
    }
    const uint64_t charge_ns = (cost_ns + clock_ns(s) - start_ns) * COST_FACTOR;
    if (used_until->ns < s->now.ns) *used_until = s->now;
    used_until->ns += charge_ns < CHARGE_NS_MAX ? charge_ns : CHARGE_NS_MAX;
}

/* Asks the host to send the rest of the response, and to read only in READING. */
static void flush_connection(struct server *s, struct http_connection *c)
{
    if (c->state == SENDING && !c->is_blocked) {
        struct server_action *a = server_add_action(s, SERVER_SEND);
        a->conn = c->id;
        a->bytes = (struct bytes){c->out.at + c->sent, c->out.len - c->sent};
    }
    if (c->is_paused == (c->state != READING)) return;
    c->is_paused = !c->is_paused;
    server_add_action(s, c->is_paused ? SERVER_PAUSE : SERVER_RESUME)->conn = c->id;
}

/* Closes the slowest readers while the unsent responses exceed HTTP_UNSENT_BYTES_MAX. The
 * newest response always stays, so that a response of any size can be sent. */
static void limit_unsent_bytes(struct server *s)
{
    const struct connection_list *all = &s->http->connections;
    size_t newer_bytes = 0;

    for (uint32_t i = all->n; i > 0; i--) {
        struct http_connection *c = all->at[i - 1];
        const size_t bytes = c->out.len;

        if (c->is_blocked && newer_bytes > 0 && newer_bytes + bytes > HTTP_UNSENT_BYTES_MAX)
            connection_close(s, c, "the HTTP client reads too slowly");
        else
            newer_bytes += bytes;
    }
}

void http_end_iteration(struct server *s)
{
    s->http->wake_at.ns = 0;
    if (s->http->connections.n == 0) return;
    /* The passes use copies of the list, because they reorder and close connections. */
    struct connection_list order = s->http->connections;
    for (uint32_t i = 0; i < order.n; i++)
        advance_connection(s, order.at[i]);
    order = s->http->connections;
    for (uint32_t i = 0; i < order.n; i++) {
        if (order.at[i]->state == QUEUED) serve_queued_request(s, order.at[i]);
        flush_connection(s, order.at[i]);
    }
    limit_unsent_bytes(s);
}

struct instant http_next_wakeup(const struct server *s)
{
    return s->http->wake_at;
}
